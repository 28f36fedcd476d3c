//! A running core's files. Log writes and reads go through the core's ring. Segments are created, files removed,
//! snapshots written and spools served by threads that mostly sleep, so that none of these waits for another.
//!
//! After a failed write or flush nothing about the file is known, and the next flush may report
//! success: the process dies at once and recovers from what is on disk.

mod creation;
mod end_mark;
mod files;
mod removal;
mod segments;
mod snapshots;
mod spools;
#[cfg(test)]
pub(crate) mod tests;
mod write_timer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use self::creation::SegmentCreator;
pub(super) use self::creation::create_first_segment;
use self::end_mark::EndMarkFile;
pub use self::end_mark::read_end_mark;
pub use self::files::{parse_segment_name, parse_snapshot_name};
pub(super) use self::files::{segment_name, snapshot_name};
use sunstar_base::{GroupId, Micros, Time};
use sunstar_reactor::{Input, LogRead, LogWrite, SnapshotWrite};
use sunstar_wal::{BLOCK, BatchNumber, LogConfig, SegmentId, WriteId};

use self::removal::remove_gradually;
use self::segments::OpenSegments;
use self::snapshots::{SnapshotFiles, SnapshotTask};
use self::spools::Spools;
use self::write_timer::WriteTimer;
use super::system::{AlignedBuffer, EventFdNotifier, FileIo, Ring, WakingSender, Worker, die};

/// The maximum number of read buffers kept for reuse, and the maximum size of each.
const SPARE_BUFFERS_MAX: usize = 16;
const SPARE_BUFFER_BYTES_MAX: usize = 1 << 20;

const SPACE_CHECK_INTERVAL: Micros = Micros::from_secs(1);

/// The disk I/O for one core's log segments and snapshots.
pub(super) struct Disk {
    segment_bytes: u64,
    /// Whether new segments are zero-filled. Zeroing is cut short if the log needs the segment.
    zeroes_segments: bool,
    files: OpenSegments,
    /// The IDs of reads whose segment could not be opened, for `poll` to report.
    failed_reads: Vec<u64>,
    /// The file that records the log's end. `None` before `open_end_mark`, or if the disk was full.
    end_mark_file: Option<EndMarkFile>,
    /// The file reads and writes that the next `submit` passes to the I/O backend.
    queued_file_io: Vec<FileIo>,
    spare_buffers: Vec<AlignedBuffer>,
    segment_creator: SegmentCreator,
    /// Removes segments and spools by name, which can take seconds for each.
    remover: Arc<Worker<String>>,
    snapshot_worker: Worker<SnapshotTask>,
    snapshot_results: Receiver<Input<'static>>,
    pub(super) spools: Spools,
    next_space_check: Time,
    pub(super) write_timer: WriteTimer,
}

impl Disk {
    /// Opens the `segments` in `directory`. `notifier` is signalled when there is a result to [`poll`](Self::poll).
    pub(super) fn open(
        directory: &Path,
        segment_bytes: u64,
        zeroes_segments: bool,
        segments: &[SegmentId],
        notifier: &Arc<EventFdNotifier>,
    ) -> io::Result<Self> {
        // A segment that cannot be opened fails the start, rather than some later write.
        let mut files = OpenSegments::new(directory);
        segments.iter().try_for_each(|&segment| files.get(segment).map(drop))?;
        let (done, snapshot_results) = WakingSender::new(notifier);
        let mut snapshots = SnapshotFiles::new(directory);
        let dir_path = directory.to_owned();
        let remover = Arc::new(Worker::start("removal", move |name: String, stop| {
            if let Err(error) = remove_gradually(&dir_path, &name, stop) {
                tracing::debug!(name, %error, "an unused file could not be removed");
            }
        })?);
        Ok(Self {
            segment_bytes,
            zeroes_segments,
            files,
            failed_reads: Vec::new(),
            end_mark_file: None,
            queued_file_io: Vec::new(),
            spare_buffers: Vec::new(),
            segment_creator: SegmentCreator::start(directory, segment_bytes, notifier)?,
            spools: Spools::new(directory, Arc::clone(&remover), notifier),
            remover,
            snapshot_worker: Worker::start("snapshots", move |task, stop| {
                done.post(snapshots.run_task(task, stop));
            })?,
            snapshot_results,
            next_space_check: Time(0),
            write_timer: WriteTimer::new(),
        })
    }

    /// Opens or creates the file in `directory` that records the end of `log`.
    pub(super) fn open_end_mark(&mut self, directory: &Path, log: LogConfig) -> io::Result<()> {
        self.end_mark_file = EndMarkFile::open(directory, log)?;
        Ok(())
    }

    /// Queues a background write that records `end` as the log's end, if an update is due.
    pub(super) fn advance_end_mark(&mut self, now: Time, end: BatchNumber) {
        self.queued_file_io
            .extend(self.end_mark_file.as_mut().and_then(|mark| mark.next_write(now, end)));
    }

    /// Records `end` as the log's end at shutdown, and blocks until that is durable.
    pub(super) fn close_end_mark(&mut self, end: BatchNumber) {
        if let Some(mark) = self.end_mark_file.take() {
            mark.close(end);
        }
    }

    /// Queues a log write, which is durable when it completes.
    pub(super) fn queue_write(&mut self, LogWrite { write_id, segment, offset, bytes }: LogWrite) {
        let length = bytes.len();
        let transfer = self.new_segment_read(write_id.0, segment, offset, length);
        let mut transfer = transfer.unwrap_or_else(|error| die("opening a log segment", &error));
        (transfer.is_write, transfer.buffer) = (true, AlignedBuffer::from_vec(bytes));
        self.segment_creator.record_log_write(length);
        self.write_timer.begin_write(write_id);
        self.queued_file_io.push(transfer);
    }

    /// Returns the volume's free bytes if a measurement is due, or 0 if it fails. Reads no disk block.
    pub(super) fn maybe_measure_space(&mut self, now: Time) -> Option<u64> {
        let file = self.files.any_file().filter(|_| now >= self.next_space_check)?;
        self.next_space_check = now + SPACE_CHECK_INTERVAL;
        Some(rustix::fs::fstatvfs(file).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize)))
    }

    pub(super) fn queue_read(&mut self, LogRead { read_id, segment, offset, length }: LogRead) {
        match self.new_segment_read(read_id, segment, offset, length) {
            Ok(mut transfer) => {
                transfer.buffer = self.spare_buffers.pop().unwrap_or_default();
                transfer.buffer.ensure_len(length);
                self.queued_file_io.push(transfer);
            }
            Err(error) => {
                tracing::warn!(%segment, %error, "reading the log back failed");
                self.failed_reads.push(read_id);
            }
        }
    }

    pub(super) fn submit(&mut self, ring: &mut Ring) {
        self.queued_file_io.drain(..).for_each(|transfer| ring.submit_file_io(transfer));
    }

    /// Converts a completed log read or write into a reactor input, and passes that to `take`.
    pub(super) fn complete_io(
        &mut self,
        transfer: FileIo,
        result: io::Result<usize>,
        take: impl FnOnce(Input<'_>),
    ) {
        let FileIo { tag, is_write, offset, buffer, length, .. } = transfer;
        if is_write && tag == end_mark::END_MARK_IO_TAG {
            let file = self.end_mark_file.as_mut().expect("the mark began the write");
            return file.handle_write_result(result);
        }
        take(match (is_write, result) {
            (true, Ok(count)) if count == length => {
                self.write_timer.end_write(WriteId(tag));
                Input::LogWritten { write_id: WriteId(tag) }
            }
            (true, Ok(count)) => {
                die("writing the log", &format!("{count} of {length} bytes written"))
            }
            (true, Err(error)) => die("writing the log", &error),
            (false, Ok(count)) => Input::LogReadDone { id: tag, bytes: &buffer[..count] },
            // A failed read is not fatal: it does not imply a failed write, and other replicas have the entries.
            (false, Err(error)) => {
                tracing::warn!(offset, %error, "reading the log back failed");
                Input::LogReadDone { id: tag, bytes: &[] }
            }
        });
        let lacks_spares = self.spare_buffers.len() < SPARE_BUFFERS_MAX;
        if !is_write && lacks_spares && buffer.capacity() <= SPARE_BUFFER_BYTES_MAX {
            self.spare_buffers.push(buffer);
        }
    }

    /// Returns the next result of background disk work, as an input for the reactor.
    pub(super) fn poll(&mut self) -> Option<Input<'static>> {
        if let Some(id) = self.failed_reads.pop() {
            return Some(Input::LogReadDone { id, bytes: &[] });
        }
        match self.segment_creator.poll() {
            Some((segment, Some(file))) => {
                self.files.add(segment, file);
                Some(Input::SegmentReady { segment })
            }
            Some((segment, None)) => Some(Input::SegmentCreationFailed { segment }),
            None => self.snapshot_results.try_recv().ok(),
        }
    }

    /// Begins to create a segment.
    pub(super) fn prepare_segment(&mut self, segment: SegmentId) {
        self.segment_creator.request(segment);
        if !self.zeroes_segments {
            self.skip_zeroing(segment);
        }
    }

    /// Skips the remaining zeroing of `segment`, because the log is waiting for it.
    pub(super) fn skip_zeroing(&self, segment: SegmentId) {
        self.segment_creator.skip_zeroing(segment);
    }

    /// Removes an unused segment in the background. If that fails, it is reused after the next restart.
    pub(super) fn remove_segment(&mut self, segment: SegmentId) {
        self.files.close(segment);
        self.remover.submit(segment_name(segment));
    }

    pub(super) fn write_snapshot(&self, write: SnapshotWrite) {
        self.snapshot_worker.submit(SnapshotTask::Write(write));
    }

    /// Begins to remove a group's snapshots.
    pub(super) fn remove_snapshots(&self, group: GroupId) {
        self.snapshot_worker.submit(SnapshotTask::Remove(group));
    }

    /// Builds a read of the given segment range. The caller must attach a buffer.
    fn new_segment_read(
        &mut self,
        tag: u64,
        segment: SegmentId,
        offset: u64,
        length: usize,
    ) -> io::Result<FileIo> {
        let file = self.files.get(segment)?;
        let is_aligned = offset.is_multiple_of(BLOCK as u64) && length.is_multiple_of(BLOCK);
        let fits = offset + length as u64 <= self.segment_bytes;
        assert!(is_aligned && fits, "{length} bytes at {offset} of {segment}");
        Ok(FileIo { tag, is_write: false, file, offset, buffer: AlignedBuffer::default(), length })
    }
}
