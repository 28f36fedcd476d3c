//! Moves the log that is kept for lagging members out of memory, and reads it back for them.
//!
//! The transfer of a state on disk can take hours, and what is written meanwhile may exceed the memory.

use sunstar_base::Index;
use sunstar_raft::{EntriesRequest, Entry, Input};

use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::spills::SpilledRange;
use crate::parts::Spill;
use crate::protocol::context::Context;
use crate::protocol::jobs::Job;

/// The fewest bytes of log entries moved from memory to disk at once, as each such move may keep a file open.
const SPILL_BYTES_MIN: u64 = 8 << 20;

impl Replica {
    /// Starts moving the entries up to `last` of log number `at` from memory to disk, if there are enough for a file.
    pub(super) fn spill_entries_to_disk(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        at: usize,
        last: Index,
    ) {
        let lane = &mut self.lanes[at];
        let first = lane.raft.first_index();
        let entries = || lane.raft.entries_between(first.previous(), last).into_iter().flatten();
        let bytes = entries().map(|entry| entry.cost() as u64).sum();
        let is_enough = bytes >= SPILL_BYTES_MIN;
        if is_enough
            && lane.spilled_entries.range_in_flight.is_none()
            && !context.write_queue.is_disk_full()
        {
            work.start_io_job(context, |_| Job::SpillEntries(at, entries().cloned().collect()));
            lane.spilled_entries.range_in_flight =
                Some(SpilledRange { indexes: first..=last, bytes });
        }
    }

    pub(super) fn on_spilled(
        &mut self,
        context: &Context,
        at: usize,
        spill: Option<Box<dyn Spill>>,
    ) {
        let lane = &mut self.lanes[at];
        if let Some((run, spill)) = lane.spilled_entries.range_in_flight.take().zip(spill) {
            let keep_from = run.indexes.end().next();
            lane.spilled_entries.stored_ranges.push_back((run, spill.into()));
            let stored_from = lane.spilled_entries.first_index();
            lane.step_raft(context, Input::Evicted { keep_from, stored_from });
        }
    }

    /// Drops the entries spilled to disk that no lagging member needs any more, or all of them if the disk is full.
    pub(super) fn prune_spilled_entries(&mut self, context: &Context) {
        for at in 0..self.lanes.len() {
            while let Some((run, _)) = self.lanes[at].spilled_entries.stored_ranges.front()
                && (context.write_queue.is_disk_full()
                    || self
                        .retention_index(context, &self.lanes[at])
                        .is_none_or(|kept| *run.indexes.end() <= kept))
            {
                let lane = &mut self.lanes[at];
                lane.spilled_entries.stored_ranges.pop_front();
                let (keep_from, stored_from) =
                    (lane.raft.first_index(), lane.spilled_entries.first_index());
                lane.step_raft(context, Input::Evicted { keep_from, stored_from });
            }
        }
    }

    /// Starts reading back the entries of log `at` that were moved out of memory, to send them to lagging members.
    pub(super) fn read_spilled(&mut self, context: &mut Context, work: &mut Backlog, at: usize) {
        for request in std::mem::take(&mut self.lanes[at].output.entries_wanted) {
            let spills = &self.lanes[at].spilled_entries.stored_ranges;
            match spills.iter().find(|(run, _)| run.indexes.contains(&request.from)) {
                Some((_, spill)) => {
                    let job = Job::ReadSpilledEntries(at, request, spill.clone());
                    work.start_io_job(context, |_| job);
                }
                None => self.on_spilled_entries_read(context, at, request, Vec::new()),
            }
        }
    }

    pub(super) fn on_spilled_entries_read(
        &mut self,
        context: &Context,
        at: usize,
        request: EntriesRequest,
        entries: Vec<Entry>,
    ) {
        self.lanes[at]
            .step_raft(context, Input::EntriesRead { to: request.to, from: request.from, entries });
    }
}
