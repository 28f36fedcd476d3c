//! Keeps a node's data within its limit: by eviction, or else by refusing writes. The model is in `docs/memory.md`.
//!
//! ```text
//! data above the limit ─┐
//!                       ├─▶ a survey finds the coldest groups ─▶ their leaders sample ─▶ entry with victims
//! a command lacks room ─┘   (`surveying`)                                                every replica removes them
//! ```
//!
//! Writes do not wait for eviction, unless they outrun it. So a node exceeds `maxmemory` by the writes of some milliseconds.
//! What cannot be evicted is bounded in each entry instead, by its [`DataBound`]. A command beyond
//! that is refused, unless slots are about to leave the node (`relief`).

use sunstar_base::eviction::{Eviction, maxmemory};
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{Micros, Time, WallTime};
use sunstar_kv::{Demand, Evictable};
use sunstar_wire::allowance::DataBound;
use sunstar_wire::movement::Order;
use sunstar_wire::peer::Verdict;

use super::surveying::survey;
use crate::core::Core;
use crate::host::Host;
use crate::messages::memory::{Body, Quota, Shortfall};
use crate::replica::Replica;
use crate::state::memory::asking::Asking;
use crate::state::memory::pressure::Evicting;
use crate::state::memory::share::BANK;

/// Victims of one entry, at most: sampling them takes some milliseconds.
const VICTIMS_MAX: usize = 4_096;

/// Eviction keeps `--memory` divided by this free of data, for working memory.
const MARGIN_PART: u64 = 16;

/// How often a leader that has more to evict checks whether its last entry is applied.
const RETRY_AFTER: Micros = Micros::from_millis(1);

/// A node with less than one part in `NEARLY_FULL_PART` of `maxmemory` free counts as full.
const NEARLY_FULL_PART: u64 = 1_024;

/// Begins or continues eviction if the node holds too much. Runs before anything is proposed.
/// `is_paused`: a backup wants no entries.
#[inline]
pub(crate) fn evict(host: &mut Host, now: Time, is_paused: bool) {
    if host.core.memory.pressure.review_at.is_some_and(|at| at <= now) {
        review(host, now, is_paused);
    }
}

#[inline(never)]
fn review(host: &mut Host, now: Time, is_paused: bool) {
    let core = &mut host.core;
    core.memory.pressure.review_at = None;
    let evicted = core.outbox.counters().evicted;
    if evicted > core.memory.pressure.evicted.0 {
        core.memory.pressure.evicted = (evicted, Some(now));
    }
    if std::mem::take(&mut core.memory.pressure.is_changed) {
        core.memory.pressure.node_survey.shortfall = None;
        for replica in &mut host.replicas {
            replica.room.evicting = Evicting::default();
            replica.note_use(core, now);
            replica.count(core);
        }
    }
    survey(host, now);
    for i in 0..host.replicas.len() {
        propose_victims(host, now, i, is_paused);
        if host.replicas[i].room.evicting.quota.is_some() {
            host.core.memory.pressure.wake(now + RETRY_AFTER);
        }
    }
}

/// Proposes an entry that evicts keys for the group's quota. Only one is in flight at a time, so
/// that no key is named twice.
fn propose_victims(host: &mut Host, now: Time, i: usize, is_paused: bool) {
    let (replica, core) = (&mut host.replicas[i], &host.core);
    let Evicting { quota: Some(quota), proposed, behind_at, .. } = replica.room.evicting else {
        return;
    };
    let may_write = core.persistence.accepts() && !is_paused && !replica.awaits_leader();
    let may_choose = replica.governs() && may_write;
    if may_choose && (replica.has_victims_in_flight() || replica.machine.is_suspended()) {
        return;
    }
    // A quota that cannot be met now is dropped. It would be out of date later, and the next survey brings another.
    replica.room.evicting = Evicting { proposed, ..Evicting::default() };
    let data = replica.machine.data().bytes;
    let floor = quota.data.max(replica.time.kept_data(now).unwrap_or(0));
    let bytes = quota.bytes.min(data.saturating_sub(floor));
    if !may_choose || bytes == 0 {
        return;
    }
    let time = replica.log_time(core, now);
    let demand = Demand { bytes, rank_min: quota.rank_min, keys_max: VICTIMS_MAX };
    let victims = replica.machine.choose_victims(demand, time);
    let order = (!victims.list.is_empty()).then_some(Order::Evict { victims: &victims.list });
    let Some(entry) = order.and_then(|order| host.propose_order(now, i, &order).ok()) else {
        return;
    };
    let bytes = bytes.saturating_sub(victims.bytes);
    let is_behind = bytes > 0 && victims.is_full;
    host.replicas[i].room.evicting = Evicting {
        quota: (bytes > 0).then_some(Quota { bytes, ..quota }),
        proposed: (entry, victims.bytes),
        ranks: None,
        behind_at: is_behind.then(|| behind_at.map_or(data, |least| least.min(data))),
        holds_commands: is_behind && behind_at.is_some_and(|least| data > least),
    };
}

impl Core {
    /// Takes the eviction policy and `maxmemory` from the cluster's `settings`.
    pub(crate) fn limit_memory(&mut self, settings: &ClusterSettings) {
        let (pressure, new) =
            (&mut self.memory.pressure, (Eviction::of(settings), maxmemory(settings)));
        if (pressure.rule, pressure.maxmemory) != new {
            ((pressure.rule, pressure.maxmemory), pressure.is_changed) = (new, true);
            pressure.wake(Time(0));
        }
    }

    /// The bytes of data beyond which the node evicts.
    pub(super) fn data_limit(&self) -> u64 {
        let maxmemory = self.memory.pressure.maxmemory.unwrap_or(u64::MAX);
        maxmemory.min(self.config.memory_max - self.margin())
    }

    pub(super) const fn margin(&self) -> u64 {
        self.config.memory_max / MARGIN_PART
    }

    /// The data of the node; that of other cores as of the last round.
    pub(super) const fn node_data(&self) -> u64 {
        self.held.data + self.memory.share.others().data
    }

    pub(super) const fn node_evictable(&self) -> u64 {
        self.held.evictable + self.memory.share.others().evictable
    }

    /// The node's data that the policy does not let go. A key that is changing groups counts once.
    pub(super) const fn node_kept(&self) -> u64 {
        let leaving = self.held.leaving + self.memory.share.others().leaving;
        (self.node_data() - self.node_evictable()).saturating_sub(leaving)
    }

    /// At the end of a turn: schedules a survey if there is cause for one.
    #[inline]
    pub(super) fn note_pressure(&mut self) {
        if self.memory.pressure.rule.is_some()
            && let Some(at) = self.node_survey_at()
        {
            self.memory.pressure.wake(at);
        }
    }

    /// Whether writes are refused for `maxmemory`.
    pub(super) fn is_at_maxmemory(&self) -> bool {
        let is_reached = |limit| self.node_kept() >= limit - limit / NEARLY_FULL_PART;
        self.memory.pressure.maxmemory.is_some_and(is_reached)
    }

    /// Whether eviction can free the bytes that a command `lacks`, of those that it `needs` in all,
    /// without taking keys in use.
    fn can_free(&self, now: Time, [needs, lacks]: [u64; 2]) -> bool {
        let (spared, until) = self.memory.pressure.spared;
        let freeable = self.node_evictable().saturating_sub(if now < until { spared } else { 0 });
        let freeable = freeable.min(self.node_data().saturating_sub(self.data_floor()));
        freeable > 0 && lacks <= freeable && needs <= self.data_limit()
    }

    /// The data that no command displaces: `maxmemory`, if that leaves room for working memory.
    fn data_floor(&self) -> u64 {
        let leaves_room = |&limit: &u64| limit < self.config.memory_max - self.margin();
        self.memory.pressure.maxmemory.filter(leaves_room).unwrap_or(0)
    }

    /// Requests eviction for a command or slot that `needs` bytes and `lacks` some of them, if that
    /// helps. Returns the verdict for the proposer if so.
    pub(super) fn evict_for(&mut self, now: Time, [needs, lacks]: [u64; 2]) -> Option<Verdict> {
        if !self.can_free(now, [needs, lacks]) {
            return None;
        }
        // Data above the floor is being evicted anyway.
        if lacks > 0 && self.data_floor() == 0 {
            let shortfall = Shortfall { bytes: lacks, data: self.node_data() };
            self.tell(now, BANK, Body::Shortfall(shortfall));
        }
        let is_known = self.peers.versions.in_force.rules().surveys_leaders_for_eviction();
        Some(if is_known { Verdict::Evicting } else { Verdict::Exhausted })
    }
}

impl Replica {
    /// Has the replica's state track the use of keys as the cluster's policy needs it. The state
    /// may be a new one.
    #[inline]
    pub(super) fn note_use(&mut self, core: &Core, now: Time) {
        let rule = core.memory.pressure.rule.map(|rule| (rule, self.raft.term()));
        let ahead = self.machine.date_ahead();
        let log_time = || WallTime(core.config.wall(now).0.saturating_sub_signed(ahead));
        self.machine.set_eviction(rule, log_time);
    }

    fn has_victims_in_flight(&self) -> bool {
        let ((term, index), _) = self.room.evicting.proposed;
        term == self.raft.term() && index > self.log_applied().0
    }

    /// The bytes of data that a quota or an entry in flight is about to evict.
    pub(super) fn evicting_bytes(&self) -> u64 {
        let Evicting { quota, proposed: (_, proposed), .. } = self.room.evicting;
        quota.map_or(0, |it| it.bytes) + if self.has_victims_in_flight() { proposed } else { 0 }
    }

    /// Takes a member's request to evict keys. What other members have asked for counts towards it.
    pub(super) fn take_quota(&mut self, core: &mut Core, now: Time, quota: Quota) {
        if self.governs() && self.maybe_defer_quota(core, now) {
            return;
        }
        let pressure = &mut core.memory.pressure;
        let staying = self.machine.data().bytes.saturating_sub(self.evicting_bytes());
        let bytes = quota.bytes.min(staying.saturating_sub(quota.data));
        let may_evict = self.machine.rules().evicts_keys() && pressure.rule.is_some();
        if bytes > 0 && may_evict && self.governs() {
            let earlier = self.room.evicting.quota.unwrap_or(Quota { bytes: 0, ..quota });
            self.room.evicting.quota = Some(Quota {
                bytes: earlier.bytes + bytes,
                data: earlier.data.min(quota.data),
                ..quota
            });
            pressure.wake(now);
        }
    }

    /// Takes a member's request to evict keys in cluster version 5, which names a size for the
    /// whole state.
    pub(super) fn shrink_to(&mut self, core: &mut Core, now: Time, state: u64) {
        let bytes = self.machine.bytes().saturating_sub(state);
        let data = self.machine.data().bytes.saturating_sub(bytes);
        self.take_quota(core, now, Quota { group: self.group, bytes, data, rank_min: 0 });
    }

    /// The frame of an entry's allowance, while the cluster limits data.
    pub(super) fn limited_allowance(&self, core: &Core, now: Time, asking: &Asking) -> Vec<u8> {
        if self.defers_eviction(core, now) && self.puts_off_data(core, asking) {
            let bytes_max =
                (core.data_limit() + self.counted.data).saturating_sub(core.node_data());
            let bound = DataBound {
                bytes_max,
                counts_lasting: true,
                counts_expiring: true,
                is_final: false,
            };
            return asking.frame_of(asking.allowance, asking.is_final(), Some(bound));
        }
        let (pressure, size) = (&core.memory.pressure, self.machine.bytes());
        let (kept, evictable) = (self.counted.data - self.counted.evictable, pressure.evictable());
        let bytes_max =
            pressure.maxmemory.map(|it| it.saturating_add(kept).saturating_sub(core.node_kept()));
        if self.machine.rules().separates_working_memory() {
            let bound = bytes_max.map(|bytes_max| DataBound {
                bytes_max,
                counts_lasting: evictable != Evictable::All,
                counts_expiring: evictable == Evictable::None,
                is_final: !self.puts_off_data(core, asking),
            });
            return asking.frame_of(asking.allowance, asking.is_final(), bound);
        }
        // Version 5 has one size for data and working memory, and its members do not say whether they evict.
        // Beyond the limit, working memory that is freed meanwhile must not become data.
        let limited =
            bytes_max.map(|it| size.saturating_add(it).saturating_sub(kept).max(self.counted.data));
        if let Some(bytes_max) =
            limited.filter(|&it| it <= asking.allowance && evictable != Evictable::All)
        {
            return asking.frame_of(bytes_max, true, None);
        }
        let free = core.config.memory_max.saturating_sub(core.node_state());
        let needs = asking.need.map(|(least, _)| least.saturating_sub(size));
        let evicts = needs.is_some_and(|it| core.can_free(now, [it, it.saturating_sub(free)]));
        asking.frame_of(asking.allowance, asking.is_final() && !evicts, None)
    }
}
