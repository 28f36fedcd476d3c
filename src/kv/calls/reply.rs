//! Replies in RESP3, as they are remembered and sent.

use sunstar_base::decimal::Decimal;
use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_meter as meter;

use super::failure::{Failure, fixed_limit};
use super::float;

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

    /// All of it.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// How many bytes there are.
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

    /// A short text of ours.
    pub(crate) fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// That it is done.
    pub(crate) fn ok(&mut self) {
        self.simple("OK");
    }

    /// An error: a code, and words for people. Line ends in it become spaces.
    pub(crate) fn error(&mut self, text: &str) {
        let text = text.replace(['\r', '\n'], " ");
        self.line(b'-', text.as_bytes());
    }

    /// A number.
    pub(crate) fn integer(&mut self, number: i64) {
        self.line(b':', Decimal::new(number).as_slice());
    }

    /// A count of things in memory.
    pub(crate) fn count(&mut self, count: usize) {
        self.sized(b':', count);
    }

    /// Bytes.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        meter::charge_bytes(4, bytes.len());
        self.sized(b'$', bytes.len());
        self.0.extend_from_slice(bytes);
        self.0.extend_from_slice(b"\r\n");
    }

    /// Nothing.
    pub(crate) fn null(&mut self) {
        self.line(b'_', b"");
    }

    /// Bytes, or nothing.
    pub(crate) fn maybe_bulk(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Begins an array of so many values.
    pub(crate) fn array(&mut self, values: usize) {
        self.sized(b'*', values);
    }

    /// Begins a map of so many pairs.
    pub(crate) fn map(&mut self, pairs: usize) {
        self.sized(b'%', pairs);
    }

    /// The same, but each pair is an array in RESP2.
    pub(crate) fn nested_map(&mut self, pairs: usize) {
        self.0.push(b'%');
        self.sized(b'+', pairs);
    }

    /// Begins a set of so many members.
    pub(crate) fn set(&mut self, members: usize) {
        self.sized(b'~', members);
    }

    /// Begins an array of so many arrays of two, which is one flat array in RESP2.
    pub(crate) fn pairs(&mut self, pairs: usize) {
        self.0.push(b'*');
        self.sized(b'+', pairs);
    }

    /// Nothing, where RESP2 has a null array.
    pub(crate) fn null_array(&mut self) {
        self.line(b'*', b"-1");
    }

    pub(crate) fn double(&mut self, number: f64) {
        meter::charge(40);
        self.line(b',', float::text(number).as_bytes());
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

    #[inline]
    fn sized(&mut self, kind: u8, size: usize) {
        match u8::try_from(size) {
            Ok(size @ ..10) => self.0.extend_from_slice(&[kind, b'0' + size, b'\r', b'\n']),
            _ => self.line(kind, Decimal::new((size as u64).cast_signed()).as_slice()),
        }
    }

    #[inline]
    fn line(&mut self, kind: u8, text: &[u8]) {
        self.0.push(kind);
        self.0.extend_from_slice(text);
        self.0.extend_from_slice(b"\r\n");
    }
}
