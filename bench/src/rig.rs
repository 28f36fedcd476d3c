//! What the benchmarks under `valkey-benchmark` share: their options, their servers and their loads.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;

use serde::Serialize;
use tempfile::TempDir;

use crate::child::{Interrupt, consult, directory_in, version_in};
use crate::compare::Drove;
use crate::error::BenchError;
use crate::nodes::{self, Nodes, Shape};
use crate::probe;
use crate::redis::benchmark::{self, Length};
use crate::redis::server::{Redis, key_count};

/// Which programs to measure, and for how long.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "rig")]
pub(crate) struct Options {
    /// Measurements of each system under each load.
    #[arg(long, default_value = "3")]
    pub(crate) rounds: NonZeroUsize,
    /// Whole seconds of each.
    #[arg(long, default_value = "1")]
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
    /// The directory with valkey-server and valkey-benchmark; without it, they are sought in PATH.
    #[arg(long, value_name = "DIRECTORY")]
    valkey: Option<PathBuf>,
}

impl Options {
    /// Returns Valkey's version, having made sure that both of its programs will do.
    ///
    /// # Errors
    /// `Missing`, with what to install.
    pub(crate) fn valkey_version(&self) -> Result<String, BenchError> {
        let remedy = "install Valkey 9.1 or later (https://valkey.io/download), or name the \
                      directory of its programs with --valkey";
        let server = consult(&self.valkey_program("server"), "--version", remedy)?;
        if !consult(&self.valkey_program("benchmark"), "--help", remedy)?.contains("--duration") {
            return Err(BenchError::Missing(format!("`valkey-benchmark` is too old; {remedy}")));
        }
        Ok(version_in(&server).to_owned())
    }

    fn valkey_program(&self, name: &str) -> PathBuf {
        self.valkey.clone().unwrap_or_default().join(format!("valkey-{name}"))
    }
}

/// Starts servers and puts load on them.
pub(crate) struct Rig {
    pub(crate) options: Options,
    pub(crate) sunstar: PathBuf,
    pub(crate) interrupt: Interrupt,
}

impl Rig {
    /// # Errors
    /// If there is no server program.
    pub(crate) fn new(options: &Options) -> Result<Self, BenchError> {
        let sunstar = nodes::find(options.sunstar.as_deref())?;
        Ok(Self { options: options.clone(), sunstar, interrupt: Interrupt::register()? })
    }

    /// Starts a new cluster. Drop it before its directory.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn start_sunstar(&self, shape: Shape) -> Result<(TempDir, Nodes), BenchError> {
        let directory = directory_in(&self.options.dir)?;
        let nodes = Nodes::start_shaped(&self.sunstar, directory.path(), shape, &self.interrupt)?;
        Ok((directory, nodes))
    }

    /// Starts a new Valkey with a synced log. Drop it before its directory.
    ///
    /// # Errors
    /// If it does not start.
    pub(crate) fn start_valkey(&self) -> Result<(TempDir, Redis), BenchError> {
        let directory = directory_in(&self.options.dir)?;
        let (program, is_synced, tls) = (self.options.valkey_program("server"), true, false);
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
        let line = format!("-c 8 -P 125 --sequential -r {keys} -d {value_size} -- {command}");
        self.benchmark(address, Length::Commands(keys), &line)?;
        match key_count(address)? {
            held if held == wanted => Ok(()),
            held => {
                Err(BenchError::Failed(format!("{held} keys, not {wanted}, after `{command}`")))
            }
        }
    }

    /// Runs `load` for the length of one measurement.
    ///
    /// # Errors
    /// If a command fails.
    pub(crate) fn drive(&self, address: SocketAddr, load: &Load) -> Result<Drove, BenchError> {
        self.drive_with(address, load, "")
    }

    /// The same after a second of warm-up, by so many threads.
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
        // Larger values get fewer keys, so that every load works on as many bytes.
        let keys = self.options.keys * VALUE_SIZE as u64 / *value_size as u64;
        let line =
            format!("{flags}-c {clients} -P {pipeline} -r {keys} -d {value_size} -- {command}");
        self.benchmark(address, Length::Seconds(self.options.seconds.get()), &line)
    }

    /// The time of a raw durable write on the servers' disk, in µs.
    ///
    /// # Errors
    /// If the file system refuses.
    pub(crate) fn probe(&self) -> Result<f64, BenchError> {
        probe::durable_write_us(directory_in(&self.options.dir)?.path())
    }

    fn benchmark(
        &self,
        address: SocketAddr,
        length: Length,
        line: &str,
    ) -> Result<Drove, BenchError> {
        let program = self.options.valkey_program("benchmark");
        benchmark::run(&program, address, length, line.split(' '), &self.interrupt)
    }
}

/// One command, sent in a closed loop with random keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Load {
    /// As tables show it.
    #[serde(skip)]
    pub(crate) name: &'static str,
    /// Words separated by spaces, with the placeholders of `valkey-benchmark`.
    pub(crate) command: String,
    pub(crate) clients: usize,
    /// Commands that a client sends at once.
    pub(crate) pipeline: usize,
    pub(crate) value_size: usize,
}

impl Load {
    /// Fifty clients without pipelines.
    pub(crate) fn new(name: &'static str, command: &str) -> Self {
        Self { name, command: command.to_owned(), clients: 50, pipeline: 1, value_size: VALUE_SIZE }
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
}

/// Sets a key of 16 bytes.
pub(crate) const SET: &str = "SET key:__rand_int__ __data__";

/// Bytes of a value, unless a load says otherwise.
pub(crate) const VALUE_SIZE: usize = 128;
