//! The arguments of a command, borrowed from its receive buffer.

use std::ops::Range;

use sunstar_base::call::push_argument;
use sunstar_base::limits::VALUE_MAX;
use sunstar_wire::resp::{Limits, RequestParser};

use super::fields::encode_request;
use super::rope::{Rope, SharedBytes};

/// The limits of a command that is parsed in place. One with a longer argument gets a buffer of its own.
pub(crate) const IN_PLACE_PARSER_LIMITS: Limits =
    Limits { argument_bytes_max: VALUE_MAX, argument_count_max: i32::MAX as usize };

/// A long request's largest buffer is sent without copying only if the rest of the request is at most this size.
pub(crate) const BYTES_AROUND_PAYLOAD_MAX: usize = 512 << 10;

/// The position of the inner command's name among the arguments of `ONCE`.
pub(crate) const ONCE_COMMAND_ARG_INDEX: usize = 4;

/// The arguments of a command, its name being the first.
#[derive(Clone, Copy)]
pub(crate) struct Args<'a> {
    ranges: &'a [Range<usize>],
    bytes: &'a [u8],
    /// For a long command, the shared buffer that holds `bytes`. Its arguments are length-prefixed, as sent to groups.
    buffer: Option<&'a SharedBytes>,
}

impl<'a> Args<'a> {
    pub(crate) fn new(parser: &'a RequestParser, bytes: &'a [u8]) -> Self {
        let (ranges, bytes) = parser.argument_ranges(bytes);
        Self { ranges, bytes, buffer: None }
    }

    /// The arguments of a long command, at these `ranges` of its buffer.
    pub(crate) fn from_long_command(ranges: &'a [Range<usize>], buffer: &'a SharedBytes) -> Self {
        Self { ranges, bytes: buffer, buffer: Some(buffer) }
    }

    pub(crate) const fn is_long_command(self) -> bool {
        self.buffer.is_some()
    }

    /// The arguments from `position` on, such as those of the command within a `ONCE`.
    pub(crate) fn skip(self, position: usize) -> Self {
        Self { ranges: &self.ranges[position..], ..self }
    }

    pub(crate) const fn len(self) -> usize {
        self.ranges.len()
    }

    /// The size in bytes of the arguments in a call.
    pub(crate) fn encoded_size(self) -> usize {
        self.ranges.iter().map(|range| size_of::<u32>() + range.len()).sum()
    }

    /// The argument at `position`, the name being 0.
    #[inline]
    pub(crate) fn at(self, position: usize) -> &'a [u8] {
        &self.bytes[self.ranges[position].clone()]
    }

    /// Returns the argument at `position` as a reference-counted slice; `None` unless the command is long.
    pub(crate) fn shared_slice(self, position: usize) -> Option<SharedBytes> {
        Some(self.buffer?.slice(self.ranges[position].clone()))
    }

    pub(crate) fn get(self, position: usize) -> Option<&'a [u8]> {
        (position < self.len()).then(|| self.at(position))
    }

    /// Whether the argument at `position` equals this word, ignoring case.
    pub(crate) fn is_word(self, position: usize, word: &str) -> bool {
        self.get(position).is_some_and(|own| own.eq_ignore_ascii_case(word.as_bytes()))
    }

    pub(crate) fn iter_from(self, position: usize) -> impl Iterator<Item = &'a [u8]> + Clone {
        self.ranges.iter().skip(position).map(move |range| &self.bytes[range.clone()])
    }

    /// Appends all arguments to a call. A long command's buffer is shared, not copied.
    pub(crate) fn append_to(self, call: &mut Rope) {
        let longest = (0..self.len()).max_by_key(|&at| self.ranges[at].len());
        let (Some(buffer), Some(longest)) = (self.buffer, longest) else {
            call.tail_buffer().reserve(self.encoded_size());
            return self.iter_from(0).for_each(|it| push_argument(call.tail_buffer(), it));
        };
        let all = self.ranges[0].start - size_of::<u32>()..self.ranges[self.len() - 1].end;
        let value = self.ranges[longest].clone();
        if all.len() - value.len() > BYTES_AROUND_PAYLOAD_MAX / 2 {
            return call.push(buffer.slice(all));
        }
        // Reference the longest argument and copy the others, so that it alone is uploaded in pieces. The group can
        // then store it as a value without copying it.
        call.tail_buffer().extend_from_slice(&buffer[all.start..value.start]);
        call.push(buffer.slice(value.clone()));
        call.tail_buffer().extend_from_slice(&buffer[value.end..all.end]);
    }

    /// Encodes the command in RESP, as a client would send it.
    pub(crate) fn to_request(self) -> Vec<u8> {
        encode_request(self.iter_from(0))
    }

    /// The argument at `position` as text, with invalid UTF-8 replaced.
    pub(crate) fn text(self, position: usize) -> String {
        String::from_utf8_lossy(self.at(position)).into_owned()
    }
}
