//! `sunstar-sim` runs simulated clusters under faults, one per seed.

mod arguments;
mod crew;
mod summary;
mod worker;

use std::io;
use std::ops::Range;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use clap::Parser;
use sunstar_simulation::{self as sim, Report, RunMonitor, RunOptions, RunProgressUpdate, shrink};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use arguments::{Arguments, Output};
use crew::Worker;
use summary::Summary;
use worker::Order;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.worker {
        return worker::work();
    }
    run(&arguments).unwrap_or_else(|error| {
        eprintln!("sunstar-sim: {error}");
        ExitCode::from(2)
    })
}

fn run(arguments: &Arguments) -> io::Result<ExitCode> {
    if let Some(seed) = arguments.seed {
        return one(arguments, seed);
    }
    let begun = now();
    let until = arguments.minutes.map(|minutes| begun + Duration::from_secs(60 * minutes));
    let seeds = seeds(arguments);
    let summary = many(arguments, seeds, begun, &|| until.is_none_or(|until| now() < until))?;
    match arguments.output {
        Output::Text => println!("{summary}"),
        Output::Json => println!("{}", serde_json::to_string(&summary).expect("plain data")),
    }
    Ok(if summary.failed > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints the nodes' log between the trace lines, which give the time and the node. `RUST_LOG` sets the
/// level; the default is `info`.
fn show_log() {
    let wanted = EnvFilter::builder().with_default_directive(LevelFilter::INFO.into());
    let log = tracing_subscriber::fmt().with_env_filter(wanted.from_env_lossy());
    log.without_time().with_target(false).with_ansi(false).with_writer(io::stdout).init();
}

/// The seeds asked for.
fn seeds(arguments: &Arguments) -> Range<u64> {
    if let Some(seeds) = &arguments.seeds {
        return seeds.clone();
    }
    // The first seed is the Unix time in milliseconds, which is always new and short enough to type.
    let since = now_of_day().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let first = u64::try_from(since.as_millis()).unwrap_or_default();
    first..arguments.fresh.map_or(u64::MAX, |count| first + count)
}

/// Runs a range of seeds on all workers.
fn many(
    arguments: &Arguments,
    seeds: Range<u64>,
    begun: Instant,
    more: &(dyn Fn() -> bool + Sync),
) -> io::Result<Summary> {
    let mut summary = Summary::new();
    let mut told = begun;
    let limits = arguments.limits();
    crew::run_all(seeds, arguments.jobs(), &limits, !arguments.once, more, &mut |report| {
        summary.add(&report);
        if report.failure.is_some() {
            // Only the first failure of each kind is shrunk.
            let first = summary.failures.values().any(|seeds| seeds == &[report.seed]);
            explain(&report, &limits, first && !arguments.no_shrink);
        }
        summary.took(now() - begun);
        if now() - told > PROGRESS {
            told = now();
            eprintln!("{:>5.0} s: {}", summary.real_seconds, summary.brief());
        }
    })?;
    summary.took(now() - begun);
    Ok(summary)
}

/// Runs one seed, in this process if it is traced.
fn one(arguments: &Arguments, seed: u64) -> io::Result<ExitCode> {
    let limits = arguments.limits();
    let report = if arguments.trace {
        show_log();
        let on_update = &mut |seen| {
            if let RunProgressUpdate::TraceLine(line) = seen {
                println!("{line}");
            }
        };
        sim::run(seed, &limits, &mut RunMonitor { trace: true, on_update })
    } else {
        let order = Order { seed, limits: limits.clone(), twice: !arguments.once };
        Worker::new().run(&order)?
    };
    match arguments.output {
        Output::Json => println!("{}", serde_json::to_string(&report).expect("plain data")),
        Output::Text if report.failure.is_none() => {
            let mut summary = Summary::new();
            summary.add(&report);
            println!("{}\n{summary}\ntrace hash {:016x}", report.shape, report.trace_hash);
        }
        Output::Text => explain(&report, &limits, !arguments.no_shrink),
    }
    Ok(if report.failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints a failure, and the smallest run that fails.
fn explain(report: &Report, limits: &RunOptions, small: bool) {
    let Some(failure) = &report.failure else { return };
    let Report { seed, shape, .. } = report;
    eprintln!("\nFAILED: seed {seed}, commit {}: {failure}", env!("SUNSTAR_COMMIT"));
    if !shape.is_empty() {
        eprintln!("  {shape}");
    }
    if small && limits.is_none() {
        let mut worker = Worker::new();
        let begun = now();
        let smallest = shrink(report.clone(), ATTEMPTS_MAX, &mut |limits| {
            let order = Order { seed: *seed, limits: limits.clone(), twice: false };
            // If no worker can be started, the smaller run counts as passing.
            (now() - begun < SHRINKING_MAX).then(|| worker.run(&order).unwrap_or_default())
        });
        if let Some(failure) = &smallest.report.failure
            && !smallest.options.is_none()
        {
            let (limits, attempts) = (&smallest.options, smallest.attempts);
            eprintln!("  in {attempts} runs the smallest that fails: {limits}\n  {failure}");
            let limits = serde_json::to_string(limits).expect("plain data");
            eprintln!("  again: sunstar-sim --seed {seed} --trace --limits '{limits}'");
            return;
        }
    }
    match serde_json::to_string(limits).expect("plain data") {
        _ if limits.is_none() => eprintln!("  again: sunstar-sim --seed {seed} --trace"),
        limits => eprintln!("  again: sunstar-sim --seed {seed} --trace --limits '{limits}'"),
    }
}

/// The maximum number of runs for shrinking a failure.
const ATTEMPTS_MAX: u32 = 60;

/// The time after which shrinking starts no further run.
const SHRINKING_MAX: Duration = Duration::from_mins(1);

/// The interval between progress lines.
const PROGRESS: Duration = Duration::from_secs(10);

#[expect(clippy::disallowed_methods, reason = "how long runs take, and when to stop")]
fn now() -> Instant {
    Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "seeds that nobody ran before")]
fn now_of_day() -> SystemTime {
    SystemTime::now()
}
