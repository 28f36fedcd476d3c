//! Merges the digests of all nodes into one view of the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Serialize;
use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterId, GroupId, NodeId, WallTime};
use sunstar_placement::{GroupInfo, NodeInfo, Outlook, ShardMap, SlotRange};

use crate::causes;
use crate::digest::{ADDITIVE_RATES, Digest, Event, Leadership, Load, Problem, Rates};
use crate::keys::KeysReport;
use crate::monitor::{NAMED_MAX, POINTS_MAX, SAMPLE_INTERVAL};
use crate::report::PeerReport;
use crate::rules::{self, Severity};
use crate::supervision::SupervisionReport;
use crate::unserved::{Reports, Unserved};
use crate::usage::Usage;

const EVENTS_MAX: usize = 100;
const STEP_MS: u64 = SAMPLE_INTERVAL.0 / 1_000;

/// What one node has collected about the cluster.
#[derive(Debug)]
pub struct Survey {
    /// The collecting node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its clock.
    pub wall: WallTime,
    /// Its shard map.
    pub map: Arc<ShardMap>,
    /// Its own digest.
    pub own: Arc<Digest>,
    /// The shard master's last answer to it.
    pub outlook: Option<Arc<Outlook>>,
    /// The other nodes, with their last encoded digests.
    pub peers: Vec<(PeerReport, Option<Arc<[u8]>>)>,
    /// No further digest is on its way.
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
    /// The most urgent first.
    problems: Vec<Problem>,
    /// The same, one for each cause.
    causes: Vec<Problem>,
    /// The rules that have more problems than are listed.
    abridged: Vec<String>,
    nodes: Vec<NodeRow>,
    groups: Vec<GroupRow>,
    keys: KeysReport,
    /// None before cluster version 5.
    supervision: Option<SupervisionReport>,
    slots: Vec<SlotRange>,
    in_transit: Vec<SlotRange>,
    unserved: Option<Unserved>,
    /// Oldest first, at equal distances; without rates where no node has a sample.
    history: Vec<(u64, Option<Rates>)>,
    /// Newest first.
    events: Vec<Event>,
}

#[derive(Debug, Serialize)]
struct NodeRow {
    node: NodeId,
    address: String,
    /// Unknown to a node that was removed.
    up: Option<bool>,
    draining: bool,
    zone: Option<String>,
    away: bool,
    replaced: bool,
    load: Option<Load>,
    rates: Option<Rates>,
}

#[derive(Debug, Serialize)]
struct GroupRow {
    group: GroupId,
    name: String,
    members: Vec<NodeId>,
    led: Option<Leadership>,
}

/// One node's contribution.
struct Part {
    up: bool,
    /// Of a node that is down, only the history and the events still hold.
    digest: Option<Digest>,
}

type Parts = BTreeMap<NodeId, Part>;

impl Survey {
    /// Decodes and merges the digests.
    pub fn overview(&self) -> Overview {
        let (parts, at_ms) = (self.parts(), self.wall.0 / 1_000);
        let (mut problems, abridged) = self.problems(&parts);
        let down: Vec<_> =
            parts.iter().filter(|(_, part)| !part.up).map(|(&node, _)| node).collect();
        Overview {
            node: self.node,
            cluster: format!("{:016x}", self.cluster.0),
            epoch: self.map.epoch,
            at_ms,
            verdict: match problems.first().map(|problem| problem.severity) {
                Some(Severity::Critical) => "critical",
                Some(Severity::Warning) => "warning",
                Some(Severity::Notice) | None => "healthy",
            },
            causes: causes::fold(&mut problems),
            problems,
            abridged,
            nodes: self.map.nodes.iter().map(|it| self.node_row(it, parts.get(&it.id))).collect(),
            groups: self.group_rows(&parts),
            keys: KeysReport::new(&self.map, self.own.forecast, self.outlook.as_deref()),
            supervision: self.outlook.as_ref().map(|it| {
                SupervisionReport::new(it, &it.policy.exposures(&self.map, &down), self.wall)
            }),
            slots: self.map.ranges(),
            in_transit: in_transit(&parts),
            unserved: self.unserved(&parts, &down),
            history: history(&parts, at_ms),
            events: events(&parts, self.outlook.as_deref()),
        }
    }

    /// Decodes and merges only the bytes and commands. They name keys, so they are no part of an overview.
    pub fn usage(&self) -> Usage {
        let parts = self.parts();
        let rows = self.group_rows(&parts);
        let led = |node| {
            rows.iter()
                .filter(|row| row.led.as_ref().is_some_and(|it| it.leader == node))
                .map(|row| row.group)
                .collect()
        };
        Usage::merged(
            parts.iter().filter_map(|(&node, part)| Some((&part.current()?.usage, led(node)))),
        )
    }

    fn parts(&self) -> Parts {
        let peers = self.peers.iter().map(|(peer, bytes)| {
            let digest = bytes.as_ref().and_then(|it| serde_json::from_slice::<Digest>(it).ok());
            let ahead_ms = peer.clock.map_or(0, |clock| clock.ahead_us / 1_000);
            (peer.node, Part { up: peer.up, digest: digest.map(|it| it.shifted(-ahead_ms)) })
        });
        let own = Part { up: true, digest: Some(Digest::clone(&self.own)) };
        peers.chain([(self.node, own)]).collect()
    }

    fn problems(&self, parts: &Parts) -> (Vec<Problem>, Vec<String>) {
        let mute = parts.iter().filter(|(_, part)| part.up && part.digest.is_none());
        let mute = mute.map(|(&node, _)| rules::not_reporting(self.node, node));
        let listeners = self.map.nodes.iter().filter_map(|it| {
            Some((it.id, parts.get(&it.id)?.current()?.load.redis_listeners.as_deref()?))
        });
        let modes = rules::differing_modes(self.node, listeners);
        // A digest may be older than the removal of a node that it misses.
        let members: BTreeSet<_> = self.map.nodes.iter().map(|it| it.id.to_string()).collect();
        let holds =
            |it: &&Problem| members.contains(&it.subject) || !rules::is_about_peer(&it.rule);
        let reported = current(parts).flat_map(|it| &it.problems).filter(holds);
        let mut by_rule: BTreeMap<String, BTreeMap<String, Problem>> = BTreeMap::new();
        for problem in reported.cloned().chain(mute).chain(modes) {
            let subjects = by_rule.entry(problem.rule.clone()).or_default();
            if let Some(known) = subjects.get_mut(&problem.subject) {
                known.for_s = known.for_s.max(problem.for_s);
                known.nodes.extend(problem.nodes);
            } else {
                subjects.insert(problem.subject.clone(), problem);
            }
        }
        let (mut problems, mut abridged) = (Vec::new(), Vec::new());
        for (rule, subjects) in by_rule {
            let counts = current(parts).filter_map(|it| it.problem_counts.get(&rule).copied());
            if counts.fold(subjects.len(), usize::max) > NAMED_MAX {
                abridged.push(rule);
            }
            problems.extend(subjects.into_values().take(NAMED_MAX));
        }
        // The table of rules lists causes before their effects.
        let position = |problem: &Problem| rules::all().position(|it| it.name == problem.rule);
        problems.cold_sort_by_key(|problem| (Reverse(problem.severity), position(problem)));
        (problems, abridged)
    }

    fn unserved(&self, parts: &Parts, down: &[NodeId]) -> Option<Unserved> {
        let outdated = parts.values().filter(|it| !it.up).filter_map(|it| it.digest.as_ref());
        let reports =
            Reports { down, current: current(parts).collect(), outdated: outdated.collect() };
        Unserved::find(&self.map, &reports)
    }

    fn node_row(&self, info: &NodeInfo, part: Option<&Part>) -> NodeRow {
        let (digest, policy) =
            (part.and_then(Part::current), self.outlook.as_ref().map(|it| &it.policy));
        NodeRow {
            node: info.id,
            address: info.client_address.clone(),
            up: part.map(|part| part.up),
            draining: self.map.draining.contains(&info.id),
            zone: policy.and_then(|it| it.zones.get(&info.id).cloned()),
            away: policy.is_some_and(|it| it.away.contains(&info.id)),
            replaced: policy.is_some_and(|it| it.lost.contains(&info.id)),
            load: digest.map(|it| it.load.clone()),
            rates: digest.and_then(|it| it.history.last()).map(|&(_, rates)| rates),
        }
    }

    fn group_rows(&self, parts: &Parts) -> Vec<GroupRow> {
        // Digests differ in age, so two nodes may claim one group.
        let mut claims: Vec<_> = current(parts).flat_map(|digest| &digest.groups).collect();
        claims.cold_sort_by_key(|claim| claim.term);
        let mut newest = BTreeMap::new();
        newest.extend(claims.into_iter().map(|claim| (claim.group, claim)));
        let row = |info: &GroupInfo| GroupRow {
            group: info.id,
            name: info.id.to_string(),
            members: info.members.clone(),
            led: newest.get(&info.id).copied().cloned(),
        };
        let mut rows: Vec<_> = self.map.all_groups().map(row).collect();
        rows.cold_sort_by_key(|row| (row.group.base(), row.group));
        rows
    }
}

impl Part {
    fn current(&self) -> Option<&Digest> {
        self.digest.as_ref().filter(|_| self.up)
    }

    /// The rates of the interval that contains `at_ms`. A live node's last ones hold until newer ones are fetched.
    fn rates_at(&self, at_ms: u64) -> Option<Rates> {
        let history = &self.digest.as_ref()?.history;
        let point = match history.partition_point(|&(end_ms, _)| end_ms < at_ms) {
            0 => None,
            at => history.get(at).or(history.last().filter(|_| self.up)),
        };
        point.map(|&(_, rates)| rates)
    }
}

fn current(parts: &Parts) -> impl Iterator<Item = &Digest> {
    parts.values().filter_map(Part::current)
}

/// Both ends report a move, because either may have no leader. Their ranges overlap.
fn in_transit(parts: &Parts) -> Vec<SlotRange> {
    let mut ranges: Vec<_> = current(parts).flat_map(|it| it.in_transit.iter().copied()).collect();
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

fn history(parts: &Parts, now_ms: u64) -> Vec<(u64, Option<Rates>)> {
    let merge = |a: Rates, b: Rates| {
        std::array::from_fn(|i| {
            if i < ADDITIVE_RATES { a[i].saturating_add(b[i]) } else { a[i].max(b[i]) }
        })
    };
    let at = |at_ms| (at_ms, parts.values().filter_map(|it| it.rates_at(at_ms)).reduce(merge));
    // Nodes sample at different moments, so only some would contribute to the oldest two points.
    let steps = (0..POINTS_MAX as u64 - 2).rev();
    steps.map(|back| at((now_ms / STEP_MS).saturating_sub(back) * STEP_MS)).collect()
}

/// The cluster's own steps are no node's, and have the node 0.
fn events(parts: &Parts, outlook: Option<&Outlook>) -> Vec<Event> {
    let step = |(at_ms, why): &(u64, String)| Event {
        at_ms: *at_ms,
        text: why.clone(),
        ..Event::default()
    };
    let steps: Vec<_> = outlook.into_iter().flat_map(|it| &it.steps).map(step).collect();
    let digests = parts.values().filter_map(|part| part.digest.as_ref());
    let mut events: Vec<_> = digests.flat_map(|digest| &digest.events).collect();
    events.cold_sort_by_key(|event| event.at_ms);
    // A step makes every node note an epoch, which must not crowd the steps out.
    events.drain(..events.len().saturating_sub(EVENTS_MAX));
    events.extend(&steps);
    events.cold_sort_by_key(|event| event.at_ms);
    events.into_iter().rev().cloned().collect()
}
