//! Output that the socket is not given yet: long replies, and what a client that does not read has coming.

use std::collections::VecDeque;

use sunstar_wire::resp::ReadError;

use super::long_reply::LongReply;
use crate::protocol::Shared;

/// Roughly how many bytes a socket is given at a time.
pub(crate) const PART_BYTES: usize = 512 << 10;

/// The output that precedes a connection's other output, and is sent in parts.
#[derive(Debug, Default)]
pub(crate) struct Withheld {
    /// The replies, each with whether the driver is to report when the socket has taken its last byte.
    replies: VecDeque<(LongReply, bool)>,
    bytes: usize,
}

impl Withheld {
    pub(crate) fn is_empty(&self) -> bool {
        self.replies.is_empty()
    }

    pub(crate) const fn len(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, reply: LongReply) {
        self.bytes += reply.left();
        self.replies.push_back((reply, false));
    }

    pub(crate) fn push_bytes(&mut self, bytes: Shared) {
        if !bytes.is_empty() {
            self.push(LongReply::encoded([bytes]));
        }
    }

    /// Asks for a receipt for the last byte so far.
    pub(crate) fn want_receipt(&mut self) {
        self.replies.back_mut().expect("something is withheld").1 = true;
    }

    /// Takes out the next part, and says whether a receipt is wanted for it.
    pub(crate) fn take(&mut self) -> Result<(Vec<u8>, bool), ReadError> {
        let (reply, _) = self.replies.front_mut().expect("something is withheld");
        let before = reply.left();
        let part = reply.take(PART_BYTES)?;
        self.bytes -= before - reply.left();
        let ended = self.replies.pop_front_if(|(reply, _)| reply.left() == 0);
        Ok((part, ended.is_some_and(|(_, wants_receipt)| wants_receipt)))
    }
}
