//! Builds a collection from all of its elements at once, at its final size.
//!
//! The result is the one that adding the elements in their order would give.

use sunstar_meter as meter;
use sunstar_rdb as rdb;

use super::element::{Element, Kind};
use super::large::{LargeCollection, LargeCollectionRef, list_item, name_keyed_item};
use super::members::{Members, sort};
use super::packed::{self, ELEMENTS_MAX, HEADER_BYTES, LIST_BYTES_MAX, STRING_BYTES_MAX};
use super::validation::repeats_a_name;
use super::value::{Collection, Storage, charge_element_read};

/// The memory that is counted for each element while a large collection is built. Replicas must agree on it.
const WORKING_BYTES_PER_ELEMENT: usize = 64;

impl Collection<'_> {
    /// Returns about the most memory that [`Self::from_elements`] takes.
    pub(super) fn bulk_load_bytes(kind: Kind, source: &rdb::Collection) -> usize {
        let trees = if kind == Kind::SortedSet { 2 } else { 1 };
        let sorted = if kind == Kind::List { 0 } else { source.elements().len() };
        trees * source.data_bytes() + sorted * WORKING_BYTES_PER_ELEMENT
    }

    /// Builds anything but a stream or a hash whose fields expire. Returns `None` if `source` repeats a name.
    pub(super) fn from_elements(kind: Kind, source: &rdb::Collection) -> Option<Self> {
        let elements = || source.elements().map(|[name, value]| Element { name, value });
        if matches!(kind, Kind::Set | Kind::SortedSet) {
            let score = |value| if kind == Kind::Set { 0.0 } else { rdb::Collection::score(value) };
            let members = elements().map(|it| (it.name, score(it.value)));
            return Members::from_unsorted(kind, members).map(Members::into_collection);
        }
        let storage = if let Some(bytes) = pack(kind, elements(), source.data_bytes()) {
            let is_distinct = kind == Kind::List || !repeats_a_name(kind, &bytes);
            Storage::Packed(is_distinct.then_some(bytes)?.into())
        } else {
            let large = if kind == Kind::List {
                let items = elements().zip(0..).map(|(it, rank)| list_item(rank, it.value));
                LargeCollection::from_sorted(kind, items, [].into_iter())
            } else {
                let mut items: Vec<_> =
                    elements().map(|it| name_keyed_item(kind, charge_element_read(it))).collect();
                sort(&mut items, |one, other| one.key().cmp(&other.key()));
                if items.array_windows().any(|[one, other]| one.key() == other.key()) {
                    return None;
                }
                LargeCollection::from_sorted(kind, items.into_iter(), [].into_iter())
            };
            Storage::Large(LargeCollectionRef::Owned(Box::new(large)))
        };
        Some(Self { is_changed: true, ..Self::with_storage(kind, storage) })
    }
}

/// Packs a list or a hash, unless it is too large for that.
fn pack<'a>(
    kind: Kind,
    elements: impl ExactSizeIterator<Item = Element<'a>>,
    data_bytes: usize,
) -> Option<Vec<u8>> {
    let count = Some(elements.len()).filter(|&it| it <= ELEMENTS_MAX)?;
    let mut bytes = Vec::with_capacity(HEADER_BYTES + 2 * count + data_bytes.min(LIST_BYTES_MAX));
    bytes.extend(u16::try_from(count).ok()?.to_le_bytes());
    for element @ Element { name, value } in elements {
        let fits = match kind {
            Kind::List => bytes.len() + value.len() <= LIST_BYTES_MAX,
            _ => name.len().max(value.len()) <= STRING_BYTES_MAX,
        };
        packed::push_element(kind, fits.then_some(element)?, &mut bytes);
    }
    meter::charge_bytes(4 * count as u64, bytes.len());
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use sunstar_base::{ClusterVersion, ReplayRules};
    use sunstar_rdb::Type;

    use super::*;
    use crate::allocation::MemoryCost;

    /// The representation, the content hash of a tree, and the elements by rank.
    fn describe(collection: Option<Collection<'_>>) -> impl PartialEq + std::fmt::Debug + use<> {
        collection.map(|it| {
            let ranked: Vec<_> = it.iter().map(|it| [it.name, it.value].map(Vec::from)).collect();
            match it.into_storage() {
                Storage::Packed(bytes) => (Ok(bytes.into_owned()), ranked),
                Storage::Large(large) => (Err((large.hash(), large.memory_bytes())), ranked),
            }
        })
    }

    #[test]
    fn a_collection_is_the_same_whether_it_is_built_at_once_or_by_elements() {
        let (mut random, mut outcomes) = (fastrand::Rng::with_seed(1), [0; 2]);
        for round in 0..600 {
            let kind = [Type::List, Type::Set, Type::SortedSet, Type::Hash][round % 4];
            let count = random.choice([0, 1, 9, 127, 128, 129, 511, 512, 513, 700]).unwrap();
            let (width, first_text) =
                (random.choice([1, 15, 64, 65]).unwrap(), random.usize(..900));
            let repeated = (random.u8(..4) == 0).then(|| random.usize(..=count));
            let (mut source, mut names) = (rdb::Collection::new(kind), Vec::<String>::new());
            for rank in 0..count {
                let number = random.i32(..);
                let name = match names.first() {
                    Some(first) if repeated == Some(rank) => first.clone(),
                    _ if rank < first_text % 300 * 3 => number.to_string(),
                    _ => format!("{number:x<width$}"),
                };
                let (name, score) = (names.push_mut(name).as_bytes(), -f64::from(random.i8(-3..3)));
                match kind {
                    Type::List => source.push(&[], name),
                    Type::Set => source.push(name, &[]),
                    Type::SortedSet => source.push(name, &score.to_le_bytes()),
                    _ => source.push(name, &name[1..]),
                }
            }
            let [by_elements, at_once] =
                [ClusterVersion::NINTH.replay_rules(), ReplayRules::NEWEST].map(|rules| {
                    Collection::from_rdb(&source, rules, |_| Ok::<_, ()>(())).unwrap()
                });
            outcomes[usize::from(at_once.is_some())] += 1;
            assert_eq!(describe(at_once), describe(by_elements), "round {round}");
        }
        assert!(outcomes.iter().all(|&it| it > 50), "{outcomes:?}");
    }

    #[test]
    fn a_collection_needs_no_more_free_memory_than_it_takes() {
        let mut source = rdb::Collection::new(Type::Set);
        (0..10_000_u32).for_each(|it| source.push(&it.to_le_bytes(), &[]));
        let within = |free_bytes| {
            let check = |it: MemoryCost| (it.bytes <= free_bytes).then_some(()).ok_or(());
            let built = Collection::from_rdb(&source, ReplayRules::NEWEST, check);
            built.map(|it| it.unwrap().memory_cost().bytes)
        };
        let bytes = within(u64::MAX).unwrap();
        assert_eq!([within(bytes), within(bytes - 1)], [Ok(bytes), Err(())]);
    }
}
