//! Reads a backup: verifies its parts, and selects a restore point.

use std::thread;
use std::time::Duration;

use sunstar_admin::UsersAndSettings;
use sunstar_backup::{
    BackupFile, BackupIds, EncryptedHeader, FileError, KeyId, RestorePoint, SummarizedFile,
    Verifier, decompress_file,
};
use sunstar_base::{ClusterId, WallTime};
use sunstar_cli::failure::Failure;
use sunstar_placement::{BackupName, StoredBackup};

use super::downloads::{Download, READ_AHEAD_FILES, download_files};
use super::key_file::key_failure;
use super::progress::{ProgressPrinter, format_size, format_time, log};
use super::scratch::ScratchSpace;
use super::store::{RETRY_HINT, Store};
use super::store_retry::{ErrorKind, StoreError};
use super::summary::describe;

/// Warn if the restore point is this much older than the requested time. A healthy `--follow` has shorter gaps.
const RESTORE_POINT_GAP_TO_WARN: Duration = Duration::from_secs(5);

/// The warning for a snapshot taken while a restore was running, which releases before 0.1.5 allowed.
const MID_RESTORE_WARNING: &str = "was taken during a restore, and may lack keys";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RestorePointSelector {
    Newest,
    Number(u64),
    /// The last restore point at or before this time.
    AtOrBefore(WallTime),
}

/// Verifies all parts of a backup so that it can be continued. Returns `None` if there are no parts.
pub(super) fn verify_for_resume(store: &Store) -> Result<Option<Verifier>, Failure> {
    let (chain, bytes) = read_backup_files(store, |_, _| Ok(true))?;
    Ok((bytes > 0).then_some(chain))
}

/// Reads the IDs of each scheduled backup, its cluster and its key from its first file. That needs no key.
pub(super) fn read_backup_ids(
    store: &Store,
    runs: &[&BackupName],
) -> Result<Vec<(StoredBackup, Option<KeyId>)>, Failure> {
    let mut identified = Vec::new();
    for batch in runs.chunks(READ_AHEAD_FILES) {
        thread::scope(|scope| {
            let stores = batch.iter().map(|run| store.for_backup(run));
            let reads: Vec<_> =
                stores.map(|run| scope.spawn(move || identify_backup(&run))).collect();
            reads.into_iter().try_for_each(|read| {
                read.join().expect("reading does not panic").map(|run| identified.push(run))
            })
        })?;
    }
    Ok(identified)
}

pub(super) fn identify_backup(run: &Store) -> Result<(StoredBackup, Option<KeyId>), Failure> {
    let (ids, key_id) = match run.read(0) {
        Ok(file) => identify_first_file(file).map_or((None, None), |(ids, key)| (Some(ids), key)),
        Err(error) if error.is_transient() => return Err(store_outage_error(&error)),
        // An unreadable old backup, as in an archive tier, must not prevent the restore of a newer one.
        Err(error) => {
            log(&format!("warning: a backup's cluster is unknown: {}", error.cause));
            (None, None)
        }
    };
    let id_and_cluster = ids.map(|it| (it.backup_id, it.cluster));
    Ok((StoredBackup { location: run.to_string(), id_and_cluster }, key_id))
}

fn identify_first_file(file: Vec<u8>) -> Result<(BackupIds, Option<KeyId>), FileError> {
    if let Some(header) = EncryptedHeader::parse(&file)? {
        return Ok((header.backup_ids, Some(header.key_id)));
    }
    let mut chain = Verifier::default();
    chain.read(&decompress_file(file)?)?;
    Ok((chain.backup_ids(), None))
}

pub(super) enum BackupValidity {
    /// The backup is intact. Holds the time of its last restore point and its source cluster.
    Valid { time: WallTime, cluster: ClusterId },
    /// The backup is damaged or unfinished, for the given reason.
    Invalid(String),
}

/// Verifies every file's checksum, order and slot hashes. A store failure or a missing or wrong key returns
/// `Err` rather than `Invalid`, so that nobody skips or deletes a backup that may be intact.
pub(super) fn verify_backup(store: &Store) -> Result<BackupValidity, Failure> {
    let (mut chain, mut last) = (Verifier::default(), None);
    let listing = store.list()?;
    // A "not found" error counts as damage only if the store's listing also lacks a backup file.
    let is_damage = |kind| {
        kind == ErrorKind::Damaged
            || kind == ErrorKind::Missing && listing.found_file_count < listing.expected_file_count
    };
    for (download, number) in
        download_files(store, 0..listing.expected_file_count, SummarizedFile::new)
    {
        let part = match download {
            Err(error) if !is_damage(error.kind) => return Err(store_outage_error(&error)),
            Err(error) => return Ok(BackupValidity::Invalid(error.cause)),
            Ok(download) => download.content,
        };
        match part.and_then(|(it, _)| {
            chain.read_summarized(&it).map(|it| (it.restore_point, it.mid_restore))
        }) {
            Ok((point, is_restoring)) => last = point.map(|it| (it.time, is_restoring)).or(last),
            Err(FileError::Key(error)) => return Err(key_failure(store, number, error)),
            Err(damage @ FileError::UnknownFormat(_)) => {
                let cause = damage_message(store, number, &damage);
                return Err(Failure::general(format!("{cause}; use a newer release")));
            }
            Err(damage) => {
                return Ok(BackupValidity::Invalid(damage_message(store, number, &damage)));
            }
        }
    }
    Ok(match last {
        None => BackupValidity::Invalid("it is unfinished".to_owned()),
        Some((_, true)) => BackupValidity::Invalid(format!("it {MID_RESTORE_WARNING}")),
        Some((time, false)) => BackupValidity::Valid { time, cluster: chain.backup_ids().cluster },
    })
}

fn store_outage_error(error: &StoreError) -> Failure {
    Failure::general(format!("{}; {RETRY_HINT}", error.cause))
}

fn damage_message(store: &Store, number: u64, damage: &FileError) -> String {
    format!("{} is damaged: {damage}", store.file_path(number))
}

/// Calls `visit` on each backup file in order until it returns false. Returns the verifier and the bytes read.
fn read_backup_files(
    store: &Store,
    mut visit: impl FnMut(BackupFile<'_>, Option<KeyId>) -> Result<bool, Failure>,
) -> Result<(Verifier, u64), Failure> {
    let count = store.list()?.expected_file_count;
    let (mut chain, mut total, mut ticker) = (Verifier::default(), 0, ProgressPrinter::new());
    let mut remedy = "no cut before it is complete, so use another backup".to_owned();
    for (download, number) in download_files(store, 0..count, SummarizedFile::new) {
        let refuse = |cause| Failure::general(format!("{cause}; {remedy}"));
        let Download { stored_bytes, content } = download.map_err(|error| {
            if error.is_transient() { store_outage_error(&error) } else { refuse(error.cause) }
        })?;
        let damaged = |error| match error {
            FileError::Key(error) => key_failure(store, number, error),
            damage => refuse(damage_message(store, number, &damage)),
        };
        total += stored_bytes;
        let (file, key_id) = content.map_err(damaged)?;
        let content = chain.read_summarized(&file).map_err(damaged)?;
        if let Some(point) = &content.restore_point {
            remedy =
                format!("{} can still be restored, with --cut {}", describe(point), point.number);
        }
        ticker.print_pace(number + 1, count, |pace| {
            let (size, speed) = (format_size(total), pace.of_bytes(total));
            format!("reading: {} of {count} parts, {size}, {speed}", number + 1)
        });
        if !visit(content, key_id)? {
            break;
        }
    }
    Ok((chain, total))
}

/// A backup that has been verified up to the selected restore point.
pub(super) struct VerifiedBackup {
    pub(super) identity: BackupIds,
    pub(super) restore_point: RestorePoint,
    /// The times of all restore points up to and including the selected one.
    pub(super) restore_times: Vec<WallTime>,
    pub(super) bytes_read: u64,
    /// The keys of the files that were read, in the order of their first use. `None` stands for plain files.
    pub(super) key_ids: Vec<Option<KeyId>>,
    /// The users and settings as of the restore point, if the backup has them.
    pub(super) metadata: Option<UsersAndSettings>,
    /// A warning if the restore point does not reflect the state at the requested time.
    pub(super) time_warning: Option<String>,
    pub(super) scratch: ScratchSpace,
}

impl VerifiedBackup {
    /// Reads and verifies a backup up to the chosen restore point. For `scratch_max`, see [`ScratchSpace::new`].
    pub(super) fn read(
        store: &Store,
        choice: RestorePointSelector,
        scratch_max: Option<u64>,
    ) -> Result<Self, Failure> {
        use RestorePointSelector::{AtOrBefore, Newest, Number};
        let mut scratch = ScratchSpace::new(store, scratch_max)?;
        let (mut chosen, mut too_late, mut restore_times) = (None, None, Vec::new());
        let (mut metadata, mut newer, mut key_ids) = (None, None, Vec::new());
        // The number of the last complete restore point: one not taken while the cluster was itself being restored.
        let mut whole = None;
        let (chain, bytes_read) = read_backup_files(store, |part, key_id| {
            if !key_ids.contains(&key_id) {
                key_ids.push(key_id);
            }
            if let Some(json) = part.settings {
                let damaged =
                    |error| Failure::general(format!("the users in {store} are damaged: {error}"));
                newer = Some(serde_json::from_slice(json).map_err(damaged)?);
            }
            scratch.push(&part)?;
            let Some(point) = part.restore_point else { return Ok(true) };
            if matches!(choice, AtOrBefore(time) if time < point.time) {
                too_late = Some(point.time);
                return Ok(false);
            }
            scratch.mark_restore_point();
            if !part.mid_restore {
                whole = Some(point.number);
            }
            metadata = newer.take().or(metadata.take());
            restore_times.push(point.time);
            Ok(choice != Number(chosen.insert(point).number))
        })?;
        let problem = match (chosen, choice, too_late) {
            (Some(point), Number(number), _) if point.number != number => {
                format!("has no cut {number}; its last is {}", describe(&point))
            }
            (Some(point), Newest | AtOrBefore(_), _) if whole != Some(point.number) => {
                let earlier =
                    whole.map_or("an earlier backup".to_owned(), |it| format!("--cut {it}"));
                format!(
                    "has {}, which {MID_RESTORE_WARNING}; use {earlier}, or --cut {} to take it as it is",
                    describe(&point),
                    point.number
                )
            }
            (Some(point), ..) => {
                let partial = (whole != Some(point.number))
                    .then(|| format!("{} {MID_RESTORE_WARNING}", describe(&point)));
                let warning =
                    partial.or_else(|| time_not_in_backup_warning(choice, &point, too_late));
                if let Some(warning) = &warning {
                    log(&format!("warning: {warning}"));
                }
                scratch.batch_slots_if_over_limit()?;
                return Ok(Self {
                    identity: chain.backup_ids(),
                    restore_point: point,
                    restore_times,
                    bytes_read,
                    key_ids,
                    metadata,
                    time_warning: warning,
                    scratch,
                });
            }
            (None, _, Some(time)) => {
                format!("begins at {}; use an earlier backup", format_time(time))
            }
            _ if bytes_read == 0 => format!("holds no backup; {LOCATION_ADVICE}"),
            _ => "is incomplete: it has no cut; run `sunstar ctl backup` on it again".to_owned(),
        };
        Err(Failure::general(format!("{store} {problem}")))
    }
}

/// Only a schedule's backups are found from the location above them.
pub(super) const LOCATION_ADVICE: &str =
    "check the location, and name a backup taken by hand by its own directory";

/// Returns a warning if the backup does not cover the requested time. `next` is the next restore point's time.
fn time_not_in_backup_warning(
    choice: RestorePointSelector,
    point: &RestorePoint,
    next: Option<WallTime>,
) -> Option<String> {
    let RestorePointSelector::AtOrBefore(requested) = choice else { return None };
    let behind = Duration::from_micros(requested.0 - point.time.0);
    let place = match next {
        None if !behind.is_zero() => "after the last cut of the backup".to_owned(),
        Some(next) if behind > RESTORE_POINT_GAP_TO_WARN => {
            format!("in a gap of the backup, until {}", format_time(next))
        }
        _ => return None,
    };
    let (requested, point, seconds) =
        (format_time(requested), describe(point), behind.as_secs_f64());
    Some(format!("{requested} is {place}: using {point}, which lacks the writes of {seconds:.1} s"))
}
