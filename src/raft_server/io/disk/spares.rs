//! Makes and removes segment files on a thread, and keeps the marker's list of them true.
//!
//! A durable write is cheapest into blocks that were written before, so a new segment is filled with zeros. The log's
//! own writes would wait behind those, so they are written in small slices with rests between. If the log needs the file
//! sooner, it gets it with the rest allocated only.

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
use sunstar_wal::{BLOCK, BatchNumber, Log, SegmentId};

use super::directory::{Directory, failed, temporary};
use super::marker::Marker;
use super::worker::Worker;
use crate::parts::StorageError;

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
    /// The last file could not be made. The next is tried only when the log begins a segment or has to wait.
    has_failed: bool,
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
    pub(super) fn start(marker: Marker) -> Result<Self, StorageError> {
        let worker = Worker::start("raft-segments", marker)?;
        Ok(Self { worker, making: None, has_failed: false, period_left: 0, unused: 0 })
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
            && let Err(error) = self.finish(wal, result)
        {
            tracing::warn!("the host will stop if its log needs another segment: {error}");
        }
        if !self.has_failed {
            self.order(wal, directory, REST);
        }
    }

    /// Waits for a file, without which the log cannot go on.
    pub(super) async fn demand(
        &mut self,
        wal: &mut Log,
        directory: &Arc<Directory>,
    ) -> Result<(), StorageError> {
        self.order(wal, directory, REST);
        _ = self.making.as_ref().expect("a log without a spare wants one").hurry.send(());
        self.receive(wal).await
    }

    /// The log has begun a segment. At the end of a period, gives back the spares that were not needed in it.
    pub(super) fn note_segment(&mut self, wal: &mut Log, directory: &Arc<Directory>) {
        self.has_failed = false;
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
        wal.segments_wanted(&mut wanted);
        let Some(segment) = wanted.pop() else { return };
        assert!(wanted.is_empty() && self.making.is_none(), "one file is made at a time");
        let ((hurry, hurried), directory) = (mpsc::channel(), Arc::clone(directory));
        let pace = Pace { rest, hurried };
        let done = self.worker.post(move |marker| create(&directory, marker, segment, &pace));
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
        self.has_failed = result.is_err();
        if self.has_failed {
            wal.segment_failed(segment);
        } else {
            wal.segment_ready(segment);
        }
        result
    }

    /// Removes all but [`SPARES_KEPT`] of `unused` spares.
    fn give_back(&self, wal: &mut Log, directory: &Arc<Directory>, unused: u64) {
        let segments: Vec<_> = (SPARES_KEPT..unused).map_while(|_| wal.give_back_spare()).collect();
        if segments.is_empty() {
            return;
        }
        let directory = Arc::clone(directory);
        drop(self.worker.post(move |marker| {
            if let Err(error) = remove(&directory, marker, &segments) {
                tracing::warn!("spare segments stay until the next start: {error}");
            }
        }));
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

fn remove(
    directory: &Directory,
    marker: &mut Marker,
    segments: &[SegmentId],
) -> Result<(), StorageError> {
    marker.segments.retain(|segment| !segments.contains(segment));
    marker.store(directory)?;
    segments.iter().try_for_each(|&segment| directory.remove(&directory.segment(segment)))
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
