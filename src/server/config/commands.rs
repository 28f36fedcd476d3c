//! `sunstar config check` and `sunstar config print`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use sunstar_cli::failure::Failure;

use super::Config;
use super::layers::Layers;
use super::machine::Machine;
use super::membership::{FirstNodes, Membership};
use super::sources::{add_environment, add_file, file, flags, gather};

pub(crate) fn command() -> Command {
    Command::new("config")
        .about("Check a configuration file, or show the effective settings")
        .arg(file())
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            Command::new("check")
                .about("Validate a configuration file; exit with 0 if it is valid")
                .arg(Arg::new("file").value_name("FILE").help("The file; or use --config"))
                .arg(file()),
        )
        .subcommand(
            Command::new("print")
                .about("Print every effective setting as TOML, with its source")
                .args(flags()),
        )
}

/// The file alone: what the environment of this shell says is not the file's fault, and gets warnings at most.
pub(crate) fn check(file: Option<PathBuf>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let named = matches.get_one::<String>("file").map(PathBuf::from);
    let path = named.or(file).ok_or_else(|| {
        Failure::usage("no file is named: write `sunstar config check FILE`, or --config FILE")
    })?;
    let mut layers = Layers::new();
    add_file(&mut layers, &path)?;
    add_environment(&mut Layers::new());
    let path = path.display();
    let config = Config::read(&layers, &Machine::look())?;
    let (security, _) = config.load_security().map_err(Failure::usage)?;
    if let Some(tls) = security.tls {
        if let Some(warning) = &tls.warning {
            eprintln!("warning: clients that check names will refuse {warning}");
        }
        for warning in &tls.review().warnings {
            eprintln!("warning: {warning}");
        }
        for note in &tls.review().notes {
            eprintln!("note: {note}");
        }
    }
    let node = config.settings.node.node;
    match config.membership {
        Membership::First(first) => {
            let FirstNodes { nodes, founders, groups, .. } = *first;
            // The first nodes of one cluster print the same number.
            let (nodes, settings) = (nodes.len(), founders.derived(groups).0);
            println!("{path}: valid; node {node} of {nodes}, cluster settings {settings:016x}");
        }
        Membership::Joining(joining) => {
            println!("{path}: valid; node {node}, joining through {}", joining.through);
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn print(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let layers = gather(file, matches)?;
    let config = Config::read(&layers, &Machine::look())?;
    print!("{}", config.to_toml(&layers));
    Ok(ExitCode::SUCCESS)
}
