//! Creates an RDB file for a Redis client that has sent `SYNC`. The export reads the whole cluster and blocks, so it
//! runs on its own thread.

use std::fs::File;
use std::io::{self, Read, Seek};

use flume::{Receiver, Sender, TryRecvError};
use sunstar_admin::{BackupSource, ExportSpace};

use crate::system::{allocator, threads};

/// The chunk size, and the maximum number of chunks queued for the core. A client that does not read keeps the queue full.
const CHUNK_BYTES: usize = 256 << 10;
const QUEUED_CHUNKS_MAX: usize = 8;

/// A function that writes a point-in-time copy of the cluster to a temporary file.
pub type Exporter = fn(&BackupSource, &ExportSpace) -> Result<File, String>;

/// An RDB file that a background thread creates and streams. After this handle is dropped, the thread exits once the
/// file is complete.
pub(crate) struct RdbExport {
    chunks: Receiver<Chunk>,
    /// A channel that disconnects when creating the file has finished or failed.
    file_creation_done_signal: Receiver<()>,
}

/// A chunk of an RDB file that is streamed to a client, or the stream's final result.
pub(crate) enum Chunk {
    /// Bytes of the reply: the file's length in RESP, and then its contents.
    Bytes(Vec<u8>),
    End(Result<(), String>),
}

impl RdbExport {
    pub(crate) fn start(
        make: impl FnOnce() -> Result<File, String> + Send + 'static,
    ) -> io::Result<Self> {
        let ((sender, chunks), (creation_guard, file_creation_done_signal)) =
            (flume::bounded(QUEUED_CHUNKS_MAX), flume::bounded(0));
        let run = move || {
            threads::give_way_to_cores();
            let file = make();
            // Release unused memory first, because a slow client may block this thread for long.
            allocator::release_free_pages();
            drop(creation_guard);
            let result =
                file.and_then(|file| send_file(file, &sender).map_err(|it| it.to_string()));
            _ = sender.send(Chunk::End(result));
        };
        threads::spawn("export", run).map(|_| Self { chunks, file_creation_done_signal })
    }

    /// Whether the export thread is still reading the cluster's data.
    pub(crate) fn is_creating_file(&self) -> bool {
        !self.file_creation_done_signal.is_disconnected()
    }

    pub(crate) fn poll(&self) -> Option<Chunk> {
        match self.chunks.try_recv() {
            Err(TryRecvError::Empty) => None,
            chunk => {
                Some(chunk.expect("the thread ends with a chunk, and its panic ends the process"))
            }
        }
    }
}

fn send_file(mut file: File, sender: &Sender<Chunk>) -> io::Result<()> {
    let mut bytes = format!("${}\r\n", file.metadata()?.len()).into_bytes();
    file.rewind()?;
    while !bytes.is_empty() {
        sender.send(Chunk::Bytes(bytes)).or(Err(io::ErrorKind::BrokenPipe))?;
        bytes = vec![0; CHUNK_BYTES];
        let length = file.read(&mut bytes)?;
        bytes.truncate(length);
    }
    Ok(())
}
