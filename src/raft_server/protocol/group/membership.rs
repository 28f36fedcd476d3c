//! Reconfigures the lanes to match the requested membership (the roster).
//!
//! Each lane's leader derives its next step from the roster and the configurations, so any leader can finish a change.
//! A lane's leader must receive all other lanes, which gives three steps:
//!
//! ```text
//!   {1 2 3} ──▶ {1 2 3} + learners 4 5 ──▶ {3 4 5} + learners 1 2 ──▶ {3 4 5}
//!          in each lane            once every lane has 4 and 5       once no lane has 1 or 2 as a voter
//! ```
//! The middle step is Raft's: it waits until the new voters have caught up, and goes through a joint configuration. A
//! change is *complete* after that step, when the departing members can be switched off.

use std::collections::BTreeSet;

use sunstar_base::{Bytes, NodeId, Term, Time};
use sunstar_raft::{Configuration, Doubt, Input, WaitFor};

use super::commands::PendingReply;
use super::lane::Lane;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::membership::MembershipChangeWaiter;
use crate::api::error::{Error, Reason};
use crate::api::members::Members;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::frame::{GroupInfo, HostMsg, SenderInfo};
use crate::protocol::payload::PayloadBuf;
use crate::protocol::roster::{MembershipChange, Roster, raft_config};

/// The interval between Raft ticks on a server that was removed from its group, in election timeouts.
const REMOVED_TICK_ELECTION_TIMEOUTS: u64 = 60;
/// The most vetoes that are kept for joining hosts, which may never ask again.
const JOIN_VETOES_MAX: usize = 64;

impl Replica {
    pub(super) fn apply_change(
        &mut self,
        context: &mut Context,
        change: MembershipChange,
        reply: Option<PendingReply>,
    ) -> Result<(), Reason> {
        let is_in_a_lane =
            |node| self.lanes.iter().any(|lane| lane.config_at_last_merged_entry.is_member(node));
        self.membership_state.was_ever_member |= self.roster.has_member(context.node());
        let result = self.roster.apply(&change, self.founding_record.config.lanes, is_in_a_lane);
        self.on_roster_changed(context);
        let deadline = match change {
            MembershipChange::SetLeader(lane, _) if result.is_ok() => {
                self.lanes[usize::from(lane)].leader_transfer_at = context.now;
                context.request_deadline()
            }
            _ => NEVER,
        };
        if let Some(PendingReply::MembershipChange(on_done)) = reply {
            match &result {
                Ok(_) => self.membership_state.waiters.push(MembershipChangeWaiter {
                    change,
                    awaited_roster_version: self.roster.version,
                    deadline,
                    on_done,
                }),
                Err(error) => on_done(Err(error.clone().into())),
            }
        }
        let Ok(Some(seen)) = result else { return Ok(()) };
        self.machine.members_changed(&seen, self.applied_count)
    }

    pub(super) fn on_roster_changed(&mut self, context: &mut Context) {
        self.membership_state.request_recheck();
        let peer_info = &mut self.membership_state.group_info_from_peer;
        peer_info.take_if(|info| info.roster.version < self.roster.version);
        for (node, address) in self.newest_roster().addresses() {
            context.peers.register_address(context.now, node, address);
        }
        for lane in &mut self.lanes {
            lane.raft
                .set_preferred_leader(Some(self.roster.preferred_leader(self.id, lane.number)));
        }
    }

    pub(super) fn newest_roster(&self) -> &Roster {
        let peer_info = self.membership_state.group_info_from_peer.as_ref();
        peer_info.map_or(&self.roster, |info| &info.roster)
    }

    /// Whether each of the group's Raft logs has exactly the requested voters, and includes all requested learners.
    pub(super) fn has_membership_converged(&self) -> bool {
        let Members { voters, learners } = &self.roster.members;
        let has_members = |Lane { config_at_last_merged_entry, .. }: &Lane| {
            config_at_last_merged_entry.voters.iter().eq(voters.keys())
                && learners.keys().all(|&node| config_at_last_merged_entry.is_member(node))
                && !config_at_last_merged_entry.is_joint()
                && !config_at_last_merged_entry.is_staged()
        };
        self.membership_state.peer_reports_convergence()
            || self.newest_roster().version == self.roster.version
                && self.lanes.iter().all(has_members)
    }

    /// Rejects a leadership transfer to an unreachable voter, before the choice is stored.
    pub(super) fn check_may_lead(&self, context: &Context, node: NodeId) -> Result<(), Reason> {
        let is_voter = self.roster.members.voters.contains_key(&node);
        let is_down = context.peers.latest_event(node).is_some() && !self.can_reach(context, node);
        if is_voter && is_down { Err(Reason::Unreachable(node)) } else { Ok(()) }
    }

    pub(super) fn reconcile_members(&mut self, context: &mut Context, work: &mut Backlog) {
        let own = context.node();
        if !self.membership_state.has_converged {
            self.membership_state.has_converged = self.advance_membership(context);
            self.membership_state.was_ever_member |= self.roster.has_member(own);
            // Being absent from the membership does not prove removal, because a later log entry may add this host again.
            let votes = self.lanes.iter().any(|lane| lane.raft.configuration().is_voter(own));
            let is_certain = self.membership_state.peer_reports_convergence()
                || self.membership_state.was_ever_member && !votes;
            self.membership_state.is_removed = is_certain
                && !self.newest_roster().has_member(own)
                && self.has_membership_converged();
        }
        if self.membership_state.is_removed {
            work.commands.reject_queued(&Reason::NotAMember);
            work.reads.fail_all(&Reason::NotAMember);
        }
        (0..self.lanes.len()).for_each(|at| self.move_leader(context, at));
        self.answer_change_waiters(context);
        self.await_configuration_commit(context);
        if context.now >= self.membership_state.next_query_at && self.needs_group_info(own) {
            (self.membership_state.next_query_at, self.membership_state.suspects_removal) =
                (context.after_election_timeouts(1), false);
            let query = HostMsg::Discover { wants_to_join: false };
            for (node, _) in self.newest_roster().members.all().filter(|&(node, _)| node != own) {
                context.outbox.send(node, self.id, &query);
            }
            let is_new = |&hint: &_| {
                hint != &context.config.address && context.peers.addresses().all(|it| it != hint)
            };
            for hint in self.address_hints.iter().filter(is_new) {
                context.outbox.send_to_address(hint, self.id, &query);
            }
        }
    }

    /// Proposes the next membership change in each of the group's logs that this node leads. Returns whether all are done.
    fn advance_membership(&mut self, context: &Context) -> bool {
        let time = self.log_time(context);
        let merged: Vec<_> =
            self.lanes.iter().map(|lane| &lane.config_at_last_merged_entry).collect();
        let logged: Vec<_> = self.lanes.iter().map(|lane| lane.raft.configuration()).collect();
        let step =
            |own: &&Configuration| next_configuration(&self.roster.members, own, &merged, &logged);
        let steps: Vec<_> = logged.iter().map(step).collect();
        let is_idle = merged == logged && steps.iter().all(Option::is_none);
        let is_settled = is_idle && self.has_membership_converged();
        for (lane, target) in self.lanes.iter_mut().zip(steps) {
            // Reconfigure this Raft log (lane) only after its last configuration entry was merged with the group's
            // other logs. Before that, `target` may be outdated and would undo that entry.
            let point = self.merge.point(lane.log).expect("every lane takes part");
            if let Some(target) = target.filter(|_| point.index >= lane.raft.configuration_index())
            {
                let stamp = self.merge.stamp(time, lane.raft.last_timestamp());
                // Ignore an error: Raft refuses unless this member leads and may start a change, and the next input
                // retries.
                _ = lane.raft.change_members(context.now, stamp, &target, &mut lane.output);
            }
        }
        is_settled
    }

    fn answer_change_waiters(&mut self, context: &Context) {
        for waiter in std::mem::take(&mut self.membership_state.waiters) {
            let roster = self.newest_roster();
            let is_done = match waiter.change {
                MembershipChange::SetLeader(lane, node) => {
                    self.lanes[usize::from(lane)].raft.leader() == Some(node)
                }
                _ => self.has_membership_converged(),
            };
            let awaited = waiter.awaited_roster_version;
            assert!(roster.version >= awaited, "the roster has gone back");
            if !roster.already_includes_change(&waiter.change) {
                (waiter.on_done)(Err(Error::Unknown(Reason::Superseded)));
            } else if is_done {
                (waiter.on_done)(Ok(()));
            } else if waiter.deadline <= context.now {
                (waiter.on_done)(Err(Error::Unknown(Reason::TimedOut)));
            } else {
                self.membership_state.waiters.push(waiter);
            }
        }
    }

    /// Proposes an empty entry behind a configuration that a caller here waits for. A leader reports a commit at once
    /// only to the proposer, and otherwise with its next heartbeat. With several lanes, followers count for themselves.
    fn await_configuration_commit(&mut self, context: &Context) {
        if !self.membership_state.waiters.is_empty()
            && let [lane] = &self.lanes[..]
            && let index = lane.raft.configuration_index()
            && index
                > lane.raft.commit_index().max(self.membership_state.awaited_configuration_index)
            && lane.forwards_proposals()
        {
            self.membership_state.awaited_configuration_index = index;
            let stamp = self.next_timestamp(context, 0);
            let Lane { raft, output, .. } = &mut self.lanes[0];
            // No batch of commands has the attempt number 0.
            raft.submit(context.now, stamp, Bytes::new(), WaitFor::Committed, 0, output);
        }
    }

    /// Whether to ask other members for the current membership, because a removed member may get no more entries.
    fn needs_group_info(&self, own: NodeId) -> bool {
        let is_leaderless = self.lanes.iter().any(|lane| lane.raft.leader().is_none());
        let may_be_removed = self.membership_state.suspects_removal || is_leaderless;
        !self.membership_state.is_removed
            && (may_be_removed || !self.newest_roster().has_member(own))
    }

    pub(super) fn membership_deadline(&self, context: &Context) -> Time {
        let ask_at =
            self.needs_group_info(context.node()).then_some(self.membership_state.next_query_at);
        let waiters = self.membership_state.waiters.iter().map(|waiter| waiter.deadline);
        self.leader_transfer_deadlines(context).chain(waiters).chain(ask_at).fold(NEVER, Time::min)
    }

    pub(super) fn send_group_info(
        &self,
        context: &mut Context,
        work: &mut Backlog,
        sender: &SenderInfo<'_>,
        joins: bool,
    ) {
        let roster = self.newest_roster();
        let has_capacity = work.commands.bytes() < context.config.pending_bytes_max;
        if joins && !roster.has_member(sender.node) && has_capacity {
            self.admit_joiner(context, work, sender);
        }
        let is_untouched =
            |lane: &Lane| lane.raft.term() == Term::ZERO && lane.raft.doubt() != Some(Doubt::Votes);
        let is_founder = self.founding_record.config.members.address(context.node()).is_some();
        let description = GroupInfo {
            founding_record: self.founding_record.clone(),
            roster: roster.clone(),
            may_have_held_election: !(is_founder && self.lanes.iter().all(is_untouched)),
            has_converged: self.has_membership_converged() && self.is_membership_current(),
        };
        context.outbox.reply(sender, self.id, &HostMsg::GroupInfo(Box::new(description)));
    }

    fn admit_joiner(&self, context: &mut Context, work: &mut Backlog, joiner: &SenderInfo<'_>) {
        let (node, group) = (joiner.node, self.id);
        let change = MembershipChange::AdmitJoiner(node, joiner.address.into());
        // Validate before proposing: a joining node retries until it is a member, so failing changes would fill the log.
        let lanes = self.founding_record.config.lanes;
        let tried = self.newest_roster().clone().apply(&change, lanes, |_| false);
        if let Err(error) = tried.and(context.check_address(&joiner.address.into())) {
            return context.warn_throttled(format_args!("{node} cannot join {group}: {error}"));
        }
        let vetoes = self.membership_state.join_vetoes.clone();
        for (_, text) in vetoes.borrow_mut().extract_if(.., |(vetoed, _)| *vetoed == node) {
            let veto = Reason::Vetoed(text.clone());
            context.warn_throttled(format_args!("{node} cannot join {group}: {veto}"));
            context.outbox.reply(joiner, group, &HostMsg::JoinVetoed(text));
        }
        let done = move |result| {
            if let Err(Error::Rejected(Reason::Vetoed(text))) = result {
                let mut vetoes = vetoes.borrow_mut();
                if vetoes.len() == JOIN_VETOES_MAX {
                    vetoes.remove(0);
                }
                vetoes.push((node, text));
            }
        };
        let payload = PayloadBuf::from_change(&change, None);
        work.commands.push_membership_change(context, payload, Box::new(done));
    }

    /// Whether this replica's member list is probably up to date. After a restart the list comes from the snapshot, and
    /// may be stale until the current leader has committed an entry.
    fn is_membership_current(&self) -> bool {
        let follows = |Lane { raft, committed_term, .. }: &Lane| {
            raft.leader().is_some() && raft.doubt().is_none() && *committed_term == raft.term()
        };
        !self.membership_state.is_removed && self.lanes.iter().all(follows)
    }

    /// Sends the current membership to a non-member sender, which may have missed its removal.
    pub(super) fn notify_ex_member(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        sender: &SenderInfo<'_>,
    ) {
        let is_due = context.now >= self.membership_state.notify_ex_member_at;
        if is_due && !self.peers().any(|node| node == sender.node) {
            self.membership_state.notify_ex_member_at = context.now + context.heartbeat_interval;
            self.send_group_info(context, work, sender, false);
        }
    }

    /// Returns when Raft must next tick for `lane`. A server told of its removal ticks rarely, or it would campaign
    /// forever. It cannot stop entirely, because a newer entry in its log may have made it a voter again.
    pub(super) fn next_tick_at(&self, lane: &Lane) -> Time {
        let is_throttled = self.membership_state.is_removed && !lane.is_leader();
        lane.raft.deadline().max(if is_throttled { lane.earliest_tick_at } else { Time(0) })
    }

    pub(super) fn tick(&mut self, context: &Context, at: usize) {
        if self.next_tick_at(&self.lanes[at]) <= context.now {
            self.lanes[at].step_raft(context, Input::Tick);
            if self.membership_state.is_removed {
                self.lanes[at].earliest_tick_at =
                    context.after_election_timeouts(REMOVED_TICK_ELECTION_TIMEOUTS);
            }
        }
    }

    pub(super) fn adopt_newer_peer_group_info(&mut self, context: &mut Context, info: GroupInfo) {
        let known_complete = self.membership_state.peer_reports_convergence();
        let known = (self.newest_roster().version, known_complete);
        if (info.roster.version, info.has_converged) > known {
            self.membership_state.group_info_from_peer = Some(info);
            self.on_roster_changed(context);
        }
    }

    /// Handles a message from a different group with the same ID, which considers this host a member.
    pub(super) fn handle_id_conflict(
        &self,
        context: &mut Context,
        sender: &SenderInfo<'_>,
    ) -> Result<(), Reason> {
        let is_alone = self.roster.members.all().count() == 1 && self.roster.version == 0;
        if is_alone {
            return Err(Reason::RivalGroup(sender.node));
        }
        let (node, address, group) = (sender.node, sender.address, self.id);
        context.warn_throttled(format_args!(
            "{node} at {address:?} belongs to another group named {group}"
        ));
        context.outbox.reply(sender, self.id, &HostMsg::NotRunning);
        Ok(())
    }
}

/// Returns the next Raft configuration, if any, that takes one of the group's logs from `own` towards `wanted`. For
/// each of the group's logs, `merged` has the configuration as of its last merged entry, and `logged` its newest one.
fn next_configuration(
    wanted: &Members,
    own: &Configuration,
    merged: &[&Configuration],
    logged: &[&Configuration],
) -> Option<Configuration> {
    let voters: Vec<NodeId> = wanted.voters.keys().copied().collect();
    let may_lead = |it: &&Configuration| [&it.voters[..], &it.outgoing, &it.voters_next].concat();
    let leaders = merged.iter().chain(logged).flat_map(may_lead);
    let members: BTreeSet<NodeId> = wanted.all().map(|(node, _)| node).chain(leaders).collect();
    let is_on_its_way = own.voters_next == voters && members.iter().all(|&it| own.is_member(it));
    if own.is_joint() || is_on_its_way {
        return None;
    }
    // If this log has a pending change to other voters than those wanted, cancel it by requesting the current ones.
    let are_everywhere = merged.iter().all(|it| voters.iter().all(|&node| it.is_member(node)));
    let voters = if are_everywhere && !own.is_staged() { &voters } else { &own.voters };
    Some(raft_config(voters, &members)).filter(|target| target != own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raft_config_from_ids(voters: &[u64], learners: &[u64]) -> Configuration {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        raft_config(&nodes(voters), &nodes(&[voters, learners].concat()).into_iter().collect())
    }

    fn next_config(
        wanted: &str,
        own: &Configuration,
        other: &Configuration,
    ) -> Option<Configuration> {
        next_configuration(&wanted.parse().expect("a list"), own, &[own, other], &[own, other])
    }

    #[test]
    fn each_reconfiguration_step_waits_for_all_lanes() {
        let wanted = "3=c,4=d,5=e";
        let old = raft_config_from_ids(&[1, 2, 3], &[]);
        let joined = raft_config_from_ids(&[1, 2, 3], &[4, 5]);
        let moved = raft_config_from_ids(&[3, 4, 5], &[1, 2]);
        let new = raft_config_from_ids(&[3, 4, 5], &[]);
        assert_eq!(next_config(wanted, &old, &old), Some(joined.clone()));
        assert_eq!(next_config(wanted, &joined, &old), None);
        assert_eq!(next_config(wanted, &joined, &joined), Some(moved.clone()));
        assert_eq!(next_config(wanted, &moved, &joined), None);
        assert_eq!(next_config(wanted, &moved, &moved), Some(new.clone()));
        assert_eq!(next_config(wanted, &new, &moved), None);
    }

    #[test]
    fn a_staged_change_is_cancelled_if_other_voters_are_requested() {
        let joined = raft_config_from_ids(&[1, 2, 3], &[4]);
        let staged = Configuration { voters_next: [2, 3, 4].map(NodeId).into(), ..joined.clone() };
        assert_eq!(next_config("2=b,3=c,4=d", &staged, &joined), None);
        assert_eq!(next_config("1=a,2=b,3=c", &staged, &joined), Some(joined));
    }
}
