//! Compares state hashes within a group, and quarantines and repairs a replica that has diverged.
//!
//! ```text
//!   healthy ──verdict: a majority has another state──▶ quarantined ──the leader's state, caught up──▶ healthy
//!                                                      │ its log is sound: it acknowledges and votes
//!                                                      │ its state is not: no reads, no answers, no
//!                                                      │ decisions, no snapshots of it
//! ```
//!
//! A quarantined replica does not stand for election while another can win. But it votes for no
//! shorter log, so its own may be the only one that can. After a while without a leader it
//! therefore *stands in*: it leads to pass its log on, and hands over.
//!
//! A quarantined replica asks its leader for the state itself, as a snapshot. It goes on applying to its wrong state
//! meanwhile, so that other code is unaffected. Once the snapshot is durable, it is advanced to the same entry from the
//! in-memory log and replaces the wrong state. If the log in memory does not reach that far back any more, another one
//! is asked for.
//!
//! A replica of a group with several lanes may lack entries that another has merged and no longer
//! has in its log (`merging`). Its state is right, but cannot go on. It is quarantined in the same
//! way, and healed by the same means.
//!
//! Quarantine is not durable. A replica that restarts has the state that its snapshot and its log
//! give. If that is right, the damage was in memory only; if not, it is found again, since every
//! node that comes up is compared.
//!
//! A quarantined replica stands in after two election timeouts without a leader. A repair that fails is retried with
//! backoff, and logged at rising severity.

use sunstar_base::collections::VecMap;
use sunstar_base::{Index, Micros, NodeId, Term, Time};
use sunstar_wire::peer::{PeerBody, StateHashMessage};

use super::HashCheckSchedule;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::agreement::QuarantineState;
use crate::state::agreement::hashes::HashComparison;
use crate::state::snapshots::PendingInstall;

/// The number of election timeouts without a leader after which a quarantined replica campaigns. Any healthy replica
/// that can win has won within that time.
const CAMPAIGN_DELAY_IN_TIMEOUTS: u64 = 2;

impl Replica {
    /// Whether the replica is a leader with new entries whose state hashes must be compared, or has a state to repair.
    fn needs_hash_check(&self) -> bool {
        if self.group.lane() > 0 {
            return false;
        }
        let (term, last) = (self.raft.term(), self.index_once_all_applied());
        let has_new_entries =
            self.is_leader() && self.divergence.hashes.has_unchecked_entries(term, last);
        self.is_hosted() && (has_new_entries || self.is_quarantined())
    }

    /// On a leader, asks the members for their state hashes. On a replica taken out of service (quarantined), continues
    /// its repair instead. Returns whether to call again.
    fn compare_hashes(&mut self, core: &mut CoreState, now: Time) -> bool {
        if self.is_quarantined() {
            self.try_repair(core, now);
            return true;
        }
        if !self.is_leader() || !self.is_hosted() {
            return false;
        }
        let own = core.config.node;
        let members = self.raft.configuration().members();
        let others: Vec<NodeId> =
            members.filter(|&node| node != own && core.peers.is_up(node)).collect();
        let (term, last) = (self.raft.term(), self.index_once_all_applied());
        let request = self.divergence.hashes.next_request(term, last, &others);
        let Some((index, pending)) = request else { return false };
        for member in pending {
            self.send_hash_message(core, member, StateHashMessage::Ask { index });
        }
        self.record_own_hash(core, now, index);
        true
    }

    /// Arranges to record this replica's state hash at `index`, and reports it at once if it is already known.
    fn record_own_hash(&mut self, core: &mut CoreState, now: Time, index: Index) {
        let applied = (self.applied_index(), self.machine.state_hash());
        if let Some(hash) = self.divergence.hashes.request_hash(index, applied) {
            self.send_hash_to_leader(core, now, index, hash);
        }
    }

    /// Sends the leader the state hash that was recorded in this event-loop turn, if any.
    pub(crate) fn report_pending_hash(&mut self, core: &mut CoreState, now: Time) {
        let Some(index) = self.divergence.unreported_hash_index.take() else { return };
        if let Some(hash) = self.divergence.hashes.hash_at(index) {
            self.send_hash_to_leader(core, now, index, hash);
        }
    }

    fn send_hash_to_leader(&mut self, core: &mut CoreState, now: Time, index: Index, hash: u64) {
        let own = core.config.node;
        match self.raft.leader() {
            Some(leader) if leader == own => {
                self.handle_member_hash(core, now, own, index, Some(hash));
            }
            Some(leader) if self.is_quarantined() => {
                self.send_hash_message(core, leader, StateHashMessage::Quarantined { index });
            }
            Some(leader) => {
                self.send_hash_message(core, leader, StateHashMessage::Answer { index, hash });
            }
            None => {}
        }
    }

    pub(crate) fn handle_hash_message(
        &mut self,
        core: &mut CoreState,
        now: Time,
        from: NodeId,
        term: Term,
        message: StateHashMessage,
    ) {
        use StateHashMessage::{Answer, Ask, Quarantined, Undecided, Verdict, Wants};
        let from_leader = term == self.raft.term() && self.raft.leader() == Some(from);
        match message {
            Ask { index } if from_leader => self.record_own_hash(core, now, index),
            Verdict { index, hash } if from_leader => {
                self.handle_majority_hash(core, now, from, index, hash);
            }
            Undecided { index, hash } if from_leader => {
                self.handle_hash_tie(core, from, index, hash);
            }
            Answer { index, hash } => self.handle_member_hash(core, now, from, index, Some(hash)),
            Quarantined { index } => self.handle_member_hash(core, now, from, index, None),
            Ask { .. } | Verdict { .. } | Undecided { .. } | Wants => {}
        }
    }

    /// On the leader: records a member's state hash, and acts on the result of the comparison.
    fn handle_member_hash(
        &mut self,
        core: &mut CoreState,
        now: Time,
        from: NodeId,
        index: Index,
        hash: Option<u64>,
    ) {
        let own = core.config.node;
        if !self.is_leader() {
            return;
        }
        let is_up = |node| core.is_reachable(node);
        let configuration = self.raft.configuration();
        let comparison = self.divergence.hashes.add_hash(from, index, hash, configuration, is_up);
        let Some(comparison) = comparison else { return };
        self.log_divergence(&comparison);
        match comparison {
            HashComparison::Equal => {}
            HashComparison::Diverged { majority_hash, diverged_members } => {
                for &member in diverged_members.iter().filter(|&&member| member != own) {
                    let verdict = StateHashMessage::Verdict { index, hash: majority_hash };
                    self.send_hash_message(core, member, verdict);
                }
                if diverged_members.contains(&own) {
                    self.quarantine(core, now);
                }
            }
            HashComparison::NoMajority => {
                core.replica_divergence_count += 1;
                let Some(hash) = self.divergence.hashes.hash_at(index) else { return };
                for member in self.raft.configuration().members().filter(|&member| member != own) {
                    let undecided = StateHashMessage::Undecided { index, hash };
                    self.send_hash_message(core, member, undecided);
                }
            }
        }
    }

    fn log_divergence(&self, comparison: &HashComparison) {
        let Some(difference) = self.divergence.hashes.last_mismatch() else { return };
        let (group, index) = (self.group, difference.index);
        let hashes = difference.to_string();
        match comparison {
            HashComparison::Equal => {}
            HashComparison::Diverged { diverged_members: members, .. } => tracing::error!(
                %group,
                %index,
                hashes,
                wrong = ?members,
                "replicas of one group hold different states: those in the minority are quarantined"
            ),
            HashComparison::NoMajority => tracing::error!(
                %group,
                %index,
                hashes,
                "replicas of one group hold different states, and no majority says which is right: \
                 answers depend on who leads. Compare the replicas, and replace the wrong ones"
            ),
        }
    }

    /// Handles the majority's hash as sent by the leader, and quarantines this replica if its own hash differs.
    fn handle_majority_hash(
        &mut self,
        core: &mut CoreState,
        now: Time,
        leader: NodeId,
        index: Index,
        right: u64,
    ) {
        let recorded = self.divergence.hashes.hash_at(index);
        let Some(own) = recorded.filter(|own| *own != right) else { return };
        let hashes = VecMap::from_iter([(core.config.node, own), (leader, right)]);
        self.divergence.hashes.record_mismatch(index, hashes);
        if !self.is_quarantined() {
            self.quarantine(core, now);
        }
    }

    /// Handles the leader's report that the state hashes differ and none has a majority.
    fn handle_hash_tie(&mut self, core: &mut CoreState, leader: NodeId, index: Index, hash: u64) {
        let Some(own) = self.divergence.hashes.hash_at(index) else { return };
        let hashes = VecMap::from_iter([(core.config.node, own), (leader, hash)]);
        self.divergence.hashes.record_mismatch(index, hashes);
        core.replica_divergence_count += 1;
        self.log_divergence(&HashComparison::NoMajority);
    }

    fn quarantine(&mut self, core: &mut CoreState, now: Time) {
        let difference = self.divergence.hashes.last_mismatch().map_or_default(ToString::to_string);
        tracing::error!(
            group = %self.group,
            core = %core.config.core,
            hashes = difference,
            "the state of this replica is not that of the majority: it serves nothing until it has \
             the leader's. If this comes again, replace this node, and check its memory"
        );
        core.replica_divergence_count += 1;
        self.quarantine_diverged_state(core, now);
    }

    /// Quarantines a replica because the entries that its state needs next are gone.
    pub(crate) fn quarantine_for_log_gap(&mut self, core: &mut CoreState, now: Time) {
        tracing::info!(
            group = %self.group,
            core = %core.config.core,
            "this replica is too far behind for the log: it serves nothing until it has its leader's snapshot"
        );
        self.quarantine_diverged_state(core, now);
    }

    fn quarantine_diverged_state(&mut self, core: &mut CoreState, now: Time) {
        self.divergence.quarantine = Some(Box::new(QuarantineState {
            repair_snapshot: None,
            leader_seen_at: now,
            bytes_before_drop: None,
        }));
        self.divergence.repair_backoff.record_quarantine(now, core.config.election_timeout);
        self.raft.bar(true);
        self.refuse_all_requests(core);
        self.hand_over_leadership(core, now);
    }

    /// Continues the repair of a quarantined replica: transfers its leadership, or requests the leader's state.
    fn try_repair(&mut self, core: &mut CoreState, now: Time) {
        self.campaign_if_leaderless(core, now);
        if self.is_leader() {
            return self.hand_over_leadership(core, now);
        }
        let waits = self.incoming_snapshot.is_active()
            || core.snapshots.is_writing(self.group)
            || self.divergence.quarantine.as_ref().is_some_and(|it| it.repair_snapshot.is_some());
        let timeout = core.config.election_timeout;
        if waits {
            return self.divergence.repair_backoff.postpone(now, timeout);
        }
        if let Some(leader) = self.raft.leader()
            && self.divergence.repair_backoff.try_attempt(now, timeout)
        {
            self.log_repair_attempt(leader);
            self.send_hash_message(core, leader, StateHashMessage::Wants);
        }
    }

    fn campaign_if_leaderless(&mut self, core: &CoreState, now: Time) {
        let is_led = self.is_leader() || self.raft.leader().is_some_and(|it| core.peers.is_up(it));
        let Some(quarantine) = &mut self.divergence.quarantine else { return };
        let timeout = Micros(core.config.election_timeout.0 * CAMPAIGN_DELAY_IN_TIMEOUTS);
        if is_led {
            quarantine.leader_seen_at = now;
        } else if now.since(quarantine.leader_seen_at) >= timeout {
            self.raft.stand_in(now, &mut self.raft_output);
        }
    }

    fn log_repair_attempt(&self, leader: NodeId) {
        let (group, attempts) = (self.group, self.divergence.repair_backoff.attempts());
        if self.divergence.repair_backoff.has_too_many_attempts() {
            tracing::error!(
                %group,
                %leader,
                attempts,
                "this replica is still quarantined: it asks for the leader's state once more, and \
                 ever less often. Look for what keeps it from healing (no room on the disk, failing \
                 memory), or replace this node"
            );
        } else {
            tracing::warn!(%group, %leader, attempts, "a quarantined replica asks for the leader's state");
        }
    }

    /// Keeps the leader's snapshot, now durable on this node, until it can replace this replica's diverged state.
    pub(crate) fn store_repair_snapshot(&mut self, install: PendingInstall) {
        if let Some(quarantine) = &mut self.divergence.quarantine {
            quarantine.repair_snapshot = Some(install);
        }
    }

    fn send_hash_message(&self, core: &mut CoreState, to: NodeId, message: StateHashMessage) {
        core.peers.send_body(to, self.group, self.raft.term(), &PeerBody::State(message));
    }
}

impl HashCheckSchedule {
    /// Queues replica `i` for the next divergence check, if it has state hashes to compare or is quarantined.
    pub(crate) fn schedule_check_if_needed(&mut self, host: &mut Host, now: Time, i: ReplicaIndex) {
        let replica = &mut host.replicas[i];
        if !replica.divergence.is_hash_check_scheduled && replica.needs_hash_check() {
            replica.divergence.is_hash_check_scheduled = true;
            self.pending_replicas.push(i);
            self.next_check_at.get_or_insert(now + host.core.config.election_timeout);
        }
    }

    /// Once per election timeout, makes each pending replica compare state hashes or continue its repair.
    pub(crate) fn compare_states(&mut self, host: &mut Host, now: Time) {
        if self.next_check_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        for i in std::mem::take(&mut self.pending_replicas) {
            host.schedule_replica(i).divergence.is_hash_check_scheduled = false;
            if host.replicas[i].compare_hashes(&mut host.core, now) {
                host.replicas[i].divergence.is_hash_check_scheduled = true;
                self.pending_replicas.push(i);
            }
        }
        if !self.pending_replicas.is_empty() {
            self.next_check_at = Some(now + host.core.config.election_timeout);
        }
    }

    /// Schedules a hash comparison in the groups led here that include `node`, which may have restarted with a
    /// different state.
    pub(crate) fn recheck_node(&mut self, host: &mut Host, now: Time, node: NodeId) {
        for i in host.indexes() {
            let replica = &mut host.replicas[i];
            if replica.is_leader() && replica.raft.configuration().is_member(node) {
                replica.divergence.hashes.forget_hash_request();
                self.schedule_check_if_needed(host, now, i);
            }
        }
    }
}
