//! A counted B+ tree whose clones share their nodes. A write copies only the shared nodes on its path.
//!
//! Items are sorted by a number and then by name. Each branch knows how many items lie under each child, so an item
//! is also found by its rank. The shape depends on history, and nothing that replicas compare may depend on it.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use super::block::SortedItemBlock;
use super::branch::{Branch, DetachedChild, Node, Separator};
use super::item::{Item, Key};
use super::leaf::Leaf;
use crate::relocation::Relocation;

#[derive(Clone, Default)]
pub(crate) struct Tree {
    pub(super) root: Option<Node>,
    pub(super) len: usize,
}

/// An item to insert into the tree, optionally with an already allocated leaf node that holds it.
pub(crate) struct NewItem<'a> {
    pub(crate) item: Item<'a>,
    /// An existing leaf that holds only this item. The tree can adopt it instead of copying a very large item.
    pub(crate) prebuilt_leaf: Option<&'a Leaf>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PutOutcome {
    Added,
    Replaced,
    /// The target leaf was split, and the insertion must be retried.
    Retry,
}

#[derive(Clone, Copy)]
enum RemoveTarget<'a> {
    Rank(usize),
    Key(Key<'a>),
}

pub(crate) struct ItemIter<'a> {
    tree: &'a Tree,
    ranks: Range<usize>,
    /// The leaf that was read last, and the ranks of its items.
    current: Option<(&'a Leaf, Range<usize>)>,
}

/// A search hint: the leaf and position just after the item that [`Tree::get_with_hint`] found last.
#[derive(Default)]
pub(crate) struct SearchHint<'a>(Option<(&'a Leaf, usize)>);

impl Tree {
    /// Returns the bytes of the root if it is a leaf block, for [`prefetch_keys`](crate::slots::prefetch_keys).
    #[inline]
    pub(crate) fn contents_if_single_block(&self) -> Option<&[u8]> {
        let Node::Leaf(Leaf::Block(block)) = self.root.as_ref()? else { return None };
        Some(block.bytes())
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(crate) fn get(&self, key: Key<'_>) -> Option<Item<'_>> {
        let leaf = self.leaf_for(key)?;
        leaf.search(key).ok().map(|at| leaf.item(at))
    }

    /// How many items are below `key`.
    pub(crate) fn rank(&self, key: Key<'_>) -> usize {
        self.locate(key).map_or(0, |(_, start, at)| start + at)
    }

    pub(crate) fn items_from(&self, key: Key<'_>) -> ItemIter<'_> {
        let Some((leaf, start, at)) = self.locate(key) else { return self.items(0..0) };
        let current = Some((leaf, start..start + leaf.len()));
        ItemIter { tree: self, ranks: start + at..self.len, current }
    }

    #[inline]
    pub(crate) fn first(&self) -> Option<Item<'_>> {
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                Node::Leaf(leaf) => return Some(leaf.item(0)),
                Node::Branch(branch) => node = branch.node(0),
            }
        }
    }

    /// Finds an item, skipping the search if it directly follows the item last found with `hint` in this tree.
    pub(crate) fn get_with_hint<'a>(
        &'a self,
        hint: &mut SearchHint<'a>,
        key: Key<'_>,
    ) -> Option<Item<'a>> {
        let (leaf, at) = match hint.0 {
            Some((leaf, at)) if at < leaf.len() && leaf.item(at).key() == key => (leaf, at),
            _ => self.leaf_for(key).and_then(|leaf| Some((leaf, leaf.search(key).ok()?)))?,
        };
        hint.0 = Some((leaf, at + 1));
        Some(leaf.item(at))
    }

    /// Finds an item, going on from where `hint` has stopped. The keys that are given with one hint must ascend.
    #[inline]
    pub(crate) fn get_ascending<'a>(
        &'a self,
        hint: &mut SearchHint<'a>,
        key: Key<'_>,
    ) -> Option<Item<'a>> {
        /// After so many items a search from the root is quicker.
        const STEPS_MAX: usize = 8;
        if let Some((leaf, at)) = &mut hint.0 {
            for step in *at..leaf.len().min(*at + STEPS_MAX) {
                let item = leaf.item(step);
                if item.order > key.0 {
                    *at = step;
                    return None;
                } else if item.key() == key {
                    *at = step + 1;
                    return Some(item);
                } else if item.order == key.0 {
                    break;
                }
            }
        }
        let leaf = self.leaf_for(key)?;
        let found = leaf.search(key);
        hint.0 = Some((leaf, found.map_or_else(|at| at, |at| at + 1)));
        found.ok().map(|at| leaf.item(at))
    }

    /// The leaf where `key` is or belongs, the rank of that leaf's first item, and the key's position in the leaf.
    #[inline]
    fn locate(&self, key: Key<'_>) -> Option<(&Leaf, usize, usize)> {
        let (mut node, mut rank) = (self.root.as_ref()?, 0);
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return Some((leaf, rank, leaf.search(key).unwrap_or_else(|at| at)));
                }
                Node::Branch(branch) => {
                    let at = branch.child_for(key);
                    rank += branch.count_before(at);
                    node = branch.node(at);
                }
            }
        }
    }

    /// Returns the item at `rank`, which must be in bounds.
    #[inline]
    pub(crate) fn item_at(&self, rank: usize) -> Item<'_> {
        let (leaf, ranks) = self.leaf_at(rank);
        leaf.item(rank - ranks.start)
    }

    pub(crate) fn items(&self, ranks: Range<usize>) -> ItemIter<'_> {
        ItemIter { tree: self, ranks: ranks.start..ranks.end.min(self.len), current: None }
    }

    pub(crate) fn rest_of_leaf(&self, rank: usize) -> ItemIter<'_> {
        let current = (rank < self.len).then(|| self.leaf_at(rank));
        let end = current.as_ref().map_or(rank, |(_, ranks)| ranks.end);
        ItemIter { tree: self, ranks: rank..end, current }
    }

    /// Finds the largest subtree that both trees share (copy-on-write), starting at item `rank` in `self` and at item
    /// `other_rank` in `other`. Returns its item count, or 0 if there is none.
    pub(crate) fn shared_subtree_len(&self, rank: usize, other: &Self, other_rank: usize) -> usize {
        let is_shared = |node: &Node| {
            other.path_to_rank(other_rank).any(|(other_node, offset, _)| {
                offset == 0 && other_node.address() == node.address()
            })
        };
        let found =
            self.path_to_rank(rank).find(|&(node, offset, _)| offset == 0 && is_shared(node));
        found.map_or(0, |(.., count)| count)
    }

    /// Inserts an item. An existing item with the same key is passed to `replaced` and then overwritten.
    pub(crate) fn put(&mut self, item: Item<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        self.put_prebuilt(&NewItem { item, prebuilt_leaf: None }, replaced);
    }

    /// Inserts an item like [`Self::put`], but can reuse an already allocated leaf node to avoid copying the item.
    pub(crate) fn put_prebuilt(&mut self, new: &NewItem<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        let Some(root) = &mut self.root else {
            *self = Self { root: Some(Node::Leaf(new.to_leaf())), len: 1 };
            return;
        };
        let mut right = None;
        let put = root.put(new, replaced, &mut right);
        self.len += usize::from(put == PutOutcome::Added);
        if let Some(right) = right {
            root.grow(self.len, right);
        }
        if put == PutOutcome::Retry {
            self.put_prebuilt(new, replaced);
        }
    }

    /// Removes the item at `rank`, which must exist, after passing it to `removed`.
    pub(crate) fn remove(&mut self, rank: usize, removed: &mut dyn FnMut(Item<'_>)) {
        self.remove_item(RemoveTarget::Rank(rank), removed);
    }

    /// Removes the item with `key`, which must exist, after passing it to `removed`.
    pub(crate) fn remove_key(&mut self, key: Key<'_>, removed: &mut dyn FnMut(Item<'_>)) {
        self.remove_item(RemoveTarget::Key(key), removed);
    }

    fn remove_item(&mut self, target: RemoveTarget<'_>, removed: &mut dyn FnMut(Item<'_>)) {
        let root = self.root.as_mut().expect("the item exists");
        root.remove(target, self.len, removed);
        self.len -= 1;
        while let Node::Branch(branch) = root
            && branch.len() == 1
        {
            *root = branch.node(0).clone();
        }
        if self.len == 0 {
            self.root = None;
        }
    }

    pub(super) fn take_root(&mut self) -> Option<Node> {
        mem::take(self).root
    }

    #[inline]
    fn leaf_for(&self, key: Key<'_>) -> Option<&Leaf> {
        let mut node = self.root.as_ref()?;
        loop {
            match node {
                Node::Leaf(leaf) => return Some(leaf),
                Node::Branch(branch) => node = branch.node(branch.child_for(key)),
            }
        }
    }

    /// Returns the leaf that contains `rank`, which must be in bounds, and the rank range of that leaf.
    fn leaf_at(&self, rank: usize) -> (&Leaf, Range<usize>) {
        assert!(rank < self.len, "rank {rank} of {}", self.len);
        let mut node = self.root.as_ref().expect("it has items");
        let (mut offset, mut count) = (rank, self.len);
        loop {
            match node {
                Node::Leaf(leaf) => return (leaf, rank - offset..rank - offset + count),
                Node::Branch(branch) => {
                    let at;
                    (at, offset) = branch.child_at_rank(offset, count);
                    (node, count) = (branch.node(at), branch.child_item_count(at));
                }
            }
        }
    }

    /// Returns the nodes from the root to item `rank`, as (node, the item's rank in the node, the node's item count).
    fn path_to_rank(&self, rank: usize) -> impl Iterator<Item = (&Node, usize, usize)> {
        let root = self.root.as_ref().filter(|_| rank < self.len);
        std::iter::successors(root.map(|root| (root, rank, self.len)), |&(node, rank, count)| {
            let Node::Branch(branch) = node else { return None };
            let (at, rank) = branch.child_at_rank(rank, count);
            Some((branch.node(at), rank, branch.child_item_count(at)))
        })
    }

    /// Relocates the items from the rank `from` on until `step` is spent. Returns the rank to go on at.
    pub(crate) fn relocate(&mut self, from: usize, step: &mut Relocation<'_>) -> Option<usize> {
        self.root.as_mut().filter(|_| from < self.len)?.relocate(from, step)
    }
}

impl Node {
    /// Puts a branch above this root and its new sibling, which have `len` items together.
    pub(super) fn grow(&mut self, len: usize, right: DetachedChild) {
        let item_count = len - right.item_count;
        let left =
            DetachedChild { separator: Separator::default(), item_count, node: self.clone() };
        *self = Self::Branch(Rc::new(Branch::from_children([left, right].into_iter())));
    }

    /// Inserts an item into this subtree. If the node splits, stores its right half in `right`.
    fn put(
        &mut self,
        new: &NewItem<'_>,
        replaced: &mut dyn FnMut(Item<'_>),
        right: &mut Option<DetachedChild>,
    ) -> PutOutcome {
        let item = new.item;
        match self {
            Self::Leaf(leaf) => {
                let found = leaf.search(item.key());
                if let Leaf::Block(block) = leaf {
                    match found {
                        Ok(at) if block.can_replace(at, item) => {
                            replaced(block.item(at));
                            block.replace_item(at, item);
                            return PutOutcome::Replaced;
                        }
                        Err(at) if block.try_insert(at, item) => return PutOutcome::Added,
                        _ => {}
                    }
                }
                let put;
                (put, *right) = put_into_full_leaf(leaf, found, new, replaced);
                put
            }
            Self::Branch(branch) => {
                let branch = Rc::make_mut(branch);
                let at = branch.child_for(item.key());
                let (child, count) = branch.child_mut(at);
                let put = child.put(new, replaced, right);
                *count += usize::from(put == PutOutcome::Added);
                if right.is_some() {
                    *right = right.take().and_then(|right| branch.insert_split(at, right));
                }
                put
            }
        }
    }

    /// Removes an item from this subtree of `count` items. The caller must drop a leaf that loses its last item.
    fn remove(
        &mut self,
        target: RemoveTarget<'_>,
        count: usize,
        removed: &mut dyn FnMut(Item<'_>),
    ) {
        match self {
            Self::Leaf(leaf) => {
                let at = match target {
                    RemoveTarget::Rank(rank) => rank,
                    RemoveTarget::Key(key) => leaf.search(key).expect("the item exists"),
                };
                removed(leaf.item(at));
                if let Leaf::Block(block) = leaf
                    && count > 1
                {
                    block.remove(at);
                }
            }
            Self::Branch(branch) => {
                let branch = Rc::make_mut(branch);
                let (at, target) = match target {
                    RemoveTarget::Rank(rank) => {
                        let (at, rank) = branch.child_at_rank(rank, count);
                        (at, RemoveTarget::Rank(rank))
                    }
                    RemoveTarget::Key(key) => (branch.child_for(key), target),
                };
                let (child, count) = branch.child_mut(at);
                child.remove(target, *count, removed);
                *count -= 1;
                branch.rebalance_child(at);
            }
        }
    }
}

/// Inserts into a full leaf and returns any new right sibling. An item at either end gets its own leaf, so that lists
/// and sorted input produce full leaves. Otherwise the leaf is split.
#[cold]
fn put_into_full_leaf(
    leaf: &mut Leaf,
    found: Result<usize, usize>,
    new: &NewItem<'_>,
    replaced: &mut dyn FnMut(Item<'_>),
) -> (PutOutcome, Option<DetachedChild>) {
    let (item, len) = (new.item, leaf.len());
    let (put, separator, right) = match found {
        Ok(at) if len == 1 => {
            replaced(leaf.item(at));
            *leaf = new.to_leaf();
            return (PutOutcome::Replaced, None);
        }
        // The item gets a new leaf. Choose the separator so that later keys between the two leaves go to the new one.
        // Otherwise each of them would create another leaf.
        Err(0) => {
            let separator = Separator::just_below_item(leaf.item(0), item);
            (PutOutcome::Added, separator, mem::replace(leaf, new.to_leaf()))
        }
        Err(at) if at == len => {
            (PutOutcome::Added, Separator::just_above(leaf.item(at - 1), item), new.to_leaf())
        }
        Ok(at) | Err(at) => {
            let Leaf::Block(block) = leaf else { unreachable!("it has several items") };
            let at = if item.is_oversized() { at.max(1) } else { block.split_point(at) };
            // Choose the key that separates the two leaves so that future items near the new item land in its leaf.
            let (before, after) = (block.item(at - 1), block.item(at));
            let upper_half = before.order.midpoint(after.order)..after.order;
            let separator = if upper_half.contains(&item.order) && item.order > before.order {
                Separator::just_above(before, after)
            } else {
                Separator::just_below_item(after, before)
            };
            let [left, right] =
                [0..at, at..len].map(|range| SortedItemBlock::from_items(block.items(range)));
            *block = left;
            (PutOutcome::Retry, separator, Leaf::Block(right))
        }
    };
    (put, Some(DetachedChild { separator, item_count: right.len(), node: Node::Leaf(right) }))
}

impl NewItem<'_> {
    fn to_leaf(&self) -> Leaf {
        self.prebuilt_leaf.cloned().unwrap_or_else(|| Leaf::from_item(self.item))
    }
}

impl<'a> ItemIter<'a> {
    #[inline]
    fn item_at(&mut self, rank: usize) -> Item<'a> {
        let (leaf, ranks) = match &self.current {
            Some(current) if current.1.contains(&rank) => current,
            _ => self.current.insert(self.tree.leaf_at(rank)),
        };
        leaf.item(rank - ranks.start)
    }
}

impl<'a> Iterator for ItemIter<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        self.ranks.next().map(|rank| self.item_at(rank))
    }
}

impl DoubleEndedIterator for ItemIter<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.ranks.next_back().map(|rank| self.item_at(rank))
    }
}
