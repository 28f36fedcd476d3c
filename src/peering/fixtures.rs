//! Shard maps and settings for unit tests.

use sunstar_base::{ClusterId, CoreId, Incarnation, Micros, NodeId};
use sunstar_placement::{NodeInfo, ShardMap};

use crate::Settings;

/// Returns the initial map of the nodes `ids`. A node's peer address is its name, such as `n1`.
pub(crate) fn initial_map(ids: impl Iterator<Item = u64>, groups: u32) -> ShardMap {
    let info = |id| NodeInfo { id, client_address: format!("c{id}"), peer_address: id.to_string() };
    ShardMap::initial(ids.map(NodeId).map(info).collect(), groups).unwrap()
}

/// Returns the settings of a single-core node that did not found its cluster.
pub(crate) fn settings(cluster: ClusterId, node: NodeId, incarnation: Incarnation) -> Settings {
    Settings {
        cluster,
        founding_config: None,
        node,
        incarnation,
        core: CoreId(0),
        core_count: 1,
        election_timeout: Micros::from_secs(1),
        peer_address: None,
        admin_port: 0,
        resp_addresses: crate::RespAddresses::default(),
        encode_map: |_| vec![7],
        nonce_seed: [node.0.to_le_bytes()[0]; 32],
    }
}
