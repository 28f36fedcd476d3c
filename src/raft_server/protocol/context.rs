//! The state that all groups of a host share.

use std::cell::Cell;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{GroupId, Micros, NodeId, Time, WallTime};

use super::jobs::{ActiveTransfers, Job};
use super::journal::LogWriteQueue;
use super::outbox::Outbox;
use super::peers::Peers;
use crate::api::config::HostConfig;
use crate::api::disk_machine::SnapshotId;
use crate::api::error::ConfigError;
use crate::api::members::Address;
use crate::api::metrics::HostMetrics;
use crate::parts::FailureDetector;

/// The minimum time between two warnings about invalid input from other hosts.
const WARNING_INTERVAL: Micros = Micros::from_secs(5);

/// Reads the monotonic clock during an event-loop turn. Used only to decide when a slow state machine must yield.
pub(super) type ClockReader = Box<dyn Fn() -> Time>;

pub(super) type AddressValidator = fn(&Address) -> Result<(), String>;

pub(crate) struct Context {
    pub config: HostConfig,
    pub election_timeout: Micros,
    pub heartbeat_interval: Micros,
    pub request_timeout: Micros,
    /// The number of completed event-loop turns.
    pub turn_count: u64,
    /// The monotonic time at the start of this event-loop turn.
    pub now: Time,
    pub wall_time: WallTime,
    pub random: fastrand::Rng,
    pub peers: Peers,
    pub outbox: Outbox,
    pub write_queue: LogWriteQueue,
    /// Jobs that the driver has not taken yet.
    pub jobs_to_start: Vec<(GroupId, Job)>,
    pub transfers: ActiveTransfers,
    pub group_count: usize,
    /// The size of the trailing logs of all running groups. Each log keeps its own share up to date.
    pub trail_bytes: Rc<Cell<u64>>,
    /// The time until which `warn_throttled` logs nothing.
    next_warning_at: Time,
    clock_reader: ClockReader,
    address_validator: AddressValidator,
    /// The total size of all frames sent.
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

impl Context {
    pub(super) fn new(
        config: HostConfig,
        detector: Box<dyn FailureDetector>,
        seed: u64,
        clock_reader: ClockReader,
        address_validator: AddressValidator,
    ) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        Self {
            election_timeout: config.election_timeout.into(),
            heartbeat_interval: config.heartbeat_interval.into(),
            request_timeout: config.request_timeout.into(),
            turn_count: 0,
            now: Time(0),
            wall_time: WallTime(0),
            peers: Peers::new(&config, detector),
            outbox: Outbox::new(&config, random.u64(..)),
            write_queue: LogWriteQueue::default(),
            jobs_to_start: Vec::new(),
            transfers: ActiveTransfers::default(),
            group_count: 0,
            trail_bytes: Rc::default(),
            next_warning_at: Time(0),
            clock_reader,
            address_validator,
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
        (self.address_validator)(address)
            .map_err(|rule| ConfigError::AddressForm { address: address.clone(), rule })
    }

    pub(super) fn metrics(&self) -> HostMetrics {
        HostMetrics {
            log_writes: self.write_queue.completed_write_count,
            log_write_time: self.write_queue.total_write_time.into(),
            sent_bytes: self.sent_bytes,
            received_bytes: self.received_bytes,
            is_disk_full: self.write_queue.is_disk_full(),
            is_disk_stalled: self.write_queue.is_disk_slow(),
        }
    }

    pub(super) fn new_snapshot_id(&mut self) -> SnapshotId {
        self.random.u64(..).into()
    }

    /// Whether this event-loop turn has run so long that I/O should be served before more commands are applied.
    pub(super) fn is_turn_overdue(&self) -> bool {
        (self.clock_reader)().since(self.now).0 >= self.heartbeat_interval.0 / 4
    }

    pub(super) fn request_deadline(&self) -> Time {
        self.now + self.request_timeout
    }

    pub(super) fn after_election_timeouts(&self, count: u64) -> Time {
        self.now + Micros(self.election_timeout.0 * count)
    }

    /// Logs a rate-limited warning about another host's input, which a misconfigured host repeats many times a second.
    pub(super) fn warn_throttled(&mut self, message: fmt::Arguments<'_>) {
        if self.now >= self.next_warning_at {
            self.next_warning_at = self.now + WARNING_INTERVAL;
            tracing::warn!(node = %self.config.node, "{message}");
        }
    }
}
