//! Groups with several leaders: what their lanes' logs hold becomes one order, and that the group's state.
//!
//! ```text
//!      cores of their own      ╎   the group's core
//!  g5.1  log ─▶ outlet ────────╎─▶ inlet ──┐                              ┌─▶ answers, to whoever asked this node
//!  g5.2  log ─▶ outlet ────────╎─▶ inlet ──┼─▶ merge, by stamp ─▶ state ──┤
//!                              ╎   g5  log ┘     │                        └─▶ snapshots, with a place in each log
//!                              ╎                 └─▶ who leads a lane that is behind writes an entry without contents
//! ```
//!
//! A lane is a Raft group like any other, and the first one is the group itself. The others live on cores of their
//! own: their replicas have no state, and hand on what is committed (`outlet`). Where the group's state is, that is
//! merged (`inlet`, and here). What one core says to the other is said in the same way on one core (`words`).
//!
//! - The group begins with one lane, and its log says when another takes part (`following` has it say so). From then
//!   on the state counts entries as they are merged, and goes on counting where it was.
//! - **Clients** write and read where the state is. Commands and read rounds go on from there to a lane that is led
//!   on this node, and come back as entries and places in its log.
//! - **Snapshots** are of the group, and say how far each lane is merged. Lanes are told once one is durable, and
//!   free their logs up to there. A follower that lacks more of a lane is sent that place alone. It takes it once its
//!   state is as far, and is set aside until then, to get its leader's (`quarantine`): what a member acknowledges
//!   must be of use with what it has itself, or two of three could have all entries between them, and no state.
//! - **Reads** take the read index of a lane, and are answered when all of that moment is merged here.

mod inlet;
mod outlet;
mod words;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use self::inlet::{Inlet, Inlets};
pub(super) use self::outlet::Outlet;
pub use self::words::LaneWord;
use sunstar_base::{Bytes, ClusterVersion, GroupId, Index, Micros, Term, Time, WallTime};
use sunstar_merge::{Content, Cut, Entry, LaneView, Merge, MergeConfig, Merged, Point, Refusal};
use sunstar_placement::{GroupInfo, ShardMap};
use sunstar_raft::{self as raft, Configuration, EntryKind, SnapshotMeta};
use sunstar_wire::frame::{FrameKind, scan_trusted};
use sunstar_wire::movement::{Order, parse_order};

use self::words::{Role, ToLane, Word};
use super::Reactor;
use super::answers::{Answered, Context};
use super::convert::map::first_configuration;
use super::core::Core;
use super::movement::Hosted;
use super::queue::Waiting;
use super::replica::Replica;
use super::status::LaneStatus;

/// Clocks that are further ahead are not followed. Nothing but waiting depends on it.
const CLOCK_AHEAD_MAX: Micros = Micros::from_millis(500);

/// Bytes of committed commands that may wait for a lane that has fallen silent.
const BACKLOG_BYTES_MAX: usize = 32 << 20;

/// Bytes of entries that a group applies at once, about: as many as one with one lane does in a turn.
const TURN_BYTES: usize = 1 << 20;

/// How often lanes and states of one core answer each other within a turn: what a state wants of a lane, and what
/// comes of it.
const EXCHANGES: usize = 3;

const CONFIG: MergeConfig =
    MergeConfig { clock_ahead_max: CLOCK_AHEAD_MAX, backlog_bytes_max: BACKLOG_BYTES_MAX };

/// What the replica of a group with several lanes has besides its state.
#[derive(Debug)]
pub(super) struct Merging {
    merge: Merge,
    /// How many merged entries the newest durable snapshot covers.
    covered: Index,
    /// The place of that snapshot; nothing if it was taken when there was one lane.
    durable: Option<Cut>,
    /// The lanes have not heard of it yet.
    has_covered: bool,
    /// The state is another one than the lanes heard of last.
    is_new: bool,
    /// The last entry applied of the group's own log, and the last stamp in it, when that was looked at last.
    saw: (Index, WallTime),
    /// How long entries waited for other lanes, in sixteenths of a microsecond: a mean in which each counts for a
    /// sixteenth.
    waits: u64,
}

/// What this core's lanes and states have to say to each other.
#[derive(Debug, Default)]
pub(super) struct Merges {
    /// What is known of the lanes, but the first, of the groups whose states are at home here.
    inlets: BTreeMap<GroupId, Inlets>,
    /// Groups of whose lanes one has something new.
    due: BTreeSet<GroupId>,
    /// Lanes here that have something to say: where they are in the tables.
    telling: BTreeSet<usize>,
    /// What states here said to lanes here.
    said: VecDeque<(GroupId, ToLane)>,
    /// Groups whose lanes wait for a durable snapshot of the state.
    pub(super) crowded: BTreeSet<GroupId>,
}

impl Merges {
    /// Whether a turn is wanted at once.
    pub(super) fn is_due(&self) -> bool {
        !(self.due.is_empty() && self.telling.is_empty() && self.said.is_empty())
    }

    /// Whether nobody waits for entries of lanes, or for their read indices.
    pub(super) fn is_quiescent(&self) -> bool {
        self.said.is_empty()
            && self.inlets.values().flat_map(BTreeMap::values).all(Inlet::is_quiescent)
    }

    /// The replica of a lane may have something to say.
    pub(super) fn tell(&mut self, i: usize) {
        self.telling.insert(i);
    }

    /// Something about a group has changed that its lanes do not tell.
    pub(super) fn look_at(&mut self, group: GroupId) {
        if self.inlets.contains_key(&group) {
            self.due.insert(group);
        }
    }

    /// What is known of a lane.
    fn inlet(&mut self, lane: GroupId) -> &mut Inlet {
        self.inlets.entry(lane.base()).or_default().entry(lane).or_default()
    }

    /// A lane is here no more.
    fn forget(&mut self, lane: GroupId) {
        if let Some(inlets) = self.inlets.get_mut(&lane.base()) {
            inlets.remove(&lane);
        }
    }

    /// Whether all lanes of a group but the first are heard of, and hear all that happens to them.
    pub(super) fn hear_all(&self, merging: &Merging, group: GroupId) -> bool {
        let inlets = self.inlets.get(&group);
        let hears =
            |lane| inlets.and_then(|it| it.get(&lane)).is_some_and(|it| it.standing.hears_all);
        merging.merge.views().all(|view| view.lane == group || hears(view.lane))
    }
}

impl Merging {
    /// The state is that of `cut`, by a snapshot that is durable.
    pub(super) fn restored(cut: Cut) -> Self {
        let (covered, durable) = (cut.index, Some(cut.clone()));
        Self { durable, ..Self::new(cut, covered) }
    }

    fn new(cut: Cut, covered: Index) -> Self {
        let merge = Merge::new(CONFIG, cut);
        let saw = Default::default();
        Self { merge, covered, durable: None, has_covered: false, is_new: true, saw, waits: 0 }
    }

    /// Another state takes the place of the one before.
    fn replace(&mut self, cut: Cut) {
        if self.merge.install(cut.clone()) {
            (self.covered, self.durable, self.is_new) = (cut.index, Some(cut), true);
        } else {
            *self = Self::restored(cut);
        }
    }

    /// Whether a state of that moment is older than the snapshot from which the logs go on.
    fn has_passed(&self, cut: Option<&Cut>) -> bool {
        cut.is_none_or(|cut| cut.index < self.covered)
    }

    /// How long entries waited for other lanes of late.
    pub(super) const fn wait_us(&self) -> u64 {
        self.waits / 16
    }

    /// How the lanes are, for people.
    pub(super) fn statuses(&self) -> Vec<LaneStatus> {
        let status = |view: LaneView| LaneStatus {
            lane: view.lane,
            // Whoever has all replicas adds that.
            leader: None,
            frontier_us: view.frontier.0,
            lag_us: view.lag.0,
            waiting: view.waiting,
        };
        self.merge.views().map(status).collect()
    }

    /// The last entry of the group's own log that it has taken.
    pub(super) fn took(&self, group: GroupId) -> Index {
        self.merge.next_index(group).map_or(Index::ZERO, Index::previous)
    }

    /// Takes from the group's own log what is new. Returns whether all of it that is needed was still there.
    fn take_from(&mut self, wall: WallTime, own: &Replica) -> bool {
        let (group, upto) = (own.group, own.raft.applied_index());
        self.saw = (upto, own.raft.last_timestamp());
        self.merge.appended(wall, group, own.raft.last_timestamp());
        let next = self.merge.next_index(group).filter(|&next| next <= upto);
        let Some(next) = next else { return true };
        let Some(entries) = own.raft.entries_between(next.previous(), upto) else {
            return !self.merge.needs(group);
        };
        for entry in entries {
            self.merge.committed(wall, group, entry_of(entry));
        }
        true
    }
}

impl Replica {
    /// Whether its log is one of several that a state is made of.
    pub(super) fn is_merged(&self) -> bool {
        self.merging.is_some() || self.outlet.is_some()
    }

    /// The last entry of its own log that the state has; of a lane that has no state, the last one applied.
    pub(super) fn log_applied(&self) -> (Index, Term) {
        if self.outlet.is_some() {
            let index = self.raft.applied_index();
            return (index, self.raft.term_at(index).unwrap_or_default());
        }
        let own = self.merging.as_ref().and_then(|merging| merging.merge.point(self.group));
        let (index, term, _) = self.machine.applied();
        own.map_or((index, term), |point| (point.index, point.term))
    }

    /// Up to where the log of `lane` is in this group's state.
    pub(super) fn covers(&self, lane: GroupId) -> Index {
        match &self.merging {
            Some(merging) => merging.merge.point(lane).map_or(Index::ZERO, |point| point.index),
            None if lane == self.group => self.applied_index(),
            None => Index::ZERO,
        }
    }

    /// The last entry that the state will come to with what is known here.
    pub(super) fn state_end(&self) -> Index {
        self.merging.as_ref().map_or_else(
            || self.raft.last_index(),
            |merging| merging.merge.index().plus(merging.merge.waiting() as u64),
        )
    }

    /// How many entries are known here that are not applied, those of other lanes included.
    pub(super) fn unapplied(&self) -> u64 {
        let waiting = self.merging.as_ref().map_or(0, |merging| merging.merge.waiting() as u64);
        self.raft.last_index().0 - self.raft.applied_index().0 + waiting
    }

    /// Where its log and those of the other lanes go on behind the present state.
    pub(super) fn place(&self, map: &ShardMap) -> (SnapshotMeta, Option<Cut>) {
        let (mut index, mut term, mut timestamp) = self.machine.applied();
        let cut = self.merging.as_ref().map(|merging| merging.merge.cut());
        if let Some(point) = cut.as_ref().and_then(|cut| cut.lanes.get(&self.group)) {
            if let Some(own) = meta_of(point, map.group(self.group)) {
                return (own, cut);
            }
            (index, term, timestamp) = (point.index, point.term, point.timestamp);
        }
        let configuration = self.raft.configuration_at(index).clone();
        (SnapshotMeta { index, term, timestamp, configuration }, cut)
    }

    /// Whether the logs here go on behind a later state than a received one is.
    pub(super) fn has_passed(&self, cut: Option<&Cut>) -> bool {
        self.merging.as_ref().is_some_and(|merging| merging.has_passed(cut))
    }

    /// A snapshot of the state is durable; `cut` says where the lanes go on.
    pub(super) fn note_covered(&mut self, cut: Option<Cut>) {
        if let Some((merging, cut)) = self.merging.as_mut().zip(cut) {
            (merging.covered, merging.durable) = (cut.index, Some(cut));
            merging.has_covered = true;
        }
    }

    /// The state is another one, of a group with lanes if there is a `cut`.
    pub(super) fn take_place(&mut self, cut: Option<Cut>) {
        match (&mut self.merging, cut) {
            (Some(merging), Some(cut)) => merging.replace(cut),
            (merging, cut) => *merging = cut.map(|cut| Box::new(Merging::restored(cut))),
        }
    }

    /// If the next entry says that another lane takes part, the group is one with lanes from there on.
    pub(super) fn begins_to_merge(&mut self, entry: &raft::Entry) -> bool {
        if entry.kind != EntryKind::Command || lane_added(&entry.payload).is_none() {
            return false;
        }
        let (index, term, timestamp) = self.machine.applied();
        // One that came later may not have been told yet who held the group at first.
        let configuration = self.raft.configuration_at(index);
        let is_known = !configuration.voters.is_empty();
        let configuration = if is_known { configuration.encode() } else { Bytes::default() };
        let point = Point { index, term, timestamp, configuration };
        let lanes = [(self.group, point)].into();
        let cut = Cut { index, newest: self.group, lanes };
        self.merging = Some(Box::new(Merging::new(cut, self.snapshot_index)));
        tracing::info!(group = %self.group, %index, "several lanes are merged from here on");
        true
    }

    /// Whether the merge has not seen all there is of its log, or has something else to do.
    fn is_news(&self) -> bool {
        let Some(merging) = &self.merging else { return true };
        merging.saw != (self.raft.applied_index(), self.raft.last_timestamp())
            || merging.is_new
            || merging.has_covered
            || self.reads.has_confirmed()
            || self.reads.wants_round().is_some()
    }

    /// Applies an entry in its place in the merged order.
    fn apply_merged(
        &mut self,
        core: &mut Core,
        merged: Merged,
        waiting: &[Waiting],
        (context, map): (Context, &ShardMap),
    ) {
        let Merged { index, entry: Entry { term, timestamp, content, .. }, .. } = merged;
        // Terms are a lane's own. The state wants them in order, and makes nothing else of them.
        let term = term.max(self.machine.applied().1);
        if let Content::Commands(payload) = content {
            let Self { group, machine, slots, master, governed, .. } = self;
            let hosted = Hosted { group: *group, machine, slots, master, governed, map };
            let entry = raft::Entry { term, index, timestamp, kind: EntryKind::Command, payload };
            core.answers.apply(hosted, &entry, waiting, context, &mut core.replies);
        } else {
            self.machine.begin_entry(index, term, timestamp);
        }
        self.count_expired(core);
        self.note_applied(index);
    }
}

impl Reactor {
    /// Looks whether a replica has something new for the merge of its group.
    pub(super) fn note_merging(&mut self, i: usize) {
        let replica = &self.replicas[i];
        if replica.outlet.is_some() {
            if replica.has_to_tell(self.core.config.node) {
                self.merges.tell(i);
            }
        } else if (replica.merging.is_some() || self.merges.inlets.contains_key(&replica.group))
            && replica.is_news()
        {
            self.merges.due.insert(replica.group);
        }
    }

    /// Another core of this node says something of a lane, or to one.
    pub(super) fn lane_word(&mut self, now: Time, lane: GroupId, word: LaneWord) {
        match word.0 {
            Word::FromLane(word) => self.lane_told(now, lane, word.received()),
            Word::ToLane(word) => self.state_told(now, lane, word),
        }
    }

    /// Lanes here say what is new, and states here go on with what they heard. Returns whether there is more to
    /// perform.
    pub(super) fn merge_lanes(&mut self, now: Time) -> bool {
        let mut touched = false;
        for _ in 0..EXCHANGES {
            if !self.merges.is_due() {
                break;
            }
            for i in std::mem::take(&mut self.merges.telling) {
                if self.let_out(now, i) {
                    self.touch(i);
                    touched = true;
                }
                self.count(i);
            }
            for base in std::mem::take(&mut self.merges.due) {
                let mut inlets = self.merges.inlets.remove(&base).unwrap_or_default();
                if let Some(i) = self.position(base).filter(|&i| self.replicas[i].merging.is_some())
                {
                    touched |= self.merge_group(now, i, &mut inlets);
                    self.count(i);
                } else {
                    self.tell_lanes_without_state(base, &mut inlets);
                }
                if !inlets.is_empty() {
                    self.merges.inlets.insert(base, inlets);
                }
            }
            self.deliver(now);
        }
        touched
    }

    /// Lanes here hear what states here have said to them.
    fn deliver(&mut self, now: Time) {
        while let Some((lane, word)) = self.merges.said.pop_front() {
            self.state_told(now, lane, word);
        }
    }

    /// The lane through which a client's command or read goes that came to this node, unless that is the first one.
    /// One that is led here, the lowest, so that what a client sends one after the other stays in order.
    pub(super) fn lane_for(&self, base: usize) -> Option<GroupId> {
        let replica = &self.replicas[base];
        let merging = replica.merging.as_ref()?;
        let inlets = self.merges.inlets.get(&replica.group)?;
        merging.lane_for(replica, inlets)
    }

    /// Whether a group may take `bytes` more of commands, through `lane` unless that is its first one.
    ///
    /// # Errors
    /// If too much waits for another lane, which has fallen silent.
    pub(super) fn admit(
        &self,
        base: usize,
        lane: Option<GroupId>,
        bytes: usize,
    ) -> Result<(), Refusal> {
        let Replica { merging, group, .. } = &self.replicas[base];
        let lane = lane.unwrap_or(*group);
        merging.as_ref().map_or(Ok(()), |merging| merging.merge.admit(lane, bytes))
    }

    /// Commands that came where their group's state is go on to the lane that takes them.
    pub(super) fn pass_commands_on(&mut self, now: Time) {
        if self.merges.inlets.is_empty() {
            return;
        }
        for i in std::mem::take(&mut self.queued) {
            if let Some(lane) = self.lane_for(i) {
                let time = self.log_time(i, now);
                while let Some(draft) = self.replicas[i].queue.pop() {
                    self.tell_lane(lane, ToLane::Commands(draft, time));
                }
                self.count(i);
            }
            if self.replicas[i].has_to_propose() {
                self.queued.push(i);
            }
        }
        self.deliver(now);
    }

    /// What the next entry of a replica's log is to be stamped with.
    pub(super) fn stamp(&mut self, i: usize, now: Time) -> WallTime {
        let (wall, replica) = (self.log_time(i, now), &self.replicas[i]);
        match &replica.merging {
            Some(merging) => merging.merge.stamp(wall, replica.raft.last_timestamp()),
            None => self.lane_clock(i, wall),
        }
    }

    /// The next lane that the map gives a group and its log has not named, once it has a leader: without one all
    /// would wait for it.
    pub(super) fn missing_lane(&self, i: usize) -> Option<GroupId> {
        let (replica, map) = (&self.replicas[i], &self.core.map);
        if map.lanes.is_empty() || replica.group.lane() > 0 || !replica.slots.is_born() {
            return None;
        }
        let merge = replica.merging.as_ref().map(|merging| &merging.merge);
        let is_new = |lane: &GroupId| match merge {
            Some(merge) => merge.next_index(*lane).is_some() && !merge.takes_part(*lane),
            None => *lane != replica.group,
        };
        map.lanes_of(replica.group).find(is_new)
    }

    /// Merges what is new, and does what follows from it. Returns whether the replica has something to perform.
    fn merge_group(&mut self, now: Time, base: usize, inlets: &mut Inlets) -> bool {
        let wall = self.log_time(base, now);
        let mut merging = self.replicas[base].merging.take().expect("looked at before");
        let whole = merging.take_from(wall, &self.replicas[base]);
        for (&lane, inlet) in &*inlets {
            merging.merge.appended(wall, lane, inlet.standing.appended);
        }
        // What is part of a state that came from elsewhere is not merged here.
        let replica = &mut self.replicas[base];
        let (group, is_quarantined) = (replica.group, replica.is_quarantined());
        let merged = merging.merge.point(group).map_or(Index::ZERO, |point| point.index);
        replica.give_up_awaited(&mut self.core, merged);
        self.give_up_unmerged(&merging, inlets, is_quarantined);
        let before = merging.merge.index();
        let was_awaited = self.replicas[base].expiring.is_awaited;
        if self.apply_merged(base, &mut merging, inlets, wall)
            | self.answer_merged(base, &merging, wall)
        {
            self.merges.due.insert(group);
        }
        let lacks = self.tell_lanes(&mut merging, inlets) || !whole;
        self.ask_for_reads(now, base, &merging, inlets);
        let last = self.replicas[base].raft.last_timestamp();
        if let Some(stamp) = merging.merge.wanted(group, last) {
            self.write_up_to(now, base, stamp);
        }
        let replica = &mut self.replicas[base];
        let mut touched = merging.merge.index() > before
            || !replica.output.is_empty()
            || replica.expiring.is_awaited && !was_awaited;
        replica.merging = Some(merging);
        if lacks && !is_quarantined {
            replica.lack_entries(&mut self.core, now);
            touched = true;
        }
        if touched {
            self.touch(base);
        }
        touched
    }

    /// Applies what is merged, as far as one turn may. Returns whether there may be more.
    fn apply_merged(
        &mut self,
        base: usize,
        merging: &mut Merging,
        inlets: &mut Inlets,
        wall: WallTime,
    ) -> bool {
        let replica = &mut self.replicas[base];
        let (context, map) = (replica.context(&self.core), self.core.map.clone());
        let mut left = TURN_BYTES;
        while left > 0 {
            let Some(merged) = merging.merge.take_merged(wall) else { return false };
            merging.waits = merging.waits - merging.waits / 16 + merged.waited.0;
            let Entry { index, term, .. } = merged.entry;
            left = left.saturating_sub(merged.entry.cost());
            let waiting = match inlets.get_mut(&merged.lane) {
                Some(inlet) => inlet.settle(index),
                None => replica.settle(&mut self.core, (term, index)),
            };
            replica.apply_merged(&mut self.core, merged, &waiting, (context, &map));
        }
        true
    }

    /// Answers reads of which all that they must see is merged, as far as one turn may. Returns whether there are
    /// more.
    fn answer_merged(&mut self, base: usize, merging: &Merging, now: WallTime) -> bool {
        let replica = &mut self.replicas[base];
        let (context, map, own) =
            (replica.context(&self.core), self.core.map.clone(), replica.group);
        let sees = |lane: Option<GroupId>, index| {
            matches!(merging.merge.read_index(lane.unwrap_or(own), index), Ok(Some(_)))
        };
        let clock = replica.machine.clock();
        while let Some(mut round) = replica.reads.pop_confirmed(clock, sees) {
            let Replica { machine, slots, .. } = &*replica;
            let Core { answers, replies, .. } = &mut self.core;
            match answers.read((machine, (slots, &*map)), now, &mut round, context, replies) {
                Answered::Wholly => {}
                Answered::Partly => {
                    replica.reads.put_back(round);
                    return true;
                }
                Answered::UpTo(due) => {
                    round.due = due;
                    replica.expiring.is_awaited = true;
                    replica.reads.put_back(round);
                }
            }
        }
        false
    }

    /// Begins a read round, if one is wanted, at the lane that is led here or at the group's own.
    fn ask_for_reads(&mut self, now: Time, base: usize, merging: &Merging, inlets: &mut Inlets) {
        let replica = &mut self.replicas[base];
        let lane = merging.lane_for(replica, inlets);
        let Some((lane, inlet)) = lane.and_then(|lane| Some((lane, inlets.get_mut(&lane)?))) else {
            return replica.ask(&mut self.core, now);
        };
        if let Some(context) = replica.reads.wants_round() {
            replica.reads.begun(context, Some(lane));
            self.ask_lane(lane, inlet, context);
        }
    }

    /// Whoever leads a lane writes as far as others have, who wait for it.
    fn write_up_to(&mut self, now: Time, i: usize, stamp: WallTime) {
        // Without it the whole group stands still: only what no group can do without comes first.
        let may_write = !self.core.persistence.is_reserve_low();
        let Replica { raft, output, .. } = &mut self.replicas[i];
        if may_write && stamp > raft.last_timestamp() {
            // One that does not lead, or hands over, leaves it to the leader.
            let _ = raft.propose(now, stamp, Bytes::default(), output);
        }
    }
}

impl Merging {
    /// See [`Reactor::lane_for`].
    fn lane_for(&self, own: &Replica, inlets: &Inlets) -> Option<GroupId> {
        // After an outage only the first lane's leader knows what time it is. A key that was stamped before it has said
        // so would lose the outage from its life.
        let lacks_time =
            !own.log_clock.has_counted() && own.machine.version() > ClusterVersion::FIRST;
        if own.is_leader() || lacks_time {
            return None;
        }
        let taking = |role| {
            let of = |(lane, inlet): (&GroupId, &Inlet)| {
                (inlet.standing.role == role && self.merge.takes_part(*lane)).then_some(*lane)
            };
            inlets.iter().find_map(of)
        };
        let awaits = || taking(Role::Awaits).filter(|_| !own.awaits_leader());
        taking(Role::Leads).or_else(awaits)
    }
}

/// What a lane's place says as Raft has it; nothing if it is not known who held the lane there. `info`: who did at
/// first.
fn meta_of(point: &Point, info: Option<&GroupInfo>) -> Option<SnapshotMeta> {
    let Point { index, term, timestamp, ref configuration } = *point;
    let configuration = if configuration.is_empty() {
        first_configuration(info?)
    } else {
        Configuration::decode(configuration).ok()?
    };
    Some(SnapshotMeta { index, term, timestamp, configuration })
}

/// An entry of a lane's log as the merge knows it.
fn entry_of(entry: &raft::Entry) -> Entry {
    let raft::Entry { index, term, timestamp, kind, ref payload } = *entry;
    let content = match kind {
        EntryKind::Noop => Content::Nothing,
        EntryKind::Configuration => Content::Configuration(payload.clone()),
        EntryKind::Command if payload.is_empty() => Content::Nothing,
        EntryKind::Command => {
            lane_added(payload).map_or_else(|| Content::Commands(payload.clone()), Content::AddLane)
        }
    };
    Entry { index, term, timestamp, content }
}

/// The lane that takes part from an entry on, if that is what it says.
fn lane_added(payload: &[u8]) -> Option<GroupId> {
    let frame = scan_trusted(payload)?;
    // It stands alone. That is looked at first: other orders are long.
    if frame.kind != FrameKind::Order || frame.bytes.len() < payload.len() {
        return None;
    }
    match parse_order(&frame) {
        Ok(Some(Order::AddLane { lane })) => Some(lane),
        _ => None,
    }
}
