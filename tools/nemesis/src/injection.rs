//! Injects the faults of a round, and heals them.
//!
//! Faults are healed in this order: networks, disks, clocks, processes. Then every group must accept writes.
//! Only afterwards are wiped nodes replaced and voters restored, because liveness needs just a healthy
//! majority. Shard map changes start between the faults, and are not undone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sunstar_base::Micros;
use sunstar_client::Options;
use sunstar_client::blocking::Client;

use crate::clock::NodeClock;
use crate::cluster::{Cluster, STOPPED_MAX};
use crate::cut::Cut;
use crate::governor::Governor;
use crate::map::Map;
use crate::node::name;
use crate::pace::Pace;
use crate::probe;
use crate::schedule::{Action, Fault, Known, Round};
use crate::trouble::Result;
use crate::wire::Wire;

/// The active faults, which must be healed.
#[derive(Debug, Default)]
struct Debts {
    /// The partition that is repeatedly applied and lifted.
    flapping: Option<Cut>,
    is_cut: bool,
    full: BTreeSet<usize>,
    slow: BTreeSet<usize>,
    jumped: BTreeSet<usize>,
    paused: BTreeSet<usize>,
    /// The nodes that got SIGTERM, and must exit before they are restarted.
    stopping: BTreeSet<usize>,
    /// The nodes that must be restarted with the correct clock rate.
    rated: BTreeSet<usize>,
    /// The nodes that have no process.
    down: BTreeSet<usize>,
    wiped: BTreeSet<usize>,
    /// The original voters of each group whose membership was changed.
    changed: BTreeMap<u32, Vec<u64>>,
}

/// A round of faults in progress.
#[derive(Debug)]
pub(crate) struct Injection<'a> {
    cluster: &'a mut Cluster,
    pace: &'a Pace,
    known: &'a Known,
    /// The seed for packet loss and delay.
    seed: u64,
    debts: Debts,
}

impl<'a> Injection<'a> {
    /// Creates a round without active faults.
    pub(crate) fn new(
        cluster: &'a mut Cluster,
        pace: &'a Pace,
        known: &'a Known,
        seed: u64,
    ) -> Self {
        Self { cluster, pace, known, seed, debts: Debts::default() }
    }

    /// Injects all faults of a round, and keeps them active for its hold time.
    ///
    /// # Errors
    /// If a fault cannot be done, or Ctrl-C comes.
    pub(crate) fn perform(&mut self, round: &Round, governor: &mut Governor) -> Result<()> {
        for injected in 0..=round.faults.len() {
            for change in round.changes.iter().filter(|change| change.after == injected) {
                governor.begin(change, self.known, self.cluster, self.pace)?;
            }
            if let Some(fault) = round.faults.get(injected) {
                self.inject(fault)?;
                self.pace.pause(round.gap)?;
            }
        }
        let flapping = self.debts.flapping.clone();
        let until = self.pace.running_time() + round.hold;
        while self.pace.running_time() < until {
            governor.go_on(self.cluster, self.pace, false)?;
            self.pace.pause(FLAP)?;
            if let Some(cut) = &flapping {
                self.cluster.cut(&Cut::default())?;
                self.pace.pause(FLAP)?;
                self.cluster.cut(cut)?;
            }
        }
        Ok(())
    }

    fn inject(&mut self, fault: &Fault) -> Result<()> {
        match &fault.action {
            Action::Kill(nodes) => nodes.iter().try_for_each(|node| self.kill(*node)),
            Action::Terminate(node) => {
                self.debts.stopping.insert(*node);
                self.cluster.node(*node).ask_to_stop()
            }
            Action::Pause(nodes) => {
                self.debts.paused.extend(nodes);
                nodes.iter().try_for_each(|node| self.cluster.node(*node).stop())
            }
            Action::Cut(cut) => self.cut(cut),
            Action::Flap(cut) => {
                self.debts.flapping = Some(cut.clone());
                self.cut(cut)
            }
            Action::Wire(node, quality) => {
                self.cluster.wires.push(Wire::lay(*node, *quality, self.seed, self.pace)?);
                Ok(())
            }
            Action::Fill(nodes) => self.fill(nodes),
            Action::Wipe(node) => {
                self.kill(*node)?;
                self.debts.wiped.insert(*node);
                let others: Vec<_> = self.known.hosts.iter().filter(|it| *it != node).collect();
                let knows_nobody = others.iter().all(|it| **it >= self.known.nodes_at_first);
                self.cluster.node(*node).lose_disk(*others[0], knows_nobody)
            }
            Action::Slow(node, requests) => {
                self.debts.slow.insert(*node);
                self.cluster.throttle(*node, Some(*requests))
            }
            Action::Jump(node, seconds) => {
                self.debts.jumped.insert(*node);
                self.clock(*node).jump(*seconds)
            }
            Action::Rate(node, percent) => {
                self.debts.rated.insert(*node);
                self.restart_at(*node, *percent)
            }
            Action::Transfer { group, to } => {
                // A rejection is acceptable, because the group may have no leader at the moment.
                let words = ["group", "transfer", &format!("g{group}"), &name(*to), "--no-wait"];
                self.cluster.control.run(&words, &[*to]).map(drop)
            }
            Action::Change { group, voters } => {
                let home = self.known.map.members(*group).unwrap_or_default();
                self.debts.changed.insert(*group, home.to_vec());
                let asked = self.known.hosts[0];
                self.cluster.control.set_voters(*group, voters, asked, "--no-wait").map(drop)
            }
        }
    }

    fn kill(&mut self, node: usize) -> Result<()> {
        self.debts.down.insert(node);
        self.cluster.node(node).kill()
    }

    fn cut(&mut self, cut: &Cut) -> Result<()> {
        self.debts.is_cut = true;
        self.cluster.cut(cut)
    }

    fn clock(&mut self, node: usize) -> &mut NodeClock {
        self.cluster.node(node).clock.as_mut().expect("made for this kind of fault")
    }

    fn restart_at(&mut self, node: usize, percent: u32) -> Result<()> {
        self.clock(node).set_rate(percent);
        self.cluster.node(node).kill()?;
        self.cluster.start_node(node)
    }

    /// Fills disks, and writes until the nodes have used up their preallocated space and report a full disk.
    /// Any space that they release for snapshots is filled too.
    fn fill(&mut self, nodes: &[usize]) -> Result<()> {
        self.debts.full.extend(nodes);
        // Once most replicas of a group refuse to write, the others are never asked to.
        let majority = REPLICAS / 2 + 1;
        let ids: Vec<u64> = nodes.iter().map(|node| *node as u64 + 1).collect();
        let (targets, mut keys) = (self.cluster.targets(), self.known.map.keys_on(&ids));
        self.pace.wait_for("a full disk is noticed", NOTICED_MAX, || {
            for node in nodes {
                self.cluster.node(*node).disk.fill()?;
            }
            write_bulk(&targets, &keys);
            // Slots may have moved, and the writes must still reach the logs of these nodes.
            if let Some(map) = self.cluster.control.map(&self.known.nodes, None)? {
                keys = map.keys_on(&ids);
            }
            let answers = self.cluster.control.status(nodes, false)?;
            let full = answers.iter().filter(|answer| answer.is_full()).count();
            Ok((full >= nodes.len().min(majority)).then_some(()))
        })
    }

    /// Heals all faults that prevent a healthy majority.
    ///
    /// # Errors
    /// If a system operation fails, or a node does not do as it is told.
    pub(crate) fn heal(&mut self) -> Result<()> {
        if std::mem::take(&mut self.debts.is_cut) {
            self.cluster.cut(&Cut::default())?;
        }
        self.cluster.wires.clear();
        for node in std::mem::take(&mut self.debts.slow) {
            self.cluster.throttle(node, None)?;
        }
        for node in std::mem::take(&mut self.debts.full) {
            self.cluster.node(node).disk.empty()?;
        }
        for node in std::mem::take(&mut self.debts.jumped) {
            self.clock(node).jump(0)?;
        }
        for node in std::mem::take(&mut self.debts.paused) {
            self.cluster.node(node).go_on();
        }
        for node in std::mem::take(&mut self.debts.rated) {
            self.restart_at(node, 100)?;
        }
        for node in std::mem::take(&mut self.debts.stopping) {
            let node_stops = || self.cluster.node(node).has_stopped();
            self.pace.wait_for("a node ends that was asked to", STOPPED_MAX, node_stops)?;
            self.debts.down.insert(node);
        }
        for node in std::mem::take(&mut self.debts.down) {
            self.cluster.start_node(node)?;
        }
        Ok(())
    }

    /// Replaces wiped nodes, and restores the voters of changed groups.
    ///
    /// # Errors
    /// If that does not succeed in time.
    pub(crate) fn repair(&mut self) -> Result<()> {
        for node in std::mem::take(&mut self.debts.wiped) {
            self.replace(node)?;
        }
        for (group, home) in std::mem::take(&mut self.debts.changed) {
            let (hosts, control) = (&self.known.hosts, &self.cluster.control);
            let mut last = String::new();
            let restored = self.pace.wait_for("a group gets its voters back", REPAIRED_MAX, || {
                let Some(map) = control.map(hosts, None)? else { return Ok(None) };
                if map.members(group).is_none() {
                    // The group was removed meanwhile.
                    return Ok(Some(()));
                }
                let voters = successors(&home, hosts, &map);
                let said = control.set_voters(group, &voters, hosts[0], "--timeout=5")?;
                last = said.complaint;
                Ok(said.succeeded.then_some(()))
            });
            restored.map_err(|trouble| trouble.with(&last))?;
        }
        self.cluster.check_alive()
    }

    /// Replaces a wiped node, and waits until no node rejects it.
    fn replace(&mut self, node: usize) -> Result<()> {
        let nodes = &self.known.nodes;
        let asked = *nodes.iter().find(|other| **other != node).expect("there are three at least");
        let mut last = String::new();
        let replaced = self.pace.wait_for("a lost node is let in again", REPAIRED_MAX, || {
            self.cluster.check_alive()?;
            let control = &self.cluster.control;
            let said =
                control.run(&["member", "replace", &name(node), "--timeout=30"], &[asked])?;
            last = said.complaint;
            let answers = control.status(nodes, false)?;
            let is_in = answers.iter().all(|answer| answer.ready && !answer.refuses());
            if is_in {
                self.cluster.node(node).has_joined();
            }
            Ok((said.succeeded && is_in).then_some(()))
        });
        replaced.map_err(|trouble| trouble.with(&last))
    }
}

/// Returns `nodes`, with other `hosts` (positions) in place of those that are draining or removed.
fn successors(nodes: &[u64], hosts: &[usize], map: &Map) -> Vec<u64> {
    let others = hosts.iter().map(|position| *position as u64 + 1);
    let others = others.filter(|node| !nodes.contains(node));
    let all = nodes.iter().copied().chain(others);
    all.filter(|node| map.draining(*node) == Some(false)).take(nodes.len()).collect()
}

/// Overwrites large values in the slots of `keys`, so that the log soon needs another segment. Ignores rejections,
/// which are expected once the disks of a majority are full.
fn write_bulk(targets: &[String], keys: &[String]) {
    let options = Options { operation_timeout: Micros::from_secs(2), ..Options::default() };
    let Ok(mut client) = Client::connect(targets, options) else { return };
    let keys = (0..BULK_KEYS).zip(keys.iter().cycle());
    let mut keys = keys.map(|(number, key)| format!("{{{key}}}bulk-{number}")).collect();
    probe::write(&mut client, &mut keys, &vec![b'b'; BULK_BYTES]);
}

/// The number of replicas per group.
const REPLICAS: usize = 3;

/// The duration of each on and off phase of a flapping partition.
const FLAP: Duration = Duration::from_millis(300);

/// The size of the values that fill the log. Over a hundred fill a segment.
const BULK_BYTES: usize = 256 << 10;
const BULK_KEYS: usize = 16;

const NOTICED_MAX: Duration = Duration::from_mins(1);
const REPAIRED_MAX: Duration = Duration::from_mins(2);
