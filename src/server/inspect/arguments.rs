//! The command line of `sunstar inspect`.

use clap::Command;
use sunstar_backup_driver as backup;
use sunstar_cli::{bool_flag, command_with_subcommands, output_flag, required_arg, value_flag};

use crate::base::GroupId;

pub(crate) fn command() -> Command {
    let core = value_flag(CORE_ARG, "NUMBER", "Only this core's directory")
        .value_parser(clap::value_parser!(u16));
    let group = value_flag(GROUP_ARG, "GROUP", "Only this group, such as g1")
        .value_parser(clap::value_parser!(GroupId));
    let entries =
        bool_flag(ENTRIES_ARG, "List what each batch holds: entries, hard states, restarts");
    let per_core = |name, about| subcommand(name, about).arg(core.clone()).arg(group.clone());
    let about_sessions =
        "Show the sessions in each group's newest snapshot, and the requests logged after it";
    command_with_subcommands(
        "inspect",
        "Show and verify a stopped node's data directory, a backup or a history",
    )
    .after_help(INSPECT_HELP)
    .subcommands([
        subcommand("superblock", "Show both superblock slots and which is current"),
        backup::inspect_command().arg(output_flag()),
        backup::list_command().arg(output_flag()),
        subcommand("map", "Show the node's shard map: nodes, groups, slots"),
        per_core("log", "Show log segments, batches, and each group's entries in them")
            .arg(entries),
        per_core("snapshot", "Show each snapshot's group, log position and contents"),
        per_core("sessions", about_sessions),
        super::history::command(),
    ])
}

const INSPECT_HELP: &str = "\
Verifies every checksum, writes nothing and takes no lock. Stop the node first: a write in progress
looks incomplete or damaged.

Exit codes: 0 no damage; 1 damage was found and is listed; 2 nothing could be read.";

fn subcommand(name: &'static str, about: &'static str) -> Command {
    let path = required_arg(PATH_ARG, "DIR", "The node's data directory, or one file in it");
    Command::new(name).about(about).arg(path).arg(output_flag())
}

pub(super) const PATH_ARG: &str = "path";
pub(super) const CORE_ARG: &str = "core";
pub(super) const GROUP_ARG: &str = "group";
pub(super) const ENTRIES_ARG: &str = "entries";
