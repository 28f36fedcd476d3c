//! The shard map's history, stored as an undo log.
//!
//! ```text
//!  oldest ◀─change─ … ◀─change─ latest map
//! ```
//!
//! A whole map has 16,384 owners; a change mostly touches few of them. So only the latest map is kept whole, and an
//! earlier one is rebuilt by undoing changes. Both the number of changes and their total size are bounded: a thousand
//! epochs of scattered slot moves would otherwise take hundreds of megabytes. The oldest are forgotten first.

use std::collections::{BTreeSet, VecDeque};
use std::mem::take;

use sunstar_base::limits::EPOCHS_MAX;
use sunstar_base::{GroupId, NodeId, WallTime};

use super::ranges::ranges_where;
use super::shard_map::{check_members, checked_nodes, node_ids, validate_and_split_groups};
use super::{ChangeReason, GroupInfo, Layout, META, NodeInfo, PlacementError, ShardMap, SlotRange};

/// The maximum total number of slot ranges, groups and nodes in the retained changes.
pub const HISTORY_ITEMS_MAX: usize = 1 << 15;

/// The undo record of one shard map change: its time, its reason, and the values that it replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The shard map epoch (version) that this change produced.
    pub epoch: u64,
    /// The timestamp of the shard master's log entry that made this change.
    pub at: WallTime,
    /// The command that caused the change.
    pub reason: ChangeReason,
    /// The requester of the change, if known; at most `AUTHOR_MAX` bytes.
    pub author: Option<String>,
    /// The moved slots with their previous owners, ascending.
    pub moved_ranges: Vec<SlotRange>,
    /// The nodes that were added, removed or given new addresses.
    pub node_diff: SortedListDiff<NodeInfo, NodeId>,
    /// The data groups, and lanes of multi-leader groups, that were added, removed or modified.
    pub group_diff: SortedListDiff<GroupInfo, GroupId>,
    /// The previous shard map entry of the shard master's own group, if it changed.
    pub old_meta_group: Option<GroupInfo>,
    /// The nodes that started or stopped draining.
    pub toggled_draining: Vec<NodeId>,
    /// The groups that this change marked or unmarked for removal from the cluster.
    pub toggled_leaving: Vec<GroupId>,
    /// How slots were distributed over groups before this shard map change.
    pub old_layout: Layout,
}

/// The undo record for a list that is sorted by ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SortedListDiff<T, K> {
    /// The IDs of the added items, ascending.
    pub new: Vec<K>,
    /// The previous values of removed or modified items, ascending.
    pub old_items: Vec<T>,
}

impl Change {
    pub(super) fn from_diff(
        before: &ShardMap,
        after: &ShardMap,
        reason: ChangeReason,
        at: WallTime,
    ) -> Self {
        let [old_groups, new_groups] = [before, after].map(ShardMap::groups_and_lanes);
        Self {
            epoch: after.epoch,
            at,
            reason,
            author: None,
            old_layout: before.layout,
            moved_ranges: moved_slot_ranges(before, after),
            node_diff: SortedListDiff::from_lists(&before.nodes, &after.nodes, |node| node.id),
            group_diff: SortedListDiff::from_lists(&old_groups, &new_groups, |group| group.id),
            old_meta_group: (before.meta != after.meta).then(|| before.meta.clone()),
            toggled_draining: (&before.draining ^ &after.draining).into_iter().collect(),
            toggled_leaving: (&before.leaving ^ &after.leaving).into_iter().collect(),
        }
    }

    /// Returns the number of slot ranges, nodes and groups in this record, which count towards `HISTORY_ITEMS_MAX`.
    fn item_count(&self) -> usize {
        let in_reason = match &self.reason {
            ChangeReason::Leave { leaving_groups } => leaving_groups.len(),
            ChangeReason::Recover(losses) => {
                losses.maybe_stale_slots.len()
                    + losses.emptied_slots.len()
                    + losses.partly_applied_slots.len()
            }
            _ => 0,
        };
        let slots = self.moved_ranges.len() + self.toggled_leaving.len() + in_reason;
        slots
            + self.node_diff.item_count()
            + self.group_diff.item_count()
            + self.toggled_draining.len()
    }

    /// Reverts `map` to the previous epoch, which also validates a change received from another node. After an error,
    /// `map` is unusable.
    fn undo(&self, map: &mut ShardMap) -> Result<(), PlacementError> {
        if self.epoch != map.epoch || self.epoch < 2 {
            return Err(PlacementError::InvalidHistory(self.epoch));
        }
        map.handovers.undo(map.epoch);
        map.epoch -= 1;
        map.layout = self.old_layout;
        toggle_keys_in_set(&mut map.draining, &self.toggled_draining);
        toggle_keys_in_set(&mut map.leaving, &self.toggled_leaving);
        if let Some(meta) = &self.old_meta_group {
            map.meta = meta.clone();
        }
        let done = self.revert_nodes_and_groups(map).and_then(|()| self.restore_owners(map));
        done.ok_or(PlacementError::InvalidHistory(self.epoch))
    }

    /// Reverts the node and group lists of `map` to before this change. Returns `None` if they are inconsistent.
    fn revert_nodes_and_groups(&self, map: &mut ShardMap) -> Option<()> {
        if !self.node_diff.is_empty() {
            self.node_diff.restore(&mut map.nodes, |node| node.id)?;
            map.nodes = checked_nodes(take(&mut map.nodes)).ok()?;
        }
        if !self.node_diff.is_empty() || !self.group_diff.is_empty() {
            let mut listed = map.groups_and_lanes();
            self.group_diff.restore(&mut listed, |group| group.id)?;
            (map.groups, map.lanes) = validate_and_split_groups(listed, &map.nodes).ok()?;
        }
        if !self.node_diff.is_empty() || self.old_meta_group.is_some() {
            check_members(&mut map.meta, &node_ids(&map.nodes)).ok()?;
        }
        (map.meta.id == META && map.check_draining_and_leaving().is_ok()).then_some(())
    }

    /// Restores the previous slot owners. Returns `None` if an owner is unlisted or a range is invalid.
    fn restore_owners(&self, map: &mut ShardMap) -> Option<()> {
        for &(first, last, owner) in &self.moved_ranges {
            let owns = owner != META && owner.lane() == 0 && map.group(owner).is_some();
            if !owns || first > last {
                return None;
            }
            map.slot_owners_mut().get_mut(usize::from(first)..=usize::from(last))?.fill(owner);
        }
        let is_gone = |owner| self.group_diff.new.binary_search(owner).is_ok();
        (self.group_diff.new.is_empty() || !map.owners().iter().any(is_gone)).then_some(())
    }
}

/// Returns the slot ranges whose owner differs between the maps, each with its owner in `before`.
fn moved_slot_ranges(before: &ShardMap, after: &ShardMap) -> Vec<SlotRange> {
    ranges_where(|slot| Some(before.group_of(slot)).filter(|&was| was != after.group_of(slot)))
}

fn toggle_keys_in_set<K: Copy + Ord>(set: &mut BTreeSet<K>, changed: &[K]) {
    for &key in changed {
        if !set.remove(&key) {
            set.insert(key);
        }
    }
}

impl<T: Clone + PartialEq, K: Copy + Ord> SortedListDiff<T, K> {
    fn from_lists(before: &[T], after: &[T], id: impl Fn(&T) -> K) -> Self {
        let find = |list: &[T], key: K| list.binary_search_by_key(&key, &id).ok();
        let is_new = |key: &K| find(before, *key).is_none();
        let is_changed =
            |item: &&T| find(after, id(item)).is_none_or(|place| after[place] != **item);
        let new = after.iter().map(&id).filter(is_new).collect();
        Self { new, old_items: before.iter().filter(is_changed).cloned().collect() }
    }

    fn is_empty(&self) -> bool {
        self.new.is_empty() && self.old_items.is_empty()
    }

    fn item_count(&self) -> usize {
        self.new.len() + self.old_items.len()
    }

    /// Reverts `list` to its previous contents. Returns `None` if an added item is missing from it.
    fn restore(&self, list: &mut Vec<T>, id: impl Fn(&T) -> K) -> Option<()> {
        let length = list.len();
        list.retain(|item| self.new.binary_search(&id(item)).is_err());
        if length - list.len() != self.new.len() {
            return None;
        }
        for item in &self.old_items {
            match list.binary_search_by_key(&id(item), &id) {
                Ok(place) => list[place] = item.clone(),
                Err(place) => list.insert(place, item.clone()),
            }
        }
        Some(())
    }
}

impl<T, K> Default for SortedListDiff<T, K> {
    fn default() -> Self {
        Self { new: Vec::new(), old_items: Vec::new() }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MapHistory {
    /// Consecutive changes, oldest first; fewer than `EPOCHS_MAX`.
    changes: VecDeque<Change>,
    /// The total size of `changes`; at most `HISTORY_ITEMS_MAX`.
    item_count: usize,
}

impl MapHistory {
    /// Builds the history from `changes`, oldest first, after checking that they lead to `latest`.
    pub(super) fn try_new(latest: &ShardMap, changes: Vec<Change>) -> Result<Self, PlacementError> {
        let mut map = latest.clone();
        changes.iter().rev().try_for_each(|change| change.undo(&mut map))?;
        let mut past = Self::default();
        for change in changes {
            past.push(change);
        }
        Ok(past)
    }

    pub(super) fn push(&mut self, change: Change) {
        self.item_count += change.item_count();
        self.changes.push_back(change);
        while self.changes.len() >= EPOCHS_MAX || self.item_count > HISTORY_ITEMS_MAX {
            let Some(oldest) = self.changes.pop_front() else { break };
            self.item_count -= oldest.item_count();
        }
    }

    pub(super) fn changes(&self) -> impl DoubleEndedIterator<Item = &Change> + ExactSizeIterator {
        self.changes.iter()
    }

    /// Rebuilds the map of `epoch`, if the history reaches back that far.
    pub(super) fn map_at(&self, latest: &ShardMap, epoch: u64) -> Option<ShardMap> {
        let back = usize::try_from(latest.epoch.checked_sub(epoch)?).ok()?;
        if back > self.changes.len() {
            return None;
        }
        let mut map = latest.clone();
        for change in self.changes.iter().rev().take(back) {
            change.undo(&mut map).expect("it was made here, or undone once before");
        }
        Some(map)
    }
}

#[cfg(test)]
mod tests;
