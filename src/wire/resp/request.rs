//! Commands as clients send them: arrays of bulk strings, or lines of words.

use std::ops::Range;

use sunstar_base::decimal;
use sunstar_base::limits::LONG_CALL_MAX;

use super::inline::split_line;
use super::passing::Passing;

/// Bytes of a line, at most: a command of words, or a length.
const LINE_MAX: usize = 64 << 10;

/// Bytes of an argument that is passed over, at most. A length beyond that of any command is taken for garbage.
pub(super) const ARGUMENT_PASSED_MAX: usize = LONG_CALL_MAX;

/// Arguments whose places a parser keeps memory for between commands.
const ARGUMENTS_KEPT: usize = 16;
/// The same of bytes of a line's words.
const WORDS_KEPT: usize = 256;

/// What a command may be made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of an argument, at most (`proto-max-bulk-len`).
    pub argument_max: usize,
    /// Arguments, at most. Redis' own limit is `i32::MAX`.
    pub arguments_max: usize,
}

/// Bytes that are no command. The connection cannot be read any further.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A line of words does not end.
    #[error("Protocol error: too big inline request")]
    BigInline,
    /// A line of words has a quote that is not closed.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The number of arguments does not end.
    #[error("Protocol error: too big mbulk count string")]
    BigCount,
    /// The number of arguments is none, or there are more than may be.
    #[error("Protocol error: invalid multibulk length")]
    Count,
    /// An argument does not begin with its length.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0))]
    NoBulk(u8),
    /// The length of an argument does not end.
    #[error("Protocol error: too big bulk count string")]
    BigLength,
    /// The length of an argument is none, or it is longer than may be.
    #[error("Protocol error: invalid bulk length")]
    Length,
}

/// What a look at the bytes brought.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// More bytes are needed.
    Incomplete,
    /// A whole command, of this many bytes; without arguments it is to be ignored.
    Command(usize),
}

/// Reads one command after another.
///
/// Call `step` with all bytes from the command's first on; after `Incomplete` with the same and more,
/// after `Command` with what follows it.
#[derive(Clone, Debug, Default)]
pub struct RequestParser {
    /// Where the arguments are, those of a line in `words` and others in the bytes given.
    arguments: Vec<Range<usize>>,
    /// The words of a line, unquoted, one after another.
    words: Vec<u8>,
    is_line: bool,
    /// Arguments still to come; `None`: the command has not begun.
    missing: Option<usize>,
    /// The length of the argument that comes.
    length: Option<usize>,
    /// Bytes that were looked at.
    position: usize,
    /// The command is whole: the next step begins another.
    done: bool,
}

impl RequestParser {
    /// Looks at the bytes from the command's first on.
    ///
    /// # Errors
    /// If they are no command.
    pub fn step(&mut self, bytes: &[u8], limits: &Limits) -> Result<Step, ProtocolError> {
        if self.done {
            self.restart();
        }
        let Some(&first) = bytes.first() else { return Ok(Step::Incomplete) };
        let is_whole =
            if first == b'*' { self.array(bytes, limits)? } else { self.line(bytes, limits)? };
        if !is_whole {
            return Ok(Step::Incomplete);
        }
        self.done = true;
        Ok(Step::Command(self.position))
    }

    /// How the rest of a command is passed over that is too large: one that has begun, or that `step` refused for the
    /// length of an argument ([`ProtocolError::Length`]). With it the number of bytes that are passed already;
    /// `None`: its end cannot be found.
    pub fn pass_over(&self) -> Option<(usize, Passing)> {
        let missing = self.missing.filter(|_| !self.done && !self.is_line)?;
        let passing = match self.length {
            Some(length) => Passing::new(missing - 1, length + 2),
            None => Passing::new(missing, 0),
        };
        Some((self.position, passing))
    }

    /// Whether there is nothing to execute.
    pub fn is_empty(&self) -> bool {
        self.arguments.is_empty()
    }

    /// The arguments of the whole command that `bytes` begins with.
    pub fn arguments<'a>(&'a self, bytes: &'a [u8]) -> impl Iterator<Item = &'a [u8]> + Clone {
        let source = if self.is_line { &self.words } else { bytes };
        self.arguments.iter().map(move |range| &source[range.clone()])
    }

    /// The argument at `position` of the whole command that `bytes` begins with, the name being 0.
    ///
    /// # Panics
    /// If there are fewer: `len` tells.
    #[inline]
    pub fn argument<'a>(&'a self, bytes: &'a [u8], position: usize) -> &'a [u8] {
        let source = if self.is_line { &self.words } else { bytes };
        &source[self.arguments[position].clone()]
    }

    /// Where the arguments are that were found so far in `bytes`, and the bytes that those places refer to.
    #[inline]
    pub fn places<'a>(&'a self, bytes: &'a [u8]) -> (&'a [Range<usize>], &'a [u8]) {
        (&self.arguments, if self.is_line { &self.words } else { bytes })
    }

    /// Gives back the memory that only long commands need. To be called between two commands.
    #[inline]
    pub fn relax(&mut self) {
        if self.arguments.capacity() > ARGUMENTS_KEPT || self.words.capacity() > WORDS_KEPT {
            *self = Self::default();
        }
    }

    fn restart(&mut self) {
        self.arguments.clear();
        self.words.clear();
        (self.missing, self.length, self.position) = (None, None, 0);
        (self.is_line, self.done) = (false, false);
    }

    /// Whether the line that `bytes` begins with is whole.
    fn line(&mut self, bytes: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let Some(length) = bytes[self.position..].iter().position(|&byte| byte == b'\n') else {
            self.position = bytes.len();
            return if bytes.len() > LINE_MAX { Err(ProtocolError::BigInline) } else { Ok(false) };
        };
        let end = self.position + length;
        if end > LINE_MAX {
            return Err(ProtocolError::BigInline);
        }
        let line = bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]);
        self.is_line = true;
        if !split_line(line, &mut self.words, &mut self.arguments) {
            return Err(ProtocolError::UnbalancedQuotes);
        }
        if self.arguments.iter().any(|word| word.len() > limits.argument_max) {
            return Err(ProtocolError::Length);
        }
        self.position = end + 1;
        Ok(true)
    }

    /// Whether the array that `bytes` begins with is whole.
    fn array(&mut self, bytes: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let mut missing = match self.missing {
            Some(missing) => missing,
            None => match self.number(bytes, ProtocolError::BigCount)? {
                None => return Ok(false),
                Some(text) => count_of(text, limits)?,
            },
        };
        while missing > 0 {
            if self.length.is_none() {
                missing -= self.short_arguments(bytes, limits, missing);
                if missing == 0 {
                    break;
                }
            }
            self.missing = Some(missing);
            if !self.next_argument(bytes, limits)? {
                return Ok(false);
            }
            missing -= 1;
        }
        Ok(true)
    }

    /// Takes up to `count` whole arguments of under 1,000 bytes, and returns how many. Nearly all are such, and
    /// need none of the state that [`Self::next_argument`] keeps.
    #[inline]
    fn short_arguments(&mut self, bytes: &[u8], limits: &Limits, count: usize) -> usize {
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
            if bytes.len() < end + 2 || length > limits.argument_max {
                break;
            }
            self.arguments.push(position + head..end);
            (position, taken) = (end + 2, taken + 1);
        }
        self.position = position;
        taken
    }

    /// Whether the next argument is whole.
    fn next_argument(&mut self, bytes: &[u8], limits: &Limits) -> Result<bool, ProtocolError> {
        let length = if let Some(length) = self.length {
            length
        } else {
            match bytes.get(self.position) {
                None => return Ok(false),
                Some(b'$') => {}
                Some(&other) => return Err(ProtocolError::NoBulk(other)),
            }
            let Some(text) = self.number(bytes, ProtocolError::BigLength)? else {
                return Ok(false);
            };
            let length = length_of(text);
            // Without a length the end of the command cannot be found.
            self.missing = self.missing.filter(|_| length.is_ok());
            length?
        };
        self.length = Some(length);
        if length > limits.argument_max {
            return Err(ProtocolError::Length);
        }
        let end = self.position + length;
        // What stands for the line's end is not looked at, as in Redis.
        if bytes.len() < end + 2 {
            return Ok(false);
        }
        self.arguments.push(self.position..end);
        self.position = end + 2;
        self.length = None;
        Ok(true)
    }

    /// The rest of the line at `position`, without the first byte, if its end is there.
    fn number<'a>(
        &mut self,
        bytes: &'a [u8],
        too_long: ProtocolError,
    ) -> Result<Option<&'a [u8]>, ProtocolError> {
        let rest = &bytes[self.position..];
        let seen = &rest[..rest.len().min(LINE_MAX)];
        let Some(end) = seen.iter().position(|&byte| byte == b'\r') else {
            return if rest.len() > LINE_MAX { Err(too_long) } else { Ok(None) };
        };
        // The line feed behind it must be there, too.
        if rest.len() < end + 2 {
            return Ok(None);
        }
        self.position += end + 2;
        Ok(Some(&rest[1..end]))
    }
}

fn count_of(text: &[u8], limits: &Limits) -> Result<usize, ProtocolError> {
    match decimal::read(text) {
        // An empty command is ignored.
        Some(count) if count <= 0 => Ok(0),
        Some(count) => match usize::try_from(count) {
            Ok(count) if count <= limits.arguments_max => Ok(count),
            _ => Err(ProtocolError::Count),
        },
        None => Err(ProtocolError::Count),
    }
}

fn length_of(text: &[u8]) -> Result<usize, ProtocolError> {
    match decimal::read(text).map(usize::try_from) {
        Some(Ok(length)) if length <= ARGUMENT_PASSED_MAX => Ok(length),
        _ => Err(ProtocolError::Length),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A claim of a million arguments costs nothing before they are there.
    #[test]
    fn nothing_is_allocated_for_what_a_length_claims() {
        let mut parser = RequestParser::default();
        let limits = Limits { argument_max: 1 << 20, arguments_max: 1 << 20 };
        let bytes = b"*1048576\r\n$1048576\r\n";
        assert_eq!(parser.step(bytes, &limits), Ok(Step::Incomplete));
        assert!(parser.arguments.capacity() < 16 && parser.words.capacity() == 0);
    }
}
