//! Finds the highest rate of an open loop at which a percentile of the latencies stays within a bound.
//!
//! A closed loop gives the ceiling, and bisection the edge below it. A rate at the edge holds only every other time, so the
//! verdict is a somewhat lower one that has then held in several runs in a row.

use std::fmt;

use serde::Serialize;

use super::report::{Report, micros_to_millis};
use super::sweep::{Point, Run, share_of};

/// The bound on latencies.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Goal {
    pub(super) percentile: f64,
    pub(super) max_latency_us: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    #[serde(flatten)]
    goal: Goal,
    /// The highest rate that was found to hold, in commands a second.
    pub(super) rate: Option<u64>,
    /// The percentile's latency in each of the last runs, which all held at that rate.
    confirmations_us: Vec<u64>,
    /// The lowest higher rate that has failed.
    failed_rate: Option<u64>,
    /// Whether the search was stopped early.
    stopped: bool,
    closed_loop: Report,
    /// The open loops, in their order.
    pub(super) runs: Vec<Point>,
}

/// The runs in a row in which a rate must hold.
const CONFIRMATIONS: usize = 3;
/// The share of the edge that is confirmed first, and the share of that which is tried next if it fails.
const FIRST_STEP_DOWN: f64 = 0.9;
const LATER_STEP_DOWN: f64 = 0.75;
const STEPS_DOWN_MAX: usize = 8;
/// Bisection ends when the edge is known to this part of itself.
const PRECISION_DIVISOR: u64 = 16;
/// Lower rates give a percentile too few commands.
const RATE_MIN: u64 = 10;

/// Searches, and passes each open loop to `on_run` with whether it held. A run that is stopped ends the search.
pub(super) fn search(
    goal: Goal,
    run: Run<'_>,
    on_run: &mut dyn FnMut(&Point, bool),
) -> Result<Verdict, String> {
    let closed_loop = run(None)?;
    let (mut held, mut failed) = (0, share_of(closed_loop.ops_per_s, 1.1) + 1);
    let (mut is_stopped, mut runs) = (closed_loop.stopped, Vec::new());
    let mut holds_at = |rate| -> Result<Option<bool>, String> {
        let point = if is_stopped { None } else { Some(Point { rate, report: run(Some(rate))? }) };
        let Some(point) = point.filter(|it| !it.report.stopped) else {
            is_stopped = true;
            return Ok(None);
        };
        let holds = goal.is_met_by(&point);
        on_run(&point, holds);
        runs.push(point);
        Ok(Some(holds))
    };
    while failed - held > (failed / PRECISION_DIVISOR).max(1) {
        // While nothing has held, the steps down are larger.
        let rate = if held > 0 { held.midpoint(failed) } else { failed / 3 }.max(RATE_MIN);
        match if rate < failed { holds_at(rate)? } else { None } {
            Some(true) => held = rate,
            Some(false) => failed = rate,
            None => break,
        }
    }
    let (mut rate, mut streak, mut steps) = (step_down(held, FIRST_STEP_DOWN), 0, 0);
    while held > 0 && streak < CONFIRMATIONS && steps < STEPS_DOWN_MAX {
        match holds_at(rate)? {
            Some(true) => streak += 1,
            Some(false) => (rate, streak, steps) = (step_down(rate, LATER_STEP_DOWN), 0, steps + 1),
            None => break,
        }
    }
    let rate = (held > 0 && (streak > 0 || steps == 0)).then_some(rate);
    let confirmations_us =
        runs[runs.len() - streak..].iter().map(|it| goal.latency_of(it)).collect();
    let failures = runs.iter().filter(|it| !goal.is_met_by(it) && Some(it.rate) > rate);
    let failed_rate = failures.map(|it| it.rate).min();
    Ok(Verdict {
        goal,
        rate,
        confirmations_us,
        failed_rate,
        stopped: is_stopped,
        closed_loop,
        runs,
    })
}

#[expect(clippy::cast_precision_loss, reason = "rates fit 52 bits")]
fn step_down(rate: u64, share: f64) -> u64 {
    share_of(rate as f64, share)
}

impl Goal {
    fn latency_of(self, point: &Point) -> u64 {
        point.report.latencies.value_at_percentile(self.percentile)
    }

    fn is_met_by(self, point: &Point) -> bool {
        let Point { rate, report } = point;
        self.latency_of(point) <= self.max_latency_us
            && report.all_succeeded()
            && !report.falls_behind(*rate)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, bound) =
            (format!("p{}", self.goal.percentile), micros_to_millis(self.goal.max_latency_us));
        let range =
            |all: &[u64]| Some([*all.iter().min()?, *all.iter().max()?].map(micros_to_millis));
        if let Some(rate) = self.rate {
            writeln!(f, "\n{rate} commands a second hold a {name} of {bound} ms.")?;
            let (count, last) =
                (self.confirmations_us.len(), &self.runs[self.runs.len() - 1].report);
            if let Some([least, most]) = range(&self.confirmations_us) {
                write!(f, "They did so in {count} runs in a row, of {} commands each, ", last.ops)?;
                write!(f, "with {least:.3} to {most:.3} ms. ")?;
            }
            if count < CONFIRMATIONS {
                write!(f, "The search was stopped early, so this is unsure. ")?;
            }
        } else if self.stopped {
            writeln!(f, "\nThe search was stopped before it had found a rate.")?;
        } else {
            writeln!(f, "\nNo rate was found that holds a {name} of {bound} ms each time.")?;
            let all: Vec<_> = self.runs.iter().map(|it| self.goal.latency_of(it)).collect();
            range(&all)
                .map_or(Ok(()), |[least, _]| write!(f, "The best run had {least:.3} ms. "))?;
        }
        self.failed_rate.map_or(Ok(()), |rate| write!(f, "{rate} a second did not hold."))?;
        write!(f, "\nAt any latency it reached {:.0} a second.", self.closed_loop.ops_per_s)?;
        if let Some(limit) = &self.closed_loop.limit {
            write!(f, " The limit there is {}", limit.text)?;
        }
        let failure = self.runs.iter().find_map(|it| it.report.first_failure.as_ref());
        failure.map_or(Ok(()), |it| write!(f, "\nfirst failure: {it}"))
    }
}
