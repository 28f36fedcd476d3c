//! The command line of `sunstar inspect`.

use clap::{Arg, ArgAction, Command};
use sunstar_backup_driver as backup;
use sunstar_cli::output_flag;

use crate::base::GroupId;

pub(crate) fn command() -> Command {
    let core = Arg::new(CORE_ARG)
        .long(CORE_ARG)
        .value_name("NUMBER")
        .value_parser(clap::value_parser!(u16))
        .help("Only this core's directory");
    let group = Arg::new(GROUP_ARG)
        .long(GROUP_ARG)
        .value_name("GROUP")
        .value_parser(clap::value_parser!(GroupId))
        .help("Only this group, such as g1");
    let entries = Arg::new(ENTRIES_ARG)
        .long(ENTRIES_ARG)
        .action(ArgAction::SetTrue)
        .help("List what each batch holds: entries, hard states, restarts");
    let of_cores = |name, about| subcommand(name, about).arg(core.clone()).arg(group.clone());
    Command::new("inspect")
        .about("Show and verify the data directory of a stopped node")
        .after_help(INSPECT_HELP)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(subcommand("superblock", "Show both superblock slots and which is current"))
        .subcommand(backup::inspect_command().arg(output_flag()))
        .subcommand(backup::list_command().arg(output_flag()))
        .subcommand(subcommand("map", "Show the node's shard map: nodes, groups, slots"))
        .subcommand(
            of_cores("log", "Show log segments, batches, and each group's entries in them")
                .arg(entries),
        )
        .subcommand(of_cores("snapshot", "Show each snapshot's group, log position and contents"))
        .subcommand(of_cores(
            "sessions",
            "Show the sessions in each group's newest snapshot, and the requests logged after \
             it",
        ))
}

const INSPECT_HELP: &str = "\
Verifies every checksum, writes nothing and takes no lock. Stop the node first: a write in progress
looks incomplete or damaged.

Exit codes: 0 no damage; 1 damage was found and is listed; 2 nothing could be read.";

fn subcommand(name: &'static str, about: &'static str) -> Command {
    let path = Arg::new(PATH_ARG)
        .value_name("DIR")
        .required(true)
        .help("The node's data directory, or one file in it");
    Command::new(name).about(about).arg(path).arg(output_flag())
}

pub(super) const PATH_ARG: &str = "path";
pub(super) const CORE_ARG: &str = "core";
pub(super) const GROUP_ARG: &str = "group";
pub(super) const ENTRIES_ARG: &str = "entries";
