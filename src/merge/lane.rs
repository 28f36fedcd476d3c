//! This replica's state of one lane.

use std::collections::VecDeque;

use sunstar_base::{Index, WallTime};

use super::{Content, Entry, Point};

/// How far this replica has merged one of the group's Raft logs (a lane) with the others.
///
/// `last_merged.index <= last_index`, and the entries between them are queued.
#[derive(Clone, Debug, Default)]
pub(super) struct LaneMergeProgress {
    /// Whether this Raft log (lane) is currently among those that the group merges into one sequence of entries.
    pub is_active: bool,
    /// This log's last entry that was merged with the group's other logs, or skipped before it joined the merge.
    pub last_merged: Point,
    /// The last entry known here to be committed.
    commit_index: Index,
    /// The timestamp of the lane's last committed entry, even if a snapshot covers it. Increases with every entry.
    committed_timestamp: WallTime,
    /// The highest timestamp ever appended to this replica's copy of the Raft log, committed or not. Truncating the log
    /// does not lower it, which at worst makes a leader append an unnecessary empty entry.
    highest_log_timestamp: WallTime,
    /// The leader's clock and the local clock at the time of the leader's last message.
    leader_clock_sample: Option<(WallTime, WallTime)>,
    /// This Raft log's committed entries that still wait to be merged with those of the group's other logs (lanes).
    unmerged_entries: VecDeque<QueuedEntry>,
    /// The memory cost of `unmerged_entries`.
    queued_bytes: usize,
}

/// A committed entry that cannot be ordered until all other lanes have reached its timestamp.
#[derive(Clone, Debug)]
pub(super) struct QueuedEntry {
    pub entry: Entry,
    /// The time at which the entry was queued.
    pub queued_at: WallTime,
}

impl LaneMergeProgress {
    /// Creates an active lane whose last merged entry is `point`, with no later entries.
    pub(super) fn from_last_merged(point: Point) -> Self {
        let mut lane = Self { is_active: true, ..Self::default() };
        lane.mark_merged_up_to(point);
        lane
    }

    /// Returns the timestamp up to which this replica knows all entries of this Raft log (lane).
    ///
    /// Only committed entries count. If the leader fails, its uncommitted entries and announced clock readings may be
    /// lost, and its successor may assign lower timestamps.
    pub(super) fn entries_complete_until(&self) -> WallTime {
        self.committed_timestamp
    }

    /// The last entry known here to be committed.
    pub(super) const fn commit_index(&self) -> Index {
        self.commit_index
    }

    /// Returns the highest timestamp seen in the lane's log, committed or not.
    pub(super) const fn highest_log_timestamp(&self) -> WallTime {
        self.highest_log_timestamp
    }

    /// Records the timestamp of an appended entry, committed or not.
    pub(super) fn record_append(&mut self, timestamp: WallTime) {
        self.highest_log_timestamp = self.highest_log_timestamp.max(timestamp);
    }

    /// Records that the leader's clock read `theirs` when the local clock read `ours`.
    pub(super) const fn record_leader_clock(&mut self, theirs: WallTime, ours: WallTime) {
        self.leader_clock_sample = Some((theirs, ours));
    }

    /// Returns how many microseconds the leader's clock was ahead of the local one at its last message.
    pub(super) fn clock_skew(&self) -> Option<i64> {
        let (theirs, ours) = self.leader_clock_sample?;
        Some(theirs.0.wrapping_sub(ours.0).cast_signed())
    }

    /// Queues the next committed entry. Ignores one that is already known.
    ///
    /// # Panics
    /// If an index is skipped or the timestamp does not increase, because entries may then have been merged too early.
    pub(super) fn push(&mut self, now: WallTime, entry: Entry) {
        let Entry { index, timestamp, .. } = entry;
        if index <= self.commit_index {
            return;
        }
        assert!(index == self.commit_index.next(), "entry {index} after {}", self.commit_index);
        let (last, stamped) = (self.committed_timestamp, timestamp);
        assert!(stamped > last, "entry {index} is stamped {stamped:?}, the one before it {last:?}");
        (self.commit_index, self.committed_timestamp) = (index, timestamp);
        self.record_append(timestamp);
        self.queued_bytes += entry.cost();
        self.unmerged_entries.push_back(QueuedEntry { entry, queued_at: now });
    }

    pub(super) fn peek(&self) -> Option<&QueuedEntry> {
        self.unmerged_entries.front()
    }

    /// Dequeues the lane's next committed entry, and records it as placed in the merged order of all lanes.
    pub(super) fn pop_next_entry(&mut self) -> Option<QueuedEntry> {
        let waiting = self.unmerged_entries.pop_front()?;
        self.queued_bytes -= waiting.entry.cost();
        self.last_merged.advance_to_entry(&waiting.entry);
        Some(waiting)
    }

    /// Includes this log (lane) in the group's merged order and skips its entries up to `since` (none has commands).
    ///
    /// # Panics
    /// If a skipped entry has commands, because an inactive lane accepts none.
    pub(super) fn activate(&mut self, since: WallTime) {
        while self.peek().is_some_and(|waiting| waiting.entry.timestamp <= since) {
            let Some(QueuedEntry { entry, .. }) = self.pop_next_entry() else { break };
            let idle = matches!(entry.content, Content::Nothing | Content::Configuration(_));
            assert!(idle, "{entry:?} came before its lane did, at {since:?}");
        }
        self.is_active = true;
    }

    /// Treats the lane's entries up to `point` as merged. `point` must not precede the last merged entry.
    pub(super) fn mark_merged_up_to(&mut self, point: Point) {
        while self.peek().is_some_and(|waiting| waiting.entry.index <= point.index) {
            self.pop_next_entry();
        }
        self.commit_index = self.commit_index.max(point.index);
        self.committed_timestamp = self.committed_timestamp.max(point.timestamp);
        self.record_append(point.timestamp);
        (self.last_merged, self.is_active) = (point, true);
    }

    /// Returns the committed, unmerged entries with timestamps up to `timestamp`.
    pub(super) fn queued_up_to(&self, timestamp: WallTime) -> impl Iterator<Item = &Entry> {
        let entries = self.unmerged_entries.iter().map(|waiting| &waiting.entry);
        entries.take_while(move |entry| entry.timestamp <= timestamp)
    }

    pub(super) const fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn queue_len(&self) -> usize {
        self.unmerged_entries.len()
    }

    /// Returns the timestamp of a committed entry. Returns 0 for entries before the last merged one.
    pub(super) fn timestamp_at(&self, index: Index) -> Option<WallTime> {
        if index <= self.last_merged.index {
            let is_last = index == self.last_merged.index;
            return Some(if is_last { self.last_merged.timestamp } else { WallTime(0) });
        }
        let behind = usize::try_from(index.0 - self.last_merged.index.0).ok()?;
        self.unmerged_entries.get(behind - 1).map(|waiting| waiting.entry.timestamp)
    }
}
