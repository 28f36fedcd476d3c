//! How much data the cluster lets a node hold, and what has to be evicted for it (`memory::evicting`, `memory::surveying`).

use sunstar_base::eviction::Eviction;
use sunstar_base::{CoreId, GroupId, Index, Term, Time};
use sunstar_kv::Evictable;

use crate::messages::memory::{Quota, Report, Shortfall};

/// A core's part.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// The cluster's settings.
    pub rule: Option<Eviction>,
    pub maxmemory: Option<u64>,
    /// They are new, and the replicas have not been told.
    pub is_changed: bool,
    /// When there is something to do next.
    pub review_at: Option<Time>,
    /// Core 0 wants a survey that this core has not begun.
    pub is_surveyed: bool,
    /// The core's groups that it is asking.
    pub survey: Option<Survey>,
    /// What core 0 has decided, until the leaders are told.
    pub quotas: Vec<Quota>,
    /// The node's evictable bytes that commands were using at the last survey, and until when that counts.
    pub spared: (u64, Time),
    /// Used on core 0 only.
    pub canvass: Canvass,
}

/// One core's questions to the leaders of its groups.
#[derive(Debug)]
pub(crate) struct Survey {
    pub number: u64,
    /// No answer is awaited beyond this.
    pub until: Time,
    /// The groups whose leaders have not answered.
    pub awaited: Vec<GroupId>,
    pub reports: Vec<Report>,
}

/// The surveys of a whole node. One is under way at a time.
#[derive(Debug, Default)]
pub(crate) struct Canvass {
    /// The largest one that the next survey is to mend.
    pub shortfall: Option<Shortfall>,
    /// The one that the current survey is to mend.
    pub current: Option<Shortfall>,
    /// How many cores have yet to report; 0 between surveys.
    pub awaited: u16,
    /// The reports that have arrived, by core.
    pub reports: Vec<(CoreId, Vec<Report>)>,
    /// No survey begins before.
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

    /// Has eviction looked at by then.
    pub(crate) fn wake(&mut self, at: Time) {
        self.review_at = Some(self.review_at.map_or(at, |earlier| earlier.min(at)));
    }

    pub(super) const fn deadline(&self) -> Option<Time> {
        self.review_at
    }
}

/// A leader's part.
#[derive(Debug, Default)]
pub(crate) struct Evicting {
    /// What members have asked for, and no entry names yet.
    pub quota: Option<Quota>,
    /// The last entry that names victims, and their bytes.
    pub proposed: ((Term, Index), u64),
    /// The sample that members were last told of, and until when it serves. Members that have the same come to the same choice.
    pub ranks: Option<(Vec<(u64, u64)>, Time)>,
    /// While one entry cannot name enough: the least size that the data has had.
    pub behind_at: Option<u64>,
    /// The data has grown beyond that, so commands wait.
    pub holds_commands: bool,
}
