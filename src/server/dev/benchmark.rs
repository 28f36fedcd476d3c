//! The benchmark that `sunstar dev` runs.

use std::process::ExitCode;
use std::time::Duration;

use sunstar_cli::failure::Failure;
use sunstar_cli::{errln, outln};
use sunstar_remote::connection::auth_and_tls;

use super::options::Options;
use super::signals::SignalListener;
use crate::base::Micros;
use crate::load::{self, LoadOptions, Workload};

/// Benchmarks `targets`, stopping early on a signal, and prints the results. The exit code is 0 only if no command failed.
///
/// # Errors
/// If the benchmark cannot run.
pub(crate) fn run_benchmark(
    targets: Vec<String>,
    options: &Options,
    interrupt: &mut SignalListener,
) -> Result<ExitCode, Failure> {
    let load = benchmark_options(targets, options);
    errln!("\nA load for {} s, {} requests in flight:", options.duration_s, options.in_flight);
    let report = load::run_while(&load, &mut |progress| {
        errln!("{progress}");
        !interrupt.wait(SIGNAL_POLL_TIMEOUT)
    });
    let report = report.map_err(Failure::general)?;
    if options.json {
        outln!("{}", serde_json::to_string(&report).expect("a report is plain"));
    } else {
        outln!("\n{report}");
    }
    Ok(if report.all_succeeded() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Deletes the benchmark's keys. Another signal aborts this.
///
/// # Errors
/// If some keys may remain.
pub(crate) fn delete_keys(
    targets: &[String],
    interrupt: &mut SignalListener,
) -> Result<(), String> {
    let (targets, auth_and_tls) = (targets.to_vec(), auth_and_tls().clone());
    let options = LoadOptions {
        targets,
        auth_and_tls,
        in_flight: DELETES_IN_FLIGHT_MAX,
        ..LoadOptions::default()
    };
    load::remove_keys(&options, &mut || !interrupt.wait_for_new_signal(SIGNAL_POLL_TIMEOUT))
}

const DELETES_IN_FLIGHT_MAX: usize = 4_096;

/// A minimal timeout, used to check for a signal without blocking.
pub(super) const SIGNAL_POLL_TIMEOUT: Duration = Duration::from_micros(1);

fn benchmark_options(targets: Vec<String>, options: &Options) -> LoadOptions {
    LoadOptions {
        targets,
        auth_and_tls: auth_and_tls().clone(),
        workload: parse_workload(&options.workload),
        connections: options.connections.min(options.in_flight),
        in_flight: options.in_flight,
        duration: Micros::from_secs(options.duration_s),
        value_size: options.value_size,
        http_get: Some(sunstar_remote::http::try_get),
        ..LoadOptions::default()
    }
}

fn parse_workload(name: &str) -> Workload {
    match name {
        "put" => Workload::Put,
        "append" => Workload::Append,
        "get" => Workload::Get,
        "mixed" => Workload::Mixed,
        other => unreachable!("`{other}` passed the command line"),
    }
}
