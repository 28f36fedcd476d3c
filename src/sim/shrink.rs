//! Minimizes a failing run: fewer faults, of fewer kinds, for a shorter time.
//!
//! A run is chaotic: with less going on it may fail later, otherwise, or not at all. So nothing is
//! assumed to be monotonic. What is found is *a* run that still fails, in some way, and is smaller
//! than the one before; the attempts are bounded.
//!
//! Source: Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input" (2002), in simplified form:
//! bisect the end of the faults, then leave out one kind after another.

use sunstar_base::Micros;

use super::run_report::{Report, RunOptions};

/// The smallest failing run that was found.
#[derive(Clone, Debug)]
pub struct MinimizedRun {
    /// The simulation options that reproduce the failure in its minimized form.
    pub options: RunOptions,
    /// The report of the minimized run.
    pub report: Report,
    /// The number of simulation runs spent on minimizing the failure.
    pub attempts: u32,
}

/// Reruns the seed of `failed` with fewer faults, up to `attempts_max` times. Any failure counts as reproducing it.
///
/// `run_simulation` runs the seed with the given options, or returns `None` if time is up.
///
/// # Panics
/// If `failed` did not fail.
pub fn shrink(
    failed: Report,
    attempts_max: u32,
    run_simulation: &mut dyn FnMut(&RunOptions) -> Option<Report>,
) -> MinimizedRun {
    assert!(failed.failure.is_some(), "seed {} did not fail", failed.seed);
    let smallest_run = MinimizedRun { options: RunOptions::default(), report: failed, attempts: 0 };
    let mut search = Shrinker { smallest_run, attempts_max, run_simulation };
    search.stop_faults_earlier();
    search.remove_fault_kinds();
    search.stop_faults_earlier();
    search.smallest_run
}

struct Shrinker<'a> {
    smallest_run: MinimizedRun,
    attempts_max: u32,
    run_simulation: &'a mut dyn FnMut(&RunOptions) -> Option<Report>,
}

/// The precision of the binary search for the shortest fault injection period that still reproduces a failure.
const BISECT_RESOLUTION: Micros = Micros::from_millis(100);

impl Shrinker<'_> {
    /// Whether the run still fails within `limits`. If so, records it as the smallest so far.
    fn still_fails_with(&mut self, limits: RunOptions) -> bool {
        if self.smallest_run.attempts >= self.attempts_max {
            return false;
        }
        let Some(report) = (self.run_simulation)(&limits) else {
            self.attempts_max = self.smallest_run.attempts;
            return false;
        };
        self.smallest_run.attempts += 1;
        let fails = report.failure.is_some();
        if fails {
            self.smallest_run.options = limits;
            self.smallest_run.report = report;
        }
        fails
    }

    /// Bisects the time at which fault injection stops.
    fn stop_faults_earlier(&mut self) {
        let mut passing = Micros(0);
        let known = self.smallest_run.options.faults_until;
        let mut failing = known.unwrap_or(self.smallest_run.report.stormy);
        while failing.0 > passing.0 + BISECT_RESOLUTION.0
            && self.smallest_run.attempts < self.attempts_max
        {
            let middle = Micros(passing.0 + (failing.0 - passing.0) / 2);
            let limits =
                RunOptions { faults_until: Some(middle), ..self.smallest_run.options.clone() };
            if self.still_fails_with(limits) {
                failing = middle;
            } else {
                passing = middle;
            }
        }
    }

    /// Disables each kind of fault that is not needed to reproduce a failure.
    fn remove_fault_kinds(&mut self) {
        let kinds: Vec<String> = self.smallest_run.report.faults.keys().cloned().collect();
        for kind in kinds {
            let mut limits = self.smallest_run.options.clone();
            if limits.without.insert(kind) {
                self.still_fails_with(limits);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run_report::Failure;

    /// Fakes a run that fails if network partitions and crashes both continue for at least three seconds.
    fn fake_run(limits: &RunOptions) -> Report {
        let until = limits.faults_until.unwrap_or(Micros::from_secs(8)).min(Micros::from_secs(8));
        let happens = |kind: &&str| !limits.without.contains(*kind);
        let kinds: Vec<&str> = ["crash", "cut", "pause"].into_iter().filter(happens).collect();
        let fails =
            until >= Micros::from_secs(3) && kinds.contains(&"cut") && kinds.contains(&"crash");
        Report {
            stormy: until,
            faults: kinds.iter().map(|&kind| (kind.to_owned(), 1)).collect(),
            failure: fails.then(Failure::default),
            ..Report::default()
        }
    }

    #[test]
    fn irrelevant_faults_are_removed() {
        let smallest =
            shrink(fake_run(&RunOptions::default()), 100, &mut |limits| Some(fake_run(limits)));
        let until = smallest.options.faults_until.expect("found").0;
        assert!((3_000_000..=3_100_000).contains(&until), "{until}");
        assert_eq!(smallest.options.without, ["pause".to_owned()].into());
        assert!(smallest.report.failure.is_some());
        assert!(smallest.attempts <= 16, "{}", smallest.attempts);
    }

    #[test]
    fn attempts_are_bounded() {
        let failed = fake_run(&RunOptions::default());
        assert_eq!(shrink(failed, 3, &mut |limits| Some(fake_run(limits))).attempts, 3);
    }

    #[test]
    fn the_best_result_is_kept_when_time_runs_out() {
        let (mut runs, mut refusals) = (0, 0);
        let smallest = shrink(fake_run(&RunOptions::default()), 100, &mut |limits| {
            runs += 1;
            refusals += u32::from(runs > 2);
            (runs <= 2).then(|| fake_run(limits))
        });
        assert_eq!((smallest.attempts, refusals), (2, 1));
        assert_eq!(smallest.options.faults_until, Some(Micros::from_secs(4)));
    }
}
