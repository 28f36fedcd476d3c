//! The inner nodes of a tree.
//!
//! A key search reads only the separators' numeric sort keys, and a rank search only the counts. So each is a
//! contiguous array of four cache lines.

use std::cell::Cell;
use std::rc::Rc;

use super::block::SortedItemBlock;
use super::item::{Item, Key, compare_names};
use super::leaf::Leaf;
use super::short_bytes::ShortBytes;
use crate::cache::prefetch_up_to;
use crate::relocation::Relocation;

/// The number of children at which a branch node is split.
pub(super) const FANOUT: usize = 32;

const KEYS_PER_CACHE_LINE: usize = 8;

/// A copy-on-write tree node. No node is empty, and all leaves have the same depth.
#[derive(Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Branch(Rc<Branch>),
}

#[derive(Clone)]
pub(super) struct Branch {
    /// The numeric part of each child's separator key, padded with `u64::MAX`.
    sort_keys: [u64; FANOUT],
    item_counts: [usize; FANOUT],
    /// Each child's separator name and node.
    children: Vec<(SeparatorName, Node)>,
    /// The child found by the last search by name, which the next search tries first. Only a hint.
    recent_child: Cell<usize>,
}

/// A detached child of a branch, with its separator key and item count.
pub(super) struct DetachedChild {
    /// A key at or below all keys in `node`, and above all keys to its left. Unused for a branch's first child.
    pub(super) separator: Separator,
    pub(super) item_count: usize,
    pub(super) node: Node,
}

/// A separator key between two nodes. It has a name prefix only if one is needed to split items of equal order.
#[derive(Default)]
pub(super) struct Separator {
    sort_key: u64,
    name: SeparatorName,
}

type SeparatorName = ShortBytes<22, Rc<[u8]>>;

impl Node {
    /// Returns whether a clone of the tree shares this node.
    pub(super) fn is_shared(&self) -> bool {
        match self {
            Self::Leaf(Leaf::Block(block)) => block.is_shared(),
            Self::Leaf(Leaf::Oversized(oversized)) => Rc::strong_count(oversized) > 1,
            Self::Branch(branch) => Rc::strong_count(branch) > 1,
        }
    }

    /// Returns the address of the node's content, which distinguishes shared nodes from merely equal ones.
    pub(super) fn address(&self) -> *const () {
        match self {
            Self::Leaf(Leaf::Block(block)) => block.bytes().as_ptr().cast(),
            Self::Leaf(Leaf::Oversized(oversized)) => Rc::as_ptr(oversized).cast(),
            Self::Branch(branch) => Rc::as_ptr(branch).cast(),
        }
    }

    /// Returns whether the node is small enough to be merged with a sparse sibling.
    #[inline]
    fn is_underfull(&self) -> bool {
        match self {
            Self::Leaf(Leaf::Block(block)) => block.is_underfull(),
            Self::Leaf(Leaf::Oversized(_)) => false,
            Self::Branch(branch) => branch.len() < FANOUT / 2,
        }
    }

    /// Relocates the leaf with the rank `from`, and further ones until `step` is spent. Returns the rank to go on at.
    pub(super) fn relocate(&mut self, from: usize, step: &mut Relocation<'_>) -> Option<usize> {
        let branch = match self {
            Self::Leaf(leaf) => {
                leaf.relocate(step);
                return None;
            }
            Self::Branch(it) => step.visit_rc(it, || Branch::from_children(std::iter::empty()))?,
        };
        step.visit_vec(&mut branch.children);
        let mut start = 0;
        for ((name, child), count) in branch.children.iter_mut().zip(branch.item_counts) {
            if start > from && step.is_spent() {
                return Some(start);
            }
            if start + count > from {
                if let ShortBytes::Allocated(name) = name {
                    step.visit_counted_bytes(name, Rc::strong_count);
                }
                if let Some(rank) = child.relocate(from.saturating_sub(start), step) {
                    return Some(start + rank);
                }
            }
            start += count;
        }
        None
    }
}

impl DetachedChild {
    /// Wraps a branch, whose first child's separator also bounds the branch.
    pub(super) fn from_branch(branch: Rc<Branch>) -> Self {
        let separator =
            Separator { sort_key: branch.sort_keys[0], name: branch.children[0].0.clone() };
        Self {
            separator,
            item_count: branch.count_before(branch.len()),
            node: Node::Branch(branch),
        }
    }
}

impl Separator {
    /// Returns a separator just below `right`, so that keys between the two items go to the left node.
    pub(super) fn just_below_item(right: Item<'_>, left: Item<'_>) -> Self {
        let Item { order, name, .. } = right;
        if left.order != order {
            return Self { sort_key: order, name: SeparatorName::default() };
        }
        let common = left.name.iter().zip(name).take_while(|(one, other)| one == other).count();
        let name = SeparatorName::from_item_name(Item { name: &name[..=common], ..right });
        Self { sort_key: order, name }
    }

    /// Returns a separator just above `left`, so that sort keys between the two items go to the right node.
    pub(super) fn just_above(left: Item<'_>, right: Item<'_>) -> Self {
        if left.order == right.order {
            return Self::just_below_item(right, left);
        }
        Self { sort_key: left.order + 1, name: SeparatorName::default() }
    }
}

/// Read operations.
impl Branch {
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.children.len()
    }

    #[inline]
    pub(super) fn node(&self, at: usize) -> &Node {
        &self.children[at].1
    }

    #[inline]
    pub(super) const fn child_item_count(&self, at: usize) -> usize {
        self.item_counts[at]
    }

    /// Prefetches the cache lines that [`Self::child_for`] reads.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_up_to(&self.sort_keys, usize::MAX);
    }

    /// Returns the number of items in the subtrees of the children before `at`.
    #[inline]
    pub(super) fn count_before(&self, at: usize) -> usize {
        self.item_counts[..at].iter().copied().fold(0, usize::wrapping_add)
    }

    /// Returns the child that contains the key, or would contain it.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the step of each search, and shorter than a call")]
    pub(super) fn child_for(&self, (order, name): Key<'_>) -> usize {
        let at = self.last_child_where(|bound| bound < order);
        let is_tie = self.sort_keys.get(at + 1) == Some(&order);
        if is_tie { self.child_by_name(at, (order, name)) } else { at }
    }

    /// Finds the child for a (number, name) key by comparing names, when the children after `at` tie on the number.
    #[inline(never)]
    fn child_by_name(&self, at: usize, (order, name): Key<'_>) -> usize {
        let (mut first, mut last) = (at, self.len() - 1);
        if self.sort_keys[last] > order {
            last = self.last_child_where(|bound| bound <= order).min(last);
        }
        // A write usually follows a read of the same item, so try the most recently found child first.
        let recent = self.recent_child.get();
        while first < last {
            let is_in_range = (first..=last).contains(&recent);
            let probe = if is_in_range { recent.max(first + 1) } else { first.midpoint(last) + 1 };
            if compare_names(&self.children[probe].0, name).is_le() {
                first = probe;
            } else {
                last = probe - 1;
            }
        }
        self.recent_child.set(first);
        first
    }

    /// Returns the child that holds `rank` of `count` items, and the rank within it. Scans from the nearer end.
    #[inline]
    pub(super) fn child_at_rank(&self, mut rank: usize, mut count: usize) -> (usize, usize) {
        if rank < count / 2 {
            let mut at = 0;
            while rank >= self.item_counts[at] {
                rank -= self.item_counts[at];
                at += 1;
            }
            return (at, rank);
        }
        let mut at = self.len();
        while rank < count {
            at -= 1;
            count -= self.item_counts[at];
        }
        (at, rank - count)
    }

    /// Returns the last child whose separator order satisfies `is_before`, or the first child. Unlike a binary search,
    /// counting loads all cache lines in parallel.
    #[inline]
    fn last_child_where(&self, is_before: impl Fn(u64) -> bool) -> usize {
        let lines = self.sort_keys.as_chunks::<KEYS_PER_CACHE_LINE>().0;
        let line = lines[1..].iter().filter(|line| is_before(line[0])).count();
        line * KEYS_PER_CACHE_LINE
            + lines[line][1..].iter().filter(|&&order| is_before(order)).count()
    }
}

/// Operations that modify the contents.
impl Branch {
    pub(super) fn from_children(children: impl ExactSizeIterator<Item = DetachedChild>) -> Self {
        let mut branch = Self {
            sort_keys: [u64::MAX; FANOUT],
            item_counts: [0; FANOUT],
            children: Vec::with_capacity(children.len()),
            recent_child: Cell::new(0),
        };
        children.for_each(|child| branch.insert(branch.len(), child));
        branch
    }

    /// Returns mutable references to a child's node and its item count.
    #[inline]
    pub(super) fn child_mut(&mut self, at: usize) -> (&mut Node, &mut usize) {
        (&mut self.children[at].1, &mut self.item_counts[at])
    }

    /// Inserts `right`, which was split off child `at`. If this branch is then full, splits it and returns its right half.
    pub(super) fn insert_split(
        &mut self,
        at: usize,
        right: DetachedChild,
    ) -> Option<DetachedChild> {
        self.item_counts[at] -= right.item_count;
        self.insert(at + 1, right);
        (self.len() == FANOUT).then(|| self.split())
    }

    /// Drops the child at `at` if it has become empty, or joins it with a neighbour if both are sparse.
    #[inline]
    pub(super) fn rebalance_child(&mut self, at: usize) {
        if self.item_counts[at] == 0 {
            self.remove(at);
        } else if self.node(at).is_underfull() && !self.maybe_merge(at) && at > 0 {
            self.maybe_merge(at - 1);
        }
    }

    pub(super) fn into_nodes(self) -> impl Iterator<Item = Node> {
        self.children.into_iter().map(|(_, node)| node)
    }

    fn split(&mut self) -> DetachedChild {
        let right = Self::from_children(self.drain_from(FANOUT / 2));
        // Rebuild the left half, because allocators do not release memory when an allocation shrinks by half.
        *self = Self::from_children(self.drain_from(0));
        DetachedChild::from_branch(Rc::new(right))
    }

    /// Joins the child at `at` and the next one if both are sparse.
    fn maybe_merge(&mut self, at: usize) -> bool {
        let both = self.children.get(at..at + 2);
        if !both.is_some_and(|both| both.iter().all(|(_, node)| node.is_underfull())) {
            return false;
        }
        let DetachedChild { separator, item_count, node } = self.remove(at + 1);
        self.item_counts[at] += item_count;
        match (&mut self.children[at].1, node) {
            (Node::Leaf(Leaf::Block(left)), Node::Leaf(Leaf::Block(right))) => {
                let items = left.items(0..left.len()).chain(right.items(0..right.len()));
                *left = SortedItemBlock::from_items(items);
            }
            (Node::Branch(left), Node::Branch(right)) => {
                let (left, mut right) = (Rc::make_mut(left), Rc::unwrap_or_clone(right));
                (right.sort_keys[0], right.children[0].0) = (separator.sort_key, separator.name);
                right.drain_from(0).for_each(|child| left.insert(left.len(), child));
            }
            _ => unreachable!("all leaves have the same depth"),
        }
        true
    }

    fn insert(&mut self, at: usize, DetachedChild { separator, item_count, node }: DetachedChild) {
        let len = self.len();
        self.sort_keys.copy_within(at..len, at + 1);
        self.item_counts.copy_within(at..len, at + 1);
        (self.sort_keys[at], self.item_counts[at]) = (separator.sort_key, item_count);
        if len == self.children.capacity() {
            self.children.reserve_exact(len.min(4));
        }
        self.children.insert(at, (separator.name, node));
    }

    fn remove(&mut self, at: usize) -> DetachedChild {
        let (len, sort_key, item_count) = (self.len(), self.sort_keys[at], self.item_counts[at]);
        self.sort_keys.copy_within(at + 1..len, at);
        self.item_counts.copy_within(at + 1..len, at);
        self.sort_keys[len - 1] = u64::MAX;
        let (name, node) = self.children.remove(at);
        DetachedChild { separator: Separator { sort_key, name }, item_count, node }
    }

    fn drain_from(&mut self, first: usize) -> impl ExactSizeIterator<Item = DetachedChild> {
        let (orders, counts) = (self.sort_keys, self.item_counts);
        self.sort_keys[first..].fill(u64::MAX);
        self.children.drain(first..).zip(first..FANOUT).map(move |((name, node), at)| {
            let separator = Separator { sort_key: orders[at], name };
            DetachedChild { separator, item_count: counts[at], node }
        })
    }
}
