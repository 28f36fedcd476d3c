//! Stores log entries in an unlinked file, which the kernel frees when it is closed or the process ends.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use sunstar_base::checksum::crc32c;
use sunstar_base::{Bytes, Index, Term, WallTime};
use sunstar_raft::Entry;
use sunstar_wal::EntryRecord;

use super::contents::{entry_from_record, to_entry_record};
use super::directory::{Directory, damaged_error, io_error};
use super::worker::WorkerThread;
use crate::parts::{CHUNK_BYTES_MAX, Spill, StorageError};
use crate::protocol::codec::{PutFields, Reader};

pub(super) struct SpillFile {
    worker: WorkerThread<()>,
    /// The path that the file had before it was unlinked, for error messages.
    path: PathBuf,
    /// The open file. `None` only during `drop`.
    file: Option<Arc<File>>,
    blocks: Vec<SpilledEntryBlock>,
}

/// A block of log entries in the spill file, which is written and read as a unit.
#[derive(Clone, Copy)]
struct SpilledEntryBlock {
    first_index: Index,
    offset: u64,
    length: usize,
    checksum: u32,
}

impl SpillFile {
    /// Creates a file and unlinks it. `path` must be a name that startup cleans up, in case of a crash in between.
    pub(super) async fn create(
        directory: Arc<Directory>,
        worker: WorkerThread<()>,
        path: PathBuf,
    ) -> Result<Self, StorageError> {
        let name = path.clone();
        let created = worker.run(move |()| {
            let _lock = directory;
            File::create_new(&name).and_then(|file| fs::remove_file(&name).map(|()| file))
        });
        let file = Some(Arc::new(created.await.map_err(io_error("create", &path))?));
        Ok(Self { worker, path, file, blocks: Vec::new() })
    }

    pub(super) async fn write_entries(&mut self, entries: Vec<Entry>) -> Result<(), StorageError> {
        let (mut entries, mut offset) = (entries.into_iter().peekable(), 0);
        while let Some(first_index) = entries.peek().map(|entry| entry.index) {
            let mut bytes = Vec::new();
            while let Some(entry) = entries.next_if(|_| bytes.len() < CHUNK_BYTES_MAX) {
                encode_spilled_entry(&entry, &mut bytes);
            }
            let (file, checksum) = (self.file(), crc32c(&bytes));
            let block = SpilledEntryBlock { first_index, offset, length: bytes.len(), checksum };
            // Sync each block. Otherwise the kernel would later flush all blocks at once, which would delay log writes.
            let written = self
                .worker
                .run(move |()| file.write_all_at(&bytes, offset).and_then(|()| file.sync_data()));
            written.await.map_err(io_error("write", &self.path))?;
            offset += block.length as u64;
            self.blocks.push(block);
        }
        Ok(())
    }

    fn file(&self) -> Arc<File> {
        self.file.clone().expect("only the drop takes the file")
    }
}

impl Spill for SpillFile {
    fn read(
        &self,
        from: Index,
    ) -> Pin<Box<dyn Future<Output = Result<Vec<Entry>, StorageError>> + '_>> {
        let file = self.file();
        let block = self.blocks[self.blocks.partition_point(|it| it.first_index <= from) - 1];
        Box::pin(async move {
            let read = self.worker.run(move |()| {
                let mut bytes = vec![0; block.length];
                file.read_exact_at(&mut bytes, block.offset).map(|()| bytes)
            });
            let bytes = read.await.map_err(io_error("read", &self.path))?;
            if crc32c(&bytes) != block.checksum {
                return Err(damaged_error(&self.path, "a block has a wrong checksum"));
            }
            let mut reader = Reader(&bytes);
            let entries = (block.first_index.0..)
                .map_while(|index| decode_spilled_entry(Index(index), &mut reader));
            Ok(entries.filter(|entry| entry.index >= from).collect())
        })
    }
}

/// Closes the file on the worker thread, because freeing its blocks would stall the executor.
impl Drop for SpillFile {
    fn drop(&mut self) {
        let file = self.file.take();
        drop(self.worker.queue_job(move |()| drop(file)));
    }
}

fn encode_spilled_entry(entry: &Entry, bytes: &mut Vec<u8>) {
    let EntryRecord { term, timestamp, kind, payload, .. } = to_entry_record(entry);
    bytes.put_u64(term.0);
    bytes.put_u64(timestamp.0);
    bytes.push(kind);
    bytes.put_bytes(&payload);
}

fn decode_spilled_entry(index: Index, reader: &mut Reader<'_>) -> Option<Entry> {
    let (term, timestamp) = (Term(reader.u64().ok()?), WallTime(reader.u64().ok()?));
    let (kind, payload) = (reader.u8().ok()?, Bytes::copy_of(reader.read_bytes().ok()?));
    entry_from_record(EntryRecord { term, index, timestamp, kind, payload })
}
