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

use sunstar_base::{NodeId, Term, Time};
use sunstar_raft::{Configuration, Doubt, Input};

use super::commands::PendingReply;
use super::lane::Lane;
use super::pending_work::Backlog;
use super::replica::Replica;
use super::state::membership::ChangeWaiter;
use crate::api::error::{Error, Reason};
use crate::api::members::Members;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::frame::{GroupInfo, HostMsg, SenderInfo};
use crate::protocol::payload::PayloadBuf;
use crate::protocol::roster::{MembershipChange, Roster, raft_config};

/// The interval between Raft ticks on a server that was removed from its group, in election timeouts.
const TIMEOUTS_PER_REMOVED_TICK: u64 = 60;

impl Replica {
    pub(super) fn apply_change(
        &mut self,
        context: &mut Context,
        change: MembershipChange,
        reply: Option<PendingReply>,
    ) -> Result<(), Reason> {
        let is_in_a_lane = |node| self.lanes.iter().any(|lane| lane.merged_config.is_member(node));
        self.steering.was_ever_member |= self.roster.has_member(context.node());
        let result = self.roster.apply(&change, self.charter.config.lanes, is_in_a_lane);
        self.roster_changed(context);
        let deadline = match change {
            MembershipChange::SetLeader(lane, _) if result.is_ok() => {
                self.lanes[usize::from(lane)].leader_transfer_at = context.now;
                context.request_deadline()
            }
            _ => NEVER,
        };
        if let Some(PendingReply::MembershipChange(done)) = reply {
            let generation = self.roster.generation;
            match &result {
                Ok(_) => {
                    self.steering.waiters.push(ChangeWaiter { change, generation, deadline, done });
                }
                Err(error) => done(Err(error.clone().into())),
            }
        }
        let Ok(Some(seen)) = result else { return Ok(()) };
        self.machine.members_changed(&seen, self.applied_count)
    }

    pub(super) fn roster_changed(&mut self, context: &mut Context) {
        self.steering.request_recheck();
        self.steering
            .peer_group_info
            .take_if(|info| info.roster.generation < self.roster.generation);
        for (node, address) in self.newest_membership().addresses() {
            context.peers.register(context.now, node, address);
        }
        for lane in &mut self.lanes {
            lane.raft
                .set_preferred_leader(Some(self.roster.preferred_leader(self.id, lane.number)));
        }
    }

    pub(super) fn newest_membership(&self) -> &Roster {
        self.steering.peer_group_info.as_ref().map_or(&self.roster, |info| &info.roster)
    }

    /// Whether every lane has exactly the requested voters, and replicates to all requested members.
    pub(super) fn members_converged(&self) -> bool {
        let Members { voters, learners } = &self.roster.members;
        let has_members = |Lane { merged_config, .. }: &Lane| {
            merged_config.voters.iter().eq(voters.keys())
                && learners.keys().all(|&node| merged_config.is_member(node))
                && !merged_config.is_joint()
                && !merged_config.is_staged()
        };
        self.steering.peer_saw_convergence()
            || self.newest_membership().generation == self.roster.generation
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
        if !self.steering.has_converged {
            self.steering.has_converged = self.change_members(context);
            self.steering.was_ever_member |= self.roster.has_member(own);
            // Being absent from the membership does not prove removal, because a later log entry may add this host again.
            let votes = self.lanes.iter().any(|lane| lane.raft.configuration().is_voter(own));
            let is_certain =
                self.steering.peer_saw_convergence() || self.steering.was_ever_member && !votes;
            self.steering.is_removed =
                is_certain && !self.newest_membership().has_member(own) && self.members_converged();
        }
        if self.steering.is_removed {
            work.commands.reject_queued(&Reason::NotAMember);
            work.reads.fail_all(&Reason::NotAMember);
        }
        (0..self.lanes.len()).for_each(|at| self.move_leader(context, at));
        self.answer_change_waiters(context);
        if context.now >= self.steering.next_query_at && self.needs_group_info(own) {
            (self.steering.next_query_at, self.steering.suspects_removal) =
                (context.after_election_timeouts(1), false);
            for (node, _) in self.newest_membership().members.all().filter(|&(node, _)| node != own)
            {
                context.outbox.send(node, self.id, &HostMsg::Discover { join: false });
            }
            let is_new = |&hint: &_| {
                hint != &context.config.address && context.peers.addresses().all(|it| it != hint)
            };
            for hint in self.address_hints.iter().filter(is_new) {
                context.outbox.send_to_address(hint, self.id, &HostMsg::Discover { join: false });
            }
        }
    }

    /// Proposes the next configuration in each lane led here. Returns whether all lanes have the final configuration.
    fn change_members(&mut self, context: &Context) -> bool {
        let time = self.log_time(context);
        let merged: Vec<_> = self.lanes.iter().map(|lane| &lane.merged_config).collect();
        let logged: Vec<_> = self.lanes.iter().map(|lane| lane.raft.configuration()).collect();
        let step =
            |own: &&Configuration| next_configuration(&self.roster.members, own, &merged, &logged);
        let steps: Vec<_> = logged.iter().map(step).collect();
        let is_settled =
            merged == logged && steps.iter().all(Option::is_none) && self.members_converged();
        for (lane, target) in self.lanes.iter_mut().zip(steps) {
            // Wait until the lane's latest configuration entry is in the merged order. Until then the target membership
            // may be outdated, and would undo that entry.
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
        for waiter in std::mem::take(&mut self.steering.waiters) {
            let roster = self.newest_membership();
            let is_done = match waiter.change {
                MembershipChange::SetLeader(lane, node) => {
                    self.lanes[usize::from(lane)].raft.leader() == Some(node)
                }
                _ => self.members_converged(),
            };
            assert!(roster.generation >= waiter.generation, "the roster has gone back");
            if !roster.reflects_change(&waiter.change) {
                (waiter.done)(Err(Error::Unknown(Reason::Superseded)));
            } else if is_done {
                (waiter.done)(Ok(()));
            } else if waiter.deadline <= context.now {
                (waiter.done)(Err(Error::Unknown(Reason::TimedOut)));
            } else {
                self.steering.waiters.push(waiter);
            }
        }
    }

    /// Whether to ask other members for the current membership, because a removed member may get no more entries.
    fn needs_group_info(&self, own: NodeId) -> bool {
        let is_leaderless = self.lanes.iter().any(|lane| lane.raft.leader().is_none());
        !self.steering.is_removed
            && (self.steering.suspects_removal
                || is_leaderless
                || !self.newest_membership().has_member(own))
    }

    pub(super) fn membership_deadline(&self, context: &Context) -> Time {
        let ask_at = self.needs_group_info(context.node()).then_some(self.steering.next_query_at);
        let waiters = self.steering.waiters.iter().map(|waiter| waiter.deadline);
        self.handover_deadlines(context).chain(waiters).chain(ask_at).fold(NEVER, Time::min)
    }

    pub(super) fn send_group_info(
        &self,
        context: &mut Context,
        work: &mut Backlog,
        sender: &SenderInfo<'_>,
        joins: bool,
    ) {
        let roster = self.newest_membership();
        let has_capacity = work.commands.bytes() < context.config.pending_bytes_max;
        if joins && !roster.has_member(sender.node) && has_capacity {
            self.admit_joiner(context, work, sender);
        }
        let is_untouched =
            |lane: &Lane| lane.raft.term() == Term::ZERO && lane.raft.doubt() != Some(Doubt::Votes);
        let is_founder = self.charter.config.members.address(context.node()).is_some();
        let description = GroupInfo {
            founding: self.charter.clone(),
            roster: roster.clone(),
            may_have_voted: !(is_founder && self.lanes.iter().all(is_untouched)),
            has_converged: self.members_converged() && self.is_membership_current(),
        };
        context.outbox.reply(sender, self.id, &HostMsg::GroupInfo(Box::new(description)));
    }

    fn admit_joiner(&self, context: &mut Context, work: &mut Backlog, joiner: &SenderInfo<'_>) {
        let (node, group) = (joiner.node, self.id);
        let change = MembershipChange::AdmitJoiner(node, joiner.address.into());
        // Validate before proposing: a joining node retries until it is a member, so failing changes would fill the log.
        let tried =
            self.newest_membership().clone().apply(&change, self.charter.config.lanes, |_| false);
        if let Err(error) = tried.and(context.check_address(&joiner.address.into())) {
            return context.warn_throttled(format_args!("{node} cannot join {group}: {error}"));
        }
        let vetoed = context.last_join_veto.clone();
        if let Some(text) = vetoed.take() {
            context.warn_throttled(format_args!("{text}"));
        }
        let done = move |result| {
            if let Err(Error::Rejected(veto @ Reason::Vetoed(_))) = result {
                vetoed.set(Some(format!("{node} cannot join {group}: {veto}")));
            }
        };
        work.commands.push_change(context, PayloadBuf::from_change(&change, None), Box::new(done));
    }

    /// Whether the local membership is probably current. After a restart it is the snapshot's, until a leader commits.
    fn is_membership_current(&self) -> bool {
        let follows = |Lane { raft, committed_term, .. }: &Lane| {
            raft.leader().is_some() && raft.doubt().is_none() && *committed_term == raft.term()
        };
        !self.steering.is_removed && self.lanes.iter().all(follows)
    }

    /// Sends the current membership to a non-member sender, which may have missed its removal.
    pub(super) fn notify_ex_member(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        sender: &SenderInfo<'_>,
    ) {
        if context.now >= self.steering.notify_ex_member_at
            && !self.peers().any(|node| node == sender.node)
        {
            self.steering.notify_ex_member_at = context.now + context.heartbeat_interval;
            self.send_group_info(context, work, sender, false);
        }
    }

    /// Returns when a lane's next Raft tick is due. A removed server ticks only rarely, or it would campaign forever.
    /// It must still tick, because its log may be newer than the report of its removal and make it a voter again.
    pub(super) fn next_tick_at(&self, lane: &Lane) -> Time {
        let is_throttled = self.steering.is_removed && !lane.is_leader();
        lane.raft.deadline().max(if is_throttled { lane.earliest_tick_at } else { Time(0) })
    }

    pub(super) fn tick(&mut self, context: &Context, at: usize) {
        if self.next_tick_at(&self.lanes[at]) <= context.now {
            self.lanes[at].step(context, Input::Tick);
            if self.steering.is_removed {
                self.lanes[at].earliest_tick_at =
                    context.after_election_timeouts(TIMEOUTS_PER_REMOVED_TICK);
            }
        }
    }

    pub(super) fn record_group_info(&mut self, context: &mut Context, description: GroupInfo) {
        let known = (self.newest_membership().generation, self.steering.peer_saw_convergence());
        if (description.roster.generation, description.has_converged) > known {
            self.steering.peer_group_info = Some(description);
            self.roster_changed(context);
        }
    }

    /// Handles a message from a different group with the same ID, which considers this host a member.
    pub(super) fn handle_id_conflict(
        &self,
        context: &mut Context,
        sender: &SenderInfo<'_>,
    ) -> Result<(), Reason> {
        let is_alone = self.roster.members.all().count() == 1 && self.roster.generation == 0;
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

/// Returns the next Raft configuration for a lane, if any. `own` is the lane's current configuration. `merged` and
/// `logged` are all lanes' configurations as of their last merged entries and at the end of their logs.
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
    // If the lane is preparing a change to different voters, cancel it first by requesting the current voters.
    let are_everywhere = merged.iter().all(|it| voters.iter().all(|&node| it.is_member(node)));
    let voters = if are_everywhere && !own.is_staged() { &voters } else { &own.voters };
    Some(raft_config(voters, &members)).filter(|target| target != own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lane_config(voters: &[u64], learners: &[u64]) -> Configuration {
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
        let (old, joined) = (lane_config(&[1, 2, 3], &[]), lane_config(&[1, 2, 3], &[4, 5]));
        let (moved, new) = (lane_config(&[3, 4, 5], &[1, 2]), lane_config(&[3, 4, 5], &[]));
        assert_eq!(next_config(wanted, &old, &old), Some(joined.clone()));
        assert_eq!(next_config(wanted, &joined, &old), None);
        assert_eq!(next_config(wanted, &joined, &joined), Some(moved.clone()));
        assert_eq!(next_config(wanted, &moved, &joined), None);
        assert_eq!(next_config(wanted, &moved, &moved), Some(new.clone()));
        assert_eq!(next_config(wanted, &new, &moved), None);
    }

    #[test]
    fn a_staged_change_is_cancelled_if_other_voters_are_requested() {
        let joined = lane_config(&[1, 2, 3], &[4]);
        let staged = Configuration { voters_next: [2, 3, 4].map(NodeId).into(), ..joined.clone() };
        assert_eq!(next_config("2=b,3=c,4=d", &staged, &joined), None);
        assert_eq!(next_config("1=a,2=b,3=c", &staged, &joined), Some(joined));
    }
}
