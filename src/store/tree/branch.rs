//! The inner nodes of a tree.
//!
//! A search reads only the orders of a branch's bounds, and a rank only its counts. So each lie side by side, in four
//! cache lines.

use std::cell::Cell;
use std::hint::black_box;
use std::rc::Rc;

use super::block::Block;
use super::item::{Item, Key, compare_names};
use super::leaf::Leaf;
use super::short_bytes::ShortBytes;

/// A branch with this many children is split.
const FANOUT: usize = 32;

/// Orders in a cache line.
const LINE: usize = 8;

/// No node is empty, and all leaves have the same depth. Clones share the content.
#[derive(Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Branch(Rc<Branch>),
}

#[derive(Clone)]
pub(super) struct Branch {
    /// The order of each child's bound; `u64::MAX` behind the last child.
    orders: [u64; FANOUT],
    /// Items under each child.
    counts: [usize; FANOUT],
    /// The name of each child's bound, and its node.
    children: Vec<(Name, Node)>,
    /// The child that the last search by name has found. The next one looks there first, so any value is correct.
    recent: Cell<usize>,
}

/// A node on its way into a branch or out of it.
pub(super) struct Child {
    /// Not above any key in `node`, and above all keys to its left. Meaningless in a branch's first child.
    pub(super) bound: Bound,
    /// Items under `node`.
    pub(super) count: usize,
    pub(super) node: Node,
}

/// A key between two nodes. It needs a name only between items of equal order, and only as much as tells them apart.
#[derive(Default)]
pub(super) struct Bound {
    order: u64,
    name: Name,
}

type Name = ShortBytes<22, Rc<[u8]>>;

impl Node {
    /// Whether a clone holds its content too.
    pub(super) fn is_shared(&self) -> bool {
        match self {
            Self::Leaf(Leaf::Block(block)) => block.is_shared(),
            Self::Leaf(Leaf::Solitary(solitary)) => Rc::strong_count(solitary) > 1,
            Self::Branch(branch) => Rc::strong_count(branch) > 1,
        }
    }

    /// Where its content is, which tells clones from equal nodes.
    pub(super) fn address(&self) -> *const () {
        match self {
            Self::Leaf(Leaf::Block(block)) => block.bytes().as_ptr().cast(),
            Self::Leaf(Leaf::Solitary(solitary)) => Rc::as_ptr(solitary).cast(),
            Self::Branch(branch) => Rc::as_ptr(branch).cast(),
        }
    }

    /// Whether it is empty enough to be joined with another such node.
    #[inline]
    fn is_sparse(&self) -> bool {
        match self {
            Self::Leaf(Leaf::Block(block)) => block.is_sparse(),
            Self::Leaf(Leaf::Solitary(_)) => false,
            Self::Branch(branch) => branch.len() < FANOUT / 2,
        }
    }
}

impl Bound {
    /// The bound that leaves the keys between two neighbours to the left one's node.
    pub(super) fn below(right: Item<'_>, left: Item<'_>) -> Self {
        let Item { order, name, .. } = right;
        if left.order != order {
            return Self { order, name: Name::default() };
        }
        let common = left.name.iter().zip(name).take_while(|(one, other)| one == other).count();
        Self { order, name: Name::name_of(Item { name: &name[..=common], ..right }) }
    }

    /// The bound that leaves the orders between two neighbours to the right one's node.
    pub(super) fn above(left: Item<'_>, right: Item<'_>) -> Self {
        if left.order == right.order {
            return Self::below(right, left);
        }
        Self { order: left.order + 1, name: Name::default() }
    }
}

/// Reading.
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
    pub(super) const fn count(&self, at: usize) -> usize {
        self.counts[at]
    }

    /// Has the processor fetch all that [`Self::child_for`] reads.
    #[inline]
    pub(super) fn fetch(&self) {
        black_box(self.orders.iter().step_by(LINE).fold(self.len() as u64, |sum, it| sum ^ it));
    }

    /// Items under the children before `at`.
    #[inline]
    pub(super) fn count_before(&self, at: usize) -> usize {
        self.counts[..at].iter().copied().fold(0, usize::wrapping_add)
    }

    /// The child where the key is or belongs.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "the step of each search, and shorter than a call")]
    pub(super) fn child_for(&self, (order, name): Key<'_>) -> usize {
        let at = self.last_child(|bound| bound < order);
        if self.orders.get(at + 1) == Some(&order) {
            self.child_by_name(at, (order, name))
        } else {
            at
        }
    }

    /// The child for a key whose order is that of the bounds behind child `at`.
    #[inline(never)]
    fn child_by_name(&self, at: usize, (order, name): Key<'_>) -> usize {
        let (mut first, mut last) = (at, self.len() - 1);
        if self.orders[last] > order {
            last = self.last_child(|bound| bound <= order).min(last);
        }
        // A write follows the read of its item, so the bounds of the recent child are compared first.
        let recent = self.recent.get();
        while first < last {
            let probe = if (first..=last).contains(&recent) {
                recent.max(first + 1)
            } else {
                first.midpoint(last) + 1
            };
            if compare_names(&self.children[probe].0, name).is_le() {
                first = probe;
            } else {
                last = probe - 1;
            }
        }
        self.recent.set(first);
        first
    }

    /// The child with the item of `rank` among `count`, and its rank there. Counts from the nearer end.
    #[inline]
    pub(super) fn child_at(&self, mut rank: usize, mut count: usize) -> (usize, usize) {
        if rank < count / 2 {
            let mut at = 0;
            while rank >= self.counts[at] {
                rank -= self.counts[at];
                at += 1;
            }
            return (at, rank);
        }
        let mut at = self.len();
        while rank < count {
            at -= 1;
            count -= self.counts[at];
        }
        (at, rank - count)
    }

    /// The last child whose bound's order `is_before`, or else the first. Unlike a binary search, counting asks for all
    /// cache lines at once.
    #[inline]
    fn last_child(&self, is_before: impl Fn(u64) -> bool) -> usize {
        let lines = self.orders.as_chunks::<LINE>().0;
        let line = lines[1..].iter().filter(|line| is_before(line[0])).count();
        line * LINE + lines[line][1..].iter().filter(|&&order| is_before(order)).count()
    }
}

/// Writing.
impl Branch {
    pub(super) fn of(children: impl ExactSizeIterator<Item = Child>) -> Self {
        let mut branch = Self {
            orders: [u64::MAX; FANOUT],
            counts: [0; FANOUT],
            children: Vec::with_capacity(children.len()),
            recent: Cell::new(0),
        };
        children.for_each(|child| branch.insert(branch.len(), child));
        branch
    }

    /// A child's node and its count.
    #[inline]
    pub(super) fn child_mut(&mut self, at: usize) -> (&mut Node, &mut usize) {
        (&mut self.children[at].1, &mut self.counts[at])
    }

    /// Takes in the `right` part of the child at `at`. Returns its own right part if it is full then.
    pub(super) fn adopt(&mut self, at: usize, right: Child) -> Option<Child> {
        self.counts[at] -= right.count;
        self.insert(at + 1, right);
        (self.len() == FANOUT).then(|| self.split())
    }

    /// Drops the child at `at` if it has become empty, or joins it with a neighbour if both are sparse.
    #[inline]
    pub(super) fn tidy(&mut self, at: usize) {
        if self.counts[at] == 0 {
            self.remove(at);
        } else if self.node(at).is_sparse() && !self.maybe_merge(at) && at > 0 {
            self.maybe_merge(at - 1);
        }
    }

    pub(super) fn into_nodes(self) -> impl Iterator<Item = Node> {
        self.children.into_iter().map(|(_, node)| node)
    }

    fn split(&mut self) -> Child {
        let right = Self::of(self.take_from(FANOUT / 2));
        // In new storage: allocators do not give back what a reduction by half leaves over.
        *self = Self::of(self.take_from(0));
        let bound = Bound { order: right.orders[0], name: right.children[0].0.clone() };
        Child { bound, count: right.count_before(right.len()), node: Node::Branch(Rc::new(right)) }
    }

    /// Joins the child at `at` and the next one if both are sparse.
    fn maybe_merge(&mut self, at: usize) -> bool {
        let both = self.children.get(at..at + 2);
        if !both.is_some_and(|both| both.iter().all(|(_, node)| node.is_sparse())) {
            return false;
        }
        let Child { bound, count, node } = self.remove(at + 1);
        self.counts[at] += count;
        match (&mut self.children[at].1, node) {
            (Node::Leaf(Leaf::Block(left)), Node::Leaf(Leaf::Block(right))) => {
                *left = Block::of(left.items(0..left.len()).chain(right.items(0..right.len())));
            }
            (Node::Branch(left), Node::Branch(right)) => {
                let (left, mut right) = (Rc::make_mut(left), Rc::unwrap_or_clone(right));
                (right.orders[0], right.children[0].0) = (bound.order, bound.name);
                right.take_from(0).for_each(|child| left.insert(left.len(), child));
            }
            _ => unreachable!("all leaves have the same depth"),
        }
        true
    }

    fn insert(&mut self, at: usize, Child { bound, count, node }: Child) {
        let len = self.len();
        self.orders.copy_within(at..len, at + 1);
        self.counts.copy_within(at..len, at + 1);
        (self.orders[at], self.counts[at]) = (bound.order, count);
        if len == self.children.capacity() {
            self.children.reserve_exact(len.min(4));
        }
        self.children.insert(at, (bound.name, node));
    }

    fn remove(&mut self, at: usize) -> Child {
        let (len, order, count) = (self.len(), self.orders[at], self.counts[at]);
        self.orders.copy_within(at + 1..len, at);
        self.counts.copy_within(at + 1..len, at);
        self.orders[len - 1] = u64::MAX;
        let (name, node) = self.children.remove(at);
        Child { bound: Bound { order, name }, count, node }
    }

    /// Takes out the children from `first` on.
    fn take_from(&mut self, first: usize) -> impl ExactSizeIterator<Item = Child> {
        let (orders, counts) = (self.orders, self.counts);
        self.orders[first..].fill(u64::MAX);
        self.children.drain(first..).zip(first..FANOUT).map(move |((name, node), at)| Child {
            bound: Bound { order: orders[at], name },
            count: counts[at],
            node,
        })
    }
}
