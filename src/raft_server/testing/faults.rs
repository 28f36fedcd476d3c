//! Random background faults, which a correct group must survive.

use std::time::Duration;

use sunstar_base::NodeId;

use super::cluster::Cluster;
use super::disk::Disk;
use super::network::Conditions;
use crate::api::error::{Error, Reason};
use crate::api::machine::Replicated;
use crate::parts::StorageError;

/// The number of extra hosts, beyond the founders, that membership changes use.
const SPARE_HOSTS: u64 = 3;
/// The minimum number of voters with which a group survives the loss of a disk.
const VOTERS_MIN: u64 = 3;

/// Which faults [`Cluster::start_faults`] causes. The default is none.
#[expect(clippy::struct_excessive_bools, reason = "each kind is chosen by itself")]
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Faults {
    /// One host crashes, or all do, and they restart.
    pub crashes: bool,
    /// A server is stopped gracefully, and its host restarts.
    pub stops: bool,
    /// A host is paused.
    pub pauses: bool,
    /// Hosts are partitioned, or single links are cut one way.
    pub cuts: bool,
    /// The network has high latency or low bandwidth, and drops, duplicates and reorders frames.
    pub bad_network: bool,
    /// A disk is slow, hangs or is full, or its writes fail.
    pub bad_disks: bool,
    /// Restarts hosts with an empty disk, but only with three or more voters, and after the last one has recovered.
    pub lost_disks: bool,
    /// A host's wall clock jumps by up to a minute, forwards or backwards.
    pub clock_jumps: bool,
    /// Leadership is transferred.
    pub transfers: bool,
    /// The members are changed at random, among the founders and three further hosts.
    pub member_changes: bool,
}

type FaultInjector<M> = fn(&Cluster<M>, NodeId);

impl Faults {
    /// Enables every kind of fault.
    pub fn all() -> Self {
        Self {
            crashes: true,
            stops: true,
            pauses: true,
            cuts: true,
            bad_network: true,
            bad_disks: true,
            lost_disks: true,
            clock_jumps: true,
            transfers: true,
            member_changes: true,
        }
    }

    fn injectors<M: Replicated>(&self) -> Vec<FaultInjector<M>> {
        let table: [(bool, FaultInjector<M>); 10] = [
            (self.crashes, Cluster::inject_crash),
            (self.stops, Cluster::inject_stop),
            (self.pauses, Cluster::inject_pause),
            (self.cuts, Cluster::inject_partition),
            (self.bad_network, Cluster::inject_bad_network),
            (self.bad_disks, Cluster::inject_disk_fault),
            (self.lost_disks, Cluster::inject_wipe),
            (self.clock_jumps, Cluster::inject_clock_jump),
            (self.transfers, Cluster::inject_leader_transfer),
            (self.member_changes, Cluster::inject_member_change),
        ];
        table.into_iter().filter_map(|(is_on, inject)| is_on.then_some(inject)).collect()
    }
}

impl<M: Replicated> Cluster<M> {
    /// Causes a random fault about once in an election timeout, until [`end_faults`](Self::end_faults). Each lasts up to
    /// four election timeouts, so they overlap. A host whose server has stopped is restarted.
    pub fn start_faults(&self, faults: Faults) {
        let cluster = self.clone();
        self.spawn_fault(async move {
            loop {
                cluster.sleep(cluster.random_duration(2)).await;
                cluster.restart_stopped();
                let inject = cluster.simulation.pick_random(faults.injectors());
                let node = cluster.simulation.pick_random(cluster.nodes());
                if let (Some(inject), Some(node)) = (inject, node) {
                    inject(&cluster, node);
                }
            }
        });
    }

    /// Ends all faults, also those that the test caused itself: the network and the disks work, and every host that is
    /// not retired runs.
    pub fn end_faults(&self) {
        self.shared.fault_tasks.take().into_iter().for_each(super::Task::cancel);
        self.heal();
        self.network().set_conditions(Conditions::default());
        for node in self.nodes() {
            self.heal_disk(node);
            self.resume(node);
            self.start_if_down(node);
        }
        self.restart_stopped();
    }

    /// Restarts the hosts whose servers have stopped, as a service manager would. Fails the test if a server reports
    /// damage, which means a bug or damage that the test caused.
    pub(super) fn restart_stopped(&self) {
        for node in self.nodes() {
            let outcome =
                self.sim_host(node).process.as_ref().and_then(|it| it.exit_result.clone());
            match outcome.as_ref().map(|outcome| outcome.as_ref().map_err(Error::reason)) {
                None => {}
                Some(
                    Ok(()) | Err(Reason::NotAMember | Reason::Storage(StorageError::Io { .. })),
                ) => self.restart(node),
                Some(Err(reason)) => self.simulation.fail(format_args!("{node} stopped: {reason}")),
            }
        }
    }

    fn inject_crash(&self, node: NodeId) {
        for node in if self.simulation.chance(20) { self.nodes() } else { vec![node] } {
            self.crash(node);
            self.schedule_heal(move |cluster| cluster.start_if_down(node));
        }
    }

    fn inject_stop(&self, node: NodeId) {
        if let Some(server) = self.running_server(node) {
            if self.simulation.chance(50) {
                drop(server.stop());
            } else {
                drop(server.host().stop());
            }
        }
    }

    fn inject_pause(&self, node: NodeId) {
        self.pause(node);
        self.schedule_heal(move |cluster| cluster.resume(node));
    }

    fn inject_partition(&self, node: NodeId) {
        let others = self.nodes().into_iter().filter(|_| self.simulation.chance(40));
        match self.random(4) {
            0 => self.partition(&[node]),
            1 => self.partition(&others.collect::<Vec<_>>()),
            2 => others.for_each(|other| self.cut(node, other)),
            _ => others.for_each(|other| self.cut(other, node)),
        }
        self.schedule_heal(Self::heal);
    }

    fn inject_bad_network(&self, _: NodeId) {
        let percent = || self.simulation.pick_random(vec![0, 2, 10, 30]).unwrap_or_default();
        self.network().set_conditions(Conditions {
            latency: Duration::ZERO..=self.random_duration(1) / 10,
            bytes_per_second: self.simulation.chance(30).then(|| 20_000 << self.random(8)),
            drop_percent: percent(),
            duplicate_percent: percent(),
            late_percent: percent(),
            lateness: Duration::ZERO..=self.random_duration(4),
        });
        self.schedule_heal(|cluster| cluster.network().set_conditions(Conditions::default()));
    }

    fn inject_disk_fault(&self, node: NodeId) {
        match self.random(6) {
            0 => self.disk(node).fail_logs(true),
            1 => self.disk(node).fail_snapshots(true),
            2 => self.disk(node).set_hung(true),
            3 => self.disk(node).set_full(true),
            _ => self.disk(node).set_latency(Duration::ZERO..=self.random_duration(1) / 2),
        }
        self.schedule_heal(move |cluster| cluster.heal_disk(node));
    }

    fn inject_wipe(&self, node: NodeId) {
        let config = &self.shared.config;
        let mut is_survivable = config.voters >= VOTERS_MIN;
        for (&other, host) in self.shared.hosts.borrow_mut().iter_mut() {
            host.had_empty_disk &= !host.disk.has_voting_state(config.group);
            // A voter that has lost its disk needs a response from every other voter to recover.
            is_survivable &= other == node || !(host.had_empty_disk || host.is_retired);
        }
        if is_survivable && self.disk(node).has_voting_state(config.group) {
            self.wipe(node);
            self.schedule_heal(move |cluster| cluster.start_if_down(node));
        }
    }

    fn inject_clock_jump(&self, node: NodeId) {
        let reach = if self.simulation.chance(50) { 60_000 } else { 500 };
        let millis = self.random(2 * reach).cast_signed() - reach.cast_signed();
        if let Some(clock) = self.clock(node) {
            clock.set_skew_millis(millis);
        }
    }

    fn inject_leader_transfer(&self, node: NodeId) {
        let lane = self.simulation.pick_random((0..self.shared.config.lanes).collect());
        let to = self.simulation.pick_random(self.nodes());
        if let (Some(server), Some(lane), Some(to)) = (self.running_server(node), lane, to) {
            drop(server.transfer_lane(lane, to));
        }
    }

    /// Requests a random membership change without waiting for it, so the next one may supersede it.
    fn inject_member_change(&self, node: NodeId) {
        let founders = self.shared.config.voters;
        while (self.nodes().len() as u64) < founders + SPARE_HOSTS {
            self.add_host();
        }
        let mut nodes = self.nodes();
        self.simulation.shuffle(&mut nodes);
        let count = founders.min(VOTERS_MIN) + self.random(3);
        let mut members = self.members((0..count).zip(&nodes).map(|(_, &node)| node));
        if let Some(&last) = nodes.last().filter(|_| self.simulation.chance(30)) {
            members = members.with_learner(last, self.address(last));
        }
        if let Some(server) = self.running_server(node) {
            drop(server.change_members(members));
        }
    }

    fn heal_disk(&self, node: NodeId) {
        let disk = self.disk(node);
        disk.set_hung(false);
        disk.set_full(false);
        disk.fail_logs(false);
        disk.fail_snapshots(false);
        disk.set_latency(Disk::LATENCY);
    }

    fn start_if_down(&self, node: NodeId) {
        if self.host(node).is_none() && !self.sim_host(node).is_retired {
            self.restart(node);
        }
    }

    /// Schedules the end of a fault after a random delay, which is often shorter than any timeout.
    fn schedule_heal(&self, end: impl FnOnce(&Self) + 'static) {
        let is_brief = self.simulation.chance(40);
        let delay = if is_brief { self.random_duration(1) / 4 } else { self.random_duration(4) };
        let cluster = self.clone();
        self.spawn_fault(async move {
            cluster.sleep(delay).await;
            end(&cluster);
        });
    }

    fn spawn_fault(&self, future: impl Future<Output = ()> + 'static) {
        let task = self.spawn(future);
        self.shared.fault_tasks.borrow_mut().push(task);
    }

    fn random_duration(&self, count: u32) -> Duration {
        self.simulation
            .random_duration(&(Duration::ZERO..=self.shared.config.host.election_timeout * count))
    }
}
