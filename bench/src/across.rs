//! Transactions, pipelines and reads across three groups, beside the same on one group.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use fastrand::Rng;
use serde_json::json;
use sunstar_testbed::resp::{Connection, Reply};

use crate::child::{Interrupt, directory_in};
use crate::error::BenchError;
use crate::nodes::{self, Nodes, Shape};

/// What to run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Clients of the workloads that have many. Each is a thread with one command or transaction in flight.
    #[arg(long, default_value_t = 200)]
    clients: usize,
    /// How long each workload runs on each cluster in a round.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// How often the two clusters take turns.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    /// The workloads to run, with commas between them. Without it, all.
    #[arg(long, value_delimiter = ',', value_parser = WORKLOADS.map(|it| it.name))]
    only: Vec<String>,
    #[command(flatten)]
    paths: nodes::Paths,
}

const KEYS: u32 = 10_000;

/// The lines that the client of this number sends at once.
type Operation = fn(&mut Rng, usize) -> Vec<String>;

struct Workload {
    name: &'static str,
    /// Without a number, `--clients`.
    clients: Option<usize>,
    /// The least ratio that it is to reach.
    wanted: f64,
    operation: Operation,
    /// What a few other clients do meanwhile. That is not counted.
    beside: Option<Operation>,
}

const fn workload(
    name: &'static str,
    clients: Option<usize>,
    wanted: f64,
    operation: Operation,
) -> Workload {
    Workload { name, clients, wanted, operation, beside: None }
}

const FEW: usize = 12;

const WORKLOADS: [Workload; 10] = [
    // Of three groups, these keys are in two.
    workload("lone", Some(1), 1.0 / 3.5, |_, _| transfer("a", "b")),
    workload("hot_pair", Some(FEW), 0.3, |_, _| transfer("a", "b")),
    workload("transfers", None, 0.4, |random, _| transfer(&key(random), &key(random))),
    workload("hot_key", None, 0.3, |random, _| transfer(&key(random), "hot")),
    workload("mget", None, 0.5, |random, _| vec![line("MGET", 10, |_| key(random))]),
    workload("wide_mset", Some(FEW), 0.4, |_, client| {
        vec![line("MSET", 100, |at| format!("own:{client}:{at} 1"))]
    }),
    workload("set_pipelines", Some(50), 0.7, sets),
    workload("get_pipelines", Some(50), 0.7, |random, _| {
        (0..32).map(|_| format!("GET {}", wide_key(random))).collect()
    }),
    workload("mset_pipeline", Some(1), 0.1, |random, _| {
        (0..3_000).map(|_| line("MSET", 2, |_| format!("{} 1", wide_key(random)))).collect()
    }),
    Workload {
        beside: Some(sets),
        ..workload("mget_beside_sets", Some(1), 1.0 / 3.0, |_, _| {
            vec![line("MGET", 500, |at| format!("idle:{at}"))]
        })
    },
];

/// Prints one JSON line for each workload.
///
/// # Errors
/// If a command failed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let program = options.paths.program()?;
    let directories = [directory_in(&options.paths.dir)?, directory_in(&options.paths.dir)?];
    let start = |at: usize, groups| {
        let shape = Shape {
            groups: NonZeroUsize::new(groups),
            redis: true,
            forward: true,
            ..Shape::default()
        };
        Nodes::start_shaped(&program, directories[at].path(), shape, &interrupt)
    };
    let (one, three) = (start(0, 1)?, start(1, 3)?);
    let duration = Duration::from_secs_f64(options.seconds);
    let is_chosen =
        |it: &&Workload| options.only.is_empty() || options.only.iter().any(|name| name == it.name);
    for &Workload { name, clients, wanted, operation, beside } in WORKLOADS.iter().filter(is_chosen)
    {
        let measure = |gateways: &[SocketAddr]| {
            std::thread::scope(|scope| {
                let others =
                    beside.map(|it| scope.spawn(move || rate(gateways, FEW, duration, it)));
                let own = rate(gateways, clients.unwrap_or(options.clients), duration, operation);
                others.map(|it| it.join().expect("it does not panic")).transpose().and(own)
            })
        };
        let round = |_| Ok([measure(&one.gateways())?, measure(&three.gateways())?]);
        let rounds: Vec<_> = interrupt.explain((0..options.rounds.get()).map(round).collect())?;
        let median = |figure: fn(&[f64; 2]) -> f64| {
            let mut all: Vec<_> = rounds.iter().map(figure).collect();
            all.sort_by(f64::total_cmp);
            all[all.len() / 2]
        };
        let ratio = median(|[one, three]| three / one);
        let (one, three) = (median(|both| both[0]), median(|both| both[1]));
        println!(
            "{}",
            json!({ "workload": name, "one_group": one, "three_groups": three, "ratio": ratio, "holds": ratio >= wanted })
        );
    }
    Ok(())
}

/// Operations a second of so many clients, which are spread over the nodes.
fn rate(
    gateways: &[SocketAddr],
    clients: usize,
    duration: Duration,
    operation: Operation,
) -> Result<f64, BenchError> {
    let connections: Vec<_> = gateways
        .iter()
        .cycle()
        .take(clients)
        .map(|&gateway| Connection::connect(gateway))
        .collect();
    let began = Instant::now();
    let drive = |mut connection: Connection, client: usize| {
        let (mut random, mut count) = (Rng::with_seed(client as u64), 0_u32);
        while began.elapsed() < duration {
            let lines = operation(&mut random, client);
            let commands: Vec<Vec<_>> =
                lines.iter().map(|line| line.split(' ').collect()).collect();
            connection.send_all(&commands).map_err(BenchError::io("a command"))?;
            for _ in &lines {
                if let Reply::Error(error) =
                    connection.receive().map_err(BenchError::io("a reply"))?
                {
                    return Err(BenchError::Failed(error));
                }
            }
            count += 1;
        }
        Ok(count)
    };
    let count: Result<u32, _> = std::thread::scope(|scope| {
        let spawn = |(connection, client)| scope.spawn(move || drive(connection, client));
        let threads: Vec<_> = connections.into_iter().zip(0..).map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).sum()
    });
    Ok(f64::from(count?) / began.elapsed().as_secs_f64())
}

fn key(random: &mut Rng) -> String {
    format!("account:{}", random.u32(..KEYS))
}

/// One of so many that pipelines seldom meet.
fn wide_key(random: &mut Rng) -> String {
    format!("key:{}", random.u32(..10 * KEYS))
}

fn sets(random: &mut Rng, _: usize) -> Vec<String> {
    (0..32).map(|_| format!("SET {} 1", wide_key(random))).collect()
}

fn line(command: &str, count: usize, words: impl FnMut(usize) -> String) -> String {
    format!("{command} {}", (0..count).map(words).collect::<Vec<_>>().join(" "))
}

fn transfer(from: &str, to: &str) -> Vec<String> {
    vec!["MULTI".to_owned(), format!("DECR {from}"), format!("INCR {to}"), "EXEC".to_owned()]
}
