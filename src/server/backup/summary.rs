//! Prints the final result of a backup command.

use std::process::ExitCode;

use clap::ArgMatches;
use serde_json::{Value, json};
use sunstar_backup::RestorePoint;
use sunstar_cli::failure::Failure;
use sunstar_cli::{outln, wants_json};

use super::progress::format_time;

pub(super) struct Summary {
    pub(super) text: String,
    pub(super) json: Value,
}

pub(super) fn describe(point: &RestorePoint) -> String {
    format!("cut {} of {}", point.number, format_time(point.time))
}

pub(super) fn print_result(
    matches: &ArgMatches,
    result: Result<Summary, Failure>,
) -> Result<ExitCode, Failure> {
    let as_json = wants_json(matches);
    match &result {
        Ok(summary) if as_json => outln!("{}", summary.json),
        Ok(summary) => outln!("{}", summary.text),
        Err(Failure { text, exit_code, .. }) if as_json => {
            let (message, remedy) = text.rsplit_once("; ").unwrap_or((text, ""));
            let reason = if *exit_code == 3 { "silent" } else { "failed" };
            outln!("{}", json!({ "reason": reason, "message": message, "remedy": remedy }));
        }
        Err(_) => {}
    }
    result.map(|_| ExitCode::SUCCESS)
}
