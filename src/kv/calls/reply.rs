//! The reply of a call, in the stored form of [`sunstar_base::resp`]. This adds what is replicated besides the
//! bytes: what writing them costs, and how many there may be.

use std::ops::Range;

use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_base::resp::{Protocol, Writer};
use sunstar_meter as meter;

use super::failure::{Failure, fixed_limit};
use super::float;
use crate::text::Text;

/// Bytes of a reply with elements, at most. The rest is left for what follows it in a transaction.
pub(crate) const ELEMENTS_BYTES_MAX: usize = CALL_REPLY_MAX - (32 << 10);

pub(crate) const TOO_LONG: Failure = fixed_limit(
    "ERR the reply would exceed 2 MiB: ask for less at a time, or use HSCAN, SSCAN or ZSCAN",
);

/// A reply in the making: whole values, one after another within an array or a map that was begun.
#[derive(Default)]
pub(crate) struct Reply(Vec<u8>);

impl Reply {
    /// An empty one in the storage of `buffer`.
    pub(crate) fn reusing(mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        Self(buffer)
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }

    /// Forgets what comes after the first `length` bytes.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.0.truncate(length);
    }

    /// What comes after the first `length` bytes.
    pub(crate) fn since(&self, length: usize) -> &[u8] {
        &self.0[length..]
    }

    /// Bytes that are a whole value in themselves.
    pub(crate) fn encoded(&mut self, value: &[u8]) {
        self.0.extend_from_slice(value);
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
        self.writer().bulk(bytes);
    }

    /// A range of a string, as a bulk string.
    #[inline]
    pub(crate) fn text(&mut self, text: Text<'_>, range: Range<usize>) {
        self.bulk(&text.bytes_of(range));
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
    pub(crate) const fn check(&self) -> Result<(), Failure> {
        if self.len() > ELEMENTS_BYTES_MAX { Err(TOO_LONG) } else { Ok(()) }
    }

    const fn writer(&mut self) -> Writer<'_> {
        Writer::new(&mut self.0, Protocol::Resp3)
    }
}
