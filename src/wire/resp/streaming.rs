//! A streaming parser for the rest of a long command. The caller collects or discards its bytes, so that an oversized
//! command can be answered, and the next command found.

use sunstar_base::decimal;

use super::request::{ProtocolError, STREAMED_ARGUMENT_MAX};

/// The maximum size of an argument's length line. Any number fits.
const LENGTH_LINE_MAX: usize = 32;

/// Parses the remainder of a long command without buffering it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamingParser {
    /// The number of the command's arguments whose parsing has not begun.
    pub(super) arguments_left: usize,
    /// The remaining bytes of the current argument, including its CRLF.
    pub(super) argument_bytes_left: usize,
    /// The received part of the next argument's length line.
    length_line: Vec<u8>,
}

/// The next fragment of a long command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Chunk<'a> {
    /// The start of an argument, with its length.
    Length(usize),
    /// Some bytes of the current argument.
    Bytes(&'a [u8]),
}

impl StreamingParser {
    pub(super) const fn new(arguments_left: usize, argument_bytes_left: usize) -> Self {
        Self { arguments_left, argument_bytes_left, length_line: Vec::new() }
    }

    /// How many arguments have not begun.
    pub const fn arguments_left(&self) -> usize {
        self.arguments_left
    }

    /// Returns the remaining bytes of the current argument, if one has started.
    pub const fn argument_bytes_left(&self) -> Option<usize> {
        self.argument_bytes_left.checked_sub(2)
    }

    /// The bytes that were consumed after the last byte of an argument: its CRLF, and the start of the next length.
    pub fn framing_after_argument(&self) -> Vec<u8> {
        [&b"\r\n"[..2_usize.saturating_sub(self.argument_bytes_left)], &self.length_line].concat()
    }

    /// Whether the command has ended.
    pub const fn is_finished(&self) -> bool {
        self.arguments_left == 0 && self.argument_bytes_left == 0
    }

    /// Consumes the next fragment from `bytes`; `None` at the end of the input or of the command.
    ///
    /// # Errors
    /// If the input violates the protocol. The connection cannot be read any further.
    pub fn next_chunk<'a>(
        &mut self,
        bytes: &mut &'a [u8],
    ) -> Result<Option<Chunk<'a>>, ProtocolError> {
        while !self.is_finished()
            && let Some((&byte, rest)) = bytes.split_first()
        {
            if let Some(left @ 1..) = self.argument_bytes_left() {
                let part;
                (part, *bytes) = bytes.split_at(left.min(bytes.len()));
                self.argument_bytes_left -= part.len();
                return Ok(Some(Chunk::Bytes(part)));
            }
            *bytes = rest;
            if self.argument_bytes_left > 0 {
                self.argument_bytes_left -= 1;
                continue;
            }
            self.length_line.push(byte);
            if byte == b'\n' {
                let length = self.parse_length_line()?;
                (self.argument_bytes_left, self.arguments_left) =
                    (length + 2, self.arguments_left - 1);
                self.length_line.clear();
                return Ok(Some(Chunk::Length(length)));
            }
            if self.length_line.len() > LENGTH_LINE_MAX {
                return Err(ProtocolError::LengthLineTooLong);
            }
        }
        Ok(None)
    }

    /// Skips the command's share of `bytes`. Returns the number of bytes skipped, and whether the command has ended.
    ///
    /// # Errors
    /// As [`Self::next_chunk`].
    pub fn skip(&mut self, bytes: &[u8]) -> Result<(usize, bool), ProtocolError> {
        let mut rest = bytes;
        while self.next_chunk(&mut rest)?.is_some() {}
        Ok((bytes.len() - rest.len(), self.is_finished()))
    }

    fn parse_length_line(&self) -> Result<usize, ProtocolError> {
        let line = self.length_line.strip_suffix(b"\r\n").ok_or(ProtocolError::InvalidLength)?;
        let (&first, number) = line.split_first().ok_or(ProtocolError::InvalidLength)?;
        if first != b'$' {
            return Err(ProtocolError::ExpectedBulk(first));
        }
        match decimal::read(number).map(usize::try_from) {
            Some(Ok(length)) if length <= STREAMED_ARGUMENT_MAX => Ok(length),
            _ => Err(ProtocolError::InvalidLength),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_found_with_any_chunk_size() {
        let command = b"xxxxx\r\n$3\r\na\r\n\r\n$0\r\n\r\n";
        for size in 1..=command.len() {
            let mut stream = StreamingParser::new(2, 7);
            let mut passed = 0;
            let mut pieces = command.chunks(size).peekable();
            while let Some(piece) = pieces.next() {
                let is_last = pieces.peek().is_none();
                assert_eq!(stream.skip(piece), Ok((piece.len(), is_last)), "{size}");
                passed += piece.len();
            }
            assert_eq!(passed, command.len());
        }
        let mut stream = StreamingParser::new(0, 3);
        assert_eq!(stream.skip(b"x\r\n*1\r\n"), Ok((3, true)), "what follows stays");
    }

    #[test]
    fn arguments_are_returned_without_crlf() {
        let (mut stream, mut bytes) =
            (StreamingParser::new(2, 3), &b"x\r\n$0\r\n\r\n$2\r\n\r\n\r\n*"[..]);
        let parts: Vec<_> =
            std::iter::from_fn(|| stream.next_chunk(&mut bytes).expect("valid")).collect();
        let expected =
            [Chunk::Bytes(b"x"), Chunk::Length(0), Chunk::Length(2), Chunk::Bytes(b"\r\n")];
        assert_eq!((&parts[..], bytes, stream.is_finished()), (&expected[..], &b"*"[..], true));
    }

    #[test]
    fn a_malformed_argument_is_an_error() {
        for (bytes, error) in [
            (&b":1\r\n"[..], ProtocolError::ExpectedBulk(b':')),
            (b"$-1\r\n", ProtocolError::InvalidLength),
            (b"$x\r\n", ProtocolError::InvalidLength),
            (b"$99999999999\r\n", ProtocolError::InvalidLength),
            (b"$000000000000000000000000000000000000", ProtocolError::LengthLineTooLong),
        ] {
            assert_eq!(StreamingParser::new(1, 0).skip(bytes), Err(error));
        }
    }
}
