//! Validates client and peer handshakes, as pure functions of their messages.

use sunstar_base::{ClusterId, ClusterVersion, CoreId, NodeId};
use sunstar_placement::{NodeInfo, ShardMap};
use sunstar_wire::frame::{Frame, FrameKind, PROTOCOL_VERSION};
use sunstar_wire::handshake::{ClientHello, PeerHello, PeerHelloReply, PeerPurpose};

use crate::output::PeerCloseReason;

/// This node's identity and map, against which handshakes are checked.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalNode<'a> {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) smp: u16,
    pub(super) shard_map: &'a ShardMap,
}

/// Why a connection is not accepted; the text goes to both sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "protocol version {0}; this node speaks version {PROTOCOL_VERSION}: upgrade the older program"
    )]
    ProtocolMismatch(u32),
    #[error(
        "DENIED the client knows only cluster version {0}, which is not served: upgrade the client"
    )]
    OldClient(ClusterVersion),
    #[error(
        "cluster {theirs:016x}; this node belongs to cluster {ours:016x}: --cluster-name, --initial-nodes and \
         --groups must be the same on all nodes at their first start, and each founding makes another cluster"
    )]
    WrongCluster { theirs: u64, ours: u64 },
    #[error("node {wanted} was meant; this is node {actual}")]
    WrongNode { wanted: NodeId, actual: NodeId },
    #[error("node {0} is this node itself: two nodes share a node id or an address")]
    DuplicateNodeId(NodeId),
    #[error(
        "node {node} is not in this cluster's map of epoch {epoch}: it has not joined (`sunstar start \
         --join`), or was removed"
    )]
    UnknownNode { node: NodeId, epoch: u64 },
    #[error(
        "{node} has the map of epoch {epoch}, from before its caller joined or moved, and fetches a newer one. If \
         this lasts, check that {node} reaches the caller's peer address"
    )]
    OutdatedMap { node: NodeId, epoch: u64 },
    #[error("core {wanted} of {smp} was meant")]
    NoSuchCore { wanted: CoreId, smp: u16 },
    #[error("the failure detector's connection belongs to core 0, not to {0}")]
    WrongDetectorCore(CoreId),
    #[error("the node says that it has no cores")]
    NoCores,
}

impl From<Refusal> for PeerCloseReason {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.to_string())
    }
}

impl LocalNode<'_> {
    pub(super) fn check_client(&self, hello: &ClientHello) -> Result<(), Refusal> {
        check_protocol(hello.protocol)?;
        if !hello.newest_supported.is_served() {
            return Err(Refusal::OldClient(hello.newest_supported));
        }
        if hello.cluster.accepts(self.cluster) { Ok(()) } else { self.check_cluster(hello.cluster) }
    }

    /// Checks another node's handshake, except for its incarnation, which the registry checks.
    pub(super) fn check_peer(&self, hello: &PeerHello) -> Result<(), Refusal> {
        check_protocol(hello.protocol)?;
        self.check_cluster(hello.cluster)?;
        if hello.wanted_node != self.node {
            return Err(Refusal::WrongNode { wanted: hello.wanted_node, actual: self.node });
        }
        if self.has_missed_arrival(hello) {
            return Err(Refusal::OutdatedMap { node: self.node, epoch: self.shard_map.epoch });
        }
        self.check_peer_id(hello.node)?;
        if hello.wanted_core.0 >= self.smp {
            return Err(Refusal::NoSuchCore { wanted: hello.wanted_core, smp: self.smp });
        }
        if hello.purpose == PeerPurpose::FailureDetector && hello.wanted_core != CoreId(0) {
            return Err(Refusal::WrongDetectorCore(hello.wanted_core));
        }
        Ok(())
    }

    /// Whether the sender of `hello` has a newer map, and this node's map lacks it or lists it at another address.
    pub(super) fn has_missed_arrival(&self, hello: &PeerHello) -> bool {
        let has_moved =
            |listed: &NodeInfo| hello.address.as_ref().is_some_and(|it| *it != listed.peer_address);
        hello.epoch > self.shard_map.epoch
            && hello.node != self.node
            && self.shard_map.node(hello.node).is_none_or(has_moved)
    }

    /// Checks a handshake reply, including that it comes from the node that was dialled.
    pub(super) fn check_reply(
        &self,
        called: NodeId,
        reply: &PeerHelloReply,
    ) -> Result<(), Refusal> {
        check_protocol(reply.protocol)?;
        self.check_cluster(reply.cluster)?;
        self.check_peer_id(reply.node)?;
        if reply.node != called {
            return Err(Refusal::WrongNode { wanted: called, actual: reply.node });
        }
        // Reject zero cores, because a group's core is computed modulo the core count.
        if reply.smp == 0 {
            return Err(Refusal::NoCores);
        }
        Ok(())
    }

    fn check_cluster(&self, theirs: ClusterId) -> Result<(), Refusal> {
        if theirs == self.cluster {
            return Ok(());
        }
        Err(Refusal::WrongCluster { theirs: theirs.0, ours: self.cluster.0 })
    }

    fn check_peer_id(&self, node: NodeId) -> Result<(), Refusal> {
        if node == self.node {
            return Err(Refusal::DuplicateNodeId(node));
        }
        let epoch = self.shard_map.epoch;
        self.shard_map.node(node).map(drop).ok_or(Refusal::UnknownNode { node, epoch })
    }
}

/// Checks the kind of a client's frame after its handshake.
///
/// # Errors
/// If clients do not send it.
#[inline]
pub fn check_client_frame_kind(frame: &Frame<'_>) -> Result<(), PeerCloseReason> {
    use FrameKind::{Backup, CloseSession, MapRequest, OpenSession, Read, Write};
    match frame.kind {
        MapRequest | Write | Read | OpenSession | CloseSession | Backup => Ok(()),
        _ => Err(PeerCloseReason::UnexpectedFrame),
    }
}

/// Checks the kind of a frame on an inbound link.
///
/// # Errors
/// If links do not carry it.
#[inline]
pub fn check_is_peer_batch_frame(frame: &Frame<'_>) -> Result<(), PeerCloseReason> {
    if frame.kind == FrameKind::PeerBatch { Ok(()) } else { Err(PeerCloseReason::UnexpectedFrame) }
}

fn check_protocol(protocol: u32) -> Result<(), Refusal> {
    if protocol == PROTOCOL_VERSION { Ok(()) } else { Err(Refusal::ProtocolMismatch(protocol)) }
}

#[cfg(test)]
mod tests;
