//! One run of `redis-benchmark` or `valkey-benchmark`, and its result.

use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use crate::child::Interrupt;
use crate::cpu;
use crate::error::BenchError;
use crate::figures::{Drove, to_f64};

/// When a run ends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Length {
    Commands(u64),
    /// Only `valkey-benchmark` knows this.
    Seconds(u32),
}

/// Runs `program` against the server at `address`. The `arguments` choose one command.
///
/// # Errors
/// If a command was answered with an error, or none was answered.
pub(crate) fn run(
    program: &Path,
    address: SocketAddr,
    length: Length,
    arguments: impl IntoIterator<Item = impl AsRef<OsStr>>,
    interrupt: &Interrupt,
) -> Result<Drove, BenchError> {
    interrupt.check()?;
    let mut command = Command::new(program);
    command.args(["--csv", "-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
    match length {
        Length::Commands(count) => command.args(["-n", &count.to_string()]),
        Length::Seconds(seconds) => command.args(["--duration", &seconds.to_string()]),
    };
    let before = cpu::of_ended_children()?;
    let output = interrupt.output("the load generator", command.args(arguments))?;
    let client_cpu_s = cpu::of_ended_children()?.saturating_sub(before).as_secs_f64();
    let said = String::from_utf8_lossy(&output.stdout);
    match said.lines().find_map(|line| read(line, length)) {
        Some(drove) if output.status.success() => Ok(Drove { client_cpu_s, ..drove }),
        _ => Err(BenchError::Failed(format!(
            "{command:?} gave no result: {said}{}",
            String::from_utf8_lossy(&output.stderr)
        ))),
    }
}

/// A line of its table: command, commands per second, then latencies in milliseconds: mean, least, median,
/// 95th and 99th percentile, greatest.
fn read(line: &str, length: Length) -> Option<Drove> {
    let cells = line.trim_matches('"').split("\",\"").skip(1);
    let figures: Vec<f64> = cells.map_while(|cell| cell.parse().ok()).collect();
    let &[per_second, _, _, p50, _, p99, _] = figures.as_slice() else { return None };
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count")]
    let ops = match length {
        Length::Commands(count) => count,
        Length::Seconds(seconds) => (per_second * f64::from(seconds)).ceil() as u64,
    };
    (ops > 0).then(|| Drove {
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
        let line =
            r#""EVAL f(1,2) 0","40000.00","4.374","0.152","3.055","11.775","11.919","11.991""#;
        for length in [Length::Commands(80_000), Length::Seconds(2)] {
            let drove = read(line, length).expect("as it is written");
            assert_eq!((drove.ops, drove.seconds), (80_000, 2.0));
            assert_eq!((drove.p50_us, drove.p99_us), (3_055.0, 11_919.0));
        }
    }

    #[test]
    fn other_lines_are_no_result() {
        let head = r#""test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms""#;
        let unanswered = r#""SET","0.00","0","0","0","0","0","0""#;
        for line in [head, unanswered, "Cluster has 3 master nodes:"] {
            assert_eq!(read(line, Length::Seconds(1)), None, "{line}");
        }
    }
}
