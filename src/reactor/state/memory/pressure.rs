//! A node's data limit and its eviction state (`memory::evicting`, `memory::surveying`).

use sunstar_base::eviction::Eviction;
use sunstar_base::{CoreId, GroupId, Index, Term, Time};
use sunstar_kv::Evictable;

use crate::messages::memory::{Quota, Report, Shortfall};

/// A core's state of eviction and `maxmemory`.
#[derive(Debug, Default)]
pub(crate) struct MemoryPressure {
    /// The cluster's eviction policy and `maxmemory`.
    pub eviction_config: Option<Eviction>,
    pub maxmemory: Option<u64>,
    /// Whether the eviction settings have changed and are not yet applied to the replicas.
    pub settings_changed: bool,
    /// When eviction next has something to do.
    pub review_at: Option<Time>,
    /// Whether core 0 has requested an eviction survey that this core has not started.
    pub survey_requested: bool,
    /// This core's part of the current eviction survey.
    pub survey: Option<Survey>,
    /// The eviction quotas from core 0 that are not yet forwarded to the groups' leaders.
    pub quotas: Vec<Quota>,
    /// The node's evictable bytes that commands were using at the last eviction survey, and when that value expires.
    pub in_use_bytes: (u64, Time),
    /// The keys that the core had evicted at the last review, and when that number last rose.
    pub evicted_keys: (u64, Option<Time>),
    /// The eviction survey across all cores. Used on core 0 only.
    pub node_survey: NodeSurvey,
}

/// One core's query to its groups' leaders for their data sizes and eviction candidates.
#[derive(Debug)]
pub(crate) struct Survey {
    pub number: u64,
    /// When the core stops waiting for answers.
    pub deadline: Time,
    /// The groups whose leaders have not answered.
    pub pending: Vec<GroupId>,
    pub reports: Vec<Report>,
}

/// Core 0's state of the node-wide eviction survey. Only one runs at a time.
#[derive(Debug, Default)]
pub(crate) struct NodeSurvey {
    /// The largest memory shortfall for which the next survey must evict keys.
    pub shortfall: Option<Shortfall>,
    /// The memory shortfall for which the current survey must evict keys.
    pub current_shortfall: Option<Shortfall>,
    /// How many cores have yet to report; 0 between surveys.
    pub pending_cores: u16,
    /// The reports that have arrived, by core.
    pub reports: Vec<(CoreId, Vec<Report>)>,
    /// The earliest time of the next survey.
    pub next_at: Time,
}

impl MemoryPressure {
    /// Whether the data size is limited by an eviction policy or by `maxmemory`.
    #[inline]
    pub(crate) const fn limits_data(&self) -> bool {
        self.eviction_config.is_some() || self.maxmemory.is_some()
    }

    #[inline]
    pub(crate) fn evictable(&self) -> Evictable {
        Evictable::from_policy(self.eviction_config.map(|rule| rule.policy))
    }

    /// Schedules a review of eviction no later than `at`.
    pub(crate) fn schedule_review(&mut self, at: Time) {
        self.review_at = Some(self.review_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        self.review_at
    }
}

/// A leader's state of eviction in its group.
#[derive(Debug, Default)]
pub(crate) struct GroupEviction {
    /// The eviction that members have requested and that is not yet proposed.
    pub quota: Option<Quota>,
    /// The position of the last proposed eviction entry, and the bytes that it evicts.
    pub last_proposal: ((Term, Index), u64),
    /// The cached sample of eviction ranks and its expiry. Members that get the same sample make the same choice.
    pub sampled_ranks: Option<(Vec<(u64, u64)>, Time)>,
    /// While eviction lags because one entry cannot hold enough keys: the smallest data size seen.
    pub lagging_data_min: Option<u64>,
    /// Whether commands wait for eviction, because the data has grown beyond `lagging_data_min`.
    pub holds_commands: bool,
}
