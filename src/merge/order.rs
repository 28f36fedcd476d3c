//! The logs of several lanes as one.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Index, Micros, WallTime};

use super::clock::HybridClock;
use super::lane::{Lane, Waiting};
use super::planted::{PlantedBug, is_planted};
use super::{Content, Cut, Entry, Merged, Point};

/// What a merge goes by.
#[derive(Clone, Copy, Debug)]
pub struct MergeConfig {
    /// A clock that is further ahead of this node's own is not followed.
    pub clock_ahead_max: Micros,
    /// Bytes of committed entries that may wait for a lane; past it no lane takes commands.
    pub backlog_bytes_max: usize,
}

/// One replica of a merged group: what its node knows of all lanes, and the one order made of it.
///
/// - *Inputs*: [`appended`](Self::appended) and [`committed`](Self::committed) for what the node's replicas of
///   the lanes learn, [`heard`](Self::heard) for clocks, [`install`](Self::install) for a state from elsewhere.
/// - *Output*: [`take_merged`](Self::take_merged), until there is nothing.
/// - *For who leads a lane here*: [`admit`](Self::admit) before it takes commands, [`stamp`](Self::stamp) for
///   each entry, and [`wanted`](Self::wanted) when all that is to be written is.
/// - *For who answers clients*: [`fixed_index`](Self::fixed_index), [`read_index`](Self::read_index).
/// - *For snapshots*: [`cut`](Self::cut).
/// - *For who brings the entries*: [`next_index`](Self::next_index), [`needs`](Self::needs).
///
/// `now` is what the node's own clock shows; it may jump.
#[derive(Debug)]
pub struct Merge {
    pub(super) config: MergeConfig,
    clock: HybridClock,
    /// Entries merged so far.
    pub(super) index: Index,
    /// The lane with the highest id that ever took part. One with a lower id that is not in `lanes` has left.
    newest: GroupId,
    /// Those that take part, and those that will.
    pub(super) lanes: BTreeMap<GroupId, Lane>,
    /// Bytes of entries that wait in all of them.
    pub(super) backlog: usize,
}

impl Merge {
    /// Goes on behind `cut`, where the state is. Of each lane that it names, the entries behind its point are to
    /// be given to [`committed`](Self::committed), whether that was done in an earlier life or not.
    ///
    /// # Panics
    /// If the cut has no lanes.
    pub fn new(config: MergeConfig, cut: Cut) -> Self {
        assert!(!cut.lanes.is_empty(), "nothing is merged without lanes");
        let Cut { index, newest, lanes } = cut;
        let lanes = lanes.into_iter().map(|(id, point)| (id, Lane::at(point))).collect();
        let clock = HybridClock::new(config.clock_ahead_max);
        Self { config, clock, index, newest, lanes, backlog: 0 }
    }

    /// An entry with this timestamp is in this node's log of a lane, and may yet be lost.
    pub fn appended(&mut self, now: WallTime, lane: GroupId, timestamp: WallTime) {
        self.clock.follow(now, timestamp);
        if let Some(lane) = self.known(lane) {
            lane.note_appended(timestamp);
        }
    }

    /// The clock of a lane's leader shows `theirs`: what it stamps next will be higher.
    pub fn heard(&mut self, now: WallTime, lane: GroupId, theirs: WallTime) {
        self.clock.follow(now, theirs);
        if let Some(lane) = self.known(lane) {
            lane.note_heard(theirs, now);
        }
    }

    /// The next entry of a lane is known here to be committed. One that is part of the state already, or of a
    /// lane that has left, is passed over.
    ///
    /// # Panics
    /// If an entry was left out, or the timestamps of the lane do not rise: bugs of the caller's.
    pub fn committed(&mut self, now: WallTime, lane: GroupId, entry: Entry) {
        self.clock.follow(now, entry.timestamp);
        if let Some(lane) = self.known(lane) {
            self.backlog += lane.push(now, entry);
        }
    }

    /// The entry of a lane that [`committed`](Self::committed) is to be given next; none of a lane that has left.
    pub fn next_index(&self, lane: GroupId) -> Option<Index> {
        match self.lanes.get(&lane) {
            Some(known) => Some(known.last_index().next()),
            None => (lane > self.newest).then_some(Index(1)),
        }
    }

    /// Hands out the next entry in the merged order, once nothing can come before it any more.
    pub fn take_merged(&mut self, now: WallTime) -> Option<Merged> {
        let (id, waiting) = self.first()?;
        let timestamp = waiting.entry.timestamp;
        let safe = self.taking_part().all(|(_, lane)| lane.frontier() >= timestamp);
        if !safe || self.awaited().is_some() {
            return None;
        }
        let taken = self.lanes.get_mut(&id).and_then(Lane::take);
        let Waiting { entry, since } = taken.expect("it is the first: looked at above");
        self.index = self.index.next();
        self.backlog -= entry.cost();
        match entry.content {
            Content::AddLane(lane) if lane > self.newest => self.add(lane, timestamp),
            Content::RemoveLane(lane) => self.remove(lane),
            _ => {}
        }
        let index = if is_planted(PlantedBug::OncePerLane) { entry.index } else { self.index };
        let waited = Micros(now.0.saturating_sub(since.0));
        Some(Merged { index, lane: id, entry, waited })
    }

    /// The timestamp of the next entry of a lane that is led here, and whose log ends with `last`: with the last
    /// entry there is, committed or not.
    pub fn stamp(&self, now: WallTime, last: WallTime) -> WallTime {
        self.clock.read(now).max(WallTime(last.0 + 1))
    }

    /// Whether the leader of a lane is to append [`Content::Nothing`], its log ending with `last`: the timestamp
    /// that this entry is to have.
    ///
    /// It is the one that others wait for, and no higher. So lanes that have nothing to do come to rest at one
    /// timestamp, and nothing is left that waits: a higher one would have the others write in their turn, for
    /// ever.
    pub fn wanted(&self, lane: GroupId, last: WallTime) -> Option<WallTime> {
        let wanted = if self.takes_part(lane) {
            self.taking_part().map(|(_, lane)| lane.appended()).max()
        } else {
            self.awaited().filter(|(awaited, _)| *awaited == lane).map(|(_, timestamp)| timestamp)
        };
        wanted.filter(|&wanted| wanted > last)
    }

    /// Whether nothing more can be merged without entries of this lane: it takes part, or is awaited.
    pub fn needs(&self, lane: GroupId) -> bool {
        self.takes_part(lane) || self.awaited().is_some_and(|(awaited, _)| awaited == lane)
    }

    /// Entries merged so far.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// The last entry of a lane that is merged, if the lane takes part.
    pub fn point(&self, lane: GroupId) -> Option<&Point> {
        self.lanes.get(&lane).filter(|lane| lane.takes_part).map(|lane| &lane.point)
    }

    /// Committed entries that wait to be merged.
    pub fn waiting(&self) -> usize {
        self.taking_part().map(|(_, lane)| lane.waiting()).sum()
    }

    /// Whether a lane takes part. The entries of one that has left and are not merged never will be.
    pub fn takes_part(&self, lane: GroupId) -> bool {
        self.lanes.get(&lane).is_some_and(|lane| lane.takes_part)
    }

    /// The present moment of the merged order: that of the state in which all that was handed out is applied, and
    /// nothing else.
    pub fn cut(&self) -> Cut {
        let point = |(id, lane): (GroupId, &Lane)| {
            let mut point = lane.point.clone();
            if id == self.newest && is_planted(PlantedBug::CutOfSeveralMoments) {
                point.index = lane.last_index();
            }
            (id, point)
        };
        let lanes = self.taking_part().map(point).collect();
        Cut { index: self.index, newest: self.newest, lanes }
    }

    /// The state is that of `cut` from now on. Returns whether that is newer than the present one; else nothing
    /// changes. What is known of the lanes behind it stays known.
    pub fn install(&mut self, cut: Cut) -> bool {
        if cut.index <= self.index {
            return false;
        }
        let Cut { index, newest, lanes } = cut;
        self.lanes.retain(|id, _| lanes.contains_key(id) || *id > newest);
        for (id, point) in lanes {
            self.lanes.entry(id).or_default().move_to(point);
        }
        (self.index, self.newest) = (index, newest);
        self.count_backlog();
        true
    }

    /// The lanes that take part, by id.
    pub(super) fn taking_part(&self) -> impl Iterator<Item = (GroupId, &Lane)> {
        self.lanes.iter().filter(|(_, lane)| lane.takes_part).map(|(&id, lane)| (id, lane))
    }

    /// What is known of a lane, unless it has left.
    fn known(&mut self, id: GroupId) -> Option<&mut Lane> {
        if id > self.newest {
            return Some(self.lanes.entry(id).or_default());
        }
        self.lanes.get_mut(&id)
    }

    /// The entry that [`Self::take_merged`] hands out, if it hands one out now.
    pub fn peek(&self) -> Option<&Entry> {
        self.first().map(|(_, waiting)| &waiting.entry)
    }

    /// The entry that is next, as far as is known here: the one with the lowest timestamp, and of several the one
    /// of the lowest lane. All replicas must find the same one, so nothing else may count.
    fn first(&self) -> Option<(GroupId, &Waiting)> {
        let heads = self.taking_part().filter_map(|(id, lane)| Some((id, lane.next()?)));
        heads.min_by_key(|(id, waiting)| {
            let came = if is_planted(PlantedBug::TieBrokenByArrival) {
                waiting.since
            } else {
                WallTime(0)
            };
            (waiting.entry.timestamp, came, *id)
        })
    }

    /// The lane that is to take part next, if the merge waits for it: which, and how far it must come.
    ///
    /// Then all that it holds up to there is known, and every replica passes over the same of it.
    fn awaited(&self) -> Option<(GroupId, WallTime)> {
        let (_, Waiting { entry, .. }) = self.first()?;
        let Content::AddLane(lane) = entry.content else { return None };
        let frontier = self.lanes.get(&lane).map_or(WallTime(0), Lane::frontier);
        let waits = lane > self.newest && frontier < entry.timestamp;
        (waits && !is_planted(PlantedBug::LaneNotAwaited)).then_some((lane, entry.timestamp))
    }

    fn add(&mut self, id: GroupId, since: WallTime) {
        self.lanes.entry(id).or_default().begin(since);
        self.newest = id;
        // Those with a lower id that were to come never will.
        self.lanes.retain(|other, lane| lane.takes_part || *other > id);
        self.count_backlog();
    }

    /// The last lane stays: nobody could ever add another.
    fn remove(&mut self, id: GroupId) {
        if self.takes_part(id) && self.taking_part().count() > 1 {
            self.lanes.remove(&id);
            self.count_backlog();
        }
    }

    fn count_backlog(&mut self) {
        self.backlog = self.lanes.values().map(Lane::cost).sum();
    }
}
