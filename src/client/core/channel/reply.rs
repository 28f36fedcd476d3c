//! What a channel makes of replies, refusals and lost connections.

use std::collections::BTreeSet;
use std::ops::Range;

use sunstar_base::{ConnectionId, NodeId, sources};
use sunstar_wire::client::{Answer, Outcome as Fate, ReplyView, Status};

use super::steps::{may_be_long, step_of};
use super::verdict::{Verdict, Verdicts};
use super::{Channel, Session, TRIES_PER_MEMBER};
use crate::api::{Doubt, Evidence, Outcome, Place, Rejection};
use crate::core::batch::{Batch, BatchState, strays_of};
use crate::core::completions::is_step;
use crate::core::planted::{PlantedBug, is_planted};
use crate::core::shared::{Misplaced, Shared};

/// The reply does not match its request: the connection cannot be trusted any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mismatch;

impl Channel {
    /// A reply came in on `link`. The caller then supplies its values to the completions.
    ///
    /// # Errors
    /// If it does not match its request.
    pub(crate) fn on_reply(
        &mut self,
        link: ConnectionId,
        reply: &ReplyView<'_>,
        shared: &mut Shared,
    ) -> Result<(), Mismatch> {
        match self.session {
            Session::Opening { request, .. } if request == reply.head.request => {
                self.on_session_reply(link, reply, shared);
            }
            _ => self.on_batch_reply(link, reply, shared)?,
        }
        Ok(())
    }

    /// Notes that a node serves the group, unless `fate` sends the client elsewhere.
    fn end_search(&mut self, fate: Fate) {
        self.seeks_since.take_if(|_| !matches!(fate, Fate::NotLeader | Fate::WrongGroup));
    }

    fn on_session_reply(&mut self, link: ConnectionId, reply: &ReplyView<'_>, shared: &mut Shared) {
        self.session = Session::Closed;
        self.end_search(reply.head.outcome);
        match reply.head.outcome {
            Fate::Ok => {
                self.session = Session::Open(reply.head.session);
                self.failures = 0;
            }
            fate @ (Fate::NotLeader | Fate::WrongGroup) => {
                shared.map_stale |= fate == Fate::WrongGroup;
                self.redirect(link, reply.head.leader, shared);
            }
            fate => {
                self.refusal = rejection(fate);
                // Without room for a session there is none for what was to be written in it.
                if fate == Fate::DiskFull && !reply.is_empty() {
                    let before = shared.strays.len();
                    self.unstage_writes(shared);
                    self.send_on_or_reject(before, reply, shared);
                } else if fate == Fate::DiskFull {
                    self.reject_staged_writes(shared);
                }
                self.fail(shared);
            }
        }
    }

    fn on_batch_reply(
        &mut self,
        link: ConnectionId,
        reply: &ReplyView<'_>,
        shared: &mut Shared,
    ) -> Result<(), Mismatch> {
        let request = reply.head.request;
        let alike = |batch: &Batch| {
            is_planted(PlantedBug::ReplyToAnyFrame) && batch.callers.len() == reply.len()
        };
        let ours = |batch: &Batch| batch.request == request || alike(batch);
        let Some(at) = self.in_flight.iter().position(ours) else {
            // Unless the reply is to a probe, its frame was settled before.
            self.on_probe_reply(link, &reply.head, shared);
            return Ok(());
        };
        self.end_search(reply.head.outcome);
        if reply.head.outcome == Fate::Ok {
            let batch = &self.in_flight[at];
            let is_ordered_read = shared.options.in_order && batch.identity.is_none();
            match batch.state {
                BatchState::Sent { on, at } if on == link => {
                    self.note_latency(shared.now.since(at));
                }
                // Another node answers the reads around this one, from an earlier or a later state.
                _ if is_ordered_read && !is_planted(PlantedBug::AbandonedReadCounts) => {
                    return Ok(());
                }
                _ => {}
            }
            if self.link == Some(link) {
                self.note_leader(reply.head.leader, shared);
            }
            return self.settle_answers(at, reply, shared);
        }
        let batch = &mut self.in_flight[at];
        if !batch.is_on(link) {
            // The refusal of an attempt that was given up says nothing about the present one.
            return Ok(());
        }
        match reply.head.outcome {
            fate @ (Fate::NotLeader | Fate::WrongGroup) => {
                batch.state = BatchState::Waiting;
                batch.in_doubt &= !is_planted(PlantedBug::RefusalEndsDoubt);
                shared.map_stale |= fate == Fate::WrongGroup;
                self.redirect(link, reply.head.leader, shared);
            }
            Fate::Denied if reply.len() != batch.callers.len() => return Err(Mismatch),
            Fate::Denied if !batch.in_doubt || batch.identity.is_none() => {
                self.on_denied(at, reply, shared);
            }
            Fate::SessionExpired => self.on_session_expired(at, shared),
            fate @ (Fate::Malformed | Fate::MemoryFull | Fate::DiskFull) if !batch.in_doubt => {
                let batch = self.in_flight.remove(at).expect("found above");
                if reply.is_empty() {
                    settle(batch, Outcome::Rejected(rejection(fate)), shared);
                } else {
                    if batch.is_followed {
                        self.unstage_writes(shared);
                    }
                    let before = shared.strays.len();
                    shared.reroute_batch(batch);
                    self.send_on_or_reject(before, reply, shared);
                }
            }
            fate => {
                batch.state = BatchState::Waiting;
                batch.in_doubt |= !is_refusal(fate);
                self.refusal = rejection(fate);
                self.fail(shared);
            }
        }
        Ok(())
    }

    /// Nothing of the frame at `at` has happened. Commands that merely shared it with a denied one are sent again.
    fn on_denied(&mut self, at: usize, reply: &ReplyView<'_>, shared: &mut Shared) {
        let batch = self.in_flight.remove(at).expect("found by the caller");
        if batch.atomic {
            return settle(batch, Outcome::Rejected(Rejection::Malformed), shared);
        }
        let mut strays = Vec::new();
        strays_of(&batch.frame, &batch.callers, &mut strays);
        for ((stray, caller), (row, _)) in
            strays.into_iter().zip(&batch.callers).zip(reply.answers())
        {
            if row.status == Status::Denied {
                shared.completions.failed(
                    caller.ticket,
                    Outcome::Rejected(Rejection::Malformed),
                    Evidence::default(),
                );
            } else {
                shared.strays.push(stray);
            }
        }
        if batch.is_followed {
            self.unstage_writes(shared);
        }
    }

    /// The strays from position `first` on were refused for want of room. Those of slots that the group does not serve
    /// go where `refusal` says.
    fn send_on_or_reject(&self, first: usize, refusal: &ReplyView<'_>, shared: &mut Shared) {
        let outcome = Outcome::Rejected(rejection(refusal.head.outcome));
        for stray in shared.strays.split_off(first) {
            if let Some(named) = refusal.elsewhere(stray.slot()) {
                shared.misplaced.push(Misplaced {
                    stray,
                    asked: self.position,
                    named,
                    wanted: Vec::new(),
                });
                continue;
            }
            for caller in stray.callers() {
                shared.completions.failed(caller.ticket, outcome, Evidence::default());
            }
        }
    }

    fn settle_answers(
        &mut self,
        at: usize,
        reply: &ReplyView<'_>,
        shared: &mut Shared,
    ) -> Result<(), Mismatch> {
        let batch = &self.in_flight[at];
        if reply.len() != batch.callers.len() || batch.atomic && splits(batch, reply) {
            return Err(Mismatch);
        }
        let batch = self.in_flight.remove(at).expect("found by the caller");
        self.failures = 0;
        let (mut again, mut offset) = (false, 0);
        let evidence = batch.evidence();
        let (mut commands, mut verdicts) = (Vec::new(), Verdicts::of(&batch));
        for (at, ((caller, evidence), (row, value))) in
            batch.callers.iter().zip(evidence).zip(reply.answers()).enumerate()
        {
            let verdict = verdicts.judge(row, value, caller);
            again |= verdict.is_again();
            let place = Place { group: self.group, index: row.index, position: row.position };
            let evidence = Evidence { place, ..evidence };
            let range = offset..offset + value.len();
            offset = range.end;
            if (is_step(caller.ticket) || may_be_long(row, value))
                && let Some(step) =
                    step_of(&batch, &mut commands, at, &verdict, row, value, evidence)
            {
                shared.completions.steps.push(step);
                continue;
            }
            settle_answer(caller.ticket, evidence, &verdict, row.number, value, range, shared);
        }
        if again {
            self.send_back(&batch, reply, shared);
            if batch.is_followed {
                // What was to come behind it still does.
                self.unstage_writes(shared);
            }
        }
        shared.recycle_batch(batch.frame, batch.callers);
        Ok(())
    }

    /// Gives back what is to be submitted anew.
    fn send_back(&self, batch: &Batch, reply: &ReplyView<'_>, shared: &mut Shared) {
        let mut strays = Vec::new();
        strays_of(&batch.frame, &batch.callers, &mut strays);
        let (mut rows, mut verdicts) = (reply.answers(), Verdicts::of(batch));
        // Once one call has missed a source, those behind it bring theirs too, which saves each a round trip.
        let mut brought = None;
        for mut stray in strays {
            // Those of an atomic batch are alike.
            let (row, value) = rows.nth(stray.len() - 1).expect("one for each command");
            let Verdict::Again(no_effect) = verdicts.judge(row, value, &stray.caller) else {
                continue;
            };
            let is_put_off = matches!(row.status, Status::WindowExceeded | Status::ReplyFull);
            if is_put_off && row.number == sources::MISSING {
                brought = Some(BTreeSet::new());
            }
            if brought.as_mut().is_none_or(|brought| shared.sources.supply(&mut stray, brought)) {
                no_effect.submit_anew(stray, self.position, value, shared);
            } else {
                let outcome = Outcome::Rejected(Rejection::Malformed);
                shared.completions.failed(stray.caller.ticket, outcome, Evidence::default());
            }
        }
    }

    /// The session of the frame at `at` is over. If no attempt is in doubt, its commands certainly
    /// did not happen and get another session; else nobody can say any more.
    fn on_session_expired(&mut self, at: usize, shared: &mut Shared) {
        let batch = self.in_flight.remove(at).expect("found by the caller");
        let Some((session, _)) = batch.identity else {
            // Reads have no session: whatever the server means, it did not read.
            settle(batch, Outcome::Rejected(Rejection::Malformed), shared);
            return;
        };
        // Routed again now, staged writes could overtake the frame that they follow. They learn of the expiry later.
        let must_stay = self.in_flight.iter().any(|other| other.is_followed);
        if self.session == Session::Open(session) && !must_stay {
            self.forget_session(shared);
        }
        if batch.in_doubt && !is_planted(PlantedBug::ExpiryEndsDoubt) {
            settle(batch, Outcome::Unknown(Doubt::SessionExpired), shared);
        } else {
            shared.reroute_batch(batch);
        }
    }

    /// The node at the end of `link` does not lead; `leader` does, if it is known.
    fn redirect(&mut self, link: ConnectionId, leader: NodeId, shared: &mut Shared) {
        shared.counters.redirects += 1;
        self.refusal = Rejection::NoLeader;
        self.seeks_since.get_or_insert(shared.now);
        self.lanes.fail(link, shared);
        if self.link != Some(link) {
            // Already turned to another node by an earlier refusal.
            return;
        }
        let known = shared.routing.as_ref().is_some_and(|map| map.addresses.contains_key(&leader));
        if known && leader != self.target {
            self.target = leader;
            self.failures = self.failures.saturating_add(1);
            if self.failures as usize > self.members.len() {
                // Hints that lead in a circle: the nodes have yet to agree.
                self.resume_at = shared.now + shared.pause(self.failures);
            }
        } else {
            self.fail(shared);
            if !self.failures.is_multiple_of(TRIES_PER_MEMBER) {
                return;
            }
            // Where every known member knows no leader, the group may have other members by now.
            let tried = (self.failures / TRIES_PER_MEMBER) as usize;
            shared.map_stale |= tried.is_multiple_of(self.members.len());
            self.rotate();
        }
        self.leave(shared);
    }

    /// Whether a reply to this channel is to come on `link`.
    pub(crate) fn awaits(&self, link: ConnectionId) -> bool {
        self.attempts().any(|(on, _)| on == link)
    }

    /// Stops waiting for replies on `link`. What was sent there is in doubt, and is sent again.
    pub(super) fn abandon(&mut self, link: ConnectionId) {
        for batch in self.in_flight.iter_mut().filter(|batch| batch.is_on(link)) {
            batch.lose();
        }
        if matches!(self.session, Session::Opening { on, .. } if on == link) {
            self.session = Session::Closed;
        }
    }

    /// A connection is gone, or answers this channel no more: what was sent on it is in doubt until it is
    /// answered, here or elsewhere. Whether it was this channel's.
    pub(crate) fn on_closed(&mut self, link: ConnectionId, shared: &mut Shared) -> bool {
        self.lanes.fail(link, shared);
        self.lose_probe(link, shared);
        let was_called = self.successor.take_if(|it| it.1 == link).is_some();
        if was_called {
            shared.leave(link);
        }
        if self.link != Some(link) && !self.awaits(link) {
            return was_called;
        }
        self.abandon(link);
        if is_planted(PlantedBug::RetriedAsNew) {
            for batch in std::mem::take(&mut self.in_flight) {
                shared.reroute_batch(batch);
            }
        }
        if self.link == Some(link) {
            self.turn_away(shared);
        }
        true
    }

    /// The node asked is not heard any more: the next one is asked.
    fn turn_away(&mut self, shared: &mut Shared) {
        self.leave(shared);
        self.refusal = Rejection::Unreachable;
        self.seeks_since.get_or_insert(shared.now);
        self.rotate();
        if self.failures == 0 {
            // The first loss: most likely the leader died, and another node may know more.
            self.failures = 1;
        } else {
            self.fail(shared);
            // Every member has been tried. If the group has left them all, only a new map can say where it is.
            shared.map_stale |= (self.failures as usize).is_multiple_of(self.members.len());
        }
    }
}

/// Whether the reply to an atomic batch says of a part of it that it is to be sent elsewhere.
fn splits(batch: &Batch, reply: &ReplyView<'_>) -> bool {
    let is_elsewhere = |(row, _): (Answer, &[u8])| Verdict::of(row, batch).is_again();
    reply.answers().any(is_elsewhere) && !reply.answers().all(is_elsewhere)
}

/// Gives every command of `batch` the same outcome.
pub(super) fn settle(batch: Batch, outcome: Outcome<'static>, shared: &mut Shared) {
    shared.fail_all(batch.callers.iter().zip(batch.evidence()), outcome);
    shared.recycle_batch(batch.frame, batch.callers);
}

/// Gives one command its outcome; one that is to be submitted anew gets none yet.
#[inline]
fn settle_answer(
    ticket: u64,
    evidence: Evidence,
    verdict: &Verdict,
    number: i64,
    value: &[u8],
    range: Range<usize>,
    shared: &mut Shared,
) {
    match *verdict {
        Verdict::Applied(effect) => {
            shared.completions.applied(ticket, (effect, number), evidence, range);
        }
        Verdict::Waiting => shared.hold((ticket, number), evidence, value, range),
        Verdict::Rejected(rejection) => {
            shared.completions.failed(ticket, Outcome::Rejected(rejection), evidence);
        }
        Verdict::Unknown(doubt) => {
            // The place may be that of the refusal.
            let evidence = Evidence { place: Place::default(), ..evidence };
            shared.completions.failed(ticket, Outcome::Unknown(doubt), evidence);
        }
        Verdict::Again(_) => {}
    }
}

/// Whether a frame with this fate certainly did not happen in this attempt.
fn is_refusal(fate: Fate) -> bool {
    matches!(
        fate,
        Fate::NotLeader
            | Fate::WrongGroup
            | Fate::SessionExpired
            | Fate::Overloaded
            | Fate::Malformed
            | Fate::Superseded
            | Fate::SessionsFull
            | Fate::MemoryFull
            | Fate::DiskFull
    )
}

/// What a caller is told who loses patience after this refusal.
fn rejection(fate: Fate) -> Rejection {
    match fate {
        Fate::NotLeader | Fate::Superseded => Rejection::NoLeader,
        Fate::Overloaded => Rejection::Overloaded,
        Fate::SessionsFull => Rejection::SessionsFull,
        Fate::Malformed => Rejection::Malformed,
        Fate::MemoryFull => Rejection::MemoryFull,
        Fate::DiskFull => Rejection::DiskFull,
        _ => Rejection::TimedOut,
    }
}
