//! What snapshots, or Valkey's rewrites of its log, cost while a large data set is overwritten at a fixed rate.
//!
//! The load is an open loop: latency counts from when a write was due, so a stall shows in full.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use super::page::Findings;
use crate::compare::contestant::{Contestant, Via};
use crate::compare::{Printed, run_bench};
use crate::cpu;
use crate::error::BenchError;
use crate::figures::{Spread, to_f64};
use crate::markdown::{figure, range, table};
use crate::nodes::Shape;
use crate::procfs::{counter, peak_with_children};
use crate::redis::server::key_count;
use crate::rig::Rig;

/// The figures of one run, in the order of `NAMES`.
type Figures = [f64; NAMES.len()];

const NAMES: [&str; 6] = [
    "p50, ms",
    "p99, ms",
    "p99.9, ms",
    "Bytes that the leader writes for a client's byte",
    "Peak memory of the leader with its child processes, MiB",
    "Restart of all three, s",
];

pub(super) fn measure(rig: &Rig, seconds: NonZeroU32) -> Result<Findings, BenchError> {
    let (rounds, keys) = (rig.options.rounds, rig.options.keys * KEYS_FACTOR);
    let (mut runs, mut probes_us) = ([Vec::new(), Vec::new()], Vec::new());
    for round in 0..rounds.get() {
        for system in [round % 2, 1 - round % 2] {
            let mut contestant = if system == 0 {
                Contestant::rewriting_valkey(rig)?
            } else {
                Contestant::sunstar(rig, &rig.sunstar, "Sunstar", Shape::forwarding(), Via::Leader)?
            };
            eprintln!("round {} | overwrites | {}", round + 1, contestant.name);
            probes_us.push(rig.probe()?);
            runs[system].push(overwrite(rig, &mut contestant, keys, seconds)?);
        }
    }
    let row = |(position, name): (usize, &&str)| {
        let cell = |runs: &Vec<Figures>| range(Spread::of(runs.iter().map(|run| run[position])));
        format!("{name} | {}", runs.each_ref().map(cell).join(" | "))
    };
    let tables = format!(
        "{} values of {VALUE_SIZE} bytes, and {} writes per second. Medians of {rounds} × {seconds} s.\n\n{}",
        figure(to_f64(keys)),
        figure(RATE.into()),
        table("Figure | Valkey | Sunstar", NAMES.iter().enumerate().map(row))
    );
    Ok(Findings { tables, headlines: Vec::new(), probes_us })
}

fn overwrite(
    rig: &Rig,
    contestant: &mut Contestant,
    keys: u64,
    seconds: NonZeroU32,
) -> Result<Figures, BenchError> {
    let address = contestant.address()?;
    let bench = |flags: &str| {
        let line = format!(
            "--protocol=resp --target={address} --keys={keys} --value-size={VALUE_SIZE} {flags}"
        );
        run_bench(&rig.sunstar, line.split(' '), &rig.interrupt)?.without_errors()
    };
    // A load that reads first creates every key.
    bench("--workload=get --duration=1ms")?;
    cpu::await_idle(&contestant.pids(), CATCH_UP_TIMEOUT)?;
    contestant.await_snapshots(rig)?;

    let leader = contestant.pids()[contestant.leader()?];
    let written_before = counter(leader, "io", "write_bytes")?;
    // The peak leaves out the filling, during which a primary buffers much for its replicas.
    let (Printed { ops, p50_us, p99_us, p999_us, .. }, peak_kib) =
        peak_with_children(leader, || {
            let printed = bench(&format!("--workload=put --rate={RATE} --duration={seconds}s"))?;
            contestant.check_replicas()?;
            // A process is charged with its child's writes only when the child has ended.
            contestant.await_snapshots(rig).map(|()| printed)
        })?;
    let written = counter(leader, "io", "write_bytes")? - written_before;

    contestant.kill();
    let began = Instant::now();
    contestant.restart(rig)?;
    rig.interrupt.wait_until("all keys are served again", RESTART_TIMEOUT, || {
        Ok(key_count(address).is_ok_and(|held| held == keys))
    })?;
    Ok([
        p50_us / 1e3,
        p99_us / 1e3,
        p999_us / 1e3,
        to_f64(written) / to_f64(ops * (KEY_SIZE + VALUE_SIZE)),
        to_f64(peak_kib) / 1024.0,
        began.elapsed().as_secs_f64(),
    ])
}

/// The number of keys, as a multiple of `--keys`.
const KEYS_FACTOR: u64 = 5;
const KEY_SIZE: u64 = 16;
const VALUE_SIZE: u64 = 1024;
/// Writes per second.
const RATE: u32 = 12_000;
/// How long to wait for replicas that have fallen behind while they were filled.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
const RESTART_TIMEOUT: Duration = Duration::from_mins(2);
