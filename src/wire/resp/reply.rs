//! Replies: written as a connection's protocol has them, or turned from RESP3 into RESP2.

use sunstar_base::decimal::{self, Decimal};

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

    /// A simple string: no line ends in it.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// An error, which begins with its code. Line ends in it become spaces.
    pub fn error(&mut self, text: &str) {
        self.line(b'-', text.as_bytes());
    }

    /// An integer.
    pub fn integer(&mut self, number: i64) {
        self.number(b':', number);
    }

    /// How many there are of something, as an integer.
    pub fn amount(&mut self, count: usize) {
        self.count(b':', count);
    }

    /// A bulk string.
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
        if self.protocol == Protocol::Resp2 {
            return self.text(text);
        }
        self.count(b'=', text.len() + 4);
        self.out.extend_from_slice(b"txt:");
        self.out.extend_from_slice(text.as_bytes());
        self.end();
    }

    /// What is not there: a null bulk string in RESP2.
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
    pub fn array(&mut self, elements: usize) {
        self.count(b'*', elements);
    }

    /// The beginning of a set; its elements follow.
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

    /// A whole reply as it is: it was written for the same protocol.
    pub fn encoded(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    /// A whole reply that is RESP3.
    ///
    /// # Errors
    /// If it is none; then nothing was written.
    pub fn resp3(&mut self, reply: &[u8]) -> Result<(), MalformedReply> {
        convert(reply, self.protocol, self.out)
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        let clean = |byte: &u8| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte };
        self.out.extend(text.iter().map(clean));
        self.end();
    }

    fn count(&mut self, kind: u8, count: usize) {
        self.number(kind, i64::try_from(count).expect("what is in memory can be counted"));
    }

    fn number(&mut self, kind: u8, number: i64) {
        self.out.push(kind);
        self.out.extend_from_slice(Decimal::new(number).as_slice());
        self.end();
    }

    fn end(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Bytes that are no RESP3 reply of ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a reply, at byte {0}")]
pub struct MalformedReply(pub usize);

/// Replies within replies, at most: the 100 levels of a script's reply, and what may surround it.
const DEPTH_MAX: usize = 116;

/// Appends `reply`, which is RESP3, to `out` as `protocol` has it.
///
/// In RESP2 a null is a null bulk string, a double, big number or verbatim string a bulk string,
/// a boolean an integer, a set an array and a map an array of keys and values.
/// An array of pairs whose count has a plus sign is flattened.
///
/// # Errors
/// If it is not one whole reply; then `out` is as before.
pub fn convert(reply: &[u8], protocol: Protocol, out: &mut Vec<u8>) -> Result<(), MalformedReply> {
    let before = out.len();
    let mut converter = Converter { reply, at: 0, protocol, out };
    let done = converter.value(0).and_then(|()| {
        let at = converter.at;
        if at == reply.len() { Ok(()) } else { Err(MalformedReply(at)) }
    });
    if done.is_err() {
        out.truncate(before);
    }
    done
}

/// The elements of a reply that is an array, each as it stands there.
pub fn elements_of(reply: &[u8]) -> Option<Vec<&[u8]>> {
    let mut converter = Converter { reply, at: 0, protocol: Protocol::Resp3, out: &mut Vec::new() };
    let count = decimal::read(converter.line().ok()?.strip_prefix(b"*")?)?;
    let next = |_| {
        let began = converter.at;
        converter.value(1).ok().map(|()| &reply[began..converter.at])
    };
    (0..count).map(next).collect()
}

struct Converter<'a> {
    reply: &'a [u8],
    at: usize,
    protocol: Protocol,
    out: &'a mut Vec<u8>,
}

impl<'a> Converter<'a> {
    fn value(&mut self, depth: usize) -> Result<(), MalformedReply> {
        let began = self.at;
        let wrong = MalformedReply(began);
        let line = self.line()?;
        let (&kind, text) = line.split_first().ok_or(wrong)?;
        let resp2 = self.protocol == Protocol::Resp2;
        match kind {
            b'$' if text == b"-1" => self.null(b"$-1\r\n"),
            b'*' if text == b"-1" => self.null(b"*-1\r\n"),
            b'$' | b'=' => {
                let length = decimal::read(text).and_then(|length| usize::try_from(length).ok());
                let end = length.and_then(|length| self.at.checked_add(length)).ok_or(wrong)?;
                if self.reply.get(end..end.saturating_add(2)) != Some(b"\r\n") {
                    return Err(wrong);
                }
                let bytes = &self.reply[self.at..end];
                self.at = end + 2;
                if kind == b'=' && resp2 {
                    Writer::new(self.out, self.protocol).bulk(bytes.get(4..).ok_or(wrong)?);
                } else {
                    self.copy(began);
                }
            }
            b'_' if text.is_empty() => self.null(b"$-1\r\n"),
            b'#' if matches!(text, b"t" | b"f") => {
                if resp2 {
                    self.out.extend_from_slice(if text == b"t" { b":1\r\n" } else { b":0\r\n" });
                } else {
                    self.copy(began);
                }
            }
            b',' | b'(' if resp2 => Writer::new(self.out, self.protocol).bulk(text),
            b'+' | b'-' | b':' | b',' | b'(' => self.copy(began),
            b'*' if text.starts_with(b"+") && depth < DEPTH_MAX => self.pairs(&text[1..], depth)?,
            b'%' if text.starts_with(b"+") && depth < DEPTH_MAX => {
                self.nested(&text[1..], depth)?;
            }
            b'*' | b'~' | b'%' if depth < DEPTH_MAX => {
                let count = decimal::read(text).and_then(|count| usize::try_from(count).ok());
                let count = count.filter(|&count| count <= self.reply.len()).ok_or(wrong)?;
                let mut writer = Writer::new(self.out, self.protocol);
                match kind {
                    b'*' => writer.array(count),
                    b'~' => writer.set(count),
                    _ => writer.map(count),
                }
                for _ in 0..if kind == b'%' { count * 2 } else { count } {
                    self.value(depth + 1)?;
                }
            }
            _ => return Err(wrong),
        }
        Ok(())
    }

    /// A map of `count` pairs, each of which is an array in RESP2.
    fn nested(&mut self, count: &[u8], depth: usize) -> Result<(), MalformedReply> {
        let count = decimal::read(count).ok_or(MalformedReply(self.at))?;
        let (kind, pair): (_, &[u8]) =
            if self.protocol == Protocol::Resp2 { (b'*', b"*2\r\n") } else { (b'%', b"") };
        Writer::new(self.out, self.protocol).number(kind, count);
        (0..count).try_for_each(|_| {
            self.out.extend_from_slice(pair);
            self.value(depth + 1)?;
            self.value(depth + 1)
        })
    }

    /// An array of `count` arrays of two.
    fn pairs(&mut self, count: &[u8], depth: usize) -> Result<(), MalformedReply> {
        let (wrong, is_flat) = (MalformedReply(self.at), self.protocol == Protocol::Resp2);
        let count = decimal::read(count).and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|&count| count <= self.reply.len()).ok_or(wrong)?;
        Writer::new(self.out, self.protocol).array(if is_flat { 2 * count } else { count });
        for _ in 0..count {
            let began = self.at;
            if self.line()? != b"*2" {
                return Err(wrong);
            }
            if !is_flat {
                self.copy(began);
            }
            self.value(depth + 1)?;
            self.value(depth + 1)?;
        }
        Ok(())
    }

    fn null(&mut self, resp2: &[u8]) {
        let bytes = if self.protocol == Protocol::Resp2 { resp2 } else { b"_\r\n" };
        self.out.extend_from_slice(bytes);
    }

    /// The line at `at`, without its end; goes behind it.
    fn line(&mut self) -> Result<&'a [u8], MalformedReply> {
        let rest = &self.reply[self.at..];
        let end = rest.iter().position(|&byte| byte == b'\r').ok_or(MalformedReply(self.at))?;
        if rest.get(end + 1) != Some(&b'\n') {
            return Err(MalformedReply(self.at));
        }
        self.at += end + 2;
        Ok(&rest[..end])
    }

    fn copy(&mut self, began: usize) {
        self.out.extend_from_slice(&self.reply[began..self.at]);
    }
}
