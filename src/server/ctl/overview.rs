//! The whole cluster for `sunstar ctl status`, from the `/overview` of one node.
//!
//! That node collects the others' figures over its peer connections. So `ctl` needs no way to their admin ports, waits
//! for no frozen node, and sends credentials only to the addresses that it was given.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use sunstar_base::{GroupId, NodeId};
use sunstar_cli::table::render;
use sunstar_placement::META;
use sunstar_remote::status::{NodeStatus, describe_core_use};

use super::views::header_row;

/// Every node and group of the shard map. A figure is `None` if no node has reported it.
#[derive(Debug, Serialize)]
pub(super) struct ClusterOverview {
    pub(super) seen_by: NodeId,
    pub(super) nodes: Vec<NodeOverview>,
    groups: Vec<GroupOverview>,
    #[serde(skip)]
    pub(super) core_use: String,
}

#[derive(Debug, Serialize)]
pub(super) struct NodeOverview {
    pub(super) node: NodeId,
    up: Option<bool>,
    ready: Option<bool>,
    /// The node's own summary. Its fields may change with the status page, so they are kept out of the JSON.
    #[serde(skip)]
    load: Value,
}

/// A group, or a further lane of one.
#[derive(Debug, Serialize)]
struct GroupOverview {
    group: GroupId,
    leader: Option<NodeId>,
    /// The actual members, or without the leader's report those of the map.
    members: Vec<NodeId>,
    learners: Vec<NodeId>,
    slot_count: u64,
    keys: Option<u64>,
    /// Whether the group was told to leave.
    leaving: bool,
    #[serde(skip)]
    has_given_all: bool,
}

impl ClusterOverview {
    /// Reads `overview`, which is seconds old, and brings it up to date with the replicas of the `asked` nodes.
    pub(super) fn new(overview: &Value, asked: &[&NodeStatus]) -> Self {
        let nodes: Vec<_> = items(&overview["nodes"]).filter_map(NodeOverview::new).collect();
        let mut slot_counts = BTreeMap::new();
        for run in items(&overview["slots"]) {
            let [first, last, group] = [0, 1, 2].map(|at| run[at].as_u64().unwrap_or_default());
            *slot_counts.entry(group).or_default() += last.saturating_sub(first) + 1;
        }
        let freshness =
            |it: &Value| (it["term"].as_u64(), it["leader"].is_u64(), it["applied_index"].as_u64());
        let mut freshest = BTreeMap::new();
        for replica in asked.iter().flat_map(|status| status.replicas()) {
            let known = freshest.entry(replica["group"].as_u64()).or_insert(replica);
            if freshness(replica) > freshness(known) {
                *known = replica;
            }
        }
        let group = |row: &Value| {
            let (id, led) = (row["group"].as_u64()?, &row["led"]);
            let is_current = |it: &&Value| it["term"].as_u64() >= led["term"].as_u64();
            let latest = freshest.get(&Some(id)).copied().filter(is_current).unwrap_or(led);
            let mut members: Vec<_> =
                items(&led["lags"]).filter_map(|it| node_id(&it[0])).collect();
            if members.is_empty() {
                members.extend(items(&row["members"]).filter_map(node_id));
            }
            Some(GroupOverview {
                group: GroupId(id.try_into().ok()?),
                leader: node_id(&latest["leader"]).filter(|&it| !is_down(&nodes, it)),
                members,
                learners: items(&led["learners"]).filter_map(node_id).collect(),
                slot_count: slot_counts.get(&id).copied().unwrap_or(0),
                keys: latest["keys"].as_u64(),
                leaving: row["leaving"] == true,
                has_given_all: led["has_given_all"] == true,
            })
        };
        let groups = items(&overview["groups"]).filter_map(group).collect();
        let seen_by = node_id(&overview["node"]).unwrap_or_default();
        Self { seen_by, nodes, groups, core_use: describe_core_use(overview) }
    }

    /// Builds the row of a node that was not asked, or did not answer.
    pub(super) fn node_row(
        &self,
        NodeOverview { node, up, ready, load }: &NodeOverview,
    ) -> [String; 9] {
        let cores = load["cores"].as_array().filter(|it| !it.is_empty());
        let sum = |field: &str| {
            cell(cores.and_then(|all| all.iter().map(|it| it[field].as_u64()).sum::<Option<u64>>()))
        };
        let state = match (up, ready) {
            (Some(false), _) => "down",
            (_, Some(true)) => "yes",
            (_, Some(false)) => "no",
            (Some(true), None) => "up",
            (None, None) => "-",
        };
        [
            node.to_string(),
            state.to_owned(),
            cell(cores.map(Vec::len)),
            sum("replicas"),
            self.groups.iter().filter(|it| it.leader == Some(*node)).count().to_string(),
            sum("commands"),
            sum("reads"),
            sum("state_bytes"),
            sum("stalls"),
        ]
    }

    /// Renders one row for each group, with the leaders of all its lanes.
    pub(super) fn groups_table(&self) -> String {
        let mut rows = vec![header_row(&["GROUP", "LED BY", "MEMBERS", "KEYS", "SLOTS"])];
        for lanes in self.groups.chunk_by(|a, b| a.group.base() == b.group.base()) {
            let GroupOverview { group, members, learners, slot_count, keys, leaving, .. } =
                &lanes[0];
            let member = |node: &NodeId| {
                let role = if learners.contains(node) { "(learner)" } else { "" };
                format!("{node}{role}{}", if is_down(&self.nodes, *node) { "(down)" } else { "" })
            };
            let slots = match leaving {
                _ if *group == META => "shard master".to_owned(),
                true if lanes[0].has_given_all => "left".to_owned(),
                true => "leaving".to_owned(),
                false => slot_count.to_string(),
            };
            let leaders: Vec<_> = lanes.iter().map(|it| cell(it.leader)).collect();
            let members: Vec<_> = members.iter().map(member).collect();
            rows.push(vec![
                group.to_string(),
                leaders.join(","),
                members.join(","),
                cell(*keys),
                slots,
            ]);
        }
        render(&rows)
    }
}

impl NodeOverview {
    /// Describes why the node is not ready, if it has said so.
    pub(super) fn not_ready_note(&self) -> Option<String> {
        let reason = self.load["unready_reason"].as_str().filter(|_| self.up != Some(false))?;
        Some(format!("{} is not ready: {reason}\n", self.node))
    }

    fn new(row: &Value) -> Option<Self> {
        let (node, load) = (node_id(&row["node"])?, row["load"].clone());
        Some(Self { node, up: row["up"].as_bool(), ready: load["ready"].as_bool(), load })
    }
}

fn is_down(nodes: &[NodeOverview], node: NodeId) -> bool {
    nodes.iter().any(|it| it.node == node && it.up == Some(false))
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn node_id(number: &Value) -> Option<NodeId> {
    number.as_u64().map(NodeId)
}

pub(super) fn cell(figure: Option<impl ToString>) -> String {
    figure.map_or("-".to_owned(), |it| it.to_string())
}
