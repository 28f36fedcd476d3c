//! What the groups of a host share.

use std::fmt;

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};

use super::jobs::{Job, Transfers};
use super::journal::Journal;
use super::outbox::Outbox;
use super::peers::Peers;
use crate::api::config::HostConfig;
use crate::api::disk_machine::SnapshotId;
use crate::parts::FailureDetector;

/// The least time between two warnings about what other hosts send.
const COMPLAINT_INTERVAL: Micros = Micros::from_secs(5);

/// Reads the host's monotonic clock within a turn. It only says when a slow state machine must pause.
pub(super) type Stopwatch = Box<dyn Fn() -> Time>;

pub(super) struct Context {
    pub config: HostConfig,
    pub election_timeout: Micros,
    pub heartbeat_interval: Micros,
    /// Counts the turns.
    pub turn: u64,
    /// The time of this turn.
    pub now: Time,
    pub wall: WallTime,
    pub random: fastrand::Rng,
    pub peers: Peers,
    pub outbox: Outbox,
    pub journal: Journal,
    /// Jobs that the driver has not taken yet.
    pub jobs: Vec<(GroupId, Job)>,
    pub transfers: Transfers,
    pub group_count: usize,
    /// Until then, no further warning is logged.
    silent_until: Time,
    stopwatch: Stopwatch,
}

impl Context {
    pub(super) fn new(
        config: HostConfig,
        detector: Box<dyn FailureDetector>,
        seed: u64,
        stopwatch: Stopwatch,
    ) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        Self {
            election_timeout: config.election_timeout.into(),
            heartbeat_interval: config.heartbeat_interval.into(),
            turn: 0,
            now: Time(0),
            wall: WallTime(0),
            peers: Peers::new(&config, detector),
            outbox: Outbox::new(&config, random.u64(..)),
            journal: Journal::default(),
            jobs: Vec::new(),
            transfers: Transfers::default(),
            group_count: 0,
            silent_until: Time(0),
            stopwatch,
            random,
            config,
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.config.node
    }

    pub(super) fn new_snapshot_id(&mut self) -> SnapshotId {
        self.random.u64(..).into()
    }

    /// Whether this turn has taken so long that messages should go and come before more is applied.
    pub(super) fn is_turn_overdue(&self) -> bool {
        (self.stopwatch)().since(self.now).0 >= self.heartbeat_interval.0 / 4
    }

    /// When a call that is made now times out.
    pub(super) fn request_deadline(&self) -> Time {
        self.now + self.config.request_timeout.into()
    }

    /// The time after so many election timeouts.
    pub(super) fn after_timeouts(&self, count: u64) -> Time {
        self.now + Micros(self.election_timeout.0 * count)
    }

    /// Warns of what another host sent. A wrong setting there repeats it many times a second.
    pub(super) fn complain(&mut self, what: fmt::Arguments<'_>) {
        if self.now >= self.silent_until {
            self.silent_until = self.now + COMPLAINT_INTERVAL;
            tracing::warn!(node = %self.config.node, "{what}");
        }
    }
}
