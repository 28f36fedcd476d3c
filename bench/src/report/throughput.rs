//! The sections that show the results of `compare`.

use std::path::Path;

use super::Findings;
use crate::compare::groups::{self, Layout};
use crate::compare::{self, Operation, Summary, to_f64, valkey};
use crate::error::BenchError;
use crate::markdown::{figure, range, table};
use crate::rig::{Load, Rig};

pub(super) fn beside_valkey(rig: &Rig) -> Result<Findings, BenchError> {
    let results = valkey::measure(rig)?;
    let (throughput, latency) = (results.throughput_table(), results.latency_table());
    let single = [Load::set(), Load::get()];
    let pipelined = single.clone().map(Load::pipelined);
    let rows = [
        (
            format!("Valkey, two replicas, `appendfsync always`, {} clients", single[0].clients),
            single,
        ),
        (format!("the same with pipelines of {}", pipelined[0].pipeline), pipelined),
    ];
    let ratios = |loads: [Load; 2]| loads.map(|load| results.ratio(&load));
    Ok(Findings {
        tables: format!(
            "{}\n\n{throughput}\n{LATENCY}\n\n{latency}",
            legend(rig, rig.options.keys)
        ),
        headlines: rows.map(|(name, loads)| headline(&name, ratios(loads))).into(),
        probes_us: results.probes_us(),
    })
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
        headlines: vec![headline(&name, ratios)],
        probes_us: probes.flat_map(|probe| [probe.min, probe.median, probe.max]).collect(),
    })
}

pub(super) fn by_groups(rig: &Rig, layout: Layout) -> Result<Findings, BenchError> {
    let results = groups::measure(rig, layout)?;
    let tables = format!("{}\n\n{}", legend(rig, rig.options.keys), results.throughput_table());
    Ok(Findings { tables, headlines: Vec::new(), probes_us: results.probes_us() })
}

fn legend(rig: &Rig, keys: u64) -> String {
    let (rounds, seconds, keys) = (rig.options.rounds, rig.options.seconds, figure(to_f64(keys)));
    format!(
        "Thousands of commands per second, with the servers' CPU µs per command in parentheses.\n\
         Medians of {rounds} × {seconds} s on {keys} keys."
    )
}

fn headline(name: &str, [writes, reads]: [f64; 2]) -> String {
    format!("{name} | {}× | {}×", figure(writes), figure(reads))
}

/// The load that comes closest to the 50 clients of the other headlines.
const HEADLINE_IN_FLIGHT: usize = 64;
const LATENCY: &str = "Latency of the same runs in ms, as p50 / p99.";
const UNOPTIMISED: &str =
    "**etcd's client was a debug build, which slows etcd. Use `--release`.**\n\n";
