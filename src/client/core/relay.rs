//! Limits a gateway to two connections to each other node. With one to each core, sockets would grow with the square of the cores.
//!
//! ```text
//!          ┌─ direct ──▶ the first other core that is needed: only its own groups
//! gateway ─┤
//!          └─ relay ───▶ a core that differs between gateways ──mesh──▶ all remaining cores
//! ```
//!
//! The direct connection saves the extra hop where one group has all keys, or a node has two cores. A channel keeps its
//! connection for as long as it asks the same node, so the frames of a group stay in order.

use sunstar_base::{GroupId, NodeId, PeerCore};

/// Which core of each other node relays a gateway's frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RelayRoute {
    /// The gateway's node, which it reaches without sockets.
    pub(super) local_node: NodeId,
    /// Selects which core of another node relays this gateway's requests. It is a group ID because a handshake can only
    /// ask for "the core of group N". That group need not exist.
    pub(super) group: GroupId,
}

impl RelayRoute {
    /// Chooses which core of each remote node forwards this gateway's frames. Gateways are numbered across all nodes,
    /// so they spread evenly even over nodes with more cores.
    pub(super) fn for_gateway(gateway: PeerCore, smp: u16) -> Self {
        let number = gateway.node.0.wrapping_mul(smp.into()).wrapping_add(gateway.core.0.into());
        let number = u32::try_from(number % u64::from(GroupId::END.0 - 1)).expect("below a u32");
        Self { local_node: gateway.node, group: GroupId(number + 1) }
    }
}
