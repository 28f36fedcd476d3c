//! A counted B+ tree whose clones share their nodes. A write copies only the shared nodes on its path.
//!
//! Items are sorted by a number and then by name. Each branch knows how many items lie under each child, so an item
//! is also found by its rank. The shape depends on history, and nothing that replicas compare may depend on it.

use std::mem;
use std::ops::Range;
use std::rc::Rc;

use super::leaf::{Item, Key, Leaf, ranks_of};

/// Children of a branch, at most.
const FANOUT: usize = 32;

#[derive(Clone, Default)]
pub(crate) struct Tree {
    root: Option<Rc<Node>>,
    len: usize,
}

/// No node is empty, and all leaves have the same depth.
#[derive(Clone)]
pub(crate) enum Node {
    Leaf(Leaf),
    Branch(Vec<Child>),
}

#[derive(Clone)]
pub(crate) struct Child {
    /// Not above any key in `node`, and above all keys to its left. Meaningless in a branch's first child.
    bound: Bound,
    /// Items under `node`.
    count: usize,
    pub(super) node: Rc<Node>,
}

/// A key between two nodes. It needs a name only between items of equal order, and only as much as tells them apart.
#[derive(Clone, Default)]
struct Bound {
    order: u64,
    name: Option<Rc<[u8]>>,
}

/// An item to be put.
pub(crate) struct New<'a> {
    pub(crate) item: Item<'a>,
    /// A leaf that holds it alone, which saves copying it if it is solitary.
    pub(crate) leaf: Option<&'a Rc<Node>>,
}

/// What became of an item that was to be put.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Put {
    Added,
    Replaced,
    /// A leaf was split where the item belongs, to make room for a leaf of its own.
    Again,
}

/// The items of a range of ranks.
pub(crate) struct Items<'a> {
    tree: &'a Tree,
    ranks: Range<usize>,
    /// The leaf that was read last, and the rank of its first item.
    current: Option<(&'a Leaf, usize)>,
}

impl Tree {
    #[inline]
    pub(crate) fn top(&self) -> Option<&Node> {
        self.root.as_deref()
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: Key<'_>) -> Option<Item<'_>> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(leaf) => return leaf.search(key).ok().map(|at| leaf.item(at)),
                Node::Branch(children) => node = &children[child_for(children, key)].node,
            }
        }
    }

    /// How many items are below `key`.
    pub(crate) fn rank(&self, key: Key<'_>) -> usize {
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
    pub(crate) fn at(&self, rank: usize) -> Item<'_> {
        let (leaf, first) = self.leaf_at(rank);
        leaf.item(rank - first)
    }

    pub(crate) fn items(&self, ranks: Range<usize>) -> Items<'_> {
        Items { tree: self, ranks: ranks.start..ranks.end.min(self.len), current: None }
    }

    /// The items from `rank` to the end of their leaf.
    pub(crate) fn rest_of_leaf(&self, rank: usize) -> Items<'_> {
        let current = (rank < self.len).then(|| self.leaf_at(rank));
        let end = current.map_or(rank, |(leaf, first)| first + leaf.len());
        Items { tree: self, ranks: rank..end, current }
    }

    /// The size of the largest node that begins at `rank` here and at `other_rank` in `other`; 0 if there is none.
    pub(crate) fn shared(&self, rank: usize, other: &Self, other_rank: usize) -> usize {
        let is_shared = |node: &Node| {
            other.path(other_rank).any(|(its, offset, _)| offset == 0 && std::ptr::eq(its, node))
        };
        let found = self.path(rank).find(|&(node, offset, _)| offset == 0 && is_shared(node));
        found.map_or(0, |(.., count)| count)
    }

    /// Adds an item. One of the same key is replaced, and shown to `replaced` first.
    pub(crate) fn put(&mut self, item: Item<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        self.put_new(&New { item, leaf: None }, replaced);
    }

    /// The same of an item that may bring its leaf.
    pub(crate) fn put_new(&mut self, new: &New<'_>, replaced: &mut dyn FnMut(Item<'_>)) {
        let Some(root) = &mut self.root else {
            *self = Self { root: Some(new.own_leaf()), len: 1 };
            return;
        };
        let (put, right) = Node::put(root, new, replaced);
        self.len += usize::from(put == Put::Added);
        if let Some(right) = right {
            let count = self.len - right.count;
            let left = Child { bound: Bound::default(), count, node: Rc::clone(root) };
            *root = Rc::new(Node::Branch(vec![left, right]));
        }
        if put == Put::Again {
            self.put_new(new, replaced);
        }
    }

    /// Removes the item of a rank that exists, and shows it to `removed` first.
    pub(crate) fn remove(&mut self, rank: usize, removed: &mut dyn FnMut(Item<'_>)) {
        let root = self.root.as_mut().expect("the rank exists");
        Node::remove(root, (rank, self.len), removed);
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
    /// Also returns the right part if the node was split.
    fn put(
        node: &mut Rc<Self>,
        new: &New<'_>,
        replaced: &mut dyn FnMut(Item<'_>),
    ) -> (Put, Option<Child>) {
        let item = new.item;
        if matches!(&**node, Self::Leaf(leaf) if leaf.is_solitary() || item.is_solitary()) {
            return Self::put_apart(node, new, replaced);
        }
        match Rc::make_mut(node) {
            Self::Leaf(leaf) => {
                let found = leaf.search(item.key());
                let at = found.unwrap_or_else(|at| at);
                if found.is_ok() {
                    replaced(leaf.item(at));
                    leaf.set_value(at, item.value);
                } else {
                    leaf.insert(at, item);
                }
                let put = if found.is_ok() { Put::Replaced } else { Put::Added };
                (put, leaf.maybe_split(at).map(|right| Child::after(leaf, right)))
            }
            Self::Branch(children) => {
                let at = child_for(children, item.key());
                let (put, right) = Self::put(&mut children[at].node, new, replaced);
                children[at].count += usize::from(put == Put::Added);
                if let Some(right) = right {
                    children[at].count -= right.count;
                    children.insert(at + 1, right);
                }
                (put, (children.len() > FANOUT).then(|| split(children)))
            }
        }
    }

    /// Gives the item a leaf of its own, beside the leaf `node` or in its place.
    #[cold]
    fn put_apart(
        node: &mut Rc<Self>,
        new: &New<'_>,
        replaced: &mut dyn FnMut(Item<'_>),
    ) -> (Put, Option<Child>) {
        let Self::Leaf(leaf) = &**node else { unreachable!("the caller has looked") };
        let (item, own) = (new.item, || new.own_leaf());
        match leaf.search(item.key()) {
            Ok(at) if leaf.len() == 1 => {
                replaced(leaf.item(at));
                *node = own();
                (Put::Replaced, None)
            }
            Err(0) => {
                let (bound, count) = (Bound::between(item, leaf.item(0)), leaf.len());
                (Put::Added, Some(Child { bound, count, node: mem::replace(node, own()) }))
            }
            Err(at) if at == leaf.len() => {
                let bound = Bound::between(leaf.item(at - 1), item);
                (Put::Added, Some(Child { bound, count: 1, node: own() }))
            }
            Ok(at) | Err(at) => {
                let Self::Leaf(leaf) = Rc::make_mut(node) else { unreachable!("as above") };
                let right = leaf.split_off(at.max(1));
                (Put::Again, Some(Child::after(leaf, right)))
            }
        }
    }

    /// A node that loses its only item is left as it is, for the caller to drop.
    fn remove(
        node: &mut Rc<Self>,
        (rank, count): (usize, usize),
        removed: &mut dyn FnMut(Item<'_>),
    ) {
        if let Self::Leaf(leaf) = &**node
            && count == 1
        {
            return removed(leaf.item(rank));
        }
        match Rc::make_mut(node) {
            Self::Leaf(leaf) => {
                removed(leaf.item(rank));
                leaf.remove(rank);
            }
            Self::Branch(children) => {
                let (at, rank) = child_at(children, (rank, count));
                let child = &mut children[at];
                Self::remove(&mut child.node, (rank, child.count), removed);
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

impl New<'_> {
    fn own_leaf(&self) -> Rc<Node> {
        self.leaf.cloned().unwrap_or_else(|| Rc::new(Node::Leaf(Leaf::of(self.item))))
    }
}

impl Child {
    fn after(left: &Leaf, right: Leaf) -> Self {
        let bound = Bound::between(left.item(left.len() - 1), right.item(0));
        Self { bound, count: right.len(), node: Rc::new(Node::Leaf(right)) }
    }
}

impl Bound {
    fn between(left: Item<'_>, Item { order, name, .. }: Item<'_>) -> Self {
        let common = || left.name.iter().zip(name).take_while(|(one, other)| one == other).count();
        Self { order, name: (left.order == order).then(|| name[..=common()].into()) }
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
        bounded => {
            let equal = ranks_of(bounded, key.0, |child| child.bound.order);
            let is_before =
                |child: &Child| child.bound.name.as_deref().unwrap_or_default() <= key.1;
            equal.start + bounded[equal].partition_point(is_before)
        }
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
