//! Output that is handed to the socket in chunks: long replies, and the replies of a client that is not reading.

use std::collections::VecDeque;

use sunstar_wire::resp::ReadError;

use super::long_reply::LongReply;
use crate::protocol::SharedBytes;

/// The approximate size of a chunk of output, unless many clients get some at once.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;

/// The smallest chunk that is worth a write to a socket.
pub(crate) const CHUNK_BYTES_MIN: usize = 4 << 10;

/// A connection's queue of long replies, which are sent in chunks before the rest of its output.
#[derive(Debug, Default)]
pub(crate) struct ChunkedOutput {
    /// The queued replies. The flag asks for a notification once the reply is completely written to the socket.
    replies: VecDeque<(LongReply, bool)>,
    bytes: usize,
}

impl ChunkedOutput {
    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    pub(crate) const fn len(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, reply: LongReply) {
        self.bytes += reply.remaining_bytes();
        self.replies.push_back((reply, false));
    }

    pub(crate) fn push_bytes(&mut self, bytes: SharedBytes) {
        if bytes.is_empty() {
            return;
        }
        // A subscriber may have thousands of messages waiting, which then share their chunks.
        self.bytes += bytes.len();
        let refused = match self.replies.back_mut() {
            Some((last, false)) => last.try_append(bytes).err(),
            _ => Some(bytes),
        };
        self.replies.extend(refused.map(|it| (LongReply::from_encoded([it]), false)));
    }

    /// The memory of the references in the last reply, which is the one that grows.
    #[inline]
    pub(crate) fn overhead_bytes(&self) -> usize {
        self.replies.back().map_or(0, |(last, _)| last.overhead_bytes())
    }

    /// Asks the driver to report when the last byte queued so far has been written.
    pub(crate) fn notify_when_written(&mut self) {
        self.replies.back_mut().expect("something is withheld").1 = true;
    }

    /// Removes and returns about `size` bytes, and whether the driver must report when they have been written.
    pub(crate) fn next_chunk(&mut self, size: usize) -> Result<(Vec<u8>, bool), ReadError> {
        let (reply, _) = self.replies.front_mut().expect("something is withheld");
        let before = reply.remaining_bytes();
        let part = reply.next_chunk(size)?;
        self.bytes -= before - reply.remaining_bytes();
        let ended = self.replies.pop_front_if(|(reply, _)| reply.remaining_bytes() == 0);
        if self.replies.is_empty() {
            self.replies = VecDeque::new();
        }
        Ok((part, ended.is_some_and(|(_, wants_receipt)| wants_receipt)))
    }
}
