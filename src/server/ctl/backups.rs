//! `sunstar ctl backups`: the backups that the cluster knows of, and its schedule.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use serde_json::json;
use sunstar_admin::{PlacementOperation, PlacementView};
use sunstar_backup_driver::wall_time;
use sunstar_cli::failure::Failure;
use sunstar_cli::table::render;
use sunstar_cli::{bool_flag, required_arg, seconds, value_flag, wants_json};
use sunstar_metrics::SupervisionReport;
use sunstar_placement::{BackupEntry, BackupStage, CatalogueChange, Schedule, format_mebibytes};
use sunstar_remote::admin_request::AdminError;
use sunstar_remote::master::{MasterClient, admin_command};

use super::views::{format_utc, header_row};
use super::watch::{CommandOutput, print_answer, print_or_watch};

const SCHEDULE_HELP: &str = "\
Example:
  sunstar ctl backups schedule s3://bucket/sunstar --every 6h --keep 14d

A node takes each backup, into a new directory below the location, reads it back, and then deletes the
old ones. So every node needs the share, or the object store's credentials in its environment. The
first begins at once. A flag that is left out keeps the value of the present schedule.";

const DEFAULT_PERIOD_S: u32 = 86_400;
const DEFAULT_RETENTION_S: u32 = 14 * 86_400;

/// The parsed `--keep` flag: how many scheduled backups to keep, or for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Retention {
    backup_count: u32,
    max_age_s: u32,
    /// Whether the unit was `m`, which means minutes but might have been intended as months.
    is_unit_ambiguous: bool,
}

pub(super) fn command() -> Command {
    let location = |help: &'static str| required_arg("location", "DIR|URL", help);
    let every = value_flag("every", "DURATION", "Take one in each such period; at first 24h");
    let help = "Keep this many, those of this long, or all; at first 14d";
    let keep = value_flag("keep", "COUNT|DURATION|all", help);
    let encrypt = bool_flag(
        "encrypt",
        "Encrypt with each node's --backup-key-file; a node without it takes none",
    );
    let no_encrypt = bool_flag("no-encrypt", "Stop encrypting").conflicts_with("encrypt");
    let schedule = admin_command("schedule", "Have the cluster take backups and delete old ones")
        .arg(location("An absolute path on the nodes, or an s3://, gs:// or az:// URL"))
        .args([every.value_parser(seconds::parse), keep.value_parser(parse_retention)])
        .args([encrypt, no_encrypt])
        .after_help(SCHEDULE_HELP);
    let unschedule =
        admin_command("unschedule", "End the schedule, and leave its backups where they are");
    let forget = admin_command("forget", "Take a backup off the list, and leave its files");
    admin_command("backups", "List the cluster's backups, or change their schedule")
        .args_conflicts_with_subcommands(true)
        .subcommands([schedule, unschedule, forget.arg(location("As it is listed"))])
}

fn parse_retention(text: &str) -> Result<Retention, String> {
    let text = text.trim();
    let backup_count =
        if text.eq_ignore_ascii_case("all") { Ok(Schedule::KEEP_ALL) } else { text.parse() };
    let max_age_s = if backup_count.is_ok() { 0 } else { seconds::parse(text)? };
    let is_unit_ambiguous = seconds::has_unit(text, "m");
    match (backup_count.unwrap_or(0), max_age_s) {
        (0, 0) => Err("keep at least one, or write `all` to delete none".to_owned()),
        (backup_count, max_age_s) => Ok(Retention { backup_count, max_age_s, is_unit_ambiguous }),
    }
}

/// Builds a schedule from the flags. Omitted flags keep their values from `present`.
fn schedule_from_flags(
    matches: &ArgMatches,
    present: Option<Schedule>,
) -> Result<Schedule, Failure> {
    let mut schedule = present.unwrap_or(Schedule {
        every_s: DEFAULT_PERIOD_S,
        keep_s: DEFAULT_RETENTION_S,
        ..Schedule::default()
    });
    schedule.to.clone_from(matches.get_one("location").expect("required"));
    schedule.every_s = matches.get_one("every").copied().unwrap_or(schedule.every_s);
    schedule.encrypts =
        matches.get_flag("encrypt") || schedule.encrypts && !matches.get_flag("no-encrypt");
    if let Some(&Retention { backup_count, max_age_s, is_unit_ambiguous }) = matches.get_one("keep")
    {
        if is_unit_ambiguous && max_age_s < schedule.every_s {
            return Err(Failure::usage(
                "m is minutes, so only the newest backup would stay; write --keep 6months, or --keep 1",
            ));
        }
        (schedule.keep, schedule.keep_s) = (backup_count, max_age_s);
    }
    Ok(schedule)
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let (name, matches) = matches.subcommand().unwrap_or(("", matches));
    let location = || matches.get_one::<String>("location").expect("required").clone();
    let (master, as_json) = (MasterClient::from_args(matches), wants_json(matches));
    let change = match name {
        "schedule" => {
            let present = match master.placement() {
                Ok(view) => view.outlook.and_then(|it| it.backups.schedule),
                Err(error) => {
                    return print_or_watch(matches, || CommandOutput::from_error(&error, as_json));
                }
            };
            match schedule_from_flags(matches, present) {
                Ok(schedule) => Some(CatalogueChange::Schedule(Some(schedule))),
                Err(failure) => return failure.report(),
            }
        }
        "unschedule" => Some(CatalogueChange::Schedule(None)),
        "forget" => Some(CatalogueChange::Forget(location().trim_end_matches('/').to_owned())),
        _ => None,
    };
    print_answer(matches, || {
        let operation = |change| PlacementOperation::Backups { change };
        if change.is_some() {
            master.ensure_change_applied(&operation(change.clone()))?;
        }
        render_backups(&master.request(&operation(None))?, as_json)
    })
}

fn render_backups(view: &PlacementView, as_json: bool) -> Result<String, AdminError> {
    let outlook = AdminError::require_started(view.outlook.as_deref())?;
    let (status, backups) = (&outlook.backups, view.backups.as_deref().unwrap_or_default());
    Ok(if as_json {
        let entry = |backup: &BackupEntry| {
            let mut entry = json!(backup);
            entry["verified"] = backup.is_verified().into();
            entry
        };
        let backups: Vec<_> = backups.iter().map(entry).collect();
        let (schedule, troubles) = (&status.schedule, &status.troubles);
        let all = json!({ "schedule": schedule, "newest_ms": status.newest_ms, "troubles": troubles, "backups": backups });
        format!("{all}\n")
    } else {
        let mut lines = vec![SupervisionReport::new(outlook, &[], wall_time()).backups];
        lines.extend(status.troubles.iter().map(|warning| format!("warning: {warning}")));
        let mut rows = vec![header_row(&["NEWEST CUT", "WRITTEN", "TAKEN BY", "LOCATION"])];
        rows.extend(backups.iter().map(backup_row));
        let table = if backups.is_empty() { String::new() } else { format!("\n{}", render(&rows)) };
        format!("{}\n{table}", lines.join("\n"))
    })
}

fn backup_row(backup: &BackupEntry) -> Vec<String> {
    let taken_by = match backup.node {
        Some(node) if backup.stage() == BackupStage::Complete && !backup.is_verified() => {
            format!("schedule on {node}, unverified")
        }
        Some(node) => format!("schedule on {node}"),
        None if backup.follows => "backup --follow".to_owned(),
        None => "backup".to_owned(),
    };
    let without_cut =
        if backup.stage() == BackupStage::Discarded { "discarded" } else { "unfinished" };
    let newest_cut = backup.cut_ms.map_or(without_cut.to_owned(), format_utc);
    vec![newest_cut, format_mebibytes(backup.bytes), taken_by, backup.location.clone()]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies `flags` to a schedule, and returns its period, retention count and retention time.
    fn apply_flags(flags: &str, present: Option<(u32, u32, u32)>) -> Option<(u32, u32, u32)> {
        let words = ["backups", "schedule", "/b"].into_iter().chain(flags.split_terminator(','));
        let matches = command().try_get_matches_from(words).ok()?;
        let base = Schedule::default();
        let present =
            present.map(|(every_s, keep, keep_s)| Schedule { every_s, keep, keep_s, ..base });
        let schedule = schedule_from_flags(matches.subcommand()?.1, present).ok()?;
        Some((schedule.every_s, schedule.keep, schedule.keep_s))
    }

    #[test]
    fn a_flag_that_is_left_out_changes_nothing() {
        assert_eq!(apply_flags("", None), Some((DEFAULT_PERIOD_S, 0, DEFAULT_RETENTION_S)));
        assert_eq!(apply_flags("--every=1h", Some((60, 300, 0))), Some((3_600, 300, 0)));
        assert_eq!(apply_flags("--keep=2h", Some((60, 300, 0))), Some((60, 0, 7_200)));
        let keeping_all = apply_flags("--keep=ALL", Some((60, 0, 600)));
        assert_eq!(keeping_all, Some((60, Schedule::KEEP_ALL, 0)));
    }

    #[test]
    fn ambiguous_retention_is_rejected() {
        for flags in ["--keep=6M", "--keep=6m", "--keep=never", "--keep=0", "--every=1M"] {
            assert_eq!(apply_flags(flags, None), None, "{flags}");
        }
        assert_eq!(apply_flags("--keep= 5", None), Some((DEFAULT_PERIOD_S, 5, 0)));
        assert_eq!(apply_flags("--every=1m,--keep=6m", None), Some((60, 0, 360)));
    }
}
