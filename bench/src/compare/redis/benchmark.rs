//! `redis-benchmark`, and what it says.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::Command;
use crate::child::Interrupt;
use crate::compare::report::{Drove, Run, to_f64};
use crate::cpu;
use crate::error::BenchError;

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
        let before = cpu::of(servers)?;
        let drove = self.run(task, batch * batches)?;
        let used = cpu::of(servers)?.saturating_sub(before);
        Ok(Run::new(&drove, used.as_secs_f64()))
    }

    fn run(&self, task: Task, commands: usize) -> Result<Drove, BenchError> {
        self.interrupt.check()?;
        let before = cpu::of_ended_children()?;
        let began = Instant::now();
        let mut command = std::process::Command::new("redis-benchmark");
        let output = self
            .interrupt
            .output("redis-benchmark", command.args(self.arguments(task, commands)))?;
        let seconds = began.elapsed().as_secs_f64();
        let client_cpu_s = cpu::of_ended_children()?.saturating_sub(before).as_secs_f64();
        let said = String::from_utf8_lossy(&output.stdout);
        match said.lines().find_map(|line| read(line, commands)) {
            Some(drove) if output.status.success() => Ok(Drove { client_cpu_s, ..drove }),
            _ => Err(BenchError::Failed(format!(
                "redis-benchmark {task:?}, after {seconds:.1} s: {said}{}",
                String::from_utf8_lossy(&output.stderr)
            ))),
        }
    }

    fn arguments(&self, task: Task, commands: usize) -> Vec<String> {
        let command = match task.command {
            Command::Set => "set",
            Command::Get => "get",
            Command::Incr => "incr",
        };
        let pairs = [
            ("-h", self.address.ip().to_string()),
            ("-p", self.address.port().to_string()),
            ("-c", self.clients.to_string()),
            ("-P", task.pipeline.to_string()),
            ("-n", commands.to_string()),
            ("-d", self.value_size.to_string()),
            ("-t", command.to_owned()),
        ];
        let mut arguments: Vec<String> =
            pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
        arguments.push("--csv".to_owned());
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

/// A line of its table: name, commands per second, then latencies in milliseconds: mean, least, median,
/// 95th and 99th percentile, greatest.
fn read(line: &str, commands: usize) -> Option<Drove> {
    let mut cells = line.split(',').map(|cell| cell.trim_matches('"'));
    if !matches!(cells.next()?, "SET" | "GET" | "INCR") {
        return None;
    }
    let figures: Vec<f64> = cells.map_while(|cell| cell.parse().ok()).collect();
    let &[per_second, _, _, p50, _, p99, _] = figures.as_slice() else { return None };
    let ops = commands as u64;
    Some(Drove {
        ops,
        seconds: to_f64(ops) / per_second,
        p50_us: p50 * 1e3,
        p99_us: p99 * 1e3,
        errors: 0,
        client_cpu_s: 0.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_table_is_read() {
        let head = r#""test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms""#;
        assert_eq!(read(head, 1), None);
        assert_eq!(read("Cluster has 3 master nodes:", 1), None);
        let line = r#""SET","40000.00","4.374","0.152","3.055","11.775","11.919","11.991""#;
        let drove = read(line, 80_000).expect("as it is written");
        assert_eq!((drove.ops, drove.seconds), (80_000, 2.0));
        assert_eq!((drove.p50_us, drove.p99_us), (3_055.0, 11_919.0));
    }
}
