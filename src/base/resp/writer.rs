//! Encodes RESP replies, and commands as arrays of bulk strings.

use super::{ReadError, convert};
use crate::decimal::Decimal;

/// The RESP version of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, the initial protocol of every connection.
    #[default]
    Resp2,
    /// RESP3, selected with `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// Returns the protocol version number, as used by `HELLO`.
    pub const fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// Appends replies to a buffer.
#[derive(Debug)]
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    protocol: Protocol,
}

impl<'a> Writer<'a> {
    /// Creates a writer that appends to `out`.
    pub const fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { out, protocol }
    }

    /// Returns the RESP version being written.
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// Writes a simple string, replacing CR and LF with spaces.
    pub fn simple(&mut self, text: &str) {
        self.simple_bytes(text.as_bytes());
    }

    /// Writes a simple string that need not be UTF-8, replacing CR and LF with spaces.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        self.write_sanitized_line(b'+', text);
    }

    /// Writes an error, which must start with its code. CR and LF become spaces.
    pub fn error(&mut self, text: &str) {
        self.error_bytes(text.as_bytes());
    }

    /// Writes an error that need not be UTF-8, replacing CR and LF with spaces.
    pub fn error_bytes(&mut self, text: &[u8]) {
        self.write_sanitized_line(b'-', text);
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, number: i64) {
        self.write_number_line(b':', number);
    }

    /// Writes a count as an integer.
    #[inline]
    pub fn amount(&mut self, count: usize) {
        self.write_length_line(b':', count);
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        // Room for the last two bytes must not be what doubles a long buffer.
        self.out.reserve(bytes.len() + 16);
        self.write_length_line(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.end_line();
    }

    /// Writes `text` as a bulk string.
    pub fn text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    /// Writes human-readable text: a verbatim string in RESP3, and a bulk string in RESP2.
    pub fn verbatim(&mut self, text: &str) {
        self.verbatim_as(*b"txt", text.as_bytes());
    }

    /// Writes a verbatim string with the given `format`, or a bulk string in RESP2.
    pub fn verbatim_as(&mut self, format: [u8; 3], text: &[u8]) {
        if self.protocol == Protocol::Resp2 {
            return self.bulk(text);
        }
        self.write_length_line(b'=', text.len() + 4);
        self.out.extend_from_slice(&format);
        self.write_line(b':', text);
    }

    /// Writes an already formatted double. RESP2 uses a bulk string.
    #[inline]
    pub fn double(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.text(text),
            Protocol::Resp3 => self.write_line(b',', text.as_bytes()),
        }
    }

    /// Writes a double that is a whole number. RESP2 uses a bulk string.
    #[inline]
    pub fn whole_double(&mut self, number: i64) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(Decimal::new(number).as_slice()),
            Protocol::Resp3 => self.write_number_line(b',', number),
        }
    }

    /// Writes a big number. RESP2 uses a bulk string.
    pub fn big_number(&mut self, text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => self.write_sanitized_line(b'(', text),
        }
    }

    /// Writes a null. RESP2 uses a null bulk string.
    #[inline]
    pub fn null(&mut self) {
        let bytes: &[u8] = if self.protocol == Protocol::Resp2 { b"$-1\r\n" } else { b"_\r\n" };
        self.out.extend_from_slice(bytes);
    }

    /// Writes a null. RESP2 uses a null array.
    pub fn null_array(&mut self) {
        let bytes: &[u8] = if self.protocol == Protocol::Resp2 { b"*-1\r\n" } else { b"_\r\n" };
        self.out.extend_from_slice(bytes);
    }

    /// Writes a boolean. RESP2 uses the integers 1 and 0.
    pub fn boolean(&mut self, truth: bool) {
        match (self.protocol, truth) {
            (Protocol::Resp2, _) => self.integer(i64::from(truth)),
            (Protocol::Resp3, true) => self.out.extend_from_slice(b"#t\r\n"),
            (Protocol::Resp3, false) => self.out.extend_from_slice(b"#f\r\n"),
        }
    }

    /// Writes an array header. The caller writes the elements.
    #[inline]
    pub fn array(&mut self, elements: usize) {
        self.write_length_line(b'*', elements);
    }

    /// Writes a set header. The caller writes the elements.
    #[inline]
    pub fn set(&mut self, elements: usize) {
        let kind = if self.protocol == Protocol::Resp2 { b'*' } else { b'~' };
        self.write_length_line(kind, elements);
    }

    /// Writes a set of simple strings.
    pub fn simple_set(&mut self, texts: &[&str]) {
        self.set(texts.len());
        for text in texts {
            self.simple(text);
        }
    }

    /// Writes a map header. The caller writes each entry's key and value.
    #[inline]
    pub fn map(&mut self, entries: usize) {
        match self.protocol {
            Protocol::Resp2 => self.write_length_line(b'*', entries * 2),
            Protocol::Resp3 => self.write_length_line(b'%', entries),
        }
    }

    /// Writes the header of a push message. The caller writes the elements.
    pub fn push(&mut self, elements: usize) {
        let kind = if self.protocol == Protocol::Resp2 { b'*' } else { b'>' };
        self.write_length_line(kind, elements);
    }

    /// Writes a null that converts to a null array in RESP2. Only for the internal, protocol-independent format.
    #[inline]
    pub fn stored_null_array(&mut self) {
        self.out.extend_from_slice(b"*-1\r\n");
    }

    /// Starts an array of `pairs` pairs, which RESP2 clients get as one flat array. Only for internally stored replies.
    #[inline]
    pub fn stored_pairs(&mut self, pairs: usize) {
        self.out.push(b'*');
        self.write_length_line(b'+', pairs);
    }

    /// Writes the header of a map that converts to an array of pairs in RESP2. Only for the internal format.
    #[inline]
    pub fn stored_nested_map(&mut self, entries: usize) {
        self.out.push(b'%');
        self.write_length_line(b'+', entries);
    }

    /// Appends a reply that is already encoded in this writer's protocol.
    #[inline]
    pub fn encoded(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    /// Converts a reply from the internal, protocol-independent format to this writer's protocol, and appends it.
    ///
    /// # Errors
    /// If `reply` is incomplete or malformed. Nothing is written in that case.
    pub fn resp3(&mut self, reply: &[u8]) -> Result<(), ReadError> {
        convert(reply, self.protocol, self.out)
    }

    fn write_sanitized_line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        let clean = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
        self.out.extend(text.iter().map(clean));
        self.end_line();
    }

    #[inline]
    fn write_length_line(&mut self, kind: u8, count: usize) {
        self.write_number_line(kind, (count as u64).cast_signed());
    }

    #[inline]
    fn write_number_line(&mut self, kind: u8, number: i64) {
        match u8::try_from(number) {
            Ok(digit @ ..10) => self.out.extend_from_slice(&[kind, b'0' + digit, b'\r', b'\n']),
            Ok(number @ ..100) => {
                self.out.extend_from_slice(&[
                    kind,
                    b'0' + number / 10,
                    b'0' + number % 10,
                    b'\r',
                    b'\n',
                ]);
            }
            _ => self.write_line(kind, Decimal::new(number).as_slice()),
        }
    }

    #[inline]
    fn write_line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend_from_slice(text);
        self.end_line();
    }

    #[inline]
    fn end_line(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_encoded_per_protocol() {
        let write = |protocol| {
            let mut out = Vec::new();
            let mut writer = Writer::new(&mut out, protocol);
            writer.map(1);
            writer.text("k");
            writer.set(2);
            writer.null();
            writer.boolean(true);
            writer.integer(-12);
            writer.error("ERR a\r\nb");
            writer.verbatim("hi");
            String::from_utf8(out).expect("text")
        };
        let resp2 = "*2\r\n$1\r\nk\r\n*2\r\n$-1\r\n:1\r\n:-12\r\n-ERR a  b\r\n$2\r\nhi\r\n";
        assert_eq!(write(Protocol::Resp2), resp2);
        let resp3 = "%1\r\n$1\r\nk\r\n~2\r\n_\r\n#t\r\n:-12\r\n-ERR a  b\r\n=6\r\ntxt:hi\r\n";
        assert_eq!(write(Protocol::Resp3), resp3);
    }
}
