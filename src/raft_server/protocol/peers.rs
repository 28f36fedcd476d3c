//! Tracks the other hosts' addresses and liveness, and reports changes to the groups.
//!
//! A peer is retained and pinged while some group lists it or receives its messages. Any other sender is remembered for
//! an election timeout but not pinged, or two hosts would retain each other forever.

use std::collections::BTreeMap;

use sunstar_base::{Micros, NodeId, Time, WallTime};

use super::deadline::NEVER;
use super::frame::{HostHealth, PingInfo, SenderInfo};
use crate::api::config::HostConfig;
use crate::api::members::Address;
use crate::parts::FailureDetector;

/// How often the peer list is refreshed from the groups' members, in election timeouts. A peer is kept twice as long.
const REFRESH_ELECTION_TIMEOUTS: u64 = 10;

/// A change in a peer's liveness, delivered to all groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerEvent {
    /// The peer is alive. `boot_id` changes whenever it restarts.
    Up { node: NodeId, boot_id: u64 },
    /// The peer no longer counts as alive.
    Down(NodeId),
    /// The connection to the peer broke, so frames may be lost, but the peer still counts as alive.
    ConnectionReset(NodeId),
}

pub(super) struct Peers {
    own_id: NodeId,
    election_timeout: Micros,
    ping_interval: Micros,
    detector: Box<dyn FailureDetector>,
    by_node: BTreeMap<NodeId, Peer>,
    events: Vec<PeerEvent>,
    /// The peers to ping immediately, because they are new or have just restarted.
    urgent_pings: Vec<NodeId>,
    next_ping_at: Time,
    next_refresh_at: Time,
    /// The peers that have been down for an election timeout.
    long_down_nodes: Vec<NodeId>,
    /// Whether `long_down_nodes` or a peer's health has changed, so that leaders must reconsider handing over.
    pub health_changed: bool,
}

struct Peer {
    address: Address,
    /// The boot id in the peer's last frame.
    boot_id: Option<u64>,
    /// The last `Up` or `Down` event reported to the groups.
    last_event: Option<PeerEvent>,
    last_event_at: Time,
    /// The status in the peer's last ping or pong, and its arrival time.
    ping_info: Option<(PingInfo, Time)>,
    /// The end of the grace period in which a new peer is not reported as down.
    grace_until: Time,
    pinged_until: Time,
    remembered_until: Time,
}

impl Peers {
    pub(super) fn new(config: &HostConfig, detector: Box<dyn FailureDetector>) -> Self {
        Self {
            own_id: config.node,
            election_timeout: config.election_timeout.into(),
            ping_interval: (2 * config.heartbeat_interval).into(),
            detector,
            by_node: BTreeMap::new(),
            events: Vec::new(),
            urgent_pings: Vec::new(),
            next_ping_at: Time(0),
            next_refresh_at: Time(0),
            long_down_nodes: Vec::new(),
            health_changed: false,
        }
    }

    pub(super) fn address(&self, node: NodeId) -> Option<&Address> {
        self.by_node.get(&node).map(|peer| &peer.address)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &Address> {
        self.by_node.values().map(|peer| &peer.address)
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.by_node.get(&node).is_some_and(Peer::is_up)
    }

    pub(super) fn unreachable_nodes(&self) -> impl Iterator<Item = NodeId> {
        let is_down = |peer: &Peer| matches!(peer.last_event, Some(PeerEvent::Down(_)));
        self.by_node.iter().filter(move |(_, peer)| is_down(peer)).map(|(&node, _)| node)
    }

    pub(super) fn long_down_nodes(&self) -> &[NodeId] {
        &self.long_down_nodes
    }

    /// Returns a peer's last reported health, or `None` if the peer is down or reports none.
    pub(super) fn health(&self, node: NodeId) -> Option<&HostHealth> {
        self.ping_info(node).map(|(info, _)| &info.health)
    }

    /// Estimates a peer's wall clock. The estimate lags by the transit time of its last ping.
    pub(super) fn wall_time(&self, now: Time, node: NodeId) -> Option<WallTime> {
        self.ping_info(node)
            .map(|(info, at)| WallTime(info.wall_time.0.saturating_add(now.since(*at).0)))
    }

    fn ping_info(&self, node: NodeId) -> Option<&(PingInfo, Time)> {
        self.by_node.get(&node).filter(|peer| peer.is_up())?.ping_info.as_ref()
    }

    pub(super) fn record_ping_info(&mut self, now: Time, node: NodeId, info: PingInfo) {
        let Some(peer) = self.by_node.get_mut(&node) else { return };
        self.health_changed |= peer.ping_info.as_ref().map(|it| &it.0.health) != Some(&info.health);
        peer.ping_info = Some((info, now));
    }

    /// Returns each peer's latest liveness event, to initialize a group that starts now.
    pub(super) fn latest_events(&self) -> Vec<PeerEvent> {
        self.by_node.values().filter_map(|peer| peer.last_event).collect()
    }

    pub(super) fn latest_event(&self, node: NodeId) -> Option<PeerEvent> {
        self.by_node.get(&node)?.last_event
    }

    /// Registers a group member's address. A live peer keeps its address, because the member list may be stale.
    pub(super) fn register_address(&mut self, now: Time, node: NodeId, address: &Address) {
        if node != self.own_id {
            let peer = self.get_or_insert(now, node, address.as_str());
            if !peer.is_up() {
                peer.address.clone_from(address);
            }
            self.refresh_peer(now, node);
        }
    }

    /// Extends the time for which `node` is retained and pinged, because a group uses it.
    pub(super) fn refresh_peer(&mut self, now: Time, node: NodeId) {
        let Some(peer) = self.by_node.get_mut(&node) else { return };
        if peer.pinged_until <= now {
            peer.grace_until = now + self.election_timeout;
            self.urgent_pings.push(node);
        }
        peer.pinged_until = now + Micros(2 * REFRESH_ELECTION_TIMEOUTS * self.election_timeout.0);
    }

    /// Records a received frame. Returns whether its sender is the peer that it claims to be.
    ///
    /// A peer's address may change only while the old address is silent, or two processes could act as one member. The
    /// frame must also contain a ping, which only hosts with running groups send, so an empty host with a reused ID
    /// changes nothing.
    pub(super) fn record_frame(&mut self, now: Time, sender: &SenderInfo<'_>, pings: bool) -> bool {
        let remembered_until = now + self.election_timeout;
        let peer = self.get_or_insert(now, sender.node, sender.address);
        if peer.address.as_str() != sender.address {
            if peer.is_up() || !pings {
                return false;
            }
            peer.address = sender.address.into();
        }
        peer.remembered_until = remembered_until;
        let is_new_life = peer.boot_id.replace(sender.boot_id) != Some(sender.boot_id);
        if is_new_life {
            if peer.pinged_until > now {
                self.urgent_pings.push(sender.node);
            }
            self.update_liveness(now, sender.node);
        }
        true
    }

    pub(super) fn record_pong(&mut self, now: Time, node: NodeId) {
        self.detector.answered(now, node);
        self.update_liveness(now, node);
    }

    pub(super) fn record_disconnect(&mut self, now: Time, address: &Address) {
        let at_address = self.by_node.iter().filter(|(_, peer)| peer.address == *address);
        for node in at_address.map(|(&node, _)| node).collect::<Vec<_>>() {
            let was_up = self.is_up(node);
            self.detector.disconnected(now, node);
            self.update_liveness(now, node);
            if self.is_up(node) {
                self.events.push(PeerEvent::ConnectionReset(node));
            } else if was_up {
                // Ping at once: if only the connection broke, the peer is marked up again after one round trip.
                self.urgent_pings.push(node);
            }
        }
    }

    /// Whether the groups must call [`Self::refresh_peer`] again, so that their members are not forgotten.
    pub(super) fn is_refresh_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.next_refresh_at;
        if is_due {
            self.next_refresh_at =
                now + Micros(REFRESH_ELECTION_TIMEOUTS * self.election_timeout.0);
        }
        is_due
    }

    /// Re-evaluates the liveness of all peers if due, and returns the peers to ping.
    pub(super) fn take_pings(&mut self, now: Time) -> Vec<NodeId> {
        let urgent = std::mem::take(&mut self.urgent_pings);
        if now < self.next_ping_at {
            return urgent;
        }
        self.next_ping_at = now + self.ping_interval;
        let is_over = |peer: &Peer| peer.pinged_until.max(peer.remembered_until) <= now;
        for (node, peer) in self.by_node.extract_if(.., |_, peer| is_over(peer)) {
            self.detector.forget(node);
            self.events.extend(peer.is_up().then_some(PeerEvent::Down(node)));
        }
        let mut all: Vec<NodeId> = self.by_node.keys().copied().collect();
        for &node in &all {
            self.update_liveness(now, node);
        }
        let is_long =
            |node: &NodeId| self.by_node[node].last_event_at + self.election_timeout <= now;
        let long_missed = self.unreachable_nodes().filter(is_long).collect();
        self.health_changed |=
            std::mem::replace(&mut self.long_down_nodes, long_missed) != self.long_down_nodes;
        all.retain(|node| self.by_node[node].pinged_until > now);
        all
    }

    pub(super) fn take_events(&mut self) -> Vec<PeerEvent> {
        std::mem::take(&mut self.events)
    }

    pub(super) fn deadline(&self) -> Time {
        match (self.urgent_pings.is_empty(), self.by_node.is_empty()) {
            (false, _) => Time(0),
            (true, false) => self.next_ping_at,
            (true, true) => NEVER,
        }
    }

    fn get_or_insert(&mut self, now: Time, node: NodeId, address: &str) -> &mut Peer {
        self.by_node.entry(node).or_insert_with(|| Peer {
            address: address.into(),
            boot_id: None,
            last_event: None,
            last_event_at: now,
            ping_info: None,
            grace_until: now + self.election_timeout,
            pinged_until: now,
            remembered_until: now,
        })
    }

    /// Queries the failure detector, and queues an event if the peer's state has changed.
    fn update_liveness(&mut self, now: Time, node: NodeId) {
        let Some(peer) = self.by_node.get_mut(&node) else { return };
        let event = match peer.boot_id.filter(|_| self.detector.is_alive(now, node)) {
            Some(boot_id) => PeerEvent::Up { node, boot_id },
            None if peer.last_event.is_none()
                && (now < peer.grace_until || peer.pinged_until <= now) =>
            {
                return;
            }
            None => PeerEvent::Down(node),
        };
        if peer.last_event.replace(event) != Some(event) {
            peer.last_event_at = now;
            self.events.push(event);
        }
    }
}

impl Peer {
    fn is_up(&self) -> bool {
        matches!(self.last_event, Some(PeerEvent::Up { .. }))
    }
}
