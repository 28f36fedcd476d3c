//! A reply that is converted to the connection's protocol in parts, as its client takes them.

use std::collections::VecDeque;

use sunstar_wire::resp::{Protocol, ReadError, Reader, Token, Writer};

use crate::protocol::{Rope, Shared};

/// The size in bytes of the longest reply that is converted all at once.
pub(crate) const AT_ONCE_MAX: usize = 1 << 20;

/// What is left to send of a long reply.
#[derive(Debug, Default)]
pub(crate) struct LongReply {
    protocol: Protocol,
    /// The bytes that need no conversion. They are sent before `stored`.
    ready: VecDeque<Shared>,
    /// The rest of the reply, in the RESP3 form in which groups store it.
    stored: VecDeque<Shared>,
    /// The aggregates that have begun, each with the number of its values that are still to come.
    open: Vec<(Children, usize)>,
    /// Bytes of `ready` and `stored`.
    left: usize,
    /// How many bytes at the reply's beginning were sent already, to probe a half-closed client.
    pub(crate) sent_ahead: usize,
}

/// What RESP2 makes of an aggregate's values (`sunstar_base::resp`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Children {
    Same,
    /// The values are arrays of two, which lose their heads.
    Flattened,
    /// Each two values become an array.
    Paired,
}

impl LongReply {
    /// A long reply that is given in the RESP3 form in which groups store it.
    pub(crate) fn stored(reply: Rope, protocol: Protocol) -> Self {
        let left = reply.len();
        Self { protocol, stored: reply.into_pieces().into(), left, ..Self::default() }
    }

    /// A long reply that is one bulk string.
    pub(crate) fn bulk(value: Shared) -> Self {
        let head = format!("${}\r\n", value.len()).into_bytes();
        Self::encoded([head.into(), value, b"\r\n".to_vec().into()])
    }

    /// A long reply whose bytes are in the connection's protocol already.
    pub(crate) fn encoded<const N: usize>(pieces: [Shared; N]) -> Self {
        let left = pieces.iter().map(|piece| piece.len()).sum();
        Self { ready: pieces.into(), left, ..Self::default() }
    }

    /// Roughly how many bytes are left to send; zero exactly at the reply's end.
    pub(crate) const fn left(&self) -> usize {
        self.left
    }

    /// Converts and takes out the reply's next part, of about `size` bytes.
    pub(crate) fn take(&mut self, size: usize) -> Result<Vec<u8>, ReadError> {
        let mut part = Vec::with_capacity(size.min(self.left) + 64);
        while part.len() < size {
            if let Some(piece) = self.ready.pop_front() {
                let count = piece.len().min(size - part.len());
                part.extend_from_slice(&piece[..count]);
                self.left -= count;
                if count < piece.len() {
                    self.ready.push_front(piece.slice(count..piece.len()));
                }
            } else if let Some(piece) = self.stored.pop_front() {
                let count = self.convert(&piece, &mut part, size)?;
                if count < piece.len() {
                    self.stored.push_front(piece.slice(count..piece.len()));
                }
            } else {
                break;
            }
        }
        part.drain(..std::mem::take(&mut self.sent_ahead));
        Ok(part)
    }

    /// Converts tokens until `part` is full or a string is too long for it. Returns how many bytes these were.
    fn convert(
        &mut self,
        piece: &Shared,
        part: &mut Vec<u8>,
        size: usize,
    ) -> Result<usize, ReadError> {
        let mut reader = Reader::new(piece);
        while reader.position() < piece.len() && part.len() < size && self.ready.is_empty() {
            let start = reader.position();
            let token = reader.token()?;
            let (bytes, mut writer) =
                (&piece[start..reader.position()], Writer::new(part, self.protocol));
            if self.begin_value(token, &mut writer) {
                self.left -= bytes.len();
                continue;
            }
            match token {
                Token::Bulk(_) if bytes.len() > size => {
                    self.ready.push_back(piece.share(bytes));
                    continue;
                }
                Token::Bulk(_) | Token::Integer(_) => writer.encoded(bytes),
                _ => writer.resp3(bytes)?,
            }
            self.left -= bytes.len();
        }
        Ok(reader.position())
    }

    /// Counts a value in its aggregate. If it is an aggregate itself, writes its head and returns true.
    fn begin_value(&mut self, token: Token<'_>, writer: &mut Writer<'_>) -> bool {
        while self.open.pop_if(|(_, left)| *left == 0).is_some() {}
        let parent = self.open.last_mut().map(|(children, left)| {
            *left -= 1;
            (*children, *left)
        });
        if matches!(parent, Some((Children::Paired, left)) if left % 2 == 1) {
            writer.array(2);
        }
        let is_resp2 = self.protocol == Protocol::Resp2;
        let own = match token {
            Token::Array(count) if matches!(parent, Some((Children::Flattened, _))) => {
                (Children::Same, count)
            }
            Token::Pairs(count) if is_resp2 => {
                writer.array(2 * count);
                (Children::Flattened, count)
            }
            Token::NestedMap(count) if is_resp2 => {
                writer.array(count);
                (Children::Paired, 2 * count)
            }
            Token::Array(count) | Token::Pairs(count) => {
                writer.array(count);
                (Children::Same, count)
            }
            Token::Set(count) => {
                writer.set(count);
                (Children::Same, count)
            }
            Token::Map(count) | Token::NestedMap(count) => {
                writer.map(count);
                (Children::Same, 2 * count)
            }
            _ => return false,
        };
        self.open.push(own);
        true
    }
}

#[cfg(test)]
mod tests {
    use sunstar_wire::resp::convert;

    use super::*;

    /// Appends a value of any kind, token by token.
    fn value(random: &mut fastrand::Rng, depth: usize, rope: &mut Rope) {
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
                rope.end().extend_from_slice(b"*2\r\n");
            }
            value(random, depth - 1, rope);
        }
    }

    #[test]
    fn parts_add_up_to_the_reply_converted_whole() {
        for seed in 0..2_000 {
            let (mut random, mut rope) = (fastrand::Rng::with_seed(seed), Rope::default());
            value(&mut random, 3, &mut rope);
            for protocol in [Protocol::Resp2, Protocol::Resp3] {
                let (mut whole, mut parts) = (Vec::new(), Vec::new());
                rope.with_flat(|stored| convert(stored, protocol, &mut whole)).expect("a reply");
                let mut reply = LongReply::stored(rope.clone(), protocol);
                while reply.left() > 0 {
                    parts.extend(reply.take(random.usize(1..90)).expect("a reply"));
                }
                assert_eq!(parts, whole, "seed {seed}");
            }
        }
    }
}
