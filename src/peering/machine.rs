//! One core's connections with other nodes.
//!
//! Each core has its own copy of the shard map. Core 0 adopts a map first, so its news of a node reaches the other
//! cores after the map that names the node.

mod detection;
mod digests;
mod dormancy;
mod hello;
mod links;
mod proving;
mod rivals;
mod stale_maps;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use sunstar_base::collections::{VecMap, VecSet};
use sunstar_base::limits::{HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX, PING_BODY_MAX};
use sunstar_base::{ClusterId, CoreId, Incarnation, Micros, NodeId, PeerCore, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_wire::frame::{Frame, FrameKind};

use self::SocketRole::{AwaitingHandshakeReply, InboundDetector, OutboundEstablished};
use self::digests::{PONG_BODY_MAX, StatusDigests};
use self::dormancy::OnDemandMonitoring;
use self::links::Link;
use self::proving::Proofs;
use self::stale_maps::MapCorrections;
use crate::bootstrap::FoundingConfig;
use crate::clock_offset::ClockOffset;
use crate::clone_detector::CloneDetector;
use crate::deadlines::HandshakeDeadlines;
use crate::detector::FailureDetector;
use crate::incarnations::PeerIncarnationTable;
use crate::output::{DialPurpose, InboundLink, Output, PeerCloseReason, RespAddresses};
use crate::registry::{IncarnationFile, IncarnationStore};

/// The identity and settings of one core.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The ID of this node's cluster.
    pub cluster: ClusterId,
    /// The founding settings, if this data directory took part in the founding.
    pub founding_config: Option<FoundingConfig>,
    /// The ID of this node.
    pub node: NodeId,
    /// The ID of this node's data directory.
    pub incarnation: Incarnation,
    /// The number of this core. Core 0 accepts peer connections and runs the failure detector.
    pub core: CoreId,
    /// The node's number of cores.
    pub core_count: u16,
    /// The election timeout, from which the failure detector's timeout is derived.
    pub election_timeout: Micros,
    /// Where other nodes reach this one, if its settings overrule the map.
    pub peer_address: Option<String>,
    /// The admin port, which native clients are told; 0 if there is none.
    pub admin_port: u16,
    /// Where Redis clients reach the node.
    pub resp_addresses: RespAddresses,
    /// Encodes the map that is sent to a node with an older one, or in reply to a bootstrap inquiry.
    pub encode_map: fn(&ShardMap) -> Vec<u8>,
    /// Random bytes that nobody can guess, from which this core's challenges follow.
    pub nonce_seed: [u8; 32],
}

/// The failure detector's view of another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerNodeStatus {
    /// Whether the node was reached and has not been declared down since.
    pub up: bool,
    /// Whether the node is not monitored, and only presumed to be still up.
    pub is_unmonitored: bool,
    /// When the node last came up.
    pub came_up_at: Time,
    /// When the node last went down, or was added to the map.
    pub down_since: Time,
    /// The node's incarnation; zero until the node is first reached.
    pub incarnation: Incarnation,
    /// The node's number of cores.
    pub core_count: u16,
    /// The addresses at which Redis clients reach the node.
    pub resp_addresses: RespAddresses,
    /// On core 0: the offset of the node's clock, once the node has replied to a ping.
    pub clock_offset: Option<ClockOffset>,
    /// On core 0: the round-trip time of the node's last ping.
    pub round_trip: Option<Micros>,
    /// The number of times that the node went down.
    pub down_count: u64,
    /// On core 0: whether the node refused writes for lack of RAM when it last answered a ping.
    pub lacks_ram: bool,
}

/// One core's connections with other nodes. `S` names a socket.
///
/// After any call that takes `&mut self`, [`poll`](Self::poll) until it returns `None`.
#[derive(Debug)]
pub struct Peering<S> {
    settings: Settings,
    map: Rc<ShardMap>,
    map_corrections: MapCorrections,
    /// The other nodes of the map.
    nodes: BTreeMap<NodeId, PeerNodeStatus>,
    /// The role of every open connection with another node.
    socket_roles: VecMap<S, SocketRole>,
    handshake_deadlines: HandshakeDeadlines<S>,
    proofs: Proofs<S>,
    /// Outgoing links, made when first needed.
    links: VecMap<PeerCore, Link<S>>,
    /// The nodes to which a link has come up since the last loss, and has reported it. A new link to one need not.
    linked_nodes: VecSet<NodeId>,
    /// On core 0: a failure detector for each monitored node.
    detectors: VecMap<NodeId, FailureDetector<S>>,
    on_demand_monitoring: OnDemandMonitoring,
    /// When unused links are closed next.
    close_idle_links_at: Time,
    /// On core 0: the status summaries exchanged with other nodes.
    digests: StatusDigests,
    /// On core 0: whether this node refuses writes for lack of RAM.
    lacks_ram: bool,
    /// On core 0: the accepted incarnation of each node.
    incarnation_store: IncarnationStore,
    /// Whether core 0 has found a second cluster created from the same initial settings. It then admits no node.
    has_rival_cluster: bool,
    /// On core 0: harmless peers that belong to another cluster, remembered so that each is warned about only once.
    foreign_nodes: Vec<(ClusterId, NodeId)>,
    /// On core 0: detects two processes that run as the same node.
    clone_detector: CloneDetector<S>,
    outputs: VecDeque<Output<S>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SocketRole {
    /// An accepted connection whose hello or proof has not arrived yet.
    AwaitingHello,
    InboundLink(PeerCore),
    InboundDetector(NodeId),
    /// An outgoing connection whose handshake is not answered yet.
    AwaitingHandshakeReply(DialPurpose),
    OutboundEstablished(DialPurpose),
}

impl SocketRole {
    fn is_link_to(self, node: NodeId) -> bool {
        matches!(self.purpose(), Some(DialPurpose::Link(peer)) if peer.node == node)
    }

    const fn inbound_node(self) -> Option<NodeId> {
        match self {
            Self::InboundLink(PeerCore { node, .. }) | Self::InboundDetector(node) => Some(node),
            _ => None,
        }
    }

    const fn purpose(self) -> Option<DialPurpose> {
        match self {
            Self::AwaitingHandshakeReply(dial) | Self::OutboundEstablished(dial) => Some(dial),
            _ => None,
        }
    }
}

impl<S: Copy + Ord> Peering<S> {
    /// Creates the state without connections, with all other nodes down since `now`. Only core 0 needs the stored
    /// `incarnations`.
    pub fn new(
        now: Time,
        settings: Settings,
        map: Rc<ShardMap>,
        incarnations: PeerIncarnationTable,
    ) -> Self {
        let mut peering = Self {
            proofs: Proofs::new(&settings.nonce_seed),
            settings,
            map: map.clone(),
            map_corrections: MapCorrections::default(),
            nodes: BTreeMap::new(),
            socket_roles: VecMap::new(),
            handshake_deadlines: HandshakeDeadlines::default(),
            links: VecMap::new(),
            linked_nodes: VecSet::new(),
            detectors: VecMap::new(),
            on_demand_monitoring: OnDemandMonitoring::default(),
            close_idle_links_at: now,
            digests: StatusDigests::default(),
            lacks_ram: false,
            incarnation_store: IncarnationStore::new(incarnations),
            has_rival_cluster: false,
            foreign_nodes: Vec::new(),
            clone_detector: CloneDetector::new(),
            outputs: VecDeque::new(),
        };
        peering.adopt_shard_map(now, map);
        peering
    }

    /// Returns the next action for the driver to perform.
    pub fn poll(&mut self) -> Option<Output<S>> {
        self.outputs.pop_front()
    }

    /// Whether this core watches other nodes for failures.
    pub fn has_detectors(&self) -> bool {
        !self.detectors.is_empty()
    }

    /// Runs the timeouts and the failure detectors. While there are detectors, call this at least every 100 ms.
    pub fn tick(&mut self, now: Time) {
        while let Some(socket) = self.handshake_deadlines.pop_due(now) {
            let role = self.socket_roles.get(&socket);
            if matches!(role, Some(SocketRole::AwaitingHello | AwaitingHandshakeReply(_))) {
                self.close(now, socket, PeerCloseReason::HandshakeTimeout);
            }
        }
        self.replace_unproven_connections(now);
        self.poll_detectors(now);
        self.stop_monitoring_idle_nodes(now);
        self.close_idle_links(now);
    }

    /// Registers a connection that core 0 has accepted on the peer port.
    pub fn handle_accept(&mut self, now: Time, socket: S) {
        self.socket_roles.insert(socket, SocketRole::AwaitingHello);
        self.handshake_deadlines.start_handshake(now, socket);
    }

    /// Handles a frame on any socket but an established link from another core. Returns the link if this opens one.
    pub fn handle_frame(
        &mut self,
        (now, wall): (Time, WallTime),
        socket: S,
        frame: &Frame<'_>,
        store: &mut dyn IncarnationFile,
    ) -> Option<InboundLink> {
        let taken = match *self.socket_roles.get(&socket)? {
            _ if self.has_rival_cluster => Err(PeerCloseReason::Superseded),
            SocketRole::AwaitingHello => match self.handle_peer_hello(now, socket, frame, store) {
                Ok(inbound) => return inbound,
                Err(ending) => Err(ending),
            },
            AwaitingHandshakeReply(_) if frame.kind == FrameKind::PeerProof => {
                self.handle_acceptors_proof(socket, frame)
            }
            AwaitingHandshakeReply(dial) => {
                self.take_proven_reply(now, socket, frame).and_then(|reply| match dial {
                    DialPurpose::Link(peer) => self.finish_link_handshake(socket, peer, &reply),
                    DialPurpose::Detector(node) => {
                        self.finish_detector_handshake(now, socket, node, reply, store)
                    }
                    DialPurpose::MapQuery(node) => Err(self.finish_map_query(node, reply)),
                })
            }
            InboundDetector(node) => self.handle_ping(now, wall, socket, node, frame, store),
            OutboundEstablished(DialPurpose::Detector(node)) => {
                self.handle_pong(now, wall, node, frame)
            }
            OutboundEstablished(_) | SocketRole::InboundLink(_) => {
                Err(PeerCloseReason::UnexpectedFrame)
            }
        };
        if let Err(ending) = taken {
            self.close(now, socket, ending);
        }
        None
    }

    /// Handles a closed connection. Unknown sockets are ignored.
    pub fn handle_close(&mut self, now: Time, socket: S) {
        self.proofs.forget(socket);
        match self.socket_roles.remove(&socket) {
            Some(AwaitingHandshakeReply(dial) | OutboundEstablished(dial)) => {
                self.outgoing_closed(now, dial);
            }
            Some(InboundDetector(node)) => self.clone_detector.forget(node),
            _ => {}
        }
    }

    /// Adopts a new shard map. A node's changed address is used from the next connection attempt on.
    pub fn adopt_shard_map(&mut self, now: Time, map: Rc<ShardMap>) {
        let me = self.settings.node;
        // If this node was removed, drop all peers, because none of them would admit it.
        let is_member = map.node(me).is_some();
        let is_gone = |node: &NodeId| !is_member || map.node(*node).is_none();
        for node in self.nodes.keys().copied().filter(is_gone).collect::<Vec<_>>() {
            self.forget_node(now, node);
        }
        for node in map.nodes.iter().filter(|node| is_member && node.id != me) {
            let unreached = || PeerNodeStatus { down_since: now, ..PeerNodeStatus::default() };
            let peer = self.nodes.entry(node.id).or_insert_with(unreached);
            if self.settings.core == CoreId(0) && !peer.is_unmonitored {
                self.detectors.entry(node.id).or_default();
            }
        }
        self.map = map;
    }

    /// Returns this core's current shard map.
    pub const fn map(&self) -> &Rc<ShardMap> {
        &self.map
    }

    /// The other nodes.
    pub const fn nodes(&self) -> &BTreeMap<NodeId, PeerNodeStatus> {
        &self.nodes
    }

    /// On core 0: returns the accepted and the refused incarnations (data directory IDs) of other nodes.
    pub const fn incarnations(&self) -> &PeerIncarnationTable {
        self.incarnation_store.incarnations()
    }

    /// Returns the longest frame body that [`Self::handle_frame`] accepts on `socket`.
    pub fn frame_body_bytes_max(&self, socket: S) -> usize {
        match self.socket_roles.get(&socket) {
            // A handshake reply may carry a whole shard map.
            Some(AwaitingHandshakeReply(_)) => PEER_FRAME_BODY_MAX,
            Some(InboundDetector(_)) => PING_BODY_MAX,
            Some(OutboundEstablished(DialPurpose::Detector(_))) => PONG_BODY_MAX,
            _ => HANDSHAKE_BODY_MAX,
        }
    }

    /// Whether `socket` is an accepted connection whose handshake has not arrived yet.
    pub fn awaits_handshake(&self, socket: S) -> bool {
        self.socket_roles.get(&socket) == Some(&SocketRole::AwaitingHello)
    }

    /// Whether `socket` is an outgoing connection whose handshake has completed.
    pub fn is_outbound_established(&self, socket: S) -> bool {
        matches!(self.socket_roles.get(&socket), Some(OutboundEstablished(_)))
    }

    fn forget_node(&mut self, now: Time, node: NodeId) {
        self.detectors.remove(&node);
        self.digests.forget(node);
        self.map_corrections.forget_addresses(node);
        self.links.retain(|peer, _| peer.node != node);
        self.linked_nodes.remove(&node);
        let other_end = |role: SocketRole| {
            role.inbound_node().or(role.purpose().map(|dial| dial.target().node))
        };
        self.close_if(now, |role| other_end(role) == Some(node), || PeerCloseReason::NodeRemoved);
        if self.nodes.remove(&node).is_some_and(|peer| peer.up) {
            self.outputs.push_back(Output::NodeDown(node));
        }
    }

    fn outgoing_closed(&mut self, now: Time, dial: DialPurpose) {
        match dial {
            DialPurpose::Link(peer) => self.link_socket_closed(now, peer),
            DialPurpose::Detector(node) => self.detector_socket_closed(now, node),
            DialPurpose::MapQuery(node) => _ = self.map_corrections.queried_nodes.remove(&node),
        }
    }

    fn close(&mut self, now: Time, socket: S, ending: PeerCloseReason) {
        if self.socket_roles.contains_key(&socket) {
            self.outputs.push_back(Output::Close(socket, ending));
            self.handle_close(now, socket);
        }
    }

    fn close_if(
        &mut self,
        now: Time,
        wanted: impl Fn(SocketRole) -> bool,
        ending: fn() -> PeerCloseReason,
    ) {
        let sockets = self.socket_roles.iter().filter(|(_, role)| wanted(**role));
        for socket in sockets.map(|(&socket, _)| socket).collect::<Vec<_>>() {
            self.close(now, socket, ending());
        }
    }

    fn send(&mut self, socket: S, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::new();
        encode(&mut bytes);
        self.outputs.push_back(Output::Send(socket, bytes));
    }
}
