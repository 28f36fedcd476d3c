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
pub(super) struct Relay {
    /// The gateway's node, which it reaches without sockets.
    pub(super) own: NodeId,
    /// A group whose home would be that core. It need not exist: a hello can name a core only by a group.
    pub(super) group: GroupId,
}

impl Relay {
    /// Numbers the gateways of all nodes consecutively, so that they also spread evenly over a node with more cores than `smp`.
    pub(super) fn of(gateway: PeerCore, smp: u16) -> Self {
        let number = gateway.node.0.wrapping_mul(smp.into()).wrapping_add(gateway.core.0.into());
        let number = u32::try_from(number % u64::from(GroupId::END.0 - 1)).expect("below a u32");
        Self { own: gateway.node, group: GroupId(number + 1) }
    }
}
