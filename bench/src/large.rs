//! Large values through the Redis port: time and peak memory by size, what they cost the small commands of their group,
//! and what it costs to change a little of one.

use std::fs;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde_json::{Value, json};
use sunstar_testbed::resp::{Connection, Reply};

use crate::child::{Interrupt, directory_in};
use crate::error::BenchError;
use crate::nodes::{self, Nodes, Shape};

/// What to run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Sizes of the value, in MiB. Each has a cluster of its own.
    #[arg(long, value_delimiter = ',', default_value = "1,10,100,500")]
    sizes: Vec<usize>,
    /// How often each is written and read.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    #[command(flatten)]
    paths: nodes::Paths,
}

/// A neighbour begins a command so often. One that is late counts from when it was due.
const INTERVAL: Duration = Duration::from_millis(10);

/// So many take turns. One alone would be busy nearly all the time, and so mostly wait for its own earlier commands.
const NEIGHBOURS: u32 = 10;

/// Commands of each kind that change a little.
const CHANGES: u32 = 300;

/// What the neighbour's p99 is to stay below, in milliseconds.
const P99_MAX_MS: f64 = 50.0;

/// Prints one JSON line for each size.
///
/// # Errors
/// If a command failed, or a value came back changed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let program = options.paths.program()?;
    for &size in &options.sizes {
        eprintln!("{size} MiB");
        let directory = directory_in(&options.paths.dir)?;
        let line = measure(&program, directory.path(), size, options.rounds.get(), &interrupt);
        println!("{}", interrupt.explain(line)?);
    }
    Ok(())
}

fn measure(
    program: &Path,
    directory: &Path,
    size: usize,
    rounds: usize,
    interrupt: &Interrupt,
) -> Result<Value, BenchError> {
    let shape = Shape {
        groups: NonZeroUsize::new(1),
        memory: Some(2 << 30),
        redis: true,
        ..Shape::default()
    };
    let nodes = Nodes::start_shaped(program, directory, shape, interrupt)?;
    let (address, mut value) = (nodes.gateways()[0], vec![0; size << 20]);
    fastrand::Rng::with_seed(1).fill(&mut value);
    let mut client = Connection::connect(address);
    call(&mut client, &[b"SET", b"short", b"x"])?;
    let (idle, is_over) = (peaks_mib(&nodes), AtomicBool::new(false));
    let (times, latencies) = std::thread::scope(|scope| {
        let (began, is_over) = (Instant::now(), &is_over);
        let start =
            |turn| scope.spawn(move || neighbour(address, began + turn * INTERVAL, is_over));
        let neighbours: Vec<_> = (0..NEIGHBOURS).map(start).collect();
        let times: Result<Vec<_>, _> = (0..rounds).map(|_| round(&mut client, &value)).collect();
        is_over.store(true, Ordering::Relaxed);
        let latencies = neighbours.into_iter().map(|it| it.join().expect("it does not panic"));
        (times, latencies.sum::<Result<Histogram<u64>, _>>())
    });
    let (times, latencies, peaks) = (times?, latencies?, peaks_mib(&nodes));
    let median = |which: usize| {
        let mut all: Vec<_> = times.iter().map(|both| both[which]).collect();
        all.sort_unstable();
        all[all.len() / 2].as_secs_f64()
    };
    let ms =
        |quantile| Duration::from_micros(latencies.value_at_quantile(quantile)).as_secs_f64() * 1e3;
    let growth: Vec<_> = peaks.iter().zip(idle).map(|(peak, idle)| peak - idle).collect();
    Ok(json!({
        "mib": size,
        "set_s": median(0),
        "get_s": median(1),
        "peak_growth_mib": growth,
        "neighbour": { "commands": latencies.len(), "p50_ms": ms(0.5), "p99_ms": ms(0.99), "max_ms": ms(1.0) },
        "append_long_to_short": long_to_short(&mut client, "APPEND", |_| vec!["x".to_owned()])?,
        "setbit_long_to_short": long_to_short(&mut client, "SETBIT", |at| vec![at.to_string(), "1".to_owned()])?,
        "holds": ms(0.99) < P99_MAX_MS,
    }))
}

/// How long it takes to write the value, and to read it.
fn round(client: &mut Connection, value: &[u8]) -> Result<[Duration; 2], BenchError> {
    let began = Instant::now();
    call(client, &[b"SET", b"long", value])?;
    let written = began.elapsed();
    let reply = call(client, &[b"GET", b"long"])?;
    let read = began.elapsed().saturating_sub(written);
    match reply {
        Reply::Bulk(bytes) if bytes == value => Ok([written, read]),
        _ => Err(BenchError::Failed("the value came back changed".to_owned())),
    }
}

/// Writes and reads a small key of the same group through the same node, and returns the latencies in microseconds.
fn neighbour(
    address: SocketAddr,
    mut due: Instant,
    is_over: &AtomicBool,
) -> Result<Histogram<u64>, BenchError> {
    let mut client = Connection::connect(address);
    let mut latencies = Histogram::new(3).expect("a valid precision");
    for name in [&b"INCR"[..], b"GET"].into_iter().cycle() {
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        call(&mut client, &[name, b"counter"])?;
        let micros = due.elapsed().as_micros().try_into().unwrap_or(u64::MAX);
        latencies.record(micros).expect("it grows as needed");
        due += NEIGHBOURS * INTERVAL;
        if is_over.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(latencies)
}

/// The time of a command on the long string, divided by that on the short one. They take turns.
fn long_to_short(
    client: &mut Connection,
    name: &str,
    arguments: impl Fn(u32) -> Vec<String>,
) -> Result<f64, BenchError> {
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..CHANGES {
        for (key, times) in ["long", "short"].into_iter().zip(&mut times) {
            let arguments = arguments(number);
            let words = [name, key].into_iter().chain(arguments.iter().map(String::as_str));
            let (words, began) = (words.map(str::as_bytes).collect::<Vec<_>>(), Instant::now());
            call(client, &words)?;
            times.push(began.elapsed());
        }
    }
    let [long, short] = times.map(|mut times| *times.select_nth_unstable(CHANGES as usize / 2).1);
    Ok(long.div_duration_f64(short))
}

fn call(client: &mut Connection, words: &[&[u8]]) -> Result<Reply, BenchError> {
    let name = String::from_utf8_lossy(words[0]);
    match client.call(words).map_err(BenchError::io(name.clone()))? {
        Reply::Error(text) => Err(BenchError::Failed(format!("{name}: {text}"))),
        reply => Ok(reply),
    }
}

/// The most memory that each node has had so far.
fn peaks_mib(nodes: &Nodes) -> Vec<u64> {
    let peak = |pid| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        line.split_whitespace().next()?.parse::<u64>().ok()
    };
    nodes.pids().into_iter().map(|pid| peak(pid).unwrap_or(0) >> 10).collect()
}
