//! Where the chunks of an outgoing snapshot come from: the copy-on-write image, or a spool that it was written to.
//!
//! ```text
//!   image ──at the follower's speed──────────────────────────────────▶ link
//!     └──once it is costly: at the disk's speed──▶ spool ──────────────▶ link
//! ```
//!
//! An image keeps every value that is overwritten before it is read. With a spool, that depends on this node's disk
//! alone, however slow the follower is. The follower gets the same bytes either way.

use sunstar_kv::GarbageQueue;
use sunstar_pool::SpoolTask;

use super::spool::{CHUNKS_AHEAD_MAX, Spool};
use super::stream::SnapshotStream;

/// A snapshot's unsent chunks. Their order is `partly_returned_chunk`, `spool`, then `stream` or `footer`.
pub(super) struct SnapshotSource {
    /// A chunk that is being returned in parts, and the number of its bytes already returned.
    partly_returned_chunk: Option<(Vec<u8>, usize)>,
    pub spool: Option<Spool>,
    pub stream: SnapshotStream,
    /// The last chunk, once `stream` has ended. It is small, and is never spooled or split.
    footer: Option<Vec<u8>>,
}

impl SnapshotSource {
    pub(super) const fn new(stream: SnapshotStream) -> Self {
        Self { partly_returned_chunk: None, spool: None, stream, footer: None }
    }

    /// Whether a part of the image is still to be read.
    pub(super) const fn holds_image(&self) -> bool {
        self.footer.is_none()
    }

    /// Whether the next chunk can be had without waiting for the disk.
    pub(super) fn is_ready(&self) -> bool {
        self.partly_returned_chunk.is_some()
            || self.spool.as_ref().is_none_or(|it| it.is_empty() || it.has_ready_chunk())
    }

    /// Returns the next chunk or its next `bytes_max` bytes, and whether it is the last.
    pub(super) fn next_chunk_within(&mut self, bytes_max: usize) -> (Vec<u8>, bool) {
        assert!(self.is_ready(), "a chunk would overtake the spool");
        let (chunk, from) = match self.partly_returned_chunk.take() {
            Some(divided) => divided,
            None => match self.spool.as_mut().and_then(Spool::pop).or_else(|| self.read_image()) {
                Some(chunk) if chunk.len() > bytes_max => (chunk, 0),
                Some(chunk) => return (chunk, false),
                None => return (self.footer.clone().expect("the stream has ended"), true),
            },
        };
        let end = chunk.len().min(bytes_max.saturating_add(from));
        let part = chunk[from..end].to_vec();
        self.partly_returned_chunk = (end < chunk.len()).then_some((chunk, end));
        (part, false)
    }

    /// Moves a chunk from the image to the spool, if there is one that keeps up. Returns whether it did.
    pub(super) fn maybe_spool_chunk(&mut self, tasks: &mut Vec<SpoolTask>) -> bool {
        if self.spool.as_ref().is_some_and(|it| it.writing_count() < CHUNKS_AHEAD_MAX)
            && let Some(chunk) = self.read_image()
            && let Some(spool) = &mut self.spool
        {
            spool.push(chunk, tasks);
            return true;
        }
        false
    }

    /// Passes the rest of the image to `garbage`, to be freed, and removes the spool.
    pub(super) fn discard(self, garbage: &mut GarbageQueue, tasks: &mut Vec<SpoolTask>) {
        garbage.add_snapshot(self.stream.into_contents());
        if let Some(spool) = self.spool {
            spool.remove(tasks);
        }
    }

    /// Returns the stream's next chunk, unless only the footer is left.
    fn read_image(&mut self) -> Option<Vec<u8>> {
        let (chunk, is_last) = self.holds_image().then(|| self.stream.next_chunk())?;
        if is_last {
            self.footer = Some(chunk);
            return None;
        }
        Some(chunk)
    }
}
