//! What groups cost that are many: throughput by how many there are.
//!
//! Clusters that differ in nothing else run side by side and are measured in turns, so that what the machine
//! does meanwhile hits all of them. Two questions: whether it matters into how many groups a core divides its
//! work, and what a great number of groups costs that nobody asks.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;

use serde_json::json;

use crate::child::{Interrupt, directory_in};
use crate::compare::{Begin, Operation, start_client};
use crate::error::BenchError;
use crate::figures::{Drove, Run, median};
use crate::nodes::{self, Nodes, Placement};

/// What to run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// How many groups each core leads, of clusters of which all groups are busy.
    #[arg(long, value_delimiter = ',', default_value = "2,4,8")]
    led_by_core: Vec<usize>,
    /// Busy groups of the clusters of which the others rest.
    #[arg(long, default_value_t = 10)]
    busy: usize,
    /// How many groups these have in all, each at least as many as are busy.
    #[arg(long, value_delimiter = ',', default_value = "10,1000")]
    groups: Vec<usize>,
    /// Measurements of each cluster.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    /// Length of one.
    #[arg(long, default_value_t = 4.0)]
    seconds: f64,
    /// Writes under way at any time.
    #[arg(long, default_value_t = 256)]
    outstanding: usize,
    /// Connections of the client.
    #[arg(long, default_value_t = 4)]
    connections: usize,
    /// Bytes of a value.
    #[arg(long, default_value_t = 16)]
    value_size: usize,
    /// Keys, of 16 bytes.
    #[arg(long, default_value_t = 10_000)]
    keys: u64,
    #[command(flatten)]
    paths: nodes::Paths,
}

/// Nodes of each cluster, of one core each.
const NODES: usize = 3;

/// Slots of each busy group that are asked for where others rest, so that a group among many has as many as one
/// among few.
const SLOTS: usize = 8;

/// The question that is asked of clusters all of whose groups, and slots, are busy.
const ALL_BUSY: &str = "all busy";

/// A cluster, and which of its slots are asked for.
struct Subject {
    question: &'static str,
    groups: usize,
    cluster: Nodes,
    /// All, unless said.
    slots: Option<String>,
    measured: Vec<Run>,
}

/// Measures all clusters in turns, prints one JSON line for each, with ratios to the first of its question.
///
/// # Errors
/// If an operation failed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let program = options.paths.program()?;
    let directory = directory_in(&options.paths.dir)?;
    let all = options.led_by_core.iter().map(|led| (ALL_BUSY, led * NODES, led * NODES));
    let some = options.groups.iter().map(|&groups| ("most rest", groups, options.busy.min(groups)));
    let mut subjects = Vec::new();
    for (number, (question, groups, busy)) in all.chain(some).enumerate() {
        eprintln!("{groups} groups, {busy} of them busy");
        let directory = directory.path().join(number.to_string());
        subjects.push(begin(&program, &directory, question, groups, busy, &interrupt)?);
    }
    for round in 0..=options.rounds.get() {
        eprintln!("round {round} of {}", options.rounds);
        // Each is the first one now and then: that is worth some hundredths.
        let begins = round % subjects.len();
        let (last, first) = subjects.split_at_mut(begins);
        for subject in first.iter_mut().chain(last) {
            interrupt.check()?;
            let measured = interrupt.explain(measure(options, subject))?;
            // The first one only warms up.
            if round > 0 {
                subject.measured.push(measured);
            }
        }
    }
    report(&subjects);
    Ok(())
}

fn begin(
    program: &Path,
    directory: &Path,
    question: &'static str,
    groups: usize,
    busy: usize,
    interrupt: &Interrupt,
) -> Result<Subject, BenchError> {
    std::fs::create_dir(directory).map_err(BenchError::io("making a directory"))?;
    let cluster = Nodes::start(program, directory, interrupt)?;
    let more = groups.saturating_sub(NODES);
    if more > 0 {
        cluster.ctl(&["join", "--groups", &more.to_string(), "--wait"])?;
    }
    if question == ALL_BUSY {
        return Ok(Subject { question, groups, cluster, slots: None, measured: Vec::new() });
    }
    let placements = cluster.placements()?;
    let slots: Vec<String> = placements
        .iter()
        .filter(|placement| !placement.slots.is_empty())
        .take(busy)
        .flat_map(first_slots)
        .map(|slot| slot.to_string())
        .collect();
    if slots.len() != busy * SLOTS {
        return Err(BenchError::Failed(format!(
            "{busy} groups with {SLOTS} slots: {placements:?}"
        )));
    }
    let slots = Some(slots.join(","));
    Ok(Subject { question, groups, cluster, slots, measured: Vec::new() })
}

fn first_slots(placement: &Placement) -> impl Iterator<Item = u16> {
    placement.slots.iter().flat_map(|&(first, last)| first..=last).take(SLOTS)
}

fn measure(options: &Options, subject: &Subject) -> Result<Run, BenchError> {
    let Options { outstanding, value_size, keys, seconds, connections, .. } = *options;
    let (operation, warmup, seed, preload) = (Operation::Write, 0.5, 1, false);
    let begin = Begin { operation, outstanding, value_size, keys, seconds, warmup, seed, preload };
    let mut driver = start_client(&subject.cluster, connections, subject.slots.as_deref(), &begin)?;
    let (drove, used): (Drove, _) = driver.watch(&subject.cluster.pids())?;
    if drove.errors > 0 {
        return Err(BenchError::Failed(format!("{} operations failed", drove.errors)));
    }
    Ok(Run::new(&drove, used.as_secs_f64()))
}

fn report(subjects: &[Subject]) {
    let mut first = BTreeMap::new();
    for subject in subjects {
        let reference = *first.entry(subject.question).or_insert(subject);
        let per_second = |measured: &Run| measured.ops_per_s;
        let cpu = |measured: &Run| measured.server_cpu_s_per_mop;
        let client_cpu = |measured: &Run| measured.client_cpu_s_per_mop;
        println!(
            "{}",
            json!({
                "question": subject.question,
                "groups": subject.groups,
                "ops_per_s": median(subject.measured.iter().map(per_second)),
                "p99_us": median(subject.measured.iter().map(|measured| measured.p99_us)),
                "server_cpu_s_per_mop": median(subject.measured.iter().map(cpu)),
                "ratio_throughput": ratio(subject, reference, per_second),
                "ratio_server_cpu": ratio(subject, reference, cpu),
                "client_cpu_s_per_mop": median(subject.measured.iter().map(client_cpu)),
                "ratio_client_cpu": ratio(subject, reference, client_cpu),
            })
        );
    }
}

/// The median of what each round measured, over what it measured of the other.
fn ratio(subject: &Subject, reference: &Subject, of: impl Fn(&Run) -> f64) -> f64 {
    let rounds = subject.measured.iter().zip(&reference.measured);
    median(rounds.map(|(one, other)| of(one) / of(other)))
}
