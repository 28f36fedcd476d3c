//! One key with its value, version and expiry: its layout in memory and its hashes.

use std::borrow::Cow;

use sunstar_base::limits::{DATABASES, VALUE_MAX};

use super::compact::{BigValue, CompactEntry, EXPIRY_BYTES};
use super::records;
use crate::allocation::MemoryCost;
use crate::collection::LargeCollectionRef::{BorrowedMut, ReadOnly};
use crate::collection::{
    Collection, Kind, LargeCollection, PART_BYTES_MAX, Storage, ValueDiffCursor, ValueFormat,
    encode_string_part, keyed_collection_hash, keyed_string_hash,
};
use crate::encoding::content_hash;
use crate::relocation::Relocation;
use crate::string::{LongString, StrRef, StringPart};
use crate::tree::LazyFreeHandle;

/// Seed of the keys' hashes; their order in a table does not depend on it.
const KEY_HASH_SEED: u64 = 0x51af_d7ed_558c_cd25;

const RECORD_HASH_SEED: u64 = 0x2545_f491_4f6c_dd1d;

/// A key and its value, its version and, if it has one, its expiry.
#[derive(Clone)]
pub struct Entry {
    /// The key, the value and the expiry. A key without an expiry uses no extra space for one.
    bytes: CompactEntry,
    /// The version, combined with `EXPIRES_BIT` and `INTERNAL_RECORD_BIT`.
    pub(super) version_and_flags: u64,
}

const EXPIRES_BIT: u64 = 1 << 63;

/// The flag that marks an entry as an internal record instead of a user key.
const INTERNAL_RECORD_BIT: u64 = 1 << 62;

/// The exclusive upper bound of key versions. It is too large for any Raft log to reach in practice.
pub const KEY_VERSION_END: u64 = INTERNAL_RECORD_BIT;

const _: () = assert!(size_of::<Entry>() == 48, "a run of bytes and a stamp");

/// A key's metadata: its version and expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyMeta {
    /// Identifies the log entry that last changed the key, in the group that owned the slot then. Below `KEY_VERSION_END`.
    pub version: u64,
    /// When the key expires, in Unix milliseconds, or 0 for never. Each slot has its own clock to compare this with.
    pub expiry: u64,
}

/// The expiry of an entry, and the earliest deadline of its hash fields. Zero means never.
#[derive(Clone, Copy, Default)]
pub(crate) struct Deadlines {
    pub(crate) expiry: u64,
    pub(crate) first_field_deadline: u64,
}

/// An entry's full name: its key, its database, and whether it is an internal record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    /// The key's bytes.
    pub key: &'a [u8],
    /// Whether this names an internal record. Records have their own namespace, which clients cannot see.
    pub is_internal: bool,
    /// The database number, or 0 for an internal record. See `indexes/databases.rs`.
    pub database: u8,
}

impl Entry {
    pub(super) const EMPTY: Self = Self { bytes: CompactEntry::EMPTY, version_and_flags: 0 };

    pub(crate) fn new(name: Name<'_>, value: &[u8], meta: KeyMeta) -> Self {
        let bytes =
            CompactEntry::new(None, name.key, value, meta.expiry).with_database(name.database);
        let version_and_flags = if name.is_internal { INTERNAL_RECORD_BIT } else { 0 };
        let mut entry = Self { bytes, version_and_flags };
        entry.set_version_and_flags(meta);
        entry
    }

    /// Returns the entry's key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.bytes.key()
    }

    /// Returns a short string or a packed collection. Use [`Self::as_string`] if the string may be long.
    #[inline]
    pub fn short_value(&self) -> &[u8] {
        debug_assert!(self.as_long_string().is_none(), "a long string is read as a short one");
        self.embedded_value()
    }

    /// Returns the value if it is stored inline with the key, or no bytes for a large value that is stored separately.
    #[inline]
    fn embedded_value(&self) -> &[u8] {
        self.bytes.content()
    }

    /// Returns the key together with its database and record flag.
    #[inline]
    pub fn name(&self) -> Name<'_> {
        let is_internal = self.is_internal_record();
        Name { key: self.key(), is_internal, database: self.bytes.database() }
    }

    /// Returns whether this is a user key stored under database number `stored`.
    #[inline]
    pub const fn is_user_key_in_database(&self, stored: u8) -> bool {
        !self.is_internal_record() && self.bytes.database() == stored
    }

    /// Returns the entry's version and expiry.
    #[inline]
    pub const fn meta(&self) -> KeyMeta {
        let version = self.version_and_flags & (KEY_VERSION_END - 1);
        KeyMeta { version, expiry: self.expiry() }
    }

    /// Returns the entry's expiry time, or 0 if it has none.
    #[inline]
    pub const fn expiry(&self) -> u64 {
        if self.version_and_flags & EXPIRES_BIT == 0 { 0 } else { self.bytes.expiry() }
    }

    /// Returns when the entry expires or loses its last hash field, whichever is earlier. Zero means never.
    #[inline]
    pub(crate) fn effective_expiry(&self) -> u64 {
        match (
            self.expiry(),
            self.hash_with_field_ttls().and_then(LargeCollection::last_field_deadline),
        ) {
            (expiry, None) => expiry,
            (0, Some(last)) => last,
            (expiry, Some(last)) => expiry.min(last),
        }
    }

    /// Returns the earliest deadline of the entry's hash fields, or 0 if there is none.
    #[inline]
    pub(crate) fn first_field_deadline(&self) -> u64 {
        self.hash_with_field_ttls().and_then(|hash| hash.deadline_at(0)).unwrap_or(0)
    }

    /// Returns the entry's expiry and its earliest field deadline.
    #[inline]
    pub(crate) fn deadlines(&self) -> Deadlines {
        Deadlines { expiry: self.expiry(), first_field_deadline: self.first_field_deadline() }
    }

    /// Returns the value if it is a user's hash with expiring fields. A hash in an internal record is excluded, because
    /// it comes from another slot and its expiry times are by that slot's clock.
    #[inline]
    pub(crate) fn hash_with_field_ttls(&self) -> Option<&LargeCollection> {
        let hash = self.as_large_collection().filter(|it| it.kind() == Kind::Hash);
        hash.filter(|it| !self.is_internal_record() && it.has_deadlines())
    }

    /// Returns whether this is an internal record instead of a user key.
    #[inline]
    pub const fn is_internal_record(&self) -> bool {
        self.version_and_flags & INTERNAL_RECORD_BIT != 0
    }

    #[inline]
    pub(super) fn has_name(&self, name: Name<'_>) -> bool {
        self.name() == name
    }

    /// Returns the combined size of the key, value and expiry, in bytes.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.key_value_len()
            + if self.version_and_flags & EXPIRES_BIT == 0 { 0 } else { EXPIRY_BYTES }
    }

    /// Returns the combined size of the key and value, in bytes.
    #[inline]
    pub(super) fn key_value_len(&self) -> usize {
        self.bytes.len()
    }

    /// Prefetches the start of the value, or else the box that leads to it.
    #[inline]
    pub(crate) fn prefetch_value(&self) {
        self.bytes.prefetch_storage();
    }

    /// Prefetches the key, or else the box that leads to it.
    #[inline]
    pub(crate) fn prefetch_key(&self) {
        self.bytes.prefetch_key();
    }

    /// Prefetches what the box of [`Self::prefetch_value`] leads to, if there is one. Returns whether the value is large.
    #[inline]
    pub(crate) fn prefetch_boxed_value(&self) -> bool {
        self.bytes.prefetch_boxed_storage();
        self.is_large()
    }

    /// Returns a clone for the undo journal. A short value is copied, so that this entry can be overwritten in place:
    /// a new allocation for each write would scatter the values over half-empty pages.
    pub(crate) fn clone_for_undo(&self) -> Self {
        let mut clone = self.clone();
        clone.bytes.unshare_if_short();
        clone
    }

    /// Returns whether the value is a large collection or a long string.
    #[inline]
    pub(crate) fn is_large(&self) -> bool {
        self.bytes.big_value().is_some()
    }

    /// Returns the bytes of key and value on the heap that the clone `other` does not share, without a large value.
    pub(crate) fn unshared_bytes(&self, other: Option<&Self>) -> u64 {
        self.bytes.unshared_bytes(other.map(|it| &it.bytes))
    }

    /// Replaces the value, version and expiry.
    #[inline]
    pub(crate) fn set(&mut self, value: &[u8], meta: KeyMeta) {
        self.set_typed_value(None, value, meta);
    }

    #[inline]
    fn set_typed_value(&mut self, kind: Option<Kind>, value: &[u8], meta: KeyMeta) {
        self.bytes.set(kind, value, meta.expiry);
        self.set_version_and_flags(meta);
    }

    /// Returns the collection type, or `None` for a string.
    #[inline]
    pub const fn kind(&self) -> Option<Kind> {
        self.bytes.kind()
    }

    /// Returns the name of the value's type, as `TYPE` reports it.
    pub fn type_name(&self) -> &'static str {
        self.kind().map_or("string", Kind::name)
    }

    /// The value, if it is a string.
    #[inline]
    pub fn as_string(&self) -> Option<StrRef<'_>> {
        self.kind().is_none().then(|| {
            self.as_long_string().map_or_else(|| StrRef::Short(self.embedded_value()), StrRef::Long)
        })
    }

    /// The value, if it is a long string.
    #[inline]
    pub fn as_long_string(&self) -> Option<&LongString> {
        let BigValue::String(string) = self.bytes.big_value()? else { return None };
        Some(string)
    }

    pub(crate) fn long_string_mut(&mut self) -> Option<&mut LongString> {
        let BigValue::String(string) = self.bytes.big_value_mut()? else { return None };
        Some(string)
    }

    #[inline]
    pub(crate) fn as_large_collection(&self) -> Option<&LargeCollection> {
        let BigValue::Collection(large) = self.bytes.big_value()? else { return None };
        Some(large)
    }

    /// Returns the number of elements if the value is a large collection.
    pub fn large_collection_len(&self) -> Option<usize> {
        self.as_large_collection().map(LargeCollection::len)
    }

    /// The memory of a value that its clones share: a large collection or a long string.
    #[inline]
    pub fn big_value_memory(&self) -> MemoryCost {
        match self.bytes.big_value() {
            None => MemoryCost::default(),
            Some(BigValue::Collection(large)) => large.memory_cost(),
            Some(BigValue::String(string)) => {
                MemoryCost::same_in_all_versions(string.memory_bytes())
            }
        }
    }

    /// Returns the value if it is a collection. Expired hash fields are not hidden.
    #[inline]
    pub fn collection(&self) -> Option<Collection<'_>> {
        Some(match self.as_large_collection() {
            Some(large) => Collection::with_storage(large.kind(), Storage::Large(ReadOnly(large))),
            None => Collection::from_packed(self.kind()?, self.short_value()),
        })
    }

    #[inline]
    pub(crate) fn large_collection_mut(&mut self) -> Option<&mut LargeCollection> {
        let BigValue::Collection(it) = self.bytes.big_value_mut()? else { return None };
        Some(it)
    }

    /// Returns a `Collection` that edits a large value in place.
    #[inline]
    pub(crate) fn edit_large_collection(&mut self) -> Option<Collection<'_>> {
        let large = self.large_collection_mut()?;
        Some(Collection::with_storage(large.kind(), Storage::Large(BorrowedMut(large))))
    }

    pub(crate) fn set_collection(
        &mut self,
        collection: Collection<'_>,
        meta: KeyMeta,
        lazy_free: LazyFreeHandle,
    ) {
        let kind = collection.kind();
        match collection.into_storage() {
            Storage::Packed(bytes) => self.set_typed_value(Some(kind), &bytes, meta),
            Storage::Large(large) => {
                self.set_large_collection(LargeCollection::clone(&large), meta, lazy_free);
            }
        }
    }

    fn set_large_collection(
        &mut self,
        mut large: LargeCollection,
        meta: KeyMeta,
        lazy_free: LazyFreeHandle,
    ) {
        large.set_lazy_free(lazy_free);
        self.bytes.set_big_value(BigValue::Collection(large), meta.expiry);
        self.set_version_and_flags(meta);
    }

    /// Sets the value to a string longer than [`Name::short_string_bytes_max`].
    pub(crate) fn set_long_string(
        &mut self,
        mut string: LongString,
        meta: KeyMeta,
        lazy_free: LazyFreeHandle,
    ) {
        string.set_free_queue(lazy_free);
        self.bytes.set_big_value(BigValue::String(string), meta.expiry);
        self.set_version_and_flags(meta);
    }

    /// Creates an entry without a key from the only segment of a value's [transfer encoding](Self::encode_next_part),
    /// whose format has `flags`. Returns `None` if it is malformed.
    pub fn from_untrusted_part(flags: u8, value: &[u8]) -> Option<Self> {
        let format = ValueFormat::from_flags(flags).filter(|it| !it.is_continuation())?;
        let ValueFormat::FirstPart(kind) = format else {
            return format.is_valid(value).then(|| Self::from_parts([(format, value)]));
        };
        let (mut entry, large) = (Self::EMPTY, LargeCollection::from_untrusted_part(kind, value)?);
        entry.set_large_collection(large, KeyMeta::default(), LazyFreeHandle::default());
        Some(entry)
    }

    /// Creates an entry without a key from the segments of a value's transfer encoding.
    pub fn from_parts<'a>(parts: impl IntoIterator<Item = (ValueFormat, &'a [u8])>) -> Self {
        let mut entry = Self::EMPTY;
        for (format, value) in parts {
            entry.load(format, value, KeyMeta::default(), LazyFreeHandle::default());
        }
        entry
    }

    /// Loads a value, or a further part of it, from a snapshot or slot transfer.
    pub(crate) fn load(
        &mut self,
        format: ValueFormat,
        value: &[u8],
        meta: KeyMeta,
        lazy_free: LazyFreeHandle,
    ) {
        let existing = if format.is_continuation() { self.bytes.take_big_value() } else { None };
        match format {
            ValueFormat::String => self.set(value, meta),
            ValueFormat::Packed(kind) => self.set_typed_value(Some(kind), value, meta),
            ValueFormat::FirstPart(kind) | ValueFormat::NextPart(kind) => {
                let mut large = match existing {
                    Some(BigValue::Collection(existing)) if existing.kind() == kind => existing,
                    _ => LargeCollection::new(kind),
                };
                large.apply_part(value);
                self.set_large_collection(large, meta, lazy_free);
            }
            ValueFormat::FirstStringPart | ValueFormat::NextStringPart => {
                let mut string = match existing {
                    Some(BigValue::String(existing)) => existing,
                    _ => LongString::new(),
                };
                string.apply_part(StringPart::parse_trusted(value));
                self.set_long_string(string, meta, lazy_free);
            }
        }
    }

    /// Encodes the value's next chunk for a snapshot or slot migration, and returns where to continue. A large value is
    /// split into chunks of about `about_bytes`. Given an `earlier` version, they hold only what has changed since.
    #[inline]
    pub fn encode_next_part(
        &self,
        earlier: Option<&Self>,
        at: ValueDiffCursor,
        about_bytes: usize,
    ) -> (ValueFormat, Cow<'_, [u8]>, Option<ValueDiffCursor>) {
        let (format, part, next) = match self.bytes.big_value() {
            None => return (self.value_encoding(), self.embedded_value().into(), None),
            Some(BigValue::Collection(large)) => {
                large.encode_next_part(earlier.and_then(Self::as_large_collection), at, about_bytes)
            }
            Some(BigValue::String(string)) => {
                encode_string_part(string, earlier.and_then(Self::as_long_string), at, about_bytes)
            }
        };
        (format, part.into(), next)
    }

    /// Drops the part of a large value that a full copy has encoded before `at`.
    pub(super) fn release_encoded_parts(&mut self, at: &mut ValueDiffCursor) {
        match self.bytes.big_value_mut() {
            Some(BigValue::Collection(large)) => at.release_encoded_items(large),
            Some(BigValue::String(string)) => at.release_encoded_blocks(string),
            None => {}
        }
    }

    /// Returns the format of the value's bytes: a plain string, or a small collection packed into one buffer.
    #[inline]
    fn value_encoding(&self) -> ValueFormat {
        self.kind().map_or(ValueFormat::String, ValueFormat::Packed)
    }

    pub(crate) fn append(&mut self, tail: &[u8], version: u64) {
        self.bytes.append(tail, self.expiry());
        self.set_version_and_flags(KeyMeta { version, ..self.meta() });
    }

    pub(crate) fn truncate(&mut self, length: usize, version: u64) {
        match self.long_string_mut() {
            Some(string) => string.resize(length),
            None => self.bytes.truncate(length, self.expiry()),
        }
        self.set_version(version);
    }

    /// Overwrites part of the value and sets the version.
    pub(crate) fn overwrite(&mut self, at: usize, bytes: &[u8], version: u64) {
        match self.long_string_mut() {
            Some(string) => string.write_at(at, bytes),
            None => self.bytes.content_mut()[at..][..bytes.len()].copy_from_slice(bytes),
        }
        self.set_version(version);
    }

    pub(crate) fn set_meta(&mut self, meta: KeyMeta) {
        self.bytes.set_expiry(meta.expiry);
        self.set_version_and_flags(meta);
    }

    pub(crate) fn set_version(&mut self, version: u64) {
        self.set_version_and_flags(KeyMeta { version, ..self.meta() });
    }

    #[inline]
    fn set_version_and_flags(&mut self, KeyMeta { version, expiry }: KeyMeta) {
        assert!(version < KEY_VERSION_END, "version {version}");
        let expires = if expiry == 0 { 0 } else { EXPIRES_BIT };
        self.version_and_flags = version | expires | self.version_and_flags & INTERNAL_RECORD_BIT;
    }

    /// Returns the hash of the entry's name.
    pub(crate) fn name_hash(&self) -> u64 {
        self.name().hash()
    }

    /// Returns a hash of the name, value, version and expiry.
    pub fn content_hash(&self) -> u64 {
        self.content_hash_seeded(self.name_hash())
    }

    /// Like `content_hash`, with a precomputed name hash.
    #[inline]
    pub(crate) fn content_hash_seeded(&self, hash: u64) -> u64 {
        match self.bytes.remembered_hash() {
            Some(value) => value.wrapping_add(self.meta_hash(hash)),
            None => self.content_hash_with(hash, LargeCollection::hash, LongString::hash),
        }
    }

    /// Hashes a value of several cache lines now, so that [`Self::content_hash`] reads it no more until it changes.
    #[inline]
    pub(crate) fn remember_value_hash(&mut self, name_hash: u64) {
        let format = self.value_encoding();
        self.bytes.remember_hash(|value| format.hash(name_hash, value));
    }

    /// Recomputes the content hash from every element.
    pub fn recomputed_content_hash(&self) -> u64 {
        let hash = self.name_hash();
        self.content_hash_with(hash, LargeCollection::recomputed_hash, LongString::recomputed_hash)
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "twice in every write, and the parts share their branches"
    )]
    fn content_hash_with(
        &self,
        hash: u64,
        hash_large: impl Fn(&LargeCollection) -> u64,
        hash_long: impl Fn(&LongString) -> u64,
    ) -> u64 {
        let value = match self.bytes.big_value() {
            None => self.value_encoding().hash(hash, self.embedded_value()),
            Some(BigValue::Collection(large)) => {
                keyed_collection_hash(hash, large.kind(), hash_large(large))
            }
            Some(BigValue::String(string)) => keyed_string_hash(hash, hash_long(string)),
        };
        value.wrapping_add(self.meta_hash(hash))
    }

    /// Returns the contribution of the version and expiry to the content hash.
    #[inline]
    pub(crate) fn meta_hash(&self, hash: u64) -> u64 {
        let KeyMeta { version, expiry } = self.meta();
        content_hash::of_key_meta(hash, version, expiry)
    }

    /// Returns whether `other`, an entry with the same name, has the same value, version and expiry.
    pub(crate) fn has_same_content(&self, other: &Self) -> bool {
        let summary = |it: &Self| {
            let collection_hash = it.as_large_collection().map(LargeCollection::hash);
            let string_hash = it.as_long_string().map(LongString::hash);
            (it.version_and_flags, it.expiry(), it.kind(), collection_hash, string_hash)
        };
        summary(self) == summary(other) && self.bytes.content() == other.bytes.content()
    }

    /// Relocates the key and the value. Returns where to go on within a large value, if `step` is spent first.
    pub(super) fn relocate(&mut self, from: usize, step: &mut Relocation<'_>) -> Option<usize> {
        step.spend(1);
        let moved_before = step.moved_blocks;
        let rest = self.bytes.relocate(from, step);
        if step.moved_blocks > moved_before {
            step.moved_keys += 1;
        } else {
            step.kept_keys += 1;
        }
        rest
    }
}

impl Deadlines {
    /// Returns the earlier of the two deadlines, or 0 if neither is set.
    #[inline]
    pub(crate) fn earliest(self) -> u64 {
        self.expiry.wrapping_sub(1).min(self.first_field_deadline.wrapping_sub(1)).wrapping_add(1)
    }
}

impl<'a> Name<'a> {
    /// Flag bits of an encoded key. The first marks an internal record; the second, a leading database number.
    pub(crate) const INTERNAL_RECORD_FLAG: u8 = 1;
    const HAS_DB_NUMBER_FLAG: u8 = 0x80;
    pub(crate) const FLAGS_MASK: u8 = Self::INTERNAL_RECORD_FLAG | Self::HAS_DB_NUMBER_FLAG;

    /// Returns the name of a user key in database 0.
    #[inline]
    pub const fn of_user_key(key: &'a [u8]) -> Self {
        Self { key, is_internal: false, database: 0 }
    }

    /// Returns the name of an internal record.
    #[inline]
    pub const fn of_internal_record(key: &'a [u8]) -> Self {
        Self { key, is_internal: true, database: 0 }
    }

    /// Decodes an entry name that [`Self::encode`] encoded.
    pub fn decode(flags: u8, bytes: &'a [u8]) -> Option<Self> {
        match (flags & Self::FLAGS_MASK, bytes) {
            (0, key) => Some(Self::of_user_key(key)),
            (Self::INTERNAL_RECORD_FLAG, key) => Some(Self::of_internal_record(key)),
            (Self::HAS_DB_NUMBER_FLAG, &[database @ 1..DATABASES, ref key @ ..]) => {
                Some(Self { database, ..Self::of_user_key(key) })
            }
            _ => None,
        }
    }

    /// Encodes the name for a snapshot or slot transfer.
    #[inline]
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend((self.database != 0).then_some(self.database));
        out.extend_from_slice(self.key);
    }

    /// How many bytes [`Self::encode`] appends.
    #[inline]
    pub fn encoded_len(&self) -> usize {
        usize::from(self.database != 0) + self.key.len()
    }

    /// Returns the flags that [`Self::decode`] needs to decode this name.
    #[inline]
    pub const fn encoding_flags(&self) -> u8 {
        match self.database {
            _ if self.is_internal => Self::INTERNAL_RECORD_FLAG,
            0 => 0,
            _ => Self::HAS_DB_NUMBER_FLAG,
        }
    }

    /// Returns how much loading this serialized value adds to the table's content hash, if it replaces nothing.
    pub fn content_hash_delta(&self, format: ValueFormat, value: &[u8], meta: KeyMeta) -> u64 {
        let key = self.hash();
        let KeyMeta { version, expiry } = meta;
        let stamp = if format.is_continuation() {
            0
        } else {
            content_hash::of_key_meta(key, version, expiry)
        };
        format.hash(key, value).wrapping_add(stamp)
    }

    /// Returns how much more this entry adds to the content hash than it would with version 0.
    #[inline]
    pub(crate) fn version_hash_delta(&self, KeyMeta { version, expiry }: KeyMeta) -> u64 {
        let key = self.hash();
        content_hash::of_key_meta(key, version, expiry)
            .wrapping_sub(content_hash::of_key_meta(key, 0, expiry))
    }

    /// Returns the size above which this key's string value is split into blocks (`LongString`). Cluster versions 1 to
    /// 3 allowed no longer strings, so the hashes and formats of their data do not change.
    #[inline]
    pub(crate) const fn short_string_bytes_max(&self) -> usize {
        if self.is_internal { PART_BYTES_MAX } else { VALUE_MAX }
    }

    /// Returns whether this names the definition or the history of a feed.
    pub(crate) const fn is_feed_record(&self) -> bool {
        self.is_internal
            && matches!(
                self.key,
                [records::FEED_DEFINITION_PREFIX | records::FEED_HISTORY_PREFIX, ..]
            )
    }

    /// Returns whether this names a transient record, such as that of a `WATCH`, a blocked client or a lock.
    pub fn is_transient_record(&self) -> bool {
        self.is_internal && records::is_transient_record(self.key)
    }

    /// Returns the name's hash, which is used for lookups and seeds the content hash.
    #[inline]
    pub fn hash(&self) -> u64 {
        let seed = if self.is_internal { RECORD_HASH_SEED } else { KEY_HASH_SEED };
        content_hash::of_bytes(seed, self.key)
            ^ u64::from(self.database).wrapping_mul(RECORD_HASH_SEED)
    }
}

impl Default for Entry {
    fn default() -> Self {
        Self::EMPTY
    }
}
