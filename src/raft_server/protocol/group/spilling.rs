//! Moves the log that is kept for laggards out of memory, and reads it back for them.
//!
//! The transfer of a state on disk can take hours, and what is written meanwhile may exceed the memory.

use sunstar_base::Index;
use sunstar_raft::{EntriesRequest, Entry, Input};

use super::desk::Desk;
use super::replica::Replica;
use super::state::spills::Run;
use crate::parts::Spill;
use crate::protocol::context::Context;
use crate::protocol::jobs::Job;

/// The fewest bytes of a spill. Each spill may hold a file open.
const SPILL_BYTES_MIN: u64 = 8 << 20;

impl Replica {
    /// Begins to spill a lane's entries up to `last`, if they are enough for a file.
    pub(super) fn spill(&mut self, context: &mut Context, desk: &mut Desk, at: usize, last: Index) {
        let lane = &mut self.lanes[at];
        let first = lane.raft.first_index();
        let entries = || lane.raft.entries_between(first.previous(), last).into_iter().flatten();
        let bytes = entries().map(|entry| entry.cost() as u64).sum();
        let is_enough = bytes >= SPILL_BYTES_MIN;
        if is_enough && lane.spills.writing.is_none() && !context.journal.is_full() {
            desk.begin_job(context, |_| Job::Spill(at, entries().cloned().collect()));
            lane.spills.writing = Some(Run { indexes: first..=last, bytes });
        }
    }

    pub(super) fn spilled(&mut self, context: &Context, at: usize, spill: Option<Box<dyn Spill>>) {
        let lane = &mut self.lanes[at];
        if let Some((run, spill)) = lane.spills.writing.take().zip(spill) {
            let keep_from = run.indexes.end().next();
            lane.spills.stored.push_back((run, spill.into()));
            lane.step(
                context,
                Input::Evicted { keep_from, stored_from: lane.spills.first_index() },
            );
        }
    }

    /// Drops the spills that no laggard needs, and all of them if the log needs their room.
    pub(super) fn drop_spills(&mut self, context: &Context) {
        for at in 0..self.lanes.len() {
            while let Some((run, _)) = self.lanes[at].spills.stored.front()
                && (context.journal.is_full()
                    || self
                        .kept_after(context, &self.lanes[at])
                        .is_none_or(|kept| *run.indexes.end() <= kept))
            {
                let lane = &mut self.lanes[at];
                lane.spills.stored.pop_front();
                let (keep_from, stored_from) = (lane.raft.first_index(), lane.spills.first_index());
                lane.step(context, Input::Evicted { keep_from, stored_from });
            }
        }
    }

    /// Begins to read the entries that a lane wants to send.
    pub(super) fn recall(&mut self, context: &mut Context, desk: &mut Desk, at: usize) {
        for request in std::mem::take(&mut self.lanes[at].output.entries_wanted) {
            match self.lanes[at]
                .spills
                .stored
                .iter()
                .find(|it| it.0.indexes.contains(&request.from))
            {
                Some((_, spill)) => {
                    desk.begin_job(context, |_| Job::Recall(at, request, spill.clone()));
                }
                None => self.recalled(context, at, request, Vec::new()),
            }
        }
    }

    pub(super) fn recalled(
        &mut self,
        context: &Context,
        at: usize,
        request: EntriesRequest,
        entries: Vec<Entry>,
    ) {
        self.lanes[at]
            .step(context, Input::EntriesRead { to: request.to, from: request.from, entries });
    }
}
