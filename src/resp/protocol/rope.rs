//! Ropes: requests and replies that stay in the several buffers in which they arrived, because they may be too long to
//! copy in one event-loop turn.

use std::ops::{Deref, Range};
use std::rc::Rc;

use sunstar_pool::{MemoryCharge, Part, Pool};

/// Up to this size in bytes, a piece costs less to copy than to share.
const COPIED_PIECE_BYTES_MAX: usize = 64;

/// The size at which a rope starts a new tail buffer, which bounds the bytes that a reallocation moves.
const TAIL_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Debug)]
pub(crate) struct SharedBytes {
    buffer: Rc<(Vec<u8>, MemoryCharge)>,
    range: Range<usize>,
}

/// A byte sequence stored in several buffers. Each call argument and reply token lies within one buffer. The
/// exceptions: an argument's length prefix may be in another buffer, and a nested call may span any number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rope {
    /// The shared pieces, each with the position of its end in the rope.
    pieces: Vec<(SharedBytes, usize)>,
    /// The rope's own buffer, which holds the bytes after the shared pieces.
    tail_buffer: Vec<u8>,
}

impl SharedBytes {
    /// Bytes that count against the pool's long part for as long as any of them is held.
    pub(crate) fn charged_as_long(bytes: Vec<u8>, pool: &Pool) -> Self {
        Self::charged(bytes, pool.charge(Part::Long, 0))
    }

    /// Messages that count against the pool for as long as any client holds them.
    pub(crate) fn charged_as_pushed(bytes: Vec<u8>, pool: &Pool) -> Self {
        Self::charged(bytes, pool.charge(Part::Pushed, 0))
    }

    /// Bytes that count against the part of `charge` for as long as any of them is held.
    pub(crate) fn charged(bytes: Vec<u8>, mut charge: MemoryCharge) -> Self {
        // Spare capacity is given back by the caller, or was never written and so takes no RAM.
        charge.set(bytes.len());
        Self { range: 0..bytes.len(), buffer: Rc::new((bytes, charge)) }
    }

    pub(crate) fn slice(&self, range: Range<usize>) -> Self {
        assert!(range.end <= self.range.len(), "{range:?} of {} bytes", self.range.len());
        let range = self.range.start + range.start..self.range.start + range.end;
        Self { buffer: self.buffer.clone(), range }
    }

    /// Turns `part`, a slice that was borrowed from these bytes, into a reference-counted slice.
    pub(crate) fn slice_ref(&self, part: &[u8]) -> Self {
        let start = part.as_ptr().addr() - self.as_ptr().addr();
        self.slice(start..start + part.len())
    }

    pub(crate) fn is_unique(&self) -> bool {
        Rc::strong_count(&self.buffer) == 1
    }

    /// Returns the whole buffer and this slice's range in it, if the slice [is the only reference](Self::is_unique).
    pub(crate) fn into_buffer(self) -> Option<(Vec<u8>, Range<usize>)> {
        Rc::into_inner(self.buffer).map(|(bytes, _)| (bytes, self.range))
    }
}

impl Deref for SharedBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.buffer.0[self.range.clone()]
    }
}

impl From<Vec<u8>> for SharedBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self { range: 0..bytes.len(), buffer: Rc::new((bytes, MemoryCharge::default())) }
    }
}

impl Rope {
    pub(crate) fn len(&self) -> usize {
        self.pieces_len() + self.tail_buffer.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffer for appending a few whole arguments or tokens.
    pub(crate) fn tail_buffer(&mut self) -> &mut Vec<u8> {
        if self.tail_buffer.len() >= TAIL_BYTES_MAX {
            self.freeze_tail();
        }
        &mut self.tail_buffer
    }

    /// Appends the length of an argument, whose bytes are to follow.
    pub(crate) fn push_argument_length(&mut self, length: usize) {
        let length = u32::try_from(length).expect("calls are far below 4 GiB");
        self.tail_buffer().extend_from_slice(&length.to_le_bytes());
    }

    pub(crate) fn push(&mut self, piece: SharedBytes) {
        if piece.len() <= COPIED_PIECE_BYTES_MAX {
            return self.tail_buffer().extend_from_slice(&piece);
        }
        self.freeze_tail();
        let end = self.pieces_len() + piece.len();
        self.pieces.push((piece, end));
    }

    pub(crate) fn append(&mut self, other: &Self) {
        self.append_range(other, 0..other.len());
    }

    /// Appends a range of `other`. Bytes in its unshared tail buffer are copied.
    pub(crate) fn append_range(&mut self, other: &Self, mut range: Range<usize>) {
        while !range.is_empty() {
            let (piece, bytes) = other.contiguous_prefix(range.clone());
            match piece {
                Some(piece) if bytes.len() > COPIED_PIECE_BYTES_MAX => {
                    self.push(piece.slice_ref(bytes));
                }
                _ => self.tail_buffer().extend_from_slice(bytes),
            }
            range.start += bytes.len();
        }
    }

    /// Moves the bytes of the writable tail buffer into a new immutable, reference-counted piece.
    pub(crate) fn freeze_tail(&mut self) {
        if !self.tail_buffer.is_empty() {
            let end = self.len();
            self.pieces.push((std::mem::take(&mut self.tail_buffer).into(), end));
        }
    }

    /// The memory that the rope takes beside the bytes of its shared pieces.
    pub(crate) fn overhead_bytes(&self) -> usize {
        self.pieces.capacity() * size_of::<(SharedBytes, usize)>() + self.tail_buffer.capacity()
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        let open = (!self.tail_buffer.is_empty()).then_some(&self.tail_buffer[..]);
        self.pieces.iter().map(|(piece, _)| &piece[..]).chain(open)
    }

    pub(crate) fn write_to(&self, bytes: &mut Vec<u8>) {
        self.chunks().for_each(|chunk| bytes.extend_from_slice(chunk));
    }

    pub(crate) fn into_pieces(mut self) -> Vec<SharedBytes> {
        self.freeze_tail();
        self.pieces.into_iter().map(|(piece, _)| piece).collect()
    }

    /// Calls `visit` with the rope's bytes in one piece. Only for a short rope, because they may be copied.
    pub(crate) fn with_bytes<R>(&self, visit: impl FnOnce(&[u8]) -> R) -> R {
        match &self.pieces[..] {
            [] => visit(&self.tail_buffer),
            [(only, _)] if self.tail_buffer.is_empty() => visit(only),
            _ => visit(&self.chunks().collect::<Vec<_>>().concat()),
        }
    }

    /// Returns the bytes in `range`, which must lie within one buffer, as every single argument does.
    pub(crate) fn get(&self, range: Range<usize>) -> &[u8] {
        let bytes = self.contiguous_prefix(range.clone()).1;
        assert_eq!(bytes.len(), range.len(), "an argument lies in one buffer");
        bytes
    }

    /// Returns the byte range of each length-prefixed argument of the command that is encoded at `range`.
    pub(crate) fn arguments(&self, mut range: Range<usize>) -> impl Iterator<Item = Range<usize>> {
        std::iter::from_fn(move || {
            let length = self.contiguous_prefix(range.clone()).1.first_chunk()?;
            let start = range.start + length.len();
            range.start = start + u32::from_le_bytes(*length) as usize;
            Some(start..range.start)
        })
    }

    fn pieces_len(&self) -> usize {
        self.pieces.last().map_or(0, |&(_, end)| end)
    }

    /// Returns the leading bytes of `range` that lie in one buffer, and that buffer if it is a shared piece.
    fn contiguous_prefix(&self, range: Range<usize>) -> (Option<&SharedBytes>, &[u8]) {
        let at = self.pieces.partition_point(|&(_, end)| end <= range.start);
        let (piece, bytes) = match self.pieces.get(at) {
            Some((piece, end)) => (Some(piece), &piece[piece.len() - (end - range.start)..]),
            None => (None, &self.tail_buffer[range.start - self.pieces_len()..]),
        };
        (piece, &bytes[..bytes.len().min(range.len())])
    }
}

impl From<Vec<u8>> for Rope {
    fn from(tail_buffer: Vec<u8>) -> Self {
        Self { pieces: Vec::new(), tail_buffer }
    }
}

impl From<SharedBytes> for Rope {
    fn from(piece: SharedBytes) -> Self {
        let end = piece.len();
        Self { pieces: vec![(piece, end)], tail_buffer: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::{call_of, push_argument};

    use super::*;

    #[test]
    fn arguments_are_found_in_any_piece() {
        let mut random = fastrand::Rng::with_seed(1);
        let words: Vec<Vec<u8>> =
            (0..200).map(|byte| vec![byte; [0, 3, 70, 40_000][random.usize(..4)]]).collect();
        let mut rope = Rope::default();
        for word in &words {
            if random.bool() {
                push_argument(rope.tail_buffer(), word);
            } else {
                rope.push_argument_length(word.len());
                rope.push(word.clone().into());
            }
        }
        let mut copy = Rope::default();
        for (range, word) in rope.arguments(0..rope.len()).zip(&words) {
            assert_eq!(rope.get(range.clone()), word);
            copy.append_range(&rope, range.start - 4..range.end);
        }
        assert!(copy.with_bytes(|bytes| bytes == call_of(&words)));
    }

    #[test]
    fn a_buffer_is_charged_until_its_last_part_is_dropped() {
        let pool = Pool::new(0, 1);
        let whole = SharedBytes::charged_as_long(vec![0; 1_000], &pool);
        let part = whole.slice(10..20);
        drop(whole);
        assert_eq!((pool.total_used(), part.is_unique()), (1_000, true));
        assert_eq!(part.into_buffer().map(|(_, range)| range), Some(10..20));
        assert_eq!(pool.total_used(), 0);
    }
}
