//! The shard master's leader: proposes shard map changes, answers their requesters, and announces each new map.

use sunstar_base::{Term, Time};
use sunstar_placement::{Command, META};
use sunstar_wire::movement::{Message, Order};
use sunstar_wire::peer::PeerBody;

use super::ShardMasterService;
use super::leader::ProposedRequest;
use super::map::resend_migration_progress;
use super::views::slot_changes;
use crate::admin::{AdminCaller, AdminRequestToLeader, AdminRequests, RequestKind};
use crate::convert::map::{decode_command, encode_command_with_author, encode_map};
use crate::host::Host;
use crate::messages::admin::{GroupError, new_refusal};
use crate::messages::master::{
    GroupProgress, MasterRequest, PlacementView, convert_master_refusal,
};
use crate::movement::SlotMover;
use crate::movement::paths::{MessageOrigin, Route};
use crate::state::ReplicaIndex;
use crate::state::clients::proposed::PendingProposal;
use crate::state::master::MasterDecision;
use crate::users::state::AclUserReplicator;

impl ShardMasterService {
    /// Handles a request to the shard master, or forwards it to the leader of group 0.
    pub(crate) fn handle_request(
        &mut self,
        host: &mut Host,
        admin: &mut AdminRequests,
        users: &mut AclUserReplicator,
        now: Time,
        caller: AdminCaller,
        request: MasterRequest,
    ) {
        let leader = host.index_of(META).filter(|&i| host.replicas[i].is_trusted_leader());
        let is_read_only =
            matches!(&request, MasterRequest::Govern { operation, .. } if operation.is_query());
        let kind = RequestKind::ShardMaster;
        let leader_request =
            |ticket| AdminRequestToLeader { ticket, group: META, kind, is_read_only };
        self.sends_reports |=
            matches!((caller, &request), (AdminCaller::Local(_), MasterRequest::State { .. }));
        let result = match (leader, caller, request) {
            (Some(i), _, MasterRequest::Govern { author, operation }) => {
                self.submit_request(host, now, i, ProposedRequest { caller, operation }, author)
            }
            (Some(i), _, MasterRequest::SetUsers(table)) => host.replicas[i]
                .check_upgraded()
                .and_then(|()| users.propose(host, now, i, caller, &table)),
            (Some(_), _, MasterRequest::Attribute { group, author, is_withdrawn }) => {
                self.leader.record_change_author(now, group, author, is_withdrawn);
                let view = PlacementView::default();
                return admin.answer_placement_request(&mut host.core, caller, Ok(view));
            }
            (Some(i), _, MasterRequest::Report { node, load }) => {
                let forecast = self.handle_load_report(host, now, i, node, load).map(Box::new);
                let view = PlacementView { forecast, ..PlacementView::default() };
                return admin.answer_placement_request(&mut host.core, caller, Ok(view));
            }
            (Some(i), _, MasterRequest::State { node, state }) => {
                let outlook = self.handle_state_report(host, now, i, node, *state).map(Box::new);
                let view = PlacementView { outlook, ..PlacementView::default() };
                return admin.answer_placement_request(&mut host.core, caller, Ok(view));
            }
            (None, AdminCaller::Local(ticket), request) => {
                admin.ask_leader(host, leader_request(ticket), &request)
            }
            (None, AdminCaller::OtherNode(..), _) => {
                let message = format!("{} does not lead the meta group", host.core.config.node);
                Err(new_refusal(GroupError::NoLeader, message))
            }
        };
        if let Err(refusal) = result {
            admin.answer_placement_request(&mut host.core, caller, Err(refusal));
        }
    }

    /// Handles a data group's message to the shard master: a query for a map epoch, a report of its migration progress
    /// or its slots, or a manual membership change.
    pub(crate) fn handle_group_message(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        i: ReplicaIndex,
        origin: Option<MessageOrigin>,
        message: &Message<'_>,
    ) {
        let replica = &host.replicas[i];
        if replica.is_quarantined() || replica.awaits_slots_after_recovery(&host.core) {
            return;
        }
        match *message {
            Message::TransitionWanted { group, epoch } => {
                let Some(master) = &host.replicas[i].shard_master.master else { return };
                let Some((gained_slots, lost_slots)) = slot_changes(master, group, epoch) else {
                    return;
                };
                let transition = Message::Transition { epoch, gained_slots, lost_slots };
                let route = origin.map_or(Route::LastKnown, |origin| Route::ViaNode(origin.node));
                movement.send_message(host, now, META, group, route, &transition);
            }
            Message::Progress { group, epoch, members_epoch, incoming, outgoing }
                if self.leader.term.is_some() =>
            {
                let (arriving, leaving) = (incoming, outgoing);
                let progress = GroupProgress { epoch, members_epoch, arriving, leaving };
                let known = self.leader.group_progress.entry(group).or_insert(progress);
                // Progress reports may arrive out of order, so an older one must not replace a newer one.
                if progress.is_later_than(known) {
                    *known = progress;
                }
                // A version upgrade may have been waiting only for this group's report.
                host.schedule_replica(i);
            }
            Message::Inventory(ref answer) => self.handle_inventory(host, movement, now, i, answer),
            // A group's leader reports a manual change. Accept only changes of the group's members or leader.
            Message::DoneByHand { command }
                if let Ok(ref command) = decode_command(command)
                    && let Command::SetMembers { group, .. } | Command::SetLeader { group, .. } =
                        *command =>
            {
                let author = self.leader.last_change_author(now, group);
                let order = Order::Govern { command: &encode_command_with_author(command, author) };
                if let Err(refused) = host.propose_control(now, i, &order) {
                    tracing::debug!(refused.message, "the map does not take note now");
                }
            }
            _ => {}
        }
    }

    /// Resends the map to the nodes that have not confirmed it, if that is due.
    pub(crate) fn resend_map(&mut self, host: &mut Host, movement: &mut SlotMover, now: Time) {
        if self.leader.resend_map_at.is_some_and(|at| at <= now)
            && let Some(i) = host.index_of(META)
        {
            self.distribute_map(host, movement, now, i);
        }
    }

    /// Proposes the shard master's first map, if group 0 is led here and has none yet.
    pub(crate) fn bootstrap_master(&mut self, host: &mut Host, now: Time) {
        let Some(i) = host.index_of(META) else { return };
        let replica = &host.replicas[i];
        let term = replica.raft.term();
        let wanted = replica.needs_processing
            && replica.is_trusted_leader()
            && replica.shard_master.master.is_none();
        if !wanted || self.leader.bootstrap_term == Some(term) || host.core.persistence.is_full() {
            return;
        }
        let map = encode_map(&self.bootstrap_map(&host.core));
        let auto_rebalance = self.auto_balance_at_bootstrap;
        if host.propose_control(now, i, &Order::FoundMaster { map: &map, auto_rebalance }).is_ok() {
            self.leader.bootstrap_term = Some(term);
        }
    }

    /// After group 0 applied entries: answers requests, and sends the map to nodes that have an older one.
    pub(crate) fn on_entries_applied(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        admin: &mut AdminRequests,
        users: &mut AclUserReplicator,
        now: Time,
        i: ReplicaIndex,
    ) {
        if host.replicas[i].group != META {
            return;
        }
        let replica = &mut host.replicas[i];
        let decisions = std::mem::take(&mut replica.shard_master.applied_results);
        let leads = replica.is_trusted_leader().then(|| replica.raft.term());
        if self.leader.update_term(leads) {
            resend_migration_progress(host, movement);
        }
        self.answer_applied_requests(host, admin, now, i, &decisions);
        self.update_reconciliation(host, now, i, &decisions);
        users.on_entries_applied(host, admin, now, i, &decisions);
        let replica = &host.replicas[i];
        if let Some(master) = replica.shard_master.master.as_deref() {
            self.leader.schedule_idle_group_check(&host.core, now, master.map());
            if users.is_propagating() {
                users.set_groups_without_slots(self.leader.empty_groups(master.map()));
            }
        }
        self.distribute_map(host, movement, now, i);
    }

    /// Answers the admin requests whose log entries were applied, or overwritten by another leader.
    fn answer_applied_requests(
        &mut self,
        host: &mut Host,
        admin: &mut AdminRequests,
        now: Time,
        i: ReplicaIndex,
        decisions: &[MasterDecision],
    ) {
        let applied = host.replicas[i].applied_index();
        while let Some(awaited) = self.leader.proposed_requests.take_upto(applied) {
            let PendingProposal { term, index, waiter: ProposedRequest { caller, operation } } =
                awaited;
            let wall = host.replicas[i].log_time(&host.core, now);
            let found = decisions.iter().find(|it| (it.term, it.index) == (term, index));
            let master = &host.replicas[i].shard_master.master;
            let answer = match (found.map(|it| &it.result), master) {
                (Some(Ok(_)), Some(master)) => {
                    let plan_status = || self.leader.plan_status(host, now, wall, i);
                    self.leader.placement_answer(master, &operation, plan_status)
                }
                (Some(Err(refused)), _) => Err(convert_master_refusal(refused)),
                _ => {
                    let message = "another node took over; nothing was done here";
                    Err(new_refusal(GroupError::NoLeader, message))
                }
            };
            admin.answer_placement_request(&mut host.core, caller, answer);
        }
    }

    /// Passes the newest map to this node and, on the leader, to all nodes that are up.
    fn distribute_map(
        &mut self,
        host: &mut Host,
        movement: &mut SlotMover,
        now: Time,
        i: ReplicaIndex,
    ) {
        self.leader.resend_map_at = None;
        let replica = &host.replicas[i];
        let master = replica.shard_master.master.as_ref();
        let Some(master) = master.filter(|_| !replica.is_quarantined()) else { return };
        let epoch = master.map().epoch;
        let nodes = self.leader.nodes_to_sync(now, epoch, &host.core.peers);
        if nodes.is_empty() && self.newest_epoch(&host.core) >= epoch {
            return;
        }
        let bytes = encode_map(master.map());
        self.receive_map(host, movement, now, epoch, &bytes);
        for node in nodes {
            let body = PeerBody::Map { epoch, body: &bytes };
            if host.core.peers.send_body(node, META, Term(0), &body) {
                self.leader.record_map_sent(node, epoch, now);
            }
        }
    }
}
