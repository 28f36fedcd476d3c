//! How far the server is from the floor: three processes that only replicate requests and make them durable.
//!
//! ```text
//! for each round and load:   probe the disk │ floor │ each server with each number of groups │ probe the disk
//! ```
//!
//! The order rotates with every round. Clusters of the server start once and are suspended while others are
//! measured; the floor starts in milliseconds, for each run. The clients run in this process.

mod client;
pub(crate) mod idle;
mod library;
mod node;
mod protocol;
mod report;

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use sunstar::base::Micros;
use sunstar::load::LoadOptions;
use sunstar_cli::seconds::parse_duration;

use self::client::{Client, Load, micros};
pub(crate) use self::library::Member;
use self::library::Trio;
pub(crate) use self::node::Node;
use self::report::{Counters, Sample, Summary};
use crate::child::{Driver, Interrupt, directory_in};
use crate::compare::run_load;
use crate::error::BenchError;
use crate::figures::{Run, Spread};
use crate::nodes::{self, CoreCounters, Nodes, Shape};
use crate::{cpu, probe};

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Connections x writes in flight on each.
    #[arg(long, value_delimiter = ',', default_value = "1x1,4x16,4x128,50x1")]
    loads: Vec<Load>,
    /// Numbers of groups; each server runs one cluster for each.
    #[arg(long, value_delimiter = ',', default_value = "1,3")]
    groups: Vec<NonZeroUsize>,
    /// A sunstar program; repeat it to compare several. Without it, built by cargo, or the one beside this
    /// program.
    #[arg(long, visible_alias = "sunstar")]
    server: Vec<PathBuf>,
    /// Also measure a map on `sunstar-raft-server`, with one group.
    #[arg(long)]
    library: bool,
    /// Runs of each system under each load.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    /// Seconds measured in each run.
    #[arg(long, default_value = "1", value_parser = seconds)]
    seconds: Duration,
    /// Seconds of load before each run.
    #[arg(long, default_value = "0.2", value_parser = seconds)]
    warmup: Duration,
    /// Writes per second, on a fixed schedule; the load then only limits the writes in flight.
    #[arg(long)]
    rate: Option<NonZeroU64>,
    /// Keys, of 16 bytes.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Logs and data directories go under it. It must support `O_DIRECT`.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
}

/// The floor, the library, or one server with one number of groups.
struct Subject {
    system: String,
    /// `None` for the floor.
    groups: Option<NonZeroUsize>,
    cluster: Cluster,
    /// By load, then by round.
    samples: Vec<Vec<Sample>>,
}

enum Cluster {
    /// It starts anew for each run.
    Floor,
    Library(Trio),
    Server(Box<Nodes>),
}

/// Measures and prints.
///
/// # Errors
/// If a program is missing, a cluster does not start, a write failed, or the user wants an end.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let directory = directory_in(&options.dir)?;
    interrupt.explain(Bench { options, directory: directory.path(), interrupt: &interrupt }.run())
}

struct Bench<'a> {
    options: &'a Options,
    directory: &'a Path,
    interrupt: &'a Interrupt,
}

impl Bench<'_> {
    fn run(&self) -> Result<(), BenchError> {
        let mut subjects = self.start()?;
        let mut probes = vec![probe::durable_write_us(self.directory)?];
        for round in 1..=self.options.rounds.get() {
            eprintln!("round {round} of {}", self.options.rounds);
            for (position, &load) in self.options.loads.iter().enumerate() {
                let split = (round - 1) % subjects.len();
                let (later, sooner) = subjects.split_at_mut(split);
                for subject in sooner.iter_mut().chain(later) {
                    self.interrupt.check()?;
                    subject.samples[position].push(match &mut subject.cluster {
                        Cluster::Floor => self.measure_floor(load)?,
                        Cluster::Library(trio) => self.measure_library(trio, load)?,
                        Cluster::Server(cluster) => self.measure_server(cluster, load)?,
                    });
                }
                let (before, after) =
                    (probes[probes.len() - 1], probe::durable_write_us(self.directory)?);
                probes.push(after);
                let labels = json!({"kind": "run", "load": load.to_string(), "round": round,
                    "probe_before_us": before, "probe_after_us": after});
                for subject in &subjects {
                    self.print(subject, &labels, &subject.samples[position][round - 1]);
                }
            }
        }
        self.summarize(&subjects, Spread::of(probes.into_iter()));
        Ok(())
    }

    /// Returns the floor, then the clusters, suspended.
    fn start(&self) -> Result<Vec<Subject>, BenchError> {
        let Options { server, groups, loads, .. } = self.options;
        let named = server.iter().map(|path| Some(path.as_path()));
        let programs = named.chain(server.is_empty().then_some(None)).map(nodes::find);
        let subject = |system, groups, cluster| Subject {
            system,
            groups,
            cluster,
            samples: loads.iter().map(|_| Vec::new()).collect(),
        };
        let mut subjects = vec![subject("floor".to_owned(), None, Cluster::Floor)];
        if self.options.library {
            eprintln!("starting the library");
            let trio = Trio::start(self.directory, 1, self.options.keys)?;
            let filling =
                Client::connect(trio.port, FILLING).and_then(|mut it| it.run(FIRST_WARMUP, None));
            filling.map_err(BenchError::io("the library's client"))?;
            cpu::await_idle(&trio.pids(), Duration::from_secs(10))?;
            subjects.push(subject(
                "library".to_owned(),
                Some(NonZeroUsize::MIN),
                Cluster::Library(trio),
            ));
        }
        for program in programs.collect::<Result<Vec<_>, _>>()? {
            for &groups in groups {
                eprintln!("starting {}, groups: {groups}", program.display());
                let directory = self.directory.join(subjects.len().to_string());
                std::fs::create_dir(&directory).map_err(BenchError::io("making a directory"))?;
                let shape = Shape { groups: Some(groups), ..Shape::default() };
                let mut cluster = Nodes::start_shaped(&program, &directory, shape, self.interrupt)?;
                // Creates the keys, while the nodes prepare their spare log segments.
                let filling = self.load(&cluster, FILLING, FIRST_WARMUP);
                run_load(&LoadOptions { rate: None, ..filling })?;
                cluster.suspend()?;
                let cluster = Cluster::Server(Box::new(cluster));
                subjects.push(subject(program.display().to_string(), shape.groups, cluster));
            }
        }
        Ok(subjects)
    }

    fn measure_floor(&self, load: Load) -> Result<Sample, BenchError> {
        let Options { seconds, warmup, rate, .. } = *self.options;
        let failed = || BenchError::io("the floor's client");
        let (mut nodes, port) = node::start_cluster(self.directory, load.connections)?;
        let pids = nodes.each_ref().map(Driver::pid);
        let mut client = Client::connect(port, load).map_err(failed())?;
        let warm = client.run(warmup, rate).map_err(failed())?;
        let cpu_before = cpu::of(&pids)?;
        let drove = client.run(seconds, rate).map_err(failed())?;
        let used = cpu::of(&pids)?.saturating_sub(cpu_before);
        // The nodes report when they end, so their counters include the warm-up.
        drop(client);
        let counters: Counters =
            nodes.iter_mut().map(Driver::result::<Counters>).sum::<Result<_, _>>()?;
        let per_write = Some(counters.per_write(Counters::ZERO, warm.ops + drove.ops));
        Ok(Sample { run: Run::new(&drove, used.as_secs_f64()), per_write })
    }

    fn measure_library(&self, trio: &Trio, load: Load) -> Result<Sample, BenchError> {
        let Options { seconds, warmup, rate, .. } = *self.options;
        let failed = || BenchError::io("the library's client");
        let mut client = Client::connect(trio.port, load).map_err(failed())?;
        client.run(warmup, rate).map_err(failed())?;
        let (drove, used) =
            cpu::during(&trio.pids(), || client.run(seconds, rate).map_err(failed()))?;
        // It is not suspended, so what it still does in the background must not fall into another's run.
        cpu::await_idle(&trio.pids(), Duration::from_secs(10))?;
        Ok(Sample { run: Run::new(&drove, used), per_write: None })
    }

    fn measure_server(&self, cluster: &mut Nodes, load: Load) -> Result<Sample, BenchError> {
        cluster.resume()?;
        run_load(&self.load(cluster, load, self.options.warmup))?;
        let before = counters(cluster)?;
        let cpu_before = cpu::of(&cluster.pids())?;
        let drove = run_load(&self.load(cluster, load, self.options.seconds))?;
        let used = cpu::of(&cluster.pids())?.saturating_sub(cpu_before);
        if drove.errors > 0 {
            return Err(BenchError::Failed(format!("{} writes failed", drove.errors)));
        }
        let per_write = Some(counters(cluster)?.per_write(before, drove.ops));
        cluster.suspend()?;
        Ok(Sample { run: Run::new(&drove, used.as_secs_f64()), per_write })
    }

    fn load(&self, cluster: &Nodes, load: Load, length: Duration) -> LoadOptions {
        LoadOptions {
            targets: cluster.targets().split(',').map(str::to_owned).collect(),
            connections: load.connections,
            in_flight: load.connections * load.depth,
            duration: Micros(micros(length)),
            rate: self.options.rate.map(NonZeroU64::get),
            key_count: self.options.keys,
            value_size: 16,
            ..LoadOptions::default()
        }
    }

    fn summarize(&self, subjects: &[Subject], probe: Spread) {
        let Options { loads, rounds, .. } = self.options;
        let mut table = Vec::new();
        for subject in subjects {
            let beside_floor = subject.samples.iter().zip(&subjects[0].samples);
            let summaries: Vec<_> =
                beside_floor.map(|(it, floor)| Summary::of(it, floor)).collect();
            let mut title = subject.system.clone();
            for (load, summary) in loads.iter().zip(&summaries) {
                let labels = json!({"kind": "summary", "load": load.to_string(), "rounds": rounds});
                self.print(subject, &labels, summary);
            }
            if let Some(groups) = subject.groups {
                let distance = report::distance(&summaries);
                self.print(subject, &json!({"kind": "distance", "probe_us": probe}), &distance);
                title =
                    format!("{title}, groups: {groups}: {:.3} of the floor", distance.throughput);
            }
            table.push(title);
            table.extend(
                loads.iter().zip(&summaries).map(|(load, it)| format!("{load:>8}{}", it.row())),
            );
        }
        let Spread { median, min, max } = probe;
        eprintln!("raw durable write: {median:.0} µs ({min:.0} to {max:.0})");
        eprintln!("{:8}{}\n{}", "", Summary::HEADER, table.join("\n"));
    }

    /// Prints one JSON line with the fields of `labels` and `figures`.
    fn print(&self, subject: &Subject, labels: &serde_json::Value, figures: &impl Serialize) {
        let mut line =
            json!({"system": subject.system, "groups": subject.groups, "rate": self.options.rate});
        for part in [labels, &json!(figures)] {
            for (name, value) in part.as_object().expect("named fields") {
                line[name] = value.clone();
            }
        }
        println!("{line}");
    }
}

fn counters(cluster: &Nodes) -> Result<Counters, BenchError> {
    let of = |CoreCounters { turns, log_writes, system_calls, .. }| Counters {
        turns,
        log_writes,
        system_calls,
    };
    Ok(cluster.cores()?.into_iter().map(of).sum())
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let possible = Duration::from_millis(1)..=Duration::from_hours(1);
    parse_duration(text).ok().filter(|it| possible.contains(it)).ok_or("write from 1ms to 1h")
}

const FILLING: Load = Load { connections: 4, depth: 128 };
const FIRST_WARMUP: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_is_two_positive_numbers() {
        assert_eq!("4x16".parse(), Ok(Load { connections: 4, depth: 16 }));
        for bad in ["", "4", "0x1", "1x0", "1x2x3", "x1"] {
            assert!(bad.parse::<Load>().is_err(), "{bad}");
        }
    }
}
