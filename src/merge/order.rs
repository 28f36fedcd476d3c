//! Merges the logs of several lanes into one order.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Index, Micros, WallTime};

use super::clock::HybridClock;
use super::lane::{LaneMergeProgress, QueuedEntry};
use super::{Content, Cut, Entry, Merged, Point};

/// The settings for merging a multi-leader group's logs into one order.
#[derive(Clone, Copy, Debug)]
pub struct MergeConfig {
    /// The furthest that another node's timestamp may be ahead of the local clock for this node to adopt it.
    pub clock_ahead_max: Micros,
    /// The most bytes of committed entries that may wait to be merged. Beyond it, every log rejects new commands.
    pub backlog_bytes_max: usize,
}

/// One replica of a merged group: the local state of all lanes, and their merged order.
///
/// - *Inputs*: [`appended`](Self::appended) and [`committed`](Self::committed) for what the node's replicas of
///   the lanes learn, [`heard`](Self::heard) for clocks, [`install`](Self::install) for a state from elsewhere.
/// - *Output*: [`take_merged`](Self::take_merged), until there is nothing.
/// - *For a lane's leader*: [`admit`](Self::admit) before it takes commands, [`stamp`](Self::stamp) for each entry, and
///   [`wanted`](Self::wanted) after it has appended all pending commands.
/// - *To answer clients*: [`fixed_index`](Self::fixed_index), [`read_index`](Self::read_index).
/// - *For snapshots*: [`cut`](Self::cut).
/// - *To supply entries*: [`next_index`](Self::next_index), [`needs`](Self::needs).
///
/// `now` is the local wall time; it may jump.
#[derive(Clone, Debug)]
pub struct Merge {
    pub(super) config: MergeConfig,
    clock: HybridClock,
    /// The number of entries, from all lanes' logs, that have been placed in the merged order.
    pub(super) merged_index: Index,
    /// The highest lane id that was ever active. A lower id that is missing from `lanes` was removed.
    highest_lane_id: GroupId,
    /// The active lanes, and those that are about to be added.
    pub(super) lanes: BTreeMap<GroupId, LaneMergeProgress>,
}

impl Merge {
    /// Resumes merging after `cut`, the state machine's position. Pass each lane's later entries to
    /// [`committed`](Self::committed), even if they were passed before a restart.
    ///
    /// # Panics
    /// If the cut has no lanes.
    pub fn new(config: MergeConfig, cut: Cut) -> Self {
        assert!(!cut.lanes.is_empty(), "nothing is merged without lanes");
        let Cut { index, newest, lanes } = cut;
        let resume = |(id, point)| (id, LaneMergeProgress::from_last_merged(point));
        let lanes = lanes.into_iter().map(resume).collect();
        let clock = HybridClock::new(config.clock_ahead_max);
        Self { config, clock, merged_index: index, highest_lane_id: newest, lanes }
    }

    /// Records that an entry with this timestamp was appended to the lane's local log. It need not be committed.
    pub fn appended(&mut self, now: WallTime, lane: GroupId, timestamp: WallTime) {
        self.clock.follow(now, timestamp);
        if let Some(lane) = self.lane_mut(lane) {
            lane.record_append(timestamp);
        }
    }

    /// Records `theirs`, the clock of the leader of the Raft log `lane`. Its next entry will have a later timestamp.
    pub fn heard(&mut self, now: WallTime, lane: GroupId, theirs: WallTime) {
        self.clock.follow(now, theirs);
        if let Some(lane) = self.lane_mut(lane) {
            lane.record_leader_clock(theirs, now);
        }
    }

    /// Queues a lane's next committed entry. Ignores entries that are already known or belong to a removed lane.
    ///
    /// # Panics
    /// If the caller skips an entry, or the lane's timestamps do not increase.
    pub fn committed(&mut self, now: WallTime, lane: GroupId, entry: Entry) {
        self.clock.follow(now, entry.timestamp);
        if let Some(lane) = self.lane_mut(lane) {
            lane.push(now, entry);
        }
    }

    /// Returns the index that [`committed`](Self::committed) expects next from the log `lane`; `None` if it was removed.
    pub fn next_index(&self, lane: GroupId) -> Option<Index> {
        match self.lanes.get(&lane) {
            Some(known) => Some(known.commit_index().next()),
            None => (lane > self.highest_lane_id).then_some(Index(1)),
        }
    }

    /// Removes and returns the next entry in the merged order, once no lane can commit an earlier one.
    pub fn take_merged(&mut self, now: WallTime) -> Option<Merged> {
        let (id, waiting) = self.earliest_entry()?;
        let timestamp = waiting.entry.timestamp;
        let safe = self.active_lanes().all(|(_, lane)| lane.entries_complete_until() >= timestamp);
        if !safe || self.awaited_lane().is_some() {
            return None;
        }
        let taken = self.lanes.get_mut(&id).and_then(LaneMergeProgress::pop_next_entry);
        let QueuedEntry { entry, queued_at } = taken.expect("it is the first: looked at above");
        self.merged_index = self.merged_index.next();
        match entry.content {
            Content::AddLane(lane) if lane > self.highest_lane_id => self.add_lane(lane, timestamp),
            Content::RemoveLane(lane) => self.remove_lane(lane),
            _ => {}
        }
        let waited = Micros(now.0.saturating_sub(queued_at.0));
        Some(Merged { index: self.merged_index, lane: id, entry, waited })
    }

    /// Returns the timestamp for a leader's next entry. `last` is that of its last entry, committed or not.
    pub fn stamp(&self, now: WallTime, last: WallTime) -> WallTime {
        self.clock.read(now).max(WallTime(last.0 + 1))
    }

    /// Returns the timestamp for an empty entry ([`Content::Nothing`]) that the leader of the log `lane` should append,
    /// if the merge is waiting for that log. `last` is the timestamp of its last entry.
    ///
    /// The result is exactly the timestamp that the other logs wait for. With a higher one they would have to catch up
    /// in turn, and idle logs would append empty entries forever.
    pub fn wanted(&self, lane: GroupId, last: WallTime) -> Option<WallTime> {
        let wanted = if self.takes_part(lane) {
            self.active_lanes().map(|(_, lane)| lane.highest_log_timestamp()).max()
        } else {
            self.awaited_lane().and_then(|(awaited, stamp)| (awaited == lane).then_some(stamp))
        };
        wanted.filter(|&wanted| wanted > last)
    }

    /// Whether the Raft log `lane` is one of the logs being merged, or is about to become one.
    pub fn needs(&self, lane: GroupId) -> bool {
        self.takes_part(lane) || self.awaited_lane().is_some_and(|(awaited, _)| awaited == lane)
    }

    /// Returns the number of entries, from all lanes' logs, that have been placed in the merged order.
    pub const fn index(&self) -> Index {
        self.merged_index
    }

    /// Returns the lane's last merged entry, or `None` if the lane is not active.
    pub fn point(&self, lane: GroupId) -> Option<&Point> {
        self.lanes.get(&lane).filter(|lane| lane.is_active).map(|lane| &lane.last_merged)
    }

    /// Returns the number of committed entries, in all active lanes, that wait for their place in the merged order.
    pub fn waiting(&self) -> usize {
        self.active_lanes().map(|(_, lane)| lane.queue_len()).sum()
    }

    /// Returns the bytes of a lane's committed entries that wait for their place in the merged order.
    pub fn waiting_bytes(&self, lane: GroupId) -> usize {
        self.lanes.get(&lane).map_or(0, LaneMergeProgress::queued_bytes)
    }

    /// Whether the lane's log is currently being merged. A removed lane's remaining entries are never merged.
    pub fn takes_part(&self, lane: GroupId) -> bool {
        self.lanes.get(&lane).is_some_and(|lane| lane.is_active)
    }

    /// Returns the position in each of the group's Raft logs up to which `take_merged` has returned the entries.
    pub fn cut(&self) -> Cut {
        let lanes = self.active_lanes().map(|(id, lane)| (id, lane.last_merged.clone())).collect();
        Cut { index: self.merged_index, newest: self.highest_lane_id, lanes }
    }

    /// Skips each lane's entries up to `cut`, an installed snapshot's position, keeping later queued entries. Returns
    /// false, and changes nothing, if `cut` is not newer than the current position.
    pub fn install(&mut self, cut: Cut) -> bool {
        if cut.index <= self.merged_index {
            return false;
        }
        let Cut { index, newest, lanes } = cut;
        self.lanes.retain(|id, _| lanes.contains_key(id) || *id > newest);
        for (id, point) in lanes {
            self.lanes.entry(id).or_default().mark_merged_up_to(point);
        }
        (self.merged_index, self.highest_lane_id) = (index, newest);
        true
    }

    /// Returns the group's Raft logs (lanes) that currently take part in the merge, ordered by ID.
    pub(super) fn active_lanes(&self) -> impl Iterator<Item = (GroupId, &LaneMergeProgress)> {
        self.lanes.iter().filter(|(_, lane)| lane.is_active).map(|(&id, lane)| (id, lane))
    }

    /// Returns the state of one log (lane), creating it if the log is yet to be added. `None` if it was removed.
    fn lane_mut(&mut self, id: GroupId) -> Option<&mut LaneMergeProgress> {
        if id > self.highest_lane_id {
            return Some(self.lanes.entry(id).or_default());
        }
        self.lanes.get_mut(&id)
    }

    /// Returns the unmerged entry with the lowest timestamp. [`Self::take_merged`] yields it only once all of the
    /// group's Raft logs have reached that timestamp.
    pub fn peek(&self) -> Option<&Entry> {
        self.earliest_entry().map(|(_, waiting)| &waiting.entry)
    }

    /// Returns the queued entry with the lowest timestamp, breaking ties by lane id. No other criterion may be used,
    /// because all replicas must pick the same entry.
    fn earliest_entry(&self) -> Option<(GroupId, &QueuedEntry)> {
        let heads = self.active_lanes().filter_map(|(id, lane)| Some((id, lane.peek()?)));
        heads.min_by_key(|(id, waiting)| (waiting.entry.timestamp, *id))
    }

    /// If merging must wait for a Raft log (lane) that is being added, returns it and the timestamp that it must reach.
    ///
    /// The new log's earlier entries are skipped. Waiting for them ensures that all replicas skip the same ones.
    fn awaited_lane(&self) -> Option<(GroupId, WallTime)> {
        let (_, QueuedEntry { entry, .. }) = self.earliest_entry()?;
        let Content::AddLane(lane) = entry.content else { return None };
        let frontier =
            self.lanes.get(&lane).map_or(WallTime(0), LaneMergeProgress::entries_complete_until);
        let waits = lane > self.highest_lane_id && frontier < entry.timestamp;
        waits.then_some((lane, entry.timestamp))
    }

    fn add_lane(&mut self, id: GroupId, since: WallTime) {
        self.lanes.entry(id).or_default().activate(since);
        self.highest_lane_id = id;
        // Logs (lanes) join the merge in ascending id order, so an inactive one with a lower id never will: drop it.
        self.lanes.retain(|other, lane| lane.is_active || *other > id);
    }

    /// Removes one of the merged logs (lanes), but never the last: adding a lane takes an entry in an existing one.
    fn remove_lane(&mut self, id: GroupId) {
        if self.takes_part(id) && self.active_lanes().count() > 1 {
            self.lanes.remove(&id);
        }
    }
}
