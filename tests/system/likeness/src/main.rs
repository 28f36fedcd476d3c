//! `sunstar-likeness` checks that a node's replies match those of Redis byte for byte.
//!
//! ```text
//!  seed ─▶ grammar ─▶ lines ─┬─▶ a node ────────┐
//!                            └─▶ a redis-server ┴─▶ the same bytes, a reasoned exception, or a difference
//! ```
//!
//! Every command that the node serves is in the grammar, or in a list that says why it cannot be compared.
//! Redis 7.4 is asked about all that it has. Redis 8 and Valkey 9 get the rules of `collections/commands.txt` that name them.
//! Exit code 0: there is no difference. The same seed makes the same lines.

mod acl;
mod burst;
mod collections;
mod commands;
mod connection;
mod coverage;
mod effects;
mod exceptions;
mod grammar;
mod reference;
mod reply;
mod report;
mod servers;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use burst::Pair;
use collections::Rules;
use connection::{Connection, words};
use grammar::Grammar;
use reference::Reference;
use report::Report;
use servers::{Result, Servers, Trouble};

/// Gives the same commands to a node and to Redis or Valkey, and compares what they answer.
#[derive(Debug, Parser)]
#[command(name = "sunstar-likeness", version)]
struct Arguments {
    /// How many commands.
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    lines: usize,
    /// How many more on hashes, lists, sets, sorted sets and what builds on them.
    #[arg(long, default_value_t = 20_000, value_name = "COUNT")]
    collection_lines: usize,
    /// How many more, mostly malformed, whose keys are asked for.
    #[arg(long, default_value_t = 4_000, value_name = "COUNT")]
    key_lines: usize,
    /// How many calls on several keys, whose keyspace events and invalidations are compared too.
    #[arg(long, default_value_t = 2_000, value_name = "COUNT")]
    effect_calls: usize,
    /// Which ones.
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    seed: u64,
    /// How many users of random rules.
    #[arg(long, default_value_t = 300, value_name = "COUNT")]
    users: usize,
    /// How many groups the node has. With several, the keys have no common tag.
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    groups: u32,
    /// Only commands whose names begin so, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// Only these rules of `commands.txt`, such as `hash,zset`.
    #[arg(long, value_delimiter = ',', value_name = "RULES", conflicts_with = "only")]
    families: Vec<String>,
    /// The server to compare with: Redis 7.4, Redis 8.8 or Valkey 9.
    #[arg(long, default_value = "redis-server", value_name = "PROGRAM")]
    redis: PathBuf,
    /// The server to check [default: the `sunstar` beside this program]
    #[arg(long, value_name = "PATH")]
    server: Option<PathBuf>,
}

/// Commands that are sent at once.
const BURST: usize = 40;

fn main() -> ExitCode {
    match perform(&Arguments::parse()) {
        Ok(report) => {
            println!("{report}");
            ExitCode::from(u8::from(!report.is_clean()))
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn perform(arguments: &Arguments) -> Result<Report> {
    let servers = Servers::start(arguments.server.as_deref(), &arguments.redis, arguments.groups)?;
    let mut report = Report::default();
    if arguments.only.is_empty() && arguments.families.is_empty() {
        coverage::compare(&servers, &mut report)?;
    }
    if servers.reference == Reference::Redis7 && arguments.families.is_empty() {
        compare_bursts(&servers, arguments, &mut report)?;
    }
    if arguments.only.is_empty() {
        let rules = Rules::new(arguments.seed, servers.reference).only(&arguments.families)?;
        collections::compare(&servers, rules, arguments.collection_lines, &mut report)?;
    }
    Ok(report)
}

/// Compares ACL users, pipelines of random commands, and `COMMAND` replies.
fn compare_bursts(servers: &Servers, arguments: &Arguments, report: &mut Report) -> Result<()> {
    let Arguments { seed, key_lines, .. } = *arguments;
    let mut pair = Pair::connect(servers)?;
    let is_covered = |name: &&String| grammar::covers(name) || collections::covers(name);
    if let Some(name) = pair.catalogue.ours.iter().find(|name| !is_covered(name)) {
        return Err(Trouble::Uncovered(name.clone()));
    }
    let mut grammar = Grammar::new(seed, &arguments.only);
    acl::compare(servers, seed, arguments.users, report)?;
    let mut compared = 0;
    while compared < arguments.lines {
        begin(&mut pair.node)?;
        begin(&mut pair.redis)?;
        // Half of the pipelines use RESP3, which encodes values differently.
        let mut lines = vec![words(if grammar.is_even() { "HELLO 2" } else { "HELLO 3" })];
        lines.extend((0..BURST).map(|_| grammar.line()));
        compared += pair.compare(&lines, report)? - 1;
        if compared == 0 && !report.is_clean() {
            // Not even `HELLO` agrees, so no burst would get further.
            break;
        }
    }
    println!("{compared} commands compared");
    if arguments.only.is_empty() {
        effects::compare(servers, seed, arguments.effect_calls, report)?;
        commands::compare(&mut Pair::connect(servers)?, seed, key_lines, report)?;
    }
    Ok(())
}

/// Resets a server before a pipeline: no keys, one script, one library, and a disabled slow log.
fn begin(connection: &mut Connection) -> Result<()> {
    let lines = [
        &["RESET"][..],
        &["FLUSHALL"],
        &["SCRIPT", "FLUSH"],
        &["SCRIPT", "LOAD", grammar::SCRIPTS[1]],
        &["FUNCTION", "FLUSH"],
        &["FUNCTION", "LOAD", grammar::LIBRARIES[0]],
        &["CONFIG", "SET", "slowlog-log-slower-than", "-1"],
        &["SLOWLOG", "RESET"],
    ];
    let lines = lines.map(|line| line.iter().map(|word| word.as_bytes().to_vec()).collect());
    connection.ask(&lines)?;
    Ok(())
}
