//! Figures of all systems at one work, and the medians over all rounds.

use std::fmt::Write as _;

use serde::Serialize;

use super::benchmark::{Command, Task};
use crate::figures::{Ratio, RatioSummary, Run, RunSummary, Spread};

/// Who is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum System {
    /// Redis that keeps nothing on a disk.
    Redis,
    /// Redis with a log that is synced before it answers.
    RedisSynced,
    /// Three nodes of ours.
    Sunstar,
}

/// One run of one system.
#[derive(Clone, Debug)]
pub(super) struct Measured {
    pub(super) system: System,
    pub(super) task: Task,
    /// A bare durable write, just before.
    pub(super) probe_us: f64,
    pub(super) run: Run,
}

/// All systems at one work in one round.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Turn {
    #[serde(flatten)]
    task: Task,
    /// Counted from 1.
    round: usize,
    /// The bare durable writes before each of the runs, in the order of the runs.
    probes_us: Vec<f64>,
    /// One that keeps nothing on a disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    redis: Option<Run>,
    /// One with a synced log.
    #[serde(skip_serializing_if = "Option::is_none")]
    redis_synced: Option<Run>,
    /// Three nodes of ours.
    #[serde(skip_serializing_if = "Option::is_none")]
    sunstar: Option<Run>,
}

impl Turn {
    /// The turns of a round, in the order in which works first appear.
    pub(super) fn of_round(round: usize, measured: &[Measured]) -> Vec<Self> {
        let mut tasks: Vec<Task> = Vec::new();
        for Measured { task, .. } in measured {
            if !tasks.contains(task) {
                tasks.push(*task);
            }
        }
        let turn = |task: Task| {
            let runs = || measured.iter().filter(move |measured| measured.task == task);
            let of = |system| {
                runs().find(|measured| measured.system == system).map(|found| found.run.clone())
            };
            Self {
                task,
                round,
                probes_us: runs().map(|measured| measured.probe_us).collect(),
                redis: of(System::Redis),
                redis_synced: of(System::RedisSynced),
                sunstar: of(System::Sunstar),
            }
        };
        tasks.into_iter().map(turn).collect()
    }
}

/// Medians over the rounds of one work.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Summary {
    #[serde(flatten)]
    task: Task,
    rounds: usize,
    probe_us: Spread,
    redis: Option<RunSummary>,
    redis_synced: Option<RunSummary>,
    sunstar: Option<RunSummary>,
    /// Ours over one that keeps nothing on a disk.
    over_redis: Option<RatioSummary>,
    /// Ours over one with a synced log.
    over_redis_synced: Option<RatioSummary>,
    /// Whether the median throughput over Redis that keeps nothing is what it is to be; nothing is wanted of
    /// other works.
    #[serde(skip_serializing_if = "Option::is_none")]
    holds: Option<bool>,
}

/// What ours are to reach of the throughput of one Redis that keeps nothing on a disk.
const fn wanted(task: Task) -> Option<f64> {
    match (task.command, task.pipeline) {
        (Command::Set, 64) => Some(0.5),
        (Command::Get, 64) => Some(0.8),
        _ => None,
    }
}

/// One summary for each work, in the order in which works first appear.
pub(super) fn summarize(turns: &[Turn]) -> Vec<Summary> {
    let first = turns.iter().filter(|turn| turn.round == 1);
    first.map(|first| Summary::of(first.task, turns)).collect()
}

impl Summary {
    fn of(task: Task, turns: &[Turn]) -> Self {
        let turns: Vec<&Turn> = turns.iter().filter(|turn| turn.task == task).collect();
        let redis: Vec<&Run> = turns.iter().filter_map(|turn| turn.redis.as_ref()).collect();
        let synced: Vec<&Run> =
            turns.iter().filter_map(|turn| turn.redis_synced.as_ref()).collect();
        let ours: Vec<&Run> = turns.iter().filter_map(|turn| turn.sunstar.as_ref()).collect();
        let over_redis = ratios_of(&ours, &redis);
        let is_reached = |wanted| over_redis.map(|ratios| ratios.throughput.median >= wanted);
        Self {
            task,
            rounds: turns.len(),
            probe_us: Spread::of(turns.iter().flat_map(|turn| turn.probes_us.iter().copied())),
            redis: runs_of(&redis),
            redis_synced: runs_of(&synced),
            sunstar: runs_of(&ours),
            over_redis,
            over_redis_synced: ratios_of(&ours, &synced),
            holds: wanted(task).and_then(is_reached),
        }
    }
}

/// Medians of one system's runs; `None` if it was not measured.
fn runs_of(runs: &[&Run]) -> Option<RunSummary> {
    (!runs.is_empty()).then(|| RunSummary::of(&runs.iter().copied()))
}

/// Medians of each round's ratios; `None` if one of them was not measured.
fn ratios_of(ours: &[&Run], theirs: &[&Run]) -> Option<RatioSummary> {
    let ratios = ours.iter().zip(theirs).map(|(ours, theirs)| Ratio::of(ours, theirs));
    (ratios.len() > 0).then(|| RatioSummary::of(&ratios))
}

/// The medians for people: thousands of commands per second, and microseconds of the servers' CPU time for
/// each command.
pub(super) fn table(summaries: &[Summary]) -> String {
    let mut text = format!(
        "{:<5} {:>3} {:>18} {:>18} {:>18} {:>11} {:>11}\n",
        "", "-P", "Redis k/s, CPU µs", "synced", "Sunstar", "over Redis", "over synced"
    );
    let figures = |figures: Option<RunSummary>| {
        figures.map_or_else(String::new, |of| {
            let (rate, cpu) = (of.ops_per_s.median / 1e3, of.server_cpu_s_per_mop.median);
            format!("{rate:.0}, {cpu:.2}")
        })
    };
    let ratio = |ratios: Option<RatioSummary>| {
        ratios.map_or_else(String::new, |of| format!("{:.2}", of.throughput.median))
    };
    for summary in summaries {
        let Summary { task, redis, redis_synced, sunstar, .. } = summary;
        let name = format!("{:?}", task.command).to_uppercase();
        let holds = match summary.holds {
            Some(true) => "  holds",
            Some(false) => "  DOES NOT HOLD",
            None => "",
        };
        writeln!(
            text,
            "{name:<5} {:>3} {:>18} {:>18} {:>18} {:>11} {:>11}{holds}",
            task.pipeline,
            figures(*redis),
            figures(*redis_synced),
            figures(*sunstar),
            ratio(summary.over_redis),
            ratio(summary.over_redis_synced),
        )
        .expect("a string takes everything");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(system: System, command: Command, ops_per_s: f64) -> Measured {
        let run = Run {
            ops_per_s,
            p50_us: 100.0,
            p99_us: 900.0,
            server_cpu_s_per_mop: 2.0,
            client_cpu_s_per_mop: 1.0,
            ops: 1,
            errors: 0,
        };
        Measured { system, task: Task { command, pipeline: 64 }, probe_us: 90.0, run }
    }

    #[test]
    fn ratios_are_ours_over_theirs_of_the_same_round() {
        let mut turns = Vec::new();
        for (round, redis) in [(1, 1_000.0), (2, 500.0), (3, 2_000.0)] {
            turns.extend(Turn::of_round(
                round,
                &[
                    measured(System::Redis, Command::Set, redis),
                    measured(System::Sunstar, Command::Set, 500.0),
                    measured(System::Redis, Command::Get, redis),
                    measured(System::Sunstar, Command::Get, 500.0),
                ],
            ));
        }
        let summaries = summarize(&turns);
        assert_eq!(summaries.len(), 2);
        let ratio = summaries[0].over_redis.expect("both were measured").throughput;
        assert_eq!(ratio, Spread { median: 0.5, min: 0.25, max: 1.0 });
        assert_eq!((summaries[0].holds, summaries[1].holds), (Some(true), Some(false)));
        assert!(summaries[0].over_redis_synced.is_none());
        let table = table(&summaries);
        assert_eq!(table.lines().count(), 3);
        assert!(table.contains("0.50") && table.contains("DOES NOT HOLD"), "{table}");
    }
}
