//! Tracks how far a replica's state machine has applied each of its group's Raft logs (lanes).

use sunstar_base::{Bytes, GroupId, Index, Term, Time};
use sunstar_merge::{Cut, Point};
use sunstar_placement::ShardMap;
use sunstar_raft::{self as raft, EntryKind, SnapshotMeta};

use super::Replica;
use crate::state::merging::{LaneMerger, parse_add_lane_command, snapshot_meta_of};

impl Replica {
    /// Whether the replica belongs to a multi-leader group, whose Raft logs are merged into one state machine.
    pub(crate) fn is_multi_lane(&self) -> bool {
        self.lanes.merger.is_some() || self.lanes.has_no_state_machine()
    }

    /// Returns the index and term of the last applied entry of this replica's Raft log. A multi-leader group's
    /// additional logs have no state machine of their own, so for them it is the last entry that Raft has handed over.
    pub(crate) fn last_applied_in_log(&self) -> (Index, Term) {
        if self.lanes.has_no_state_machine() {
            let index = self.raft.applied_index();
            return (index, self.raft.term_at(index).unwrap_or_default());
        }
        let own = self.lanes.merger.as_ref().and_then(|merger| merger.merge.point(self.group));
        let (index, term, _) = self.machine.applied();
        own.map_or((index, term), |point| (point.index, point.term))
    }

    /// Whether the replica has applied an entry of its current term, and so all that earlier terms
    /// have committed.
    pub(crate) fn has_applied_own_term(&self) -> bool {
        self.last_applied_in_log().1 == self.raft.term()
    }

    /// Returns the last index in the Raft log `lane` that the group's state machine has applied.
    pub(crate) fn applied_index_of_lane(&self, lane: GroupId) -> Index {
        match &self.lanes.merger {
            Some(merger) => merger.merge.point(lane).map_or(Index::ZERO, |point| point.index),
            None if lane == self.group => self.applied_index(),
            None => Index::ZERO,
        }
    }

    /// The index that the state will reach once all entries known here are applied.
    pub(crate) fn index_once_all_applied(&self) -> Index {
        let Some(merger) = &self.lanes.merger else { return self.raft.last_index() };
        merger.merge.index().plus(merger.merge.waiting() as u64)
    }

    /// Returns how many entries this replica has but has not applied, over all of the group's Raft logs.
    pub(crate) fn unapplied_count(&self) -> u64 {
        let waiting = self.lanes.merger.as_ref().map_or(0, |merger| merger.merge.waiting() as u64);
        self.raft.last_index().0 - self.raft.applied_index().0 + waiting
    }

    /// Returns the position for a snapshot taken now: in the replica's log and, for a multi-leader group, in all logs.
    pub(crate) fn snapshot_position(&self, map: &ShardMap) -> (SnapshotMeta, Option<Cut>) {
        let (mut index, mut term, mut timestamp) = self.machine.applied();
        let cut = self.lanes.merger.as_ref().map(|merger| merger.merge.cut());
        if let Some(point) = cut.as_ref().and_then(|cut| cut.lanes.get(&self.group)) {
            if let Some(own) = snapshot_meta_of(point, map.group(self.group)) {
                return (own, cut);
            }
            (index, term, timestamp) = (point.index, point.term, point.timestamp);
        }
        let configuration = self.raft.configuration_at(index).clone();
        (SnapshotMeta { index, term, timestamp, configuration }, cut)
    }

    /// Whether a multi-leader group's received snapshot, taken at the log positions `cut`, predates the local one.
    pub(crate) fn is_snapshot_stale(&self, cut: Option<&Cut>) -> bool {
        let local = self.lanes.merged_snapshot_index();
        local.is_some_and(|local| cut.is_none_or(|cut| cut.index < local))
    }

    /// Records that a snapshot is durable. `cut` is its position in each Raft log of a multi-leader group.
    pub(crate) fn record_durable_snapshot(&mut self, cut: Option<Cut>) {
        if let Some((merger, cut)) = self.lanes.merger.as_mut().zip(cut) {
            (merger.snapshot_index, merger.snapshot_lane_positions) = (cut.index, Some(cut));
            merger.has_new_snapshot = true;
        }
    }

    /// Restarts merging a group's Raft logs from `cut`, a new snapshot's position in each; `None` for a single log.
    pub(crate) fn reset_lane_merger(&mut self, cut: Option<Cut>) {
        match (&mut self.lanes.merger, cut) {
            (Some(merger), Some(cut)) => merger.restart_from_snapshot(cut),
            (merger, cut) => *merger = cut.map(|cut| Box::new(LaneMerger::from_snapshot(cut))),
        }
    }

    /// If `entry` gives the group a second Raft log (lane), starts merging the logs into one order and returns true.
    pub(crate) fn maybe_start_merging_lanes(&mut self, entry: &raft::Entry) -> bool {
        if entry.kind != EntryKind::Command || parse_add_lane_command(&entry.payload).is_none() {
            return false;
        }
        let (index, term, timestamp) = self.machine.applied();
        // The configuration may be empty: a replica that joined later may not know the initial members yet.
        let configuration = self.raft.configuration_at(index);
        let is_known = !configuration.voters.is_empty();
        let configuration = if is_known { configuration.encode() } else { Bytes::default() };
        let point = Point { index, term, timestamp, configuration };
        let lanes = [(self.group, point)].into();
        let cut = Cut { index, newest: self.group, lanes };
        self.lanes.merger = Some(Box::new(LaneMerger::new(cut, self.durable.snapshot_index)));
        tracing::info!(group = %self.group, %index, "several lanes are merged from here on");
        true
    }

    /// Returns the next Raft log that the shard map lists for this multi-leader group, but the group does not use yet.
    pub(crate) fn next_lane_to_add(&self, map: &ShardMap) -> Option<GroupId> {
        if map.lanes.is_empty() || self.group.lane() > 0 || !self.slots.has_adopted_map() {
            return None;
        }
        let merge = self.lanes.merger.as_ref().map(|merger| &merger.merge);
        let is_new = |lane: &GroupId| match merge {
            Some(merge) => merge.next_index(*lane).is_some() && !merge.takes_part(*lane),
            None => *lane != self.group,
        };
        map.lanes_of(self.group).find(is_new)
    }

    /// For a multi-leader group's extra Raft log: returns how far it can be compacted, if further than last time.
    pub(crate) fn compact_limit(&self) -> Option<&SnapshotMeta> {
        let covered = &self.lanes.sender.as_ref()?.last_snapshot;
        // A snapshot from a leader may cover entries that this log has not applied yet. Compact only once it has.
        let is_new = self.durable.snapshot_index < covered.index;
        (is_new && covered.index <= self.raft.applied_index()).then_some(covered)
    }

    /// Reports a durable snapshot to Raft, so that the log on disk can be compacted. Entries in memory are evicted
    /// separately.
    pub(crate) fn report_snapshot_to_raft(&mut self, now: Time, snapshot: SnapshotMeta) {
        self.durable.snapshot_index = self.durable.snapshot_index.max(snapshot.index);
        let keep_from = self.raft.first_index().min(snapshot.index.next());
        self.step(now, raft::Input::Compacted { snapshot, keep_from });
    }

    /// Drops the applied entries up to `upto` from memory, if they can be read back. Returns
    /// whether it could. `stored_from`: the first entry in the log.
    pub(crate) fn evict_entries(
        &mut self,
        now: Time,
        upto: Index,
        stored_from: Option<Index>,
    ) -> bool {
        // After a log reset, the applied index may be below `upto`, and only applied entries may be dropped.
        let mut upto = upto.min(self.raft.applied_index());
        if upto > self.durable.index.max(self.durable.snapshot_index) {
            return false;
        }
        let taken = self.lanes.last_merged_index(self.group, upto);
        // A multi-leader group keeps entries cached until its logs are merged that far. Still return true, so that
        // cache eviction continues with other groups.
        upto = upto.min(taken.max(self.durable.snapshot_index));
        let keep_from = upto.next();
        let stored_from =
            stored_from.unwrap_or(keep_from).max(self.durable.last_unsendable_log_index.next());
        self.step(now, raft::Input::Evicted { keep_from, stored_from });
        true
    }
}
