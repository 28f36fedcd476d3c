//! Determines whether a node is an initial member of its cluster or joins an existing one.

use std::net::SocketAddr;

use super::cluster;
use super::layers::{ConfigError, Layers};
use super::settings::Settings;
use crate::base::NodeId;
use crate::io::{
    FoundingConfigHash, InitialState, NodeConfig, PossibleLaneCounts, keeps_listed_addresses,
    read_identity,
};
use crate::placement::{DEFAULT_REPLICAS, GROUPS_MAX, NodeInfo, ShardMap};

const WILDCARD_CAUSE: &str = "others must be told where to go, and a wildcard is no destination: say \
                              how this node is reached, --join-as HOST:PEERPORT/HOST:CLIENTPORT";

/// How a node became a member of its cluster.
#[derive(Clone, Debug)]
pub(crate) enum Membership {
    Initial(Box<InitialCluster>),
    Joining(JoinConfig),
}

/// The configuration with which the initial nodes bootstrap a cluster.
#[derive(Clone, Debug)]
pub(crate) struct InitialCluster {
    /// The initial nodes, sorted by ID.
    pub(crate) nodes: Vec<NodeInfo>,
    /// The hash of the cluster's name, its initial nodes and the lane count of `shard_map`.
    pub(crate) identity_hash: FoundingConfigHash,
    /// The lane counts (Raft logs per group) with which the cluster may have been created.
    pub(crate) lane_counts: PossibleLaneCounts,
    pub(crate) group_count: u32,
    /// Whether the group count was derived from this machine's CPU count instead of being configured.
    pub(crate) is_group_count_derived: bool,
    pub(crate) shard_map: ShardMap,
}

#[derive(Clone, Debug)]
pub(crate) struct JoinConfig {
    /// The admin address of a node that is already in the cluster.
    pub(crate) seed_address: String,
    /// This node's ID and advertised addresses.
    pub(crate) node: NodeInfo,
    pub(crate) zone: Option<String>,
}

impl Membership {
    /// Determines the node's membership, and writes the defaults that depend on it into `settings`.
    pub(super) fn from_settings(
        settings: &mut Settings,
        layers: &Layers,
    ) -> Result<Self, ConfigError> {
        let local = NodeInfo {
            id: settings.node.node,
            client_address: settings.node.client_addr.to_string(),
            peer_address: settings.node.peer_addr.to_string(),
        };
        let Some(seed_address) = settings.join_address.clone() else {
            let is_alone = founds_alone(settings);
            settings.node.advertised = initial_node_info(local, is_alone, settings, layers)?;
            let first = initial_cluster(is_alone, settings, layers)?;
            if settings.advertised_addresses.is_none() {
                // Only `--join-as`, or a change of its own addresses, lets a node overrule what was set by hand.
                let NodeConfig { data_dir, advertised, .. } = &mut settings.node;
                advertised.take_if(|own| keeps_listed_addresses(data_dir, own));
            }
            check_replicas(settings, first.shard_map.nodes.len(), layers)?;
            let with_zones = settings.node.auto_placement && !settings.node.zone.is_empty();
            // An explicit `--groups` turns automatic placement off by default, so that all requested groups are used.
            settings.node.auto_placement &= !layers.is_explicitly_set("cluster.groups")
                || layers.is_explicitly_set("cluster.auto_placement");
            settings.node.auto_balance = settings.node.auto_placement || with_zones;
            settings.group_count = Some(first.group_count);
            return Ok(Self::Initial(Box::new(first)));
        };
        let node = joining_node_info(local, settings, layers)?;
        settings.group_count = None;
        settings.advertised_addresses =
            Some((node.peer_address.clone(), node.client_address.clone()));
        let zone = Some(settings.node.zone.clone()).filter(|zone| !zone.is_empty());
        Ok(Self::Joining(JoinConfig { seed_address, node, zone }))
    }

    /// Returns the advertised client address and peer address of `node`.
    pub(super) fn advertised_addresses(&self, node: &NodeConfig) -> Vec<String> {
        let own = match self {
            Self::Initial(first) => {
                node.advertised.as_ref().or_else(|| first.shard_map.node(node.node))
            }
            Self::Joining(joining) => Some(&joining.node),
        };
        own.map_or_else(Vec::new, |own| vec![own.client_address.clone(), own.peer_address.clone()])
    }

    /// Returns whether this is the only initial node. Other nodes may have joined the cluster later.
    pub(crate) fn is_single_node(&self) -> bool {
        matches!(self, Self::Initial(first) if first.nodes.len() == 1)
    }
}

/// Whether the node founds its cluster without `--initial-nodes`, or did so and now lists only itself there.
fn founds_alone(settings: &Settings) -> bool {
    let NodeConfig { node, data_dir, .. } = &settings.node;
    let unlisted = PossibleLaneCounts::new(&settings.cluster_name, &[(*node, "")], None);
    match &settings.initial_nodes[..] {
        [] => true,
        [_] => read_identity(data_dir).is_some_and(|it| unlisted.lanes_of(it.cluster).is_some()),
        _ => false,
    }
}

/// Returns an initial node's advertised addresses. `local` has its listen addresses.
///
/// `None` leaves them to the shard map: a list that is part of the cluster's ID cannot follow a node that moves.
fn initial_node_info(
    mut local: NodeInfo,
    is_alone: bool,
    settings: &Settings,
    layers: &Layers,
) -> Result<Option<NodeInfo>, ConfigError> {
    if let Some((peer_address, client_address)) = settings.advertised_addresses.clone() {
        return Ok(Some(NodeInfo { client_address, peer_address, ..local }));
    }
    if let Some(listed) = settings.initial_nodes.first() {
        return Ok(is_alone.then(|| listed.clone()));
    }
    let NodeConfig { client_addr, peer_addr, .. } = settings.node;
    if client_addr.ip().is_unspecified() {
        return Err(layers.value_error("network.client_addr", WILDCARD_CAUSE));
    }
    if peer_addr.ip().is_unspecified() {
        local.peer_address = SocketAddr::new(client_addr.ip(), peer_addr.port()).to_string();
    }
    Ok(Some(local))
}

/// Builds the configuration of a new cluster.
fn initial_cluster(
    is_alone: bool,
    settings: &Settings,
    layers: &Layers,
) -> Result<InitialCluster, ConfigError> {
    let node = settings.node.node;
    let nodes = match &settings.node.advertised {
        Some(own) if is_alone => vec![own.clone()],
        _ => settings.initial_nodes.clone(),
    };
    if nodes.iter().all(|other| other.id != node) {
        let cause = format!(
            "this node, {node}, is not among them: add it, set --node-id, or, if the cluster \
             runs already, --join it instead"
        );
        return Err(layers.value_error("cluster.initial_nodes", &cause));
    }
    let cores =
        u32::try_from(nodes.len() * settings.node.smp).expect("bounded by NODES_MAX × CORES_MAX");
    // Without `--initial-nodes`, the address is left out of the cluster ID, so a single node may change it.
    let named: Vec<(NodeId, &str)> =
        nodes.iter().map(|it| (it.id, if is_alone { "" } else { &it.peer_address[..] })).collect();
    let lane_counts = PossibleLaneCounts::new(&settings.cluster_name, &named, settings.lane_count);
    let (count, identity_hash) = resolve_lanes(&lane_counts, nodes.len(), settings)
        .map_err(|cause| layers.value_error("cluster.lanes", &cause))?;
    let group_count = settings.group_count.unwrap_or(cores);
    let shard_map = ShardMap::initial(nodes.clone(), group_count)
        .map_err(|error| layers.value_error("cluster.groups", &error.to_string()))?;
    let shard_map = shard_map.with_lanes(count).map_err(|_| {
        let most = GROUPS_MAX / usize::from(count);
        let cause = format!(
            "{group_count} groups cannot have {count} lanes each: lower --groups to {most} or less"
        );
        layers.value_error("cluster.lanes", &cause)
    })?;
    Ok(InitialCluster {
        nodes,
        identity_hash,
        lane_counts,
        group_count,
        is_group_count_derived: settings.group_count.is_none(),
        shard_map,
    })
}

/// Returns how many Raft logs (lanes) each initial group has, and the cluster identity that follows from that. The
/// count comes from the data directory, or else from `--lanes`.
fn resolve_lanes(
    lanes: &PossibleLaneCounts,
    nodes: usize,
    settings: &Settings,
) -> Result<(u16, FoundingConfigHash), String> {
    let NodeConfig { data_dir, policy_overrides, .. } = &settings.node;
    let found = read_identity(data_dir).and_then(|found| lanes.lanes_of(found.cluster));
    let count = lanes.requested_lanes.or(found).unwrap_or(1);
    if let Some(found) = found.filter(|&found| found != count) {
        return Err(format!(
            "the cluster in `{}` began with --lanes {found}, which is fixed at the first start: drop this; \
             `sunstar ctl join --lanes {count}` adds such a group",
            data_dir.display()
        ));
    }
    let Some(identity) = lanes.config_hash_for(count) else {
        return Err(if nodes < usize::from(count) {
            format!(
                "each lane is led by another node, and the cluster begins with {nodes}: lower it, or list more in \
                 --initial-nodes"
            )
        } else {
            format!(
                "a new cluster's groups have {DEFAULT_REPLICAS} replicas, and so at most {DEFAULT_REPLICAS} lanes: lower it. With more \
                 --replicas, `sunstar ctl join --lanes {count}` adds such a group later"
            )
        });
    };
    if found.is_none() && policy_overrides.replicas.is_some_and(|it| u16::from(it) < count) {
        return Err("each lane is led by another replica: lower it, or raise --replicas".to_owned());
    }
    Ok((count, identity))
}

/// Rejects more replicas than initial nodes, but only for a new cluster, since an existing one may have grown.
fn check_replicas(settings: &Settings, nodes: usize, layers: &Layers) -> Result<(), ConfigError> {
    let is_new = || {
        settings.initial_state != InitialState::Existing
            && read_identity(&settings.node.data_dir).is_none()
    };
    match settings.node.policy_overrides.replicas {
        Some(replicas) if usize::from(replicas) > nodes && is_new() => {
            let cause = format!(
                "each replica needs a node of its own, and the cluster begins with {nodes}: list more in --initial-nodes, \
                 or drop this and run `sunstar ctl policy --replicas {replicas}` once more have joined"
            );
            Err(layers.value_error("cluster.replicas", &cause))
        }
        _ => Ok(()),
    }
}

/// Returns a joining node's advertised addresses. `local` has its listen addresses.
fn joining_node_info(
    local: NodeInfo,
    settings: &Settings,
    layers: &Layers,
) -> Result<NodeInfo, ConfigError> {
    if !settings.initial_nodes.is_empty() {
        let cause = "a node is one of a new cluster's first, or joins one that runs (--join): \
                     drop this, and it is told the nodes, or drop --join";
        return Err(layers.value_error("cluster.initial_nodes", cause));
    }
    if layers.is_explicitly_set("cluster.groups") {
        let cause = "the cluster that is joined (--join) has its groups already: drop this; \
                     `sunstar ctl join` adds more";
        return Err(layers.value_error("cluster.groups", cause));
    }
    if settings.lane_count.is_some() {
        let cause = "the cluster that is joined (--join) has its groups already: drop this; \
                     `sunstar ctl join --lanes` adds groups with several leaders";
        return Err(layers.value_error("cluster.lanes", cause));
    }
    if let Some((peer_address, client_address)) = settings.advertised_addresses.clone() {
        return Ok(NodeInfo { client_address, peer_address, ..local });
    }
    let (client, peer) = ("network.client_addr", "network.peer_addr");
    for (name, address) in [(client, &local.client_address), (peer, &local.peer_address)] {
        if cluster::is_wildcard(address) {
            return Err(layers.value_error(name, WILDCARD_CAUSE));
        }
    }
    Ok(local)
}
