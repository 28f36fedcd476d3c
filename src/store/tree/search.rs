//! A search that goes down one level at a time, so that several can wait for memory together.

use super::branch::Node;
use super::btree::Tree;
use super::item::Key;
use super::leaf::Leaf;

/// The node that a search for a key has reached. It only fetches, and finds nothing.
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

    /// The search one level further down; `None` at a leaf.
    #[inline]
    pub(crate) fn descend(self) -> Option<Self> {
        let Node::Branch(branch) = self.node else { return None };
        Some(Self { node: branch.node(branch.child_for(self.key)), ..self })
    }
}
