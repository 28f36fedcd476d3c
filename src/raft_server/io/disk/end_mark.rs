//! Writes the log's last durable batch number (`sunstar_wal::EndMark`) on a dedicated thread. Log writes thus never
//! wait for the mark, and the mark never waits for a busy executor, a segment or a snapshot.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak, mpsc};

use futures_channel::oneshot;
use sunstar_wal::{BatchNumber, EndMark, LogConfig};

use super::directory::{Directory, io_error, is_disk_full};
use super::worker::WorkerThread;
use crate::parts::StorageError;

/// A handle to the thread that stores the number of the log's last durable batch in the end mark file.
pub(super) struct EndMarkWriter {
    batch_number_sender: mpsc::Sender<BatchNumber>,
    /// Dropping this sender interrupts the thread's sleep. Sleeping on `batch_number_sender` would wake it for every write.
    interrupt_on_drop: mpsc::Sender<()>,
    result_receiver: oneshot::Receiver<Result<(), StorageError>>,
}

/// The open file that records the log's last durable batch. All methods block.
pub(super) struct EndMarkFile {
    end_mark: EndMark,
    file: File,
}

impl EndMarkWriter {
    pub(super) fn start(
        file: EndMarkFile,
        directory: &Arc<Directory>,
    ) -> Result<Self, StorageError> {
        let ((batch_number_sender, queue), (interrupt_on_drop, rest)) =
            (mpsc::channel(), mpsc::channel());
        let directory = Arc::downgrade(directory);
        let worker = WorkerThread::start("raft-log-end", ())?;
        let result_receiver =
            worker.queue_job(move |()| file.write_loop(&directory, &queue, &rest));
        Ok(Self { batch_number_sender, interrupt_on_drop, result_receiver })
    }

    /// Asks the thread to record `end` as the log's last durable batch. Fails if an earlier write of it failed.
    pub(super) fn advance_end_mark(&mut self, end: BatchNumber) -> Result<(), StorageError> {
        match self.batch_number_sender.send(end) {
            Ok(()) => Ok(()),
            Err(_) => self.result_receiver.try_recv().ok().flatten().unwrap_or(Ok(())),
        }
    }

    /// Waits until the number of the log's last durable batch is stored in the end mark file, and the file is closed.
    pub(super) async fn close(self) -> Result<(), StorageError> {
        drop((self.batch_number_sender, self.interrupt_on_drop));
        // A closed channel means that `advance_end_mark` has already returned the thread's result.
        self.result_receiver.await.unwrap_or(Ok(()))
    }
}

impl EndMarkFile {
    /// Opens or creates the file that `mark` was read from. The caller syncs the directory. Returns `None` if the disk has
    /// no room even for an empty file.
    pub(super) fn open(directory: &Directory, mark: EndMark) -> Result<Option<Self>, StorageError> {
        let path = directory.end_mark_path();
        match File::options().write(true).create(true).truncate(false).open(&path) {
            Ok(file) => Ok(Some(Self { end_mark: mark, file })),
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(path = %path.display(), %error, "the log has no end mark until the next start");
                Ok(None)
            }
            Err(error) => Err(io_error("open", &path)(error)),
        }
    }

    /// Writes the newest batch number from `ends` at most once per period, until the storage is closed or dropped.
    fn write_loop(
        mut self,
        directory: &Weak<Directory>,
        ends: &mpsc::Receiver<BatchNumber>,
        rest: &mpsc::Receiver<()>,
    ) -> Result<(), StorageError> {
        while let Ok(end) = ends.recv() {
            let Some(locked) = directory.upgrade() else { break };
            let end = ends.try_iter().last().unwrap_or(end);
            match self.write(end) {
                Err(error) if is_disk_full(&error) => self.end_mark.write_failed(),
                written => written.map_err(io_error("write", &locked.end_mark_path()))?,
            }
            drop(locked);
            _ = rest.recv_timeout(EndMark::WRITE_INTERVAL.into());
        }
        Ok(())
    }

    fn write(&mut self, end: BatchNumber) -> io::Result<()> {
        while let Some(write) = self.end_mark.next_write(end) {
            self.file.write_all_at(&write.bytes, write.offset)?;
            self.file.sync_data()?;
            self.end_mark.write_completed();
        }
        Ok(())
    }
}

/// Reads the file that records how far the log was durable (the end mark). A missing file yields an empty mark.
pub(super) fn read_end_mark(
    directory: &Directory,
    log: LogConfig,
) -> Result<EndMark, StorageError> {
    let (path, mut bytes) = (directory.end_mark_path(), Vec::new());
    match File::open(&path).and_then(|file| file.take(EndMark::FILE_BYTES).read_to_end(&mut bytes))
    {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        read => _ = read.map_err(io_error("read", &path))?,
    }
    let mark = EndMark::read(log, &bytes);
    if let Some(fault) = mark.ignored_copy_reason() {
        tracing::warn!(path = %path.display(), "{fault}: it is ignored, and written anew");
    }
    Ok(mark)
}
