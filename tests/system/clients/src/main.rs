//! `sunstar-clients` tests real Redis client libraries against three real nodes.
//!
//! ```text
//!  redis-cli, redis-benchmark ──────────────────┐
//!                                               ▼
//!  families ─orders─▶ a program per library ─▶ nodes, one of which is killed and comes back
//!                                               ▲
//!  losses ──orders──▶ the same programs ─▶ proxies that swallow answers
//! ```
//!
//! All checks run twice: with forwarding nodes for plain clients, and in cluster mode. The libraries, pinned
//! by lock files, are fetched from their registries. Exit code 0 means that all replies matched Redis and
//! that no command ran twice.

mod command_line;
mod conversation;
mod families;
mod layout;
mod library;
mod losses;
mod lost_answers;
mod programs;
mod restricted;
mod stock;
mod tally;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, ValueEnum};
use sunstar_testbed::Testbed;

use layout::{Layout, Nodes};
use library::{Client, Libraries};
use programs::Trouble;
use tally::Tally;

/// Checks what real clients of Redis get from three nodes.
#[derive(Debug, Parser)]
#[command(name = "sunstar-clients", version)]
struct Arguments {
    /// Who is asked. `redis`: a stock redis-server, which shows that the programs themselves are right.
    #[arg(long, value_enum, default_value_t = Against::Sunstar)]
    against: Against,
    /// Only clients whose names begin so, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    only: Vec<String>,
    /// Increments of each client through a proxy that loses the answer to one in a hundred.
    #[arg(long, default_value_t = 10_000, value_name = "COUNT")]
    increments: u64,
    /// The server's binary [default: the one beside this program].
    #[arg(long, value_name = "PATH")]
    server: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Against {
    Sunstar,
    Redis,
}

fn main() -> ExitCode {
    match perform(&Arguments::parse()) {
        Ok(tally) if tally.is_clean() => {
            println!("\nall clients were answered as by Redis");
            ExitCode::SUCCESS
        }
        Ok(tally) => {
            println!("\n{tally}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn perform(arguments: &Arguments) -> Result<Tally, Trouble> {
    // A failed check relies on unwinding to clean up.
    if cfg!(panic = "abort") {
        return Err(Trouble::Built);
    }
    programs::require(arguments.against == Against::Redis)?;
    let testbed = match arguments.against {
        Against::Sunstar => {
            Testbed::locate(arguments.server.as_deref()).map_err(Trouble::NoServer)?
        }
        // This testbed only provides a directory for the Redis servers.
        Against::Redis => Testbed::new("redis-server"),
    };
    let is_wanted = |name: &str| {
        arguments.only.is_empty() || arguments.only.iter().any(|only| name.starts_with(only))
    };
    let clients: Vec<&Client> =
        library::CLIENTS.iter().filter(|client| is_wanted(client.name)).collect();
    let libraries = Libraries::fetch(&clients)?;
    let mut tally = Tally::default();
    for layout in [Layout::Forwarding, Layout::Cluster] {
        let clients: Vec<&Client> =
            clients.iter().copied().filter(|client| client.layout == layout).collect();
        println!("\n{layout}");
        if arguments.against == Against::Redis {
            let redis = stock::start(&testbed, layout)?;
            command_line::check(layout, redis.gateway(), &is_wanted, &mut tally)?;
            families::check_calmly(redis.gateway(), &clients, &libraries, &mut tally);
            continue;
        }
        let mut nodes = Nodes::start(&testbed, layout, None);
        command_line::check(layout, nodes.gateway(), &is_wanted, &mut tally)?;
        if !clients.is_empty() {
            families::check(&mut nodes, &clients, &libraries, &mut tally);
            println!("With TLS and few rights");
            let libraries_with_tls = libraries.trusting(restricted::lock(&nodes)?);
            families::check(&mut nodes, &clients, &libraries_with_tls, &mut tally);
            drop(nodes);
            losses::check(&testbed, layout, arguments.increments, &clients, &libraries, &mut tally);
        }
    }
    Ok(tally)
}
