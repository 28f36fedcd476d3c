//! Reads RESP2 from Redis, counting the bytes in order to track the replication offset.

use std::io::{self, BufRead, ErrorKind, Read};

use sunstar_base::resp::{Line, Token};
use sunstar_client::Reply;

use super::error::{LiveError, LiveResult};

const LINE_BYTES_MAX: u64 = 64 << 10;

pub(super) struct ReplyReader<R> {
    pub(super) input: R,
    /// The total size of all lines and values read so far.
    pub(super) bytes_read: u64,
}

impl<R: BufRead> ReplyReader<R> {
    /// Reads the next non-empty line. Redis sends empty lines while it prepares a snapshot.
    pub(super) fn read_line(&mut self) -> LiveResult<String> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            self.bytes_read +=
                (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64;
            if !line.ends_with(b"\n") {
                return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned())
    }

    /// Reads a value nested at most `depth` levels deep. Truncates a longer string to `limit + 1` bytes.
    pub(super) fn read_value(&mut self, depth: usize, limit: usize) -> LiveResult<Reply> {
        let malformed =
            || LiveError::permanent("it does not speak Redis' protocol: check the port");
        let depth = depth.checked_sub(1).ok_or_else(malformed)?;
        let line = self.read_line()?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok(match Line::parse(line.as_bytes()).ok_or_else(malformed)? {
            Line::Token(Token::Simple(bytes)) => Reply::Simple(text(bytes)),
            Line::Token(Token::Error(bytes)) => Reply::Error(text(bytes)),
            Line::Token(Token::Integer(number)) => Reply::Integer(number),
            Line::Token(Token::Null | Token::NullArray) => Reply::Null,
            Line::Token(Token::Array(count)) => Reply::Array(
                (0..count).map(|_| self.read_value(depth, limit)).collect::<Result<_, _>>()?,
            ),
            Line::Bulk(length) => Reply::Bulk(self.read_bulk(length, limit)?),
            _ => return Err(malformed()),
        })
    }

    fn read_bulk(&mut self, length: usize, limit: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length.min(limit + 1)];
        self.input.read_exact(&mut bytes)?;
        if length > bytes.len() {
            io::copy(&mut (&mut self.input).take((length - bytes.len()) as u64), &mut io::sink())?;
        }
        self.input.read_exact(&mut [0; 2])?;
        self.bytes_read += length as u64 + 2;
        Ok(bytes)
    }
}
