//! Keeps a node's data within its limit: by eviction, or else by refusing writes. The model is in `docs/memory.md`.
//!
//! ```text
//! data above the limit ─┐
//!                       ├─▶ a poll finds the coldest groups ───▶ their leaders sample ─▶ entry with victims
//! a command lacks room ─┘   (`eviction_poll`)                                            every replica removes them
//! ```
//!
//! Writes do not wait for eviction, unless they outrun it. So a node exceeds `maxmemory` by the writes of some milliseconds.
//! What cannot be evicted is bounded in each entry instead, by its [`MaxmemoryLimit`]. A command beyond
//! that is refused, unless slots are about to leave the node (`deferral`).
//!
//! No key is evicted for a command until the required amount is known, and none if even evicting all keys would not make
//! enough room. So a value that is transferred in pieces or changes groups announces its size first. A key that the
//! command has looked up is never evicted for it. While a node cannot reach a group's leader, it evicts nothing for that
//! group's data.

use sunstar_base::eviction::{Eviction, maxmemory};
use sunstar_base::settings::ClusterSettings;
use sunstar_base::{Micros, Time, WallTime};
use sunstar_kv::{Evictable, EvictionGoal};
use sunstar_wire::allowance::MaxmemoryLimit;
use sunstar_wire::movement::Order;
use sunstar_wire::peer::ReservationStatus;

use super::eviction_poll::advance_eviction_poll;
use super::histories::{forward_history_goal, propose_trimming};
use crate::core::CoreState;
use crate::host::Host;
use crate::messages::memory::{EvictionQuota, MemoryMessageBody, MemoryShortfall};
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::memory::pressure::GroupEvictionState;
use crate::state::memory::reserver::MemoryReserver;
use crate::state::memory::share::BALANCER_CORE;

/// The maximum number of keys evicted by one entry. Sampling that many takes a few milliseconds.
const VICTIMS_PER_ENTRY_MAX: usize = 4_096;

/// The divisor N: eviction keeps 1/N of `--memory` free of data, as working memory.
const WORKING_MEMORY_DIVISOR: u64 = 16;

/// How often a leader that has more to evict checks whether its last entry is applied.
const EVICTION_RECHECK_INTERVAL: Micros = Micros::from_millis(1);

/// The divisor N: a node counts as full when less than 1/N of `maxmemory` is free.
const NEARLY_FULL_DIVISOR: u64 = 1_024;

/// Starts or continues eviction if the node exceeds its data limit. Runs before anything is proposed. `is_paused` means
/// that a backup has paused writes.
#[inline]
pub(crate) fn evict_if_needed(host: &mut Host, now: Time, is_paused: bool) {
    if host.core.memory.pressure.eviction_check_at.is_some_and(|at| at <= now) {
        run_eviction(host, now, is_paused);
    }
}

#[inline(never)]
fn run_eviction(host: &mut Host, now: Time, is_paused: bool) {
    let core = &mut host.core;
    core.memory.pressure.eviction_check_at = None;
    let evicted = core.outbox.executor.counters.evicted_key_count;
    if evicted > core.memory.pressure.last_eviction_count.0 {
        core.memory.pressure.last_eviction_count = (evicted, Some(now));
    }
    if std::mem::take(&mut core.memory.pressure.settings_changed) {
        core.memory.pressure.node_eviction_poll.next_shortfall = None;
        for replica in &mut host.replicas {
            replica.memory.eviction = GroupEvictionState::default();
            replica.sync_eviction_policy(core, now);
            replica.update_memory_usage(core);
        }
    }
    advance_eviction_poll(host, now);
    forward_history_goal(host, now);
    for i in host.indexes() {
        propose_trimming(host, now, i, is_paused);
        propose_eviction(host, now, i, is_paused);
        let GroupEvictionState { quota, history_bytes_max, .. } = host.replicas[i].memory.eviction;
        if quota.is_some() || history_bytes_max.is_some() {
            host.core.memory.pressure.schedule_eviction_check(now + EVICTION_RECHECK_INTERVAL);
        }
    }
}

/// Proposes an entry that evicts keys for the group's quota. Only one is in flight at a time, so
/// that no key is named twice.
fn propose_eviction(host: &mut Host, now: Time, i: ReplicaIndex, is_paused: bool) {
    let (replica, core) = (&mut host.replicas[i], &host.core);
    let GroupEvictionState { quota, last_proposed_eviction, lowest_bytes_while_behind, .. } =
        replica.memory.eviction;
    let Some(quota) = quota else { return };
    let may_choose = !is_paused && replica.may_propose_removals(core);
    if may_choose && replica.has_unsettled_size() {
        return;
    }
    // Drop an eviction quota that cannot be met now. It would be stale later, and the next poll sets a new one.
    replica.memory.eviction =
        GroupEvictionState { last_proposed_eviction, ..GroupEvictionState::default() };
    let data = replica.machine.data_size().bytes;
    let floor =
        quota.data_bytes_min.max(replica.clock_state.unevictable_bytes_in_pause(now).unwrap_or(0));
    let bytes = quota.bytes.min(data.saturating_sub(floor));
    if !may_choose || bytes == 0 {
        return;
    }
    let time = replica.log_time(core, now);
    let demand = EvictionGoal {
        bytes_to_free: bytes,
        rank_min: quota.coldness_min,
        keys_max: VICTIMS_PER_ENTRY_MAX,
    };
    let victims = replica.machine.choose_victims(demand, time);
    if victims.encoded_keys.is_empty() {
        return;
    }
    let order = Order::Evict { victims: &victims.encoded_keys };
    let Ok(entry) = host.propose_control(now, i, &order) else { return };
    let bytes = bytes.saturating_sub(victims.freed_bytes);
    let is_behind = bytes > 0 && victims.is_full;
    host.replicas[i].memory.eviction = GroupEvictionState {
        quota: (bytes > 0).then_some(EvictionQuota { bytes, ..quota }),
        history_bytes_max: None,
        last_proposed_eviction: (entry, victims.freed_bytes),
        cached_key_sample: None,
        lowest_bytes_while_behind: is_behind
            .then(|| lowest_bytes_while_behind.map_or(data, |least| least.min(data))),
        commands_await_eviction: is_behind
            && lowest_bytes_while_behind.is_some_and(|least| data > least),
    };
}

impl CoreState {
    /// Takes the eviction policy and `maxmemory` from the cluster's `settings`.
    pub(crate) fn apply_memory_settings(&mut self, settings: &ClusterSettings) {
        let pressure = &mut self.memory.pressure;
        let new = (Eviction::of(settings), maxmemory(settings));
        if (pressure.eviction_config, pressure.maxmemory) != new {
            (pressure.eviction_config, pressure.maxmemory) = new;
            pressure.settings_changed = true;
            pressure.schedule_eviction_check(Time(0));
        }
    }

    /// The bytes of data beyond which the node evicts.
    pub(super) fn data_limit(&self) -> u64 {
        let maxmemory = self.memory.pressure.maxmemory.unwrap_or(u64::MAX);
        maxmemory.min(self.config.memory_max - self.working_memory_bytes())
    }

    pub(super) const fn working_memory_bytes(&self) -> u64 {
        self.config.memory_max / WORKING_MEMORY_DIVISOR
    }

    /// Returns the node's data bytes, using the last reported values for other cores.
    pub(super) const fn node_data_bytes(&self) -> u64 {
        self.usage.data_bytes + self.memory.share.other_cores_usage().data_bytes
    }

    pub(super) const fn node_evictable_bytes(&self) -> u64 {
        self.usage.evictable_bytes + self.memory.share.other_cores_usage().evictable_bytes
    }

    /// Returns the node's data bytes that the policy cannot evict. A key that is moving between groups counts once.
    pub(super) const fn unevictable_bytes(&self) -> u64 {
        let leaving = self.usage.pending_removal_bytes
            + self.memory.share.other_cores_usage().pending_removal_bytes;
        (self.node_data_bytes() - self.node_evictable_bytes()).saturating_sub(leaving)
    }

    /// Schedules a poll of the groups' sizes and coldest keys, if eviction may be needed.
    #[inline]
    pub(super) fn schedule_eviction_poll(&mut self) {
        if self.memory.pressure.eviction_config.is_some()
            && let Some(at) = self.next_eviction_poll_at()
        {
            self.memory.pressure.schedule_eviction_check(at);
        }
    }

    pub(super) fn is_at_maxmemory(&self) -> bool {
        let is_reached = |limit| self.unevictable_bytes() >= limit - limit / NEARLY_FULL_DIVISOR;
        self.memory.pressure.maxmemory.is_some_and(is_reached)
    }

    /// Whether eviction can free `shortfall` bytes for a command that `needs` bytes in total, without evicting keys in use.
    fn can_evict_enough(&self, now: Time, needs: u64, shortfall: u64) -> bool {
        let (in_use, until) = self.memory.pressure.busy_key_bytes;
        let freeable =
            self.node_evictable_bytes().saturating_sub(if now < until { in_use } else { 0 });
        let freeable =
            freeable.min(self.node_data_bytes().saturating_sub(self.eviction_threshold_bytes()));
        // No key is evicted only for lack of RAM, which another process may have taken for a moment.
        let has_ram = self.withheld_bytes() == 0 || shortfall > 0 && self.has_ram_for_full_cache();
        has_ram && freeable > 0 && shortfall <= freeable && needs <= self.data_limit()
    }

    /// Returns the data size below which no command triggers eviction. That is `maxmemory` if the node's memory limit
    /// leaves enough above it to execute commands; otherwise 0.
    fn eviction_threshold_bytes(&self) -> u64 {
        let leaves_room =
            |&limit: &u64| limit < self.config.memory_max - self.working_memory_bytes();
        self.memory.pressure.maxmemory.filter(leaves_room).unwrap_or(0)
    }

    /// Requests eviction of `missing` bytes for a command or slot that `needs` bytes in total. Returns the answer to the
    /// memory request, or `None` if eviction cannot free enough.
    pub(super) fn request_eviction(
        &mut self,
        now: Time,
        needs: u64,
        missing: u64,
    ) -> Option<ReservationStatus> {
        if !self.can_evict_enough(now, needs, missing) {
            return None;
        }
        // If `maxmemory` applies (the threshold is nonzero), data above it is evicted anyway, so skip the request.
        if missing > 0 && self.eviction_threshold_bytes() == 0 {
            let shortfall =
                MemoryShortfall { bytes: missing, node_data_bytes: self.node_data_bytes() };
            self.send_memory_message(
                now,
                BALANCER_CORE,
                MemoryMessageBody::EvictForShortfall(shortfall),
            );
        }
        Some(ReservationStatus::Evicting)
    }
}

impl Replica {
    /// Gives the state machine the cluster's eviction policy, so that even a newly loaded one tracks key accesses.
    #[inline]
    pub(super) fn sync_eviction_policy(&mut self, core: &CoreState, now: Time) {
        let rule = core.memory.pressure.eviction_config.map(|rule| (rule, self.raft.term()));
        let ahead = self.machine.wall_clock_offset();
        let log_time = || WallTime(core.config.clock(now).0.saturating_sub_signed(ahead));
        self.machine.set_eviction(rule, log_time);
    }

    /// Whether this replica can propose entries that evict keys or trim histories.
    pub(super) fn may_propose_removals(&self, core: &CoreState) -> bool {
        self.is_trusted_leader() && core.persistence.can_write() && !self.awaits_leader()
    }

    /// Whether the last such entry or a long command has yet to be applied, so that the next one would remove too much.
    pub(super) fn has_unsettled_size(&self) -> bool {
        self.has_victims_in_flight() || self.machine.is_suspended()
    }

    fn has_victims_in_flight(&self) -> bool {
        let ((term, index), _) = self.memory.eviction.last_proposed_eviction;
        term == self.raft.term() && index > self.last_applied_in_log().0
    }

    /// Returns the bytes of data whose eviction is requested or proposed, but not applied yet.
    pub(super) fn pending_eviction_bytes(&self) -> u64 {
        let GroupEvictionState { quota, last_proposed_eviction: (_, proposed), .. } =
            self.memory.eviction;
        quota.map_or(0, |it| it.bytes) + if self.has_victims_in_flight() { proposed } else { 0 }
    }

    /// Handles a member's request to evict keys. Evictions that other members have requested count towards it.
    pub(super) fn handle_quota(&mut self, core: &mut CoreState, now: Time, quota: EvictionQuota) {
        if self.is_trusted_leader() && self.maybe_defer_eviction(core, now) {
            return;
        }
        let pressure = &mut core.memory.pressure;
        let remaining =
            self.machine.data_size().bytes.saturating_sub(self.pending_eviction_bytes());
        let bytes = quota.bytes.min(remaining.saturating_sub(quota.data_bytes_min));
        let may_evict = !self.awaits_upgrade() && pressure.eviction_config.is_some();
        if bytes > 0 && may_evict && self.is_trusted_leader() {
            let earlier = self.memory.eviction.quota.unwrap_or(EvictionQuota { bytes: 0, ..quota });
            let (bytes, data_bytes_min) =
                (earlier.bytes + bytes, earlier.data_bytes_min.min(quota.data_bytes_min));
            self.memory.eviction.quota = Some(EvictionQuota { bytes, data_bytes_min, ..quota });
            pressure.schedule_eviction_check(now);
        }
    }

    /// Encodes how large a log entry may grow the state machine, with the user data cap from `maxmemory` or eviction.
    pub(super) fn encode_allowance(
        &self,
        core: &CoreState,
        now: Time,
        reserver: &MemoryReserver,
    ) -> Vec<u8> {
        if self.defers_eviction(core, now) && self.defers_commands_at_maxmemory(core, reserver) {
            let bytes_max = (core.data_limit() + self.last_usage.data_bytes)
                .saturating_sub(core.node_data_bytes());
            let bound = Some(MaxmemoryLimit {
                bytes_max,
                counts_keys_without_ttl: true,
                counts_keys_with_ttl: true,
                is_hard: false,
            });
            return reserver.encode_limit(reserver.allowance, reserver.rejects_excess(), bound);
        }
        let pressure = &core.memory.pressure;
        let kept = self.last_usage.data_bytes - self.last_usage.evictable_bytes;
        let evictable = pressure.evictable_key_kind();
        let own_share = |it: u64| it.saturating_add(kept).saturating_sub(core.unevictable_bytes());
        let bound = pressure.maxmemory.map(|limit| MaxmemoryLimit {
            bytes_max: own_share(limit),
            counts_keys_without_ttl: evictable != Evictable::AllKeys,
            counts_keys_with_ttl: evictable == Evictable::None,
            is_hard: !self.defers_commands_at_maxmemory(core, reserver),
        });
        reserver.encode_limit(reserver.allowance, reserver.rejects_excess(), bound)
    }
}
