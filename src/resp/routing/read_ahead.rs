//! Lets a command that walks through all slots, such as `KEYS`, read many groups at once.
//!
//! Each group's reply names the next slot to read, because only the group knows where its slot range ends. This module
//! guesses those slots from the shard map and reads them early. The command still gets exactly the replies that it asks
//! for, in order. So a stale map wastes some reads, but no slot is missed or counted twice.

use std::collections::BTreeMap;

use sunstar_base::{SLOT_COUNT, Slot};

use super::state::MultiStepJob;
use crate::connection::Connection;
use crate::plan::{ExecReply, StepId, StepRequest, Steps};
use crate::protocol::{CallResult, StepResult};

/// The [`StepId::tag`] that excludes a read from prefetching. Any other read of a scan is also sent ahead to later slots,
/// so it must be the same for every slot.
pub(crate) const NO_READ_AHEAD_TAG: u32 = u32::MAX;

/// How many slot ranges a keyspace-wide command may request in advance, before it needs their responses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadAheadWindow {
    /// Requests all slot ranges at once. Suits commands that need every range's response, if those are short.
    AllSlotRanges,
    /// Always prefetch this many slot ranges. Used when responses are large, to bound the memory that buffers them.
    FixedRangeCount(usize),
    /// Prefetch as many slot ranges as were already processed, which wastes little if the search ends early.
    Growing,
}

/// Reads ahead for a command that visits slot ranges in turn. Its first read is often its only one, so it goes alone
/// unless [`MultiStepJob::read_ahead`] is called.
#[derive(Debug)]
pub(crate) struct SlotRangeReadAhead<J> {
    pub(super) job: J,
    window: ReadAheadWindow,
    /// The slot ranges read ahead of `job`, by first slot, each with its result once that has arrived.
    prefetched: BTreeMap<Slot, Option<CallResult>>,
    /// The slot that `job` has asked for last.
    requested_slot: Slot,
    /// The last slot that was read ahead; `None` if no slot range follows.
    last_slot: Option<Slot>,
    consumed_reply_count: usize,
    /// Whether `job` has ended, perhaps by an error.
    is_done: bool,
}

impl<J> SlotRangeReadAhead<J> {
    pub(crate) fn new(job: J, window: ReadAheadWindow) -> Self {
        let (prefetched, requested_slot, consumed_reply_count, is_done) = Default::default();
        let last_slot = Some(requested_slot);
        Self { job, window, prefetched, requested_slot, last_slot, consumed_reply_count, is_done }
    }

    /// Sends copies of `request` ahead to the next slot ranges, up to the limit on prefetched reads.
    fn request_next_slot_ranges(&mut self, request: &StepRequest, steps: &mut Steps<'_>) {
        let slot = request.step_id.slot;
        let has_wrapped = slot < std::mem::replace(&mut self.requested_slot, slot);
        self.last_slot =
            if has_wrapped { Some(slot) } else { self.last_slot.map(|it| it.max(slot)) };
        self.prefetched.extract_if(..slot, |_, outcome| outcome.is_some()).for_each(drop);
        let window = match self.window {
            ReadAheadWindow::AllSlotRanges => SLOT_COUNT.into(),
            ReadAheadWindow::FixedRangeCount(_) if steps.free_memory_bytes == 0 => 0,
            ReadAheadWindow::FixedRangeCount(runs) => runs,
            ReadAheadWindow::Growing => self.consumed_reply_count.saturating_sub(1),
        };
        while let Some(last) = self.last_slot.filter(|_| self.prefetched.len() < window) {
            self.last_slot = steps.next_range_start(last);
            if let Some(slot) = self.last_slot.filter(|it| !self.prefetched.contains_key(it)) {
                self.prefetched.insert(slot, None);
                steps.queue_call(StepId { slot, ..request.step_id }, request.call.clone(), true);
            }
        }
    }
}

impl<J: MultiStepJob> MultiStepJob for SlotRangeReadAhead<J> {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let prefetched = self.prefetched.get_mut(&step.slot);
        if let Some(kept) = prefetched.filter(|_| step.tag != NO_READ_AHEAD_TAG) {
            *kept = Some(outcome);
            return Ok(());
        }
        let mut next = Some((step, outcome));
        while let Some((step, outcome)) = next.take() {
            let before = steps.requests.len();
            self.consumed_reply_count += 1;
            let result = self.job.take(step, outcome, steps);
            self.is_done = steps.requests.len() == before;
            result?;
            let is_repeatable =
                |it: &mut StepRequest| !self.is_done && it.step_id.tag != NO_READ_AHEAD_TAG;
            let Some(request) = steps.requests.pop_if(is_repeatable) else { break };
            let read = self.prefetched.remove(&request.step_id.slot);
            self.request_next_slot_ranges(&request, steps);
            match read {
                Some(outcome) => next = outcome.map(|it| (request.step_id, it)),
                None => steps.requests.push(request),
            }
        }
        Ok(())
    }

    fn read_ahead(&mut self, steps: &mut Steps<'_>) {
        if let Some(first) = steps.requests.pop_if(|it| it.step_id.tag != NO_READ_AHEAD_TAG) {
            self.request_next_slot_ranges(&first, steps);
            steps.requests.push(first);
        }
    }

    fn has_reply(&self) -> bool {
        self.is_done
    }

    fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        self.job.finish(state)
    }
}
