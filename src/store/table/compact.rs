//! A key, its value and its expiry in 40 bytes, with storage on the heap only when they are long.
//!
//! Key and content are one byte string. Stored inline, it costs no allocation, no pointer to follow and no allocator
//! overhead; otherwise it costs one of each. The expiry is always inline, so that a search for expired keys follows no
//! pointer.
//!
//! A write during a snapshot clones all entries of its block. So clones share their storage, and only the entry that is
//! written gets a new one. The reference count must not push the storage into the allocator's next size class, which
//! is up to a quarter larger, because the estimate used for the memory limit does not count it:
//!
//! | Form | For | Reference count |
//! |---|---|---|
//! | `Shared` | Storage whose size class has 8 bytes to spare | In those bytes |
//! | `SharedBox` | Other storage, and all above 4 KiB | In an allocation of its own, of 32 bytes |
//! | `Heap` | Other storage that is too short to be worth those | None: a clone copies it |

use std::mem;
use std::num::NonZeroU64;
use std::rc::Rc;

// Chosen for its short header. No entry leaves its thread.
use triomphe::Arc;

use crate::allocation::allocated_size;
use crate::cache::{prefetch, prefetch_up_to};
use crate::collection::{Kind, LargeCollection};
use crate::relocation::Relocation;
use crate::string::LongString;

/// The inline capacity in bytes. An expiry uses the last [`EXPIRY_BYTES`] of it.
pub(crate) const INLINE_MAX: usize = 35;

pub(crate) const EXPIRY_BYTES: usize = size_of::<u64>();

/// The allocator's granularity, to which heap sizes are rounded up.
const ALLOC_GRANULARITY: usize = 16;

/// The minimum size of storage whose reference count gets an allocation of its own: a tenth of the entry's memory.
const SHARED_BOX_BYTES_MIN: usize = 256;

/// The most storage that costs less to copy than to replace by a new allocation in cold memory.
const COPIED_BYTES_MAX: usize = 1 << 10;

/// How much of a value is prefetched. The CPU prefetches later lines by itself.
pub(crate) const PREFETCHED_VALUE_BYTES: usize = 192;

const COUNT_BYTES: usize = size_of::<usize>();

/// The first content of `Shared` storage, which cannot be filled piece by piece. For longer storage, writing it twice
/// and hashing it again would cost more than a `SharedBox` does.
static ZEROS: [u8; 4 << 10] = [0; _];

const _: () = assert!(size_of::<CompactEntry>() == 40, "tag, lengths and bytes share five words");

/// A key and its value: the first `key` bytes are the key, and the value runs to `end`. A string has no `kind`.
///
/// No flag here says whether there is an expiry, for lack of space. So each change is passed the expiry (0: none).
#[derive(Clone)]
pub(crate) enum CompactEntry {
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
        expiry: u64,
        storage: Box<[u8]>,
    },
    Shared {
        kind: Option<Kind>,
        database: u8,
        key: u32,
        end: u32,
        expiry: u64,
        storage: Arc<[u8]>,
    },
    SharedBox {
        kind: Option<Kind>,
        database: u8,
        key: u32,
        end: u32,
        expiry: u64,
        storage: Rc<Box<[u8]>>,
        /// The content's hash, so that replacing or removing it need not read it. Every change of the content clears this.
        hash: Option<NonZeroU64>,
    },
    BigValue {
        kind: Option<Kind>,
        database: u8,
        expiry: u64,
        key: Box<[u8]>,
        value: Box<BigValue>,
    },
}

/// A large value that is stored apart from its key and shared between clones. The entry's content is then empty.
#[derive(Clone)]
pub(crate) enum BigValue {
    Collection(LargeCollection),
    String(LongString),
}

impl CompactEntry {
    /// An empty key with an empty value.
    pub(crate) const EMPTY: Self =
        Self::Inline { kind: None, database: 0, key: 0, end: 0, bytes: [0; INLINE_MAX] };

    pub(crate) fn new(kind: Option<Kind>, key: &[u8], content: &[u8], expiry: u64) -> Self {
        let end = key.len() + content.len();
        if !fits_inline(end, expiry) {
            return Self::on_heap(kind, [key, content, &[]], expiry, end);
        }
        let mut bytes = [0; INLINE_MAX];
        write_expiry(&mut bytes, expiry);
        bytes[..key.len()].copy_from_slice(key);
        bytes[key.len()..end].copy_from_slice(content);
        Self::Inline { kind, database: 0, key: to_u8(key.len()), end: to_u8(end), bytes }
    }

    #[inline]
    pub(crate) const fn kind(&self) -> Option<Kind> {
        let (Self::Inline { kind, .. }
        | Self::Heap { kind, .. }
        | Self::Shared { kind, .. }
        | Self::SharedBox { kind, .. }
        | Self::BigValue { kind, .. }) = self;
        *kind
    }

    #[inline]
    pub(crate) const fn database(&self) -> u8 {
        let (Self::Inline { database, .. }
        | Self::Heap { database, .. }
        | Self::Shared { database, .. }
        | Self::SharedBox { database, .. }
        | Self::BigValue { database, .. }) = self;
        *database
    }

    #[inline]
    pub(crate) const fn with_database(mut self, number: u8) -> Self {
        let (Self::Inline { database, .. }
        | Self::Heap { database, .. }
        | Self::Shared { database, .. }
        | Self::SharedBox { database, .. }
        | Self::BigValue { database, .. }) = &mut self;
        *database = number;
        self
    }

    #[inline]
    pub(crate) const fn is_inline(&self) -> bool {
        matches!(self, Self::Inline { .. })
    }

    /// Returns the stored expiry. The result is arbitrary unless the entry was last written with a non-zero expiry.
    #[inline]
    pub(crate) const fn expiry(&self) -> u64 {
        match self {
            Self::Inline { bytes, .. } => {
                u64::from_le_bytes(*bytes.last_chunk().expect(EXPIRY_FITS_INLINE_PANIC_MSG))
            }
            Self::Heap { expiry, .. }
            | Self::Shared { expiry, .. }
            | Self::SharedBox { expiry, .. }
            | Self::BigValue { expiry, .. } => *expiry,
        }
    }

    #[expect(clippy::inline_always, reason = "a `SET` calls it several times on one entry")]
    #[inline(always)]
    pub(crate) fn key(&self) -> &[u8] {
        match self {
            Self::Inline { key, bytes, .. } => &bytes[..usize::from(*key)],
            Self::Heap { key, storage, .. } => &storage[..*key as usize],
            Self::Shared { key, storage, .. } => &storage[..*key as usize],
            Self::SharedBox { key, storage, .. } => &storage[..*key as usize],
            Self::BigValue { key, .. } => key,
        }
    }

    #[expect(clippy::inline_always, reason = "a `SET` calls it several times on one entry")]
    #[inline(always)]
    pub(crate) fn content(&self) -> &[u8] {
        match self {
            Self::Inline { key, end, bytes, .. } => &bytes[usize::from(*key)..usize::from(*end)],
            Self::Heap { key, end, storage, .. } => &storage[*key as usize..*end as usize],
            Self::Shared { key, end, storage, .. } => &storage[*key as usize..*end as usize],
            Self::SharedBox { key, end, storage, .. } => &storage[*key as usize..*end as usize],
            Self::BigValue { .. } => &[],
        }
    }

    /// Returns the content for writing. First copies storage that a clone shares.
    #[inline]
    pub(crate) fn content_mut(&mut self) -> &mut [u8] {
        let content = self.key().len()..self.len();
        if self.is_storage_shared() {
            self.reallocate();
        }
        match self {
            Self::Inline { bytes, .. } => &mut bytes[content],
            Self::BigValue { .. } => &mut [],
            _ => &mut self.storage_mut().expect("no clone shares it")[content],
        }
    }

    /// Returns the combined length of the key and the content, in bytes.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Inline { end, .. } => usize::from(*end),
            Self::Heap { end, .. } | Self::Shared { end, .. } | Self::SharedBox { end, .. } => {
                *end as usize
            }
            Self::BigValue { key, .. } => key.len(),
        }
    }

    /// Returns the hash that [`Self::remember_hash`] has stored, unless the content has changed since.
    #[inline]
    pub(super) fn remembered_hash(&self) -> Option<u64> {
        if let Self::SharedBox { hash, .. } = self { hash.map(u64::from) } else { None }
    }

    /// Stores what `hash_of` makes of the content, if there is a place for it, which long content always has.
    #[inline]
    pub(super) fn remember_hash(&mut self, hash_of: impl FnOnce(&[u8]) -> u64) {
        if let Self::SharedBox { key, end, storage, hash: hash @ None, .. } = self {
            *hash = NonZeroU64::new(hash_of(&storage[*key as usize..*end as usize]));
        }
    }

    #[inline]
    pub(crate) fn big_value(&self) -> Option<&BigValue> {
        if let Self::BigValue { value, .. } = self { Some(value) } else { None }
    }

    #[inline]
    pub(crate) fn big_value_mut(&mut self) -> Option<&mut BigValue> {
        if let Self::BigValue { value, .. } = self { Some(value) } else { None }
    }

    /// Takes out the large collection or long string. The next call must be [`Self::set`] or [`Self::set_big_value`].
    pub(crate) fn take_big_value(&mut self) -> Option<BigValue> {
        Some(mem::replace(self.big_value_mut()?, BigValue::String(LongString::new())))
    }

    /// Replaces the entry's value with a large collection or long string, and sets its expiry.
    pub(crate) fn set_big_value(&mut self, new: BigValue, new_expiry: u64) {
        let new_kind =
            if let BigValue::Collection(large) = &new { Some(large.kind()) } else { None };
        if let Self::BigValue { kind, expiry, value, .. } = self {
            (*kind, *expiry, **value) = (new_kind, new_expiry, new);
        } else {
            let (database, key, value) = (self.database(), self.key().into(), Box::new(new));
            *self = Self::BigValue { kind: new_kind, database, expiry: new_expiry, key, value };
        }
    }

    /// Sets type, value and expiry. Reuses the allocation only if it fits closely, as spare capacity is not counted.
    #[inline]
    pub(crate) fn set(&mut self, new_kind: Option<Kind>, content: &[u8], new_expiry: u64) {
        let key = self.key().len();
        let new = key + content.len();
        if fits_inline(new, new_expiry) {
            if let Self::Inline { kind, end, bytes, .. } = self {
                (*kind, *end) = (new_kind, to_u8(new));
                write_expiry(bytes, new_expiry);
                return bytes[key..new].copy_from_slice(content);
            }
        } else if let Some(storage) = self.storage_mut()
            && (new..=max_capacity(new)).contains(&storage.len())
        {
            storage[key..new].copy_from_slice(content);
            return self.describe_storage(new_kind, new, new_expiry);
        }
        *self = Self::new(new_kind, self.key(), content, new_expiry).with_database(self.database());
    }

    /// Replaces the entry's expiry, leaving its value unchanged.
    pub(crate) fn set_expiry(&mut self, new: u64) {
        let is_inline = fits_inline(self.len(), new);
        match self {
            Self::Inline { bytes, .. } if is_inline => write_expiry(bytes, new),
            Self::Heap { expiry, .. }
            | Self::Shared { expiry, .. }
            | Self::SharedBox { expiry, .. }
                if !is_inline =>
            {
                *expiry = new;
            }
            Self::BigValue { expiry, .. } => *expiry = new,
            _ => self.rebuild(self.content().len(), new),
        }
    }

    /// Appends `tail` to the content. The storage grows geometrically, so appends take amortized constant time.
    pub(crate) fn append(&mut self, tail: &[u8], expiry: u64) {
        let old = self.len();
        let new = old + tail.len();
        if let Self::Inline { end, bytes, .. } = self
            && fits_inline(new, expiry)
        {
            bytes[old..new].copy_from_slice(tail);
            *end = to_u8(new);
        } else if let Some(spare) = self.storage_mut().and_then(|it| it.get_mut(old..new)) {
            spare.copy_from_slice(tail);
            self.describe_storage(self.kind(), new, expiry);
        } else {
            let parts = [self.key(), self.content(), tail];
            *self = Self::on_heap(self.kind(), parts, expiry, max_capacity(new))
                .with_database(self.database());
        }
    }

    /// Keeps the first `length` bytes of the content.
    pub(crate) fn truncate(&mut self, length: usize, expiry: u64) {
        let new = self.key().len() + length;
        if (1..=max_capacity(max_capacity(new))).contains(&self.storage().len()) {
            self.describe_storage(self.kind(), new, expiry);
        } else {
            self.rebuild(length, expiry);
        }
    }

    /// Copies the key and the first `length` bytes of the content into storage of the right size.
    fn rebuild(&mut self, length: usize, expiry: u64) {
        *self = Self::new(self.kind(), self.key(), &self.content()[..length], expiry)
            .with_database(self.database());
    }

    /// Concatenates `parts`, starting with the key, into heap storage of at least `capacity` bytes.
    fn on_heap(kind: Option<Kind>, parts: [&[u8]; 3], expiry: u64, capacity: usize) -> Self {
        let (key, end) =
            (len_to_u32(parts[0].len()), len_to_u32(parts.iter().map(|it| it.len()).sum()));
        let counted = (capacity + COUNT_BYTES).next_multiple_of(ALLOC_GRANULARITY);
        if counted as u64 <= allocated_size(capacity as u64)
            && let Some(zeros) = ZEROS.get(COUNT_BYTES..counted)
        {
            let mut storage = Arc::<[u8]>::from(zeros);
            parts.into_iter().fold(Arc::get_mut(&mut storage).expect("it is new"), |free, part| {
                let (filled, rest) = free.split_at_mut(part.len());
                filled.copy_from_slice(part);
                rest
            });
            return Self::Shared { kind, database: 0, key, end, expiry, storage };
        }
        let capacity = capacity.next_multiple_of(ALLOC_GRANULARITY);
        let mut storage = Vec::with_capacity(capacity);
        for part in parts {
            storage.extend_from_slice(part);
        }
        storage.resize(capacity, 0);
        let storage = storage.into_boxed_slice();
        if capacity < SHARED_BOX_BYTES_MIN {
            Self::Heap { kind, database: 0, key, end, expiry, storage }
        } else {
            let storage = Rc::new(storage);
            Self::SharedBox { kind, database: 0, key, end, expiry, storage, hash: None }
        }
    }
}

/// The storage on the heap, in any of its forms.
impl CompactEntry {
    /// Returns the bytes of storage that the clone `other` does not share. Follows no pointer.
    pub(crate) fn unshared_bytes(&self, other: Option<&Self>) -> u64 {
        let is_shared = match (self, other) {
            (Self::Shared { storage: own, .. }, Some(Self::Shared { storage, .. })) => {
                Arc::ptr_eq(own, storage)
            }
            (Self::SharedBox { storage: own, .. }, Some(Self::SharedBox { storage, .. })) => {
                Rc::ptr_eq(own, storage)
            }
            _ => false,
        };
        if is_shared || self.is_inline() {
            return 0;
        }
        allocated_size(self.len().max(ALLOC_GRANULARITY) as u64)
    }

    /// Returns the storage with its spare capacity; nothing for an inline entry or a large value.
    fn storage(&self) -> &[u8] {
        match self {
            Self::Heap { storage, .. } => storage,
            Self::Shared { storage, .. } => storage,
            Self::SharedBox { storage, .. } => storage,
            Self::Inline { .. } | Self::BigValue { .. } => &[],
        }
    }

    /// Returns the storage for writing, unless there is none or a clone shares it.
    #[inline]
    fn storage_mut(&mut self) -> Option<&mut [u8]> {
        match self {
            Self::Heap { storage, .. } => Some(storage),
            Self::Shared { storage, .. } => Arc::get_mut(storage),
            Self::SharedBox { storage, hash, .. } => {
                *hash = None;
                Some(Rc::get_mut(storage)?)
            }
            Self::Inline { .. } | Self::BigValue { .. } => None,
        }
    }

    #[inline]
    fn is_storage_shared(&self) -> bool {
        match self {
            Self::Shared { storage, .. } => !storage.is_unique(),
            Self::SharedBox { storage, .. } => Rc::strong_count(storage) > 1,
            _ => false,
        }
    }

    #[inline]
    pub(super) fn prefetch_storage(&self) {
        match self {
            Self::Inline { .. } => {}
            Self::Heap { storage, .. } => prefetch_up_to(&**storage, PREFETCHED_VALUE_BYTES),
            Self::Shared { storage, .. } => prefetch_up_to(&**storage, PREFETCHED_VALUE_BYTES),
            Self::SharedBox { storage, .. } => prefetch(&**storage),
            Self::BigValue { key, value, .. } => {
                prefetch(&**key);
                prefetch(&**value);
            }
        }
    }

    #[inline]
    pub(super) fn prefetch_key(&self) {
        match self {
            Self::Inline { .. } => {}
            Self::SharedBox { storage, .. } => prefetch(&**storage),
            _ => prefetch(self.key()),
        }
    }

    #[inline]
    pub(super) fn prefetch_boxed_storage(&self) {
        if let Self::SharedBox { storage, .. } = self {
            prefetch_up_to(&***storage, PREFETCHED_VALUE_BYTES);
        }
    }

    /// Gives the entry storage of its own, if it shares some that is short.
    pub(super) fn unshare_if_short(&mut self) {
        if self.len() <= COPIED_BYTES_MAX && self.is_storage_shared() {
            self.reallocate();
        }
    }

    /// Copies the storage, which the entry must have, to a new allocation of the same capacity.
    fn reallocate(&mut self) {
        let parts = [self.key(), self.content(), &[]];
        *self = Self::on_heap(self.kind(), parts, self.expiry(), self.storage().len())
            .with_database(self.database());
    }

    /// Records what the storage holds after a change in place.
    #[inline]
    fn describe_storage(&mut self, new_kind: Option<Kind>, length: usize, new_expiry: u64) {
        if let Self::Heap { kind, end, expiry, .. }
        | Self::Shared { kind, end, expiry, .. }
        | Self::SharedBox { kind, end, expiry, .. } = self
        {
            (*kind, *end, *expiry) = (new_kind, len_to_u32(length), new_expiry);
        }
        if let Self::SharedBox { hash, .. } = self {
            *hash = None;
        }
    }

    /// Relocates the storage. Returns where to go on within a large value, if `step` is spent first.
    pub(super) fn relocate(&mut self, from: usize, step: &mut Relocation<'_>) -> Option<usize> {
        match self {
            Self::Inline { .. } => {}
            Self::Heap { storage, .. } => step.visit_slice(storage),
            Self::Shared { storage, .. } => step.visit_counted_bytes(storage, Arc::strong_count),
            Self::SharedBox { storage, .. } => {
                let bytes = step.visit_rc(storage, Box::default)?;
                step.visit_slice(bytes);
            }
            Self::BigValue { key, value, .. } => {
                if from == 0 {
                    step.visit_slice(key);
                    step.visit_box(value, || BigValue::String(LongString::new()));
                }
                return match &mut **value {
                    BigValue::Collection(large) => large.relocate(from, step),
                    BigValue::String(string) => string.relocate(from, step),
                };
            }
        }
        None
    }
}

const EXPIRY_FITS_INLINE_PANIC_MSG: &str = "an expiry is shorter than what is held in place";

#[inline]
const fn fits_inline(bytes: usize, expiry: u64) -> bool {
    bytes <= if expiry == 0 { INLINE_MAX } else { INLINE_MAX - EXPIRY_BYTES }
}

/// Writes `expiry` into the last 8 bytes. If it is 0 (no TTL), writes nothing, as they may hold the key or value.
#[inline]
const fn write_expiry(bytes: &mut [u8; INLINE_MAX], expiry: u64) {
    if expiry != 0 {
        *bytes.last_chunk_mut().expect(EXPIRY_FITS_INLINE_PANIC_MSG) = expiry.to_le_bytes();
    }
}

/// Returns the largest capacity allowed for `bytes` bytes of data.
#[inline]
const fn max_capacity(bytes: usize) -> usize {
    bytes + bytes / 8 + ALLOC_GRANULARITY
}

#[inline]
fn to_u8(length: usize) -> u8 {
    u8::try_from(length).expect("at most INLINE_MAX")
}

#[inline]
fn len_to_u32(length: usize) -> u32 {
    u32::try_from(length).expect("keys and values are bounded far below 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compact_entry_matches_a_vec_model_under_random_edits() {
        let mut rng = fastrand::Rng::with_seed(7);
        let (mut compact, mut model) = (CompactEntry::new(None, b"key", b"", 0), Vec::new());
        let (mut expiry, mut kept) = (0, (compact.clone(), Vec::new()));
        for step in 0..20_000 {
            let length_max = if step / 100 % 2 == 0 { 50 } else { 3 * SHARED_BOX_BYTES_MIN };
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
            let hash_of = |content: &[u8]| crate::encoding::content_hash::of_value(1, content);
            compact.remember_hash(hash_of);
            let copy = compact.clone();
            assert!(copy.remembered_hash().is_none_or(|it| it == hash_of(&model)), "step {step}");
            assert_eq!((copy.key(), copy.content()), (&b"key"[..], &model[..]), "step {step}");
            assert!(expiry == 0 || copy.expiry() == expiry, "step {step}");
            assert_eq!(kept.0.content(), kept.1, "step {step} has changed a clone");
            if rng.bool() {
                kept = (copy, model.clone());
            }
        }
    }

    #[test]
    fn clones_share_storage_that_stays_in_its_size_class() {
        for length in (INLINE_MAX + 1..2_100).chain(ZEROS.len() - 20..ZEROS.len() + 20) {
            let compact = CompactEntry::new(None, b"", &vec![2; length], 0);
            let class = allocated_size(length as u64);
            let is_shared = compact.unshared_bytes(Some(&compact.clone())) == 0;
            assert_eq!(is_shared, class >= 256 || class - length as u64 >= 8, "{length}");
            let has_count = matches!(compact, CompactEntry::Shared { .. });
            let allocated = compact.storage().len() + usize::from(has_count) * COUNT_BYTES;
            assert!(allocated as u64 <= class, "{length}");
        }
    }

    #[test]
    fn storage_is_reused_while_it_fits_and_given_back_when_much_is_unused() {
        let capacity = |compact: &CompactEntry| compact.storage().len();
        let mut compact = CompactEntry::new(None, b"key", &[1; 1000], 0);
        let before = compact.content().as_ptr();
        compact.set(None, &[2; 900], 0);
        compact.set_expiry(5);
        assert_eq!(compact.content().as_ptr(), before, "reused");
        compact.set(None, &[3; 100], 0);
        assert_eq!(capacity(&compact), 104);
        compact.set(None, &[4; 29], 5);
        assert_eq!(capacity(&compact), 32, "an expiry takes none");
        compact.set_expiry(0);
        assert_eq!(capacity(&compact), 0);
    }
}
