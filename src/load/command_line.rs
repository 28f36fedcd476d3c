//! Runs what the command line asks for. `sunstar bench` and `sunstar-load` share it.

use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, channel};

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command};
use serde::Serialize;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use sunstar_base::Micros;
use sunstar_cli::{errln, outln, ports};

pub use super::arguments::parse_value_size;
use super::arguments::{Arguments, OutputFormat, cannot_write_message};
use super::chart::{self, Series};
use super::runner::{Observer, Runner};
use super::sweep::{Point, Run, TABLE_HEADER, sweep_rates};
use super::verdict::{self, Goal};
use super::{HttpGet, LoadOptions, Phase, Progress, Report};

/// A sweep or a search shows its progress only in runs that are longer than this.
const QUIET_RUN_MAX: Micros = Micros::from_secs(10);

/// Returns the command with its flags and help, under the given name.
pub fn command(name: &'static str) -> Command {
    Arguments::augment_args(Command::new(name))
        .about("Put load on a Sunstar cluster or Redis servers, and report throughput and latency")
        .after_help(EXIT_CODES_HELP)
}

const EXIT_CODES_HELP: &str = "\
Ctrl-C ends the load early, with its report and files. A second one ends the program.

Exit codes: 0 every command was answered; 1 some were rejected or have an unknown outcome (with
--max-latency: in the last run); 2 the load could not run, or a file could not be written.";

/// Runs the load and prints its report. Error messages begin with `program`.
///
/// # Panics
/// If `matches` does not come from [`command`].
pub fn run(program: &str, matches: &ArgMatches, http_get: Option<HttpGet>) -> ExitCode {
    let arguments = Arguments::new(matches);
    let cause = format!("the workload {} does not use it here", arguments.workload_name());
    warn_of_ignored_flags(program, matches, &arguments.unused_options(), &cause);
    match run_benchmark(program, &arguments, http_get) {
        Ok(true) => sunstar_cli::output::exit_code(ExitCode::SUCCESS),
        Ok(false) => ExitCode::from(1),
        Err(message) => {
            errln!("{program}: {message}");
            ExitCode::from(2)
        }
    }
}

/// Warns that each option in `ids` given on the command line has no effect, for the reason `cause`.
pub fn warn_of_ignored_flags(program: &str, matches: &ArgMatches, ids: &[&str], cause: &str) {
    for id in ids.iter().filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine)) {
        errln!("{program}: warning: --{} has no effect: {cause}", id.replace('_', "-"));
    }
}

/// Runs the benchmark and prints its report. Returns whether it succeeded.
fn run_benchmark(
    program: &str,
    arguments: &Arguments,
    http_get: Option<HttpGet>,
) -> Result<bool, String> {
    arguments.check()?;
    let options = arguments.options(http_get)?;
    options
        .check()
        .and_then(|()| super::workload::Mix::new(&options))
        .map_err(|error| error.to_string())?;
    let earlier: Vec<_> =
        arguments.beside.iter().map(|it| Series::read(it)).collect::<Result<_, _>>()?;
    if !options.preload && options.history_path.is_some() {
        errln!(
            "{program}: warning: with --no-preload, values of an earlier load fail the history's check"
        );
    }
    // The load waits all the same, because a script may have started its nodes only a moment ago.
    if let Some(closed) = ports::describe_closed_ports(&options.targets) {
        errln!(
            "{program}: no node listens at {closed}; waiting up to {} s. Run `sunstar dev`, or name a node with --target",
            options.client_options.operation_timeout.0 / 1_000_000
        );
    }
    let run = |runner: &mut Runner<'_>| {
        let signal =
            catch_first_signal().map_err(|error| format!("cannot catch signals: {error}"))?;
        if !options.admin_addresses.is_empty() && !runner.reads_metrics() {
            errln!("{program}: warning: --admin-addr has no effect: nothing can be read there");
        }
        let is_series = arguments.sweep.is_some() || arguments.max_latency.is_some();
        let is_quiet = is_series && options.duration <= QUIET_RUN_MAX;
        let mut observer = |progress: Option<Progress>| {
            let is_chore = |it: &Progress| matches!(it.phase, Phase::Filling | Phase::Removing);
            progress.iter().filter(|it| !is_quiet || is_chore(it)).for_each(|it| errln!("{it}"));
            signal.try_recv().is_err()
        };
        let result = if options.duration == Micros(0) {
            Ok(true)
        } else if is_series {
            run_series(arguments, &options, &earlier, runner, &mut observer)
        } else {
            run_once(arguments, &options, runner, &mut observer)
        };
        if arguments.remove_keys {
            runner
                .remove_keys(&mut observer)
                .map_err(|it| format!("some keys may be left: {it}"))?;
        }
        result
    };
    Runner::with(&options, run).map_err(|error| error.to_string())?
}

fn run_once(
    arguments: &Arguments,
    options: &LoadOptions,
    runner: &mut Runner<'_>,
    observer: Observer<'_>,
) -> Result<bool, String> {
    let seconds = super::report::seconds(options.duration);
    errln!(
        "A load for {seconds} s, {} commands in flight at most. Ctrl-C ends it early.",
        options.in_flight
    );
    let report = runner.measure(options.rate, observer).map_err(|error| error.to_string())?;
    arguments.output.print(&report);
    if report.first_failure.as_ref().is_some_and(|it| it.starts_with("rejected: MOVED ")) {
        errln!("This is a node of a cluster: use --protocol resp-cluster.");
    }
    arguments.hgrm.iter().try_for_each(|path| write_file(path, &report.to_hdr_histogram_text()))?;
    Ok(report.all_succeeded())
}

/// Runs a sweep or a search, and draws it beside the `earlier` ones.
fn run_series(
    arguments: &Arguments,
    options: &LoadOptions,
    earlier: &[Series],
    runner: &mut Runner<'_>,
    observer: Observer<'_>,
) -> Result<bool, String> {
    let mut run = |rate: Option<u64>| {
        if rate.is_none() {
            errln!("A closed loop finds the highest rate first.");
        }
        match runner.measure(rate, observer).map_err(|error| error.to_string())? {
            Report { ops: 0, stopped: false, first_failure: Some(failure), .. } => {
                Err(format!("every command failed: {failure}"))
            }
            report => Ok(report),
        }
    };
    let title =
        format!("Workload {}, protocol {}", arguments.workload_name(), options.protocol.name());
    let draw = |points: &[Point]| {
        let Some(path) = &arguments.svg else { return Ok(()) };
        let own = Series::new(&options.targets[0], points);
        let all: Vec<_> = [&own].into_iter().chain(earlier).collect();
        write_file(path, &chart::draw(&title, &all))
    };
    let Some(latency) = arguments.max_latency else { return sweep(arguments, &mut run, &draw) };
    let goal = Goal { percentile: arguments.percentile, max_latency_us: Micros::from(latency).0 };
    let mut header = Some(TABLE_HEADER);
    let verdict = verdict::search(goal, &mut run, &mut |point, holds| {
        header.take().inspect(|it| errln!("{it}"));
        errln!("{point}  {}", if holds { "holds" } else { "fails" });
    })?;
    arguments.output.print(&verdict);
    // The runs above the edge may have failed by overload.
    draw(&verdict.runs).map(|()| verdict.runs.last().is_none_or(|it| it.report.all_succeeded()))
}

fn sweep(
    arguments: &Arguments,
    run: Run<'_>,
    draw: &dyn Fn(&[Point]) -> Result<(), String>,
) -> Result<bool, String> {
    let is_text = arguments.output == OutputFormat::Text;
    let (rates, mut limit) = (arguments.sweep.as_deref().unwrap_or_default(), None);
    let mut run = |rate| run(rate).inspect(|it| limit = it.limit.clone().or(limit.take()));
    let points = sweep_rates(rates, &mut run, &mut |points| {
        if points.len() == 1 && is_text {
            outln!("{TABLE_HEADER}");
        }
        arguments.output.print(&points[points.len() - 1]);
        draw(points)
    })?;
    if let Some(limit) = limit.filter(|_| is_text) {
        outln!("\nThe limit is {}", limit.text);
    }
    if let Some(failure) = points.iter().find_map(|point| point.report.first_failure.as_ref()) {
        errln!("first failure: {failure}");
    }
    Ok(points.iter().all(|point| point.report.all_succeeded()))
}

/// Turns the first SIGINT or SIGTERM into a message. A second one ends the process.
fn catch_first_signal() -> std::io::Result<Receiver<()>> {
    let (mut signals, (sender, first)) = (Signals::new([SIGINT, SIGTERM])?, channel());
    std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        if let Some(second) = signals.forever().inspect(|_| _ = sender.send(())).nth(1) {
            std::process::exit(128 + second);
        }
    })?;
    Ok(first)
}

impl OutputFormat {
    fn print(self, result: &(impl Display + Serialize)) {
        match self {
            Self::Text => outln!("{result}"),
            Self::Json => outln!("{}", serde_json::to_string(result).expect("numbers and text")),
        }
    }
}

fn write_file(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| cannot_write_message(path, &error))
}
