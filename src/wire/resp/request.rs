//! Parses RESP commands: arrays of bulk strings, or inline commands.

use std::ops::Range;

use sunstar_base::decimal;
use sunstar_base::limits::LONG_CALL_MAX;

use super::inline::split_line;
use super::streaming::StreamingParser;

/// The maximum size of an inline command or a length line.
const LINE_MAX: usize = 64 << 10;

/// The maximum length of a streamed or skipped argument. A larger length is a protocol error.
pub(super) const STREAMED_ARGUMENT_MAX: usize = LONG_CALL_MAX;

/// The capacity for argument ranges that a parser retains between commands.
const RETAINED_ARGUMENTS_MAX: usize = 16;
/// The capacity in bytes for inline commands that a parser retains between commands.
const RETAINED_INLINE_BYTES: usize = 256;

/// The size limits of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum length of an argument (`proto-max-bulk-len`).
    pub argument_bytes_max: usize,
    /// The maximum number of arguments. Redis' own limit is `i32::MAX`.
    pub argument_count_max: usize,
}

/// A violation of RESP. The connection cannot be read any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// An inline command is too long.
    #[error("Protocol error: too big inline request")]
    BigInline,
    /// An inline command has an unclosed quote.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The line with the argument count is too long.
    #[error("Protocol error: too big mbulk count string")]
    CountLineTooLong,
    /// The argument count is not a number, or exceeds the limit.
    #[error("Protocol error: invalid multibulk length")]
    InvalidCount,
    /// An argument does not begin with its length.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0))]
    ExpectedBulk(u8),
    /// The line with an argument's length is too long.
    #[error("Protocol error: too big bulk count string")]
    LengthLineTooLong,
    /// An argument's length is not a number, or exceeds the limit.
    #[error("Protocol error: invalid bulk length")]
    InvalidLength,
}

/// The result of one call to the parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseStep {
    /// More bytes are needed.
    Incomplete,
    /// A whole command, of this many bytes; without arguments it is to be ignored.
    Command(usize),
}

/// An incremental parser of RESP commands.
///
/// Call `step` with all bytes from the command's start. After `Incomplete`, call it with those bytes and more; after
/// `Command`, with the bytes that follow the command.
#[derive(Clone, Debug, Default)]
pub struct RequestParser {
    /// The arguments' ranges: in `inline_words` for an inline command, or else in the input.
    argument_ranges: Vec<Range<usize>>,
    /// The concatenated, unquoted words of an inline command.
    inline_words: Vec<u8>,
    is_inline: bool,
    /// Arguments still to come; `None`: the command has not begun.
    remaining_arguments: Option<usize>,
    /// The length of the current argument, once its length line is parsed.
    argument_length: Option<usize>,
    /// The number of input bytes parsed so far.
    position: usize,
    /// Whether the current command is fully parsed, so that the next call to `step` starts a new one.
    is_complete: bool,
}

impl RequestParser {
    /// Continues parsing. `bytes` must begin at the start of the command.
    ///
    /// # Errors
    /// If the input violates the protocol.
    pub fn step(&mut self, bytes: &[u8], limits: &Limits) -> Result<ParseStep, ProtocolError> {
        if self.is_complete {
            self.restart();
        }
        let Some(&first) = bytes.first() else { return Ok(ParseStep::Incomplete) };
        let is_whole = if first == b'*' {
            self.parse_array(bytes, limits)?
        } else {
            self.parse_inline(bytes, limits)?
        };
        if !is_whole {
            return Ok(ParseStep::Incomplete);
        }
        self.is_complete = true;
        Ok(ParseStep::Command(self.position))
    }

    /// Returns the bytes consumed so far, and a streaming parser for the rest of a command that is incomplete or failed
    /// with [`ProtocolError::InvalidLength`]. Returns `None` if the command's end cannot be found.
    pub fn switch_to_streaming(&self) -> Option<(usize, StreamingParser)> {
        let missing = self.remaining_arguments.filter(|_| !self.is_complete && !self.is_inline)?;
        let stream = match self.argument_length {
            Some(length) => StreamingParser::new(missing - 1, length + 2),
            None => StreamingParser::new(missing, 0),
        };
        Some((self.position, stream))
    }

    /// Whether there is nothing to execute.
    pub fn is_empty(&self) -> bool {
        self.argument_ranges.is_empty()
    }

    /// The arguments of the whole command that `bytes` begins with.
    pub fn arguments<'a>(&'a self, bytes: &'a [u8]) -> impl Iterator<Item = &'a [u8]> + Clone {
        let source = if self.is_inline { &self.inline_words } else { bytes };
        self.argument_ranges.iter().map(move |range| &source[range.clone()])
    }

    /// The argument at `position` of the whole command that `bytes` begins with, the name being 0.
    ///
    /// # Panics
    /// If `position` is not below the number of arguments.
    #[inline]
    pub fn argument<'a>(&'a self, bytes: &'a [u8], position: usize) -> &'a [u8] {
        let source = if self.is_inline { &self.inline_words } else { bytes };
        &source[self.argument_ranges[position].clone()]
    }

    /// Returns the ranges of the arguments parsed so far, and the buffer that they refer to.
    #[inline]
    pub fn argument_ranges<'a>(&'a self, bytes: &'a [u8]) -> (&'a [Range<usize>], &'a [u8]) {
        (&self.argument_ranges, if self.is_inline { &self.inline_words } else { bytes })
    }

    /// Frees the memory that only long commands need. Call it between two commands.
    #[inline]
    pub fn shrink_buffers(&mut self) {
        if self.argument_ranges.capacity() > RETAINED_ARGUMENTS_MAX
            || self.inline_words.capacity() > RETAINED_INLINE_BYTES
        {
            *self = Self::default();
        }
    }

    fn restart(&mut self) {
        self.argument_ranges.clear();
        self.inline_words.clear();
        (self.remaining_arguments, self.argument_length, self.position) = (None, None, 0);
        (self.is_inline, self.is_complete) = (false, false);
    }

    /// Parses an inline command, and returns whether it is complete.
    fn parse_inline(&mut self, bytes: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let Some(length) = bytes[self.position..].iter().position(|&byte| byte == b'\n') else {
            self.position = bytes.len();
            return if bytes.len() > LINE_MAX { Err(ProtocolError::BigInline) } else { Ok(false) };
        };
        let end = self.position + length;
        if end > LINE_MAX {
            return Err(ProtocolError::BigInline);
        }
        let line = bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]);
        self.is_inline = true;
        if !split_line(line, &mut self.inline_words, &mut self.argument_ranges) {
            return Err(ProtocolError::UnbalancedQuotes);
        }
        if self.argument_ranges.iter().any(|word| word.len() > limits.argument_bytes_max) {
            return Err(ProtocolError::InvalidLength);
        }
        self.position = end + 1;
        Ok(true)
    }

    /// Parses an array of bulk strings, and returns whether it is complete.
    fn parse_array(&mut self, bytes: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let mut missing = match self.remaining_arguments {
            Some(missing) => missing,
            None => match self.read_number_line(bytes, ProtocolError::CountLineTooLong)? {
                None => return Ok(false),
                Some(text) => parse_count(text, limits)?,
            },
        };
        while missing > 0 {
            if self.argument_length.is_none() {
                missing -= self.parse_short_arguments(bytes, limits, missing);
                if missing == 0 {
                    break;
                }
            }
            self.remaining_arguments = Some(missing);
            if !self.next_argument(bytes, limits)? {
                return Ok(false);
            }
            missing -= 1;
        }
        Ok(true)
    }

    /// Fast path: parses up to `count` complete arguments of under 1,000 bytes, and returns how many. It needs none of
    /// the state that [`Self::next_argument`] keeps.
    #[inline]
    fn parse_short_arguments(&mut self, bytes: &[u8], limits: &Limits, count: usize) -> usize {
        let number =
            |digits: &[u8]| digits.iter().fold(0, |sum, it| 10 * sum + usize::from(it - b'0'));
        let (mut position, mut taken) = (self.position, 0);
        while taken < count {
            let (length, head) = match bytes[position..] {
                [b'$', a @ b'0'..=b'9', b'\r', ..] => (number(&[a]), 4),
                [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', ..] => (number(&[a, b]), 5),
                [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', ..] => {
                    (number(&[a, b, c]), 6)
                }
                _ => break,
            };
            let end = position + head + length;
            if bytes.len() < end + 2 || length > limits.argument_bytes_max {
                break;
            }
            self.argument_ranges.push(position + head..end);
            (position, taken) = (end + 2, taken + 1);
        }
        self.position = position;
        taken
    }

    /// Parses the next argument, and returns whether it is complete.
    fn next_argument(&mut self, bytes: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let length = if let Some(length) = self.argument_length {
            length
        } else {
            match bytes.get(self.position) {
                None => return Ok(false),
                Some(b'$') => {}
                Some(&other) => return Err(ProtocolError::ExpectedBulk(other)),
            }
            let Some(text) = self.read_number_line(bytes, ProtocolError::LengthLineTooLong)? else {
                return Ok(false);
            };
            let length = parse_length(text);
            // Without a length the end of the command cannot be found.
            self.remaining_arguments = self.remaining_arguments.filter(|_| length.is_ok());
            length?
        };
        self.argument_length = Some(length);
        if length > limits.argument_bytes_max {
            return Err(ProtocolError::InvalidLength);
        }
        let end = self.position + length;
        // As in Redis, the two bytes after an argument are skipped without checking that they are CRLF.
        if bytes.len() < end + 2 {
            return Ok(false);
        }
        self.argument_ranges.push(self.position..end);
        self.position = end + 2;
        self.argument_length = None;
        Ok(true)
    }

    /// Consumes the line at `position` and returns it without its type byte, or `None` if it is incomplete.
    fn read_number_line<'a>(
        &mut self,
        bytes: &'a [u8],
        too_long: ProtocolError,
    ) -> Result<Option<&'a [u8]>, ProtocolError> {
        let rest = &bytes[self.position..];
        let seen = &rest[..rest.len().min(LINE_MAX)];
        let Some(end) = seen.iter().position(|&byte| byte == b'\r') else {
            return if rest.len() > LINE_MAX { Err(too_long) } else { Ok(None) };
        };
        // The line feed after the carriage return must have arrived too.
        if rest.len() < end + 2 {
            return Ok(None);
        }
        self.position += end + 2;
        Ok(Some(&rest[1..end]))
    }
}

fn parse_count(text: &[u8], limits: &Limits) -> Result<usize, ProtocolError> {
    match decimal::read(text) {
        // An empty command is ignored.
        Some(count) if count <= 0 => Ok(0),
        Some(count) => match usize::try_from(count) {
            Ok(count) if count <= limits.argument_count_max => Ok(count),
            _ => Err(ProtocolError::InvalidCount),
        },
        None => Err(ProtocolError::InvalidCount),
    }
}

fn parse_length(text: &[u8]) -> Result<usize, ProtocolError> {
    match decimal::read(text).map(usize::try_from) {
        Some(Ok(length)) if length <= STREAMED_ARGUMENT_MAX => Ok(length),
        _ => Err(ProtocolError::InvalidLength),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Declaring a million arguments allocates nothing until they arrive.
    #[test]
    fn nothing_is_allocated_for_what_a_length_claims() {
        let mut parser = RequestParser::default();
        let limits = Limits { argument_bytes_max: 1 << 20, argument_count_max: 1 << 20 };
        let bytes = b"*1048576\r\n$1048576\r\n";
        assert_eq!(parser.step(bytes, &limits), Ok(ParseStep::Incomplete));
        assert!(parser.argument_ranges.capacity() < 16 && parser.inline_words.capacity() == 0);
    }
}
