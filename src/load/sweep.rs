//! Runs the benchmark at a series of rising fixed rates, to show how latency grows with throughput.

use std::fmt;

use serde::Serialize;

use super::Report;
use super::report::micros_to_millis;

/// The default rates of `--sweep`, as shares of closed-loop throughput. Latency rises fastest near 1.
const DEFAULT_SHARES: [f64; 9] = [0.05, 0.1, 0.25, 0.4, 0.5, 0.65, 0.8, 0.9, 1.0];

/// Runs an open loop at a rate, or else a closed one.
pub(super) type Run<'a> = &'a mut dyn FnMut(Option<u64>) -> Result<Report, String>;

/// The result of one open-loop run at a fixed rate.
#[derive(Debug, Serialize)]
pub(super) struct Point {
    /// The requested rate, in commands per second.
    pub(super) rate: u64,
    #[serde(flatten)]
    pub(super) report: Report,
}

pub(super) const TABLE_HEADER: &str =
    "      rate    answered/s     p50 ms     p99 ms   p99.9 ms   errors  unknown";

/// Runs the benchmark at each rate, and after each run passes all results so far to `on_results`. Without `rates`, a
/// closed loop finds the highest first.
///
/// It ends early once the cluster falls behind: at higher rates, latency would only measure the length of the run.
pub(super) fn sweep_rates(
    rates: &[u64],
    run: Run<'_>,
    on_results: &mut dyn FnMut(&[Point]) -> Result<(), String>,
) -> Result<Vec<Point>, String> {
    let mut rates = rates.to_vec();
    if rates.is_empty() {
        let highest = run(None)?;
        let shares = DEFAULT_SHARES.iter().filter(|_| !highest.stopped);
        rates = shares.map(|&share| share_of(highest.ops_per_s, share)).collect();
    }
    rates.sort_unstable();
    rates.dedup();
    let mut points = Vec::new();
    for rate in rates {
        let report = run(Some(rate))?;
        let is_last = report.stopped || report.falls_behind(rate);
        points.push(Point { rate, report });
        on_results(&points)?;
        if is_last {
            break;
        }
    }
    Ok(points)
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rate")]
pub(super) fn share_of(rate: f64, share: f64) -> u64 {
    (rate * share).round().max(1.0) as u64
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { ops_per_s, p50_us, p99_us, p999_us, errors, unknown, .. } = self.report;
        let [p50, p99, p999] = [p50_us, p99_us, p999_us].map(micros_to_millis);
        write!(f, "{:>10} {ops_per_s:>13.0} ", self.rate)?;
        write!(f, "{p50:>10.3} {p99:>10.3} {p999:>10.3} {errors:>8} {unknown:>8}")?;
        let remark = if self.report.falls_behind(self.rate) { "  (falls behind)" } else { "" };
        f.write_str(if self.report.stopped { "  (stopped early)" } else { remark })
    }
}
