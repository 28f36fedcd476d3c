//! Builds the leader's appends and heartbeats for one follower.

use sunstar_base::{Index, NodeId, Term, Time};

use crate::state::{EntryId, LeaderMessageBuilder, Progress};
use crate::types::{Entry, Message, MessageBody, Output, SnapshotRequest};

impl LeaderMessageBuilder<'_> {
    /// Sends a follower its next append after an acknowledgement, or as many as its window allows if it is catching up.
    pub(crate) fn refill_window(&self, peer: &mut Progress, now: Time, output: &mut Output) {
        if peer.catch_up.is_none() {
            return self.send_appends(peer, now, output);
        }
        while peer.has_room_to_catch_up() {
            let next_index = peer.next_index;
            self.send_appends(peer, now, output);
            if peer.next_index == next_index {
                break;
            }
        }
    }

    /// Sends a follower its next append, if the limits on appends in flight allow.
    pub(crate) fn send_appends(&self, peer: &mut Progress, now: Time, output: &mut Output) {
        self.extend_last_append(peer, output);
        if !peer.may_send(self.config) {
            return;
        }
        let previous_index = peer.next_index.previous();
        let Some(previous_term) = self.log.term_at(previous_index) else {
            return self.fetch_from_disk(peer, now, output);
        };
        if self.log.is_unloaded(peer.next_index) {
            return self.fetch_from_disk(peer, now, output);
        }
        if previous_index == self.log.last_index() && !peer.is_probing() {
            return;
        }
        let (bytes_max, entries_max) =
            (self.config.message_bytes_max, self.config.message_entries_max);
        let mut entries = Vec::new();
        let bytes = self.log.read_entries(peer.next_index, bytes_max, entries_max, &mut entries);
        let last_index = previous_index.plus(entries.len() as u64);
        peer.record_sent_append(now, last_index, bytes);
        peer.update_catch_up(now, self.log.last_index(), self.config);
        peer.record_sent_commit(self.log.commit_index().min(last_index));
        let append = self.build_append(previous_index, previous_term, entries);
        output.messages.push(self.build_message(peer.node, append));
    }

    /// Sends the commit index to a follower that is waiting for it, unless an earlier message carried it.
    pub(crate) fn send_awaited_commit(&self, peer: &mut Progress, output: &mut Output) {
        let index = self.log.commit_index().min(peer.next_index.previous());
        if peer.awaits_commit(index) && index >= self.log.base_index() {
            peer.record_sent_commit(index);
            self.announce_commit(peer, output);
        }
    }

    /// Sends an empty append, whose response shows whether the appends or the snapshot in flight have arrived.
    pub(crate) fn send_probe(&self, peer: &mut Progress, now: Time, output: &mut Output) {
        let next = peer.next_index;
        if next > self.log.base_index() || self.log.is_only_on_disk(next) && !peer.awaits_snapshot()
        {
            self.announce_commit(peer, output);
        } else if peer.awaits_snapshot() {
            output.messages.push(self.empty_append_at_base(peer.node));
        } else {
            Self::request_snapshot(peer, now, output);
        }
    }

    /// Sends the commit index in an empty append.
    pub(crate) fn announce_commit(&self, peer: &Progress, output: &mut Output) {
        let previous_index = peer.next_index.previous();
        let append = match self.term_if_loaded(peer, previous_index) {
            Some(term) => self.empty_append(peer.node, EntryId { index: previous_index, term }),
            None => self.empty_append_at_base(peer.node),
        };
        output.messages.push(append);
    }

    fn empty_append_at_base(&self, to: NodeId) -> Message {
        let index = self.log.base_index();
        let term = self.log.term_at(index).expect("the base's is known");
        self.empty_append(to, EntryId { index, term })
    }

    fn empty_append(&self, to: NodeId, previous: EntryId) -> Message {
        self.build_message(to, self.build_append(previous.index, previous.term, Vec::new()))
    }

    /// Sends a heartbeat. Rule: its commit index is capped at the follower's match index. Otherwise the follower
    /// could commit a conflicting entry from an earlier leader (scylla#10578).
    pub(crate) fn send_heartbeat(
        &self,
        peer: &mut Progress,
        now: Time,
        round: u64,
        output: &mut Output,
    ) {
        let (matched, last) = (peer.match_index, self.log.last_index());
        assert!(matched <= last, "{} matches {matched}, but the log ends at {last}", peer.node);
        let acked_round = peer.acked_read_round;
        assert!(acked_round <= round, "{} answered round {acked_round} before {round}", peer.node);
        peer.record_sent_heartbeat(now);
        let commit_index = self.log.commit_index().min(peer.match_index);
        if !peer.provisional {
            peer.record_sent_commit(commit_index);
        }
        let body = MessageBody::Heartbeat { commit_index, round };
        output.messages.push(self.build_message(peer.node, body));
    }

    pub(crate) fn build_append(
        &self,
        previous_index: Index,
        previous_term: Term,
        entries: Vec<Entry>,
    ) -> MessageBody {
        self.assert_well_formed(EntryId { index: previous_index, term: previous_term }, &entries);
        let commit_index = self.log.commit_index();
        MessageBody::Append { previous_index, previous_term, commit_index, entries }
    }

    /// Asserts that an outgoing append's first and last entries would pass the follower's validation. The entries
    /// between were checked when they entered the log.
    fn assert_well_formed(&self, EntryId { index, term }: EntryId, entries: &[Entry]) {
        assert!(term <= self.term, "an append after term {term} in {}", self.term);
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        assert_eq!(first.index, index.next(), "a gap before an append");
        assert_eq!(last.index, index.plus(entries.len() as u64), "a gap in an append");
        assert!(first.term >= term, "sends term {} after {term}", first.term);
        assert!(last.term <= self.term, "sends term {} in {}", last.term, self.term);
    }

    pub(crate) fn request_snapshot(peer: &mut Progress, now: Time, output: &mut Output) {
        peer.become_snapshot(now);
        output.snapshots.push(SnapshotRequest { to: peer.node });
    }

    pub(crate) fn build_message(&self, to: NodeId, body: MessageBody) -> Message {
        assert_ne!(to, self.config.node, "a leader replicates to itself");
        Message { from: self.config.node, to, term: self.term, body }
    }
}
