//! A collection as commands read and change it, whether it is small or large.

use std::borrow::Cow;
use std::ops::Range;

use sunstar_meter as meter;

use super::element::{Element, Kind};
use super::large::{self, Held, LOOKUP_WORK, Large};
use super::timed::Fields;
use super::{digits, packed, score};
use crate::allocation::Bytes;
use crate::tree::{Items, Key};

/// Instructions to go on to the next element.
const STEP_WORK: u64 = 4;

/// A collection, borrowed from its key until it is changed.
#[derive(Clone)]
pub struct Collection<'a> {
    pub(super) kind: Kind,
    pub(super) storage: Storage<'a>,
    /// Whether it was written to. A command that changes nothing must not fail a transaction that watches the key.
    pub(super) is_changed: bool,
    /// A hash hides the fields whose deadline is not above it. 0 unless some field had one when it was looked up.
    pub(super) now_ms: u64,
}

#[derive(Clone)]
pub(crate) enum Storage<'a> {
    Packed(Cow<'a, [u8]>),
    Large(Held<'a>),
}

enum Elements<'a> {
    Packed(std::vec::IntoIter<Element<'a>>),
    Large(Items<'a>),
    Timed(Fields<'a>),
}

/// Reading.
impl<'a> Collection<'a> {
    /// An empty one. Allocates nothing.
    #[inline]
    pub const fn new(kind: Kind) -> Self {
        Self::of(kind, Storage::Packed(Cow::Borrowed(packed::EMPTY)))
    }

    #[inline]
    pub(crate) const fn of(kind: Kind, storage: Storage<'a>) -> Self {
        Self { kind, storage, is_changed: false, now_ms: 0 }
    }

    /// A small one, from the bytes that its key holds.
    #[inline]
    pub(crate) fn stored(kind: Kind, bytes: &'a [u8]) -> Self {
        let bytes =
            if digits::is_compressed(bytes) { digits::expand(bytes).into() } else { bytes.into() };
        Self::of(kind, Storage::Packed(bytes))
    }

    /// What its key is to hold.
    #[inline]
    pub(crate) fn into_storage(self) -> Storage<'a> {
        match self.storage {
            Storage::Packed(set) if self.kind == Kind::Set && packed::has_only_integers(&set) => {
                Storage::Packed(digits::compress(&set).into())
            }
            storage => storage,
        }
    }

    /// Takes constant time if it is large.
    pub fn into_owned(self) -> Collection<'static> {
        let storage = match self.storage {
            Storage::Packed(bytes) => Storage::Packed(Cow::Owned(bytes.into_owned())),
            Storage::Large(large) => Storage::Large(Held::Owned(Box::new(Large::clone(&large)))),
        };
        Collection::of(self.kind, storage).at_time(self.now_ms)
    }

    /// Its type.
    #[inline]
    pub const fn kind(&self) -> Kind {
        self.kind
    }

    /// Whether it was written to since it was looked up.
    #[inline]
    pub const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// How many elements it has, a stream's header included.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.storage {
            Storage::Packed(bytes) => packed::len(bytes),
            Storage::Large(large) if self.now_ms == 0 => large.len(),
            Storage::Large(large) => large.len() - self.hidden(),
        }
    }

    /// Whether it has no elements. No key holds such a collection.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Bytes of its elements, about.
    pub fn size(&self) -> usize {
        match &self.storage {
            Storage::Packed(bytes) => bytes.len(),
            Storage::Large(large) => large.size(),
        }
    }

    /// Bytes of memory, about.
    pub fn cost(&self) -> Bytes {
        match &self.storage {
            Storage::Packed(bytes) => Bytes::alike(bytes.len() as u64),
            Storage::Large(large) => large.counts(),
        }
    }

    /// The name of the encoding that Redis would use.
    pub fn encoding(&self) -> &'static str {
        match (&self.storage, self.kind) {
            (_, Kind::Stream) => "stream",
            (Storage::Packed(set), Kind::Set) if packed::has_only_integers(set) => "intset",
            (Storage::Large(_), Kind::Set | Kind::Hash) => "hashtable",
            (Storage::Large(_), Kind::SortedSet) => "skiplist",
            (Storage::Large(list), _) if list.size() + 2 * list.len() > packed::LIST_BYTES_MAX => {
                "quicklist"
            }
            _ => "listpack",
        }
    }

    /// All elements, by rank.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Element<'_>> {
        self.range(0..self.len())
    }

    /// The elements of those of these ranks that exist.
    pub fn range(&self, ranks: Range<usize>) -> impl DoubleEndedIterator<Item = Element<'_>> {
        self.charge_lookup(&[]);
        match &self.storage {
            Storage::Packed(bytes) => {
                let mut found = Vec::with_capacity(ranks.len().min(packed::len(bytes)));
                found.extend(packed::elements(self.kind, bytes).take(ranks.end).skip(ranks.start));
                Elements::Packed(found.into_iter())
            }
            Storage::Large(hash) if hash.has_deadlines() => {
                Elements::Timed(Fields::new(hash, self.now_ms, ranks))
            }
            Storage::Large(large) => Elements::Large(large.ranked().items(ranks)),
        }
    }

    /// The same, from the last one down if `reverse`.
    pub fn walk(&self, ranks: Range<usize>, reverse: bool) -> impl Iterator<Item = Element<'_>> {
        let mut range = self.range(ranks);
        std::iter::from_fn(move || if reverse { range.next_back() } else { range.next() })
    }

    /// The element of a rank that exists.
    pub fn at(&self, rank: usize) -> Element<'_> {
        self.charge_lookup(&[]);
        match &self.storage {
            Storage::Packed(bytes) => {
                packed::elements(self.kind, bytes).nth(rank).expect("it exists")
            }
            Storage::Large(hash) if hash.has_deadlines() => {
                Fields::new(hash, self.now_ms, rank..rank + 1).next().expect("it exists").0
            }
            Storage::Large(large) => large.ranked().at(rank).into(),
        }
    }

    /// The value of a field or member.
    pub fn get(&self, name: &[u8]) -> Option<&[u8]> {
        if self.has_deadlines() {
            return self.field(name).map(|field| field.value);
        }
        self.charge_lookup(name);
        match &self.storage {
            Storage::Packed(bytes) => {
                packed::elements(self.kind, bytes).find(|it| it.name == name).map(|it| it.value)
            }
            Storage::Large(large) => {
                large.items.get(large::key_of(self.kind, name)).map(|it| it.value)
            }
        }
    }

    /// Whether it has this field or member.
    #[inline]
    pub fn contains(&self, name: &[u8]) -> bool {
        self.get(name).is_some()
    }

    /// The score of a sorted set's member.
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.get(member).map(score::read)
    }

    /// How many members of a sorted set have a lower score.
    pub fn count_below(&self, score: f64) -> usize {
        self.rank(score, &[])
    }

    /// How many have a lower or the same score.
    pub fn count_up_to(&self, score: f64) -> usize {
        self.rank_of((score::order(score) + 1, &[]))
    }

    /// How many sort before this score and member.
    pub fn rank(&self, score: f64, member: &[u8]) -> usize {
        self.rank_of((score::order(score), member))
    }

    pub(super) fn rank_of(&self, key: Key<'_>) -> usize {
        self.charge_lookup(key.1);
        match &self.storage {
            Storage::Packed(bytes) => {
                packed::elements(self.kind, bytes).take_while(|it| it.by_score() < key).count()
            }
            Storage::Large(large) => large.ranked().rank(key),
        }
    }

    /// Shows elements from `cursor` on until `visit` has had enough, and returns the next cursor, or 0 at the end.
    /// An element's cursor depends only on its name. A small collection is shown whole, and a hidden field as `None`.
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
            last = visit(Some(charged(item.into()))).then_some(item.order);
        }
        0
    }

    /// A small collection is searched from its beginning.
    #[inline]
    pub(super) fn charge_lookup(&self, name: &[u8]) {
        let work = match &self.storage {
            Storage::Packed(bytes) => STEP_WORK + packed::len(bytes) as u64,
            Storage::Large(_) => LOOKUP_WORK,
        };
        meter::charge_bytes(work, name.len());
    }
}

/// Writing.
impl Collection<'_> {
    /// Sets a field for good or adds a member; returns whether it is new.
    pub fn put(&mut self, name: &[u8], value: &[u8]) -> bool {
        if self.has_deadlines() {
            return self.put_until(name, value, 0);
        }
        let (kind, before, new) = (self.kind, self.len(), Element { name, value });
        self.is_changed = true;
        if let Storage::Packed(bytes) = &mut self.storage {
            let old = packed::elements(kind, bytes).position(|it| it.name == name);
            if let Some(rank) = old {
                if kind == Kind::Hash && value.len() <= packed::STRING_MAX {
                    packed::splice(kind, bytes, rank..rank + 1, Some(new));
                    return false;
                }
                packed::splice(kind, bytes, rank..rank + 1, None);
            }
            if packed::has_room(kind, bytes, new) {
                let rank = packed::rank_for(kind, bytes, new).unwrap_or(packed::len(bytes));
                packed::splice(kind, bytes, rank..rank, Some(new));
                return old.is_none();
            }
        }
        self.enlarge().put(large::named(kind, new));
        self.len() > before
    }

    /// Adds a member to a set; returns whether it is new.
    pub fn add(&mut self, member: &[u8]) -> bool {
        !self.contains(member) && self.put(member, &[])
    }

    /// Sets a score, which must be a number.
    pub fn set_score(&mut self, member: &[u8], score: f64) {
        assert!(!score.is_nan(), "scores are checked before they are stored");
        self.put(member, score::Stored::of(score).bytes());
    }

    /// Removes a field or member; returns whether it was there.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        if self.has_deadlines() {
            return self.remove_field(name);
        }
        let was_there = match &mut self.storage {
            Storage::Packed(bytes) => {
                meter::charge(STEP_WORK + packed::len(bytes) as u64);
                let rank = packed::elements(self.kind, bytes).position(|it| it.name == name);
                rank.inspect(|&rank| self.remove_range(rank..rank + 1)).is_some()
            }
            Storage::Large(large) => large.to_mut().remove(large::key_of(self.kind, name)),
        };
        self.is_changed |= was_there;
        was_there
    }

    /// Inserts an element into a list, before the one at `rank`.
    pub fn insert(&mut self, rank: usize, value: &[u8]) {
        let new = Element { name: &[], value };
        self.is_changed = true;
        match &mut self.storage {
            Storage::Packed(bytes) if packed::has_room(Kind::List, bytes, new) => {
                packed::splice(Kind::List, bytes, rank..rank, Some(new));
            }
            _ => self.enlarge().insert(rank, value),
        }
    }

    /// Removes ranks that exist, in time proportional to what goes, or to what stays if that is little.
    pub fn remove_range(&mut self, ranks: Range<usize>) {
        let len = self.len();
        self.is_changed |= !ranks.is_empty();
        match &mut self.storage {
            _ if ranks.is_empty() => {}
            Storage::Packed(bytes) => packed::splice(self.kind, bytes, ranks, None),
            Storage::Large(large) if large.is_better_to_keep(&[0..ranks.start, ranks.end..len]) => {
                large.to_mut().keep([0..ranks.start, ranks.end..len]);
            }
            Storage::Large(large) => large.to_mut().remove_range(ranks),
        }
    }

    /// Removes all other ranks, at the same cost. It always counts as a change.
    pub fn keep_range(&mut self, ranks: Range<usize>) {
        self.is_changed = true;
        match &mut self.storage {
            Storage::Large(large) if large.is_better_to_keep(&[ranks.clone(), 0..0]) => {
                large.to_mut().keep([ranks, 0..0]);
            }
            _ => {
                self.remove_range(ranks.end..self.len());
                self.remove_range(0..ranks.start);
            }
        }
    }

    pub(super) fn enlarge(&mut self) -> &mut Large {
        if let Storage::Packed(bytes) = &self.storage {
            let mut large = Large::new(self.kind);
            for element in packed::elements(self.kind, bytes) {
                match self.kind {
                    Kind::List => large.insert(large.len(), element.value),
                    _ => large.put(large::named(self.kind, element)),
                }
            }
            self.storage = Storage::Large(Held::Owned(Box::new(large)));
        }
        let Storage::Large(large) = &mut self.storage else { unreachable!("converted above") };
        large.to_mut()
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            Self::Packed(elements) => elements.next(),
            Self::Large(items) => items.next().map(Element::from),
            Self::Timed(fields) => fields.next().map(|(field, _)| field),
        }
        .map(charged)
    }
}

impl DoubleEndedIterator for Elements<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            Self::Packed(elements) => elements.next_back(),
            Self::Large(items) => items.next_back().map(Element::from),
            Self::Timed(fields) => fields.next_back().map(|(field, _)| field),
        }
        .map(charged)
    }
}

#[inline]
pub(super) fn charged(element: Element<'_>) -> Element<'_> {
    meter::charge_bytes(STEP_WORK, element.name.len() + element.value.len());
    element
}
