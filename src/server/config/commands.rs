//! `sunstar config check` and `sunstar config print`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use sunstar_cli::failure::Failure;
use sunstar_cli::{command_with_subcommands, errln, out, outln};

use super::Config;
use super::layers::Layers;
use super::machine::MachineResources;
use super::membership::{InitialCluster, Membership};
use super::sources::{add_environment, add_file, collect_layers, config_flag, setting_flags};

pub(crate) fn command() -> Command {
    command_with_subcommands("config", "Check a configuration file, or show the effective settings")
        .arg(config_flag())
        .subcommands([
            Command::new("check")
                .about("Validate a configuration file; exit with 0 if it is valid")
                .arg(Arg::new("file").value_name("FILE").help("The file; or use --config"))
                .arg(config_flag()),
            Command::new("print")
                .about("Print every effective setting as TOML, with its source")
                .args(setting_flags()),
        ])
}

/// Validates only the configuration file. This shell's environment variables cause at most warnings.
pub(crate) fn validate(file: Option<PathBuf>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let named = matches.get_one::<String>("file").map(PathBuf::from);
    let path = named.or(file).ok_or_else(|| {
        Failure::usage("no file is named: write `sunstar config check FILE`, or --config FILE")
    })?;
    let mut layers = Layers::new();
    add_file(&mut layers, &path)?;
    add_environment(&mut Layers::new());
    let path = path.display();
    let config = Config::from_layers(&layers, &MachineResources::detect())?;
    let (security, _) = config.load_security().map_err(Failure::usage)?;
    if let Some(tls) = security.tls {
        if let Some(warning) = &tls.warning {
            errln!("warning: clients that check names will refuse {warning}");
        }
        for warning in &tls.diagnostics().warnings {
            errln!("warning: {warning}");
        }
        for note in &tls.diagnostics().notes {
            errln!("note: {note}");
        }
    }
    let node = config.settings.node.node;
    match config.membership {
        Membership::Initial(first) => {
            let InitialCluster { nodes, identity_hash, group_count, .. } = *first;
            // All initial nodes of one cluster print the same settings hash, so operators can compare them.
            let (nodes, settings) = (nodes.len(), identity_hash.derived_cluster_id(group_count).0);
            outln!("{path}: valid; node {node} of {nodes}, cluster settings {settings:016x}");
        }
        Membership::Joining(joining) => {
            outln!("{path}: valid; node {node}, joining through {}", joining.seed_address);
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) fn print_config(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let layers = collect_layers(file, matches)?;
    let config = Config::from_layers(&layers, &MachineResources::detect())?;
    out!("{}", config.to_toml(&layers));
    Ok(ExitCode::SUCCESS)
}
