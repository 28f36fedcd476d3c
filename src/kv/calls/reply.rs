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

/// The most bytes of a reply with elements that must fit a frame. The rest of the frame is left for what follows in a transaction.
const ELEMENTS_BYTES_MAX: usize = CALL_REPLY_MAX - (32 << 10);

const TOO_LONG: Failure = fixed_limit(
    "ERR the reply would exceed 2 MiB: ask for less at a time, or use HSCAN, SSCAN or ZSCAN",
);

/// A long reply may copy `COPIES_MAX` times its group's state, which has room for all of any key, and `COPIED_MIN` more.
/// What it unpacks from streams comes on top. So only a call that repeats the same bytes can get there.
const COPIES_MAX: u64 = 4;
const COPIED_MIN: u64 = 64 << 20;

/// About how many bytes each part of a long reply has.
const RUN_BYTES: usize = CALL_REPLY_MAX;

/// The most bytes that RESP puts around a bulk string.
const BULK_OVERHEAD_MAX: usize = 16;

/// A shorter range of a long string is copied into a reply rather than shared.
const SHARED_MIN: usize = 64 << 10;

/// A reply in the making: whole values, one after another within an array or a map that was begun.
pub(crate) struct Reply {
    /// The beginning of a long reply.
    parts: ReplyParts,
    /// The bytes after `parts`.
    tail: Vec<u8>,
    /// Whether the reply may have parts. One that a script or another command reads is a single buffer.
    is_outer: bool,
    bound: Bound,
}

/// How much a reply may copy.
#[derive(Clone, Copy)]
pub(crate) struct Bound {
    bytes: usize,
    /// Up to here, `bytes` grows by what the call unpacks from streams. At least `bytes`.
    ceiling: usize,
    /// The call's room in memory, and the failure of a reply whose bound has reached that room.
    memory: Option<(usize, Shortage)>,
}

impl Bound {
    pub(crate) const NONE: Self = Self { bytes: usize::MAX, ceiling: usize::MAX, memory: None };

    /// The usual bound. The reply may be long if `state_bytes` says how large the state is.
    #[inline]
    pub(crate) fn of(state_bytes: Option<u64>) -> Self {
        let bytes = state_bytes.map_or(ELEMENTS_BYTES_MAX, |bytes| {
            usize::try_from(COPIES_MAX * bytes + COPIED_MIN).unwrap_or(usize::MAX)
        });
        Self { bytes, ceiling: bytes, memory: None }
    }

    /// Tightens the bound for a call that has room for `bytes`, and suffers `shortage` beyond them.
    #[inline]
    pub(crate) const fn within(self, bytes: usize, shortage: Shortage) -> Self {
        if bytes < self.bytes {
            Self { bytes, ceiling: bytes, memory: Some((bytes, shortage)) }
        } else {
            self
        }
    }

    /// Lets the bound grow by what the call unpacks from streams. The call suffers `shortage` beyond `ceiling`.
    #[inline]
    pub(crate) fn growing_to(self, ceiling: usize, shortage: Shortage) -> Self {
        let memory = self.memory.or(Some((ceiling, shortage)));
        Self { ceiling: ceiling.max(self.bytes), memory, ..self }
    }

    /// The bound, after what the call has unpacked so far.
    fn grown(self) -> usize {
        self.bytes.saturating_add(meter::unpacked()).min(self.ceiling)
    }
}

impl Default for Reply {
    fn default() -> Self {
        Self::inner(Vec::new(), Bound::of(None))
    }
}

impl Reply {
    /// An empty reply in the storage of `buffer`, for a script or another command to read. It stays one buffer.
    #[inline]
    pub(crate) fn inner(mut buffer: Vec<u8>, bound: Bound) -> Self {
        buffer.clear();
        Self { parts: ReplyParts::default(), tail: buffer, is_outer: false, bound }
    }

    /// An empty reply in the storage of `buffer`, for the call's client.
    #[inline]
    pub(crate) fn outer(buffer: Vec<u8>, bound: Bound) -> Self {
        Self { is_outer: true, ..Self::inner(buffer, bound) }
    }

    /// The whole reply in one buffer.
    #[inline]
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if self.parts.len() == 0 { self.tail } else { self.since(0).into_owned() }
    }

    /// Takes the whole reply as parts, and leaves it empty.
    pub(crate) fn take_parts(&mut self) -> ReplyParts {
        self.end_run();
        std::mem::take(&mut self.parts)
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.parts.len() + self.tail.len()
    }

    /// The bytes of the reply that take memory of their own.
    #[inline]
    pub(crate) const fn copied(&self) -> usize {
        self.parts.copied() + self.tail.len()
    }

    /// The bytes that may still be copied into the reply.
    pub(crate) fn room(&self) -> usize {
        self.bound.grown().saturating_sub(self.copied())
    }

    /// Forgets what comes after the first `length` bytes.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.tail.truncate(length.saturating_sub(self.parts.len()));
        self.parts.truncate(length);
    }

    /// Replaces what a failed command has written from the byte `start` on by its error. A limit is passed on instead.
    pub(crate) fn catch(
        &mut self,
        start: usize,
        outcome: Result<(), Failure>,
    ) -> Result<(), Failure> {
        match outcome {
            Err(failure) if !failure.is_limit() => {
                self.truncate(start);
                self.error(failure.text());
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Replaces the reply's first byte, unless the reply is so long that this byte is in a finished part.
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

    /// Appends bytes that are already encoded.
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

    /// Appends many bytes in small steps, so that neither one copy nor the growth of a buffer takes long.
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

    /// Appends an error: a code, and words for people. Line ends in it become spaces.
    pub(crate) fn error(&mut self, text: &str) {
        self.writer().error(text);
    }

    pub(crate) fn integer(&mut self, number: i64) {
        self.writer().integer(number);
    }

    /// Appends a count as an integer.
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

    /// Appends a range of a string, as a bulk string.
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

    /// Appends a whole string, or null.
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

    /// Begins an array of this many values.
    pub(crate) fn array(&mut self, values: usize) {
        self.writer().array(values);
    }

    /// Begins a map of this many pairs.
    pub(crate) fn map(&mut self, pairs: usize) {
        self.writer().map(pairs);
    }

    /// Begins a map of this many pairs, each of which is an array in RESP2.
    pub(crate) fn nested_map(&mut self, pairs: usize) {
        self.writer().stored_nested_map(pairs);
    }

    /// Begins a set of this many members.
    pub(crate) fn set(&mut self, members: usize) {
        self.writer().set(members);
    }

    /// Begins an array of this many pairs, which is one flat array in RESP2.
    pub(crate) fn pairs(&mut self, pairs: usize) {
        self.writer().stored_pairs(pairs);
    }

    /// Appends the null that RESP2 writes as a null array.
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

    /// Appends a bulk string that is one of any number of elements, and fails if the reply has become too long.
    #[inline]
    pub(crate) fn element(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.bulk(bytes);
        self.check()
    }

    /// Fails if the reply has become too long.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.copied() > self.bound.bytes && self.copied() > self.bound.grown() {
            return Err(self.too_long());
        }
        Ok(())
    }

    /// The failure of a reply that has no [room](Self::room) left.
    #[cold]
    pub(crate) fn too_long(&self) -> Failure {
        match self.bound.grown() {
            bytes if let Some((_, shortage)) = self.bound.memory.filter(|it| it.0 <= bytes) => {
                shortage.into()
            }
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
