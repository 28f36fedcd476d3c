//! Trees and long strings that nobody refers to any more, freed a few nodes at a time.
//!
//! The last holder of a large collection may be a key, a snapshot, an export or a dropped slot. So the collection
//! itself knows where to leave its nodes. This is no part of the replicated state.

use std::any::Any;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

use super::branch::Node;
use super::btree::Tree;

/// A tree of so many items is freed at once.
const AT_ONCE: usize = 128;

type Nodes = RefCell<Vec<Waste>>;

enum Waste {
    Node(Node),
    /// It is freed in one go, which takes as long as for so many nodes.
    Lump {
        _held: Rc<dyn Any>,
        weight: usize,
    },
}

/// Nodes that wait to be freed.
#[derive(Default)]
pub(crate) struct LazyFreeQueue(Rc<Nodes>);

/// Where a collection leaves its nodes. By default, and once the [`LazyFreeQueue`] is gone, they are freed at once.
#[derive(Clone, Default)]
pub(crate) struct LazyFree(Weak<Nodes>);

impl LazyFreeQueue {
    pub(crate) fn lazy_free(&self) -> LazyFree {
        LazyFree(Rc::downgrade(&self.0))
    }

    /// How many subtrees wait.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Whether nodes wait, or may still come.
    pub(crate) fn is_in_use(&self) -> bool {
        self.len() > 0 || Rc::weak_count(&self.0) > 0
    }

    /// Frees up to `nodes_max` nodes; returns whether there are more.
    pub(crate) fn free(&self, nodes_max: usize) -> bool {
        let mut nodes = self.0.borrow_mut();
        let mut left = nodes_max;
        while left > 0
            && let Some(waste) = nodes.pop()
        {
            match waste {
                Waste::Lump { weight, .. } => left = left.saturating_sub(weight),
                Waste::Node(node) => {
                    left -= 1;
                    if let Node::Branch(branch) = node
                        && let Some(branch) = Rc::into_inner(branch)
                    {
                        let own = branch.into_nodes().filter(|child| !child.is_shared());
                        nodes.extend(own.map(Waste::Node));
                    }
                }
            }
        }
        !nodes.is_empty()
    }
}

impl LazyFree {
    pub(crate) fn discard(&self, tree: &mut Tree) {
        if tree.len() > AT_ONCE
            && let Some(nodes) = self.0.upgrade()
        {
            let root = tree.take_root().filter(|root| !root.is_shared());
            nodes.borrow_mut().extend(root.map(Waste::Node));
        }
    }

    /// Leaves something that takes as long to free as `weight` nodes.
    pub(crate) fn discard_lump(&self, lump: Rc<dyn Any>, weight: usize) {
        if let Some(nodes) = self.0.upgrade() {
            nodes.borrow_mut().push(Waste::Lump { _held: lump, weight });
        }
    }
}
