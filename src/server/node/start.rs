//! `sunstar start`: runs one node until a signal stops it.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{self, ExitCode};

use clap::{ArgMatches, Command, value_parser};
use rustix::process::{Signal, getppid, set_parent_process_death_signal};
use sunstar_backup_driver::{BACKEND_FACTORY, export_rdb_for_sync_command};
use sunstar_cli::failure::Failure;
use sunstar_cli::{output, value_flag};
use sunstar_remote::connection;

use super::reloading::{ConfigSources, SettingsReloader};
use super::{joining, logging};
use crate::io::{self, MessageLog, NodeConfig, Reloader, RunError};
use crate::server::config::machine::MachineResources;
use crate::server::config::membership::Membership;
use crate::server::config::resources::ram_warning;
use crate::server::config::{Config, ports, sources};

pub(crate) fn command() -> Command {
    let help = "Stop when process PID, which started this one, is gone";
    Command::new("start")
        .about("Run a node; the first start creates its data directory")
        .long_about(
            "Run a node; the first start creates its data directory.\n\n\
             On SIGTERM or SIGINT the node transfers leadership of its groups to other nodes, \
             finishes requests in flight and exits with 0; a second signal ends it at once. \
             SIGHUP reloads the log level, the certificates and the [security] settings. \
             Changed certificate files are read again without a signal.",
        )
        .args(sources::setting_flags())
        .arg(
            value_flag(EXIT_WITH_PARENT_FLAG, "PID", help)
                .value_parser(value_parser!(i32))
                .hide(true),
        )
}

/// The hidden flag with which `sunstar dev` makes its nodes exit when it does.
pub(crate) const EXIT_WITH_PARENT_FLAG: &str = "exit-with-parent";

/// Runs the node until it is told to stop.
pub(crate) fn run(file: Option<PathBuf>, matches: &ArgMatches) -> ExitCode {
    output::redirect_messages(MessageLog::push);
    let code = serve(file, matches).unwrap_or_else(|failure| failure.report());
    MessageLog::drain();
    code
}

fn serve(file: Option<PathBuf>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let machine_resources = MachineResources::detect();
    let layers = sources::collect_layers(file.as_deref(), matches)?;
    let config = Config::from_layers(&layers, &machine_resources)?;
    // No other thread exists yet, so all threads inherit this CPU affinity.
    machine_resources.set_affinity(&config.settings.node.cpuset).map_err(Failure::general)?;
    MessageLog::start().and_then(|()| io::install_handlers()).map_err(Failure::general)?;
    if let Some(&parent) = matches.get_one::<i32>(EXIT_WITH_PARENT_FLAG) {
        exit_with_parent(parent).map_err(Failure::general)?;
    }
    let refilter = logging::init(&config.settings, MessageLog::default);
    if let Some(warning) = ram_warning(&config.settings.node, &machine_resources) {
        tracing::warn!(ram_mib = machine_resources.memory_bytes >> 20, "{warning}");
    }
    let sources = ConfigSources { file, flags: matches.clone(), machine_resources };
    let (running, security, access) =
        SettingsReloader::start(sources, layers, config.clone(), refilter)
            .map_err(Failure::usage)?;
    connection::set_auth_and_tls(access);
    let reloader = Reloader::spawn(running).map_err(Failure::general)?;
    let on_signal = reloader.clone();
    io::on_sighup(move || match on_signal.reload() {
        Ok(_) => {
            tracing::info!(
                "SIGHUP: reloaded the log level, [security] and [tls], and nothing else"
            );
        }
        Err(error) => tracing::error!(error, "SIGHUP: the settings stay as they were"),
    })
    .map_err(Failure::general)?;
    if config.overrules_glommio() {
        tracing::warn!("falling back from glommio: --io-backend overrules --reactor-backend");
    }
    let node = match &config.membership {
        Membership::Initial(_) => config.node_config().inspect(warn_if_moved)?,
        Membership::Joining(joining) => joining::join(&config, joining)?,
    };
    let exports_in_data_dir = !matches!(io::memory_fs_name(&std::env::temp_dir()), Ok(None));
    let node = NodeConfig {
        security,
        reloader,
        rdb_exporter: Some(export_rdb_for_sync_command),
        exports_in_data_dir,
        open_backup_stores: Some(BACKEND_FACTORY),
        ..node
    };
    match io::run_skipping_commands(node, &config.settings.skip_commands) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error @ RunError::ClusterExists) => {
            Err(Failure::general(format!("{error}: {}", restart_process())))
        }
        Err(error) => Err(Failure::general(error)),
    }
}

fn warn_if_moved(node: &NodeConfig) {
    if let Some(address) = ports::unserved_address(node) {
        tracing::warn!(
            "the shard map lists this node at {address}, where it does not listen. If it has moved, add \
             --join-as HOST:PEERPORT/HOST:CLIENTPORT, and leave --initial-nodes as it was"
        );
    }
}

/// Re-executes this program with the same arguments. Returns only if that fails.
fn restart_process() -> std::io::Error {
    MessageLog::drain();
    match std::env::current_exe() {
        Ok(program) => process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Has the kernel send SIGTERM when the parent dies.
fn exit_with_parent(parent: i32) -> Result<(), String> {
    set_parent_process_death_signal(Some(Signal::TERM))
        .map_err(|error| format!("cannot follow process {parent}: {error}"))?;
    // The parent may have died before the death signal was requested.
    match getppid() {
        Some(found) if found.as_raw_nonzero().get() == parent => Ok(()),
        _ => Err(format!("process {parent}, which started this one, is gone already")),
    }
}
