//! `sunstar ctl health`: whether all is as it should be, and if not, what is not.
//!
//! Scripts wait for this command, so it applies the rules about groups and replicas to fresh answers, without their
//! grace periods. That also works with older servers. All other problems come from the nodes' own evaluation.

use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use serde::Deserialize;
use serde_json::json;
use sunstar_metrics::Problem;
use sunstar_metrics::rules::{self, Finding, LedGroup, Replica, Severity};

use super::views::{Movement, all_groups};
use super::watching::{Shown, interval, show};
use crate::base::NodeId;
use crate::io::{GroupMembers, GroupPlacement, GroupRefusal, PlacementView};
use crate::server::cli::is_json;
use crate::server::remote::asking::Unanswered;
use crate::server::remote::http;
use crate::server::remote::master::Master;
use crate::server::remote::status::{self, NodeStatus};

/// How long a node may take to collect the other nodes' problems.
const OVERVIEW_TIME: Duration = Duration::from_secs(4);

/// What was typed.
#[derive(Debug)]
pub(crate) struct HealthCommand {
    master: Master,
    as_json: bool,
    every: Option<Duration>,
}

/// What was found.
#[derive(Debug, Default)]
struct Findings {
    epoch: u64,
    groups: usize,
    nodes: usize,
    /// What is not as it should be, one sentence each.
    troubles: Vec<Finding>,
    /// What does not affect the exit code.
    warnings: Vec<String>,
}

impl HealthCommand {
    /// Reads what was typed after `ctl health`.
    pub(crate) fn read(matches: &ArgMatches) -> Self {
        let as_json = is_json(matches);
        Self { master: Master::read(matches), as_json, every: interval(matches) }
    }

    /// Looks at everything. Exit code 0: healthy; 1: not; 3: nobody can say.
    pub(crate) fn run(&self) -> ExitCode {
        show(self.every, || match self.look() {
            Ok(findings) => findings.with(self.problems()).shown(self.as_json),
            Err(why) => Shown::unanswered(&self.explained(why), self.as_json),
        })
    }

    fn look(&self) -> Result<Findings, Unanswered> {
        let view = match self.master.view() {
            Ok(view) => view,
            Err(Unanswered::Refused(refusal)) => return Ok(self.without_master(&refusal)),
            Err(silent) => return Err(silent),
        };
        let mut findings = Findings {
            epoch: view.epoch,
            groups: view.groups.len(),
            nodes: view.nodes.len(),
            troubles: troubles_of_nodes(&view, &self.master.liveness()?),
            warnings: Vec::new(),
        };
        for group in all_groups(&view) {
            let members = self.master.members(group.group);
            findings.troubles.extend(troubles_of_group(&view, group, &members));
        }
        let movement = Movement::of(&view);
        if !movement.is_done() {
            findings.troubles.push(rules::SLOTS_MOVING.finding(movement.text()));
        }
        findings.troubles.extend(self.troubles_at_nodes());
        Ok(findings)
    }

    /// The shard master is silent while its disks hang, but the nodes can still say so.
    fn explained(&self, why: Unanswered) -> Unanswered {
        match (why, self.problems().first()) {
            (Unanswered::Silent(cause), Some(worst)) => {
                Unanswered::Silent(format!("{cause}; {}", worst.message))
            }
            (why, _) => why,
        }
    }

    /// What can be said while the shard master takes no questions.
    fn without_master(&self, refusal: &GroupRefusal) -> Findings {
        let GroupRefusal { message, remedy, .. } = refusal;
        let mut troubles =
            vec![other(format!("the shard master does not answer: {message}; {remedy}"))];
        for (node, _) in self.master.liveness().unwrap_or_default().iter().filter(|(_, up)| !up) {
            troubles.push(node_down(*node));
        }
        troubles.extend(self.troubles_at_nodes());
        Findings { troubles, ..Findings::default() }
    }

    /// The problems of the whole cluster, from the first node that serves them.
    fn problems(&self) -> Vec<Problem> {
        #[derive(Deserialize)]
        struct Overview {
            problems: Vec<Problem>,
        }
        let ask = |address: &String| {
            let response = http::get(address, "/overview", OVERVIEW_TIME).ok()?;
            serde_json::from_slice::<Overview>(&response.body).ok()
        };
        self.master.candidates().into_iter().find_map(ask).map(|it| it.problems).unwrap_or_default()
    }

    fn troubles_at_nodes(&self) -> Vec<Finding> {
        let addresses = self.master.addresses.iter();
        addresses.flat_map(|address| troubles_at(address, &status::ask(address, false))).collect()
    }
}

impl Findings {
    /// Adds the problems of those rules that the fresh answers did not trigger.
    fn with(mut self, mut problems: Vec<Problem>) -> Self {
        problems.retain(|problem| self.troubles.iter().all(|found| found.rule != problem.rule));
        // These are a few seconds old, whereas every leader was asked just now.
        let was_asked = [rules::NO_LEADER, rules::AWAITING_MEMBERS, rules::MAJORITY_DOWN];
        for problem in problems {
            let may_be_over = was_asked.iter().any(|rule| rule.name == problem.rule);
            if problem.severity == Severity::Critical && !may_be_over {
                self.troubles.push(other(problem.to_string()));
            } else {
                self.warnings.push(problem.to_string());
            }
        }
        self
    }

    fn shown(&self, as_json: bool) -> Shown {
        let Self { epoch, groups, nodes, troubles, warnings } = self;
        let troubles = messages(troubles);
        let is_healthy = troubles.is_empty();
        let mut text = if as_json {
            let all = json!({
                "healthy": is_healthy, "epoch": epoch, "groups": groups, "nodes": nodes,
                "reasons": troubles, "warnings": warnings,
            });
            format!("{all}\n")
        } else if is_healthy {
            format!(
                "healthy: epoch {epoch}, {nodes} nodes, {groups} groups, all led and near, nothing \
                 moves\n"
            )
        } else {
            format!("not healthy:\n  {}\n", troubles.join("\n  "))
        };
        if !as_json && !warnings.is_empty() {
            text = format!("{text}warnings:\n  {}\n", warnings.join("\n  "));
        }
        Shown { text, trouble: None, code: u8::from(!is_healthy) }
    }
}

fn messages(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|finding| finding.message.clone()).collect()
}

fn troubles_of_nodes(view: &PlacementView, liveness: &[(u64, bool)]) -> Vec<Finding> {
    let down = view.nodes.iter().filter(|node| !liveness.contains(&(node.node.0, true)));
    down.map(|node| node_down(node.node.0)).collect()
}

fn node_down(node: u64) -> Finding {
    rules::NODE_DOWN.finding(format!("n{node} is down, or not seen by the node that was asked"))
}

fn troubles_of_group(
    view: &PlacementView,
    placed: &GroupPlacement,
    members: &Result<GroupMembers, Unanswered>,
) -> Vec<Finding> {
    let hosts = view.nodes.iter().filter(|node| !node.draining).count();
    match members {
        Ok(members) => rules::check_group(&LedGroup { members, intended: &placed.members, hosts }),
        Err(why) => {
            let message = format!("{} has no leader that answers: {}", placed.group, why.text());
            vec![rules::NO_LEADER.finding(message)]
        }
    }
}

/// What a node says of itself.
fn troubles_at(address: &str, answer: &Result<NodeStatus, String>) -> Vec<Finding> {
    let status = match answer {
        Ok(status) => status,
        Err(cause) => return vec![other(format!("no answer: {cause}"))],
    };
    let node = NodeId(status.json["node"].as_u64().unwrap_or_default());
    let mut troubles = Vec::new();
    if !status.is_ready {
        troubles.push(other(format!("{node} is not ready: see http://{address}/readyz")));
    }
    for group in status.groups() {
        let Ok(replica) = Replica::deserialize(group) else { continue };
        if group["leader"].is_null() {
            let message = format!("{node}: its replica of {} knows no leader", replica.group);
            troubles.push(rules::NO_LEADER.finding(message));
        }
        troubles.extend(rules::check_replica(node, &replica));
    }
    for refused in status.refused() {
        let (other, remedy) = (&refused["node"], refused["remedy"].as_str().unwrap_or_default());
        troubles.push(rules::NODE_REFUSED.finding(format!("{node} refuses n{other}; {remedy}")));
    }
    troubles
}

/// A symptom whose cause a node may report under one of its rules.
fn other(message: String) -> Finding {
    Finding { message, ..Finding::default() }
}

#[cfg(test)]
mod tests {
    use super::super::views::tests::sample;
    use super::*;
    use crate::base::GroupId;
    use crate::io::MemberProgress;

    const NEAR: u64 = 1_000;

    fn members(voters: &[u64], lag: u64) -> GroupMembers {
        let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
        let replica = |&node| MemberProgress { node, up: true, lag, ..MemberProgress::default() };
        let replicas = voters.iter().map(replica).collect();
        GroupMembers { group: GroupId(1), voters, replicas, ..GroupMembers::default() }
    }

    #[test]
    fn a_group_is_healthy_when_those_hold_it_who_should_and_are_near() {
        let view = sample();
        let troubles = |answer| messages(&troubles_of_group(&view, &view.groups[0], &answer));
        assert_eq!(troubles(Ok(members(&[2, 1], NEAR))), [""; 0]);
        assert!(troubles(Ok(members(&[1, 3], 0)))[0].contains("held by n1,n3"));
        assert!(troubles(Ok(members(&[1, 2], NEAR + 1)))[1].contains("n2 lacks 1001"));
        let silent = Err(Unanswered::Silent("a:1: nobody".to_owned()));
        assert!(troubles(silent)[0].contains("no leader"));
        let mut one_down = members(&[1, 2], 0);
        one_down.replicas[1].up = false;
        assert_eq!(troubles(Ok(one_down)), ["g1: the replica on n2 is down"]);
    }

    #[test]
    fn a_group_with_fewer_replicas_than_there_could_be_is_named() {
        let mut view = sample();
        let alone = members(&[view.groups[1].members[0].0], 0);
        let answer = Ok(GroupMembers { group: GroupId(2), ..alone });
        let lacks = |view: &PlacementView| {
            messages(&troubles_of_group(view, &view.groups[1], &answer)).pop()
        };
        assert_eq!(lacks(&view), None, "the other node drains");
        view.nodes[1].draining = false;
        assert!(lacks(&view).is_some_and(|text| text.contains("g2 has 1 of 2 replicas")));
    }

    #[test]
    fn a_replica_that_knows_no_leader_is_named() {
        let lost = Ok(status::tests::sample(false));
        let troubles = messages(&troubles_at("a:1", &lost));
        assert_eq!(troubles[1..], ["n1: its replica of g2 knows no leader"]);
        assert_eq!(troubles_at("a:1", &Ok(status::tests::sample(true))), []);
    }

    #[test]
    fn of_the_problems_that_nodes_report_only_critical_ones_fail() {
        let code = |rule: &str, severity| {
            let problem = Problem {
                rule: rule.to_owned(),
                severity,
                message: "it".to_owned(),
                ..Problem::default()
            };
            let shown = Findings::default().with(vec![problem]).shown(false);
            assert!(shown.text.contains("\n  it"), "{shown:?}");
            shown.code
        };
        assert_eq!(code("memory_full", Severity::Critical), 1);
        assert_eq!(code("no_password", Severity::Warning), 0);
        assert_eq!(code("no_leader", Severity::Critical), 0);
    }

    #[test]
    fn what_is_wrong_decides_the_exit_code() {
        let view = sample();
        let troubles = troubles_of_nodes(&view, &[(1, true), (2, false)]);
        assert_eq!(troubles.len(), 1);
        let shown = Findings { troubles, ..Findings::default() }.shown(false);
        assert!(shown.code == 1 && shown.text.contains("n2 is down"), "{shown:?}");
        assert_eq!(Findings::default().shown(true).code, 0);
    }
}
