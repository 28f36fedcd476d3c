//! What is known here of one lane.

use std::collections::VecDeque;

use sunstar_base::{Index, WallTime};

use super::planted::{PlantedBug, is_planted};
use super::{Content, Entry, Point};

/// What is known here of one lane.
///
/// `point.index <= last_index`, and the entries between them are `queue`.
#[derive(Debug, Default)]
pub(super) struct Lane {
    /// Whether it takes part, at the present place of the merged order.
    pub takes_part: bool,
    /// The last entry that was merged, or passed over before the lane took part.
    pub point: Point,
    /// The last entry known here to be committed.
    last_index: Index,
    /// That entry's timestamp, or that of `point`. Rises with every entry.
    committed: WallTime,
    /// The latest timestamp that was in this node's log of the lane, committed or not. Never falls, though logs
    /// do: a lane that writes because of an entry that was lost since has written for nothing.
    appended: WallTime,
    /// What its leader's clock showed when it was heard last, and what this node's did.
    heard: Option<(WallTime, WallTime)>,
    /// Committed here and not merged.
    queue: VecDeque<Waiting>,
}

/// A committed entry that waits for other lanes.
#[derive(Debug)]
pub(super) struct Waiting {
    pub entry: Entry,
    /// Since when.
    pub since: WallTime,
}

impl Lane {
    /// A lane as it is at `point`, nothing behind that being known here.
    pub(super) fn at(point: Point) -> Self {
        let mut lane = Self { takes_part: true, ..Self::default() };
        lane.move_to(point);
        lane
    }

    /// No entry that is not known here yet has this timestamp or a lower one.
    ///
    /// Only what is committed says so. A leader that fails may take the end of its log with it, and what it
    /// promised: the next one goes on from what is left, and stamps that lower.
    pub(super) fn frontier(&self) -> WallTime {
        if is_planted(PlantedBug::FrontierFromUncommitted) {
            return self.committed.max(self.appended);
        }
        if is_planted(PlantedBug::FrontierFromPromise) {
            return self.committed.max(self.heard.map_or(WallTime(0), |(theirs, _)| theirs));
        }
        self.committed
    }

    /// The last entry known here to be committed.
    pub(super) const fn last_index(&self) -> Index {
        self.last_index
    }

    /// The latest timestamp seen in its log, committed or not.
    pub(super) const fn appended(&self) -> WallTime {
        self.appended
    }

    /// See [`Lane::appended`].
    pub(super) fn note_appended(&mut self, timestamp: WallTime) {
        self.appended = self.appended.max(timestamp);
    }

    /// Its leader's clock shows `theirs` when this node's shows `ours`.
    pub(super) const fn note_heard(&mut self, theirs: WallTime, ours: WallTime) {
        self.heard = Some((theirs, ours));
    }

    /// By how much its leader's clock was ahead of this node's when it was heard last.
    pub(super) fn skew(&self) -> Option<i64> {
        let (theirs, ours) = self.heard?;
        Some(theirs.0.wrapping_sub(ours.0).cast_signed())
    }

    /// The next entry is committed. Returns what it costs; nothing if it is part of the state already.
    ///
    /// # Panics
    /// If one was left out, or its timestamp does not rise: then what was merged may have been merged too soon.
    pub(super) fn push(&mut self, now: WallTime, entry: Entry) -> usize {
        let Entry { index, timestamp, .. } = entry;
        if index <= self.last_index {
            return 0;
        }
        assert!(index == self.last_index.next(), "entry {index} after {}", self.last_index);
        let (last, stamped) = (self.committed, timestamp);
        assert!(stamped > last, "entry {index} is stamped {stamped:?}, the one before it {last:?}");
        (self.last_index, self.committed) = (index, timestamp);
        self.note_appended(timestamp);
        let cost = entry.cost();
        self.queue.push_back(Waiting { entry, since: now });
        cost
    }

    /// The entry that is merged next of it.
    pub(super) fn next(&self) -> Option<&Waiting> {
        self.queue.front()
    }

    /// Takes that entry: it is merged.
    pub(super) fn take(&mut self) -> Option<Waiting> {
        let waiting = self.queue.pop_front()?;
        self.point.follow(&waiting.entry);
        Some(waiting)
    }

    /// Begins to take part. What its log holds up to `since` is passed over: leaders write nothing there but how
    /// far the lane is.
    ///
    /// # Panics
    /// If there are commands: nobody can have taken any.
    pub(super) fn begin(&mut self, since: WallTime) {
        while self.next().is_some_and(|waiting| waiting.entry.timestamp <= since) {
            let Some(Waiting { entry, .. }) = self.take() else { break };
            let idle = matches!(entry.content, Content::Nothing | Content::Configuration(_));
            assert!(idle, "{entry:?} came before its lane did, at {since:?}");
        }
        self.takes_part = true;
    }

    /// The state is that of `point` from now on, which is not behind the present one.
    pub(super) fn move_to(&mut self, point: Point) {
        while self.queue.pop_front_if(|waiting| waiting.entry.index <= point.index).is_some() {}
        self.last_index = self.last_index.max(point.index);
        self.committed = self.committed.max(point.timestamp);
        self.note_appended(point.timestamp);
        (self.point, self.takes_part) = (point, true);
    }

    /// Committed entries that wait, up to this timestamp.
    pub(super) fn waiting_until(&self, timestamp: WallTime) -> impl Iterator<Item = &Entry> {
        let entries = self.queue.iter().map(|waiting| &waiting.entry);
        entries.take_while(move |entry| entry.timestamp <= timestamp)
    }

    /// Bytes of entries that wait.
    pub(super) fn cost(&self) -> usize {
        self.queue.iter().map(|waiting| waiting.entry.cost()).sum()
    }

    /// How many entries wait.
    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// The timestamp of an entry that is known here to be committed; of one that is merged, and not the last of
    /// them, any that is lower than the last one's.
    pub(super) fn timestamp_at(&self, index: Index) -> Option<WallTime> {
        if index <= self.point.index {
            let is_last = index == self.point.index;
            return Some(if is_last { self.point.timestamp } else { WallTime(0) });
        }
        let behind = usize::try_from(index.0 - self.point.index.0).ok()?;
        self.queue.get(behind - 1).map(|waiting| waiting.entry.timestamp)
    }
}
