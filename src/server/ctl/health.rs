//! `sunstar ctl health`: checks the cluster's health and lists its problems.
//!
//! Scripts wait on this command, so it applies the group and replica rules to fresh responses, without grace periods.
//! All other problems come from the nodes' own evaluation. The text output has one
//! line per cause; the JSON also lists every finding.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use serde::Deserialize;
use serde_json::{Value, json};
use sunstar_admin::{GroupMembers, GroupPlacement, GroupRefusal, NodePlacement, PlacementView};
use sunstar_base::{GroupId, NodeId};
use sunstar_cli::wants_json;
use sunstar_metrics::causes::{self, SYMPTOM_RULE};
use sunstar_metrics::rules::{self, Finding, LedGroup, ReplicaHealthFields, Severity};
use sunstar_metrics::{Problem, REMOVED_MESSAGE, zone_loss_summary};
use sunstar_placement::{DEFAULT_REPLICAS, ZoneLossImpact};
use sunstar_remote::admin_request::{AdminError, PollTimer};
use sunstar_remote::http;
use sunstar_remote::master::MasterClient;
use sunstar_remote::status::{self, NodeStatus};

use super::plan::zone_risks;
use super::views::{PendingMoves, all_groups};
use super::watch::{CommandOutput, print_or_watch};

/// How long a node may take to collect the other nodes' problems.
const OVERVIEW_TIMEOUT: Duration = Duration::from_secs(4);

/// How stale a node's list of health problems can be. After waiting this long, every node's list is fresh.
const PROBLEM_REPORT_AGE_MAX: Duration = Duration::from_secs(5);

/// The names of the health rules that fire when a node is running out of memory.
const MEMORY_HEALTH_RULES: [&str; 2] = ["memory_full", "memory_high"];

/// The advice shown first for a node short of memory, if other nodes have some free but balancing is off.
const BALANCING_OFF_HINT: &str =
    "Balancing is off: `sunstar ctl policy --balance on` moves data to emptier nodes.";

/// Runs the health check. Exit code 0: healthy; 1: unhealthy; 3: health could not be determined.
pub(crate) fn run(matches: &ArgMatches) -> ExitCode {
    let command = HealthCommand { master: MasterClient::from_args(matches) };
    let as_json = wants_json(matches);
    print_or_watch(matches, || match command.check_cluster() {
        Ok(findings) => command.with_reported_problems(findings).render(as_json),
        Err(error) => CommandOutput::from_error(&command.explain_failure(error), as_json),
    })
}

struct HealthCommand {
    master: MasterClient,
}

#[derive(Debug, Default)]
struct HealthReport {
    group_count: usize,
    /// For each zone, the impact of losing it.
    zone_risks: Vec<ZoneLossImpact>,
    findings: Vec<Finding>,
    /// The health problems that the nodes report themselves, beyond those that this command detected.
    reported_problems: Vec<Problem>,
    /// The status of each node in `--admin-addr` that responded.
    node_statuses: Vec<NodeStatus>,
    /// Whether the shard master responded, in which case every group's leader was queried.
    master_responded: bool,
    membership: Membership,
    /// The nodes that are down, and hold nothing because they were drained.
    drained_nodes: Vec<NodePlacement>,
    /// The nodes that `--balance on` would rebalance. Empty if the cluster already balances or spreads its keys.
    balanceable_nodes: Vec<NodeId>,
}

/// Node and group membership according to the shard master and the leaders. A removed node learns of its removal
/// seconds later, and until then wrongly reports missing leaders.
#[derive(Debug, Default)]
struct Membership {
    /// The shard map's epoch; 0 if it is not known.
    epoch: u64,
    nodes: Vec<NodeId>,
    /// Each group's actual and intended members.
    members_by_group: BTreeMap<GroupId, Vec<NodeId>>,
}

impl Membership {
    fn from_view(view: &PlacementView) -> Self {
        let nodes = view.nodes.iter().map(|it| it.node).collect();
        Self { epoch: view.epoch, nodes, members_by_group: BTreeMap::new() }
    }

    fn add_group(&mut self, placed: &GroupPlacement, actual: &GroupMembers) {
        let lists = [&placed.members, &actual.voters, &actual.outgoing, &actual.learners];
        self.members_by_group.insert(placed.group, lists.into_iter().flatten().copied().collect());
    }

    fn is_removed(&self, node: NodeId, status: &NodeStatus) -> bool {
        // A node missing from the shard map counts as removed only if it reports an older map. Otherwise it may be new.
        let is_behind = status.json["epoch"].as_u64().is_some_and(|epoch| epoch < self.epoch);
        status.json["removed"] == true || is_behind && !self.nodes.contains(&node)
    }

    fn has_left_group(&self, node: NodeId, group: GroupId) -> bool {
        self.members_by_group.get(&group.base()).is_some_and(|members| !members.contains(&node))
    }
}

impl HealthCommand {
    fn check_cluster(&self) -> Result<HealthReport, AdminError> {
        let view = match self.master.placement() {
            Ok(view) => view,
            Err(AdminError::Refused(refusal)) => return Ok(self.check_without_master(&refusal)),
            Err(AdminError::Starting(cause)) => return Ok(self.report_while_nodes_load(cause)),
            Err(error) => return Err(error),
        };
        let liveness = self.master.fetch_node_liveness()?;
        let drained = down_nodes(&view, &liveness).filter(|it| is_drained(&view, it));
        let mut findings = HealthReport {
            group_count: view.groups.len(),
            zone_risks: zone_risks(&view, &liveness),
            findings: check_liveness(&view, &liveness),
            master_responded: true,
            membership: Membership::from_view(&view),
            drained_nodes: drained.cloned().collect(),
            balanceable_nodes: balanceable_nodes(&view, &liveness),
            ..HealthReport::default()
        };
        for group in all_groups(&view) {
            let members = self.master.group_members(group.group);
            findings.findings.extend(check_group(&view, group, &members));
            if let Ok(members) = &members {
                findings.membership.add_group(group, members);
            }
        }
        let moves = PendingMoves::from_view(&view);
        if !moves.is_done() {
            findings.findings.push(rules::SLOTS_MOVING.new_finding("", moves.describe()));
        }
        Ok(self.with_node_statuses(findings))
    }

    /// Adds the problems that nodes report. If the cluster is healthy but some may be stale, waits for newer reports.
    fn with_reported_problems(&self, mut findings: HealthReport) -> HealthReport {
        let mut timer = PollTimer::with_timeout(PROBLEM_REPORT_AGE_MAX);
        loop {
            findings = findings.with_node_problems(self.fetch_problems());
            let is_in_doubt = findings.is_healthy()
                && findings.reported_problems.iter().any(clears_after_startup);
            if !is_in_doubt || !timer.wait() {
                return findings;
            }
        }
    }

    /// Appends the worst problem that nodes report, such as a hung disk, to a no-response error as a possible cause.
    fn explain_failure(&self, error: AdminError) -> AdminError {
        match (error, self.fetch_problems().first()) {
            (AdminError::NoResponse(cause) | AdminError::Starting(cause), Some(worst)) => {
                AdminError::NoResponse(format!("{cause}; {}", worst.message))
            }
            (error, _) => error,
        }
    }

    /// Builds a partial report while the shard master rejects requests.
    fn check_without_master(&self, refusal: &GroupRefusal) -> HealthReport {
        let GroupRefusal { message, remedy, .. } = refusal;
        let message = format!("the shard master does not answer: {message}; {remedy}");
        let mut findings = vec![symptom_finding("g0", message)];
        let liveness = self.master.fetch_node_liveness().unwrap_or_default();
        let down = liveness.iter().filter(|(_, up)| !up);
        findings.extend(down.map(|(node, _)| node_down_finding(*node)));
        self.with_node_statuses(HealthReport { findings, ..HealthReport::default() })
    }

    /// Builds a partial report while the queried nodes are still loading their data from disk.
    fn report_while_nodes_load(&self, cause: String) -> HealthReport {
        let mut findings = self.with_node_statuses(HealthReport::default());
        // The node may have loaded its data by now, but no group was checked, so do not report the cluster as healthy.
        if findings.findings.is_empty() {
            findings.findings.push(rules::CATCHING_UP.new_finding("", cause));
        }
        findings
    }

    /// Fetches the whole cluster's problems from the first node that responds.
    fn fetch_problems(&self) -> Vec<Problem> {
        #[derive(Deserialize)]
        struct Overview {
            problems: Vec<Problem>,
        }
        let ask = |address: &String| {
            let response = http::get(address, "/overview", OVERVIEW_TIMEOUT).ok()?;
            serde_json::from_slice::<Overview>(&response.body).ok()
        };
        self.master.candidates().into_iter().find_map(ask).map_or_default(|it| it.problems)
    }

    /// Adds the status of each node in `--admin-addr`, and the problems that it shows.
    fn with_node_statuses(&self, mut findings: HealthReport) -> HealthReport {
        let drained = findings.drained_nodes.iter();
        let mut ignored: Vec<_> =
            drained.map(|it| host_of(&it.client_address).to_owned()).collect();
        for address in &self.master.addresses {
            let answer = status::fetch_node_status(address, false);
            // A drained node is allowed to be down. The shard map does not list its admin address, so match by host:
            // ignore one unresponsive address for each drained node there.
            let position = ignored.iter().position(|it| answer.is_err() && it == host_of(address));
            if let Some(at) = position {
                ignored.swap_remove(at);
                continue;
            }
            findings.findings.extend(check_node_status(address, &answer, &findings.membership));
            findings.node_statuses.extend(answer);
        }
        let mismatch = status::cluster_mismatch(&findings.node_statuses);
        findings.findings.extend(mismatch.map(|message| symptom_finding("", message)));
        findings
    }
}

impl HealthReport {
    /// Adds the `problems` that nodes report, except those that this command already found or saw resolved.
    fn with_node_problems(mut self, mut problems: Vec<Problem>) -> Self {
        problems.retain(|problem| self.findings.iter().all(|found| found.rule != problem.rule));
        problems.retain(|problem| !self.is_problem_resolved(problem));
        let drained = self.drained_nodes.iter().map(|it| it.node);
        let drained = drained.map(|it| {
            rules::DRAINED_NODE_DOWN.new_finding(it, rules::drained_node_down_message(it))
        });
        problems.extend(drained.map(|it| it.to_problem()));
        self.advise_balancing(&mut problems);
        self.reported_problems = problems;
        self
    }

    /// Suggests balancing for memory problems if another node has free memory, which the reporting node cannot know.
    fn advise_balancing(&self, problems: &mut [Problem]) {
        let is_about_memory = |it: &&mut Problem| MEMORY_HEALTH_RULES.contains(&it.rule.as_str());
        let mut memory_problems: Vec<_> = problems.iter_mut().filter(is_about_memory).collect();
        let has_room = |node| memory_problems.iter().all(|it| !it.nodes.contains(node));
        if self.balanceable_nodes.iter().any(has_room) {
            for problem in &mut memory_problems {
                problem.remedy = format!("{BALANCING_OFF_HINT} {}", problem.remedy);
            }
        }
    }

    /// Returns whether fresh responses show that `problem`, reported a few seconds ago, no longer exists.
    fn is_problem_resolved(&self, problem: &Problem) -> bool {
        let rule = problem.rule.as_str();
        let was_checked = [rules::SLOTS_MOVING, rules::DRAINED_NODE_DOWN];
        if rules::is_membership_rule(rule) || was_checked.iter().any(|it| it.name == rule) {
            return self.master_responded;
        }
        if rule == rules::NODE_DOWN.name
            && self.drained_nodes.iter().any(|it| it.node.to_string() == problem.subject)
        {
            return true;
        }
        if rule == rules::MAJORITY_DOWN.name {
            // A leader has answered.
            return self
                .membership
                .members_by_group
                .keys()
                .any(|it| it.to_string() == problem.subject);
        }
        if rule == rules::NO_LEADER.name
            && let Ok(group) = problem.subject.parse()
            && problem.nodes.iter().all(|&node| self.membership.has_left_group(node, group))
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
                _ => rules::needs_only_node_status(rule) && status.is_ready,
            }
        };
        let is_resolved = |node: &NodeId| {
            self.node_statuses.iter().any(|it| it.json["node"] == node.0 && is_refuted_by(it))
        };
        !problem.nodes.is_empty() && problem.nodes.iter().all(is_resolved)
    }

    fn is_healthy(&self) -> bool {
        self.findings.is_empty() && !self.reported_problems.iter().any(fails_health_check)
    }

    /// Returns one line per root cause, split into failures (which determine the exit code) and warnings.
    fn root_cause_lines(&self) -> (Vec<String>, Vec<String>) {
        let found = self.findings.iter().map(Finding::to_problem);
        let mut all: Vec<Problem> = found.chain(self.reported_problems.iter().cloned()).collect();
        let summaries = causes::group_by_cause(&mut all);
        let (found, reported) = all.split_at(self.findings.len());
        let (mut failures, mut warnings) = (Vec::new(), Vec::new());
        for summary in summaries {
            let mut failing =
                found.iter().chain(reported.iter().filter(|it| fails_health_check(it)));
            let is_failure = failing.any(|it| it.cause == summary.rule);
            let lines = if is_failure { &mut failures } else { &mut warnings };
            if summary.rule == SYMPTOM_RULE {
                // Health findings with no known root cause get one line each, instead of a shared summary line.
                lines
                    .extend(found.iter().filter(|it| it.cause == SYMPTOM_RULE).map(format_problem));
            } else {
                lines.push(format_problem(&summary));
            }
        }
        (failures, warnings)
    }

    fn render(&self, as_json: bool) -> CommandOutput {
        let Self { membership, group_count: groups, zone_risks: zones, .. } = self;
        let (epoch, nodes) = (membership.epoch, membership.nodes.len());
        let (is_healthy, (causes, warnings)) = (self.is_healthy(), self.root_cause_lines());
        let mut text = if as_json {
            let reported = |fail| {
                let problems = self.reported_problems.iter();
                problems.filter(move |it| fails_health_check(it) == fail).map(format_problem)
            };
            let reasons: Vec<_> =
                finding_messages(&self.findings).into_iter().chain(reported(true)).collect();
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
            let lines: Vec<_> = zones.iter().map(zone_loss_summary).collect();
            text = format!("{text}zones:\n  {}\n", lines.join("\n  "));
        }
        CommandOutput { text, error: None, exit_code: u8::from(!is_healthy) }
    }
}

/// Returns whether a node-reported problem makes `ctl health` fail. Leader problems do not: leaders were just queried.
fn fails_health_check(problem: &Problem) -> bool {
    let was_asked = [rules::NO_LEADER, rules::AWAITING_MEMBERS, rules::MAJORITY_DOWN];
    let is_critical = problem.severity == Severity::Critical;
    // A node that is catching up counts as unhealthy, because rolling restarts wait on this command.
    problem.rule == rules::CATCHING_UP.name
        || is_critical && was_asked.iter().all(|it| it.name != problem.rule)
}

/// Returns whether `problem` is of a kind that disappears once nodes have started.
fn clears_after_startup(problem: &Problem) -> bool {
    let node_rules = [rules::NODE_DOWN, rules::NODE_REFUSED];
    rules::needs_only_node_status(&problem.rule)
        || node_rules.iter().any(|it| it.name == problem.rule)
}

fn format_problem(problem: &Problem) -> String {
    match (problem.nodes.is_empty(), problem.remedy.is_empty()) {
        (false, _) => problem.to_string(),
        (true, false) => format!("{}. {}", problem.message, problem.remedy),
        (true, true) => problem.message.clone(),
    }
}

fn finding_messages(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|finding| finding.message.clone()).collect()
}

fn check_liveness(view: &PlacementView, liveness: &[(u64, bool)]) -> Vec<Finding> {
    // A replaced or drained node being down is only a warning, because nothing depends on it.
    let is_replaced =
        |node: NodeId| view.outlook.as_ref().is_some_and(|it| it.policy.lost.contains(&node));
    let missed =
        down_nodes(view, liveness).filter(|it| !is_replaced(it.node) && !is_drained(view, it));
    missed.map(|node| node_down_finding(node.node.0)).collect()
}

fn down_nodes<'a>(
    view: &'a PlacementView,
    liveness: &[(u64, bool)],
) -> impl Iterator<Item = &'a NodePlacement> {
    view.nodes.iter().filter(|it| !liveness.contains(&(it.node.0, true)))
}

fn balanceable_nodes(view: &PlacementView, liveness: &[(u64, bool)]) -> Vec<NodeId> {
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

fn node_down_finding(node: u64) -> Finding {
    let message = format!("n{node} is down, or not seen by the node that was asked");
    rules::NODE_DOWN.new_finding(NodeId(node), message)
}

fn check_group(
    view: &PlacementView,
    placed: &GroupPlacement,
    members: &Result<GroupMembers, AdminError>,
) -> Vec<Finding> {
    let wanted = view.outlook.as_ref().map_or(DEFAULT_REPLICAS, |it| it.policy.replicas.into());
    let target_replica_count = wanted.min(view.nodes.iter().filter(|node| !node.draining).count());
    let target_members = &placed.members;
    match members {
        Ok(members) => {
            rules::check_membership(&LedGroup { members, target_members, target_replica_count })
        }
        Err(error) => {
            let message = format!("{} has no leader that answers: {}", placed.group, error.text());
            vec![rules::NO_LEADER.new_finding(placed.group, message)]
        }
    }
}

/// Returns the problems shown by one node's status response.
fn check_node_status(
    address: &str,
    answer: &Result<NodeStatus, AdminError>,
    membership: &Membership,
) -> Vec<Finding> {
    let status = match answer {
        Ok(status) => status,
        Err(AdminError::Starting(cause)) => {
            return vec![rules::CATCHING_UP.new_finding(address, cause.clone())];
        }
        Err(error) => {
            return vec![symptom_finding(address, format!("no answer: {}", error.cause()))];
        }
    };
    let node = NodeId(status.json["node"].as_u64().unwrap_or_default());
    if membership.is_removed(node, status) {
        return vec![rules::NODE_REMOVED.new_finding(node, format!("{node} {REMOVED_MESSAGE}"))];
    }
    let unready = status.json["unready"].as_array().into_iter().flatten();
    let mut problems: Vec<_> = unready.map(|it| unready_finding(node, it)).collect();
    for replica in status.replicas().filter_map(|it| ReplicaHealthFields::deserialize(it).ok()) {
        problems.extend(rules::check_replica(node, &replica));
    }
    for refused in status.rejected_peers() {
        let (other, remedy) = (&refused["node"], refused["remedy"].as_str().unwrap_or_default());
        let message = format!("{node} refuses n{other}; {remedy}");
        problems.push(rules::NODE_REFUSED.new_finding(format!("n{other}"), message));
    }
    problems
}

/// Reads one of the reasons why `node` is not ready.
fn unready_finding(node: NodeId, finding: &Value) -> Finding {
    let text = |field: &str| finding[field].as_str().unwrap_or_default().to_owned();
    let rule = rules::all_rules().map(|it| it.name).find(|name| finding["rule"] == *name);
    let message = format!("{node} is not ready: {}", text("message"));
    Finding { rule: rule.unwrap_or(SYMPTOM_RULE), subject: text("subject"), message }
}

/// Creates a health finding for a symptom of unknown cause, which a problem reported by a node may explain.
fn symptom_finding(subject: &str, message: String) -> Finding {
    Finding { rule: SYMPTOM_RULE, subject: subject.to_owned(), message }
}

#[cfg(test)]
mod tests {
    use super::super::status::tests::sample_status;
    use super::super::views::tests::sample_placement_view;
    use super::*;
    use sunstar_admin::MemberProgress;

    const TOLERATED_LAG: u64 = 1_000;

    fn sample_members(voters: &[u64], lag: u64) -> GroupMembers {
        let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
        let replica = |&node| MemberProgress { node, up: true, lag, ..MemberProgress::default() };
        let replicas = voters.iter().map(replica).collect();
        GroupMembers { group: GroupId(1), voters, replicas, ..GroupMembers::default() }
    }

    #[test]
    fn group_is_healthy_with_intended_members_and_little_lag() {
        let view = sample_placement_view();
        let problems = |answer| finding_messages(&check_group(&view, &view.groups[0], &answer));
        assert_eq!(problems(Ok(sample_members(&[2, 1], TOLERATED_LAG))), [""; 0]);
        assert!(problems(Ok(sample_members(&[1, 3], 0)))[0].contains("from n1,n3 to n1,n2"));
        let lagging = sample_members(&[1, 2], TOLERATED_LAG + 1);
        assert!(problems(Ok(lagging))[1].contains("n2 lacks 1001"));
        let no_response = Err(AdminError::NoResponse("a:1: nobody".to_owned()));
        assert!(problems(no_response)[0].contains("no leader"));
        let mut one_down = sample_members(&[1, 2], 0);
        one_down.replicas[1].up = false;
        assert_eq!(problems(Ok(one_down)), ["g1: the replica on n2 is down"]);
    }

    #[test]
    fn under_replicated_group_is_reported() {
        let mut view = sample_placement_view();
        let alone = sample_members(&[view.groups[1].members[0].0], 0);
        let answer = Ok(GroupMembers { group: GroupId(2), ..alone });
        let lacks = |view: &PlacementView| {
            finding_messages(&check_group(view, &view.groups[1], &answer)).pop()
        };
        assert_eq!(lacks(&view), None, "the other node drains");
        view.nodes[1].draining = false;
        assert!(lacks(&view).is_some_and(|text| text.contains("g2 has 1 of 2 replicas")));
    }

    #[test]
    fn a_replica_that_knows_no_leader_is_named() {
        let lost = Ok(sample_status(false));
        let problems = check_node_status("a:1", &lost, &Membership::default());
        let expected = "n1 is not ready: group g2 has no leader".to_owned();
        assert_eq!(problems, [rules::NO_LEADER.new_finding("g2", expected)]);
        assert_eq!(check_node_status("a:1", &Ok(sample_status(true)), &Membership::default()), []);
    }

    #[test]
    fn removed_node_is_reported_once_without_leader_problems() {
        let line = |removed: bool, membership: Membership| {
            let mut status = sample_status(false);
            (status.json["removed"], status.json["epoch"]) = (json!(removed), json!(2));
            let findings = check_node_status("a:1", &Ok(status), &membership);
            let (causes, _) =
                HealthReport { findings, ..HealthReport::default() }.root_cause_lines();
            assert_eq!(causes.len(), 1, "{causes:?}");
            causes.concat()
        };
        let without_it = |epoch| Membership { epoch, ..Membership::default() };
        assert!(line(true, Membership::default()).starts_with("n1 was removed"));
        assert!(line(false, without_it(3)).starts_with("n1 was removed"));
        assert!(line(false, without_it(1)).contains("has no leader"), "it has just joined");
    }

    #[test]
    fn only_critical_node_problems_fail_the_health_check() {
        let code = |rule: &str, severity| {
            let (rule, message) = (rule.to_owned(), "it".to_owned());
            let problem = Problem { rule, severity, message, ..Problem::default() };
            let shown = HealthReport::default().with_node_problems(vec![problem]).render(false);
            assert!(shown.text.contains("\n  it"), "{shown:?}");
            shown.exit_code
        };
        assert_eq!(code("memory_full", Severity::Critical), 1);
        assert_eq!(code("catching_up", Severity::Warning), 1);
        assert_eq!(code("no_password", Severity::Warning), 0);
        assert_eq!(code("no_leader", Severity::Critical), 0);
    }

    #[test]
    fn balancing_is_suggested_only_if_it_would_move_data() {
        let advises = |balances, replicas, full: &[u64]| {
            let mut view = sample_placement_view();
            view.nodes[1].draining = false;
            let policy = &mut view.outlook.get_or_insert_default().policy;
            (policy.balances, policy.replicas) = (balances, replicas);
            let rule =
                rules::all_rules().find(|it| it.name == MEMORY_HEALTH_RULES[1]).expect("a rule");
            let problem = |&node: &u64| Problem {
                nodes: vec![NodeId(node)],
                ..rule.new_finding(node, "it is full".to_owned()).to_problem()
            };
            let balanceable_nodes = balanceable_nodes(&view, &[(1, true), (2, true)]);
            let findings = HealthReport { balanceable_nodes, ..HealthReport::default() };
            let shown =
                findings.with_node_problems(full.iter().map(problem).collect()).render(false);
            shown.text.contains("--balance on")
        };
        assert!(advises(false, 1, &[1]));
        assert!(!advises(true, 1, &[1]));
        assert!(!advises(false, 2, &[1]), "each node holds all keys");
        assert!(!advises(false, 1, &[1, 2]), "no node has room");
    }

    #[test]
    fn stale_problems_are_not_reported() {
        let mut status = sample_status(true);
        status.json["peers"] = json!([{"node": 2, "up": true}, {"node": 3, "up": false}]);
        let is_kept = |rule: &str, subject: &str, reporter| {
            let (rule, subject) = (rule.to_owned(), subject.to_owned());
            let problem =
                Problem { rule, subject, nodes: vec![NodeId(reporter)], ..Problem::default() };
            let node_statuses = vec![status.clone()];
            let mut findings =
                HealthReport { node_statuses, master_responded: true, ..HealthReport::default() };
            findings.membership.members_by_group.insert(GroupId(1), vec![NodeId(1), NodeId(2)]);
            !findings.with_node_problems(vec![problem]).reported_problems.is_empty()
        };
        assert!(!is_kept("node_down", "n2", 1) && is_kept("node_down", "n3", 1));
        assert!(!is_kept("awaiting_members", "g1", 1) && !is_kept("replica_in_doubt", "g1/n1", 1));
        assert!(!is_kept("majority_down", "g1", 2) && !is_kept("replica_down", "g1/n3", 2));
        assert!(is_kept("node_down", "n2", 3) && is_kept("no_leader", "g1", 2), "not asked");
        assert!(is_kept("no_password", "n1", 1) && is_kept("majority_down", "g2", 2));
    }

    #[test]
    fn detected_problems_determine_the_exit_code() {
        let view = sample_placement_view();
        let findings = check_liveness(&view, &[(1, true), (2, false)]);
        assert_eq!(findings.len(), 1);
        let shown = HealthReport { findings, ..HealthReport::default() }.render(false);
        assert!(shown.exit_code == 1 && shown.text.contains("n2 is down"), "{shown:?}");
        assert_eq!(HealthReport::default().render(true).exit_code, 0);
        let healthy = HealthReport::default().render(false).text;
        assert!(healthy.starts_with("healthy: epoch 0, 0 nodes, 0 groups, every group has"));
    }
}
