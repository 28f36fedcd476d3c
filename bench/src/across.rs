//! Transactions and reads across three groups, beside the same on one group.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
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
    /// The data directories go under it.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// The sunstar program; without it, built by cargo, or the one beside this program.
    #[arg(long)]
    sunstar: Option<PathBuf>,
}

const KEYS: u32 = 10_000;

/// Its name, whether it has many clients, the least ratio that it is to reach, and the lines of one operation.
type Workload = (&'static str, bool, f64, fn(&mut Rng) -> Vec<String>);

const WORKLOADS: [Workload; 4] = [
    // Of three groups, these keys are in two.
    ("lone", false, 1.0 / 3.5, |_| transfer("a", "b")),
    ("transfers", true, 0.4, |random| transfer(&key(random), &key(random))),
    ("hot_key", true, 0.3, |random| transfer(&key(random), "hot")),
    ("mget", true, 0.5, |random| {
        vec![format!("MGET {}", [(); 10].map(|()| key(random)).join(" "))]
    }),
];

/// Prints one JSON line for each workload.
///
/// # Errors
/// If a command failed.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let interrupt = Interrupt::register()?;
    let program = nodes::find(options.sunstar.as_deref())?;
    let directories = [directory_in(&options.dir)?, directory_in(&options.dir)?];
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
    for (name, is_crowd, wanted, operation) in WORKLOADS {
        let load =
            (if is_crowd { options.clients } else { 1 }, Duration::from_secs_f64(options.seconds));
        let round =
            |_| Ok([rate(&one.doors(), load, operation)?, rate(&three.doors(), load, operation)?]);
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
    doors: &[SocketAddr],
    (clients, duration): (usize, Duration),
    operation: fn(&mut Rng) -> Vec<String>,
) -> Result<f64, BenchError> {
    let connections: Vec<_> =
        doors.iter().cycle().take(clients).map(|&door| Connection::connect(door)).collect();
    let began = Instant::now();
    let drive = |mut connection: Connection, seed| {
        let (mut random, mut count) = (Rng::with_seed(seed), 0_u32);
        while began.elapsed() < duration {
            let lines = operation(&mut random);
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
        let spawn = |(connection, seed)| scope.spawn(move || drive(connection, seed));
        let threads: Vec<_> = connections.into_iter().zip(0..).map(spawn).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).sum()
    });
    Ok(f64::from(count?) / began.elapsed().as_secs_f64())
}

fn key(random: &mut Rng) -> String {
    format!("account:{}", random.u32(..KEYS))
}

fn transfer(from: &str, to: &str) -> Vec<String> {
    vec!["MULTI".to_owned(), format!("DECR {from}"), format!("INCR {to}"), "EXEC".to_owned()]
}
