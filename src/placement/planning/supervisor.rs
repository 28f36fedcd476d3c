//! Tracks the nodes' reports, decides when to take an automatic step, and checks operators' commands.

use std::collections::BTreeSet;

use sunstar_base::collections::{ColdSort, VecMap, VecSet};
use sunstar_base::{GroupId, Micros, NodeId, Slot, Time, WallTime, is_majority};

use super::admission::{MasterView, SafetyCheckedCommand, adjust_command, safety_checked_command};
use super::capacity::{CapacityStats, MemoryCapacity};
use super::evictable::EvictionEstimate;
use super::formatting::join;
use super::plan::{PlacementPlan, SafetyCheckedStep};
use super::plan_input::{NodeHealth, PlanInput};
use super::repair::CORRELATED_FAILURE_WINDOW_S;
use super::report::{GroupUsage, NodeState, PlanStatus};
use super::safety_check::{Initiator, SafetyViolation, group_members, needs_slot_copying};
use super::sizes::ReportedSizes;
use super::{backup_tasks, flags};
use crate::{Command, Layout, NodeTasks, ShardMap, format_duration};

/// How long a node's report stays valid. Nodes send one every two seconds.
const REPORT_LIFETIME: Micros = Micros::from_secs(5);

/// The minimum time between runs of the repair and balancing planner, so that their rate is independent of the
/// cluster's size.
const REPLAN_INTERVAL: Micros = Micros::from_millis(500);

/// A rebalancing or repair step normally waits before it is taken. It does not if it follows, within this time, a step
/// that had the same waiting period.
const DEBOUNCE_SKIP_WINDOW: Micros = Micros::from_secs(15);

/// How long an operator's command waits for nodes to delete their replicas of groups that they have left. It is above
/// the five seconds that this takes, and below the eight after which the shard master drops the request.
const REPLICA_DELETION_TIMEOUT: Micros = Micros::from_secs(7);

/// How fast a restarting core loads its data (`docs/sizing.md`), and the restart time that triggers a warning.
const RESTART_LOAD_BYTES_PER_S: u64 = 128 << 20;
const SLOW_RESTART_THRESHOLD_S: u64 = 20;

/// Plans repair and balancing on the shard master's leader, from the nodes' reports. Its state is not replicated.
#[derive(Debug, Default)]
pub struct Supervisor {
    /// The groups that own no slots and have lost a majority of their actual Raft members. Updated by the leader.
    pub quorumless_groups: BTreeSet<GroupId>,
    /// Each node's latest report, even if expired.
    reports: VecMap<NodeId, LatestReport>,
    reported_sizes: ReportedSizes,
    /// The memory that nodes declared when they joined; kept until their first report.
    declared_memory: VecMap<NodeId, u64>,
    first_report_at: Option<Time>,
    next_replan_at: Time,
    /// The earliest time to recheck an operator's command that waits for replicas to be deleted or loaded.
    recheck_at: Time,
    /// Whether a report has arrived since the last planning pass.
    has_new_node_reports: bool,
    /// The nodes that were down at the last planning pass, with their downtime in seconds.
    down_nodes: VecMap<NodeId, u64>,
    /// When each down node's downtime was last reset, because another node that failed at the same time came back.
    downtime_reset_at: VecMap<NodeId, Time>,
    /// The waiting period before the planned automatic shard map change is made, and when that period began.
    pending_step_timing: Option<(Micros, Time)>,
    /// For the last automatic shard map change: the waiting period that it required, and the time when it was made.
    last_step_timing: Option<(Micros, Time)>,
    /// The results of the last run of the repair and balancing planner.
    status: PlanStatus,
    nodes_to_readmit: Vec<NodeId>,
    tasks_by_node: VecMap<NodeId, NodeTasks>,
}

/// An operator's command that may move slots or replicas.
#[derive(Debug)]
pub struct OperatorRequest {
    /// The command that the operator requested.
    pub command: Command,
    /// When the request arrived. Slots are assigned only by sizes reported after this time.
    pub arrived_at: Time,
    /// Whether to log the command even if it fails the safety check.
    pub is_forced: bool,
    /// The `--memory` of the node that the command adds, if declared.
    pub new_node_memory: Option<u64>,
    /// The groups whose actual voters have no majority. The map may already name other members for them.
    pub quorumless_groups: BTreeSet<GroupId>,
}

/// Whether a placement change that an operator asked for ([`OperatorRequest`]) is accepted, refused or postponed.
#[derive(Debug, PartialEq, Eq)]
pub enum OperatorRequestVerdict {
    /// The request is accepted, and this command should be logged.
    Admitted(Command),
    /// The request fails the safety check.
    Refused(SafetyViolation),
    /// The request must be resubmitted once [`Supervisor::all_nodes_reported_since`] holds for its arrival time.
    Deferred,
}

#[derive(Debug)]
struct LatestReport {
    state: NodeState,
    received_at: Time,
    /// Since when the node has reported continuously.
    up_since: Time,
}

impl LatestReport {
    fn is_fresh(&self, now: Time) -> bool {
        now <= self.received_at + REPORT_LIFETIME
    }
}

impl Supervisor {
    /// Records a node's report.
    pub fn record_report(&mut self, now: Time, map: &ShardMap, node: NodeId, mut state: NodeState) {
        self.reported_sizes.record_report(map, &state);
        let others = self.reports.iter().filter(|it| *it.0 != node && it.1.is_fresh(now));
        super::follower_reads::add_follower_reads(&mut state, others.map(|it| &it.1.state));
        let stayed_up =
            |it: &&LatestReport| it.is_fresh(now) && it.state.uptime_s <= state.uptime_s;
        let up_since = self.reports.get(&node).filter(stayed_up).map_or(now, |it| it.up_since);
        self.reports.insert(node, LatestReport { state, received_at: now, up_since });
        self.first_report_at.get_or_insert(now);
        self.has_new_node_reports = true;
    }

    /// Whether any node has reported to this leader.
    pub const fn has_any_node_reported(&self) -> bool {
        self.first_report_at.is_some()
    }

    /// Whether `node`, by its latest report, refuses a peer because that peer came back with a new data directory.
    pub fn rejects_any_peer_data_dir(&self, node: NodeId) -> bool {
        self.reports.get(&node).is_some_and(|it| !it.state.refused.is_empty())
    }

    /// Returns when `replan` is next due, or `None` if no new report has arrived.
    pub fn replan_due_at(&self) -> Option<Time> {
        self.has_new_node_reports.then_some(self.next_replan_at)
    }

    /// Plans repair and balancing from the nodes' latest reports. Returns the shard master command to propose, if any.
    pub fn replan(&mut self, now: Time, wall: WallTime, view: MasterView<'_>) -> Option<Command> {
        (self.next_replan_at, self.has_new_node_reports) = (now + REPLAN_INTERVAL, false);
        let map = view.master.map();
        self.reports.retain(|node, _| map.node(*node).is_some());
        self.declared_memory
            .retain(|node, _| map.node(*node).is_some() && !self.reports.contains_key(node));
        let health = self.health(now, view).into_iter();
        let down = health.filter_map(|(node, it)| Some((node, it.downtime_s()?))).collect();
        self.update_down_nodes(now, down);
        let cluster = self.planning_stats(now, view);
        let input = self.plan_input(now, wall, view, &cluster);
        let (plan, status) = Self::plan_and_status(&input);
        // A new shard master leader assigns no backup tasks at first, because it does not know if a backup is running.
        let may_assign = self.is_node_report_wait_over(now);
        let tasks = if may_assign { backup_tasks::assign_tasks(&input) } else { VecMap::new() };
        let change = flags::policy_change_from_flags(&input);
        let is_paused = view.master.policy().is_paused;
        (self.status, self.tasks_by_node) = (status, tasks);
        self.nodes_to_readmit = plan.nodes_to_readmit.into_iter().filter(|_| !is_paused).collect();
        if change.is_some() {
            self.next_replan_at = now;
            return change;
        }
        let wanted = self.pending_step_timing.take();
        let next = plan.next_step.filter(|_| !is_paused)?;
        let since_of =
            |it: Option<(Micros, Time)>| it.filter(|it| it.0 == next.debounce_delay).map(|it| it.1);
        let since = since_of(wanted).unwrap_or(now);
        let is_follow_up =
            since_of(self.last_step_timing).is_some_and(|at| now < at + DEBOUNCE_SKIP_WINDOW);
        // Wait for all nodes' reports, because an unreported node may lack memory for the data that the step assigns it.
        let is_known =
            |node| self.reports.contains_key(&node) || cluster.down_nodes.contains(&node);
        let knows_all =
            self.is_node_report_wait_over(now) || map.nodes.iter().all(|it| is_known(it.id));
        if now < since + next.debounce_delay && !is_follow_up || !knows_all {
            self.pending_step_timing = Some((next.debounce_delay, since));
            return None;
        }
        self.last_step_timing = Some((next.debounce_delay, now));
        Some(next.command)
    }

    /// Returns the command to log for an automatic layout change.
    ///
    /// # Errors
    /// If the change fails the safety check.
    pub fn checked_layout_command(
        &self,
        now: Time,
        view: MasterView<'_>,
        layout: Layout,
    ) -> Result<Command, SafetyViolation> {
        let (stats, command) = (self.planning_stats(now, view), Command::Arrange(layout));
        // Skip the safety check: a new cluster has no data to endanger, and the check needs the nodes' status reports.
        if layout == Layout::New || self.first_report_at.is_none() {
            return Ok(adjust_command(&stats, view, command, Initiator::Automatic).command);
        }
        safety_checked_command(&stats, view, command)
    }

    /// Accepts, rejects or defers an operator's command. `down` holds the nodes that the leader cannot reach.
    pub fn admit_request(
        &mut self,
        now: Time,
        view: MasterView<'_>,
        down: &BTreeSet<NodeId>,
        request: &OperatorRequest,
    ) -> OperatorRequestVerdict {
        if now < self.recheck_at {
            return OperatorRequestVerdict::Deferred;
        }
        let map = view.master.map();
        if let Command::AddNode(node) | Command::AddNodeIn(node, _) = &request.command
            && map.node(node.id).is_none()
        {
            // Discard old reports for the new node's ID, because a removed node may have used the same ID.
            self.reports.remove(&node.id);
            self.declared_memory.remove(&node.id);
            self.declared_memory.extend(request.new_node_memory.map(|memory| (node.id, memory)));
        }
        let mut stats = self.capacity_stats(now, map, down.clone());
        stats.quorumless_groups.extend(&request.quorumless_groups);
        let SafetyCheckedCommand { command, resulting_map, safety_check_result } =
            adjust_command(&stats, view, request.command.clone(), Initiator::Operator);
        let goes_by_sizes = needs_slot_copying(map, &resulting_map.map)
            || safety_check_result.is_err()
            || resulting_map.map.has_draining_members();
        if goes_by_sizes && !self.all_nodes_reported_since(now, request.arrived_at, map, down) {
            return OperatorRequestVerdict::Deferred;
        }
        let will_load = |group| {
            stats.sizes.loading_groups.contains(&group)
                && is_majority(group_members(map, group), |it| !down.contains(&it))
        };
        match safety_check_result {
            Err(SafetyViolation::UnknownSize(group)) if !request.is_forced && will_load(group) => {
                self.recheck_at = now + REPLAN_INTERVAL;
                OperatorRequestVerdict::Deferred
            }
            Err(violation) if !request.is_forced => {
                let Some(leftovers) = unmapped_replica_error(stats, view, &request.command) else {
                    return OperatorRequestVerdict::Refused(violation);
                };
                let until = request.arrived_at + REPLICA_DELETION_TIMEOUT;
                self.recheck_at = until.min(now + REPLAN_INTERVAL);
                if now < until {
                    OperatorRequestVerdict::Deferred
                } else {
                    OperatorRequestVerdict::Refused(leftovers)
                }
            }
            _ => OperatorRequestVerdict::Admitted(command),
        }
    }

    /// Estimates the bytes in `slots`; `None` if one of their owners in `map` has never reported its size.
    pub fn bytes_in(&self, now: Time, map: &ShardMap, slots: &[Slot]) -> Option<u64> {
        let sizes = self.capacity_stats(now, map, BTreeSet::new()).sizes;
        let bytes = |&slot: &Slot| {
            let is_known = !sizes.unreported_groups.contains(&map.group_of(slot));
            is_known.then(|| sizes.range_bytes(slot.number()..=slot.number()))
        };
        slots.iter().map(bytes).sum()
    }

    /// Whether every live, reporting node has reported after `then`, or has had enough time to.
    pub fn all_nodes_reported_since(
        &self,
        now: Time,
        then: Time,
        map: &ShardMap,
        down: &BTreeSet<NodeId>,
    ) -> bool {
        let is_awaited = |node: &NodeId| match self.reports.get(node) {
            Some(report) => report.is_fresh(now) && report.received_at <= then,
            None => !self.is_node_report_wait_over(now),
        };
        let mut up = map.nodes.iter().map(|node| node.id).filter(|node| !down.contains(node));
        now >= then + REPORT_LIFETIME || !up.any(|node| is_awaited(&node))
    }

    /// Whether this shard master leader has waited long enough to have a status report from every live node.
    fn is_node_report_wait_over(&self, now: Time) -> bool {
        self.first_report_at.is_some_and(|began| began + REPORT_LIFETIME <= now)
    }

    /// When a node returns, resets the downtime of those that failed with it: a partition may be healing gradually.
    fn update_down_nodes(&mut self, now: Time, down: VecMap<NodeId, u64>) {
        let back = self.down_nodes.iter().filter(|(node, _)| !down.contains_key(node));
        for (_, &back_s) in back {
            let is_correlated = |down_s| back_s.abs_diff(down_s) <= CORRELATED_FAILURE_WINDOW_S;
            let others = self.down_nodes.iter().filter(|it| is_correlated(*it.1));
            self.downtime_reset_at.extend(others.map(|(&node, _)| (node, now)));
        }
        self.downtime_reset_at.retain(|node, _| down.contains_key(node));
        self.down_nodes = down;
    }

    /// Builds the response to a node's status report, including tasks for it. Only the shard master's own node is asked
    /// to readmit rejected nodes, so that no two nodes do it.
    pub fn respond(&mut self, node: NodeId, own: NodeId) -> PlanStatus {
        let mut chores = self.tasks_by_node.remove(&node).unwrap_or_default();
        // This response gives the node tasks, so count it as busy until its next report shows its real state.
        if let Some(report) = self.reports.get_mut(&node).filter(|_| chores != NodeTasks::default())
        {
            report.state.backup.is_busy = true;
        }
        if node == own {
            chores.readmit.clone_from(&self.nodes_to_readmit);
        }
        PlanStatus { chores, ..self.status.clone() }
    }

    /// Computes the current plan status for an operator.
    pub fn status(&self, now: Time, wall: WallTime, view: MasterView<'_>) -> PlanStatus {
        Self::plan_and_status(&self.plan_input(now, wall, view, &self.planning_stats(now, view))).1
    }

    fn plan_and_status(input: &PlanInput<'_>) -> (PlacementPlan, PlanStatus) {
        let plan = PlacementPlan::compute(input);
        let (master, backup_failure) = (input.view.master, backup_tasks::last_failure(input));
        let readmitted = plan.nodes_to_readmit.first();
        let readmits = readmitted.map(|node| format!("{node} has a new data directory: let it in"));
        let next_step = plan.next_step.as_ref().and_then(SafetyCheckedStep::description);
        let status = PlanStatus {
            policy: input.policy.clone(),
            next: next_step.or(readmits),
            waits: plan.wait_reasons.iter().cloned().chain(flags::replicas_wait(input)).collect(),
            spreading: describe_slot_spreading(input),
            steps: master.recent_automatic_steps(),
            backups: master.catalogue().status(backup_failure, input.now.0 / 1_000),
            chores: NodeTasks::default(),
        };
        (plan, status)
    }

    /// Returns the unexpired reports, oldest first, so that the newer one wins if two nodes claim to lead a group.
    fn fresh_reports(&self, now: Time) -> Vec<&NodeState> {
        let mut fresh: Vec<_> = self.reports.values().filter(|it| it.is_fresh(now)).collect();
        fresh.cold_sort_by_key(|it| it.received_at);
        fresh.into_iter().map(|it| &it.state).collect()
    }

    fn usage_by_group(&self, now: Time) -> VecMap<GroupId, &GroupUsage> {
        let usages = self.fresh_reports(now).into_iter().flat_map(|it| &it.groups);
        usages.map(|it| (it.group, it)).collect()
    }

    /// Collects data sizes and node capacities for the planner. A node that only the shard master's leader cannot reach
    /// keeps its replicas, but gets no new data.
    fn planning_stats(&self, now: Time, view: MasterView<'_>) -> CapacityStats {
        let missed = self.reports.get(&view.leader).into_iter().flat_map(|it| &it.state.down);
        self.capacity_stats(now, view.master.map(), missed.map(|it| it.0).collect())
    }

    fn capacity_stats(
        &self,
        now: Time,
        map: &ShardMap,
        down_nodes: BTreeSet<NodeId>,
    ) -> CapacityStats {
        let fresh = self.fresh_reports(now);
        // `maxmemory` and eviction are cluster-wide, so assume them for nodes that have not received them yet.
        let (maxmemory, evicts) = fresh.last().map_or((0, false), |it| (it.maxmemory, it.evicts));
        let outdated = self.reports.values().filter(|it| !it.is_fresh(now)).map(|it| &it.state);
        let states: Vec<_> = outdated.chain(fresh.iter().copied()).collect();
        let evictable = &EvictionEstimate::from_reports(&states);
        let declared = self.declared_memory.iter().map(|(&node, &memory)| {
            let state = NodeState { memory, maxmemory, evicts, ..NodeState::default() };
            (node, MemoryCapacity::new(&state, evictable))
        });
        let reports = self.reports.iter();
        let reported = reports.map(|(&node, it)| (node, MemoryCapacity::new(&it.state, evictable)));
        let unmapped = self.reports.iter().filter(|it| it.1.is_fresh(now)).map(|(node, it)| {
            let others =
                it.state.replicas.iter().filter(|it| !group_members(map, it.0).contains(node));
            (*node, others.copied().collect())
        });
        let quorumless = map.groups.iter().filter(|it| {
            !is_majority(&it.members, |node| !down_nodes.contains(&node))
                || self.quorumless_groups.contains(&it.id)
        });
        CapacityStats {
            quorumless_groups: quorumless.map(|it| it.id).collect(),
            sizes: self.reported_sizes.estimate(map, &fresh),
            capacities: declared.chain(reported).collect(),
            unmapped_replica_bytes: unmapped.collect(),
            down_nodes,
        }
    }

    fn health(&self, now: Time, view: MasterView<'_>) -> VecMap<NodeId, NodeHealth<'_>> {
        let usage = self.usage_by_group(now);
        let reached: VecSet<_> = usage.values().flat_map(|it| &it.reached).copied().collect();
        let mut silences = VecMap::<NodeId, Vec<u64>>::new();
        for &(node, seconds) in self.fresh_reports(now).into_iter().flat_map(|it| &it.down) {
            silences.entry(node).or_default().push(seconds);
        }
        let seconds_since = |then: Time| now.since(then).0 / 1_000_000;
        let mut health = |node: NodeId| {
            let report = self.reports.get(&node);
            if let Some(report) = report.filter(|it| it.is_fresh(now)) {
                return NodeHealth::Up(seconds_since(report.up_since), &report.state);
            }
            let leader_state = self.reports.get(&view.leader).map(|it| &it.state);
            let is_missed = leader_state.is_some_and(|it| it.down.iter().any(|it| it.0 == node));
            match silences.remove(&node).filter(|_| is_missed && !reached.contains(&node)) {
                // Use the median reported downtime, so that one restarted peer or one long-broken link cannot skew the
                // result.
                Some(mut seconds) => {
                    seconds.cold_sort();
                    let median = seconds[seconds.len() / 2];
                    let reset_at = self.downtime_reset_at.get(&node).copied();
                    let later = report.map(|it| it.received_at).max(reset_at);
                    NodeHealth::Down(later.map_or(median, |it| median.min(seconds_since(it))))
                }
                None => NodeHealth::NotReporting,
            }
        };
        view.master.map().nodes.iter().map(|node| (node.id, health(node.id))).collect()
    }

    fn plan_input<'a>(
        &'a self,
        now: Time,
        wall: WallTime,
        view: MasterView<'a>,
        stats: &'a CapacityStats,
    ) -> PlanInput<'a> {
        let (master, map) = (view.master, view.master.map());
        let refused =
            self.reports.get(&view.leader).into_iter().flat_map(|it| &it.state.refused).copied();
        PlanInput {
            view,
            map,
            policy: master.policy(),
            now: wall,
            since_first_report_s: self.first_report_at.map_or(0, |at| now.since(at).0 / 1_000_000),
            health: self.health(now, view),
            rejected_nodes: refused.filter(|&node| map.node(node).is_some()).collect(),
            group_usage: self.usage_by_group(now),
            stats,
            group_bytes: stats.sizes.by_group(map),
            slot_counts: map.slot_counts(),
        }
    }
}

/// Returns a specific error if the command is unsafe only because removed replicas have not freed their memory yet.
fn unmapped_replica_error(
    mut stats: CapacityStats,
    view: MasterView<'_>,
    command: &Command,
) -> Option<SafetyViolation> {
    let sizes =
        stats.unmapped_replica_bytes.keys().map(|&node| (stats.node_memory_used(node, 0), node));
    let (bytes, node) = sizes.max().filter(|it| it.0 > 0)?;
    stats.unmapped_replica_bytes.clear();
    let verdict =
        adjust_command(&stats, view, command.clone(), Initiator::Operator).safety_check_result;
    verdict.is_ok().then_some(SafetyViolation::UnmappedReplicas { node, bytes })
}

/// Describes when growing memory use will spread the slots over more groups, if they are still kept together.
fn describe_slot_spreading(input: &PlanInput<'_>) -> Option<String> {
    let (share, node) = input.fullest_node().filter(|_| input.map.layout.is_automatic())?;
    let owners = input.groups().filter(|it| input.slot_counts.contains_key(&it.id));
    let holders: VecSet<_> = owners.flat_map(|it| &it.members).copied().collect();
    let spares: Vec<_> =
        input.available_nodes().into_iter().filter(|it| !holders.contains(it)).collect();
    let targets = if spares.is_empty() { "nodes that join".to_owned() } else { join(spares) };
    let seconds =
        input.group_bytes.values().max().map_or(0, |bytes| bytes / RESTART_LOAD_BYTES_PER_S);
    let restart = if seconds < SLOW_RESTART_THRESHOLD_S {
        String::new()
    } else {
        format!(
            " One core loads each group, so a restart takes roughly {}; see --max-group-size.",
            format_duration(seconds)
        )
    };
    Some(format!(
        "They spread to {targets} once a node uses over half of its memory; {node} uses {}%.{restart}",
        share.percent()
    ))
}
