//! A core's share of its node's memory (`memory::share`).

use sunstar_base::{CoreId, Time};

use super::balancer::MemoryBalancer;
use crate::config::ReactorConfig;
use crate::effects::{CoreMessage, CoreSend};
use crate::messages::memory::{
    CoreMemoryReport, CoreMemoryShare, MemoryMessage, MemoryMessageBody, MissingMemory, UsageBytes,
};

/// The core that divides the node's memory.
pub(crate) const BALANCER_CORE: CoreId = CoreId(0);

/// A core's share of the node's memory, and its view of the other cores' usage.
#[derive(Debug, Default)]
pub(crate) struct MemoryShare {
    /// The memory assigned to the core by the last redistribution, minus any released for the one in progress.
    pub assigned: CoreMemoryShare,
    /// The core's last memory usage report to core 0.
    pub last_usage_report: CoreMemoryReport,
    /// Whether to report memory usage to core 0 at the end of this event-loop turn, once waiting groups got theirs.
    pub report_requested: bool,
    /// The memory that the core's replicas lack.
    pub missing_memory: MissingMemory,
    /// The number of memory usage reports sent to core 0, and of completed redistributions of memory among the cores.
    pub reports_sent: u64,
    pub completed_rebalances: u64,
    /// The sequence number of the last redistribution of memory among cores that this core has requested.
    pub last_rebalance_request_id: u64,
    /// Whether memory has become available that has not yet been offered to the groups that wait for memory.
    pub has_newly_available_memory: bool,
    /// The growth in bytes that was last refused for want of memory, until the node has that much
    /// free.
    pub last_refused_growth_bytes: Option<u64>,
    pub balancer: MemoryBalancer,
    outgoing_messages: Vec<CoreSend>,
}

impl MemoryShare {
    pub(super) fn new(config: &ReactorConfig) -> Self {
        let mut balancer = MemoryBalancer::default();
        if config.core == BALANCER_CORE && config.core_count > 1 {
            balancer.request_rebalance();
        }
        let bytes_for_status = config.memory_max / u64::from(config.core_count);
        let assigned = CoreMemoryShare { bytes_for_status, ..CoreMemoryShare::default() };
        Self { assigned, last_rebalance_request_id: 1, balancer, ..Self::default() }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.has_newly_available_memory { Some(Time(0)) } else { self.balancer.deadline() }
    }

    /// Returns the other cores' memory usage as of the last time that the node's memory was divided among its cores.
    pub(crate) const fn other_cores_usage(&self) -> UsageBytes {
        self.assigned.other_cores_usage
    }

    pub(crate) const fn has_completed_rebalance(&self, round: u64) -> bool {
        self.completed_rebalances >= round
    }

    pub(crate) fn drain_into_effects(&mut self, sends: &mut Vec<CoreSend>) {
        if !self.outgoing_messages.is_empty() {
            sends.append(&mut self.outgoing_messages);
        }
    }

    pub(crate) fn send_to_core(&mut self, to: CoreId, body: MemoryMessageBody) {
        let message = CoreMessage::MemoryControl(Box::new(MemoryMessage(body)));
        self.outgoing_messages.push(CoreSend { to, message });
    }
}
