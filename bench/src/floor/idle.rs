//! What idle groups of `sunstar-raft-server` cost their hosts.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde_json::json;

use super::library::Trio;
use crate::child::{Interrupt, directory_in};
use crate::cpu;
use crate::error::BenchError;

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Groups, each with a member on all three hosts.
    #[arg(long, default_value = "1000")]
    groups: NonZeroU32,
    /// Seconds measured.
    #[arg(long, default_value = "20", value_parser = super::seconds)]
    seconds: Duration,
    /// Data directories go under it.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
}

/// Measures and prints.
///
/// # Errors
/// If the hosts do not start, or the user wants an end.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let (directory, began) = (directory_in(&options.dir)?, Instant::now());
    let trio = interrupt.explain(Trio::start(directory.path(), options.groups.get(), 1))?;
    let (start_s, pids) = (began.elapsed().as_secs_f64(), trio.pids());
    cpu::await_idle(&pids, Duration::from_secs(30))?;
    let each = || pids.iter().map(|&pid| cpu::of(&[pid])).collect::<Result<Vec<_>, _>>();
    let (before, began) = (each()?, Instant::now());
    let is_over = || Ok(began.elapsed() >= options.seconds);
    interrupt.wait_until("the end of the run", 2 * options.seconds, is_over)?;
    let (after, span) = (each()?, began.elapsed());
    let percent = |(after, before): (Duration, _)| {
        100.0 * after.saturating_sub(before).div_duration_f64(span)
    };
    let percents: Vec<f64> = after.into_iter().zip(before).map(percent).collect();
    println!(
        "{}",
        json!({"groups": options.groups, "start_s": start_s, "percent_of_a_core": percents})
    );
    Ok(())
}
