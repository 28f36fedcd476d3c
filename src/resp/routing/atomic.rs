//! Work on any keys that happens at one moment. It begins on its planned route, and falls back to a commit.
//!
//! ```text
//! tentative call ── a key is elsewhere ───────────┐
//! stamped read ──── the keys change every time ───┼─▶ a shared commit ── it fails ─▶ a commit of its own
//! commit ─────────────────────────────────────────┘
//! ```

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_client::Rejection;
use sunstar_txn::coordinator::Method;
use sunstar_txn::{Answer, READS, ReadKeys, Step as Kind};

use super::commit::{Commit, Coordination, Whose};
use super::stamped_read::{ReadEnd, StampedRead};
use super::state::MultiStep;
use crate::connection::{Connection, Shape};
use crate::plan::{
    Call, ENVELOPE_BYTES, ExecReply, Merged, Plan, Route, Sharing, Step, Steps, Traits, Work,
    is_one_slot, named_head_of,
};
use crate::protocol::{Answered, Failure, Refusal, Rope, UNANSWERED, UNREADABLE};

/// A command or a transaction that is in flight as a tentative call, a stamped read or a commit.
#[derive(Debug)]
pub(super) struct Atomic {
    shared: Rc<Coordination>,
    plan: Plan,
    shape: Shape,
    work: Work,
    phase: Phase,
    /// The work's outcome, from when it is known until it becomes the reply.
    outcome: Option<Answered>,
    /// The reply of a stamped read, which stands for the outcome.
    reply: Option<ExecReply>,
    /// The tentative call has needed another group, and has held up the later commands of its chain.
    has_strayed: bool,
}

#[derive(Debug)]
enum Phase {
    Tentative,
    Reading(Box<StampedRead>),
    Sharing,
    Committing(Box<Commit>),
}

impl Atomic {
    pub(super) fn begin(
        shared: Rc<Coordination>,
        plan: Plan,
        shape: Shape,
        work: Work,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut atomic = Self::sent(shared, plan, shape, work);
        match plan.route {
            Route::OneGroup(_) => atomic.send_tentative(steps),
            Route::ValidatedRead(_) if let Some(read) = StampedRead::begin(&atomic.work, steps) => {
                atomic.phase = Phase::Reading(Box::new(read));
            }
            _ => atomic.commit(plan.sharing, steps),
        }
        atomic
    }

    /// Work whose tentative call is in flight already.
    pub(super) const fn sent(
        shared: Rc<Coordination>,
        plan: Plan,
        shape: Shape,
        work: Work,
    ) -> Self {
        let (phase, has_strayed) = (Phase::Tentative, false);
        Self { shared, plan, shape, work, phase, outcome: None, reply: None, has_strayed }
    }

    /// The work's outcome, from when it is known until `finish` makes the reply of it.
    pub(super) const fn outcome(&self) -> Option<&Answered> {
        self.outcome.as_ref()
    }

    /// The prefix of the work's call, which asks for the keys that scripts have read if the plan wants them.
    fn head(&self) -> Vec<u8> {
        call_of(self.plan.reports_reads.then_some(READS))
    }

    fn send_tentative(&self, steps: &mut Steps<'_>) {
        let work = &self.work;
        // A call that is staged cannot be sent again with the sources, so it brings them.
        let is_staged = work.size() + ENVELOPE_BYTES > steps.call_max;
        let lent = if is_staged { Vec::new() } else { work.sources.distinct() };
        let sources = if lent.is_empty() { work.sources.head() } else { named_head_of(&lent) };
        let mut head = [sources, Kind::Local.head(), self.head()].concat();
        let is_across = work.has(Traits::KEYSPACE) || !is_one_slot(&work.slots);
        Scope { is_across, ..Scope::default() }.write(&mut head);
        steps.send(Step { slot: work.slots[0], part: 0 }, work.behind(head), work.reads());
        steps.last_request().expect("sent just now").lent = lent;
    }

    fn commit(&mut self, sharing: Sharing, steps: &mut Steps<'_>) {
        let (call, work) = (self.work.behind(self.head()), &mut self.work);
        let is_delegated = sharing == Sharing::Delegated;
        let method = if is_delegated { Method::Delegated } else { work.method(steps.rules) };
        let primary = work.primary;
        if sharing != Sharing::Nobody {
            let (slots, sources) = (work.slots.clone(), work.sources.clone());
            let has_records = primary.is_some() || !work.watched.is_empty();
            let is_pipelined = self.plan.is_pipelined();
            steps
                .merge(call, Merged { slots, sources, method, has_records, primary, is_pipelined });
            self.phase = Phase::Sharing;
            return;
        }
        work.calls = Rope::default();
        // The whole keyspace is prepared in runs of slots, which only a primary slot asks for.
        let is_wide = work.has(Traits::KEYSPACE);
        let primary = primary.or(is_wide.then(|| self.shared.most_contested(&work.slots)));
        let (call, how) =
            ((work.sources.head(), call), (method, work.woken.map_or(Whose::One, Whose::Woken)));
        let commit = Commit::begin(self.shared.clone(), call, (&work.slots, primary), how, steps);
        self.phase = Phase::Committing(Box::new(commit));
    }

    fn take_tentative(&mut self, outcome: Answered, steps: &mut Steps<'_>) -> Option<Answered> {
        match outcome.as_ref().map(|bytes| (bytes, Answer::read(bytes))) {
            Ok((bytes, Some(Answer::Committed(_, reply)))) => return Some(Ok(bytes.share(reply))),
            Ok((_, Some(Answer::Foreign))) => self.has_strayed = steps.is_followed,
            Ok(_) => return Some(Err(UNREADABLE)),
            // The group has not taken up the cluster's version yet. A commit waits until it has.
            Err(failure) if failure.is_unknown_call() => {}
            Err(_) => return Some(outcome),
        }
        // No write shares a burst with a read of unnamed slots, so only a write can be overtaken.
        let is_in_order = self.work.reads()
            || self.plan.is_exclusive
            || self.plan.route == Route::OneGroup(Call::Tentative { stops_chain: true });
        if !is_in_order && !steps.make_exclusive() {
            return Some(Err(Refusal::Overtaken.into()));
        }
        self.commit(self.plan.sharing, steps);
        None
    }

    fn end_read(&mut self, ending: ReadEnd, steps: &mut Steps<'_>) -> Option<Answered> {
        match ending {
            ReadEnd::GivenUp => self.commit(self.plan.sharing, steps),
            ReadEnd::Replied(Err(failure)) => return Some(Err(failure)),
            ReadEnd::Replied(Ok(reply)) => {
                self.shared.count(|it| it.reads += 1);
                // A wait looks at the outcome of its try, which is short. Other replies may be too long to be copied.
                if self.work.has(Traits::TRY) {
                    return Some(Ok(reply.with_flat(<[u8]>::to_vec).into()));
                }
                self.reply = Some(ExecReply::Reply(reply));
            }
        }
        None
    }

    /// Takes the keys that scripts have read off the end of the reply, and passes them to the connection's tracking.
    fn take_reads(&mut self, state: &mut Connection) {
        let whole = self.outcome.clone().and_then(Result::ok);
        let mut keys = Some(Vec::new());
        if let Some((bytes, (reply, read))) =
            whole.as_ref().and_then(|it| Some((it, ReadKeys::split(it)?)))
        {
            (self.outcome, keys) = (Some(Ok(bytes.share(reply))), read);
        }
        if let Some(tracking) = &mut state.tracking {
            tracking.end_script(keys);
        }
    }
}

impl MultiStep for Atomic {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        let outcome = match &mut self.phase {
            Phase::Tentative => self.take_tentative(outcome, steps),
            Phase::Reading(read) => {
                let ending = read.advance(&self.work, step, outcome, steps);
                ending.and_then(|ending| self.end_read(ending, steps))
            }
            Phase::Sharing if matches!(outcome, Err(Failure::Refused(Refusal::Unshared))) => {
                self.commit(Sharing::Nobody, steps);
                None
            }
            Phase::Sharing => Some(outcome),
            Phase::Committing(commit) => commit.take(step.slot, outcome, steps),
        };
        match outcome {
            // A read is never uncertain.
            Some(Err(failure)) if self.work.reads() && failure == UNANSWERED => {
                self.outcome = Some(Err(Failure::Rejected(Rejection::TimedOut)));
            }
            Some(outcome) => self.outcome = Some(outcome),
            None => {}
        }
        Ok(())
    }

    fn check_invariants(&self) {
        if let Phase::Committing(commit) = &self.phase {
            commit.check_invariants();
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Phase::Committing(commit) = &mut self.phase {
            commit.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.outcome.is_some() || self.reply.is_some()
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        if self.work.has(Traits::TRY) && !state.ends_wait(self.outcome.as_ref()) {
            return None;
        }
        if self.plan.reports_reads {
            self.take_reads(state);
        }
        if self.has_strayed && self.work.has(Traits::ANY_KEYS) {
            state.burst.note_scattered();
        }
        self.reply.take().or_else(|| Some(state.reply_to(self.shape, self.outcome.take()?)))
    }
}
