//! The reply of a call, in the stored form of [`sunstar_base::resp`]. This adds what is replicated besides the
//! bytes: what writing them costs, and how many there may be.

use std::borrow::Cow;
use std::ops::Range;

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_base::resp::{Protocol, Writer};
use sunstar_meter as meter;
use sunstar_store::string::{LongString, Text};

use super::failure::{Failure, fixed_limit, limit};
use super::float;
use crate::api::allowance::Shortage;
use crate::state::reply_parts::ReplyParts;

/// Bytes of a reply with elements that must fit a frame, at most. The rest is left for what follows it in a transaction.
const ELEMENTS_BYTES_MAX: usize = CALL_REPLY_MAX - (32 << 10);

const TOO_LONG: Failure = fixed_limit(
    "ERR the reply would exceed 2 MiB: ask for less at a time, or use HSCAN, SSCAN or ZSCAN",
);

/// What any other reply may copy: so many times its group's state, which has room for all of any key, and so much more.
/// Only a call that repeats the same bytes can get there.
const COPIES_MAX: u64 = 4;
const COPIED_MIN: u64 = 64 << 20;

/// A long reply is kept in parts of about so many bytes.
const RUN_BYTES: usize = CALL_REPLY_MAX;

/// Bytes around a bulk string, at most.
const BULK_OVERHEAD_MAX: usize = 16;

/// Less of a long string is copied rather than held.
const SHARED_MIN: usize = 64 << 10;

/// A reply in the making: whole values, one after another within an array or a map that was begun.
pub(crate) struct Reply {
    /// Its beginning, if it is long.
    parts: ReplyParts,
    /// The rest.
    tail: Vec<u8>,
    /// Whether it may have parts. One that a script or another command reads is a single buffer.
    is_outer: bool,
    bound: Bound,
}

/// How much a reply may copy.
#[derive(Clone, Copy)]
pub(crate) struct Bound {
    bytes: usize,
    /// What the call lacks beyond those, if its room is the reason.
    shortage: Option<Shortage>,
}

impl Bound {
    pub(crate) const NONE: Self = Self { bytes: usize::MAX, shortage: None };

    /// The reply may be long if `state_bytes` says how large the state is.
    #[inline]
    pub(crate) fn of(state_bytes: Option<u64>) -> Self {
        let bytes = state_bytes.map_or(ELEMENTS_BYTES_MAX, |bytes| {
            usize::try_from(COPIES_MAX * bytes + COPIED_MIN).unwrap_or(usize::MAX)
        });
        Self { bytes, shortage: None }
    }

    /// The same for a call that has room for so many bytes, and suffers `shortage` beyond them.
    #[inline]
    pub(crate) const fn within(self, bytes: usize, shortage: Shortage) -> Self {
        if bytes < self.bytes { Self { bytes, shortage: Some(shortage) } } else { self }
    }
}

impl Default for Reply {
    fn default() -> Self {
        Self::inner(Vec::new(), Bound::of(None))
    }
}

impl Reply {
    /// An empty one in the storage of `buffer`, which stays one buffer.
    #[inline]
    pub(crate) fn inner(mut buffer: Vec<u8>, bound: Bound) -> Self {
        buffer.clear();
        Self { parts: ReplyParts::default(), tail: buffer, is_outer: false, bound }
    }

    /// The same for a call's client.
    #[inline]
    pub(crate) fn outer(buffer: Vec<u8>, bound: Bound) -> Self {
        Self { is_outer: true, ..Self::inner(buffer, bound) }
    }

    /// All of it in one buffer.
    #[inline]
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if self.parts.len() == 0 { self.tail } else { self.since(0).into_owned() }
    }

    /// All of it, which leaves it empty.
    pub(crate) fn take_parts(&mut self) -> ReplyParts {
        self.end_run();
        std::mem::take(&mut self.parts)
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.parts.len() + self.tail.len()
    }

    /// Bytes of it that take memory of their own.
    #[inline]
    pub(crate) const fn copied(&self) -> usize {
        self.parts.copied() + self.tail.len()
    }

    /// Bytes that may still be copied into it.
    pub(crate) const fn room(&self) -> usize {
        self.bound.bytes.saturating_sub(self.copied())
    }

    /// Forgets what comes after the first `length` bytes.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.tail.truncate(length.saturating_sub(self.parts.len()));
        self.parts.truncate(length);
    }

    /// Replaces its first byte, unless it is so long that this is shared by now.
    pub(crate) fn amend_first(&mut self, byte: u8) {
        if self.parts.len() == 0 {
            self.tail[0] = byte;
        }
    }

    /// What comes after the first `length` bytes.
    pub(crate) fn since(&self, length: usize) -> Cow<'_, [u8]> {
        if let Some(start) = length.checked_sub(self.parts.len()) {
            return self.tail[start..].into();
        }
        let blocks: Vec<_> =
            self.parts.blocks(length..usize::MAX).chain([&self.tail[..]]).collect();
        blocks.concat().into()
    }

    /// Bytes that are a whole value in themselves.
    #[inline]
    pub(crate) fn encoded(&mut self, value: &[u8]) {
        if self.tail.len() + value.len() <= RUN_BYTES {
            return self.tail.extend_from_slice(value);
        }
        self.copy_long(value);
    }

    /// Takes all of another outer reply.
    pub(crate) fn append(&mut self, other: Self) {
        if other.parts.len() > 0 {
            self.end_run();
            self.parts.append(other.parts);
        }
        self.encoded(&other.tail);
    }

    /// Neither one copy nor the growth of a buffer takes long.
    #[cold]
    fn copy_long(&mut self, bytes: &[u8]) {
        if !self.is_outer {
            self.tail.reserve(bytes.len());
        }
        for part in bytes.chunks(RUN_BYTES / 4) {
            if self.is_outer && self.tail.len() + part.len() > RUN_BYTES {
                self.end_run();
                self.tail.reserve_exact(RUN_BYTES);
            }
            meter::pace(part.len() as u64 / 16);
            self.tail.extend_from_slice(part);
        }
    }

    fn end_run(&mut self) {
        self.parts.push(std::mem::take(&mut self.tail));
    }

    pub(crate) fn simple(&mut self, text: &str) {
        self.writer().simple(text);
    }

    pub(crate) fn ok(&mut self) {
        self.writer().ok();
    }

    /// An error: a code, and words for people. Line ends in it become spaces.
    pub(crate) fn error(&mut self, text: &str) {
        self.writer().error(text);
    }

    pub(crate) fn integer(&mut self, number: i64) {
        self.writer().integer(number);
    }

    /// A count of things in memory.
    pub(crate) fn count(&mut self, count: usize) {
        self.writer().amount(count);
    }

    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        meter::charge_bytes(4, bytes.len());
        if self.tail.len() + bytes.len() + BULK_OVERHEAD_MAX <= RUN_BYTES {
            return self.writer().bulk(bytes);
        }
        self.begin_bulk(bytes.len());
        self.encoded(bytes);
        self.encoded(b"\r\n");
    }

    fn begin_bulk(&mut self, length: usize) {
        self.encoded(format!("${length}\r\n").as_bytes());
    }

    /// A range of a string, as a bulk string.
    #[inline]
    pub(crate) fn text(&mut self, text: Text<'_>, range: Range<usize>) {
        match text {
            Text::Short(bytes) => self.bulk(&bytes[range]),
            Text::Long(string) => self.long_text(string, range),
        }
    }

    fn long_text(&mut self, string: &LongString, range: Range<usize>) {
        meter::charge(4);
        self.begin_bulk(range.len());
        if self.is_outer && range.len() >= SHARED_MIN {
            self.end_run();
            self.parts.share(string, range);
        } else {
            self.tail.reserve(range.len() + 2);
            for block in string.blocks(range) {
                meter::charge_bytes(0, block.len());
                self.encoded(block);
            }
        }
        self.encoded(b"\r\n");
    }

    /// All of a string, or null.
    #[inline]
    pub(crate) fn maybe_text(&mut self, text: Option<Text<'_>>) {
        match text {
            Some(text) => self.text(text, 0..text.len()),
            None => self.null(),
        }
    }

    pub(crate) fn null(&mut self) {
        self.writer().null();
    }

    pub(crate) fn maybe_bulk(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Begins an array of so many values.
    pub(crate) fn array(&mut self, values: usize) {
        self.writer().array(values);
    }

    /// Begins a map of so many pairs.
    pub(crate) fn map(&mut self, pairs: usize) {
        self.writer().map(pairs);
    }

    /// The same, but each pair is an array in RESP2.
    pub(crate) fn nested_map(&mut self, pairs: usize) {
        self.writer().stored_nested_map(pairs);
    }

    /// Begins a set of so many members.
    pub(crate) fn set(&mut self, members: usize) {
        self.writer().set(members);
    }

    /// Begins an array of so many arrays of two, which is one flat array in RESP2.
    pub(crate) fn pairs(&mut self, pairs: usize) {
        self.writer().stored_pairs(pairs);
    }

    /// Nothing, where RESP2 has a null array.
    pub(crate) fn null_array(&mut self) {
        self.writer().stored_null_array();
    }

    pub(crate) fn double(&mut self, number: f64) {
        meter::charge(40);
        self.writer().double(&float::text(number));
    }

    pub(crate) fn maybe_double(&mut self, number: Option<f64>) {
        match number {
            Some(number) => self.double(number),
            None => self.null(),
        }
    }

    /// Bytes that are one of any number of elements.
    #[inline]
    pub(crate) fn element(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.bulk(bytes);
        self.check()
    }

    /// Fails if the reply has become too long.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.copied() > self.bound.bytes {
            return Err(self.too_long());
        }
        Ok(())
    }

    /// What is said of a reply that has no [room](Self::room).
    #[cold]
    pub(crate) fn too_long(&self) -> Failure {
        match self.bound.bytes {
            _ if let Some(shortage) = self.bound.shortage => shortage.into(),
            ELEMENTS_BYTES_MAX => TOO_LONG,
            bytes => limit(format!(
                "ERR the reply would exceed {bytes} bytes, several times all that its group holds: \
                 ask for less at a time"
            )),
        }
    }

    const fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.tail, Protocol::Resp3)
    }
}
