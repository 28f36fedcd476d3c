//! What a core's peering asks of its driver.

use sunstar_base::{ClusterId, CoreId, Incarnation, NodeId, PeerCore};
use sunstar_wire::WireError;

/// One thing to do. `S` names a socket.
#[derive(Debug)]
pub enum Output<S> {
    /// Connect to this `host:port`, then call `Peering::dialled`.
    Dial(Dial, String),
    /// Send these frames, once the connection is established.
    Send(S, Vec<u8>),
    /// Close the socket after what was sent. The peering has forgotten it already.
    Close(S, Ending),
    /// Pass this to `Peering::told` on every other core, in order with the reactor's messages.
    Broadcast(News),
    /// For the reactor: a node was reached.
    NodeUp(Reached),
    /// For the reactor: a node was lost.
    NodeDown(NodeId),
    /// For the reactor: a link is new, and what was sent before may be lost.
    LinkReset(PeerCore),
    /// For the reactor: the epoch and bytes of a map from which this node was removed.
    MapTold(u64, Vec<u8>),
    /// Stop serving at once: this node's cluster may have been founded by mistake, after a lost disk.
    Rival(Rival),
}

/// Another cluster with the same founding settings, which has or had this node as a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rival {
    /// The other cluster.
    pub cluster: ClusterId,
    /// Its node that has called or answered.
    pub caller: NodeId,
    /// This node's groups have other founders, and it has met none of them. So it has acknowledged nothing.
    pub is_unformed: bool,
}

impl Rival {
    /// Whether the node may empty its data directory and look for its cluster again. `has_formatted`: this process has
    /// formatted the directory. An older one could have lost its file of peers, and so is not known to be empty.
    pub const fn allows_start_over(&self, has_formatted: bool) -> bool {
        self.is_unformed && has_formatted
    }
}

/// The purpose of an outgoing connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dial {
    /// It carries batches to this core.
    Link(PeerCore),
    /// It carries the failure detector's pings to this node.
    Detector(NodeId),
}

impl Dial {
    /// The core that is called.
    pub const fn to(self) -> PeerCore {
        match self {
            Self::Link(peer) => peer,
            Self::Detector(node) => PeerCore { node, core: CoreId(0) },
        }
    }
}

/// An admitted link. The driver moves its socket to `core`, calls `Peering::link_in` there, and passes its frames
/// to that core's reactor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inbound {
    /// The sender.
    pub from: PeerCore,
    /// The receiver.
    pub core: CoreId,
}

/// A node that answered the failure detector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    /// The node.
    pub node: NodeId,
    /// Its data directory.
    pub incarnation: Incarnation,
    /// Whether no earlier incarnation is known.
    pub first: bool,
    /// Its number of cores.
    pub smp: u16,
}

/// What core 0 tells the other cores, unless noted otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// A node is up, and serves Redis clients at these addresses: those for cluster clients, and the plain ones.
    Up(Reached, [Option<String>; 2]),
    /// A node is down.
    Down(NodeId),
    /// Another incarnation of a node is accepted.
    Replaced(NodeId),
    /// A node is no longer watched.
    Dormant(NodeId),
    /// For core 0: the sender does not need a node watched.
    Released(NodeId),
    /// For core 0: the sender takes its release back.
    Needed(NodeId),
}

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Ending {
    #[error("malformed message: {0}")]
    Wire(#[from] WireError),
    #[error("a frame of this kind was not expected here")]
    Unexpected,
    #[error("refused: {0}")]
    Refused(String),
    #[error("refused by the other side: {0}")]
    RefusedThere(String),
    #[error("an inquiry was answered")]
    Answered,
    #[error("no handshake in time")]
    Silent,
    #[error("the node is silent or gone")]
    Lost,
    #[error("the node was removed from the cluster")]
    Removed,
    #[error("another connection took its place")]
    Superseded,
    #[error("not used for a while")]
    Idle,
}
