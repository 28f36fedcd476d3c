//! Opens a directory: verifies its owner and integrity, and reads its log. No file changes until the checks pass.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};
use sunstar_base::NodeId;
use sunstar_wal::{BLOCK, BatchNumber, EndMark, LogError, RecoveredLog, Recovery, SegmentId};

use super::contents::LogContents;
use super::directory::{
    Directory, DirectoryListing, damaged_error, io_error, is_out_of_space, unusable_error,
};
use super::end_mark::{self, EndMarkFile};
use super::marker::MarkerFile;
use super::options::Options;
use super::worker::WorkerThread;
use crate::parts::StorageError;

/// A verified and locked directory, with its recovered log.
pub(super) struct RecoveredDir {
    pub directory: Arc<Directory>,
    pub marker_file: MarkerFile,
    pub end_mark_file: Option<EndMarkFile>,
    pub contents: LogContents,
    pub log: sunstar_wal::Log,
}

pub(super) async fn recover(
    worker: &WorkerThread<()>,
    path: &Path,
    node: NodeId,
    options: Options,
) -> Result<RecoveredDir, StorageError> {
    let path = path.to_owned();
    let (directory, listing, marker) =
        worker.run(move |()| claim_directory(&path, node, options)).await?;
    let directory = Arc::new(directory);
    let recovered = recover_log(worker, &directory, &marker, &listing.segments).await?;
    let (held, config) = (Arc::clone(&directory), marker.log_config());
    let mark = worker.run(move |()| end_mark::read_end_mark(&held, config)).await?;
    check_tail(&directory, recovered.last_batch(), &mark)?;
    let RecoveredLog { groups, log_state, .. } = recovered;
    let contents =
        LogContents::recover(groups).map_err(|it| unusable_error(directory.path(), it))?;
    let held = Arc::clone(&directory);
    let end_mark_file = worker.run(move |()| EndMarkFile::open(&held, mark)).await?;
    let held = Arc::clone(&directory);
    let marker = worker.run(move |()| clean_up_after_crash(&held, listing, marker)).await?;
    let mut log = sunstar_wal::Log::resume(marker.log_config(), log_state);
    log.forget_retired_groups();
    Ok(RecoveredDir { directory, marker_file: marker, end_mark_file, contents, log })
}

/// Locks the directory, and reads its marker file or creates one.
fn claim_directory(
    path: &Path,
    node: NodeId,
    options: Options,
) -> Result<(Directory, DirectoryListing, MarkerFile), StorageError> {
    let directory = Directory::lock(path, options.lock_timeout)?;
    let listing = directory.list_files()?;
    if !listing.has_marker_file {
        check_empty(&directory, &listing)?;
        let marker = MarkerFile::new(node, options.segment_bytes)?;
        directory.prepare_for_first_file();
        marker.store(&directory)?;
        return Ok((directory, listing, marker));
    }
    let marker = MarkerFile::load(&directory)?;
    if marker.node != node {
        let detail = format!(
            "it belongs to node {}, and this host is node {}. Correct the node ID, or give this host its own directory",
            marker.node.0, node.0
        );
        return Err(unusable_error(directory.path(), detail));
    }
    let is_missing = |segment: &&SegmentId| listing.segments.binary_search(segment).is_err();
    match marker.segments.iter().find(is_missing) {
        Some(&segment) => Err(damaged_error(&directory.segment_path(segment), "it is missing")),
        None => Ok((directory, listing, marker)),
    }
}

/// Checks that a directory without the storage's marker file is empty, because that file is always created first.
fn check_empty(directory: &Directory, listing: &DirectoryListing) -> Result<(), StorageError> {
    if listing.has_snapshots || listing.has_end_mark || !listing.segments.is_empty() {
        return Err(damaged_error(&directory.marker_path(), "it is missing"));
    }
    let cause = match listing.foreign_files.first() {
        None => return Ok(()),
        Some(_) if listing.foreign_files.iter().any(|name| name == "superblock") => {
            "it is the data directory of a Sunstar server".to_owned()
        }
        Some(name) => format!("it holds other files, such as {name:?}"),
    };
    let detail = format!("{cause}. Give this host a new or empty directory");
    Err(unusable_error(directory.path(), detail))
}

async fn recover_log(
    worker: &WorkerThread<()>,
    directory: &Arc<Directory>,
    marker: &MarkerFile,
    segments: &[SegmentId],
) -> Result<RecoveredLog, StorageError> {
    let config = marker.log_config();
    let read = |segment, count| {
        let path = directory.segment_path(segment);
        worker.run(move |()| read_segment_prefix(&path, config.segment_bytes, count))
    };
    let mut recovery = Recovery::new(config);
    let mut ordered = Vec::new();
    // Remember a segment file with data but no valid header: if data turns out to be missing, it is the likely cause.
    let mut headless = None;
    for &segment in segments {
        let head = read(segment, 2 * BLOCK as u64).await?;
        let inspected = recovery.inspect_header(segment, &head);
        let order = inspected.map_err(|it| map_error(directory, &it, None))?;
        if order.is_none() && head.iter().any(|&byte| byte != 0) {
            headless = Some(segment);
        }
        ordered.push((order, segment));
    }
    ordered.sort_unstable();
    for (_, segment) in ordered {
        let bytes = read(segment, config.segment_bytes).await?;
        recovery.feed_segment(segment, &bytes).map_err(|it| map_error(directory, &it, None))?;
    }
    let recovered = recovery.finish().map_err(|it| map_error(directory, &it, headless))?;
    if let Some(damage) = recovered.damage.first() {
        let detail =
            format!("batch {} at offset {} cannot be read", damage.first_batch, damage.offset);
        return Err(damaged_error(&directory.segment_path(damage.segment), detail));
    }
    let (end, (closed_at, segment)) = (recovered.last_batch(), marker.log_end_at_close);
    if end < closed_at {
        let detail = format!("the log ends at batch {end}, but was closed at batch {closed_at}");
        return Err(damaged_error(&directory.segment_path(segment), detail));
    }
    Ok(recovered)
}

/// Rejects a log that looks intact, but ends before the batch that the end mark file records as durable.
fn check_tail(directory: &Directory, end: BatchNumber, mark: &EndMark) -> Result<(), StorageError> {
    let (durable, file) = (mark.durable_batch(), EndMark::FILE_NAME);
    if end < durable {
        let detail = format!(
            "the log ends at batch {end}, but `{file}` says that batch {durable} was durable"
        );
        return Err(damaged_error(directory.path(), detail));
    }
    Ok(())
}

/// Reads the first `count` bytes of a segment file. Fails unless the file has `length` bytes.
fn read_segment_prefix(path: &Path, length: u64, count: u64) -> Result<Vec<u8>, StorageError> {
    let file = File::open(path).map_err(io_error("open", path))?;
    let found = file.metadata().map_err(io_error("read", path))?.len();
    if found != length {
        return Err(damaged_error(path, format!("it has {found} bytes instead of {length}")));
    }
    // Sync before relying on the contents, because a killed process may have left them only in a cache.
    file.sync_data().map_err(io_error("sync", path))?;
    let mut bytes = Vec::with_capacity(usize::try_from(count).expect("a segment fits memory"));
    (&file).take(count).read_to_end(&mut bytes).map_err(io_error("read", path))?;
    // Drop the cached pages, or each direct write would have to evict them.
    _ = fadvise(&file, 0, None, Advice::DontNeed);
    Ok(bytes)
}

fn map_error(directory: &Directory, error: &LogError, headless: Option<SegmentId>) -> StorageError {
    let (segment, detail) = match (error, headless) {
        (LogError::MissingSegment { .. } | LogError::Corrupt { .. }, Some(segment)) => {
            (segment, "its header is blank".to_owned())
        }
        (LogError::MissingSegment { start }, None) => {
            let detail = format!("no segment begins with batch {start}");
            return damaged_error(directory.path(), detail);
        }
        (&LogError::Corrupt { segment, offset, batch, .. }, None) => {
            (segment, format!("batch {batch} at offset {offset} cannot be read"))
        }
        // An unknown segment version means corruption, because the marker file sets the whole directory's format version.
        (&(LogError::DamagedHeader { segment } | LogError::UnknownVersion { segment, .. }), _) => {
            (segment, "its header is invalid".to_owned())
        }
        (&LogError::ForeignSegment { segment, .. }, _) => {
            (segment, "it comes from another directory".to_owned())
        }
        (
            &(LogError::WrongLength { segment, .. }
            | LogError::DuplicateSegment { segment, .. }
            | LogError::InvalidBatch { segment, .. }),
            _,
        ) => (segment, error.to_string()),
    };
    damaged_error(&directory.segment_path(segment), detail)
}

/// Removes temporary files and registers unlisted segments that a crash left behind.
fn clean_up_after_crash(
    directory: &Directory,
    listing: DirectoryListing,
    mut marker: MarkerFile,
) -> Result<MarkerFile, StorageError> {
    for path in &listing.temp_files {
        directory.remove(path)?;
    }
    // A process that was killed may have renamed a file without making that durable.
    directory.sync()?;
    if marker.segments.len() < listing.segments.len() {
        marker.segments.extend(listing.segments);
        match marker.store(directory) {
            // A full disk is harmless here: recovery also reads unlisted segments, and the next marker file write lists
            // them.
            Err(error) if is_out_of_space(&error) => {
                tracing::warn!("a segment stays unlisted: {error}");
            }
            stored => stored?,
        }
    }
    Ok(marker)
}
