//! `sunstar recover-password`: restores access after the last administrator's password is lost.

use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use sunstar_cli::failure::Failure;
use sunstar_cli::outln;

use crate::acl::Digest;
use crate::io::reset_default_user;
use crate::server::config::machine::MachineResources;
use crate::server::config::{Config, sources};

pub(crate) fn command() -> Command {
    Command::new("recover-password")
        .about("On a stopped node: give the default user all rights and the --password-file")
        .args(sources::setting_flags())
}

pub(crate) fn run(file: Option<&Path>, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let layers = sources::collect_layers(file, matches)?;
    let config = &Config::from_layers(&layers, &MachineResources::detect())?;
    let password = config.settings.read_password().map_err(Failure::usage)?;
    let password =
        password.ok_or_else(|| Failure::usage("name the new password with --password-file"))?;
    reset_default_user(&config.node_config()?, Digest::new(&password)).map_err(Failure::general)?;
    outln!(
        "the default user has the new password and all rights: start the node, and the others will follow"
    );
    Ok(ExitCode::SUCCESS)
}
