//! The task that owns the log. It serves one request at a time. When idle, it writes an empty batch, which records that
//! the earlier ones are durable.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_channel::{mpsc, oneshot};
use futures_lite::{FutureExt, StreamExt};
use sunstar_base::GroupId;
use sunstar_wal::{BatchNumber, Log, SegmentId, SegmentWrite};

use super::contents::LogContents;
use super::directory::{Directory, io_error};
use super::end_mark::EndMarkWriter;
use super::options::Options;
use super::recovery::RecoveredDir;
use super::segment::Segment;
use super::snapshot::SnapshotOutcome;
use super::spares::SpareSegments;
use crate::io::timers::{Sleep, sleep};
use crate::parts::{Record, StorageError, StoredLog};

/// The minimum budget, in bytes, that each write has for rewriting old entries. So few bytes add little latency.
const ENTRY_REWRITE_BYTES_MIN: u64 = 64 << 10;
/// How often an idle log polls the creation of the segment that it has requested.
const SPARE_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Reply<T> = oneshot::Sender<Result<T, StorageError>>;

pub(super) enum JournalRequest {
    Read(GroupId, Reply<Option<StoredLog>>),
    Write(Vec<(GroupId, Record)>, Reply<()>),
    Close(Reply<()>),
}

enum JournalEvent {
    /// A request from the storage, or `None` if the storage was dropped.
    Request(Option<JournalRequest>),
    SnapshotFinished(SnapshotOutcome),
    IdleTimer,
    PollSpares,
}

pub(super) struct Journal {
    /// The locked directory. Weak, so that the lock is released even if a stopped executor leaks this task.
    directory: Weak<Directory>,
    options: Options,
    wal: Log,
    contents: LogContents,
    spares: SpareSegments,
    /// Whether the disk is full. Shared with `DiskStorage`, which reports it to the host.
    is_disk_full: Rc<Cell<bool>>,
    /// The writer of the file that records the log's last durable batch. `None` if the disk had no space for it.
    end_mark_writer: Option<EndMarkWriter>,
    /// The segment of the last write.
    current_segment: Option<Segment>,
    has_staged_log_removal: bool,
    /// The first write error. The disk's contents are unknown after it, so every later request fails with it.
    write_status: Result<(), StorageError>,
}

impl Journal {
    pub(super) async fn open(
        found: RecoveredDir,
        options: Options,
        is_disk_full: Rc<Cell<bool>>,
    ) -> Result<Self, StorageError> {
        let RecoveredDir { directory, marker_file, end_mark_file, contents, log: mut wal } = found;
        let is_new = marker_file.segments.is_empty();
        let mut spares = SpareSegments::start(marker_file, options)?;
        if is_new {
            spares.create_first_segment(&mut wal, &directory).await?;
        }
        let end_mark_writer =
            end_mark_file.map(|file| EndMarkWriter::start(file, &directory)).transpose()?;
        let mut journal = Self {
            directory: Arc::downgrade(&directory),
            options,
            wal,
            contents,
            spares,
            is_disk_full,
            end_mark_writer,
            current_segment: None,
            has_staged_log_removal: false,
            write_status: Ok(()),
        };
        if !journal.wal.has_spare() {
            journal.reclaim_segments(&directory).await?;
        }
        if !journal.wal.has_spare() {
            // Detect a full disk before the host stores a command, or each restart would use more of the reserved
            // space. Ignore an error: it has been logged, and recurs when a write needs the segment file.
            _ = journal.spares.await_segment(&mut journal.wal, &directory).await;
        }
        journal.publish_disk_full(&directory);
        journal.advance_end_mark()?;
        Ok(journal)
    }

    pub(super) async fn serve(
        mut self,
        mut requests: mpsc::UnboundedReceiver<JournalRequest>,
        mut outcomes: mpsc::UnboundedReceiver<SnapshotOutcome>,
    ) {
        // One idle timer serves many writes: on expiry it is rearmed if a write happened meanwhile. An idle log has none.
        let mut timer = self.wal.needs_closing_batch().then(|| sleep(self.options.idle_delay));
        let (mut has_written, mut poll_timer) = (false, None);
        loop {
            if poll_timer.is_none() && self.write_status.is_ok() && self.spares.is_busy() {
                poll_timer = Some(sleep(SPARE_POLL_INTERVAL));
            }
            let event = poll_fn(|context| match outcomes.poll_next(context) {
                Poll::Ready(Some(outcome)) => Poll::Ready(JournalEvent::SnapshotFinished(outcome)),
                _ if let Poll::Ready(request) = requests.poll_next(context) => {
                    Poll::Ready(JournalEvent::Request(request))
                }
                _ if poll_timer_expired(&mut timer, context) => {
                    Poll::Ready(JournalEvent::IdleTimer)
                }
                _ if poll_timer_expired(&mut poll_timer, context) => {
                    Poll::Ready(JournalEvent::PollSpares)
                }
                _ => Poll::Pending,
            })
            .await;
            let Some(directory) = self.directory.upgrade() else { break };
            match event {
                JournalEvent::Request(None) => break,
                JournalEvent::Request(Some(JournalRequest::Read(log, reply))) => {
                    _ = reply.send(self.write_status.clone().map(|()| self.contents.read(log)));
                }
                JournalEvent::Request(Some(JournalRequest::Write(records, reply))) => {
                    if self.write_status.is_ok() {
                        self.write_status = self.write(&directory, records, &reply).await;
                    }
                    _ = reply.send(self.write_status.clone());
                    has_written = timer.is_some();
                    timer.get_or_insert_with(|| sleep(self.options.idle_delay));
                }
                JournalEvent::Request(Some(JournalRequest::Close(reply))) => {
                    let closed = self.close(directory).await;
                    _ = reply.send(closed);
                    return;
                }
                JournalEvent::IdleTimer if has_written => {
                    (timer, has_written) = (Some(sleep(self.options.idle_delay)), false);
                }
                JournalEvent::IdleTimer => self.write_closing_batch(&directory).await,
                JournalEvent::PollSpares => self.spares.replenish(&mut self.wal, &directory),
                JournalEvent::SnapshotFinished(outcome) => {
                    if self.write_status.is_ok() && matches!(outcome, SnapshotOutcome::DiskFull(_))
                    {
                        self.write_status = self.reclaim_segments(&directory).await;
                    }
                    self.spares.on_snapshot_outcome(&mut self.wal, &directory, outcome);
                }
            }
            self.publish_disk_full(&directory);
        }
        if let Some(head) = self.current_segment.take() {
            head.close().await;
        }
    }

    async fn write(
        &mut self,
        directory: &Arc<Directory>,
        records: Vec<(GroupId, Record)>,
        reply: &Reply<()>,
    ) -> Result<(), StorageError> {
        let segment_bytes = self.wal.segment_bytes();
        if !self.contents.has_segment_headroom(&records, segment_bytes) {
            let cause = format!(
                "an entry is too large, or there are too many logs, for segments of {segment_bytes} bytes"
            );
            let error = io::Error::new(io::ErrorKind::InvalidInput, cause);
            return Err(io_error("write the log in", directory.path())(error));
        }
        for (log, record) in records {
            self.has_staged_log_removal |= matches!(record, Record::Remove);
            self.contents.apply_and_stage_record(&mut self.wal, log, record);
        }
        // Old segments are freed by copying their live entries forward, which must outpace new writes. So allow twice
        // the new records' size to be copied, in as many iterations (one segment each) as that takes.
        let bytes = self.wal.staged_bytes() as u64;
        let mut budget = (2 * bytes).max(ENTRY_REWRITE_BYTES_MIN.min(segment_bytes / 8));
        for _ in 0..=2 * bytes / segment_bytes {
            if !self.spares.disk_reserve.is_critically_low(&self.wal) {
                self.contents.stage_rewrites(&mut self.wal, &mut budget);
            }
            self.flush(directory, reply).await?;
            self.contents.after_flush(&mut self.wal);
        }
        self.flush(directory, reply).await?;
        self.advance_end_mark()
    }

    /// Makes the segments that the log no longer needs reusable. After a restart, that requires writing a batch.
    async fn reclaim_segments(&mut self, directory: &Arc<Directory>) -> Result<(), StorageError> {
        let mut writes = Vec::new();
        self.wal.persist_segment_release(&mut writes);
        self.perform_writes(directory, writes).await
    }

    fn publish_disk_full(&self, directory: &Directory) {
        let (is_full, directory) =
            (self.spares.disk_reserve.is_nearly_full(&self.wal), directory.path().display());
        match (self.is_disk_full.replace(is_full), is_full) {
            (false, true) => {
                tracing::warn!(%directory, "the disk is full: the log has only its reserve");
            }
            (true, false) => tracing::info!(%directory, "the log has room again"),
            _ => {}
        }
    }

    /// Asks the background thread to record the log's last durable batch in the end mark file, without waiting.
    fn advance_end_mark(&mut self) -> Result<(), StorageError> {
        let Some(writer) = &mut self.end_mark_writer else { return Ok(()) };
        writer.advance_end_mark(self.wal.last_durable_data_batch())
    }

    /// Writes all staged records durably, batch by batch. On a full disk, waits for space until `reply` is cancelled.
    async fn flush(
        &mut self,
        directory: &Arc<Directory>,
        reply: &Reply<()>,
    ) -> Result<(), StorageError> {
        while self.wal.has_staged() {
            self.spares.replenish(&mut self.wal, directory);
            self.publish_disk_full(directory);
            let mut writes = Vec::new();
            self.wal.seal_batch(&mut writes);
            if self.has_staged_log_removal {
                self.wal.forget_retired_groups();
            }
            if writes.is_empty() {
                self.spares.await_segment(&mut self.wal, directory).await?;
                if !self.wal.has_spare() {
                    if reply.is_canceled() {
                        let error = io::Error::from(io::ErrorKind::StorageFull);
                        return Err(io_error("write the log in", directory.path())(error));
                    }
                    self.publish_disk_full(directory);
                    sleep(SPARE_POLL_INTERVAL).await;
                }
            }
            self.perform_writes(directory, writes).await?;
        }
        self.has_staged_log_removal = false;
        Ok(())
    }

    async fn perform_writes(
        &mut self,
        directory: &Arc<Directory>,
        writes: Vec<SegmentWrite>,
    ) -> Result<(), StorageError> {
        for SegmentWrite { id, segment, offset, bytes } in writes {
            self.open_segment(directory, segment).await?.write(directory, bytes, offset).await?;
            self.wal.write_completed(id);
            if offset == 0 {
                self.spares.on_segment_started(&mut self.wal, directory);
                self.spares.replenish(&mut self.wal, directory);
            }
        }
        Ok(())
    }

    /// Opens segment `id` for writing, closing the previous segment if it differs.
    async fn open_segment(
        &mut self,
        directory: &Directory,
        id: SegmentId,
    ) -> Result<&Segment, StorageError> {
        if let Some(previous) = self.current_segment.take_if(|head| head.id != id) {
            previous.close().await;
        }
        if self.current_segment.is_none() {
            let head =
                Segment::open(id, directory.segment_path(id), self.options.use_direct_io).await?;
            if self.options.use_direct_io && !head.is_direct() {
                let directory = directory.path().display();
                tracing::info!(%directory, "no direct I/O here: the log is synced through the page cache");
                self.options.use_direct_io = false;
            }
            self.current_segment = Some(head);
        }
        Ok(self.current_segment.as_ref().expect("the head was opened"))
    }

    /// Writes a final empty batch, without which damage to the last batch would look like a torn write.
    async fn write_closing_batch(&mut self, directory: &Arc<Directory>) {
        if self.write_status.is_ok() {
            let mut writes = Vec::new();
            self.wal.seal_closing_batch(&mut writes);
            self.write_status = self.perform_writes(directory, writes).await;
        }
        if self.write_status.is_ok() {
            self.spares.on_idle(&mut self.wal, directory);
        }
    }

    async fn close(mut self, directory: Arc<Directory>) -> Result<(), StorageError> {
        self.write_closing_batch(&directory).await;
        let mut end: Option<(BatchNumber, SegmentId)> = None;
        if let Some(head) = self.current_segment.take() {
            end = self.write_status.is_ok().then(|| (self.wal.durable_batch(), head.id));
            head.close().await;
        }
        self.spares.close(&directory, end).await;
        match self.end_mark_writer {
            Some(mark) => self.write_status.and(mark.close().await),
            None => self.write_status,
        }
    }
}

/// Returns whether `timer` has expired, and clears it if so.
fn poll_timer_expired(timer: &mut Option<Sleep>, context: &mut Context<'_>) -> bool {
    timer.take_if(|sleep| sleep.poll(context).is_ready()).is_some()
}
