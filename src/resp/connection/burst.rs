//! The commands that are in flight together, and how many they may be.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_placement::ShardMap;

use super::chain::Chain;
use super::deferred::Deferred;
use super::logged_reads::LoggedReads;
use super::notes::Notes;
use super::order::Order;
use super::pending::HeldMessage;
use super::replies::Replies;
use crate::plan::{Reach, Reached, Way};

/// Commands in flight at once of a connection that has not been answered yet.
const BURST_FIRST: usize = 64;

/// The same of reads, whose replies may be as large as values.
const READS_FIRST: usize = 16;

/// Commands in flight at once, at most.
pub(crate) const BURST_MAX: usize = 1_024;

/// The same of reads: after small values there may be large ones, and all these are held at once.
const READS_MAX: usize = 128;

/// So many commands in a row ride in a transaction across groups without need. More are cheaper in a burst of their own.
const RIDERS_MAX: usize = 32;

/// Bytes of replies to a burst, as far as those to the last one tell.
const BURST_REPLIES: usize = 1 << 20;

/// Bytes that are reserved for replies before they are there, at most.
const RESERVE_MAX: usize = 16 << 10;

/// The commands of a connection that are in flight together.
#[derive(Debug)]
pub(crate) struct Burst {
    /// How many have no outcome.
    pub(crate) in_flight: usize,
    /// What they read and write.
    pub(crate) reached: Reached,
    pub(crate) logged_reads: LoggedReads,
    /// What they are, for the slow log.
    pub(crate) notes: Notes,
    /// Set before the first command.
    pub(crate) order: Order,
    /// While commands join a chain that not all slots could.
    map: Option<Rc<ShardMap>>,
    /// Once commands were parked.
    pub(crate) chain: Option<Box<Chain>>,
    /// They count as in flight.
    pub(crate) messages: Vec<HeldMessage>,
    /// Those that wait to be handed to the sequencer.
    pub(crate) deferred: Option<Box<Deferred>>,
    /// Its commands go that way.
    pub(super) is_deferred: bool,
    /// If its commands are merged into transactions across groups: how many of the last ones had no need of that.
    merged: Option<usize>,
    /// The last commands that came together could not go together by themselves, so the next burst is deferred.
    scatters: bool,
    /// How many of its commands go to another slot than the first.
    elsewhere: usize,
    /// That of the first command.
    first: Reach,
    /// Bytes of replies so far.
    replied: usize,
    /// Bytes of replies to the burst before, as far as they are reserved for this one.
    expected: usize,
    /// Commands of a burst, at most, if they are reads, and if they are not.
    reads_max: usize,
    writes_max: usize,
}

impl Default for Burst {
    fn default() -> Self {
        Self {
            in_flight: 0,
            reached: Reached::default(),
            logged_reads: LoggedReads::default(),
            notes: Notes::default(),
            order: Order::None,
            map: None,
            chain: None,
            messages: Vec::new(),
            deferred: None,
            is_deferred: false,
            merged: None,
            scatters: false,
            first: Way::Node.into(),
            elsewhere: 0,
            replied: 0,
            expected: 0,
            reads_max: READS_FIRST,
            writes_max: BURST_FIRST,
        }
    }
}

/// What is to be sent next, when no command of a burst is on its way.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stall {
    Failed,
    Parked,
    Messages,
}

impl Burst {
    /// Commands may join from now on. `map`: `None` if one group has all slots.
    #[inline]
    pub(crate) fn open(&mut self, order: Order, map: Option<&Rc<ShardMap>>) {
        (self.order, self.map) = (order, map.filter(|_| order == Order::Group).cloned());
    }

    /// No more commands join. Returns those that are for the sequencer.
    #[inline]
    pub(crate) fn close(&mut self) -> Option<Box<Deferred>> {
        self.map = None;
        self.deferred.take()
    }

    /// Whether another command may join.
    pub(super) fn takes(&self, reach: Reach) -> bool {
        let keeps_order = self.order == Order::None || !self.is_deferred && self.goes_with(reach);
        self.in_flight == 0
            || self.merged.is_none()
                && self.has_room(reach.way)
                && keeps_order
                && self.reached.takes(self.as_ordered(reach))
    }

    /// Whether its commands are merged into transactions across groups. No other kind joins them.
    #[inline]
    pub(crate) const fn is_merged(&self) -> bool {
        self.in_flight > 0 && self.merged.is_some()
    }

    /// Whether work that can be merged is. `crosses`: its keys are in several groups.
    pub(crate) fn merges(&self, way: Way, crosses: bool) -> bool {
        if self.in_flight == 0 {
            return crosses && way == Way::Write;
        }
        self.has_room(way) && self.merged.is_some_and(|riders| crosses || riders < RIDERS_MAX)
    }

    /// Whether its commands, or those that are about to begin one, are for several groups.
    pub(crate) const fn is_scattered(&self) -> bool {
        self.is_merged() || self.in_flight == 0 && self.scatters
    }

    /// A script has to wait for its end. If only the order is the cause, the next burst is scattered.
    pub(crate) fn note_apart(&mut self, reach: Reach) {
        self.scatters |= self.is_merged() || self.is_deferred || !self.goes_with(reach);
    }

    /// One of its scripts has needed another group.
    pub(crate) const fn note_scattered(&mut self) {
        self.scatters = true;
    }

    /// Such work has just begun.
    pub(crate) fn note_merged(&mut self, crosses: bool) {
        self.merged = Some(if crosses { 0 } else { self.merged.unwrap_or(0) + 1 });
    }

    /// Whether a command that is taken now continues a chain.
    #[inline]
    pub(crate) fn is_chained(&self) -> bool {
        self.order == Order::Group && self.in_flight > 0
    }

    /// Whether a command that is one call on one slot is to be deferred. If not, it may still be taken.
    #[inline]
    pub(crate) fn defers(&mut self, reach: Reach) -> bool {
        if self.order != Order::Slot && self.map.is_none() {
            false
        } else if self.in_flight == 0 {
            self.scatters
        } else if self.is_deferred {
            self.has_room(reach.way) && !self.reached.is_alone()
        } else {
            self.scatters |= self.first.home.is_some() && !self.goes_with(reach);
            false
        }
    }

    /// `None` while an outcome is to come, or if all commands have theirs.
    #[inline]
    pub(crate) fn stall(&self) -> Option<Stall> {
        let parked = self.chain.as_ref().map_or(0, |chain| chain.len());
        let waiting = self.logged_reads.failed() + parked + self.messages.len();
        if waiting == 0 || waiting < self.in_flight {
            return None;
        }
        Some(match (self.logged_reads.first_failed(), self.first_parked()) {
            (None, None) => Stall::Messages,
            (Some(failed), parked) if parked.is_none_or(|parked| failed < parked) => Stall::Failed,
            _ => Stall::Parked,
        })
    }

    /// The place of the first parked command's reply.
    pub(crate) fn first_parked(&self) -> Option<u64> {
        self.chain.as_ref()?.first_place()
    }

    /// Whether one of the commands reads what a write of `slot` has to follow.
    pub(crate) fn has_read(&self, slot: Slot) -> bool {
        self.in_flight > 0 && self.reached.is_read(self.as_ordered(Way::Write.on(slot)).slot)
    }

    const fn has_room(&self, way: Way) -> bool {
        match way {
            Way::Read | Way::LoggedRead => self.reached.reads() < self.reads_max,
            Way::Write | Way::Node => self.reached.count(Way::Write) < self.writes_max,
        }
    }

    /// Whether a command keeps its place behind the others if all are sent at once.
    #[inline]
    fn goes_with(&self, reach: Reach) -> bool {
        if self.order == Order::Slot {
            return self.first.slot.is_some() && self.first.slot == reach.slot;
        }
        let (Some(first), Some(home)) = (self.first.home, reach.home) else { return false };
        self.map.as_ref().is_none_or(|map| map.group_of(first) == map.group_of(home))
    }

    fn as_ordered(&self, reach: Reach) -> Reach {
        let is_alike = self.order == Order::Group && reach.slot.is_some();
        if is_alike { reach.way.on(Slot::default()) } else { reach }
    }

    pub(super) fn add(&mut self, reach: Reach) {
        if self.in_flight == 0 {
            (self.first, self.elsewhere, self.replied) = (reach, 0, 0);
            (self.is_deferred, self.scatters, self.merged) = (false, false, None);
            self.notes.clear();
            self.reached.clear();
        } else {
            self.scatters |= self.is_deferred && !self.goes_with(reach);
            self.elsewhere += usize::from(reach.home != self.first.home);
        }
        self.reached.add(self.as_ordered(reach));
        self.in_flight += 1;
    }

    /// How many commands in flight are kept in order between slots.
    pub(crate) fn ordered_across_slots(&self) -> usize {
        if self.elsewhere > 0 && self.order != Order::None { self.in_flight } else { 0 }
    }

    /// One of the commands has its outcome, for which `fill` makes the reply.
    pub(super) fn settle(
        &mut self,
        replies: &mut Replies,
        fill: impl FnOnce(&mut Replies) -> usize,
    ) {
        self.in_flight -= 1;
        if replies.out.is_empty() {
            replies.out.reserve(self.expected);
        }
        self.replied += fill(replies);
        if self.in_flight == 0 {
            // Those of a caching client may still wait for its invalidations.
            self.replied += replies.queued_bytes;
            self.end();
            if replies.shrink(BURST_FIRST) {
                self.reached = Reached::default();
            }
        }
    }

    /// The next burst is longer, unless the replies to this one were large. Where it had reads, those were
    /// theirs, as far as is known.
    fn end(&mut self) {
        self.chain = None;
        self.expected = self.replied.min(RESERVE_MAX);
        let reads = self.reached.reads();
        let count = if reads == 0 { self.reached.count(Way::Write) } else { reads };
        let mean = self.replied / count.max(1);
        let fits = BURST_REPLIES / mean.max(1);
        if reads > 0 {
            self.reads_max = (self.reads_max * 2).min(fits).clamp(1, READS_MAX);
        }
        if reads == 0 || self.reached.count(Way::LoggedRead) > 0 {
            self.writes_max = (self.writes_max * 2).min(fits).clamp(1, BURST_MAX);
        }
        self.logged_reads.end_burst((reads > 0).then_some(mean));
    }
}
