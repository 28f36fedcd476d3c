//! Creates and deletes segment files on a thread, and keeps the marker file's list of them up to date.
//!
//! A durable write is cheapest into blocks that were written before, so a new segment is filled with zeros. The log's
//! own writes would wait behind those, so they are written in small slices with pauses between. If the log needs the
//! file sooner, it gets it with the rest allocated only.
//!
//! `sunstar_wal::DiskSpaceTracker` decides what happens when the disk has no room.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use futures_channel::oneshot;
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};
use rustix::io::Errno;
use sunstar_wal::{BLOCK, BatchNumber, DiskSpaceTracker, Log, SegmentId};

use super::directory::{Directory, create_file, io_error, is_out_of_space, temp_path};
use super::marker::MarkerFile;
use super::options::Options;
use super::snapshot::SnapshotOutcome;
use super::worker::WorkerThread;
use crate::io::clock::SystemClock;
use crate::parts::{Clock, StorageError};

const ZEROING_CHUNK_BYTES: usize = 128 << 10;
/// The pause after zeroing each slice, while the log is in use.
const ZEROING_PAUSE: Duration = Duration::from_millis(2);
/// The number of spare segments that are never deleted as surplus. The log requests no more than this.
const SPARE_SEGMENTS_TO_KEEP: u64 = 3;

pub(super) struct SpareSegments {
    /// The only thread that modifies the marker file.
    worker: WorkerThread<MarkerFile>,
    pending_segment: Option<PendingSegment>,
    /// The segment deletions in flight. Each yields the segments that it could not delete.
    pending_deletions: Vec<oneshot::Receiver<Vec<SegmentId>>>,
    pub disk_reserve: DiskSpaceTracker,
    options: Options,
    /// Whether the last segment creation failed and a warning was logged.
    has_warned: bool,
    /// Counts down with each segment that the log starts. At 0, the log has cycled through all its files once, and the
    /// spare files that stayed unused are deleted.
    segments_until_prune: u64,
    /// The lowest spare segment count since the log last cycled through all its files. That many were never needed.
    unneeded_spare_count: u64,
}

struct PendingSegment {
    segment: SegmentId,
    /// Sending a message ends the zeroing early. Dropping the sender cancels the creation.
    stop_zeroing: mpsc::Sender<()>,
    result_receiver: oneshot::Receiver<Result<(), StorageError>>,
}

impl SpareSegments {
    pub(super) fn start(marker: MarkerFile, options: Options) -> Result<Self, StorageError> {
        let worker = WorkerThread::start("raft-segments", marker)?;
        Ok(Self {
            worker,
            pending_segment: None,
            pending_deletions: Vec::new(),
            disk_reserve: DiskSpaceTracker::default(),
            options,
            has_warned: false,
            segments_until_prune: 0,
            unneeded_spare_count: 0,
        })
    }

    /// Makes a new log's first segment, at the disk's full speed.
    pub(super) async fn create_first_segment(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
    ) -> Result<(), StorageError> {
        self.start_creation(wal, directory, Duration::ZERO);
        self.await_creation(wal).await
    }

    /// Hands a finished segment file to the log, and starts creating the next one if needed. Does not wait.
    pub(super) fn replenish(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        if let Some(pending) = &mut self.pending_segment
            && let Some(result) = pending.result_receiver.try_recv().expect("no job panics")
        {
            // Ignore a failure, because the log does not need the file yet and will request it again.
            _ = self.finish_creation(wal, result);
        }
        self.pending_deletions.retain_mut(|removal| {
            let Some(kept) = removal.try_recv().expect("no job panics") else { return true };
            for segment in kept {
                wal.restore_spare(segment);
            }
            false
        });
        self.start_creation(wal, directory, ZEROING_PAUSE);
        let pending = self.pending_segment.as_ref();
        if let Some(pending) = pending.filter(|_| self.disk_reserve.is_nearly_full(wal)) {
            _ = pending.stop_zeroing.send(());
        }
    }

    /// Whether a segment creation, deletion or retry is pending, which [`Self::replenish`] must poll even when idle.
    pub(super) fn is_busy(&self) -> bool {
        self.pending_segment.is_some()
            || !self.pending_deletions.is_empty()
            || self.disk_reserve.segment_retry_at().is_some()
    }

    /// Waits for a segment file that the log is blocked on. Creates none on a full disk, or before a retry is due.
    pub(super) async fn await_segment(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
    ) -> Result<(), StorageError> {
        self.start_creation(wal, directory, ZEROING_PAUSE);
        let Some(pending) = &self.pending_segment else { return Ok(()) };
        _ = pending.stop_zeroing.send(());
        self.await_creation(wal)
            .await
            .or_else(|error| if is_out_of_space(&error) { Ok(()) } else { Err(error) })
    }

    /// Deletes spare segments if a snapshot ran out of disk space, and allows new ones once a snapshot is committed.
    pub(super) fn on_snapshot_outcome(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
        outcome: SnapshotOutcome,
    ) {
        let mut segments = Vec::new();
        match outcome {
            SnapshotOutcome::Committed => self.disk_reserve.snapshot_completed(),
            SnapshotOutcome::DiskFull(bytes) => {
                self.disk_reserve.yield_to_snapshot(wal, bytes, &mut segments);
            }
        }
        self.remove(directory, segments);
    }

    /// Counts a newly started segment. After each cycle through all files, deletes the spares that stayed unused.
    pub(super) fn on_segment_started(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        self.unneeded_spare_count = self.unneeded_spare_count.min(spare_count(wal));
        if self.segments_until_prune == 0 {
            self.discard_excess_spares(wal, directory, self.unneeded_spare_count);
            self.unneeded_spare_count = spare_count(wal);
            self.segments_until_prune = spare_count(wal) + wal.live_segment_count() as u64;
        }
        self.segments_until_prune -= 1;
    }

    /// Deletes surplus spare segments, because the log is idle.
    pub(super) fn on_idle(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        self.discard_excess_spares(wal, directory, spare_count(wal));
        self.unneeded_spare_count = self.unneeded_spare_count.min(spare_count(wal));
    }

    /// Cancels any segment creation, stores the log's `end`, if given, in the marker file, and waits for that write.
    pub(super) async fn close(
        &mut self,
        directory: &Arc<Directory>,
        end: Option<(BatchNumber, SegmentId)>,
    ) {
        self.pending_segment = None;
        let directory = Arc::clone(directory);
        let stored = self.worker.run(move |marker| {
            let Some(end) = end else { return Ok(()) };
            marker.log_end_at_close = end;
            marker.store(&directory)
        });
        if let Err(error) = stored.await {
            tracing::warn!("the log is closed, but its end is not noted: {error}");
        }
    }

    fn start_creation(&mut self, wal: &mut Log, directory: &Arc<Directory>, pause: Duration) {
        let mut wanted = Vec::new();
        self.disk_reserve.segments_to_create(wal, SystemClock.now(), &mut wanted);
        let Some(segment) = wanted.pop() else { return };
        assert!(wanted.is_empty() && self.pending_segment.is_none(), "one file is made at a time");
        let ((stop_sender, stop_zeroing), directory) = (mpsc::channel(), Arc::clone(directory));
        let pace = SegmentZeroingThrottle { pause, stop_zeroing };
        let check_space = self.options.space_check_hook;
        let result_receiver = self.worker.queue_job(move |marker| {
            check_space(directory.path())
                .map_err(io_error("create", &directory.segment_path(segment)))?;
            create_segment_file(&directory, marker, segment, &pace)
        });
        self.pending_segment =
            Some(PendingSegment { segment, stop_zeroing: stop_sender, result_receiver });
    }

    async fn await_creation(&mut self, wal: &mut Log) -> Result<(), StorageError> {
        let pending = self.pending_segment.as_mut().expect("a file was ordered");
        let result = (&mut pending.result_receiver).await.expect("no job panics");
        self.finish_creation(wal, result)
    }

    fn finish_creation(
        &mut self,
        wal: &mut Log,
        result: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let PendingSegment { segment, .. } =
            self.pending_segment.take().expect("a file was ordered");
        if let Err(error) = &result {
            self.disk_reserve.segment_creation_failed(wal, segment, SystemClock.now());
            if !self.has_warned {
                tracing::warn!("the log cannot grow: {error}");
            }
        } else {
            self.disk_reserve.segment_ready(wal, segment);
        }
        self.has_warned = result.is_err();
        result
    }

    /// Deletes the unused spare segments in excess of [`SPARE_SEGMENTS_TO_KEEP`].
    fn discard_excess_spares(&mut self, wal: &mut Log, directory: &Arc<Directory>, unused: u64) {
        let segments: Vec<_> =
            (SPARE_SEGMENTS_TO_KEEP..unused).map_while(|_| wal.discard_spare()).collect();
        self.remove(directory, segments);
    }

    fn remove(&mut self, directory: &Arc<Directory>, segments: Vec<SegmentId>) {
        if segments.is_empty() {
            return;
        }
        let directory = Arc::clone(directory);
        let job =
            self.worker.queue_job(move |marker| remove_segment_files(&directory, marker, segments));
        self.pending_deletions.push(job);
    }
}

/// Controls how fast a new segment file is zeroed.
struct SegmentZeroingThrottle {
    pause: Duration,
    stop_zeroing: mpsc::Receiver<()>,
}

/// Returns the number of unused segment files. Rounding down leaves out the current segment's free space.
fn spare_count(wal: &Log) -> u64 {
    wal.free_bytes() / wal.segment_bytes()
}

fn create_segment_file(
    directory: &Directory,
    marker: &mut MarkerFile,
    segment: SegmentId,
    pace: &SegmentZeroingThrottle,
) -> Result<(), StorageError> {
    if marker.segments.contains(&segment) {
        // The file exists, but the disk was too full to save the updated list of segments. Retry only that step.
        return marker.store(directory);
    }
    let path = directory.segment_path(segment);
    let temporary = temp_path(&path);
    if let Err(error) = write_zeros(&temporary, marker.log_config().segment_bytes, pace) {
        _ = fs::remove_file(&temporary);
        return Err(io_error("create", &path)(error));
    }
    directory.rename(&temporary, &path)?;
    marker.segments.insert(segment);
    marker.store(directory)
}

/// Deletes spare segments. Returns them undeleted if the disk is too full to update the marker file's list.
fn remove_segment_files(
    directory: &Directory,
    marker: &mut MarkerFile,
    segments: Vec<SegmentId>,
) -> Vec<SegmentId> {
    marker.segments.retain(|segment| !segments.contains(segment));
    let stored = marker.store(directory);
    if stored.as_ref().is_err_and(is_out_of_space) {
        marker.segments.extend(&segments);
        return segments;
    }
    let remove = |&segment| directory.remove(&directory.segment_path(segment));
    if let Err(error) = stored.and_then(|()| segments.iter().try_for_each(remove)) {
        tracing::warn!("spare segments stay until the next start: {error}");
    }
    Vec::new()
}

fn write_zeros(path: &Path, length: u64, pace: &SegmentZeroingThrottle) -> io::Result<()> {
    let file = create_file(path)?;
    let is_allocated = match fallocate(&file, FallocateFlags::empty(), 0, length) {
        Err(Errno::OPNOTSUPP) => false,
        allocated => allocated.map(|()| true)?,
    };
    // Without direct I/O the zeros go through the page cache, which is only slower.
    _ = fcntl_setfl(&file, OFlags::DIRECT);
    let memory = vec![0; ZEROING_CHUNK_BYTES + BLOCK];
    let zeros = &memory[memory.as_ptr().align_offset(BLOCK)..][..ZEROING_CHUNK_BYTES];
    let mut rest = pace.pause;
    for offset in (0..length).step_by(ZEROING_CHUNK_BYTES) {
        let count = usize::try_from(length - offset)
            .map_or(ZEROING_CHUNK_BYTES, |it| it.min(ZEROING_CHUNK_BYTES));
        file.write_all_at(&zeros[..count], offset)?;
        match pace.stop_zeroing.recv_timeout(rest) {
            Ok(()) if is_allocated => break,
            Ok(()) => rest = Duration::ZERO,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(io::ErrorKind::Interrupted.into()),
        }
    }
    file.sync_all()
}
