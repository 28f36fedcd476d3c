//! `sunstar ctl backups`: the backups that the cluster knows of, and its schedule.

use std::process::ExitCode;

use clap::{Arg, ArgMatches, Command};
use serde_json::json;
use sunstar_metrics::SupervisionReport;

use super::views::{head, utc};
use super::watching::{Shown, show};
use crate::io::{PlacementOperation, PlacementView};
use crate::placement::{BackupEntry, CatalogueChange, Schedule, mebibytes};
use crate::server::backup::wall;
use crate::server::cli::table::aligned;
use crate::server::cli::{is_json, seconds};
use crate::server::remote::asking::Unanswered;
use crate::server::remote::master::{Master, governing};

const SCHEDULE_HELP: &str = "\
Example:
  sunstar ctl backups schedule s3://bucket/sunstar --every 6h --keep 14d

A node takes each backup, into a new directory below the location, and deletes the old ones. So every
node needs the share, or the object store's credentials in its environment. The first begins at once.";

pub(super) fn command() -> Command {
    let location =
        |help: &'static str| Arg::new("location").value_name("DIR|URL").required(true).help(help);
    let every = Arg::new("every").long("every").value_name("DURATION").default_value("24h");
    let keep = Arg::new("keep").long("keep").value_name("COUNT|DURATION").default_value("14d");
    let schedule = governing("schedule", "Have the cluster take backups and delete old ones")
        .arg(location("An absolute path on the nodes, or an s3://, gs:// or az:// URL"))
        .arg(every.value_parser(seconds::parse).help("Take one in each such period"))
        .arg(
            keep.value_parser(kept)
                .help("Keep the newest so many, or those of so long; the newest always stays"),
        )
        .after_help(SCHEDULE_HELP);
    governing("backups", "List the cluster's backups, or change their schedule")
        .args_conflicts_with_subcommands(true)
        .subcommand(schedule)
        .subcommand(governing(
            "unschedule",
            "End the schedule, and leave its backups where they are",
        ))
        .subcommand(
            governing("forget", "Take a backup off the list, and leave its files")
                .arg(location("As it is listed")),
        )
}

/// A count, or else seconds.
fn kept(text: &str) -> Result<(u32, u32), String> {
    text.parse().map(|count| (count, 0)).or_else(|_| Ok((0, seconds::parse(text)?)))
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let (name, matches) = matches.subcommand().unwrap_or(("", matches));
    let location = || matches.get_one::<String>("location").expect("required").clone();
    let change = match name {
        "schedule" => {
            let (keep, keep_s) = *matches.get_one("keep").expect("it has a default");
            let every_s = *matches.get_one("every").expect("it has a default");
            Some(CatalogueChange::Schedule(Some(Schedule {
                to: location(),
                every_s,
                keep,
                keep_s,
                since_ms: 0,
            })))
        }
        "unschedule" => Some(CatalogueChange::Schedule(None)),
        "forget" => Some(CatalogueChange::Forget(location().trim_end_matches('/').to_owned())),
        _ => None,
    };
    let (master, as_json) = (Master::read(matches), is_json(matches));
    show(None, || {
        let changed = change
            .clone()
            .map(|it| master.ensure(&PlacementOperation::Backups { change: Some(it) }));
        let view = changed
            .transpose()
            .and_then(|_| master.ask(&PlacementOperation::Backups { change: None }));
        view.and_then(|view| shown(&view, as_json))
            .unwrap_or_else(|why| Shown::unanswered(&why, as_json))
    })
}

fn shown(view: &PlacementView, as_json: bool) -> Result<Shown, Unanswered> {
    let outlook = Unanswered::need_version_5(view.outlook.as_deref())?;
    let (status, backups) = (&outlook.backups, view.backups.as_deref().unwrap_or_default());
    let text = if as_json {
        let (schedule, newest_ms, troubles) =
            (&status.schedule, status.newest_ms, &status.troubles);
        format!(
            "{}\n",
            json!({ "schedule": schedule, "newest_ms": newest_ms, "troubles": troubles, "backups": backups })
        )
    } else {
        let mut lines = vec![SupervisionReport::new(outlook, &[], wall()).backups];
        lines.extend(status.troubles.iter().map(|trouble| format!("warning: {trouble}")));
        let rows: Vec<_> = [head(&["NEWEST CUT", "WRITTEN", "TAKEN BY", "LOCATION"])]
            .into_iter()
            .chain(backups.iter().map(row))
            .collect();
        let table =
            if backups.is_empty() { String::new() } else { format!("\n{}", aligned(&rows)) };
        format!("{}\n{table}", lines.join("\n"))
    };
    Ok(Shown { text, ..Shown::default() })
}

fn row(backup: &BackupEntry) -> Vec<String> {
    let taker = match backup.node {
        Some(node) => format!("schedule on {node}"),
        None if backup.follows => "backup --follow".to_owned(),
        None => "backup".to_owned(),
    };
    vec![
        backup.cut_ms.map_or("unfinished".to_owned(), utc),
        mebibytes(backup.bytes),
        taker,
        backup.location.clone(),
    ]
}
