//! One key with its value, version and expiry: its layout in memory and its hashes.

use crate::compact::Compact;
use crate::{content_hash, marks};

/// Seed of the keys' hashes; their order in a table does not depend on it.
const KEY_SEED: u64 = 0x51af_d7ed_558c_cd25;

/// Seed of the hashes of names that are no client's.
const RECORD_SEED: u64 = 0x2545_f491_4f6c_dd1d;

/// A key and its value, its version and, if it has one, its expiry.
#[derive(Clone)]
pub(crate) struct Entry {
    /// Never changes.
    key: Compact,
    /// The expiry in eight bytes, if there is one; then the newest value. So a key that never expires
    /// pays nothing for those that do.
    content: Compact,
    /// The version, with `EXPIRES` and `RECORD`.
    pub(super) stamp: u64,
}

/// In an entry's stamp: the content begins with an expiry.
const EXPIRES: u64 = 1 << 63;

/// In an entry's stamp: it is no client's key.
const RECORD: u64 = 1 << 62;

/// Versions lie below it: the log ends before.
pub(crate) const VERSION_END: u64 = RECORD;

/// Bytes of an expiry.
pub(crate) const EXPIRY_BYTES: usize = size_of::<u64>();

const _: () = assert!(size_of::<Entry>() == 56, "two runs of bytes and a stamp");

/// What a key has besides its value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    /// Says which entry changed it last, in the log of the group that had the slot then. Below `VERSION_END`.
    pub(crate) version: u64,
    /// The log time at which it is gone, in milliseconds since the Unix epoch; 0 if it stays.
    pub(crate) expiry: u64,
}

/// A key, and whose it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Name<'a> {
    /// The key.
    pub(crate) key: &'a [u8],
    /// Whether it names a record of ours: clients' keys of the same bytes are others, and no client sees it.
    pub(crate) is_record: bool,
}

impl Entry {
    pub(super) const EMPTY: Self = Self { key: Compact::EMPTY, content: Compact::EMPTY, stamp: 0 };

    pub(super) fn new(name: Name<'_>, value: &[u8], meta: Meta) -> Self {
        let mut entry = Self { key: Compact::copy_of(name.key), ..Self::EMPTY };
        entry.stamp = if name.is_record { RECORD } else { 0 };
        entry.set(value, meta);
        entry
    }

    /// The key.
    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        self.key.as_slice()
    }

    /// The value.
    #[inline]
    pub(crate) fn value(&self) -> &[u8] {
        &self.content.as_slice()[self.head_bytes()..]
    }

    /// The value, to be changed where it is.
    pub(crate) fn value_mut(&mut self) -> &mut [u8] {
        let head = self.head_bytes();
        &mut self.content.as_mut_slice()[head..]
    }

    /// Key and name.
    pub(crate) fn name(&self) -> Name<'_> {
        Name { key: self.key(), is_record: self.is_record() }
    }

    /// Version and expiry.
    #[inline]
    pub(crate) fn meta(&self) -> Meta {
        Meta { version: self.stamp & (VERSION_END - 1), expiry: self.expiry() }
    }

    /// When it is gone; 0 if it stays.
    #[inline]
    pub(crate) fn expiry(&self) -> u64 {
        if self.stamp & EXPIRES == 0 {
            return 0;
        }
        let expiry = self.content.as_slice().first_chunk().expect("the stamp says it is there");
        u64::from_le_bytes(*expiry)
    }

    /// Whether it is no client's.
    pub(crate) const fn is_record(&self) -> bool {
        self.stamp & RECORD != 0
    }

    #[inline]
    pub(super) fn is(&self, name: Name<'_>) -> bool {
        self.key() == name.key && self.is_record() == name.is_record
    }

    /// Bytes of key, value and expiry.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.key.len() + self.content.len()
    }

    /// Has another value, version and expiry.
    #[inline]
    pub(crate) fn set(&mut self, value: &[u8], meta: Meta) {
        if meta.expiry == 0 {
            self.content.set(value);
        } else {
            self.content = Compact::joined(&meta.expiry.to_le_bytes(), value);
        }
        self.set_stamp(meta);
    }

    /// Has bytes behind its value, and another version.
    pub(crate) fn append(&mut self, tail: &[u8], version: u64) {
        self.content.append(tail);
        self.set_stamp(Meta { version, ..self.meta() });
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

    #[inline]
    const fn head_bytes(&self) -> usize {
        if self.stamp & EXPIRES == 0 { 0 } else { EXPIRY_BYTES }
    }

    /// The hash of its name.
    pub(crate) fn hash(&self) -> u64 {
        self.name().hash()
    }

    /// A hash of all of it.
    pub(crate) fn content_hash(&self) -> u64 {
        self.content_hash_under(self.hash())
    }

    /// The same, its name's hash being known.
    #[inline]
    pub(crate) fn content_hash_under(&self, hash: u64) -> u64 {
        content_hash::of_value(hash, self.value()).wrapping_add(self.stamp_hash(hash))
    }

    /// What of that is not the value's.
    #[inline]
    pub(crate) fn stamp_hash(&self, hash: u64) -> u64 {
        let Meta { version, expiry } = self.meta();
        content_hash::of_stamp(hash, version, expiry)
    }

    /// Whether all of it is the same in `other`, which has its name.
    pub(crate) fn is_alike(&self, other: &Self) -> bool {
        self.stamp == other.stamp && self.content.as_slice() == other.content.as_slice()
    }
}

impl<'a> Name<'a> {
    /// Of a client's key.
    #[inline]
    pub(crate) const fn of_key(key: &'a [u8]) -> Self {
        Self { key, is_record: false }
    }

    /// Of a record of ours.
    pub(crate) const fn of_record(key: &'a [u8]) -> Self {
        Self { key, is_record: true }
    }

    /// Whether it marks a key that is not there.
    pub(crate) fn is_mark(&self) -> bool {
        self.is_record && marks::is_name(self.key)
    }

    /// A hash: the key is found by a part of it, and its content's hash begins with it.
    #[inline]
    pub(crate) fn hash(&self) -> u64 {
        let seed = if self.is_record { RECORD_SEED } else { KEY_SEED };
        content_hash::of_bytes(seed, self.key)
    }
}

impl Default for Entry {
    fn default() -> Self {
        Self::EMPTY
    }
}
