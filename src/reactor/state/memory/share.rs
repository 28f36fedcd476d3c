//! A core's share of its node's memory (`memory::share`).

use sunstar_base::{CoreId, Time};

use super::bank::MemoryBalancer;
use crate::config::ReactorConfig;
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::memory::{Body, MemoryDemand, MemoryMessage, Portion, Summary, UsageBytes};

/// The core that divides the node's memory.
pub(crate) const BALANCER_CORE: CoreId = CoreId(0);

/// A core's share of the node's memory, and its view of the other cores' usage.
#[derive(Debug)]
pub(crate) struct MemoryShare {
    /// The memory assigned to the core by the last redistribution, less what it has released for a running one.
    pub portion: Portion,
    /// The core's last report.
    pub last_report: Summary,
    /// Whether the core must report its usage at the end of the event-loop turn, after waiting groups have been served.
    pub report_requested: bool,
    /// The memory that the core's replicas lack.
    pub demand: MemoryDemand,
    /// The number of usage reports that the core has sent, and the number of redistribution rounds completed.
    pub reports_sent: u64,
    pub completed_rounds: u64,
    /// The number of the last redistribution round that the core has requested.
    pub requested_round: u64,
    /// Whether memory has become available and the waiting groups have not been served from it yet.
    pub has_new_memory: bool,
    /// The growth in bytes that was last refused for want of memory, until the node has that much
    /// free.
    pub refused_bytes: Option<u64>,
    pub balancer: MemoryBalancer,
    sends: Vec<CoreSend>,
}

impl MemoryShare {
    pub(super) fn new(config: &ReactorConfig) -> Self {
        let mut balancer = MemoryBalancer::default();
        if config.core == BALANCER_CORE && config.smp > 1 {
            balancer.request_round();
        }
        Self {
            portion: Portion {
                displayed_bytes: config.memory_max / u64::from(config.smp),
                ..Portion::default()
            },
            last_report: Summary::default(),
            report_requested: false,
            demand: MemoryDemand::default(),
            reports_sent: 0,
            completed_rounds: 0,
            requested_round: 1,
            has_new_memory: false,
            refused_bytes: None,
            balancer,
            sends: Vec::new(),
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.has_new_memory { Some(Time(0)) } else { self.balancer.deadline() }
    }

    /// Returns the other cores' memory usage at the last redistribution.
    pub(crate) const fn other_cores(&self) -> UsageBytes {
        self.portion.other_cores
    }

    /// Whether the waiting groups of another core are served before this core's.
    pub(crate) const fn has_lower_priority(&self) -> bool {
        self.portion.has_lower_priority
    }

    /// Whether the redistribution round with this number has completed.
    pub(crate) const fn has_completed(&self, round: u64) -> bool {
        self.completed_rounds >= round
    }

    /// Moves the messages for other cores to `sends`.
    pub(crate) fn drain_into(&mut self, sends: &mut Vec<CoreSend>) {
        if !self.sends.is_empty() {
            sends.append(&mut self.sends);
        }
    }

    pub(crate) fn send(&mut self, to: CoreId, body: Body) {
        let message = CoreMessage::MemoryControl(Box::new(MemoryMessage(body)));
        self.sends.push(CoreSend { to, message });
    }
}
