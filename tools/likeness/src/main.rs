//! `sunstar-likeness`: whether clients are answered as by Redis, byte for byte.
//!
//! ```text
//!  seed ─▶ grammar ─▶ lines ─┬─▶ a node ────────┐
//!                            └─▶ a redis-server ┴─▶ the same bytes, a reasoned exception, or a difference
//! ```
//!
//! Every command that the node serves is in the grammar, or in a list that says why it cannot be compared.
//! Exit code 0: there is no difference. The same seed makes the same lines.

mod acl;
mod collections;
mod connection;
mod exceptions;
mod grammar;
mod servers;
#[expect(dead_code, unused_imports, reason = "the cluster tests' own; the check needs a part")]
#[path = "../../../tests/cluster/support/mod.rs"]
mod support;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;

use connection::Connection;
use grammar::Grammar;
use servers::{Servers, Trouble};

/// Gives the same commands to a node and to a redis-server of version 7.2, and compares what they answer.
#[derive(Debug, Parser)]
#[command(name = "sunstar-likeness", version)]
struct Arguments {
    /// How many commands.
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    lines: usize,
    /// How many more on hashes, lists, sets, sorted sets and what builds on them.
    #[arg(long, default_value_t = 20_000, value_name = "COUNT")]
    collection_lines: usize,
    /// Which ones.
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    seed: u64,
    /// How many users of random rules.
    #[arg(long, default_value_t = 300, value_name = "COUNT")]
    users: usize,
    /// Only commands whose names begin so, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// The redis-server to compare with.
    #[arg(long, default_value = "redis-server", value_name = "PROGRAM")]
    redis: PathBuf,
}

/// Commands that are sent at once.
const BURST: usize = 40;

/// Differences that are shown, at most.
const SHOWN_MAX: usize = 60;

fn main() -> ExitCode {
    match perform(&Arguments::parse()) {
        Ok(differences) if differences.is_empty() => ExitCode::SUCCESS,
        Ok(differences) => {
            for (kind, difference) in differences.iter().take(SHOWN_MAX) {
                println!("\n{kind}, {} times\n{}", difference.count, difference.first);
            }
            println!("\n{} kinds of differences", differences.len());
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// One kind of difference.
#[derive(Debug)]
struct Difference {
    count: usize,
    /// The first command that showed it, and both answers.
    first: String,
}

fn perform(arguments: &Arguments) -> Result<BTreeMap<String, Difference>, Trouble> {
    let servers = Servers::start(&arguments.redis)?;
    let (mut node, mut redis) = (servers.node()?, servers.redis()?);
    let served = node.names()?;
    if let Some(name) =
        served.iter().find(|name| !grammar::covers(name) && !collections::covers(name))
    {
        return Err(Trouble::Uncovered(name.clone()));
    }
    let mut grammar = Grammar::new(arguments.seed, &arguments.only);
    let mut differences: BTreeMap<String, Difference> = BTreeMap::new();
    acl::compare(&servers, arguments.seed, arguments.users, &mut differences)?;
    let (mut compared, mut excepted) = (0, 0);
    while compared < arguments.lines {
        // Values have other forms in the younger protocol: every other burst speaks it.
        let protocol = if grammar.is_even() { "2" } else { "3" };
        begin(&mut node, protocol)?;
        begin(&mut redis, protocol)?;
        let lines: Vec<Vec<Vec<u8>>> = (0..BURST).map(|_| grammar.line()).collect();
        let answers = node.ask(&lines)?;
        let expected = redis.ask(&lines)?;
        for (at, line) in lines.iter().enumerate() {
            compared += 1;
            if answers[at] == expected[at] {
                continue;
            }
            if exceptions::reason(line, &answers[at], &expected[at]).is_some() {
                excepted += 1;
                if exceptions::part_ways(line, &answers[at]) {
                    break;
                }
                continue;
            }
            if exceptions::is_in_transaction(&lines[..=at], &answers) {
                excepted += 1;
                break;
            }
            let before: Vec<String> = lines[..at].iter().map(|line| text_of(line)).collect();
            let first = format!(
                "  after {}\n  {}\n  sunstar: {}\n  redis:   {}",
                before.join(" | "),
                text_of(line),
                answers[at].escape_ascii(),
                expected[at].escape_ascii()
            );
            let found = differences.entry(kind_of(line)).or_insert(Difference { count: 0, first });
            found.count += 1;
            // What follows may differ for the same reason.
            break;
        }
    }
    println!("{compared} commands compared, {excepted} answers differ for a reason");
    if arguments.only.is_empty() {
        collections::compare(
            &servers,
            arguments.seed,
            arguments.collection_lines,
            &mut differences,
        )?;
    }
    Ok(differences)
}

/// Both begin each burst with the same: no key, one script and one library.
fn begin(connection: &mut Connection, protocol: &str) -> Result<(), Trouble> {
    let lines = [
        &["RESET"][..],
        &["FLUSHALL"],
        &["SCRIPT", "FLUSH"],
        &["SCRIPT", "LOAD", grammar::SCRIPTS[1]],
        &["FUNCTION", "FLUSH"],
        &["FUNCTION", "LOAD", grammar::LIBRARIES[0]],
        &["HELLO", protocol],
    ];
    let lines = lines.map(|line| line.iter().map(|word| word.as_bytes().to_vec()).collect());
    connection.ask(&lines).map(drop)
}

fn kind_of(line: &[Vec<u8>]) -> String {
    String::from_utf8_lossy(&line[0]).to_uppercase()
}

fn text_of(line: &[Vec<u8>]) -> String {
    let words: Vec<String> = line
        .iter()
        .map(|word| {
            let text = word.escape_ascii().to_string();
            if text.is_empty() || text.contains(' ') { format!("\"{text}\"") } else { text }
        })
        .collect();
    words.join(" ")
}
