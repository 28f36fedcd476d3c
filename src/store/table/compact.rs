//! A key and what it holds in 40 bytes, with storage on the heap only when they are long.
//!
//! Key and content are one run of bytes. Held in place it costs no allocation, no pointer to follow and no
//! allocator overhead; otherwise it costs one of each.

use crate::collection::{Kind, Large};
use crate::string::LongString;

/// Bytes held in place, at most.
pub(crate) const INLINE_MAX: usize = 35;

/// Heap storage comes in multiples of it, as allocators hand it out.
const GRAIN: usize = 16;

const _: () = assert!(size_of::<Compact>() == 40, "tag, lengths and bytes share five words");

/// The key is the first `key` bytes, and the content runs from there to `end`. `kind` is `None` for a string.
#[derive(Clone)]
pub(crate) enum Compact {
    Inline {
        kind: Option<Kind>,
        database: u8,
        key: u8,
        end: u8,
        bytes: [u8; INLINE_MAX],
    },
    Heap {
        kind: Option<Kind>,
        database: u8,
        key: u32,
        end: u32,
        storage: Box<[u8]>,
        beside: Option<Box<Beside>>,
    },
}

/// A value that clones share, which is held beside the content.
#[derive(Clone)]
pub(crate) enum Beside {
    Collection(Large),
    String(LongString),
}

impl Compact {
    /// No bytes.
    pub(crate) const EMPTY: Self =
        Self::Inline { kind: None, database: 0, key: 0, end: 0, bytes: [0; INLINE_MAX] };

    /// A copy of `key`, with `head` and `value` as its content.
    pub(crate) fn new(kind: Option<Kind>, key: &[u8], [head, value]: [&[u8]; 2]) -> Self {
        let end = key.len() + head.len() + value.len();
        if end > INLINE_MAX {
            return Self::on_heap(kind, [key, head, value], end);
        }
        let mut bytes = [0; INLINE_MAX];
        bytes[..key.len()].copy_from_slice(key);
        fill(&mut bytes[key.len()..end], [head, value]);
        Self::Inline { kind, database: 0, key: short(key.len()), end: short(end), bytes }
    }

    #[inline]
    pub(crate) const fn kind(&self) -> Option<Kind> {
        let (Self::Inline { kind, .. } | Self::Heap { kind, .. }) = self;
        *kind
    }

    #[inline]
    pub(crate) const fn database(&self) -> u8 {
        let (Self::Inline { database, .. } | Self::Heap { database, .. }) = self;
        *database
    }

    #[inline]
    pub(crate) const fn in_database(mut self, number: u8) -> Self {
        let (Self::Inline { database, .. } | Self::Heap { database, .. }) = &mut self;
        *database = number;
        self
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Inline { key, bytes, .. } => &bytes[..usize::from(*key)],
            Self::Heap { key, storage, .. } => &storage[..*key as usize],
        }
    }

    #[inline]
    pub(crate) fn content(&self) -> &[u8] {
        match self {
            Self::Inline { key, end, bytes, .. } => &bytes[usize::from(*key)..usize::from(*end)],
            Self::Heap { key, end, storage, .. } => &storage[*key as usize..*end as usize],
        }
    }

    #[inline]
    pub(crate) fn content_mut(&mut self) -> &mut [u8] {
        match self {
            Self::Inline { key, end, bytes, .. } => {
                &mut bytes[usize::from(*key)..usize::from(*end)]
            }
            Self::Heap { key, end, storage, .. } => &mut storage[*key as usize..*end as usize],
        }
    }

    /// Key and content.
    #[inline]
    pub(crate) fn run(&self) -> &[u8] {
        match self {
            Self::Inline { end, bytes, .. } => &bytes[..usize::from(*end)],
            Self::Heap { end, storage, .. } => &storage[..*end as usize],
        }
    }

    /// Bytes of key and content.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline { end, .. } => usize::from(*end),
            Self::Heap { end, .. } => *end as usize,
        }
    }

    #[inline]
    pub(crate) fn beside(&self) -> Option<&Beside> {
        if let Self::Heap { beside, .. } = self { beside.as_deref() } else { None }
    }

    #[inline]
    pub(crate) fn beside_mut(&mut self) -> Option<&mut Beside> {
        if let Self::Heap { beside, .. } = self { beside.as_deref_mut() } else { None }
    }

    pub(crate) fn take_beside(&mut self) -> Option<Beside> {
        if let Self::Heap { beside, .. } = self { beside.take().map(|it| *it) } else { None }
    }

    pub(crate) fn set_beside(&mut self, new: Beside) {
        if let Self::Heap { beside, .. } = self {
            *beside = Some(Box::new(new));
        } else {
            *self = Self::on_heap(self.kind(), [self.key(), self.content(), &[]], self.len())
                .in_database(self.database());
            self.set_beside(new);
        }
    }

    /// Replaces all but the key, in the storage at hand if that fits closely: only the content is counted.
    #[inline]
    pub(crate) fn set(&mut self, new_kind: Option<Kind>, content: [&[u8]; 2]) {
        let new = self.key().len() + content[0].len() + content[1].len();
        match self {
            Self::Inline { kind, end, .. } if new <= INLINE_MAX => {
                (*kind, *end) = (new_kind, short(new));
            }
            Self::Heap { kind, end, storage, beside, .. }
                if new > INLINE_MAX && (new..=room_for(new)).contains(&storage.len()) =>
            {
                (*kind, *end, *beside) = (new_kind, long(new), None);
            }
            _ => {
                return *self =
                    Self::new(new_kind, self.key(), content).in_database(self.database());
            }
        }
        fill(self.content_mut(), content);
    }

    /// Puts `tail` behind the content; storage grows by a fraction, so that many appends cost a few copies each
    /// on average.
    pub(crate) fn append(&mut self, tail: &[u8]) {
        let old = self.len();
        let new = old + tail.len();
        match self {
            Self::Inline { end, bytes, .. } if new <= INLINE_MAX => {
                bytes[old..new].copy_from_slice(tail);
                *end = short(new);
            }
            Self::Inline { .. } => {
                *self =
                    Self::on_heap(self.kind(), [self.key(), self.content(), tail], room_for(new))
                        .in_database(self.database());
            }
            Self::Heap { end, storage, .. } => {
                if new > storage.len() {
                    grow(storage, room_for(new));
                }
                storage[old..new].copy_from_slice(tail);
                *end = long(new);
            }
        }
    }

    /// Keeps the first `length` bytes of the content.
    pub(crate) fn truncate(&mut self, length: usize) {
        let new = self.key().len() + length;
        match self {
            Self::Heap { end, storage, .. } if storage.len() <= room_for(room_for(new)) => {
                *end = long(new);
            }
            _ => {
                *self = Self::new(self.kind(), self.key(), [&self.content()[..length], &[]])
                    .in_database(self.database());
            }
        }
    }

    /// A copy of `parts`, the key first, with room for `room` bytes or a little more.
    fn on_heap(kind: Option<Kind>, parts: [&[u8]; 3], room: usize) -> Self {
        let room = room.next_multiple_of(GRAIN);
        let mut storage = Vec::with_capacity(room);
        for part in parts {
            storage.extend_from_slice(part);
        }
        let (key, end) = (long(parts[0].len()), long(storage.len()));
        storage.resize(room, 0);
        Self::Heap {
            kind,
            database: 0,
            key,
            end,
            storage: storage.into_boxed_slice(),
            beside: None,
        }
    }
}

/// Storage that so many bytes may take.
#[inline]
const fn room_for(bytes: usize) -> usize {
    bytes + bytes / 8 + GRAIN
}

#[inline]
fn fill(content: &mut [u8], [head, value]: [&[u8]; 2]) {
    if !head.is_empty() {
        content[..head.len()].copy_from_slice(head);
    }
    content[head.len()..].copy_from_slice(value);
}

/// Gives `storage` room for `room` bytes or a little more.
fn grow(storage: &mut Box<[u8]>, room: usize) {
    let room = room.next_multiple_of(GRAIN);
    let mut bytes = std::mem::take(storage).into_vec();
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
        let (mut compact, mut model) = (Compact::new(None, b"key", [b"", b""]), Vec::new());
        for step in 0..20_000 {
            let content: Vec<u8> = (0..rng.usize(..80)).map(|_| rng.u8(..)).collect();
            if rng.u8(..4) == 0 {
                compact.set(None, [b"", &content]);
                model.clone_from(&content);
            } else if rng.u8(..8) == 0 {
                model.truncate(content.len());
                compact.truncate(model.len());
            } else {
                compact.append(&content);
                model.extend_from_slice(&content);
            }
            assert_eq!(compact.content(), model, "step {step}");
            assert_eq!(compact.clone().content(), model, "step {step}");
        }
    }

    #[test]
    fn storage_is_reused_while_it_fits_and_given_back_when_much_is_unused() {
        let room = |compact: &Compact| match compact {
            Compact::Inline { .. } => 0,
            Compact::Heap { storage, .. } => storage.len(),
        };
        let mut compact = Compact::new(None, b"key", [b"", &[1; 1000]]);
        let before = compact.content().as_ptr();
        compact.set(None, [b"", &[2; 900]]);
        assert_eq!(compact.content().as_ptr(), before, "reused");
        compact.set(None, [b"", &[3; 100]]);
        assert_eq!(room(&compact), 112);
        compact.set(None, [b"", &[4; 5]]);
        compact.set(None, [b"", b""]);
        assert!(room(&compact) <= 112);
    }
}
