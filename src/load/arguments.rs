//! The flags of `sunstar bench`, and the options that follow from them.

use std::fs::File;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgGroup, ArgMatches, Args, FromArgMatches, ValueEnum};
use sunstar_base::limits::VALUE_MAX;
use sunstar_base::slot_runs;
use sunstar_cli::access::AccessFlags;
use sunstar_cli::seconds::parse_duration;
use sunstar_cli::{byte_size, ports};
use sunstar_client::Options;

use super::{Distribution, HttpGet, LoadOptions, Protocol, Workload};

/// An alias that makes clap treat the list as one flag value instead of several.
type SlotRanges = Vec<slot_runs::Run>;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("series").conflicts_with_all(["rate", "history", "hgrm", "interval_log"]))]
pub(super) struct Arguments {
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
    workload: Option<Workload>,
    /// Your own command, such as 'SET __key__ __value__', in place of --workload. Repeat it for a
    /// mix, and begin each with its weight: '9 GET __key__'. Other placeholders are __key2__ and
    /// so on, __element__ (below --elements) and __random__. EVAL takes a script or @FILE.
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["workload", "read_percent", "history"])]
    command: Vec<String>,
    /// Percentage of reads [default: 50 in the mixed workload, 0 in those of Redis' types and scripts].
    #[arg(long, value_parser = clap::value_parser!(u32).range(0..=100))]
    read_percent: Option<u32>,
    /// Elements that each hash, list, set, sorted set or stream grows to.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..))]
    elements: u32,
    /// Number of clients, each with its own sessions and sockets [default: 4 for each thread, or
    /// --in-flight if lower].
    #[arg(long)]
    connections: Option<usize>,
    /// Number of threads, which share the clients out.
    #[arg(long, default_value_t = 1)]
    threads: usize,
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
    #[arg(long, value_name = "RATES", num_args = 0..=1, value_delimiter = ',', group = "series")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub(super) sweep: Option<Vec<u64>>,
    /// Find the highest rate of an open loop whose p99 is at most this, such as 5ms. Unless they
    /// are given, --duration is then 2s and --in-flight 4096.
    #[arg(long, value_name = "TIME", value_parser = parse_duration, group = "series")]
    pub(super) max_latency: Option<Duration>,
    /// The percentile that --max-latency bounds.
    #[arg(long, default_value_t = 99.0, value_parser = parse_percentile, requires = "max_latency")]
    pub(super) percentile: f64,
    /// Draw latency over throughput in this file, after --sweep or --max-latency.
    #[arg(long, value_name = "FILE", requires = "series")]
    pub(super) svg: Option<PathBuf>,
    /// Also draw these earlier runs, which `--output json` has printed. Each is named after its file.
    #[arg(long, value_name = "FILES", value_delimiter = ',', requires = "svg")]
    pub(super) beside: Vec<PathBuf>,
    /// Number of distinct keys, 16 bytes each.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Runs with different names use different keys.
    #[arg(long, value_name = "NAME")]
    key_set: Option<String>,
    /// Delete the keys of this load afterwards. With --duration 0, only do that.
    #[arg(long)]
    pub(super) remove_keys: bool,
    /// Use only keys in these slots, such as 0-99,200.
    #[arg(long, value_name = "SLOTS", value_parser = slot_runs::parse)]
    slots: Option<SlotRanges>,
    /// How keys are chosen.
    #[arg(long, value_enum, default_value = "uniform")]
    distribution: Distribution,
    /// Size of each value written or appended, such as 100 or 1KiB, or a range such as 100-4KiB.
    #[arg(long, default_value = "16", value_parser = parse_value_sizes)]
    value_size: (usize, usize),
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
    pub(super) output: OutputFormat,
    /// Record every command and its outcome in this file, for `sunstar inspect history`. A load that
    /// reads or appends writes its keys first, unless --no-preload is given.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Also write the latencies to this file, as a percentile distribution (.hgrm).
    #[arg(long, value_name = "FILE")]
    pub(super) hgrm: Option<PathBuf>,
    /// Also write each second's latencies to this file, as an interval log (.hlog) in nanoseconds.
    #[arg(long, value_name = "FILE")]
    interval_log: Option<PathBuf>,
    /// Admin ports whose metrics show the limit [default: those that the nodes name].
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', value_parser = ports::parse_target)]
    admin_addr: Vec<String>,
    #[command(flatten)]
    access: AccessFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    /// A table.
    Text,
    /// One JSON object; of a sweep, one for each rate.
    Json,
}

/// A search has many runs, and must be able to keep its rates in flight.
const SEARCH_DURATION: Duration = Duration::from_secs(2);
const SEARCH_IN_FLIGHT: usize = 4_096;

const CONNECTIONS_PER_THREAD: usize = 4;

impl Arguments {
    pub(super) fn new(matches: &ArgMatches) -> Self {
        let mut arguments = Self::from_arg_matches(matches).expect("they are of this command");
        let searches = arguments.max_latency.is_some();
        let is_unset = |id| searches && matches.value_source(id) == Some(ValueSource::DefaultValue);
        if is_unset("duration") {
            arguments.duration = SEARCH_DURATION;
        }
        if is_unset("in_flight") {
            arguments.in_flight = SEARCH_IN_FLIGHT;
        }
        arguments
    }

    /// Returns the name of what is sent, for messages.
    pub(super) fn workload_name(&self) -> String {
        if self.command.is_empty() { self.workload().name() } else { "of --command".to_owned() }
    }

    fn workload(&self) -> Workload {
        let implied = if self.read_percent.is_some() { Workload::Mixed } else { Workload::Put };
        self.workload.unwrap_or(implied)
    }

    /// Rejects contradictory options and unwritable output files before the benchmark starts.
    pub(super) fn check(&self) -> Result<(), String> {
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
        if !workload.is_plain() && self.history.is_some() {
            return Err("--history records only the workloads put, append, get and mixed".into());
        }
        if self.duration.is_zero() && !self.remove_keys {
            return Err("--duration 0 is out of range: nothing can be measured in no time".into());
        }
        let files = [&self.history, &self.hgrm, &self.interval_log, &self.svg];
        let mut seen: Vec<&PathBuf> = self.beside.iter().collect();
        for path in files.into_iter().flatten() {
            if seen.contains(&path) {
                return Err(format!(
                    "{} is named twice: give each flag its own file",
                    path.display()
                ));
            }
            check_writable(path).map_err(|error| cannot_write_message(path, &error))?;
            seen.push(path);
        }
        Ok(())
    }

    /// The options that have no effect on the workload, by their IDs.
    pub(super) fn unused_options(&self) -> Vec<&'static str> {
        let (workload, is_own) = (self.workload(), !self.command.is_empty());
        let lacks = |placeholder| self.command.iter().all(|it| !it.contains(placeholder));
        let only_reads = workload == Workload::Get || self.read_percent == Some(100);
        let has_no_values = matches!(workload, Workload::Set | Workload::SortedSet)
            || only_reads && self.no_preload;
        let has_no_elements = workload.is_plain() || workload == Workload::Script;
        let options = [
            ("elements", if is_own { lacks("__element__") } else { has_no_elements }),
            ("value_size", if is_own { lacks("__value__") } else { has_no_values }),
        ];
        options.into_iter().filter_map(|(id, is_unused)| is_unused.then_some(id)).collect()
    }

    pub(super) fn options(&self, http_get: Option<HttpGet>) -> Result<LoadOptions, String> {
        let (workload, connections) =
            (self.workload(), self.threads.saturating_mul(CONNECTIONS_PER_THREAD));
        Ok(LoadOptions {
            targets: self.target.clone(),
            protocol: self.protocol,
            workload,
            commands: self.command.clone(),
            read_percent: self.read_percent.unwrap_or(if workload.is_plain() { 50 } else { 0 }),
            elements: self.elements,
            threads: self.threads,
            connections: self.connections.unwrap_or(connections.min(self.in_flight).max(1)),
            in_flight: self.in_flight,
            duration: self.duration.into(),
            warmup: self.warmup.into(),
            rate: self.rate,
            key_count: self.keys,
            key_set: self.key_set.clone().unwrap_or_default(),
            slot_ranges: self.slots.clone().unwrap_or_default(),
            distribution: self.distribution,
            value_size: self.value_size.0,
            value_size_max: self.value_size.1,
            preload: !self.no_preload,
            seed: self.seed,
            auth_and_tls: self.access.load_access()?,
            history_path: self.history.clone(),
            interval_log_path: self.interval_log.clone(),
            admin_addresses: self.admin_addr.clone(),
            http_get,
            client_options: Options::default().with_operation_timeout(self.timeout),
        })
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

pub(super) fn cannot_write_message(path: &Path, error: &std::io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}

fn parse_percentile(text: &str) -> Result<f64, &'static str> {
    let number = text.strip_prefix('p').unwrap_or(text).parse().ok();
    number
        .filter(|it| (1.0..=100.0).contains(it))
        .ok_or("write a number from 1 to 100, such as 99.9")
}

fn parse_value_sizes(text: &str) -> Result<(usize, usize), String> {
    let (least, most) = text.split_once('-').unwrap_or((text, text));
    let (least, most) = (parse_value_size(least)?, parse_value_size(most)?);
    if least <= most { Ok((least, most)) } else { Err("write the smaller size first".to_owned()) }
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
    use crate::command_line::command;

    fn parse_args(line: &str) -> Arguments {
        let line = format!("bench --target 7,a:8 {line}");
        let matches =
            command("bench").try_get_matches_from(line.split_whitespace()).expect("valid");
        Arguments::new(&matches)
    }

    #[test]
    fn bare_ports_and_size_units_are_parsed() {
        let options = parse_args("--value-size 1KiB-2KiB --read-percent 90").options(None).unwrap();
        assert_eq!(options.targets, ["127.0.0.1:7", "a:8"]);
        assert_eq!((options.value_size, options.value_size_max), (1_024, 2_048));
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
        for flag in
            ["--hgrm", "--history", "--interval-log", "--sweep 1 --svg", "--max-latency 5ms --svg"]
        {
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
