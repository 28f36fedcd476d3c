//! The client that Sunstar is measured with: the load engine, in a process of its own.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use sunstar::base::{Micros, slot_runs};
use sunstar::load::{self, LoadOptions, Report, Workload};

use super::drive::{Begin, say};
use super::report::Operation;
use crate::child::{Driver, Interrupt};
use crate::cpu;
use crate::error::BenchError;
use crate::figures::{Drove, Run, to_f64};
use crate::nodes::Nodes;

/// One client of Sunstar, in a process of its own.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DriveOurs {
    /// Client addresses of some nodes.
    #[arg(long, value_delimiter = ',', required = true)]
    targets: Vec<String>,
    #[command(flatten)]
    begin: Begin,
    /// Connections of the client.
    #[arg(long)]
    connections: usize,
    /// Only keys of these slots, as in 0-99,200.
    #[arg(long, value_parser = slot_runs::parse)]
    slots: Option<SlotRuns>,
}

/// Starts one client of `cluster`, of so many connections; `slots`: only keys of these.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn start_client(
    cluster: &Nodes,
    connections: usize,
    slots: Option<&str>,
    begin: &Begin,
) -> Result<Driver, BenchError> {
    let ours = [
        "drive".to_owned(),
        "sunstar".to_owned(),
        format!("--targets={}", cluster.targets()),
        format!("--connections={connections}"),
    ];
    let slots = slots.map(|slots| format!("--slots={slots}"));
    Driver::start(ours.into_iter().chain(slots).chain(begin.arguments()))
}

/// Measures `cluster` with `sunstar bench`, so that client and servers are of the same build.
///
/// # Errors
/// If the cluster cannot be reached.
pub(crate) fn measure(
    program: &Path,
    cluster: &Nodes,
    connections: usize,
    begin: &Begin,
    interrupt: &Interrupt,
) -> Result<Run, BenchError> {
    let bench = |workload: &[&str], seconds: f64| {
        let flags = [
            format!("--target={}", cluster.targets()),
            format!("--connections={connections}"),
            format!("--in-flight={}", begin.outstanding),
            format!("--duration={}ms", (seconds * 1e3).ceil()),
            format!("--keys={}", begin.keys),
            format!("--value-size={}", begin.value_size),
            format!("--seed={}", begin.seed),
        ];
        run_bench(
            program,
            flags.iter().map(String::as_str).chain(workload.iter().copied()),
            interrupt,
        )
    };
    let workload = match begin.operation {
        Operation::Write => ["--workload=put", "--no-preload"],
        Operation::Read => ["--workload=get", "--no-preload"],
    };
    if begin.preload {
        bench(&["--workload=get"], 0.001)?;
    }
    if begin.warmup > 0.0 {
        bench(&workload, begin.warmup)?;
    }
    let (printed, used) = cpu::during(&cluster.pids(), || bench(&workload, begin.seconds))?;
    let Printed { ops, duration_s: seconds, p50_us, p99_us, errors, unknown, cpu_s, .. } = printed;
    let errors = errors + unknown;
    Ok(Run::new(&Drove { ops, seconds, p50_us, p99_us, errors, client_cpu_s: cpu_s }, used))
}

/// Runs `sunstar bench` with `flags`.
///
/// # Errors
/// If it prints no result.
pub(crate) fn run_bench(
    program: &Path,
    flags: impl IntoIterator<Item = impl AsRef<OsStr>>,
    interrupt: &Interrupt,
) -> Result<Printed, BenchError> {
    let mut command = sunstar_testbed::process::command(program);
    command.args(["bench", "--output=json"]).args(flags);
    let output = interrupt.output("sunstar bench", &mut command)?;
    serde_json::from_slice(&output.stdout).map_err(|error| {
        let complaint = String::from_utf8_lossy(&output.stderr);
        BenchError::Failed(format!("sunstar bench printed no result ({error}): {complaint}"))
    })
}

/// The part of a [`Report`] that is read back from JSON.
#[derive(Deserialize)]
pub(crate) struct Printed {
    pub(crate) ops: u64,
    pub(crate) duration_s: f64,
    pub(crate) p50_us: f64,
    pub(crate) p99_us: f64,
    pub(crate) p999_us: f64,
    errors: u64,
    unknown: u64,
    cpu_s: f64,
    first_failure: Option<String>,
}

impl Printed {
    /// # Errors
    /// If a command was rejected or has an unknown outcome.
    pub(crate) fn without_errors(self) -> Result<Self, BenchError> {
        match self.errors + self.unknown {
            0 => Ok(self),
            failed => {
                let first = self.first_failure.unwrap_or_default();
                Err(BenchError::Failed(format!("{failed} commands failed; the first: {first}")))
            }
        }
    }
}

/// One value of a flag, not several.
type SlotRuns = Vec<slot_runs::Run>;

impl DriveOurs {
    /// Fills the keys if asked to, warms up, and measures.
    ///
    /// # Errors
    /// If the cluster cannot be reached, or no operation succeeded.
    pub(crate) fn run(&self) -> Result<Drove, BenchError> {
        if self.begin.preload {
            // Only loads that read fill the keys first: one read is enough for that.
            run(&LoadOptions { workload: Workload::Get, preload: true, ..self.load(0.001) })?;
        }
        if self.begin.warmup > 0.0 {
            run(&self.load(self.begin.warmup))?;
        }
        say("begin");
        let drove = run_load(&self.load(self.begin.seconds))?;
        say("end");
        Ok(drove)
    }

    fn load(&self, seconds: f64) -> LoadOptions {
        let span = Duration::from_secs_f64(seconds);
        LoadOptions {
            targets: self.targets.clone(),
            workload: match self.begin.operation {
                Operation::Write => Workload::Put,
                Operation::Read => Workload::Get,
            },
            connections: self.connections,
            in_flight: self.begin.outstanding,
            duration: Micros(u64::try_from(span.as_micros()).unwrap_or(u64::MAX)),
            key_count: self.begin.keys,
            slot_ranges: self.slots.clone().unwrap_or_default(),
            value_size: self.begin.value_size,
            preload: false,
            seed: self.begin.seed,
            ..LoadOptions::default()
        }
    }
}

fn run(options: &LoadOptions) -> Result<Report, BenchError> {
    load::run(options, &mut |_| {}).map_err(|error| BenchError::Failed(error.to_string()))
}

/// Runs the load generator in this process.
///
/// # Errors
/// If the cluster cannot be reached, or no operation succeeded.
pub(crate) fn run_load(options: &LoadOptions) -> Result<Drove, BenchError> {
    let report = run(options)?;
    if let Some(failure) = &report.first_failure {
        eprintln!("the first operation that failed: {failure}");
    }
    if report.ops == 0 {
        return Err(BenchError::Failed("no operation succeeded within the window".into()));
    }
    Ok(Drove {
        ops: report.ops,
        seconds: report.duration_s,
        p50_us: to_f64(report.p50_us),
        p99_us: to_f64(report.p99_us),
        errors: report.errors + report.unknown,
        client_cpu_s: report.cpu_s,
    })
}
