//! One Redis, unreplicated, and three nodes of ours, all under `redis-benchmark`.
//!
//! ```text
//! for each round:
//!   for Redis, Redis with a synced log, and Sunstar, in changing order:
//!     start on a fresh directory │ for each depth of pipelines: SET, GET, INCR │ stop
//! ```
//!
//! Redis has one thread and one copy of the data; ours are three processes with three durable copies, on
//! the same CPUs. So throughput says who may serve more on this machine, and CPU time per operation what
//! the copies cost.

mod benchmark;
mod report;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;

use self::benchmark::{Benchmark, Command, Task};
use self::report::{Measured, System, Turn, summarize, table};
use crate::child::{self, Interrupt};
use crate::error::BenchError;
use crate::figures::Run;
use crate::nodes::{self, Nodes, Shape};
use crate::probe;
use crate::redis::server::{self, Redis, find};

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Commands that a client sends at once, one depth after the other.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    pipeline: Vec<usize>,
    /// Clients.
    #[arg(long, default_value_t = 50)]
    clients: usize,
    /// What is done, one after the other.
    #[arg(long, value_delimiter = ',', value_enum, default_value = "set,get,incr")]
    command: Vec<Command>,
    /// Bytes of a value.
    #[arg(long, default_value_t = 3)]
    value_size: usize,
    /// Encrypts with TLS: between client and servers, and between our nodes.
    #[arg(long)]
    tls: bool,
    /// Rounds of everything.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds of each measurement, about.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Data directories go under it. It must have `O_DIRECT`.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// The sunstar program; without it, built by cargo, or the one beside this program.
    #[arg(long)]
    sunstar: Option<PathBuf>,
    /// Measures only some of them, for work on them; then there are no ratios.
    #[arg(long, value_delimiter = ',', value_enum)]
    only: Vec<System>,
}

/// All of them, in the order of the first round.
const SYSTEMS: [System; 3] = [System::Redis, System::RedisSynced, System::Sunstar];

/// Measures and prints.
///
/// # Errors
/// If a program is missing, a server does not start or answers with an error, or the user wants an end.
pub(super) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let result = Bench::new(options, interrupt.clone()).and_then(|bench| bench.run());
    interrupt.explain(result)
}

struct Bench<'a> {
    options: &'a Options,
    sunstar: PathBuf,
    interrupt: Interrupt,
}

/// What `redis-benchmark` is let loose on.
enum Servers {
    Redis(Redis),
    Ours(Nodes),
}

impl<'a> Bench<'a> {
    fn new(options: &'a Options, interrupt: Interrupt) -> Result<Self, BenchError> {
        find("redis-benchmark", "redis-tools")?;
        find("redis-server", "redis-server")?;
        let sunstar = nodes::find(options.sunstar.as_deref())?;
        Ok(Self { options, sunstar, interrupt })
    }

    fn run(&self) -> Result<(), BenchError> {
        let mut turns = Vec::new();
        for round in 1..=self.options.rounds {
            let of_round = self.round(round)?;
            for turn in &of_round {
                println!("{}", json!({"kind": "turn", "turn": turn}));
            }
            turns.extend(of_round);
        }
        let summaries = summarize(&turns);
        println!("{}", json!({"kind": "summary", "works": summaries}));
        eprint!("{}", table(&summaries));
        Ok(())
    }

    /// Every system once, each round another one first.
    fn round(&self, round: usize) -> Result<Vec<Turn>, BenchError> {
        let mut systems = SYSTEMS;
        systems.rotate_left((round - 1) % SYSTEMS.len());
        let is_wanted =
            |system: &System| self.options.only.is_empty() || self.options.only.contains(system);
        let mut measured = Vec::new();
        for system in systems.into_iter().filter(is_wanted) {
            measured.extend(self.life(system, round)?);
        }
        Ok(Turn::of_round(round, &measured))
    }

    /// One life of one system, with all that is measured of it.
    fn life(&self, system: System, round: usize) -> Result<Vec<Measured>, BenchError> {
        let directory = child::directory_in(&self.options.dir)?;
        let tls = self.options.tls;
        if tls {
            nodes::make_certificates(directory.path());
        }
        let servers = match system {
            System::Sunstar => {
                let shape = Shape { redis: true, tls, ..Shape::default() };
                let path = directory.path();
                let nodes = Nodes::start_shaped(&self.sunstar, path, shape, &self.interrupt)?;
                server::await_cluster(&nodes.gateways(), &self.interrupt)?;
                Servers::Ours(nodes)
            }
            System::Redis | System::RedisSynced => {
                let is_synced = system == System::RedisSynced;
                let (program, path) = (Path::new("redis-server"), directory.path());
                Servers::Redis(Redis::start(program, path, is_synced, tls, &self.interrupt)?)
            }
        };
        let benchmark = servers.benchmark(self.options, &self.interrupt);
        benchmark.fill()?;
        let mut measured = Vec::new();
        for &pipeline in &self.options.pipeline {
            for &command in &self.options.command {
                eprint!("round {round} {system:?} {command:?} -P {pipeline}: ");
                let probe_us = probe::durable_write_us(directory.path())?;
                let task = Task { command, pipeline };
                let seconds = Duration::from_secs_f64(self.options.seconds);
                let run = benchmark.measure(task, seconds, &servers.pids())?;
                eprintln!("{}", describe(&run));
                measured.push(Measured { system, task, probe_us, run });
            }
        }
        Ok(measured)
    }
}

impl Servers {
    fn pids(&self) -> Vec<u32> {
        match self {
            Self::Redis(redis) => vec![redis.pid()],
            Self::Ours(nodes) => nodes.pids(),
        }
    }

    fn benchmark<'a>(&self, options: &Options, interrupt: &'a Interrupt) -> Benchmark<'a> {
        let (address, is_cluster) = match self {
            Self::Redis(redis) => (redis.address(), false),
            Self::Ours(nodes) => (nodes.gateways()[0], true),
        };
        let Options { clients, value_size, tls, .. } = *options;
        Benchmark { address, is_cluster, tls, clients, value_size, interrupt }
    }
}

fn describe(run: &Run) -> String {
    let Run { ops_per_s, p50_us, server_cpu_s_per_mop, client_cpu_s_per_mop, .. } = run;
    format!(
        "{ops_per_s:.0}/s, p50 {p50_us:.0} µs, CPU µs per command: servers \
         {server_cpu_s_per_mop:.2}, client {client_cpu_s_per_mop:.2}"
    )
}
