//! `sunstar ctl`: showing and changing a running cluster.

mod arguments;
mod backups;
mod change;
mod force;
mod group;
mod health;
mod member;
mod outcome;
mod overview;
mod plan;
mod query;
mod status;
mod usage;
mod users;
mod views;
mod watch;

use std::process::ExitCode;

use clap::ArgMatches;
use sunstar_backup_driver as backup;
use sunstar_cli::failure::Failure;

pub use self::arguments::command;
use self::change::ChangeCommand;
use self::group::GroupCommand;
use self::member::ReplaceCommand;

/// Runs the subcommand `name` of `ctl`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn run(name: &str, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    match (name, matches.subcommand()) {
        ("status", _) => Ok(status::print_status(matches)),
        ("query", _) => query::run(matches),
        ("backup", _) => backup::backup(matches),
        ("restore", _) => backup::restore(matches),
        ("backups", _) => Ok(backups::run(matches)),
        ("plan" | "policy" | "away" | "back" | "pin" | "unpin", _) => plan::run(name, matches),
        ("usage", _) => Ok(usage::run(matches)),
        ("health", _) => Ok(health::run(matches)),
        ("nodes" | "groups" | "shards", _) => Ok(views::print_view(name, matches)),
        ("epochs", _) => Ok(views::print_epochs(matches)),
        ("reload", _) => Ok(users::reload(matches)),
        ("user", Some((name, matches))) => users::run_user_command(name, matches),
        ("move-leader", _) => Ok(GroupCommand::parse("transfer", matches)?.run()),
        ("group", Some((name, matches))) => Ok(GroupCommand::parse(name, matches)?.run()),
        ("member", Some((_, matches))) => Ok(ReplaceCommand::from_args(matches)?.run()),
        _ => Ok(ChangeCommand::from_args(name, matches)?.run()),
    }
}
