//! Decides when client requests may be answered, and when they must be rejected.

use sunstar_base::{GroupId, Index, Micros, WallTime};

use super::lane::LaneMergeProgress;
use super::{Entry, Merge};

/// Why one of a multi-leader group's Raft logs (a lane) rejects a command or a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// This Raft log (lane) is no longer, or not yet, part of its multi-leader group. The client should use another.
    #[error("lane {0} takes no part in the merge")]
    NoPart(GroupId),
    /// One of the group's Raft logs (lanes) lags, so too many bytes of the others' entries wait to be merged.
    #[error("{bytes} bytes of commands wait for lane {lane}, which has fallen silent")]
    Stalled {
        /// The Raft log (lane) that lags, and so keeps the entries of the group's other logs from being applied.
        lane: GroupId,
        /// The total size of the committed entries that wait to be merged, in bytes.
        bytes: usize,
    },
}

/// The merge progress of one of a multi-leader group's Raft logs (a lane), for diagnostics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneView {
    /// The lane's id.
    pub lane: GroupId,
    /// The timestamp up to which this replica knows all of the lane's entries.
    pub frontier: WallTime,
    /// How far this Raft log's `frontier` trails the newest appended entry's timestamp; 0 if it holds up no entry.
    pub lag: Micros,
    /// The number of this lane's committed entries that wait for other lanes to reach their timestamps.
    pub waiting: usize,
    /// How many microseconds the leader's clock was ahead of the local one at its last message. Network delay lowers
    /// this value.
    pub skew_us: Option<i64>,
}

impl Merge {
    /// Checks whether the leader of one log (`lane`) may accept `bytes` more of commands, given the backlog of unmerged
    /// entries. The limit is soft: entries that leaders accept before they notice it are still merged.
    ///
    /// # Errors
    /// If the lane is not active, or too many bytes wait for a lane without a reachable leader.
    pub fn admit(&self, lane: GroupId, bytes: usize) -> Result<(), Refusal> {
        if !self.takes_part(lane) {
            return Err(Refusal::NoPart(lane));
        }
        let backlog: usize = self.lanes.values().map(LaneMergeProgress::queued_bytes).sum();
        // Accept any size if no entries are waiting. Otherwise a command larger than the limit could never be accepted.
        if backlog == 0 || backlog + bytes <= self.config.backlog_bytes_max {
            return Ok(());
        }
        let slowest = self.active_lanes().min_by_key(|(_, lane)| lane.entries_complete_until());
        let (lane, _) = slowest.expect("one takes part: looked at above");
        Err(Refusal::Stalled { lane, bytes: backlog })
    }

    /// Returns the lane's last entry whose position in the merged order is final, so that every new operation is
    /// ordered after it. A write up to this index may be acknowledged before it is applied, if its reply does not
    /// depend on the state.
    ///
    /// Being committed is not enough: a lane whose clock is behind may still assign a lower timestamp.
    pub fn fixed_index(&self, lane: GroupId) -> Index {
        let Some(own) = self.lanes.get(&lane).filter(|it| it.is_active) else { return Index::ZERO };
        let horizon = self.active_lanes().map(|(_, lane)| lane.entries_complete_until()).min();
        let horizon = horizon.unwrap_or_default();
        // A queued entry that adds or removes a log (lane) may change the merge order, so no position is final yet.
        let mut queued = self.active_lanes().flat_map(|(_, lane)| lane.queued_up_to(horizon));
        let last = own.queued_up_to(horizon).last().map(|entry| entry.index);
        let changes = queued.any(Entry::adds_or_removes_lane);
        last.filter(|_| !changes).unwrap_or(own.last_merged.index)
    }

    /// Converts a lane's read index into the merged index that must be applied before the read is answered. Returns
    /// `None` until enough entries have been committed and merged.
    ///
    /// Any write acknowledged before the read began had waited for this lane to reach its timestamp. So all entries up
    /// to the timestamp at `index` must be merged, including those of higher lanes.
    ///
    /// # Errors
    /// If the lane is not active, because its index then implies nothing about other lanes.
    pub fn read_index(&self, lane: GroupId, index: Index) -> Result<Option<Index>, Refusal> {
        let own = self.lanes.get(&lane).filter(|lane| lane.is_active);
        let own = own.ok_or(Refusal::NoPart(lane))?;
        let Some(timestamp) = own.timestamp_at(index) else { return Ok(None) };
        let is_past = |lane: &LaneMergeProgress| {
            lane.entries_complete_until() >= timestamp
                && lane.queued_up_to(timestamp).next().is_none()
        };
        let all = self.active_lanes().all(|(_, lane)| is_past(lane));
        Ok(all.then_some(self.merged_index))
    }

    /// Returns the status of each active lane, for diagnostics.
    pub fn views(&self) -> impl Iterator<Item = LaneView> {
        let timestamps = self.active_lanes().map(|(_, lane)| lane.highest_log_timestamp());
        let wanted = timestamps.max().unwrap_or_default();
        self.active_lanes().map(move |(id, lane)| LaneView {
            lane: id,
            frontier: lane.entries_complete_until(),
            lag: Micros(wanted.0.saturating_sub(lane.entries_complete_until().0)),
            waiting: lane.queue_len(),
            skew_us: lane.clock_skew(),
        })
    }
}
