//! The command line of the load engine, shared by `sunstar bench` and `sunstar-load`.

use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use serde::Serialize;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use sunstar_base::limits::VALUE_MAX;
use sunstar_base::slot_runs;
use sunstar_cli::access::AccessFlags;
use sunstar_cli::seconds::parse_duration;
use sunstar_cli::{byte_size, errln, outln, ports};
use sunstar_client::{Access, Options};

use super::data_types::{DataType, DataTypeWorkload};
use super::sweep::{FixedRateRunResult, TABLE_HEADER, sweep_rates};
use super::{Distribution, LoadOptions, Progress, Protocol, Workload, chart};

/// An alias that makes clap treat the list as one flag value instead of several.
type SlotRanges = Vec<slot_runs::Run>;

#[derive(Debug, Args)]
struct Arguments {
    /// Client addresses of the servers, as comma-separated host:port; one node of a cluster is
    /// enough. A port alone is on 127.0.0.1. The Redis protocols have no default.
    #[arg(default_value = "127.0.0.1:7400", required_if_eq_any = [("protocol", "resp"), ("protocol", "resp-cluster")])]
    #[arg(long, value_delimiter = ',', env = "SUNSTAR_LOAD_TARGET", value_parser = ports::parse_target)]
    target: Vec<String>,
    /// The wire protocol.
    #[arg(long, value_enum, default_value = "native")]
    protocol: Protocol,
    /// The commands to send [default: put, or mixed with --read-percent].
    #[arg(long, value_enum)]
    workload: Option<WorkloadName>,
    /// Percentage of reads [default: 50 in the mixed workload, 0 in those of Redis' types and scripts].
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=100))]
    read_percent: Option<u32>,
    /// Elements that each hash, list, set, sorted set or stream grows to.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    elements: u32,
    /// Number of clients, each with its own sessions and sockets [default: 4, or --in-flight if
    /// lower].
    #[arg(long)]
    connections: Option<usize>,
    /// Maximum number of outstanding commands, over all clients.
    #[arg(long, default_value_t = 256)]
    in_flight: usize,
    /// How long to measure, such as 10s, 500ms or 2m.
    #[arg(long, default_value = "10s", value_parser = parse_duration)]
    duration: Duration,
    /// How long to run before measuring starts.
    #[arg(long, default_value = "0s", value_parser = parse_duration)]
    warmup: Duration,
    /// Start this many commands per second, and measure latency from each one's scheduled start
    /// (open loop). Without it, a command starts when another ends (closed loop).
    #[arg(long)]
    rate: Option<u64>,
    /// Run an open loop at each of these rates, such as 1000,5000,20000, and report each. Without
    /// rates: at nine, up to the highest that a closed loop reaches.
    #[arg(long, value_name = "RATES", num_args = 0..=1, value_delimiter = ',', conflicts_with_all = ["rate", "history", "hgrm"])]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    sweep: Option<Vec<u64>>,
    /// Draw the sweep's latency over throughput in this file.
    #[arg(long, value_name = "FILE", requires = "sweep")]
    svg: Option<PathBuf>,
    /// Number of distinct keys, 16 bytes each.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Use only keys in these slots, such as 0-99,200.
    #[arg(long, value_name = "SLOTS", value_parser = slot_runs::parse)]
    slots: Option<SlotRanges>,
    /// How keys are chosen.
    #[arg(long, value_enum, default_value = "uniform")]
    distribution: Distribution,
    /// Size of each value written or appended, such as 100 or 1KiB.
    #[arg(long, default_value_t = 16, value_parser = parse_value_size)]
    value_size: usize,
    /// Skip filling every key before a workload that reads; reads may then find no value.
    #[arg(long)]
    no_preload: bool,
    /// Random seed; the same seed generates the same commands.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Time limit for one command, including retries.
    #[arg(long, default_value = "30s", value_parser = parse_duration)]
    timeout: Duration,
    /// Format of the final report.
    #[arg(long, value_enum, default_value = "text")]
    output: OutputFormat,
    /// Record every command and its outcome in this file, for `sunstar inspect history`. A load that
    /// reads or appends writes its keys first, unless --no-preload is given. Ctrl-C ends the load early, and completes the file.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Also write the latencies to this file, as a percentile distribution (.hgrm).
    #[arg(long, value_name = "FILE")]
    hgrm: Option<PathBuf>,
    #[command(flatten)]
    access: AccessFlags,
}

impl Arguments {
    fn workload(&self) -> WorkloadName {
        let implied =
            if self.read_percent.is_some() { WorkloadName::Mixed } else { WorkloadName::Put };
        self.workload.unwrap_or(implied)
    }

    /// Rejects contradictory options and unwritable output files before the benchmark starts.
    fn check(&self) -> Result<(), String> {
        let workload = self.workload();
        if let Some((requested, fixed)) = self.read_percent.zip(workload.fixed_read_percent())
            && requested != fixed
        {
            return Err(format!(
                "--read-percent {requested} contradicts --workload {}, which has {fixed} % reads: drop one, or use \
                 --workload mixed",
                workload.name()
            ));
        }
        if workload.to_workload_and_data_type().1.is_some() && self.history.is_some() {
            return Err("--history records only the workloads put, append, get and mixed".into());
        }
        if self.history.is_some() && self.history == self.hgrm {
            return Err("--history and --hgrm name the same file: give each its own".into());
        }
        let mut files = [&self.history, &self.hgrm, &self.svg].into_iter().flatten();
        files.try_for_each(|path| {
            check_writable(path).map_err(|error| cannot_write_message(path, &error))
        })
    }

    /// The options that have no effect on the workload, by their IDs.
    fn unused_options(&self) -> Vec<&'static str> {
        let (workload, data_type) = self.workload().to_workload_and_data_type();
        let only_reads = workload == Workload::Get || self.read_percent == Some(100);
        let has_no_values = matches!(data_type, Some(DataType::Set | DataType::SortedSet));
        let options = [
            ("elements", matches!(data_type, None | Some(DataType::Script))),
            ("value_size", has_no_values || only_reads && self.no_preload),
        ];
        options.into_iter().filter_map(|(id, is_unused)| is_unused.then_some(id)).collect()
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum WorkloadName {
    /// Set whole values.
    Put,
    /// Append to values; a value longer than 1 KiB is emptied.
    Append,
    /// Read values.
    Get,
    /// Gets and puts; see --read-percent.
    Mixed,
    /// HSET; reads are HGET.
    Hash,
    /// LPUSH, and LTRIM once a list is full; reads are LINDEX.
    List,
    /// SADD and SREM, which leave a set half full; reads are SISMEMBER.
    Set,
    /// ZADD; reads are ZRANK.
    SortedSet,
    /// XADD with MAXLEN; reads are XLEN.
    Stream,
    /// A Lua script that sets and gets a key; reads only get it.
    Script,
}

impl WorkloadName {
    fn name(self) -> String {
        self.to_possible_value().expect("none is skipped").get_name().to_owned()
    }

    /// Returns the workload's fixed percentage of reads, or `None` if `--read-percent` sets it.
    const fn fixed_read_percent(self) -> Option<u32> {
        match self {
            Self::Put | Self::Append => Some(0),
            Self::Get => Some(100),
            _ => None,
        }
    }

    const fn to_workload_and_data_type(self) -> (Workload, Option<DataType>) {
        let data_type = match self {
            Self::Put => return (Workload::Put, None),
            Self::Append => return (Workload::Append, None),
            Self::Get => return (Workload::Get, None),
            Self::Mixed => return (Workload::Mixed, None),
            Self::Hash => DataType::Hash,
            Self::List => DataType::List,
            Self::Set => DataType::Set,
            Self::SortedSet => DataType::SortedSet,
            Self::Stream => DataType::Stream,
            Self::Script => DataType::Script,
        };
        (Workload::Mixed, Some(data_type))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// A table.
    Text,
    /// One JSON object; of a sweep, one for each rate.
    Json,
}

/// Returns the command with its flags and help, under the given name.
pub fn command(name: &'static str) -> Command {
    Arguments::augment_args(Command::new(name))
        .about("Put load on a Sunstar cluster or Redis servers, and report throughput and latency")
        .after_help(EXIT_CODES_HELP)
}

const EXIT_CODES_HELP: &str = "\
Exit codes: 0 every command was answered; 1 some were rejected or have an unknown outcome;
2 the load could not run, or a file could not be written.";

/// Runs the load and prints its report. Error messages begin with `program`.
///
/// # Panics
/// If `matches` does not come from [`command`].
pub fn run(program: &str, matches: &ArgMatches) -> ExitCode {
    let arguments = Arguments::from_arg_matches(matches).expect("parsed by `command`");
    let cause = format!("the workload {} does not use it here", arguments.workload().name());
    warn_of_ignored_flags(program, matches, &arguments.unused_options(), &cause);
    match run_benchmark(program, &arguments) {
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

/// Runs the benchmark and prints its report. Returns whether every command succeeded.
fn run_benchmark(program: &str, arguments: &Arguments) -> Result<bool, String> {
    arguments.check()?;
    let options = build_options(arguments, arguments.access.load_access()?);
    options.check().map_err(|error| error.to_string())?;
    if arguments.no_preload && arguments.history.is_some() {
        errln!(
            "{program}: warning: with --no-preload, values of an earlier load fail the history's check"
        );
    }
    // The load waits all the same, because a script may have started its nodes only a moment ago.
    if let Some(closed) = ports::describe_closed_ports(&options.targets) {
        errln!(
            "{program}: no node listens at {closed}; waiting up to {} s. Run `sunstar dev`, or name a node with --target",
            arguments.timeout.as_secs()
        );
    }
    let (_, data_type) = arguments.workload().to_workload_and_data_type();
    let type_workload = data_type
        .map(|data_type| DataTypeWorkload { data_type, elements_per_key: arguments.elements });
    if let Some(rates) = &arguments.sweep {
        return measure_sweep(arguments, &options, type_workload, rates);
    }
    // A history that lacks its last commands cannot be checked.
    let signal = arguments.history.is_some().then(catch_first_signal).transpose();
    let signal = signal.map_err(|error| format!("cannot catch signals: {error}"))?;
    let mut is_stopped = false;
    let mut on_progress = |progress| {
        errln!("{progress}");
        is_stopped |= signal.as_ref().is_some_and(|it| it.try_recv().is_ok());
        !is_stopped
    };
    let report = super::run_with_data_type(&options, type_workload, &mut on_progress)
        .map_err(|error| error.to_string())?;
    arguments.output.print(&report);
    if let Some(path) = &arguments.hgrm {
        write_file(path, &report.to_hdr_histogram_text())?;
    }
    Ok(report.all_succeeded())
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

fn measure_sweep(
    arguments: &Arguments,
    options: &LoadOptions,
    type_workload: Option<DataTypeWorkload>,
    rates: &[u64],
) -> Result<bool, String> {
    if rates.is_empty() {
        errln!("A closed loop finds the highest rate first.");
    }
    let title =
        format!("Workload {}, protocol {}", arguments.workload().name(), options.protocol.name());
    let mut on_results = |points: &[FixedRateRunResult]| {
        if points.len() == 1 && arguments.output == OutputFormat::Text {
            outln!("{TABLE_HEADER}");
        }
        arguments.output.print(&points[points.len() - 1]);
        arguments.svg.iter().try_for_each(|path| write_file(path, &chart::draw(&title, points)))
    };
    // Cap each run, because a rate far above the cluster's capacity would take many times `--duration` to finish.
    let seconds_max = (arguments.warmup + 2 * arguments.duration).as_secs_f64();
    let mut run = |options: &LoadOptions| {
        let mut keep_running = |progress: Progress| progress.elapsed_s < seconds_max;
        super::run_with_data_type(options, type_workload, &mut keep_running)
            .map_err(|error| error.to_string())
    };
    let points = sweep_rates(options, rates, &mut run, &mut on_results)?;
    if let Some(failure) = points.iter().find_map(|point| point.report.first_failure.as_ref()) {
        errln!("first failure: {failure}");
    }
    Ok(points.iter().all(|point| point.report.all_succeeded()))
}

impl OutputFormat {
    fn print(self, result: &(impl Display + Serialize)) {
        match self {
            Self::Text => outln!("{result}"),
            Self::Json => outln!("{}", serde_json::to_string(result).expect("numbers and text")),
        }
    }
}

/// Checks that `path` is writable without changing it, so that a wrong path fails before a long benchmark.
fn check_writable(path: &Path) -> std::io::Result<()> {
    // Do not open a named pipe, because its reader would see the close as the end of the file.
    if path.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
        return Ok(());
    }
    let is_new = path.symlink_metadata().is_err();
    File::options().append(true).create(true).open(path)?;
    if is_new { std::fs::remove_file(path) } else { Ok(()) }
}

fn write_file(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| cannot_write_message(path, &error))
}

fn cannot_write_message(path: &Path, error: &std::io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}

fn build_options(arguments: &Arguments, auth_and_tls: Access) -> LoadOptions {
    let (workload, data_type) = arguments.workload().to_workload_and_data_type();
    LoadOptions {
        targets: arguments.target.clone(),
        protocol: arguments.protocol,
        workload,
        read_percent: arguments.read_percent.unwrap_or(if data_type.is_some() { 0 } else { 50 }),
        connections: arguments.connections.unwrap_or(arguments.in_flight.clamp(1, 4)),
        in_flight: arguments.in_flight,
        duration: arguments.duration.into(),
        warmup: arguments.warmup.into(),
        rate: arguments.rate,
        key_count: arguments.keys,
        slot_ranges: arguments.slots.clone().unwrap_or_default(),
        distribution: arguments.distribution,
        value_size: arguments.value_size,
        preload: !arguments.no_preload,
        seed: arguments.seed,
        auth_and_tls,
        history_path: arguments.history.clone(),
        client_options: Options::default().with_operation_timeout(arguments.timeout),
    }
}

/// Parses the value of `--value-size`.
///
/// # Errors
/// If `text` is not a size, or exceeds the largest value that the benchmark writes.
pub fn parse_value_size(text: &str) -> Result<usize, String> {
    let size = usize::try_from(byte_size::parse(text)?).ok().filter(|&size| size <= VALUE_MAX);
    size.ok_or_else(|| {
        format!("the values of a load have at most {}", byte_size::format(VALUE_MAX as u64))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_args(line: &str) -> Arguments {
        let line = format!("bench --target 7,a:8 {line}");
        let matches =
            command("bench").try_get_matches_from(line.split_whitespace()).expect("valid");
        Arguments::from_arg_matches(&matches).expect("parsed")
    }

    #[test]
    fn bare_ports_and_size_units_are_parsed() {
        let options =
            build_options(&parse_args("--value-size 1KiB --read-percent 90"), Access::default());
        assert_eq!(options.targets, ["127.0.0.1:7", "a:8"]);
        assert_eq!(options.value_size, 1_024);
        assert_eq!((options.workload, options.read_percent), (Workload::Mixed, 90));
        assert!(parse_value_size("2MiB").is_err() && ports::parse_target("host").is_err());
    }

    #[test]
    fn no_option_is_ignored_in_silence() {
        for (workload, percent, fits) in [
            ("put", 0, true),
            ("put", 90, false),
            ("append", 1, false),
            ("get", 100, true),
            ("get", 90, false),
            ("hash", 90, true),
        ] {
            let checked =
                parse_args(&format!("--workload {workload} --read-percent {percent}")).check();
            assert_eq!(checked.is_ok(), fits, "{workload} {percent}: {checked:?}");
        }
        let unused = |line| parse_args(line).unused_options();
        assert_eq!(unused("--workload get"), ["elements"]);
        assert_eq!(unused("--workload get --no-preload"), ["elements", "value_size"]);
        assert_eq!(unused("--workload set"), ["value_size"]);
        assert_eq!(unused("--workload list"), [] as [&str; 0]);
    }

    #[test]
    fn output_files_are_checked_before_the_run() {
        let folder = tempfile::tempdir().expect("made");
        let folder = folder.path().display();
        for flag in ["--hgrm", "--history", "--sweep 1 --svg"] {
            let checked = parse_args(&format!("{flag} {folder}/absent/file")).check();
            assert!(checked.is_err_and(|error| error.contains("cannot write")), "{flag}");
            assert_eq!(parse_args(&format!("{flag} {folder}/file")).check(), Ok(()));
        }
        assert!(!Path::new(&format!("{folder}/file")).exists());
    }

    #[test]
    fn the_command_line_is_sound() {
        command("bench").debug_assert();
    }
}
