//! `sunstar inspect history`: checks a recorded load for linearizability.

use std::fs::File;
use std::io::BufReader;
use std::process::ExitCode;

use clap::{ArgMatches, Command};
use serde_json::json;
use sunstar_cli::failure::Failure;
use sunstar_cli::{outln, output_flag, required_arg, wants_json};

use crate::history::{self, CheckReport, History};

pub(super) fn command() -> Command {
    Command::new("history")
        .about("Check that the replies to a recorded load were linearizable")
        .after_help(
            "Exit codes: 0 linearizable; 1 a violation is listed, a check gave up, or no command was answered; \
             2 the file could not be read.",
        )
        .arg(required_arg("file", "FILE", "The file that bench wrote with --history"))
        .arg(output_flag())
}

pub(crate) fn check_history(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    let path = matches.get_one::<String>("file").expect("required");
    let read = || History::read(BufReader::new(File::open(path)?));
    let History { records, .. } = read().map_err(|error| {
        Failure::usage(format!(
            "cannot read {path}: {error}; name the --history of a load that has ended"
        ))
    })?;
    let commands = records.len();
    let answered = records.iter().filter(|record| record.answer().is_some()).count();
    let mut reports = history::check(&records);
    let ok = answered > 0 && reports.iter().all(CheckReport::is_clean);
    // Some checks apply only to other workloads.
    reports.retain(|report| report.checked > 0 || !report.is_clean());
    let checks: Vec<_> = reports.iter().map(ToString::to_string).collect();
    if wants_json(matches) {
        outln!(
            "{}",
            json!({ "ok": ok, "commands": commands, "answered": answered, "checks": checks })
        );
    } else {
        outln!("{commands} commands, {answered} answered\n{}", checks.join("\n"));
        outln!("{}", if ok { "linearizable" } else { "NOT shown to be linearizable" });
    }
    Ok(if ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
