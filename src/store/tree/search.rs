//! A tree search that descends one level at a time, so that the cache misses of several searches overlap.

use super::branch::Node;
use super::btree::Tree;
use super::item::{Item, Key};
use super::leaf::Leaf;

/// How many searches in one tree advance together.
pub(crate) const SEARCH_BATCH: usize = 16;

/// The node that a search for a key has reached.
#[derive(Clone, Copy)]
pub(crate) struct TreeSearch<'a> {
    node: &'a Node,
    key: Key<'a>,
}

impl<'a> TreeSearch<'a> {
    pub(crate) fn begin(tree: &'a Tree, key: Key<'a>) -> Option<Self> {
        Some(Self { node: tree.root.as_ref()?, key })
    }

    /// Advances all searches to their leaves in lockstep, one level at a time.
    pub(crate) fn prefetch_paths(searches: &mut [Option<Self>]) {
        let mut has_more = true;
        while has_more {
            searches.iter().flatten().for_each(Self::prefetch);
            has_more = searches.iter_mut().flatten().fold(false, |any, it| it.descend() | any);
        }
    }

    /// Prefetches the node that the next step reads.
    #[inline]
    fn prefetch(&self) {
        match self.node {
            Node::Branch(branch) => branch.prefetch(),
            Node::Leaf(Leaf::Block(block)) => block.prefetch(),
            Node::Leaf(Leaf::Oversized(_)) => {}
        }
    }

    /// Moves the search one level down the tree. Returns false if it is already at a leaf.
    #[inline]
    fn descend(&mut self) -> bool {
        let Node::Branch(branch) = self.node else { return false };
        self.node = branch.node(branch.child_for(self.key));
        true
    }

    /// Returns the item with the searched key, if the search has reached a leaf that contains it.
    pub(crate) fn item(self) -> Option<Item<'a>> {
        let Node::Leaf(leaf) = self.node else { return None };
        leaf.search(self.key).ok().map(|at| leaf.item(at))
    }
}
