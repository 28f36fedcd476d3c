//! What a health rule consists of, and how it is evaluated.

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, NodeId, WallTime};
use sunstar_reactor::{GroupMembers, GroupStatus};

use crate::problem::{Problem, Severity};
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
    pub(super) check: Check,
}

/// A current violation of a health rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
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
    pub(super) doubt: Option<&'a str>,
    pub(super) quarantined: bool,
    pub(super) recovering: bool,
    pub(super) stalled: bool,
    pub(super) lanes: Vec<LaneLag>,
}

#[derive(Debug, Deserialize)]
pub(super) struct LaneLag {
    pub(super) lane: GroupId,
    pub(super) lag_us: u64,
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
pub(super) type Violations = Vec<(String, String)>;

/// The kind of object that a health rule checks, with the function that describes each violation.
#[derive(Debug)]
pub(super) enum Check {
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

impl Rule {
    /// Creates a finding of this rule, for a violation that the caller detected itself.
    pub fn new_finding(&self, subject: impl Display, message: String) -> Finding {
        Finding { rule: self.name, subject: subject.to_string(), message }
    }

    pub(crate) fn new_problem(&self, reporter: NodeId, subject: &str, message: &str) -> Problem {
        let finding = self.new_finding(subject, message.to_owned());
        Problem { nodes: vec![reporter], ..finding.to_problem() }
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

    pub(super) fn to_findings(
        &self,
        found: impl IntoIterator<Item = (String, String)>,
    ) -> Vec<Finding> {
        let finding = |(subject, message)| Finding { rule: self.name, subject, message };
        found.into_iter().map(finding).collect()
    }
}

impl ReplicaHealthFields<'_> {
    fn from_status(status: &GroupStatus) -> Self {
        let GroupStatus { group, doubt, quarantined, recovering, stalled, .. } = *status;
        let lanes = status.lanes.iter().map(|it| LaneLag { lane: it.lane, lag_us: it.lag_us });
        Self { group, doubt, quarantined, recovering, stalled, lanes: lanes.collect() }
    }

    pub(super) fn run_check(
        &self,
        node: NodeId,
        check: fn(&ReplicaHealthFields<'_>) -> Option<String>,
    ) -> Option<(String, String)> {
        check(self).map(|message| (format!("{}/{node}", self.group), format!("{node}: {message}")))
    }
}

/// Applies `check` to each core, and prefixes its messages with the core and the node.
pub(super) fn per_core(
    report: &NodeReport,
    check: impl Fn(&CoreReport) -> Option<String>,
) -> Violations {
    let violation = |core: &CoreReport| {
        let (message, node, core) = (check(core)?, report.node, core.status.core.0);
        Some((format!("{node}/c{core}"), format!("core {core} of {node} {message}")))
    };
    report.cores.iter().filter_map(violation).collect()
}

fn led_groups(report: &NodeReport) -> impl Iterator<Item = LedGroup<'_>> {
    // Until the shard master responds, the policy's replica count is unknown, so assume the minimum.
    let wanted = report.outlook.as_ref().map_or(1, |it| it.policy.replicas.into());
    let target_replica_count = wanted.min(report.map.nodes.len() - report.map.draining.len());
    report.led_groups().filter_map(move |(members, _)| {
        let target_members = &report.map.group(members.group)?.members;
        Some(LedGroup { members, target_members, target_replica_count })
    })
}

pub(super) fn violation_for(
    subject: impl Display,
    message: Option<String>,
) -> Option<(String, String)> {
    message.map(|message| (subject.to_string(), message))
}
