//! Command-line arguments of the backup and restore commands.

use std::path::PathBuf;
use std::time::Duration;

use chrono::DateTime;
use clap::{Arg, ArgMatches, Command, value_parser};
use sunstar_backup::{BackupKey, Keyring};
use sunstar_base::{ClusterId, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, byte_size, duration_flag, required_arg, value_flag};
use sunstar_placement::without_credentials;

use super::key_file::read_key_file;
use super::progress::log;
use super::rate_limit::RateLimit;
use super::reading::RestorePointSelector;
use super::store::Store;
use super::store_retry::RetryPolicy;

const BACKUP_HELP: &str = "\
Examples:
  sunstar ctl backup /var/backups/sunstar/monday
  sunstar ctl backup s3://bucket/sunstar/monday --follow

A cut is one moment of the whole cluster. Given an existing backup, the command continues it and
adds a cut. It must be able to reach the client port of every node.";

const RESTORE_HELP: &str = "\
Examples:
  sunstar ctl restore /var/backups/sunstar/monday
  sunstar ctl restore s3://bucket/sunstar/monday --at 2026-03-02T14:30:00Z

Given the location of a schedule, the command takes its newest sound backup.
The whole backup is checked, by way of TMPDIR, before the cluster is changed. Clients then get LOADING
until the command ends. If it is interrupted, run it again to continue.";

/// Adds the arguments of `sunstar ctl backup` to `command`.
pub fn add_backup_args(command: Command) -> Command {
    let follow = bool_flag("follow", "Keep running and add a cut every second, until interrupted");
    let key_file = key_file_flag("Encrypt the backup with the first key in this file");
    let arguments = [location_argument(), follow.conflicts_with("timeout"), key_file];
    command.args(arguments).args(rate_and_timeout_args()).after_help(BACKUP_HELP)
}

pub(super) fn rate_and_timeout_args() -> [Arg; 2] {
    let help = "Bytes per second for copying whole slots, or 0 for no limit; default: a fifth of each node's time, \
                and at least 32MiB from each";
    let rate = value_flag("max-rate", "SIZE", help).value_parser(byte_size::parse);
    [rate, timeout_argument().help("Give up after this long without progress")]
}

fn key_file_flag(help: &'static str) -> Arg {
    value_flag("key-file", "FILE", help).value_parser(value_parser!(PathBuf))
}

pub(super) fn decryption_args() -> [Arg; 2] {
    let help =
        "With --key-file, also accept parts that are not encrypted, and so not authenticated";
    [key_file_flag("Decrypt the backup with the keys in this file"), bool_flag("allow-plain", help)]
}

fn max_scratch_flag() -> Arg {
    let help = "The most to keep in TMPDIR; a larger backup is read several times. Default: half of the free space";
    value_flag("max-scratch", "SIZE", help).value_parser(parse_scratch_size)
}

fn timeout_argument() -> Arg {
    let help = "Give up if the store fails or is silent for this long";
    duration_flag("timeout").default_value("60").help(help)
}

/// Adds the arguments of `sunstar ctl restore` to `command`.
pub fn add_restore_args(command: Command) -> Command {
    let help =
        "Delete the cluster's keys, functions, scripts and feeds; without it, it must be empty";
    let replace = bool_flag("replace", help);
    let keys_only = bool_flag("keys-only", "Leave out the backup's users and settings");
    let help = "Take the backup's users and settings even where the cluster has its own";
    let replace_users = bool_flag("replace-users", help).conflicts_with("keys-only");
    command
        .arg(location_argument())
        .args(restore_point_args())
        .args(decryption_args())
        .args([replace, keys_only, replace_users, max_scratch_flag(), timeout_argument()])
        .after_help(RESTORE_HELP)
}

/// The command line of `sunstar inspect backup`.
pub fn inspect_command() -> Command {
    Command::new("backup")
        .about("Verify a backup by rebuilding its slots in TMPDIR, and show what it holds")
        .arg(location_argument())
        .args(restore_point_args())
        .args(decryption_args())
        .arg(bool_flag("list", "List every cut"))
        .args([max_scratch_flag(), timeout_argument()])
}

/// The command line of `sunstar inspect backups`.
pub fn list_command() -> Command {
    Command::new("backups")
        .about("List the backups in a schedule's location, newest first, without verifying them")
        .args([location_argument(), timeout_argument()])
}

/// Returns the location without the parts of a URL that may hold secrets, because messages and results repeat it.
pub(super) fn backup_location(matches: &ArgMatches) -> String {
    let typed = matches.get_one::<String>("location").expect("required");
    let location = without_credentials(typed);
    if location != *typed {
        log(&format!(
            "warning: stores ignore a password and what follows ? or #, so this is {location}"
        ));
    }
    location
}

pub(super) fn rate_limit(matches: &ArgMatches) -> RateLimit {
    RateLimit::parse(matches.get_one("max-rate").copied())
}

pub(super) fn scratch_bytes_max(matches: &ArgMatches) -> Option<u64> {
    matches.get_one("max-scratch").copied()
}

pub(super) fn timeout_from_args(matches: &ArgMatches) -> Duration {
    Duration::from_secs(*matches.get_one("timeout").expect("it has a default"))
}

/// Opens a store for reading, with the command's timeout.
pub(super) fn open_store(matches: &ArgMatches, location: &str) -> Result<Store, Failure> {
    Store::open(location, &RetryPolicy::with_timeout(timeout_from_args(matches)))
}

/// Opens a store for a command that has the [`decryption_args`].
pub(super) fn open_store_with_keys(matches: &ArgMatches, location: &str) -> Result<Store, Failure> {
    let keyring = Keyring::new(read_keys(matches)?, matches.get_flag("allow-plain"));
    Ok(open_store(matches, location)?.with_keyring(keyring))
}

/// Returns the keys in `--key-file`, or none without that flag.
pub(super) fn read_keys(matches: &ArgMatches) -> Result<Vec<BackupKey>, Failure> {
    matches.get_one::<PathBuf>("key-file").map_or(Ok(Vec::new()), |path| read_key_file(path))
}

/// Returns the size in bytes of the backup at `location`. Tolerates a backup that a schedule has just deleted.
pub(super) fn backup_size_bytes(matches: &ArgMatches, location: &str) -> Result<u64, Failure> {
    Ok(Store::list_location(location, &RetryPolicy::with_timeout(timeout_from_args(matches)))?
        .total_bytes)
}

pub(super) fn restore_point_choice(matches: &ArgMatches) -> RestorePointSelector {
    let number = matches.get_one("cut").copied().map(RestorePointSelector::Number);
    let time = matches.get_one("at").copied().map(RestorePointSelector::AtOrBefore);
    number.or(time).unwrap_or(RestorePointSelector::Newest)
}

pub(super) fn source_cluster(matches: &ArgMatches) -> Option<ClusterId> {
    matches.get_one("from-cluster").copied()
}

fn location_argument() -> Arg {
    required_arg(
        "location",
        "DIR|URL",
        "A directory, or an s3://, gs:// or az:// URL configured by AWS_*, GOOGLE_* or AZURE_* variables",
    )
}

pub(super) fn restore_point_args() -> [Arg; 3] {
    let help = "Use the last cut at or before this RFC 3339 time; default: the newest cut";
    let at = value_flag("at", "TIME", help).value_parser(parse_rfc3339_time);
    let cut = value_flag("cut", "NUMBER", "Use this cut, and ignore everything after it")
        .value_parser(value_parser!(u64).range(1..))
        .conflicts_with("at");
    let help = "Use only a backup of this cluster, where several have written to one location";
    [at, cut, value_flag("from-cluster", "ID", help).value_parser(parse_cluster)]
}

fn parse_scratch_size(text: &str) -> Result<u64, String> {
    let bytes = Some(byte_size::parse(text)?).filter(|&it| it >= 1 << 20);
    bytes.ok_or_else(|| "write at least 1MiB, such as 20GiB".to_owned())
}

fn parse_cluster(text: &str) -> Result<ClusterId, &'static str> {
    let id = u64::from_str_radix(text, 16).ok().filter(|&it| it != 0);
    id.map(ClusterId)
        .ok_or("write a cluster's 16 hex digits, as `sunstar inspect backup` shows them")
}

fn parse_rfc3339_time(text: &str) -> Result<WallTime, &'static str> {
    let time = DateTime::parse_from_rfc3339(text).ok();
    let micros = time.and_then(|time| u64::try_from(time.timestamp_micros()).ok());
    micros.map(WallTime).ok_or("write a time with its zone, such as 2026-03-02T14:30:00Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_loses_its_secrets() {
        let command = Command::new("backup").arg(location_argument());
        let matches = command.get_matches_from(["backup", "s3://id:se/cret@bucket/a?token=secret"]);
        assert_eq!(backup_location(&matches), "s3://bucket/a");
    }
}
