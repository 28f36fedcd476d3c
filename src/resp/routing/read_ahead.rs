//! Lets a command that walks through the slots read many groups at once.
//!
//! Only a group knows how far it serves, so each answer names the slot to go on with. The shard map predicts those slots,
//! and they are read before the command asks. The command still gets exactly the answers that it asks for, in order. So a
//! stale map wastes some reads, but no slot is missed or counted twice.

use std::collections::BTreeMap;

use sunstar_base::{SLOT_COUNT, Slot};

use super::state::MultiStep;
use crate::connection::Connection;
use crate::plan::{ExecReply, Request, Step, Steps};
use crate::protocol::{Answered, Failure};

/// The [`Step::part`] of a read that makes sense only at its own slot. A command's other reads must all have the same call.
pub(crate) const WITHIN_SLOT: u32 = u32::MAX;

/// How many runs of slots are read ahead, at most.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Window {
    /// For short answers that are all needed.
    All,
    /// For long answers, which take memory until their turn.
    Fixed(usize),
    /// As many as were read so far, for a search that mostly ends early.
    Growing,
}

/// Wraps a command that has one read in flight at a time. Its first read goes alone, and often is the only one.
#[derive(Debug)]
pub(crate) struct ReadAhead<J> {
    pub(super) job: J,
    window: Window,
    /// The reads that `job` has not asked for yet, with their outcomes once those have come.
    ahead: BTreeMap<Slot, Option<Answered>>,
    /// The slot that `job` has asked for last.
    position: Slot,
    /// The last slot that was read ahead; `None` if no run follows.
    frontier: Option<Slot>,
    /// How many outcomes `job` has taken.
    taken: usize,
    /// Whether `job` has ended, perhaps by an error.
    is_done: bool,
}

impl<J> ReadAhead<J> {
    pub(crate) fn new(job: J, window: Window) -> Self {
        let (ahead, position, taken, is_done) = Default::default();
        Self { job, window, ahead, position, frontier: Some(position), taken, is_done }
    }

    /// Repeats the command's `request` for the runs behind its slot, until the window is full.
    fn fill_window(&mut self, request: &Request, steps: &mut Steps<'_>) {
        let slot = request.step.slot;
        let has_wrapped = slot < std::mem::replace(&mut self.position, slot);
        self.frontier = if has_wrapped { Some(slot) } else { self.frontier.map(|it| it.max(slot)) };
        self.ahead.extract_if(..slot, |_, outcome| outcome.is_some()).for_each(drop);
        let window = match self.window {
            Window::All => SLOT_COUNT.into(),
            Window::Fixed(_) if steps.room == 0 => 0,
            Window::Fixed(runs) => runs,
            Window::Growing => self.taken - 1,
        };
        while let Some(last) = self.frontier.filter(|_| self.ahead.len() < window) {
            self.frontier = steps.next_run(last);
            if let Some(slot) = self.frontier.filter(|it| !self.ahead.contains_key(it)) {
                self.ahead.insert(slot, None);
                steps.send(Step { slot, ..request.step }, request.call.clone(), true);
            }
        }
    }
}

impl<J: MultiStep> MultiStep for ReadAhead<J> {
    fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Result<(), Failure> {
        if let Some(kept) = self.ahead.get_mut(&step.slot).filter(|_| step.part != WITHIN_SLOT) {
            *kept = Some(outcome);
            return Ok(());
        }
        let mut next = Some((step, outcome));
        while let Some((step, outcome)) = next.take() {
            let before = steps.requests.len();
            self.taken += 1;
            let result = self.job.take(step, outcome, steps);
            self.is_done = steps.requests.len() == before;
            result?;
            let is_repeatable = |it: &mut Request| !self.is_done && it.step.part != WITHIN_SLOT;
            let Some(request) = steps.requests.pop_if(is_repeatable) else { break };
            let read = self.ahead.remove(&request.step.slot);
            self.fill_window(&request, steps);
            match read {
                Some(outcome) => next = outcome.map(|it| (request.step, it)),
                None => steps.requests.push(request),
            }
        }
        Ok(())
    }

    fn has_reply(&self) -> bool {
        self.is_done
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        self.job.finish(state)
    }
}
