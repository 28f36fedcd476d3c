//! The `sunstar` program: command line, configuration, launch.
//!
//! ```text
//! flags ─▶ environment ─▶ file ─▶ defaults      (layers: texts with their origin)
//!                  │
//!               Config                          (values, checked alone and together)
//!                  │
//!      start: io::preflight, io::run            one node, this process
//!      dev:   three times `start`, load::run    three nodes, child processes
//! ```
//!
//! Exit codes: 0 done; 1 it failed or is refused, a load met errors, an inspection found damage, or the
//! cluster is not healthy; 2 the command line or the configuration cannot be used; 3 nobody answers, or it is
//! not done in time.

mod access;
mod asking;
mod backup;
mod byte_size;
mod change;
mod check;
mod cluster;
mod command_line;
mod config;
mod control_group;
mod cpu_list;
mod ctl;
mod dev;
mod failure;
mod first_contact;
mod generate;
mod group;
mod health;
mod http;
mod inspect;
mod joining;
mod layers;
mod logging;
mod machine;
mod master;
mod member;
mod membership;
mod migration;
mod nearest;
pub mod parsers;
mod ports;
mod recover_quorum;
mod security;
mod setting;
mod start;
mod status;
mod table;
mod views;
mod watching;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches};

use change::ChangeCommand;
use config::Config;
use failure::Failure;
use group::GroupCommand;
use health::HealthCommand;
use layers::{ConfigError, Layers};
use machine::Machine;
use member::ReplaceCommand;
use membership::{FirstNodes, Membership};
use views::ViewCommand;

use crate::io::identity_of;
use crate::load::{self, access::AccessFlags};

/// Runs what the command line asks for.
pub fn main() -> ExitCode {
    let all = command_line::command().get_matches();
    let file = command_line::file_of(&all);
    let (name, matches) = all.subcommand().expect("a command is required");
    if all.contains_id("config")
        && !["start", "check", "config", "recover-password", "recover-quorum"].contains(&name)
    {
        let cause = format!("--config is for settings of a node, and `{name}` has none: drop it");
        return Failure::usage(cause).report();
    }
    if command_line::CALLERS.contains(&name) {
        match AccessFlags::from_arg_matches(matches).expect("it has these flags").read() {
            Ok(access) => http::use_access(access),
            Err(cause) => return Failure::usage(cause).report(),
        }
    }
    let done = match (name, matches.subcommand()) {
        ("start", _) => start(file, matches),
        ("dev", _) => dev::Options::read(matches).and_then(|options| dev::run(&options)),
        ("import", _) => migration::import(matches),
        ("export", _) => backup::export(matches),
        ("bench", _) => Ok(load::command_line::run("sunstar", matches)),
        ("ctl", Some((name, matches))) => ctl(name, matches),
        ("config", Some(("check", matches))) => config_check(file, matches),
        ("config", Some(("print", matches))) => config_print(file.as_deref(), matches),
        ("inspect", Some(("backup", matches))) => backup::inspect(matches),
        ("inspect", Some((name, matches))) => inspect::inspect(name, matches),
        ("recover-password", _) => recover_password(file.as_deref(), matches),
        ("recover-quorum", _) => recover_quorum(file.as_deref(), matches),
        ("check", _) => check::run(file.as_deref(), matches),
        ("generate", _) => generate::run(command_line::command(), matches),
        ("version", _) => Ok(version()),
        _ => unreachable!("every command is matched above"),
    };
    done.unwrap_or_else(|failure| failure.report())
}

fn start(file: Option<PathBuf>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let parent = matches.get_one::<i32>(command_line::EXIT_WITH_PARENT).copied();
    let (matches, machine) = (matches.clone(), Machine::look());
    let read = move || Ok(Config::read(&gather(file.as_deref(), &matches)?, &machine)?);
    start::start(&read()?, parent, read)
}

fn recover_password(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    access::recover_password(&Config::read(&gather(file, matches)?, &Machine::look())?)
}

fn recover_quorum(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let config = Config::read(&gather(file, matches)?, &Machine::look())?;
    recover_quorum::recover_quorum(&config, matches)
}

fn ctl(name: &str, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    match (name, matches.subcommand()) {
        ("status", _) => Ok(ctl::status(matches)),
        ("backup", _) => backup::backup(matches),
        ("restore", _) => backup::restore(matches),
        ("health", _) => Ok(HealthCommand::read(matches).run()),
        ("nodes" | "groups" | "shards" | "epochs", _) => Ok(ViewCommand::read(name, matches).run()),
        ("reload", _) => Ok(access::reload(matches)),
        ("user", Some((name, matches))) => access::user(name, matches),
        ("move-leader", _) => GroupCommand::read("transfer", matches).map(|command| command.run()),
        ("group", Some((name, matches))) => {
            GroupCommand::read(name, matches).map(|command| command.run())
        }
        ("member", Some((_, matches))) => {
            ReplaceCommand::read(matches).map(|command| command.run())
        }
        _ => ChangeCommand::read(name, matches).map(|command| command.run()),
    }
}

/// All layers of a command that takes settings.
fn gather(file: Option<&Path>, matches: &ArgMatches) -> Result<Layers, ConfigError> {
    let mut layers = Layers::new();
    if let Some(path) = file {
        add_file(&mut layers, path)?;
    }
    add_environment(&mut layers);
    command_line::add_flags(matches, &mut layers);
    let data_dir = PathBuf::from(layers.get("node.data_dir").text);
    if let Some(found) = identity_of(&data_dir)
        && found.groups > 0
    {
        layers.add_first_start(&data_dir, found.groups);
    }
    Ok(layers)
}

fn add_environment(layers: &mut Layers) {
    for warning in layers.add_environment(std::env::vars()) {
        eprintln!("sunstar: warning: {warning}");
    }
}

fn add_file(layers: &mut Layers, path: &Path) -> Result<(), ConfigError> {
    let text = std::fs::read_to_string(path).map_err(|error| ConfigError::Unreadable {
        path: path.to_owned(),
        cause: error.to_string(),
    })?;
    layers.add_file(path, &text)
}

/// The file alone: what the environment of this shell says is not the file's fault, and gets warnings at most.
fn config_check(file: Option<PathBuf>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let named = matches.get_one::<String>("file").map(PathBuf::from);
    let path = named.or(file).ok_or_else(|| {
        Failure::usage("no file is named: write `sunstar config check FILE`, or --config FILE")
    })?;
    let mut layers = Layers::new();
    add_file(&mut layers, &path)?;
    add_environment(&mut Layers::new());
    let path = path.display();
    let config = Config::read(&layers, &Machine::look())?;
    config.security.load().map_err(Failure::usage)?;
    let node = config.node;
    match config.membership {
        Membership::First(first) => {
            let FirstNodes { nodes, cluster, .. } = *first;
            println!("{path}: valid; node {node} of {}, cluster {:016x}", nodes.len(), cluster.0);
        }
        Membership::Joining(joining) => {
            println!("{path}: valid; node {node}, joining through {}", joining.through);
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn config_print(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let layers = gather(file, matches)?;
    let config = Config::read(&layers, &Machine::look())?;
    print!("{}", config.to_toml(&layers));
    Ok(ExitCode::SUCCESS)
}

fn version() -> ExitCode {
    println!("sunstar {}", *command_line::VERSION);
    ExitCode::SUCCESS
}
