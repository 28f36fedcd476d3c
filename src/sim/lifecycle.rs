//! Lifecycle runs ("lives"): years of operator actions on two clusters that share a pool of addresses.
//!
//! An ordinary run injects rapid random faults into one cluster. A life is a sequence of `scenarios`: nodes join,
//! retire, boot again with their old flags, lose their disks or go back to a copy, and a cluster is rebuilt. Nodes find
//! their cluster by the server's own `Bootstrap`, and both clusters number their nodes from 1.
//!
//! Each scenario harms at most a minority of every group that has keys. So a life demands that:
//!
//! - no acknowledged write is lost, and no client is answered by another cluster or by a group that restarted empty
//!   (`clients`);
//! - a feed has every change once and in order (`feeds`);
//! - no member stops, and after each scenario every member is ready, has caught up and serves all keys (`health`);
//! - any member may stop once all are ready, and one that passes its health checks serves (`claims`).
//!
//! Deliberately absent: the admin port. `operator` gives the reactors the requests that `ctl` and `--join` would send.

mod claims;
mod clients;
mod feeds;
mod health;
mod hosts;
mod lost_files;
mod operator;
mod readdressing;
mod scenarios;

use std::collections::BTreeMap;

use fastrand::Rng;
use sunstar_base::collections::VecMap;
use sunstar_base::{ClusterId, Micros, NodeId, Time};
use sunstar_peering::InitialState;

use self::clients::Clients;
use self::feeds::{FIRST_FEED_CLIENT, Feeds};
use crate::cluster_spec::ClusterSpec;
use crate::gateway::GatewayConfig;
use crate::node::{MemberState, UnmountedDisk};
use crate::run::{RunMonitor, RunProgressUpdate};
use crate::run_report::{Failure, Report, RunOptions};
use crate::world::World;

const HOST_COUNT: usize = 12;

const SCENARIOS_PER_RUN: usize = 8;

/// How often the operator and the clients act.
const ROUND_INTERVAL: Micros = Micros::from_millis(50);

/// How often the nodes report to their shard masters.
const REPORT_INTERVAL: Micros = Micros::from_secs(2);

/// The longest that the operator waits for anything.
const OPERATOR_TIMEOUT: Micros = Micros::from_secs(60);

/// The ID of the timer that wakes the simulation's main loop. Clients use the other IDs.
const MAIN_LOOP_TIMER_ID: u64 = 0;

/// A machine, identified by the number in its addresses.
type Host = NodeId;

/// A node as its operator has configured it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NodeInstance {
    /// The index of the node's cluster in `LifecycleRun::clusters`.
    cluster: usize,
    node_id: NodeId,
    host: Host,
}

/// The operator's record of a cluster.
#[derive(Debug, Default)]
struct Cluster {
    id: ClusterId,
    /// The nodes of `--initial-nodes`.
    initial_nodes: Vec<NodeInstance>,
    /// The members' `--initial-cluster-state`.
    initial_cluster_state: InitialState,
    /// The current members; empty once the cluster is abandoned.
    members: Vec<NodeInstance>,
    /// The highest node ID so far.
    last_node_id: u64,
}

struct LifecycleRun<'a, 'b> {
    world: World,
    monitor: &'a mut RunMonitor<'b>,
    random: Rng,
    clusters: Vec<Cluster>,
    /// The node installed on each host in use, including nodes that are not cluster members ("strays").
    node_by_host: VecMap<Host, NodeInstance>,
    /// Former members that are switched off, with their disks.
    retired_nodes: Vec<(NodeInstance, UnmountedDisk)>,
    /// Old snapshots of the disks that members still use, for simulating a rollback of a disk.
    disk_copies: Vec<(NodeInstance, UnmountedDisk)>,
    /// A scheduled crash and restart of a member, which interrupts an operator's procedure.
    pending_crash: Option<(Time, NodeInstance)>,
    next_round_at: Time,
    next_report_at: Time,
    clients: Clients,
    feeds: Feeds,
    last_request_id: u64,
    /// The scenario events simulated so far, in order, as (cluster index, event name).
    scenario_log: Vec<(usize, &'static str)>,
}

/// Simulates years of operator actions on two clusters from `seed`, skipping the scenarios that `limits` excludes.
pub(super) fn run_lifecycle(seed: u64, limits: &RunOptions, watch: &mut RunMonitor<'_>) -> Report {
    let mut run = LifecycleRun::new(seed, watch);
    let failure = run.run_scenarios(limits).err();
    let mut faults = BTreeMap::new();
    for &(_, event) in &run.scenario_log {
        *faults.entry(event.to_owned()).or_default() += 1;
    }
    let ClusterSpec { groups, concentrates_slots: gathers_slots, lanes, .. } = run.world.spec;
    let founders: Vec<usize> = run.clusters.iter().map(|it| it.initial_nodes.len()).collect();
    let simulated = Micros(run.world.now().0);
    Report {
        seed,
        shape: format!(
            "{founders:?} founders, {groups} groups, {lanes} lanes, gathered: {gathers_slots}; {:?}",
            run.scenario_log
        ),
        simulated,
        stormy: simulated,
        faults,
        commands: run.clients.command_counts,
        redis: run.feeds.observations.counts_by_name(),
        trace_hash: run.world.trace_hash(),
        failure,
        ..Report::default()
    }
}

impl<'a, 'b> LifecycleRun<'a, 'b> {
    fn new(seed: u64, monitor: &'a mut RunMonitor<'b>) -> Self {
        let mut random = Rng::with_seed(seed ^ 0x0073_746f_7279);
        let concentrates_slots = random.bool();
        let core_counts = (0..HOST_COUNT).map(|_| 1 + u16::from(random.u8(..4) == 0)).collect();
        let lanes = 1 + u16::from(random.u8(..6) == 0);
        let groups = if concentrates_slots { random.u32(3..=6) } else { random.u32(1..=3) };
        let small = ClusterSpec::small(HOST_COUNT, groups);
        let spec =
            ClusterSpec { core_counts, concentrates_slots, has_auto_repair: true, lanes, ..small };
        let mut world = World::new(seed, spec);
        world.env.gateway_config =
            Some(GatewayConfig { forwards_commands: true, command_timeout: Micros::from_secs(2) });
        world.nodes.values_mut().for_each(|node| node.member_state = MemberState::Joining);
        if monitor.trace {
            world.begin_trace();
        }
        Self {
            world,
            monitor,
            random,
            clusters: Vec::new(),
            node_by_host: VecMap::new(),
            retired_nodes: Vec::new(),
            disk_copies: Vec::new(),
            clients: Clients::default(),
            feeds: Feeds::new(seed),
            pending_crash: None,
            next_round_at: Time(0),
            next_report_at: Time(0),
            last_request_id: 0,
            scenario_log: Vec::new(),
        }
    }

    fn run_scenarios(&mut self, limits: &RunOptions) -> Result<(), Failure> {
        for sizes in [[1, 3, 4, 5], [1, 1, 3, 4]] {
            let mut hosts = self.free_hosts();
            hosts.truncate(sizes[self.random.usize(..sizes.len())]);
            self.create_cluster(&hosts)?;
        }
        for _ in 0..SCENARIOS_PER_RUN {
            self.run_scenario(limits)?;
        }
        self.audit_feeds()?;
        self.clients.check_histories(&mut self.world)
    }

    /// Returns the clusters that have not been abandoned.
    fn live_clusters(&self) -> Vec<usize> {
        (0..self.clusters.len()).filter(|&it| !self.clusters[it].members.is_empty()).collect()
    }

    fn members(&self, cluster: usize) -> Vec<NodeInstance> {
        self.clusters[cluster].members.clone()
    }

    /// Returns the other members of the cluster of `node`, the oldest first.
    fn members_except(&self, node: NodeInstance) -> Vec<NodeInstance> {
        self.members(node.cluster).into_iter().filter(|it| *it != node).collect()
    }

    fn is_member(&self, node: NodeInstance) -> bool {
        self.clusters[node.cluster].members.contains(&node)
    }

    fn record_event(&mut self, cluster: usize, event: &'static str) {
        self.world.env.trace.log(self.world.env.now, || format!("cluster {cluster}: {event}"));
        self.scenario_log.push((cluster, event));
    }

    fn run_for_millis(&mut self, millis: u64) -> Result<(), Failure> {
        self.run_for(Micros::from_millis(millis))
    }

    /// Repeats `attempt` until it succeeds. On timeout, fails with `message` and the last error.
    fn retry_until_ok<T>(
        &mut self,
        message: &str,
        attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<T, Failure> {
        self.poll_until_ok(Micros::from_millis(200), message, attempt)
    }

    /// Like `retry_until_ok`, with `interval` between two attempts.
    fn poll_until_ok<T>(
        &mut self,
        interval: Micros,
        message: &str,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> Result<T, Failure> {
        let deadline = self.world.now() + OPERATOR_TIMEOUT;
        loop {
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(_) if self.world.now() < deadline => self.run_for(interval)?,
                Err(obstacle) => {
                    let detail = format!("{obstacle}\n{}", self.describe_nodes());
                    return Err(lifecycle_failure(&self.world, message, detail));
                }
            }
        }
    }

    fn run_for(&mut self, span: Micros) -> Result<(), Failure> {
        let end = self.world.now() + span;
        while self.next_round_at <= end {
            self.run_round()?;
        }
        self.run_world_until(end)
    }

    fn run_world_until(&mut self, end: Time) -> Result<(), Failure> {
        self.world.set_timer(MAIN_LOOP_TIMER_ID, end);
        while self.world.now() < end {
            let event = self.world.step();
            for line in self.world.take_trace() {
                (self.monitor.on_update)(RunProgressUpdate::TraceLine(line));
            }
            match event {
                Some(event) if event.client() >= FIRST_FEED_CLIENT => {
                    self.handle_feed_event(&event)?;
                }
                Some(event) => self.clients.handle_client_event(event, &mut self.world)?,
                None => {}
            }
        }
        Ok(())
    }

    fn run_round(&mut self) -> Result<(), Failure> {
        let end = self.next_round_at;
        self.next_round_at = end + ROUND_INTERVAL;
        self.run_world_until(end)?;
        (self.monitor.on_update)(RunProgressUpdate::Elapsed(Micros(end.0)));
        if let Some((_, node)) = self.pending_crash.take_if(|(at, _)| *at <= end)
            && self.is_member(node)
            && self.process(node).is_some()
        {
            self.record_event(node.cluster, "crash");
            self.restart(node);
        }
        if self.next_report_at <= end {
            self.next_report_at = end + REPORT_INTERVAL;
            self.send_reports();
        }
        let installed: Vec<NodeInstance> = self.node_by_host.values().copied().collect();
        installed.iter().try_for_each(|&node| self.drive_bootstrap(node))?;
        self.poll_feed_clients();
        match self.random.choice(installed) {
            Some(node) if self.random.bool() => self.clients.increment(node, &mut self.world),
            _ => Ok(()),
        }
    }
}

fn lifecycle_failure(world: &World, what: &str, detail: String) -> Failure {
    Failure { what: what.to_owned(), place: "a life".to_owned(), at: Micros(world.now().0), detail }
}
