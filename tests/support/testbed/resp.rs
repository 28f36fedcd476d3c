//! A blocking client for RESP2 and RESP3 that never retries or follows redirects.
//!
//! It shares no code with the server's reader and writer, on purpose: tests judge the server's bytes with it, and a
//! mistake that both sides made would go unseen.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::wait::TIMEOUT;

/// A connection to a node or to Redis.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    stream: BufReader<S>,
}

impl Connection {
    /// Connects. A read or write fails after [`TIMEOUT`].
    ///
    /// # Panics
    /// If nobody listens.
    #[track_caller]
    pub fn connect(address: SocketAddr) -> Self {
        Self::try_connect(address).expect("the server listens")
    }

    /// Connects to a server that may be down.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn try_connect(address: SocketAddr) -> io::Result<Self> {
        Self::try_connect_within(address, TIMEOUT)
    }

    /// Connects to a server whose machine may be gone, so that not even a refusal comes.
    ///
    /// # Errors
    /// If the connection fails, or takes longer than `patience`.
    pub fn try_connect_within(address: SocketAddr, patience: Duration) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&address, patience)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self::over(stream))
    }
}

impl<S: Read + Write> Connection<S> {
    /// Speaks over any stream, such as one with TLS.
    pub fn over(stream: S) -> Self {
        Self { stream: BufReader::new(stream) }
    }

    /// The stream, to write raw bytes or to change its timeouts.
    pub fn stream(&mut self) -> &mut S {
        self.stream.get_mut()
    }

    /// Sends a command whose words single spaces separate, and returns the reply as [`Reply`] displays it.
    ///
    /// # Panics
    /// If there is no reply.
    #[track_caller]
    pub fn ask(&mut self, line: &str) -> String {
        self.ask_all(&[line]).expect("a reply").remove(0)
    }

    /// Pipelines several commands, and returns the replies in the format of `ask`.
    ///
    /// # Errors
    /// If there is not a reply to each.
    pub fn ask_all(&mut self, lines: &[impl AsRef<str>]) -> io::Result<Vec<String>> {
        let words = lines.iter().map(|line| line.as_ref().split(' ').collect::<Vec<_>>());
        self.send_all(words)?;
        lines.iter().map(|_| Ok(self.receive()?.to_string())).collect()
    }

    /// Sends a command and waits for the next reply.
    ///
    /// # Errors
    /// If the connection fails. An error of the server's is a [`Reply::Error`].
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> io::Result<Reply> {
        self.send_all([words])?;
        self.receive()
    }

    /// Sends commands in one write, and waits for nothing.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn send_all<W: AsRef<[u8]>>(
        &mut self,
        commands: impl IntoIterator<Item = impl AsRef<[W]>>,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        for words in commands {
            write!(bytes, "*{}\r\n", words.as_ref().len())?;
            for word in words.as_ref().iter().map(AsRef::as_ref) {
                write!(bytes, "${}\r\n", word.len())?;
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        self.stream().write_all(&bytes)?;
        self.stream().flush()
    }

    /// Waits for the next reply or push.
    ///
    /// # Errors
    /// If the connection fails, or what comes is not RESP.
    pub fn receive(&mut self) -> io::Result<Reply> {
        Reply::read(&mut self.stream, &mut Vec::new())
    }

    /// Waits for the next reply or push, and returns its raw bytes.
    ///
    /// # Errors
    /// If the connection fails, or what comes is not RESP.
    pub fn receive_raw(&mut self) -> io::Result<Vec<u8>> {
        let mut raw = Vec::new();
        Reply::read(&mut self.stream, &mut raw)?;
        Ok(raw)
    }
}

/// A value of RESP2 or RESP3.
///
/// It displays on one line, for comparing: `+OK`, `-ERR …`, `:1`, `nil`, `*-1`, a string as its text, and the
/// elements of an aggregate with spaces between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// `+`.
    Simple(String),
    /// `-` or `!`.
    Error(String),
    /// `:`.
    Integer(i64),
    /// `$`.
    Bulk(Vec<u8>),
    /// `$-1` or `_`.
    Null,
    /// `*-1`.
    NullArray,
    /// `*`.
    Array(Vec<Self>),
    /// `~`.
    Set(Vec<Self>),
    /// `>`.
    Push(Vec<Self>),
    /// `%`: keys and values in turn, as RESP2 has them.
    Map(Vec<Self>),
    /// `#`.
    Boolean(bool),
    /// `,`, as it was written.
    Double(String),
    /// `(`.
    BigNumber(String),
    /// `=`, with its format: `txt:…`.
    Verbatim(Vec<u8>),
}

impl Reply {
    /// Reads one value, and appends its bytes to `raw`. A client's command is an array of bulk strings.
    ///
    /// # Errors
    /// `UnexpectedEof` if the input ends first, `InvalidData` if it is not RESP.
    pub fn read(input: &mut impl BufRead, raw: &mut Vec<u8>) -> io::Result<Self> {
        let start = raw.len();
        input.read_until(b'\n', raw)?;
        if !raw[start..].ends_with(b"\n") {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let line = raw[start..].strip_suffix(b"\r\n").and_then(<[u8]>::split_first);
        let (&kind, text) = line.ok_or_else(|| invalid(&raw[start..]))?;
        let text = String::from_utf8_lossy(text).into_owned();
        let count = || text.parse::<usize>().map_err(|_| invalid(text.as_bytes()));
        let mut values = |count| -> io::Result<Vec<Self>> {
            (0..count).map(|_| Self::read(input, raw)).collect()
        };
        Ok(match (kind, text.as_str()) {
            (b'+', _) => Self::Simple(text),
            (b'-', _) => Self::Error(text),
            (b':', _) => Self::Integer(text.parse().map_err(|_| invalid(text.as_bytes()))?),
            (b'$', "-1") | (b'_', "") => Self::Null,
            (b'*', "-1") => Self::NullArray,
            (b'*', _) => Self::Array(values(count()?)?),
            (b'~', _) => Self::Set(values(count()?)?),
            (b'>', _) => Self::Push(values(count()?)?),
            (b'%', _) => Self::Map(values(count()?.saturating_mul(2))?),
            (b'#', "t" | "f") => Self::Boolean(text == "t"),
            (b',', _) => Self::Double(text),
            (b'(', _) => Self::BigNumber(text),
            (b'$', _) => Self::Bulk(read_string(input, count()?, raw)?),
            (b'=', _) => Self::Verbatim(read_string(input, count()?, raw)?),
            (b'!', _) => {
                Self::Error(String::from_utf8_lossy(&read_string(input, count()?, raw)?).into())
            }
            _ => return Err(invalid(&raw[start..])),
        })
    }

    /// The elements of an aggregate; none of any other value.
    pub fn elements(&self) -> &[Self] {
        match self {
            Self::Array(all) | Self::Set(all) | Self::Push(all) | Self::Map(all) => all,
            _ => &[],
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Simple(text) => write!(f, "+{text}"),
            Self::Error(text) => write!(f, "-{text}"),
            Self::Integer(number) => write!(f, ":{number}"),
            Self::Bulk(bytes) | Self::Verbatim(bytes) => {
                f.write_str(&String::from_utf8_lossy(bytes))
            }
            Self::Null => f.write_str("nil"),
            Self::NullArray => f.write_str("*-1"),
            Self::Boolean(value) => f.write_str(if *value { "#t" } else { "#f" }),
            Self::Double(text) => write!(f, ",{text}"),
            Self::BigNumber(text) => write!(f, "({text}"),
            Self::Array(all) | Self::Set(all) | Self::Push(all) | Self::Map(all) => {
                f.write_str(&all.iter().map(Self::to_string).collect::<Vec<_>>().join(" "))
            }
        }
    }
}

fn read_string(input: &mut impl BufRead, length: usize, raw: &mut Vec<u8>) -> io::Result<Vec<u8>> {
    let (start, with_end) = (raw.len(), length.saturating_add(2));
    if input.take(with_end as u64).read_to_end(raw)? < with_end {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    let string = raw[start..].strip_suffix(b"\r\n");
    string.map(<[u8]>::to_vec).ok_or_else(|| invalid(&raw[start + length..]))
}

fn invalid(bytes: &[u8]) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("not RESP: `{}`", bytes.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_end_where_they_end() {
        let replies = [
            ("+OK\r\n", "+OK"),
            ("-ERR no\r\n", "-ERR no"),
            ("!3\r\nERR\r\n", "-ERR"),
            (":-12\r\n", ":-12"),
            ("$5\r\na\r\nbc\r\n", "a\r\nbc"),
            ("$-1\r\n", "nil"),
            ("*-1\r\n", "*-1"),
            ("_\r\n", "nil"),
            ("*2\r\n*1\r\n:1\r\n$0\r\n\r\n", ":1 "),
            ("%1\r\n+a\r\n~1\r\n#t\r\n", "+a #t"),
            (">2\r\n,1.5\r\n(7\r\n", ",1.5 (7"),
            ("=6\r\ntxt:ab\r\n", "txt:ab"),
        ];
        let all = replies.map(|(bytes, _)| bytes).concat();
        let mut input = all.as_bytes();
        for (bytes, shown) in replies {
            let mut raw = Vec::new();
            assert_eq!(Reply::read(&mut input, &mut raw).unwrap().to_string(), shown);
            assert_eq!(raw, bytes.as_bytes());
            for cut in 0..bytes.len() {
                let error = Reply::read(&mut &bytes.as_bytes()[..cut], &mut raw).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::UnexpectedEof, "{bytes:?} {cut}");
            }
        }
    }

    #[test]
    fn what_is_not_resp_is_an_error() {
        for bytes in ["\r\n", "+a\n", "?\r\n", ":x\r\n", "$-2\r\n", "$1\r\nabc\r\n", "#x\r\n"] {
            let error = Reply::read(&mut bytes.as_bytes(), &mut Vec::new()).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::InvalidData, "{bytes:?}");
        }
    }
}
