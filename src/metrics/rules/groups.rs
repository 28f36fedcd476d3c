//! Rules about groups, their replicas and their slots.

use sunstar_base::collections::ColdSort;
use sunstar_base::{ClusterVersion, Incarnation, NodeId, is_majority};
use sunstar_placement::{FIRST_EPOCH, GroupInfo, META};
use sunstar_reactor::{GroupMembers, GroupStatus, MemberProgress};

use super::rule::{Check, LedGroup, Rule, RuleInput, Violations, violation_for};
use crate::problem::Severity::{Critical, Notice, Warning};
use crate::problem::join_truncated;
use crate::report::NodeReport;

/// For this many seconds after startup, a node assumes that peers it has never reached are still starting.
const STARTUP_GRACE_S: u64 = 300;

pub(super) const RULES: &[Rule] = &[
    MAJORITY_DOWN,
    AWAITING_MEMBERS,
    NO_LEADER,
    CATCHING_UP,
    Rule {
        name: "version_changing",
        severity: Notice,
        grace_s: 4,
        alert_after: Some("5m"),
        description: "A new or upgraded cluster is raising its version",
        remedy: "Wait a moment. Start a majority of each group, and all initial nodes of a new cluster.",
        check: Check::Readiness(check_initial_version),
    },
    Rule {
        name: "commit_stalled",
        severity: Critical,
        grace_s: 6,
        alert_after: Some("30s"),
        description: "A leader has new entries and commits none",
        remedy: "Check the disks and links of the members.",
        check: Check::PerLeaderReplica(|facts, now| {
            let before = facts.last_interval.from.report.replica(now.group)?;
            let stands =
                before.commit_index == now.commit_index && before.last_index > now.commit_index;
            stands
                .then(|| format!("{} commits nothing after entry {}", now.group, now.commit_index))
        }),
    },
    Rule {
        name: "elections_frequent",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A group's term rose by five within a minute",
        remedy: "Look for stalls, slow disks and packet loss.",
        check: Check::WholeCluster(frequent_elections),
    },
    Rule {
        name: "state_diverged",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("0s"),
        description: "Replicas were found to differ within the last minute",
        remedy: "Find the differing node in the logs and test its RAM.",
        check: Check::CountPerMinute(1, "state mismatches between replicas", |it| {
            it.report.sum(|core| core.status.divergences)
        }),
    },
    Rule {
        name: "group_recovering",
        severity: Critical,
        grace_s: 0,
        alert_after: Some("1m"),
        description: "A group serves nothing until all groups are reconciled after recover-quorum",
        remedy: "Start or recover g0 and the groups that the log of its leader names.",
        check: Check::PerReplica(|it| {
            it.recovering.then(|| format!("{} waits for the other groups", it.group))
        }),
    },
    Rule {
        name: "replica_quarantined",
        severity: Warning,
        grace_s: 0,
        alert_after: Some("5m"),
        description: "A replica serves nothing until it has the leader's state",
        remedy: "If this lasts, the log of the node says why.",
        check: Check::PerReplica(|it| {
            it.quarantined.then(|| format!("its replica of {} is quarantined", it.group))
        }),
    },
    Rule {
        name: "replica_in_doubt",
        severity: Warning,
        grace_s: 4,
        alert_after: Some("15m"),
        description: "A replica may have lost data and counts in no majority",
        remedy: "Keep the other members up until they have repaired it. If a majority is in doubt, see Lost majority in the recovery manual.",
        check: Check::PerReplica(|it| {
            let lost = match it.doubt? {
                "everything" => "all its data",
                "entries" => "log entries",
                other => other,
            };
            Some(format!("its replica of {} is in doubt: it may have lost {lost}", it.group))
        }),
    },
    Rule {
        name: "lane_lagging",
        severity: Critical,
        grace_s: 4,
        alert_after: Some("1m"),
        description: "A group has waited over 3 seconds for one of its lanes",
        remedy: "Check the node that leads the lane, and its links.",
        check: Check::PerReplica(|replica| {
            let slowest = replica.lanes.iter().max_by_key(|lane| lane.lag_us)?;
            let (group, lane, millis) = (replica.group, slowest.lane, slowest.lag_us / 1_000);
            (millis > 3_000)
                .then(|| format!("{group} waits for its lane {lane}, {millis} ms behind"))
        }),
    },
    Rule {
        name: "members_changing",
        severity: Notice,
        grace_s: 2,
        alert_after: Some("1h"),
        description: "A group's voters are not those of the shard map",
        remedy: "If this lasts, check that the new members are up and have room.",
        check: Check::GroupMembership(check_member_change),
    },
    Rule {
        name: "replica_down",
        severity: Warning,
        grace_s: 2,
        alert_after: Some("15m"),
        description: "A leader cannot reach a member of its group",
        remedy: "Bring the node back. `sunstar ctl plan` says when it is replaced.",
        check: Check::GroupMembership(|group| {
            check_members(group, |it| (!it.up).then(|| "is down".to_owned()))
        }),
    },
    Rule {
        name: "replica_lagging",
        severity: Warning,
        grace_s: 6,
        alert_after: Some("10m"),
        description: "A reachable member lacks over 1,000 entries",
        remedy: "Check its disk, load and network.",
        check: Check::GroupMembership(|group| {
            check_members(group, |it| {
                (it.up && it.lag > 1_000).then(|| format!("lacks {} entries", it.lag))
            })
        }),
    },
    Rule {
        name: "under_replicated",
        severity: Warning,
        grace_s: 2,
        alert_after: Some("15m"),
        description: "A group has fewer replicas than are set, although there are nodes for more",
        remedy: "Add a replica.",
        check: Check::GroupMembership(missing_replicas),
    },
    Rule {
        name: "move_stalled",
        severity: Warning,
        grace_s: 30,
        alert_after: Some("10m"),
        description: "None of a group's slots in transit has finished moving",
        remedy: "Check that both groups have leaders and the new owner has room.",
        check: Check::PerLeaderReplica(|facts, now| {
            let before = facts.last_interval.from.report.replica(now.group)?;
            let stands = (before.arriving, before.leaving) == (now.arriving, now.leaving);
            migration_message(now)
                .filter(|_| stands)
                .map(|text| format!("{text}, without progress"))
        }),
    },
    SLOTS_MOVING,
];

/// The rule for a group without a reachable majority. `ctl health` also evaluates it directly.
pub const MAJORITY_DOWN: Rule = Rule {
    name: "majority_down",
    severity: Critical,
    grace_s: 4,
    alert_after: Some("30s"),
    description: "No majority of a group's intended members is reachable, and no leader",
    remedy: "Bring the nodes back. `sunstar ctl gather --force` takes back slots that the group has not \
             received yet. The last resort is `sunstar recover-quorum`.",
    check: Check::WholeCluster(lost_majorities),
};

/// Alerts when a replica with no data still waits to contact its group's other members. Also used by `ctl health`.
pub const AWAITING_MEMBERS: Rule = Rule {
    name: "awaiting_members",
    severity: Critical,
    grace_s: 4,
    alert_after: Some("5m"),
    description: "An empty replica waits to meet the other members",
    remedy: "Start all initial nodes, or replace this node if it lost its disk.",
    check: Check::Readiness(|report| leaderless_replicas(report, true)),
};

/// The rule for a replica that knows no leader. `ctl health` also evaluates it directly.
pub const NO_LEADER: Rule = Rule {
    name: "no_leader",
    severity: Critical,
    grace_s: 4,
    alert_after: Some("30s"),
    description: "A replica knows no leader",
    remedy: "Make sure that most members run and reach each other.",
    check: Check::Readiness(missing_leaders),
};

/// The rule for a restarted node that is still applying its log. `ctl health` also evaluates it directly.
pub const CATCHING_UP: Rule = Rule {
    name: "catching_up",
    severity: Warning,
    grace_s: 2,
    alert_after: Some("15m"),
    description: "The node applies its log and what it has missed, or does not vote yet",
    remedy: "Wait, and restart no other node meanwhile.",
    check: Check::Readiness(check_catching_up),
};

/// The rule for a group with migrating slots. `ctl health` also evaluates it directly.
pub const SLOTS_MOVING: Rule = Rule {
    name: "slots_moving",
    severity: Notice,
    grace_s: 0,
    alert_after: Some("6h"),
    description: "A group has slots in transit",
    remedy: "Follow the progress with `sunstar ctl shards`.",
    check: Check::PerLeaderReplica(|_, replica| migration_message(replica)),
};

/// Finds groups without a reachable majority. Every node checks every group, since all of a group's members may be down.
///
/// A starting cluster is exempt: it has lost nothing, and must not be advised to force a quorum. The readiness rules
/// report what it is waiting for.
fn lost_majorities(RuleInput { report, .. }: &RuleInput<'_>) -> Violations {
    if report.replicas_for_readiness().any(is_empty_awaiting_members) {
        return Vec::new();
    }
    let is_starting =
        report.uptime_s < STARTUP_GRACE_S && report.replicas().any(|it| it.leader.is_none());
    let is_down = |node: &NodeId| report.peer(*node).is_some_and(|peer| !peer.up);
    let is_expected = |node: &NodeId| {
        is_starting && report.peer(*node).is_some_and(|peer| peer.incarnation == Incarnation(0))
    };
    let check = |GroupInfo { id, members, .. }: &GroupInfo| {
        let down: Vec<_> = members.iter().copied().filter(is_down).collect();
        // A leader proves a majority of the actual voters, which a forced quorum has made fewer than the map's members.
        let is_lost = report.replica(*id).is_none_or(|it| it.leader.is_none_or(|it| is_down(&it)))
            && !is_majority(members, |it| !down.contains(&it))
            && !down.iter().all(is_expected);
        let message = || format!("{id} has no majority without {}", join_truncated(&down));
        violation_for(id, is_lost.then(message))
    };
    // A group that owns no slots may still store slots that are migrating away.
    let owners = report.map.owning_groups();
    let slots_move = report.replicas_for_readiness().any(|it| it.arriving + it.leaving > 0);
    let is_needed = |it: &&GroupInfo| {
        it.id == META || owners.binary_search(&it.id).is_ok() || slots_move && it.id.lane() == 0
    };
    report.map.all_groups().filter(is_needed).filter_map(check).collect()
}

fn is_empty_awaiting_members(replica: &GroupStatus) -> bool {
    replica.leader.is_none() && replica.doubt == Some("everything") && !replica.awaits.is_empty()
}

fn leaderless_replicas(report: &NodeReport, is_empty: bool) -> Violations {
    let replicas =
        report.replicas_for_readiness().filter(|it| is_empty_awaiting_members(it) == is_empty);
    replicas.filter_map(|it| violation_for(it.group, it.unready_reason())).collect()
}

/// Finds replicas without a leader. For a node without replicas, checks instead whether it has lost them or cannot
/// reach the shard master.
fn missing_leaders(report: &NodeReport) -> Violations {
    // Skip a removed node: leaders no longer contact it, and the rule's remedy would not help.
    if report.removed {
        return Vec::new();
    }
    let is_down =
        |&node: &NodeId| node == report.node || report.peer(node).is_some_and(|it| !it.up);
    let is_cut_off = !report.peers.is_empty() && report.map.meta.members.iter().all(is_down);
    let node = report.node;
    let was_hosted =
        |group: &GroupInfo| group.founders.contains(&node) && group.members.contains(&node);
    let message = if report.replicas().any(|it| it.is_assigned_to(node, &report.map)) {
        return leaderless_replicas(report, false);
    } else if report.map.all_groups().any(was_hosted) {
        format!(
            "{node} has lost its replicas. If its data directory is new, let it in with `sunstar ctl member replace {node}`"
        )
    } else if is_cut_off {
        format!("{node} reaches no member of g0")
    } else {
        return Vec::new();
    };
    vec![(node.to_string(), message)]
}

/// Reports replicas that are still applying their log, or else those that do not vote. Leaderless ones are covered by
/// other rules.
fn check_catching_up(report: &NodeReport) -> Violations {
    let behind = report
        .replicas_for_readiness()
        .filter(|it| it.catching_up > 0 && it.unready_reason().is_none());
    let (groups, entries): (Vec<_>, Vec<_>) = behind.map(|it| (it.group, it.catching_up)).unzip();
    let (node, entries) = (report.node, entries.iter().sum::<u64>());
    let message = || {
        let groups = join_truncated(&groups);
        format!("{node} is recovering: {entries} log entries left to apply in {groups}")
    };
    Vec::from_iter(violation_for(
        node,
        (entries > 0).then(message).or_else(|| missing_votes(report)),
    ))
}

fn missing_votes(report: &NodeReport) -> Option<String> {
    let groups = report.cores.iter().flat_map(|core| &core.status.groups_lacking_vote);
    let mut groups: Vec<_> = groups.copied().collect();
    groups.cold_sort();
    let is_cause = !groups.is_empty()
        && missing_leaders(report).is_empty()
        && leaderless_replicas(report, true).is_empty();
    is_cause.then(|| format!("{} does not vote in {} yet", report.node, join_truncated(&groups)))
}

/// Reports the groups that have yet to log a version at which they serve, which makes the node unready. A group that is
/// added to a running cluster is ignored, because it would make many nodes unready at once.
fn check_initial_version(report: &NodeReport) -> Violations {
    let is_founded =
        |it: &GroupStatus| report.map.group(it.group).is_some_and(|it| it.born == FIRST_EPOCH);
    let check = |it: &GroupStatus| {
        let waits =
            it.leader.is_some() && it.group.lane() == 0 && !ClusterVersion(it.version).is_served();
        let message = || format!("group {} is raising its version from {}", it.group, it.version);
        violation_for(it.group, (waits && is_founded(it)).then(message))
    };
    report.replicas().filter_map(check).collect()
}

/// Finds groups with frequent elections. Every member checks, because no leader may last long enough to do so.
fn frequent_elections(input: &RuleInput<'_>) -> Violations {
    let check = |now: &GroupStatus| {
        // Skip a replica that had no leader a minute ago: its term may have risen by catching up, not by new elections.
        let before =
            input.last_minute.from.report.replica(now.group).filter(|it| it.leader.is_some())?;
        let (group, terms) = (now.group, now.term.0.saturating_sub(before.term.0));
        let message = || format!("{group} had {terms} elections in the last minute");
        violation_for(group, (terms >= 5).then(message))
    };
    input.report.replicas().filter_map(check).collect()
}

fn check_member_change(led: &LedGroup<'_>) -> Violations {
    let GroupMembers { group, voters, outgoing, voters_next, .. } = led.members;
    let mut voters = voters.clone();
    voters.cold_sort();
    let changes = voters != led.target_members || !outgoing.is_empty() || !voters_next.is_empty();
    let next = if voters_next.is_empty() { led.target_members } else { voters_next };
    let message = || {
        let (from, to) = (join_truncated(&voters), join_truncated(next));
        format!("{group} is changing its members from {from} to {to}")
    };
    Vec::from_iter(violation_for(group, changes.then(message)))
}

fn missing_replicas(led: &LedGroup<'_>) -> Violations {
    let (group, actual, target) =
        (led.members.group, led.target_members.len(), led.target_replica_count);
    let message = || {
        format!(
            "{group} has {actual} of {target} replicas; `sunstar ctl group add {group} NODE` adds one"
        )
    };
    Vec::from_iter(violation_for(group, (actual < target && group.lane() == 0).then(message)))
}

fn check_members(led: &LedGroup<'_>, check: fn(&MemberProgress) -> Option<String>) -> Violations {
    let describe = |member: &MemberProgress| {
        let (group, node, message) = (led.members.group, member.node, check(member)?);
        Some((format!("{group}/{node}"), format!("{group}: the replica on {node} {message}")))
    };
    led.members.replicas.iter().filter_map(describe).collect()
}

fn migration_message(replica: &GroupStatus) -> Option<String> {
    let &GroupStatus { group, arriving, leaving, .. } = replica;
    (arriving + leaving > 0)
        .then(|| format!("{group} has {arriving} slots to receive and {leaving} to give up"))
}
