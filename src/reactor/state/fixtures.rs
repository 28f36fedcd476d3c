//! Values that several unit tests need.

use sunstar_base::{ConnectionId, NodeId, Slot};
use sunstar_placement::{NodeInfo, ShardMap};

use crate::messages::requests::{ClientOrigin, Waiter};

pub(crate) fn slot(number: u16) -> Slot {
    Slot::new(number).expect("a slot")
}

pub(crate) fn node_info(id: u64) -> NodeInfo {
    NodeInfo { id: NodeId(id), client_address: format!("c:{id}"), peer_address: format!("p:{id}") }
}

pub(crate) fn initial_map(nodes: u64, groups: u32) -> ShardMap {
    ShardMap::initial((1..=nodes).map(node_info).collect(), groups).expect("a valid map")
}

pub(crate) fn pending_request(request_id: u64) -> Waiter {
    Waiter { origin: ClientOrigin { core: None, connection: ConnectionId(1) }, request_id }
}
