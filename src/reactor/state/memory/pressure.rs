//! How much data the cluster lets a node hold, and what has to be evicted for it (`memory::evicting`, `memory::surveying`).

use sunstar_base::eviction::Eviction;
use sunstar_base::{CoreId, GroupId, Index, Term, Time};
use sunstar_kv::Evictable;

use crate::messages::memory::{Quota, Report, Shortfall};

/// A core's state of eviction and `maxmemory`.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// The cluster's eviction policy and `maxmemory`.
    pub rule: Option<Eviction>,
    pub maxmemory: Option<u64>,
    /// The settings have changed, and the replicas have not been told.
    pub is_changed: bool,
    /// When eviction next has something to do.
    pub review_at: Option<Time>,
    /// Core 0 wants a survey that this core has not begun.
    pub is_surveyed: bool,
    /// This core's part of the survey in flight.
    pub survey: Option<Survey>,
    /// The quotas that core 0 has decided, until the groups' leaders are told.
    pub quotas: Vec<Quota>,
    /// The node's evictable bytes that commands were using at the last survey, and until when that counts.
    pub spared: (u64, Time),
    /// The keys that the core had evicted at the last review, and when that number last rose.
    pub evicted: (u64, Option<Time>),
    /// The survey of the whole node. Used on core 0 only.
    pub node_survey: NodeSurvey,
}

/// One core's questions to the leaders of its groups.
#[derive(Debug)]
pub(crate) struct Survey {
    pub number: u64,
    /// When the core stops waiting for answers.
    pub until: Time,
    /// The groups whose leaders have not answered.
    pub awaited: Vec<GroupId>,
    pub reports: Vec<Report>,
}

/// Core 0's state of the surveys of a whole node. One is in flight at a time.
#[derive(Debug, Default)]
pub(crate) struct NodeSurvey {
    /// The largest shortfall that the next survey is to make room for.
    pub shortfall: Option<Shortfall>,
    /// The shortfall that the current survey is to make room for.
    pub current: Option<Shortfall>,
    /// How many cores have yet to report; 0 between surveys.
    pub awaited: u16,
    /// The reports that have arrived, by core.
    pub reports: Vec<(CoreId, Vec<Report>)>,
    /// The earliest time of the next survey.
    pub next_at: Time,
}

impl Pressure {
    /// Whether anything depends on the size of the data.
    #[inline]
    pub(crate) const fn limits_data(&self) -> bool {
        self.rule.is_some() || self.maxmemory.is_some()
    }

    #[inline]
    pub(crate) fn evictable(&self) -> Evictable {
        Evictable::under(self.rule.map(|rule| rule.policy))
    }

    /// Schedules a review of eviction no later than `at`.
    pub(crate) fn wake(&mut self, at: Time) {
        self.review_at = Some(self.review_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        self.review_at
    }
}

/// A leader's state of eviction in its group.
#[derive(Debug, Default)]
pub(crate) struct Evicting {
    /// The eviction that members have asked for, and that no entry names yet.
    pub quota: Option<Quota>,
    /// The last entry that names victims, and their bytes.
    pub proposed: ((Term, Index), u64),
    /// The sample of ranks that members were last sent, and until when it is reused. Members that
    /// get the same sample come to the same choice.
    pub ranks: Option<(Vec<(u64, u64)>, Time)>,
    /// While one entry cannot name enough victims: the smallest size that the data has had.
    pub behind_at: Option<u64>,
    /// The data has grown beyond `behind_at`, so commands wait for eviction.
    pub holds_commands: bool,
}
