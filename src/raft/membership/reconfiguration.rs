//! Membership changes by joint consensus, for any number of nodes at once.
//!
//! ```text
//!   C_old ──joint (C_new, C_old) appended──▶ both must agree ──committed──▶ C_new appended ──▶ C_new
//! ```
//!
//! - A configuration takes effect when it is appended.
//! - One change runs at a time, and only after the leader has committed in its term.
//! - The leader leaves a committed joint configuration automatically, except during a leadership transfer.
//! - Removed members receive the log until `C_new` commits, so that they learn of their removal.
//! - A removed leader leads without counting itself until `C_new` commits, and then transfers leadership.
//!
//! New voters count at once; `staging` lets them catch up first.
//!
//! Source: thesis, section 4.3, and Raft, section 6.

use sunstar_base::{Index, NodeId, Term, Time, WallTime};

use crate::state::{Progress, Raft, Role};
use crate::types::{Configuration, ConfigurationError, Entry, EntryKind, Output, ReconfigureError};

impl Raft {
    /// Starts a joint change to `target`, without waiting for new voters to catch up. Returns the term and index of
    /// the joint entry. Once that commits, the leader appends `target`, whose commit completes the change.
    ///
    /// While a change is staged (`change_members`), `target` must either keep the current voters, which cancels
    /// that change, or name its future voters, which promotes them at once.
    ///
    /// # Errors
    /// If this replica does not lead, has not committed in its term, or is transferring leadership; if another
    /// change is in progress; or if `target` is invalid or already current. The call then has no effect.
    pub fn reconfigure(
        &mut self,
        now: Time,
        wall: WallTime,
        target: &Configuration,
        output: &mut Output,
    ) -> Result<(Term, Index), ReconfigureError> {
        self.check_target_config(target)?;
        Ok(self.enter_joint(now, wall, target, output))
    }

    /// Appends the joint configuration that leads to `target`.
    pub(crate) fn enter_joint(
        &mut self,
        now: Time,
        wall: WallTime,
        target: &Configuration,
        output: &mut Output,
    ) -> (Term, Index) {
        let current = self.configuration();
        let joint = Configuration { outgoing: current.voters.clone(), ..target.clone() };
        let joint = joint.with_incarnations_of(current);
        self.append_configuration(now, wall, &joint, output)
    }

    /// Appends a configuration, which takes effect immediately.
    pub(crate) fn append_configuration(
        &mut self,
        now: Time,
        wall: WallTime,
        configuration: &Configuration,
        output: &mut Output,
    ) -> (Term, Index) {
        // Rule: voters change only through a joint configuration, and only from a committed one. Otherwise two
        // disjoint majorities could each elect a leader.
        let voters = &self.configuration().voters;
        let overlaps = configuration.voters == *voters || configuration.outgoing == *voters;
        assert!(overlaps, "{configuration:?} skips joint consensus with {voters:?}");
        assert!(self.is_configuration_committed(), "two changes at once");
        let timestamp = self.log.next_timestamp(wall);
        let (term, index) = (self.hard_state.term, self.log.last_index().next());
        let (kind, payload) = (EntryKind::Configuration, configuration.encode());
        self.append_as_leader(Entry { term, index, timestamp, kind, payload }, output);
        self.configuration_changed(now, output);
        (self.hard_state.term, index)
    }

    /// Returns the index up to which a follower's log durably matches this leader's; `None` on other roles.
    pub fn match_index(&self, node: NodeId) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.peer(node).map(|peer| peer.match_index)
    }

    /// Whether a follower last reported to this leader that it [may have lost data](super::super::Doubt). Such a member is
    /// not promoted, and its recovery may be waiting for a voter that is down.
    pub fn is_member_in_doubt(&self, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        leader.peer(node).is_some_and(|peer| peer.provisional)
    }

    pub(crate) fn check_target_config(
        &self,
        target: &Configuration,
    ) -> Result<(), ReconfigureError> {
        self.check_may_reconfigure(|current| {
            current.is_staged()
                && target.voters != current.voters
                && target.voters != current.voters_next
        })?;
        target.check()?;
        if target.is_joint() || target.is_staged() {
            return Err(ConfigurationError::Joint.into());
        }
        let current = self.configuration();
        current.check_voter_disks_unchanged(target)?;
        if target == current {
            return Err(ReconfigureError::NoChange);
        }
        Ok(())
    }

    /// Checks that a membership change may start. `staged_other` returns whether a pending change conflicts with it.
    pub(crate) fn check_may_reconfigure(
        &self,
        staged_other: impl Fn(&Configuration) -> bool,
    ) -> Result<(), ReconfigureError> {
        let Role::Leader(leader) = &self.role else {
            return Err(ReconfigureError::NotLeader { leader: self.leader() });
        };
        if let Some(transfer) = &leader.transfer {
            return Err(ReconfigureError::NotLeader { leader: Some(transfer.to) });
        }
        // Rule: the leader first commits in its term. Otherwise an earlier leader's uncommitted change, which this log
        // lacks, could still compete with the new one.
        if !self.has_committed_in_term() {
            return Err(ReconfigureError::NotReady);
        }
        let current = self.configuration();
        if !self.is_configuration_committed() || current.is_joint() || staged_other(current) {
            return Err(ReconfigureError::UnderWay);
        }
        Ok(())
    }

    /// Takes the next step of a membership change, after the leader's commit index has advanced from `before`.
    pub(crate) fn continue_reconfiguration(
        &mut self,
        now: Time,
        before: Index,
        output: &mut Output,
    ) {
        if !self.is_configuration_committed() {
            return;
        }
        if self.configuration().is_joint() {
            // Stay in joint consensus during a leadership transfer: a new entry could cost the target its election.
            if self.transfer_target().is_none() {
                self.leave_joint(now, output);
            } else {
                self.sync_peers_with_config(now);
            }
            return;
        }
        if self.membership.current_index() > before {
            self.notify_removed_members(output);
            self.sync_peers_with_config(now);
            self.hand_over_if_removed(now, output);
        }
        self.promote_if_caught_up(now, output);
    }

    fn leave_joint(&mut self, now: Time, output: &mut Output) {
        let joint = self.configuration();
        let target = Configuration { outgoing: Vec::new(), ..joint.clone() };
        let target = target.with_incarnations_of(joint);
        self.append_configuration(now, self.log.last_timestamp(), &target, output);
    }

    /// Resumes a membership change that waited for a leadership transfer, after the transfer has failed.
    pub(crate) fn resume_reconfiguration(&mut self, now: Time, output: &mut Output) {
        if self.configuration().is_joint() {
            // If the joint entry or the leader's no-op is uncommitted, the change resumes when that entry commits.
            if self.is_configuration_committed() && self.has_committed_in_term() {
                self.leave_joint(now, output);
            }
        } else {
            self.promote_if_caught_up(now, output);
        }
    }

    /// Notifies removed members that their removal is committed, so that they never campaign again. It uses an
    /// append, because a heartbeat commits only up to the match index, which may lag.
    fn notify_removed_members(&mut self, output: &mut Output) {
        let members: Vec<NodeId> = self.configuration().members().collect();
        let Some((leader, sender)) = self.as_leader() else { return };
        for peer in leader.peers.iter().filter(|peer| !members.contains(&peer.node)) {
            sender.announce_commit(peer, output);
        }
    }

    /// Adapts the leader to a new configuration. Pending entries and reads may now have a quorum, or need other voters.
    fn configuration_changed(&mut self, now: Time, output: &mut Output) {
        if let Role::Leader(leader) = &mut self.role {
            leader.lease.expire();
        }
        self.sync_peers_with_config(now);
        self.send_appends_to_all(now, output);
        self.resend_read_round(now, output);
        self.confirm_reads(output);
        self.maybe_commit(now, output);
    }

    /// Keeps one `Progress` per follower. Removed members stay until their removal commits, so that they learn of it.
    fn sync_peers_with_config(&mut self, now: Time) {
        let targets = self.replication_targets();
        let last_index = self.log.last_index();
        let members = self.membership.current();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.peers.retain(|peer| {
            // Rule: a member's progress is reset when its disk is replaced. Otherwise lost entries would count as stored.
            let replaced = members.incarnation_of(peer.node) != peer.incarnation;
            targets.contains(&peer.node) && !(replaced && members.is_member(peer.node))
        });
        for node in targets {
            if let Err(at) = leader.peers.binary_search_by_key(&node, |peer| peer.node) {
                let incarnation = members.incarnation_of(node);
                let peer = Progress::new(node, last_index, now).with_incarnation(incarnation);
                leader.peers.insert(at, peer);
            }
        }
    }

    /// Returns the nodes to which this replica replicates as leader, in ascending order.
    pub(crate) fn replication_targets(&self) -> Vec<NodeId> {
        let own_id = self.config.node;
        let mut nodes: Vec<NodeId> = self.configuration().other_members(own_id).collect();
        if !self.is_configuration_committed()
            && let Some(previous) = self.membership.previous()
        {
            nodes.extend(previous.other_members(own_id));
            nodes.sort_unstable();
            nodes.dedup();
        }
        nodes
    }

    /// Transfers leadership if this leader is no longer a voter, or steps down if there is no successor.
    fn hand_over_if_removed(&mut self, now: Time, output: &mut Output) {
        if self.configuration().is_voter(self.config.node) {
            return;
        }
        // Start no new leadership transfer if one is in progress and its target is still a voter.
        if self.transfer_target().is_some_and(|to| self.configuration().is_incoming(to)) {
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            leader.transfer = None;
        }
        let successor = self.successor(|node| !self.node_liveness.is_down(node));
        let started = successor.is_some_and(|to| self.transfer(now, to, output).is_ok());
        if !started {
            self.step_down(now, output);
        }
    }
}
