//! Checks that a `sunstar` program opens what each release stored and offers what each offered; records a release.
//!
//! `README.md` describes the files. A difference is printed as one line and the check goes on. What a check cannot
//! go on without panics, as in the testbed, which then prints the ends of the nodes' logs.

mod archive;
mod offered;
mod release;
mod stored;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use sunstar_testbed::Testbed;

/// What each release of Sunstar stored and offered.
#[derive(Parser)]
struct Arguments {
    /// The folder that has a folder for each release
    #[arg(long, global = true, value_name = "DIR")]
    #[arg(default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/releases"))]
    releases: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Open the data directories and backups of every release, and compare all that they hold
    Stored {
        /// The program to check
        sunstar: PathBuf,
    },
    /// Name what a release offered and the program does not
    Offered {
        /// The program to check
        sunstar: PathBuf,
        /// The `doc` folder that `cargo doc --no-deps` made; without it the Rust API is not compared
        #[arg(long, value_name = "DIR")]
        docs: Option<PathBuf>,
    },
    /// Record what the program stores and offers, as a new release
    Record {
        /// The name of the release's folder
        name: String,
        /// The released program
        sunstar: PathBuf,
        /// The `doc` folder that `cargo doc --no-deps` made of the released source
        #[arg(long, value_name = "DIR")]
        docs: PathBuf,
    },
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(faults) if faults.is_empty() => return ExitCode::SUCCESS,
        Ok(faults) => eprintln!("{}\nFAILED, faults: {}", faults.join("\n"), faults.len()),
        Err(error) => eprintln!("error: {error}"),
    }
    ExitCode::FAILURE
}

/// Returns the faults found.
fn run(Arguments { releases, command }: Arguments) -> std::io::Result<Vec<String>> {
    let (Command::Stored { sunstar }
    | Command::Offered { sunstar, .. }
    | Command::Record { sunstar, .. }) = &command;
    let testbed = Testbed::locate(Some(sunstar))?;
    match command {
        Command::Stored { .. } => stored::check(&testbed, &release::all(&releases)?),
        Command::Offered { docs, .. } => {
            offered::check(&testbed, docs.as_deref(), &release::all(&releases)?)
        }
        Command::Record { name, docs, .. } => {
            let write = |folder: &_| {
                offered::record(&testbed, &docs, folder)?;
                stored::record(&testbed, folder)
            };
            release::create(&releases, &name, write).map(|()| Vec::new())
        }
    }
}
