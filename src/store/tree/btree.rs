//! A counted B+ tree whose clones share their nodes. A write copies only the shared nodes on its path.
//!
//! Items are sorted by a number and then by name. Each branch knows how many items lie under each child, so an item
//! is also found by its rank. The shape depends on history, and nothing that replicas compare may depend on it.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use super::block::Block;
use super::branch::{Bound, Branch, Child, Node};
use super::item::{Item, Key};
use super::leaf::Leaf;

#[derive(Clone, Default)]
pub(crate) struct Tree {
    pub(super) root: Option<Node>,
    pub(super) len: usize,
}

/// An item to be put.
pub(crate) struct New<'a> {
    pub(crate) item: Item<'a>,
    /// A leaf that holds it alone, which saves copying it if it is solitary.
    pub(crate) leaf: Option<&'a Leaf>,
}

/// What became of an item that was to be put.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Put {
    Added,
    Replaced,
    /// The leaf where the item belongs was split, to make room for it.
    Again,
}

/// An item to be removed, which exists.
#[derive(Clone, Copy)]
enum Target<'a> {
    Rank(usize),
    Key(Key<'a>),
}

/// The items of a range of ranks.
pub(crate) struct Items<'a> {
    tree: &'a Tree,
    ranks: Range<usize>,
    /// The leaf that was read last, and the ranks of its items.
    current: Option<(&'a Leaf, Range<usize>)>,
}

/// The leaf and the position behind the item that [`Tree::get_near`] has found last.
#[derive(Default)]
pub(crate) struct Finger<'a>(Option<(&'a Leaf, usize)>);

impl Tree {
    /// The bytes of its only leaf, for [`fetch`](crate::slots::fetch).
    #[inline]
    pub(crate) fn only_block(&self) -> Option<&[u8]> {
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

    /// The items from `key` on.
    pub(crate) fn items_from(&self, key: Key<'_>) -> Items<'_> {
        let Some((leaf, start, at)) = self.locate(key) else { return self.items(0..0) };
        let current = Some((leaf, start..start + leaf.len()));
        Items { tree: self, ranks: start + at..self.len, current }
    }

    /// The lowest item.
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

    /// Finds an item, without a search if it follows the one that `finger` has found last in this tree.
    pub(crate) fn get_near<'a>(
        &'a self,
        finger: &mut Finger<'a>,
        key: Key<'_>,
    ) -> Option<Item<'a>> {
        let (leaf, at) = match finger.0 {
            Some((leaf, at)) if at < leaf.len() && leaf.item(at).key() == key => (leaf, at),
            _ => self.leaf_for(key).and_then(|leaf| Some((leaf, leaf.search(key).ok()?)))?,
        };
        finger.0 = Some((leaf, at + 1));
        Some(leaf.item(at))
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

    /// The item of a rank that exists.
    #[inline]
    pub(crate) fn at(&self, rank: usize) -> Item<'_> {
        let (leaf, ranks) = self.leaf_at(rank);
        leaf.item(rank - ranks.start)
    }

    pub(crate) fn items(&self, ranks: Range<usize>) -> Items<'_> {
        Items { tree: self, ranks: ranks.start..ranks.end.min(self.len), current: None }
    }

    /// The items from `rank` to the end of their leaf.
    pub(crate) fn rest_of_leaf(&self, rank: usize) -> Items<'_> {
        let current = (rank < self.len).then(|| self.leaf_at(rank));
        let end = current.as_ref().map_or(rank, |(_, ranks)| ranks.end);
        Items { tree: self, ranks: rank..end, current }
    }

    /// The size of the largest node that begins at `rank` here and at `other_rank` in `other`; 0 if there is none.
    pub(crate) fn shared(&self, rank: usize, other: &Self, other_rank: usize) -> usize {
        let is_shared = |node: &Node| {
            other
                .path(other_rank)
                .any(|(its, offset, _)| offset == 0 && its.address() == node.address())
        };
        let found = self.path(rank).find(|&(node, offset, _)| offset == 0 && is_shared(node));
        found.map_or(0, |(.., count)| count)
    }

    /// Adds an item. One of the same key is replaced, and shown to `replaced` first.
    pub(crate) fn put(&mut self, item: Item<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        self.put_new(&New { item, leaf: None }, replaced);
    }

    /// As [`Self::put`], for an item that may bring its leaf.
    pub(crate) fn put_new(&mut self, new: &New<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        let Some(root) = &mut self.root else {
            *self = Self { root: Some(Node::Leaf(new.own_leaf())), len: 1 };
            return;
        };
        let mut right = None;
        let put = root.put(new, replaced, &mut right);
        self.len += usize::from(put == Put::Added);
        if let Some(right) = right {
            let count = self.len - right.count;
            let left = Child { bound: Bound::default(), count, node: root.clone() };
            *root = Node::Branch(Rc::new(Branch::of([left, right].into_iter())));
        }
        if put == Put::Again {
            self.put_new(new, replaced);
        }
    }

    /// Removes the item of a rank that exists, and shows it to `removed` first.
    pub(crate) fn remove(&mut self, rank: usize, removed: &mut dyn FnMut(Item<'_>)) {
        self.remove_target(Target::Rank(rank), removed);
    }

    /// Removes the item of a key that exists, and shows it to `removed` first.
    pub(crate) fn remove_key(&mut self, key: Key<'_>, removed: &mut dyn FnMut(Item<'_>)) {
        self.remove_target(Target::Key(key), removed);
    }

    fn remove_target(&mut self, target: Target<'_>, removed: &mut dyn FnMut(Item<'_>)) {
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

    /// The leaf with the item of a rank that exists, and the ranks of its items.
    fn leaf_at(&self, rank: usize) -> (&Leaf, Range<usize>) {
        assert!(rank < self.len, "rank {rank} of {}", self.len);
        let mut node = self.root.as_ref().expect("it has items");
        let (mut offset, mut count) = (rank, self.len);
        loop {
            match node {
                Node::Leaf(leaf) => return (leaf, rank - offset..rank - offset + count),
                Node::Branch(branch) => {
                    let at;
                    (at, offset) = branch.child_at(offset, count);
                    (node, count) = (branch.node(at), branch.count(at));
                }
            }
        }
    }

    /// The nodes from the root to an item, each with the item's rank in it and its count.
    fn path(&self, rank: usize) -> impl Iterator<Item = (&Node, usize, usize)> {
        let root = self.root.as_ref().filter(|_| rank < self.len);
        std::iter::successors(root.map(|root| (root, rank, self.len)), |&(node, rank, count)| {
            let Node::Branch(branch) = node else { return None };
            let (at, rank) = branch.child_at(rank, count);
            Some((branch.node(at), rank, branch.count(at)))
        })
    }
}

impl Node {
    /// Leaves its right part in `right` if it is split.
    fn put(
        &mut self,
        new: &New<'_>,
        replaced: &mut dyn FnMut(Item<'_>),
        right: &mut Option<Child>,
    ) -> Put {
        let item = new.item;
        match self {
            Self::Leaf(leaf) => {
                let found = leaf.search(item.key());
                if let Leaf::Block(block) = leaf {
                    match found {
                        Ok(at) if block.can_replace(at, item) => {
                            replaced(block.item(at));
                            block.replace(at, item);
                            return Put::Replaced;
                        }
                        Err(at) if block.maybe_insert(at, item) => return Put::Added,
                        _ => {}
                    }
                }
                let put;
                (put, *right) = put_without_room(leaf, found, new, replaced);
                put
            }
            Self::Branch(branch) => {
                let branch = Rc::make_mut(branch);
                let at = branch.child_for(item.key());
                let (child, count) = branch.child_mut(at);
                let put = child.put(new, replaced, right);
                *count += usize::from(put == Put::Added);
                if right.is_some() {
                    *right = right.take().and_then(|right| branch.adopt(at, right));
                }
                put
            }
        }
    }

    /// A leaf that loses the last of its `count` items is left as it is, for the caller to drop.
    fn remove(&mut self, target: Target<'_>, count: usize, removed: &mut dyn FnMut(Item<'_>)) {
        match self {
            Self::Leaf(leaf) => {
                let at = match target {
                    Target::Rank(rank) => rank,
                    Target::Key(key) => leaf.search(key).expect("the item exists"),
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
                    Target::Rank(rank) => {
                        let (at, rank) = branch.child_at(rank, count);
                        (at, Target::Rank(rank))
                    }
                    Target::Key(key) => (branch.child_for(key), target),
                };
                let (child, count) = branch.child_mut(at);
                child.remove(target, *count, removed);
                *count -= 1;
                branch.tidy(at);
            }
        }
    }
}

/// Gives an item that was `found` at an end of `leaf` a leaf of its own, so that lists and sorted input leave full leaves
/// behind. Otherwise splits the leaf. Returns the new right neighbour too.
#[cold]
fn put_without_room(
    leaf: &mut Leaf,
    found: Result<usize, usize>,
    new: &New<'_>,
    replaced: &mut dyn FnMut(Item<'_>),
) -> (Put, Option<Child>) {
    let (item, len) = (new.item, leaf.len());
    let (put, bound, right) = match found {
        Ok(at) if len == 1 => {
            replaced(leaf.item(at));
            *leaf = new.own_leaf();
            return (Put::Replaced, None);
        }
        // The gap goes to the new leaf, or each further item in it would get a leaf of its own too.
        Err(0) => {
            (Put::Added, Bound::below(leaf.item(0), item), mem::replace(leaf, new.own_leaf()))
        }
        Err(at) if at == len => (Put::Added, Bound::above(leaf.item(at - 1), item), new.own_leaf()),
        Ok(at) | Err(at) => {
            let Leaf::Block(block) = leaf else { unreachable!("it has several items") };
            let at = if item.is_solitary() { at.max(1) } else { block.split_point(at) };
            // Further items are likely to come near this one.
            let (before, behind) = (block.item(at - 1), block.item(at));
            let upper_half = before.order.midpoint(behind.order)..behind.order;
            let bound = if upper_half.contains(&item.order) && item.order > before.order {
                Bound::above(before, behind)
            } else {
                Bound::below(behind, before)
            };
            let [left, right] = [0..at, at..len].map(|range| Block::of(block.items(range)));
            *block = left;
            (Put::Again, bound, Leaf::Block(right))
        }
    };
    (put, Some(Child { bound, count: right.len(), node: Node::Leaf(right) }))
}

impl New<'_> {
    fn own_leaf(&self) -> Leaf {
        self.leaf.cloned().unwrap_or_else(|| Leaf::of(self.item))
    }
}

impl<'a> Items<'a> {
    #[inline]
    fn read(&mut self, rank: usize) -> Item<'a> {
        let (leaf, ranks) = match &self.current {
            Some(current) if current.1.contains(&rank) => current,
            _ => self.current.insert(self.tree.leaf_at(rank)),
        };
        leaf.item(rank - ranks.start)
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = Item<'a>;

    #[inline]
    fn next(&mut self) -> Option<Item<'a>> {
        self.ranks.next().map(|rank| self.read(rank))
    }
}

impl DoubleEndedIterator for Items<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.ranks.next_back().map(|rank| self.read(rank))
    }
}
