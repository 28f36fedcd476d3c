//! The health rules: the one definition of what can be wrong, behind the probes, `ctl health`, the page and the alerts.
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
use sunstar_placement::REPLICAS;
use sunstar_reactor::{GroupMembers, GroupStatus};

pub use self::groups::{AWAITING_MEMBERS, CATCHING_UP, MAJORITY_DOWN, NO_LEADER, SLOTS_MOVING};
pub(crate) use self::nodes::{CORE_UNRESPONSIVE, differing_modes, not_reporting, unresponsive};
pub use self::nodes::{DRAINED_NODE_DOWN, NODE_DOWN, NODE_REFUSED, NODE_REMOVED, drained_text};
use crate::digest::Problem;
use crate::monitor::NAMED_MAX;
use crate::report::{CoreReport, NodeReport, PeerReport};
use crate::sample::{Sample, Span};

/// One thing that can be wrong.
#[derive(Debug)]
pub struct Rule {
    /// Its stable name, in labels and JSON.
    pub name: &'static str,
    /// How urgent it is.
    pub severity: Severity,
    /// For how many seconds a finding is ignored.
    pub grace_s: u64,
    /// How long a problem lasts before its alert fires, in the notation of Prometheus; none if there is no alert.
    pub alert_after: Option<&'static str>,
    /// When it applies.
    pub condition: &'static str,
    /// What to do then.
    pub remedy: &'static str,
    check: Check,
}

/// How urgent a problem is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Expected while an operator changes the cluster.
    #[default]
    Notice,
    /// Redundancy, speed or security is reduced, or a limit is near.
    Warning,
    /// Commands fail, or data is at risk.
    Critical,
}

/// A rule applies to something at this moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finding {
    /// The name of the rule.
    pub rule: &'static str,
    /// What it applies to. This stays the same while the figures in the message change.
    pub subject: String,
    /// What is wrong.
    pub message: String,
}

/// A group as its leader reports it.
#[derive(Clone, Copy, Debug)]
pub struct LedGroup<'a> {
    /// Its actual members.
    pub members: &'a GroupMembers,
    /// Its members by the shard map, ascending.
    pub intended: &'a [NodeId],
    /// How many it could have: as many as the policy wants, where there are the nodes.
    pub replicas: usize,
}

/// The fields of a replica in `/status` that the rules need.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Replica<'a> {
    /// Its group.
    pub group: GroupId,
    #[serde(borrow)]
    doubt: Option<&'a str>,
    quarantined: bool,
    recovering: bool,
    stalled: bool,
    lanes: Vec<Lane>,
}

#[derive(Debug, Deserialize)]
struct Lane {
    lane: GroupId,
    lag_us: u64,
}

/// What the rules see of a node.
pub(crate) struct Facts<'a> {
    pub node: NodeId,
    pub report: &'a NodeReport,
    pub wall: WallTime,
    /// Since the previous sample.
    pub step: Span<'a>,
    /// The last 50 to 60 seconds.
    pub minute: Span<'a>,
}

/// Subjects with their messages.
type Found = Vec<(String, String)>;

/// What a rule is applied to. The functions return a message for each thing that is wrong.
#[derive(Debug)]
enum Check {
    /// Needs no history, and makes the node unready at once.
    Readiness(fn(&NodeReport) -> Found),
    Cluster(fn(&Facts<'_>) -> Found),
    Node(fn(&Facts<'_>) -> Option<String>),
    /// The message is prefixed with the node and core.
    Core(fn(&Facts<'_>, &CoreReport) -> Option<String>),
    Peer(fn(&Facts<'_>, &PeerReport) -> Option<String>),
    /// The message is prefixed with the node.
    Replica(fn(&Replica<'_>) -> Option<String>),
    /// Each replica here that leads its group.
    Leader(fn(&Facts<'_>, &GroupStatus) -> Option<String>),
    Members(fn(&LedGroup<'_>) -> Found),
    /// At least so many events within the last minute, and what to call them.
    Count(u64, &'static str, fn(&Sample) -> u64),
    /// Found by the absence of a report.
    Silence,
    /// Found by comparing the digests of all nodes, so only while somebody looks.
    Comparison,
}

/// Every rule, causes before their effects.
pub fn all() -> impl Iterator<Item = &'static Rule> {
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
pub fn check_group(group: &LedGroup<'_>) -> Vec<Finding> {
    let apply = |rule: &Rule| match rule.check {
        Check::Members(check) => rule.findings(check(group)),
        _ => Vec::new(),
    };
    all().flat_map(apply).collect()
}

/// Applies the rules about one replica on `node`.
pub fn check_replica(node: NodeId, replica: &Replica<'_>) -> Vec<Finding> {
    let apply = |rule: &Rule| match rule.check {
        Check::Replica(check) => rule.findings(replica.check(node, check)),
        _ => Vec::new(),
    };
    all().flat_map(apply).collect()
}

/// Whether [`check_group`] applies the rule with this name.
pub fn is_about_members(name: &str) -> bool {
    all().any(|rule| rule.name == name && matches!(rule.check, Check::Members(_)))
}

/// Whether the rule with this name follows from a node's `/readyz` and the replicas in its `/status`.
pub fn shows_in_status(name: &str) -> bool {
    let shows = |rule: &Rule| matches!(rule.check, Check::Readiness(_) | Check::Replica(_));
    all().any(|rule| rule.name == name && shows(rule))
}

/// Whether the subject of the rule with this name is another node.
pub(crate) fn is_about_peer(name: &str) -> bool {
    all().any(|rule| rule.name == name && matches!(rule.check, Check::Peer(_)))
}

pub(crate) fn decides_readiness(name: &str) -> bool {
    all().any(|rule| rule.name == name && matches!(rule.check, Check::Readiness(_)))
}

impl NodeReport {
    /// What keeps the node from being ready.
    pub fn reasons(&self) -> Vec<String> {
        let apply = |rule: &Rule| match rule.check {
            Check::Readiness(check) => check(self),
            _ => Vec::new(),
        };
        all().flat_map(apply).map(|(_, message)| message).collect()
    }
}

impl Rule {
    /// A finding that the caller has made by itself.
    pub fn finding(&self, subject: impl Display, message: String) -> Finding {
        Finding { rule: self.name, subject: subject.to_string(), message }
    }

    pub(crate) fn problem(&self, reporter: NodeId, subject: &str, message: &str) -> Problem {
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

    pub(crate) fn apply(&self, facts: &Facts<'_>) -> Vec<Finding> {
        let Facts { node, report, .. } = *facts;
        match self.check {
            Check::Readiness(check) => self.findings(check(report)),
            Check::Cluster(check) => self.findings(check(facts)),
            Check::Node(check) => self.findings(about(node, check(facts))),
            Check::Core(check) => self.findings(report.cores.iter().filter_map(|core| {
                let (message, core) = (check(facts, core)?, core.status.core.0);
                Some((format!("{node}/c{core}"), format!("core {core} of {node} {message}")))
            })),
            Check::Peer(check) => {
                self.findings(report.peers.iter().filter_map(|it| about(it.node, check(facts, it))))
            }
            Check::Replica(check) => {
                self.findings(report.replicas().filter_map(|it| Replica::of(it).check(node, check)))
            }
            Check::Leader(check) => {
                self.findings(report.led().filter_map(|(_, it)| about(it.group, check(facts, it))))
            }
            Check::Members(check) => self.findings(led_groups(report).flat_map(|it| check(&it))),
            Check::Count(min, what, counter) => {
                let count = facts.minute.growth(counter);
                let message = || format!("{node}: {what} in the last minute: {count}");
                self.findings(about(node, (count >= min).then(message)))
            }
            Check::Silence | Check::Comparison => Vec::new(),
        }
    }

    fn findings(&self, found: impl IntoIterator<Item = (String, String)>) -> Vec<Finding> {
        found
            .into_iter()
            .map(|(subject, message)| Finding { rule: self.name, subject, message })
            .collect()
    }
}

impl Finding {
    /// The same as a problem that no node has reported.
    pub fn to_problem(&self) -> Problem {
        let rule = all().find(|rule| rule.name == self.rule);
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

impl Replica<'_> {
    fn of(status: &GroupStatus) -> Self {
        let GroupStatus { group, doubt, quarantined, recovering, stalled, .. } = *status;
        let lanes = status.lanes.iter().map(|it| Lane { lane: it.lane, lag_us: it.lag_us });
        Self { group, doubt, quarantined, recovering, stalled, lanes: lanes.collect() }
    }

    fn check(
        &self,
        node: NodeId,
        check: fn(&Replica<'_>) -> Option<String>,
    ) -> Option<(String, String)> {
        check(self).map(|message| (format!("{}/{node}", self.group), format!("{node}: {message}")))
    }
}

fn led_groups(report: &NodeReport) -> impl Iterator<Item = LedGroup<'_>> {
    // Until the shard master has answered, the policy may be any.
    let has_policy =
        report.cluster_version().is_some_and(|it| ClusterVersion(it).rules().has_policy());
    let wanted = report
        .outlook
        .as_ref()
        .map_or(if has_policy { 1 } else { REPLICAS }, |it| it.policy.replicas.into());
    let replicas = wanted.min(report.map.nodes.len() - report.map.draining.len());
    report.led().filter_map(move |(members, _)| {
        Some(LedGroup { members, intended: &report.map.group(members.group)?.members, replicas })
    })
}

fn about(subject: impl Display, message: Option<String>) -> Option<(String, String)> {
    message.map(|message| (subject.to_string(), message))
}

/// The first few of `items`, as the command line takes them.
pub(crate) fn named(items: &[impl Display]) -> String {
    let names: Vec<String> = items.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    match items.len() - names.len() {
        0 => names.join(","),
        others => format!("{} and {others} more", names.join(",")),
    }
}
