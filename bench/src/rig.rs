//! What the benchmarks under `valkey-benchmark` share: their options, their servers and their loads.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use serde::Serialize;
use tempfile::TempDir;

use crate::child::{Interrupt, consult, directory_in, version_in};
use crate::error::BenchError;
use crate::figures::Drove;
use crate::nodes::{self, Nodes, Shape};
use crate::redis::benchmark::{self, Length};
use crate::redis::bullmq::BullMq;
use crate::redis::server::{Redis, key_count};
use crate::{cpu, probe};

/// Which programs to measure, and for how long.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "rig")]
pub(crate) struct Options {
    /// Measurements of each system under each load.
    #[arg(long, default_value = "3")]
    pub(crate) rounds: NonZeroUsize,
    /// Whole seconds of each.
    #[arg(long, default_value = "3")]
    pub(crate) seconds: NonZeroU32,
    /// Keys that commands choose from at random. The other data sets grow in proportion.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1_000..=50_000_000))]
    pub(crate) keys: u64,
    /// Data directories go under it. It must have `O_DIRECT`.
    #[arg(long, default_value = "target")]
    pub(crate) dir: PathBuf,
    /// The sunstar program; without it, built by cargo, or the one beside this program.
    #[arg(long)]
    pub(crate) sunstar: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) valkey: ValkeyPrograms,
}

/// The flag that locates Valkey.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ValkeyPrograms {
    /// The directory with valkey-server and valkey-benchmark; without it, they are sought in PATH.
    #[arg(long, value_name = "DIRECTORY")]
    valkey: Option<PathBuf>,
}

impl ValkeyPrograms {
    /// Returns Valkey's version, having made sure that both of its programs will do.
    ///
    /// # Errors
    /// `Missing`, with what to install.
    pub(crate) fn version(&self) -> Result<String, BenchError> {
        let remedy = "install Valkey 9.1 or later (https://valkey.io/download), or name the \
                      directory of its programs with --valkey";
        let server = consult(&self.program("server"), "--version", remedy)?;
        if !consult(&self.program("benchmark"), "--help", remedy)?.contains("--duration") {
            return Err(BenchError::Missing(format!("`valkey-benchmark` is too old; {remedy}")));
        }
        Ok(version_in(&server).to_owned())
    }

    pub(crate) fn program(&self, name: &str) -> PathBuf {
        self.valkey.clone().unwrap_or_default().join(format!("valkey-{name}"))
    }
}

/// Starts servers and puts load on them.
pub(crate) struct Rig {
    pub(crate) options: Options,
    pub(crate) sunstar: PathBuf,
    pub(crate) interrupt: Interrupt,
    /// Installed by the first load that needs it.
    bullmq: OnceLock<BullMq>,
}

impl Rig {
    /// # Errors
    /// If there is no server program.
    pub(crate) fn new(options: &Options) -> Result<Self, BenchError> {
        let sunstar = nodes::find(options.sunstar.as_deref())?;
        let interrupt = Interrupt::register()?;
        Ok(Self { options: options.clone(), sunstar, interrupt, bullmq: OnceLock::new() })
    }

    /// Starts a new cluster. Drop it before its directory.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn start_sunstar(&self, shape: Shape) -> Result<(TempDir, Nodes), BenchError> {
        self.start_program(&self.sunstar, shape)
    }

    /// Starts a new cluster of the server `program`. Drop it before its directory.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn start_program(
        &self,
        program: &Path,
        shape: Shape,
    ) -> Result<(TempDir, Nodes), BenchError> {
        let directory = directory_in(&self.options.dir)?;
        let nodes = Nodes::start_shaped(program, directory.path(), shape, &self.interrupt)?;
        Ok((directory, nodes))
    }

    /// Starts a new Valkey with a synced log. Drop it before its directory.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn start_valkey(&self) -> Result<(TempDir, Redis), BenchError> {
        let directory = directory_in(&self.options.dir)?;
        let (program, is_synced, tls) = (self.options.valkey.program("server"), true, false);
        let server = Redis::start(&program, directory.path(), is_synced, tls, &self.interrupt)?;
        Ok((directory, server))
    }

    /// Creates `keys` new keys, by sending `command` with each number in the place of `__rand_int__`.
    ///
    /// # Errors
    /// If the server does not hold exactly that many more afterwards.
    pub(crate) fn fill(
        &self,
        address: SocketAddr,
        command: &str,
        keys: u64,
        value_size: usize,
    ) -> Result<(), BenchError> {
        let wanted = key_count(address)? + keys;
        self.repeat(address, command, keys, value_size)?;
        match key_count(address)? {
            held if held == wanted => Ok(()),
            held => {
                Err(BenchError::Failed(format!("{held} keys, not {wanted}, after `{command}`")))
            }
        }
    }

    /// Sends `command` at least `times` times, with each number below that in the place of `__rand_int__`.
    ///
    /// # Errors
    /// If a command fails.
    pub(crate) fn repeat(
        &self,
        address: SocketAddr,
        command: &str,
        times: u64,
        value_size: usize,
    ) -> Result<(), BenchError> {
        let line = format!("-c 8 -P 125 --sequential -r {times} -d {value_size} -- {command}");
        self.benchmark(address, Length::Commands(times), &line).map(|_| ())
    }

    /// Sends the command of `load` until it has named as many keys as there are, or does a measurement's worth of jobs.
    ///
    /// # Errors
    /// If a command fails.
    pub(crate) fn warm_up(&self, address: SocketAddr, load: &Load) -> Result<(), BenchError> {
        match load.client {
            Client::Benchmark => {
                let keys_each = load.command.matches("__rand_int__").count().max(1) as u64;
                // `valkey-benchmark` 9.1 hangs on a long pipeline of a sequence that ends with `WAITAOF`.
                let first = load.command.split(" ; ").next().unwrap_or_default();
                self.repeat(address, first, self.keys(load) / keys_each, load.value_size)
            }
            Client::BullMq => self.drive(address, load, &[]).map(|_| ()),
        }
    }

    /// Runs `load` for the length of one measurement. Also returns the CPU seconds that each of `pids` used.
    ///
    /// # Errors
    /// If a command fails, or one of the processes is gone.
    pub(crate) fn drive(
        &self,
        address: SocketAddr,
        load: &Load,
        pids: &[u32],
    ) -> Result<(Drove, Vec<f64>), BenchError> {
        match load.client {
            Client::Benchmark => cpu::during_each(pids, || self.drive_with(address, load, "")),
            Client::BullMq => {
                let jobs = JOBS_PER_SECOND * u64::from(self.options.seconds.get());
                self.bullmq()?.start(address, load.clients, jobs)?.watch_each(pids)
            }
        }
    }

    /// Runs `load` for the length of one measurement after a second of warm-up, in `threads` threads.
    ///
    /// # Errors
    /// If a command fails.
    pub(crate) fn drive_warm(
        &self,
        address: SocketAddr,
        load: &Load,
        threads: usize,
    ) -> Result<Drove, BenchError> {
        let threads = if threads > 1 { format!("--threads {threads} ") } else { String::new() };
        self.drive_with(address, load, &format!("--warmup 1 {threads}"))
    }

    /// `flags`: each followed by a space.
    fn drive_with(
        &self,
        address: SocketAddr,
        load: &Load,
        flags: &str,
    ) -> Result<Drove, BenchError> {
        let Load { clients, pipeline, value_size, command, .. } = load;
        let keys = self.keys(load);
        let line =
            format!("{flags}-c {clients} -P {pipeline} -r {keys} -d {value_size} -- {command}");
        let drove = self.benchmark(address, Length::Seconds(self.options.seconds.get()), &line)?;
        // A sequence of commands counts as one.
        Ok(Drove { ops: drove.ops.div_ceil(command.split(" ; ").count() as u64), ..drove })
    }

    /// The time of a raw durable write on the servers' disk, in µs.
    ///
    /// # Errors
    /// If the file system refuses.
    pub(crate) fn probe(&self) -> Result<f64, BenchError> {
        probe::durable_write_us(directory_in(&self.options.dir)?.path())
    }

    /// Larger values get fewer keys, so that no load works on more bytes than `SET` does.
    fn keys(&self, load: &Load) -> u64 {
        self.options.keys * VALUE_SIZE as u64 / load.value_size.max(VALUE_SIZE) as u64
    }

    fn bullmq(&self) -> Result<&BullMq, BenchError> {
        if let Some(installed) = self.bullmq.get() {
            return Ok(installed);
        }
        let installed = BullMq::install(&self.options.dir, &self.interrupt)?;
        Ok(self.bullmq.get_or_init(|| installed))
    }

    fn benchmark(
        &self,
        address: SocketAddr,
        length: Length,
        line: &str,
    ) -> Result<Drove, BenchError> {
        let program = self.options.valkey.program("benchmark");
        benchmark::run(&program, address, length, line.split(' '), &self.interrupt)
    }
}

/// One command with random keys, or one kind of job, in a closed loop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Load {
    /// As tables show it.
    #[serde(skip)]
    pub(crate) name: &'static str,
    /// Words separated by spaces, with the placeholders of `valkey-benchmark`. ` ; ` separates the commands of a sequence.
    pub(crate) command: String,
    pub(crate) clients: usize,
    /// Commands that a client sends at once.
    pub(crate) pipeline: usize,
    pub(crate) value_size: usize,
    #[serde(skip)]
    pub(crate) client: Client,
}

/// The program that makes a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Benchmark,
    BullMq,
}

impl Load {
    /// Fifty clients without pipelines.
    pub(crate) fn new(name: &'static str, command: &str) -> Self {
        let (command, client) = (command.to_owned(), Client::Benchmark);
        Self { name, command, clients: 50, pipeline: 1, value_size: VALUE_SIZE, client }
    }

    pub(crate) fn bullmq() -> Self {
        Self {
            client: Client::BullMq,
            value_size: 0,
            ..Self::new("BullMQ job, added and done", "BullMQ")
        }
    }

    pub(crate) fn set() -> Self {
        Self::new("`SET`", SET)
    }

    pub(crate) fn get() -> Self {
        Self::new("`GET`", "GET key:__rand_int__")
    }

    pub(crate) fn mset() -> Self {
        Self::new("`MSET` of ten", &format!("MSET{}", " key:__rand_int__ __data__".repeat(10)))
    }

    pub(crate) fn pipelined(self) -> Self {
        Self { pipeline: 32, ..self }
    }

    pub(crate) fn alone(self) -> Self {
        Self { clients: 1, ..self }
    }

    /// The first two cells of its line in a table.
    pub(crate) fn label(&self) -> String {
        format!("{} | {} × {}", self.name, self.clients, self.pipeline)
    }
}

/// Jobs of BullMQ for each of `--seconds`. A fixed number gives every system a queue of the same length.
const JOBS_PER_SECOND: u64 = 2_000;

/// Sets a key of 16 bytes.
pub(crate) const SET: &str = "SET key:__rand_int__ __data__";

/// Bytes of a value, unless a load says otherwise.
pub(crate) const VALUE_SIZE: usize = 128;
