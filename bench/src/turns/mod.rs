//! What a write costs the reactors, by how many groups share the work: CPU time of the protocol alone.
//!
//! Three nodes of one core each, in one thread: real reactors with real frames, without sockets, disks or
//! system calls (`cluster`). Clients keep so many writes under way (`client`). Everything is counted that
//! the servers do with them, and nothing else, and each run does the same: `valgrind --tool=callgrind`
//! counts its instructions to the last one, whatever else the machine does.

mod client;
mod cluster;
mod gateway;
mod options;

use serde_json::{Value, json};

use self::client::Clients;
use self::cluster::{Cluster, NODES};
pub(crate) use self::options::Options;
use crate::cpu;
use crate::error::BenchError;
use crate::figures::{Spread, median};

/// Bytes that a CPU's caches take in at once.
const LINE_BYTES: usize = 64;

/// Measures clusters that differ in their number of groups, prints one JSON line for each.
///
/// # Errors
/// If a write failed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    for &led in &options.led_by_core {
        let mut cluster = Cluster::new(led * NODES, options.entries_memory)?;
        let mut line = if let Some(command) = options.redis {
            json!({ "commands": gateway::work(options, &mut cluster, command)? })
        } else {
            let mut clients = Clients::new(&mut cluster, options)?;
            let run = if options.uncounted { work } else { compare };
            run(options, &mut cluster, &mut clients)?
        };
        line["led_by_core"] = led.into();
        println!("{line}");
    }
    Ok(())
}

/// Does the work of one measurement.
fn work(
    options: &Options,
    cluster: &mut Cluster,
    clients: &mut Clients,
) -> Result<Value, BenchError> {
    let (writes, entries) = (clients.answered(), cluster.entries());
    for _ in 0..options.turns {
        turn_to_count(cluster);
        clients.turn(cluster)?;
    }
    let (writes, entries) = (clients.answered() - writes, cluster.entries() - entries);
    Ok(json!({ "writes": writes, "entries": entries }))
}

fn compare(
    options: &Options,
    cluster: &mut Cluster,
    clients: &mut Clients,
) -> Result<Value, BenchError> {
    let mut crowd = vec![0; options.crowd];
    let measured =
        (0..options.rounds).map(|_| measure(cluster, clients, options.turns, &mut crowd));
    let measured: Vec<Figures> = measured.collect::<Result<_, _>>()?;
    Ok(json!({
        "writes_per_entry": median(measured.iter().map(|run| run.writes / run.entries)),
        "ns_per_write": Spread::of(measured.iter().map(|run| run.nanoseconds / run.writes)),
        "ns_per_entry": median(measured.iter().map(|run| run.nanoseconds / run.entries)),
        "ns_per_turn": median(measured.iter().map(|run| run.nanoseconds / run.turns)),
    }))
}

/// What is to be counted, and nothing else, by a name that can be told to a profiler.
#[inline(never)]
fn turn_to_count(cluster: &mut Cluster) {
    cluster.turn(|| {});
}

/// What one measurement came to.
struct Figures {
    writes: f64,
    entries: f64,
    /// Of all nodes.
    turns: f64,
    /// The CPU time of all nodes.
    nanoseconds: f64,
}

fn measure(
    cluster: &mut Cluster,
    clients: &mut Clients,
    turns: u32,
    crowd: &mut [u8],
) -> Result<Figures, BenchError> {
    let (writes, entries) = (clients.answered(), cluster.entries());
    let mut used = std::time::Duration::ZERO;
    for _ in 0..turns {
        let (before, mut apart) = (cpu::own(), std::time::Duration::ZERO);
        cluster.turn(|| {
            if !crowd.is_empty() {
                let before = cpu::own();
                crowd.iter_mut().step_by(LINE_BYTES).for_each(|byte| *byte = byte.wrapping_add(1));
                std::hint::black_box(&mut *crowd);
                apart += cpu::own().saturating_sub(before);
            }
        });
        used += cpu::own().saturating_sub(before + apart);
        clients.turn(cluster)?;
    }
    let count = |number: u64| f64::from(u32::try_from(number).expect("a few millions"));
    Ok(Figures {
        writes: count(clients.answered() - writes),
        entries: count(cluster.entries() - entries),
        turns: f64::from(turns * NODES),
        nanoseconds: used.as_secs_f64() * 1e9,
    })
}
