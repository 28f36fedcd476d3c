//! The load engine: generates load on a cluster and measures throughput and latency.
//!
//! One thread drives any number of clients over one epoll instance. Each has sessions and sockets of its
//! own (`--connections`). They speak our protocol, or Redis' (`--protocol`): then any server of that
//! protocol can be loaded in the same way, for comparison.
//!
//! - **Closed loop**: a fixed number of commands is outstanding; a new one begins when one ends. It measures peak
//!   throughput, but no commands start during a stall, so its high percentiles are too optimistic.
//! - **Open loop** (`--rate`): commands begin at a fixed rate whatever the cluster does, and latency counts from the
//!   moment each was scheduled to begin, so that a stall counts for every command it delays (Tene, "How NOT to Measure
//!   Latency": coordinated omission).
//!
//! Every command that starts within the measured period is awaited and counted.

mod chart;
mod client;
pub mod command_line;
mod data_types;
mod engine;
mod generator;
mod keys;
mod options;
pub mod parsers;
mod recorder;
mod report;
mod resp;
mod sweep;
#[cfg(test)]
mod tests;

use sunstar_base::{Micros, Time};
use sunstar_client::core::Core;

use client::Client;
use data_types::DataTypeWorkload;
use engine::BenchmarkRunner;
use resp::RespClient;

pub use keys::Distribution;
pub use options::{CONNECTIONS_MAX, IN_FLIGHT_MAX, LoadError, LoadOptions, Protocol, Workload};
pub use report::{Progress, Report};
pub use sunstar_cli::{access, byte_size, ports};

/// Runs the benchmark described by `options`; `progress` is called about once a second.
///
/// # Errors
/// If the options contradict themselves, the cluster cannot be reached or the history cannot be written.
/// Commands that fail are no error here: the report counts them.
pub fn run(options: &LoadOptions, progress: &mut dyn FnMut(Progress)) -> Result<Report, LoadError> {
    run_while(options, &mut |update| {
        progress(update);
        true
    })
}

/// Like `run`, but starts no more commands once the progress callback `keep_running` returns false.
///
/// # Errors
/// As `run`.
pub fn run_while(
    options: &LoadOptions,
    keep_running: &mut dyn FnMut(Progress) -> bool,
) -> Result<Report, LoadError> {
    run_with_data_type(options, None, keep_running)
}

/// Like `run_while`. If `type_workload` is given, its Redis commands replace the gets and puts.
fn run_with_data_type(
    options: &LoadOptions,
    type_workload: Option<DataTypeWorkload>,
    keep_running: &mut dyn FnMut(Progress) -> bool,
) -> Result<Report, LoadError> {
    options.check()?;
    let run = match options.protocol {
        Protocol::Native => run_with_client::<Core>,
        Protocol::Resp | Protocol::RespCluster => run_with_client::<RespClient>,
    };
    run(options, type_workload, keep_running)
}

fn run_with_client<C: Client>(
    options: &LoadOptions,
    type_workload: Option<DataTypeWorkload>,
    keep_running: &mut dyn FnMut(Progress) -> bool,
) -> Result<Report, LoadError> {
    let mut engine = BenchmarkRunner::<C>::connect(options, type_workload)?;
    if options.writes_keys_first() {
        engine.preload();
    }
    engine.run_benchmark(keep_running)
}

/// CPU time that this process has used, user and system.
fn process_cpu_time() -> Micros {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    std::time::Duration::try_from(time).expect("CPU time is not negative").into()
}

#[expect(clippy::cast_precision_loss, reason = "microseconds of a load fit 52 bits")]
fn to_seconds(span: Micros) -> f64 {
    span.0 as f64 / 1e6
}

/// The longest that the engine sleeps, so that it reports progress every second.
const SLEEP_MAX: Micros = Micros::from_millis(200);

/// Returns the time from `now` to `until`, capped at `SLEEP_MAX`.
fn capped_sleep_time(now: Time, until: Time) -> Micros {
    until.since(now).min(SLEEP_MAX)
}
