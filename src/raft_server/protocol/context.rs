//! What the groups of a host share.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};

use super::jobs::{Job, Transfers};
use super::journal::Journal;
use super::outbox::Outbox;
use super::peers::Peers;
use crate::api::config::HostConfig;
use crate::api::disk_machine::SnapshotId;
use crate::api::error::ConfigError;
use crate::api::members::Address;
use crate::api::metrics::HostMetrics;
use crate::parts::FailureDetector;

/// The least time between two warnings about what other hosts send.
const COMPLAINT_INTERVAL: Micros = Micros::from_secs(5);

/// Reads the host's monotonic clock within a turn. It only says when a slow state machine must pause.
pub(super) type Stopwatch = Box<dyn Fn() -> Time>;

/// The transport's check of an address.
pub(super) type AddressRule = fn(&Address) -> Result<(), String>;

pub(crate) struct Context {
    pub config: HostConfig,
    pub election_timeout: Micros,
    pub heartbeat_interval: Micros,
    pub request_timeout: Micros,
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
    /// Why a joiner was last turned away. Nobody else learns of that, so it is logged when a joiner next asks.
    pub vetoed_joiner: Rc<Cell<Option<String>>>,
    /// Until then, no further warning is logged.
    silent_until: Time,
    stopwatch: Stopwatch,
    address_rule: AddressRule,
    /// The bytes of all frames so far.
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

impl Context {
    pub(super) fn new(
        config: HostConfig,
        detector: Box<dyn FailureDetector>,
        seed: u64,
        stopwatch: Stopwatch,
        address_rule: AddressRule,
    ) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        Self {
            election_timeout: config.election_timeout.into(),
            heartbeat_interval: config.heartbeat_interval.into(),
            request_timeout: config.request_timeout.into(),
            turn: 0,
            now: Time(0),
            wall: WallTime(0),
            peers: Peers::new(&config, detector),
            outbox: Outbox::new(&config, random.u64(..)),
            journal: Journal::default(),
            jobs: Vec::new(),
            transfers: Transfers::default(),
            group_count: 0,
            vetoed_joiner: Rc::default(),
            silent_until: Time(0),
            stopwatch,
            address_rule,
            sent_bytes: 0,
            received_bytes: 0,
            random,
            config,
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.config.node
    }

    pub(super) fn check_address(&self, address: &Address) -> Result<(), ConfigError> {
        (self.address_rule)(address)
            .map_err(|rule| ConfigError::AddressForm { address: address.clone(), rule })
    }

    pub(super) fn metrics(&self) -> HostMetrics {
        HostMetrics {
            log_writes: self.journal.writes,
            log_write_time: self.journal.write_time.into(),
            sent_bytes: self.sent_bytes,
            received_bytes: self.received_bytes,
            is_disk_full: self.journal.is_full(),
            is_disk_stalled: self.journal.is_slow(),
        }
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
        self.now + self.request_timeout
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
