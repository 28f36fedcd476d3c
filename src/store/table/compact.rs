//! A key, its value and its expiry in 40 bytes, with storage on the heap only when they are long.
//!
//! Key and content are one run of bytes. Held in place it costs no allocation, no pointer to follow and no
//! allocator overhead; otherwise it costs one of each. The expiry is always held in place, so that a search for
//! what is due follows no pointer.
//!
//! A write beside a snapshot clones all entries of its block. So clones share a long run, and only the one that is written
//! gets new storage.

use std::rc::Rc;
use std::{iter, mem};

use crate::allocation::allocated;
use crate::collection::{Kind, Large};
use crate::string::LongString;

/// Bytes held in place, at most. An expiry takes the last [`EXPIRY_BYTES`] of them.
pub(crate) const INLINE_MAX: usize = 35;

pub(crate) const EXPIRY_BYTES: usize = size_of::<u64>();

/// Heap storage comes in multiples of it, as allocators hand it out.
const GRAIN: usize = 16;

/// Clones copy a shorter run, which costs about as much as to count its references.
pub(crate) const COUNTED_MIN: usize = 256;

/// What `Rc` stores before its value.
const COUNTS_BYTES: usize = 2 * size_of::<usize>();

const _: () = assert!(size_of::<Compact>() == 40, "tag, lengths and bytes share five words");

/// The key is the first `key` bytes, and the content runs from there to `end`. `kind` is `None` for a string.
///
/// It has no room to say whether there is an expiry. So its owner knows, and passes the expiry to each change; 0 is none.
#[derive(Clone)]
pub(crate) enum Compact {
    Inline { kind: Option<Kind>, database: u8, key: u8, end: u8, bytes: [u8; INLINE_MAX] },
    Heap { kind: Option<Kind>, database: u8, key: u32, end: u32, expiry: u64, storage: Box<[u8]> },
    Counted { kind: Option<Kind>, database: u8, key: u32, end: u32, expiry: u64, storage: Rc<[u8]> },
    Shared { kind: Option<Kind>, database: u8, expiry: u64, key: Box<[u8]>, value: Box<Beside> },
}

/// A value that clones share, which is held beside the key. There is no content then.
#[derive(Clone)]
pub(crate) enum Beside {
    Collection(Large),
    String(LongString),
}

impl Compact {
    /// No bytes.
    pub(crate) const EMPTY: Self =
        Self::Inline { kind: None, database: 0, key: 0, end: 0, bytes: [0; INLINE_MAX] };

    /// A copy of `key` and `content`.
    pub(crate) fn new(kind: Option<Kind>, key: &[u8], content: &[u8], expiry: u64) -> Self {
        let end = key.len() + content.len();
        if !fits_inline(end, expiry) {
            return Self::on_heap(kind, [key, content, &[]], expiry, end);
        }
        let mut bytes = [0; INLINE_MAX];
        write_expiry(&mut bytes, expiry);
        bytes[..key.len()].copy_from_slice(key);
        bytes[key.len()..end].copy_from_slice(content);
        Self::Inline { kind, database: 0, key: short(key.len()), end: short(end), bytes }
    }

    #[inline]
    pub(crate) const fn kind(&self) -> Option<Kind> {
        let (Self::Inline { kind, .. }
        | Self::Heap { kind, .. }
        | Self::Counted { kind, .. }
        | Self::Shared { kind, .. }) = self;
        *kind
    }

    #[inline]
    pub(crate) const fn database(&self) -> u8 {
        let (Self::Inline { database, .. }
        | Self::Heap { database, .. }
        | Self::Counted { database, .. }
        | Self::Shared { database, .. }) = self;
        *database
    }

    #[inline]
    pub(crate) const fn in_database(mut self, number: u8) -> Self {
        let (Self::Inline { database, .. }
        | Self::Heap { database, .. }
        | Self::Counted { database, .. }
        | Self::Shared { database, .. }) = &mut self;
        *database = number;
        self
    }

    #[inline]
    pub(crate) const fn is_inline(&self) -> bool {
        matches!(self, Self::Inline { .. })
    }

    /// The expiry, if the last change had one.
    #[inline]
    pub(crate) const fn expiry(&self) -> u64 {
        match self {
            Self::Inline { bytes, .. } => u64::from_le_bytes(*bytes.last_chunk().expect(HAS_ROOM)),
            Self::Heap { expiry, .. }
            | Self::Counted { expiry, .. }
            | Self::Shared { expiry, .. } => *expiry,
        }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Inline { key, bytes, .. } => &bytes[..usize::from(*key)],
            Self::Heap { key, storage, .. } => &storage[..*key as usize],
            Self::Counted { key, storage, .. } => &storage[..*key as usize],
            Self::Shared { key, .. } => key,
        }
    }

    #[inline]
    pub(crate) fn content(&self) -> &[u8] {
        match self {
            Self::Inline { key, end, bytes, .. } => &bytes[usize::from(*key)..usize::from(*end)],
            Self::Heap { key, end, storage, .. } => &storage[*key as usize..*end as usize],
            Self::Counted { key, end, storage, .. } => &storage[*key as usize..*end as usize],
            Self::Shared { .. } => &[],
        }
    }

    #[inline]
    pub(crate) fn content_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Inline { key, end, bytes, .. } => {
                &mut bytes[usize::from(*key)..usize::from(*end)]
            }
            Self::Heap { key, end, storage, .. } => &mut storage[*key as usize..*end as usize],
            Self::Counted { key, end, storage, .. } => {
                &mut Rc::make_mut(storage)[*key as usize..*end as usize]
            }
            Self::Shared { .. } => &mut [],
        }
    }

    /// Key and content.
    #[inline]
    pub(crate) fn run(&self) -> &[u8] {
        match self {
            Self::Inline { end, bytes, .. } => &bytes[..usize::from(*end)],
            Self::Heap { end, storage, .. } => &storage[..*end as usize],
            Self::Counted { end, storage, .. } => &storage[..*end as usize],
            Self::Shared { key, .. } => key,
        }
    }

    /// Bytes of key and content.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline { end, .. } => usize::from(*end),
            Self::Heap { end, .. } | Self::Counted { end, .. } => *end as usize,
            Self::Shared { key, .. } => key.len(),
        }
    }

    #[inline]
    pub(crate) fn beside(&self) -> Option<&Beside> {
        if let Self::Shared { value, .. } = self { Some(value) } else { None }
    }

    #[inline]
    pub(crate) fn beside_mut(&mut self) -> Option<&mut Beside> {
        if let Self::Shared { value, .. } = self { Some(value) } else { None }
    }

    /// Takes a shared value out. Only [`Self::set`] or [`Self::set_beside`] may follow.
    pub(crate) fn take_beside(&mut self) -> Option<Beside> {
        Some(mem::replace(self.beside_mut()?, Beside::String(LongString::new())))
    }

    /// Replaces all but the key by a shared value.
    pub(crate) fn set_beside(&mut self, new: Beside, new_expiry: u64) {
        let new_kind = if let Beside::Collection(large) = &new { Some(large.kind()) } else { None };
        if let Self::Shared { kind, expiry, value, .. } = self {
            (*kind, *expiry, **value) = (new_kind, new_expiry, new);
        } else {
            let (database, key, value) = (self.database(), self.key().into(), Box::new(new));
            *self = Self::Shared { kind: new_kind, database, expiry: new_expiry, key, value };
        }
    }

    /// Replaces all but the key, in the storage at hand if that fits closely: only the content is counted.
    #[inline]
    pub(crate) fn set(&mut self, new_kind: Option<Kind>, content: &[u8], new_expiry: u64) {
        let new = self.key().len() + content.len();
        let is_inline = fits_inline(new, new_expiry);
        match self {
            Self::Inline { kind, end, bytes, .. } if is_inline => {
                (*kind, *end) = (new_kind, short(new));
                write_expiry(bytes, new_expiry);
            }
            Self::Heap { kind, end, expiry, storage, .. }
                if !is_inline && (new..=room_for(new)).contains(&storage.len()) =>
            {
                (*kind, *end, *expiry) = (new_kind, long(new), new_expiry);
            }
            Self::Counted { kind, end, expiry, storage, .. }
                if is_own(storage) && (new..=room_for(new)).contains(&storage.len()) =>
            {
                (*kind, *end, *expiry) = (new_kind, long(new), new_expiry);
            }
            _ => {
                let new = Self::new(new_kind, self.key(), content, new_expiry);
                return *self = new.in_database(self.database());
            }
        }
        self.content_mut().copy_from_slice(content);
    }

    /// Replaces the expiry alone.
    pub(crate) fn set_expiry(&mut self, new: u64) {
        let is_inline = fits_inline(self.len(), new);
        match self {
            Self::Inline { bytes, .. } if is_inline => write_expiry(bytes, new),
            Self::Heap { expiry, .. } | Self::Counted { expiry, .. } if !is_inline => *expiry = new,
            Self::Shared { expiry, .. } => *expiry = new,
            _ => self.rebuild(self.content().len(), new),
        }
    }

    /// Puts `tail` behind the content; storage grows by a fraction, so that many appends cost a few copies each
    /// on average.
    pub(crate) fn append(&mut self, tail: &[u8], expiry: u64) {
        let old = self.len();
        let new = old + tail.len();
        match self {
            Self::Inline { end, bytes, .. } if fits_inline(new, expiry) => {
                bytes[old..new].copy_from_slice(tail);
                *end = short(new);
            }
            Self::Heap { end, storage, .. } => {
                if new > storage.len() {
                    grow(storage, room_for(new));
                }
                storage[old..new].copy_from_slice(tail);
                *end = long(new);
            }
            Self::Counted { end, storage, .. } if new <= storage.len() => {
                Rc::make_mut(storage)[old..new].copy_from_slice(tail);
                *end = long(new);
            }
            _ => {
                let parts = [self.key(), self.content(), tail];
                *self = Self::on_heap(self.kind(), parts, expiry, room_for(new))
                    .in_database(self.database());
            }
        }
    }

    /// Keeps the first `length` bytes of the content.
    pub(crate) fn truncate(&mut self, length: usize, expiry: u64) {
        let new = self.key().len() + length;
        match self {
            Self::Heap { end, storage, .. } if storage.len() <= room_for(room_for(new)) => {
                *end = long(new);
            }
            Self::Counted { end, storage, .. } if storage.len() <= room_for(room_for(new)) => {
                *end = long(new);
            }
            _ => self.rebuild(length, expiry),
        }
    }

    /// Moves the key and the first `length` bytes of the content to where they fit.
    fn rebuild(&mut self, length: usize, expiry: u64) {
        *self = Self::new(self.kind(), self.key(), &self.content()[..length], expiry)
            .in_database(self.database());
    }

    /// A copy of `parts`, the key first, with room for `room` bytes or a little more.
    fn on_heap(kind: Option<Kind>, parts: [&[u8]; 3], expiry: u64, room: usize) -> Self {
        let room = room.next_multiple_of(GRAIN);
        let (key, end) = (long(parts[0].len()), long(parts.iter().map(|it| it.len()).sum()));
        if is_counted(room) {
            let mut storage: Rc<[u8]> = iter::repeat_n(0, room).collect();
            parts.into_iter().fold(Rc::make_mut(&mut storage), |free, part| {
                let (filled, rest) = free.split_at_mut(part.len());
                filled.copy_from_slice(part);
                rest
            });
            return Self::Counted { kind, database: 0, key, end, expiry, storage };
        }
        let mut storage = Vec::with_capacity(room);
        for part in parts {
            storage.extend_from_slice(part);
        }
        storage.resize(room, 0);
        Self::Heap { kind, database: 0, key, end, expiry, storage: storage.into_boxed_slice() }
    }

    /// Whether both hold their runs in the same storage.
    pub(crate) fn shares_run(&self, other: &Self) -> bool {
        matches!(
            (self, other),
            (Self::Counted { storage: own, .. }, Self::Counted { storage, .. }) if Rc::ptr_eq(own, storage)
        )
    }
}

/// Whether clones share storage of this size. The counts must fit into what the allocator adds anyway: replicas refuse
/// commands by an entry's footprint, which knows nothing of them.
fn is_counted(room: usize) -> bool {
    room >= COUNTED_MIN && (room + COUNTS_BYTES) as u64 <= allocated(room as u64)
}

#[inline]
fn is_own(storage: &Rc<[u8]>) -> bool {
    Rc::strong_count(storage) == 1
}

const HAS_ROOM: &str = "an expiry is shorter than what is held in place";

#[inline]
const fn fits_inline(bytes: usize, expiry: u64) -> bool {
    bytes <= if expiry == 0 { INLINE_MAX } else { INLINE_MAX - EXPIRY_BYTES }
}

/// Without an expiry the bytes stay, because they may be content.
#[inline]
const fn write_expiry(bytes: &mut [u8; INLINE_MAX], expiry: u64) {
    if expiry != 0 {
        *bytes.last_chunk_mut().expect(HAS_ROOM) = expiry.to_le_bytes();
    }
}

/// Storage that so many bytes may take.
#[inline]
const fn room_for(bytes: usize) -> usize {
    bytes + bytes / 8 + GRAIN
}

/// Gives `storage` room for `room` bytes or a little more.
fn grow(storage: &mut Box<[u8]>, room: usize) {
    let room = room.next_multiple_of(GRAIN);
    let mut bytes = mem::take(storage).into_vec();
    bytes.reserve_exact(room - bytes.len());
    bytes.resize(room, 0);
    *storage = bytes.into_boxed_slice();
}

#[inline]
fn short(length: usize) -> u8 {
    u8::try_from(length).expect("at most INLINE_MAX")
}

#[inline]
fn long(length: usize) -> u32 {
    u32::try_from(length).expect("keys and values are bounded far below 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_what_a_vector_would() {
        let mut rng = fastrand::Rng::with_seed(7);
        let (mut compact, mut model) = (Compact::new(None, b"key", b"", 0), Vec::new());
        let (mut expiry, mut kept) = (0, (compact.clone(), Vec::new()));
        for step in 0..20_000 {
            let length_max = if step / 100 % 2 == 0 { 50 } else { 3 * COUNTED_MIN };
            let content: Vec<u8> = (0..rng.usize(..length_max)).map(|_| rng.u8(..)).collect();
            let other = if rng.bool() { 0 } else { rng.u64(1..) };
            match rng.u8(..9) {
                0..3 => {
                    compact.set(None, &content, other);
                    (model, expiry) = (content, other);
                }
                3..5 => {
                    compact.set_expiry(other);
                    expiry = other;
                }
                5 => {
                    model.truncate(content.len());
                    compact.truncate(model.len(), expiry);
                }
                6 => {
                    compact.content_mut().reverse();
                    model.reverse();
                }
                _ => {
                    compact.append(&content[..content.len() / 4], expiry);
                    model.extend_from_slice(&content[..content.len() / 4]);
                }
            }
            let copy = compact.clone();
            assert_eq!((copy.key(), copy.content()), (&b"key"[..], &model[..]), "step {step}");
            assert!(expiry == 0 || copy.expiry() == expiry, "step {step}");
            assert_eq!(kept.0.content(), kept.1, "step {step} has changed a clone");
            if rng.bool() {
                kept = (copy, model.clone());
            }
        }
    }

    #[test]
    fn clones_share_a_long_run_if_that_takes_no_more_memory() {
        let is_shared = |length| {
            let compact = Compact::new(None, &[1; 16], &vec![2; length], 0);
            compact.clone().shares_run(&compact)
        };
        assert_eq!([128, 992, 993, 1_024].map(is_shared), [false, true, false, true]);
    }

    #[test]
    fn storage_is_reused_while_it_fits_and_given_back_when_much_is_unused() {
        let room = |compact: &Compact| match compact {
            Compact::Heap { storage, .. } => storage.len(),
            Compact::Counted { storage, .. } => storage.len(),
            _ => 0,
        };
        let mut compact = Compact::new(None, b"key", &[1; 1000], 0);
        let before = compact.content().as_ptr();
        compact.set(None, &[2; 900], 0);
        compact.set_expiry(5);
        assert_eq!(compact.content().as_ptr(), before, "reused");
        compact.set(None, &[3; 100], 0);
        assert_eq!(room(&compact), 112);
        compact.set(None, &[4; 29], 5);
        assert_eq!(room(&compact), 32, "an expiry takes none");
        compact.set_expiry(0);
        assert_eq!(room(&compact), 0);
    }
}
