//! Applies committed entries to a replica's state, or replaces the state with a snapshot.

use sunstar_base::{Index, Time};
use sunstar_kv::Machine;
use sunstar_merge::Cut;
use sunstar_raft::{self as raft, EntryKind};

use super::Replica;
use crate::core::CoreState;
use crate::state::current_entry::apply_empty_entry;
use crate::state::movement::state::GroupSlots;

impl Replica {
    /// Applies committed entries until a long-running one is suspended. Later entries stay in Raft's output.
    pub(crate) fn apply_committed(&mut self, core: &mut CoreState, now: Time) {
        let mut committed = std::mem::take(&mut self.raft_output.committed);
        let mut done = 0;
        for entry in &committed {
            // A multi-leader group applies its entries later, once its Raft logs are merged into one order.
            if self.is_multi_lane() || self.maybe_start_merging_lanes(entry) {
                done = committed.len();
                break;
            }
            if !self.apply_entry(core, entry) {
                committed.remove(done);
                break;
            }
            done += 1;
        }
        let cost = committed[..done].iter().map(raft::Entry::cost).sum();
        let last = committed.drain(..done).next_back().map(|entry| entry.index);
        // Reuse the vector's allocation, up to a limit.
        committed.shrink_to(ENTRY_BUFFER_CAPACITY_MAX);
        self.raft_output.committed = committed;
        if let Some(last) = last {
            self.count_removals(core);
            self.report_applied(core, now, last, cost);
        }
    }

    /// Applies one committed entry. Returns false if it is suspended.
    fn apply_entry(&mut self, core: &mut CoreState, entry: &raft::Entry) -> bool {
        let applied = self.applied_index();
        assert_eq!(entry.index, applied.next(), "{}: entries apply in order", self.group);
        let waiting = self.take_entry_waiters(core, entry.term, entry.index);
        self.event_publisher.set_event_recording(&mut self.machine, &core.broker, Some(entry.term));
        match entry.kind {
            EntryKind::Command if !self.has_dropped_keys() => {
                if !self.apply_commands(core, entry, waiting) {
                    return false;
                }
            }
            EntryKind::Command | EntryKind::Noop | EntryKind::Configuration => {
                apply_empty_entry(&mut self.machine, entry.index, entry.term, entry.timestamp);
            }
        }
        self.maybe_record_hash(entry.index);
        true
    }

    /// Finishes an entry that was applied over several time slices, and reports it to Raft as applied. A multi-leader
    /// group skips the report, because it has made it already.
    pub(crate) fn end_suspended_entry(
        &mut self,
        core: &mut CoreState,
        now: Time,
        entry: &raft::Entry,
    ) {
        self.maybe_record_hash(entry.index);
        self.count_removals(core);
        if !self.is_multi_lane() {
            self.report_applied(core, now, entry.index, entry.cost());
        }
    }

    /// Reports to Raft and the entry cache that the entries up to `last`, of `cost` bytes in total, are applied.
    fn report_applied(&mut self, core: &mut CoreState, now: Time, last: Index, cost: usize) {
        core.log_retention.cached_entries.record_applied(self.group, last, cost as u64);
        self.step(now, raft::Input::Applied { index: last });
    }

    /// Installs a newer state from a snapshot. It may or may not include the commands proposed here, so their clients
    /// get `Unknown`, which a retry within the session resolves.
    pub(crate) fn install_snapshot(
        &mut self,
        machine: Machine,
        cut: Option<Cut>,
        snapshot_index: Index,
        core: &mut CoreState,
    ) {
        self.replace_state(machine, cut, core);
        self.durable.record_install(snapshot_index);
        // Drop the entries that were just committed but not yet applied, because the snapshot already includes them.
        self.raft_output.committed.clear();
        self.end_quarantine();
        self.fail_proposed_upto(core, snapshot_index);
    }

    /// Replaces the replica's state. The old one is freed little by little.
    pub(crate) fn replace_state(
        &mut self,
        machine: Machine,
        cut: Option<Cut>,
        core: &mut CoreState,
    ) {
        self.drop_suspended_work(core);
        self.reset_lane_merger(cut);
        self.slots = GroupSlots::load(&machine).expect("an annex is read where it is taken in");
        self.shard_master.reload(&machine);
        self.slot_migration.reset();
        self.end_memory_stall(core);
        self.event_publisher.on_state_machine_replaced();
        core.states_to_free.add_machine(std::mem::replace(&mut self.machine, machine));
    }

    /// Records the state's hash if the leader wants it after the entry `index`, which was just applied.
    #[inline]
    pub(crate) fn maybe_record_hash(&mut self, index: Index) {
        if self.divergence.hashes.needs_hash_at(index) {
            self.divergence.hashes.record_own_hash(index, self.machine.state_hash());
            self.divergence.unreported_hash_index = Some(index);
        }
    }

    /// Ends a quarantine and forgets old hashes, because the state is now the leader's.
    pub(crate) fn end_quarantine(&mut self) {
        self.divergence.hashes.reset();
        self.divergence.unreported_hash_index = None;
        if self.divergence.quarantine.take().is_some() {
            self.raft.bar(false);
            let (group, index) = (self.group, self.applied_index());
            tracing::warn!(%group, %index, "the state of this replica is the leader's again: it serves");
        }
    }

    /// Ends the replica's wait for memory, because memory is free or the state was replaced.
    pub(crate) fn end_memory_stall(&mut self, core: &mut CoreState) {
        let Some(stall) = self.memory.apply_backpressure.memory_stall.take() else { return };
        core.memory.apply_stalled_groups.remove(&self.group);
        if stall.is_reported {
            tracing::info!(group = %self.group, "the replica has memory again: it goes on applying");
        }
    }
}

/// The capacity that the vector of committed entries keeps between turns.
const ENTRY_BUFFER_CAPACITY_MAX: usize = 16;
