//! `sunstar ctl backup`, `sunstar ctl restore`, `sunstar inspect backup` and `sunstar inspect backups`.
//!
//! ```text
//! cluster ──link_pool──▶ backup_run ──uploads──▶ store ──reading──▶ scratch ──▶ dry_run ──▶ restoring ──target_cluster──▶ cluster
//! ```
//!
//! The crate `sunstar_backup` has the protocol and the format. This crate supplies the sockets, files and clocks.

mod arguments;
mod backup_run;
mod batches;
mod bucket;
mod capacity;
mod directory;
mod downloads;
mod dry_run;
mod env_vars;
mod exporting;
mod key_file;
mod link_pool;
mod listing;
mod loads;
mod passes;
mod progress;
mod rate_limit;
mod rdb_output;
mod reading;
mod redaction;
mod reporter;
mod restoring;
mod scheduled;
mod scratch;
mod selection;
mod slot_assignment;
mod spool;
mod spooler;
mod spreading;
mod store;
mod store_retry;
mod summary;
mod target_cluster;
mod uploads;
mod users_and_settings;

use std::process::ExitCode;

use clap::ArgMatches;
use serde_json::json;
use sunstar_cli::failure::Failure;
use sunstar_placement::BackupFilter;

pub use self::arguments::{add_backup_args, add_restore_args, inspect_command, list_command};
pub use self::exporting::{export, export_command, export_rdb_for_sync_command};
pub use self::key_file::read_node_key_file;
pub use self::progress::wall_time;
use self::progress::{format_size, format_time};
use self::reading::VerifiedBackup;
pub use self::scheduled::{BACKEND_FACTORY, maybe_run_worker};
use self::summary::{Summary, describe, print_result};

/// Runs `sunstar ctl backup`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn backup(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    print_result(matches, backup_run::take_backup(matches))
}

/// Runs `sunstar ctl restore`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn restore(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    print_result(matches, restoring::restore(matches))
}

/// Runs `sunstar inspect backup`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn inspect(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    print_result(matches, verify(matches))
}

/// Runs `sunstar inspect backups`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn list(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    print_result(matches, listing::list(matches))
}

fn verify(matches: &ArgMatches) -> Result<Summary, Failure> {
    let store = arguments::open_store_with_keys(matches, &arguments::backup_location(matches))?;
    let (filter, scratch_max) = (BackupFilter::default(), arguments::scratch_bytes_max(matches));
    let (mut backup, origin) = selection::select_backup(matches, &store, filter, scratch_max)?;
    let (_, totals) = backup.map_slots("verifying", usize::MAX, || |_| Ok(()))?;
    let VerifiedBackup { identity, restore_point, restore_times, bytes_read, metadata, .. } =
        backup;
    let gap = restore_times.windows(2).map(|pair| pair[1].0 - pair[0].0).max().unwrap_or(0) / 1_000;
    let (size, since) = (format_size(bytes_read), format_time(restore_times[0]));
    let (backup_id, cluster) = (identity.backup_id, identity.cluster.0);
    let mut lines = vec![
        format!("backup  {backup_id:016x} of cluster {cluster:016x}, {size}"),
        format!("cuts    {} since {since}, at most {gap} ms apart", restore_times.len()),
        format!("sound   {}: {totals}", describe(&restore_point)),
    ];
    let mut json = totals.to_json(&restore_point);
    json["sound"] = true.into();
    json["bytes"] = bytes_read.into();
    if let Some(metadata) = metadata {
        let (users, settings) = (metadata.users.len(), metadata.settings.map_or(0, |it| it.len()));
        lines.push(format!("besides users: {users}, settings: {settings}"));
        (json["users"], json["settings"]) = (users.into(), settings.into());
    }
    let key_ids: Vec<_> = backup.key_ids.iter().map(|id| id.map(|it| it.to_string())).collect();
    if key_ids != [None] {
        let names: Vec<_> = key_ids.iter().map(|it| it.as_deref().unwrap_or("none")).collect();
        lines.push(format!("key     {}", names.join(", ")));
        json["key_ids"] = key_ids.into();
    }
    json["gap_max_ms"] = gap.into();
    if matches.get_flag("list") {
        let points =
            restore_times.iter().zip(1_u64..).map(|(&time, number)| (number, format_time(time)));
        lines.extend(points.clone().map(|(number, time)| format!("cut {number} of {time}")));
        json["cuts"] =
            points.map(|(number, time)| json!({ "cut": number, "time": time })).collect();
    }
    Ok(origin.add_to_summary(Summary { text: lines.join("\n"), json }))
}
