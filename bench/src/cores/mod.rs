//! How one node's throughput grows with its cores: on real ones if the machine has enough, and otherwise on slow ones.

mod throttle;

use std::num::NonZeroUsize;

use serde_json::json;

use self::throttle::Throttle;
use crate::compare::{Begin, Operation, bench_natively};
use crate::error::BenchError;
use crate::figures::{Spread, to_f64};
use crate::markdown::{figure, range, table};
use crate::nodes::{Nodes, Shape};
use crate::rig::{self, Load, Rig, SET, VALUE_SIZE};

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Cores to compare with one. They are real if the machine has twice as many CPUs.
    #[arg(long, default_value_t = CORES, value_parser = clap::value_parser!(u16).range(2..=64))]
    cores: u16,
    #[command(flatten)]
    rig: rig::Options,
}

/// Cores of the manual's table.
pub(crate) const CORES: u16 = 8;

/// With tabs, because spaces separate the words of a command.
const SCRIPT: &str = "for\ti=1,20\tdo\tredis.call('INCR',KEYS[1])\tend";

const NATIVE: &str = "Native writes";
const NATIVE_IN_FLIGHT: usize = 8_192;

/// Commands per second.
pub(crate) struct Growth {
    cores: usize,
    are_real: bool,
    /// One core comes first.
    systems: Vec<&'static str>,
    loads: Vec<String>,
    /// By round, system and load.
    rates: Vec<Vec<Vec<f64>>>,
}

/// Prints a JSON line for each system and load, and a table on standard error.
///
/// # Errors
/// If a program or a right is missing, or a command fails.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    options.rig.valkey.version()?;
    let rig = Rig::new(&options.rig)?;
    let growth = rig.interrupt.explain(measure(&rig, options.cores.into()))?;
    for (system, name) in growth.systems.iter().enumerate() {
        for (load, load_name) in growth.loads.iter().enumerate() {
            let line = json!({
                "cores": if system == 0 { 1 } else { growth.cores },
                "real_cores": growth.are_real,
                "system": name,
                "load": load_name,
                "ops_per_s": growth.rate(system, load),
                "over_one_core": growth.ratio(system, load),
            });
            println!("{line}");
        }
    }
    eprint!("{}", growth.describe(&rig));
    Ok(())
}

/// Measures one core, and so many with their keys in one group and in a group each.
///
/// # Errors
/// If a right is missing, or a command fails.
pub(crate) fn measure(rig: &Rig, cores: usize) -> Result<Growth, BenchError> {
    let cpus = std::thread::available_parallelism().map_err(BenchError::io("counting CPUs"))?;
    let are_real = cpus.get() >= 2 * cores;
    let one = Shape { nodes: 1, polls: are_real, ..Shape::forwarding() };
    let with_groups = |count| Shape { cores, groups: NonZeroUsize::new(count), ..one };
    let systems = [
        ("One core", one),
        ("One group", with_groups(1)),
        ("Spread", with_groups(cores)),
        ("Spread, unordered", Shape { unordered: true, ..with_groups(cores) }),
    ];
    let crowd = |load: Load| Load { clients: if load.pipeline > 1 { 200 } else { 400 }, ..load };
    let script = Load::new("Script of 20 `INCR`", &format!("EVAL {SCRIPT} 1 count:__rand_int__"));
    let loads = [Load::set(), Load::set().pipelined(), Load::get().pipelined(), script].map(crowd);
    let names = loads.iter().map(|it| format!("{}, {} × {}", it.name, it.clients, it.pipeline));
    let mut growth = Growth {
        cores,
        are_real,
        systems: systems.map(|(name, _)| name).into(),
        loads: names.chain([NATIVE.to_owned()]).collect(),
        rates: Vec::new(),
    };
    for round in 1..=rig.options.rounds.get() {
        let turn = |&(name, shape): &(&str, Shape)| {
            eprintln!("round {round} | {name}");
            let (_directory, nodes) = rig.start_sunstar(shape)?;
            rig.fill(nodes.gateways()[0], SET, rig.options.keys, VALUE_SIZE)?;
            let _throttle =
                (!are_real).then(|| Throttle::apply(nodes.pids()[0], cores)).transpose()?;
            rates(rig, &nodes, &loads, if are_real { cores } else { 1 })
        };
        growth.rates.push(systems.iter().map(turn).collect::<Result<_, _>>()?);
    }
    Ok(growth)
}

/// That of each load, and then of native writes. The clients run in so many `threads`.
fn rates(rig: &Rig, nodes: &Nodes, loads: &[Load], threads: usize) -> Result<Vec<f64>, BenchError> {
    let mut rates = Vec::new();
    for load in loads {
        let drove = rig.drive_warm(nodes.gateways()[0], load, threads)?;
        rates.push(to_f64(drove.ops) / drove.seconds);
    }
    let native = |seed| {
        let begin = Begin {
            operation: Operation::Write,
            outstanding: NATIVE_IN_FLIGHT / threads,
            value_size: 16,
            keys: rig.options.keys,
            seconds: rig.options.seconds.get().into(),
            warmup: 1.0,
            seed,
            preload: false,
        };
        bench_natively(&rig.sunstar, nodes, 4, &begin, &rig.interrupt).map(|run| run.ops_per_s)
    };
    let sum: Result<f64, _> = std::thread::scope(|scope| {
        let clients: Vec<_> =
            (1..=threads as u64).map(|seed| scope.spawn(move || native(seed))).collect();
        clients.into_iter().map(|client| client.join().expect("it does not panic")).sum()
    });
    rates.push(sum?);
    Ok(rates)
}

impl Growth {
    /// A legend and a table in Markdown.
    pub(crate) fn describe(&self, rig: &Rig) -> String {
        let (cores, rounds, seconds) = (self.cores, rig.options.rounds, rig.options.seconds);
        let kind = if self.are_real {
            "These are real cores.".to_owned()
        } else {
            format!("These are slow cores: each gets 1/{cores} of a CPU.")
        };
        let row = |(load, name): (usize, &String)| {
            let ratios = (1..self.systems.len()).map(|system| range(self.ratio(system, load)));
            let one = figure(self.rate(0, load).median / 1e3);
            format!("{name} | {one} | {}", ratios.collect::<Vec<_>>().join(" | "))
        };
        let head = format!("Load, clients × pipeline | {}", self.systems.join(" | "));
        format!(
            "Thousands of commands per second on one core, and how many times as many on {cores}.\n\
             {kind} Medians of {rounds} × {seconds} s.\n\n{}",
            table(&head, self.loads.iter().enumerate().map(row))
        )
    }

    /// Rows for the README, with a group for each core: native writes, and pipelines of plain clients.
    pub(crate) fn headlines(&self) -> Vec<String> {
        let (cores, kind) = (self.cores, if self.are_real { "" } else { " slow" });
        let (spread, set, get, native) = (2, 1, 2, self.loads.len() - 1);
        let [set, get, native] = [set, get, native].map(|it| figure(self.ratio(spread, it).median));
        vec![format!("{cores}{kind} cores over one | {native}× | {set}× | {get}×")]
    }

    fn rate(&self, system: usize, load: usize) -> Spread {
        Spread::of(self.rates.iter().map(|round| round[system][load]))
    }

    fn ratio(&self, system: usize, load: usize) -> Spread {
        Spread::of(self.rates.iter().map(|round| round[system][load] / round[0][load]))
    }
}
