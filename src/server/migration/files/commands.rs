//! Reads the commands of an append-only file: arrays of strings in RESP, between annotations such as `#TS:1700000000`.

use std::io::{self, BufRead, ErrorKind, Read};
use std::ops::Range;

/// A command, with its name in upper case.
pub(super) type Words = Vec<Vec<u8>>;

const LINE_MAX: u64 = 1 << 10;

pub(super) struct Commands<R> {
    input: R,
    /// The positions in the file that are yet to be read.
    rest: Range<u64>,
    /// The end of the last command or annotation that left no transaction open.
    pub(super) whole: u64,
    is_in_transaction: bool,
}

impl<R: BufRead> Commands<R> {
    /// `input` has the bytes at these positions.
    pub(super) const fn new(input: R, range: Range<u64>) -> Self {
        Self { input, whole: range.start, rest: range, is_in_transaction: false }
    }

    /// The next command but `MULTI` and `EXEC`. `None` at the end, also if that is within a command.
    pub(super) fn next(&mut self) -> io::Result<Option<Words>> {
        loop {
            let words = match self.command() {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Ok(None),
                words => words?,
            };
            let name = words.first().map(Vec::as_slice);
            let is_command = !matches!(name, None | Some(b"MULTI" | b"EXEC"));
            if !is_command && name.is_some() {
                self.is_in_transaction = name == Some(b"MULTI");
            }
            if !self.is_in_transaction {
                self.whole = self.rest.start;
            }
            if is_command {
                return Ok(Some(words));
            }
        }
    }

    /// No words for an annotation.
    fn command(&mut self) -> io::Result<Words> {
        let line = self.line(b"*#")?;
        if line[0] == b'#' {
            return Ok(Vec::new());
        }
        let mut words = (0..number(&line)?).map(|_| self.word()).collect::<io::Result<Words>>()?;
        words.first_mut().ok_or_else(damaged)?.make_ascii_uppercase();
        Ok(words)
    }

    fn word(&mut self) -> io::Result<Vec<u8>> {
        let length = number(&self.line(b"$")?)?;
        self.rest.start += u64::from(length) + 2;
        if self.rest.start > self.rest.end {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let (mut word, mut end) = (vec![0; length as usize], [0; 2]);
        self.input.read_exact(&mut word)?;
        self.input.read_exact(&mut end)?;
        if end == *b"\r\n" { Ok(word) } else { Err(damaged()) }
    }

    /// A line that begins with one of `signs`.
    fn line(&mut self, signs: &[u8]) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        self.rest.start += (&mut self.input).take(LINE_MAX).read_until(b'\n', &mut line)? as u64;
        match line[..] {
            [sign, ..] if !signs.contains(&sign) => Err(damaged()),
            [_, .., b'\n'] => Ok(line),
            _ if self.rest.is_empty() => Err(ErrorKind::UnexpectedEof.into()),
            _ => Err(damaged()),
        }
    }
}

fn number(line: &[u8]) -> io::Result<u32> {
    let digits = line[1..].strip_suffix(b"\r\n").and_then(|it| str::from_utf8(it).ok());
    digits.and_then(|digits| digits.parse().ok()).ok_or_else(damaged)
}

fn damaged() -> io::Error {
    io::Error::other("the append-only file holds something that is no command")
}

/// The commands of an append-only file, and the length of its whole part. `None` if it is damaged.
pub fn log_commands(bytes: &[u8]) -> Option<(Vec<Vec<Vec<u8>>>, u64)> {
    let mut commands = Commands::new(bytes, 0..bytes.len() as u64);
    let all = std::iter::from_fn(|| commands.next().transpose()).collect::<Result<_, _>>().ok()?;
    Some((all, commands.whole))
}
