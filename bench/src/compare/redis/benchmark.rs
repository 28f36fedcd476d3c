//! `redis-benchmark` with its built-in commands.

use std::net::SocketAddr;
use std::time::Duration;

use crate::child::Interrupt;
use crate::cpu;
use crate::error::BenchError;
use crate::figures::{Drove, Run, to_f64};
use crate::redis::benchmark::{self, Length};

/// Commands that leave hardly a key out: of a cluster the program takes one for each slot, at random; of one
/// server only one.
const FILLING: usize = 8 * 16_384;

/// Commands of each client before anything is measured: enough to tell how many it takes.
const TRIAL_BATCHES: usize = 400;

/// `redis-benchmark`, on its way to some servers.
pub(super) struct Benchmark<'a> {
    /// Of one of the servers.
    pub(super) address: SocketAddr,
    pub(super) is_cluster: bool,
    pub(super) tls: bool,
    pub(super) clients: usize,
    pub(super) value_size: usize,
    pub(super) interrupt: &'a Interrupt,
}

/// A command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Command {
    /// Sets a key that is there.
    Set,
    /// Reads it.
    Get,
    /// Adds one to a counter.
    Incr,
}

/// What it is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct Task {
    pub(super) command: Command,
    /// Commands that a client sends at once.
    pub(super) pipeline: usize,
}

impl Benchmark<'_> {
    /// Sets the keys that are read later.
    ///
    /// # Errors
    /// As `measure`.
    pub(super) fn fill(&self) -> Result<(), BenchError> {
        self.run(Task { command: Command::Set, pipeline: 1 }, FILLING).map(|_| ())
    }

    /// Has it work for about as long as that; `servers`: the processes whose CPU time counts.
    ///
    /// # Errors
    /// If a command was answered with an error, or it cannot be run.
    pub(super) fn measure(
        &self,
        task: Task,
        span: Duration,
        servers: &[u32],
    ) -> Result<Run, BenchError> {
        let batch = self.clients * task.pipeline;
        let trial = self.run(task, batch * TRIAL_BATCHES)?;
        let batches = to_f64(trial.ops) / trial.seconds * span.as_secs_f64() / to_f64(batch as u64);
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
        let batches = batches.max(1.0) as usize;
        let (drove, used) = cpu::during(servers, || self.run(task, batch * batches))?;
        Ok(Run::new(&drove, used))
    }

    fn run(&self, task: Task, commands: usize) -> Result<Drove, BenchError> {
        let (program, length) = ("redis-benchmark".as_ref(), Length::Commands(commands as u64));
        benchmark::run(program, self.address, length, self.arguments(task), self.interrupt)
    }

    fn arguments(&self, task: Task) -> Vec<String> {
        let command = match task.command {
            Command::Set => "set",
            Command::Get => "get",
            Command::Incr => "incr",
        };
        let pairs = [
            ("-c", self.clients.to_string()),
            ("-P", task.pipeline.to_string()),
            ("-d", self.value_size.to_string()),
            ("-t", command.to_owned()),
        ];
        let mut arguments: Vec<String> =
            pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
        if self.tls {
            // Verifying a certificate costs nothing per command.
            arguments.extend(["--tls", "--insecure"].map(str::to_owned));
        }
        if self.is_cluster {
            // Otherwise it takes a thread for each node.
            arguments.extend(["--cluster", "--threads", "1"].map(str::to_owned));
        }
        arguments
    }
}
