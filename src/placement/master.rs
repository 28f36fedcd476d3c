//! The shard master's state machine: the nodes, groups and slot owners of each epoch.
//!
//! ```text
//!  command ──▶ refused, with the reason and the remedy: nothing changes
//!         └──▶ the next epoch: a whole [`ShardMap`]; the ones before can still be asked for
//! ```
//!
//! The map is the *desired* state. A group takes slots over and gives them up at its own pace, and its members follow
//! those named here. So every command is a pure step from one map to the next, the same on every replica of the meta
//! group; what takes time happens elsewhere.
//!
//! A leaving group owns nothing from the next epoch on, but stays listed until it is forgotten: clients ask it for the
//! outcomes of earlier commands, and it may join again. IDs are never reused, so a forgotten group can be distinguished
//! from one that never existed.

use sunstar_base::limits::AUTHOR_MAX;
use sunstar_base::{ClusterVersion, GroupId, UserTable, WallTime};

use super::draft::MapDraft;
use super::history::MapHistory;
use super::{
    BackupCatalogue, CatalogueChange, Change, ChangeReason, Command, GroupInfo, LostSlots,
    MapParts, PlacementError, Policy, Refusal, ShardMap,
};

/// The shard master's replicated state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    map: ShardMap,
    /// The changes that led to `map`.
    map_history: MapHistory,
    /// The lowest group ID that has never been used.
    next_group: GroupId,
    /// The user table. It is not part of the map, because clients fetch the map.
    users: UserTable,
    /// The groups declared lost, from a forced recovery of the shard master until [`Master::finish_recovery`]. The map must
    /// not change meanwhile: other nodes may already know a different map under the next epoch number.
    lost_groups: Option<Vec<GroupId>>,
    policy: Policy,
    catalogue: BackupCatalogue,
}

/// The unvalidated fields of a `Master`, as received from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterParts {
    /// The latest shard map; see [`Master::map`].
    pub map: MapParts,
    /// The retained changes of the shard map, oldest first; see [`Master::map_history`].
    pub map_history: Vec<Change>,
    /// The lowest group ID that has never been used; see [`Master::next_group`].
    pub next_group: GroupId,
    /// The cluster's user table; see [`Master::users`].
    pub users: UserTable,
    /// The groups declared lost by an unfinished quorum recovery.
    pub lost_groups: Option<Vec<GroupId>>,
    /// The placement policy; see [`Master::policy`].
    pub policy: Policy,
    /// The list of backups and their schedule; see [`Master::catalogue`].
    pub catalogue: BackupCatalogue,
}

impl Master {
    /// Creates a shard master from a new cluster's initial map.
    pub fn new(map: ShardMap) -> Self {
        let next_group = map.groups.last().map_or(GroupId(1), |group| GroupId(group.id.0 + 1));
        Self {
            map,
            map_history: MapHistory::default(),
            next_group,
            users: UserTable::default(),
            lost_groups: None,
            policy: Policy::default(),
            catalogue: BackupCatalogue::default(),
        }
    }

    /// Validates and builds a shard master received from another node.
    ///
    /// # Errors
    /// If the map is invalid, the history does not lead to it, or the next group ID is already used.
    pub fn from_parts(parts: MasterParts) -> Result<Self, PlacementError> {
        let MasterParts { next_group, users, lost_groups, policy, catalogue, .. } = parts;
        let map = ShardMap::from_parts(parts.map)?;
        if let Some(&GroupInfo { id: group, .. }) = map.groups.last()
            && group >= next_group
        {
            return Err(PlacementError::UnallocatedGroupId { next: next_group, group });
        }
        let map_history = MapHistory::try_new(&map, parts.map_history)?;
        Ok(Self { map, map_history, next_group, users, lost_groups, policy, catalogue })
    }

    /// Returns the latest shard map.
    pub fn map(&self) -> &ShardMap {
        &self.map
    }

    /// Returns the map of `epoch`, or `None` if it does not exist or is no longer retained.
    pub fn map_at(&self, epoch: u64) -> Option<ShardMap> {
        self.map_history.map_at(&self.map, epoch)
    }

    /// Iterates over the retained changes, oldest first. The map before the first change is also available.
    pub fn map_history(&self) -> impl DoubleEndedIterator<Item = &Change> + ExactSizeIterator {
        self.map_history.changes()
    }

    /// Returns the time in Unix milliseconds and the reason of the latest automatic steps, newest first.
    pub(crate) fn recent_automatic_steps(&self) -> Vec<(u64, String)> {
        /// The most automatic map changes listed. Small, because every response to a node's status report includes them.
        const STEPS_MAX: usize = 20;
        let steps =
            self.map_history().rev().filter(|it| matches!(it.reason, ChangeReason::Step(_)));
        steps.take(STEPS_MAX).map(|it| (it.at.0 / 1_000, it.reason.to_string())).collect()
    }

    /// Returns the lowest group ID that has never been used.
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// Returns the placement policy.
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// Returns the list of backups and their schedule.
    pub const fn catalogue(&self) -> &BackupCatalogue {
        &self.catalogue
    }

    /// The cluster's users.
    pub fn users(&self) -> &UserTable {
        &self.users
    }

    /// Replaces the users and returns their version. Versions may be skipped: after `recover-quorum`, nodes can hold a
    /// newer table than the shard master.
    ///
    /// # Errors
    /// If the table was made from an outdated one.
    pub fn set_users(&mut self, users: UserTable) -> Result<u64, Refusal> {
        if users.version <= self.users.version {
            return Err(Refusal::NoChange);
        }
        self.users = users;
        Ok(self.users.version)
    }

    /// Returns the groups declared lost, if the shard master has had a forced quorum recovery and slot ownership has
    /// not been reconciled yet.
    pub fn unreconciled_lost_groups(&self) -> Option<&[GroupId]> {
        self.lost_groups.as_deref()
    }

    /// Records that the shard master may have lost log entries. Commands are rejected until [`Self::finish_recovery`].
    pub fn begin_recovery(&mut self, abandoned: Vec<GroupId>) {
        self.lost_groups = Some(abandoned);
    }

    /// Ends the recovery from a lost majority: creates the shard map of `epoch` from `newest`, the newest that any node
    /// has, minus the `abandoned` groups. The history of map changes is cleared if it would have a gap.
    ///
    /// # Errors
    /// If `newest` is older than the latest map or not older than `epoch`, or no group would be left.
    pub fn finish_recovery(
        &mut self,
        newest: ShardMap,
        epoch: u64,
        abandoned: &[GroupId],
        losses: LostSlots,
        at: WallTime,
    ) -> Result<u64, Refusal> {
        if newest.epoch < self.map.epoch || epoch <= newest.epoch {
            return Err(Refusal::NoChange);
        }
        let mut before = if newest.epoch > self.map.epoch { newest } else { self.map.clone() };
        before.epoch = epoch - 1;
        let former_owners = before.handovers().flat_map(|it| &it.ranges).map(|run| run.2);
        let known = before.groups.iter().map(|info| info.id).chain(former_owners);
        let next_group = known.map(|id| GroupId(id.0 + 1)).fold(self.next_group, GroupId::max);
        let mut draft = MapDraft::new(before.clone(), next_group, self.policy.clone());
        draft.remove_lost_groups(abandoned)?;
        if before.epoch != self.map.epoch {
            self.map_history = MapHistory::default();
        }
        (self.map, self.lost_groups) = (before, None);
        Ok(self.install_next_map(draft, ChangeReason::Recover(losses), at, None))
    }

    /// Applies a command at log time `at`. Returns the new epoch, or the current one if the map is unchanged.
    ///
    /// # Errors
    /// If the command is invalid or has no effect. The state is then unchanged.
    pub fn apply(&mut self, command: &Command, at: WallTime) -> Result<u64, Refusal> {
        self.apply_with_author(command, at, None)
    }

    /// Applies a command, and records its `author` in the history.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn apply_with_author(
        &mut self,
        command: &Command,
        at: WallTime,
        author: Option<&str>,
    ) -> Result<u64, Refusal> {
        if self.lost_groups.is_some() {
            return Err(Refusal::Recovering);
        }
        if let Command::Catalogue(change) = command {
            return self.change_catalogue(change, at, ClusterVersion::NEWEST);
        }
        let mut draft = self.working_copy();
        let reason = draft.apply(command)?;
        let may_keep_map = matches!(reason, ChangeReason::Policy(_) | ChangeReason::Step(_));
        if may_keep_map && draft.map == self.map {
            let has_changed = std::mem::replace(&mut self.policy, draft.policy) != self.policy;
            return has_changed.then_some(self.map.epoch).ok_or(Refusal::NoChange);
        }
        Ok(self.install_next_map(draft, reason, at, author))
    }

    /// Applies [`Command::Catalogue`] by the rules of `version`.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn change_catalogue(
        &mut self,
        change: &CatalogueChange,
        at: WallTime,
        version: ClusterVersion,
    ) -> Result<u64, Refusal> {
        if self.lost_groups.is_some() {
            return Err(Refusal::Recovering);
        }
        let has_changed = self.catalogue.apply(change, at.0 / 1_000, version);
        has_changed.then_some(self.map.epoch).ok_or(Refusal::NoChange)
    }

    /// Returns a working copy of the latest map and policy, to try commands on.
    pub(super) fn working_copy(&self) -> MapDraft {
        MapDraft::new(self.map.clone(), self.next_group, self.policy.clone())
    }

    /// Installs `draft` as the next version of the shard map, and returns its epoch.
    fn install_next_map(
        &mut self,
        mut draft: MapDraft,
        reason: ChangeReason,
        at: WallTime,
        author: Option<&str>,
    ) -> u64 {
        draft.map.epoch += 1;
        draft.update_member_epochs(&self.map);
        let author = author.map(|it| it[..it.floor_char_boundary(AUTHOR_MAX)].to_owned());
        let change = Change { author, ..Change::from_diff(&self.map, &draft.map, reason, at) };
        draft.map.handovers.push(change.epoch, &change.moved_ranges);
        self.map_history.push(change);
        MapDraft { map: self.map, next_group: self.next_group, policy: self.policy, .. } = draft;
        self.map.epoch
    }
}

#[cfg(test)]
pub(crate) mod tests;
