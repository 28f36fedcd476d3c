//! The keys of one slot and their values.
//!
//! Entries lie densely, in an order that the commands alone decide: a new key goes to the end, the
//! last one takes a deleted one's place. So a table can be walked in pieces, by position, and is the
//! same on every replica.
//!
//! A lookup's cost is its cache misses. Most slots hold a handful of keys: those lie in one block
//! together with a byte of each key's hash, so that a lookup touches the block's head and the entry.
//! From the ninth key on a vector and a hash index take over.
//!
//! Tables are reference-counted: a clone shares its content, and the first write to either copies what it touches: a
//! block of a few keys, which goes on sharing their storage, and the index if keys are added or removed.

mod chunks;
mod compact;
mod deadlines;
mod entry;
mod footprint;
mod hash_index;
mod location;
pub mod records;

use std::mem;
use std::rc::Rc;

use self::chunks::ChunkedVec;
use self::deadlines::ExpiryTree;
use self::hash_index::HashIndex;
use crate::allocation::MemoryCost;
use crate::cache::{prefetch, prefetch_count};
use crate::collection::ValueDiffCursor;
use crate::relocation::{Relocation, RelocationCursor};
use crate::tree::LazyFreeHandle;

pub use self::chunks::CHUNK_LEN;
pub(crate) use self::chunks::SECTION_LEN;
pub(crate) use self::compact::PREFETCHED_VALUE_BYTES;
pub(crate) use self::deadlines::ExpirySortKey;
pub(crate) use self::entry::Deadlines;
pub use self::entry::{Entry, KEY_VERSION_END, KeyMeta, Name};
pub(crate) use self::footprint::cost_without_big_value;
pub(crate) use self::footprint::empty_history_cost;
pub use self::footprint::{entry_cost, v3_entry_bytes};
pub use self::location::Location;
pub(crate) use self::location::leading_arguments;

const SMALL_TABLE_KEYS_MAX: usize = 8;

/// The keys of one slot and their values.
#[derive(Clone)]
pub enum Table {
    /// A single block of at most `SMALL_TABLE_KEYS_MAX` keys.
    Small(Rc<SmallTable>),
    /// A table with a hash index, used once it has exceeded `SMALL_TABLE_KEYS_MAX` keys.
    Indexed(Rc<HashIndexedTable>),
}

/// Running totals of a table's content, updated on every change. Stored next to data that lookups touch anyway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableTotals {
    /// Bytes of keys and values, with a fixed overhead for each key.
    pub memory_bytes: MemoryCost,
    /// The order-independent sum of the entries' content hashes, which cover key, value, version and expiry.
    pub content_hash: u64,
    /// The number of internal records, which are entries that are not user keys.
    pub internal_count: u32,
    /// The number of transient internal records, such as those that track `WATCH` on absent keys.
    pub transient_record_count: u32,
}

/// A table of a few keys. The field order keeps the reference count and all metadata in one cache line.
#[derive(Clone)]
#[repr(C)]
pub struct SmallTable {
    /// The last byte of each key's hash. Those past `count` are stale.
    key_hash_fingerprints: [u8; SMALL_TABLE_KEYS_MAX],
    count: u8,
    totals: TableTotals,
    /// The table's entries. The first `count` are in use, and the rest are empty.
    entries: [Entry; SMALL_TABLE_KEYS_MAX],
}

/// A table that stores its entries in a vector and finds them through a hash index.
#[derive(Clone, Default)]
pub struct HashIndexedTable {
    entries: ChunkedVec<Entry>,
    /// The position of every entry by its key's hash.
    index: Rc<HashIndex>,
    deadlines: ExpiryTree,
    totals: TableTotals,
}

impl Table {
    pub(crate) fn new() -> Self {
        Self::Small(Rc::new(SmallTable::new()))
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Small(small) => usize::from(small.count),
            Self::Indexed(indexed) => indexed.entries.len(),
        }
    }

    #[inline]
    pub(crate) fn entry(&self, position: usize) -> Option<&Entry> {
        match self {
            Self::Small(small) => small.entries[..usize::from(small.count)].get(position),
            Self::Indexed(indexed) => indexed.entries.get(position),
        }
    }

    /// Returns the table's running totals.
    #[inline]
    pub fn totals(&self) -> TableTotals {
        match self {
            Self::Small(small) => small.totals,
            Self::Indexed(indexed) => indexed.totals,
        }
    }

    #[inline]
    pub(crate) fn totals_mut(&mut self) -> &mut TableTotals {
        match self {
            Self::Small(small) => &mut Rc::make_mut(small).totals,
            Self::Indexed(indexed) => &mut Rc::make_mut(indexed).totals,
        }
    }

    pub(crate) fn block_count(&self) -> usize {
        match self {
            Self::Small(_) => 1,
            Self::Indexed(indexed) => indexed.entries.chunk_count(),
        }
    }

    /// The entries of a block; none if there is no such block.
    pub(crate) fn entries_in_block(&self, number: usize) -> &[Entry] {
        match self {
            Self::Small(small) if number == 0 => &small.entries[..usize::from(small.count)],
            Self::Small(_) => &[],
            Self::Indexed(indexed) => indexed.entries.chunk(number),
        }
    }

    /// Returns whether `other` shares block `number`, and thus its entries. Compares only pointers.
    pub(crate) fn shares_block_with(&self, other: &Self, number: usize) -> bool {
        match (self, other) {
            (Self::Small(ours), Self::Small(theirs)) => Rc::ptr_eq(ours, theirs),
            (Self::Indexed(ours), Self::Indexed(theirs)) => {
                ours.entries.shares_chunk(&theirs.entries, number)
            }
            _ => false,
        }
    }

    /// Returns whether a clone, such as a snapshot's, shares this table.
    pub(crate) fn is_shared(&self) -> bool {
        match self {
            Self::Small(small) => Rc::strong_count(small) > 1,
            Self::Indexed(indexed) => Rc::strong_count(indexed) > 1,
        }
    }

    /// Frees the trailing blocks of a discarded table, leaving about `len` entries. Lookups no longer work afterwards.
    /// A small table is unchanged unless `len` is 0.
    pub(crate) fn free_tail_blocks(&mut self, len: usize) {
        match self {
            Self::Small(_) if len == 0 => *self = Self::new(),
            Self::Small(_) => {}
            Self::Indexed(indexed) => {
                let indexed = Rc::make_mut(indexed);
                (indexed.index, indexed.deadlines) = Default::default();
                indexed.entries.truncate_chunks(len);
            }
        }
    }

    /// Drops what a snapshot has written of its table: the blocks before `position`, and that entry's value up to
    /// `within`. Later entries keep their positions, but lookups no longer work.
    pub(crate) fn release_before(&mut self, position: usize, within: &mut ValueDiffCursor) {
        if let Self::Indexed(indexed) = self {
            // Without the index, a live table that shares it need not copy it.
            if indexed.index.bucket_count() > 0 {
                let (entries, totals) = (indexed.entries.clone(), indexed.totals);
                *indexed = Rc::new(HashIndexedTable { entries, totals, ..Default::default() });
            }
            let entries = &mut Rc::make_mut(indexed).entries;
            entries.release_chunks_before(position.min(entries.len() - 1) / CHUNK_LEN);
        }
        if *within != ValueDiffCursor::default() {
            self.entry_mut(position).0.release_encoded_parts(within);
        }
    }

    /// Sets the queue that frees a table of more than [`SECTION_LEN`] entries, and its clones.
    #[cold]
    pub(crate) fn set_lazy_free(&mut self, lazy_free: LazyFreeHandle) {
        if let Self::Indexed(indexed) = self {
            Rc::make_mut(indexed).entries.lazy_free = lazy_free;
        }
    }

    /// All entries, in the table's order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        (0..self.len()).map_while(|position| self.entry(position))
    }

    #[inline]
    pub(crate) fn find(&self, hash: u64, name: Name<'_>) -> Option<usize> {
        let hash = lookup_hash(hash);
        match self {
            Self::Small(small) => small.find(hash, name),
            Self::Indexed(indexed) => {
                let matches = |position| {
                    indexed.entries.get(position).is_some_and(|entry| entry.has_name(name))
                };
                indexed.index.find(hash, matches)
            }
        }
    }

    /// Returns an entry with this name hash whose own expiry, or earliest field deadline, is `expiry`.
    pub(crate) fn find_by_deadline(&self, hash: u64, expiry: u64) -> Option<&Entry> {
        self.find_by_hash_where(hash, |it| {
            it.expiry() == expiry || it.first_field_deadline() == expiry
        })
    }

    pub(crate) fn find_by_hash(&self, hash: u64) -> Option<&Entry> {
        self.find_by_hash_where(hash, |_| true)
    }

    fn find_by_hash_where(&self, hash: u64, filter: impl Fn(&Entry) -> bool) -> Option<&Entry> {
        let is_match = |entry: &&Entry| filter(entry) && entry.name_hash() == hash;
        match self {
            Self::Small(_) => self.entries_in_block(0).iter().find(is_match),
            Self::Indexed(indexed) => {
                let matches_at =
                    |position| indexed.entries.get(position).as_ref().is_some_and(is_match);
                indexed.entries.get(indexed.index.find(lookup_hash(hash), matches_at)?)
            }
        }
    }

    /// Visits the entries at `cursor`, and returns the next cursor, or 0 at the end. A full scan visits every key that
    /// exists throughout: see [`HashIndex::scan`].
    pub(crate) fn scan<'a>(&'a self, cursor: u32, mut visit: impl FnMut(&'a Entry)) -> u32 {
        match self {
            Self::Small(_) => {
                self.entries_in_block(0).iter().for_each(visit);
                0
            }
            Self::Indexed(indexed) => indexed.index.scan(cursor, |position| {
                visit(indexed.entries.get(position).expect("the index knows the entries"));
            }),
        }
    }

    /// The entry of `name`.
    pub fn get(&self, name: Name<'_>) -> Option<&Entry> {
        if self.len() == 0 {
            return None;
        }
        self.entry(self.find(name.hash(), name)?)
    }

    /// Returns the entry at `position` for writing, with the totals that the caller must update.
    #[inline]
    pub(crate) fn entry_mut(&mut self, position: usize) -> (&mut Entry, &mut TableTotals) {
        match self {
            Self::Small(small) => {
                let small = Rc::make_mut(small);
                (&mut small.entries[position], &mut small.totals)
            }
            Self::Indexed(indexed) => {
                let indexed = Rc::make_mut(indexed);
                (indexed.entries.get_mut(position), &mut indexed.totals)
            }
        }
    }

    /// Adds a key that is not there yet; returns its position.
    pub(crate) fn push(&mut self, name: Name<'_>, value: &[u8], meta: KeyMeta) -> usize {
        self.push_entry(Entry::new(name, value, meta))
    }

    #[inline]
    pub(crate) fn push_entry(&mut self, entry: Entry) -> usize {
        let position = self.len();
        match self {
            Self::Small(small) if position < SMALL_TABLE_KEYS_MAX => {
                Rc::make_mut(small).push(entry);
            }
            Self::Small(small) => {
                let mut indexed =
                    HashIndexedTable { totals: small.totals, ..HashIndexedTable::default() };
                Rc::make_mut(small).entries.iter_mut().for_each(|old| indexed.push(mem::take(old)));
                indexed.push(entry);
                *self = Self::Indexed(Rc::new(indexed));
            }
            Self::Indexed(indexed) => Rc::make_mut(indexed).push(entry),
        }
        position
    }

    /// Removes the entry at `position`; the last one takes its place.
    pub(crate) fn remove(&mut self, position: usize) -> Entry {
        match self {
            Self::Small(small) => Rc::make_mut(small).remove(position),
            Self::Indexed(indexed) => Rc::make_mut(indexed).remove(position),
        }
    }

    /// Undoes [`Self::remove`]: reinserts `entry` at `position`, and moves the displaced entry back to the end.
    pub(crate) fn undo_remove(&mut self, position: usize, entry: Entry) {
        let last = self.push_entry(entry);
        match self {
            _ if position == last => {}
            Self::Small(small) => {
                let small = Rc::make_mut(small);
                small.entries.swap(position, last);
                small.key_hash_fingerprints.swap(position, last);
            }
            Self::Indexed(indexed) => Rc::make_mut(indexed).swap_with_last(position),
        }
    }
}

/// The steps of a lookup, for `slots::prefetch`. Each reads only what the one before has prefetched.
impl Table {
    #[inline]
    pub(crate) fn prefetch_header(&self) {
        match self {
            Self::Small(small) => {
                prefetch_count(&**small);
                prefetch(&small.totals);
            }
            Self::Indexed(indexed) => {
                prefetch_count(&**indexed);
                prefetch(&**indexed);
            }
        }
    }

    #[inline]
    pub(crate) fn prefetch_index_header(&self) {
        if let Self::Indexed(indexed) = self {
            prefetch(&*indexed.index);
        }
    }

    /// Prefetches the bucket at which the search for `hash` begins.
    #[inline]
    pub(crate) fn prefetch_bucket(&self, hash: u64) {
        if let Self::Indexed(indexed) = self {
            indexed.index.prefetch_bucket(lookup_hash(hash));
        }
    }

    /// Guesses the position of the key with `hash` without reading entries, and prefetches the address of its block. For
    /// an absent key that is the last position, behind which it would be added.
    #[inline]
    pub(crate) fn prefetch_block_address(&self, hash: u64) -> usize {
        let (hash, last) = (lookup_hash(hash), self.len().saturating_sub(1));
        match self {
            Self::Small(small) => small.first_fingerprint_match(hash).min(last),
            Self::Indexed(indexed) => {
                let position = indexed.index.find(hash, |_| true).unwrap_or(last);
                indexed.entries.prefetch_chunk_address(position);
                position
            }
        }
    }

    /// Prefetches an entry, and for a write also its block's reference count and earliest expiry.
    #[inline]
    pub(crate) fn prefetch_entry(&self, position: usize, is_write: bool) {
        self.entry(position).into_iter().for_each(prefetch);
        if let Self::Indexed(indexed) = self
            && is_write
        {
            indexed.entries.prefetch_chunk_count(position);
            indexed.deadlines.prefetch_block(position / CHUNK_LEN);
        }
    }

    /// Like [`Self::prefetch_for_walk`], from the entry number `at` of a block.
    #[inline]
    pub(crate) fn prefetch_for_block_walk(&self, block: usize, at: usize) {
        self.prefetch_for_walk(block * CHUNK_LEN + at);
    }

    /// Prefetches what a walk through all entries reads some steps after `position`.
    #[inline]
    pub fn prefetch_for_walk(&self, position: usize) {
        const VALUES_AHEAD: usize = 4;
        const ENTRIES_AHEAD: usize = 3 * VALUES_AHEAD;
        let due = |ahead| {
            let first = if position == 0 { 0 } else { position + ahead };
            (first..=position + ahead).map_while(|at| self.entry(at))
        };
        due(ENTRIES_AHEAD).for_each(prefetch);
        due(VALUES_AHEAD).for_each(Entry::prefetch_value);
    }
}

/// The methods that track which of the table's entries expires next.
impl Table {
    /// Records that an entry's earliest deadline changed from `old` to `new` (0: none). Call this after every in-place
    /// change.
    #[inline]
    pub(crate) fn update_deadline(&mut self, position: usize, hash: u64, old: u64, new: u64) {
        if let Self::Indexed(indexed) = self
            && old != new
        {
            Rc::make_mut(indexed).update_deadline(position, hash, old, new);
        }
    }

    /// Returns the earliest deadline of the table's entries and hash fields, or 0 if there is none.
    pub(crate) fn first_deadline(&self) -> u64 {
        match self {
            Self::Small(_) => deadlines::first_deadline(self.entries_in_block(0)),
            Self::Indexed(indexed) => {
                indexed.deadlines.earliest().map_or(0, |first| first.deadline)
            }
        }
    }

    /// Returns the entry that will be the first to expire or to lose a field.
    pub(crate) fn first_expiry(&self) -> Option<ExpirySortKey> {
        match self {
            Self::Small(_) => deadlines::first_expiry(self.entries_in_block(0)),
            Self::Indexed(indexed) => indexed.deadlines.earliest(),
        }
    }

    pub(crate) fn first_matching_expiry(
        &self,
        filter: &dyn Fn(ExpirySortKey) -> bool,
    ) -> Option<ExpirySortKey> {
        match self {
            Self::Small(_) => deadlines::first_matching_expiry(self.entries_in_block(0), filter),
            Self::Indexed(indexed) => {
                indexed.deadlines.earliest_matching(&|block| self.entries_in_block(block), filter)
            }
        }
    }

    /// Returns the position of a random expiring entry, chosen by the given random number.
    pub(crate) fn random_expiring_position(&self, draw: u64) -> Option<usize> {
        let block = match self {
            Self::Small(_) => 0,
            Self::Indexed(indexed) => indexed.deadlines.random_block_with_expiry(draw)?,
        };
        let expires = |(_, entry): &(usize, &Entry)| entry.deadlines().earliest() != 0;
        let mut expiring = self.entries_in_block(block).iter().enumerate().filter(expires);
        let chosen = usize::from(draw.to_be_bytes()[0]).checked_rem(expiring.clone().count())?;
        Some(block * CHUNK_LEN + expiring.nth(chosen)?.0)
    }
}

/// Defragmentation.
impl Table {
    /// Relocates the entry at `cursor`, and further ones until `step` is spent. Returns whether none is left.
    pub(crate) fn relocate(
        &mut self,
        cursor: &mut RelocationCursor,
        step: &mut Relocation<'_>,
    ) -> bool {
        let len = self.len();
        match self {
            Self::Small(small) => step.visit_rc(small, SmallTable::new).is_none_or(|small| {
                let entries = small.entries.get_mut(cursor.entry..len).unwrap_or_default();
                relocate_entries(entries, cursor, step)
            }),
            Self::Indexed(indexed) => {
                let indexed = step.visit_rc(indexed, HashIndexedTable::default);
                indexed.is_none_or(|it| it.relocate(cursor, step))
            }
        }
    }
}

impl TableTotals {
    #[inline]
    pub(crate) const fn replace_hash(&mut self, old: u64, new: u64) {
        self.content_hash = self.content_hash.wrapping_sub(old).wrapping_add(new);
    }
}

impl SmallTable {
    fn new() -> Self {
        let (key_hash_fingerprints, entries) = ([0; _], [const { Entry::EMPTY }; _]);
        Self { key_hash_fingerprints, count: 0, totals: TableTotals::default(), entries }
    }

    #[inline]
    fn find(&self, hash: u32, name: Name<'_>) -> Option<usize> {
        let tag = hash_fingerprint(hash);
        let tags = self.key_hash_fingerprints[..usize::from(self.count)].iter().zip(&self.entries);
        tags.into_iter().position(|(&found, entry)| found == tag && entry.has_name(name))
    }

    /// Returns the first position with the fingerprint of `hash`, or `SMALL_TABLE_KEYS_MAX`. Branch-free, to avoid mispredictions.
    #[inline]
    fn first_fingerprint_match(&self, hash: u32) -> usize {
        let matches =
            self.key_hash_fingerprints.map(|found| u8::from(found == hash_fingerprint(hash)));
        u64::from_le_bytes(matches).trailing_zeros() as usize / 8
    }

    fn push(&mut self, entry: Entry) {
        let position = usize::from(self.count);
        self.key_hash_fingerprints[position] = hash_fingerprint(lookup_hash(entry.name_hash()));
        self.entries[position] = entry;
        self.count += 1;
    }

    fn remove(&mut self, position: usize) -> Entry {
        let last = usize::from(self.count) - 1;
        self.entries.swap(position, last);
        self.key_hash_fingerprints[position] = self.key_hash_fingerprints[last];
        self.count -= 1;
        mem::take(&mut self.entries[last])
    }
}

impl HashIndexedTable {
    fn push(&mut self, entry: Entry) {
        let (position, hash, deadline) =
            (self.entries.len(), entry.name_hash(), entry.deadlines().earliest());
        let hash_at = |position| lookup_hash(entry_hash_at(&self.entries, position));
        Rc::make_mut(&mut self.index).push(lookup_hash(hash), hash_at);
        self.entries.push(entry);
        if deadline != 0 {
            self.update_deadline(position, hash, 0, deadline);
        }
    }

    /// Swap-removes the entry at `position`.
    ///
    /// # Panics
    /// If there is no entry at `position`: a bug of the caller's.
    fn remove(&mut self, position: usize) -> Entry {
        let last = self.entries.len() - 1;
        let hash = entry_hash_at(&self.entries, position);
        let last_hash = (position != last).then(|| entry_hash_at(&self.entries, last));
        let index = Rc::make_mut(&mut self.index);
        index.remove(lookup_hash(hash), position);
        if let Some(last_hash) = last_hash {
            index.relocate(lookup_hash(last_hash), last, position);
        }
        index.maybe_shrink();
        let removed = self.entries.swap_remove(position);
        if !self.deadlines.is_unused() {
            self.update_deadline(position, hash, removed.deadlines().earliest(), 0);
            if let Some((moved, hash)) = self.entries.get(position).zip(last_hash) {
                let deadline = moved.deadlines().earliest();
                self.update_deadline(last, hash, deadline, 0);
                self.update_deadline(position, hash, 0, deadline);
            }
            self.deadlines.maybe_shrink(self.entries.chunk_count());
        }
        removed
    }

    #[inline]
    fn update_deadline(&mut self, position: usize, hash: u64, old: u64, new: u64) {
        let block = position / CHUNK_LEN;
        self.deadlines.update(block, hash, old, new, || self.entries.chunk(block));
    }

    fn swap_with_last(&mut self, position: usize) {
        let entry = self.remove(position);
        self.push(entry);
    }

    fn relocate(&mut self, cursor: &mut RelocationCursor, step: &mut Relocation<'_>) -> bool {
        // Not at each resumption: a large index can use up a step, and be selected again.
        if (cursor.entry, cursor.part) == (0, 0) {
            if let Some(index) = step.visit_rc(&mut self.index, HashIndex::default) {
                index.relocate_buckets(step);
            }
            self.deadlines.relocate(step);
        }
        while cursor.entry < self.entries.len() {
            let (number, within) = (cursor.entry / CHUNK_LEN, cursor.entry % CHUNK_LEN);
            if let Some(entries) = self.entries.relocate_chunk(number, step)
                && !relocate_entries(&mut entries[within..], cursor, step)
            {
                return false;
            }
            (cursor.entry, cursor.part) = ((number + 1) * CHUNK_LEN, 0);
            if step.is_spent() {
                return false;
            }
        }
        true
    }
}

/// Relocates `entries`, which begin at `cursor`. Returns false if `step` is spent first.
fn relocate_entries(
    entries: &mut [Entry],
    cursor: &mut RelocationCursor,
    step: &mut Relocation<'_>,
) -> bool {
    entries.iter_mut().all(|entry| {
        let rest = entry.relocate(cursor.part, step);
        cursor.part = rest.unwrap_or(0);
        cursor.entry += usize::from(rest.is_none());
        rest.is_none() && !step.is_spent()
    })
}

fn entry_hash_at(entries: &ChunkedVec<Entry>, position: usize) -> u64 {
    entries.get(position).expect("a position that was found").name_hash()
}

/// Returns an entry's position in scan order, which is independent of the index's bucket count.
pub(crate) fn scan_order_position(entry: &Entry) -> u32 {
    lookup_hash(entry.name_hash()).reverse_bits()
}

/// Returns the 32 bits of a key's hash that table lookups use.
#[inline]
fn lookup_hash(hash: u64) -> u32 {
    u32::try_from(hash >> 32).expect("32 bits are left")
}

#[inline]
const fn hash_fingerprint(hash: u32) -> u8 {
    hash.to_le_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEST_KEY_META: KeyMeta = KeyMeta { version: 1, expiry: 0 };

    /// A reference model: a plain vector in the table's order, searched linearly.
    type NaiveModelTable = Vec<(Vec<u8>, Vec<u8>)>;

    #[test]
    fn keeps_the_order_of_a_plain_vector() {
        for keys in [4, 12, 40, 700] {
            let mut rng = fastrand::Rng::with_seed(keys);
            let (mut table, mut model) = (Table::new(), NaiveModelTable::default());
            for step in 0..6_000 {
                // Alternate between growing and shrinking the table, so that its index is built, shrunk and emptied.
                let growing = step / 1_500 % 2 == 0;
                let key = match rng.u64(..keys) {
                    0 => Vec::new(),
                    number => format!("key-{number}").into_bytes(),
                };
                let value = rng.u32(..).to_le_bytes();
                let name = Name::of_user_key(&key);
                let at = table.find(name.hash(), name);
                assert_eq!(at, model.iter().position(|(k, _)| *k == key), "step {step}");
                match at {
                    Some(at) if rng.u8(..8) < if growing { 1 } else { 7 } => {
                        table.remove(at);
                        model.swap_remove(at);
                    }
                    Some(at) => {
                        table.entry_mut(at).0.set(&value, TEST_KEY_META);
                        model[at].1 = value.to_vec();
                    }
                    None if growing => {
                        assert_eq!(table.push(name, &value, TEST_KEY_META), model.len());
                        model.push((key, value.to_vec()));
                    }
                    None => {}
                }
            }
            let actual = table.entries().map(|e| (e.key().to_vec(), e.short_value().to_vec()));
            assert!(actual.eq(model), "{keys} keys");
        }
    }

    #[test]
    fn a_clone_does_not_see_later_writes() {
        for keys in [1, SMALL_TABLE_KEYS_MAX, SMALL_TABLE_KEYS_MAX + 1, 50] {
            let mut table = Table::new();
            for key in 0..keys {
                table.push(Name::of_user_key(&key.to_le_bytes()), b"old", TEST_KEY_META);
            }
            let frozen = table.clone();
            table.entry_mut(0).0.set(b"new", TEST_KEY_META);
            table.push(Name::of_user_key(b"another"), b"new", TEST_KEY_META);
            table.remove(0);
            assert_eq!(frozen.len(), keys);
            for (position, entry) in frozen.entries().enumerate() {
                let key = position.to_le_bytes();
                assert_eq!((entry.key(), entry.short_value()), (&key[..], &b"old"[..]));
                let name = Name::of_user_key(&key);
                assert_eq!(frozen.find(name.hash(), name), Some(position));
            }
        }
    }
}
