//! Tests each collection against its standard library equivalent.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::{ColdSort, VecMap, VecSet};

#[test]
fn a_vec_map_behaves_like_a_btree_map() {
    let (mut random, mut map, mut model) = (Rng::with_seed(1), VecMap::new(), BTreeMap::new());
    for step in 0..20_000_u32 {
        let key = random.u32(..40);
        let picks = |other: &u32, value: &mut u32| {
            *value += 1;
            (other + *value).is_multiple_of(key + 1)
        };
        match random.u8(..12) {
            0..4 => assert_eq!(map.insert(key, step), model.insert(key, step)),
            4..7 => assert_eq!(
                map.entry(key).and_modify(|it| *it += 1).or_insert(step),
                model.entry(key).and_modify(|it| *it += 1).or_insert(step)
            ),
            7 => assert_eq!(map.remove(&key), model.remove(&key)),
            8 => assert_eq!(map.pop_first(), model.pop_first()),
            9 => assert_eq!(map.take_if(picks), model.extract_if(.., picks).collect::<Vec<_>>()),
            10 => {
                map.retain(|key, value| !picks(key, value));
                model.retain(|key, value| !picks(key, value));
            }
            _ => {
                map = map.into_iter().rev().chain([(key, step)]).collect();
                model = model.into_iter().rev().chain([(key, step)]).collect();
            }
        }
        assert!(map.iter().eq(&model), "step {step}: {map:?}, not {model:?}");
        assert_eq!(map.get(&key), model.get(&key));
        assert_eq!(map.get_mut(&key), model.get_mut(&key));
        assert_eq!(map.contains_key(&key), model.contains_key(&key));
    }
}

#[test]
fn a_vec_set_behaves_like_a_btree_set() {
    let (mut random, mut set, mut model) = (Rng::with_seed(1), VecSet::new(), BTreeSet::new());
    for step in 0..20_000 {
        let key = random.u32(..40);
        assert_eq!(set.contains(&key), model.contains(&key));
        match random.u8(..4) {
            0 => assert_eq!(set.remove(&key), model.remove(&key)),
            1 => assert_eq!(set.pop_first(), model.pop_first()),
            _ => assert_eq!(set.insert(key), model.insert(key)),
        }
        assert!(set.iter().eq(&model), "step {step}: {set:?}, not {model:?}");
        let difference = set.symmetric_difference(&(10..key).collect());
        assert!(difference.iter().eq(model.symmetric_difference(&(10..key).collect())));
    }
}

#[test]
fn cold_sort_gives_the_same_order_as_the_standard_stable_sort() {
    let mut random = Rng::with_seed(1);
    for count in 0..200 {
        let mut items: Vec<_> = (0..count).map(|_| (random.u8(..10), random.u8(..))).collect();
        let mut model = items.clone();
        items.cold_sort_by_key(|item| item.0);
        model.sort_by_key(|item| item.0);
        assert_eq!(items, model);
        items.cold_sort();
        model.sort_unstable();
        assert_eq!(items, model);
    }
}
