//! Staged membership changes, in which new voters catch up before they count.
//!
//! An empty voter cannot acknowledge new entries until it has caught up, so replacing three voters by three empty ones
//! would stall the group. New nodes therefore start as learners, and the configuration records the future voters:
//!
//! ```text
//!   {1 2 3} ──▶ {1 2 3} + learners 4 5 6, future voters {4 5 6}     staged; {1 2 3} decide alone
//!                    │ 4, 5 and 6 catch up
//!                    ▼
//!               {1 2 3}→{4 5 6} ──▶ {4 5 6}                         one joint change, as always
//! ```
//!
//! - The future voters are in the log, so a new leader continues the change.
//! - All new voters must catch up, and a majority of the future voters overall. Waiting for every voter would block
//!   replacing one node while another is down. Waiting for fewer could leave the group without a quorum, and
//!   permanently if the leader then fails: voters that lost data (`data_loss`) need a leader before they vote again.
//! - A learner has caught up when it acknowledges appends and lags by few entries. Requiring no lag would block the
//!   change under constant load. It must also have the configuration that adds it, or its host might discard the
//!   replica just as it becomes a voter.
//! - A change of learners alone needs no joint configuration, because the voters stay the same.
//! - A state machine that merges several logs can lag behind this log. If the host reports its progress
//!   ([`Raft::note_state`]), every change of voters is staged, even a removal. The change proceeds once the future
//!   voters' state machines have reached the staging entry, so that they need no earlier state from removed nodes.
//!
//! Source: thesis, section 4.2.1, which adds servers as non-voting members first; etcd's
//! `LearnersNext` is its opposite, voters that become learners when a joint change ends.

use sunstar_base::{Index, NodeId, Term, Time, WallTime};

use crate::state::{Progress, Raft, Role, quorum};
use crate::types::{Configuration, Output, ReconfigureError, RoleKind};

impl Raft {
    /// Starts a change to `target` that waits for new voters to catch up. Returns the term and index of the
    /// change's first entry. Watch `configuration`, which finally equals `target`.
    ///
    /// While new voters catch up, only two other changes are accepted: one that keeps the current voters, which
    /// cancels this change, and `reconfigure` to the future voters, which promotes them at once.
    ///
    /// # Errors
    /// As for `reconfigure`.
    pub fn change_members(
        &mut self,
        now: Time,
        wall: WallTime,
        target: &Configuration,
        output: &mut Output,
    ) -> Result<(Term, Index), ReconfigureError> {
        self.check_target_config(target)?;
        let current = self.configuration();
        if current.is_staged() && target.voters != current.voters {
            return Err(ReconfigureError::UnderWay);
        }
        if target.voters == current.voters {
            return Ok(self.append_configuration(now, wall, target, output));
        }
        if self.state_machine_index.is_none() && self.are_ready_to_vote(&target.voters) {
            return Ok(self.enter_joint(now, wall, target, output));
        }
        let staged = current.with_new_voters_as_learners(target);
        staged.check()?;
        Ok(self.append_configuration(now, wall, &staged, output))
    }

    /// Tells Raft the index that the state machine has really reached. It can lag behind Raft's applied index if the
    /// host merges several logs, or waits for the leader's state. Pass `None` if it never lags.
    pub fn note_state(&mut self, now: Time, index: Option<Index>, output: &mut Output) {
        let was_ready = self.has_applied_config();
        self.state_machine_index = index;
        if was_ready || !self.has_applied_config() {
            return;
        }
        if self.role() == RoleKind::Leader {
            self.promote_if_caught_up(now, output);
        } else {
            self.report_config_applied(output);
        }
    }

    /// Whether the host's state machine has applied the current configuration; true if the host never reports its index.
    pub(crate) fn has_applied_config(&self) -> bool {
        self.state_machine_index.is_none_or(|index| index >= self.configuration_index())
    }

    /// Reports to the leader that the state machine has applied the latest configuration, if a membership change waits
    /// for that. The report can be lost, so every heartbeat repeats it.
    pub(crate) fn report_config_applied(&self, output: &mut Output) {
        let is_awaited = self.state_machine_index.is_some() && self.configuration().is_staged();
        if let Some(leader) = self.leader().filter(|_| is_awaited && self.has_applied_config()) {
            self.send_append_ack(leader, self.log.commit_index(), output);
        }
    }

    /// Starts the joint phase of a pending membership change, if its future voters have caught up.
    pub(crate) fn promote_if_caught_up(&mut self, now: Time, output: &mut Output) {
        let staged = self.configuration();
        if staged.is_staged() && self.may_promote() && self.are_ready_to_vote(&staged.voters_next) {
            let target = staged.after_promotion();
            self.enter_joint(now, self.log.last_timestamp(), &target, output);
        }
    }

    /// Whether this leader may promote learners now. During a leadership transfer it leaves that to its successor.
    fn may_promote(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.config.promote_learners
            && self.is_configuration_committed()
            && leader.transfer.is_none()
            && self.has_committed_in_term()
    }

    /// Whether `nodes` are ready to be the voters: all new voters have caught up, as has a majority of `nodes`.
    fn are_ready_to_vote(&self, nodes: &[NodeId]) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let (last_index, lag_max) = (self.log.last_index(), self.config.promotion_lag_max);
        let named_at = self.configuration_index();
        let is_ready = |node| {
            let is_caught_up = |peer: &Progress| {
                peer.is_nearly_caught_up(last_index, lag_max)
                    && peer.config_applied_index >= named_at
            };
            let peer_ready =
                leader.peer(node).is_some_and(is_caught_up) && !self.node_liveness.is_down(node);
            if node == self.config.node { self.has_applied_config() } else { peer_ready }
        };
        let decide = quorum::quorum_value(&Configuration::new(nodes.iter().copied()), is_ready);
        let new = nodes.iter().filter(|&&node| !self.configuration().is_incoming(node));
        decide == Some(true) && new.into_iter().all(|&node| is_ready(node))
    }
}

impl Configuration {
    /// Returns the intermediate configuration in which the new voters of `target` catch up as learners.
    fn with_new_voters_as_learners(&self, target: &Self) -> Self {
        let new = target.voters.iter().filter(|&&node| !self.is_incoming(node));
        let mut learners: Vec<NodeId> = target.learners.iter().chain(new).copied().collect();
        learners.sort_unstable();
        let (voters, voters_next) = (self.voters.clone(), target.voters.clone());
        let incarnations = target.incarnations.clone();
        let staged = Self { voters, learners, voters_next, incarnations, ..Self::default() };
        staged.with_incarnations_of(self)
    }

    /// Returns this configuration with its pending promotion (`voters_next`) cancelled. New nodes stay learners.
    #[must_use]
    pub fn without_staging(&self) -> Self {
        let is_kept = |node: &&NodeId| !self.is_incoming(**node);
        let learners = self.learners.iter().filter(is_kept).copied().collect();
        let voters = self.voters.clone();
        Self { voters, learners, ..Self::default() }.with_incarnations_of(self)
    }

    /// Returns the target configuration, in which `voters_next` have become the voters.
    fn after_promotion(&self) -> Self {
        let voters = self.voters_next.clone();
        let is_kept = |node: &&NodeId| voters.binary_search(node).is_err();
        let learners = self.learners.iter().filter(is_kept).copied().collect();
        Self { voters, learners, ..Self::default() }.with_incarnations_of(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_ids(ids: &[u64]) -> Vec<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn promoting_a_staged_change_yields_its_target() {
        let current = Configuration::new([1, 2, 3].map(NodeId));
        for (voters, learners) in
            [(&[4, 5, 6][..], &[][..]), (&[1, 2, 4], &[]), (&[2, 3, 4], &[1]), (&[3, 7], &[1, 9])]
        {
            let (voters, learners) = (node_ids(voters), node_ids(learners));
            let target = Configuration { voters, learners, ..Configuration::default() };
            let staged = current.with_new_voters_as_learners(&target);
            assert_eq!(staged.check(), Ok(()), "{staged:?}");
            assert_eq!((&staged.voters, staged.is_joint()), (&current.voters, false));
            assert_eq!(staged.after_promotion(), target);
            let undone = staged.without_staging();
            assert_eq!((undone.check(), &undone.voters), (Ok(()), &current.voters));
        }
    }
}
