use sunstar_base::limits::VALUE_MAX;

use super::long::{BLOCK_BYTES, LongString, PAGE_BLOCKS};
use super::parts::StringPart;
use super::str_ref::StrRef;
use crate::tree::LazyFreeQueue;

/// Applies the diff from `earlier` to `later` to `copy`, and returns the diff's size in bytes.
fn apply_diff(copy: &mut LongString, earlier: Option<&LongString>, later: &LongString) -> usize {
    let (mut next, mut bytes, mut hash) = (Some(0), 0, 0_u64);
    while let Some(first) = next {
        let written;
        (written, next) = later.encode_next_part(earlier, first, 20_000);
        assert!(written.len() < 20_000 + BLOCK_BYTES + 8);
        let part = StringPart::parse(&written).expect("as it was written");
        copy.apply_part(part);
        (bytes, hash) = (bytes + written.len(), hash.wrapping_add(part.hash()));
    }
    assert!(earlier.is_some() || hash == later.hash(), "the parts add up");
    assert_eq!((copy.len(), copy.hash()), (later.len(), later.hash()));
    bytes
}

#[test]
fn a_string_its_clones_and_its_copies_match_a_vector() {
    for seed in 0..4 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut string, mut model) = (LongString::new(), vec![0; VALUE_MAX + 1]);
        string.resize(model.len());
        let (mut earlier, mut copy) = ((string.clone(), model.clone()), string.clone());
        for step in 1..=120 {
            // Write near block and page boundaries, so that the writes overlap.
            let edge = random.choice([0, 1, 2, 64, 65, 127, 128, 129, 300]).unwrap() * BLOCK_BYTES;
            let at = (edge + random.usize(..40)).saturating_sub(20);
            let mut bytes = vec![0; random.choice([0, 1, 7, 30, 2 * BLOCK_BYTES + 9]).unwrap()];
            if random.bool() {
                random.fill(&mut bytes);
            }
            if random.u8(..8) == 0 && at > VALUE_MAX {
                string.resize(at);
                model.resize(at, 0);
            } else {
                let at = if random.u8(..4) == 0 { model.len() } else { at };
                string.write_at(at, &bytes);
                model.extend_from_slice(&vec![0; (at + bytes.len()).saturating_sub(model.len())]);
                model[at..at + bytes.len()].copy_from_slice(&bytes);
            }
            let range = at.min(model.len())..model.len().min(at + 40_000);
            assert!(StrRef::Long(&string).slice(range.clone()) == &model[range], "{seed} {step}");
            if step % 20 == 0 {
                apply_diff(&mut copy, Some(&earlier.0), &string);
                apply_diff(&mut LongString::new(), None, &string);
                for (string, model) in
                    [(&string, &model), (&copy, &model), (&earlier.0, &earlier.1)]
                {
                    assert!(StrRef::Long(string).to_vec() == *model, "{seed} {step}");
                    assert_eq!(string.hash(), string.recomputed_hash(), "{seed} {step}");
                }
                let rebuilt = LongString::from_bytes(&model);
                assert_eq!(rebuilt.hash(), string.hash(), "{seed} {step}");
                let encode = |it: &LongString| it.encode_next_part(None, 0, usize::MAX);
                assert!(
                    encode(&rebuilt) == encode(&string),
                    "they differ, and are too long to show"
                );
                earlier = (string.clone(), model.clone());
            }
        }
    }
}

#[test]
fn a_change_copies_and_sends_one_block() {
    let mut string = LongString::from_bytes(&vec![7; 3 << 20]);
    let (earlier, mut copy) = (string.clone(), string.clone());
    string.write_at(2 << 20, b"x");
    string.append(b"tail");
    assert_eq!(earlier.unshared_bytes(Some(&string)), BLOCK_BYTES as u64);
    assert_eq!(apply_diff(&mut copy, Some(&earlier), &string), 8 + 8 + BLOCK_BYTES + 8 + 4);
}

#[test]
fn a_long_string_copy_grows_as_its_chunks_are_applied() {
    let (string, mut copy) = (LongString::from_bytes(&vec![7; 3 << 20]), LongString::new());
    copy.apply_part(StringPart::parse_trusted(&string.encode_next_part(None, 0, 2 << 20).0));
    assert_eq!(copy.len(), 2 << 20);
}

#[test]
fn the_hash_depends_on_every_bit_its_position_and_the_length() {
    let mut seen = std::collections::BTreeSet::new();
    for (one, other) in (0..40).flat_map(|one| (0..=one).map(move |other| (one, other))) {
        for length in [400, 401] {
            let mut string = LongString::new();
            string.resize(length);
            string.write_at(one * 8, &[1]);
            string.write_at(other * 8, &[1]);
            assert!(seen.insert(string.hash()), "{one} {other} {length}");
        }
    }
}

#[test]
fn a_malformed_part_is_refused() {
    let part = |words: &[u32], bytes: &[u8]| {
        let words: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        StringPart::parse(&[&words, bytes].concat()).is_some()
    };
    let len = (1 << 20) + 2;
    assert!(part(&[len, len], b"") && part(&[len, 0, 64, 2], b"ab") && part(&[len, 0, 3, 0], b""));
    assert!(!part(&[], b"") && !part(&[1 << 20, 0], b""), "it is not long");
    assert!(!part(&[len, 0, 64, 3], b"abc") && !part(&[len, 0, 65, 0], b""), "beyond its end");
    assert!(!part(&[len, 0, 0, 2], b"a") && !part(&[len, 0, 0], b""), "cut short");
    assert!(!part(&[len, 0, 0, 16_385], &vec![1; 16_385]), "more than a block");
}

#[test]
fn a_dropped_string_is_freed_incrementally() {
    let (garbage, mut string) = (LazyFreeQueue::default(), LongString::new());
    string.set_free_queue(garbage.lazy_free_handle());
    (0..5 * PAGE_BLOCKS).for_each(|number| string.write_at(number * BLOCK_BYTES, b"x"));
    let clone = string.clone();
    drop(string);
    assert_eq!(garbage.len(), 0);
    drop(clone);
    assert!(garbage.free_some(2 * PAGE_BLOCKS));
    assert_eq!(garbage.len(), 3);
    assert!(!garbage.free_some(usize::MAX));
}
