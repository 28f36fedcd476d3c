//! A core's share of the node's memory, and its side of the rounds that change it (`bank`).

use sunstar_base::{CoreId, Micros, Time};

use crate::core::Core;
use crate::messages::memory::{Body, MemoryMessage, Portion, Tally, Usage};
use crate::planted::{PlantedBug, is_planted};
use crate::state::memory::bank::divide;
use crate::state::memory::share::BANK;

/// The usage that all cores together may leave unreported is about the node's memory divided by
/// this.
const UNTOLD_PART: u64 = 64;

/// The smallest change of a core's usage, in bytes, that is worth a round.
const UNTOLD_MIN: u64 = 256;

/// How long a survey's count of the keys in use is believed. A command that still waits is asked for again sooner.
const SPARED_STANDS: Micros = Micros::from_millis(200);

impl Core {
    fn usage(&self) -> Usage {
        let (held, replicas) = (&self.held, self.memory.replicas);
        let reserved = if is_planted(PlantedBug::RoomPromisedTwice) { 0 } else { held.reserved };
        let (state, received, images) = (held.state, held.received, self.memory.image_bytes);
        let (data, evictable, leaving) = (held.data, held.evictable, held.leaving);
        Usage {
            state,
            data,
            evictable,
            leaving,
            held: state + reserved,
            received,
            images,
            replicas,
        }
    }

    /// The core's part of the node's memory, for the status. Its states exceed that only if the node's exceed the whole.
    pub(crate) fn shown_share(&self) -> u64 {
        let has_room = self.node_state() <= self.config.memory_max;
        self.portion().shown.max(if has_room { self.held.state } else { 0 })
    }

    /// The bytes that the core may reserve beyond what it holds.
    pub(super) fn free(&self) -> u64 {
        let bytes = if self.is_alone() { self.config.memory_max } else { self.portion().bytes };
        bytes.saturating_sub(self.usage().held)
    }

    /// By how many bytes the core's states may grow through entries for which nothing was reserved.
    pub(super) fn spare(&self) -> u64 {
        let alone = self.is_alone().then(|| self.config.overdrawn_max());
        alone.unwrap_or(self.portion().state_max).saturating_sub(self.held.state)
    }

    /// Whether the node's memory has been divided. That waits until all cores have loaded their logs.
    pub(super) const fn has_portion(&self) -> bool {
        self.is_alone() || self.memory.share.has_settled(1)
    }

    /// Whether some request on the node waits for more memory than is free.
    pub(super) fn is_squeezed(&self) -> bool {
        if self.is_alone() { self.memory.share.lack.needed > 0 } else { self.portion().is_squeezed }
    }

    /// Whether writes that need memory are refused: the node holds more than it may, has less free
    /// than it last refused, or is at `maxmemory`.
    pub(crate) fn is_out_of_memory(&self) -> bool {
        let Some(free) = self.config.memory_max.checked_sub(self.node_state()) else { return true };
        self.memory.share.refused.is_some_and(|bytes| free < bytes) || self.is_at_maxmemory()
    }

    /// Notes that the node has refused to let a group grow by `bytes`.
    pub(super) fn note_refusal(&mut self, bytes: u64) {
        /// A node with one part in `FREE_PART` of its memory free is not full, whatever it refuses.
        const FREE_PART: u64 = 16;
        self.memory.share.refused = Some(bytes.min(self.config.memory_max / FREE_PART));
    }

    const fn is_alone(&self) -> bool {
        self.config.smp == 1
    }

    const fn portion(&self) -> &Portion {
        &self.memory.share.portion
    }

    /// Asks for a round in which this core has yet to report, and returns its number. A node with
    /// one core has no rounds, and gets a number that counts as ended.
    pub(super) fn want_round(&mut self) -> u64 {
        if self.is_alone() {
            return 0;
        }
        let share = &mut self.memory.share;
        if share.asked <= share.reported {
            share.asked = share.reported + 1;
            if self.config.core == BANK {
                share.bank.want();
            } else {
                share.send(BANK, Body::Wanted);
            }
        }
        share.asked
    }

    /// Asks for a round if the other cores should learn what this one holds now, and begins one
    /// that is due.
    pub(super) fn review_share(&mut self, now: Time) {
        if self.memory.share.refused.is_some() && !self.is_out_of_memory() {
            self.memory.share.refused = None;
        }
        if self.is_alone() {
            return;
        }
        if std::mem::take(&mut self.memory.share.is_collected) {
            self.report(now);
        } else if self.has_news() {
            self.want_round();
        }
        if self.memory.share.bank.maybe_begin(now, self.config.smp) {
            for core in 1..self.config.smp {
                self.memory.share.send(CoreId(core), Body::Collect);
            }
            self.report(now);
        }
    }

    fn has_news(&self) -> bool {
        let (usage, Tally { usage: told, lack }) = (self.usage(), self.memory.share.told);
        // The other cores are to begin giving memory back, or to stop.
        let needs = self.memory.share.lack.needed > 0;
        let is_settled = self.memory.share.has_settled(self.memory.share.reported);
        if is_settled && needs != (lack.needed > 0 && self.portion().is_squeezed) {
            return true;
        }
        if usage == told {
            return false;
        }
        let smp = u64::from(self.config.smp);
        let much_of = |limit: u64| (limit / UNTOLD_PART / smp).max(UNTOLD_MIN);
        // The nearer a limit, the less it takes to cross it.
        let near =
            |limit: u64, total| (limit.abs_diff(total) / 2 / smp).clamp(UNTOLD_MIN, much_of(limit));
        let (memory, limit) = (self.config.memory_max, self.data_limit());
        let (much, kept) = (much_of(memory), |it: Usage| it.data - it.evictable - it.leaving);
        usage.state.abs_diff(told.state) >= near(memory, self.node_state())
            || usage.data.abs_diff(told.data) >= near(limit, self.node_data())
            || kept(usage).abs_diff(kept(told)) >= near(limit, self.node_kept())
            || (usage.evictable == 0) != (told.evictable == 0)
            || usage.received.abs_diff(told.received) >= much
            || usage.images.abs_diff(told.images) >= much
            || usage.held < told.held && self.portion().is_squeezed
    }

    /// Handles another core's message about memory.
    pub(crate) fn memory_message(&mut self, now: Time, from: CoreId, body: &MemoryMessage) {
        self.hear(now, from, body.0.clone());
    }

    /// Sends a message about memory to a core, which may be this one.
    pub(super) fn tell(&mut self, now: Time, to: CoreId, body: Body) {
        if to == self.config.core {
            self.hear(now, to, body);
        } else {
            self.memory.share.send(to, body);
        }
    }

    fn hear(&mut self, now: Time, from: CoreId, body: Body) {
        let pressure = &mut self.memory.pressure;
        match body {
            Body::Wanted => self.memory.share.bank.want(),
            Body::Collect => self.memory.share.is_collected = true,
            Body::Tally(tally) => self.take_tally(now, from, tally),
            Body::Portion(portion) => self.take_portion(portion),
            Body::Shortfall(shortfall) => self.take_shortfall(shortfall),
            Body::Survey => {
                pressure.is_surveyed = true;
                pressure.wake(now);
            }
            Body::Reports(reports) => self.take_reports(now, from, reports),
            Body::Quotas(quotas, spared) => {
                (pressure.quotas, pressure.spared) = (quotas, (spared, now + SPARED_STANDS));
                pressure.wake(now);
            }
        }
    }

    fn report(&mut self, now: Time) {
        let usage = self.usage();
        let share = &mut self.memory.share;
        share.portion.bytes = share.portion.bytes.min(usage.held);
        let tally = Tally { usage, lack: share.lack };
        (share.told, share.reported) = (tally, share.reported + 1);
        self.tell(now, BANK, Body::Tally(tally));
    }

    fn take_tally(&mut self, now: Time, from: CoreId, tally: Tally) {
        let Some(tallies) = self.memory.share.bank.take(now, from, tally) else { return };
        let portions = divide(&tallies, self.config.memory_max, self.config.overdrawn_max());
        for (portion, core) in portions.into_iter().zip((0..).map(CoreId)) {
            self.tell(now, core, Body::Portion(portion));
        }
    }

    const fn take_portion(&mut self, portion: Portion) {
        let share = &mut self.memory.share;
        (share.portion, share.settled, share.is_news) = (portion, share.reported, true);
    }

    /// Whether images have used half of their room, so that they are to be sent as fast as
    /// possible.
    pub(crate) fn is_hurried(&self) -> bool {
        self.memory.image_bytes > self.image_room() / 2
    }

    /// The bytes that this core's images may cost. Cores cut back in proportion to what their
    /// images hold.
    pub(crate) fn image_room(&self) -> u64 {
        let (others, own) = (self.memory.share.others(), self.memory.image_bytes);
        let taken = self.node_state() + self.held.received + others.received;
        let room = self.footprint_max().saturating_sub(taken);
        let room = room.max(self.config.memory_max / LEAST_PART);
        let part = u128::from(room) * u128::from(own) / u128::from((own + others.images).max(1));
        u64::try_from(part).expect("a part of `room`").max(room.saturating_sub(others.images))
    }
}

/// Images may always take the node's memory divided by this.
const LEAST_PART: u64 = 8;
