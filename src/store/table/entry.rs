//! One key with its value, version and expiry: its layout in memory and its hashes.

use std::borrow::Cow;

use sunstar_base::limits::{DATABASES, VALUE_MAX};

use super::compact::{Beside, Compact, EXPIRY_BYTES};
use super::records;
use crate::allocation::Bytes;
use crate::collection::{
    Collection, Form, Held, Kind, Large, PART_MAX, Progress, Storage, hash_of_string, hash_under,
    part_of_string,
};
use crate::encoding::content_hash;
use crate::string::{LongString, StringPart, Text};
use crate::tree::LazyFree;

/// Seed of the keys' hashes; their order in a table does not depend on it.
const KEY_SEED: u64 = 0x51af_d7ed_558c_cd25;

/// Seed of the hashes of names that are no client's.
const RECORD_SEED: u64 = 0x2545_f491_4f6c_dd1d;

/// A key and its value, its version and, if it has one, its expiry.
#[derive(Clone)]
pub struct Entry {
    /// The key, the value and the expiry. A key that never expires pays nothing for those that do.
    bytes: Compact,
    /// The version, with `EXPIRES` and `RECORD`.
    pub(super) stamp: u64,
}

/// In an entry's stamp: it has an expiry.
const EXPIRES: u64 = 1 << 63;

/// In an entry's stamp: it is no client's key.
const RECORD: u64 = 1 << 62;

/// Versions lie below it: the log ends before.
pub const VERSION_END: u64 = RECORD;

const _: () = assert!(size_of::<Entry>() == 48, "a run of bytes and a stamp");

/// What a key has besides its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// Says which entry changed it last, in the log of the group that had the slot then. Below `VERSION_END`.
    pub version: u64,
    /// The log time at which it is gone, in milliseconds since the Unix epoch; 0 if it stays.
    pub expiry: u64,
}

/// When an entry goes, and when the first of its fields does; 0 for never.
#[derive(Clone, Copy, Default)]
pub(crate) struct Deadlines {
    pub(crate) key: u64,
    pub(crate) field: u64,
}

/// A key, and whose it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Whether it names a record of ours: clients' keys of the same bytes are others, and no client sees it.
    pub is_record: bool,
    /// 0 for a record. See `indexes/databases.rs`.
    pub database: u8,
}

impl Entry {
    pub(super) const EMPTY: Self = Self { bytes: Compact::EMPTY, stamp: 0 };

    pub(crate) fn new(name: Name<'_>, value: &[u8], meta: Meta) -> Self {
        let bytes = Compact::new(None, name.key, value, meta.expiry).in_database(name.database);
        let mut entry = Self { bytes, stamp: if name.is_record { RECORD } else { 0 } };
        entry.set_stamp(meta);
        entry
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.bytes.key()
    }

    /// A short string, or the bytes of a small collection. Where a string may be long, ask for its [`Self::text`].
    #[inline]
    pub fn value(&self) -> &[u8] {
        debug_assert!(self.long().is_none(), "a long string is read as a short one");
        self.flat()
    }

    /// What it holds of its value in its own bytes.
    #[inline]
    fn flat(&self) -> &[u8] {
        self.bytes.content()
    }

    /// Key and name.
    #[inline]
    pub fn name(&self) -> Name<'_> {
        Name { key: self.key(), is_record: self.is_record(), database: self.bytes.database() }
    }

    /// Whether it is a client's key that is stored under this database number.
    #[inline]
    pub const fn is_key_in(&self, stored: u8) -> bool {
        !self.is_record() && self.bytes.database() == stored
    }

    /// Version and expiry.
    #[inline]
    pub const fn meta(&self) -> Meta {
        Meta { version: self.stamp & (VERSION_END - 1), expiry: self.expiry() }
    }

    /// When it is gone; 0 if it stays.
    #[inline]
    pub const fn expiry(&self) -> u64 {
        if self.stamp & EXPIRES == 0 { 0 } else { self.bytes.expiry() }
    }

    /// When it is gone, by its own expiry or with its last field; 0 if it stays.
    #[inline]
    pub(crate) fn end(&self) -> u64 {
        match (self.expiry(), self.timed_hash().and_then(Large::last_deadline)) {
            (expiry, None) => expiry,
            (0, Some(last)) => last,
            (expiry, Some(last)) => expiry.min(last),
        }
    }

    /// When the first of its fields is gone; 0 if they stay.
    #[inline]
    pub(crate) fn first_field_deadline(&self) -> u64 {
        self.timed_hash().and_then(|hash| hash.deadline_at(0)).unwrap_or(0)
    }

    /// Its own deadline, and that of its first field to go.
    #[inline]
    pub(crate) fn deadlines(&self) -> Deadlines {
        Deadlines { key: self.expiry(), field: self.first_field_deadline() }
    }

    /// Its hash, if some field has a deadline. Those in a record go by the clock of the slot that it comes from, and do not count.
    #[inline]
    pub(crate) fn timed_hash(&self) -> Option<&Large> {
        self.large().filter(|it| it.kind() == Kind::Hash && !self.is_record() && it.has_deadlines())
    }

    /// Whether it is no client's.
    #[inline]
    pub const fn is_record(&self) -> bool {
        self.stamp & RECORD != 0
    }

    #[inline]
    pub(super) fn is(&self, name: Name<'_>) -> bool {
        self.name() == name
    }

    /// Bytes of key, value and expiry.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.run_len() + if self.stamp & EXPIRES == 0 { 0 } else { EXPIRY_BYTES }
    }

    /// Bytes of key and value.
    #[inline]
    pub(super) fn run_len(&self) -> usize {
        self.bytes.len()
    }

    /// A word of both cache lines that it may lie in.
    #[inline]
    pub(crate) fn both_ends(&self) -> usize {
        usize::from(self.is_record()) ^ usize::from(self.bytes.is_inline())
    }

    /// Whether its value is a large collection or a long string.
    #[inline]
    pub(crate) fn is_shared(&self) -> bool {
        self.bytes.beside().is_some()
    }

    /// Whether it holds key and value in the same storage as another, of which it is a clone.
    pub(crate) fn shares_run(&self, other: &Self) -> bool {
        self.bytes.shares_run(&other.bytes)
    }

    /// Key and value in one run.
    #[inline]
    pub(crate) fn run(&self) -> &[u8] {
        self.bytes.run()
    }

    /// Has another value, version and expiry.
    #[inline]
    pub(crate) fn set(&mut self, value: &[u8], meta: Meta) {
        self.set_typed(None, value, meta);
    }

    #[inline]
    fn set_typed(&mut self, kind: Option<Kind>, value: &[u8], meta: Meta) {
        self.bytes.set(kind, value, meta.expiry);
        self.set_stamp(meta);
    }

    /// The type of its collection; `None` for a string.
    #[inline]
    pub const fn kind(&self) -> Option<Kind> {
        self.bytes.kind()
    }

    /// As `TYPE` reports it.
    pub fn type_name(&self) -> &'static str {
        self.kind().map_or("string", Kind::name)
    }

    /// The value, if it is a string.
    #[inline]
    pub fn text(&self) -> Option<Text<'_>> {
        self.kind()
            .is_none()
            .then(|| self.long().map_or_else(|| Text::Short(self.flat()), Text::Long))
    }

    /// The value, if it is a long string.
    #[inline]
    pub fn long(&self) -> Option<&LongString> {
        if let Some(Beside::String(string)) = self.bytes.beside() { Some(string) } else { None }
    }

    /// Its long string, to be changed where it is.
    pub(crate) fn long_mut(&mut self) -> Option<&mut LongString> {
        if let Some(Beside::String(string)) = self.bytes.beside_mut() { Some(string) } else { None }
    }

    #[inline]
    pub(crate) fn large(&self) -> Option<&Large> {
        if let Some(Beside::Collection(large)) = self.bytes.beside() { Some(large) } else { None }
    }

    /// How many elements it has, if it is a large collection.
    pub fn large_len(&self) -> Option<usize> {
        self.large().map(Large::len)
    }

    /// The memory of a value that its clones share: a large collection or a long string.
    #[inline]
    pub fn shared_cost(&self) -> Bytes {
        match self.bytes.beside() {
            None => Bytes::default(),
            Some(Beside::Collection(large)) => large.counts(),
            Some(Beside::String(string)) => Bytes::alike(string.cost()),
        }
    }

    /// The value, if it is a collection. A hash still has the fields that are due.
    #[inline]
    pub fn collection(&self) -> Option<Collection<'_>> {
        Some(match self.large() {
            Some(large) => Collection::of(large.kind(), Storage::Large(Held::Shared(large))),
            None => Collection::stored(self.kind()?, self.value()),
        })
    }

    /// The tree of its large collection, to be changed where it is.
    #[inline]
    pub(crate) fn large_in_place(&mut self) -> Option<&mut Large> {
        if let Some(Beside::Collection(it)) = self.bytes.beside_mut() { Some(it) } else { None }
    }

    /// The same as a collection.
    #[inline]
    pub(crate) fn large_mut(&mut self) -> Option<Collection<'_>> {
        let large = self.large_in_place()?;
        Some(Collection::of(large.kind(), Storage::Large(Held::InPlace(large))))
    }

    pub(crate) fn set_collection(
        &mut self,
        collection: Collection<'_>,
        meta: Meta,
        lazy_free: LazyFree,
    ) {
        let kind = collection.kind();
        match collection.into_storage() {
            Storage::Packed(bytes) => self.set_typed(Some(kind), &bytes, meta),
            Storage::Large(large) => self.set_large(Large::clone(&large), meta, lazy_free),
        }
    }

    fn set_large(&mut self, mut large: Large, meta: Meta, lazy_free: LazyFree) {
        large.discard_into(lazy_free);
        self.bytes.set_beside(Beside::Collection(large), meta.expiry);
        self.set_stamp(meta);
    }

    /// Holds a string that is longer than [`Name::flat_max`].
    pub(crate) fn set_long(&mut self, mut string: LongString, meta: Meta, lazy_free: LazyFree) {
        string.discard_into(lazy_free);
        self.bytes.set_beside(Beside::String(string), meta.expiry);
        self.set_stamp(meta);
    }

    /// One without a name that holds a value of one [part](Self::part).
    pub fn of_part(form: Form, value: &[u8]) -> Self {
        Self::of_parts([(form, value)])
    }

    /// One without a name that holds the value of these parts.
    pub fn of_parts<'a>(parts: impl IntoIterator<Item = (Form, &'a [u8])>) -> Self {
        let mut entry = Self::EMPTY;
        for (form, value) in parts {
            entry.load(form, value, Meta::default(), LazyFree::default());
        }
        entry
    }

    /// Takes in the value of a record in a snapshot or a piece.
    pub(crate) fn load(&mut self, form: Form, value: &[u8], meta: Meta, lazy_free: LazyFree) {
        let held = if form.is_further() { self.bytes.take_beside() } else { None };
        match form {
            Form::String => self.set(value, meta),
            Form::Packed(kind) => self.set_typed(Some(kind), value, meta),
            Form::FirstPart(kind) | Form::NextPart(kind) => {
                let mut large = match held {
                    Some(Beside::Collection(held)) if held.kind() == kind => held,
                    _ => Large::new(kind),
                };
                large.apply(value);
                self.set_large(large, meta, lazy_free);
            }
            Form::FirstBlocks | Form::NextBlocks => {
                let mut string =
                    if let Some(Beside::String(held)) = held { held } else { LongString::new() };
                string.apply(StringPart::of(value));
                self.set_long(string, meta, lazy_free);
            }
        }
    }

    /// Its next record for a snapshot or a piece, and where to go on if there is more. A large value comes in parts of
    /// about `about_bytes`, which hold only what differs from `earlier`.
    #[inline]
    pub fn part(
        &self,
        earlier: Option<&Self>,
        at: Progress,
        about_bytes: usize,
    ) -> (Form, Cow<'_, [u8]>, Option<Progress>) {
        let (form, part, next) = match self.bytes.beside() {
            None => return (self.form(), self.flat().into(), None),
            Some(Beside::Collection(large)) => {
                large.part(earlier.and_then(Self::large), at, about_bytes)
            }
            Some(Beside::String(string)) => {
                part_of_string(string, earlier.and_then(Self::long), at, about_bytes)
            }
        };
        (form, part.into(), next)
    }

    /// That of a value that is not large.
    #[inline]
    fn form(&self) -> Form {
        self.kind().map_or(Form::String, Form::Packed)
    }

    /// Has bytes behind its value, and another version.
    pub(crate) fn append(&mut self, tail: &[u8], version: u64) {
        self.bytes.append(tail, self.expiry());
        self.set_stamp(Meta { version, ..self.meta() });
    }

    /// Has only the first `length` bytes of its value, and another version.
    pub(crate) fn truncate(&mut self, length: usize, version: u64) {
        match self.long_mut() {
            Some(string) => string.resize(length),
            None => self.bytes.truncate(length, self.expiry()),
        }
        self.set_version(version);
    }

    /// Has other bytes within its value, and another version.
    pub(crate) fn overwrite(&mut self, at: usize, bytes: &[u8], version: u64) {
        match self.long_mut() {
            Some(string) => string.write_at(at, bytes),
            None => self.bytes.content_mut()[at..][..bytes.len()].copy_from_slice(bytes),
        }
        self.set_version(version);
    }

    /// Has another version and expiry.
    pub(crate) fn restamp(&mut self, meta: Meta) {
        self.bytes.set_expiry(meta.expiry);
        self.set_stamp(meta);
    }

    /// Has another version.
    pub(crate) fn set_version(&mut self, version: u64) {
        self.set_stamp(Meta { version, ..self.meta() });
    }

    #[inline]
    fn set_stamp(&mut self, Meta { version, expiry }: Meta) {
        assert!(version < VERSION_END, "version {version}");
        let expires = if expiry == 0 { 0 } else { EXPIRES };
        self.stamp = version | expires | self.stamp & RECORD;
    }

    /// The hash of its name.
    pub(crate) fn hash(&self) -> u64 {
        self.name().hash()
    }

    /// A hash of all of it.
    pub fn content_hash(&self) -> u64 {
        self.content_hash_under(self.hash())
    }

    /// The same, its name's hash being known.
    #[inline]
    pub(crate) fn content_hash_under(&self, hash: u64) -> u64 {
        self.hash_by(hash, Large::hash, LongString::hash)
    }

    /// The same, by looking at every element.
    pub fn recomputed_content_hash(&self) -> u64 {
        self.hash_by(self.hash(), Large::recomputed_hash, LongString::recomputed_hash)
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "twice in every write, and the parts share their branches"
    )]
    fn hash_by(
        &self,
        hash: u64,
        of_large: impl Fn(&Large) -> u64,
        of_long: impl Fn(&LongString) -> u64,
    ) -> u64 {
        let value = match self.bytes.beside() {
            None => self.form().hash(hash, self.flat()),
            Some(Beside::Collection(large)) => hash_under(hash, large.kind(), of_large(large)),
            Some(Beside::String(string)) => hash_of_string(hash, of_long(string)),
        };
        value.wrapping_add(self.stamp_hash(hash))
    }

    /// What of that is not the value's.
    #[inline]
    pub(crate) fn stamp_hash(&self, hash: u64) -> u64 {
        let Meta { version, expiry } = self.meta();
        content_hash::of_stamp(hash, version, expiry)
    }

    /// Whether all of it is the same in `other`, which has its name.
    pub(crate) fn is_alike(&self, other: &Self) -> bool {
        let outline = |it: &Self| {
            let shared = (it.large().map(Large::hash), it.long().map(LongString::hash));
            (it.stamp, it.expiry(), it.kind(), shared)
        };
        outline(self) == outline(other) && self.bytes.content() == other.bytes.content()
    }
}

impl Deadlines {
    /// The earlier one; 0 if there is none.
    #[inline]
    pub(crate) fn first(self) -> u64 {
        self.key.wrapping_sub(1).min(self.field.wrapping_sub(1)).wrapping_add(1)
    }
}

impl<'a> Name<'a> {
    /// Flags in snapshots and pieces: it is a record's; its first byte is a database.
    pub(crate) const OURS: u8 = 1;
    const NUMBERED: u8 = 0x80;
    pub(crate) const FLAGS: u8 = Self::OURS | Self::NUMBERED;

    /// Of a client's key.
    #[inline]
    pub const fn of_key(key: &'a [u8]) -> Self {
        Self { key, is_record: false, database: 0 }
    }

    /// Of a record of ours.
    #[inline]
    pub const fn of_record(key: &'a [u8]) -> Self {
        Self { key, is_record: true, database: 0 }
    }

    /// Reads what [`Self::write`] wrote.
    pub fn read(flags: u8, bytes: &'a [u8]) -> Option<Self> {
        match (flags & Self::FLAGS, bytes) {
            (0, key) => Some(Self::of_key(key)),
            (Self::OURS, key) => Some(Self::of_record(key)),
            (Self::NUMBERED, &[database @ 1..DATABASES, ref key @ ..]) => {
                Some(Self { database, ..Self::of_key(key) })
            }
            _ => None,
        }
    }

    /// Appends it to a snapshot or a piece.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend((self.database != 0).then_some(self.database));
        out.extend_from_slice(self.key);
    }

    /// How many bytes [`Self::write`] appends.
    #[inline]
    pub fn written_len(&self) -> usize {
        usize::from(self.database != 0) + self.key.len()
    }

    /// The flags that [`Self::read`] needs with those bytes.
    #[inline]
    pub const fn flags(&self) -> u8 {
        match self.database {
            _ if self.is_record => Self::OURS,
            0 => 0,
            _ => Self::NUMBERED,
        }
    }

    /// What a record in a snapshot or a piece adds to the content hash, unless it replaces something.
    pub fn record_hash(&self, form: Form, value: &[u8], meta: Meta) -> u64 {
        let key = self.hash();
        let stamp = if form.is_further() {
            0
        } else {
            content_hash::of_stamp(key, meta.version, meta.expiry)
        };
        form.hash(key, value).wrapping_add(stamp)
    }

    /// A string of more bytes under it is a long one. Cluster versions 1 to 3 could not hold such a string, so theirs
    /// keep their hashes and formats.
    #[inline]
    pub(crate) const fn flat_max(&self) -> usize {
        if self.is_record { PART_MAX } else { VALUE_MAX }
    }

    /// Whether it is a record that connected clients rely on: of `WATCH`, or of a blocking command.
    pub fn is_mark(&self) -> bool {
        self.is_record && records::is_mark(self.key)
    }

    /// A hash: the key is found by a part of it, and its content's hash begins with it.
    #[inline]
    pub fn hash(&self) -> u64 {
        let seed = if self.is_record { RECORD_SEED } else { KEY_SEED };
        content_hash::of_bytes(seed, self.key) ^ u64::from(self.database).wrapping_mul(RECORD_SEED)
    }
}

impl Default for Entry {
    fn default() -> Self {
        Self::EMPTY
    }
}
