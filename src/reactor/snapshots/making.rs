//! Writes snapshots to this core's disk, one at a time: its replicas' own states, and received ones before they are installed.

use sunstar_base::{GroupId, Time};
use sunstar_kv::Machine;
use sunstar_raft::{self as raft, EntryKind};
use sunstar_wal as wal;

use crate::core::CoreState;
use crate::effects::Effects;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::current_entry::apply_empty_entry;
use crate::state::master::MasterState;
use crate::state::movement::orders::ReplicatedGroupState;
use crate::state::movement::state::GroupSlots;
use crate::state::snapshots::stream::{LoadedSnapshot, SnapshotStream};
use crate::state::snapshots::{PendingInstall, WriteJob, WritePurpose};

pub(crate) fn snapshot_chunk_written(host: &mut Host, now: Time, number: u64) {
    if let Some(job) = host.core.snapshots.chunk_written(number) {
        let Some(i) = host.index_of(job.group) else { return };
        host.schedule_replica(i);
        host.core.finish_snapshot_write(job, &mut host.replicas[i], now);
    }
}

/// Aborts the snapshot being written, because the disk is full. A received snapshot must then be sent again by the leader.
pub(crate) fn snapshot_failed(host: &mut Host, now: Time, number: u64) {
    let Some(job) = host.core.snapshots.chunk_failed(now, number) else { return };
    host.core.persistence.free_disk_for_snapshot(job.snapshot_stream.retained_bytes_max());
    host.core.states_to_free.add_snapshot(job.snapshot_stream.into_contents());
    if let Some(i) = host.index_of(job.group) {
        host.schedule_replica(i);
        // A snapshot that came from a leader also fails its transfer.
        if let WritePurpose::Install(install) = job.purpose {
            host.core.discard_received(*install, &mut host.replicas[i]);
        }
    }
}

impl CoreState {
    /// Starts writing a received snapshot to disk, before it is installed.
    pub(crate) fn write_received_snapshot(
        &mut self,
        install: PendingInstall,
        effects: &mut Effects,
    ) {
        let LoadedSnapshot { group, ref meta, ref machine, ref lane_positions } = install.snapshot;
        let (identity, cut) = (self.config.log_owner(), lane_positions.clone());
        let stream = SnapshotStream::from_machine(identity, group, machine, meta.clone(), cut);
        self.start_snapshot_write(group, WritePurpose::Install(Box::new(install)), stream, effects);
    }

    /// Begins a snapshot of a replica, so that log segments can be freed.
    pub(crate) fn start_compaction_snapshot(
        &mut self,
        replica: &mut Replica,
        effects: &mut Effects,
    ) {
        replica.durable.instructions_since_snapshot = 0;
        let (meta, cut) = if replica.lanes.has_no_state_machine() {
            (replica.compact_limit().expect("a lane is covered only up to its state").clone(), None)
        } else {
            replica.snapshot_position(&self.map)
        };
        let (identity, group) = (self.config.log_owner(), replica.group);
        let stream = SnapshotStream::from_machine(identity, group, &replica.machine, meta, cut);
        self.start_snapshot_write(group, WritePurpose::Compaction, stream, effects);
    }

    fn start_snapshot_write(
        &mut self,
        group: GroupId,
        purpose: WritePurpose,
        snapshot_stream: SnapshotStream,
        effects: &mut Effects,
    ) {
        assert!(self.snapshots.write_job.is_none(), "one snapshot at a time on a core");
        let snapshot_id = self.next_id();
        self.snapshots.write_job = Some(WriteJob {
            snapshot_id,
            group,
            purpose,
            snapshot_stream,
            offset: 0,
            at_end: false,
            throttle: None,
        });
        self.snapshots.is_chunk_due = true;
        self.snapshots.write_due_chunk(effects);
    }

    /// Frees a received state without installing it, and fails its transfer.
    pub(crate) fn discard_received(&mut self, install: PendingInstall, replica: &mut Replica) {
        let PendingInstall { from, transfer_id, bytes, snapshot } = install;
        self.states_to_free.add_machine(snapshot.machine);
        replica.end_receiving(self, from, transfer_id, bytes, false);
    }

    /// Acts on a snapshot of `replica` that has become durable: trims the log, or installs the
    /// received state.
    fn finish_snapshot_write(&mut self, job: WriteJob, replica: &mut Replica, now: Time) {
        let SnapshotStream { meta, lane_positions, .. } = job.snapshot_stream;
        self.persistence.snapshot_completed();
        match job.purpose {
            WritePurpose::Compaction => {
                self.record_replica(replica, meta.index);
                replica.record_durable_snapshot(lane_positions);
                replica.report_snapshot_to_raft(now, meta);
            }
            WritePurpose::Install(install) => self.install_snapshot(*install, replica, now),
        }
    }

    /// Replaces a replica's state with a received one, unless the replica has caught up in another
    /// way meanwhile. A log that has the snapshot's last entry is kept: the entries after it may be acknowledged.
    fn install_snapshot(&mut self, install: PendingInstall, replica: &mut Replica, now: Time) {
        let raft::SnapshotMeta { index, term, .. } = install.snapshot.meta;
        replica.raft.snapshot_offered(index, term, &mut replica.raft_output);
        let wanted = replica.raft.wants_snapshot(index);
        if !wanted && replica.wants_snapshot(index) {
            return replica.store_repair_snapshot(install);
        }
        if !wanted {
            return self.discard_received(install, replica);
        }
        let PendingInstall { from, transfer_id, bytes, snapshot } = install;
        let LoadedSnapshot { meta, machine, lane_positions, .. } = snapshot;
        let mark = wal::SnapshotPosition { index, term };
        self.persistence.log_mut().stage_reset(replica.group, mark);
        self.record_replica(replica, meta.index);
        replica.install_snapshot(machine, lane_positions, meta.index, self);
        replica.step(now, raft::Input::SnapshotInstalled { from, snapshot: meta });
        replica.end_receiving(self, from, transfer_id, bytes, true);
    }
}

impl Replica {
    /// Replaces a quarantined state with the leader's snapshot, once this replica has applied up to the snapshot's index.
    pub(crate) fn install_repair_snapshot(&mut self, core: &mut CoreState, now: Time) {
        if self.machine.is_suspended() {
            return;
        }
        let applied = self.raft.applied_index();
        let Some(install) = self.divergence.take_repair(applied) else { return };
        let PendingInstall { from, transfer_id, bytes, snapshot } = install;
        let LoadedSnapshot { meta, machine, lane_positions, .. } = snapshot;
        let healed = match lane_positions {
            // A multi-leader group needs no log replay here: it later reapplies each log from the snapshot onwards.
            Some(_) => Some(machine),
            None if self.lanes.is_merging() => None,
            None => self.replay_applied_entries_onto(core, machine),
        };
        if let Some(machine) = healed {
            self.replace_state(machine, lane_positions, core);
            core.record_replica(self, meta.index);
            self.report_snapshot_to_raft(now, meta);
            self.end_quarantine();
            self.end_receiving(core, from, transfer_id, bytes, true);
        } else {
            tracing::warn!(group = %self.group, "the leader's state came too late to go on from");
            self.end_receiving(core, from, transfer_id, bytes, false);
        }
    }

    /// Catches `machine` up to this replica's applied index by replaying entries; `None` if they are not in memory.
    fn replay_applied_entries_onto(
        &self,
        core: &mut CoreState,
        mut machine: Machine,
    ) -> Option<Machine> {
        let (context, map, group) = (self.reply_context(core), core.map.clone(), self.group);
        let mut slots = GroupSlots::load(&machine).expect("an annex is read where it is taken in");
        let mut shard_master = MasterState::from_machine(&machine);
        let entries = self.raft.entries_between(machine.applied().0, self.applied_index())?;
        for entry in entries {
            match entry.kind {
                EntryKind::Command => {
                    let (machine, slots, map) = (&mut machine, &mut slots, &*map);
                    let shard_master = &mut shard_master;
                    let hosted = ReplicatedGroupState { group, machine, slots, shard_master, map };
                    core.outbox.apply_entry_without_yielding(hosted, entry, context);
                }
                EntryKind::Noop | EntryKind::Configuration => {
                    apply_empty_entry(&mut machine, entry.index, entry.term, entry.timestamp);
                }
            }
        }
        assert_eq!(machine.applied().0, self.applied_index(), "{}: caught up", self.group);
        Some(machine)
    }
}
