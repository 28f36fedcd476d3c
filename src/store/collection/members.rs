//! The members of sets and sorted sets in one common order, that of their names' hashes. Large collections store them so.
//!
//! An operation on whole sets can therefore walk its sources side by side, and build its result in one piece.

use std::cmp::Ordering;

use sunstar_base::decimal;
use sunstar_meter as meter;

use super::element::{Element, Kind};
use super::large::{LargeCollection, LargeCollectionRef, name_keyed_item};
use super::score::{self, EncodedScore};
use super::value::{Collection, Storage, charge_element_read};
use super::{int_set, packed};
use crate::cache::prefetch;
use crate::tree::{Item, SearchHint, Tree};

/// The metered cost, in instructions, of looking for a member near the last one.
const FIND_CPU_COST: u64 = 10;

/// The memory that is counted for a [`Member`]. Replicas must agree on it, so it is no `size_of`.
const MEMBER_BYTES: usize = 40;

/// A result of this many members needs only one allocation.
const SMALL_RESULT: usize = 24;

/// How many members ahead a name is prefetched while a collection is built.
const PREFETCH_DISTANCE: usize = 16;

/// A member of a set or sorted set.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    order: u64,
    /// The member itself.
    pub name: &'a [u8],
    /// The score, or 0 in a set.
    pub score: f64,
    /// The member's rank if its collection is a set. A small set that is built from members keeps their order.
    pub rank: usize,
}

/// Finds members in one collection. They must be asked for in the order of [`Collection::members`].
pub struct MemberFinder<'a>(Finder<'a>);

enum Finder<'a> {
    Direct(&'a Collection<'a>),
    Packed(std::iter::Peekable<std::vec::IntoIter<Member<'a>>>),
    Large(&'a Tree, SearchHint<'a>),
}

/// The distinct members of a collection that is yet to be built, in the order of [`Collection::members`].
pub struct Members<'a> {
    kind: Kind,
    list: Vec<Member<'a>>,
    name_bytes: usize,
}

impl Member<'_> {
    /// Compares two members in the order of [`Collection::members`].
    #[inline]
    pub fn compare(&self, other: &Self) -> Ordering {
        self.order.cmp(&other.order).then_with(|| self.name.cmp(other.name))
    }
}

impl Collection<'_> {
    /// Returns the members of a set or sorted set, in an order that depends only on their names.
    pub fn members(&self) -> impl Iterator<Item = Member<'_>> {
        let (mut packed, mut large) = match &self.storage {
            Storage::Packed(bytes) => (sorted_members(self.kind, bytes).into_iter(), None),
            Storage::Large(it) => {
                (Vec::new().into_iter(), Some(it.items.items(0..it.len()).enumerate()))
            }
        };
        std::iter::from_fn(move || match &mut large {
            Some(items) => items.next().map(member_of_item),
            None => packed.next(),
        })
    }

    /// Returns the memory that [`Self::members`] or a finder takes.
    pub fn member_walk_bytes(&self) -> usize {
        let copied = if matches!(self.storage, Storage::Packed(_)) { self.len() } else { 0 };
        (copied + 4) * MEMBER_BYTES
    }

    /// Returns a finder of this set's or sorted set's members.
    pub fn member_finder(&self) -> MemberFinder<'_> {
        MemberFinder(match &self.storage {
            Storage::Packed(bytes) => {
                Finder::Packed(sorted_members(self.kind, bytes).into_iter().peekable())
            }
            Storage::Large(large) => Finder::Large(&large.items, SearchHint::default()),
        })
    }
}

impl<'a> MemberFinder<'a> {
    /// Returns a finder that looks each member up by itself, and so takes no memory.
    pub const fn direct(collection: &'a Collection<'a>) -> Self {
        Self(Finder::Direct(collection))
    }

    /// Returns the score of the member with `wanted`'s name, if there is one.
    #[inline]
    pub fn score_of(&mut self, wanted: &Member<'a>) -> Option<f64> {
        meter::charge_bytes(FIND_CPU_COST, wanted.name.len());
        match &mut self.0 {
            Finder::Direct(collection) => collection.score(wanted.name),
            Finder::Packed(members) => {
                while members.next_if(|it| it.compare(wanted).is_lt()).is_some() {}
                members.next_if(|it| it.compare(wanted).is_eq()).map(|it| it.score)
            }
            Finder::Large(tree, hint) => tree
                .get_ascending(hint, (wanted.order, wanted.name))
                .map(|it| score::decode(it.value)),
        }
    }
}

impl<'a> Members<'a> {
    /// Begins the members of a set or sorted set.
    pub fn new(kind: Kind) -> Self {
        Self { kind, list: Vec::with_capacity(SMALL_RESULT), name_bytes: 0 }
    }

    /// Takes names and scores in the order of their ranks. Returns `None` if a name is repeated.
    pub(super) fn from_unsorted(
        kind: Kind,
        members: impl ExactSizeIterator<Item = (&'a [u8], f64)>,
    ) -> Option<Self> {
        let mut all = Self { kind, list: Vec::with_capacity(members.len()), name_bytes: 0 };
        for (rank, (name, score)) in members.enumerate() {
            let item = name_keyed_item(kind, Element { name, value: &[] });
            all.push(Member { score, ..member_of_item((rank, item)) });
        }
        sort(&mut all.list, Member::compare);
        all.list.array_windows().all(|[one, other]| one.compare(other).is_lt()).then_some(all)
    }

    /// Adds a member that follows all others.
    #[inline]
    pub fn push(&mut self, member: Member<'a>) {
        self.name_bytes += member.name.len();
        // Negative zero is stored as zero.
        self.list.push(Member { score: member.score + 0.0, ..member });
    }

    /// Returns the memory that this list takes.
    #[inline]
    pub const fn working_bytes(&self) -> usize {
        self.list.len() * MEMBER_BYTES
    }

    /// Returns about the memory that the collection will take.
    pub const fn collection_bytes(&self) -> usize {
        let trees = if matches!(self.kind, Kind::SortedSet) { 2 } else { 1 };
        trees * (self.name_bytes + 16 * self.list.len())
    }

    /// Returns the members in the order of the collection's ranks.
    pub fn into_ranked(mut self) -> Vec<Member<'a>> {
        if self.kind == Kind::SortedSet {
            sort(&mut self.list, |one, other| {
                one.score.total_cmp(&other.score).then_with(|| one.name.cmp(other.name))
            });
        } else if self.fit_packed() {
            sort(&mut self.list, |one, other| one.rank.cmp(&other.rank));
            // A set keeps its integers sorted until it gets another member.
            let integers =
                self.list.iter().take_while(|it| decimal::read(it.name).is_some()).count();
            sort(&mut self.list[..integers], |one, other| int_set::compare(one.name, other.name));
        }
        self.list
    }

    /// Builds the collection. It is the one that adding the members by their `rank` would give.
    pub fn into_collection(self) -> Collection<'static> {
        let kind = self.kind;
        let storage = if self.fit_packed() {
            let count = u16::try_from(self.list.len()).expect("they fit");
            let mut bytes = count.to_le_bytes().to_vec();
            for Member { name, score, .. } in self.into_ranked() {
                let value = EncodedScore::new(score);
                let element = charge_element_read(Element { name, value: value.bytes() });
                packed::push_element(kind, element, &mut bytes);
            }
            Storage::Packed(bytes.into())
        } else {
            Storage::Large(LargeCollectionRef::Owned(Box::new(self.to_large())))
        };
        Collection { is_changed: true, ..Collection::with_storage(kind, storage) }
    }

    fn to_large(&self) -> LargeCollection {
        let scored = if self.kind == Kind::SortedSet { &self.list[..] } else { &[] };
        let values: Vec<_> = scored.iter().map(|it| EncodedScore::new(it.score)).collect();
        let item = |at: usize, order| Item {
            order,
            name: self.list[at].name,
            value: values.get(at).map_or(&[], EncodedScore::bytes),
        };
        let mut by_score: Vec<_> =
            scored.iter().map(|it| score::sort_key(it.score)).zip(0..).collect();
        sort(&mut by_score, |one: &(u64, usize), other| {
            one.0.cmp(&other.0).then_with(|| scored[one.1].name.cmp(scored[other.1].name))
        });
        // Either order jumps through the source, so each name would be a cache miss.
        let items = self.list.iter().enumerate().map(|(at, it)| {
            self.list.get(at + PREFETCH_DISTANCE).inspect(|it| prefetch(it.name));
            item(at, it.order)
        });
        let ranked = by_score.iter().enumerate().map(|(rank, &(order, at))| {
            if let Some(&(_, later)) = by_score.get(rank + 2 * PREFETCH_DISTANCE) {
                prefetch(&scored[later]);
                prefetch(&values[later]);
                prefetch(scored[by_score[rank + PREFETCH_DISTANCE].1].name);
            }
            item(at, order)
        });
        LargeCollection::from_sorted(self.kind, items, ranked)
    }

    fn fit_packed(&self) -> bool {
        let (count, mut names) = (self.list.len(), self.list.iter().map(|it| it.name));
        if count <= packed::SET_MEMBERS_MAX {
            return names.all(|name| name.len() <= packed::STRING_BYTES_MAX);
        }
        self.kind == Kind::Set
            && count <= packed::ELEMENTS_MAX
            && names.all(|name| decimal::read(name).is_some())
    }
}

fn sorted_members(kind: Kind, bytes: &[u8]) -> Vec<Member<'_>> {
    let mut members = Vec::with_capacity(packed::element_count(bytes));
    let items = packed::elements(kind, bytes).map(|it| name_keyed_item(kind, it));
    members.extend(items.enumerate().map(member_of_item));
    sort(&mut members, Member::compare);
    members
}

#[inline]
fn member_of_item((rank, item): (usize, Item<'_>)) -> Member<'_> {
    let Element { name, value } = charge_element_read(item.into());
    Member { order: item.order, name, score: score::decode(value), rank }
}

/// Sorts items, equal ones in any order, and yields meanwhile. The charge depends only on their number.
pub(super) fn sort<T>(items: &mut [T], order: impl Fn(&T, &T) -> Ordering) {
    meter::charge(items.len() as u64 * u64::from(items.len().max(1).ilog2()));
    if items.len() <= packed::ELEMENTS_MAX {
        return items.sort_unstable_by(order);
    }
    let mut comparisons = 0_u8;
    items.sort_unstable_by(|one, other| {
        comparisons = comparisons.wrapping_add(1);
        if comparisons == 0 {
            meter::tick(256);
        }
        order(one, other)
    });
}
