//! Decides whether some nodes are a majority. Nothing else compares a count with half of a total.
//!
//! Each caller says which members it means. Only the voters of a Raft configuration decide anything. The shard map lists
//! those that a group is meant to have, which differ during a change and after a forced quorum.

use std::borrow::Borrow;

use crate::ids::NodeId;

/// Returns how many of `member_count` members are a majority.
#[inline]
pub const fn majority_size(member_count: usize) -> usize {
    member_count / 2 + 1
}

/// Whether the `members` that satisfy `counts` are a majority of them. Without members there is none.
#[inline]
pub fn is_majority(
    members: impl IntoIterator<Item: Borrow<NodeId>>,
    counts: impl Fn(NodeId) -> bool,
) -> bool {
    let (mut counted, mut all) = (0, 0);
    for member in members {
        counted += usize::from(counts(*member.borrow()));
        all += 1;
    }
    counted >= majority_size(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_is_no_majority() {
        let fewest = |all| (0..=all).find(|&it| is_majority((0..all).map(NodeId), |n| n.0 < it));
        assert_eq!([0, 1, 2, 3, 4].map(fewest), [None, Some(1), Some(2), Some(2), Some(3)]);
    }
}
