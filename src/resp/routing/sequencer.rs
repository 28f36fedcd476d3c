//! Sends the commands of pipelines to several groups at once, so that they still take effect in the order sent.
//!
//! ```text
//! deferred ─┬─ a few slots ──▶ one slot after another
//!           ├─ only reads ───▶ all at once; the replies count as far as the keys have not changed lately
//!           └─ otherwise ────▶ claim the slots ─▶ all at once, as far as these were granted ─▶ release
//! ```
//!
//! What has not got through goes the same way again. The pipelines of one core share a claim, and take no slot again before
//! its release is answered. That gap is when other clients get at a slot that every pipeline wants.

use std::collections::BTreeMap;

use sunstar_base::{ConnectionId, GroupId, Index, Micros, SlotSet, Time};
use sunstar_client::{Doubt, Outcome, Rejection};

use super::claim::Claim;
use super::coordination::Coordination;
use super::pipeline::{Course, Pipeline, Replies};
use crate::connection::{Deferred, DeferredCommand, Pending, Sequenced};
use crate::context::Context;
use crate::plan::Way;
use crate::protocol::{Shared, refusal};

/// A command that fails after so long has waited for its group. Others fail at once.
const OUTAGE: Micros = Micros::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Sequencer {
    pipelines: BTreeMap<ConnectionId, Pipeline>,
    /// Those that have nothing in flight, and are yet to be looked at.
    ready: Vec<ConnectionId>,
    /// Those that want a claim, oldest first, each with the number of its commands.
    waiting: Vec<(ConnectionId, usize)>,
    /// By nonce.
    claims: BTreeMap<u64, Claim>,
    /// The last entry that a reply has come from, by group.
    seen: BTreeMap<GroupId, Index>,
    /// Not given out yet.
    replies: Replies,
    is_due: bool,
    deadline: Option<Time>,
}

impl Sequencer {
    pub(crate) fn add(&mut self, connection: ConnectionId, deferred: Deferred) {
        let earlier = self.pipelines.insert(connection, Pipeline::new(deferred));
        assert!(earlier.is_none(), "{connection:?} has begun a burst before the last one ended");
        self.ready.push(connection);
        self.is_due = true;
    }

    #[inline]
    pub(crate) const fn is_due(&self) -> bool {
        self.is_due
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pipelines.is_empty()
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    pub(crate) fn tick(&mut self, now: Time) {
        self.is_due |= self.deadline.is_some_and(|at| at <= now);
    }

    /// One of its calls has an outcome. Returns who is to get that, unless it is used up here.
    pub(crate) fn take(
        &mut self,
        (call, sent): (Sequenced, Pending),
        outcome: &Outcome<'_>,
        now: Time,
    ) -> Option<Pending> {
        if let Outcome::Applied(applied) = outcome {
            self.seen.insert(applied.place.group, applied.place.index);
        }
        let at = match call {
            Sequenced::Command(at) | Sequenced::Aged(at) => at,
            Sequenced::Claim(nonce, part) => {
                self.claims.get_mut(&nonce).expect("it is in flight").take(
                    part as usize,
                    outcome,
                    now,
                );
                self.is_due = true;
                return None;
            }
        };
        let pipeline = self.pipelines.get_mut(&sent.connection).expect("it is in flight");
        let (own, slot) = (pipeline.command(at).pending, pipeline.command(at).slot());
        let failure = match outcome {
            Outcome::Applied(_) => None,
            Outcome::Rejected(rejection) => Some(*rejection),
            Outcome::Unknown(_) => Some(Rejection::TimedOut),
        };
        if let Some(rejection) =
            failure.filter(|&it| is_outage(it) && now.since(pipeline.sent_at) >= OUTAGE)
        {
            pipeline.outage = Some((slot, rejection));
        }
        if call == Sequenced::Aged(at) {
            if let Outcome::Applied(applied) = outcome {
                pipeline.note_applied(at, applied);
            }
            return Some(sent);
        }
        if let Some((nonce, part)) = pipeline.claim_of(at) {
            self.is_due |= self.claims.get_mut(&nonce).expect("it is in use").end_command(part);
        }
        self.end_command(sent.connection);
        // What has befallen the writes that a read went with is not its client's concern.
        if let Some(rejection) = failure.filter(|_| sent.reach.way == Way::LoggedRead) {
            let rejection = if is_outage(rejection) { rejection } else { Rejection::Overloaded };
            self.replies.push((own, Err(refusal(rejection))));
            self.is_due = true;
            return None;
        }
        Some(own)
    }

    /// The reply to an aged read. Returns the lookups of the replies that count by now.
    pub(crate) fn keep(
        &mut self,
        connection: ConnectionId,
        call: Sequenced,
        reply: Result<Shared, String>,
    ) -> i64 {
        let Sequenced::Aged(at) = call else {
            unreachable!("`take` hands back no other: {call:?}")
        };
        let pipeline = self.pipelines.get_mut(&connection).expect("it is in flight");
        let lookups = pipeline.keep(at, reply, &mut self.replies);
        self.is_due |= !self.replies.is_empty();
        self.end_command(connection);
        lookups
    }

    fn end_command(&mut self, connection: ConnectionId) {
        let pipeline = self.pipelines.get_mut(&connection).expect("it is in flight");
        pipeline.in_flight -= 1;
        if pipeline.is_over() {
            // At once, because this outcome lets the connection begin its next burst.
            self.pipelines.remove(&connection);
        } else if pipeline.in_flight == 0 {
            self.ready.push(connection);
            self.is_due = true;
        }
    }

    /// Sends all that can go. Returns the replies that are due.
    pub(crate) fn advance(&mut self, cx: &mut Context, shared: &Coordination) -> Replies {
        let mut claims = std::mem::take(&mut self.claims);
        for (&nonce, claim) in &mut claims {
            if claim.is_decided(cx.now) {
                self.send_claimed(cx, shared, (nonce, claim));
            }
            claim.release(cx);
        }
        claims.retain(|_, claim| !claim.is_over());
        self.claims = claims;
        for connection in std::mem::take(&mut self.ready) {
            self.go_on(cx, connection);
        }
        while !self.waiting.is_empty() && self.claim(cx, shared) {}
        let frees = self.claims.values().map(|claim| claim.taken().1);
        let frees = frees.filter(|&at| at > cx.now && !self.waiting.is_empty());
        self.deadline = self.claims.values().filter_map(|claim| claim.deadline).chain(frees).min();
        self.is_due = false;
        std::mem::take(&mut self.replies)
    }

    fn go_on(&mut self, cx: &mut Context, connection: ConnectionId) {
        let pipeline = self.pipelines.get_mut(&connection).expect("it is ready");
        pipeline.end_round(cx, &mut self.replies);
        if pipeline.is_over() {
            self.pipelines.remove(&connection);
            return;
        }
        match pipeline.choose() {
            Course::Plain(count) => pipeline.send_plain(cx, count),
            Course::Aged(count) => {
                pipeline.send_aged(cx, count, |group| {
                    self.seen.get(&group).copied().unwrap_or_default()
                });
            }
            Course::Claimed(count) => self.waiting.push((connection, count)),
        }
    }

    /// Makes a claim for those that can have one, and returns whether there were any. One that goes on waiting keeps later
    /// ones off its slots, so it cannot starve.
    fn claim(&mut self, cx: &mut Context, shared: &Coordination) -> bool {
        let mut taken = SlotSet::new();
        for (slots, _) in
            self.claims.values().map(Claim::taken).filter(|(_, until)| cx.now < *until)
        {
            taken.insert_all(slots);
        }
        let nonce = shared.nonce(cx.wall_time());
        let mut claim = Claim::new(nonce, cx.now);
        self.waiting.retain(|&(connection, count)| {
            let commands = &self.pipelines[&connection].rest()[..count];
            let waits =
                !claim.has_room(commands) || commands.iter().any(|it| taken.contains(it.slot()));
            if waits {
                for command in commands {
                    taken.insert(command.slot());
                }
            } else {
                claim.add(cx, connection, commands);
            }
            waits
        });
        if claim.members.is_empty() {
            return false;
        }
        claim.ask(cx);
        self.claims.insert(nonce, claim);
        true
    }

    /// All groups get the commands of the members in the same order, one member after another.
    fn send_claimed(
        &mut self,
        cx: &mut Context,
        shared: &Coordination,
        (nonce, claim): (u64, &mut Claim),
    ) {
        let (members, mut written) = (std::mem::take(&mut claim.members), SlotSet::new());
        claim.deadline = None;
        for (connection, parts) in &members {
            let commands = &self.pipelines[connection].rest()[..parts.len()];
            commands.iter().filter(|it| !it.reads()).for_each(|it| written.insert(it.slot()));
        }
        for (connection, mut parts) in members {
            let (pipeline, count) =
                (self.pipelines.get_mut(&connection).expect("it is a member"), parts.len());
            // A read that may not go through the log ends them, if it would have to.
            let can_go = |it: &&DeferredCommand| it.may_log || !written.contains(it.slot());
            parts.truncate(pipeline.rest().iter().take(count).take_while(can_go).count());
            claim.admit(pipeline.rest(), &mut parts);
            shared.count(|it| it.conflicts += u64::from(parts.len() < count));
            self.ready.extend(parts.is_empty().then_some(connection));
            pipeline.send_claimed(cx, (nonce, parts), count, |slot| written.contains(slot));
        }
    }
}

/// The reason, if a command has waited for its group or its slot until its deadline.
#[inline]
pub(crate) const fn outage_of(outcome: &Outcome<'_>) -> Option<Rejection> {
    match *outcome {
        Outcome::Rejected(rejection) if is_outage(rejection) => Some(rejection),
        Outcome::Unknown(Doubt::TimedOut) => Some(Rejection::TimedOut),
        _ => None,
    }
}

const fn is_outage(rejection: Rejection) -> bool {
    matches!(
        rejection,
        Rejection::Unreachable | Rejection::NoLeader | Rejection::TimedOut | Rejection::SlotMoving
    )
}
