//! Makes and removes segment files on a thread, and keeps the marker's list of them true.
//!
//! A durable write is cheapest into blocks that were written before, so a new segment is filled with zeros. The log's
//! own writes would wait behind those, so they are written in small slices with rests between. If the log needs the file
//! sooner, it gets it with the rest allocated only.
//!
//! `sunstar_wal::Reserve` decides what happens when the disk has no room.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use futures_channel::oneshot;
use rustix::fs::{FallocateFlags, OFlags, fallocate, fcntl_setfl};
use rustix::io::Errno;
use sunstar_wal::{BLOCK, BatchNumber, Log, Reserve, SegmentId};

use super::directory::{Directory, failed, lacks_room, temporary};
use super::marker::Marker;
use super::options::Options;
use super::snapshot::Outcome;
use super::worker::Worker;
use crate::io::clock::SystemClock;
use crate::parts::{Clock, StorageError};

/// The bytes zeroed at a time.
const SLICE_BYTES: usize = 128 << 10;
/// The rest after each slice, while the log is in service.
const REST: Duration = Duration::from_millis(2);
/// The spares that are never given back. The log asks for no more than these.
const SPARES_KEPT: u64 = 3;

pub(super) struct Spares {
    /// Only this thread changes the marker.
    worker: Worker<Marker>,
    making: Option<Making>,
    /// The removals in flight. Each returns the segments that had to stay.
    removals: Vec<oneshot::Receiver<Vec<SegmentId>>>,
    pub reserve: Reserve,
    options: Options,
    /// The last file could not be made, and a warning has said so.
    has_warned: bool,
    /// The segments that the log is to begin before the present period ends. A period is one round through all files.
    period_left: u64,
    /// The fewest spares that there were in this period: the log did not need these.
    unused: u64,
}

/// A segment file on its way.
struct Making {
    segment: SegmentId,
    /// A message ends the zeroing early. Dropping the sender gives the file up.
    hurry: mpsc::Sender<()>,
    done: oneshot::Receiver<Result<(), StorageError>>,
}

impl Spares {
    pub(super) fn start(marker: Marker, options: Options) -> Result<Self, StorageError> {
        let worker = Worker::start("raft-segments", marker)?;
        Ok(Self {
            worker,
            making: None,
            removals: Vec::new(),
            reserve: Reserve::default(),
            options,
            has_warned: false,
            period_left: 0,
            unused: 0,
        })
    }

    /// Makes a new log's first segment, at the disk's full speed.
    pub(super) async fn make_first(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
    ) -> Result<(), StorageError> {
        self.order(wal, directory, Duration::ZERO);
        self.receive(wal).await
    }

    /// Gives the log a file that is finished, and orders the next that it wants. Does not wait.
    pub(super) fn replenish(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        if let Some(making) = &mut self.making
            && let Some(result) = making.done.try_recv().expect("no job panics")
        {
            // The log does not need the file yet, and asks for it again.
            _ = self.finish(wal, result);
        }
        self.removals.retain_mut(|removal| {
            let Some(kept) = removal.try_recv().expect("no job panics") else { return true };
            for segment in kept {
                wal.keep_spare(segment);
            }
            false
        });
        self.order(wal, directory, REST);
        if let Some(making) = self.making.as_ref().filter(|_| self.reserve.is_reached(wal)) {
            _ = making.hurry.send(());
        }
    }

    /// Whether [`Self::replenish`] will have work even if nothing is written.
    pub(super) fn is_busy(&self) -> bool {
        self.making.is_some() || !self.removals.is_empty() || self.reserve.retry_at().is_some()
    }

    /// Waits for a file, without which the log cannot go on. Makes none on a full disk, or before a retry is due.
    pub(super) async fn demand(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
    ) -> Result<(), StorageError> {
        self.order(wal, directory, REST);
        let Some(making) = &self.making else { return Ok(()) };
        _ = making.hurry.send(());
        self.receive(wal)
            .await
            .or_else(|error| if lacks_room(&error) { Ok(()) } else { Err(error) })
    }

    /// Gives spares back for a snapshot that has found no room, until one is committed.
    pub(super) fn note_snapshot(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
        outcome: Outcome,
    ) {
        let mut segments = Vec::new();
        match outcome {
            Outcome::Committed => self.reserve.snapshot_made(),
            Outcome::NoRoom(bytes) => self.reserve.give_way(wal, bytes, &mut segments),
        }
        self.remove(directory, segments);
    }

    /// The log has begun a segment. At the end of a period, gives back the spares that were not needed in it.
    pub(super) fn note_segment(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        self.unused = self.unused.min(count(wal));
        if self.period_left == 0 {
            self.give_back(wal, directory, self.unused);
            self.unused = count(wal);
            self.period_left = count(wal) + wal.live_segments() as u64;
        }
        self.period_left -= 1;
    }

    /// The log is idle, and needs none of its spares.
    pub(super) fn note_idle(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        self.give_back(wal, directory, count(wal));
        self.unused = self.unused.min(count(wal));
    }

    /// Gives up the file on its way, notes where the log ends if that is new, and waits for the thread.
    pub(super) async fn close(
        &mut self,
        directory: &Arc<Directory>,
        end: Option<(BatchNumber, SegmentId)>,
    ) {
        self.making = None;
        let directory = Arc::clone(directory);
        let noted = self.worker.run(move |marker| {
            let Some(end) = end else { return Ok(()) };
            marker.closed_at = end;
            marker.store(&directory)
        });
        if let Err(error) = noted.await {
            tracing::warn!("the log is closed, but its end is not noted: {error}");
        }
    }

    fn order(&mut self, wal: &mut Log, directory: &Arc<Directory>, rest: Duration) {
        let mut wanted = Vec::new();
        self.reserve.segments_wanted(wal, SystemClock.now(), &mut wanted);
        let Some(segment) = wanted.pop() else { return };
        assert!(wanted.is_empty() && self.making.is_none(), "one file is made at a time");
        let ((hurry, hurried), directory) = (mpsc::channel(), Arc::clone(directory));
        let pace = Pace { rest, hurried };
        let check_room = self.options.check_room;
        let done = self.worker.post(move |marker| {
            check_room(directory.path()).map_err(failed("create", &directory.segment(segment)))?;
            create(&directory, marker, segment, &pace)
        });
        self.making = Some(Making { segment, hurry, done });
    }

    async fn receive(&mut self, wal: &mut Log) -> Result<(), StorageError> {
        let making = self.making.as_mut().expect("a file was ordered");
        let result = (&mut making.done).await.expect("no job panics");
        self.finish(wal, result)
    }

    fn finish(
        &mut self,
        wal: &mut Log,
        result: Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let Making { segment, .. } = self.making.take().expect("a file was ordered");
        if let Err(error) = &result {
            self.reserve.segment_failed(wal, segment, SystemClock.now());
            if !self.has_warned {
                tracing::warn!("the log cannot grow: {error}");
            }
        } else {
            self.reserve.segment_ready(wal, segment);
        }
        self.has_warned = result.is_err();
        result
    }

    /// Removes all but [`SPARES_KEPT`] of `unused` spares.
    fn give_back(&mut self, wal: &mut Log, directory: &Arc<Directory>, unused: u64) {
        let segments: Vec<_> = (SPARES_KEPT..unused).map_while(|_| wal.give_back_spare()).collect();
        self.remove(directory, segments);
    }

    fn remove(&mut self, directory: &Arc<Directory>, segments: Vec<SegmentId>) {
        if segments.is_empty() {
            return;
        }
        let directory = Arc::clone(directory);
        self.removals.push(self.worker.post(move |marker| remove(&directory, marker, segments)));
    }
}

/// How a file is zeroed.
struct Pace {
    rest: Duration,
    hurried: mpsc::Receiver<()>,
}

/// The log's spares. The room in its head is less than a segment.
fn count(wal: &Log) -> u64 {
    wal.free_bytes() / wal.segment_bytes()
}

fn create(
    directory: &Directory,
    marker: &mut Marker,
    segment: SegmentId,
    pace: &Pace,
) -> Result<(), StorageError> {
    if marker.segments.contains(&segment) {
        // The last attempt made the file, and then found no room for the marker.
        return marker.store(directory);
    }
    let path = directory.segment(segment);
    let temporary = temporary(&path);
    if let Err(error) = fill(&temporary, marker.log_config().segment_bytes, pace) {
        _ = fs::remove_file(&temporary);
        return Err(failed("create", &path)(error));
    }
    directory.rename(&temporary, &path)?;
    marker.segments.insert(segment);
    marker.store(directory)
}

/// Removes spare segments, or returns them if the disk has no room for a marker without them.
fn remove(directory: &Directory, marker: &mut Marker, segments: Vec<SegmentId>) -> Vec<SegmentId> {
    marker.segments.retain(|segment| !segments.contains(segment));
    let stored = marker.store(directory);
    if stored.as_ref().is_err_and(lacks_room) {
        marker.segments.extend(&segments);
        return segments;
    }
    let remove = |&segment| directory.remove(&directory.segment(segment));
    if let Err(error) = stored.and_then(|()| segments.iter().try_for_each(remove)) {
        tracing::warn!("spare segments stay until the next start: {error}");
    }
    Vec::new()
}

fn fill(path: &Path, length: u64, pace: &Pace) -> io::Result<()> {
    let file = File::create(path)?;
    let is_allocated = match fallocate(&file, FallocateFlags::empty(), 0, length) {
        Err(Errno::OPNOTSUPP) => false,
        allocated => allocated.map(|()| true)?,
    };
    // Without direct I/O the zeros go through the page cache, which is only slower.
    _ = fcntl_setfl(&file, OFlags::DIRECT);
    let memory = vec![0; SLICE_BYTES + BLOCK];
    let zeros = &memory[memory.as_ptr().align_offset(BLOCK)..][..SLICE_BYTES];
    let mut rest = pace.rest;
    for offset in (0..length).step_by(SLICE_BYTES) {
        let count = usize::try_from(length - offset).map_or(SLICE_BYTES, |it| it.min(SLICE_BYTES));
        file.write_all_at(&zeros[..count], offset)?;
        match pace.hurried.recv_timeout(rest) {
            Ok(()) if is_allocated => break,
            Ok(()) => rest = Duration::ZERO,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return Err(io::ErrorKind::Interrupted.into()),
        }
    }
    file.sync_all()
}
