//! A node's data limit and its eviction state (`memory::eviction`, `memory::eviction_poll`).

use sunstar_base::eviction::Eviction;
use sunstar_base::{CoreId, GroupId, Index, Term, Time};
use sunstar_kv::Evictable;

use crate::messages::memory::{EvictionQuota, EvictionReport, Shortfall};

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
    pub poll: Option<EvictionPoll>,
    /// The eviction quotas from core 0 that are not yet forwarded to the groups' leaders.
    pub quotas: Vec<EvictionQuota>,
    /// The node's evictable bytes that commands were using at the last eviction poll, and when that value expires.
    pub in_use_bytes: (u64, Time),
    /// The core's count of evicted keys at the last eviction check, and when that count last rose.
    pub evicted_keys: (u64, Option<Time>),
    /// The state of polling all cores for data sizes and eviction candidates. Used on core 0 only.
    pub node_eviction_poll: NodeEvictionPoll,
}

/// One core's query to its groups' leaders for their data sizes and eviction candidates.
#[derive(Debug)]
pub(crate) struct EvictionPoll {
    pub number: u64,
    /// When the core stops waiting for the leaders' eviction reports.
    pub deadline: Time,
    /// The groups whose leaders have not answered.
    pub pending: Vec<GroupId>,
    pub reports: Vec<EvictionReport>,
}

/// Core 0's state of the node-wide poll for eviction candidates. Only one poll runs at a time.
#[derive(Debug, Default)]
pub(crate) struct NodeEvictionPoll {
    /// The largest memory shortfall for which the next eviction poll must evict keys.
    pub shortfall: Option<Shortfall>,
    /// The memory shortfall for which the current eviction poll must evict keys.
    pub current_shortfall: Option<Shortfall>,
    /// The number of cores that have yet to send their eviction reports; 0 between polls.
    pub pending_cores: u16,
    /// The groups' eviction reports received so far, by core.
    pub reports: Vec<(CoreId, Vec<EvictionReport>)>,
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
    pub(crate) fn evictable_keys(&self) -> Evictable {
        Evictable::from_policy(self.eviction_config.map(|rule| rule.policy))
    }

    pub(crate) fn schedule_eviction_check(&mut self, at: Time) {
        self.eviction_check_at = Some(self.eviction_check_at.map_or(at, |earlier| earlier.min(at)));
    }
}

#[derive(Debug, Default)]
pub(crate) struct GroupEviction {
    /// The eviction that members have requested and that is not yet proposed.
    pub quota: Option<EvictionQuota>,
    /// The position of the last proposed eviction entry, and the bytes that it evicts.
    pub last_proposal: ((Term, Index), u64),
    /// The cached sample of eviction ranks and its expiry. Members that get the same sample make the same choice.
    pub sampled_ranks: Option<(Vec<(u64, u64)>, Time)>,
    /// The smallest data size seen since eviction fell behind (one entry cannot evict enough keys); otherwise `None`.
    pub lagging_data_min: Option<u64>,
    /// Whether commands wait for eviction, because the data has grown beyond `lagging_data_min`.
    pub holds_commands: bool,
}
