//! Builds a tree from sorted items, leaf by leaf, without a search or a split.

use std::rc::Rc;

use super::block::SortedItemBlock;
use super::branch::{Branch, DetachedChild, FANOUT, Node, Separator};
use super::btree::Tree;
use super::item::Item;
use super::leaf::Leaf;

impl Tree {
    /// Builds the tree of `items`, whose keys must ascend.
    pub(crate) fn from_sorted<'a>(items: impl Iterator<Item = Item<'a>>) -> Self {
        let (mut items, mut level) = (items.peekable(), Vec::new());
        let (mut batch, mut len) = (Vec::<Item<'_>>::new(), 0);
        while let Some(first) = items.next() {
            let before = batch.last();
            let separator = before.map_or_default(|&last| Separator::just_below_item(first, last));
            batch.clear();
            batch.push(first);
            let mut bytes = first.size();
            while let Some(next) = items
                .next_if(|it| SortedItemBlock::takes_inserts(batch.len() + 1, bytes + it.size()))
            {
                bytes += next.size();
                batch.push(next);
            }
            let leaf = match batch[..] {
                [only] => Leaf::from_item(only),
                _ => Leaf::Block(SortedItemBlock::from_items(batch.iter().copied())),
            };
            len += batch.len();
            level.push(DetachedChild {
                separator,
                item_count: batch.len(),
                node: Node::Leaf(leaf),
            });
        }
        while level.len() > 1 {
            let mut children = level.into_iter();
            let branches = (1..=children.len().div_ceil(FANOUT - 1)).rev().map(|left| {
                sunstar_meter::tick(FANOUT as u64);
                let share = children.len().div_ceil(left);
                DetachedChild::from_branch(Rc::new(Branch::from_children(
                    children.by_ref().take(share),
                )))
            });
            level = branches.collect();
        }
        Self { root: level.pop().map(|it| it.node), len }
    }
}
