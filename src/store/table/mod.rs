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
//! Tables are reference-counted: a clone shares its content, and the first write to either copies what
//! it touches: a block of a few keys with their short values, the index if keys come or go.

mod chunks;
mod compact;
mod deadlines;
mod entry;
mod footprint;
mod hash_index;
mod located;
pub mod records;

use std::mem;
use std::rc::Rc;

use self::chunks::Chunks;
use self::deadlines::Tournament;
use self::hash_index::HashIndex;
use crate::allocation::Bytes;

pub use self::chunks::CHUNK;
pub(crate) use self::compact::COUNTED_MIN;
pub(crate) use self::deadlines::Due;
pub(crate) use self::entry::Deadlines;
pub use self::entry::{Entry, Meta, Name, VERSION_END};
pub use self::footprint::{cost_of, nominal_cost_of};
pub use self::located::Located;
pub(crate) use self::located::arguments_in;

/// Keys that fit one block.
const FEW: usize = 8;

/// The keys of one slot and their values.
#[derive(Clone)]
pub enum Table {
    /// At most `FEW` keys.
    Few(Rc<Few>),
    /// More, now or earlier.
    Many(Rc<Many>),
}

/// What the content of a table comes to; kept up to date by whoever changes it. It lies beside what a
/// lookup touches anyway.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sums {
    /// Bytes of keys and values, with a fixed overhead for each key.
    pub bytes: Bytes,
    /// The sum of the hashes of all values, versions and expiries, each under its key: equal content, equal
    /// sum, whatever the order.
    pub content: u64,
    /// Entries that are no client's.
    pub records: u32,
    /// Entries of those that mark keys which are not there.
    pub marks: u32,
}

/// One block of keys. The order of its fields puts the reference count and all but the entries in one cache line.
#[derive(Clone)]
#[repr(C)]
pub struct Few {
    /// The last byte of each key's hash. Those past `count` are stale.
    tags: [u8; FEW],
    /// Entries in use.
    count: u8,
    sums: Sums,
    /// The first `count` are in use, the others are empty.
    entries: [Entry; FEW],
}

/// A vector of keys with an index beside it.
#[derive(Clone, Default)]
pub struct Many {
    /// Each key once.
    entries: Chunks<Entry>,
    /// The position of every entry by its key's hash.
    index: Rc<HashIndex>,
    deadlines: Tournament,
    sums: Sums,
}

impl Table {
    /// A table without keys.
    pub(crate) fn new() -> Self {
        let (tags, entries) = ([0; FEW], [const { Entry::EMPTY }; FEW]);
        Self::Few(Rc::new(Few { tags, count: 0, sums: Sums::default(), entries }))
    }

    /// How many entries there are.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Few(few) => usize::from(few.count),
            Self::Many(many) => many.entries.len(),
        }
    }

    /// The entry at `position`.
    #[inline]
    pub(crate) fn entry(&self, position: usize) -> Option<&Entry> {
        match self {
            Self::Few(few) => few.entries[..usize::from(few.count)].get(position),
            Self::Many(many) => many.entries.get(position),
        }
    }

    /// What the content comes to.
    #[inline]
    pub fn sums(&self) -> Sums {
        match self {
            Self::Few(few) => few.sums,
            Self::Many(many) => many.sums,
        }
    }

    /// The same, to be kept up to date.
    #[inline]
    pub(crate) fn sums_mut(&mut self) -> &mut Sums {
        match self {
            Self::Few(few) => &mut Rc::make_mut(few).sums,
            Self::Many(many) => &mut Rc::make_mut(many).sums,
        }
    }

    /// How many blocks of entries there are.
    pub(crate) fn blocks(&self) -> usize {
        match self {
            Self::Few(_) => 1,
            Self::Many(many) => many.entries.chunks(),
        }
    }

    /// The entries of a block; none if there is no such block.
    pub(crate) fn block(&self, number: usize) -> &[Entry] {
        match self {
            Self::Few(few) if number == 0 => &few.entries[..usize::from(few.count)],
            Self::Few(_) => &[],
            Self::Many(many) => many.entries.chunk(number),
        }
    }

    /// Whether a block is the very same in `other`, and so are its entries. Looks at no entry.
    pub(crate) fn shares_block(&self, other: &Self, number: usize) -> bool {
        match (self, other) {
            (Self::Few(here), Self::Few(there)) => Rc::ptr_eq(here, there),
            (Self::Many(here), Self::Many(there)) => {
                here.entries.shares_chunk(&there.entries, number)
            }
            _ => false,
        }
    }

    /// Whether someone else holds a reference to it.
    pub(crate) fn is_shared(&self) -> bool {
        match self {
            Self::Few(few) => Rc::strong_count(few) > 1,
            Self::Many(many) => Rc::strong_count(many) > 1,
        }
    }

    /// Frees the last entries, to the block, of a table that is on its way out: about `len` are left,
    /// and nothing can be found in it any more. A small table is left as it is, unless `len` is 0.
    pub(crate) fn truncate(&mut self, len: usize) {
        match self {
            _ if len == 0 => *self = Self::new(),
            Self::Few(_) => {}
            Self::Many(many) => {
                let many = Rc::make_mut(many);
                (many.index, many.deadlines) = Default::default();
                many.entries.truncate_chunks(len);
            }
        }
    }

    /// All entries, in the table's order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        (0..self.len()).map_while(|position| self.entry(position))
    }

    /// Where `key`, of this `key_hash`, stands.
    #[inline]
    pub(crate) fn find(&self, hash: u64, name: Name<'_>) -> Option<usize> {
        let hash = found_by(hash);
        match self {
            Self::Few(few) => few.find(hash, name),
            Self::Many(many) => {
                let held =
                    |position| many.entries.get(position).is_some_and(|entry| entry.is(name));
                many.index.find(hash, held)
            }
        }
    }

    /// An entry of this `hash` that has this `expiry`, or whose first field to go has.
    pub(crate) fn find_expiring(&self, hash: u64, expiry: u64) -> Option<&Entry> {
        self.find_by(hash, |it| it.expiry() == expiry || it.first_field_deadline() == expiry)
    }

    /// An entry whose name has this `hash`.
    pub(crate) fn with_hash(&self, hash: u64) -> Option<&Entry> {
        self.find_by(hash, |_| true)
    }

    fn find_by(&self, hash: u64, fits: impl Fn(&Entry) -> bool) -> Option<&Entry> {
        let is_it = |entry: &&Entry| fits(entry) && entry.hash() == hash;
        match self {
            Self::Few(_) => self.block(0).iter().find(is_it),
            Self::Many(many) => {
                let held = |position| many.entries.get(position).as_ref().is_some_and(is_it);
                many.entries.get(many.index.find(found_by(hash), held)?)
            }
        }
    }

    /// Meets the entries at `cursor`, and returns the cursor that comes next, 0 at the end. Who begins at 0
    /// and goes on to the end meets every key that is there all the while: see [`HashIndex::scan`].
    pub(crate) fn scan<'a>(&'a self, cursor: u32, mut meet: impl FnMut(&'a Entry)) -> u32 {
        match self {
            Self::Few(_) => {
                self.block(0).iter().for_each(meet);
                0
            }
            Self::Many(many) => many.index.scan(cursor, |position| {
                meet(many.entries.get(position).expect("the index knows the entries"));
            }),
        }
    }

    /// The entry of `name`.
    pub fn named(&self, name: Name<'_>) -> Option<&Entry> {
        if self.len() == 0 {
            return None;
        }
        self.entry(self.find(name.hash(), name)?)
    }

    /// The entry at `position`, to change, and the sums to keep up to date.
    #[inline]
    pub(crate) fn entry_mut(&mut self, position: usize) -> (&mut Entry, &mut Sums) {
        match self {
            Self::Few(few) => {
                let few = Rc::make_mut(few);
                (&mut few.entries[position], &mut few.sums)
            }
            Self::Many(many) => {
                let many = Rc::make_mut(many);
                (many.entries.get_mut(position), &mut many.sums)
            }
        }
    }

    /// Adds a key that is not there yet; returns its position.
    pub(crate) fn push(&mut self, name: Name<'_>, value: &[u8], meta: Meta) -> usize {
        self.push_entry(Entry::new(name, value, meta))
    }

    #[inline]
    fn push_entry(&mut self, entry: Entry) -> usize {
        let position = self.len();
        match self {
            Self::Few(few) if position < FEW => Rc::make_mut(few).push(entry),
            Self::Few(few) => {
                let mut many = Many { sums: few.sums, ..Many::default() };
                Rc::make_mut(few).entries.iter_mut().for_each(|old| many.push(mem::take(old)));
                many.push(entry);
                *self = Self::Many(Rc::new(many));
            }
            Self::Many(many) => Rc::make_mut(many).push(entry),
        }
        position
    }

    /// Removes the entry at `position`; the last one takes its place.
    pub(crate) fn remove(&mut self, position: usize) -> Entry {
        match self {
            Self::Few(few) => Rc::make_mut(few).remove(position),
            Self::Many(many) => Rc::make_mut(many).remove(position),
        }
    }

    /// The reverse of [`Self::remove`]: the entry at `position` goes to the end again.
    pub(crate) fn put_back(&mut self, position: usize, entry: Entry) {
        let last = self.push_entry(entry);
        match self {
            _ if position == last => {}
            Self::Few(few) => {
                let few = Rc::make_mut(few);
                few.entries.swap(position, last);
                few.tags.swap(position, last);
            }
            Self::Many(many) => Rc::make_mut(many).swap_with_last(position),
        }
    }
}

/// The steps of a lookup, for [`fetch`](crate::slots::fetch). The words that they return mean nothing.
impl Table {
    /// A word of the index's head, and of the list of blocks.
    #[inline]
    pub(crate) fn heads(&self) -> usize {
        match self {
            Self::Few(_) => 0,
            Self::Many(many) => many.index.buckets() ^ many.entries.chunk(0).as_ptr().addr(),
        }
    }

    /// What stands where the search for a key of this hash begins.
    #[inline]
    pub(crate) fn first_place(&self, hash: u64) -> usize {
        match self {
            Self::Few(few) => usize::from(few.tags[0]),
            Self::Many(many) => many.index.first_link(found_by(hash)),
        }
    }

    /// The position that a key of this hash probably has, or would follow. Reads no entry.
    #[inline]
    pub(crate) fn candidate(&self, hash: u64) -> Option<usize> {
        let hash = found_by(hash);
        match self {
            Self::Few(few) => Some(few.first_match(hash).min(self.len().checked_sub(1)?)),
            Self::Many(many) => many.index.find(hash, |_| true).or(self.len().checked_sub(1)),
        }
    }

    /// A word of what a write at this position looks at beside the entry: its block's reference count and first deadline.
    #[inline]
    pub(crate) fn beside_entry(&self, position: usize) -> usize {
        let Self::Many(many) = self else { return 0 };
        let first = many.deadlines.of_block(position / CHUNK);
        many.entries.references(position) ^ usize::from(first.hash & 1 == 1)
    }
}

/// Deadlines.
impl Table {
    /// The entry at this position, of this hash, had the first deadline `old` and now has `new`; 0 is none. Whoever
    /// changes an entry in place says so.
    #[inline]
    pub(crate) fn refile(&mut self, position: usize, hash: u64, old: u64, new: u64) {
        if let Self::Many(many) = self
            && old != new
        {
            Rc::make_mut(many).refile(position, hash, old, new);
        }
    }

    /// The first deadline of its entries and their fields; 0 if there is none.
    pub(crate) fn first_deadline(&self) -> u64 {
        match self {
            Self::Few(_) => deadlines::first_deadline(self.block(0)),
            Self::Many(many) => many.deadlines.first().map_or(0, |first| first.deadline),
        }
    }

    /// The first entry to go, or to lose a field.
    pub(crate) fn first_due(&self) -> Option<Due> {
        match self {
            Self::Few(_) => deadlines::first_due(self.block(0)),
            Self::Many(many) => many.deadlines.first(),
        }
    }

    /// The same among those that fit.
    pub(crate) fn first_fitting(&self, fits: &dyn Fn(Due) -> bool) -> Option<Due> {
        match self {
            Self::Few(_) => deadlines::first_fitting(self.block(0), fits),
            Self::Many(many) => many.deadlines.first_fitting(&|block| self.block(block), fits),
        }
    }

    /// The position of an entry that has a deadline, chosen by a random number.
    pub(crate) fn any_expiring(&self, draw: u64) -> Option<usize> {
        let block = match self {
            Self::Few(_) => 0,
            Self::Many(many) => many.deadlines.any_block(draw)?,
        };
        let expires = |(_, entry): &(usize, &Entry)| entry.deadlines().first() != 0;
        let mut expiring = self.block(block).iter().enumerate().filter(expires);
        let chosen = usize::from(draw.to_be_bytes()[0]).checked_rem(expiring.clone().count())?;
        Some(block * CHUNK + expiring.nth(chosen)?.0)
    }
}

impl Sums {
    /// In the place of so many bytes are now others, and the first hash is now the second.
    #[inline]
    pub(crate) fn replace(&mut self, (old, new): (Bytes, Bytes), hashes: (u64, u64)) {
        self.bytes = self.bytes - old + new;
        self.content = self.content.wrapping_sub(hashes.0).wrapping_add(hashes.1);
    }
}

impl Few {
    #[inline]
    fn find(&self, hash: u32, name: Name<'_>) -> Option<usize> {
        let tag = tag(hash);
        let tags = self.tags[..usize::from(self.count)].iter().zip(&self.entries);
        tags.into_iter().position(|(&found, entry)| found == tag && entry.is(name))
    }

    /// The first place with the tag of `hash`, or `FEW`. Without a branch, which would be mispredicted.
    #[inline]
    fn first_match(&self, hash: u32) -> usize {
        let matches = self.tags.map(|found| u8::from(found == tag(hash)));
        u64::from_le_bytes(matches).trailing_zeros() as usize / 8
    }

    fn push(&mut self, entry: Entry) {
        let position = usize::from(self.count);
        self.tags[position] = tag(found_by(entry.hash()));
        self.entries[position] = entry;
        self.count += 1;
    }

    fn remove(&mut self, position: usize) -> Entry {
        let last = usize::from(self.count) - 1;
        self.entries.swap(position, last);
        self.tags[position] = self.tags[last];
        self.count -= 1;
        mem::take(&mut self.entries[last])
    }
}

impl Many {
    fn push(&mut self, entry: Entry) {
        let (position, hash, deadline) =
            (self.entries.len(), entry.hash(), entry.deadlines().first());
        let hash_at = |position| found_by(hash_at(&self.entries, position));
        Rc::make_mut(&mut self.index).push(found_by(hash), hash_at);
        self.entries.push(entry);
        if deadline != 0 {
            self.refile(position, hash, 0, deadline);
        }
    }

    /// # Panics
    /// If there is no entry at `position`: a bug of the caller's.
    fn remove(&mut self, position: usize) -> Entry {
        let last = self.entries.len() - 1;
        let hash = hash_at(&self.entries, position);
        let last_hash = (position != last).then(|| hash_at(&self.entries, last));
        let index = Rc::make_mut(&mut self.index);
        index.remove(found_by(hash), position);
        if let Some(last_hash) = last_hash {
            index.relocate(found_by(last_hash), last, position);
        }
        index.maybe_shrink();
        let removed = self.entries.swap_remove(position);
        if !self.deadlines.is_unused() {
            self.refile(position, hash, removed.deadlines().first(), 0);
            if let Some((moved, hash)) = self.entries.get(position).zip(last_hash) {
                let deadline = moved.deadlines().first();
                self.refile(last, hash, deadline, 0);
                self.refile(position, hash, 0, deadline);
            }
            self.deadlines.maybe_shrink(self.entries.chunks());
        }
        removed
    }

    #[inline]
    fn refile(&mut self, position: usize, hash: u64, old: u64, new: u64) {
        let block = position / CHUNK;
        self.deadlines.replace(block, hash, old, new, || self.entries.chunk(block));
    }

    fn swap_with_last(&mut self, position: usize) {
        let entry = self.remove(position);
        self.push(entry);
    }
}

fn hash_at(entries: &Chunks<Entry>, position: usize) -> u64 {
    entries.get(position).expect("a position that was found").hash()
}

/// Scans meet entries in this order, however many buckets the index has.
pub(crate) fn scan_rank(entry: &Entry) -> u32 {
    found_by(entry.hash()).reverse_bits()
}

/// The bits of a key's hash by which it is found.
#[inline]
fn found_by(hash: u64) -> u32 {
    u32::try_from(hash >> 32).expect("32 bits are left")
}

#[inline]
const fn tag(hash: u32) -> u8 {
    hash.to_le_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    const META: Meta = Meta { version: 1, expiry: 0 };

    /// The same order kept by a plain vector, searched from end to end.
    #[derive(Default)]
    struct Model(Vec<(Vec<u8>, Vec<u8>)>);

    #[test]
    fn keeps_the_order_of_a_plain_vector() {
        for keys in [4, 12, 40, 700] {
            let mut rng = fastrand::Rng::with_seed(keys);
            let (mut table, mut model) = (Table::new(), Model::default());
            for step in 0..6_000 {
                // Phases of growth and of decline, so that the index is built, shrunk and emptied.
                let growing = step / 1_500 % 2 == 0;
                let key = match rng.u64(..keys) {
                    0 => Vec::new(),
                    number => format!("key-{number}").into_bytes(),
                };
                let value = rng.u32(..).to_le_bytes();
                let name = Name::of_key(&key);
                let at = table.find(name.hash(), name);
                assert_eq!(at, model.0.iter().position(|(k, _)| *k == key), "step {step}");
                match at {
                    Some(at) if rng.u8(..8) < if growing { 1 } else { 7 } => {
                        table.remove(at);
                        model.0.swap_remove(at);
                    }
                    Some(at) => {
                        table.entry_mut(at).0.set(&value, META);
                        model.0[at].1 = value.to_vec();
                    }
                    None if growing => {
                        assert_eq!(table.push(name, &value, META), model.0.len());
                        model.0.push((key, value.to_vec()));
                    }
                    None => {}
                }
            }
            let held = table.entries().map(|e| (e.key().to_vec(), e.value().to_vec()));
            assert!(held.eq(model.0), "{keys} keys");
        }
    }

    #[test]
    fn a_clone_does_not_see_later_writes() {
        for keys in [1, FEW, FEW + 1, 50] {
            let mut table = Table::new();
            for key in 0..keys {
                table.push(Name::of_key(&key.to_le_bytes()), b"old", META);
            }
            let frozen = table.clone();
            table.entry_mut(0).0.set(b"new", META);
            table.push(Name::of_key(b"another"), b"new", META);
            table.remove(0);
            assert_eq!(frozen.len(), keys);
            for (position, entry) in frozen.entries().enumerate() {
                assert_eq!(
                    (entry.key(), entry.value()),
                    (&position.to_le_bytes()[..], &b"old"[..])
                );
                let key = position.to_le_bytes();
                let name = Name::of_key(&key);
                assert_eq!(frozen.find(name.hash(), name), Some(position));
            }
        }
    }
}
