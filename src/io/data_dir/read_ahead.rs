//! Prefetches files for the thread that processes them.
//!
//! A dedicated thread reads into two alternating buffers, bypassing the page cache. It reads the next chunk while the
//! current one is processed, so disk time and CPU time overlap during recovery.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};

use rustix::fs::{Advice, fadvise};
use sunstar_base::Micros;
use sunstar_wal::BLOCK;

use crate::system::{AlignedBuffer, Clock, direct_io, threads};

/// The maximum number of chunks queued for the consumer. Zero results in double buffering.
const QUEUED_CHUNKS_MAX: usize = 0;

const DISK_READ_BYTES: usize = 4 << 20;

/// A sequence of files that a background thread prefetches in chunks.
pub(super) struct FilePrefetcher {
    chunks: Receiver<io::Result<Chunk>>,
    wait_time: Micros,
    clock: Clock,
}

/// A chunk of a file. Dropping it returns its buffer to the reading thread.
pub(super) struct Chunk {
    memory: AlignedBuffer,
    length: usize,
    pub(super) is_last: bool,
    free_buffer_sender: Sender<AlignedBuffer>,
}

impl FilePrefetcher {
    /// Starts reading `files` in order, in chunks of at most `bytes_max`. An empty file yields one chunk. With
    /// `durably`, each file is synced first, so that the returned data is durable.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    ///
    /// # Panics
    /// If `bytes_max` is zero or not a multiple of the block size.
    pub(super) fn start(files: Vec<PathBuf>, bytes_max: usize, durably: bool) -> io::Result<Self> {
        assert!(bytes_max > 0 && bytes_max.is_multiple_of(BLOCK), "{bytes_max}");
        let (filled_chunk_sender, chunks) = mpsc::sync_channel(QUEUED_CHUNKS_MAX);
        let (free_buffer_sender, free_buffers) = mpsc::channel();
        threads::spawn("read-ahead", move || {
            let reader = ChunkReader {
                chunk_bytes_max: bytes_max,
                filled_chunk_sender,
                free_buffers,
                free_buffer_sender,
            };
            let read = files.iter().try_for_each(|path| reader.read(path, durably));
            if let Err(StopReason::Failed(error)) = read {
                // The receiver has been dropped if recovery was aborted.
                let _ = reader.filled_chunk_sender.send(Err(error));
            }
        })?;
        Ok(Self { chunks, wait_time: Micros(0), clock: Clock::start() })
    }

    /// Waits for the next chunk.
    ///
    /// # Errors
    /// If the chunk cannot be read.
    ///
    /// # Panics
    /// If called after the last chunk or after an error.
    pub(super) fn next_chunk(&mut self) -> io::Result<Chunk> {
        let started_at = self.clock.now();
        let content = self.chunks.recv().expect("only as many are asked for as were named");
        self.wait_time.0 += self.clock.now().since(started_at).0;
        content
    }

    pub(super) fn wait_time(&self) -> Micros {
        self.wait_time
    }
}

impl Deref for Chunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[..self.length]
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        // The send fails if the reading thread has already finished.
        let _ = self.free_buffer_sender.send(std::mem::take(&mut self.memory));
    }
}

/// The background half of a `FilePrefetcher`, which reads files into buffers and sends them to the consumer.
struct ChunkReader {
    /// The maximum chunk size in bytes; a multiple of the block size.
    chunk_bytes_max: usize,
    filled_chunk_sender: SyncSender<io::Result<Chunk>>,
    free_buffers: Receiver<AlignedBuffer>,
    free_buffer_sender: Sender<AlignedBuffer>,
}

enum StopReason {
    Failed(io::Error),
    ConsumerDropped,
}

impl From<io::Error> for StopReason {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

impl ChunkReader {
    fn read(&self, path: &Path, durably: bool) -> Result<(), StopReason> {
        let mut file = direct_io::open(File::options().read(true), 0, path)?;
        if durably {
            // The process that wrote the file is gone, so nothing changes it after this flush.
            file.sync_data()?;
            // Drop the cached pages: without direct I/O, they may still hold data that the disk failed to write.
            _ = fadvise(&file, 0, None, Advice::DontNeed);
        }
        let mut remaining =
            usize::try_from(file.metadata()?.len()).expect("a file that fits memory");
        loop {
            let length = remaining.min(self.chunk_bytes_max);
            let mut memory = self.free_buffers.try_recv().unwrap_or_default();
            let whole = length.next_multiple_of(BLOCK);
            memory.ensure_len(whole);
            read_exact_aligned(&mut memory[..whole], &mut file, length)?;
            remaining -= length;
            let free_buffer_sender = self.free_buffer_sender.clone();
            let content = Chunk { memory, length, is_last: remaining == 0, free_buffer_sender };
            self.filled_chunk_sender.send(Ok(content)).map_err(|_| StopReason::ConsumerDropped)?;
            if remaining == 0 {
                return Ok(());
            }
        }
    }
}

/// Reads the next `length` bytes of `file` into `bytes`, which must be whole, aligned blocks.
fn read_exact_aligned(bytes: &mut [u8], file: &mut File, length: usize) -> io::Result<()> {
    let mut filled = 0;
    while filled < length {
        let end = (filled + DISK_READ_BYTES).min(bytes.len());
        match file.read(&mut bytes[filled..end])? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => filled += read,
        }
        // `O_DIRECT` cannot continue from the unaligned offset after a short read.
        if filled < length && !filled.is_multiple_of(BLOCK) {
            return Err(io::Error::other("the file changed while it was read"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_any_length_are_read_fully_and_in_order() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let lengths = [0, 1, BLOCK, 3 * BLOCK - 1, DISK_READ_BYTES + 5, 7];
        let content = |length: usize| (0..=250).cycle().take(length).collect::<Vec<u8>>();
        let paths: Vec<PathBuf> =
            (0..lengths.len()).map(|number| directory.path().join(number.to_string())).collect();
        for (path, &length) in paths.iter().zip(&lengths) {
            std::fs::write(path, content(length)).expect("written");
        }
        for bytes_max in [BLOCK, 2 * BLOCK, 2 * DISK_READ_BYTES] {
            let mut files =
                FilePrefetcher::start(paths.clone(), bytes_max, true).expect("a thread");
            for &length in &lengths {
                let (mut found, mut last) = (Vec::new(), false);
                while !last {
                    let chunk = files.next_chunk().expect("it is there");
                    found.extend_from_slice(&chunk);
                    last = chunk.is_last;
                    assert!(last || chunk.len() == bytes_max, "{} bytes", chunk.len());
                }
                assert!(found == content(length), "the file of {length} bytes");
            }
        }
    }

    #[test]
    fn missing_file_fails_only_when_reached() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let existing = directory.path().join("there");
        std::fs::write(&existing, b"something").expect("written");
        let files = vec![existing, directory.path().join("missing")];
        let mut files = FilePrefetcher::start(files, BLOCK, false).expect("a thread");
        assert_eq!(&files.next_chunk().expect("it is there")[..], b"something");
        let missing = files.next_chunk().map(|_| ());
        assert_eq!(missing.expect_err("it is not").kind(), io::ErrorKind::NotFound);
    }
}
