//! Model tests of the tree against a map, and tests of its memory overhead.

use std::collections::BTreeMap;

use super::block::ITEM_BYTES_MAX;
use super::branch::{Branch, Node};
use super::item::compare_names;
use super::{Item, Leaf, SearchHint, Tree};
use crate::allocation::allocated_size;

type Model = BTreeMap<(u64, Vec<u8>), Vec<u8>>;

impl Tree {
    /// Returns the bytes allocated for the tree's nodes, excluding long separator names.
    pub(crate) fn allocated_bytes(&self) -> u64 {
        self.root.as_ref().map_or(0, bytes_of)
    }
}

fn bytes_of(node: &Node) -> u64 {
    let counted = |size: usize| allocated_size(24 + size as u64);
    match node {
        Node::Leaf(Leaf::Block(block)) => counted(block.bytes().len()),
        Node::Leaf(leaf) => counted(40) + allocated_size(leaf.item(0).size() as u64),
        Node::Branch(branch) => {
            let children = allocated_size(8 + 48 * branch.len().next_multiple_of(4) as u64);
            let below: u64 = (0..branch.len()).map(|at| bytes_of(branch.node(at))).sum();
            counted(size_of::<Branch>()) + children + below
        }
    }
}

/// Asserts that `node` is balanced and holds `count` items, and returns its depth.
fn checked_depth(node: &Node, count: usize) -> usize {
    assert!(count > 0);
    match node {
        Node::Leaf(leaf) => {
            assert_eq!(leaf.len(), count);
            1
        }
        Node::Branch(branch) => {
            assert_eq!(branch.count_before(branch.len()), count);
            let depth = |at| checked_depth(branch.node(at), branch.count(at));
            let first = depth(0);
            assert!((1..branch.len()).all(|at| depth(at) == first));
            first + 1
        }
    }
}

/// Asserts that `tree` matches `model`, and returns the tree's depth.
fn check(tree: &Tree, model: &Model) -> usize {
    let items = || model.iter().map(|((order, name), value)| Item { order: *order, name, value });
    assert_eq!(tree.len(), model.len());
    assert!(tree.items(0..usize::MAX).eq(items()));
    assert!(tree.items(0..usize::MAX).rev().eq(items().rev()));
    assert_eq!(tree.first(), items().next());
    let mut finger = SearchHint::default();
    for (rank, item) in items().enumerate() {
        if rank % 5 > 0 {
            assert_eq!(tree.get_with_hint(&mut finger, item.key()), Some(item));
        } else {
            let above = (item.order, &[item.name, &[0]].concat()[..]);
            assert!(tree.items_from(above).take(2).eq(tree.items(rank + 1..rank + 3)));
        }
        assert_eq!((tree.get(item.key()), tree.rank(item.key())), (Some(item), rank));
    }
    tree.root.as_ref().map_or(0, |root| checked_depth(root, tree.len()))
}

fn put(tree: &mut Tree, model: &mut Model, (order, name): (u64, Vec<u8>), value: Vec<u8>) {
    let mut old = None;
    tree.put(Item { order, name: &name, value: &value }, &mut |it| {
        assert_eq!(old.replace(it.value.to_vec()), None);
    });
    assert_eq!(old, model.insert((order, name), value));
}

fn remove(tree: &mut Tree, model: &mut Model, rank: usize, by_key: bool) {
    let key = (tree.at(rank).order, tree.at(rank).name.to_vec());
    let mut old = None;
    if by_key {
        tree.remove_key((key.0, &key.1), &mut |it| old = Some(it.value.to_vec()));
    } else {
        tree.remove(rank, &mut |it| old = Some(it.value.to_vec()));
    }
    assert_eq!((old, tree.get((key.0, &key.1))), (model.remove(&key), None));
}

/// Fills a tree with the keys that `key` makes of each step, and empties it. Clones must stay as they were.
/// Returns the greatest depth.
fn fill_and_empty(
    seed: u64,
    steps: u64,
    sizes: &[usize],
    key: impl Fn(u64, &mut fastrand::Rng) -> (u64, Vec<u8>),
) -> usize {
    println!("seed {seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let (mut tree, mut model, mut depth) = (Tree::default(), Model::new(), 0);
    let mut earlier = (tree.clone(), model.clone());
    for step in 0.. {
        if step < steps && (model.is_empty() || rng.u8(..8) > 0) {
            let value = vec![rng.u8(..); sizes[rng.usize(..sizes.len())]];
            put(&mut tree, &mut model, key(step, &mut rng), value);
        } else if let Some(last) = model.len().checked_sub(1) {
            let rank = [0, last, rng.usize(..=last), rng.usize(..=last)][rng.usize(..4)];
            remove(&mut tree, &mut model, rank, rng.bool());
        } else {
            break;
        }
        if step % (steps / 5) == 0 {
            check(&earlier.0, &earlier.1);
            depth = depth.max(check(&tree, &model));
            let probe = key(rng.u64(..steps), &mut rng);
            assert_eq!(tree.rank((probe.0, &probe.1)), model.range(..probe).count());
            earlier = (tree.clone(), model.clone());
        }
    }
    check(&earlier.0, &earlier.1);
    assert_eq!(check(&tree, &model), 0);
    depth
}

#[test]
fn sort_keys_of_every_width_and_shift_round_trip() {
    for bits in [1, 7, 8, 9, 16, 23, 32, 40, 47, 56, 63, 64] {
        for shift in [0, (64 - bits) / 2, 64 - bits] {
            fill_and_empty(bits * 100 + shift, 600, &[0, 3, 30], |_, rng| {
                let order = rng.u64(..) >> (64 - bits) << shift;
                (if bits % 2 == 0 { order } else { !order }, vec![rng.u8(..); rng.usize(..3)])
            });
        }
    }
}

#[test]
fn extreme_sort_keys_share_leaves_with_other_keys() {
    fill_and_empty(1, 3_000, &[0, 20], |_, rng| {
        let ends = [0, 1, 1 << 63, u64::MAX - 1, u64::MAX, rng.u64(..) >> rng.u32(..64)];
        (ends[rng.usize(..ends.len())], vec![rng.u8(..); rng.usize(..3)])
    });
}

#[test]
fn list_keys_insert_at_both_ends_and_in_the_middle() {
    for (seed, sizes) in [(1, &[0][..]), (2, &[8]), (3, &[0, 8, 300])] {
        fill_and_empty(seed, 4_000, sizes, |step, rng| {
            let order = match rng.u16(..200) {
                0 => (1 << 63) + rng.u64(..=step << 20),
                1..100 => (1 << 63) + (step << 20),
                _ => (1 << 63) - (step << 20),
            };
            (order, Vec::new())
        });
    }
}

#[test]
fn equal_sort_keys_are_ordered_by_name_in_a_deep_tree() {
    for (seed, order) in [(1, 0), (2, u64::MAX)] {
        let depth = fill_and_empty(seed, 6_000, &[5, 700, 1_500], |_, rng| {
            let prefix = vec![b'n'; [0, 19, 20, 21, 22, 300][rng.usize(..6)]];
            (order, [prefix, rng.u32(..3_000).to_string().into_bytes()].concat())
        });
        assert!(depth >= 4, "{depth}");
    }
}

#[test]
fn items_change_between_blocks_and_leaves_of_their_own() {
    let fits = ITEM_BYTES_MAX - 1;
    let sizes = [0, 0, 9, 9, 9, 255, 256, fits / 2, fits - 1, fits, fits + 1, 70_000];
    for (seed, keys) in [(1, 2), (2, 30), (3, 250)] {
        fill_and_empty(seed, 1_500, &sizes, |_, rng| {
            let number = rng.u8(..keys);
            (u64::from(number / 3) << 50, vec![number])
        });
    }
}

/// Returns the memory overhead per item, beyond its 30 bytes of name and value.
fn overhead_per_item(others: &[Item<'_>], key: impl Fn(u64) -> (u64, u64)) -> u64 {
    const ITEM_COUNT: u64 = 10_000;
    let mut tree = Tree::default();
    for &item in others {
        tree.put(item, &mut |_| {});
    }
    for (order, name) in (0..ITEM_COUNT).map(key) {
        tree.put(Item { order, name: &name.to_be_bytes(), value: &[7; 22] }, &mut |_| {});
    }
    tree.allocated_bytes().div_ceil(ITEM_COUNT) - 30
}

#[test]
fn sorted_input_fills_leaves_at_any_position() {
    let ends = [0, u64::MAX].map(|order| Item { order, name: &[0xff; 25], value: &[1; 30] });
    for others in [&[][..], &ends] {
        let overheads = [
            overhead_per_item(others, |step| ((1 << 40) + step / 50, step)),
            overhead_per_item(others, |step| ((1 << 40) + step * 100, 0)),
            overhead_per_item(others, |step| ((1 << 40) - step, 0)),
            overhead_per_item(others, |step| (u64::MAX, step)),
        ];
        assert!(overheads.iter().all(|&it| it <= 10), "{overheads:?}");
    }
}

#[test]
fn descending_inserts_after_a_full_leaf_share_leaves() {
    for full in 50..70 {
        let key = |step| (if step < full { step } else { 20_000 - step }, 0);
        assert!(overhead_per_item(&[], key) <= 11, "{full}: {}", overhead_per_item(&[], key));
    }
}

#[test]
fn a_full_block_with_full_width_sort_keys_splits_anywhere() {
    for (len, step) in [(120, 2), (150, 1), (220, 1), (250, 1)] {
        for size in (0..16).filter(|size| len * (size + 5) < 2_100) {
            let (mut tree, mut model) = (Tree::default(), Model::new());
            // A block that starts at order 0 has no headroom below it, so its encoded distances use a byte's full range.
            let orders = [0, 1].into_iter().chain((2..len as u64).map(|it| it * step));
            orders.for_each(|order| put(&mut tree, &mut model, (order, vec![]), vec![1; size]));
            for order in [1, 2, len as u64 / 2, (len as u64 - 2) * step] {
                let (mut tree, mut model) = (tree.clone(), model.clone());
                put(&mut tree, &mut model, (order, vec![]), vec![2; ITEM_BYTES_MAX + 1]);
                check(&tree, &model);
            }
        }
    }
}

#[test]
fn names_compare_as_slices_wherever_they_differ() {
    let one = [5; 70];
    for at in 0..one.len() {
        let mut other = one;
        other[at..].fill(0);
        other[at] = 200;
        for (len, other_len) in (0..70).flat_map(|len| [(len, len), (len, 70), (70, len)]) {
            let (one, other) = (&one[..len], &other[..other_len]);
            assert_eq!(compare_names(one, other), one.cmp(other));
            assert_eq!(compare_names(other, one), other.cmp(one));
        }
    }
}
