//! When clients may be answered, and when they are to be turned away.

use sunstar_base::{GroupId, Index, Micros, WallTime};

use super::Merge;
use super::lane::Lane;
use super::planted::{PlantedBug, is_planted};

/// Why a lane takes no commands, or answers no read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It has left, or is yet to take part: another one is to be asked.
    #[error("lane {0} takes no part in the merge")]
    NoPart(GroupId),
    /// Too much waits for another lane.
    #[error("{bytes} bytes of commands wait for lane {lane}, which has fallen silent")]
    Stalled {
        /// Which.
        lane: GroupId,
        /// How much.
        bytes: usize,
    },
}

/// How a lane is, for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LaneView {
    /// Which.
    pub lane: GroupId,
    /// Everything that it holds up to this timestamp is known here.
    pub frontier: WallTime,
    /// By how much that is behind what others wait for; 0 if nobody waits for this lane.
    pub lag: Micros,
    /// Entries that are committed and wait for other lanes.
    pub waiting: usize,
    /// By how many microseconds its leader's clock was ahead of this node's when it was heard last. What was on
    /// the way makes it seem behind.
    pub skew_us: Option<i64>,
}

impl Merge {
    /// Whether the leader of a lane may take `bytes` more of commands. What is in its log already is merged in
    /// any case; so much more may come to wait as all leaders take before they hear of it.
    ///
    /// # Errors
    /// If it does not take part, or too much waits for a lane that has no leader, or none that is heard here.
    pub fn admit(&self, lane: GroupId, bytes: usize) -> Result<(), Refusal> {
        if !self.takes_part(lane) {
            return Err(Refusal::NoPart(lane));
        }
        // Commands larger than the bound pass alone: they could never pass otherwise.
        if self.backlog == 0 || self.backlog + bytes <= self.config.backlog_bytes_max {
            return Ok(());
        }
        let slowest = self.taking_part().min_by_key(|(_, lane)| lane.frontier());
        let (lane, _) = slowest.expect("one takes part: looked at above");
        Err(Refusal::Stalled { lane, bytes: self.backlog })
    }

    /// The last entry of a lane whose place in the merged order is certain, so that all that anybody begins from
    /// now on comes behind it. A write up to here whose reply says nothing of the state may be answered, before
    /// it is applied.
    ///
    /// That it is committed is not enough: another lane, whose clock is behind, may still stamp something lower.
    pub fn fixed_index(&self, lane: GroupId) -> Index {
        let Some(own) = self.lanes.get(&lane).filter(|lane| lane.takes_part) else {
            return Index::ZERO;
        };
        if is_planted(PlantedBug::AnsweredWhenCommitted) {
            return own.last_index();
        }
        let horizon = self.taking_part().map(|(_, lane)| lane.frontier()).min();
        let horizon = horizon.unwrap_or_default();
        // Behind a change of the lanes other ones count, and this one may have left.
        let changes = |lane: &Lane| lane.waiting_until(horizon).any(super::Entry::changes_lanes);
        let last = own.waiting_until(horizon).last().map(|entry| entry.index);
        let changes = self.taking_part().any(|(_, lane)| changes(lane));
        last.filter(|_| !changes).unwrap_or(own.point.index)
    }

    /// A read was given the read index `index` on a lane: up to which place of the merged order everything must
    /// be applied before it is answered here. Nothing if that cannot be told yet: more must be committed or
    /// handed out.
    ///
    /// Who was answered before the read began waited until this lane had come as far as his entry. So everything
    /// with the timestamp at the index, or a lower one, must be there, and that of higher lanes too.
    ///
    /// # Errors
    /// If the lane does not take part (any more): then it says nothing of the others.
    pub fn read_index(&self, lane: GroupId, index: Index) -> Result<Option<Index>, Refusal> {
        let own = self.lanes.get(&lane).filter(|lane| lane.takes_part);
        let own = own.ok_or(Refusal::NoPart(lane))?;
        if is_planted(PlantedBug::ReadOfOneLane) {
            return Ok((index <= own.point.index).then_some(self.index));
        }
        let Some(timestamp) = own.timestamp_at(index) else { return Ok(None) };
        let is_past = |lane: &Lane| {
            lane.frontier() >= timestamp && lane.waiting_until(timestamp).next().is_none()
        };
        let all = self.taking_part().all(|(_, lane)| is_past(lane));
        Ok(all.then_some(self.index))
    }

    /// The lanes that take part, for people.
    pub fn views(&self) -> impl Iterator<Item = LaneView> {
        let wanted = self.taking_part().map(|(_, lane)| lane.appended()).max().unwrap_or_default();
        self.taking_part().map(move |(id, lane)| LaneView {
            lane: id,
            frontier: lane.frontier(),
            lag: Micros(wanted.0.saturating_sub(lane.frontier().0)),
            waiting: lane.waiting(),
            skew_us: lane.skew(),
        })
    }
}
