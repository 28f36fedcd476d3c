//! Closes the connections to strangers: nodes of a large cluster that the reactor does not need to monitor.
//!
//! ```text
//!   up ──every core has released it──▶ dormant ──needed, sent to, or it calls──▶ called ──▶ up or down
//! ```
//!
//! - Only a node that is up becomes dormant, and it is presumed to stay up. Every node is therefore met once, which
//!   gives its incarnation, cores and Redis address.
//! - A process calls all nodes when it starts, and they call back, so what they know of it stays current.
//! - Each side closes only the connections that it made. The other side does not treat that as a failure, and may go on
//!   watching.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, Micros, NodeId, Time};

use super::Peering;
use crate::detector::silence_max;
use crate::output::{DialPurpose, Output, PeerCloseReason, PeerEvent};

/// A node that is monitored only on demand is released after being idle for this many failure detector timeouts.
const IDLE_TIMEOUT_MULTIPLIER: u64 = 3;

/// The nodes that this core monitors only on demand. Each is in either `last_used` or `unmonitored_nodes`.
#[derive(Debug, Default)]
pub(super) struct OnDemandMonitoring {
    /// When this core last needed each node that it monitors only on demand and has not yet released.
    last_used: VecMap<NodeId, Time>,
    /// The nodes to which this core has closed its links, as it has reported to core 0.
    unmonitored_nodes: BTreeSet<NodeId>,
    /// On core 0: for each node, how many cores no longer need it monitored; never zero.
    uninterested_core_counts: VecMap<NodeId, u16>,
}

impl<S: Copy + Ord> Peering<S> {
    /// Sets the nodes that the failure detector watches only while this core sends to them. Initially there are none.
    pub fn set_on_demand_nodes(&mut self, now: Time, strangers: &BTreeSet<NodeId>) {
        for node in &self.on_demand_monitoring.unmonitored_nodes - strangers {
            self.mark_used(now, node);
        }
        let OnDemandMonitoring { last_used, unmonitored_nodes, .. } =
            &mut self.on_demand_monitoring;
        last_used.retain(|node, _| strangers.contains(node));
        for &node in strangers.difference(unmonitored_nodes) {
            last_used.entry(node).or_insert(now);
        }
    }

    /// Records a use of `node`, which resumes or extends its monitoring if that is on demand.
    pub(super) fn mark_used(&mut self, now: Time, node: NodeId) {
        if let Some(at) = self.on_demand_monitoring.last_used.get_mut(&node) {
            *at = now;
        } else if self.on_demand_monitoring.unmonitored_nodes.remove(&node) {
            self.on_demand_monitoring.last_used.insert(node, now);
            self.send_to_core_0(now, PeerEvent::MonitoringNeeded(node));
        }
    }

    pub(super) fn stop_monitoring_idle_nodes(&mut self, now: Time) {
        let idle = Micros(IDLE_TIMEOUT_MULTIPLIER * silence_max(self.settings.election_timeout).0);
        let is_idle = |node: &NodeId, at: &mut Time| {
            now.since(*at) >= idle
                && self.nodes.get(node).is_some_and(|it| it.up && !it.is_unmonitored)
        };
        for (node, _) in self.on_demand_monitoring.last_used.take_if(is_idle) {
            self.on_demand_monitoring.unmonitored_nodes.insert(node);
            self.links.retain(|peer, _| peer.node != node);
            self.linked_nodes.remove(&node);
            self.close_if(now, |role| role.is_link_to(node), || PeerCloseReason::IdleTimeout);
            self.send_to_core_0(now, PeerEvent::MonitoringUnneeded(node));
        }
    }

    /// On core 0: records that one core no longer needs `node` monitored, and stops its failure detector once no core
    /// does. A node that goes down counts as needed.
    pub(super) fn stop_monitoring_if_unneeded(&mut self, now: Time, node: NodeId) {
        let releases = self.on_demand_monitoring.uninterested_core_counts.entry(node).or_default();
        *releases += 1;
        if *releases == self.settings.core_count && self.detectors.remove(&node).is_some() {
            tracing::debug!(%node, "node dormant");
            // Also close connections still in their handshake, as after `redial`: their failure detector is now gone.
            let detector = Some(DialPurpose::Detector(node));
            self.close_if(now, |role| role.purpose() == detector, || PeerCloseReason::IdleTimeout);
            self.broadcast_event(now, PeerEvent::MonitoringStopped(node));
        }
    }

    /// On core 0: resumes monitoring `node` because a core needs it. The next tick connects to it.
    pub(super) fn resume_monitoring(&mut self, now: Time, node: NodeId) {
        let counts = &mut self.on_demand_monitoring.uninterested_core_counts;
        let releases = counts.remove(&node).expect("it was released before");
        if releases > 1 {
            counts.insert(node, releases - 1);
        }
        if self.is_unmonitored(node) {
            self.detectors.entry(node).or_default();
            self.mark_used(now, node);
        }
    }

    pub(super) fn is_unmonitored(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|peer| peer.is_unmonitored)
    }

    fn send_to_core_0(&mut self, now: Time, event: PeerEvent) {
        if self.settings.core == CoreId(0) {
            self.handle_event(now, event);
        } else {
            self.outputs.push_back(Output::Broadcast(event));
        }
    }
}
