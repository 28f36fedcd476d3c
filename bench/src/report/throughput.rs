//! The sections that show the results of `compare`.

use std::ops::RangeInclusive;
use std::path::Path;

use super::page::Findings;
use crate::compare::groups::{self, Layout};
use crate::compare::valkey::{self, Workload};
use crate::compare::{self, Summary};
use crate::error::BenchError;
use crate::figures::{RunSummary, to_f64};
use crate::markdown::{figure, range, table};
use crate::rig::Rig;

pub(super) fn beside_valkey(rig: &Rig, options: &valkey::Options) -> Result<Findings, BenchError> {
    let results = valkey::measure(rig, options)?;
    let mut tables = vec![
        format!("{}\n\n{}", legend(rig, rig.options.keys), results.throughput_table()),
        format!("{CPU}\n\n{}", results.cpu_table()),
        format!("{LATENCY}\n\n{}", results.latency_table()),
    ];
    tables.extend(results.baseline_table().map(|table| format!("{BASELINE}\n\n{table}")));

    let row = |(workload, name): (Workload, &str)| {
        let load = workload.load();
        let (run, ratio) = results.of_subject(&load)?;
        // A pipeline's latency is mostly the wait behind its own commands.
        let latency = if load.pipeline == 1 { run.latency() } else { String::new() };
        let leased = results.ratio_of(valkey::LEASES, &load);
        let leased = leased.map(|it| format!("; with leases {}", compared(it, "Valkey")));
        let (rate, ratio) = (rate(&run), compared(ratio, "Valkey"));
        Some(format!("{name} | {rate} | {latency} | {ratio}{}", leased.unwrap_or_default()))
    };
    let headlines = HEADLINES.into_iter().filter_map(row).collect();
    Ok(Findings { tables: tables.join("\n"), headlines, probes_us: results.probes_us })
}

pub(super) fn beside_etcd(rig: &Rig, etcd: &Path) -> Result<Findings, BenchError> {
    // etcd would take long to fill more.
    let keys = rig.options.keys / 10;
    let summaries = compare::defaults_beside_etcd(rig, etcd, keys)?;
    let throughput = table(
        "Operation | In flight | etcd | Sunstar | Sunstar ÷ etcd | Client CPU µs: etcd, Sunstar",
        summaries.iter().map(|Summary { work, etcd, sunstar, ratio, .. }| {
            let rates =
                [etcd.throughput(), sunstar.throughput(), range(ratio.throughput)].join(" | ");
            let clients =
                [etcd, sunstar].map(|run| figure(run.client_cpu_s_per_mop.median)).join(", ");
            format!("{:?} | {} | {rates} | {clients}", work.operation, work.outstanding)
        }),
    );
    let latency = table(
        "Operation | In flight | etcd | Sunstar",
        summaries.iter().map(|Summary { work, etcd, sunstar, .. }| {
            let latencies = [etcd.latency(), sunstar.latency()].join(" | ");
            format!("{:?} | {} | {latencies}", work.operation, work.outstanding)
        }),
    );
    let headlines = summaries.iter().filter(|row| row.work.outstanding == HEADLINE_IN_FLIGHT);
    let headlines = headlines.map(|Summary { work, sunstar, ratio, .. }| {
        let name =
            format!("{:?}s of the Rust client, {HEADLINE_IN_FLIGHT} at once", work.operation);
        let ratio = compared(ratio.throughput.median, "etcd");
        format!("{name} | {} | {} | {ratio}", rate(sunstar), sunstar.latency())
    });
    let probes = summaries.iter().map(|summary| summary.probe_us);
    let warning = if cfg!(debug_assertions) { UNOPTIMISED } else { "" };
    Ok(Findings {
        tables: format!("{warning}{}\n\n{throughput}\n{LATENCY}\n\n{latency}", legend(rig, keys)),
        headlines: headlines.collect(),
        probes_us: probes.flat_map(|probe| [probe.min, probe.median, probe.max]).collect(),
    })
}

pub(super) fn by_groups(rig: &Rig, layout: Layout) -> Result<Findings, BenchError> {
    let results = groups::measure(rig, layout)?;
    let tables = format!("{}\n\n{}", legend(rig, rig.options.keys), results.throughput_table());
    Ok(Findings { tables, headlines: Vec::new(), probes_us: results.probes_us })
}

fn legend(rig: &Rig, keys: u64) -> String {
    let (rounds, seconds, keys) = (rig.options.rounds, rig.options.seconds, figure(to_f64(keys)));
    format!(
        "Thousands a second (CPU µs).\n\
         Medians of {rounds} × {seconds} s on {keys} keys."
    )
}

/// Commands a second, to the nearest hundred.
fn rate(run: &RunSummary) -> String {
    figure((run.ops_per_s.median / 100.0).round() * 100.0)
}

fn compared(ratio: f64, peer: &str) -> String {
    if NOISE.contains(&ratio) {
        return format!("level with {peer}");
    }
    format!("{}× {peer}", figure(ratio))
}

/// The median ratios that show no difference.
const NOISE: RangeInclusive<f64> = 0.85..=1.15;
/// The README's rows.
const HEADLINES: [(Workload, &str); 9] = [
    (Workload::Set, "`SET`, 50 clients"),
    (Workload::AwaitedSet, "With `WAITAOF`, an equal promise"),
    (Workload::Get, "`GET`, 50 clients"),
    (Workload::PipelinedSet, "`SET`, 50 pipelines of 32"),
    (Workload::PipelinedGet, "`GET`, likewise"),
    (Workload::Eval, "Scripts, likewise"),
    (Workload::Bullmq, "BullMQ jobs, 50 clients"),
    (Workload::OneSet, "`SET`, one client"),
    (Workload::OneGet, "`GET`, one client"),
];
/// The load that comes closest to the 50 clients of the other headlines.
const HEADLINE_IN_FLIGHT: usize = 64;
const CPU: &str = "CPU µs per command in the same runs, of the busiest server / of all three. The ratio is of the busiest.";
const BASELINE: &str = "The leader's CPU µs per command in the same runs, beside an earlier Sunstar. Ratios are Sunstar ÷ baseline.";
const LATENCY: &str = "Latency of the same runs in ms, as p50 / p99.";
const UNOPTIMISED: &str =
    "**etcd's client was a debug build, which slows etcd. Use `--release`.**\n\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_within_the_noise_is_no_difference() {
        let shown = [0.84, 0.85, 1.15, 1.16].map(|ratio| compared(ratio, "A"));
        assert_eq!(shown, ["0.84× A", "level with A", "level with A", "1.2× A"]);
    }
}
