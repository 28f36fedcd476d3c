//! The worker process, which runs the seeds that its parent sends.
//!
//! Runs use separate processes because they may hang, or panic and thereby abort a release build. Parent and
//! worker alternately send one line of JSON. A worker that panics or hangs reports the failure and its
//! location, and exits.

use std::io::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use sunstar_base::Micros;
use sunstar_simulation::{self as sim, Failure, Report, RunMonitor, RunOptions, RunProgressUpdate};

/// A request to run one seed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    /// The seed to run.
    pub(crate) seed: u64,
    /// The options that restrict the run.
    pub(crate) limits: RunOptions,
    /// Whether to run the seed twice, to check determinism.
    pub(crate) twice: bool,
}

/// The seed of the current run.
static SEED: AtomicU64 = AtomicU64::new(0);
/// The simulated time of the current run, in µs.
static AT: AtomicU64 = AtomicU64::new(0);
/// The process's CPU time at the start of the run, in ms plus one; zero between runs.
static BEGUN: AtomicU64 = AtomicU64::new(0);

/// The CPU time limit of the current run, in ms.
static PATIENCE: AtomicU64 = AtomicU64::new(0);

/// The CPU time after which a run counts as hung. Wall time would blame the run for a suspended or busy
/// machine.
const PATIENCE_MS: u64 = 120_000;
/// The extra CPU time for each requested shard map change.
const CHANGE_MS: u64 = 1_000;

/// Runs the orders on standard input until it closes.
pub(crate) fn work() -> ExitCode {
    panic::set_hook(Box::new(|info| say_failure(of_panic(info))));
    watch();
    for line in io::stdin().lines().map_while(Result::ok) {
        let order: Order = serde_json::from_str(&line).expect("the parent's own words");
        say(&perform(&order));
    }
    ExitCode::SUCCESS
}

/// Runs a seed, once or twice.
pub(crate) fn perform(order: &Order) -> Report {
    let mut report = run(order);
    if order.twice && report.failure.is_none() {
        let again = run(order);
        if again != report {
            let detail = format!("first: {report:?}\nthen:  {again:?}");
            report.failure = Some(Failure {
                what: "two runs of one seed differ".to_owned(),
                place: "the whole run".to_owned(),
                at: report.simulated,
                detail,
            });
        }
    }
    report
}

fn run(order: &Order) -> Report {
    SEED.store(order.seed, Relaxed);
    AT.store(0, Relaxed);
    let changes = order.limits.map_changes.unwrap_or_default();
    PATIENCE.store(PATIENCE_MS + CHANGE_MS * changes, Relaxed);
    BEGUN.store(cpu_ms() + 1, Relaxed);
    let on_update = &mut |seen| {
        if let RunProgressUpdate::Elapsed(at) = seen {
            AT.store(at.0, Relaxed);
        }
    };
    let report = sim::run(order.seed, &order.limits, &mut RunMonitor { trace: false, on_update });
    BEGUN.store(0, Relaxed);
    report
}

/// Starts a watchdog thread that exits the process if a run hangs.
#[expect(clippy::disallowed_methods, reason = "looks at the clock beside a run, not in it")]
fn watch() {
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(Duration::from_secs(1));
            let (begun, patience) = (BEGUN.load(Relaxed), PATIENCE.load(Relaxed));
            if begun > 0 && cpu_ms() > begun + patience {
                say_failure(Failure {
                    what: "the run does not end".to_owned(),
                    place: "the whole run".to_owned(),
                    at: Micros(AT.load(Relaxed)),
                    detail: format!("{} s of computing are not enough", patience / 1_000),
                });
                std::process::exit(1);
            }
        }
    });
}

fn cpu_ms() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let whole = u64::try_from(time.tv_sec).expect("not negative") * 1_000;
    whole + u64::try_from(time.tv_nsec).expect("not negative") / 1_000_000
}

fn of_panic(info: &PanicHookInfo<'_>) -> Failure {
    let place =
        info.location().map_or("unknown".to_owned(), |at| format!("{}:{}", at.file(), at.line()));
    Failure {
        // The summary omits the panic's values, which differ from seed to seed.
        what: format!("panic at {place}"),
        place,
        at: Micros(AT.load(Relaxed)),
        detail: info.payload_as_str().unwrap_or_default().to_owned(),
    }
}

/// Reports the failure of a run that has panicked or hung.
fn say_failure(failure: Failure) {
    let at = failure.at;
    let seed = SEED.load(Relaxed);
    say(&Report { seed, simulated: at, stormy: at, failure: Some(failure), ..Report::default() });
}

fn say(report: &Report) {
    let mut line = serde_json::to_string(report).expect("plain data");
    line.push('\n');
    // Errors are ignored, because the parent may have exited.
    _ = io::stdout().write_all(line.as_bytes());
    _ = io::stdout().flush();
}
