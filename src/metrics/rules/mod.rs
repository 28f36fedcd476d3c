//! The health rules: the single source for the probes, `ctl health`, the status page and the alerts.
//!
//! Each node applies every rule to itself, to its links and to the groups that it leads. A *finding* becomes a *problem*
//! when it outlasts the rule's grace period, and an alert when the problem lasts. Rules that count events look back
//! one minute and alert only after more than that, so that a single incident wakes nobody.

mod clients;
mod groups;
mod layout;
mod nodes;
mod resources;
mod security;
mod supervision;

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use sunstar_base::{ClusterVersion, GroupId, NodeId, WallTime};
use sunstar_placement::DEFAULT_REPLICAS;
use sunstar_reactor::{GroupMembers, GroupStatus};

pub use self::groups::{AWAITING_MEMBERS, CATCHING_UP, MAJORITY_DOWN, NO_LEADER, SLOTS_MOVING};
pub(crate) use self::nodes::{
    CORE_UNRESPONSIVE, check_redis_modes_agree, missing_report_problem, unresponsive_core_finding,
};
pub use self::nodes::{
    DRAINED_NODE_DOWN, NODE_DOWN, NODE_REFUSED, NODE_REMOVED, drained_node_down_message,
};
pub use self::supervision::RESTORE_UNFINISHED;
use crate::digest::Problem;
use crate::monitor::LISTED_ITEMS_MAX;
use crate::report::{CoreReport, NodeReport, PeerReport};
use crate::sample::{Sample, SampleInterval};

/// A health rule: one condition that indicates a problem.
#[derive(Debug)]
pub struct Rule {
    /// The rule's stable name, used in metric labels and JSON.
    pub name: &'static str,
    /// The urgency of a violation.
    pub severity: Severity,
    /// How many seconds a violation must last before it is reported.
    pub grace_s: u64,
    /// How long a problem lasts before its alert fires, in the notation of Prometheus; none if there is no alert.
    pub alert_after: Option<&'static str>,
    /// A description of the condition that triggers the rule.
    pub description: &'static str,
    /// The suggested fix for operators.
    pub remedy: &'static str,
    check: Check,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Informational: the condition is expected while an operator changes the cluster.
    #[default]
    Notice,
    /// Redundancy, speed or security is reduced, or a limit is near.
    Warning,
    /// Commands fail, or data is at risk.
    Critical,
}

/// A current violation of a health rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// The name of the rule.
    pub rule: &'static str,
    /// The affected object. It identifies the finding while the numbers in the message change.
    pub subject: String,
    /// A description of the violation.
    pub message: String,
}

/// The input of the membership health rules: a group's members as its leader reports them, and the intended ones.
#[derive(Clone, Copy, Debug)]
pub struct LedGroup<'a> {
    /// The group's actual membership.
    pub members: &'a GroupMembers,
    /// The group's members according to the shard map, ascending.
    pub target_members: &'a [NodeId],
    /// The target replica count: the policy's, limited by the number of available nodes.
    pub target_replica_count: usize,
}

/// The fields of a replica in `/status` that the rules need.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ReplicaHealthFields<'a> {
    /// The ID of the Raft group that the replica belongs to.
    pub group: GroupId,
    #[serde(borrow)]
    doubt: Option<&'a str>,
    quarantined: bool,
    recovering: bool,
    stalled: bool,
    lanes: Vec<LaneLag>,
}

#[derive(Debug, Deserialize)]
struct LaneLag {
    lane: GroupId,
    lag_us: u64,
}

/// The data about one node on which the health rules are evaluated.
pub(crate) struct RuleInput<'a> {
    pub node: NodeId,
    pub report: &'a NodeReport,
    pub wall_time: WallTime,
    /// The interval since the previous sample.
    pub last_interval: SampleInterval<'a>,
    /// The interval covering the last 50 to 60 seconds.
    pub last_minute: SampleInterval<'a>,
}

/// A rule's violations, as pairs of affected object and message.
type Violations = Vec<(String, String)>;

/// The kind of object that a health rule checks, with the function that describes each violation.
#[derive(Debug)]
enum Check {
    /// A check that needs no history, and whose violation makes the node unready at once.
    Readiness(fn(&NodeReport) -> Violations),
    WholeCluster(fn(&RuleInput<'_>) -> Violations),
    Node(fn(&RuleInput<'_>) -> Option<String>),
    /// A check of each core. The message is prefixed with the node and core.
    PerCore(fn(&RuleInput<'_>, &CoreReport) -> Option<String>),
    PerPeer(fn(&RuleInput<'_>, &PeerReport) -> Option<String>),
    /// A check of each local replica. The message is prefixed with the node.
    PerReplica(fn(&ReplicaHealthFields<'_>) -> Option<String>),
    /// A check of each local replica that leads its group.
    PerLeaderReplica(fn(&RuleInput<'_>, &GroupStatus) -> Option<String>),
    GroupMembership(fn(&LedGroup<'_>) -> Violations),
    /// A check of a counter's increase over the last minute: `(threshold, event name, counter getter)`.
    CountPerMinute(u64, &'static str, fn(&Sample) -> u64),
    /// A rule that fires when a core or node sends no status report. It has no check function.
    MissingReport,
    /// A rule that compares all nodes' summaries, so it runs only when an overview is requested.
    CompareAllNodes,
}

/// Iterates over all health rules, with those for root causes before those for their symptoms.
pub fn all_rules() -> impl Iterator<Item = &'static Rule> {
    [
        nodes::RULES,
        resources::RULES,
        groups::RULES,
        layout::RULES,
        supervision::RULES,
        clients::RULES,
        security::RULES,
    ]
    .into_iter()
    .flatten()
}

/// Applies the rules about a group's members.
pub fn check_membership(group: &LedGroup<'_>) -> Vec<Finding> {
    let apply = |rule: &Rule| match rule.check {
        Check::GroupMembership(check) => rule.to_findings(check(group)),
        _ => Vec::new(),
    };
    all_rules().flat_map(apply).collect()
}

/// Evaluates the per-replica health rules for one replica on `node`, and returns the violations.
pub fn check_replica(node: NodeId, replica: &ReplicaHealthFields<'_>) -> Vec<Finding> {
    let apply = |rule: &Rule| match rule.check {
        Check::PerReplica(check) => rule.to_findings(replica.run_check(node, check)),
        _ => Vec::new(),
    };
    all_rules().flat_map(apply).collect()
}

/// Whether [`check_membership`] applies the rule with this name.
pub fn is_membership_rule(name: &str) -> bool {
    all_rules().any(|rule| rule.name == name && matches!(rule.check, Check::GroupMembership(_)))
}

/// Whether the rule `name` can be evaluated from a node's `/readyz` and the replicas in its `/status`.
pub fn needs_only_node_status(name: &str) -> bool {
    let shows = |rule: &Rule| matches!(rule.check, Check::Readiness(_) | Check::PerReplica(_));
    all_rules().any(|rule| rule.name == name && shows(rule))
}

/// Whether the health rule `name` reports problems with a peer rather than with this node.
pub(crate) fn is_about_peer(name: &str) -> bool {
    all_rules().any(|rule| rule.name == name && matches!(rule.check, Check::PerPeer(_)))
}

pub(crate) fn decides_readiness(name: &str) -> bool {
    all_rules().any(|rule| rule.name == name && matches!(rule.check, Check::Readiness(_)))
}

impl NodeReport {
    /// Returns the reasons why the node is not ready; empty if it is ready. A node that fails the health checks of Redis
    /// clients is never ready, but the rules name the cause better.
    pub fn unready_reasons(&self) -> Vec<String> {
        let apply = |rule: &Rule| match rule.check {
            Check::Readiness(check) => check(self),
            _ => Vec::new(),
        };
        let mut reasons: Vec<_> = all_rules().flat_map(apply).map(|(_, message)| message).collect();
        if reasons.is_empty() {
            reasons.extend(self.cores.iter().find_map(|core| core.meters.gateway_outage.clone()));
        }
        reasons
    }
}

impl Rule {
    /// Creates a finding of this rule, for a violation that the caller detected itself.
    pub fn new_finding(&self, subject: impl Display, message: String) -> Finding {
        Finding { rule: self.name, subject: subject.to_string(), message }
    }

    pub(crate) fn new_problem(&self, reporter: NodeId, subject: &str, message: &str) -> Problem {
        Problem {
            rule: self.name.to_owned(),
            severity: self.severity,
            subject: subject.to_owned(),
            message: message.to_owned(),
            remedy: self.remedy.to_owned(),
            for_s: 0,
            nodes: vec![reporter],
            cause: String::new(),
        }
    }

    pub(crate) fn evaluate(&self, input: &RuleInput<'_>) -> Vec<Finding> {
        let RuleInput { node, report, .. } = *input;
        match self.check {
            Check::Readiness(check) => self.to_findings(check(report)),
            Check::WholeCluster(check) => self.to_findings(check(input)),
            Check::Node(check) => self.to_findings(violation_for(node, check(input))),
            Check::PerCore(check) => self.to_findings(per_core(report, |it| check(input, it))),
            Check::PerPeer(check) => self.to_findings(
                report.peers.iter().filter_map(|it| violation_for(it.node, check(input, it))),
            ),
            Check::PerReplica(check) => self.to_findings(
                report
                    .replicas()
                    .filter_map(|it| ReplicaHealthFields::from_status(it).run_check(node, check)),
            ),
            Check::PerLeaderReplica(check) => self.to_findings(
                report.led_groups().filter_map(|(_, it)| violation_for(it.group, check(input, it))),
            ),
            Check::GroupMembership(check) => {
                self.to_findings(led_groups(report).flat_map(|it| check(&it)))
            }
            Check::CountPerMinute(min, event, counter) => {
                let count = input.last_minute.increase(counter);
                let message = || format!("{node}: {event} in the last minute: {count}");
                self.to_findings(violation_for(node, (count >= min).then(message)))
            }
            Check::MissingReport | Check::CompareAllNodes => Vec::new(),
        }
    }

    fn to_findings(&self, found: impl IntoIterator<Item = (String, String)>) -> Vec<Finding> {
        let finding = |(subject, message)| Finding { rule: self.name, subject, message };
        found.into_iter().map(finding).collect()
    }
}

impl Finding {
    /// Converts this health rule violation into a `Problem`, leaving its list of reporting nodes empty.
    pub fn to_problem(&self) -> Problem {
        let rule = all_rules().find(|rule| rule.name == self.rule);
        Problem {
            rule: self.rule.to_owned(),
            severity: rule.map_or(Severity::Notice, |rule| rule.severity),
            subject: self.subject.clone(),
            message: self.message.clone(),
            remedy: rule.map_or("", |rule| rule.remedy).to_owned(),
            ..Problem::default()
        }
    }
}

impl Severity {
    /// The value of the label `severity`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl ReplicaHealthFields<'_> {
    fn from_status(status: &GroupStatus) -> Self {
        let GroupStatus { group, doubt, quarantined, recovering, stalled, .. } = *status;
        let lanes = status.lanes.iter().map(|it| LaneLag { lane: it.lane, lag_us: it.lag_us });
        Self { group, doubt, quarantined, recovering, stalled, lanes: lanes.collect() }
    }

    fn run_check(
        &self,
        node: NodeId,
        check: fn(&ReplicaHealthFields<'_>) -> Option<String>,
    ) -> Option<(String, String)> {
        check(self).map(|message| (format!("{}/{node}", self.group), format!("{node}: {message}")))
    }
}

/// Applies `check` to each core, and prefixes its messages with the core and the node.
fn per_core(report: &NodeReport, check: impl Fn(&CoreReport) -> Option<String>) -> Violations {
    let violation = |core: &CoreReport| {
        let (message, node, core) = (check(core)?, report.node, core.status.core.0);
        Some((format!("{node}/c{core}"), format!("core {core} of {node} {message}")))
    };
    report.cores.iter().filter_map(violation).collect()
}

fn led_groups(report: &NodeReport) -> impl Iterator<Item = LedGroup<'_>> {
    // Until the shard master responds, the policy's replica count is unknown, so assume the minimum.
    let has_policy =
        report.cluster_version().is_some_and(|it| ClusterVersion(it).rules().has_policy());
    let default = if has_policy { 1 } else { DEFAULT_REPLICAS };
    let wanted = report.outlook.as_ref().map_or(default, |it| it.policy.replicas.into());
    let target_replica_count = wanted.min(report.map.nodes.len() - report.map.draining.len());
    report.led_groups().filter_map(move |(members, _)| {
        let target_members = &report.map.group(members.group)?.members;
        Some(LedGroup { members, target_members, target_replica_count })
    })
}

fn violation_for(subject: impl Display, message: Option<String>) -> Option<(String, String)> {
    message.map(|message| (subject.to_string(), message))
}

/// Joins the first few `items` with commas, as in command-line arguments, and counts the rest.
pub(crate) fn join_truncated(items: &[impl Display]) -> String {
    let names: Vec<String> = items.iter().take(LISTED_ITEMS_MAX).map(ToString::to_string).collect();
    match items.len() - names.len() {
        0 => names.join(","),
        others => format!("{} and {others} more", names.join(",")),
    }
}
