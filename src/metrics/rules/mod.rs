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
mod rule;
mod security;
mod supervision;

use sunstar_base::NodeId;

pub use self::groups::{AWAITING_MEMBERS, CATCHING_UP, MAJORITY_DOWN, NO_LEADER, SLOTS_MOVING};
pub(crate) use self::nodes::{CORE_UNRESPONSIVE, check_redis_modes_agree, missing_report_problem};
pub use self::nodes::{
    DRAINED_NODE_DOWN, NODE_DOWN, NODE_REFUSED, NODE_REMOVED, drained_node_down_message,
};
use self::rule::Check;
pub(crate) use self::rule::RuleInput;
pub use self::rule::{Finding, LedGroup, ReplicaHealthFields, Rule};
pub use crate::problem::Severity;
use crate::problem::{Problem, SYMPTOM_RULE};
use crate::report::NodeReport;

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
    /// Returns why the node is not ready; nothing if it is. Probes, `ctl`, `dev` and the status page all show this verdict.
    ///
    /// A node that fails the health checks of Redis clients is never ready, but the rules name the cause better.
    pub fn unready_findings(&self) -> Vec<Finding> {
        let apply = |rule: &Rule| match rule.check {
            Check::Readiness(check) => rule.to_findings(check(self)),
            _ => Vec::new(),
        };
        let mut findings: Vec<_> = all_rules().flat_map(apply).collect();
        if findings.is_empty() {
            let outage = self.cores.iter().find_map(|core| core.meters.gateway_outage.clone());
            let subject = self.node.to_string();
            findings.extend(outage.map(|message| Finding { rule: SYMPTOM_RULE, subject, message }));
        }
        findings
    }

    /// Returns the messages of [`Self::unready_findings`].
    pub fn unready_reasons(&self) -> Vec<String> {
        self.unready_findings().into_iter().map(|it| it.message).collect()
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
