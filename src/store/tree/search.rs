//! A search that goes down one level at a time, so that several can wait for memory together.

use super::branch::Node;
use super::btree::Tree;
use super::item::{Item, Key};
use super::leaf::Leaf;

/// The node that a search for a key has reached.
#[derive(Clone, Copy)]
pub(crate) struct Search<'a> {
    node: &'a Node,
    key: Key<'a>,
}

impl<'a> Search<'a> {
    pub(crate) fn begin(tree: &'a Tree, key: Key<'a>) -> Option<Self> {
        Some(Self { node: tree.root.as_ref()?, key })
    }

    /// Has the processor fetch what the next step looks at.
    #[inline]
    pub(crate) fn fetch(&self) {
        match self.node {
            Node::Branch(branch) => branch.fetch(),
            Node::Leaf(Leaf::Block(block)) => block.fetch(),
            Node::Leaf(Leaf::Solitary(_)) => {}
        }
    }

    /// Goes one level down, unless it is at a leaf. Returns whether it did.
    #[inline]
    pub(crate) fn descend(&mut self) -> bool {
        let Node::Branch(branch) = self.node else { return false };
        self.node = branch.node(branch.child_for(self.key));
        true
    }

    /// The item of its key, if it is at the leaf and that has one.
    pub(crate) fn item(self) -> Option<Item<'a>> {
        let Node::Leaf(leaf) = self.node else { return None };
        leaf.search(self.key).ok().map(|at| leaf.item(at))
    }
}
