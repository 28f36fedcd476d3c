//! The same work for Sunstar and for another system, in turns. Beside etcd:
//!
//! ```text
//! for each round, value size and number of outstanding requests:
//!   probe the disk │ etcd: start, write, read, stop │ sunstar: the same │ probe the disk
//! ```
//!
//! Only one cluster runs at a time, each on a fresh directory of the same file system; who comes
//! first changes with every round. The client is a process of its own, so that its CPU time and
//! the servers' are counted apart, over the same window.

mod contest;
pub(crate) mod contestant;
mod drive;
mod etcd;
mod etcd_client;
pub(crate) mod groups;
mod ours;
mod protobuf;
mod redis;
mod report;
mod results;
pub(crate) mod valkey;
pub(crate) mod watch;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use serde_json::json;

pub(crate) use self::drive::Begin;
pub(crate) use self::etcd::Etcd;
#[cfg(feature = "server")]
pub(crate) use self::ours::run_load;
pub(crate) use self::ours::{Printed, measure as bench_natively, run_bench, start_client};
pub(crate) use self::report::{Operation, Summary};
use self::report::{Pair, Work, summarize};
use crate::child::{self, Driver, Interrupt};
use crate::error::BenchError;
use crate::figures::{Drove, Ratio, Run};
use crate::nodes::{self, Nodes, Shape};
use crate::probe;
use crate::rig::{self, Rig};

/// The other system.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Against {
    /// Three etcd nodes (Debian package `etcd-server`) against three of ours.
    Etcd(Options),
    /// One Redis (Debian packages `redis-server` and `redis-tools`), with and without a synced log, against
    /// three of ours, all under `redis-benchmark`.
    Redis(redis::Options),
    /// Valkey with two replicas and a synced log against three of ours with default settings.
    Valkey {
        #[command(flatten)]
        options: valkey::Options,
        #[command(flatten)]
        rig: rig::Options,
    },
    /// Our default settings against one group, and against a group on every core.
    Groups(groups::Options),
}

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Requests under way at any time, one after the other.
    #[arg(long, value_delimiter = ',', default_value = "1,64,512")]
    outstanding: Vec<usize>,
    /// Bytes of a value, one after the other.
    #[arg(long, value_delimiter = ',', default_value = "16,128,1024")]
    value_size: Vec<usize>,
    /// What is done, one after the other.
    #[arg(long, value_delimiter = ',', value_enum, default_value = "write,read")]
    operation: Vec<Operation>,
    /// Rounds of everything.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds measured of each run.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Seconds before that.
    #[arg(long, default_value_t = 1.0)]
    warmup: f64,
    /// Keys, of 16 bytes, all of them present before anything is measured.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    /// Data directories go under it; both systems' are on its file system. It must have `O_DIRECT`.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// The etcd program.
    #[arg(long, default_value = "etcd")]
    etcd: PathBuf,
    /// Threads of the client of etcd.
    #[arg(long, default_value_t = 1)]
    etcd_threads: usize,
    /// Connections of the client of etcd, at most one for each outstanding request.
    #[arg(long, default_value_t = 4)]
    etcd_connections: usize,
    /// Lets the client of etcd spread its requests over all nodes, instead of sending them to the
    /// leader, which spares etcd a forwarding.
    #[arg(long)]
    etcd_spread: bool,
    /// The sunstar program; without it, built by cargo, or the one beside this program.
    #[arg(long)]
    sunstar: Option<PathBuf>,
    /// Connections of the client of Sunstar, at most one for each outstanding request.
    #[arg(long, default_value_t = 4)]
    sunstar_connections: usize,
    /// Raft groups of Sunstar; without it, the server's default. etcd has one in all.
    #[arg(long)]
    sunstar_groups: Option<NonZeroUsize>,
    /// Starts Sunstar with --resp-forward and default settings. Its keys then begin in one group.
    #[arg(long)]
    sunstar_forward: bool,
    /// Measures only one of the two, for work on it; then there are no ratios.
    #[arg(long, value_enum)]
    only: Option<System>,
    /// Seed of the keys' order.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// One of the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum System {
    /// The other one.
    Etcd,
    /// This one.
    Sunstar,
}

/// Which client to be.
#[derive(Clone, Debug, clap::Subcommand)]
pub(crate) enum Drive {
    /// Of etcd.
    Etcd(etcd_client::DriveEtcd),
    /// Of Sunstar.
    Sunstar(ours::DriveOurs),
}

/// Is one client process.
///
/// # Errors
/// If nothing could be measured.
pub(crate) fn drive(drive: &Drive) -> Result<(), BenchError> {
    let measured = match drive {
        Drive::Etcd(etcd) => etcd.run(),
        Drive::Sunstar(ours) => ours.run(),
    }?;
    drive::say(&serde_json::to_string(&measured).expect("plain figures"));
    Ok(())
}

/// Measures and prints.
///
/// # Errors
/// If a program is missing, a cluster does not start, an operation failed, or the user wants an end.
pub(crate) fn run(against: &Against) -> Result<(), BenchError> {
    match against {
        Against::Etcd(options) => beside_etcd(options),
        Against::Redis(options) => redis::run(options),
        Against::Valkey { options, rig } => valkey::run(options, rig),
        Against::Groups(options) => groups::run(options),
    }
}

fn beside_etcd(options: &Options) -> Result<(), BenchError> {
    let bench = Bench::new(options)?;
    let result = match options.only {
        Some(system) => bench.run_one(system),
        None => bench.run_both(),
    };
    bench.interrupt.explain(result)
}

/// Measures small values in `etcd` and in a forwarding cluster with default settings.
///
/// # Errors
/// If a cluster does not start, or an operation failed.
pub(crate) fn defaults_beside_etcd(
    rig: &Rig,
    etcd: &Path,
    keys: u64,
) -> Result<Vec<Summary>, BenchError> {
    let options = Options {
        outstanding: vec![1, 64, 512],
        value_size: vec![16],
        operation: vec![Operation::Write, Operation::Read],
        rounds: rig.options.rounds.get(),
        seconds: rig.options.seconds.get().into(),
        warmup: 0.2,
        keys,
        dir: rig.options.dir.clone(),
        etcd: etcd.to_owned(),
        etcd_threads: 1,
        etcd_connections: 4,
        etcd_spread: false,
        sunstar: Some(rig.sunstar.clone()),
        sunstar_connections: 4,
        sunstar_groups: None,
        sunstar_forward: true,
        only: None,
        seed: 1,
    };
    let pairs = Bench::new(&options)?.pairs(|_| {})?;
    refuse_errors(&pairs)?;
    Ok(summarize(&pairs))
}

struct Bench<'a> {
    options: &'a Options,
    sunstar: PathBuf,
    interrupt: Interrupt,
}

impl<'a> Bench<'a> {
    fn new(options: &'a Options) -> Result<Self, BenchError> {
        let interrupt = Interrupt::register()?;
        let wanted = |system| options.only.is_none_or(|only| only == system);
        if wanted(System::Etcd) {
            Etcd::version(&options.etcd)?;
        }
        Ok(Self {
            options,
            sunstar: if wanted(System::Sunstar) {
                nodes::find(options.sunstar.as_deref())?
            } else {
                PathBuf::new()
            },
            interrupt,
        })
    }

    fn run_one(&self, system: System) -> Result<(), BenchError> {
        for (round, value_size, outstanding) in self.rounds() {
            for (work, run) in self.life(system, round, value_size, outstanding)? {
                println!("{}", json!({"kind": "run", "round": round, "work": work, "run": run}));
            }
        }
        Ok(())
    }

    fn run_both(&self) -> Result<(), BenchError> {
        let pairs = self.pairs(|pair| println!("{}", json!({"kind": "pair", "pair": pair})))?;
        println!("{}", json!({"kind": "summary", "works": summarize(&pairs)}));
        refuse_errors(&pairs)
    }

    /// Measures every round, and passes each pair to `show` as it comes.
    fn pairs(&self, show: impl Fn(&Pair)) -> Result<Vec<Pair>, BenchError> {
        let mut pairs = Vec::new();
        for (round, value_size, outstanding) in self.rounds() {
            pairs.extend(self.pair(round, value_size, outstanding)?.into_iter().inspect(&show));
        }
        Ok(pairs)
    }

    fn rounds(&self) -> impl Iterator<Item = (usize, usize, usize)> + 'a {
        let options = self.options;
        (1..=options.rounds).flat_map(move |round| {
            options.value_size.iter().flat_map(move |value_size| {
                options.outstanding.iter().map(move |count| (round, *value_size, *count))
            })
        })
    }

    fn pair(
        &self,
        round: usize,
        value_size: usize,
        outstanding: usize,
    ) -> Result<Vec<Pair>, BenchError> {
        let probe_before_us = self.probe()?;
        let life = |system| self.life(system, round, value_size, outstanding);
        let (etcd, sunstar) = if round % 2 == 1 {
            let etcd = life(System::Etcd)?;
            (etcd, life(System::Sunstar)?)
        } else {
            let sunstar = life(System::Sunstar)?;
            (life(System::Etcd)?, sunstar)
        };
        let probe_after_us = self.probe()?;
        let both = etcd.into_iter().zip(sunstar);
        Ok(both
            .map(|((work, etcd), (_, sunstar))| {
                let ratio = Ratio::of(&sunstar, &etcd);
                Pair { work, round, probe_before_us, probe_after_us, etcd, sunstar, ratio }
            })
            .collect())
    }

    /// One life of one cluster: a run of each operation.
    fn life(
        &self,
        system: System,
        round: usize,
        value_size: usize,
        outstanding: usize,
    ) -> Result<Vec<(Work, Run)>, BenchError> {
        let directory = child::directory_in(&self.options.dir)?;
        let cluster = match system {
            System::Etcd => {
                Cluster::Etcd(Etcd::start(&self.options.etcd, directory.path(), &self.interrupt)?)
            }
            System::Sunstar => {
                let Options { sunstar_groups: groups, sunstar_forward, .. } = *self.options;
                let base = if sunstar_forward { Shape::forwarding() } else { Shape::default() };
                let shape = Shape { groups, ..base };
                Cluster::Ours(Nodes::start_shaped(
                    &self.sunstar,
                    directory.path(),
                    shape,
                    &self.interrupt,
                )?)
            }
        };
        let works = self.options.operation.iter();
        works
            .map(|operation| Work { operation: *operation, value_size, outstanding })
            .enumerate()
            .map(|(position, work)| {
                eprint!("round {round} {system:?} {work:?} ");
                let run = self.measure(&cluster, work, position == 0)?;
                eprintln!("{:.0}/s p50 {:.0} µs", run.ops_per_s, run.p50_us);
                Ok((work, run))
            })
            .collect()
    }

    fn measure(&self, cluster: &Cluster, work: Work, preload: bool) -> Result<Run, BenchError> {
        self.interrupt.check()?;
        let begin = self.begin(work, preload);
        match cluster {
            Cluster::Etcd(etcd) => {
                let (drove, used): (Drove, _) =
                    self.etcd_client(etcd, &begin)?.watch(&etcd.pids())?;
                Ok(Run::new(&drove, used.as_secs_f64()))
            }
            Cluster::Ours(nodes) => {
                let connections = self.options.sunstar_connections.min(begin.outstanding);
                ours::measure(&self.sunstar, nodes, connections, &begin, &self.interrupt)
            }
        }
    }

    const fn begin(&self, work: Work, preload: bool) -> Begin {
        let Options { keys, seconds, warmup, seed, .. } = *self.options;
        let Work { operation, outstanding, value_size } = work;
        Begin { operation, outstanding, value_size, keys, seconds, warmup, seed, preload }
    }

    fn etcd_client(&self, etcd: &Etcd, begin: &Begin) -> Result<Driver, BenchError> {
        let options = self.options;
        let mut endpoints = etcd.endpoints()?;
        if !options.etcd_spread {
            endpoints.truncate(1);
        }
        let endpoints: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
        let connections = options.etcd_connections.min(begin.outstanding);
        let arguments = [
            "drive".to_owned(),
            "etcd".to_owned(),
            format!("--endpoints={}", endpoints.join(",")),
            format!("--threads={}", options.etcd_threads.min(connections)),
            format!("--connections={connections}"),
        ];
        Driver::start(arguments.into_iter().chain(begin.arguments()))
    }

    fn probe(&self) -> Result<f64, BenchError> {
        probe::durable_write_us(child::directory_in(&self.options.dir)?.path())
    }
}

enum Cluster {
    Etcd(Etcd),
    Ours(Nodes),
}

/// Figures of a run in which operations failed are printed, but are no result.
fn refuse_errors(pairs: &[Pair]) -> Result<(), BenchError> {
    let errors: u64 = pairs.iter().map(|pair| pair.etcd.errors + pair.sunstar.errors).sum();
    if errors == 0 {
        return Ok(());
    }
    Err(BenchError::Failed(format!("{errors} operations failed, so the figures do not count")))
}
