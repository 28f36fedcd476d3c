//! The effect of snapshots on the log. The host takes, transfers and loads the snapshots themselves.
//!
//! A follower whose next entry is neither in memory nor on disk (`evicted_entries`) is listed in `Output::snapshots`.
//! Until the host reports failure or the follower acknowledges an index from which replication can resume, the
//! leader sends it only heartbeats and one probe per interval. Each rejected probe repeats the snapshot request, so
//! the leader recovers from a lost snapshot or acknowledgement.

use sunstar_base::{Index, NodeId, Term, Time};

use crate::state::{Membership, Raft, Role};
use crate::types::{Output, SnapshotMeta};

impl Raft {
    /// Whether a snapshot up to `index` would advance this replica. Check this just before replacing the state
    /// machine, because the log may have caught up during the transfer.
    pub fn wants_snapshot(&self, index: Index) -> bool {
        let is_leader = matches!(self.role, Role::Leader(_));
        !is_leader && index > self.log.commit_index()
    }

    /// Reports the last entry of a snapshot that the leader offers. Call this before each [`Self::wants_snapshot`].
    ///
    /// A log that has this entry needs no snapshot, and commits the entry instead. Installing the snapshot would write
    /// the later entries anew, so a crash could lose some that were acknowledged.
    pub fn snapshot_offered(&mut self, index: Index, term: Term, output: &mut Output) {
        if self.wants_snapshot(index) && self.log.matches(index, term) {
            self.commit_to(index, output);
        }
    }

    /// Returns the log position to send as a snapshot to `follower`, for applications whose snapshots hold no data.
    /// This is the earliest position that it can resume from: the newest snapshot's or, if the follower has already
    /// reached that, the one just before the first entry in memory.
    pub fn place_for(&self, follower: NodeId) -> SnapshotMeta {
        let leader = if let Role::Leader(leader) = &self.role { Some(leader) } else { None };
        let peer = leader.and_then(|leader| leader.peer(follower));
        let snapshot = self.log.snapshot();
        if peer.is_none_or(|peer| peer.match_index < snapshot.index) {
            return snapshot.clone();
        }
        self.log.snapshot_meta_at_base(self.membership.at_index(self.log.base_index()).clone())
    }

    /// Discards the entries before `keep_from`, after the host has taken a snapshot.
    pub(crate) fn compact_log_after_snapshot(&mut self, snapshot: SnapshotMeta, keep_from: Index) {
        self.log.compact(snapshot, keep_from);
        self.membership.discard_before(self.log.base_index());
    }

    /// Resets the log and configuration after the host has installed a snapshot from the leader.
    ///
    /// # Panics
    /// Unless `wants_snapshot` is true.
    pub(crate) fn handle_snapshot_installed(
        &mut self,
        now: Time,
        from: NodeId,
        snapshot: SnapshotMeta,
        output: &mut Output,
    ) {
        let index = snapshot.index;
        // Rule: an installed snapshot is beyond the commit index. An older one would undo applied entries.
        assert!(self.wants_snapshot(index), "{:?} with {index}", self.role());
        if snapshot.term > self.hard_state.term {
            // Adopt the snapshot's term, which this replica has either not seen yet or lost in a crash.
            self.adopt_term(now, snapshot.term, None, output);
        }
        self.resolve_waiters_by_snapshot(&snapshot, output);
        self.membership = Membership::new(index, snapshot.configuration.clone());
        self.log.restore(snapshot);
        self.log.entries_after(index).for_each(|entry| self.membership.append(entry));
        let (term, last_term) = (self.hard_state.term, self.log.last_term());
        assert!(last_term <= term, "a snapshot leaves an entry of term {last_term} in {term}");
        // The caller starts a new log at the snapshot, so replace the pending writes with all entries after it.
        output.entries.clear();
        output.entries.extend(self.log.entries_after(index).cloned());
        // The snapshot already includes the entries that were waiting to be applied.
        output.committed.clear();
        self.abandon_waiters_if_removed(output);
        let leader = self.leader().unwrap_or(from);
        self.extend_election_timer(now);
        self.send_append_ack(leader, index, output);
    }

    /// Acknowledges the commit index to a leader that sent an unneeded snapshot. Committed entries always match its log.
    pub(crate) fn handle_snapshot_refused(&self, from: NodeId, output: &mut Output) {
        if self.leader() == Some(from) && from != self.config.node {
            self.send_append_ack(from, self.log.commit_index(), output);
        }
    }

    /// Gives the leader a full election timeout from now, after a snapshot was loaded or recovery has ended.
    pub(crate) fn extend_election_timer(&mut self, now: Time) {
        let election_at = now + self.random_election_timeout();
        if let Role::Follower(follower) = &mut self.role {
            follower.election_at = follower.election_at.max(election_at);
        }
    }

    pub(crate) fn handle_snapshot_failed(&mut self, now: Time, to: NodeId) {
        let Some((leader, sender)) = self.as_leader() else { return };
        if let Some(peer) = leader.peer_mut(to) {
            peer.handle_snapshot_failed(now, sender.log.index_range());
        }
    }
}
