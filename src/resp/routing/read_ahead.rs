//! Lets a command that walks through the slots read many groups at once.
//!
//! Only a group knows how far it serves, so each answer names the slot to go on with. The shard map predicts those slots,
//! and they are read before the command asks. The command still gets exactly the answers that it asks for, in order. So a
//! stale map wastes some reads, but no slot is missed or counted twice.

use std::collections::BTreeMap;

use sunstar_base::{SLOT_COUNT, Slot};

use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::plan::{ExecReply, Request, Step, Steps};
use crate::protocol::{CallResult, StepResult};

/// The [`Step::tag`] of a read that must not be prefetched for later slots. A scan's other reads must be identical.
pub(crate) const NO_PREFETCH_TAG: u32 = u32::MAX;

/// The maximum number of slot ranges that are read ahead.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadAheadWindow {
    /// Read all ranges ahead; for short responses that are all needed.
    All,
    /// Read this many ranges ahead; for long responses, which take memory until they are consumed.
    Fixed(usize),
    /// Read as many ranges ahead as were consumed so far; for a search that usually ends early.
    Growing,
}

/// Prefetches slot ranges for a command that reads one at a time. The first read, often the only one, is sent alone.
#[derive(Debug)]
pub(crate) struct ReadAhead<J> {
    pub(super) job: J,
    window: ReadAheadWindow,
    /// The slot ranges read ahead of `job`, by first slot, each with its result once that has arrived.
    prefetched: BTreeMap<Slot, Option<CallResult>>,
    /// The slot that `job` has asked for last.
    requested_slot: Slot,
    /// The last slot that was read ahead; `None` if no slot range follows.
    last_slot: Option<Slot>,
    consumed_outcomes: usize,
    /// Whether `job` has ended, perhaps by an error.
    is_done: bool,
}

impl<J> ReadAhead<J> {
    pub(crate) fn new(job: J, window: ReadAheadWindow) -> Self {
        let (prefetched, requested_slot, consumed_outcomes, is_done) = Default::default();
        let last_slot = Some(requested_slot);
        Self { job, window, prefetched, requested_slot, last_slot, consumed_outcomes, is_done }
    }

    /// Repeats the command's `request` for the following slot ranges, until the window is full.
    fn fill_window(&mut self, request: &Request, steps: &mut Steps<'_>) {
        let slot = request.step.slot;
        let has_wrapped = slot < std::mem::replace(&mut self.requested_slot, slot);
        self.last_slot =
            if has_wrapped { Some(slot) } else { self.last_slot.map(|it| it.max(slot)) };
        self.prefetched.extract_if(..slot, |_, outcome| outcome.is_some()).for_each(drop);
        let window = match self.window {
            ReadAheadWindow::All => SLOT_COUNT.into(),
            ReadAheadWindow::Fixed(_) if steps.free_budget == 0 => 0,
            ReadAheadWindow::Fixed(runs) => runs,
            ReadAheadWindow::Growing => self.consumed_outcomes - 1,
        };
        while let Some(last) = self.last_slot.filter(|_| self.prefetched.len() < window) {
            self.last_slot = steps.next_slot_range(last);
            if let Some(slot) = self.last_slot.filter(|it| !self.prefetched.contains_key(it)) {
                self.prefetched.insert(slot, None);
                steps.send(Step { slot, ..request.step }, request.call.clone(), true);
            }
        }
    }
}

impl<J: MultiStepJob> MultiStepJob for ReadAhead<J> {
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let prefetched = self.prefetched.get_mut(&step.slot);
        if let Some(kept) = prefetched.filter(|_| step.tag != NO_PREFETCH_TAG) {
            *kept = Some(outcome);
            return Ok(());
        }
        let mut next = Some((step, outcome));
        while let Some((step, outcome)) = next.take() {
            let before = steps.requests.len();
            self.consumed_outcomes += 1;
            let result = self.job.take(step, outcome, steps);
            self.is_done = steps.requests.len() == before;
            result?;
            let is_repeatable = |it: &mut Request| !self.is_done && it.step.tag != NO_PREFETCH_TAG;
            let Some(request) = steps.requests.pop_if(is_repeatable) else { break };
            let read = self.prefetched.remove(&request.step.slot);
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
