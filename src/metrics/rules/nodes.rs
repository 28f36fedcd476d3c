//! Rules about nodes and the links between them.

use std::collections::BTreeMap;

use sunstar_base::{ClusterVersion, NodeId};
use sunstar_peering::clocks_apart;
use sunstar_placement::ShardMap;

use super::rule::{Check, Rule, RuleInput, Violations, violation_for};
use crate::problem::Severity::{Critical, Notice, Warning};
use crate::problem::{Problem, join_truncated};
use crate::report::{PeerReport, REMOVED_MESSAGE, RedisListener};

pub(super) const RULES: &[Rule] = &[
    NODE_REMOVED,
    NODE_REFUSED,
    Rule {
        name: "node_too_old",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("1m"),
        description: "Another node knows no version that is served",
        remedy: "Start all nodes with this release, without `--cluster-version-max`.",
        check: Check::PerPeer(|_, peer| {
            let newest = peer.knows.filter(|&it| !ClusterVersion(it).is_served())?;
            Some(format!(
                "{} is refused, because it knows only cluster version {newest}",
                peer.node
            ))
        }),
    },
    NODE_DOWN,
    DRAINED_NODE_DOWN,
    Rule {
        name: "node_flapping",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "Another node was lost three times within a minute",
        remedy: "Look for crashes in its log, and for packet loss.",
        check: Check::PerPeer(|facts, peer| {
            let losses = facts
                .last_minute
                .increase(|it| it.report.peer(peer.node).map_or(0, |it| it.losses));
            (losses >= 3)
                .then(|| format!("{} was lost {losses} times in the last minute", peer.node))
        }),
    },
    Rule {
        name: "link_slow",
        severity: Warning,
        grace_s: 10,
        alert_after: Some("5m"),
        description: "A round trip to another node takes over 400 ms",
        remedy: "Check the network and the load of both nodes.",
        check: Check::PerPeer(|facts, peer| {
            let (from, to, millis) = (facts.node, peer.node, peer.round_trip?.0 / 1_000);
            (millis > 400).then(|| format!("a round trip from {from} to {to} takes {millis} ms"))
        }),
    },
    Rule {
        name: "clock_skew",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A node's clock is over 500 ms from the median",
        remedy: "Check its time synchronisation.",
        check: Check::WholeCluster(skewed_clocks),
    },
    Rule {
        name: "client_port_unreachable",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("1m"),
        description: "Another node is up, but commands cannot be forwarded to its client address",
        remedy: "Check its `--client-addr` and `--join-as`, its limit on clients, and the network to that port.",
        check: Check::PerPeer(|RuleInput { report, .. }, &PeerReport { node, up, watched, .. }| {
            let fails =
                report.cores.iter().any(|core| core.meters.unresponsive_nodes.contains(&node));
            let address = &report.map.node(node)?.client_address;
            (up && watched && fails).then(|| {
                format!("{node} is up, but does not answer at its client address {address}")
            })
        }),
    },
    Rule {
        name: "redis_address_missing",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("15m"),
        description: "Another node has no `--resp-addr`, so others stand in for it with cluster clients",
        remedy: "Restart it with `--resp-addr`.",
        check: Check::PerPeer(|facts, peer| {
            let lacks = facts.report.redirects_redis && peer.up && !peer.serves_redis;
            let problem = "serves no Redis clients in cluster mode: other nodes forward to it";
            lacks.then(|| format!("{} {problem}", peer.node))
        }),
    },
    REDIS_MODES_DIFFER,
    CORE_UNRESPONSIVE,
    Rule {
        name: "node_draining",
        severity: Notice,
        grace_s: 0,
        alert_after: Some("1d"),
        description: "The node is marked as draining",
        remedy: "Finish with `sunstar ctl decommission` or `sunstar ctl undrain`.",
        check: Check::Node(|it| {
            it.report.map.draining.contains(&it.node).then(|| format!("{} is draining", it.node))
        }),
    },
    Rule {
        name: "upgrade_pending",
        severity: Notice,
        grace_s: 10,
        alert_after: Some("7d"),
        description: "The cluster version is older than this program supports, or newer than another node does",
        remedy: "Upgrade all nodes, remove `--cluster-version-max`, and start or decommission those that are down.",
        check: Check::Node(check_pending_upgrade),
    },
    NODE_NOT_REPORTING,
];

/// Reports if the nodes do not all use the newest cluster version, and what prevents that.
fn check_pending_upgrade(input: &RuleInput<'_>) -> Option<String> {
    let (report, known) = (input.report, ClusterVersion::NEWEST.0);
    // The cluster version in use is known only once every replica has applied its log.
    let is_known =
        report.replicas_for_readiness().all(|it| it.leader.is_some() && it.catching_up == 0);
    let used = report.cluster_version().filter(|_| is_known)?;
    let peers = |predicate: &dyn Fn(&PeerReport) -> bool| {
        let nodes: Vec<_> =
            report.peers.iter().filter(|it| predicate(it)).map(|it| it.node).collect();
        (!nodes.is_empty()).then(|| join_truncated(&nodes))
    };
    let too_old = peers(&|it| it.knows.is_some_and(|supported| supported < used));
    if used == known && too_old.is_none() {
        return None;
    }
    let down = peers(&|it| used < known && it.watched && !it.up);
    let causes = [
        down.map(|nodes| format!("; the upgrade cannot finish with {nodes} down")),
        too_old.map(|nodes| {
            format!(
                "; the program or --cluster-version-max of {nodes} is older than the cluster, and \
                 an older program cannot take replicas"
            )
        }),
    ];
    let causes: String = causes.into_iter().flatten().collect();
    Some(format!("{} uses cluster version {used} and supports {known}{causes}", input.node))
}

/// The rule for a removed node that is still running. `ctl health` also evaluates it directly.
pub const NODE_REMOVED: Rule = Rule {
    name: "node_removed",
    severity: Warning,
    grace_s: 0,
    alert_after: Some("10m"),
    description: "The node runs although it was removed from the cluster",
    remedy: "Stop it and remove it from `--admin-addr` and the scrape targets.",
    check: Check::Readiness(|it| {
        let message = || format!("{} {REMOVED_MESSAGE}", it.node);
        Vec::from_iter(violation_for(it.node, it.removed.then(message)))
    }),
};

/// The rule for a node rejected for a changed data directory. `ctl health` also evaluates it directly.
pub const NODE_REFUSED: Rule = Rule {
    name: "node_refused",
    severity: Warning,
    grace_s: 0,
    alert_after: Some("1m"),
    description: "A node connects with another data directory than it had",
    remedy: "Mount its disk, or replace the node if the data is lost.",
    check: Check::WholeCluster(refused_nodes),
};

/// The rule for an unreachable node. `ctl health` also evaluates it directly.
pub const NODE_DOWN: Rule = Rule {
    name: "node_down",
    severity: Warning,
    grace_s: 2,
    alert_after: Some("1m"),
    description: "Another node is unreachable",
    remedy: "Start it, or check the network to its peer port. The log says if its password or release is refused.",
    check: Check::PerPeer(|facts, peer| {
        let is_lost =
            facts.report.outlook.as_ref().is_some_and(|it| it.policy.lost.contains(&peer.node));
        let more =
            if is_lost { ", and was replaced: `sunstar ctl decommission` removes it" } else { "" };
        (!peer.up && !is_drained(&facts.report.map, peer.node))
            .then(|| format!("{} is down or unreachable{more}", peer.node))
    }),
};

/// The rule for an unreachable drained node. `ctl health` also evaluates it directly.
pub const DRAINED_NODE_DOWN: Rule = Rule {
    name: "drained_node_down",
    severity: Warning,
    grace_s: 2,
    alert_after: Some("1h"),
    description: "A node that was drained is unreachable",
    remedy: "No data depends on it. If it is gone for good, run `sunstar ctl decommission`.",
    check: Check::PerPeer(|facts, peer| {
        (!peer.up && is_drained(&facts.report.map, peer.node))
            .then(|| drained_node_down_message(peer.node))
    }),
};

/// The message of [`DRAINED_NODE_DOWN`].
pub fn drained_node_down_message(node: NodeId) -> String {
    format!("{node} is drained and down")
}

/// Whether `node` is draining and has no replicas left. It keeps any that no other node can take.
fn is_drained(map: &ShardMap, node: NodeId) -> bool {
    map.draining.contains(&node) && !map.all_groups().any(|it| it.members.contains(&node))
}

pub(crate) const CORE_UNRESPONSIVE: Rule = Rule {
    name: "core_unresponsive",
    severity: Critical,
    grace_s: 4,
    alert_after: Some("30s"),
    description: "A core does not answer",
    remedy: "Read the log of the node, and restart it.",
    check: Check::MissingReport,
};

const NODE_NOT_REPORTING: Rule = Rule {
    name: "node_not_reporting",
    severity: Notice,
    grace_s: 0,
    alert_after: None,
    description: "Another node is up but sends no figures for the status page",
    remedy: "Upgrade it, or give it an `--admin-addr`.",
    check: Check::MissingReport,
};

/// The rule for nodes with different Redis listener modes. It is only a notice, as that may be intended or part of a
/// rolling change.
const REDIS_MODES_DIFFER: Rule = Rule {
    name: "redis_modes_differ",
    severity: Notice,
    grace_s: 0,
    alert_after: None,
    description: "Some nodes have a listener for plain or for cluster clients that others lack. Only the page and `ctl health` show this",
    remedy: "Unless this is intended, restart the nodes with the same kinds of listener (`--resp-plain-addr`, `--resp-addr`, `--resp-forward`).",
    check: Check::CompareAllNodes,
};

pub(crate) fn check_redis_modes_agree<'a>(
    reporter: NodeId,
    nodes: impl Iterator<Item = (NodeId, &'a [RedisListener])>,
) -> Option<Problem> {
    let mut modes = BTreeMap::<_, Vec<NodeId>>::new();
    for (node, listeners) in nodes {
        let has = |forward| listeners.iter().any(|it| it.forward == forward);
        let mode = match (has(true), has(false)) {
            (true, true) => "served in both modes",
            (true, false) => "forwarded",
            (false, true) => "answered with MOVED",
            (false, false) => continue,
        };
        modes.entry(mode).or_default().push(node);
    }
    let odd = modes.values().min_by_key(|nodes| nodes.len()).filter(|_| modes.len() > 1)?;
    let parts =
        modes.iter().rev().map(|(mode, nodes)| format!("{mode} by {}", join_truncated(nodes)));
    let parts: Vec<_> = parts.collect();
    let message = format!("Redis commands are {} but {}", parts[0], parts[1..].join(" and "));
    Some(REDIS_MODES_DIFFER.new_problem(reporter, &odd[0].to_string(), &message))
}

pub(crate) fn missing_report_problem(reporter: NodeId, node: NodeId) -> Problem {
    let message = format!("{node} sends no figures, so its own problems are not shown");
    NODE_NOT_REPORTING.new_problem(reporter, &node.to_string(), &message)
}

fn refused_nodes(input: &RuleInput<'_>) -> Violations {
    let refused = input.report.refused.iter();
    refused
        .map(|it| (it.node.to_string(), format!("{} is refused; {}", it.node, it.remedy)))
        .collect()
}

fn skewed_clocks(input: &RuleInput<'_>) -> Violations {
    let peers = input.report.peers.iter().filter(|peer| peer.up);
    let clocks: Vec<_> = peers.filter_map(|peer| Some((peer.node, peer.clock?))).collect();
    let describe = |(node, ahead): (NodeId, i64)| {
        let (millis, word) =
            (ahead.unsigned_abs() / 1_000, if ahead > 0 { "ahead of" } else { "behind" });
        let message = format!("the clock of {node} is {millis} ms {word} that of the other nodes");
        (node.to_string(), message)
    };
    clocks_apart(input.node, &clocks).into_iter().map(describe).collect()
}
