//! `sunstar start`: one node, until a signal ends it.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{self, ExitCode};

use clap::{Arg, ArgMatches, Command};
use rustix::process::{Signal, getppid, set_parent_process_death_signal};
use sunstar_cli::failure::Failure;
use sunstar_remote::connection;

use super::reloading::{ConfigSources, Running};
use super::{joining, logging};
use crate::io::{self, Archiver, Exporter, NodeConfig, Reloader, RunError};
use crate::server::config::machine::Machine;
use crate::server::config::membership::Membership;
use crate::server::config::{Config, sources};

pub(crate) fn command() -> Command {
    Command::new("start")
        .about("Run a node; the first start creates its data directory")
        .long_about(
            "Run a node; the first start creates its data directory.\n\n\
             On SIGTERM or SIGINT the node transfers leadership of its groups to other nodes, \
             finishes requests in flight and exits with 0; a second signal ends it at once. \
             SIGHUP reloads the log level, the certificates and the [security] settings. \
             Changed certificate files are read again without a signal.",
        )
        .args(sources::flags())
        .arg(
            Arg::new(EXIT_WITH_PARENT)
                .long(EXIT_WITH_PARENT)
                .value_name("PID")
                .value_parser(clap::value_parser!(i32))
                .hide(true)
                .help("Stop when process PID, which started this one, is gone"),
        )
}

/// The hidden flag by which `dev` ties its nodes to its own life.
pub(crate) const EXIT_WITH_PARENT: &str = "exit-with-parent";

/// Runs the node until it is told to stop.
pub(crate) fn run(
    file: Option<PathBuf>,
    matches: &ArgMatches,
    exporter: Exporter,
    archiver: Archiver,
) -> Result<ExitCode, Failure> {
    let machine = Machine::look();
    let layers = sources::gather(file.as_deref(), matches)?;
    let config = Config::read(&layers, &machine)?;
    // No other thread runs yet, so all inherit this.
    machine.confine_to(&config.settings.node.cpuset).map_err(Failure::failed)?;
    if let Some(&parent) = matches.get_one::<i32>(EXIT_WITH_PARENT) {
        follow(parent).map_err(Failure::failed)?;
    }
    let refilter = logging::start(&config.settings);
    let (running, security, access) = Running::start(
        ConfigSources { file, flags: matches.clone(), machine },
        layers,
        config.clone(),
        refilter,
    )
    .map_err(Failure::usage)?;
    connection::use_access(access);
    let reloader = Reloader::spawn(running).map_err(Failure::failed)?;
    let on_signal = reloader.clone();
    io::on_hangup(move || match on_signal.reload() {
        Ok(_) => {
            tracing::info!(
                "SIGHUP: reloaded the log level, [security] and [tls], and nothing else"
            );
        }
        Err(error) => tracing::error!(error, "SIGHUP: the settings stay as they were"),
    })
    .map_err(Failure::failed)?;
    let node = match &config.membership {
        Membership::First(_) => config.node_config()?,
        Membership::Joining(joining) => joining::join(&config, joining)?,
    };
    let ended = io::run_skipping(
        NodeConfig {
            security,
            reloader,
            exporter: Some(exporter),
            archiver: Some(archiver),
            ..node
        },
        &config.settings.skip_commands,
    );
    match ended {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error @ RunError::StartOver) => {
            Err(Failure::failed(format!("{error}: {}", start_again())))
        }
        Err(error) => Err(Failure::failed(error)),
    }
}

/// Replaces this process by a new start with the same arguments. Returns only if that fails.
fn start_again() -> std::io::Error {
    match std::env::current_exe() {
        Ok(program) => process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Has the kernel send SIGTERM when the parent dies.
fn follow(parent: i32) -> Result<(), String> {
    set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| format!("cannot follow process {parent}: {error}"))?;
    // It may have died before it was asked for.
    match getppid() {
        Some(found) if found.as_raw_nonzero().get() == parent => Ok(()),
        _ => Err(format!("process {parent}, which started this one, is gone already")),
    }
}
