//! The shard master's state machine: which nodes there are, which groups, and who owns which slot, epoch
//! after epoch.
//!
//! ```text
//!  command ──▶ refused, with the reason and the remedy: nothing changes
//!         └──▶ the next epoch: a whole [`ShardMap`]; the ones before can still be asked for
//! ```
//!
//! It says what *ought to be*. A group takes slots over and gives them up at its own
//! pace, and its members follow those named here. So every command is a pure step from one map to the next, the
//! same on every replica of the meta group; what takes time happens elsewhere.
//!
//! A group that is to leave owns nothing from the next epoch on, but stays listed until it is forgotten:
//! clients ask it what became of commands that they sent before. Ids are never given twice, so a group that
//! was forgotten is known from one that never was.

use sunstar_base::limits::AUTHOR_MAX;
use sunstar_base::{ClusterVersion, GroupId, UserTable, WallTime};

use super::draft::Draft;
use super::past::Past;
use super::{
    Catalogue, CatalogueChange, Change, Command, GroupInfo, Losses, MapParts, PlacementError,
    Policy, Reason, Refusal, ShardMap,
};

/// The state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Master {
    /// The latest epoch.
    map: ShardMap,
    /// The epochs before.
    past: Past,
    /// No group ever had this id or a higher one.
    next_group: GroupId,
    /// Beside the map and not in it, because clients fetch the map.
    users: UserTable,
    /// From the recovery of group 0 until [`Master::reconcile`]: the groups that were declared lost. Epochs that
    /// began meanwhile might have numbers that others know with other contents, so none does.
    recovered: Option<Vec<GroupId>>,
    policy: Policy,
    catalogue: Catalogue,
}

/// What a master is made of, as another node told it: nothing of it is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MasterParts {
    /// See [`Master::latest`].
    pub map: MapParts,
    /// See [`Master::history`].
    pub history: Vec<Change>,
    /// See [`Master::next_group`].
    pub next_group: GroupId,
    /// See [`Master::users`].
    pub users: UserTable,
    /// See [`Master::recovered`].
    pub recovered: Option<Vec<GroupId>>,
    /// See [`Master::policy`].
    pub policy: Policy,
    /// See [`Master::catalogue`].
    pub catalogue: Catalogue,
}

impl Master {
    /// Begins with the map of a first start.
    pub fn new(map: ShardMap) -> Self {
        let next_group = map.groups.last().map_or(GroupId(1), |group| GroupId(group.id.0 + 1));
        Self {
            map,
            past: Past::default(),
            next_group,
            users: UserTable::default(),
            recovered: None,
            policy: Policy::default(),
            catalogue: Catalogue::default(),
        }
    }

    /// A master as another node told it.
    ///
    /// # Errors
    /// If the map is none, the history does not lead to it, or the next group's id was given before.
    pub fn from_parts(parts: MasterParts) -> Result<Self, PlacementError> {
        let MasterParts { map, history, next_group: next, users, recovered, policy, catalogue } =
            parts;
        let map = ShardMap::from_parts(map)?;
        if let Some(&GroupInfo { id: group, .. }) = map.groups.last()
            && group >= next
        {
            return Err(PlacementError::NextGroup { next, group });
        }
        let past = Past::leading_to(&map, history)?;
        Ok(Self { map, past, next_group: next, users, recovered, policy, catalogue })
    }

    /// The latest epoch.
    pub fn latest(&self) -> &ShardMap {
        &self.map
    }

    /// An earlier epoch, or the latest; nothing if it never was, or is too long ago.
    pub fn query(&self, epoch: u64) -> Option<ShardMap> {
        self.past.map(&self.map, epoch)
    }

    /// What began each epoch that is remembered, the oldest first. What was before the first of them can be
    /// asked for, too.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Change> + ExactSizeIterator {
        self.past.changes()
    }

    /// The last steps that the cluster took by itself, newest first: each one's Unix milliseconds, and why.
    pub(crate) fn last_steps(&self) -> Vec<(u64, String)> {
        /// Every node is told them with each answer to its state.
        const STEPS_MAX: usize = 20;
        let steps = self.history().rev().filter(|it| matches!(it.reason, Reason::Step(_)));
        steps.take(STEPS_MAX).map(|it| (it.at.0 / 1_000, it.reason.to_string())).collect()
    }

    /// No group ever had this id or a higher one.
    pub fn next_group(&self) -> GroupId {
        self.next_group
    }

    /// The rules of placement.
    pub const fn policy(&self) -> &Policy {
        &self.policy
    }

    /// The backups, and their schedule.
    pub const fn catalogue(&self) -> &Catalogue {
        &self.catalogue
    }

    /// The cluster's users.
    pub fn users(&self) -> &UserTable {
        &self.users
    }

    /// Replaces the users and returns their version. It may skip some: after `recover-quorum`, nodes can hold a newer
    /// table than the shard master.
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

    /// The groups that were declared lost, if group 0 was recovered and the groups are not reconciled yet.
    pub fn recovered(&self) -> Option<&[GroupId]> {
        self.recovered.as_deref()
    }

    /// Group 0 may have lost entries. Refuses all commands until [`reconcile`](Self::reconcile).
    pub fn recover(&mut self, abandoned: Vec<GroupId>) {
        self.recovered = Some(abandoned);
    }

    /// Ends a recovery: goes on from `newest`, the newest map that any node has, to `epoch`, without the `abandoned`
    /// groups. The history begins anew if it does not lead there.
    ///
    /// # Errors
    /// If `newest` is older than the latest map or not older than `epoch`, or no group would be left.
    pub fn reconcile(
        &mut self,
        newest: ShardMap,
        epoch: u64,
        abandoned: &[GroupId],
        losses: Losses,
        at: WallTime,
    ) -> Result<u64, Refusal> {
        if newest.epoch < self.map.epoch || epoch <= newest.epoch {
            return Err(Refusal::NoChange);
        }
        let mut before = if newest.epoch > self.map.epoch { newest } else { self.map.clone() };
        before.epoch = epoch - 1;
        let formers = before.handovers().flat_map(|it| &it.ranges).map(|run| run.2);
        let known = before.groups.iter().map(|info| info.id).chain(formers);
        let next_group = known.map(|id| GroupId(id.0 + 1)).fold(self.next_group, GroupId::max);
        let mut draft = Draft::new(before.clone(), next_group, self.policy.clone());
        draft.abandon(abandoned)?;
        if before.epoch != self.map.epoch {
            self.past = Past::default();
        }
        (self.map, self.recovered) = (before, None);
        Ok(self.begin(draft, Reason::Recover(losses), at, None))
    }

    /// Applies a command at `at`, the time in the log; returns the epoch that it begins, or the latest if
    /// it leaves the map as it is.
    ///
    /// # Errors
    /// If it cannot be, or would change nothing: then nothing changes.
    pub fn apply(&mut self, command: &Command, at: WallTime) -> Result<u64, Refusal> {
        self.apply_by(command, at, None)
    }

    /// The same, and records who asked.
    ///
    /// # Errors
    /// As [`apply`](Self::apply).
    pub fn apply_by(
        &mut self,
        command: &Command,
        at: WallTime,
        author: Option<&str>,
    ) -> Result<u64, Refusal> {
        if self.recovered.is_some() {
            return Err(Refusal::Recovering);
        }
        if let Command::Catalogue(change) = command {
            return self.change_catalogue(change, at, ClusterVersion::NEWEST);
        }
        let mut draft = self.draft();
        let reason = draft.apply(command)?;
        if matches!(reason, Reason::Policy(_) | Reason::Step(_)) && draft.map == self.map {
            let has_changed = std::mem::replace(&mut self.policy, draft.policy) != self.policy;
            return has_changed.then_some(self.map.epoch).ok_or(Refusal::NoChange);
        }
        Ok(self.begin(draft, reason, at, author))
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
        if self.recovered.is_some() {
            return Err(Refusal::Recovering);
        }
        let has_changed = self.catalogue.apply(change, at.0 / 1_000, version);
        has_changed.then_some(self.map.epoch).ok_or(Refusal::NoChange)
    }

    /// A copy of the latest epoch, to try commands on.
    pub(super) fn draft(&self) -> Draft {
        Draft::new(self.map.clone(), self.next_group, self.policy.clone())
    }

    /// Makes a draft the next epoch.
    fn begin(
        &mut self,
        mut draft: Draft,
        reason: Reason,
        at: WallTime,
        author: Option<&str>,
    ) -> u64 {
        draft.map.epoch += 1;
        draft.date_members(&self.map);
        let author = author.map(|it| it[..it.floor_char_boundary(AUTHOR_MAX)].to_owned());
        let change = Change { author, ..Change::between(&self.map, &draft.map, reason, at) };
        draft.map.handovers.push(change.epoch, &change.ranges);
        self.past.push(change);
        Draft { map: self.map, next_group: self.next_group, policy: self.policy, .. } = draft;
        self.map.epoch
    }
}

#[cfg(test)]
mod tests;
