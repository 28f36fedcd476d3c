//! A counted B+ tree whose clones share their nodes. A write copies only the shared nodes on its path.
//!
//! Items are sorted by a number and then by name. Each branch knows how many items lie under each child, so an item
//! is also found by its rank. The shape depends on history, and nothing that replicas compare may depend on it.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use super::leaf::{Item, Key, Leaf};

/// Children of a branch, at most.
const FANOUT: usize = 32;

#[derive(Clone, Default)]
pub(super) struct Tree {
    root: Option<Rc<Node>>,
    len: usize,
}

/// No node is empty, and all leaves have the same depth.
#[derive(Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Branch(Vec<Child>),
}

#[derive(Clone)]
pub(super) struct Child {
    /// Not above any key in `node`, and above all keys to its left. Meaningless in a branch's first child.
    bound: Bound,
    /// Items under `node`.
    count: usize,
    pub(super) node: Rc<Node>,
}

/// A key between two nodes. It needs a name only between items of equal order.
#[derive(Clone, Default)]
struct Bound {
    order: u64,
    name: Option<Rc<[u8]>>,
}

/// The items of a range of ranks.
pub(super) struct Items<'a> {
    tree: &'a Tree,
    ranks: Range<usize>,
    /// The leaf that was read last, and the rank of its first item.
    current: Option<(&'a Leaf, usize)>,
}

impl Tree {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: Key<'_>) -> Option<Item<'_>> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.search(key).ok().map(|at| leaf.item(at)),
                Node::Branch(children) => node = &children[child_for(children, key)].node,
            }
        }
    }

    /// How many items are below `key`.
    pub(super) fn rank(&self, key: Key<'_>) -> usize {
        let Some(mut node) = self.root.as_deref() else { return 0 };
        let mut rank = 0;
        loop {
            match node {
                Node::Leaf(leaf) => return rank + leaf.search(key).unwrap_or_else(|at| at),
                Node::Branch(children) => {
                    let at = child_for(children, key);
                    rank += count_of(&children[..at]);
                    node = &children[at].node;
                }
            }
        }
    }

    /// The item of a rank that exists.
    pub(super) fn at(&self, rank: usize) -> Item<'_> {
        let (leaf, first) = self.leaf_at(rank);
        leaf.item(rank - first)
    }

    pub(super) fn items(&self, ranks: Range<usize>) -> Items<'_> {
        Items { tree: self, ranks: ranks.start..ranks.end.min(self.len), current: None }
    }

    /// The items from `rank` to the end of their leaf.
    pub(super) fn rest_of_leaf(&self, rank: usize) -> Items<'_> {
        let current = (rank < self.len).then(|| self.leaf_at(rank));
        let end = current.map_or(rank, |(leaf, first)| first + leaf.len());
        Items { tree: self, ranks: rank..end, current }
    }

    /// The size of the largest node that begins at `rank` here and at `other_rank` in `other`; 0 if there is none.
    pub(super) fn shared(&self, rank: usize, other: &Self, other_rank: usize) -> usize {
        let is_shared = |node: &Node| {
            other.path(other_rank).any(|(its, offset, _)| offset == 0 && std::ptr::eq(its, node))
        };
        let found = self.path(rank).find(|&(node, offset, _)| offset == 0 && is_shared(node));
        found.map_or(0, |(.., count)| count)
    }

    /// Adds an item. One of the same key is replaced, and shown to `replaced` first.
    pub(super) fn put(&mut self, item: Item<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        let root = self.root.get_or_insert_with(|| Rc::new(Node::Leaf(Leaf::default())));
        let (is_new, right) = Rc::make_mut(root).put(item, replaced);
        self.len += usize::from(is_new);
        if let Some(right) = right {
            let count = self.len - right.count;
            let left = Child { bound: Bound::default(), count, node: Rc::clone(root) };
            *root = Rc::new(Node::Branch(vec![left, right]));
        }
    }

    /// Removes the item of a rank that exists, and shows it to `removed` first.
    pub(super) fn remove(&mut self, rank: usize, removed: &mut dyn FnMut(Item<'_>)) {
        let root = self.root.as_mut().expect("the rank exists");
        Rc::make_mut(root).remove((rank, self.len), removed);
        self.len -= 1;
        while let Node::Branch(children) = &**root
            && let [only] = &children[..]
        {
            *root = Rc::clone(&only.node);
        }
        if self.len == 0 {
            self.root = None;
        }
    }

    pub(super) fn take_root(&mut self) -> Option<Rc<Node>> {
        mem::take(self).root
    }

    fn leaf_at(&self, rank: usize) -> (&Leaf, usize) {
        match self.path(rank).last() {
            Some((Node::Leaf(leaf), offset, _)) => (leaf, rank - offset),
            _ => panic!("rank {rank} of {}", self.len),
        }
    }

    /// The nodes from the root to an item, each with the item's rank in it and its count.
    fn path(&self, rank: usize) -> impl Iterator<Item = (&Node, usize, usize)> {
        let root = self.root.as_deref().filter(|_| rank < self.len);
        std::iter::successors(root.map(|root| (root, rank, self.len)), |&(node, rank, count)| {
            let Node::Branch(children) = node else { return None };
            let (at, rank) = child_at(children, (rank, count));
            Some((&*children[at].node, rank, children[at].count))
        })
    }
}

impl Node {
    /// Returns whether the key is new, and the right part if the node was split.
    fn put(&mut self, item: Item<'_>, replaced: &mut dyn FnMut(Item<'_>)) -> (bool, Option<Child>) {
        match self {
            Self::Leaf(leaf) => {
                let found = leaf.search(item.key());
                let at = found.unwrap_or_else(|at| at);
                if found.is_ok() {
                    replaced(leaf.item(at));
                    leaf.remove(at);
                }
                leaf.insert(at, item);
                (found.is_err(), leaf.maybe_split(at).map(|right| Child::after(leaf, right)))
            }
            Self::Branch(children) => {
                let at = child_for(children, item.key());
                let (is_new, right) = Rc::make_mut(&mut children[at].node).put(item, replaced);
                children[at].count += usize::from(is_new);
                if let Some(right) = right {
                    children[at].count -= right.count;
                    children.insert(at + 1, right);
                }
                (is_new, (children.len() > FANOUT).then(|| split(children)))
            }
        }
    }

    fn remove(&mut self, (rank, count): (usize, usize), removed: &mut dyn FnMut(Item<'_>)) {
        match self {
            Self::Leaf(leaf) => {
                removed(leaf.item(rank));
                leaf.remove(rank);
            }
            Self::Branch(children) => {
                let (at, rank) = child_at(children, (rank, count));
                let child = &mut children[at];
                Rc::make_mut(&mut child.node).remove((rank, child.count), removed);
                child.count -= 1;
                if child.count == 0 {
                    children.remove(at);
                } else if child.node.is_sparse() && !maybe_merge(children, at) && at > 0 {
                    maybe_merge(children, at - 1);
                }
            }
        }
    }

    const fn is_sparse(&self) -> bool {
        match self {
            Self::Leaf(leaf) => leaf.is_sparse(),
            Self::Branch(children) => children.len() <= FANOUT / 2,
        }
    }
}

impl Child {
    fn after(left: &Leaf, right: Leaf) -> Self {
        let Item { order, name, .. } = right.item(0);
        let name = (left.item(left.len() - 1).order == order).then(|| name.into());
        Self { bound: Bound { order, name }, count: right.len(), node: Rc::new(Node::Leaf(right)) }
    }
}

fn split(children: &mut Vec<Child>) -> Child {
    let right = children.split_off(children.len() / 2);
    children.shrink_to_fit();
    let (bound, count) = (right[0].bound.clone(), count_of(&right));
    Child { bound, count, node: Rc::new(Node::Branch(right)) }
}

/// Joins the child at `at` and the next one if both are at most half full.
fn maybe_merge(children: &mut Vec<Child>, at: usize) -> bool {
    if !children.get(at..at + 2).is_some_and(|both| both.iter().all(|it| it.node.is_sparse())) {
        return false;
    }
    let Child { bound, count, node } = children.remove(at + 1);
    children[at].count += count;
    match (Rc::make_mut(&mut children[at].node), Rc::unwrap_or_clone(node)) {
        (Node::Leaf(left), Node::Leaf(right)) => left.extend(&right, 0),
        (Node::Branch(left), Node::Branch(mut right)) => {
            right[0].bound = bound;
            left.append(&mut right);
        }
        _ => unreachable!("all leaves have the same depth"),
    }
    true
}

fn child_for(children: &[Child], key: Key<'_>) -> usize {
    // Lists and streams grow at their ends.
    match &children[1..] {
        [first, ..] if key.0 < first.bound.order => 0,
        [.., last] if key.0 > last.bound.order => children.len() - 1,
        bounded => bounded.partition_point(|Child { bound, .. }| {
            (bound.order, bound.name.as_deref().unwrap_or_default()) <= key
        }),
    }
}

/// The child with the item of `rank` among `count`, and its rank there. Counts from the nearer end.
fn child_at(children: &[Child], (mut rank, mut count): (usize, usize)) -> (usize, usize) {
    if rank < count / 2 {
        let mut at = 0;
        while rank >= children[at].count {
            rank -= children[at].count;
            at += 1;
        }
        return (at, rank);
    }
    let mut at = children.len();
    while rank < count {
        at -= 1;
        count -= children[at].count;
    }
    (at, rank - count)
}

fn count_of(children: &[Child]) -> usize {
    children.iter().map(|child| child.count).sum()
}

impl<'a> Items<'a> {
    #[inline]
    fn read(&mut self, rank: usize) -> Item<'a> {
        let (leaf, first) = match self.current {
            Some((leaf, first)) if rank.wrapping_sub(first) < leaf.len() => (leaf, first),
            _ => *self.current.insert(self.tree.leaf_at(rank)),
        };
        leaf.item(rank - first)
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
