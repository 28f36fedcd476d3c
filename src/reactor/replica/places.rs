//! Tracks how far a replica's state machine has applied each of its group's Raft logs (lanes).

use sunstar_base::{Bytes, GroupId, Index, Term, Time};
use sunstar_merge::{Cut, Point};
use sunstar_placement::ShardMap;
use sunstar_raft::{self as raft, EntryKind, SnapshotMeta};

use super::Replica;
use crate::state::merging::{Merger, parse_added_lane, snapshot_meta_of};

impl Replica {
    /// Whether the replica belongs to a multi-leader group, whose Raft logs are merged into one state machine.
    pub(crate) fn is_multi_lane(&self) -> bool {
        self.lanes.merger.is_some() || self.lanes.is_stateless()
    }

    /// Returns the last entry of this replica's Raft log that the state machine has applied. For a secondary lane,
    /// which has no state machine, returns the last entry that Raft has delivered.
    pub(crate) fn last_applied_in_log(&self) -> (Index, Term) {
        if self.lanes.is_stateless() {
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
    pub(crate) fn applied_in_lane(&self, lane: GroupId) -> Index {
        match &self.lanes.merger {
            Some(merger) => merger.merge.point(lane).map_or(Index::ZERO, |point| point.index),
            None if lane == self.group => self.applied_index(),
            None => Index::ZERO,
        }
    }

    /// The index that the state will reach once all entries known here are applied.
    pub(crate) fn last_known_index(&self) -> Index {
        let Some(merger) = &self.lanes.merger else { return self.raft.last_index() };
        merger.merge.index().plus(merger.merge.waiting() as u64)
    }

    /// How many entries are known here that are not applied, those of other lanes included.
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

    /// Whether a received snapshot, taken at the log positions `cut`, is older than the one the local logs start from.
    pub(crate) fn is_snapshot_stale(&self, cut: Option<&Cut>) -> bool {
        self.lanes.merger.as_ref().is_some_and(|merger| merger.is_snapshot_stale(cut))
    }

    /// Records that a snapshot of the state is durable. `cut`: its position in each lane.
    pub(crate) fn record_durable_snapshot(&mut self, cut: Option<Cut>) {
        if let Some((merger, cut)) = self.lanes.merger.as_mut().zip(cut) {
            (merger.snapshot_index, merger.snapshot_positions) = (cut.index, Some(cut));
            merger.has_new_snapshot = true;
        }
    }

    /// Restarts merging the group's logs at a new snapshot's positions, `cut`; `None` means that there is only one log.
    pub(crate) fn reset_lane_merger(&mut self, cut: Option<Cut>) {
        match (&mut self.lanes.merger, cut) {
            (Some(merger), Some(cut)) => merger.restart_from_snapshot(cut),
            (merger, cut) => *merger = cut.map(|cut| Box::new(Merger::from_snapshot(cut))),
        }
    }

    /// Starts merging logs if `entry` adds a second lane (Raft log) to the group. Returns whether it did.
    pub(crate) fn maybe_start_merge(&mut self, entry: &raft::Entry) -> bool {
        if entry.kind != EntryKind::Command || parse_added_lane(&entry.payload).is_none() {
            return false;
        }
        let (index, term, timestamp) = self.machine.applied();
        // A replica that joined later may not know the group's first members yet.
        let configuration = self.raft.configuration_at(index);
        let is_known = !configuration.voters.is_empty();
        let configuration = if is_known { configuration.encode() } else { Bytes::default() };
        let point = Point { index, term, timestamp, configuration };
        let lanes = [(self.group, point)].into();
        let cut = Cut { index, newest: self.group, lanes };
        self.lanes.merger = Some(Box::new(Merger::new(cut, self.durable.snapshot_index)));
        tracing::info!(group = %self.group, %index, "several lanes are merged from here on");
        true
    }

    /// Returns the next extra Raft log that the shard map gives the group, and that no `AddLane` entry has added yet.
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

    /// For a secondary lane: returns the position up to which its log can be compacted, if beyond its last snapshot.
    pub(crate) fn compact_limit(&self) -> Option<&SnapshotMeta> {
        let covered = &self.lanes.sender.as_ref()?.last_snapshot;
        // A snapshot received from a leader may be ahead of this lane's log, which cannot be compacted that far yet.
        let is_new = self.durable.snapshot_index < covered.index;
        (is_new && covered.index <= self.raft.applied_index()).then_some(covered)
    }

    /// Reports a durable snapshot to Raft, so that the log on disk can be compacted. Entries in memory are evicted
    /// separately.
    pub(crate) fn report_compacted(&mut self, now: Time, snapshot: SnapshotMeta) {
        self.durable.snapshot_index = self.durable.snapshot_index.max(snapshot.index);
        let keep_from = self.raft.first_index().min(snapshot.index.next());
        self.step(now, raft::Input::Compacted { snapshot, keep_from });
    }

    /// Drops the applied entries up to `upto` from memory, if they can be read back. Returns
    /// whether it could. `stored_from`: the first entry in the log.
    pub(crate) fn evict(&mut self, now: Time, upto: Index, stored_from: Option<Index>) -> bool {
        // A replica whose log was reset may not have reached `upto` yet.
        let mut upto = upto.min(self.raft.applied_index());
        if upto > self.durable.index.max(self.durable.snapshot_index) {
            return false;
        }
        let taken = self.lanes.last_merged_index(self.group, upto);
        // Entries not yet merged with the group's other logs stay cached, without blocking other groups' cache eviction.
        upto = upto.min(taken.max(self.durable.snapshot_index));
        let keep_from = upto.next();
        let stored_from = stored_from.unwrap_or(keep_from).max(self.durable.unsendable_upto.next());
        self.step(now, raft::Input::Evicted { keep_from, stored_from });
        true
    }
}
