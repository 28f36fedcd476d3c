//! Several systems take turns under the same Redis loads.
//!
//! ```text
//! start and fill all │ for each round, and each system in changing order: probe the disk, then every load
//! ```
//!
//! Our clusters are suspended between their turns: a new node zeroes log segments in the background, which would
//! slow the disk for the others. A turn covers all loads, because each pause is followed by an election.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::report::{Ratio, RatioSummary, Run, RunSummary, Spread};
use crate::cpu;
use crate::error::BenchError;
use crate::markdown::{range, table};
use crate::nodes::{Nodes, Shape};
use crate::redis::server::Redis;
use crate::rig::{Load, Rig, SET, VALUE_SIZE};

/// A system that holds every string key. Its servers are killed when it is dropped.
pub(super) struct Contestant {
    name: String,
    servers: Servers,
    _directories: Vec<TempDir>,
}

enum Servers {
    /// The primary, then its replicas.
    Valkey(Vec<Redis>),
    Sunstar(Nodes, Via),
}

/// The node that clients connect to, by its role in the group with the most keys.
#[derive(Clone, Copy)]
pub(super) enum Via {
    Leader,
    Follower,
}

impl Contestant {
    /// Starts a primary and two replicas, each with a synced log.
    pub(super) fn valkey(rig: &Rig) -> Result<Self, BenchError> {
        let (directories, servers): (_, Vec<_>) =
            (0..3).map(|_| rig.start_valkey()).collect::<Result<_, _>>()?;
        servers[0].replicate_to(&servers[1..], &rig.interrupt)?;
        Self { name: "Valkey".into(), servers: Servers::Valkey(servers), _directories: directories }
            .filled(rig)
    }

    /// Starts a cluster of ours.
    pub(super) fn sunstar(
        rig: &Rig,
        name: &str,
        shape: Shape,
        via: Via,
    ) -> Result<Self, BenchError> {
        let (directory, nodes) = rig.start_sunstar(shape)?;
        let servers = Servers::Sunstar(nodes, via);
        Self { name: name.into(), servers, _directories: vec![directory] }.filled(rig)
    }

    fn filled(mut self, rig: &Rig) -> Result<Self, BenchError> {
        self.take_turn(|it| rig.fill(it.address()?, SET, rig.options.keys, VALUE_SIZE))?;
        Ok(self)
    }

    /// Lets the system run for `work`, and leaves the machine quiet for the next one.
    fn take_turn<T>(
        &mut self,
        work: impl FnOnce(&Self) -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        if let Servers::Sunstar(nodes, _) = &self.servers {
            nodes.resume_serving()?;
        }
        let result = work(self)?;
        cpu::await_idle(&self.pids(), IDLE_TIMEOUT)?;
        if let Servers::Sunstar(nodes, _) = &mut self.servers {
            nodes.suspend()?;
        }
        Ok(result)
    }

    fn measure(&self, rig: &Rig, load: &Load) -> Result<Run, BenchError> {
        let (address, pids) = (self.address()?, self.pids());
        cpu::await_idle(&pids, IDLE_TIMEOUT)?;
        let (drove, used) = cpu::during(&pids, || rig.drive(address, load))?;
        if let Servers::Valkey(servers) = &self.servers
            && servers[0].replicas_online()? < servers.len() - 1
        {
            return Err(BenchError::Failed(format!(
                "Valkey dropped a replica under {}",
                load.name
            )));
        }
        Ok(Run::new(&drove, used))
    }

    fn address(&self) -> Result<SocketAddr, BenchError> {
        Ok(match &self.servers {
            Servers::Valkey(servers) => servers[0].address(),
            Servers::Sunstar(nodes, Via::Leader) => nodes.doors()[nodes.leader()?],
            Servers::Sunstar(nodes, Via::Follower) => nodes.door_after(nodes.leader()?),
        })
    }

    fn pids(&self) -> Vec<u32> {
        match &self.servers {
            Servers::Valkey(servers) => servers.iter().map(Redis::pid).collect(),
            Servers::Sunstar(nodes, _) => nodes.pids(),
        }
    }

    fn groups(&self) -> Result<Option<usize>, BenchError> {
        Ok(match &self.servers {
            Servers::Valkey(_) => None,
            Servers::Sunstar(nodes, _) => Some(nodes.serving_groups()?.len()),
        })
    }
}

/// Measures every contestant under every load. The first is the baseline, and the second the subject.
///
/// # Errors
/// If a command fails or a server ends.
pub(super) fn run(
    rig: &Rig,
    contestants: &mut [Contestant],
    loads: impl IntoIterator<Item = Load>,
) -> Result<Results, BenchError> {
    let count = contestants.len();
    let empty = |load| Row { load, runs: vec![Vec::new(); count] };
    let mut rows: Vec<_> = loads.into_iter().map(empty).collect();
    let mut systems: Vec<_> =
        contestants.iter().map(|it| System { name: it.name.clone(), groups: None }).collect();
    let mut probes_us = Vec::new();
    for round in 0..rig.options.rounds.get() {
        for position in (0..count).map(|turn| (round + turn) % count) {
            probes_us.push(rig.probe()?);
            systems[position].groups = contestants[position].take_turn(|contestant| {
                for row in &mut rows {
                    eprint!("round {} | {} | {}: ", round + 1, row.label(), contestant.name);
                    let run = contestant.measure(rig, &row.load)?;
                    eprintln!("{:.0}/s", run.ops_per_s);
                    row.runs[position].push(run);
                }
                contestant.groups()
            })?;
        }
    }
    Ok(Results { systems, rows, probes_us })
}

/// What a contest measured.
pub(crate) struct Results {
    systems: Vec<System>,
    rows: Vec<Row>,
    /// A raw durable write before each turn.
    probes_us: Vec<f64>,
}

struct System {
    name: String,
    /// How many groups served slots at the end: a cluster with default settings decides that itself.
    groups: Option<usize>,
}

struct Row {
    load: Load,
    /// By system, then by round.
    runs: Vec<Vec<Run>>,
}

impl Results {
    /// The subject's throughput over the baseline's.
    ///
    /// # Panics
    /// If `load` was not part of the contest.
    pub(crate) fn ratio(&self, load: &Load) -> f64 {
        let row = self.rows.iter().find(|row| row.load == *load).expect("a measured load");
        row.ratio(SUBJECT).throughput.median
    }

    /// Every raw durable write that was timed, in µs.
    pub(crate) fn probes_us(&self) -> Vec<f64> {
        self.probes_us.clone()
    }

    /// A table of throughput and the servers' CPU time.
    pub(crate) fn throughput_table(&self) -> String {
        let (baseline, subject) = (&self.systems[BASELINE], &self.systems[SUBJECT]);
        let head = format!("{} | {} ÷ {}", self.head(), subject.name, baseline.name);
        let line = |row: &Row| {
            format!(
                "{} | {}",
                row.cells(RunSummary::throughput),
                range(row.ratio(SUBJECT).throughput)
            )
        };
        let groups = |system: &System| system.groups.map(|count| count.to_string());
        let groups: Vec<_> = self.systems.iter().map(|it| groups(it).unwrap_or_default()).collect();
        let last = format!("Groups in use at the end | | {} |", groups.join(" | "));
        table(&head, self.rows.iter().map(line).chain([last]))
    }

    /// A table of the latency of the loads without pipelines.
    pub(crate) fn latency_table(&self) -> String {
        let rows = self.rows.iter().filter(|row| row.load.pipeline == 1);
        table(&self.head(), rows.map(|row| row.cells(RunSummary::latency)))
    }

    /// Prints a JSON line for each load, and the table of throughput on standard error.
    pub(super) fn print(&self, shape: Shape) {
        for row in &self.rows {
            let system = |(position, system): (usize, &System)| {
                json!({
                    "name": system.name,
                    "groups": system.groups,
                    "figures": RunSummary::of(&row.runs[position].iter()),
                    "ratio": row.ratio(position),
                })
            };
            let line = json!({
                "nodes": shape.nodes,
                "cores": shape.cores,
                "load": row.load,
                "probe_us": Spread::of(self.probes_us.iter().copied()),
                "systems": self.systems.iter().enumerate().map(system).collect::<Value>(),
            });
            println!("{line}");
        }
        eprintln!("Thousands of commands per second (CPU µs of the servers per command):");
        eprint!("{}", self.throughput_table());
    }

    fn head(&self) -> String {
        let names: Vec<_> = self.systems.iter().map(|system| system.name.as_str()).collect();
        format!("Command | Clients × pipeline | {}", names.join(" | "))
    }
}

impl Row {
    fn ratio(&self, system: usize) -> RatioSummary {
        let rounds = self.runs[system].iter().zip(&self.runs[BASELINE]);
        RatioSummary::of(&rounds.map(|(run, baseline)| Ratio::of(run, baseline)))
    }

    fn label(&self) -> String {
        format!("{} | {} × {}", self.load.name, self.load.clients, self.load.pipeline)
    }

    fn cells(&self, cell: fn(&RunSummary) -> String) -> String {
        let cells: Vec<_> =
            self.runs.iter().map(|runs| cell(&RunSummary::of(&runs.iter()))).collect();
        format!("{} | {}", self.label(), cells.join(" | "))
    }
}

const BASELINE: usize = 0;
const SUBJECT: usize = 1;
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_the_ratios_of_each_round() {
        let run = |ops_per_s| Run {
            ops_per_s,
            p50_us: 250.0,
            p99_us: 1_500.0,
            server_cpu_s_per_mop: 7.0,
            client_cpu_s_per_mop: 1.0,
            ops: 1,
            errors: 0,
        };
        let runs = [[1e3, 2e3, 4e3], [3e3, 1e3, 8e3]].map(|rates| rates.map(run).to_vec());
        let system = |name: &str, groups| System { name: name.into(), groups };
        let results = Results {
            systems: vec![system("A", None), system("B", Some(1))],
            rows: vec![Row { load: Load::set(), runs: runs.to_vec() }],
            probes_us: vec![90.0],
        };
        let expected = [
            "| Command | Clients × pipeline | A | B | B ÷ A |",
            "|---|---:|---:|---:|---:|",
            "| `SET` | 50 × 1 | 2.0 (7.0) | 3.0 (7.0) | 2.0 (0.50 to 3.0) |",
            "| Groups in use at the end | |  | 1 | |",
        ];
        assert_eq!(results.throughput_table().lines().collect::<Vec<_>>(), expected);
        assert!(results.latency_table().ends_with("| 0.25 / 1.5 | 0.25 / 1.5 |\n"));
    }
}
