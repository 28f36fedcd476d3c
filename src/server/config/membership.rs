//! How a node belongs to its cluster: as one of the first, or since it joined.

use super::cluster;
use super::layers::{ConfigError, Layers};
use super::settings::Settings;
use crate::base::NodeId;
use crate::io::{FirstLanes, Founders, InitialState, NodeConfig, identity_of};
use crate::placement::{GROUPS_MAX, NodeInfo, REPLICAS, ShardMap};

/// How a node belongs to its cluster.
#[derive(Clone, Debug)]
pub(crate) enum Membership {
    /// It is one of the nodes that the cluster was made of.
    First(Box<FirstNodes>),
    /// The cluster was there before it.
    Joining(Joining),
}

/// The cluster that some nodes make together, at their first start.
#[derive(Clone, Debug)]
pub(crate) struct FirstNodes {
    /// All of them, sorted by id.
    pub(crate) nodes: Vec<NodeInfo>,
    /// The hash of the cluster's name, these nodes and the lanes of `shard_map`.
    pub(crate) founders: Founders,
    /// The lanes with which the cluster may have begun.
    pub(crate) lanes: FirstLanes,
    /// Raft groups.
    pub(crate) groups: u32,
    /// Nobody asked for that number: it follows from the CPUs of this machine.
    pub(crate) groups_follow_cpus: bool,
    /// Who owns what.
    pub(crate) shard_map: ShardMap,
}

/// A cluster that a node joins.
#[derive(Clone, Debug)]
pub(crate) struct Joining {
    /// The administration address of one of its nodes.
    pub(crate) through: String,
    /// This node, as others are to reach it.
    pub(crate) node: NodeInfo,
    /// Its zone.
    pub(crate) zone: Option<String>,
}

impl Membership {
    /// How the node belongs to its cluster. Writes the defaults that follow from that into `settings`.
    pub(super) fn resolve(settings: &mut Settings, layers: &Layers) -> Result<Self, ConfigError> {
        let here = NodeInfo {
            id: settings.node.node,
            client_address: settings.node.client_addr.to_string(),
            peer_address: settings.node.peer_addr.to_string(),
        };
        let Some(through) = settings.join.clone() else {
            let first = first_nodes(here, settings, layers)?;
            check_replicas(settings, first.shard_map.nodes.len(), layers)?;
            let with_zones = settings.node.auto_placement && !settings.node.zone.is_empty();
            // Whoever asks for a number of groups wants them used.
            settings.node.auto_placement &=
                first.groups_follow_cpus || layers.is_set("cluster.auto_placement");
            settings.node.balances = settings.node.auto_placement || with_zones;
            settings.groups = Some(first.groups);
            return Ok(Self::First(Box::new(first)));
        };
        let node = joining_node(here, settings, layers)?;
        settings.groups = None;
        settings.join_as = Some((node.peer_address.clone(), node.client_address.clone()));
        let zone = Some(settings.node.zone.clone()).filter(|zone| !zone.is_empty());
        Ok(Self::Joining(Joining { through, node, zone }))
    }

    /// Where clients and other nodes reach this node.
    pub(super) fn addresses_of(&self, node: NodeId) -> Vec<String> {
        let own = match self {
            Self::First(first) => first.shard_map.node(node),
            Self::Joining(joining) => Some(&joining.node),
        };
        own.map_or_else(Vec::new, |own| vec![own.client_address.clone(), own.peer_address.clone()])
    }

    /// Whether the settings name no other node. Others may have joined since.
    pub(crate) fn is_alone(&self) -> bool {
        matches!(self, Self::First(first) if first.nodes.len() == 1)
    }
}

/// `here`: this node, where it listens.
fn first_nodes(
    here: NodeInfo,
    settings: &Settings,
    layers: &Layers,
) -> Result<FirstNodes, ConfigError> {
    if settings.join_as.is_some() {
        let cause = "it says how a node that joins is reached: add --join, or drop it";
        return Err(layers.error("cluster.join_as", cause));
    }
    let is_alone = settings.initial_nodes.is_empty();
    if is_alone && cluster::is_wildcard(&here.client_address) {
        let cause = "clients must be told where to go, and a wildcard is no destination: name \
                     this node as they reach it, --initial-nodes n1=HOST:PORT/HOST:PORT";
        return Err(layers.error("network.client_addr", cause));
    }
    let node = here.id;
    let nodes = if is_alone { vec![here] } else { settings.initial_nodes.clone() };
    if nodes.iter().all(|other| other.id != node) {
        let cause = format!(
            "this node, {node}, is not among them: add it, set --node-id, or, if the cluster \
             runs already, --join it instead"
        );
        return Err(layers.error("cluster.initial_nodes", &cause));
    }
    let cores =
        u32::try_from(nodes.len() * settings.node.smp).expect("bounded by NODES_MAX × CORES_MAX");
    // The only node of a cluster that was given no list may change its ports.
    let named: Vec<(NodeId, &str)> = nodes
        .iter()
        .map(|node| (node.id, if is_alone { "" } else { node.peer_address.as_str() }))
        .collect();
    let lanes = FirstLanes::new(&settings.cluster_name, &named, settings.lanes);
    let (count, founders) = fit_lanes(&lanes, nodes.len(), settings)
        .map_err(|cause| layers.error("cluster.lanes", &cause))?;
    let groups = settings.groups.unwrap_or(cores);
    let shard_map = ShardMap::initial(nodes.clone(), groups)
        .map_err(|error| layers.error("cluster.groups", &error.to_string()))?;
    let shard_map = shard_map.with_lanes(count).map_err(|_| {
        let most = GROUPS_MAX / usize::from(count);
        let cause = format!(
            "{groups} groups cannot have {count} lanes each: lower --groups to {most} or less"
        );
        layers.error("cluster.lanes", &cause)
    })?;
    let groups_follow_cpus = settings.groups.is_none();
    Ok(FirstNodes { nodes, founders, lanes, groups, groups_follow_cpus, shard_map })
}

/// The lanes of each group of the first map, and the founders that go with them: as the data directory says, or else as
/// was asked for.
fn fit_lanes(
    lanes: &FirstLanes,
    nodes: usize,
    settings: &Settings,
) -> Result<(u16, Founders), String> {
    let NodeConfig { data_dir, policy, version_max, .. } = &settings.node;
    let found = identity_of(data_dir).and_then(|found| lanes.of(found.cluster));
    let count = lanes.asked.or(found).unwrap_or(1);
    if let Some(found) = found.filter(|&found| found != count) {
        return Err(format!(
            "the cluster in `{}` began with --lanes {found}, which is fixed at the first start: drop this; \
             `sunstar ctl join --lanes {count}` adds such a group",
            data_dir.display()
        ));
    }
    let Some(founders) = lanes.founders(count) else {
        return Err(if nodes < usize::from(count) {
            format!(
                "each lane is led by another node, and the cluster begins with {nodes}: lower it, or list more in \
                 --initial-nodes"
            )
        } else {
            format!(
                "a new cluster's groups have {REPLICAS} replicas, and so at most {REPLICAS} lanes: lower it. With more \
                 --replicas, `sunstar ctl join --lanes {count}` adds such a group later"
            )
        });
    };
    if found.is_none() && policy.replicas.is_some_and(|replicas| u16::from(replicas) < count) {
        return Err("each lane is led by another replica: lower it, or raise --replicas".to_owned());
    }
    if found.is_none() && count > 1 && !version_max.rules().founds_with_lanes() {
        return Err("earlier releases refuse the identity of such a cluster: drop this or --cluster-version-max".to_owned());
    }
    Ok((count, founders))
}

/// A cluster that has started may have more nodes than it began with.
fn check_replicas(settings: &Settings, nodes: usize, layers: &Layers) -> Result<(), ConfigError> {
    let is_new = || {
        settings.initial_state != InitialState::Existing
            && identity_of(&settings.node.data_dir).is_none()
    };
    match settings.node.policy.replicas {
        Some(replicas) if usize::from(replicas) > nodes && is_new() => {
            let cause = format!(
                "each replica needs a node of its own, and the cluster begins with {nodes}: list more in --initial-nodes, \
                 or drop this and run `sunstar ctl policy --replicas {replicas}` once more have joined"
            );
            Err(layers.error("cluster.replicas", &cause))
        }
        _ => Ok(()),
    }
}

/// This node, as others are to reach it. `here`: where it listens.
fn joining_node(
    here: NodeInfo,
    settings: &Settings,
    layers: &Layers,
) -> Result<NodeInfo, ConfigError> {
    if !settings.initial_nodes.is_empty() {
        let cause = "a node is one of a new cluster's first, or joins one that runs (--join): \
                     drop this, and it is told the nodes, or drop --join";
        return Err(layers.error("cluster.initial_nodes", cause));
    }
    if layers.is_set("cluster.groups") {
        let cause = "the cluster that is joined (--join) has its groups already: drop this; \
                     `sunstar ctl join` adds more";
        return Err(layers.error("cluster.groups", cause));
    }
    if settings.lanes.is_some() {
        let cause = "the cluster that is joined (--join) has its groups already: drop this; \
                     `sunstar ctl join --lanes` adds groups with several leaders";
        return Err(layers.error("cluster.lanes", cause));
    }
    if let Some((peer_address, client_address)) = settings.join_as.clone() {
        return Ok(NodeInfo { client_address, peer_address, ..here });
    }
    let (client, peer) = ("network.client_addr", "network.peer_addr");
    for (name, address) in [(client, &here.client_address), (peer, &here.peer_address)] {
        if cluster::is_wildcard(address) {
            let cause = "others must be told where to go, and a wildcard is no destination: say \
                         how this node is reached, --join-as HOST:PEERPORT/HOST:CLIENTPORT";
            return Err(layers.error(name, cause));
        }
    }
    Ok(here)
}
