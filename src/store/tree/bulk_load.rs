//! Appends sorted items to a tree, leaf by leaf, without a search or the split of a leaf.

use std::rc::Rc;

use super::block::SortedItemBlock;
use super::branch::{DetachedChild, Node, Separator};
use super::btree::Tree;
use super::item::{Item, Key};
use super::leaf::Leaf;

/// How a tree will mostly grow, which decides how full its leaves should be.
#[derive(Clone, Copy)]
pub(crate) enum Growth {
    Anywhere,
    AtTheEnds,
}

impl Tree {
    /// Whether all items are below `key`.
    pub(crate) fn ends_before(&self, key: Key<'_>) -> bool {
        self.last().is_none_or(|last| last.key() < key)
    }

    /// Appends `items`, whose keys must ascend and be above all that the tree has.
    pub(crate) fn append_sorted<'a>(
        &mut self,
        items: impl Iterator<Item = Item<'a>>,
        growth: Growth,
    ) {
        let (mut items, mut batch) = (items.peekable(), Vec::<Item<'_>>::new());
        let fits = |len, bytes| match growth {
            Growth::Anywhere => SortedItemBlock::takes_inserts(len, bytes),
            Growth::AtTheEnds => SortedItemBlock::takes_appends(len, bytes),
        };
        while let Some(first) = items.next() {
            let before = batch.last().copied().or_else(|| self.last());
            let separator = before.map_or_default(|last| Separator::just_below_item(first, last));
            batch.clear();
            batch.push(first);
            let mut bytes = first.size();
            while let Some(next) = items.next_if(|it| fits(batch.len() + 1, bytes + it.size())) {
                bytes += next.size();
                batch.push(next);
            }
            let leaf = match batch[..] {
                [only] => Leaf::from_item(only),
                _ => Leaf::Block(SortedItemBlock::from_items(batch.iter().copied())),
            };
            self.push_leaf(DetachedChild {
                separator,
                item_count: batch.len(),
                node: Node::Leaf(leaf),
            });
        }
    }

    fn last(&self) -> Option<Item<'_>> {
        self.len.checked_sub(1).map(|rank| self.item_at(rank))
    }

    fn push_leaf(&mut self, leaf: DetachedChild) {
        self.len += leaf.item_count;
        let Some(root) = &mut self.root else {
            self.root = Some(leaf.node);
            return;
        };
        if let Some(right) = root.push_leaf(leaf) {
            root.grow(self.len, right);
        }
    }
}

impl Node {
    /// Adds `leaf` behind the subtree's last one. Returns the node that must follow this one, if there is no room in it.
    fn push_leaf(&mut self, leaf: DetachedChild) -> Option<DetachedChild> {
        let Self::Branch(branch) = self else { return Some(leaf) };
        let branch = Rc::make_mut(branch);
        let at = branch.len() - 1;
        let (child, count) = branch.child_mut(at);
        *count += leaf.item_count;
        let right = child.push_leaf(leaf)?;
        branch.insert_split(at, right)
    }
}
