//! Reads the commands of an append-only file: arrays of strings in RESP, between annotations such as `#TS:1700000000`.

use std::io::{self, BufRead, ErrorKind, Read};
use std::ops::Range;

/// A command, with its name in upper case.
pub(super) type Argv = Vec<Vec<u8>>;

const LINE_BYTES_MAX: u64 = 1 << 10;

pub(super) struct CommandReader<R> {
    input: R,
    /// The byte range of the file that has yet to be read.
    unread_range: Range<u64>,
    /// The length of the file's valid prefix: up to the last command or annotation that leaves no `MULTI` open.
    pub(super) valid_length: u64,
    is_in_transaction: bool,
}

impl<R: BufRead> CommandReader<R> {
    /// Creates a reader. `input` yields the file's bytes in `range`.
    pub(super) const fn new(input: R, range: Range<u64>) -> Self {
        Self { input, valid_length: range.start, unread_range: range, is_in_transaction: false }
    }

    /// Returns the next command, skipping `MULTI` and `EXEC`. Returns `None` at the end of input, even mid-command.
    pub(super) fn next(&mut self) -> io::Result<Option<Argv>> {
        loop {
            let words = match self.read_command() {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
                words => words?,
            };
            let name = words.first().map(Vec::as_slice);
            let is_command = !matches!(name, None | Some(b"MULTI" | b"EXEC"));
            if !is_command && name.is_some() {
                self.is_in_transaction = name == Some(b"MULTI");
            }
            if !self.is_in_transaction {
                self.valid_length = self.unread_range.start;
            }
            if is_command {
                return Ok(Some(words));
            }
        }
    }

    /// Reads one command. Returns an empty list for an annotation.
    fn read_command(&mut self) -> io::Result<Argv> {
        let line = self.read_line(b"*#")?;
        if line[0] == b'#' {
            return Ok(Vec::new());
        }
        let mut words = (0..parse_length(&line)?)
            .map(|_| self.read_argument())
            .collect::<io::Result<Argv>>()?;
        words.first_mut().ok_or_else(corruption_error)?.make_ascii_uppercase();
        Ok(words)
    }

    fn read_argument(&mut self) -> io::Result<Vec<u8>> {
        let length = parse_length(&self.read_line(b"$")?)?;
        self.unread_range.start += u64::from(length) + 2;
        if self.unread_range.start > self.unread_range.end {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let (mut word, mut end) = (vec![0; length as usize], [0; 2]);
        self.input.read_exact(&mut word)?;
        self.input.read_exact(&mut end)?;
        if end == *b"\r\n" { Ok(word) } else { Err(corruption_error()) }
    }

    /// Reads a line that must start with one of the bytes in `signs`.
    fn read_line(&mut self, signs: &[u8]) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        self.unread_range.start +=
            (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? as u64;
        match line[..] {
            [prefix, ..] if !signs.contains(&prefix) => Err(corruption_error()),
            [_, .., b'\n'] => Ok(line),
            _ if self.unread_range.is_empty() => Err(ErrorKind::UnexpectedEof.into()),
            _ => Err(corruption_error()),
        }
    }
}

fn parse_length(line: &[u8]) -> io::Result<u32> {
    let digits = line[1..].strip_suffix(b"\r\n").and_then(|it| str::from_utf8(it).ok());
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(corruption_error)
}

fn corruption_error() -> io::Error {
    io::Error::other("the append-only file holds something that is no command")
}

/// Parses an append-only file into its commands and the length of its complete prefix. `None` if it is corrupt.
pub fn parse_aof_commands(bytes: &[u8]) -> Option<(Vec<Vec<Vec<u8>>>, u64)> {
    let mut commands = CommandReader::new(bytes, 0..bytes.len() as u64);
    let all = std::iter::from_fn(|| commands.next().transpose()).collect::<Result<_, _>>().ok()?;
    Some((all, commands.valid_length))
}
