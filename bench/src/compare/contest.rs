//! Several systems take turns under the same Redis loads.
//!
//! ```text
//! fill and warm up each │ for each round and load: probe the disk, then each system in changing order
//! ```
//!
//! The two runs of a ratio are only seconds apart, because a shared machine's speed drifts.

use std::time::Duration;

use super::contestant::Contestant;
use super::results::{Results, Row, Sample, System};
use crate::cpu;
use crate::error::BenchError;
use crate::figures::{Run, to_f64};
use crate::rig::{Load, Rig, SET, VALUE_SIZE};

/// Measures every contestant under its loads. The first is the reference of the ratios, and the second the subject.
///
/// # Errors
/// If a command fails or a server ends.
pub(super) fn run(
    rig: &Rig,
    contestants: &mut [Contestant],
    loads: impl IntoIterator<Item = Load>,
) -> Result<Results, BenchError> {
    let count = contestants.len();
    let empty = |load| Row { load, samples: vec![Vec::new(); count] };
    let mut rows: Vec<_> = loads.into_iter().map(empty).collect();
    let mut systems = Vec::new();
    for contestant in &mut *contestants {
        eprintln!("warming up {}", contestant.name);
        take_turn(contestant, |it| warm_up(rig, it, &rows))?;
        let is_variant = contestant.only.is_some();
        systems.push(System { name: contestant.name.clone(), is_variant, groups: None });
    }
    let mut probes_us = Vec::new();
    for round in 0..rig.options.rounds.get() {
        for row in &mut rows {
            probes_us.push(rig.probe()?);
            for position in order(round, count) {
                let contestant = &mut contestants[position];
                if !runs(contestant, &row.load) {
                    continue;
                }
                eprint!("round {} | {} | {}: ", round + 1, row.load.label(), contestant.name);
                let (sample, groups) =
                    take_turn(contestant, |it| Ok((measure(rig, it, &row.load)?, it.groups()?)))?;
                eprintln!("{:.0}/s, leader {:.2} µs", sample.run.ops_per_s, sample.leader_cpu_us);
                row.samples[position].push(sample);
                systems[position].groups = groups;
            }
        }
    }
    Ok(Results { systems, rows, probes_us })
}

/// The order of the turns in a round. It rotates and changes its direction, because a system pays for what the one
/// before it left to the disk and the kernel, and must not always follow the same one.
fn order(round: usize, count: usize) -> impl Iterator<Item = usize> {
    let step = if round.is_multiple_of(2) { 1 } else { count - 1 };
    (0..count).map(move |turn| (round + turn * step) % count)
}

fn runs(contestant: &Contestant, load: &Load) -> bool {
    contestant.only.as_ref().is_none_or(|only| only == load)
}

/// Lets the system run for `work`, and leaves the machine quiet for the next one.
fn take_turn<T>(
    contestant: &mut Contestant,
    work: impl FnOnce(&Contestant) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    contestant.resume()?;
    let result = work(contestant)?;
    cpu::await_idle(&contestant.pids(), IDLE_TIMEOUT)?;
    contestant.suspend()?;
    Ok(result)
}

/// Creates all data that the loads touch, so that the first round finds what the last one does.
fn warm_up(rig: &Rig, contestant: &Contestant, rows: &[Row]) -> Result<(), BenchError> {
    let address = contestant.address()?;
    rig.fill(address, SET, rig.options.keys, VALUE_SIZE)?;
    let mut loads = rows.iter().map(|row| &row.load).filter(|load| runs(contestant, load));
    loads.try_for_each(|load| rig.warm_up(address, load))
}

fn measure(rig: &Rig, contestant: &Contestant, load: &Load) -> Result<Sample, BenchError> {
    let (address, pids, leader) = (contestant.address()?, contestant.pids(), contestant.leader()?);
    cpu::await_idle(&pids, IDLE_TIMEOUT)?;
    let (drove, cpu_s) = rig.drive(address, load, &pids)?;
    contestant.check_replicas()?;
    let per_op_us = |seconds: f64| seconds * 1e6 / to_f64(drove.ops);
    Ok(Sample {
        run: Run::new(&drove, cpu_s.iter().sum()),
        leader_cpu_us: per_op_us(cpu_s[leader]),
        busiest_cpu_us: per_op_us(cpu_s.iter().copied().fold(0.0, f64::max)),
    })
}

const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_six_rounds_three_systems_take_their_turns_in_every_order() {
        let mut orders: Vec<Vec<_>> = (0..6).map(|round| order(round, 3).collect()).collect();
        orders.sort();
        assert_eq!(orders, [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]]);
    }
}
