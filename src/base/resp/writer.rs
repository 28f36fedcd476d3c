//! Writes replies, and the arrays of bulk strings that commands are.

use super::{ReadError, convert};
use crate::decimal::Decimal;

/// What a connection speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// What every connection begins with.
    #[default]
    Resp2,
    /// After `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// As `HELLO` says it.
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
    /// Appends to `out`.
    pub const fn new(out: &'a mut Vec<u8>, protocol: Protocol) -> Self {
        Self { out, protocol }
    }

    /// What the connection speaks.
    pub const fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// A simple string. Line ends in it become spaces.
    pub fn simple(&mut self, text: &str) {
        self.simple_bytes(text.as_bytes());
    }

    /// The same in any encoding.
    pub fn simple_bytes(&mut self, text: &[u8]) {
        self.clean_line(b'+', text);
    }

    /// An error, which begins with its code. Line ends in it become spaces.
    pub fn error(&mut self, text: &str) {
        self.error_bytes(text.as_bytes());
    }

    /// The same in any encoding.
    pub fn error_bytes(&mut self, text: &[u8]) {
        self.clean_line(b'-', text);
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, number: i64) {
        self.number(b':', number);
    }

    /// How many there are of something, as an integer.
    #[inline]
    pub fn amount(&mut self, count: usize) {
        self.count(b':', count);
    }

    /// A bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.count(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.end();
    }

    /// A bulk string.
    pub fn text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    /// A text for people: verbatim in RESP3.
    pub fn verbatim(&mut self, text: &str) {
        self.verbatim_as(*b"txt", text.as_bytes());
    }

    /// The same in any format.
    pub fn verbatim_as(&mut self, format: [u8; 3], text: &[u8]) {
        if self.protocol == Protocol::Resp2 {
            return self.bulk(text);
        }
        self.count(b'=', text.len() + 4);
        self.out.extend_from_slice(&format);
        self.line(b':', text);
    }

    /// A double, given as its text: a bulk string in RESP2.
    #[inline]
    pub fn double(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.text(text),
            Protocol::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    /// A big number: a bulk string in RESP2.
    pub fn big_number(&mut self, text: &[u8]) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text),
            Protocol::Resp3 => self.clean_line(b'(', text),
        }
    }

    /// What is not there: a null bulk string in RESP2.
    #[inline]
    pub fn null(&mut self) {
        let bytes: &[u8] = if self.protocol == Protocol::Resp2 { b"$-1\r\n" } else { b"_\r\n" };
        self.out.extend_from_slice(bytes);
    }

    /// An array that is not there.
    pub fn null_array(&mut self) {
        let bytes: &[u8] = if self.protocol == Protocol::Resp2 { b"*-1\r\n" } else { b"_\r\n" };
        self.out.extend_from_slice(bytes);
    }

    /// Yes or no: 1 or 0 in RESP2.
    pub fn boolean(&mut self, truth: bool) {
        match (self.protocol, truth) {
            (Protocol::Resp2, _) => self.integer(i64::from(truth)),
            (Protocol::Resp3, true) => self.out.extend_from_slice(b"#t\r\n"),
            (Protocol::Resp3, false) => self.out.extend_from_slice(b"#f\r\n"),
        }
    }

    /// The beginning of an array; its elements follow.
    #[inline]
    pub fn array(&mut self, elements: usize) {
        self.count(b'*', elements);
    }

    /// The beginning of a set; its elements follow.
    #[inline]
    pub fn set(&mut self, elements: usize) {
        let kind = if self.protocol == Protocol::Resp2 { b'*' } else { b'~' };
        self.count(kind, elements);
    }

    /// A set of simple strings.
    pub fn simple_set(&mut self, texts: &[&str]) {
        self.set(texts.len());
        for text in texts {
            self.simple(text);
        }
    }

    /// The beginning of a map; a key and a value for each of its entries follow.
    #[inline]
    pub fn map(&mut self, entries: usize) {
        match self.protocol {
            Protocol::Resp2 => self.count(b'*', entries * 2),
            Protocol::Resp3 => self.count(b'%', entries),
        }
    }

    /// The beginning of what was not asked for; its elements follow.
    pub fn push(&mut self, elements: usize) {
        let kind = if self.protocol == Protocol::Resp2 { b'*' } else { b'>' };
        self.count(kind, elements);
    }

    /// For the stored form only: a null that is a null array in RESP2.
    #[inline]
    pub fn stored_null_array(&mut self) {
        self.out.extend_from_slice(b"*-1\r\n");
    }

    /// For the stored form only: the beginning of so many arrays of two, which are one flat array in RESP2.
    #[inline]
    pub fn stored_pairs(&mut self, pairs: usize) {
        self.out.push(b'*');
        self.count(b'+', pairs);
    }

    /// For the stored form only: the beginning of a map whose entries are arrays of two in RESP2.
    #[inline]
    pub fn stored_nested_map(&mut self, entries: usize) {
        self.out.push(b'%');
        self.count(b'+', entries);
    }

    /// A whole reply as it is: it was written for the same protocol.
    #[inline]
    pub fn encoded(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    /// A whole reply that is in the stored form.
    ///
    /// # Errors
    /// If it is none; then nothing was written.
    pub fn resp3(&mut self, reply: &[u8]) -> Result<(), ReadError> {
        convert(reply, self.protocol, self.out)
    }

    fn clean_line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        let clean = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
        self.out.extend(text.iter().map(clean));
        self.end();
    }

    #[inline]
    fn count(&mut self, kind: u8, count: usize) {
        self.number(kind, (count as u64).cast_signed());
    }

    #[inline]
    fn number(&mut self, kind: u8, number: i64) {
        match u8::try_from(number) {
            Ok(digit @ ..10) => self.out.extend_from_slice(&[kind, b'0' + digit, b'\r', b'\n']),
            _ => self.line(kind, Decimal::new(number).as_slice()),
        }
    }

    #[inline]
    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend_from_slice(text);
        self.end();
    }

    #[inline]
    fn end(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_as_each_protocol_has_them() {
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
        assert_eq!(
            write(Protocol::Resp2),
            "*2\r\n$1\r\nk\r\n*2\r\n$-1\r\n:1\r\n:-12\r\n-ERR a  b\r\n$2\r\nhi\r\n"
        );
        assert_eq!(
            write(Protocol::Resp3),
            "%1\r\n$1\r\nk\r\n~2\r\n_\r\n#t\r\n:-12\r\n-ERR a  b\r\n=6\r\ntxt:hi\r\n"
        );
    }
}
