//! How far a replica that was found on the disk is from serving as before.
//!
//! Raft does not store which entries are committed, so a replica replays its log only once it has a leader. It
//! then still lacks what its group committed while it was down. Only who leads and who reads depends on this
//! module, never safety.

use sunstar_base::Index;
use sunstar_raft::Raft;

/// Entries that a replica applies in about the time of a redirect.
const FEW: u64 = 64;

/// What a replica has to apply after a start. The default has nothing to.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CatchingUp {
    /// Where its snapshot and its log ended at the start.
    snapshot: Index,
    logged: Index,
    /// What a leader had committed when it first sent entries or a snapshot. Fixed, so that load cannot keep a
    /// replica from ever reaching it.
    goal: Index,
    /// No leader has sent either yet.
    awaits_goal: bool,
}

/// How far a core is in applying the entries that it found in its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replay {
    /// Entries behind the snapshots.
    pub entries: u64,
    /// Those of them that are not applied.
    pub left: u64,
    /// Some of these are of a group that is led here, so its commands wait.
    pub holds_commands: bool,
}

impl CatchingUp {
    pub(crate) fn at_start(raft: &Raft) -> Self {
        let (snapshot, logged) = (raft.applied_index(), raft.last_index());
        Self { snapshot, logged, goal: Index::ZERO, awaits_goal: true }
    }

    /// A leader says that the log is committed up to `index`.
    pub(crate) fn told(&mut self, index: Index) {
        if std::mem::take(&mut self.awaits_goal) {
            self.goal = index;
        }
    }

    /// Forgets entries that a leader has cut off, before new ones take their indices.
    pub(crate) fn follow(&mut self, raft: &Raft) {
        self.logged = self.logged.min(raft.last_index());
    }

    /// Entries that are still to be applied, from the own log or from the leader.
    pub(crate) fn behind(&self, raft: &Raft) -> u64 {
        self.logged.max(self.goal).0.saturating_sub(raft.applied_index().0)
    }

    /// Whether a read had better go to another replica than wait for this one.
    pub(crate) fn is_far_behind(&self, raft: &Raft) -> bool {
        self.behind(raft) > FEW
    }

    /// Adds this replica's share to its core's.
    pub(crate) fn add_to(&self, replay: &mut Replay, raft: &Raft, leads: bool) {
        let left = self.logged.0.saturating_sub(raft.applied_index().0);
        replay.entries += self.logged.0.saturating_sub(self.snapshot.0);
        replay.left += left;
        replay.holds_commands |= leads && left > 0;
    }
}
