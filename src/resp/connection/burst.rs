//! The commands that are in flight together, and how many they may be.

use std::rc::Rc;

use sunstar_base::Slot;
use sunstar_client::Completion;
use sunstar_placement::ShardMap;

use super::habit::Habit;
use super::logged_reads::LoggedReads;
use super::notes::Notes;
use super::pending::{HeldMessage, Pending};
use super::queue::{BURST_MAX, Queue, Reason};
use super::replies::Replies;
use crate::plan::{Call, Company, Order, Plan, Reach, Reached, Route, Sharing, Traits, Way};

/// The most writes in a connection's first burst. The limit doubles while replies are small.
const BURST_FIRST: usize = 64;

/// The most reads in a connection's first burst. It is lower, because their replies may be as large as values.
const READS_FIRST: usize = 16;

/// The most reads in any burst. Large values may follow small ones, and all replies of a burst are in memory at once.
const READS_MAX: usize = 128;

/// The size in bytes that a burst's replies should stay within, judging by the replies to the last burst.
const BURST_REPLIES: usize = 1 << 20;

/// Bytes that are reserved for replies before they are there, at most.
const RESERVE_MAX: usize = 16 << 10;

/// The commands of a connection that are in flight together.
#[derive(Debug)]
pub(crate) struct Burst {
    /// How many of the burst's commands have no outcome.
    pub(crate) in_flight: usize,
    /// The slots that the burst's commands read and write.
    pub(crate) reached: Reached,
    pub(crate) logged_reads: LoggedReads,
    pub(crate) habit: Habit,
    /// The arguments of the burst's commands, for the slow log.
    pub(crate) notes: Notes,
    /// How the burst keeps its order. It is set before the first command joins.
    pub(crate) order: Order,
    /// The shard map, while commands join a chain and several groups have slots.
    map: Option<Rc<ShardMap>>,
    /// The commands that wait to be sent; `None` until the burst has had any.
    pub(crate) queue: Option<Box<Queue>>,
    /// The `PUBLISH` commands that wait for the rest of the burst. They count as in flight.
    pub(crate) messages: Vec<HeldMessage>,
    /// How the commands in flight travel.
    pub(super) company: Company,
    /// What `company()` returns once all commands have their outcomes: `Empty` or `Scattered`.
    afterwards: Company,
    /// How many of the burst's commands go to another slot than the first.
    elsewhere: usize,
    /// The reach of the burst's first command.
    first: Reach,
    /// The size in bytes of the burst's replies so far.
    replied: usize,
    /// The bytes to reserve for this burst's replies: the size of the last burst's, up to [`RESERVE_MAX`].
    expected: usize,
    /// The most reads that a burst may have now; `writes_max` is the most writes.
    reads_max: usize,
    writes_max: usize,
}

impl Default for Burst {
    fn default() -> Self {
        Self {
            in_flight: 0,
            reached: Reached::default(),
            logged_reads: LoggedReads::default(),
            habit: Habit::default(),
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

/// What a burst has to send next, when none of its commands is on its way to a group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stall {
    Queued,
    Messages,
}

impl Burst {
    /// Lets commands join the burst. `map`: `None` if one group has all slots.
    #[inline]
    pub(crate) fn open(&mut self, order: Order, map: Option<&Rc<ShardMap>>) {
        (self.order, self.map) = (order, map.filter(|_| order == Order::Group).cloned());
    }

    /// Ends the time in which commands join the burst.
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
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(super) fn admit(
        &mut self,
        plan: Plan,
        traits: Traits,
        reads_anywhere: bool,
    ) -> Option<Plan> {
        let is_plain = plan.route == Route::OneGroup(Call::Plain);
        let joins = if plan.route == Route::LockedBatch || plan.is_pipelined() {
            // The planner has checked that the commands in flight travel the same way.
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

    /// If work has to wait because it is for another group, has the next burst planned as [`Company::Scattered`].
    #[inline(never)]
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

    /// Notes that the commands that arrived together have needed several groups.
    pub(crate) const fn note_scattered(&mut self) {
        self.afterwards = Company::Scattered;
    }

    /// Notes that work has just begun that shares a commit with its burst.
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

    /// What waits to be sent; `None` while an outcome is to come, or if nothing waits. The sequencer sends locked batches.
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

    /// Notes a command's outcome. Returns whether the command is queued to be repeated outside the log, and not answered.
    #[inline]
    pub(crate) fn sets_aside(&mut self, pending: &Pending, completion: &Completion<'_>) -> bool {
        let Some(rejection) = self.logged_reads.refusal_of(pending, completion) else {
            return false;
        };
        let slot = pending.reach.target.unwrap_or_default();
        self.queue.get_or_insert_default().put_back(*pending, slot, Reason::Refused(rejection));
        true
    }

    /// Panics if more of the burst's commands wait than count as in flight, or if no outcome will come that lets them go on.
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

    /// Whether one of the burst's commands reads what a write of `slot` has to follow.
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

    /// Answers one of the burst's commands. `fill` writes the reply, and returns the bytes that became ready to send.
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
            // A caching client's replies may still be queued behind its invalidations.
            self.replied += replies.queued_bytes;
            self.end();
            if replies.shrink(BURST_FIRST) {
                self.reached = Reached::default();
            }
        }
    }

    /// Ends the burst, and lets the next be longer unless replies were large. Any reads are taken to have caused their size.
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
