//! The fault atlas: which nodes' disks may be damaged now without exceeding the cluster's fault tolerance.
//!
//! Repair needs a majority with intact data. So of the voters of each group, in each configuration that may be in
//! force, at most a minority is *damaged* at any time: its disk was corrupted, wiped or removed, and has not been
//! repaired yet. Such a node may be damaged again. Crashes and power losses destroy no durable data, and are not
//! restricted here.
//!
//! ```text
//!             damaged                   intact, also after a restart
//!   sound ─────────────▶ corrupted ────────────────────────────────────▶ sound
//!     │                     │ the node refuses to start
//!     │ the disk is lost    ▼                       it votes in its groups again
//!     └──────────────────▶ lost ───────────────────────────────────────▶ sound
//! ```
//!
//! The atlas only records state: the caller inspects disks and replicas.
//!
//! Source: the fault atlas of `TigerBeetle`'s simulator (`storage.zig`, `ClusterFaultAtlas`).

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

/// What is wrong with a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskDamage {
    /// Some data on the disk is corrupt or missing.
    Corrupted,
    /// The whole disk is lost, including the node's identity, so an operator must readmit the node.
    Lost,
}

/// Tracks the nodes whose disk damage is not repaired yet.
#[derive(Clone, Debug, Default)]
pub struct DiskDamageTracker {
    damaged: VecMap<NodeId, DiskDamage>,
}

/// The repair progress of a node with a damaged disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RepairProgress {
    /// Whether the node is running and none of its replicas may have lost data.
    pub is_intact: bool,
    /// Whether a restart from the current disk would find no data loss, and no injected damage is pending.
    pub would_restart_intact: bool,
    /// Whether the node votes with its current disk in every group in which it should.
    pub is_voter: bool,
}

impl DiskDamageTracker {
    /// Whether a node's disk may be damaged. `voters` lists the voters of every group configuration that is in use or
    /// may come into use.
    pub fn may_damage<'a>(
        &self,
        node: NodeId,
        voters: impl IntoIterator<Item = &'a [NodeId]>,
    ) -> bool {
        let is_damaged = |voter: &&NodeId| **voter == node || self.damaged.contains_key(voter);
        voters.into_iter().all(|voters| {
            !voters.contains(&node) || 2 * voters.iter().filter(is_damaged).count() < voters.len()
        })
    }

    /// Records that a node's disk was damaged.
    pub fn mark_damaged(&mut self, node: NodeId) {
        self.damaged.entry(node).or_insert(DiskDamage::Corrupted);
    }

    /// Records that a node's disk was lost.
    pub fn mark_disk_lost(&mut self, node: NodeId) {
        self.damaged.insert(node, DiskDamage::Lost);
    }

    /// Returns a node's unrepaired disk damage, if any.
    pub fn damage_of(&self, node: NodeId) -> Option<DiskDamage> {
        self.damaged.get(&node).copied()
    }

    /// Iterates over the nodes with unrepaired disk damage, ascending.
    pub fn damaged_nodes(&self) -> impl Iterator<Item = (NodeId, DiskDamage)> {
        self.damaged.iter().map(|(&node, &damage)| (node, damage))
    }

    /// Marks a node's disk as undamaged if `condition` shows that it is repaired. Returns whether it is.
    pub fn clear_if_repaired(&mut self, node: NodeId, condition: RepairProgress) -> bool {
        let RepairProgress { is_intact, would_restart_intact, is_voter } = condition;
        let is_repaired = match self.damage_of(node) {
            None => false,
            Some(DiskDamage::Corrupted) => is_intact && would_restart_intact,
            Some(DiskDamage::Lost) => is_intact && would_restart_intact && is_voter,
        };
        if is_repaired {
            self.damaged.remove(&node);
        }
        is_repaired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FULLY_REPAIRED: RepairProgress =
        RepairProgress { is_intact: true, would_restart_intact: true, is_voter: true };

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn at_most_a_minority_of_each_configuration_is_damaged() {
        let three = [node_ids(&[1, 2, 3]), node_ids(&[3, 4, 5])];
        let may_damage = |tracker: &DiskDamageTracker, id, sets: &[Vec<NodeId>]| {
            tracker.may_damage(NodeId(id), sets.iter().map(Vec::as_slice))
        };
        let mut tracker = DiskDamageTracker::default();
        assert!((1..=6).all(|id| may_damage(&tracker, id, &three)));
        tracker.mark_damaged(NodeId(1));
        let allowed: Vec<u64> = (1..=6).filter(|&id| may_damage(&tracker, id, &three)).collect();
        assert_eq!(allowed, [1, 4, 5, 6], "two and three vote with one; six votes nowhere");
        let five = [node_ids(&[1, 2, 3, 4, 5])];
        assert!(may_damage(&tracker, 2, &five));
        tracker.mark_disk_lost(NodeId(2));
        assert!(!may_damage(&tracker, 3, &five) && may_damage(&tracker, 2, &five));
        let alone = [node_ids(&[7]), node_ids(&[8, 9])];
        assert!(!may_damage(&tracker, 7, &alone) && !may_damage(&tracker, 8, &alone));
    }

    #[test]
    fn damage_is_cleared_only_after_a_full_repair() {
        let (mut tracker, node) = (DiskDamageTracker::default(), NodeId(1));
        tracker.mark_damaged(node);
        let only_in_memory = RepairProgress { would_restart_intact: false, ..FULLY_REPAIRED };
        assert!(!tracker.clear_if_repaired(node, only_in_memory));
        assert!(
            !tracker.clear_if_repaired(node, RepairProgress { is_intact: false, ..FULLY_REPAIRED })
        );
        tracker.mark_disk_lost(node);
        tracker.mark_damaged(node);
        assert_eq!(tracker.damaged_nodes().collect::<Vec<_>>(), [(node, DiskDamage::Lost)]);
        assert!(
            !tracker.clear_if_repaired(node, RepairProgress { is_voter: false, ..FULLY_REPAIRED })
        );
        assert!(tracker.clear_if_repaired(node, FULLY_REPAIRED));
        assert_eq!(tracker.damage_of(node), None);
    }
}
