//! Removes a range of a tree's items by dropping whole nodes. Only the two paths to its ends are written.

use std::ops::Range;
use std::rc::Rc;

use super::block::SortedItemBlock;
use super::branch::Node;
use super::btree::Tree;
use super::leaf::Leaf;

impl Tree {
    /// Removes `ranks`, which must be in bounds and leave at least one item. Unshared nodes are freed at once.
    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        assert!(ranks.end <= self.len && ranks.len() < self.len, "{ranks:?} of {}", self.len);
        let root = self.root.as_mut().expect("some item stays");
        self.len -= ranks.len();
        root.remove_range(ranks);
        while let Node::Branch(branch) = root
            && branch.len() == 1
        {
            *root = branch.node(0).clone();
        }
    }
}

impl Node {
    /// Removes `ranks` from this subtree, which must keep at least one item.
    fn remove_range(&mut self, ranks: Range<usize>) {
        match self {
            _ if ranks.is_empty() => {}
            Self::Leaf(Leaf::Block(block)) => {
                let staying =
                    block.items(0..ranks.start).chain(block.items(ranks.end..block.len()));
                *block = SortedItemBlock::from_items(staying);
            }
            Self::Leaf(Leaf::Oversized(_)) => unreachable!("its only item stays"),
            Self::Branch(branch) => {
                let branch = Rc::make_mut(branch);
                let mut end = branch.count_before(branch.len());
                for at in (0..branch.len()).rev() {
                    let (child, count) = branch.child_mut(at);
                    let start = end - *count;
                    let [first, last] = [ranks.start, ranks.end].map(|it| it.clamp(start, end));
                    *count -= last - first;
                    if *count == 0 {
                        branch.rebalance_child(at);
                    } else {
                        child.remove_range(first - start..last - start);
                    }
                    end = start;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::tree::{Item, Tree};

    #[test]
    fn range_removal_keeps_other_items_and_leaves_clones_intact() {
        let (mut tree, mut model, random) =
            (Tree::default(), Vec::new(), &mut fastrand::Rng::with_seed(0));
        let orders = |tree: &Tree| tree.items(0..tree.len()).map(|it| it.order).collect::<Vec<_>>();
        for round in 0..60 {
            for order in (round << 20..).take(random.usize(1..8_000)) {
                let value = &vec![0; if random.u8(..) == 0 { 20_000 } else { 9 }];
                tree.put(Item { order, name: &[], value }, &mut |_| {});
                model.push(order);
            }
            let (clone, start) = (tree.clone(), random.usize(..model.len()) >> random.u8(..12));
            assert_eq!(orders(&clone), model);
            let ranks = start..random.usize(start..model.len() + usize::from(start > 0));
            tree.remove_range(ranks.clone());
            assert_eq!(orders(&clone), model);
            model.drain(ranks);
            assert_eq!(orders(&tree), model);
            assert!(model.iter().enumerate().all(|(rank, &order)| tree.rank((order, &[])) == rank));
        }
    }
}
