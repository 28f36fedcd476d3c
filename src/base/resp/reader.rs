//! Reads replies in place, one token after another.

use crate::decimal;

/// A scalar, or the head of an aggregate whose values follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Token<'a> {
    /// `+`: a simple string.
    Simple(&'a [u8]),
    /// `-`: an error, which begins with its code.
    Error(&'a [u8]),
    /// `:`: an integer.
    Integer(i64),
    /// `$`: a bulk string.
    Bulk(&'a [u8]),
    /// `=`: a verbatim string, which begins with its format: `txt:`.
    Verbatim(&'a [u8]),
    /// `,`: a double, as text.
    Double(&'a [u8]),
    /// `(`: a big number, as text.
    BigNumber(&'a [u8]),
    /// `#`: a boolean.
    Boolean(bool),
    /// `_` or `$-1`: a null.
    Null,
    /// `*-1`: a null array.
    NullArray,
    /// `*`: an array header, with the number of elements.
    Array(usize),
    /// `~`: a set header, with the number of members.
    Set(usize),
    /// `>`: a push header, with the number of elements.
    Push(usize),
    /// `%`: a map header, with the number of key-value pairs.
    Map(usize),
    /// `*+`, only in the internal reply format: the header of an array of pairs, which RESP2 flattens.
    Pairs(usize),
    /// `%+`, only in the internal reply format: the header of a map that RESP2 encodes as an array of pairs.
    NestedMap(usize),
}

impl Token<'_> {
    /// Returns the number of values nested directly in this token.
    #[inline]
    const fn child_count(self) -> usize {
        match self {
            Self::Array(count) | Self::Set(count) | Self::Push(count) | Self::Pairs(count) => count,
            Self::Map(count) | Self::NestedMap(count) => 2 * count,
            _ => 0,
        }
    }
}

/// The parsed first line of a token, for stream readers that fetch string payloads themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Line<'a> {
    /// A RESP token that consists of this line alone, with no payload after it.
    Token(Token<'a>),
    /// A bulk string of the given length follows, terminated by CRLF.
    Bulk(usize),
    /// A verbatim string of the given length follows, terminated by CRLF.
    Verbatim(usize),
}

impl<'a> Line<'a> {
    /// Parses a line without its CRLF; `None` if it is not valid RESP.
    #[expect(
        clippy::inline_always,
        reason = "merges with the caller's match, so that no token is built in memory"
    )]
    #[inline(always)]
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let length = |text| usize::try_from(decimal::read(text)?).ok();
        // Limit counts to 32 bits, so that callers can double and sum them without overflow.
        let count = |text| usize::try_from(u32::try_from(decimal::read(text)?).ok()?).ok();
        Some(Self::Token(match line.split_first()? {
            (b'_', []) | (b'$', b"-1") => Token::Null,
            (b'$', text) => return length(text).map(Self::Bulk),
            (b'=', text) => return length(text).map(Self::Verbatim),
            (b'+', text) => Token::Simple(text),
            (b'-', text) => Token::Error(text),
            (b':', text) => Token::Integer(decimal::read(text)?),
            (b',', text) => Token::Double(text),
            (b'(', text) => Token::BigNumber(text),
            (b'#', [value @ (b't' | b'f')]) => Token::Boolean(*value == b't'),
            (b'*', b"-1") => Token::NullArray,
            (b'*', [b'+', text @ ..]) => Token::Pairs(count(text)?),
            (b'%', [b'+', text @ ..]) => Token::NestedMap(count(text)?),
            (b'*', text) => Token::Array(count(text)?),
            (b'~', text) => Token::Set(count(text)?),
            (b'>', text) => Token::Push(count(text)?),
            (b'%', text) => Token::Map(count(text)?),
            _ => return None,
        }))
    }
}

/// Why bytes could not be read as a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The input ends before the reply is complete.
    #[error("the reply is incomplete")]
    Incomplete,
    /// The input is invalid or unexpected RESP at the given offset.
    #[error("not a reply, at byte {0}")]
    Malformed(usize),
}

/// A cursor over replies in RESP2, RESP3 or the internal, protocol-independent format.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader at the start of `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// How many bytes have been read.
    pub const fn position(&self) -> usize {
        self.position
    }

    /// The error for a token that the caller did not expect here.
    pub const fn malformed(&self) -> ReadError {
        ReadError::Malformed(self.position)
    }

    /// Reads the next token.
    ///
    /// # Errors
    /// If the token is incomplete or malformed. The position is unchanged.
    #[expect(
        clippy::inline_always,
        reason = "merges with the caller's match, so that no token is built in memory"
    )]
    #[inline(always)]
    pub fn token(&mut self) -> Result<Token<'a>, ReadError> {
        let rest = &self.bytes[self.position..];
        let end = rest.iter().position(|&byte| byte == b'\r').ok_or(ReadError::Incomplete)?;
        let (line, rest) = self.split_line(rest, end)?;
        let string = |length, token: fn(&'a [u8]) -> Token<'a>| {
            self.split_line(rest, length).map(|(string, rest)| (token(string), rest))
        };
        let (token, rest) = match Line::parse(line).ok_or(self.malformed())? {
            Line::Token(token) => (token, rest),
            Line::Bulk(length) => string(length, Token::Bulk)?,
            Line::Verbatim(length) => string(length, Token::Verbatim)?,
        };
        self.position = self.bytes.len() - rest.len();
        Ok(token)
    }

    /// Skips the next token if it is a bulk string of less than 100 bytes, as most are. Returns whether it did.
    #[inline]
    pub(super) fn maybe_skip_short_bulk(&mut self) -> bool {
        let digit = |byte: u8| usize::from(byte.wrapping_sub(b'0'));
        let (head, length, rest) = match self.bytes[self.position..] {
            [b'$', ones @ b'0'..=b'9', b'\r', b'\n', ref rest @ ..] => (4, digit(ones), rest),
            [b'$', tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ref rest @ ..] => {
                (5, 10 * digit(tens) + digit(ones), rest)
            }
            _ => return false,
        };
        let is_whole = matches!(rest.get(length..), Some([b'\r', b'\n', ..]));
        if is_whole {
            self.position += head + length + 2;
        }
        is_whole
    }

    /// Skips `token` if it comes next, and returns whether it did.
    #[inline]
    pub(super) fn maybe_skip(&mut self, token: &[u8]) -> bool {
        let is_next = self.bytes[self.position..].starts_with(token);
        self.position += if is_next { token.len() } else { 0 };
        is_next
    }

    /// Skips the next value, including nested values, and returns its bytes.
    ///
    /// # Errors
    /// If the value is incomplete or malformed.
    pub fn value(&mut self) -> Result<&'a [u8], ReadError> {
        let (start, mut missing) = (self.position, 1_usize);
        while missing > 0 {
            missing = (missing - 1).saturating_add(self.token()?.child_count());
        }
        Ok(&self.bytes[start..self.position])
    }

    /// Splits `bytes` at the CRLF that must follow the first `length` bytes.
    #[inline]
    fn split_line(
        &self,
        bytes: &'a [u8],
        length: usize,
    ) -> Result<(&'a [u8], &'a [u8]), ReadError> {
        match bytes.split_at_checked(length) {
            Some((line, [b'\r', b'\n', rest @ ..])) => Ok((line, rest)),
            None | Some((_, [] | [b'\r'])) => Err(ReadError::Incomplete),
            Some(_) => Err(self.malformed()),
        }
    }
}

/// The bytes of each element of a reply, if it is an array.
pub fn elements_of(reply: &[u8]) -> Option<Vec<&[u8]>> {
    let mut reader = Reader::new(reply);
    let Ok(Token::Array(count)) = reader.token() else { return None };
    (0..count).map(|_| reader.value().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_read_once_they_are_whole() {
        let tokens = [
            (&b"+OK\r\n"[..], Token::Simple(b"OK")),
            (b"-ERR no\r\n", Token::Error(b"ERR no")),
            (b":-12\r\n", Token::Integer(-12)),
            (b"$4\r\n\r\n\r\n\r\n", Token::Bulk(b"\r\n\r\n")),
            (b"$0\r\n\r\n", Token::Bulk(b"")),
            (b"=5\r\ntxt:a\r\n", Token::Verbatim(b"txt:a")),
            (b",1.5\r\n", Token::Double(b"1.5")),
            (b"(7\r\n", Token::BigNumber(b"7")),
            (b"#f\r\n", Token::Boolean(false)),
            (b"_\r\n", Token::Null),
            (b"$-1\r\n", Token::Null),
            (b"*-1\r\n", Token::NullArray),
            (b"*3\r\n", Token::Array(3)),
            (b"~3\r\n", Token::Set(3)),
            (b">3\r\n", Token::Push(3)),
            (b"%3\r\n", Token::Map(3)),
            (b"*+3\r\n", Token::Pairs(3)),
            (b"%+3\r\n", Token::NestedMap(3)),
        ];
        for (bytes, token) in tokens {
            for end in 0..bytes.len() {
                let read = Reader::new(&bytes[..end]).token();
                assert_eq!(read, Err(ReadError::Incomplete), "{token:?} cut at {end}");
            }
            let more = [bytes, b"+more"].concat();
            let mut reader = Reader::new(&more);
            assert_eq!((reader.token(), reader.position()), (Ok(token), bytes.len()));
        }
    }

    #[test]
    fn invalid_lines_are_reported_as_malformed() {
        let lines = ["", "OK", ":x", "$-2", "$1\r\nab", "+a\rb", "#x", "_x", "%4294967296"];
        for bytes in lines.map(|line| format!("{line}\r\n")) {
            let read = Reader::new(bytes.as_bytes()).token();
            assert_eq!(read, Err(ReadError::Malformed(0)), "{bytes:?}");
        }
    }

    #[test]
    fn a_value_includes_what_is_nested_in_it() {
        let values = [&b"%1\r\n+a\r\n~1\r\n_\r\n"[..], b"*+1\r\n*2\r\n:1\r\n:2\r\n", b"*0\r\n"];
        let array = [&b"*3\r\n"[..], &values.concat()].concat();
        assert_eq!(elements_of(&array), Some(values.to_vec()));
        assert!((0..array.len()).all(|end| elements_of(&array[..end]).is_none()));
    }
}
