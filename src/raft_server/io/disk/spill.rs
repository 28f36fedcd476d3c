//! Keeps entries in a temporary file, for a storage that wraps this one and passes on `spill` but not `write_trail`.

use std::fs;
use std::io::Write;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use sunstar_base::{GroupId, Index};
use sunstar_raft::Entry;

use super::directory::{Directory, create_file, damaged_error, io_error};
use super::worker::WorkerThread;
use crate::parts::{Spill, StorageError, TrailPart};
use crate::protocol::trail_part;

/// A file in the format of a trailing log's part. It is not kept open, because a host may have thousands.
pub(super) struct SpillFile {
    directory: Weak<Directory>,
    worker: WorkerThread<()>,
    path: PathBuf,
    part: TrailPart,
}

impl SpillFile {
    /// Writes the entries, if there are any. `path` must be a name that a start removes.
    pub(super) async fn create(
        directory: Arc<Directory>,
        worker: WorkerThread<()>,
        path: PathBuf,
        entries: &[Entry],
    ) -> Result<Option<Box<dyn Spill>>, StorageError> {
        let Some((first, last)) = entries.first().zip(entries.last()) else { return Ok(None) };
        let (first, last) = (first.index, last.index);
        let part = TrailPart { log: GroupId(0), identity: 0, first, last, bytes: 0 };
        let bytes = trail_part::encode(part, entries);
        let spill =
            Self { directory: Arc::downgrade(&directory), worker, path: path.clone(), part };
        let written = spill.worker.run(move |()| {
            let _lock = directory;
            // Without the sync, the kernel would later flush many files at once, which delays the log's writes.
            create_file(&path)
                .and_then(|mut file| file.write_all(&bytes).and_then(|()| file.sync_data()))
        });
        written.await.map_err(io_error("write", &spill.path))?;
        Ok(Some(Box::new(spill)))
    }
}

impl Spill for SpillFile {
    fn read(
        &self,
        from: Index,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<Entry>, StorageError>> + '_>> {
        Box::pin(async move {
            let (_lock, path) = (Directory::upgrade_weak(&self.directory)?, self.path.clone());
            let read = self.worker.run(move |()| fs::read(path)).await;
            let bytes = read.map_err(io_error("read", &self.path))?;
            let mut entries = trail_part::decode(self.part, &bytes)
                .map_err(|_| damaged_error(&self.path, "it is not what was written"))?;
            entries.retain(|entry| entry.index >= from);
            Ok(entries)
        })
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        // Once the storage is closed, the name may belong to the next one.
        let Some(directory) = self.directory.upgrade() else { return };
        let path = std::mem::take(&mut self.path);
        drop(self.worker.queue_job(move |()| {
            let _lock = directory;
            _ = fs::remove_file(path);
        }));
    }
}
