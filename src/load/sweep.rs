//! Runs the benchmark at a series of rising fixed rates, to show how latency grows with throughput.

use std::fmt;

use serde::Serialize;

use super::report::micros_to_millis;
use super::{LoadOptions, Report};

/// The default rates of `--sweep`, in percent of closed-loop throughput. Latency rises fastest near 100.
const DEFAULT_RATE_PERCENTS: [u32; 9] = [5, 10, 25, 40, 50, 65, 80, 90, 100];

/// The result of one open-loop run at a fixed rate.
#[derive(Debug, Serialize)]
pub(super) struct FixedRateRunResult {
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
    options: &LoadOptions,
    rates: &[u64],
    run: &mut dyn FnMut(&LoadOptions) -> Result<Report, String>,
    on_results: &mut dyn FnMut(&[FixedRateRunResult]) -> Result<(), String>,
) -> Result<Vec<FixedRateRunResult>, String> {
    let (mut options, mut rates) = (options.clone(), rates.to_vec());
    let mut run = |options: &LoadOptions| match run(options)? {
        Report { ops: 0, first_failure: Some(failure), .. } => {
            Err(format!("every command failed: {failure}"))
        }
        report => Ok(report),
    };
    if rates.is_empty() {
        let highest = run(&options)?.ops_per_s;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rate")]
        let part = |percent| (highest * f64::from(percent) / 100.0).max(1.0) as u64;
        (rates, options.preload) = (DEFAULT_RATE_PERCENTS.map(part).into(), false);
    }
    rates.sort_unstable();
    rates.dedup();
    let mut points = Vec::new();
    for rate in rates {
        options.rate = Some(rate);
        let point = FixedRateRunResult { rate, report: run(&options)? };
        let is_behind = point.missed_target_rate();
        points.push(point);
        on_results(&points)?;
        if is_behind {
            break;
        }
        options.preload = false;
    }
    Ok(points)
}

impl FixedRateRunResult {
    #[expect(clippy::cast_precision_loss, reason = "rates fit 52 bits")]
    fn missed_target_rate(&self) -> bool {
        self.report.ops_per_s < 0.9 * self.rate as f64
    }
}

impl fmt::Display for FixedRateRunResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Report { ops_per_s, p50_us, p99_us, p999_us, errors, unknown, .. } = self.report;
        let [p50, p99, p999] = [p50_us, p99_us, p999_us].map(micros_to_millis);
        write!(f, "{:>10} {ops_per_s:>13.0} ", self.rate)?;
        write!(f, "{p50:>10.3} {p99:>10.3} {p999:>10.3} {errors:>8} {unknown:>8}")?;
        if self.missed_target_rate() { f.write_str("  (falls behind)") } else { Ok(()) }
    }
}
