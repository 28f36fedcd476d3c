//! One Raft group on simulated hosts, with the controls that tests use on them.

use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use sunstar_base::{GroupId, NodeId};

use super::clock::VirtualClock;
use super::disk::Disk;
use super::history::{AppliedCommandHistory, RecordingMachine};
use super::network::Network;
use super::simulation::{Simulation, Sleep, Task};
use crate::api::config::{GroupConfig, HostConfig};
use crate::api::disk_machine::{DiskStateMachine, OnDisk};
use crate::api::error::{Error, Reason};
use crate::api::machine::{BoxError, Replicated, StateMachine};
use crate::api::members::{Address, Members};
use crate::driver::host::Host;
use crate::driver::server::Server;
use crate::driver::shared_machine::SharedStateMachine;
use crate::parts::{Parts, TimeoutDetector};

/// The polling interval of a caller that waits for a server.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The settings of a [`Cluster`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// The seed that determines all delays, orderings and faults.
    pub seed: u64,
    /// The number of hosts that found the group. Their IDs count from 1.
    pub voters: u64,
    /// The number of parallel Raft logs (lanes) in the group. Defaults to 1.
    pub lanes: u16,
    /// The group's ID. Defaults to 0.
    pub group: GroupId,
    /// The settings of every host, except for its ID and address. They are the defaults, but `log_bytes` is 1 KiB, so
    /// that snapshots are taken, sent and restored all the time.
    pub host: HostConfig,
}

impl ClusterConfig {
    /// The defaults for a group of this many voters.
    pub fn new(seed: u64, voters: u64) -> Self {
        let defaults = HostConfig::new(NodeId(1), host_address(NodeId(1)));
        let host = HostConfig { log_bytes: 1 << 10, ..defaults };
        Self { seed, voters, lanes: 1, group: GroupId(0), host }
    }
}

/// One group of your state machine on simulated hosts. See the [module](super) for an example.
///
/// Nothing runs except during [`block_on`](Self::block_on) and [`check`](Self::check). Clones mean the same cluster, so
/// that tasks can hold it. Dropping the original ends it.
///
/// # Panics
/// Every method that takes a node panics if the cluster has no such host.
pub struct Cluster<M> {
    pub(super) simulation: Simulation,
    pub(super) shared: Rc<ClusterState<M>>,
}

/// Opens the state machine on the disk with this number.
type StateMachineFactory<M> = Box<dyn Fn(u64) -> Result<SharedStateMachine<M>, Reason>>;

pub(super) struct ClusterState<M> {
    pub config: ClusterConfig,
    pub state_machine_factory: StateMachineFactory<M>,
    pub network: Network,
    pub hosts: RefCell<BTreeMap<NodeId, SimHost<M>>>,
    pub history: Rc<RefCell<AppliedCommandHistory>>,
    /// The tasks that cause faults, and that end them.
    pub fault_tasks: RefCell<Vec<Task<()>>>,
}

/// The state of a simulated host that survives its crashes.
pub(super) struct SimHost<M> {
    pub disk: Disk,
    pub group: GroupConfig,
    pub process: Option<HostProcess<M>>,
    /// Whether the host was shut down permanently.
    pub is_retired: bool,
    /// Whether the host started with an empty disk (initially or after a wipe), and may not be able to vote yet.
    pub had_empty_disk: bool,
}

/// One run of a simulated host, from start to crash.
pub(super) struct HostProcess<M> {
    host: Host,
    pub clock: VirtualClock,
    pub task: Task<Result<(), Error>>,
    /// The task that starts the server and waits for it to stop.
    supervisor: Task<()>,
    pub server: Option<Server<M>>,
    pub exit_result: Option<Result<(), Error>>,
}

fn host_address(node: NodeId) -> Address {
    format!("host-{}", node.0).into()
}

impl<M: StateMachine> Cluster<M> {
    /// Starts a group of `voters` hosts with one lane. `make_empty` is as for [`Host::start`].
    pub fn new(seed: u64, voters: u64, make_empty: impl Fn() -> M + 'static) -> Self {
        Self::with_config(ClusterConfig::new(seed, voters), make_empty)
    }

    /// Starts a group with lanes, or with other settings.
    ///
    /// # Panics
    /// If a setting is out of range.
    pub fn with_config(config: ClusterConfig, make_empty: impl Fn() -> M + 'static) -> Self {
        let make_empty = Rc::new(make_empty);
        let open = move |_| {
            let make_empty = make_empty.clone();
            Ok(SharedStateMachine::from_memory_machine(move || make_empty()))
        };
        Self::bootstrap(Simulation::new(config.seed), config, Box::new(open))
    }

    pub(super) fn empty_machine(&self) -> M {
        let state =
            (self.shared.state_machine_factory)(0).expect("a machine in memory opens").user_machine;
        Rc::into_inner(state).expect("no server shares it").into_inner()
    }
}

impl<D: DiskStateMachine> Cluster<OnDisk<D>> {
    /// Starts a group of machines on disk. At each start of a host, `open` gets the simulation and the number of the host's
    /// disk, under which it keeps its data. A wiped disk gets a new number.
    ///
    /// Virtual time does not wait for other threads, so the machine's futures may use only [`unblock`](crate::unblock). At the end, call
    /// [`end_faults`](Self::end_faults), and compare the servers that [`settle`](Self::settle) returns.
    ///
    /// # Panics
    /// If a setting is out of range.
    pub fn on_disk(
        config: ClusterConfig,
        open: impl Fn(&Simulation, u64) -> Result<D, BoxError> + 'static,
    ) -> Self {
        let simulation = Simulation::new(config.seed);
        let clone = simulation.clone();
        let open = move |disk| SharedStateMachine::from_disk_machine(open(&clone, disk));
        Self::bootstrap(simulation, config, Box::new(open))
    }
}

impl<M: Replicated> Cluster<M> {
    fn bootstrap(
        simulation: Simulation,
        config: ClusterConfig,
        state_machine_factory: StateMachineFactory<M>,
    ) -> Self {
        let founders = (1..=config.voters).map(NodeId);
        let members = Members::new(founders.clone().map(|node| (node, host_address(node))));
        let group = GroupConfig::with_lanes(config.group, members, config.lanes);
        group.check().unwrap_or_else(|error| simulation.fail(error));
        let shared = Rc::new(ClusterState {
            config,
            state_machine_factory,
            network: Network::new(&simulation),
            hosts: RefCell::default(),
            history: Rc::default(),
            fault_tasks: RefCell::default(),
        });
        let cluster = Self { simulation, shared };
        for node in founders {
            cluster.add_host_with(group.clone());
            cluster.sim_host(node).had_empty_disk = true;
        }
        cluster
    }

    /// Runs the cluster until `future` completes.
    ///
    /// # Panics
    /// With the seed, if it has not completed after an hour of virtual time.
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.simulation.block_on(future)
    }

    /// Adds a task, such as a client. Give it a clone of the cluster.
    pub fn spawn<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> Task<T> {
        self.simulation.spawn(future)
    }

    /// Completes after this much virtual time.
    pub fn sleep(&self, duration: Duration) -> Sleep {
        self.simulation.sleep(duration)
    }

    /// Draws a number below `end` from the seed.
    pub fn random(&self, end: u64) -> u64 {
        self.simulation.random(end)
    }

    /// The executor, with the seed and the virtual time.
    pub fn simulation(&self) -> &Simulation {
        &self.simulation
    }

    /// The network, to set its conditions.
    pub fn network(&self) -> &Network {
        &self.shared.network
    }

    /// A host's disk, to slow it down, fill it or damage it.
    pub fn disk(&self, node: NodeId) -> Disk {
        self.sim_host(node).disk.clone()
    }

    /// Returns a running host's clock, for setting its skew. A restart creates a new clock.
    pub fn clock(&self, node: NodeId) -> Option<VirtualClock> {
        self.sim_host(node).process.as_ref().map(|process| process.clock.clone())
    }

    /// All hosts that are not retired, whether or not they run or are members.
    pub fn nodes(&self) -> Vec<NodeId> {
        let hosts = self.shared.hosts.borrow();
        hosts.iter().filter(|(_, host)| !host.is_retired).map(|(&node, _)| node).collect()
    }

    /// A host's address.
    pub fn address(&self, node: NodeId) -> Address {
        host_address(node)
    }

    /// Returns a membership with these hosts as voters, for [`Server::change_members`].
    pub fn members(&self, voters: impl IntoIterator<Item = NodeId>) -> Members {
        Members::new(voters.into_iter().map(|node| (node, host_address(node))))
    }

    /// Waits until a host's server runs, and returns it. After a crash it only returns errors, so ask again.
    ///
    /// # Panics
    /// If it has to wait, and a server has stopped because [`StateMachine::restore`] failed.
    pub async fn server(&self, node: NodeId) -> Server<M> {
        loop {
            if let Some(server) = self.running_server(node) {
                return server;
            }
            self.assert_no_failure();
            self.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until some server runs, and returns a random one. Like a client, it does not know which hosts are paused
    /// or partitioned.
    ///
    /// # Panics
    /// As [`server`](Self::server).
    pub async fn any_server(&self) -> Server<M> {
        // Always sleep briefly. Otherwise a client that retries in a loop would keep virtual time from advancing.
        self.sleep(Duration::from_micros(100 + self.random(400))).await;
        loop {
            let running = self.nodes().into_iter().filter_map(|node| self.running_server(node));
            if let Some(server) = self.simulation.pick_random(running.collect()) {
                return server;
            }
            self.assert_no_failure();
            self.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a node's host, or `None` if it has crashed. Extra groups started on the host end at its next crash.
    pub fn host(&self, node: NodeId) -> Option<Host> {
        self.sim_host(node).process.as_ref().map(|process| process.host.clone())
    }

    /// Waits until a host's server has stopped, or has failed to start.
    ///
    /// # Errors
    /// The failure that stopped it.
    pub async fn stopped(&self, node: NodeId) -> Result<(), Error> {
        loop {
            let outcome =
                self.sim_host(node).process.as_ref().and_then(|it| it.exit_result.clone());
            if let Some(outcome) = outcome {
                return outcome;
            }
            self.sleep(POLL_INTERVAL).await;
        }
    }

    /// Kills a host. Its disk keeps a part of the write in flight.
    pub fn crash(&self, node: NodeId) {
        let process = self.sim_host(node).process.take();
        if let Some(HostProcess { task, supervisor, .. }) = process {
            supervisor.cancel();
            task.cancel();
        }
    }

    /// Restarts a host from its disk, crashing it first if it is running.
    pub fn restart(&self, node: NodeId) {
        self.crash(node);
        let config =
            HostConfig { node, address: host_address(node), ..self.shared.config.host.clone() };
        let (clock, mut sim_host) = (VirtualClock::new(&self.simulation), self.sim_host(node));
        let detector = TimeoutDetector::new(config.election_timeout);
        let transport = self.network().bind(&config.address);
        let parts = Parts::new(sim_host.disk.open(), transport, detector, clock.clone());
        let (host, work) = Host::new(config, parts).unwrap_or_else(|it| self.simulation.fail(it));
        let supervisor = self
            .spawn(self.clone().run_server_and_record_exit(host.clone(), sim_host.group.clone()));
        let task = self.spawn(work);
        sim_host.process =
            Some(HostProcess { host, clock, task, supervisor, server: None, exit_result: None });
        sim_host.is_retired = false;
    }

    /// As [`restart`](Self::restart), with another configuration of the group from now on.
    pub fn restart_with(&self, node: NodeId, group: GroupConfig) {
        self.sim_host(node).group = group;
        self.restart(node);
    }

    /// Kills a host and empties its disk. Restart it to have the others restore it.
    pub fn wipe(&self, node: NodeId) {
        self.crash(node);
        let mut host = self.sim_host(node);
        host.disk.wipe();
        host.had_empty_disk = true;
    }

    /// Kills a host for good: neither the faults nor [`check`](Self::check) restart it or wait for it.
    pub fn retire(&self, node: NodeId) {
        self.crash(node);
        self.sim_host(node).is_retired = true;
    }

    /// Freezes a host, as a stopped process or a suspended machine. Its clock runs on.
    pub fn pause(&self, node: NodeId) {
        self.sim_host(node).process.iter().for_each(|process| process.task.set_paused(true));
    }

    /// Resumes a paused host.
    pub fn resume(&self, node: NodeId) {
        self.sim_host(node).process.iter().for_each(|process| process.task.set_paused(false));
    }

    /// Drops the frames from one host to another. The reverse direction is unaffected.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.network().cut(host_address(from), host_address(to));
    }

    /// Cuts these hosts off from all others, both ways.
    pub fn partition(&self, side: &[NodeId]) {
        for other in self.nodes().into_iter().filter(|node| !side.contains(node)) {
            for &node in side {
                self.cut(node, other);
                self.cut(other, node);
            }
        }
    }

    /// Restores all blocked links and heals all partitions.
    pub fn heal(&self) {
        self.network().heal();
    }

    /// Starts a new host with the next ID. It is idle until it is added to the group: see [`Server::add_voter`].
    pub fn add_host(&self) -> NodeId {
        self.add_host_with(GroupConfig::join::<Address>(self.shared.config.group, []))
    }

    /// Starts a new host with the next node ID. `group` configures its server, for example to join through a member.
    pub fn add_host_with(&self, group: GroupConfig) -> NodeId {
        let node = NodeId(self.shared.hosts.borrow().len() as u64 + 1);
        let disk = Disk::new(&self.simulation);
        let host = SimHost { disk, group, process: None, is_retired: false, had_empty_disk: false };
        self.shared.hosts.borrow_mut().insert(node, host);
        self.restart(node);
        node
    }

    pub(super) fn sim_host(&self, node: NodeId) -> RefMut<'_, SimHost<M>> {
        RefMut::map(self.shared.hosts.borrow_mut(), |hosts| {
            hosts.get_mut(&node).unwrap_or_else(|| panic!("the cluster has no host {node}"))
        })
    }

    pub(super) fn running_server(&self, node: NodeId) -> Option<Server<M>> {
        self.sim_host(node).process.as_ref()?.server.clone()
    }

    pub(super) fn assert_no_failure(&self) {
        if let Some(defect) = &self.shared.history.borrow().first_failure {
            self.simulation.fail(defect);
        }
    }

    /// Starts the server and records how it stops. A simulated crash cancels this task, so it cannot overwrite the
    /// state of the restarted process.
    async fn run_server_and_record_exit(self, host: Host, group: GroupConfig) {
        let (node, history) = (host.node(), self.shared.history.clone());
        let observe =
            |SharedStateMachine { user_machine, erased_machine: machine }| SharedStateMachine {
                user_machine,
                erased_machine: Rc::new(RecordingMachine { machine, history }),
            };
        let set = |server, outcome| {
            let mut sim_host = self.sim_host(node);
            let process = sim_host.process.as_mut().expect("it runs");
            (process.server, process.exit_result) = (server, outcome);
        };
        let machine = (self.shared.state_machine_factory)(self.disk(node).id()).map(observe);
        let outcome = match host.start_with_machine(group, machine).await {
            Ok(server) => {
                set(Some(server.clone()), None);
                server.stopped().await
            }
            Err(error) => Err(error),
        };
        if let Err(Error::Rejected(reason @ (Reason::Restore(_) | Reason::Unreadable(_)))) =
            &outcome
        {
            let defect = format!("{node} stopped: {reason}");
            self.shared.history.borrow_mut().first_failure.get_or_insert(defect);
        }
        set(None, Some(outcome));
    }
}

impl<M> Clone for Cluster<M> {
    fn clone(&self) -> Self {
        Self { simulation: self.simulation.clone(), shared: self.shared.clone() }
    }
}

impl<M> fmt::Debug for Cluster<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cluster").field(&self.shared.config).finish()
    }
}
