//! The actions that a core's peering requests from its driver.

use sunstar_base::{ClusterId, CoreId, Incarnation, NodeId, PeerCore};
use sunstar_wire::WireError;

/// An action for the driver to perform. `S` identifies a socket.
#[derive(Debug)]
pub enum Output<S> {
    /// Connect to this `host:port`, then call `Peering::handle_dial`.
    Dial(DialPurpose, String),
    /// Send these frames, once the connection is established.
    Send(S, Vec<u8>),
    /// Close the socket after sending its queued data. The peering has already forgotten the socket.
    Close(S, PeerCloseReason),
    /// Pass this to `Peering::handle_event` on every other core, in order with the reactor's messages.
    Broadcast(PeerEvent),
    /// For the reactor: a node was reached.
    NodeUp(ReachedNode),
    /// For the reactor: a node was lost.
    NodeDown(NodeId),
    /// For the reactor: a link is new, and what was sent before may be lost.
    LinkReset(PeerCore),
    /// For the reactor: the epoch and bytes of a newer map, from which this node may have been removed.
    MapReceived(u64, Vec<u8>),
    /// Stop serving at once: this node's cluster may have been founded by mistake, after a lost disk.
    RivalClusterFound(RivalCluster),
}

/// Another cluster with the same founding settings, which has or had this node as a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RivalCluster {
    /// The ID of the conflicting cluster.
    pub cluster: ClusterId,
    /// The other cluster's node that connected or replied.
    pub peer: NodeId,
    /// Whether this node cannot have acknowledged any write, because every group needs other nodes for a majority, and
    /// this node has never connected to any of them.
    pub never_acknowledged_writes: bool,
}

impl RivalCluster {
    /// Whether the node may wipe its data directory and rediscover its cluster. That requires that this very process
    /// formatted it (`has_formatted`): an older one may hold data, and look unused only because it lost its peer list.
    pub const fn may_wipe_data_dir(&self, has_formatted: bool) -> bool {
        self.never_acknowledged_writes && has_formatted
    }
}

/// The purpose of an outgoing connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialPurpose {
    /// A link that carries message batches to the given remote core.
    Link(PeerCore),
    /// A connection that carries the failure detector's pings to the given node.
    Detector(NodeId),
    /// A connection that only fetches the given node's newer map.
    MapQuery(NodeId),
}

impl DialPurpose {
    /// Returns the remote core to connect to.
    pub const fn target(self) -> PeerCore {
        match self {
            Self::Link(peer) => peer,
            Self::Detector(node) | Self::MapQuery(node) => PeerCore { node, core: CoreId(0) },
        }
    }
}

/// An admitted link. The driver moves its socket to `core`, calls `Peering::add_inbound_link` there, and passes its
/// frames to that core's reactor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InboundLink {
    /// The remote core that sends on the link.
    pub from: PeerCore,
    /// The local core that receives from the link.
    pub core: CoreId,
    /// Whether the sender has proved a secret.
    pub is_proven: bool,
}

/// A node that answered the failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReachedNode {
    /// The ID of the node that was reached.
    pub node: NodeId,
    /// The ID of the node's data directory.
    pub incarnation: Incarnation,
    /// Whether this is the first incarnation (data directory ID) known for the node.
    pub is_first_incarnation: bool,
    /// The node's number of cores.
    pub core_count: u16,
}

/// An event about a peer, sent by core 0 to the other cores unless noted otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerEvent {
    /// A node is up, and serves Redis clients at these addresses: those for cluster clients, and the plain ones.
    Up(ReachedNode, RespAddresses),
    /// A node is down.
    Down(NodeId),
    /// The node is to be dialled at this address, or with `None` at the one in the map.
    DialAt(NodeId, Option<String>),
    /// The node was admitted with a new incarnation (data directory ID), which replaces its earlier one.
    IncarnationReplaced(NodeId),
    /// The failure detector has stopped monitoring this node.
    MonitoringStopped(NodeId),
    /// For core 0: the sending core no longer needs this node to be monitored.
    MonitoringUnneeded(NodeId),
    /// Asks core 0, which runs the failure detector, to resume monitoring the given node for the sending core.
    MonitoringNeeded(NodeId),
}

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum PeerCloseReason {
    #[error("malformed message: {0}")]
    MalformedMessage(#[from] WireError),
    #[error("a frame of this kind was not expected here")]
    UnexpectedFrame,
    #[error("refused: {0}")]
    Refused(String),
    #[error("refused: {0}")]
    Unproven(String),
    #[error("refused by the other side: {0}")]
    RefusedByPeer(String),
    #[error("an inquiry was answered")]
    InquiryAnswered,
    #[error("no handshake in time")]
    HandshakeTimeout,
    #[error("the node is silent or gone")]
    NodeDown,
    #[error("the node was removed from the cluster")]
    NodeRemoved,
    #[error("another connection took its place")]
    Superseded,
    #[error("not used for a while")]
    IdleTimeout,
}

/// The addresses at which Redis clients reach a node: `host:port`, with commas between several.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RespAddresses {
    /// Those to which cluster clients are sent.
    pub cluster: Option<String>,
    /// Those that serve every key without redirects.
    pub plain: Option<String>,
    /// Whether `cluster` has the ports of core 0, and each further core listens at the next ones.
    pub has_core_ports: bool,
}
