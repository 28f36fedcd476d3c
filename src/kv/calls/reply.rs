//! Builds a call's reply in the stored form of [`sunstar_base::resp`], charging the work meter and enforcing size
//! limits identically on every replica.

use std::borrow::Cow;
use std::ops::Range;

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_base::resp::{Protocol, Writer};
use sunstar_meter as meter;
use sunstar_store::string::{LongString, StrRef};

use super::failure::{Failure, Outcome, limit_error, static_limit_error};
use super::float;
use crate::api::memory_budget::OutOfMemory;
use crate::state::reply_parts::ReplyParts;

/// The size limit of an array reply that is sent in one frame. It leaves 32 KiB for the other replies of an `EXEC`.
const MULTI_BULK_BYTES_MAX: usize = CALL_REPLY_MAX - (32 << 10);

const REPLY_TOO_LONG: Failure = static_limit_error(
    "ERR the reply would exceed 2 MiB: ask for less at a time, or use HSCAN, SSCAN or ZSCAN",
);

/// The bytes copied into one reply are limited to this factor times the group's data size, plus `COPY_LIMIT_BASE_BYTES`
/// and any decoded stream entries. Any key fits, so only a reply that repeats data can fail.
const COPY_LIMIT_PER_STATE_BYTE: u64 = 4;
const COPY_LIMIT_BASE_BYTES: u64 = 64 << 20;

/// The approximate size in bytes of each buffer into which a long reply is split.
const REPLY_PART_BYTES: usize = CALL_REPLY_MAX;

/// The most bytes that RESP puts around a bulk string.
const BULK_OVERHEAD_MAX: usize = 16;

/// The minimum length in bytes at which a reply references part of a long string instead of copying it.
const ZERO_COPY_BYTES_MIN: usize = 64 << 10;

/// A builder for a RESP reply. An array or map is written as a header followed by its values.
pub(crate) struct Reply {
    /// The filled buffers of a reply that is too long for a single buffer.
    filled_buffers: ReplyParts,
    /// The buffer that is being written, which follows the filled buffers.
    tail: Vec<u8>,
    /// Whether the reply goes to the client and may be split into parts. Other replies stay in a single buffer.
    is_for_client: bool,
    limit: ReplyLimit,
    /// A longer reply could not be buffered now. Unlike `limit`, this makes no command return less.
    crowded_above_bytes: usize,
}

/// The limit on the bytes copied into a reply.
#[derive(Clone, Copy)]
pub(crate) struct ReplyLimit {
    bytes: usize,
    /// The most that the reply size limit (`bytes`) may grow to as stream entries are unpacked. At least `bytes`.
    ceiling_bytes: usize,
    /// The call's available memory in bytes, and the out-of-memory error to return if the reply exceeds it.
    memory_cap: Option<(usize, OutOfMemory)>,
}

impl ReplyLimit {
    pub(crate) const NONE: Self =
        Self { bytes: usize::MAX, ceiling_bytes: usize::MAX, memory_cap: None };

    /// Returns the default reply size limit: proportional to the group's `state_bytes` if given, otherwise one frame.
    #[inline]
    pub(crate) fn for_state_size(state_bytes: Option<u64>) -> Self {
        let bytes = state_bytes.map_or(MULTI_BULK_BYTES_MAX, |bytes| {
            usize::try_from(COPY_LIMIT_PER_STATE_BYTE * bytes + COPY_LIMIT_BASE_BYTES)
                .unwrap_or(usize::MAX)
        });
        Self { bytes, ceiling_bytes: bytes, memory_cap: None }
    }

    /// Lowers the limit to `bytes` of available memory. A longer reply fails with the given out-of-memory error.
    #[inline]
    pub(crate) const fn capped_at(self, bytes: usize, oom: OutOfMemory) -> Self {
        if bytes >= self.bytes {
            return self;
        }
        Self { bytes, ceiling_bytes: bytes, memory_cap: Some((bytes, oom)) }
    }

    /// Lets the reply size limit grow, up to `ceiling`, as compactly stored stream entries expand when read. A longer
    /// reply fails with `oom`.
    #[inline]
    pub(crate) fn growable_up_to(self, ceiling: usize, oom: OutOfMemory) -> Self {
        let memory_cap = self.memory_cap.or(Some((ceiling, oom)));
        Self { ceiling_bytes: ceiling.max(self.bytes), memory_cap, ..self }
    }

    /// Returns the reply size limit. It is raised by the bytes that decoding has added to packed stream entries.
    fn current_limit_bytes(self) -> usize {
        self.bytes.saturating_add(meter::unpacked_bytes()).min(self.ceiling_bytes)
    }
}

impl Default for Reply {
    fn default() -> Self {
        Self::new_nested(Vec::new(), ReplyLimit::for_state_size(None))
    }
}

impl Reply {
    /// Creates an empty reply for a script or another command to read. It reuses `buffer` and is never split.
    #[inline]
    pub(crate) fn new_nested(mut buffer: Vec<u8>, limit: ReplyLimit) -> Self {
        buffer.clear();
        Self {
            filled_buffers: ReplyParts::default(),
            tail: buffer,
            is_for_client: false,
            limit,
            crowded_above_bytes: usize::MAX,
        }
    }

    /// An empty reply in the storage of `buffer`, for the call's client.
    #[inline]
    pub(crate) fn new_for_client(buffer: Vec<u8>, bound: ReplyLimit) -> Self {
        Self { is_for_client: true, ..Self::new_nested(buffer, bound) }
    }

    #[inline]
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        if self.filled_buffers.len() == 0 { self.tail } else { self.bytes_from(0).into_owned() }
    }

    pub(crate) fn take_buffers(&mut self) -> ReplyParts {
        self.finish_part();
        std::mem::take(&mut self.filled_buffers)
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.filled_buffers.len() + self.tail.len()
    }

    /// Returns the number of bytes that were copied into the reply rather than shared.
    #[inline]
    pub(crate) const fn copied_bytes(&self) -> usize {
        self.filled_buffers.copied_bytes() + self.tail.len()
    }

    /// Returns the bytes that may still be copied into the reply.
    pub(crate) fn remaining_bytes(&self) -> usize {
        self.limit.current_limit_bytes().saturating_sub(self.copied_bytes())
    }

    pub(crate) fn truncate(&mut self, length: usize) {
        self.tail.truncate(length.saturating_sub(self.filled_buffers.len()));
        self.filled_buffers.truncate(length);
    }

    /// On failure, replaces the output from byte `start` with the error reply. Limit errors are propagated instead.
    pub(crate) fn catch_error(&mut self, start: usize, outcome: Outcome) -> Outcome {
        match outcome {
            Err(failure) if !failure.is_limit_error() => {
                self.truncate(start);
                self.error(failure.message());
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Replaces the reply's first byte. Does nothing if the reply has already been split into several buffers.
    pub(crate) fn set_first_byte(&mut self, byte: u8) {
        if self.filled_buffers.len() == 0 {
            self.tail[0] = byte;
        }
    }

    pub(crate) fn bytes_from(&self, length: usize) -> Cow<'_, [u8]> {
        if let Some(start) = length.checked_sub(self.filled_buffers.len()) {
            return self.tail[start..].into();
        }
        let blocks: Vec<_> =
            self.filled_buffers.slices(length..usize::MAX).chain([&self.tail[..]]).collect();
        blocks.concat().into()
    }

    /// Appends bytes that are already encoded.
    #[inline]
    pub(crate) fn push_raw(&mut self, value: &[u8]) {
        if self.tail.len() + value.len() <= REPLY_PART_BYTES {
            return self.tail.extend_from_slice(value);
        }
        self.append_in_chunks(value);
    }

    /// Appends `other`, a reply for the client. Its filled buffers are moved over instead of copied.
    pub(crate) fn append(&mut self, other: Self) {
        if other.filled_buffers.len() > 0 {
            self.finish_part();
            self.filled_buffers.append(other.filled_buffers);
        }
        self.push_raw(&other.tail);
    }

    /// Appends many bytes in small steps, so that neither one copy nor the growth of a buffer takes long.
    #[cold]
    fn append_in_chunks(&mut self, bytes: &[u8]) {
        if !self.is_for_client {
            self.tail.reserve(bytes.len());
        }
        for part in bytes.chunks(REPLY_PART_BYTES / 4) {
            if self.is_for_client && self.tail.len() + part.len() > REPLY_PART_BYTES {
                self.finish_part();
                self.tail.reserve_exact(REPLY_PART_BYTES);
            }
            meter::tick(part.len() as u64 / 16);
            self.tail.extend_from_slice(part);
        }
    }

    fn finish_part(&mut self) {
        self.filled_buffers.push(std::mem::take(&mut self.tail));
    }

    pub(crate) fn simple(&mut self, text: &str) {
        self.writer().simple(text);
    }

    pub(crate) fn ok(&mut self) {
        self.writer().ok();
    }

    /// Appends an error reply: a code and a message. Newlines are replaced with spaces.
    pub(crate) fn error(&mut self, text: &str) {
        self.writer().error(text);
    }

    pub(crate) fn integer(&mut self, number: i64) {
        self.writer().integer(number);
    }

    /// Appends a count as an integer.
    pub(crate) fn integer_usize(&mut self, count: usize) {
        self.writer().amount(count);
    }

    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        meter::charge_bytes(4, bytes.len());
        if self.tail.len() + bytes.len() + BULK_OVERHEAD_MAX <= REPLY_PART_BYTES {
            return self.writer().bulk(bytes);
        }
        self.begin_bulk(bytes.len());
        self.push_raw(bytes);
        self.push_raw(b"\r\n");
    }

    fn begin_bulk(&mut self, length: usize) {
        self.push_raw(format!("${length}\r\n").as_bytes());
    }

    #[inline]
    pub(crate) fn bulk_range(&mut self, text: StrRef<'_>, range: Range<usize>) {
        match text {
            StrRef::Short(bytes) => self.bulk(&bytes[range]),
            StrRef::Long(string) => self.bulk_long_string(string, range),
        }
    }

    fn bulk_long_string(&mut self, string: &LongString, range: Range<usize>) {
        meter::charge(4);
        self.begin_bulk(range.len());
        if self.is_for_client && range.len() >= ZERO_COPY_BYTES_MIN {
            self.finish_part();
            self.filled_buffers.push_shared(string, range);
        } else {
            self.tail.reserve(range.len() + 2);
            for block in string.slices(range) {
                meter::charge_bytes(0, block.len());
                self.push_raw(block);
            }
        }
        self.push_raw(b"\r\n");
    }

    #[inline]
    pub(crate) fn string_or_null(&mut self, text: Option<StrRef<'_>>) {
        match text {
            Some(text) => self.bulk_range(text, 0..text.len()),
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

    pub(crate) fn array(&mut self, values: usize) {
        self.writer().array(values);
    }

    pub(crate) fn map(&mut self, pairs: usize) {
        self.writer().map(pairs);
    }

    /// Writes the header of a map whose entries become nested arrays in RESP2.
    pub(crate) fn map_or_pairs(&mut self, pairs: usize) {
        self.writer().stored_nested_map(pairs);
    }

    pub(crate) fn begin_set(&mut self, members: usize) {
        self.writer().set(members);
    }

    /// Writes the header of an array of pairs, which becomes one flat array in RESP2.
    pub(crate) fn pair_array(&mut self, pairs: usize) {
        self.writer().stored_pairs(pairs);
    }

    /// Appends the null that RESP2 writes as a null array.
    pub(crate) fn null_array(&mut self) {
        self.writer().stored_null_array();
    }

    pub(crate) fn double(&mut self, number: f64) {
        meter::charge(40);
        match sunstar_base::float::as_whole(number) {
            Some(whole) => self.writer().whole_double(whole),
            None => self.writer().double(&float::text(number)),
        }
    }

    pub(crate) fn maybe_double(&mut self, number: Option<f64>) {
        match number {
            Some(number) => self.double(number),
            None => self.null(),
        }
    }

    /// Appends a bulk string to a reply with an unbounded element count. Fails if the reply exceeds its size limit.
    #[inline]
    pub(crate) fn bulk_within_size_limit(&mut self, bytes: &[u8]) -> Outcome {
        self.bulk(bytes);
        self.check_size()
    }

    #[inline]
    pub(crate) fn check_size(&self) -> Outcome {
        let copied = self.copied_bytes();
        if copied > self.limit.bytes && copied > self.limit.current_limit_bytes() {
            return Err(self.too_long_error());
        }
        if copied > self.crowded_above_bytes { Err(Failure::Crowded) } else { Ok(()) }
    }

    /// Makes [`Self::check_size`] fail with [`Failure::Crowded`] beyond `bytes`.
    pub(crate) const fn give_up_above(&mut self, bytes: usize) {
        self.crowded_above_bytes = bytes;
    }

    #[cold]
    pub(crate) fn too_long_error(&self) -> Failure {
        match self.limit.current_limit_bytes() {
            bytes if let Some((_, oom)) = self.limit.memory_cap.filter(|it| it.0 <= bytes) => {
                oom.into()
            }
            MULTI_BULK_BYTES_MAX => REPLY_TOO_LONG,
            bytes => limit_error(format!(
                "ERR the reply would exceed {bytes} bytes, several times all that its group holds: \
                 ask for less at a time"
            )),
        }
    }

    const fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.tail, Protocol::Resp3)
    }
}
