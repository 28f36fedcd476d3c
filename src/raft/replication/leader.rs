//! The leader's side of replication: appending proposals, handling responses and advancing the commit index.
//!
//! The leader sends an entry while its own disk is still writing it (thesis, section 10.2.1). The next append or
//! heartbeat carries the new commit index. Only a follower that forwarded a proposal or read gets an extra message
//! with the commit index, unless followers compute it themselves (`follower_commit`).
//!
//! Source: Raft, sections 5.3 and 5.4.2.

use sunstar_base::{Bytes, Index, Micros, NodeId, Term, Time, WallTime};

use crate::state::{ClockSample, HeartbeatAction, Raft, Role, output_for_persisting, quorum};
use crate::types::{Entry, EntryKind, MessageBody, Output, ProposeError, SnapshotRequest};

#[derive(Clone, Copy)]
pub(crate) struct HeartbeatAck {
    pub(crate) round: u64,
    pub(crate) commit_index: Index,
    pub(crate) lease_duration: Micros,
    pub(crate) follower_time: Time,
    pub(crate) provisional: bool,
}

pub(crate) struct AppendAck {
    pub(crate) match_index: Index,
    pub(crate) provisional: bool,
    pub(crate) is_config_unapplied: bool,
}

pub(crate) struct AppendRejection {
    pub(crate) rejected_index: Index,
    pub(crate) hint_index: Index,
    pub(crate) hint_term: Term,
    pub(crate) provisional: bool,
}

impl Raft {
    /// Appends a command to the leader's log and starts replicating it. Returns the entry's term and index. Its
    /// timestamp is `wall`, or just after the previous entry's if that is later.
    ///
    /// # Errors
    /// If this replica does not lead, or too many uncommitted bytes wait for a quorum already.
    /// The command is then not in the log and never will be.
    pub fn propose(
        &mut self,
        now: Time,
        wall: WallTime,
        payload: Bytes,
        output: &mut Output,
    ) -> Result<(Term, Index), ProposeError> {
        let Role::Leader(leader) = &self.role else {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        };
        if let Some(transfer) = &leader.transfer {
            return Err(ProposeError::NotLeader { leader: Some(transfer.to) });
        }
        let waiting = self.log.uncommitted_bytes();
        // A payload above the limit is accepted if nothing else is pending. Otherwise it could never be proposed.
        if waiting > 0 && waiting + payload.len() > self.config.uncommitted_bytes_max {
            return Err(ProposeError::Overloaded);
        }
        let (term, index) = (self.hard_state.term, self.log.last_index().next());
        let timestamp = self.log.next_timestamp(wall);
        let kind = EntryKind::Command;
        self.append_as_leader(Entry { term, index, timestamp, kind, payload }, output);
        self.send_appends_to_all(now, output);
        Ok((term, index))
    }

    /// Appends a new entry to this leader's log, and outputs it to be persisted.
    pub(crate) fn append_as_leader(&mut self, entry: Entry, output: &mut Output) {
        assert!(matches!(self.role, Role::Leader(_)), "only a leader appends");
        assert_eq!(entry.term, self.hard_state.term, "a leader appends in its own term");
        // Followers would drop an entry with a decreasing timestamp, and replication would stall.
        assert!(entry.timestamp >= self.log.last_timestamp(), "log time falls at {}", entry.index);
        self.membership.append(&entry);
        output_for_persisting(&entry, output);
        self.log.append(entry);
    }

    /// Counts this replica's own copy of the log up to `index`, now that it is durable.
    ///
    /// Rule: only durable entries count, or a crash could lose a committed entry. The completion must be of the current
    /// term, whose entries are never replaced. Otherwise it could refer to an entry that has since been overwritten.
    pub(crate) fn handle_persisted(
        &mut self,
        now: Time,
        term: Term,
        index: Index,
        output: &mut Output,
    ) {
        self.release_requests_on_new_term(term, output);
        let last = self.log.last_index();
        if term != self.hard_state.term {
            return;
        }
        let own_id = self.config.node;
        if !self.is_in_doubt() {
            self.record_peer_ack(own_id, index, output);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        assert!(index <= last, "durable up to {index}, but the log ends at {last}");
        leader.durable_index = leader.durable_index.max(index);
        self.broadcast_ack(own_id, index, output);
        self.maybe_commit(now, output);
    }

    /// Advances the commit index to the highest entry of the current term that is durable on a quorum.
    pub(crate) fn maybe_commit(&mut self, now: Time, output: &mut Output) {
        let Role::Leader(leader) = &self.role else { return };
        let own_id = self.config.node;
        let matched = |node| {
            if node == own_id {
                return leader.durable_index;
            }
            leader.peer(node).map_or(Index::ZERO, |peer| peer.quorum_match_index)
        };
        let Some(index) = quorum::quorum_value(self.membership.current(), matched) else { return };
        let before = self.log.commit_index();
        // Rule: entries of earlier terms never commit by counting replicas. A later leader could still overwrite them,
        // even on a majority (Raft, section 5.4.2, figure 8).
        if index > before && self.log.matches(index, self.hard_state.term) {
            self.commit_to(index, output);
            assert!(self.has_committed_in_term(), "commits {index} of an earlier term");
            self.confirm_reads(output);
            self.continue_reconfiguration(now, before, output);
            if let Some((leader, sender)) = self.as_leader() {
                leader.peers.iter_mut().for_each(|peer| sender.send_awaited_commit(peer, output));
            }
        }
    }

    /// Arranges to notify `follower` as soon as `index` commits, because a client on that node is waiting.
    pub(crate) fn notify_on_commit(&mut self, follower: NodeId, index: Index, output: &mut Output) {
        if self.config.counts_everywhere {
            return;
        }
        let Some((leader, sender)) = self.as_leader() else { return };
        if let Some(peer) = leader.peer_mut(follower) {
            peer.awaited_commit_index = peer.awaited_commit_index.max(index);
            sender.send_awaited_commit(peer, output);
        }
    }

    pub(crate) fn handle_append_response(
        &mut self,
        now: Time,
        from: NodeId,
        AppendAck { match_index, provisional, is_config_unapplied }: AppendAck,
        output: &mut Output,
    ) {
        if !provisional {
            self.record_peer_ack(from, match_index, output);
        }
        let Some((leader, sender)) = self.as_leader() else { return };
        let Some(peer) = leader.peer_mut(from) else { return };
        // An acknowledgement beyond the leader's log is invalid. Counting it could commit unreplicated entries.
        if match_index > sender.log.last_index() {
            return;
        }
        peer.record_response(now, provisional);
        let advanced = !provisional && peer.count_ack_for_quorum(match_index);
        if !provisional && !is_config_unapplied {
            peer.config_applied_index = peer.config_applied_index.max(match_index);
        }
        peer.handle_ack(now, match_index, sender.log.lowest_previous_index());
        sender.refill_window(peer, now, output);
        if advanced {
            self.maybe_commit(now, output);
            self.advance_transfer(from, output);
        }
        self.promote_if_caught_up(now, output);
        // Send the commit index that the follower awaits. It was not sent at commit if the follower was being probed.
        if let Some((leader, sender)) = self.as_leader()
            && let Some(peer) = leader.peer_mut(from)
        {
            sender.send_awaited_commit(peer, output);
        }
    }

    pub(crate) fn handle_append_reject(
        &mut self,
        now: Time,
        from: NodeId,
        AppendRejection { rejected_index, hint_index, hint_term, provisional }: AppendRejection,
        output: &mut Output,
    ) {
        let Some((leader, sender)) = self.as_leader() else { return };
        let Some(peer) = leader.peer_mut(from) else { return };
        peer.record_response(now, provisional);
        let resume_after = sender.log.last_possible_match(hint_index, hint_term);
        if provisional {
            peer.lower_match_index(resume_after);
        }
        if peer.awaits_snapshot() {
            // The follower is reachable but still needs a snapshot, so an earlier one may have been lost.
            output.snapshots.push(SnapshotRequest { to: from });
        } else if peer.handle_rejection(rejected_index, resume_after) {
            sender.send_appends(peer, now, output);
        }
    }

    pub(crate) fn handle_heartbeat_response(
        &mut self,
        now: Time,
        from: NodeId,
        ack: HeartbeatAck,
        output: &mut Output,
    ) {
        let HeartbeatAck { round, commit_index, lease_duration, provisional, .. } = ack;
        let lease_length = self.lease_length;
        let Some((leader, sender)) = self.as_leader() else { return };
        let current_round = leader.reads.latest_round();
        let begun_at = leader.reads.round_start_time(round);
        let Some(peer) = leader.peer_mut(from) else { return };
        peer.record_response(now, provisional);
        peer.reported_commit_index = commit_index;
        let within_drift = sender.config.lease.is_some_and(|lease| {
            let sample = ClockSample { received_at: now, voter_time: ack.follower_time };
            peer.drift_check.check_sample(sample, begun_at, lease, lease_length)
        });
        let interval = sender.config.heartbeat_interval;
        if peer.handle_heartbeat_ack(now, interval) == HeartbeatAction::Probe {
            sender.send_probe(peer, now, output);
        }
        sender.send_appends(peer, now, output);
        if !provisional && round <= current_round && round > peer.acked_read_round {
            peer.acked_read_round = round;
            if within_drift && lease_duration >= lease_length {
                peer.acked_lease_round = round;
            }
            self.confirm_reads(output);
        }
    }

    pub(crate) fn send_appends_to_all(&mut self, now: Time, output: &mut Output) {
        self.wake(now);
        let Some((leader, sender)) = self.as_leader() else { return };
        for peer in &mut leader.peers {
            sender.send_appends(peer, now, output);
        }
    }

    pub(crate) fn send_due_heartbeats(&mut self, now: Time, output: &mut Output) {
        let Some((leader, sender)) = self.as_leader() else { return };
        let (round, awaited) = (leader.reads.latest_round(), leader.reads.oldest_pending_round());
        let transfer_target = leader.timeout_now_target();
        for peer in &mut leader.peers {
            if now >= peer.heartbeat_due_at(sender.config.heartbeat_interval, awaited) {
                sender.send_heartbeat(peer, now, round, output);
                // Recheck that the transfer's target is caught up: a configuration entry may have followed the first
                // `TimeoutNow`.
                let has_everything = peer.is_caught_up(sender.log.last_index());
                if transfer_target == Some(peer.node) && has_everything {
                    output.messages.push(sender.build_message(peer.node, MessageBody::TimeoutNow));
                }
            }
        }
    }

    /// Probes a follower again after its connection was reset, and drops the reads that it forwarded.
    pub(crate) fn reset_progress(&mut self, now: Time, node: NodeId, output: &mut Output) {
        if let Role::Leader(leader) = &mut self.role {
            leader.reads.drop_reads_from(node);
            if leader.peer(node).is_none() {
                return;
            }
        }
        self.wake(now);
        let Some((leader, sender)) = self.as_leader() else { return };
        if let Some(peer) = leader.peer_mut(node) {
            peer.reset_to_probe(sender.log.index_range());
            sender.send_appends(peer, now, output);
        }
    }
}
