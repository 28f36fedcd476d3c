//! How far a replica that was found on the disk is from serving as before.
//!
//! Raft does not store which entries are committed, so a replica replays its log only once it has a
//! leader. It then still lacks what its group committed while it was down. This module affects only
//! which replica leads and which serves reads, never safety.

use sunstar_base::Index;
use sunstar_raft::Raft;

/// Entries that a replica applies in about the time of a redirect.
const FEW: u64 = 64;

/// The entries that a replica has to apply after a start. The default value has none.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchingUp {
    /// The last entries of the replica's snapshot and of its log at the start.
    snapshot: Index,
    logged: Index,
    /// The leader's commit index when it first sent entries or a snapshot. It stays fixed, so that
    /// load cannot keep the replica from ever reaching it.
    goal: Index,
    /// No leader has sent entries or a snapshot yet, so `goal` is unknown.
    awaits_goal: bool,
}

/// How far a core is in applying the entries that it found in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replay {
    /// Entries that follow the snapshots in the log.
    pub entries: u64,
    /// The part of `entries` that is not applied yet.
    pub left: u64,
    /// Whether a group that is led here has such entries left, so that its commands wait.
    pub holds_commands: bool,
}

impl CatchingUp {
    pub(crate) fn at_start(raft: &Raft) -> Self {
        let (snapshot, logged) = (raft.applied_index(), raft.last_index());
        Self { snapshot, logged, goal: Index::ZERO, awaits_goal: true }
    }

    /// Takes a leader's commit index as the goal, if it is the first one since the start.
    pub(crate) fn told(&mut self, index: Index) {
        if std::mem::take(&mut self.awaits_goal) {
            self.goal = index;
        }
    }

    /// Forgets entries that a leader has cut off, before new ones take their indices.
    pub(crate) fn follow(&mut self, raft: &Raft) {
        self.logged = self.logged.min(raft.last_index());
    }

    /// How many entries are still to be applied, from the replica's own log or from the leader.
    pub(crate) fn behind(&self, raft: &Raft) -> u64 {
        self.logged.max(self.goal).0.saturating_sub(raft.applied_index().0)
    }

    /// Whether a read had better go to another replica than wait for this one.
    pub(crate) fn is_far_behind(&self, raft: &Raft) -> bool {
        self.behind(raft) > FEW
    }

    /// Adds this replica's entries to its core's `replay`.
    pub(crate) fn add_to(&self, replay: &mut Replay, raft: &Raft, leads: bool) {
        let left = self.logged.0.saturating_sub(raft.applied_index().0);
        replay.entries += self.logged.0.saturating_sub(self.snapshot.0);
        replay.left += left;
        replay.holds_commands |= leads && left > 0;
    }
}
