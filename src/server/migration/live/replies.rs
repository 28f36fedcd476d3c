//! Reads RESP2 from Redis. It counts the bytes it reads, which is what replication offsets are.

use std::io::{self, BufRead, ErrorKind, Read};

use super::trouble::Trouble;
use crate::client::Reply;

const LINE_MAX: u64 = 64 << 10;

pub(super) struct Replies<R> {
    pub(super) input: R,
    /// Bytes of all lines and values read so far.
    pub(super) consumed: u64,
}

impl<R: BufRead> Replies<R> {
    /// The next line that is not empty. Redis sends empty ones while it prepares a snapshot.
    pub(super) fn line(&mut self) -> Result<String, Trouble> {
        let mut line = Vec::new();
        while line.trim_ascii().is_empty() {
            line.clear();
            self.consumed += (&mut self.input).take(LINE_MAX).read_until(b'\n', &mut line)? as u64;
            if !line.ends_with(b"\n") {
                return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
            }
        }
        Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned())
    }

    /// A value of at most `depth` levels. A string above `limit` is cut to one byte more than that.
    pub(super) fn value(&mut self, depth: usize, limit: usize) -> Result<Reply, Trouble> {
        let malformed = || Trouble::source("it does not speak Redis' protocol: check the port");
        let depth = depth.checked_sub(1).ok_or_else(malformed)?;
        Ok(match self.line()?.split_at_checked(1).ok_or_else(malformed)? {
            ("+", text) => Reply::Simple(text.to_owned()),
            ("-", text) => Reply::Error(text.to_owned()),
            (":", number) => Reply::Integer(number.parse().map_err(|_| malformed())?),
            ("$" | "*", "-1") => Reply::Null,
            ("$", length) => {
                Reply::Bulk(self.bulk(length.parse().map_err(|_| malformed())?, limit)?)
            }
            ("*", count) => {
                let count: u32 = count.parse().map_err(|_| malformed())?;
                Reply::Array(
                    (0..count).map(|_| self.value(depth, limit)).collect::<Result<_, _>>()?,
                )
            }
            _ => return Err(malformed()),
        })
    }

    fn bulk(&mut self, length: usize, limit: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length.min(limit + 1)];
        self.input.read_exact(&mut bytes)?;
        if length > bytes.len() {
            io::copy(&mut (&mut self.input).take((length - bytes.len()) as u64), &mut io::sink())?;
        }
        self.input.read_exact(&mut [0; 2])?;
        self.consumed += length as u64 + 2;
        Ok(bytes)
    }
}
