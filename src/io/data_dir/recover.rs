//! Reads one core's log segments and snapshots at startup.
//!
//! Runs on the core's own thread before it serves, so reading may block. Another thread reads ahead.

use std::fs::{self, File};
use std::io::{self, Read};
use std::mem;
use std::path::{Path, PathBuf};

use sunstar_base::collections::{ColdSort, VecMap, VecSet};
use sunstar_base::{CoreId, GroupId, Index, Micros};
use sunstar_reactor::{RecoverError, Recovered, SnapshotLoader, payload_memory_budget};
use sunstar_wal::{
    self as wal, BLOCK, EndMark, LogConfig, PayloadBudget, Recovery, SegmentId, SnapshotError,
};

use super::error::{LoadError, RecoverFilesError};
use super::progress::RecoveryProgress;
use super::read_ahead::FilePrefetcher;
use crate::disk::{
    parse_segment_name, parse_snapshot_name, read_end_mark, segment_name, snapshot_name,
};
use crate::system::{Clock, is_disk_full};

/// The log and files recovered from a core's directory, with the state needed to resume writing.
pub(crate) struct RecoveredFiles {
    directory: PathBuf,
    /// The contents of the log; empty once taken by `restore_snapshots`.
    log: wal::RecoveredLog,
    /// All segment files, used or blank.
    pub(crate) segments: Vec<SegmentId>,
    /// The newest snapshot of each group.
    pub(crate) snapshot_files: Vec<(GroupId, Index, PathBuf)>,
    pub(crate) stats: ReadStats,
}

/// The bytes of log payloads kept in memory after recovery has scanned the log. The remaining payloads are read again
/// when they are applied.
const CACHED_PAYLOAD_BYTES: u64 = 8 << 20;

const SNAPSHOT_CHUNK_BYTES: usize = 8 << 20;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadStats {
    pub(crate) bytes: u64,
    pub(crate) wait_time: Micros,
    /// Time spent verifying and loading the log.
    pub(crate) log_load_time: Micros,
    /// Time spent verifying and restoring the snapshots.
    pub(crate) snapshot_load_time: Micros,
}

/// Reads the log in a core's directory, and lists its snapshots.
///
/// # Errors
/// If a file cannot be read or the log is damaged.
pub(crate) fn recover_core_files(
    directory: &Path,
    log: LogConfig,
    progress: &RecoveryProgress,
) -> Result<RecoveredFiles, RecoverFilesError> {
    let listed = list_core_dir(directory)?;
    // A file renamed just before a process crash may not have a durable directory entry. The node relies on the file
    // from now on, so it must survive a power failure.
    File::open(directory).and_then(|it| it.sync_all()).map_err(io_error(directory))?;
    let mut snapshot_files = Vec::new();
    for (&group, &index) in &listed.snapshots {
        let path = directory.join(snapshot_name(group, index));
        progress.add_total_bytes(fs::metadata(&path).map_err(io_error(&path))?.len());
        snapshot_files.push((group, index, path));
    }
    let segments = listed.segments;
    let (log, stats) =
        read_log(directory, &segments, log, payload_memory_budget(CACHED_PAYLOAD_BYTES), progress)?;
    Ok(RecoveredFiles { directory: directory.into(), log, segments, snapshot_files, stats })
}

impl RecoveredFiles {
    pub(crate) fn add_first_segment(&mut self, segment: SegmentId) {
        self.log.log_state.add_first_segment(segment);
        self.segments.push(segment);
    }

    /// Restores the state from each intact snapshot, and returns it together with the log.
    ///
    /// # Errors
    /// If a snapshot cannot be read or has an unsupported format.
    pub(crate) fn restore_snapshots(
        &mut self,
        core: CoreId,
        progress: &RecoveryProgress,
    ) -> Result<Recovered, LoadError> {
        let clock = Clock::start();
        let unread = |source| LoadError::RecoverFiles { core, source };
        let paths = self.snapshot_files.iter().map(|(.., path)| path.clone()).collect();
        let files = FilePrefetcher::start(paths, SNAPSHOT_CHUNK_BYTES, false);
        let mut files = files.map_err(io_error(&self.directory)).map_err(unread)?;
        let mut recovered = Recovered { log: mem::take(&mut self.log), ..Recovered::default() };
        for (group, index, path) in &self.snapshot_files {
            let mut loader = SnapshotLoader::default();
            let mut last = false;
            while !last {
                let chunk = files.next_chunk().map_err(io_error(path)).map_err(unread)?;
                progress.add_done_bytes(chunk.len() as u64);
                self.stats.bytes += chunk.len() as u64;
                last = chunk.is_last;
                let started_at = clock.now();
                loader.feed(&chunk);
                self.stats.snapshot_load_time.0 += clock.now().since(started_at).0;
            }
            let started_at = clock.now();
            match loader.finish() {
                Ok(snapshot) => recovered.snapshots.push(snapshot),
                Err(RecoverError::DamagedSnapshot(error)) => {
                    copy_damaged_snapshot(path, &error).map_err(unread)?;
                    recovered.mark_snapshot_lost(*group, *index);
                }
                Err(source) => {
                    let directory = self.directory.clone();
                    return Err(LoadError::RecoverCore { core, directory, source });
                }
            }
            self.stats.snapshot_load_time.0 += clock.now().since(started_at).0;
        }
        self.stats.wait_time.0 += files.wait_time().0;
        Ok(recovered)
    }
}

/// Copies a damaged snapshot for inspection, if disk space allows. The group's leader sends a replacement.
///
/// The original stays in place, so that a restart still detects the loss until the log records that the group starts empty.
fn copy_damaged_snapshot(path: &Path, error: &SnapshotError) -> Result<(), RecoverFilesError> {
    let aside = path.with_extension("snap.damaged");
    let copy_note = match fs::copy(path, &aside) {
        Err(full) if is_disk_full(&full) => {
            // Remove the partial copy of the damaged snapshot, because its replacement needs the disk space.
            let _ = fs::remove_file(&aside);
            "no copy: the disk is full".to_owned()
        }
        copied => copied.map(|_| aside.display().to_string()).map_err(io_error(&aside))?,
    };
    let path = path.display();
    tracing::warn!(%path, aside = %copy_note, %error, "a snapshot is damaged: another comes from the leader");
    Ok(())
}

/// Reads the log made of `segments`; returns it with the read statistics.
///
/// # Errors
/// If a file cannot be read or the log is damaged.
pub(crate) fn read_log(
    directory: &Path,
    segments: &[SegmentId],
    config: LogConfig,
    budget: PayloadBudget,
    progress: &RecoveryProgress,
) -> Result<(wal::RecoveredLog, ReadStats), RecoverFilesError> {
    let log_error = |source| RecoverFilesError::Log { directory: directory.into(), source };
    let mark =
        read_end_mark(directory, config).map_err(io_error(&directory.join(EndMark::FILE_NAME)))?;
    if let Some(fault) = mark.ignored_copy_reason() {
        tracing::warn!(directory = %directory.display(), "{fault}: it is ignored, and written anew");
    }
    let mut recovery = Recovery::with_end_mark(config, &mark).with_payload_budget(budget);
    let mut stats = ReadStats::default();
    recover_segments(directory, segments, &mut recovery, progress, &mut stats)?;
    if let Some(mut second) = recovery.second_pass_if_damaged() {
        recover_segments(directory, segments, &mut second, progress, &mut stats)?;
        recovery = second;
    }
    let mut log = recovery.finish().map_err(log_error)?;
    // A core's directory has an end mark from its creation on, so this is no first start.
    log.has_lost_unknown_batches |=
        log.batch_count == 0 && !directory.join(EndMark::FILE_NAME).exists();
    for damage in &log.damage {
        let directory = directory.display();
        tracing::warn!(%directory, %damage, "the log is damaged: to be repaired from peers");
    }
    Ok((log, stats))
}

/// Reads the segments in the log's order, and feeds them to `recovery`.
fn recover_segments(
    directory: &Path,
    segments: &[SegmentId],
    recovery: &mut Recovery,
    progress: &RecoveryProgress,
    stats: &mut ReadStats,
) -> Result<(), RecoverFilesError> {
    let log_error = |source| RecoverFilesError::Log { directory: directory.into(), source };
    let mut ordered = VecSet::new();
    let mut longest = BLOCK;
    for &segment in segments {
        let path = directory.join(segment_name(segment));
        let (head, length) = read_first_block(&path)?;
        let order = recovery.inspect_header(segment, &head).map_err(log_error)?;
        ordered.insert((order.unwrap_or(u64::MAX), segment, path));
        progress.add_total_bytes(length);
        longest = longest.max(usize::try_from(length).expect("a file that fits memory"));
    }
    let clock = Clock::start();
    // Writes in flight during a process crash may exist only in the device's cache. The node relies on them from now
    // on, so each file is synced before it is read.
    let paths = ordered.iter().map(|(_, _, path)| path.clone()).collect();
    let mut files = FilePrefetcher::start(paths, longest.next_multiple_of(BLOCK), true)
        .map_err(io_error(directory))?;
    for (_, segment, path) in &ordered {
        let content = files.next_chunk().map_err(io_error(path))?;
        progress.add_done_bytes(content.len() as u64);
        stats.bytes += content.len() as u64;
        let started_at = clock.now();
        recovery.feed_segment(*segment, &content).map_err(log_error)?;
        stats.log_load_time.0 += clock.now().since(started_at).0;
    }
    stats.wait_time.0 += files.wait_time().0;
    Ok(())
}

#[derive(Default)]
pub(crate) struct DirListing {
    /// The IDs of the log segment files in the directory, ascending.
    pub(crate) segments: Vec<SegmentId>,
    /// The index of each group's newest snapshot.
    pub(crate) snapshots: VecMap<GroupId, Index>,
}

/// Lists a core's directory and removes temporary files left by a crash.
///
/// # Errors
/// If the file system fails.
pub(crate) fn list_core_dir(directory: &Path) -> Result<DirListing, RecoverFilesError> {
    let mut listed = DirListing::default();
    for entry in fs::read_dir(directory).map_err(io_error(directory))? {
        let entry = entry.map_err(io_error(directory))?;
        let name = entry.file_name();
        let Some(name) = name.to_str() else { continue };
        if entry.path().extension().is_some_and(|extension| extension == "tmp") {
            fs::remove_file(entry.path()).map_err(io_error(&entry.path()))?;
        } else if let Some(segment) = parse_segment_name(name) {
            listed.segments.push(segment);
        } else if let Some((group, index)) = parse_snapshot_name(name) {
            let newest = listed.snapshots.entry(group).or_insert(index);
            *newest = index.max(*newest);
        }
    }
    listed.segments.cold_sort();
    Ok(listed)
}

/// Returns a file's first block and its length.
fn read_first_block(path: &Path) -> Result<(Vec<u8>, u64), RecoverFilesError> {
    let mut head = Vec::with_capacity(BLOCK);
    let file = File::open(path).map_err(io_error(path))?;
    let length = file.metadata().map_err(io_error(path))?.len();
    file.take(BLOCK as u64).read_to_end(&mut head).map_err(io_error(path))?;
    Ok((head, length))
}

fn io_error(path: &Path) -> impl Fn(io::Error) -> RecoverFilesError {
    let path = path.to_path_buf();
    move |source| RecoverFilesError::Io { path: path.clone(), source }
}
