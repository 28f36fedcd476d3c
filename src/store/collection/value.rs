//! The interface through which commands read and modify a collection, whether it is packed or a tree.

use std::borrow::Cow;
use std::ops::Range;

use sunstar_meter as meter;

use super::deadline_order::UnexpiredFieldIter;
use super::element::{Element, Kind};
use super::large::{self, LOOKUP_CPU_COST, LargeCollection, LargeCollectionRef};
use super::{int_set, packed, packing, score};
use crate::allocation::MemoryCost;
use crate::tree::{ItemIter, Key};

/// The metered cost, in instructions, of advancing to the next element.
const ELEMENT_READ_CPU_COST: u64 = 4;

/// A hash, list, set, sorted set or stream. It borrows the stored value until it is modified.
#[derive(Clone)]
pub struct Collection<'a> {
    pub(super) kind: Kind,
    pub(super) storage: Storage<'a>,
    /// Whether the collection was modified. A no-op command must not fail a transaction that watches the key.
    pub(super) is_changed: bool,
    /// The current time in ms, for hiding expired hash fields. Zero if no field had a TTL when the key was looked up.
    pub(super) now_ms: u64,
    /// Whether this is a set of integers that was decompressed, and has got no member since.
    pub(super) is_decompressed: bool,
}

#[derive(Clone)]
pub(crate) enum Storage<'a> {
    Packed(Cow<'a, [u8]>),
    Large(LargeCollectionRef<'a>),
}

enum ElementIter<'a> {
    Packed(std::vec::IntoIter<Element<'a>>),
    Large(ItemIter<'a>),
    ExpiringFields(UnexpiredFieldIter<'a>),
}

/// Read operations.
impl<'a> Collection<'a> {
    /// Creates an empty collection without allocating.
    #[inline]
    pub const fn new(kind: Kind) -> Self {
        Self::with_storage(kind, Storage::Packed(Cow::Borrowed(packed::EMPTY_COLLECTION)))
    }

    #[inline]
    pub(crate) const fn with_storage(kind: Kind, storage: Storage<'a>) -> Self {
        Self { kind, storage, is_changed: false, now_ms: 0, is_decompressed: false }
    }

    #[inline]
    pub(crate) fn from_packed(kind: Kind, bytes: &'a [u8]) -> Self {
        let is_compressed = int_set::is_compressed(bytes);
        let bytes = if is_compressed { int_set::decompress(bytes).into() } else { bytes.into() };
        Self { is_decompressed: is_compressed, ..Self::with_storage(kind, Storage::Packed(bytes)) }
    }

    /// Returns the representation to store under the key, compressing a small set of integers.
    #[inline]
    pub(crate) fn into_storage(self) -> Storage<'a> {
        match self.storage {
            Storage::Packed(set) if self.kind == Kind::Set && int_set::has_only_integers(&set) => {
                Storage::Packed(int_set::compress(&set).into())
            }
            storage => storage,
        }
    }

    /// Returns an owned collection. Takes constant time for a large collection.
    pub fn into_owned(self) -> Collection<'static> {
        let storage = match self.storage {
            Storage::Packed(bytes) => Storage::Packed(Cow::Owned(bytes.into_owned())),
            Storage::Large(large) => {
                Storage::Large(LargeCollectionRef::Owned(Box::new(LargeCollection::clone(&large))))
            }
        };
        Collection::with_storage(self.kind, storage).hide_expired_at(self.now_ms)
    }

    /// Returns the collection's type.
    #[inline]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Returns whether the collection was modified since it was looked up.
    #[inline]
    pub const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Returns the number of elements, including a stream's header.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.storage {
            Storage::Packed(bytes) => packed::element_count(bytes),
            Storage::Large(large) if self.now_ms == 0 => large.len(),
            Storage::Large(large) => large.len() - self.expired_count(),
        }
    }

    /// Returns whether the collection has no elements. An empty collection is never stored under a key.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the approximate size of the elements in bytes.
    pub fn data_bytes(&self) -> usize {
        match &self.storage {
            Storage::Packed(bytes) => bytes.len(),
            Storage::Large(large) => large.data_bytes(),
        }
    }

    /// Returns the approximate memory use.
    pub fn memory_cost(&self) -> MemoryCost {
        match &self.storage {
            Storage::Packed(bytes) => MemoryCost::same_in_all_versions(bytes.len() as u64),
            Storage::Large(large) => large.memory_cost(),
        }
    }

    /// The name of the encoding that Redis would use.
    pub fn encoding(&self) -> &'static str {
        match (&self.storage, self.kind) {
            (_, Kind::Stream) => "stream",
            (Storage::Packed(set), Kind::Set) if int_set::has_only_integers(set) => "intset",
            (Storage::Large(_), Kind::Set | Kind::Hash) => "hashtable",
            (Storage::Large(_), Kind::SortedSet) => "skiplist",
            (Storage::Large(list), _)
                if list.data_bytes() + 2 * list.len() > packed::LIST_BYTES_MAX =>
            {
                "quicklist"
            }
            _ => "listpack",
        }
    }

    /// All elements, by rank.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Element<'_>> {
        self.range(0..self.len())
    }

    /// Returns the elements in `ranks`, ignoring ranks that are out of bounds.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = Element<'_>> {
        self.charge_lookup_cost(&[]);
        match &self.storage {
            Storage::Packed(bytes) => {
                let mut found = Vec::with_capacity(ranks.len().min(packed::element_count(bytes)));
                found.extend(packed::elements(self.kind, bytes).take(ranks.end).skip(ranks.start));
                ElementIter::Packed(found.into_iter())
            }
            Storage::Large(hash) if hash.has_deadlines() => {
                ElementIter::ExpiringFields(UnexpiredFieldIter::new(hash, self.now_ms, ranks))
            }
            Storage::Large(large) => ElementIter::Large(large.rank_tree().items(ranks)),
        }
    }

    /// Returns the elements in `ranks`, in descending order if `reverse` is set.
    pub fn range_directed(
        &self,
        ranks: Range<usize>,
        reverse: bool,
    ) -> impl Iterator<Item = Element<'_>> {
        let mut range = self.range(ranks);
        std::iter::from_fn(move || if reverse { range.next_back() } else { range.next() })
    }

    /// Returns the element at `rank`, which must be in bounds.
    pub fn at(&self, rank: usize) -> Element<'_> {
        self.charge_lookup_cost(&[]);
        match &self.storage {
            Storage::Packed(bytes) => {
                packed::elements(self.kind, bytes).nth(rank).expect("it exists")
            }
            Storage::Large(hash) if hash.has_deadlines() => {
                let mut fields = UnexpiredFieldIter::new(hash, self.now_ms, rank..rank + 1);
                fields.next().expect("it exists").0
            }
            Storage::Large(large) => large.rank_tree().item_at(rank).into(),
        }
    }

    /// The value of a field or member.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        if self.has_deadlines() {
            return self.field(name).map(|field| field.value);
        }
        self.charge_lookup_cost(name);
        match &self.storage {
            Storage::Packed(set)
                if self.is_decompressed
                    && let Some(is_member) = int_set::contains(set, name) =>
            {
                is_member.then_some(&[])
            }
            Storage::Packed(bytes) => {
                packed::elements(self.kind, bytes).find(|it| it.has_name(name)).map(|it| it.value)
            }
            Storage::Large(large) => {
                large.items.get(large::tree_key(self.kind, name)).map(|it| it.value)
            }
        }
    }

    /// Returns whether the field or member `name` exists.
    #[inline]
    pub fn contains(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    /// The score of a sorted set's member.
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.get(member).map(score::decode)
    }

    /// How many members of a sorted set have a lower score.
    pub fn count_below_score(&self, score: f64) -> usize {
        self.rank(score, &[])
    }

    /// Returns the number of sorted set members with a score of at most `score`.
    pub fn count_up_to_score(&self, score: f64) -> usize {
        self.rank_of((score::sort_key(score) + 1, &[]))
    }

    /// Returns the number of sorted set members that sort before `(score, member)`.
    pub fn rank(&self, score: f64, member: &[u8]) -> usize {
        self.rank_of((score::sort_key(score), member))
    }

    pub(super) fn rank_of(&self, key: Key<'_>) -> usize {
        self.charge_lookup_cost(key.1);
        match &self.storage {
            Storage::Packed(bytes) => packed::elements(self.kind, bytes)
                .take_while(|it| it.sort_key_by_score() < key)
                .count(),
            Storage::Large(large) => large.rank_tree().rank(key),
        }
    }

    /// Visits elements from `cursor` until `visit` returns true. Returns the next cursor, or 0 at the end. An element's
    /// cursor depends only on its name. A small collection is visited whole, and an expired field as `None`.
    pub fn scan<'s>(
        &'s self,
        cursor: u64,
        mut visit: impl FnMut(Option<Element<'s>>) -> bool,
    ) -> u64 {
        let Storage::Large(large) = &self.storage else {
            self.iter().for_each(|element| _ = visit(Some(element)));
            return 0;
        };
        if large.has_deadlines() {
            return self.scan_fields(large, cursor, visit);
        }
        let mut last = None;
        for item in large.items.items(large.items.rank((cursor, &[]))..large.len()) {
            if last.is_some_and(|last| last != item.order) {
                return item.order;
            }
            last = visit(Some(charge_element_read(item.into()))).then_some(item.order);
        }
        0
    }

    /// Charges the running command the CPU cost of one lookup, which is a linear search in a small collection.
    #[inline]
    pub(super) fn charge_lookup_cost(&self, name: &[u8]) {
        let work = match &self.storage {
            Storage::Packed(bytes) => ELEMENT_READ_CPU_COST + packed::element_count(bytes) as u64,
            Storage::Large(_) => LOOKUP_CPU_COST,
        };
        meter::charge_bytes(work, name.len());
    }
}

/// Operations that modify the contents.
impl Collection<'_> {
    /// Sets a field, clearing its deadline, or adds a member. Returns whether the element is new.
    pub fn put(&mut self, name: &[u8], value: &[u8]) -> bool {
        if self.has_deadlines() {
            return self.put_with_deadline(name, value, 0);
        }
        let (kind, before, new) = (self.kind, self.len(), Element { name, value });
        (self.is_changed, self.is_decompressed) = (true, false);
        if let Storage::Packed(bytes) = &mut self.storage {
            let old = packed::elements(kind, bytes).position(|it| it.has_name(name));
            if let Some(rank) = old {
                if kind == Kind::Hash && value.len() <= packed::STRING_BYTES_MAX {
                    packed::replace_elements(kind, bytes, rank..rank + 1, Some(new));
                    return false;
                }
                packed::replace_elements(kind, bytes, rank..rank + 1, None);
            }
            if packing::fits_after_adding(kind, bytes, new) {
                let rank = packing::sorted_insert_rank(kind, bytes, new)
                    .unwrap_or(packed::element_count(bytes));
                packed::replace_elements(kind, bytes, rank..rank, Some(new));
                return old.is_none();
            }
        }
        self.convert_to_large().put(large::name_keyed_item(kind, new));
        self.len() > before
    }

    /// Adds a member to a set; returns whether it is new.
    pub fn add(&mut self, member: &[u8]) -> bool {
        !self.contains(member) && self.put(member, &[])
    }

    /// Sets a member's score, which must not be NaN.
    pub fn set_score(&mut self, member: &[u8], score: f64) {
        assert!(!score.is_nan(), "scores are checked before they are stored");
        self.put(member, score::EncodedScore::new(score).bytes());
    }

    /// Removes a field or member; returns whether it was there.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        if self.has_deadlines() {
            return self.remove_field(name);
        }
        let existed = match &mut self.storage {
            Storage::Packed(bytes) => {
                meter::charge(ELEMENT_READ_CPU_COST + packed::element_count(bytes) as u64);
                let rank = packed::elements(self.kind, bytes).position(|it| it.has_name(name));
                rank.inspect(|&rank| self.remove_range(rank..rank + 1)).is_some()
            }
            Storage::Large(large) => large.to_mut().remove(large::tree_key(self.kind, name)),
        };
        self.is_changed |= existed;
        existed
    }

    /// Inserts an element into a list, before the one at `rank`.
    pub fn insert(&mut self, rank: usize, value: &[u8]) {
        let new = Element { name: &[], value };
        self.is_changed = true;
        match &mut self.storage {
            Storage::Packed(bytes) if packing::fits_after_adding(Kind::List, bytes, new) => {
                packed::replace_elements(Kind::List, bytes, rank..rank, Some(new));
            }
            _ => self.convert_to_large().insert(rank, value),
        }
    }

    /// Removes existing ranks, in time proportional to the removed elements, or to the remaining ones if they are few.
    pub fn remove_range(&mut self, ranks: Range<usize>) {
        let len = self.len();
        self.is_changed |= !ranks.is_empty();
        match &mut self.storage {
            _ if ranks.is_empty() => {}
            Storage::Packed(bytes) => packed::replace_elements(self.kind, bytes, ranks, None),
            Storage::Large(large) if large.should_rebuild(&[0..ranks.start, ranks.end..len]) => {
                large.to_mut().retain_ranges([0..ranks.start, ranks.end..len]);
            }
            Storage::Large(large) => large.to_mut().remove_range(ranks),
        }
    }

    /// Keeps only the elements at positions `ranks`; as slow as `remove_range`. Always marks the collection changed.
    pub fn keep_range(&mut self, ranks: Range<usize>) {
        self.is_changed = true;
        match &mut self.storage {
            Storage::Large(large) if large.should_rebuild(&[ranks.clone(), 0..0]) => {
                large.to_mut().retain_ranges([ranks, 0..0]);
            }
            _ => {
                self.remove_range(ranks.end..self.len());
                self.remove_range(0..ranks.start);
            }
        }
    }

    pub(super) fn convert_to_large(&mut self) -> &mut LargeCollection {
        if let Storage::Packed(bytes) = &self.storage {
            let mut large = LargeCollection::new(self.kind);
            for element in packed::elements(self.kind, bytes) {
                match self.kind {
                    Kind::List => large.insert(large.len(), element.value),
                    _ => large.put(large::name_keyed_item(self.kind, element)),
                }
            }
            self.storage = Storage::Large(LargeCollectionRef::Owned(Box::new(large)));
        }
        let Storage::Large(large) = &mut self.storage else { unreachable!("converted above") };
        large.to_mut()
    }
}

impl<'a> Iterator for ElementIter<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            Self::Packed(elements) => elements.next(),
            Self::Large(items) => items.next().map(Element::from),
            Self::ExpiringFields(fields) => fields.next().map(|(field, _)| field),
        }
        .map(charge_element_read)
    }
}

impl DoubleEndedIterator for ElementIter<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            Self::Packed(elements) => elements.next_back(),
            Self::Large(items) => items.next_back().map(Element::from),
            Self::ExpiringFields(fields) => fields.next_back().map(|(field, _)| field),
        }
        .map(charge_element_read)
    }
}

#[inline]
pub(super) fn charge_element_read(element: Element<'_>) -> Element<'_> {
    meter::charge_bytes(ELEMENT_READ_CPU_COST, element.name.len() + element.value.len());
    element
}
