//! Frees unreferenced trees and long strings incrementally, a few nodes at a time.
//!
//! The last holder of a large collection may be a key, a snapshot, an export or a dropped slot. So the collection
//! itself holds a handle to the free queue. This is not part of the replicated state.

use std::any::Any;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

use super::branch::Node;
use super::btree::Tree;

const EAGER_FREE_ITEMS_MAX: usize = 128;

type GarbageList = RefCell<Vec<Garbage>>;

enum Garbage {
    Node(Node),
    /// An allocation that is freed all at once, which takes as long as freeing `free_cost_in_tree_nodes` tree nodes.
    IndivisibleAllocation {
        _allocation: Rc<dyn Any>,
        free_cost_in_tree_nodes: usize,
    },
}

#[derive(Default)]
pub(crate) struct LazyFreeQueue(Rc<GarbageList>);

/// A handle for queueing nodes to be freed. Without a live [`LazyFreeQueue`], nodes are freed immediately.
#[derive(Clone, Default)]
pub(crate) struct LazyFreeHandle(Weak<GarbageList>);

impl LazyFreeQueue {
    pub(crate) fn lazy_free_handle(&self) -> LazyFreeHandle {
        LazyFreeHandle(Rc::downgrade(&self.0))
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.0.borrow().len()
    }

    /// Returns whether tree nodes wait to be freed, or any handle still exists through which more could be queued.
    pub(crate) fn is_in_use(&self) -> bool {
        self.len() > 0 || Rc::weak_count(&self.0) > 0
    }

    /// Frees up to `nodes_max` nodes; returns whether there are more.
    pub(crate) fn free_some(&self, nodes_max: usize) -> bool {
        let mut nodes = self.0.borrow_mut();
        let mut left = nodes_max;
        while left > 0
            && let Some(waste) = nodes.pop()
        {
            match waste {
                Garbage::IndivisibleAllocation { free_cost_in_tree_nodes, .. } => {
                    left = left.saturating_sub(free_cost_in_tree_nodes);
                }
                Garbage::Node(node) => {
                    left -= 1;
                    if let Node::Branch(branch) = node
                        && let Some(branch) = Rc::into_inner(branch)
                    {
                        let unshared = branch.into_nodes().filter(|child| !child.is_shared());
                        nodes.extend(unshared.map(Garbage::Node));
                    }
                }
            }
        }
        !nodes.is_empty()
    }
}

impl LazyFreeHandle {
    pub(crate) fn discard(&self, tree: &mut Tree) {
        if tree.len() > EAGER_FREE_ITEMS_MAX
            && let Some(nodes) = self.0.upgrade()
        {
            let root = tree.take_root().filter(|root| !root.is_shared());
            nodes.borrow_mut().extend(root.map(Garbage::Node));
        }
    }

    /// Queues an allocation that takes as long to free as `cost_in_nodes` tree nodes.
    pub(crate) fn discard_allocation(&self, allocation: Rc<dyn Any>, cost_in_nodes: usize) {
        if let Some(nodes) = self.0.upgrade() {
            nodes.borrow_mut().push(Garbage::IndivisibleAllocation {
                _allocation: allocation,
                free_cost_in_tree_nodes: cost_in_nodes,
            });
        }
    }
}
