//! A running core's files. Log writes and reads go through the core's ring. Segments are created and removed, and
//! snapshots written, by three threads that mostly sleep, so that none of these waits for another.
//!
//! After a failed write or flush nothing about the file is known, and the next flush may report
//! success: the process dies at once and recovers from what is on disk.

mod creation;
mod end_mark;
mod files;
mod removal;
mod segments;
mod snapshots;
#[cfg(test)]
mod tests;
mod timing;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use self::creation::Creator;
pub(super) use self::creation::create_first_segment;
use self::end_mark::EndMarkFile;
pub use self::end_mark::read_end_mark;
pub(super) use self::files::{segment_name, snapshot_name};
pub use self::files::{segment_of, snapshot_of};
use sunstar_base::{GroupId, Micros, Time};
use sunstar_reactor::{Input, LogRead, LogWrite, SnapshotWrite};
use sunstar_wal::{BLOCK, BatchNumber, LogConfig, SegmentId, WriteId};

use self::removal::remove_gently;
use self::segments::OpenSegments;
use self::snapshots::{SnapshotFiles, Task};
use self::timing::WriteTimer;
use super::system::{Bell, BlockMemory, Mailbox, Ring, Transfer, Worker, die};

/// The most buffers of finished reads that are kept for the next ones, and the largest size of
/// one.
const SPARES_MAX: usize = 16;
const SPARE_BYTES_MAX: usize = 1 << 20;

/// How often the free space of the volume is measured.
const SPACE_PERIOD: Micros = Micros::from_secs(1);

/// One core's files.
pub(super) struct Disk {
    segment_bytes: u64,
    /// New segments are filled with zeros, unless the log waits for them.
    zeroes_segments: bool,
    files: OpenSegments,
    /// The reads whose segments could not be opened, until they are polled.
    failed_reads: Vec<u64>,
    /// Absent before `open_end_mark`, and if the disk had no room for the file.
    end_mark: Option<EndMarkFile>,
    /// The reads and writes that the next `submit` gives the ring.
    queued: Vec<Transfer>,
    spares: Vec<BlockMemory>,
    creator: Creator,
    remover: Worker<SegmentId>,
    snapshots: Worker<Task>,
    snapshots_done: Receiver<Input<'static>>,
    /// When the free space is measured next.
    space_due: Time,
    pub(super) timer: WriteTimer,
}

impl Disk {
    /// Opens the `segments` in `directory`. `bell` rings when there is something to [`poll`](Self::poll).
    pub(super) fn open(
        directory: &Path,
        segment_bytes: u64,
        zeroes_segments: bool,
        segments: &[SegmentId],
        bell: &Arc<Bell>,
    ) -> io::Result<Self> {
        // A segment that cannot be opened fails the start, rather than some later write.
        let mut files = OpenSegments::new(directory);
        segments.iter().try_for_each(|&segment| files.get(segment).map(drop))?;
        let (done, snapshots_done) = Mailbox::new(bell);
        let mut snapshots = SnapshotFiles::new(directory);
        let place = directory.to_owned();
        Ok(Self {
            segment_bytes,
            zeroes_segments,
            files,
            failed_reads: Vec::new(),
            end_mark: None,
            queued: Vec::new(),
            spares: Vec::new(),
            creator: Creator::start(directory, segment_bytes, bell)?,
            remover: Worker::start("removal", move |segment, stop| {
                if let Err(error) = remove_gently(&place, &segment_name(segment), stop) {
                    tracing::debug!(%segment, %error, "a spare log segment could not be removed");
                }
            })?,
            snapshots: Worker::start("snapshots", move |task, stop| {
                done.post(snapshots.run(task, stop));
            })?,
            snapshots_done,
            space_due: Time(0),
            timer: WriteTimer::new(),
        })
    }

    /// Opens or creates the end mark of the `log` in `directory`.
    pub(super) fn open_end_mark(&mut self, directory: &Path, log: LogConfig) -> io::Result<()> {
        self.end_mark = EndMarkFile::open(directory, log)?;
        Ok(())
    }

    /// Queues a write that raises the end mark to `end`, if one is due. Nothing waits for it.
    pub(super) fn mark_end(&mut self, now: Time, end: BatchNumber) {
        self.queued.extend(self.end_mark.as_mut().and_then(|mark| mark.poll(now, end)));
    }

    /// Raises the end mark to `end` for the last time, and waits for the disk.
    pub(super) fn close_end_mark(&mut self, end: BatchNumber) {
        if let Some(mark) = self.end_mark.take() {
            mark.close(end);
        }
    }

    /// Queues a log write, which is durable when it completes.
    pub(super) fn write(&mut self, LogWrite { write, segment, offset, bytes }: LogWrite) {
        let length = bytes.len();
        let transfer = self.transfer(write.0, segment, offset, length);
        let mut transfer = transfer.unwrap_or_else(|error| die("opening a log segment", &error));
        (transfer.is_write, transfer.memory) = (true, BlockMemory::holding(bytes));
        self.creator.note_written(length);
        self.timer.begin(write);
        self.queued.push(transfer);
    }

    /// The free bytes of the volume, if it is time to measure them; 0 if they cannot be told. That reads no block.
    pub(super) fn maybe_measure_space(&mut self, now: Time) -> Option<u64> {
        let file = self.files.any().filter(|_| now >= self.space_due)?;
        self.space_due = now + SPACE_PERIOD;
        Some(rustix::fs::fstatvfs(file).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize)))
    }

    /// Queues a read of the log.
    pub(super) fn read(&mut self, LogRead { read, segment, offset, length }: LogRead) {
        match self.transfer(read, segment, offset, length) {
            Ok(mut transfer) => {
                transfer.memory = self.spares.pop().unwrap_or_default();
                transfer.memory.make_room(length);
                self.queued.push(transfer);
            }
            Err(error) => {
                tracing::warn!(%segment, %error, "reading the log back failed");
                self.failed_reads.push(read);
            }
        }
    }

    pub(super) fn submit(&mut self, ring: &mut Ring) {
        self.queued.drain(..).for_each(|transfer| ring.transfer(transfer));
    }

    /// Passes the result of a write or read of the log to `take`.
    pub(super) fn complete(
        &mut self,
        transfer: Transfer,
        result: io::Result<usize>,
        take: impl FnOnce(Input<'_>),
    ) {
        let Transfer { tag, is_write, offset, memory, length, .. } = transfer;
        if is_write && tag == end_mark::TAG {
            return self.end_mark.as_mut().expect("the mark began the write").complete(result);
        }
        take(match (is_write, result) {
            (true, Ok(count)) if count == length => {
                self.timer.end(WriteId(tag));
                Input::LogWritten { write: WriteId(tag) }
            }
            (true, Ok(count)) => {
                die("writing the log", &format!("{count} of {length} bytes written"))
            }
            (true, Err(error)) => die("writing the log", &error),
            (false, Ok(count)) => Input::LogReadDone { read: tag, bytes: &memory[..count] },
            // A failed read says nothing about what was written, and other replicas have the
            // entries.
            (false, Err(error)) => {
                tracing::warn!(offset, %error, "reading the log back failed");
                Input::LogReadDone { read: tag, bytes: &[] }
            }
        });
        if !is_write && self.spares.len() < SPARES_MAX && memory.capacity() <= SPARE_BYTES_MAX {
            self.spares.push(memory);
        }
    }

    /// The next result of background work.
    pub(super) fn poll(&mut self) -> Option<Input<'static>> {
        if let Some(read) = self.failed_reads.pop() {
            return Some(Input::LogReadDone { read, bytes: &[] });
        }
        match self.creator.poll() {
            Some((segment, Some(file))) => {
                self.files.add(segment, file);
                Some(Input::SegmentReady { segment })
            }
            Some((segment, None)) => Some(Input::SegmentFailed { segment }),
            None => self.snapshots_done.try_recv().ok(),
        }
    }

    /// Begins to create a segment.
    pub(super) fn prepare(&mut self, segment: SegmentId) {
        self.creator.order(segment);
        if !self.zeroes_segments {
            self.hurry(segment);
        }
    }

    /// Hurries the creation of a segment that the log waits for.
    pub(super) fn hurry(&self, segment: SegmentId) {
        self.creator.hurry(segment);
    }

    /// Begins to remove an unused segment. If that fails, the next start finds it as a spare.
    pub(super) fn remove_segment(&mut self, segment: SegmentId) {
        self.files.close(segment);
        self.remover.give(segment);
    }

    /// Begins to write a piece of a snapshot.
    pub(super) fn snapshot(&self, write: SnapshotWrite) {
        self.snapshots.give(Task::Write(write));
    }

    /// Begins to remove a group's snapshots.
    pub(super) fn remove_snapshots(&self, group: GroupId) {
        self.snapshots.give(Task::Remove(group));
    }

    /// A read of this place in the log, which has no memory yet.
    fn transfer(
        &mut self,
        tag: u64,
        segment: SegmentId,
        offset: u64,
        length: usize,
    ) -> io::Result<Transfer> {
        let file = self.files.get(segment)?;
        let is_aligned = offset.is_multiple_of(BLOCK as u64) && length.is_multiple_of(BLOCK);
        let fits = offset + length as u64 <= self.segment_bytes;
        assert!(is_aligned && fits, "{length} bytes at {offset} of {segment}");
        Ok(Transfer { tag, is_write: false, file, offset, memory: BlockMemory::default(), length })
    }
}
