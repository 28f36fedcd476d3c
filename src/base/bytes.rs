//! Byte buffers that are aligned to eight bytes, so that FlatBuffers in them can be read in place.
//!
//! The FlatBuffers verifier refuses a table at a misaligned address. If an entry were stored in a plain `Vec<u8>`, some
//! replicas might fail to read it, so these types guarantee alignment.

use std::ops::Deref;
use std::rc::Rc;
use std::{fmt, iter};

const WORD_BYTES: usize = 8;

/// The minimum size of a buffer that [`Bytes`] takes ownership of instead of copying.
const ZERO_COPY_BYTES_MIN: usize = 1 << 10;

/// A growable byte buffer whose first byte is aligned to eight bytes.
#[derive(Clone, Default)]
pub struct AlignedBuf {
    /// Storage; `words.len() * 8 >= length`.
    words: Vec<u64>,
    /// Bytes in use.
    length: usize,
}

impl AlignedBuf {
    /// An empty buffer.
    #[must_use]
    pub const fn new() -> Self {
        Self { words: Vec::new(), length: 0 }
    }

    /// An empty buffer with room for `bytes` bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { words: Vec::with_capacity(bytes.div_ceil(WORD_BYTES)), length: 0 }
    }

    /// A buffer holding a copy of `bytes`.
    pub fn copy_of(bytes: &[u8]) -> Self {
        let mut buffer = Self::with_capacity(bytes.len());
        buffer.extend_from_slice(bytes);
        buffer
    }

    /// The bytes in use.
    pub fn as_slice(&self) -> &[u8] {
        &bytemuck::cast_slice(&self.words)[..self.length]
    }

    /// Returns the contents as a mutable slice.
    pub fn as_mut_slice(&mut self) -> &mut [u8] {
        &mut bytemuck::cast_slice_mut(&mut self.words)[..self.length]
    }

    /// Appends a copy of `bytes`.
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        let start = self.length;
        // Fast path for whole aligned words, such as frames: append without zero-filling first.
        if start.is_multiple_of(WORD_BYTES)
            && let Ok(words) = bytemuck::try_cast_slice(bytes)
        {
            self.words.extend_from_slice(words);
            self.length += bytes.len();
            return;
        }
        self.resize(start + bytes.len());
        self.as_mut_slice()[start..].copy_from_slice(bytes);
    }

    /// Appends zeros until the length is a multiple of eight.
    pub fn pad_to_word(&mut self) {
        self.resize(self.length.next_multiple_of(WORD_BYTES));
    }

    /// Sets the length, filling new bytes with zeros.
    pub fn resize(&mut self, length: usize) {
        let old = self.length;
        self.words.resize(length.div_ceil(WORD_BYTES), 0);
        self.length = length;
        if length < old {
            // Clear stale bytes in the last word, because growing the buffer later must yield zeros.
            let tail = length.div_ceil(WORD_BYTES) * WORD_BYTES;
            bytemuck::cast_slice_mut::<u64, u8>(&mut self.words)[length..tail].fill(0);
        }
    }

    /// Removes the first `count` bytes, moving the rest to the front.
    ///
    /// # Panics
    /// If `count` exceeds the length.
    pub fn consume(&mut self, count: usize) {
        let length = self.length;
        assert!(count <= length, "consume {count} of {length}");
        self.as_mut_slice().copy_within(count.., 0);
        self.resize(length - count);
    }

    /// Empties the buffer, but keeps its allocation.
    pub fn clear(&mut self) {
        self.resize(0);
    }

    /// Returns the allocated size in bytes.
    pub fn capacity(&self) -> usize {
        self.words.capacity() * WORD_BYTES
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.as_slice()
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AlignedBuf({} bytes)", self.length)
    }
}

impl PartialEq for AlignedBuf {
    fn eq(&self, other: &Self) -> bool {
        self.as_slice() == other.as_slice()
    }
}

impl Eq for AlignedBuf {}

/// Immutable bytes shared within one core: an entry's payload, held by the Raft log, the log write,
/// the messages to followers and the state machine at once. Cloning copies a pointer.
///
/// The reference count is not atomic, because the value never leaves its core.
#[derive(Clone, Default)]
pub struct Bytes {
    storage: Storage,
    length: usize,
}

/// The backing memory of `Bytes`. Small payloads share one allocation with their reference count, because a second
/// allocation usually costs a CPU cache miss.
#[derive(Clone)]
enum Storage {
    /// The data and its reference count in a single allocation.
    Copied(Rc<[u64]>),
    /// A buffer that was moved in without copying. `None` means empty; a separate variant would enlarge the enum.
    OwnedBuffer(Option<Rc<AlignedBuf>>),
}

const _: () = assert!(size_of::<Bytes>() == 3 * size_of::<usize>());

impl Default for Storage {
    fn default() -> Self {
        Self::OwnedBuffer(None)
    }
}

impl Bytes {
    /// Creates an empty value without allocating.
    #[must_use]
    pub const fn new() -> Self {
        Self { storage: Storage::OwnedBuffer(None), length: 0 }
    }

    /// A copy of `bytes`.
    pub fn copy_of(bytes: &[u8]) -> Self {
        if let Ok(words) = bytemuck::try_cast_slice(bytes) {
            return Self::from_words(words, bytes.len());
        }
        let mut words: Rc<[u64]> = iter::repeat_n(0, bytes.len().div_ceil(WORD_BYTES)).collect();
        let unique = Rc::get_mut(&mut words).expect("nobody else has it yet");
        bytemuck::cast_slice_mut(unique)[..bytes.len()].copy_from_slice(bytes);
        Self { storage: Storage::Copied(words), length: bytes.len() }
    }

    /// Returns the length in bytes.
    #[inline]
    pub const fn len(&self) -> usize {
        self.length
    }

    /// Whether the length is zero.
    #[inline]
    pub const fn is_empty(&self) -> bool {
        self.length == 0
    }

    fn from_words(words: &[u64], length: usize) -> Self {
        if length == 0 {
            Self::new()
        } else {
            Self { storage: Storage::Copied(words.into()), length }
        }
    }
}

/// Copies the contents, so that the buffer can be reused.
impl From<&AlignedBuf> for Bytes {
    fn from(buffer: &AlignedBuf) -> Self {
        Self::from_words(&buffer.words, buffer.length)
    }
}

/// Takes ownership of a large buffer. One with spare capacity is copied, because memory accounting uses the length.
impl From<AlignedBuf> for Bytes {
    fn from(buffer: AlignedBuf) -> Self {
        let length = buffer.length;
        if length < ZERO_COPY_BYTES_MIN || buffer.capacity() - length > ZERO_COPY_BYTES_MIN / 16 {
            return Self::from(&buffer);
        }
        Self { storage: Storage::OwnedBuffer(Some(Rc::new(buffer))), length }
    }
}

impl Deref for Bytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        let words: &[u64] = match &self.storage {
            Storage::Copied(words) => words,
            Storage::OwnedBuffer(Some(buffer)) => &buffer.words,
            Storage::OwnedBuffer(None) => &[],
        };
        &bytemuck::cast_slice(words)[..self.length]
    }
}

impl PartialEq for Bytes {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Bytes {}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match std::str::from_utf8(self) {
            Ok(text) if text.len() <= 64 => write!(f, "{text:?}"),
            _ => write!(f, "Bytes({} bytes)", self.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_equal_and_aligned_whatever_their_length() {
        let text: Vec<u8> = (0..100).collect();
        for length in 0..text.len() {
            let bytes = Bytes::copy_of(&text[..length]);
            assert_eq!(&bytes[..], &text[..length]);
            assert_eq!(bytes, Bytes::from(AlignedBuf::copy_of(&text[..length])));
            assert!(length == 0 || bytes.as_ptr().align_offset(WORD_BYTES) == 0, "{length}");
        }
    }

    #[test]
    fn only_large_full_buffers_are_moved_without_copying() {
        let cases = [(4099, 4147, true), (4099, 8192, false), (99, 99, false)];
        for (length, capacity, is_adopted) in cases {
            let (mut buffer, text) = (AlignedBuf::with_capacity(capacity), vec![7; length]);
            buffer.extend_from_slice(&text);
            let address = buffer.as_ptr();
            let bytes = Bytes::from(buffer);
            assert_eq!((&bytes[..], bytes.as_ptr() == address), (&text[..], is_adopted));
        }
    }

    #[test]
    fn appending_preserves_existing_contents() {
        let (mut buffer, mut expected) = (AlignedBuf::new(), Vec::new());
        let source = AlignedBuf::copy_of(&(0..=255).collect::<Vec<u8>>());
        for (start, length) in [(0, 16), (8, 40), (1, 8), (0, 3), (0, 8), (16, 5), (8, 0), (0, 64)]
        {
            buffer.extend_from_slice(&source[start..start + length]);
            expected.extend_from_slice(&source[start..start + length]);
            assert_eq!(&buffer[..], &expected[..], "{length} bytes from {start} on");
        }
    }

    #[test]
    fn growing_after_shrinking_fills_with_zeros() {
        let mut buffer = AlignedBuf::copy_of(b"0123456789");
        buffer.resize(3);
        buffer.resize(10);
        assert_eq!(&buffer[..], b"012\0\0\0\0\0\0\0");
    }

    #[test]
    fn consuming_keeps_the_rest_aligned_at_the_front() {
        let mut buffer = AlignedBuf::copy_of(b"0123456789abcdef!");
        buffer.consume(16);
        assert_eq!(&buffer[..], b"!");
        assert_eq!(buffer.as_ptr().align_offset(WORD_BYTES), 0);
    }

    #[test]
    fn padding_reaches_the_next_word_and_stops() {
        let mut buffer = AlignedBuf::copy_of(b"123");
        buffer.pad_to_word();
        assert_eq!(&buffer[..], b"123\0\0\0\0\0");
        buffer.pad_to_word();
        assert_eq!(buffer.len(), 8);
    }
}
