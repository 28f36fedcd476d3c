//! The arguments of a command, where they were received.

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_wire::resp::{Limits, Protocol, RequestParser, Writer};

/// What a command may be made of. The payload of `RESTORE` is as long as a reply to `DUMP`.
pub(crate) const LIMITS: Limits = Limits { argument_max: CALL_REPLY_MAX, arguments_max: 1 << 20 };

/// Where the command begins within a `ONCE`.
pub(crate) const INNER: usize = 4;

/// The arguments of a command, its name being the first.
#[derive(Clone, Copy)]
pub(crate) struct Args<'a> {
    parser: &'a RequestParser,
    bytes: &'a [u8],
    /// Those before it are another command's.
    start: usize,
}

impl<'a> Args<'a> {
    /// Those that `parser` found in `bytes`.
    pub(crate) const fn new(parser: &'a RequestParser, bytes: &'a [u8]) -> Self {
        Self { parser, bytes, start: 0 }
    }

    /// Of the command that begins with the argument at `position`.
    pub(crate) const fn within(self, position: usize) -> Self {
        Self { start: self.start + position, ..self }
    }

    pub(crate) fn len(self) -> usize {
        self.parser.len() - self.start
    }

    /// The argument at `position`, the name being 0.
    pub(crate) fn at(self, position: usize) -> &'a [u8] {
        self.parser.argument(self.bytes, self.start + position)
    }

    pub(crate) fn get(self, position: usize) -> Option<&'a [u8]> {
        (position < self.len()).then(|| self.at(position))
    }

    /// Whether the argument at `position` is this word, in any case.
    pub(crate) fn is(self, position: usize, word: &str) -> bool {
        self.get(position).is_some_and(|own| own.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// The arguments from `position` on.
    pub(crate) fn from(self, position: usize) -> impl Iterator<Item = &'a [u8]> + Clone {
        self.parser.arguments(self.bytes).skip(self.start + position)
    }

    /// The same command as a client would send it.
    pub(crate) fn to_request(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = Writer::new(&mut bytes, Protocol::Resp2);
        writer.array(self.len());
        self.from(0).for_each(|argument| writer.bulk(argument));
        bytes
    }

    /// The argument at `position` as a text, with what is no UTF-8 replaced.
    pub(crate) fn text(self, position: usize) -> String {
        String::from_utf8_lossy(self.at(position)).into_owned()
    }
}
