//! A connection that hands replies over as they came.

use std::io::{Error, ErrorKind, Read, Result, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::servers::Trouble;

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// A client's connection.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    received: Vec<u8>,
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        Ok(Self { stream, received: Vec::new() })
    }

    /// Sends commands at once; the bytes of the reply to each.
    ///
    /// # Errors
    /// If there is not one for each.
    pub(crate) fn ask(
        &mut self,
        lines: &[Vec<Vec<u8>>],
    ) -> std::result::Result<Vec<Vec<u8>>, Trouble> {
        let mut bytes = Vec::new();
        for line in lines {
            write!(bytes, "*{}\r\n", line.len())?;
            for word in line {
                write!(bytes, "${}\r\n", word.len())?;
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        self.stream.write_all(&bytes)?;
        lines.iter().map(|_| Ok(self.reply()?)).collect()
    }

    /// The commands that the server says it has, words of containers included.
    ///
    /// # Errors
    /// If it does not say.
    pub(crate) fn names(&mut self) -> std::result::Result<Vec<String>, Trouble> {
        let line = [b"COMMAND".to_vec(), b"LIST".to_vec()];
        let reply = self.ask(&[line.to_vec()])?.remove(0);
        let text = String::from_utf8_lossy(&reply).into_owned();
        let names = text.lines().filter(|line| !line.starts_with(['$', '*', '~']));
        Ok(names.map(str::to_owned).collect())
    }

    fn reply(&mut self) -> Result<Vec<u8>> {
        let mut buffer = vec![0; 1 << 16];
        loop {
            if let Some(end) = end_of(&self.received, 0)? {
                let rest = self.received.split_off(end);
                return Ok(std::mem::replace(&mut self.received, rest));
            }
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                // A read with a timeout fails so when the process is stopped and continued.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                count => self.received.extend_from_slice(&buffer[..count?]),
            }
        }
    }
}

/// Where the value that begins at `start` ends, if it is there as a whole.
fn end_of(bytes: &[u8], start: usize) -> Result<Option<usize>> {
    let Some(length) = bytes[start..].windows(2).position(|pair| pair == b"\r\n") else {
        return Ok(None);
    };
    let line = &bytes[start..start + length];
    let mut end = start + length + 2;
    let strange = || Error::new(ErrorKind::InvalidData, line.escape_ascii().to_string());
    let count = || {
        let text = std::str::from_utf8(&line[1..]).ok();
        text.and_then(|text| text.parse::<i64>().ok()).ok_or_else(strange)
    };
    let values = match line.first() {
        Some(b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(') => 0,
        Some(b'$' | b'=') => {
            if let Ok(length) = usize::try_from(count()?) {
                end += length + 2;
            }
            return Ok((end <= bytes.len()).then_some(end));
        }
        Some(b'*' | b'~' | b'>') => count()?,
        Some(b'%') => count()? * 2,
        _ => return Err(strange()),
    };
    for _ in 0..values {
        match end_of(bytes, end)? {
            Some(next) => end = next,
            None => return Ok(None),
        }
    }
    Ok(Some(end))
}
