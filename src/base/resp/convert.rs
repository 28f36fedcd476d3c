//! Converts a stored, protocol-independent reply to RESP2 or RESP3.

use super::{Protocol, ReadError, Reader, Token, Writer};

/// The maximum nesting depth: 100 levels for a script's reply, plus enclosing aggregates.
const DEPTH_MAX: usize = 116;

/// Converts a stored, protocol-independent `reply` to `protocol`, and appends it to `out`.
///
/// # Errors
/// If `reply` is not exactly one complete reply. `out` is left unchanged.
pub fn convert(reply: &[u8], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), ReadError> {
    // Most replies to writes are one line that both protocols share.
    if let [b'+' | b':', text @ .., b'\r', b'\n'] = reply
        && text.iter().all(|&byte| byte != b'\r')
    {
        out.extend_from_slice(reply);
        return Ok(());
    }
    let mut reader = Reader::new(reply);
    if reader.maybe_skip_short_bulk() && reader.position() == reply.len() {
        out.extend_from_slice(reply);
        return Ok(());
    }
    let before = out.len();
    out.reserve(reply.len());
    let (reader, writer) = (Reader::new(reply), Writer::new(out, protocol));
    let done = Converter { reply, reader, writer, consumed_bytes: 0 }.convert_reply();
    if done.is_err() {
        out.truncate(before);
    }
    done
}

/// The state of one reply conversion. Consecutive tokens that need no change are copied in bulk.
struct Converter<'a> {
    reply: &'a [u8],
    reader: Reader<'a>,
    writer: Writer<'a>,
    /// Bytes of `reply` that have been copied or replaced.
    consumed_bytes: usize,
}

impl<'a> Converter<'a> {
    fn convert_reply(&mut self) -> Result<(), ReadError> {
        self.convert_values(1, 0)?;
        if self.reader.position() < self.reply.len() {
            return Err(self.reader.malformed());
        }
        self.writer.encoded(&self.reply[self.consumed_bytes..]);
        Ok(())
    }

    fn convert_values(&mut self, count: usize, depth: usize) -> Result<(), ReadError> {
        if depth > DEPTH_MAX {
            return Err(self.reader.malformed());
        }
        let is_resp2 = self.writer.protocol() == Protocol::Resp2;
        for _ in 0..count {
            if self.reader.maybe_skip_short_bulk() {
                continue;
            }
            let start = self.reader.position();
            match self.reader.token()? {
                Token::Simple(_) | Token::Error(_) | Token::Integer(_) | Token::Bulk(_) => {}
                Token::Verbatim(_) | Token::Double(_) | Token::BigNumber(_) if !is_resp2 => {}
                Token::Verbatim([_, _, _, _, text @ ..])
                | Token::Double(text)
                | Token::BigNumber(text) => self.begin_replacement(start).bulk(text),
                Token::Boolean(value) => self.begin_replacement(start).boolean(value),
                Token::Null => self.begin_replacement(start).null(),
                Token::NullArray => self.begin_replacement(start).null_array(),
                Token::Array(count) => self.convert_values(count, depth + 1)?,
                Token::Set(count) => {
                    self.begin_replacement(start).set(count);
                    self.convert_values(count, depth + 1)?;
                }
                Token::NestedMap(count) if is_resp2 => {
                    self.begin_replacement(start).array(count);
                    for _ in 0..count {
                        self.begin_replacement(self.reader.position()).array(2);
                        self.convert_values(2, depth + 1)?;
                    }
                }
                Token::Map(count) | Token::NestedMap(count) => {
                    self.begin_replacement(start).map(count);
                    self.convert_values(2 * count, depth + 1)?;
                }
                Token::Pairs(count) => {
                    let length = if is_resp2 { 2 * count } else { count };
                    self.begin_replacement(start).array(length);
                    (0..count).try_for_each(|_| self.convert_pair(is_resp2, depth + 1))?;
                }
                Token::Verbatim(_) | Token::Push(_) => return Err(ReadError::Malformed(start)),
            }
        }
        Ok(())
    }

    /// Converts a two-element array, omitting its header if `is_flat`.
    fn convert_pair(&mut self, is_flat: bool, depth: usize) -> Result<(), ReadError> {
        let start = self.reader.position();
        if !self.reader.maybe_skip(b"*2\r\n") && self.reader.token()? != Token::Array(2) {
            return Err(ReadError::Malformed(start));
        }
        if is_flat {
            self.begin_replacement(start);
        }
        self.convert_values(2, depth)
    }

    /// Prepares to replace the bytes read since `start`: copies the earlier ones unchanged, and returns the writer.
    #[inline]
    fn begin_replacement(&mut self, start: usize) -> &mut Writer<'a> {
        if self.consumed_bytes < start {
            self.writer.encoded(&self.reply[self.consumed_bytes..start]);
        }
        self.consumed_bytes = self.reader.position();
        &mut self.writer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_converted_whole_or_not_at_all() {
        let map = "%2 $1 a ,1.5 +b ~2 _ #f";
        let texts = "*3 =5 txt:a (7 -ERR";
        for [stored, resp3, resp2] in [
            [map, map, "*4 $1 a $3 1.5 +b *2 $-1 :0"],
            [texts, texts, "*3 $1 a $1 7 -ERR"],
            ["*2 *-1 :1", "*2 _ :1", "*2 *-1 :1"],
            ["*+2 *2 :1 :2 *2 :3 _", "*2 *2 :1 :2 *2 :3 _", "*4 :1 :2 :3 $-1"],
            ["%+2 :1 :2 :3 *0", "%2 :1 :2 :3 *0", "*2 *2 :1 :2 *2 :3 *0"],
        ] {
            let bytes = |words: &str| (words.replace(' ', "\r\n") + "\r\n").into_bytes();
            for (protocol, expected) in [(Protocol::Resp3, resp3), (Protocol::Resp2, resp2)] {
                let (reply, mut out) = (bytes(stored), b"x".to_vec());
                for end in 0..reply.len() {
                    assert!(convert(&reply[..end], protocol, &mut out).is_err(), "{stored} {end}");
                }
                assert!(convert(&reply.repeat(2), protocol, &mut out).is_err(), "{stored}");
                assert_eq!(convert(&reply, protocol, &mut out), Ok(()));
                assert_eq!(out, bytes(&format!("x{expected}")), "{stored}");
            }
        }
    }

    #[test]
    fn nesting_is_limited() {
        let nested = |depth| {
            let reply = "*1\r\n".repeat(depth) + "_\r\n";
            convert(reply.as_bytes(), Protocol::Resp2, &mut Vec::new()).is_ok()
        };
        assert_eq!([DEPTH_MAX, DEPTH_MAX + 1, 100_000].map(nested), [true, false, false]);
    }
}
