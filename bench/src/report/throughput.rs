//! The sections that show the results of `compare`.

use std::path::Path;

use super::page::Findings;
use crate::compare::groups::{self, Layout};
use crate::compare::valkey::{self, Workload};
use crate::compare::{self, Operation, Summary};
use crate::error::BenchError;
use crate::figures::to_f64;
use crate::markdown::{figure, range, table};
use crate::rig::{Load, Rig};

pub(super) fn beside_valkey(rig: &Rig, options: &valkey::Options) -> Result<Findings, BenchError> {
    let results = valkey::measure(rig, options)?;
    let mut tables = vec![
        format!("{}\n\n{}", legend(rig, rig.options.keys), results.throughput_table()),
        format!("{CPU}\n\n{}", results.cpu_table()),
        format!("{LATENCY}\n\n{}", results.latency_table()),
    ];
    tables.extend(results.baseline_table().map(|table| format!("{BASELINE}\n\n{table}")));

    let cell = |workload: Workload| results.ratio(&workload.load()).map(times).unwrap_or_default();
    let leased = results.ratio_of(valkey::LEASES, &Workload::OneGet.load());
    let leased = leased.map(|ratio| format!(", with leases {}", times(ratio))).unwrap_or_default();
    let Load { clients, pipeline, .. } = Workload::PipelinedSet.load();
    let both = |writes, reads| format!("{} | {}", cell(writes), cell(reads));
    let headlines = vec![
        format!(
            "Valkey, two replicas, `appendfsync always`, {clients} clients | {}",
            both(Workload::Set, Workload::Get)
        ),
        format!(
            "the same with pipelines of {pipeline} | {}",
            both(Workload::PipelinedSet, Workload::PipelinedGet)
        ),
        format!("the same with pipelined scripts | {} |", cell(Workload::Eval)),
        format!("the same with BullMQ jobs | {} |", cell(Workload::Bullmq)),
        format!("the same with one client | {}{leased}", both(Workload::OneSet, Workload::OneGet)),
    ];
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
    let ratios = [Operation::Write, Operation::Read].map(|operation| {
        let mut rows = summaries.iter().filter(|row| row.work.outstanding == HEADLINE_IN_FLIGHT);
        let row = rows.find(|row| row.work.operation == operation).expect("both are measured");
        row.ratio.throughput.median
    });
    let name = format!("three etcd nodes, {HEADLINE_IN_FLIGHT} requests in flight");
    let probes = summaries.iter().map(|summary| summary.probe_us);
    let warning = if cfg!(debug_assertions) { UNOPTIMISED } else { "" };
    Ok(Findings {
        tables: format!("{warning}{}\n\n{throughput}\n{LATENCY}\n\n{latency}", legend(rig, keys)),
        headlines: vec![format!("{name} | {}", ratios.map(times).join(" | "))],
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
        "Thousands of commands per second, with the servers' CPU µs per command in parentheses.\n\
         Medians of {rounds} × {seconds} s on {keys} keys."
    )
}

fn times(ratio: f64) -> String {
    format!("{}×", figure(ratio))
}

/// The load that comes closest to the 50 clients of the other headlines.
const HEADLINE_IN_FLIGHT: usize = 64;
const CPU: &str = "CPU µs per command in the same runs, of the busiest server / of all three. The ratio is of the busiest.";
const BASELINE: &str = "The leader's CPU µs per command in the same runs, beside an earlier Sunstar. Ratios are Sunstar ÷ baseline.";
const LATENCY: &str = "Latency of the same runs in ms, as p50 / p99.";
const UNOPTIMISED: &str =
    "**etcd's client was a debug build, which slows etcd. Use `--release`.**\n\n";
