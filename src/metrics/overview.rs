//! Merges the health summaries of all nodes into one view of the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterId, GroupId, NodeId, WallTime};
use sunstar_placement::{GroupInfo, NodeInfo, PlanStatus, ShardMap, SlotRange};

use crate::causes;
use crate::core_use::describe_core_use;
use crate::digest::{
    HealthDigest, HealthEvent, HistoryPoint, LeaderReport, NodeStats, SUMMED_HISTORY_FIELD_COUNT,
};
use crate::monitor::{HISTORY_MAX, SAMPLE_INTERVAL};
use crate::problem::{LISTED_ITEMS_MAX, Problem, Severity};
use crate::report::{KeyPlacementReport, PeerReport};
use crate::rules;
use crate::supervision::SupervisionReport;
use crate::unserved_slots::{AllNodesHealth, UnservedSlots};
use crate::usage::KeyspaceUsage;

const EVENTS_MAX: usize = 100;
const SAMPLE_INTERVAL_MS: u64 = SAMPLE_INTERVAL.0 / 1_000;

/// The health summaries that one node has collected from the whole cluster.
#[derive(Debug)]
pub struct ClusterHealth {
    /// The node that collected the health summaries.
    pub node: NodeId,
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// The wall-clock time on the node that collected the health summaries.
    pub wall_time: WallTime,
    /// The collecting node's shard map.
    pub map: Arc<ShardMap>,
    /// The collecting node's own health summary.
    pub own_health_digest: Arc<HealthDigest>,
    /// The shard master's latest response to the collecting node's state report.
    pub shard_master_status: Option<Arc<PlanStatus>>,
    /// The other nodes, each with its latest encoded health summary.
    pub peer_digests: Vec<(PeerReport, Option<Arc<[u8]>>)>,
    /// Whether no request for a node's summary is still in flight.
    pub is_complete: bool,
}

/// The cluster as the status page shows it. Times are Unix milliseconds by the serving node's clock.
#[derive(Debug, Serialize)]
pub struct Overview {
    node: NodeId,
    cluster: String,
    epoch: u64,
    at_ms: u64,
    verdict: &'static str,
    /// The cluster's problems, most urgent first.
    problems: Vec<Problem>,
    /// The problems, merged into one summary per root cause.
    causes: Vec<Problem>,
    /// The health rules whose lists of problems were truncated.
    abridged: Vec<String>,
    nodes: Vec<NodeRow>,
    groups: Vec<GroupRow>,
    keys: KeyPlacementReport,
    /// Sentences on what the nodes' cores do.
    core_use: Vec<String>,
    /// The status of automatic repair, balancing and backups, if it is known.
    supervision: Option<SupervisionReport>,
    slots: Vec<SlotRange>,
    in_transit: Vec<SlotRange>,
    unserved: Option<UnservedSlots>,
    /// Cluster-wide rates at regular intervals, oldest first; `None` where no node has a sample.
    history: Vec<(u64, Option<HistoryPoint>)>,
    /// Recent events of all nodes, newest first.
    events: Vec<HealthEvent>,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    node: NodeId,
    address: String,
    /// Whether the node is up; `None` if the reporting node was removed and cannot know.
    up: Option<bool>,
    draining: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    away: bool,
    replaced: bool,
    load: Option<NodeStats>,
    rates: Option<HistoryPoint>,
}

#[derive(Debug, Serialize)]
struct GroupRow {
    group: GroupId,
    name: String,
    members: Vec<NodeId>,
    leaving: bool,
    led: Option<LeaderReport>,
}

struct NodeHealth {
    is_up: bool,
    /// The node's last health summary. If the node is down, only its history and events are valid.
    digest: Option<HealthDigest>,
}

type HealthByNode = BTreeMap<NodeId, NodeHealth>;

impl ClusterHealth {
    /// Decodes the nodes' health summaries, and merges them into a cluster overview.
    pub fn overview(&self) -> Overview {
        let (parts, at_ms) = (self.decode_digests(), self.wall_time.0 / 1_000);
        let (mut problems, abridged) = self.problems(&parts);
        let down: Vec<_> = parts.iter().filter(|(_, it)| !it.is_up).map(|(&id, _)| id).collect();
        let status = self.shard_master_status.as_deref();
        let cores =
            parts.iter().filter_map(|(&id, it)| Some((id, &it.digest_if_up()?.load.cores[..])));
        Overview {
            node: self.node,
            cluster: format!("{:016x}", self.cluster_id.0),
            epoch: self.map.epoch,
            at_ms,
            verdict: match problems.first().map(|problem| problem.severity) {
                Some(Severity::Critical) => "critical",
                Some(Severity::Warning) => "warning",
                Some(Severity::Notice) | None => "healthy",
            },
            causes: causes::group_by_cause(&mut problems),
            problems,
            abridged,
            nodes: self.map.nodes.iter().map(|it| self.node_row(it, parts.get(&it.id))).collect(),
            groups: self.group_rows(&parts),
            keys: KeyPlacementReport::new(&self.map, self.own_health_digest.forecast, status),
            core_use: describe_core_use(&self.map, cores.collect()),
            supervision: status.map(|it| {
                let exposures = it.policy.zone_loss_impacts(&self.map, &down);
                SupervisionReport::new(it, &exposures, self.wall_time)
            }),
            slots: self.map.ranges(),
            in_transit: migrating_slots(&parts),
            unserved: self.unserved_slots(&parts, &down),
            history: merge_rate_history(&parts, at_ms),
            events: merge_events(&parts, self.shard_master_status.as_deref()),
        }
    }

    /// Merges the nodes' data sizes and command rates. They include key names, so the overview omits them.
    pub fn keyspace_usage(&self) -> KeyspaceUsage {
        let summaries = self.decode_digests();
        let rows = self.group_rows(&summaries);
        let led = |node| {
            let led_rows =
                rows.iter().filter(|row| row.led.as_ref().is_some_and(|it| it.leader == node));
            led_rows.map(|row| row.group).collect()
        };
        let digests = summaries.iter().filter_map(|(&node, it)| Some((node, it.digest_if_up()?)));
        KeyspaceUsage::merged(digests.map(|(node, digest)| (&digest.usage, led(node))))
    }

    fn decode_digests(&self) -> HealthByNode {
        let peers = self.peer_digests.iter().map(|(peer, bytes)| {
            let digest =
                bytes.as_ref().and_then(|it| serde_json::from_slice::<HealthDigest>(it).ok());
            let ahead_ms = peer.clock.map_or(0, |clock| clock.ahead_us / 1_000);
            let digest = digest.map(|it| it.shift_timestamps(-ahead_ms));
            (peer.node, NodeHealth { is_up: peer.up, digest })
        });
        let digest = Some(HealthDigest::clone(&self.own_health_digest));
        let own_summary = NodeHealth { is_up: true, digest };
        peers.chain([(self.node, own_summary)]).collect()
    }

    fn problems(&self, summaries: &HealthByNode) -> (Vec<Problem>, Vec<String>) {
        let unreported = summaries.iter().filter(|(_, it)| it.is_up && it.digest.is_none());
        let unreported =
            unreported.map(|(&node, _)| rules::missing_report_problem(self.node, node));
        let listeners = self.map.nodes.iter().filter_map(|it| {
            Some((it.id, summaries.get(&it.id)?.digest_if_up()?.load.redis_listeners.as_slice()))
        });
        let modes = rules::check_redis_modes_agree(self.node, listeners);
        // Ignore problems about removed nodes, which a stale summary may still contain.
        let members: BTreeSet<_> = self.map.nodes.iter().map(|it| it.id.to_string()).collect();
        let is_relevant =
            |it: &&Problem| members.contains(&it.subject) || !rules::is_about_peer(&it.rule);
        let reported = live_node_digests(summaries).flat_map(|it| &it.problems).filter(is_relevant);
        let mut by_rule: BTreeMap<String, BTreeMap<String, Problem>> = BTreeMap::new();
        for problem in reported.cloned().chain(unreported).chain(modes) {
            let subjects = by_rule.entry(problem.rule.clone()).or_default();
            if let Some(known) = subjects.get_mut(&problem.subject) {
                known.for_s = known.for_s.max(problem.for_s);
                known.nodes.extend(problem.nodes);
            } else {
                subjects.insert(problem.subject.clone(), problem);
            }
        }
        let (mut problems, mut truncated) = (Vec::new(), Vec::new());
        for (rule, subjects) in by_rule {
            let counts =
                live_node_digests(summaries).filter_map(|it| it.problem_counts.get(&rule).copied());
            if counts.fold(subjects.len(), usize::max) > LISTED_ITEMS_MAX {
                truncated.push(rule);
            }
            problems.extend(subjects.into_values().take(LISTED_ITEMS_MAX));
        }
        // Break ties by position in the rule table, which lists causes before their symptoms.
        let position =
            |problem: &Problem| rules::all_rules().position(|it| it.name == problem.rule);
        problems.cold_sort_by_key(|problem| (Reverse(problem.severity), position(problem)));
        (problems, truncated)
    }

    fn unserved_slots(&self, summaries: &HealthByNode, down: &[NodeId]) -> Option<UnservedSlots> {
        let outdated =
            summaries.values().filter(|it| !it.is_up).filter_map(|it| it.digest.as_ref());
        let up_node_digests = live_node_digests(summaries).collect();
        let down_node_digests = outdated.collect();
        let reports = AllNodesHealth { down_nodes: down, up_node_digests, down_node_digests };
        UnservedSlots::find(&self.map, &reports)
    }

    fn node_row(&self, info: &NodeInfo, summary: Option<&NodeHealth>) -> NodeRow {
        let digest = summary.and_then(NodeHealth::digest_if_up);
        let policy = self.shard_master_status.as_ref().map(|it| &it.policy);
        NodeRow {
            node: info.id,
            address: info.client_address.clone(),
            up: summary.map(|summary| summary.is_up),
            draining: self.map.draining.contains(&info.id),
            zone: policy.and_then(|it| it.zones.get(&info.id).cloned()),
            away: policy.is_some_and(|it| it.away.contains(&info.id)),
            replaced: policy.is_some_and(|it| it.lost.contains(&info.id)),
            load: digest.map(|it| it.load.clone()),
            rates: digest.and_then(|it| it.history.last()).map(|&(_, rates)| rates),
        }
    }

    fn group_rows(&self, summaries: &HealthByNode) -> Vec<GroupRow> {
        // Summaries differ in age, so two nodes may claim to lead a group. The higher term wins.
        let mut claims: Vec<_> = live_node_digests(summaries).flat_map(|it| &it.groups).collect();
        claims.cold_sort_by_key(|claim| claim.term);
        let mut newest = BTreeMap::new();
        newest.extend(claims.into_iter().map(|claim| (claim.group, claim)));
        let row = |info: &GroupInfo| GroupRow {
            group: info.id,
            name: info.id.to_string(),
            members: info.members.clone(),
            leaving: self.map.leaving.contains(&info.id),
            led: newest.get(&info.id).copied().cloned(),
        };
        let mut rows: Vec<_> = self.map.all_groups().map(row).collect();
        rows.cold_sort_by_key(|row| (row.group.base(), row.group));
        rows
    }
}

impl NodeHealth {
    fn digest_if_up(&self) -> Option<&HealthDigest> {
        self.digest.as_ref().filter(|_| self.is_up)
    }

    /// Returns the rates of the interval that contains `at_ms`. A live node's latest rates also apply to later times.
    fn rates_at(&self, at_ms: u64) -> Option<HistoryPoint> {
        let history = &self.digest.as_ref()?.history;
        let point = match history.partition_point(|&(end_ms, _)| end_ms < at_ms) {
            0 => None,
            at => history.get(at).or(history.last().filter(|_| self.is_up)),
        };
        point.map(|&(_, rates)| rates)
    }
}

fn live_node_digests(summaries: &HealthByNode) -> impl Iterator<Item = &HealthDigest> {
    summaries.values().filter_map(NodeHealth::digest_if_up)
}

/// Merges the migrating slot ranges. Source and destination both report them, since either may lack a leader.
fn migrating_slots(summaries: &HealthByNode) -> Vec<SlotRange> {
    let mut ranges: Vec<_> =
        live_node_digests(summaries).flat_map(|it| it.in_transit.iter().copied()).collect();
    ranges.cold_sort();
    ranges.dedup_by(|&mut (first, last, group), (_, end, owner)| {
        let joins = group == *owner && first <= end.saturating_add(1);
        if joins {
            *end = last.max(*end);
        }
        joins
    });
    ranges
}

fn merge_rate_history(summaries: &HealthByNode, now_ms: u64) -> Vec<(u64, Option<HistoryPoint>)> {
    let merge = |a: HistoryPoint, b: HistoryPoint| {
        std::array::from_fn(|i| {
            if i < SUMMED_HISTORY_FIELD_COUNT { a[i].saturating_add(b[i]) } else { a[i].max(b[i]) }
        })
    };
    let at = |at_ms| (at_ms, summaries.values().filter_map(|it| it.rates_at(at_ms)).reduce(merge));
    // Skip the oldest two points: nodes sample at different times, so some have no data for them.
    let steps = (0..HISTORY_MAX as u64 - 2).rev();
    let latest_step = now_ms / SAMPLE_INTERVAL_MS;
    steps.map(|back| at(latest_step.saturating_sub(back) * SAMPLE_INTERVAL_MS)).collect()
}

/// Merges the nodes' events with the shard master's automatic actions, which get node ID 0.
fn merge_events(summaries: &HealthByNode, plan_status: Option<&PlanStatus>) -> Vec<HealthEvent> {
    let step = |(at_ms, text)| HealthEvent { at_ms, text, ..HealthEvent::default() };
    let steps: Vec<_> =
        plan_status.into_iter().flat_map(|it| &it.steps).cloned().map(step).collect();
    let digests = summaries.values().filter_map(|summary| summary.digest.as_ref());
    let mut events: Vec<_> = digests.flat_map(|digest| &digest.events).collect();
    events.cold_sort_by_key(|event| event.at_ms);
    // Truncate the node events first, so that they cannot displace the shard master's automatic actions.
    events.drain(..events.len().saturating_sub(EVENTS_MAX));
    events.extend(&steps);
    events.cold_sort_by_key(|event| event.at_ms);
    events.into_iter().rev().cloned().collect()
}
