//! One core's connections with other nodes.
//!
//! Each core has its own copy of the shard map. Core 0 adopts a map first, so its news of a node reaches the other
//! cores after the map that names the node.

mod detection;
mod digests;
mod dormancy;
mod greetings;
mod links;
mod rivals;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use sunstar_base::collections::VecMap;
use sunstar_base::limits::{HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX, PING_BODY_MAX};
use sunstar_base::{ClusterId, CoreId, Incarnation, Micros, NodeId, PeerCore, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_wire::frame::Frame;

use self::digests::{Digests, PONG_BODY_MAX};
use self::dormancy::Dormancy;
use self::links::Link;
use crate::bootstrap::Founding;
use crate::clock_offset::ClockOffset;
use crate::clones::Clones;
use crate::deadlines::Deadlines;
use crate::detector::Detector;
use crate::incarnations::Incarnations;
use crate::output::{Dial, Ending, Inbound, Output};
use crate::registry::{Registry, Store};

/// Who this core is.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The founding settings, if this data directory took part in the founding.
    pub founding: Option<Founding>,
    /// Its node.
    pub node: NodeId,
    /// The node's data directory.
    pub incarnation: Incarnation,
    /// Its number. Core 0 accepts nodes and runs the failure detector.
    pub core: CoreId,
    /// The node's number of cores.
    pub smp: u16,
    /// Decides how long a node may be silent.
    pub election_timeout: Micros,
    /// Where Redis clients reach the node, separated by commas.
    pub resp_address: Option<String>,
    /// The same of the listeners that serve every key.
    pub plain_address: Option<String>,
    /// Encodes a map for a node that was removed.
    pub encode_map: fn(&ShardMap) -> Vec<u8>,
}

/// What the failure detector says of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerNode {
    /// It was reached and not lost since.
    pub up: bool,
    /// It is not watched, and only presumed to be still up.
    pub dormant: bool,
    /// When it was last reached.
    pub since: Time,
    /// When it was last lost, or entered the map.
    pub lost_at: Time,
    /// Zero until it is first reached.
    pub incarnation: Incarnation,
    /// Its number of cores.
    pub smp: u16,
    /// Where Redis clients reach it.
    pub resp_address: Option<String>,
    /// The same of the listeners that serve every key.
    pub plain_address: Option<String>,
    /// On core 0: how far its clock is ahead, once it has answered a ping.
    pub clock: Option<ClockOffset>,
    /// On core 0: how long its last answer to a ping took.
    pub round_trip: Option<Micros>,
    /// How often it went down.
    pub losses: u64,
}

/// One core's connections with other nodes. `S` names a socket.
///
/// After any call that takes `&mut self`, [`poll`](Self::poll) until it returns `None`.
#[derive(Debug)]
pub struct Peering<S> {
    settings: Settings,
    map: Rc<ShardMap>,
    /// The other nodes of the map.
    nodes: BTreeMap<NodeId, PeerNode>,
    /// Every open connection with a node.
    roles: VecMap<S, Role>,
    deadlines: Deadlines<S>,
    /// Outgoing links, made when first needed.
    links: VecMap<PeerCore, Link<S>>,
    /// On core 0: one for each of `nodes` that is watched.
    detectors: VecMap<NodeId, Detector<S>>,
    dormancy: Dormancy,
    /// When unused links are closed next.
    sweep_at: Time,
    /// Used on core 0.
    digests: Digests,
    /// Used on core 0.
    registry: Registry,
    /// On core 0: a rival was reported, and no node is admitted any more.
    has_rival: bool,
    /// On core 0: the nodes of other clusters that were found to be no rivals.
    foreign: Vec<(ClusterId, NodeId)>,
    /// Used on core 0.
    clones: Clones<S>,
    outputs: VecDeque<Output<S>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Accepted; the caller has not said who it is.
    Greeting,
    LinkIn(PeerCore),
    DetectorIn(NodeId),
    /// Not answered yet.
    Calling(Dial),
    Answered(Dial),
}

impl Role {
    fn is_link_to(self, node: NodeId) -> bool {
        matches!(self.dial(), Some(Dial::Link(peer)) if peer.node == node)
    }

    const fn caller(self) -> Option<NodeId> {
        match self {
            Self::LinkIn(PeerCore { node, .. }) | Self::DetectorIn(node) => Some(node),
            _ => None,
        }
    }

    const fn dial(self) -> Option<Dial> {
        match self {
            Self::Calling(dial) | Self::Answered(dial) => Some(dial),
            _ => None,
        }
    }
}

impl<S: Copy + Ord> Peering<S> {
    /// A core without connections, for which the other nodes are down since `now`. Only core 0 needs the stored `incarnations`.
    pub fn new(
        now: Time,
        settings: Settings,
        map: Rc<ShardMap>,
        incarnations: Incarnations,
    ) -> Self {
        let mut peering = Self {
            settings,
            map: map.clone(),
            nodes: BTreeMap::new(),
            roles: VecMap::new(),
            deadlines: Deadlines::default(),
            links: VecMap::new(),
            detectors: VecMap::new(),
            dormancy: Dormancy::default(),
            sweep_at: now,
            digests: Digests::default(),
            registry: Registry::new(incarnations),
            has_rival: false,
            foreign: Vec::new(),
            clones: Clones::new(),
            outputs: VecDeque::new(),
        };
        peering.adopt_map(now, map);
        peering
    }

    /// The next thing to do.
    pub fn poll(&mut self) -> Option<Output<S>> {
        self.outputs.pop_front()
    }

    /// Time has passed. Call this at least every 100 ms.
    pub fn tick(&mut self, now: Time) {
        while let Some(socket) = self.deadlines.pop_due(now) {
            if matches!(self.roles.get(&socket), Some(Role::Greeting | Role::Calling(_))) {
                self.close(now, socket, Ending::Silent);
            }
        }
        self.watch_nodes(now);
        self.release_idle(now);
        self.sweep_links(now);
    }

    /// Core 0 has accepted a connection at the peer port.
    pub fn accepted(&mut self, now: Time, socket: S) {
        self.roles.insert(socket, Role::Greeting);
        self.deadlines.begin(now, socket);
    }

    /// A frame arrived on a socket that is not an inbound link. Returns the link that the socket has become.
    pub fn frame(
        &mut self,
        (now, wall): (Time, WallTime),
        socket: S,
        frame: &Frame<'_>,
        store: &mut dyn Store,
    ) -> Option<Inbound> {
        let taken = match *self.roles.get(&socket)? {
            _ if self.has_rival => Err(Ending::Superseded),
            Role::Greeting => match self.greet_node(now, socket, frame, store) {
                Ok(inbound) => return inbound,
                Err(ending) => Err(ending),
            },
            Role::Calling(Dial::Link(peer)) => self.link_answered(socket, peer, frame),
            Role::Calling(Dial::Detector(node)) => {
                self.detector_answered(now, socket, node, frame, store)
            }
            Role::DetectorIn(node) => self.ping(now, wall, socket, node, frame, store),
            Role::Answered(Dial::Detector(node)) => self.pong(now, wall, node, frame),
            Role::Answered(Dial::Link(_)) | Role::LinkIn(_) => Err(Ending::Unexpected),
        };
        if let Err(ending) = taken {
            self.close(now, socket, ending);
        }
        None
    }

    /// A connection has ended. Unknown sockets are ignored.
    pub fn closed(&mut self, now: Time, socket: S) {
        match self.roles.remove(&socket) {
            Some(Role::Calling(dial) | Role::Answered(dial)) => self.call_ended(now, dial),
            Some(Role::DetectorIn(node)) => self.clones.forget(node),
            _ => {}
        }
    }

    /// Follows a new map. A node that has another address is found there at the next call.
    pub fn adopt_map(&mut self, now: Time, map: Rc<ShardMap>) {
        let me = self.settings.node;
        // Nobody would admit a node that was removed.
        let is_member = map.node(me).is_some();
        let is_gone = |node: &NodeId| !is_member || map.node(*node).is_none();
        for node in self.nodes.keys().copied().filter(is_gone).collect::<Vec<_>>() {
            self.forget(now, node);
        }
        for node in map.nodes.iter().filter(|node| is_member && node.id != me) {
            let peer = self
                .nodes
                .entry(node.id)
                .or_insert_with(|| PeerNode { lost_at: now, ..PeerNode::default() });
            if self.settings.core == CoreId(0) && !peer.dormant {
                self.detectors.entry(node.id).or_default();
            }
        }
        self.map = map;
    }

    /// The map that this core follows.
    pub const fn map(&self) -> &Rc<ShardMap> {
        &self.map
    }

    /// The other nodes.
    pub const fn nodes(&self) -> &BTreeMap<NodeId, PeerNode> {
        &self.nodes
    }

    /// On core 0: which incarnations are accepted and refused.
    pub const fn incarnations(&self) -> &Incarnations {
        self.registry.incarnations()
    }

    /// The longest frame body that [`frame`](Self::frame) accepts on `socket`.
    pub fn body_max(&self, socket: S) -> usize {
        match self.roles.get(&socket) {
            // A refusal may carry a whole shard map.
            Some(Role::Calling(_)) => PEER_FRAME_BODY_MAX,
            Some(Role::DetectorIn(_)) => PING_BODY_MAX,
            Some(Role::Answered(Dial::Detector(_))) => PONG_BODY_MAX,
            _ => HANDSHAKE_BODY_MAX,
        }
    }

    /// Whether `socket` was accepted, and its caller has not said who it is.
    pub fn awaits_greeting(&self, socket: S) -> bool {
        self.roles.get(&socket) == Some(&Role::Greeting)
    }

    /// Whether `socket` is a call of this core that was answered.
    pub fn is_answered(&self, socket: S) -> bool {
        matches!(self.roles.get(&socket), Some(Role::Answered(_)))
    }

    fn forget(&mut self, now: Time, node: NodeId) {
        self.detectors.remove(&node);
        self.digests.forget(node);
        self.links.retain(|peer, _| peer.node != node);
        let other_end = |role: Role| role.caller().or(role.dial().map(|dial| dial.to().node));
        self.close_all(now, |role| other_end(role) == Some(node), || Ending::Removed);
        if self.nodes.remove(&node).is_some_and(|peer| peer.up) {
            self.outputs.push_back(Output::NodeDown(node));
        }
    }

    fn call_ended(&mut self, now: Time, dial: Dial) {
        match dial {
            Dial::Link(peer) => self.link_ended(now, peer),
            Dial::Detector(node) => self.detector_ended(now, node),
        }
    }

    fn close(&mut self, now: Time, socket: S, ending: Ending) {
        if self.roles.contains_key(&socket) {
            self.outputs.push_back(Output::Close(socket, ending));
            self.closed(now, socket);
        }
    }

    fn close_all(&mut self, now: Time, wanted: impl Fn(Role) -> bool, ending: fn() -> Ending) {
        let sockets = self.roles.iter().filter(|(_, role)| wanted(**role));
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
