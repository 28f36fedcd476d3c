//! `sunstar ctl health`: whether all is as it should be, and if not, what is not.
//!
//! Scripts wait for this command, so it applies the rules about groups and replicas to fresh answers, without their
//! grace periods. That also works with older servers. All other problems come from the nodes' own evaluation.
//! People get one line for each cause; the JSON also lists every finding.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use serde::Deserialize;
use serde_json::{Value, json};
use sunstar_admin::{GroupMembers, GroupPlacement, GroupRefusal, NodePlacement, PlacementView};
use sunstar_base::{GroupId, NodeId};
use sunstar_cli::is_json;
use sunstar_metrics::causes::{self, SYMPTOM};
use sunstar_metrics::rules::{self, Finding, LedGroup, Replica, Severity};
use sunstar_metrics::{Problem, REMOVED, exposure_text};
use sunstar_placement::{Exposure, REPLICAS};
use sunstar_remote::asking::{Pauses, Unanswered};
use sunstar_remote::http;
use sunstar_remote::master::Master;
use sunstar_remote::status::{self, NodeStatus};

use super::plan::exposures;
use super::views::{Movement, all_groups};
use super::watching::{Shown, interval, show};

/// How long a node may take to collect the other nodes' problems.
const OVERVIEW_TIME: Duration = Duration::from_secs(4);

/// After so long, what other nodes report was seen by them after this command began.
const DIGEST_AGE: Duration = Duration::from_secs(5);

/// The rules about a node that is running out of memory.
const MEMORY_RULES: [&str; 2] = ["memory_full", "memory_high"];

/// What comes before the remedy of those rules if other nodes could take data, but get none.
const BALANCE_IS_OFF: &str =
    "Balancing is off: `sunstar ctl policy --balance on` moves data to emptier nodes.";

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
    /// What the loss of each zone would stop.
    zones: Vec<Exposure>,
    /// What is not as it should be, one sentence each.
    troubles: Vec<Finding>,
    /// What the nodes report besides.
    problems: Vec<Problem>,
    /// What the nodes that were named say of themselves.
    statuses: Vec<NodeStatus>,
    /// Whether the shard master has answered, so that every group's leader was asked.
    has_master: bool,
    roster: Roster,
    /// The nodes that are down, and hold nothing because they were drained.
    drained: Vec<NodePlacement>,
    /// The nodes between which `--balance on` would move data; none if that is on, or the keys spread anyway.
    unbalanced: Vec<NodeId>,
}

/// Who belongs where, as far as the shard master and the leaders have said. A node learns seconds later that it has
/// left, and until then it misses leaders that are well.
#[derive(Debug, Default)]
struct Roster {
    /// The shard map's epoch; 0 if it is not known.
    epoch: u64,
    nodes: Vec<NodeId>,
    /// Each group's actual and intended members.
    members: BTreeMap<GroupId, Vec<NodeId>>,
}

impl Roster {
    fn of(view: &PlacementView) -> Self {
        let nodes = view.nodes.iter().map(|it| it.node).collect();
        Self { epoch: view.epoch, nodes, members: BTreeMap::new() }
    }

    fn add(&mut self, placed: &GroupPlacement, actual: &GroupMembers) {
        let lists = [&placed.members, &actual.voters, &actual.outgoing, &actual.learners];
        self.members.insert(placed.group, lists.into_iter().flatten().copied().collect());
    }

    fn is_removed(&self, node: NodeId, status: &NodeStatus) -> bool {
        // A node with a newer map may have joined since.
        let is_behind = status.json["epoch"].as_u64().is_some_and(|epoch| epoch < self.epoch);
        status.json["removed"] == true || is_behind && !self.nodes.contains(&node)
    }

    fn has_left(&self, node: NodeId, group: GroupId) -> bool {
        self.members.get(&group.base()).is_some_and(|members| !members.contains(&node))
    }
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
            Ok(findings) => self.completed(findings).shown(self.as_json),
            Err(why) => Shown::unanswered(&self.explained(why), self.as_json),
        })
    }

    fn look(&self) -> Result<Findings, Unanswered> {
        let view = match self.master.view() {
            Ok(view) => view,
            Err(Unanswered::Refused(refusal)) => return Ok(self.without_master(&refusal)),
            Err(Unanswered::Starting(cause)) => return Ok(self.while_loading(cause)),
            Err(silent) => return Err(silent),
        };
        let liveness = self.master.liveness()?;
        let mut findings = Findings {
            epoch: view.epoch,
            groups: view.groups.len(),
            nodes: view.nodes.len(),
            zones: exposures(&view, &liveness),
            troubles: troubles_of_nodes(&view, &liveness),
            has_master: true,
            roster: Roster::of(&view),
            drained: down(&view, &liveness).filter(|it| is_drained(&view, it)).cloned().collect(),
            unbalanced: unbalanced(&view, &liveness),
            ..Findings::default()
        };
        for group in all_groups(&view) {
            let members = self.master.members(group.group);
            findings.troubles.extend(troubles_of_group(&view, group, &members));
            if let Ok(members) = &members {
                findings.roster.add(group, members);
            }
        }
        let movement = Movement::of(&view);
        if !movement.is_done() {
            findings.troubles.push(rules::SLOTS_MOVING.finding("", movement.text()));
        }
        Ok(self.with_nodes(findings))
    }

    /// Adds the nodes' own problems. If only such keep all from being well that may be over, it waits for newer ones.
    fn completed(&self, mut findings: Findings) -> Findings {
        let mut pauses = Pauses::within(DIGEST_AGE);
        loop {
            findings = findings.with(self.problems());
            let is_in_doubt = findings.is_healthy() && findings.problems.iter().any(may_be_over);
            if !is_in_doubt || !pauses.take_one() {
                return findings;
            }
        }
    }

    /// The shard master is silent while its disks hang, but the nodes can still say so.
    fn explained(&self, why: Unanswered) -> Unanswered {
        match (why, self.problems().first()) {
            (Unanswered::Silent(cause) | Unanswered::Starting(cause), Some(worst)) => {
                Unanswered::Silent(format!("{cause}; {}", worst.message))
            }
            (why, _) => why,
        }
    }

    /// What can be said while the shard master takes no questions.
    fn without_master(&self, refusal: &GroupRefusal) -> Findings {
        let GroupRefusal { message, remedy, .. } = refusal;
        let message = format!("the shard master does not answer: {message}; {remedy}");
        let mut troubles = vec![symptom("g0", message)];
        for (node, _) in self.master.liveness().unwrap_or_default().iter().filter(|(_, up)| !up) {
            troubles.push(node_down(*node));
        }
        self.with_nodes(Findings { troubles, ..Findings::default() })
    }

    /// What can be said while the nodes that were named read their disks.
    fn while_loading(&self, cause: String) -> Findings {
        let mut findings = self.with_nodes(Findings::default());
        // The loading may have ended since, and nobody has looked at the groups.
        if findings.troubles.is_empty() {
            findings.troubles.push(rules::CATCHING_UP.finding("", cause));
        }
        findings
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

    /// Adds what each node that was named says of itself.
    fn with_nodes(&self, mut findings: Findings) -> Findings {
        let mut excused: Vec<_> =
            findings.drained.iter().map(|it| host_of(&it.client_address).to_owned()).collect();
        for address in &self.master.addresses {
            let answer = status::ask(address, false);
            // The map has no administration addresses, so each drained node accounts for one silent address on its host.
            if let Some(at) =
                excused.iter().position(|it| answer.is_err() && it == host_of(address))
            {
                excused.swap_remove(at);
                continue;
            }
            findings.troubles.extend(troubles_at(address, &answer, &findings.roster));
            findings.statuses.extend(answer);
        }
        let apart = status::different_clusters(&findings.statuses);
        findings.troubles.extend(apart.map(|message| symptom("", message)));
        findings
    }
}

impl Findings {
    /// Takes those problems that the fresh answers have neither found nor refuted.
    fn with(mut self, mut problems: Vec<Problem>) -> Self {
        problems.retain(|problem| self.troubles.iter().all(|found| found.rule != problem.rule));
        problems.retain(|problem| !self.refutes(problem));
        let drained = self.drained.iter().map(|it| it.node);
        let drained =
            drained.map(|it| rules::DRAINED_NODE_DOWN.finding(it, rules::drained_text(it)));
        problems.extend(drained.map(|it| it.to_problem()));
        self.advise_balancing(&mut problems);
        self.problems = problems;
        self
    }

    /// A node knows only its own memory, so its remedy cannot say that others have room.
    fn advise_balancing(&self, problems: &mut [Problem]) {
        let mut of_memory: Vec<_> =
            problems.iter_mut().filter(|it| MEMORY_RULES.contains(&it.rule.as_str())).collect();
        let has_room = |node| of_memory.iter().all(|it| !it.nodes.contains(node));
        if self.unbalanced.iter().any(has_room) {
            for problem in &mut of_memory {
                problem.remedy = format!("{BALANCE_IS_OFF} {}", problem.remedy);
            }
        }
    }

    /// Whether the fresh answers would have shown a problem if it still held. Reported ones are a few seconds old.
    fn refutes(&self, problem: &Problem) -> bool {
        let rule = problem.rule.as_str();
        let was_checked = [rules::SLOTS_MOVING, rules::DRAINED_NODE_DOWN];
        if rules::is_about_members(rule) || was_checked.iter().any(|it| it.name == rule) {
            return self.has_master;
        }
        if rule == rules::NODE_DOWN.name
            && self.drained.iter().any(|it| it.node.to_string() == problem.subject)
        {
            return true;
        }
        if rule == rules::MAJORITY_DOWN.name {
            return self.has_master && self.troubles.is_empty();
        }
        if rule == rules::NO_LEADER.name
            && let Ok(group) = problem.subject.parse()
            && problem.nodes.iter().all(|&node| self.roster.has_left(node, group))
        {
            return true;
        }
        let is_refuted_by = |status: &NodeStatus| {
            let is_back = |peer: &Value| {
                peer["up"] == true && format!("n{}", peer["node"]) == problem.subject
            };
            match rule {
                _ if rule == rules::NODE_DOWN.name => status.peers().any(is_back),
                _ if rule == rules::NODE_REFUSED.name => true,
                _ => rules::shows_in_status(rule) && status.is_ready,
            }
        };
        let has_recanted = |node: &NodeId| {
            self.statuses.iter().any(|it| it.json["node"] == node.0 && is_refuted_by(it))
        };
        !problem.nodes.is_empty() && problem.nodes.iter().all(has_recanted)
    }

    fn is_healthy(&self) -> bool {
        self.troubles.is_empty() && !self.problems.iter().any(fails)
    }

    /// One line for each cause: those that decide the exit code, and the others.
    fn lines(&self) -> (Vec<String>, Vec<String>) {
        let found = self.troubles.iter().map(Finding::to_problem);
        let mut all: Vec<Problem> = found.chain(self.problems.iter().cloned()).collect();
        let summaries = causes::fold(&mut all);
        let (found, reported) = all.split_at(self.troubles.len());
        let (mut failures, mut warnings) = (Vec::new(), Vec::new());
        for summary in summaries {
            let mut failing = found.iter().chain(reported.iter().filter(|it| fails(it)));
            let is_failure = failing.any(|it| it.cause == summary.rule);
            let lines = if is_failure { &mut failures } else { &mut warnings };
            if summary.rule == SYMPTOM {
                // Nothing explains them, and they have nothing in common.
                lines.extend(found.iter().filter(|it| it.cause == SYMPTOM).map(line));
            } else {
                lines.push(line(&summary));
            }
        }
        (failures, warnings)
    }

    fn shown(&self, as_json: bool) -> Shown {
        let Self { epoch, groups, nodes, zones, .. } = self;
        let (is_healthy, (causes, warnings)) = (self.is_healthy(), self.lines());
        let mut text = if as_json {
            let reported =
                |fail| self.problems.iter().filter(move |it| fails(it) == fail).map(line);
            let reasons: Vec<_> =
                messages(&self.troubles).into_iter().chain(reported(true)).collect();
            let all = json!({
                "healthy": is_healthy, "epoch": epoch, "groups": groups, "nodes": nodes, "zones": zones,
                "causes": causes, "reasons": reasons, "warnings": reported(false).collect::<Vec<_>>(),
            });
            format!("{all}\n")
        } else if is_healthy {
            format!(
                "healthy: epoch {epoch}, {nodes} nodes, {groups} groups, every group has a leader, no \
                 replica lags, no data is moving\n"
            )
        } else {
            format!("not healthy:\n  {}\n", causes.join("\n  "))
        };
        if !as_json && !warnings.is_empty() {
            text = format!("{text}warnings:\n  {}\n", warnings.join("\n  "));
        }
        if !as_json && !zones.is_empty() {
            let lines: Vec<_> = zones.iter().map(exposure_text).collect();
            text = format!("{text}zones:\n  {}\n", lines.join("\n  "));
        }
        Shown { text, trouble: None, code: u8::from(!is_healthy) }
    }
}

/// Whether a reported problem decides the exit code. Those of leaders do not: every leader was asked just now.
fn fails(problem: &Problem) -> bool {
    let was_asked = [rules::NO_LEADER, rules::AWAITING_MEMBERS, rules::MAJORITY_DOWN];
    let is_critical = problem.severity == Severity::Critical;
    // A rolling restart waits for this command.
    problem.rule == rules::CATCHING_UP.name
        || is_critical && was_asked.iter().all(|it| it.name != problem.rule)
}

/// Whether a problem is one of those that end when nodes have started.
fn may_be_over(problem: &Problem) -> bool {
    let of_nodes = [rules::NODE_DOWN, rules::NODE_REFUSED];
    rules::shows_in_status(&problem.rule) || of_nodes.iter().any(|it| it.name == problem.rule)
}

fn line(problem: &Problem) -> String {
    match (problem.nodes.is_empty(), problem.remedy.is_empty()) {
        (false, _) => problem.to_string(),
        (true, false) => format!("{}. {}", problem.message, problem.remedy),
        (true, true) => problem.message.clone(),
    }
}

fn messages(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|finding| finding.message.clone()).collect()
}

fn troubles_of_nodes(view: &PlacementView, liveness: &[(u64, bool)]) -> Vec<Finding> {
    // Nothing depends on a node that was replaced or drained, so that is only a warning.
    let is_replaced =
        |node: NodeId| view.outlook.as_ref().is_some_and(|it| it.policy.lost.contains(&node));
    let missed = down(view, liveness).filter(|it| !is_replaced(it.node) && !is_drained(view, it));
    missed.map(|node| node_down(node.node.0)).collect()
}

fn down<'a>(
    view: &'a PlacementView,
    liveness: &[(u64, bool)],
) -> impl Iterator<Item = &'a NodePlacement> {
    view.nodes.iter().filter(|it| !liveness.contains(&(it.node.0, true)))
}

fn unbalanced(view: &PlacementView, liveness: &[(u64, bool)]) -> Vec<NodeId> {
    let hosts =
        view.nodes.iter().filter(|it| !it.draining && liveness.contains(&(it.node.0, true)));
    let hosts: Vec<_> = hosts.map(|it| it.node).collect();
    let would_help = view.outlook.as_ref().is_some_and(|it| {
        !it.policy.balances && it.spreading.is_none() && hosts.len() > it.policy.replicas.into()
    });
    if would_help { hosts } else { Vec::new() }
}

fn is_drained(view: &PlacementView, node: &NodePlacement) -> bool {
    node.draining && !all_groups(view).any(|it| it.members.contains(&node.node))
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn node_down(node: u64) -> Finding {
    let message = format!("n{node} is down, or not seen by the node that was asked");
    rules::NODE_DOWN.finding(NodeId(node), message)
}

fn troubles_of_group(
    view: &PlacementView,
    placed: &GroupPlacement,
    members: &Result<GroupMembers, Unanswered>,
) -> Vec<Finding> {
    let wanted = view.outlook.as_ref().map_or(REPLICAS, |it| it.policy.replicas.into());
    let replicas = wanted.min(view.nodes.iter().filter(|node| !node.draining).count());
    match members {
        Ok(members) => {
            rules::check_group(&LedGroup { members, intended: &placed.members, replicas })
        }
        Err(why) => {
            let message = format!("{} has no leader that answers: {}", placed.group, why.text());
            vec![rules::NO_LEADER.finding(placed.group, message)]
        }
    }
}

/// What a node says of itself.
fn troubles_at(
    address: &str,
    answer: &Result<NodeStatus, Unanswered>,
    roster: &Roster,
) -> Vec<Finding> {
    let status = match answer {
        Ok(status) => status,
        Err(Unanswered::Starting(cause)) => {
            return vec![rules::CATCHING_UP.finding(address, cause.clone())];
        }
        Err(why) => return vec![symptom(address, format!("no answer: {}", why.cause()))],
    };
    let node = NodeId(status.json["node"].as_u64().unwrap_or_default());
    if roster.is_removed(node, status) {
        return vec![rules::NODE_REMOVED.finding(node, format!("{node} {REMOVED}"))];
    }
    let replicas = status.groups().filter_map(|it| Some((it, Replica::deserialize(it).ok()?)));
    let (left, held): (Vec<_>, Vec<_>) = replicas.partition(|(group, replica)| {
        group["leader"].is_null() && roster.has_left(node, replica.group)
    });
    let mut troubles = Vec::new();
    if status.is_catching_up() {
        troubles.push(rules::CATCHING_UP.finding(node, status.reason.clone()));
    } else if !left.is_empty() {
        let message = format!(
            "{node} still has replicas of groups that it has left. Wait until it has deleted them."
        );
        troubles.push(symptom(address, message));
    } else if !status.is_ready {
        troubles.push(symptom(address, format!("{node} is not ready: {}", status.reason)));
    }
    for (group, replica) in held {
        if group["leader"].is_null() {
            let message = format!("{node}: its replica of {} knows no leader", replica.group);
            troubles.push(rules::NO_LEADER.finding(replica.group, message));
            troubles.extend(awaited(replica.group, group));
        }
        troubles.extend(rules::check_replica(node, &replica));
    }
    for refused in status.refused() {
        let (other, remedy) = (&refused["node"], refused["remedy"].as_str().unwrap_or_default());
        let message = format!("{node} refuses n{other}; {remedy}");
        troubles.push(rules::NODE_REFUSED.finding(format!("n{other}"), message));
    }
    troubles
}

/// Whom an empty replica waits for, if anybody.
fn awaited(group: GroupId, status: &Value) -> Option<Finding> {
    let nodes = status["awaits"].as_array().filter(|_| status["doubt"] == "everything")?;
    let names: Vec<String> = nodes.iter().map(|node| format!("n{node}")).collect();
    let message = format!("{group} waits for {} at its first start", names.join(","));
    Some(rules::AWAITING_MEMBERS.finding(group, message))
}

/// Something whose cause a node may report under one of its rules.
fn symptom(subject: &str, message: String) -> Finding {
    Finding { rule: SYMPTOM, subject: subject.to_owned(), message }
}

#[cfg(test)]
mod tests {
    use super::super::status::tests::sample as sample_status;
    use super::super::views::tests::sample;
    use super::*;
    use sunstar_admin::MemberProgress;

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
        assert!(troubles(Ok(members(&[1, 3], 0)))[0].contains("from n1,n3 to n1,n2"));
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
        let lost = Ok(sample_status(false));
        let troubles = messages(&troubles_at("a:1", &lost, &Roster::default()));
        assert_eq!(troubles[1..], ["n1: its replica of g2 knows no leader"]);
        assert_eq!(troubles_at("a:1", &Ok(sample_status(true)), &Roster::default()), []);
    }

    #[test]
    fn a_node_that_has_left_is_one_line_and_misses_no_leader() {
        let line = |removed: bool, roster: Roster| {
            let mut status = sample_status(false);
            (status.json["removed"], status.json["epoch"]) = (json!(removed), json!(2));
            let troubles = troubles_at("a:1", &Ok(status), &roster);
            let (causes, _) = Findings { troubles, ..Findings::default() }.lines();
            assert_eq!(causes.len(), 1, "{causes:?}");
            causes.concat()
        };
        let without_it = |epoch| Roster { epoch, ..Roster::default() };
        assert!(line(true, Roster::default()).starts_with("n1 was removed"));
        assert!(line(false, without_it(3)).starts_with("n1 was removed"));
        assert!(line(false, without_it(1)).contains("knows no leader"), "it has just joined");
        let held_by = |node| Roster {
            members: [(GroupId(2), vec![NodeId(node)])].into(),
            ..Roster::default()
        };
        assert!(line(false, held_by(2)).contains("groups that it has left"));
        assert!(line(false, held_by(1)).contains("knows no leader"));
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
        assert_eq!(code("catching_up", Severity::Warning), 1);
        assert_eq!(code("no_password", Severity::Warning), 0);
        assert_eq!(code("no_leader", Severity::Critical), 0);
    }

    #[test]
    fn a_full_node_is_told_of_balancing_only_where_that_would_move_data() {
        let advises = |balances, replicas, full: &[u64]| {
            let mut view = sample();
            view.nodes[1].draining = false;
            let policy = &mut view.outlook.get_or_insert_default().policy;
            (policy.balances, policy.replicas) = (balances, replicas);
            let rule = rules::all().find(|it| it.name == MEMORY_RULES[1]).expect("a rule");
            let problem = |&node: &u64| Problem {
                nodes: vec![NodeId(node)],
                ..rule.finding(node, "it is full".to_owned()).to_problem()
            };
            let unbalanced = unbalanced(&view, &[(1, true), (2, true)]);
            let findings = Findings { unbalanced, ..Findings::default() };
            let shown = findings.with(full.iter().map(problem).collect()).shown(false);
            shown.text.contains("--balance on")
        };
        assert!(advises(false, 1, &[1]));
        assert!(!advises(true, 1, &[1]));
        assert!(!advises(false, 2, &[1]), "each node holds all keys");
        assert!(!advises(false, 1, &[1, 2]), "no node has room");
    }

    #[test]
    fn what_its_reporters_no_longer_see_is_no_warning() {
        let mut status = sample_status(true);
        status.json["peers"] = json!([{"node": 2, "up": true}, {"node": 3, "up": false}]);
        let is_kept = |rule: &str, subject: &str, reporter| {
            let (rule, subject) = (rule.to_owned(), subject.to_owned());
            let problem =
                Problem { rule, subject, nodes: vec![NodeId(reporter)], ..Problem::default() };
            let statuses = vec![status.clone()];
            let findings = Findings { statuses, has_master: true, ..Findings::default() };
            !findings.with(vec![problem]).problems.is_empty()
        };
        assert!(!is_kept("node_down", "n2", 1) && is_kept("node_down", "n3", 1));
        assert!(!is_kept("awaiting_members", "g1", 1) && !is_kept("replica_in_doubt", "g1/n1", 1));
        assert!(!is_kept("majority_down", "g1", 2) && !is_kept("replica_down", "g1/n3", 2));
        assert!(is_kept("node_down", "n2", 3) && is_kept("no_leader", "g1", 2), "not asked");
        assert!(is_kept("no_password", "n1", 1));
    }

    #[test]
    fn what_is_wrong_decides_the_exit_code() {
        let view = sample();
        let troubles = troubles_of_nodes(&view, &[(1, true), (2, false)]);
        assert_eq!(troubles.len(), 1);
        let shown = Findings { troubles, ..Findings::default() }.shown(false);
        assert!(shown.code == 1 && shown.text.contains("n2 is down"), "{shown:?}");
        assert_eq!(Findings::default().shown(true).code, 0);
        let healthy = Findings::default().shown(false).text;
        assert!(healthy.starts_with("healthy: epoch 0, 0 nodes, 0 groups, every group has"));
    }
}
