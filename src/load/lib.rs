//! The load engine: generates load on a cluster and measures throughput and latency.
//!
//! Each thread drives any number of clients over one epoll instance. A client has sessions and sockets of its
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
//!
//! ```text
//! command_line ─▶ sweep, verdict ─▶ runner ─▶ an engine for each thread ─▶ client, resp
//!                                     └─▶ report, nodes, limit    └─▶ schedule, generator ─▶ workload ─▶ template
//! ```

mod arguments;
mod chart;
mod client;
pub mod command_line;
mod engine;
mod generator;
mod interval_log;
mod keys;
mod limit;
mod nodes;
mod options;
pub mod parsers;
mod recorder;
mod report;
mod resp;
mod runner;
mod schedule;
mod sweep;
mod tally;
mod template;
#[cfg(test)]
mod tests;
mod verdict;
mod workload;

use runner::Runner;

pub use keys::Distribution;
pub use limit::{Limit, LimitKind};
pub use options::{CONNECTIONS_MAX, HttpGet, IN_FLIGHT_MAX, LoadError, LoadOptions, Protocol};
pub use report::{CommandReport, Phase, Progress, Report};
pub use sunstar_cli::{access, byte_size, ports};
pub use workload::Workload;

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
    let mut observer = |progress: Option<Progress>| progress.is_none_or(&mut *keep_running);
    Runner::with(options, |runner| runner.measure(options.rate, &mut observer))?
}

/// Deletes every key that a load with these options can make, while `keep_running` returns true.
///
/// # Errors
/// Why some keys may be left.
pub fn remove_keys(
    options: &LoadOptions,
    keep_running: &mut dyn FnMut() -> bool,
) -> Result<(), String> {
    Runner::with(options, |runner| runner.remove_keys(&mut |_| keep_running()))
        .map_err(|error| error.to_string())?
}
