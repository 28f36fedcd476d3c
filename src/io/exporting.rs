//! Makes an RDB file for a Redis client that has sent `SYNC`. That reads the whole cluster and blocks, so a thread does it.

use std::fs::File;
use std::io::{self, Read, Seek};

use flume::{Receiver, Sender, TryRecvError};
use sunstar_admin::Source;

use crate::system::{allocator, threads};

/// Bytes of a chunk, and the most chunks that wait for their core. A client that does not read
/// holds them all.
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_MAX: usize = 8;

/// Writes one moment of a cluster to a temporary file, or says why it cannot.
pub type Exporter = fn(&Source) -> Result<File, String>;

/// One RDB file that a thread makes and sends. Dropping this ends the thread, once the file is
/// made.
pub(crate) struct Export {
    chunks: Receiver<Chunk>,
    /// Disconnects when the file is made, or has failed.
    making: Receiver<()>,
}

/// The next part of an export for its client.
pub(crate) enum Chunk {
    /// Bytes of the reply: the file's length in RESP, and then its contents.
    Bytes(Vec<u8>),
    End(Result<(), String>),
}

impl Export {
    pub(crate) fn start(
        make: impl FnOnce() -> Result<File, String> + Send + 'static,
    ) -> io::Result<Self> {
        let ((sender, chunks), (at_work, making)) = (flume::bounded(CHUNKS_MAX), flume::bounded(0));
        let run = move || {
            let file = make();
            // The thread may now wait long for its client.
            allocator::purge();
            drop(at_work);
            let result = file.and_then(|file| send(file, &sender).map_err(|it| it.to_string()));
            _ = sender.send(Chunk::End(result));
        };
        threads::spawn("export", run).map(|_| Self { chunks, making })
    }

    /// Whether the thread still reads the cluster.
    pub(crate) fn is_making(&self) -> bool {
        !self.making.is_disconnected()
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

fn send(mut file: File, sender: &Sender<Chunk>) -> io::Result<()> {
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
