//! `sunstar inspect`: shows and verifies the data directory of a stopped node.
//!
//! ```text
//!   superblock ─┐
//!   map         │                                                  ┌─▶ text
//!   log         ├─▶ Report { Section { fields, tables, damage } } ─┤
//!   snapshot    │                                                  └─▶ JSON
//!   sessions  ──┘
//! ```
//!
//! Nothing is opened for writing and no lock is taken, so that damaged files can be inspected repeatedly. Every
//! checksum is verified. Exit code 0: no damage; 1: damage was found and listed; 2: nothing could be read.

mod arguments;
mod history;
mod location;
mod log;
mod map;
mod report;
mod sessions;
mod snapshot;
mod superblock;

use std::path::Path;
use std::process::ExitCode;

use clap::ArgMatches;

pub(super) use self::arguments::command;
use self::arguments::{CORE_ARG, ENTRIES_ARG, GROUP_ARG, PATH_ARG};
pub(super) use self::history::check_history;
use self::location::{Filter, PathToInspect};
use self::report::Report;
use crate::base::GroupId;
use sunstar_cli::failure::Failure;
use sunstar_cli::{errln, out, wants_json};

pub(crate) fn inspect(name: &str, matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let path = matches.get_one::<String>(PATH_ARG).expect("required");
    let flag = |name| matches.try_get_one::<bool>(name).ok().flatten() == Some(&true);
    let number_arg = |name| matches.try_get_one::<u16>(name).ok().flatten().copied();
    let group = matches.try_get_one::<GroupId>(GROUP_ARG).ok().flatten().copied();
    let wanted = Filter { core: number_arg(CORE_ARG), group, show_entries: flag(ENTRIES_ARG) };
    let location = PathToInspect::open(Path::new(path))?;
    if let Some(process) = location.lock_holder() {
        errln!(
            "sunstar: warning: process {process} works in `{path}`: what it is writing just now \
             looks unfinished here, or damaged. Stop the node and look again before you conclude \
             anything"
        );
    }
    let report = build_report(name, &location, &wanted)?;
    let as_json = wants_json(matches);
    out!("{}", if as_json { report.to_json(path) } else { report.to_text() });
    Ok(if report.is_intact() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn build_report(name: &str, location: &PathToInspect, wanted: &Filter) -> Result<Report, Failure> {
    match name {
        "superblock" => superblock::build_report(location),
        "map" => map::build_report(location),
        "log" => log::build_report(location, wanted),
        "snapshot" => snapshot::build_report(location, wanted),
        "sessions" => sessions::build_report(location, wanted),
        _ => unreachable!("every command is matched above"),
    }
}

#[cfg(test)]
mod tests;
