//! The commands that are in flight together, and how many they may be.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_client::Completion;
use sunstar_placement::ShardMap;

use super::logged_reads::LoggedReads;
use super::notes::Notes;
use super::pending::{HeldMessage, Pending};
use super::queue::{BURST_MAX, Queue, Reason};
use super::replies::Replies;
use crate::plan::{Call, Company, Order, Plan, Reach, Reached, Route, Sharing, Traits, Way};

/// Commands in flight at once of a connection that has not been answered yet.
const BURST_FIRST: usize = 64;

/// The same of reads, whose replies may be as large as values.
const READS_FIRST: usize = 16;

/// The most reads that are in flight at once: after small values there may be large ones, and all these are held at once.
const READS_MAX: usize = 128;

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
    /// Those that are not on their way to a group, once there have been any.
    pub(crate) queue: Option<Box<Queue>>,
    /// They count as in flight.
    pub(crate) messages: Vec<HeldMessage>,
    /// How the commands in flight travel.
    pub(super) company: Company,
    /// What stands for `company` once they have their outcomes: `Empty` or `Scattered`.
    afterwards: Company,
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
            queue: None,
            messages: Vec::new(),
            company: Company::Direct,
            afterwards: Company::Empty,
            first: Way::Exclusive.into(),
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
    Queued,
    Messages,
}

impl Burst {
    /// Commands may join from now on. `map`: `None` if one group has all slots.
    #[inline]
    pub(crate) fn open(&mut self, order: Order, map: Option<&Rc<ShardMap>>) {
        (self.order, self.map) = (order, map.filter(|_| order == Order::Group).cloned());
    }

    /// No more commands join.
    #[inline]
    pub(crate) fn close(&mut self) {
        self.map = None;
    }

    #[inline]
    pub(crate) const fn company(&self) -> Company {
        if self.in_flight == 0 { self.afterwards } else { self.company }
    }

    /// Whether a command that is sent at once may join the commands in flight.
    #[inline]
    pub(super) fn takes(&self, reach: Reach) -> bool {
        self.in_flight == 0
            || self.company == Company::Direct
                && self.has_room(reach.way)
                && (self.order == Order::None || self.goes_with(reach))
                && self.reached.takes(self.as_ordered(reach))
    }

    /// Lets planned work join the commands in flight; `None` if it has to wait for the next burst. `reads_anywhere`: the client
    /// has said `READONLY`.
    #[inline]
    pub(super) fn admit(
        &mut self,
        plan: Plan,
        traits: Traits,
        reads_anywhere: bool,
    ) -> Option<Plan> {
        let is_plain = plan.route == Route::OneGroup(Call::Plain);
        let joins = if plan.route == Route::LockedBatch || plan.is_pipelined() {
            // The planner has seen that the others travel the same way.
            self.in_flight == 0 || self.has_room(plan.reach.way) && !self.reached.is_exclusive()
        } else {
            self.takes(plan.footprint())
        };
        if let Some(slot) = plan.reach.slot.filter(|_| is_plain && !plan.is_exclusive) {
            // `READONLY` also reads slots that are led elsewhere, where no write of this connection can follow.
            let saves_round = !joins || self.logged_reads.expects_writes && !reads_anywhere;
            let logged = Way::LoggedRead.on(slot);
            if plan.reach.way == Way::Write {
                self.logged_reads.write_followed |= self.has_read(slot);
            } else if saves_round && !traits.contains(Traits::UNLOGGED) && self.takes(logged) {
                return Some(Plan { reach: logged, ..plan });
            }
        }
        if !joins {
            self.note_waiting(plan, traits);
        }
        joins.then_some(plan)
    }

    /// If work has to wait because it is for another group, it and the commands behind it are better sent as a scattered burst.
    fn note_waiting(&mut self, plan: Plan, traits: Traits) {
        let is_direct = self.company == Company::Direct;
        let is_elsewhere = if plan.route == Route::OneGroup(Call::Plain) {
            is_direct && self.first.target.is_some() && !self.goes_with(plan.reach)
        } else {
            let is_script = traits & (Traits::ANY_KEYS | Traits::TRANSACTION) == Traits::ANY_KEYS;
            is_script && !(is_direct && self.goes_with(plan.footprint()))
        };
        if is_elsewhere {
            self.note_scattered();
        }
    }

    /// The commands that came together have needed several groups.
    pub(crate) const fn note_scattered(&mut self) {
        self.afterwards = Company::Scattered;
    }

    /// Work has just begun that shares a commit with its burst.
    pub(crate) const fn note_merged(&mut self, sharing: Sharing) {
        let riders = match (self.company, sharing) {
            (Company::Merged { riders }, Sharing::Rider) => riders + 1,
            _ => 0,
        };
        self.company = Company::Merged { riders };
    }

    /// Whether a command that is taken now continues a chain.
    #[inline]
    pub(crate) fn is_chained(&self) -> bool {
        self.order == Order::Group && self.in_flight > 0
    }

    /// `None` while an outcome is to come, or if all commands have theirs. The sequencer looks after a locked batch.
    #[inline]
    pub(crate) fn stall(&self) -> Option<Stall> {
        let queue = self.queue.as_ref().filter(|_| self.company != Company::Locked);
        let queued = queue.map_or(0, |queue| queue.len());
        let waiting = queued + self.messages.len();
        (waiting > 0 && waiting >= self.in_flight).then_some(if queued > 0 {
            Stall::Queued
        } else {
            Stall::Messages
        })
    }

    /// Notes a command's outcome. Returns whether the command is queued to be repeated without logged reads, instead of answered.
    #[inline]
    pub(crate) fn sets_aside(&mut self, pending: &Pending, completion: &Completion<'_>) -> bool {
        let Some(rejection) = self.logged_reads.refusal_of(pending, completion) else {
            return false;
        };
        let slot = pending.reach.target.unwrap_or_default();
        self.queue.get_or_insert_default().put_back(*pending, slot, Reason::Refused(rejection));
        true
    }

    /// # Panics
    /// If more commands wait than are in flight, or if they wait for nothing.
    pub(crate) fn check_invariants(&self) {
        let queued = self.queue.as_ref().map_or(0, |queue| queue.len());
        let waiting = queued + self.messages.len();
        assert!(waiting <= self.in_flight, "{waiting} of {} commands wait", self.in_flight);
        assert!(self.in_flight > 0 || self.queue.is_none(), "a queue has outlived its burst");
        assert!(self.stall().is_none(), "no outcome will come that lets {self:?} go on");
        if let Some(queue) = &self.queue {
            queue.check_invariants(self.company == Company::Locked);
        }
    }

    /// Whether one of the commands reads what a write of `slot` has to follow.
    fn has_read(&self, slot: Slot) -> bool {
        self.in_flight > 0 && self.reached.is_read(self.as_ordered(Way::Write.on(slot)).slot)
    }

    const fn has_room(&self, way: Way) -> bool {
        match way {
            Way::Read | Way::LoggedRead => self.reached.reads() < self.reads_max,
            Way::Write | Way::Exclusive => self.reached.count(Way::Write) < self.writes_max,
        }
    }

    /// Whether a command keeps its place behind the others if all are sent at once.
    #[inline]
    fn goes_with(&self, reach: Reach) -> bool {
        if self.order == Order::Slot {
            return self.first.slot.is_some() && self.first.slot == reach.slot;
        }
        let (Some(first), Some(target)) = (self.first.target, reach.target) else { return false };
        self.map.as_ref().is_none_or(|map| map.group_of(first) == map.group_of(target))
    }

    fn as_ordered(&self, reach: Reach) -> Reach {
        let is_alike = self.order == Order::Group && reach.slot.is_some();
        if is_alike { reach.way.on(Slot::default()) } else { reach }
    }

    pub(super) fn add(&mut self, reach: Reach) {
        if self.in_flight == 0 {
            (self.first, self.elsewhere, self.replied) = (reach, 0, 0);
            (self.company, self.afterwards) = (Company::Direct, Company::Empty);
            self.notes.clear();
            self.reached.clear();
        } else {
            if self.company == Company::Locked && !self.goes_with(reach) {
                self.note_scattered();
            }
            self.elsewhere += usize::from(reach.target != self.first.target);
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
        self.queue = None;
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
