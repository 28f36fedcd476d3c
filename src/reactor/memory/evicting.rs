//! Keeps a node within the cluster's `maxmemory`: by eviction, or else by refusing writes.
//!
//! ```text
//! a node holds too much ──▶ each of its replicas gets a size ──▶ that group's leader samples ──▶ entry with victims
//!                           by its part of what may be evicted    by what it knows of their use    every replica removes them
//! ```
//!
//! Every member asks, not only the leader's node: nodes hold different groups, and one that took all its excess out of the
//! groups that it leads would starve those. Sizes are absolute, so the requests of several members do not add up.
//!
//! Writes do not wait for eviction, unless they outrun it. So a node exceeds `maxmemory` by the writes of some milliseconds,
//! and `--memory` never: keys are evicted a little below that, and for any command that finds no room.

use sunstar_base::eviction::{Eviction, maxmemory};
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{Micros, Time, WallTime};
use sunstar_wire::movement::Order;
use sunstar_wire::peer::{RoomAsk, RoomMessage};

use crate::core::Core;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::memory::asking::Asking;
use crate::state::memory::pressure::Evicting;

/// Longer than an entry takes, as a rule. What was evicted for the last excess then shows before the next is divided.
const REVIEW_EVERY: Micros = Micros::from_millis(5);

/// Victims of one entry, at most: sampling them takes some milliseconds.
const VICTIMS_MAX: usize = 4_096;

/// This part of `--memory` is kept free, for the writes between two reviews.
const MARGIN_PART: u64 = 16;

/// So long room is made for a command. Its proposer asks again sooner, if it still waits.
const WANTED_FOR: Micros = Micros::from_millis(50);

/// A node with less than this part of `maxmemory` free counts as full.
const CRUMBS_PART: u64 = 1_024;

/// Has keys evicted if the node holds too much. Runs before anything is proposed. `is_paused`: a backup wants no entries.
#[inline]
pub(crate) fn evict(host: &mut Host, now: Time, is_paused: bool) {
    let pressure = &host.core.memory.pressure;
    if pressure.is_changed || pressure.is_active && pressure.review_at <= now {
        review(host, now, is_paused);
    }
}

#[inline(never)]
fn review(host: &mut Host, now: Time, is_paused: bool) {
    let (core, replicas) = (&mut host.core, &mut host.replicas);
    if std::mem::take(&mut core.memory.pressure.is_changed) {
        for replica in replicas.iter_mut() {
            replica.room.evicting = Evicting::default();
            replica.note_use(core, now);
            replica.count(core);
        }
    }
    core.memory.pressure.wanted.take_if(|&mut (_, until)| until <= now);
    let (excess, evictable) = (core.excess(), core.node_evictable());
    for replica in
        replicas.iter_mut().filter(|it| excess > 0 && it.counted.evictable > 0 && it.is_here())
    {
        let part =
            (u128::from(excess) * u128::from(replica.counted.evictable)).div_ceil(evictable.into());
        let bytes = replica.counted.state.saturating_sub(part.try_into().unwrap_or(u64::MAX));
        if let Some(leader) = replica.raft.leader() {
            replica.say_of_room(core, now, leader, RoomMessage::Shrink { bytes });
        }
    }
    let mut goes_on = core.memory.pressure.wanted.is_some();
    for i in 0..host.replicas.len() {
        propose_victims(host, now, i, is_paused);
        let evicting = &host.replicas[i].room.evicting;
        goes_on |= evicting.target.is_some() || evicting.behind_at.is_some();
    }
    let pressure = &mut host.core.memory.pressure;
    (pressure.is_active, pressure.review_at) = (goes_on, now + REVIEW_EVERY);
}

/// One entry at a time, so that none names a key twice.
fn propose_victims(host: &mut Host, now: Time, i: usize, is_paused: bool) {
    let (replica, core) = (&mut host.replicas[i], &host.core);
    let (size, Evicting { target, proposed, behind_at, .. }) =
        (replica.machine.bytes(), &replica.room.evicting);
    let (proposed, behind_at) = (*proposed, *behind_at);
    let Some(target) = target.filter(|&target| target < size && replica.governs()) else {
        replica.room.evicting = Evicting { proposed, ..Evicting::default() };
        return;
    };
    let is_in_flight = proposed.0 == replica.raft.term() && proposed.1 > replica.log_applied().0;
    let may_write = core.persistence.accepts() && !is_paused && !replica.awaits_leader();
    if is_in_flight || !may_write || replica.machine.is_suspended() {
        return;
    }
    let time = replica.log_time(core, now);
    let (victims, is_enough) = replica.machine.choose_victims(size - target, VICTIMS_MAX, time);
    let order = (!victims.is_empty()).then_some(Order::Evict { victims: &victims });
    let entry = order.and_then(|order| host.propose_order(now, i, &order).ok());
    let is_behind = entry.is_some() && !is_enough;
    host.replicas[i].room.evicting = Evicting {
        target: None,
        proposed: entry.unwrap_or(proposed),
        behind_at: is_behind.then(|| behind_at.map_or(size, |least| least.min(size))),
        holds_commands: is_behind && behind_at.is_some_and(|least| size > least),
    };
}

impl Core {
    /// Goes by these settings of the cluster from now on.
    pub(crate) fn limit_memory(&mut self, settings: &ClusterSettings) {
        let (pressure, new) =
            (&mut self.memory.pressure, (Eviction::of(settings), maxmemory(settings)));
        pressure.is_changed |= (pressure.rule, pressure.maxmemory) != new;
        (pressure.rule, pressure.maxmemory) = new;
    }

    /// What the node's states are to take at most.
    pub(super) fn state_limit(&self) -> u64 {
        let (pressure, memory) = (&self.memory.pressure, self.config.memory_max);
        let wanted = pressure.wanted_bytes() + self.memory.share.others().to_free;
        let margin = pressure.rule.map_or(0, |_| wanted.max(memory / MARGIN_PART));
        memory.saturating_sub(margin).min(pressure.maxmemory.unwrap_or(u64::MAX))
    }

    fn excess(&self) -> u64 {
        self.node_state().saturating_sub(self.state_limit())
    }

    const fn node_evictable(&self) -> u64 {
        self.held.evictable + self.memory.share.others().evictable
    }

    /// At the end of a turn.
    #[inline]
    pub(super) fn note_pressure(&mut self) {
        if self.held.evictable > 0 && self.excess() > 0 {
            self.memory.pressure.is_active = true;
        }
    }

    /// Whether writes are refused for `maxmemory`.
    pub(super) fn is_at_maxmemory(&self) -> bool {
        let is_reached = |limit| self.node_state() >= limit - limit / CRUMBS_PART;
        self.node_evictable() == 0 && self.memory.pressure.maxmemory.is_some_and(is_reached)
    }

    /// Whether eviction can make so many bytes free.
    fn can_free(&self, bytes: u64) -> bool {
        self.node_evictable() > 0 && bytes <= self.config.memory_max
    }

    /// The node lacks what a request needs. Returns whether it evicts keys for it.
    pub(super) fn maybe_evict_for(&mut self, ask: &RoomAsk, now: Time) -> bool {
        let [least, needed] = [ask.least, ask.needed].map(|it| it.saturating_sub(ask.size));
        let evicts = self.can_free(least);
        if evicts {
            let bytes = needed.min(self.config.memory_max / 4).max(least);
            self.memory.pressure.wanted = Some((bytes, now + WANTED_FOR));
            self.memory.pressure.is_active = true;
        }
        evicts
    }
}

impl Replica {
    /// Has its state note the use of keys as the cluster's policy needs it. The state may be a new one.
    #[inline]
    pub(super) fn note_use(&mut self, core: &Core, now: Time) {
        let rule = core.memory.pressure.rule.map(|rule| (rule, self.raft.term()));
        let ahead = self.machine.date_ahead();
        let log_time = || WallTime(core.config.wall(now).0.saturating_sub_signed(ahead));
        self.machine.set_eviction(rule, log_time);
    }

    /// A member wants the state to have no more than so many bytes.
    pub(super) fn shrink_to(&mut self, core: &mut Core, bytes: u64) {
        if self.governs()
            && self.machine.version().has_settings()
            && core.memory.pressure.rule.is_some()
        {
            let target = &mut self.room.evicting.target;
            *target = Some(target.map_or(bytes, |target| target.min(bytes)));
            core.memory.pressure.is_active = true;
        }
    }

    /// The size and finality of an entry's allowance, if the cluster's settings make them other than the members' offers do.
    #[inline]
    pub(super) fn amended_allowance(&self, core: &Core, asking: &Asking) -> Option<(u64, bool)> {
        let (pressure, size) = (&core.memory.pressure, self.machine.bytes());
        if let Some(limit) = pressure.maxmemory.filter(|_| core.node_evictable() == 0) {
            let free = limit.saturating_sub(core.node_state());
            // While there is room, the writes may yet bring keys that can be evicted.
            if size + free <= asking.allowance && (free == 0 || pressure.rule.is_none()) {
                return Some((size + free, true));
            }
        }
        let (least, _) = asking.need.filter(|_| asking.refusal.is_some())?;
        core.can_free(least.saturating_sub(size)).then_some((asking.allowance, false))
    }
}
