//! Our log beside the crate `raft-engine` and beside a bare loop of durable writes.
//!
//! A batch holds one entry for each of a number of groups and is durable before it counts. All
//! three write to the same disk in turns, so that what disturbs one round disturbs all.

mod bare;
mod ours;
mod report;
mod theirs;
mod work;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use self::bare::Bare;
use self::ours::Ours;
use self::report::{Cost, HEAD, Point};
use self::theirs::Theirs;
use self::work::{Appender, Work};
use crate::child::{Interrupt, directory_in};
use crate::cpu;
use crate::error::BenchError;

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Numbers of groups: entries in a batch.
    #[arg(long, value_delimiter = ',', default_value = "1,16,64")]
    groups: Vec<u32>,
    /// Batches under way at any time.
    #[arg(long, value_delimiter = ',', default_value = "1,4,16")]
    depths: Vec<usize>,
    /// Bytes of an entry.
    #[arg(long, default_value_t = 128)]
    entry_size: usize,
    /// Measurements of each at each point.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Batches in one measurement.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..))]
    batches: u64,
    /// The files go under it.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// A table, or a JSON line for each of its rows.
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

/// How to print.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    /// A table.
    Text,
    /// JSON lines.
    Json,
}

/// Bytes of a segment, and of the file that the bare loop writes.
const SEGMENT_BYTES: u64 = 64 << 20;

/// Measures all three, prints as it goes.
///
/// # Errors
/// If a file cannot be written. That ours is too slow is printed, no error.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let directory = directory_in(&options.dir)?;
    let mut bare = Bare::open(&directory.path().join("bare"), SEGMENT_BYTES)?;
    let mut ours = Ours::open(&directory.path().join("ours"), SEGMENT_BYTES)?;
    let mut theirs = Theirs::open(&directory.path().join("theirs"))?;
    if options.output == Output::Text {
        println!("{HEAD}");
    }
    for &depth in &options.depths {
        for &groups in &options.groups {
            let work = Work { groups, entry_size: options.entry_size };
            let mut rounds = Vec::new();
            // The first fills files and caches.
            for round in 0..=options.rounds {
                interrupt.check()?;
                let figures = [
                    measure(&mut bare, work, options.batches, depth)?,
                    measure(&mut ours, work, options.batches, depth)?,
                    measure(&mut theirs, work, options.batches, depth)?,
                ];
                if round > 0 {
                    rounds.push(figures);
                }
            }
            options.print(&Point::of(work, depth, &rounds));
        }
    }
    Ok(())
}

impl Options {
    fn print(&self, point: &Point) {
        match self.output {
            Output::Text => println!("{point}"),
            Output::Json => {
                println!("{}", serde_json::to_string(point).expect("numbers"));
            }
        }
    }
}

fn measure(
    appender: &mut dyn Appender,
    work: Work,
    batches: u64,
    depth: usize,
) -> Result<Cost, BenchError> {
    let (started, before) = (Instant::now(), cpu::own());
    appender.append(work, batches, depth)?;
    let (took, used) = (started.elapsed(), cpu::own().saturating_sub(before));
    let count = f64::from(u32::try_from(batches).expect("a few seconds' worth"));
    let micros = |time: Duration| time.as_secs_f64() * 1e6;
    Ok(Cost { batches_per_s: count / took.as_secs_f64(), cpu_us: micros(used) / count })
}

#[cfg(test)]
mod tests {
    use sunstar_testbed::machine::or_stand_aside;

    use super::*;

    #[test]
    fn the_bare_file_and_our_log_take_more_than_a_segment() {
        let directory = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a directory");
        let path = |name| directory.path().join(name);
        let work = Work { groups: 16, entry_size: 128 };
        if let Some(mut ours) = or_stand_aside(Ours::open(&path("ours"), 1 << 20)) {
            ours.append(work, 400, 3).expect("appended");
            let mut bare = Bare::open(&path("bare"), 1 << 20).expect("a file");
            bare.append(work, 400, 3).expect("appended");
        }
    }

    #[test]
    fn a_batch_takes_whole_blocks() {
        assert_eq!(Work { groups: 1, entry_size: 128 }.batch_bytes(), 4096);
        assert_eq!(Work { groups: 64, entry_size: 128 }.batch_bytes(), 12_288);
    }
}
