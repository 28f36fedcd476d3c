//! The task that owns the log. It serves one request at a time, and writes the closing batch when they pause.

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
use sunstar_wal::{BatchNumber, Log, SegmentId, Write};

use super::contents::Contents;
use super::directory::{Directory, failed};
use super::end_mark::EndMarkWriter;
use super::options::Options;
use super::recovery::Found;
use super::segment::Segment;
use super::snapshot::Outcome;
use super::spares::Spares;
use crate::io::timers::{Sleep, sleep};
use crate::parts::{Record, StorageError, StoredLog};

/// The bytes of copies that even the smallest write may carry. They add little to its latency.
const COPY_BYTES_MIN: u64 = 64 << 10;
/// How often a log that is not written looks after the segment that it has asked for.
const REVIEW_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Reply<T> = oneshot::Sender<Result<T, StorageError>>;

pub(super) enum Request {
    Read(GroupId, Reply<Option<StoredLog>>),
    Write(Vec<(GroupId, Record)>, Reply<()>),
    Close(Reply<()>),
}

enum Event {
    /// `None` if the storage was dropped.
    Request(Option<Request>),
    Snapshot(Outcome),
    Timer,
    Review,
}

pub(super) struct Journal {
    /// Weak, because an executor that ends may never drop this task, and the lock must not stay with it.
    directory: Weak<Directory>,
    options: Options,
    wal: Log,
    contents: Contents,
    spares: Spares,
    /// What the storage tells its host.
    is_full: Rc<Cell<bool>>,
    /// Absent if the disk had no room for the file.
    end_mark: Option<EndMarkWriter>,
    /// The segment of the last write.
    head: Option<Segment>,
    /// Whether a staged record retires a log.
    has_retirements: bool,
    /// The first error of a write. What the disk holds is unknown from then on, so every request gets this error.
    health: Result<(), StorageError>,
}

impl Journal {
    pub(super) async fn open(
        found: Found,
        options: Options,
        is_full: Rc<Cell<bool>>,
    ) -> Result<Self, StorageError> {
        let Found { directory, marker, end_mark, contents, log: mut wal } = found;
        let is_new = marker.segments.is_empty();
        let mut spares = Spares::start(marker, options)?;
        if is_new {
            spares.make_first(&mut wal, &directory).await?;
        }
        let end_mark = end_mark.map(|file| EndMarkWriter::start(file, &directory)).transpose()?;
        let mut journal = Self {
            directory: Arc::downgrade(&directory),
            options,
            wal,
            contents,
            spares,
            is_full,
            end_mark,
            head: None,
            has_retirements: false,
            health: Ok(()),
        };
        if !journal.wal.has_spare() {
            journal.reclaim(&directory).await?;
        }
        if !journal.wal.has_spare() {
            // The host must know of a full disk before it stores a command, or each start would use up more of the reserve.
            // An error was logged, and returns when a write needs the file.
            _ = journal.spares.demand(&mut journal.wal, &directory).await;
        }
        journal.publish_room(&directory);
        journal.mark_end()?;
        Ok(journal)
    }

    pub(super) async fn serve(
        mut self,
        mut requests: mpsc::UnboundedReceiver<Request>,
        mut outcomes: mpsc::UnboundedReceiver<Outcome>,
    ) {
        // One timer serves many writes: it is set again if there was one since it was set. An idle log has none.
        let mut timer = self.wal.needs_idle_seal().then(|| sleep(self.options.idle_delay));
        let (mut has_written, mut review) = (false, None);
        loop {
            if review.is_none() && self.health.is_ok() && self.spares.is_busy() {
                review = Some(sleep(REVIEW_INTERVAL));
            }
            let event = poll_fn(|context| match outcomes.poll_next(context) {
                Poll::Ready(Some(outcome)) => Poll::Ready(Event::Snapshot(outcome)),
                _ if let Poll::Ready(request) = requests.poll_next(context) => {
                    Poll::Ready(Event::Request(request))
                }
                _ if has_rung(&mut timer, context) => Poll::Ready(Event::Timer),
                _ if has_rung(&mut review, context) => Poll::Ready(Event::Review),
                _ => Poll::Pending,
            })
            .await;
            let Some(directory) = self.directory.upgrade() else { break };
            match event {
                Event::Request(None) => break,
                Event::Request(Some(Request::Read(log, reply))) => {
                    _ = reply.send(self.health.clone().map(|()| self.contents.read(log)));
                }
                Event::Request(Some(Request::Write(records, reply))) => {
                    if self.health.is_ok() {
                        self.health = self.write(&directory, records, &reply).await;
                    }
                    _ = reply.send(self.health.clone());
                    has_written = timer.is_some();
                    timer.get_or_insert_with(|| sleep(self.options.idle_delay));
                }
                Event::Request(Some(Request::Close(reply))) => {
                    let closed = self.close(directory).await;
                    _ = reply.send(closed);
                    return;
                }
                Event::Timer if has_written => {
                    (timer, has_written) = (Some(sleep(self.options.idle_delay)), false);
                }
                Event::Timer => self.rest(&directory).await,
                Event::Review => self.spares.replenish(&mut self.wal, &directory),
                Event::Snapshot(outcome) => {
                    if self.health.is_ok() && matches!(outcome, Outcome::NoRoom(_)) {
                        self.health = self.reclaim(&directory).await;
                    }
                    self.spares.note_snapshot(&mut self.wal, &directory, outcome);
                }
            }
            self.publish_room(&directory);
        }
        if let Some(head) = self.head.take() {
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
        if !self.contents.fits(&records, segment_bytes) {
            let cause = format!(
                "an entry is too large, or there are too many logs, for segments of {segment_bytes} bytes"
            );
            let error = io::Error::new(io::ErrorKind::InvalidInput, cause);
            return Err(failed("write the log in", directory.path())(error));
        }
        for (log, record) in records {
            self.has_retirements |= matches!(record, Record::Remove);
            self.contents.stage(&mut self.wal, log, record);
        }
        // Copies must free segments faster than records fill them: in bytes, and in segments, of which a round frees one.
        let bytes = self.wal.staged_bytes() as u64;
        let mut budget = (2 * bytes).max(COPY_BYTES_MIN.min(segment_bytes / 8));
        for _ in 0..=2 * bytes / segment_bytes {
            if !self.spares.reserve.is_low(&self.wal) {
                self.contents.stage_copies(&mut self.wal, &mut budget);
            }
            self.flush(directory, reply).await?;
            self.contents.settle(&mut self.wal);
        }
        self.flush(directory, reply).await?;
        self.mark_end()
    }

    /// Makes spares of the segments that were given up. After a start, none of them is one until a batch is written.
    async fn reclaim(&mut self, directory: &Arc<Directory>) -> Result<(), StorageError> {
        let mut writes = Vec::new();
        self.wal.tell_release(&mut writes);
        self.perform(directory, writes).await
    }

    fn publish_room(&self, directory: &Directory) {
        let (is_full, directory) =
            (self.spares.reserve.is_reached(&self.wal), directory.path().display());
        match (self.is_full.replace(is_full), is_full) {
            (false, true) => {
                tracing::warn!(%directory, "the disk is full: the log has only its reserve");
            }
            (true, false) => tracing::info!(%directory, "the log has room again"),
            _ => {}
        }
    }

    /// Has the end mark follow the log. Does not wait.
    fn mark_end(&mut self) -> Result<(), StorageError> {
        self.end_mark.as_mut().map_or(Ok(()), |mark| mark.raise(self.wal.durable_end()))
    }

    /// Makes what is staged durable, one batch after the other. Waits for room as long as somebody waits for `reply`.
    async fn flush(
        &mut self,
        directory: &Arc<Directory>,
        reply: &Reply<()>,
    ) -> Result<(), StorageError> {
        while self.wal.has_staged() {
            self.spares.replenish(&mut self.wal, directory);
            self.publish_room(directory);
            let mut writes = Vec::new();
            self.wal.seal(&mut writes);
            if self.has_retirements {
                self.wal.forget_retired();
            }
            if writes.is_empty() {
                self.spares.demand(&mut self.wal, directory).await?;
                if !self.wal.has_spare() {
                    if reply.is_canceled() {
                        return Err(failed("write the log in", directory.path())(
                            io::ErrorKind::StorageFull.into(),
                        ));
                    }
                    self.publish_room(directory);
                    sleep(REVIEW_INTERVAL).await;
                }
            }
            self.perform(directory, writes).await?;
        }
        self.has_retirements = false;
        Ok(())
    }

    async fn perform(
        &mut self,
        directory: &Arc<Directory>,
        writes: Vec<Write>,
    ) -> Result<(), StorageError> {
        for Write { write, segment, offset, bytes } in writes {
            self.segment(directory, segment).await?.write(directory, bytes, offset).await?;
            self.wal.written(write);
            if offset == 0 {
                self.spares.note_segment(&mut self.wal, directory);
                self.spares.replenish(&mut self.wal, directory);
            }
        }
        Ok(())
    }

    /// Makes segment `id` the head.
    async fn segment(
        &mut self,
        directory: &Directory,
        id: SegmentId,
    ) -> Result<&Segment, StorageError> {
        if let Some(previous) = self.head.take_if(|head| head.id != id) {
            previous.close().await;
        }
        if self.head.is_none() {
            let head = Segment::open(id, directory.segment(id), self.options.is_direct).await?;
            if self.options.is_direct && !head.is_direct() {
                let directory = directory.path().display();
                tracing::info!(%directory, "no direct I/O here: the log is synced through the page cache");
                self.options.is_direct = false;
            }
            self.head = Some(head);
        }
        Ok(self.head.as_ref().expect("the head was opened"))
    }

    /// Writes the closing batch, without which damage to the last batch would pass for a torn write.
    async fn rest(&mut self, directory: &Arc<Directory>) {
        if self.health.is_ok() {
            let mut writes = Vec::new();
            self.wal.seal_idle(&mut writes);
            self.health = self.perform(directory, writes).await;
        }
        if self.health.is_ok() {
            self.spares.note_idle(&mut self.wal, directory);
        }
    }

    async fn close(mut self, directory: Arc<Directory>) -> Result<(), StorageError> {
        self.rest(&directory).await;
        let mut end: Option<(BatchNumber, SegmentId)> = None;
        if let Some(head) = self.head.take() {
            end = self.health.is_ok().then(|| (self.wal.durable(), head.id));
            head.close().await;
        }
        self.spares.close(&directory, end).await;
        match self.end_mark {
            Some(mark) => self.health.and(mark.close().await),
            None => self.health,
        }
    }
}

/// Whether a timer is set and over. It is then removed.
fn has_rung(timer: &mut Option<Sleep>, context: &mut Context<'_>) -> bool {
    timer.take_if(|sleep| sleep.poll(context).is_ready()).is_some()
}
