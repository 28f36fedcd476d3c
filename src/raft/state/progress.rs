//! The leader's replication progress and flow control for one follower.
//!
//! ```text
//!            ack                       entries compacted
//!   Probe ─────────▶ Replicate    any ───────────────────▶ Snapshot
//!     ▲   ◀─────────    │                                     │
//!     │  reject, reset  │                   failed, installed │
//!     └─────────────────┴─────────────────────────────────────┘
//! ```
//!
//! Entries that are only on disk are read back and sent like any others (`evicted_entries`).
//!
//! *Probe*: the leader searches for the last matching entry, one append at a time. *Replicate*: it pipelines
//! appends, within a window. *Snapshot*: the needed entries are compacted, so the host sends a snapshot.
//!
//! Source: etcd's three states; Raft, section 5.3.

use std::collections::VecDeque;

use sunstar_base::{Incarnation, Index, Micros, NodeId, Term, Time};

use super::VoterClockDriftCheck;
use super::catch_up::CatchUp;
use crate::types::RaftConfig;

/// The leader's view of one follower, valid for one term.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    pub(crate) node: NodeId,
    /// The follower's incarnation (disk identity), if the configuration records one. Never changes.
    pub(crate) incarnation: Option<Incarnation>,
    /// The index up to which the follower's log durably matches the leader's. Advanced by acknowledgements;
    /// decreases only if the follower reports data loss. `match_index < next_index`.
    pub(crate) match_index: Index,
    /// The follower's highest acknowledgement that counts towards commitment. Never decreases. It equals `match_index`
    /// unless some responses were provisional.
    pub(crate) quorum_match_index: Index,
    /// The highest index that the follower acknowledged while also reporting that it had applied its latest membership
    /// change. Never decreases; at most `quorum_match_index`.
    pub(crate) config_applied_index: Index,
    /// Whether the follower's last response was provisional, and so counts in no quorum.
    pub(crate) provisional: bool,
    /// The index of the next entry to send. Advanced optimistically while replicating, and moved back by a rejection.
    pub(crate) next_index: Index,
    /// The commit index that the follower last reported. Zeroed on reconnection, since it may have restarted.
    pub(crate) reported_commit_index: Index,
    /// The highest index whose commit the follower awaits for a forwarded proposal or read. Never decreases.
    pub(crate) awaited_commit_index: Index,
    /// The highest commit index sent to the follower. Zeroed when messages may have been lost or rejected.
    sent_commit_index: Index,
    /// Whether the follower is being probed, sent a stream of appends, or sent a snapshot.
    pub(crate) state: ProgressState,
    /// The state of reading evicted entries from disk for this follower.
    pub(crate) disk_fetch: DiskFetch,
    /// Set while the follower is in `Replicate`, and the last append to it did not reach the end of the log.
    pub(crate) catch_up: Option<Box<CatchUp>>,
    /// When the follower last sent a response that counts for check-quorum; initially the time of the election.
    pub(crate) last_contact: Time,
    /// When the last append or heartbeat was sent. Either resets the follower's election timer.
    last_sent_at: Time,
    heartbeat_sent_at: Time,
    /// The latest read round that the follower has acknowledged. At most the leader's current round.
    pub(crate) acked_read_round: u64,
    /// The latest read round whose response can back a lease: the follower promised to withhold its vote for long
    /// enough, and its clock passed the drift check. At most `acked_read_round`.
    pub(crate) acked_lease_round: u64,
    pub(crate) drift_check: VoterClockDriftCheck,
}

#[derive(Clone, Debug)]
pub(crate) enum ProgressState {
    /// The leader searches for the last matching entry, one append at a time.
    Probe {
        /// When the unanswered probing append was sent. Cleared by its response, or once a heartbeat shows it was lost.
        probed_at: Option<Time>,
    },
    /// The leader pipelines appends without waiting for responses.
    Replicate {
        window: Inflights,
        /// When the match index last advanced, or the window became non-empty. Used to detect lost appends.
        last_progress_at: Time,
    },
    /// A snapshot is being sent to the follower, so appends are paused.
    Snapshot {
        /// When the follower was last probed, in case its acknowledgement of the snapshot was lost.
        probed_at: Time,
    },
}

/// The range of entries in memory: after `base`, up to `last`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogRange {
    /// The index before the first entry in memory.
    pub(crate) base_index: Index,
    pub(crate) last_index: Index,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Inflights {
    /// The last index and byte size of each append, oldest first.
    appends: VecDeque<(Index, usize)>,
    bytes: usize,
}

/// The leader's next replication step after a heartbeat response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeartbeatAction {
    /// The heartbeat response gives no reason to send the follower an extra probing append.
    NoProbe,
    /// Append responses are overdue, so the leader probes with an empty append.
    Probe,
}

/// The state of a leader's disk reads for one follower.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskFetch {
    /// The first index of the pending disk read, if any.
    pub(crate) pending_first_index: Option<Index>,
    /// The index and term of the last entry read from disk, which the next append names as its previous entry.
    pub(crate) last_read_entry: Option<(Index, Term)>,
}

impl DiskFetch {
    /// Returns the term at `index`, which is known only for index 0 and the entry last read from disk.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        let first = (Index::ZERO, Term(0));
        let known =
            self.last_read_entry.into_iter().chain([first]).find(|last_read| last_read.0 == index);
        known.map(|last_read| last_read.1)
    }
}

impl Default for ProgressState {
    fn default() -> Self {
        Self::Probe { probed_at: None }
    }
}

impl Progress {
    /// Creates the progress of a follower whose log is unknown. The first probe is at `last_index`.
    pub(crate) fn new(node: NodeId, last_index: Index, now: Time) -> Self {
        Self {
            node,
            next_index: last_index.next(),
            last_contact: now,
            last_sent_at: now,
            heartbeat_sent_at: now,
            ..Self::default()
        }
    }

    pub(crate) fn with_incarnation(self, incarnation: Option<Incarnation>) -> Self {
        Self { incarnation, ..self }
    }

    /// Whether flow control allows another append now.
    pub(crate) fn may_send(&self, config: &RaftConfig) -> bool {
        match &self.state {
            ProgressState::Probe { probed_at } => probed_at.is_none(),
            ProgressState::Replicate { window, .. } => !window.is_full(config),
            ProgressState::Snapshot { .. } => false,
        }
    }

    /// Whether the follower is catching up, and its window has room for another append like the last.
    pub(crate) fn has_room_to_catch_up(&self) -> bool {
        let (Some(catch_up), ProgressState::Replicate { window, .. }) =
            (&self.catch_up, &self.state)
        else {
            return false;
        };
        catch_up.has_room(window.bytes, window.appends.back().map_or(0, |append| append.1))
    }

    /// Begins, continues or ends catching up, after an append was sent. The leader's log ends at `last_index`.
    pub(crate) fn update_catch_up(&mut self, now: Time, last_index: Index, config: &RaftConfig) {
        match &self.state {
            ProgressState::Replicate { window, .. } if self.next_index <= last_index => {
                let begin = || Box::new(CatchUp::new(window.bytes, config));
                let catch_up = self.catch_up.get_or_insert_with(begin);
                catch_up.record_sent(now, self.next_index.previous(), window.bytes);
            }
            _ => self.catch_up = None,
        }
    }

    /// Whether the leader is still searching for the follower's last matching entry.
    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.state, ProgressState::Probe { .. })
    }

    /// Whether the follower is replicating normally, at most `lag_max` entries behind `last_index`.
    pub(crate) fn is_nearly_caught_up(&self, last_index: Index, lag_max: u64) -> bool {
        matches!(self.state, ProgressState::Replicate { .. })
            && !self.provisional
            && last_index.0 - self.quorum_match_index.0 <= lag_max
    }

    /// Whether the follower has acknowledged all entries up to `last_index`, and its responses count in quorums.
    pub(crate) fn is_caught_up(&self, last_index: Index) -> bool {
        !self.provisional && self.quorum_match_index.min(self.match_index) == last_index
    }

    /// Whether this follower is waiting for a snapshot that the host is sending.
    pub(crate) fn awaits_snapshot(&self) -> bool {
        matches!(self.state, ProgressState::Snapshot { .. })
    }

    pub(crate) fn record_sent_append(&mut self, now: Time, last_index: Index, bytes: usize) {
        self.last_sent_at = now;
        match &mut self.state {
            ProgressState::Probe { probed_at } => *probed_at = Some(now),
            ProgressState::Replicate { window, last_progress_at } => {
                if window.is_empty() {
                    *last_progress_at = now;
                }
                window.push(last_index, bytes);
                self.next_index = last_index.next();
            }
            ProgressState::Snapshot { .. } => unreachable!("entries beside a snapshot"),
        }
    }

    /// Returns how many more bytes of entries can be added to the latest append message without exceeding the message
    /// size or in-flight limit; `None` unless a pipelined append is in flight.
    pub(crate) fn free_bytes_in_last_append(&self, config: &RaftConfig) -> Option<usize> {
        let ProgressState::Replicate { window, .. } = &self.state else { return None };
        let (_, bytes) = window.appends.back()?;
        let in_message = config.message_bytes_max.saturating_sub(*bytes);
        Some(in_message.min(config.in_flight_bytes_max.saturating_sub(window.bytes)))
    }

    /// Records that the latest append, which is still in the output, was extended to `last_index`.
    ///
    /// # Panics
    /// Unless a pipelined append is in flight.
    pub(crate) fn extend_last_append(&mut self, last_index: Index, bytes: usize) {
        let ProgressState::Replicate { window, .. } = &mut self.state else {
            unreachable!("only what was sent without waiting is extended")
        };
        window.extend_last(last_index, bytes);
        self.next_index = last_index.next();
    }

    pub(crate) fn record_sent_commit(&mut self, index: Index) {
        self.sent_commit_index = self.sent_commit_index.max(index);
    }

    /// Whether to send the follower the commit index `index`: it is waiting for a commit, and was last sent a lower one.
    pub(crate) fn awaits_commit(&self, index: Index) -> bool {
        self.sent_commit_index < self.awaited_commit_index.min(index)
            && matches!(self.state, ProgressState::Replicate { .. })
    }

    pub(crate) fn record_sent_heartbeat(&mut self, now: Time) {
        self.last_sent_at = now;
        self.heartbeat_sent_at = now;
    }

    /// Restarts the heartbeat and check-quorum timers when an idle group becomes active.
    pub(crate) fn reset_timers(&mut self, now: Time) {
        self.last_contact = now;
        self.last_sent_at = now;
    }

    /// Returns when the next heartbeat is due. `awaited_round` is the oldest unconfirmed read round.
    ///
    /// An append normally replaces a heartbeat, but its response waits for a disk. So a follower that is silent, or
    /// has not acknowledged the awaited round, gets heartbeats regardless of appends.
    pub(crate) fn heartbeat_due_at(&self, interval: Micros, awaited_round: Option<u64>) -> Time {
        let round_missing = awaited_round.is_some_and(|round| self.acked_read_round < round);
        let quiet_since = self.last_sent_at.min(self.last_contact).max(self.heartbeat_sent_at);
        if round_missing { self.heartbeat_sent_at + interval } else { quiet_since + interval }
    }

    /// Records a response for check-quorum, unless the follower marked it `provisional`.
    pub(crate) fn record_response(&mut self, now: Time, provisional: bool) {
        self.provisional = provisional;
        if !provisional {
            self.last_contact = now;
        }
    }

    /// Counts an acknowledgement towards commitment. Returns whether `quorum_match_index` advanced.
    pub(crate) fn count_ack_for_quorum(&mut self, index: Index) -> bool {
        let advanced = index > self.quorum_match_index;
        self.quorum_match_index = self.quorum_match_index.max(index);
        advanced
    }

    /// Lowers the match index to `index`, because the follower may have lost later entries that it acknowledged.
    pub(crate) fn lower_match_index(&mut self, index: Index) {
        self.match_index = self.match_index.min(index);
    }

    /// Handles an acknowledgement of `index`. `resumable_from` is the lowest index after which the leader can send entries.
    pub(crate) fn handle_ack(&mut self, now: Time, index: Index, resumable_from: Index) {
        if index < self.match_index {
            return;
        }
        let advanced = index > self.match_index;
        self.match_index = index;
        self.next_index = self.next_index.max(index.next());
        match &mut self.state {
            ProgressState::Probe { .. } => self.become_replicate(now),
            ProgressState::Replicate { window, last_progress_at } => {
                window.free_up_to(index);
                if let Some(catch_up) = &mut self.catch_up {
                    catch_up.handle_ack(now, index);
                }
                if advanced {
                    *last_progress_at = now;
                }
            }
            ProgressState::Snapshot { .. } if index >= resumable_from => self.become_replicate(now),
            ProgressState::Snapshot { .. } => {}
        }
    }

    /// Handles the rejection of an append at `rejected_index`, by probing after `resume_after`. Returns false for a
    /// stale or duplicate rejection.
    ///
    /// A rejection at or below the match index is stale, or the follower has lost its log. Probing again would loop
    /// for ever, so the leader relies on a heartbeat to make the follower detect the loss (`data_loss`).
    pub(crate) fn handle_rejection(&mut self, rejected_index: Index, resume_after: Index) -> bool {
        let stale = match &self.state {
            ProgressState::Probe { .. } => self.next_index.previous() != rejected_index,
            ProgressState::Replicate { .. } => false,
            ProgressState::Snapshot { .. } => true,
        };
        if stale || rejected_index <= self.match_index {
            return false;
        }
        let next = rejected_index.min(resume_after.next()).max(self.match_index.next());
        self.become_probe(next);
        true
    }

    /// Returns to probing after a connection reset. A snapshot transfer is left for the host to resume.
    pub(crate) fn reset_to_probe(&mut self, log: LogRange) {
        self.reported_commit_index = Index::ZERO;
        if !self.awaits_snapshot() {
            self.become_probe(self.next_probe_index(log));
        }
    }

    /// Pauses appends until the follower has installed a snapshot.
    pub(crate) fn become_snapshot(&mut self, now: Time) {
        self.catch_up = None;
        self.state = ProgressState::Snapshot { probed_at: now };
    }

    /// Returns to probing after a failed snapshot, but pauses for a heartbeat interval. Otherwise an unreachable
    /// follower would be sent one snapshot after another.
    pub(crate) fn handle_snapshot_failed(&mut self, now: Time, log: LogRange) {
        if self.awaits_snapshot() {
            self.become_probe(self.next_probe_index(log));
            self.state = ProgressState::Probe { probed_at: Some(now) };
        }
    }

    /// Handles a heartbeat response. The connection works, so appends unanswered for `interval` are presumed lost.
    /// A follower whose acknowledgements did not count, as after data loss, is also probed again.
    pub(crate) fn handle_heartbeat_ack(&mut self, now: Time, interval: Micros) -> HeartbeatAction {
        match &mut self.state {
            ProgressState::Probe { probed_at } => {
                probed_at.take_if(|sent_at| now.since(*sent_at) >= interval);
                HeartbeatAction::NoProbe
            }
            ProgressState::Replicate { window, last_progress_at } => {
                let counted = !self.provisional && self.quorum_match_index == self.match_index;
                let is_idle = window.is_empty() && counted;
                if is_idle || now.since(*last_progress_at) < interval {
                    return HeartbeatAction::NoProbe;
                }
                *last_progress_at = now;
                HeartbeatAction::Probe
            }
            ProgressState::Snapshot { probed_at } => {
                if now.since(*probed_at) < interval {
                    return HeartbeatAction::NoProbe;
                }
                *probed_at = now;
                HeartbeatAction::Probe
            }
        }
    }

    /// Asserts that the indexes and rounds are in order, and that the in-flight bytes add up.
    pub(crate) fn check_invariants(&self, last_index: Index) {
        let Self { node, match_index, next_index, .. } = self;
        assert!(match_index < next_index, "{node}: match {match_index}, next {next_index}");
        assert!(*match_index <= last_index, "{node}: match {match_index}, last {last_index}");
        let counted = self.quorum_match_index;
        assert!(counted <= last_index, "{node}: vouched {counted}, last {last_index}");
        assert!(self.config_applied_index <= counted, "{node}: ready beyond {counted}");
        assert!(self.acked_lease_round <= self.acked_read_round, "{node}: an unanswered promise");
        if let ProgressState::Replicate { window, .. } = &self.state {
            let bytes: usize = window.appends.iter().map(|append| append.1).sum();
            assert_eq!(bytes, window.bytes, "{node}: bytes in flight");
        }
    }

    /// Returns where to start probing a follower: after its match index, or after the log's end if nothing has matched.
    /// Never starts before the in-memory log, since that would force a snapshot that the follower may not need.
    fn next_probe_index(&self, log: LogRange) -> Index {
        let has_match = self.match_index > Index::ZERO;
        let next = if has_match { self.match_index.next() } else { log.last_index.next() };
        next.max(log.base_index.next())
    }

    fn become_probe(&mut self, next_index: Index) {
        assert!(next_index > self.match_index, "probes {next_index}, has {}", self.match_index);
        self.next_index = next_index;
        self.catch_up = None;
        self.sent_commit_index = Index::ZERO;
        self.state = ProgressState::Probe { probed_at: None };
    }

    fn become_replicate(&mut self, now: Time) {
        self.next_index = self.match_index.next();
        self.state =
            ProgressState::Replicate { window: Inflights::default(), last_progress_at: now };
    }
}

impl Inflights {
    fn is_empty(&self) -> bool {
        self.appends.is_empty()
    }

    fn is_full(&self, config: &RaftConfig) -> bool {
        self.appends.len() >= config.in_flight_messages_max
            || self.bytes >= config.in_flight_bytes_max
    }

    fn push(&mut self, last_index: Index, bytes: usize) {
        if let Some(&(before, _)) = self.appends.back() {
            assert!(last_index > before, "an append up to {last_index} after one up to {before}");
        }
        self.appends.push_back((last_index, bytes));
        self.bytes += bytes;
    }

    fn extend_last(&mut self, last_index: Index, bytes: usize) {
        let last = self.appends.back_mut().expect("an append is in flight");
        assert!(last_index > last.0, "an append up to {} extended to {last_index}", last.0);
        *last = (last_index, last.1 + bytes);
        self.bytes += bytes;
    }

    /// Frees all appends that end at or before the acknowledged `index`.
    fn free_up_to(&mut self, index: Index) {
        while let Some((_, bytes)) = self.appends.pop_front_if(|append| append.0 <= index) {
            self.bytes -= bytes;
        }
        // With no appends in flight, the byte count must be 0. A remainder would never be freed, and could block
        // replication.
        assert!(!self.is_empty() || self.bytes == 0, "{} bytes in an empty window", self.bytes);
    }
}

#[cfg(test)]
mod tests;
