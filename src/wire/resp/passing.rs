//! The rest of a long command, read as it passes by. Its bytes are collected elsewhere, or thrown away, so that
//! whoever sent too much gets an answer, and the next command is found.

use sunstar_base::decimal;

use super::request::{ARGUMENT_PASSED_MAX, ProtocolError};

/// Bytes of the line that says how long an argument is, at most: any number fits.
const HEADER_MAX: usize = 32;

/// What is still to come of such a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Passing {
    /// Arguments that have not begun.
    pub(super) arguments: usize,
    /// Bytes of the one that has, with the end of its line.
    pub(super) left: usize,
    /// What is there of the line that begins the next.
    header: Vec<u8>,
}

/// The next part of such a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Passed<'a> {
    /// An argument of so many bytes begins.
    Length(usize),
    /// Some of its bytes.
    Bytes(&'a [u8]),
}

impl Passing {
    pub(super) const fn new(arguments: usize, left: usize) -> Self {
        Self { arguments, left, header: Vec::new() }
    }

    /// How many arguments have not begun.
    pub const fn arguments_left(&self) -> usize {
        self.arguments
    }

    /// Bytes that are still to come of the argument that has begun, if one has.
    pub const fn bytes_left(&self) -> Option<usize> {
        self.left.checked_sub(2)
    }

    /// Whether the command has ended.
    pub const fn is_over(&self) -> bool {
        self.arguments == 0 && self.left == 0
    }

    /// Takes the next part from the front of `bytes`; `None` at their end or the command's.
    ///
    /// # Errors
    /// If they are no command. The connection cannot be read any further.
    pub fn take<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Option<Passed<'a>>, ProtocolError> {
        while !self.is_over()
            && let Some((&byte, rest)) = bytes.split_first()
        {
            if let Some(left @ 1..) = self.bytes_left() {
                let part;
                (part, *bytes) = bytes.split_at(left.min(bytes.len()));
                self.left -= part.len();
                return Ok(Some(Passed::Bytes(part)));
            }
            *bytes = rest;
            if self.left > 0 {
                self.left -= 1;
                continue;
            }
            self.header.push(byte);
            if byte == b'\n' {
                let length = self.length()?;
                (self.left, self.arguments) = (length + 2, self.arguments - 1);
                self.header.clear();
                return Ok(Some(Passed::Length(length)));
            }
            if self.header.len() > HEADER_MAX {
                return Err(ProtocolError::BigLength);
            }
        }
        Ok(None)
    }

    /// Passes over what of `bytes` belongs to the command: how many bytes these were, and whether they were the
    /// last. If not, more are to be given.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    pub fn step(&mut self, bytes: &[u8]) -> Result<(usize, bool), ProtocolError> {
        let mut rest = bytes;
        while self.take(&mut rest)?.is_some() {}
        Ok((bytes.len() - rest.len(), self.is_over()))
    }

    fn length(&self) -> Result<usize, ProtocolError> {
        let line = self.header.strip_suffix(b"\r\n").ok_or(ProtocolError::Length)?;
        let (&first, number) = line.split_first().ok_or(ProtocolError::Length)?;
        if first != b'$' {
            return Err(ProtocolError::NoBulk(first));
        }
        match decimal::read(number).map(usize::try_from) {
            Some(Ok(length)) if length <= ARGUMENT_PASSED_MAX => Ok(length),
            _ => Err(ProtocolError::Length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_found_however_the_bytes_come() {
        let command = b"xxxxx\r\n$3\r\na\r\n\r\n$0\r\n\r\n";
        for size in 1..=command.len() {
            let mut passing = Passing::new(2, 7);
            let mut passed = 0;
            let mut pieces = command.chunks(size).peekable();
            while let Some(piece) = pieces.next() {
                let is_last = pieces.peek().is_none();
                assert_eq!(passing.step(piece), Ok((piece.len(), is_last)), "{size}");
                passed += piece.len();
            }
            assert_eq!(passed, command.len());
        }
        let mut passing = Passing::new(0, 3);
        assert_eq!(passing.step(b"x\r\n*1\r\n"), Ok((3, true)), "what follows stays");
    }

    #[test]
    fn arguments_are_told_without_their_line_ends() {
        let (mut passing, mut bytes) = (Passing::new(2, 3), &b"x\r\n$0\r\n\r\n$2\r\n\r\n\r\n*"[..]);
        let parts: Vec<_> =
            std::iter::from_fn(|| passing.take(&mut bytes).expect("valid")).collect();
        let expected =
            [Passed::Bytes(b"x"), Passed::Length(0), Passed::Length(2), Passed::Bytes(b"\r\n")];
        assert_eq!((&parts[..], bytes, passing.is_over()), (&expected[..], &b"*"[..], true));
    }

    #[test]
    fn what_is_no_argument_ends_it() {
        for (bytes, error) in [
            (&b":1\r\n"[..], ProtocolError::NoBulk(b':')),
            (b"$-1\r\n", ProtocolError::Length),
            (b"$x\r\n", ProtocolError::Length),
            (b"$99999999999\r\n", ProtocolError::Length),
            (b"$000000000000000000000000000000000000", ProtocolError::BigLength),
        ] {
            assert_eq!(Passing::new(1, 0).step(bytes), Err(error));
        }
    }
}
