//! Three nodes with default settings beside Valkey with two replicas and a synced log.
//!
//! Both keep three copies on disk. Valkey still promises less: its primary does not wait for its replicas, and
//! answers reads without confirming that it is still the primary.

use std::path::PathBuf;

use clap::ValueEnum;

use super::contest;
use super::contestant::{Contestant, Via};
use super::results::{BASELINE, Results};
use crate::error::BenchError;
use crate::nodes::{self, Shape};
use crate::redis::bullmq::BullMq;
use crate::rig::{self, Load, Rig, SET};

/// The name of the system that serves reads under a lease.
pub(crate) const LEASES: &str = "With leases";

/// What to measure beside Valkey.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "beside_valkey")]
pub(crate) struct Options {
    /// Measures only these loads beside Valkey.
    #[arg(long, value_delimiter = ',', value_enum)]
    loads: Vec<Workload>,
    /// An earlier sunstar program, which takes its turns beside Valkey too.
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
}

impl Options {
    /// Names the other programs with their versions, having made sure that they run.
    ///
    /// # Errors
    /// `Missing`, with what to install.
    pub(crate) fn peers(&self, rig: &rig::Options) -> Result<String, BenchError> {
        let mut peers = vec![format!("Valkey {}", rig.valkey.version()?)];
        if self.workloads().contains(&Workload::Bullmq) {
            peers.push(format!("BullMQ {}", BullMq::version()?));
        }
        if let Some(baseline) = &self.baseline {
            let version = nodes::version(baseline).map_err(|_| {
                BenchError::Missing(format!("--baseline `{}` cannot be run", baseline.display()))
            })?;
            peers.push(format!("Sunstar {version} as the baseline"));
        }
        Ok(peers.join(", "))
    }

    fn workloads(&self) -> Vec<Workload> {
        let is_chosen = |it: &Workload| self.loads.is_empty() || self.loads.contains(it);
        Workload::value_variants().iter().copied().filter(is_chosen).collect()
    }
}

/// The loads, by their names on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    OneSet,
    OneGet,
    Set,
    AwaitedSet,
    Get,
    PipelinedSet,
    PipelinedGet,
    Hset,
    Zadd,
    Eval,
    LargeSet,
    SetEx,
    Xadd,
    Bullmq,
}

impl Workload {
    pub(crate) fn load(self) -> Load {
        let pipelined = |name, command: &str| Load::new(name, command).pipelined();
        match self {
            Self::OneSet => Load::set().alone(),
            Self::OneGet => Load::get().alone(),
            Self::Set => Load::set(),
            // Valkey then promises what Sunstar always does: a majority has the write on disk.
            Self::AwaitedSet => {
                Load::new("`SET` and `WAITAOF 1 1`", &format!("{SET} ; WAITAOF 1 1 0"))
            }
            Self::Get => Load::get(),
            Self::PipelinedSet => Load::set().pipelined(),
            Self::PipelinedGet => Load::get().pipelined(),
            Self::Hset => pipelined("`HSET`", "HSET hash:__rand_int__ field __data__"),
            Self::Zadd => {
                pipelined("`ZADD` to one key", "ZADD ranking __rand_int__ member:__rand_1st__")
            }
            Self::Eval => pipelined(
                "`EVAL` of `SET` and `GET`",
                &format!("EVAL {SCRIPT} 1 key:__rand_int__ __data__"),
            ),
            Self::LargeSet => Load {
                value_size: 16 << 10,
                ..Load::new("`SET` of 16 KiB", "SET big:__rand_int__ __data__")
            },
            // It has keys of its own, because a plain `SET` removes a lifetime.
            Self::SetEx => Load {
                value_size: 5,
                ..pipelined("`SET … EX` of 5 bytes", "SET ttl:__rand_int__ __data__ EX 86400")
            },
            Self::Xadd => pipelined(
                "`XADD` to one capped stream",
                "XADD readings MAXLEN ~ 10000 * sensor __rand_int__ unit C",
            ),
            Self::Bullmq => Load::bullmq(),
        }
    }
}

/// Measures and prints.
pub(super) fn run(options: &Options, rig: &rig::Options) -> Result<(), BenchError> {
    eprintln!("{}", options.peers(rig)?);
    let rig = Rig::new(rig)?;
    rig.interrupt.explain(measure(&rig, options))?.print(Shape::forwarding());
    Ok(())
}

/// Measures Valkey, Sunstar through its leader and through a follower, the baseline, and one reader with leases.
///
/// # Errors
/// If a server does not start, or a command fails.
pub(crate) fn measure(rig: &Rig, options: &Options) -> Result<Results, BenchError> {
    let (workloads, shape) = (options.workloads(), Shape::forwarding());
    let start = |name, shape, via| Contestant::sunstar(rig, &rig.sunstar, name, shape, via);
    let mut contestants = vec![
        Contestant::valkey(rig)?,
        start("Sunstar", shape, Via::Leader)?,
        start("Sunstar via a follower", shape, Via::Follower)?,
    ];
    if let Some(program) = &options.baseline {
        contestants.push(Contestant::sunstar(rig, program, BASELINE, shape, Via::Leader)?);
    }
    if workloads.contains(&Workload::OneGet) {
        let mut leased = start(LEASES, Shape { leases: true, ..shape }, Via::Leader)?;
        leased.only = Some(Workload::OneGet.load());
        contestants.push(leased);
    }
    contest::run(rig, &mut contestants, workloads.into_iter().map(Workload::load))
}

/// Written without spaces, which separate the words of a command.
const SCRIPT: &str = "redis.call('SET',KEYS[1],ARGV[1]);return(redis.call('GET',KEYS[1]))";
