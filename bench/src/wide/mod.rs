//! The CPU time of every command, on one durable node beside one Valkey with a synced log.
//!
//! ```text
//! table of commands ─▶ rows ─▶ calls and their keys (data) ─▶ turns on both servers (contest, client)
//! ```

mod client;
mod contest;
mod data;
mod rows;

use std::num::NonZeroUsize;
use std::path::Path;

use serde::Serialize;
use serde_json::json;
use sunstar::client::ClientTls;

use self::client::{Native, Resp, failed};
use self::contest::{Contest, Server};
use self::data::{Fixture, Size};
use self::rows::Row;
use crate::child::{Interrupt, directory_in};
use crate::error::BenchError;
use crate::figures::to_f64;
use crate::markdown::{figure, table};
use crate::nodes::{self, Nodes, Paths, Shape};
use crate::redis::server::Redis;
use crate::rig::ValkeyPrograms;

/// What to measure, and with which programs.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    #[command(flatten)]
    work: Work,
    /// Turns of each server for each row.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    #[command(flatten)]
    paths: Paths,
    #[command(flatten)]
    valkey: ValkeyPrograms,
}

/// The rows, and how the servers take them.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct Work {
    /// Measures only the commands whose names contain one of these, such as `hset,xgroup`.
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Measures only values of this size.
    #[arg(long, value_enum)]
    pub(crate) size: Option<Size>,
    /// Sunstar's groups; without it, the server's default.
    #[arg(long)]
    pub(crate) groups: Option<NonZeroUsize>,
    /// Encrypts the connections to both servers.
    #[arg(long)]
    pub(crate) tls: bool,
    /// Sends Sunstar the commands on keys through the Rust client, and measures no others.
    #[arg(long)]
    pub(crate) native: bool,
}

/// The servers, and the directory for their data.
#[derive(Clone, Copy)]
pub(crate) struct Programs<'a> {
    pub(crate) sunstar: &'a Path,
    pub(crate) valkey: &'a ValkeyPrograms,
    pub(crate) dir: &'a Path,
}

/// The result of all rows.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename = "summary")]
pub(crate) struct Summary {
    groups: Option<NonZeroUsize>,
    tls: bool,
    native: bool,
    pub(crate) rows: usize,
    pub(crate) geometric_mean: f64,
    pub(crate) above_2: usize,
    pub(crate) worst: Vec<Line>,
}

/// The result of one row at one size.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename = "row")]
pub(crate) struct Line {
    pub(crate) row: String,
    data: Fixture,
    size: Size,
    calls: usize,
    sunstar_cpu_us: f64,
    valkey_cpu_us: f64,
    pub(crate) ratio: f64,
}

/// Measures and prints.
///
/// # Errors
/// If a program is missing, or a row fails. The other rows are measured first.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let (program, interrupt) = (options.paths.program()?, Interrupt::register()?);
    let (work, rounds) = (&options.work, options.rounds);
    let programs = Programs { sunstar: &program, valkey: &options.valkey, dir: &options.paths.dir };
    let summary = measure(work, programs, rounds, &interrupt, |line| println!("{}", json!(line)))?;
    for command in rows::commands().filter(|it| work.includes(it.name)) {
        if let Some(reason) = rows::reason_to_leave_out(command) {
            println!("{}", json!({"kind": "left_out", "command": command.name, "reason": reason}));
        }
    }
    println!("{}", json!(summary));
    let Summary { rows, geometric_mean, above_2, worst, .. } = summary;
    let cells = worst.iter().map(|it| {
        let figures = [it.sunstar_cpu_us, it.valkey_cpu_us, it.ratio].map(figure).join(" | ");
        format!("`{}` on {:?} {:?} | {figures}", it.row, it.size, it.data)
    });
    eprintln!("{}", table("Worst rows | Sunstar, CPU µs | Valkey, CPU µs | Ratio", cells));
    eprintln!("{geometric_mean:.2} of Valkey's CPU time over {rows} rows; {above_2} are above 2");
    Ok(())
}

/// Measures the rows of `work`, and passes each to `measured` as soon as it is done.
///
/// # Errors
/// As [`run`].
pub(crate) fn measure(
    work: &Work,
    programs: Programs<'_>,
    rounds: NonZeroUsize,
    interrupt: &Interrupt,
    measured: impl Fn(&Line),
) -> Result<Summary, BenchError> {
    let chosen = work.rows();
    if chosen.is_empty() {
        return Err(failed("no timed command has such a name and size"));
    }
    eprintln!("{} rows beside Valkey {}", chosen.len(), programs.valkey.version()?);
    let directory = directory_in(programs.dir)?;
    let (path, tls) = (directory.path(), work.tls);
    nodes::make_certificates(path);
    let shape = Shape { nodes: 1, groups: work.groups, tls, ..Shape::forwarding() };
    let node = Nodes::start_shaped(programs.sunstar, path, shape, interrupt)?;
    let valkey = Redis::start(&programs.valkey.program("server"), path, true, tls, interrupt)?;
    let tls = tls.then(|| ClientTls::from_files(&path.join("ca.pem"), None));
    let mut contest = connect(work, rounds, &node, &valkey, tls.transpose().map_err(failed)?)?;

    let mut lines = Vec::new();
    for (row, size) in &chosen {
        let outcome = contest.measure(row, *size);
        interrupt.check()?;
        let (row, data, size) = (row.name(), row.fixture, *size);
        match outcome {
            Ok((calls, [sunstar_cpu_us, valkey_cpu_us])) => {
                let ratio = sunstar_cpu_us / valkey_cpu_us;
                let line = Line { row, data, size, calls, sunstar_cpu_us, valkey_cpu_us, ratio };
                measured(&line);
                lines.push(line);
            }
            Err(error) => eprintln!("`{row}` on {size:?} {data:?} failed: {error}"),
        }
    }
    if lines.len() < chosen.len() {
        return Err(failed(format!("{} rows failed", chosen.len() - lines.len())));
    }
    Ok(summarise(work, lines))
}

impl Work {
    fn rows(&self) -> Vec<(Row, Size)> {
        let rows = rows::all().into_iter().filter(|row| {
            (row.is_keyed() || !self.native) && row.commands().any(|it| self.includes(it.name))
        });
        let sized =
            rows.flat_map(|row| row.fixture.sizes().iter().map(move |&it| (row.clone(), it)));
        sized.filter(|(_, size)| self.size.is_none_or(|it| it == *size)).collect()
    }

    fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|it| name.contains(&it.to_lowercase()))
    }
}

fn connect(
    work: &Work,
    rounds: NonZeroUsize,
    node: &Nodes,
    valkey: &Redis,
    tls: Option<ClientTls>,
) -> Result<Contest, BenchError> {
    let native = work.native.then(|| Native::connect(&node.targets(), tls.as_ref())).transpose()?;
    let servers = [
        Server { name: "Sunstar", pid: node.pids()[0], address: node.gateways()[0], native },
        Server { name: "Valkey", pid: valkey.pid(), address: valkey.address(), native: None },
    ];
    servers.iter().try_for_each(|it| Resp::subscribe(it.address, tls.as_ref()))?;
    Ok(Contest { servers, tls, rounds: rounds.get() })
}

fn summarise(&Work { groups, tls, native, .. }: &Work, mut lines: Vec<Line>) -> Summary {
    let rows = lines.len();
    let geometric_mean =
        (lines.iter().map(|it| it.ratio.ln()).sum::<f64>() / to_f64(rows as u64)).exp();
    let above_2 = lines.iter().filter(|it| it.ratio > 2.0).count();
    lines.sort_by(|a, b| b.ratio.total_cmp(&a.ratio));
    lines.truncate(WORST_SHOWN);
    Summary { groups, tls, native, rows, geometric_mean, above_2, worst: lines }
}

const WORST_SHOWN: usize = 25;
