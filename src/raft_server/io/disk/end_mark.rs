//! Keeps the log's end mark (`sunstar_wal::EndMark`) on a thread of its own, so that no write waits for the mark, and
//! the mark waits neither for a busy executor nor for a segment or a snapshot.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak, mpsc};

use futures_channel::oneshot;
use sunstar_wal::{BatchNumber, EndMark, LogConfig};

use super::directory::{Directory, failed, is_disk_full};
use super::worker::Worker;
use crate::parts::StorageError;

/// The journal's side of the thread.
pub(super) struct EndMarkWriter {
    ends: mpsc::Sender<BatchNumber>,
    /// Dropping this sender ends the thread's rest. The thread does not rest on `ends`, lest each write wake it.
    running: mpsc::Sender<()>,
    done: oneshot::Receiver<Result<(), StorageError>>,
}

/// The open file of the mark. Every call blocks.
pub(super) struct EndMarkFile {
    mark: EndMark,
    file: File,
}

impl EndMarkWriter {
    pub(super) fn start(
        file: EndMarkFile,
        directory: &Arc<Directory>,
    ) -> Result<Self, StorageError> {
        let ((ends, queue), (running, rest)) = (mpsc::channel(), mpsc::channel());
        let directory = Arc::downgrade(directory);
        let worker = Worker::start("raft-log-end", ())?;
        let done = worker.post(move |()| file.follow(&directory, &queue, &rest));
        Ok(Self { ends, running, done })
    }

    /// Has the mark raised to `end` soon. Fails if an earlier write of the mark has failed.
    pub(super) fn raise(&mut self, end: BatchNumber) -> Result<(), StorageError> {
        match self.ends.send(end) {
            Ok(()) => Ok(()),
            Err(_) => self.done.try_recv().ok().flatten().unwrap_or(Ok(())),
        }
    }

    /// Waits until the last end is marked and the file is closed.
    pub(super) async fn close(self) -> Result<(), StorageError> {
        drop((self.ends, self.running));
        // If the result is gone, `raise` has returned it.
        self.done.await.unwrap_or(Ok(()))
    }
}

impl EndMarkFile {
    /// Opens or creates the file that `mark` was read from. The caller syncs the directory. Returns `None` if the disk has
    /// no room even for an empty file.
    pub(super) fn open(directory: &Directory, mark: EndMark) -> Result<Option<Self>, StorageError> {
        let path = directory.end_mark();
        match File::options().write(true).create(true).truncate(false).open(&path) {
            Ok(file) => Ok(Some(Self { mark, file })),
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(path = %path.display(), %error, "the log has no end mark until the next start");
                Ok(None)
            }
            Err(error) => Err(failed("open", &path)(error)),
        }
    }

    /// Marks the newest of `ends` once a period, until the storage is closed or dropped.
    fn follow(
        mut self,
        directory: &Weak<Directory>,
        ends: &mpsc::Receiver<BatchNumber>,
        rest: &mpsc::Receiver<()>,
    ) -> Result<(), StorageError> {
        while let Ok(end) = ends.recv() {
            let Some(locked) = directory.upgrade() else { break };
            let end = ends.try_iter().last().unwrap_or(end);
            match self.write(end) {
                Err(error) if is_disk_full(&error) => self.mark.failed(),
                written => written.map_err(failed("write", &locked.end_mark()))?,
            }
            drop(locked);
            _ = rest.recv_timeout(EndMark::PERIOD.into());
        }
        Ok(())
    }

    fn write(&mut self, end: BatchNumber) -> io::Result<()> {
        while let Some(write) = self.mark.next_write(end) {
            self.file.write_all_at(&write.bytes, write.offset)?;
            self.file.sync_data()?;
            self.mark.written();
        }
        Ok(())
    }
}

/// Reads a directory's end mark. A directory without that file has a mark that says nothing.
pub(super) fn read(directory: &Directory, log: LogConfig) -> Result<EndMark, StorageError> {
    let (path, mut bytes) = (directory.end_mark(), Vec::new());
    match File::open(&path).and_then(|file| file.take(EndMark::BYTES).read_to_end(&mut bytes)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        read => _ = read.map_err(failed("read", &path))?,
    }
    let mark = EndMark::read(log, &bytes);
    if let Some(fault) = mark.fault() {
        tracing::warn!(path = %path.display(), "{fault}: it is ignored, and written anew");
    }
    Ok(mark)
}
