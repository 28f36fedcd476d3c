//! A node's data limit and its eviction state (`memory::eviction`, `memory::eviction_poll`).

use sunstar_base::eviction::Eviction;
use sunstar_base::{CoreId, GroupId, Index, Term, Time};
use sunstar_kv::Evictable;

use crate::messages::memory::{EvictionQuota, EvictionReport, HistoryGoal, MemoryShortfall};

/// A core's state of eviction and `maxmemory`.
#[derive(Debug, Default)]
pub(crate) struct MemoryPressure {
    /// The cluster's eviction policy and `maxmemory`.
    pub eviction_config: Option<Eviction>,
    pub maxmemory: Option<u64>,
    /// Whether the eviction settings have changed and are not yet applied to the replicas.
    pub settings_changed: bool,
    /// When to next check whether keys must be evicted.
    pub eviction_check_at: Option<Time>,
    /// Whether core 0 has asked this core to poll its groups for eviction candidates, and the poll has not started.
    pub eviction_poll_requested: bool,
    /// This core's running poll of its groups' leaders for data sizes and eviction candidates.
    pub eviction_poll: Option<EvictionPoll>,
    /// How much each group must evict, as decided by core 0. Kept here until forwarded to the groups' leaders.
    pub quotas: Vec<EvictionQuota>,
    /// The bytes of otherwise evictable keys that commands were using at the last check, and when that figure expires.
    pub busy_key_bytes: (u64, Time),
    /// The core's count of evicted keys at the last eviction check, and when that count last rose.
    pub last_eviction_count: (u64, Option<Time>),
    /// The state of polling all cores for data sizes and eviction candidates. Used on core 0 only.
    pub node_eviction_poll: NodeEvictionPoll,
    /// How far the node's histories must shrink. Kept here until forwarded to the groups' leaders.
    pub history_goal: Option<HistoryGoal>,
    /// The first and the last time in a series of requests that have waited for the last bytes of the histories.
    pub wait_for_last_revisions: Option<(Time, Time)>,
}

/// One core's query to its groups' leaders for their data sizes and eviction candidates.
#[derive(Debug)]
pub(crate) struct EvictionPoll {
    pub poll_id: u64,
    /// When the core stops waiting for the leaders' eviction reports.
    pub deadline: Time,
    /// The groups whose leaders have not answered.
    pub pending: Vec<GroupId>,
    pub reports: Vec<EvictionReport>,
}

/// Core 0's state of the node-wide poll for eviction candidates. Only one poll runs at a time.
#[derive(Debug, Default)]
pub(crate) struct NodeEvictionPoll {
    /// The largest amount of missing memory reported so far, which the next eviction round must free.
    pub next_shortfall: Option<MemoryShortfall>,
    /// The memory shortfall for which the current eviction poll must evict keys.
    pub current_shortfall: Option<MemoryShortfall>,
    /// The number of cores that have yet to send their eviction reports; 0 between polls.
    pub pending_cores: u16,
    /// The groups' eviction reports received so far, by core.
    pub reports_by_core: Vec<(CoreId, Vec<EvictionReport>)>,
    /// The earliest time of the next poll for eviction candidates.
    pub next_poll_at: Time,
}

impl MemoryPressure {
    /// Whether the data size is limited by an eviction policy or by `maxmemory`.
    #[inline]
    pub(crate) const fn has_data_limit(&self) -> bool {
        self.eviction_config.is_some() || self.maxmemory.is_some()
    }

    #[inline]
    pub(crate) fn evictable_key_kind(&self) -> Evictable {
        Evictable::from_eviction_policy(self.eviction_config.map(|rule| rule.policy))
    }

    pub(crate) fn schedule_eviction_check(&mut self, at: Time) {
        self.eviction_check_at = Some(self.eviction_check_at.map_or(at, |earlier| earlier.min(at)));
    }
}

#[derive(Debug, Default)]
pub(crate) struct GroupEvictionState {
    /// The eviction that members have requested and that is not yet proposed.
    pub quota: Option<EvictionQuota>,
    /// The size to which members have asked to trim the group's histories, until that is proposed.
    pub history_bytes_max: Option<u64>,
    /// The position of the last proposed entry that evicts or trims, and the bytes of data that it evicts.
    pub last_proposed_eviction: ((Term, Index), u64),
    /// The eviction priorities and sizes of some random keys, and when this sample expires. It is cached so that the
    /// members get the same sample, and so make the same choice.
    pub cached_key_sample: Option<(Vec<(u64, u64)>, Time)>,
    /// The smallest data size seen since eviction fell behind (one entry cannot evict enough keys); otherwise `None`.
    pub lowest_bytes_while_behind: Option<u64>,
    /// Whether commands are held back so that eviction can catch up: the data has kept growing past `lowest_bytes_while_behind`.
    pub commands_await_eviction: bool,
}
