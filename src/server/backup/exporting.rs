//! `sunstar export` and `SYNC`: writes a consistent snapshot of the cluster as an RDB file.

use std::fs::{File, Permissions};
use std::io::{self, Seek};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use clap::{ArgMatches, Command, value_parser};
use rustix::fs::{AtFlags, CWD, linkat};
use sunstar_admin::{BackupSource, ExportSpace};
use sunstar_backup::RestorePoint;
use sunstar_cli::failure::Failure;
use sunstar_cli::{bool_flag, required_arg, value_flag};
use sunstar_placement::BackupFilter;
use sunstar_remote::master::{MasterClient, admin_command};
use tempfile::{Builder, NamedTempFile};

use super::arguments;
use super::link_pool::LinkPool;
use super::progress::format_time;
use super::rate_limit::RateLimit;
use super::rdb_output::{RdbDialect, RdbOutput};
use super::selection::{self, SelectedBackup};
use super::spool::{SpoolFile, check_room};
use super::spooler::spool_from_cluster;
use super::summary::{Summary, print_result};

/// How long the RDB export that answers a client's `SYNC` may go without progress before it fails.
const SYNC_EXPORT_TIMEOUT: Duration = Duration::from_secs(20);

/// The most threads that encode an export.
const ENCODERS_MAX: usize = 8;

/// What is exported.
struct Snapshot {
    spool: SpoolFile,
    point: RestorePoint,
    origin: Option<SelectedBackup>,
    /// How many threads may read slots. A backup's may have to be rebuilt in memory.
    readers_max: usize,
}

/// The command line of `sunstar export`.
pub fn export_command() -> Command {
    let file =
        required_arg("file", "FILE", "The RDB file to write").value_parser(value_parser!(PathBuf));
    let force = bool_flag("force", "Replace the file if it exists");
    let backup =
        value_flag("backup", "DIR|URL", "Convert this backup instead of reading the cluster");
    let help = "Leave out function libraries, with which Redis 5 and 6 refuse the file";
    let without_functions = bool_flag("without-functions", help);
    let help = "Encode streams as Redis 8.8 does, which differs for values of three lengths and after XNACK";
    let for_redis_8_8 = bool_flag("for-redis-8.8", help);
    let help = "Encode hash fields that expire as Valkey 9 does, and not as Redis 7.4";
    let for_valkey = bool_flag("for-valkey", help).conflicts_with("for-redis-8.8");
    admin_command("export", "Write one moment of the cluster to an RDB file that Redis loads")
        .args([file, force, backup, without_functions, for_redis_8_8, for_valkey])
        .args(arguments::restore_point_args().map(|choice| choice.requires("backup")))
        .args(arguments::decryption_args().map(|flag| flag.requires("backup")))
        .args(arguments::rate_and_timeout_args())
        .after_help("The cluster keeps serving. TMPDIR needs room for all of its data.")
}

/// Runs `sunstar export`.
///
/// # Errors
/// If the command fails. The error includes the exit code.
pub fn export(matches: &ArgMatches) -> Result<ExitCode, Failure> {
    print_result(matches, export_to_file(matches))
}

fn export_to_file(matches: &ArgMatches) -> Result<Summary, Failure> {
    let path: &PathBuf = matches.get_one("file").expect("required");
    let name = path.display();
    // Accept only a regular file, because the export's final rename would replace a pipe or device, not write to it.
    if path == Path::new("-") || path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(Failure::usage(format!("{name} is not a regular file; name one")));
    }
    if path.exists() && !matches.get_flag("force") {
        return Err(Failure::general(format!("{name} exists; add --force to replace it")));
    }
    let unwritable = |error: io::Error| Failure::general(format!("cannot write {name}: {error}"));
    let directory = path.with_file_name(".");
    let file = tempfile::tempfile_in(&directory).map_err(unwritable)?;
    let dialect = RdbDialect {
        includes_functions: !matches.get_flag("without-functions"),
        is_for_redis_8_8: matches.get_flag("for-redis-8.8"),
        is_for_valkey: matches.get_flag("for-valkey"),
    };
    let Snapshot { spool, point, origin, readers_max } = spool_snapshot(matches)?;
    let encoder_count = readers_max.min(ENCODERS_MAX);
    let output = RdbOutput { file: &file, dialect, reserved_bytes: 0, encoder_count };
    let totals = output.write(spool, &point, unwritable)?;
    link_anonymous_file(&file, path, &directory).map_err(unwritable)?;
    let text = format!("{name} holds the cluster as of {}: {totals}", format_time(point.time));
    let summary = Summary { text, json: totals.to_json(&point) };
    Ok(if let Some(origin) = origin { origin.add_to_summary(summary) } else { summary })
}

/// Exports the cluster to an anonymous RDB file, for a node's reply to `SYNC`.
///
/// # Errors
/// If the file cannot be produced.
pub fn export_rdb_for_sync_command(
    source: &BackupSource,
    space: &ExportSpace,
) -> Result<File, String> {
    let make = || {
        let (links, spool) = (LinkPool::for_own_cluster(source), SpoolFile::new_in(space)?);
        let (spool, point) =
            spool_from_cluster(links, spool, RateLimit::Unlimited, SYNC_EXPORT_TIMEOUT)?;
        let file = tempfile::tempfile_in(&space.directory).map_err(tmpdir_error)?;
        // The file is about as large as the spool. One slot may hold nearly all of that.
        check_room(&file, space.reserved_bytes, spool.length())?;
        let dialect =
            RdbDialect { includes_functions: true, is_for_redis_8_8: false, is_for_valkey: false };
        // The node's CPUs and memory are for its clients.
        let (reserved_bytes, encoder_count) = (space.reserved_bytes, 1);
        let output = RdbOutput { file: &file, dialect, reserved_bytes, encoder_count };
        output.write(spool, &point, tmpdir_error)?;
        Ok::<_, Failure>(file)
    };
    make().map_err(|failure| failure.text)
}

/// Copies a consistent snapshot to a temporary file, from the `--backup` location or else the running cluster.
fn spool_snapshot(matches: &ArgMatches) -> Result<Snapshot, Failure> {
    let Some(location) = matches.get_one::<String>("backup") else {
        let (rate, timeout) =
            (arguments::rate_limit(matches), arguments::timeout_from_args(matches));
        let links = LinkPool::new(&MasterClient::from_args(matches))?;
        let (spool, point) = spool_from_cluster(links, SpoolFile::new()?, rate, timeout)?;
        let readers_max = thread::available_parallelism().map_or(1, usize::from);
        return Ok(Snapshot { spool, point, origin: None, readers_max });
    };
    let store = arguments::open_store_with_keys(matches, location)?;
    // The RDB file is written in one pass, so the temporary file must hold all of the backup's slots at once.
    let (backup, origin) =
        selection::select_backup(matches, &store, BackupFilter::default(), Some(u64::MAX))?;
    let (readers_max, point) = (backup.scratch.reader_count(), backup.restore_point);
    Ok(Snapshot { spool: backup.scratch.into_spool(), point, origin: Some(origin), readers_max })
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn tmpdir_error(error: io::Error) -> Failure {
    Failure::general(format!("{error}; set TMPDIR to a writable directory with room"))
}

/// Links an anonymous file at `path`. Until now it has no name, so that a killed export leaves nothing behind.
fn link_anonymous_file(mut file: &File, path: &Path, directory: &Path) -> io::Result<()> {
    file.sync_all()?;
    let link = |name: &Path| -> io::Result<()> {
        file.set_permissions(Permissions::from_mode(0o600))?;
        let open = format!("/proc/self/fd/{}", file.as_raw_fd());
        Ok(linkat(CWD, open.as_str(), CWD, name, AtFlags::SYMLINK_FOLLOW)?)
    };
    if let Ok(linked) = Builder::new().make_in(directory, link) {
        linked.persist(path)?;
    } else {
        // Some file systems cannot link an anonymous file, so copy it.
        let mut copy = NamedTempFile::new_in(directory)?;
        file.rewind()?;
        io::copy(&mut file, copy.as_file_mut())?;
        copy.as_file().sync_all()?;
        copy.persist(path)?;
    }
    File::open(directory)?.sync_all()
}
