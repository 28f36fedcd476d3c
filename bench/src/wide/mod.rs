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

/// What to measure, and how to reach the servers.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Measures only the commands whose names contain one of these, such as `hset,xgroup`.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Measures only values of this size.
    #[arg(long, value_enum)]
    size: Option<Size>,
    /// Sunstar's groups; without it, the server's default.
    #[arg(long)]
    groups: Option<NonZeroUsize>,
    /// Encrypts the connections to both servers.
    #[arg(long)]
    tls: bool,
    /// Sends Sunstar the commands on keys through the Rust client, and measures no others.
    #[arg(long)]
    native: bool,
    /// Turns of each server for each row.
    #[arg(long, default_value = "3")]
    rounds: NonZeroUsize,
    #[command(flatten)]
    paths: Paths,
    #[command(flatten)]
    valkey: ValkeyPrograms,
}

/// The result of one row at one size.
#[derive(Debug, Serialize)]
#[serde(tag = "kind", rename = "row")]
struct Line {
    row: String,
    data: Fixture,
    size: Size,
    calls: usize,
    sunstar_cpu_us: f64,
    valkey_cpu_us: f64,
    ratio: f64,
}

/// Measures and prints.
///
/// # Errors
/// If a program is missing, or a row fails. The other rows are measured first.
pub(crate) fn run(options: &Options) -> Result<(), BenchError> {
    let chosen = options.rows();
    if chosen.is_empty() {
        return Err(failed("no timed command has such a name and size"));
    }
    eprintln!("{} rows beside Valkey {}", chosen.len(), options.valkey.version()?);
    let (program, interrupt) = (options.paths.program()?, Interrupt::register()?);
    let directory = directory_in(&options.paths.dir)?;
    let (path, tls) = (directory.path(), options.tls);
    nodes::make_certificates(path);
    let shape = Shape { nodes: 1, groups: options.groups, tls, ..Shape::forwarding() };
    let node = Nodes::start_shaped(&program, path, shape, &interrupt)?;
    let valkey = Redis::start(&options.valkey.program("server"), path, true, tls, &interrupt)?;
    let tls = tls.then(|| ClientTls::from_files(&path.join("ca.pem"), None));
    let mut contest = connect(options, &node, &valkey, tls.transpose().map_err(failed)?)?;

    let mut lines = Vec::new();
    for (row, size) in &chosen {
        let outcome = contest.measure(row, *size);
        interrupt.check()?;
        let (row, data, size) = (row.name(), row.fixture, *size);
        match outcome {
            Ok((calls, [sunstar_cpu_us, valkey_cpu_us])) => {
                let ratio = sunstar_cpu_us / valkey_cpu_us;
                let line = Line { row, data, size, calls, sunstar_cpu_us, valkey_cpu_us, ratio };
                println!("{}", json!(line));
                lines.push(line);
            }
            Err(error) => eprintln!("`{row}` on {size:?} {data:?} failed: {error}"),
        }
    }
    if lines.len() < chosen.len() {
        return Err(failed(format!("{} rows failed", chosen.len() - lines.len())));
    }
    summarise(options, lines);
    Ok(())
}

impl Options {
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
    options: &Options,
    node: &Nodes,
    valkey: &Redis,
    tls: Option<ClientTls>,
) -> Result<Contest, BenchError> {
    let native =
        options.native.then(|| Native::connect(&node.targets(), tls.as_ref())).transpose()?;
    let servers = [
        Server { name: "Sunstar", pid: node.pids()[0], address: node.gateways()[0], native },
        Server { name: "Valkey", pid: valkey.pid(), address: valkey.address(), native: None },
    ];
    servers.iter().try_for_each(|it| Resp::subscribe(it.address, tls.as_ref()))?;
    Ok(Contest { servers, tls, rounds: options.rounds.get() })
}

/// Prints the commands that were left out and the summary, and on standard error the worst rows.
fn summarise(options: &Options, mut lines: Vec<Line>) {
    for command in rows::commands().filter(|it| options.includes(it.name)) {
        if let Some(reason) = rows::reason_to_leave_out(command) {
            println!("{}", json!({"kind": "left_out", "command": command.name, "reason": reason}));
        }
    }
    lines.sort_by(|a, b| b.ratio.total_cmp(&a.ratio));
    let (count, worst) = (lines.len(), &lines[..lines.len().min(WORST_SHOWN)]);
    let mean = (lines.iter().map(|it| it.ratio.ln()).sum::<f64>() / to_f64(count as u64)).exp();
    let above_2 = lines.iter().filter(|it| it.ratio > 2.0).count();
    let Options { groups, tls, native, .. } = options;
    println!(
        "{}",
        json!({"kind": "summary", "groups": groups, "tls": tls, "native": native, "rows": count,
            "geometric_mean": mean, "above_2": above_2, "worst": worst})
    );
    let cells = worst.iter().map(|it| {
        let figures = [it.sunstar_cpu_us, it.valkey_cpu_us, it.ratio].map(figure).join(" | ");
        format!("`{}` on {:?} {:?} | {figures}", it.row, it.size, it.data)
    });
    eprintln!("{}", table("Worst rows | Sunstar, CPU µs | Valkey, CPU µs | Ratio", cells));
    eprintln!("{mean:.2} of Valkey's CPU time over {count} rows; {above_2} are above 2");
}

const WORST_SHOWN: usize = 25;
