//! The spools of one core's blocked Redis clients, which hold the commands that its pool has no room for.
//!
//! They have a thread of their own, so that no crowd delays a snapshot. Most nodes never start it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use sunstar_base::ConnectionId;

use super::spools::SpoolFile;
use crate::system::{AlignedBuffer, EventFdNotifier, WakingSender, Worker};

/// Spools leave the log 1/N of the volume, but at most these bytes. Beyond that they leave as much as they hold.
const RESERVE_DIVISOR: u64 = 10;
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The most chunks in a core's spools, because their index stays in memory.
const CHUNKS_MAX: usize = 1 << 20;

/// A client, and the bytes that came back from its spool. They are none after a write, and `None` after a failure.
type Transferred = (ConnectionId, Option<Vec<u8>>);

pub(crate) enum InputSpoolTask {
    Push { bytes: Vec<u8>, is_first: bool },
    Pop,
    Remove,
}

pub(crate) struct InputSpools {
    directory: PathBuf,
    remover: Arc<Worker<String>>,
    worker: Option<Worker<(ConnectionId, InputSpoolTask)>>,
    done: WakingSender<Transferred>,
    results: Receiver<Transferred>,
    /// The clients that have a file.
    owners: BTreeSet<ConnectionId>,
}

/// The state of the thread.
struct Files {
    directory: PathBuf,
    remover: Arc<Worker<String>>,
    spools: BTreeMap<ConnectionId, SpoolFile>,
    /// The sums over `spools`.
    chunk_count: usize,
    stored_bytes: u64,
    buffer: AlignedBuffer,
}

impl InputSpools {
    pub(super) fn new(
        directory: &Path,
        remover: Arc<Worker<String>>,
        notifier: &Arc<EventFdNotifier>,
    ) -> Self {
        let ((done, results), directory) = (WakingSender::new(notifier), directory.to_owned());
        Self { directory, remover, worker: None, done, results, owners: BTreeSet::new() }
    }

    /// Begins a transfer, whose end [`Self::poll`] reports.
    pub(crate) fn transfer(&mut self, client: ConnectionId, task: InputSpoolTask) {
        self.owners.insert(client);
        match self.worker() {
            Ok(worker) => worker.submit((client, task)),
            Err(error) => self.done.post((client, logged(Err(error)))),
        }
    }

    /// Removes the spool of a client that has gone, if it has one.
    pub(crate) fn remove(&mut self, client: ConnectionId) {
        if let Some(worker) = self.worker.as_ref().filter(|_| self.owners.remove(&client)) {
            worker.submit((client, InputSpoolTask::Remove));
        }
    }

    pub(crate) fn poll(&self) -> Option<Transferred> {
        self.results.try_recv().ok()
    }

    fn worker(&mut self) -> io::Result<&Worker<(ConnectionId, InputSpoolTask)>> {
        if let Some(worker) = self.worker.take() {
            return Ok(self.worker.insert(worker));
        }
        let (directory, remover) = (self.directory.clone(), Arc::clone(&self.remover));
        let (spools, chunk_count, stored_bytes, buffer) = Default::default();
        let mut files = Files { directory, remover, spools, chunk_count, stored_bytes, buffer };
        let done = self.done.clone();
        let worker = Worker::start("pipelines", move |(client, task), _| {
            if let Some(result) = files.run_task(client, task) {
                done.post((client, logged(result)));
            }
        })?;
        Ok(self.worker.insert(worker))
    }
}

impl Files {
    fn run_task(
        &mut self,
        client: ConnectionId,
        task: InputSpoolTask,
    ) -> Option<io::Result<Vec<u8>>> {
        let name = format!("client-{}.spool.tmp", client.0);
        let (path, file) = (self.directory.join(&name), self.spools.entry(client).or_default());
        let (chunk_count, stored_bytes) = (self.chunk_count, self.stored_bytes);
        self.chunk_count -= file.chunk_count();
        self.stored_bytes -= file.stored_bytes;
        let result = match task {
            InputSpoolTask::Push { bytes, is_first } => {
                check_room(&self.directory, chunk_count, stored_bytes)
                    .and_then(|()| file.push(&path, &bytes, is_first, &mut self.buffer))
                    .map(|()| Vec::new())
            }
            InputSpoolTask::Pop => file.pop(&path, &mut self.buffer),
            InputSpoolTask::Remove => {
                self.spools.remove(&client);
                self.remover.submit(name);
                return None;
            }
        };
        self.chunk_count += file.chunk_count();
        self.stored_bytes += file.stored_bytes;
        Some(result)
    }
}

fn check_room(directory: &Path, chunk_count: usize, stored_bytes: u64) -> io::Result<()> {
    let volume = rustix::fs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    let reserve = (bytes(volume.f_blocks) / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX);
    let has_room = chunk_count < CHUNKS_MAX && bytes(volume.f_bavail) > reserve + stored_bytes;
    if has_room { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

/// Logs a failure only for debugging, because the client's closing follows, with a warning of its own.
fn logged(result: io::Result<Vec<u8>>) -> Option<Vec<u8>> {
    result
        .inspect_err(|error| tracing::debug!(%error, "a pipeline cannot be kept on the disk"))
        .ok()
}

#[cfg(test)]
mod tests {
    use super::{CHUNKS_MAX, check_room};

    #[test]
    fn spools_leave_room_for_the_log_and_bound_their_index() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let has_room = |chunks, bytes| check_room(directory.path(), chunks, bytes).is_ok();
        assert!(has_room(CHUNKS_MAX - 1, 0), "this test needs 1 GiB of free disk space");
        assert!(!has_room(CHUNKS_MAX, 0) && !has_room(0, 1 << 60));
    }
}
