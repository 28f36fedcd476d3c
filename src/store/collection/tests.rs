//! Model tests of collections against vectors and maps, and tests of incremental transfer.

use std::collections::{BTreeMap, BTreeSet};

use super::element::Kind;
use super::large::LargeCollection;
use super::parts::{ValueDiffCursor, ValueFormat};
use super::value::Collection;
use crate::tree::Item;

fn to_large_collection(collection: &Collection<'_>) -> LargeCollection {
    collection.clone().convert_to_large().clone()
}

/// Updates `copy` with the diff from `earlier` to `source`, and advances `earlier`. Returns the diff's bytes.
fn apply_diff(
    copy: &mut LargeCollection,
    earlier: &mut LargeCollection,
    source: &Collection<'_>,
) -> usize {
    let later = to_large_collection(source);
    let (mut next, mut bytes) = (Some(ValueDiffCursor::default()), 0);
    while let Some(at) = next {
        let (format, part, rest) = later.encode_next_part(Some(earlier), at, 700);
        assert_eq!(ValueFormat::validate(format.flags(), &part), Some(format));
        if format == ValueFormat::FirstPart(later.kind) {
            *copy = LargeCollection::new(later.kind);
        }
        copy.apply_part(&part);
        (next, bytes) = (rest, bytes + part.len());
    }
    assert_eq!((copy.hash(), copy.memory_bytes()), (later.recomputed_hash(), later.memory_bytes()));
    assert!(copy.rank_tree().items(0..usize::MAX).eq(later.rank_tree().items(0..usize::MAX)));
    *earlier = later;
    bytes
}

#[test]
fn a_list_holds_what_a_vector_would() {
    for seed in 0..3 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut list, mut model) = (Collection::new(Kind::List), Vec::<Vec<u8>>::new());
        let [mut earlier, mut copy] = [Kind::List; 2].map(LargeCollection::new);
        for step in 0..12_000_usize {
            let (len, grows) = (model.len(), step % 6_000 < 4_500);
            // Repeated insertions at one rank exhaust the gaps between the list's sort keys.
            let rank = [0, len, len / 2, len.min(40), rng.usize(..=len)][rng.usize(..5)];
            if step % 6_000 == 5_000 {
                list.keep_range(len / 4..len / 2);
                model = model[len / 4..len / 2].to_vec();
            } else if grows == (rng.u8(..10) > 0) {
                let value =
                    step.to_string().repeat(if step % 97 == 0 { 300 } else { rng.usize(..3) });
                list.insert(rank, value.as_bytes());
                model.insert(rank, value.into());
            } else {
                let ranks = rank..len.min(rank + rng.usize(..5));
                list.remove_range(ranks.clone());
                model.drain(ranks);
            }
            if step % 300 == 0 {
                let reversed = list.iter().rev().map(|it| it.value);
                assert!(reversed.eq(model.iter().rev()), "seed {seed}, step {step}");
                apply_diff(&mut copy, &mut earlier, &list);
            }
        }
    }
}

#[test]
fn a_sorted_set_holds_what_a_map_would() {
    for (seed, names) in [(1, 40), (2, 400), (3, 6_000)] {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut set, mut model) = (Collection::new(Kind::SortedSet), BTreeMap::new());
        let [mut earlier, mut copy] = [Kind::SortedSet; 2].map(LargeCollection::new);
        for step in 0..16_000 {
            let (name, score) = (rng.u32(..names).to_string().into_bytes(), rng.i8(-3..4));
            assert_eq!(set.score(&name), model.get(&name).copied().map(f64::from), "seed {seed}");
            if (step < 6_000) == (rng.u8(..20) > 0) {
                set.set_score(&name, score.into());
                model.insert(name, score);
            } else {
                assert_eq!(set.remove(&name), model.remove(&name).is_some(), "seed {seed}");
            }
            if step % 800 == 0 {
                let sorted: BTreeSet<_> =
                    model.iter().map(|(name, score)| (*score, name)).collect();
                let members = set.iter().map(|it| it.name);
                assert!(members.eq(sorted.iter().map(|it| it.1)), "seed {seed}");
                let below = sorted.iter().filter(|it| it.0 < score).count();
                assert_eq!(set.count_below_score(score.into()), below);
                apply_diff(&mut copy, &mut earlier, &set);
            }
        }
    }
}

#[test]
fn a_large_element_is_not_copied_when_its_neighbours_change() {
    for seed in 0..4 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let (mut hash, mut model) = (Collection::new(Kind::Hash), BTreeMap::new());
        let [mut earlier, mut copy] = [Kind::Hash; 2].map(LargeCollection::new);
        hash.put(b"large", &vec![7; 20_000]);
        let address = hash.get(b"large").unwrap().as_ptr();
        for step in 0..3_000 {
            let name = rng.u32(..if seed < 2 { 12 } else { 300 }).to_string().into_bytes();
            if rng.u8(..3) == 0 {
                assert_eq!(hash.remove(&name), model.remove(&name).is_some(), "seed {seed}");
            } else {
                let value = vec![rng.u8(..); rng.choice([0, 9, 9, 9, 9, 3_000, 17_000]).unwrap()];
                let is_new = hash.put(&name, &value);
                assert_eq!(is_new, model.insert(name, value).is_none(), "seed {seed}");
            }
            if step % 300 == 0 {
                assert_eq!(hash.len(), model.len() + 1, "seed {seed}");
                assert!(model.iter().all(|(name, value)| hash.get(name) == Some(value)));
                apply_diff(&mut copy, &mut earlier, &hash);
            }
        }
        assert_eq!(hash.get(b"large").unwrap().as_ptr(), address, "seed {seed}");
    }
}

#[test]
fn a_hash_with_deadlines_matches_a_map_of_unexpired_fields() {
    for seed in 0..4 {
        let (mut rng, mut now_ms) = (fastrand::Rng::with_seed(seed), 1);
        let (mut hash, mut model) = (Collection::new(Kind::Hash), BTreeMap::new());
        let [mut earlier, mut copy] = [Kind::Hash; 2].map(LargeCollection::new);
        for step in 0..6_000 {
            let name = rng.u32(..if seed == 0 { 8 } else { 900 }).to_string().into_bytes();
            let deadline = if rng.u8(..4) == 0 { 0 } else { now_ms + rng.u64(1..9) };
            let value = vec![rng.u8(..); if step % 2_500 == 7 { (1 << 20) - 2 } else { 3 }];
            match rng.u8(..40) {
                0..4 => assert_eq!(hash.remove(&name), model.remove(&name).is_some()),
                4..8 => {
                    hash.set_deadline(&name, deadline);
                    model.entry(name).and_modify(|(_, stored)| *stored = deadline);
                }
                8 => _ = hash.remove_expired(rng.usize(..30)),
                _ => assert_eq!(
                    hash.put_with_deadline(&name, &value, deadline),
                    model.insert(name, (value, deadline)).is_none()
                ),
            }
            if step % 100 == 8 {
                apply_diff(&mut copy, &mut earlier, &hash);
                now_ms += 1;
                let expired = earlier.count_expired(now_ms);
                assert_eq!(copy.count_expired(now_ms), expired, "seed {seed}");
                hash = hash.hide_expired_at(now_ms);
                model.retain(|_, (_, deadline)| *deadline == 0 || *deadline > now_ms);
                check_fields(&hash, &model);
            }
        }
    }
}

fn check_fields(hash: &Collection<'_>, model: &BTreeMap<Vec<u8>, (Vec<u8>, u64)>) {
    for (name, (value, deadline)) in model {
        let found = hash.field(name).map(|it| (it.value, it.deadline));
        assert_eq!(found, Some((&value[..], *deadline)));
    }
    let (mut scanned, mut cursor) = (Vec::new(), None);
    while cursor != Some(0) {
        cursor = Some(hash.scan(cursor.unwrap_or(0), |field| {
            scanned.extend(field);
            true
        }));
    }
    let ranked = (0..hash.len()).map(|rank| hash.at(rank)).collect();
    for mut fields in [scanned, ranked, hash.iter().collect(), hash.iter().rev().collect()] {
        fields.sort_by_key(|it| it.name);
        let expected = model.iter().map(|(name, (value, _))| (&name[..], &value[..]));
        assert!(fields.iter().map(|it| (it.name, it.value)).eq(expected));
    }
}

#[test]
fn chunks_that_are_malformed_or_out_of_place_give_no_element() {
    let (mut list, format) = (LargeCollection::new(Kind::List), ValueFormat::NextPart(Kind::List));
    let chunk = |[name, value, number]: [u32; 3], bytes: usize| {
        let words = [name, value, number].map(u32::to_le_bytes);
        [&[3][..], &[9; 8], words.as_flattened(), &vec![7; bytes]].concat()
    };
    let size = (1 << 20) + 1;
    let bad_sizes = [([0, 1 << 20, 0], 1 << 16), ([0, (512 << 20) + 1, 0], 1 << 16)];
    let bad_numbers = [([0, size, 17], 0), ([0, size, 15], 1)];
    for (words, bytes) in [bad_sizes, bad_numbers].concat() {
        assert_eq!(ValueFormat::validate(format.flags(), &chunk(words, bytes)), None, "{words:?}");
    }
    let all = || (0..16).flat_map(|number| chunk([0, size, number], 1 << 16));
    let end = chunk([0, size, 16], 1);
    list.apply_part(&[&end[..], &all().skip(21 + (1 << 16)).collect::<Vec<_>>(), &end].concat());
    assert_eq!((list.len(), list.hash()), (0, 0));
    list.apply_part(&all().chain(end).collect::<Vec<_>>());
    assert_eq!(list.data_bytes(), size as usize);
}

#[test]
fn a_queue_shares_its_middle_with_an_earlier_version() {
    let mut list = Collection::new(Kind::List);
    (0..20_000).for_each(|rank| list.insert(rank, b"job"));
    let (earlier, mut copy) = (to_large_collection(&list), to_large_collection(&list));
    list.remove_range(0..1);
    list.insert(list.len(), b"job");
    let later = to_large_collection(&list);
    assert_eq!(apply_diff(&mut copy, &mut earlier.clone(), &list), 10 + 13);
    assert!(
        (1..20_000)
            .any(|rank| earlier.items.shared_subtree_len(rank, &later.items, rank - 1) > 400)
    );
}

#[test]
fn list_sort_keys_are_renumbered_when_they_run_out() {
    for (order, rank, expected) in [(5, 0, [b"new", b"old"]), (u64::MAX - 5, 1, [b"old", b"new"])] {
        let mut list = LargeCollection::new(Kind::List);
        list.put(Item { order, name: &[], value: b"old" });
        list.insert(rank, b"new");
        assert!(list.items.items(0..9).map(|it| it.value).eq(expected));
    }
}

#[test]
fn a_scan_returns_all_stable_members_despite_changes() {
    let mut set = Collection::new(Kind::Set);
    (0..2_000_u32).for_each(|number| _ = set.add(&number.to_be_bytes()));
    let (mut seen, mut cursor) = (BTreeSet::new(), 0);
    for step in 1_000_u32.. {
        cursor = set.scan(cursor, |member| seen.insert(member.unwrap().name.to_vec()));
        set.remove(&step.to_be_bytes());
        set.add(&(step + 9_000).to_be_bytes());
        if cursor == 0 {
            break;
        }
    }
    assert!((0..1_000_u32).all(|number| seen.contains(&number.to_be_bytes()[..])));
}

#[test]
fn malformed_values_are_refused() {
    let (packed, part) =
        (ValueFormat::Packed(Kind::SortedSet), ValueFormat::NextPart(Kind::SortedSet));
    assert_eq!(ValueFormat::validate(packed.flags(), b"\x02\0\x01a\0\x01b\x01\x40"), Some(packed));
    let cases: [(ValueFormat, &[u8]); 8] = [
        (packed, b"\0\0"),
        (packed, b"\x02\0\x01a\0"),
        (packed, b"\x02\0\x01b\0\x01a\0"),
        (packed, b"\x02\0\x01a\0\x01a\x01\x40"),
        (packed, b"\x01\0\x01a\x02\x7f\xf8"),
        (part, b"\x01\x01a\x09ninebytes"),
        (part, b"\x03\x01a\0"),
        (part, b"\x01\x02a"),
    ];
    for (format, value) in cases {
        assert_eq!(ValueFormat::validate(format.flags(), value), None, "{value:?}");
    }
}

#[test]
fn an_untrusted_part_loads_like_a_validated_one_and_a_malformed_one_charges_nothing() {
    let (kind, mut rng) = (Kind::Hash, fastrand::Rng::with_seed(1));
    let format = ValueFormat::FirstPart(kind);
    // The second length has several runs.
    for len in [300, 20_000] {
        let mut source = Collection::new(kind);
        (0..len).for_each(|it: u32| _ = source.put(it.to_string().as_bytes(), b"value"));
        let (_, whole, _) = to_large_collection(&source).encode_next_part(
            None,
            ValueDiffCursor::default(),
            usize::MAX,
        );
        let (unordered, short) = (whole.repeat(2), whole[..whole.len() - 1].to_vec());
        let mut parts = vec![[&unordered[..], &short].concat(), unordered, short, whole.clone()];
        parts.extend((0..8).map(|_| {
            let mut damaged = whole.clone();
            damaged[rng.usize(..whole.len())] ^= 1 << rng.u8(..3);
            damaged
        }));
        for (number, part) in parts.iter().enumerate() {
            sunstar_meter::begin_call(u64::MAX);
            let validated = format.is_valid(part).then(|| {
                let mut large = LargeCollection::new(kind);
                large.apply_part(part);
                large.hash()
            });
            let expected = (validated, sunstar_meter::used());
            sunstar_meter::begin_call(u64::MAX);
            let hash = LargeCollection::from_untrusted_part(kind, part).map(|it| it.hash());
            assert_eq!((hash, sunstar_meter::used()), expected, "{len} fields, part {number}");
        }
    }
}

#[test]
fn loading_parts_has_the_effect_and_the_charge_of_single_puts() {
    for (kind, len) in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet].into_iter().zip(5_000..)
    {
        let (mut rng, mut source) = (fastrand::Rng::with_seed(len), Collection::new(kind));
        for number in 0..len {
            let text = number.to_string().repeat(if number % 500 == 7 { 900 } else { 2 });
            match kind {
                Kind::Hash => _ = source.put(text.as_bytes(), b"value"),
                Kind::List => source.insert(source.len(), text.as_bytes()),
                Kind::Set => _ = source.add(text.as_bytes()),
                _ => source.set_score(text.as_bytes(), rng.i8(..).into()),
            }
        }
        let source = to_large_collection(&source);
        let [mut put, mut loaded] = [kind; 2].map(LargeCollection::new);
        sunstar_meter::begin_call(u64::MAX);
        source.items.items(0..source.len()).for_each(|item| put.put(item));
        let charge = sunstar_meter::used();
        for part_bytes in [1, 700, 1 << 20] {
            let (mut next, mut parts) = (Some(ValueDiffCursor::default()), Vec::new());
            while let Some(at) = next {
                let part;
                (_, part, next) = source.encode_next_part(None, at, part_bytes);
                parts.push(part);
            }
            loaded = LargeCollection::new(kind);
            sunstar_meter::begin_call(u64::MAX);
            for part in &parts {
                loaded.apply_part(part);
            }
            assert_eq!((sunstar_meter::used(), loaded.hash()), (charge, put.hash()), "{kind:?}");
            assert!(
                loaded.rank_tree().items(0..usize::MAX).eq(put.rank_tree().items(0..usize::MAX))
            );
        }
        for item in source.items.items(0..source.len()) {
            assert!(loaded.remove(item.key()), "{kind:?}: a search misses {item:?}");
        }
        assert_eq!((loaded.hash(), loaded.rank_tree().len()), (0, 0));
    }
}
