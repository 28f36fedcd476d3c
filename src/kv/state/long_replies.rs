//! Buffers long replies to reads until their clients have fetched them.
//!
//! The replies are not replicated. If a reply is gone, its client repeats the read. A reply's token is derived from its
//! content, so a client that switches to another replica gets the same bytes or none.

use sunstar_base::stage::{Handle, Owner, Token};

use super::reply_parts::ReplyParts;

/// The time for which a long reply is kept after its last fetch, in milliseconds.
const REPLY_TTL_MS: u64 = 30_000;

/// A replica's buffer of oversized read replies, kept until clients have fetched them in pieces.
#[derive(Default)]
pub(crate) struct LongReplies(Vec<BufferedReply>);

struct BufferedReply {
    fetch_token: Token,
    parts: ReplyParts,
    allocated_bytes: usize,
    /// The number of clients that have not yet fetched the reply's last piece.
    reader_count: u32,
    expires_at_ms: u64,
}

impl LongReplies {
    /// Buffers a reply. Returns false if the buffered replies already exceed `bytes_max`.
    pub(crate) fn add(
        &mut self,
        parts: ReplyParts,
        handle: Handle,
        bytes_max: usize,
        now_ms: u64,
    ) -> bool {
        self.expire(now_ms);
        let (fetch_token, expires_at_ms) = (handle.token, now_ms + REPLY_TTL_MS);
        if let Some(buffered) = self.0.iter_mut().find(|it| it.fetch_token == fetch_token) {
            (buffered.reader_count, buffered.expires_at_ms) =
                (buffered.reader_count.saturating_add(1), expires_at_ms);
        } else if self.allocated_bytes() <= bytes_max {
            let allocated_bytes = parts.allocated_bytes();
            self.0.push(BufferedReply {
                fetch_token,
                parts,
                allocated_bytes,
                reader_count: 1,
                expires_at_ms,
            });
        } else {
            return false;
        }
        true
    }

    /// Appends up to `length` bytes of a buffered reply from `offset` on to `out`. Returns whether the reply was found.
    pub(crate) fn fetch(
        &mut self,
        token: &Token,
        offset: usize,
        length: usize,
        now_ms: u64,
        out: &mut Vec<u8>,
    ) -> bool {
        let Some(buffered) = self.0.iter_mut().find(|buffered| buffered.fetch_token == *token)
        else {
            return false;
        };
        let end = offset.saturating_add(length);
        buffered.parts.slices(offset..end).for_each(|block| out.extend_from_slice(block));
        buffered.reader_count -= u32::from(end >= buffered.parts.len());
        buffered.expires_at_ms = now_ms + REPLY_TTL_MS;
        self.expire(now_ms);
        true
    }

    pub(crate) fn allocated_bytes(&self) -> usize {
        self.0.iter().map(|it| it.allocated_bytes).sum()
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the replies that are fetched or have timed out.
    #[inline]
    pub(crate) fn expire(&mut self, now_ms: u64) {
        if !self.0.is_empty() {
            self.0.retain(|buffered| buffered.reader_count > 0 && now_ms < buffered.expires_at_ms);
        }
    }
}

pub(crate) fn reply_handle(owner: Owner, parts: &ReplyParts) -> Handle {
    let [first, second] = parts.content_hash().map(u64::to_le_bytes);
    let token = [owner, first, second].as_flattened().try_into().expect("three words");
    Handle { token, length: parts.len() as u64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unused_ends_of_buffers_count_against_the_limit() {
        let mut replies = LongReplies::default();
        let added = [1, 2, 3].map(|byte| {
            let (mut parts, mut buffer) = (ReplyParts::default(), Vec::with_capacity(1_000));
            buffer.extend([byte; 500]);
            parts.push(buffer);
            let handle = reply_handle(Owner::default(), &parts);
            replies.add(parts, handle, 1_500, 0)
        });
        assert_eq!(added, [true, true, false]);
    }
}
