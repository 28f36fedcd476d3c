//! A reply that is converted to the connection's protocol in chunks, as its client reads them.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::rc::Rc;

use sunstar_wire::resp::{Protocol, ReadError, Reader, Token, Writer};

use crate::protocol::{Rope, SharedBytes};

/// The size in bytes of the longest reply that is converted all at once.
pub(crate) const SHORT_REPLY_BYTES_MAX: usize = 1 << 20;

/// The unsent remainder of a long reply.
#[derive(Debug, Default)]
pub(crate) struct LongReply {
    protocol: Protocol,
    /// The bytes that need no conversion. They are sent before `unconverted`.
    ready_chunks: VecDeque<SharedBytes>,
    /// The rest of the reply, in the RESP3 form in which groups store it.
    unconverted: VecDeque<SharedBytes>,
    /// The aggregates that have begun, each with the number of its values that are still to come.
    unfinished_aggregates: Vec<(ElementLayout, usize)>,
    remaining_bytes: usize,
    /// How many of the reply's first bytes were sent ahead, to test whether a half-closed client is still connected.
    pub(crate) bytes_already_sent: usize,
    /// Whatever made the reply for several clients. Later ones can share it for as long as it lives.
    pub(super) source: Option<Rc<dyn Debug>>,
}

/// How an aggregate's elements are converted to RESP2 (`sunstar_base::resp`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ElementLayout {
    Unchanged,
    /// The elements are two-element arrays, whose headers are dropped.
    FlattenedPairs,
    /// Every two consecutive values are wrapped in an array.
    WrappedInPairs,
}

impl LongReply {
    /// A long reply that is given in the RESP3 form in which groups store it.
    pub(crate) fn from_resp3(reply: Rope, protocol: Protocol) -> Self {
        let remaining_bytes = reply.len();
        Self {
            protocol,
            unconverted: reply.into_pieces().into(),
            remaining_bytes,
            ..Self::default()
        }
    }

    pub(crate) fn bulk(value: SharedBytes) -> Self {
        let head = format!("${}\r\n", value.len()).into_bytes();
        Self::from_encoded([head.into(), value, b"\r\n".to_vec().into()])
    }

    /// A long reply whose bytes are in the connection's protocol already.
    pub(crate) fn from_encoded<const N: usize>(pieces: [SharedBytes; N]) -> Self {
        let remaining_bytes = pieces.iter().map(|piece| piece.len()).sum();
        Self { ready_chunks: pieces.into(), remaining_bytes, ..Self::default() }
    }

    /// Appends bytes in the connection's protocol. Returns them if the reply has a rest to convert, which comes first.
    pub(super) fn try_append(&mut self, bytes: SharedBytes) -> Result<(), SharedBytes> {
        if !self.unconverted.is_empty() {
            return Err(bytes);
        }
        self.remaining_bytes += bytes.len();
        self.ready_chunks.push_back(bytes);
        Ok(())
    }

    /// The memory of the references to the bytes that need no conversion.
    pub(super) fn overhead_bytes(&self) -> usize {
        self.ready_chunks.capacity() * size_of::<SharedBytes>()
    }

    /// Roughly how many bytes are left to send; zero exactly at the reply's end.
    pub(crate) const fn remaining_bytes(&self) -> usize {
        self.remaining_bytes
    }

    /// Converts and takes out the reply's next part, of about `size` bytes.
    pub(crate) fn next_chunk(&mut self, size: usize) -> Result<Vec<u8>, ReadError> {
        let mut part = Vec::with_capacity(size.min(self.remaining_bytes) + 64);
        while part.len() < size {
            if let Some(piece) = self.ready_chunks.pop_front() {
                let count = piece.len().min(size - part.len());
                part.extend_from_slice(&piece[..count]);
                self.remaining_bytes -= count;
                if count < piece.len() {
                    self.ready_chunks.push_front(piece.slice(count..piece.len()));
                }
            } else if let Some(piece) = self.unconverted.pop_front() {
                let count = self.convert_resp_tokens(&piece, &mut part, size)?;
                if count < piece.len() {
                    self.unconverted.push_front(piece.slice(count..piece.len()));
                }
            } else {
                break;
            }
        }
        part.drain(..std::mem::take(&mut self.bytes_already_sent));
        Ok(part)
    }

    /// Converts tokens until `part` is full or a string is too long for it. Returns the number of bytes consumed.
    fn convert_resp_tokens(
        &mut self,
        piece: &SharedBytes,
        part: &mut Vec<u8>,
        size: usize,
    ) -> Result<usize, ReadError> {
        let mut reader = Reader::new(piece);
        while reader.position() < piece.len() && part.len() < size && self.ready_chunks.is_empty() {
            let start = reader.position();
            let token = reader.token()?;
            let (bytes, mut writer) =
                (&piece[start..reader.position()], Writer::new(part, self.protocol));
            if self.begin_value(token, &mut writer) {
                self.remaining_bytes -= bytes.len();
                continue;
            }
            match token {
                Token::Bulk(_) if bytes.len() > size => {
                    self.ready_chunks.push_back(piece.slice_ref(bytes));
                    continue;
                }
                Token::Bulk(_) | Token::Integer(_) => writer.encoded(bytes),
                _ => writer.resp3(bytes)?,
            }
            self.remaining_bytes -= bytes.len();
        }
        Ok(reader.position())
    }

    /// Counts a value towards its enclosing array or map. If it is an aggregate itself, writes its header and returns true.
    fn begin_value(&mut self, token: Token<'_>, writer: &mut Writer<'_>) -> bool {
        while self.unfinished_aggregates.pop_if(|(_, left)| *left == 0).is_some() {}
        let parent = self.unfinished_aggregates.last_mut().map(|(children, left)| {
            *left -= 1;
            (*children, *left)
        });
        if matches!(parent, Some((ElementLayout::WrappedInPairs, left)) if left % 2 == 1) {
            writer.array(2);
        }
        let is_resp2 = self.protocol == Protocol::Resp2;
        let own = match token {
            Token::Array(count) if matches!(parent, Some((ElementLayout::FlattenedPairs, _))) => {
                (ElementLayout::Unchanged, count)
            }
            Token::Pairs(count) if is_resp2 => {
                writer.array(2 * count);
                (ElementLayout::FlattenedPairs, count)
            }
            Token::NestedMap(count) if is_resp2 => {
                writer.array(count);
                (ElementLayout::WrappedInPairs, 2 * count)
            }
            Token::Array(count) | Token::Pairs(count) => {
                writer.array(count);
                (ElementLayout::Unchanged, count)
            }
            Token::Set(count) => {
                writer.set(count);
                (ElementLayout::Unchanged, count)
            }
            Token::Map(count) | Token::NestedMap(count) => {
                writer.map(count);
                (ElementLayout::Unchanged, 2 * count)
            }
            _ => return false,
        };
        self.unfinished_aggregates.push(own);
        true
    }
}

#[cfg(test)]
mod tests {
    use sunstar_wire::resp::convert;

    use super::*;

    /// Appends a value of any kind, token by token.
    fn push_random_value(random: &mut fastrand::Rng, depth: usize, rope: &mut Rope) {
        const SCALARS: [&str; 9] =
            ["+a", "-ERR b", ":7", ",1.5", "(9", "#t", "_", "*-1", "=5\r\ntxt:a"];
        let (count, mut line) = (random.usize(..4), |text: String| {
            rope.push(format!("{text}\r\n").into_bytes().into());
        });
        let (head, values) = match random.usize(..if depth == 0 { 2 } else { 7 }) {
            0 => return line(SCALARS[random.usize(..SCALARS.len())].to_owned()),
            1 => return line(format!("${}\r\n{}", 50 * count, "x".repeat(50 * count))),
            2 => ("*", count),
            3 => ("~", count),
            4 => ("%", 2 * count),
            5 => ("%+", 2 * count),
            _ => ("*+", 2 * count),
        };
        line(format!("{head}{count}"));
        for at in 0..values {
            if head == "*+" && at % 2 == 0 {
                rope.tail_buffer().extend_from_slice(b"*2\r\n");
            }
            push_random_value(random, depth - 1, rope);
        }
    }

    #[test]
    fn chunked_conversion_matches_whole_conversion() {
        for seed in 0..2_000 {
            let (mut random, mut rope) = (fastrand::Rng::with_seed(seed), Rope::default());
            push_random_value(&mut random, 3, &mut rope);
            for protocol in [Protocol::Resp2, Protocol::Resp3] {
                let (mut whole, mut parts) = (Vec::new(), Vec::new());
                rope.with_bytes(|stored| convert(stored, protocol, &mut whole)).expect("a reply");
                let mut reply = LongReply::from_resp3(rope.clone(), protocol);
                while reply.remaining_bytes() > 0 {
                    parts.extend(reply.next_chunk(random.usize(1..90)).expect("a reply"));
                }
                assert_eq!(parts, whole, "seed {seed}");
            }
        }
    }
}
