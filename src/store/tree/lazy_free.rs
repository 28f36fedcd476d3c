//! Frees unreferenced trees, long strings and large tables incrementally, a few nodes at a time.
//!
//! The last holder of a large collection may be a key, a snapshot, an export or a dropped slot. So the collection
//! itself holds a handle to the free queue. This is not part of the replicated state.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use super::branch::Node;
use super::btree::Tree;

const EAGER_FREE_ITEMS_MAX: usize = 128;

type GarbageList = RefCell<Vec<Garbage>>;

/// Frees a part of something with each item, and yields how many tree nodes take as long to free.
type FreeingSteps = Box<dyn Iterator<Item = usize>>;

enum Garbage {
    Node(Node),
    Steps(FreeingSteps),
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
        let mut left = nodes_max;
        while left > 0 {
            // The list is not borrowed while garbage is dropped, because a table's keys may queue their values.
            let Some(waste) = self.0.borrow_mut().pop() else { break };
            match waste {
                Garbage::Steps(mut steps) => {
                    let Some(cost) = steps.next() else { continue };
                    left = left.saturating_sub(cost.max(1));
                    if steps.size_hint().1 != Some(0) {
                        self.0.borrow_mut().push(Garbage::Steps(steps));
                    }
                }
                Garbage::Node(node) => {
                    left -= 1;
                    if let Node::Branch(branch) = node
                        && let Some(branch) = Rc::into_inner(branch)
                    {
                        let unshared = branch.into_nodes().filter(|child| !child.is_shared());
                        self.0.borrow_mut().extend(unshared.map(Garbage::Node));
                    }
                }
            }
        }
        self.len() > 0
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

    pub(crate) fn discard_in_steps(&self, steps: FreeingSteps) {
        if let Some(nodes) = self.0.upgrade() {
            nodes.borrow_mut().push(Garbage::Steps(steps));
        }
    }
}
