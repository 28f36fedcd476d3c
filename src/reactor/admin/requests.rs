//! Forwards admin requests to the group's leader, and returns its answers.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sunstar_base::{GroupId, NodeId, Term};
use sunstar_placement::META;
use sunstar_wire::peer::PeerBody;

use super::{AdminCaller, AdminRequestToLeader, AdminRequests, RequestKind};
use crate::core::CoreState;
use crate::effects::{AdminAnswer, AdminOutcome};
use crate::host::Host;
use crate::messages::admin::{
    GroupAnswer, GroupError, GroupRefusal, new_refusal, unknown_group_refusal,
};
use crate::messages::master::PlacementAnswer;

/// The maximum number of forwarded requests in flight. Beyond it the oldest is dropped, and its sender times out.
const IN_FLIGHT_MAX: usize = 256;

impl AdminRequests {
    /// Passes a leader's reply on to the administrator who asked.
    pub(crate) fn handle_reply(&mut self, core: &mut CoreState, request: u64, body: &[u8]) {
        let Some((_, pending)) = self.sent_to_leaders.remove(&request) else { return };
        let AdminRequestToLeader { ticket, group, kind, .. } = pending;
        let caller = AdminCaller::Local(ticket);
        match kind {
            RequestKind::Group => {
                self.answer_group_request(core, caller, group, parse_leader_response(body));
            }
            RequestKind::ShardMaster => {
                self.answer_placement_request(core, caller, parse_leader_response(body));
            }
        }
    }

    /// Fails the read-only requests sent to an unreachable node. Changes may have begun, so they get no answer.
    pub(crate) fn handle_node_down(&mut self, core: &mut CoreState, node: NodeId) {
        let lost = self.sent_to_leaders.take_if(|_, (to, _)| *to == node);
        for (_, (_, AdminRequestToLeader { ticket, group, kind, is_read_only })) in lost {
            let refusal = leader_unreachable(node, group);
            let caller = AdminCaller::Local(ticket);
            match kind {
                _ if !is_read_only => self.unanswered_tickets.push(ticket),
                RequestKind::Group => self.answer_group_request(core, caller, group, Err(refusal)),
                RequestKind::ShardMaster => {
                    self.answer_placement_request(core, caller, Err(refusal));
                }
            }
        }
    }

    /// Sends a request to the node that leads its group.
    pub(crate) fn ask_leader(
        &mut self,
        host: &mut Host,
        pending: AdminRequestToLeader,
        operation: &impl Serialize,
    ) -> Result<(), GroupRefusal> {
        let group = pending.group;
        let known = host.core.known_leader(group).ok_or_else(|| unknown_group_refusal(group))?;
        let replica = host.index_of(group).and_then(|i| host.replicas[i].raft.leader());
        let leader = replica.unwrap_or(known);
        let body = &serde_json::to_vec(operation).expect("an operation is plain data");
        self.last_ticket += 1;
        let request = self.last_ticket;
        let node = host.core.config.node;
        if leader == node {
            let message = format!("{node} led {group} last, and leads it no longer");
            return Err(new_refusal(GroupError::NoLeader, message));
        }
        let message = PeerBody::AdminRequest { request, body };
        if !host.core.peers.send_body(leader, group, Term(0), &message) {
            return Err(leader_unreachable(leader, group));
        }
        self.sent_to_leaders.insert(request, (leader, pending));
        if self.sent_to_leaders.len() > IN_FLIGHT_MAX {
            self.sent_to_leaders.pop_first();
        }
        Ok(())
    }

    pub(crate) fn answer_group_request(
        &mut self,
        core: &mut CoreState,
        caller: AdminCaller,
        group: GroupId,
        answer: GroupAnswer,
    ) {
        self.answer(core, caller, group, answer, AdminOutcome::Group);
    }

    fn answer<T: Serialize>(
        &mut self,
        core: &mut CoreState,
        caller: AdminCaller,
        group: GroupId,
        answer: Result<T, GroupRefusal>,
        to_outcome: fn(Result<T, GroupRefusal>) -> AdminOutcome,
    ) {
        match caller {
            AdminCaller::Local(ticket) => {
                if answer.as_ref().is_err_and(|refusal| refusal.reason == GroupError::NoLeader) {
                    // Look up the leader now, so that the next request can reach it.
                    core.query_location(group);
                }
                self.answers.push(AdminAnswer { ticket, answer: to_outcome(answer) });
            }
            AdminCaller::OtherNode(node, request) => {
                let body = &serde_json::to_vec(&answer).expect("an answer is plain data");
                core.peers.send_body(node, group, Term(0), &PeerBody::AdminReply { request, body });
            }
        }
    }

    pub(crate) fn answer_placement_request(
        &mut self,
        core: &mut CoreState,
        caller: AdminCaller,
        answer: PlacementAnswer,
    ) {
        self.answer(core, caller, META, answer, AdminOutcome::ShardMaster);
    }
}

fn leader_unreachable(leader: NodeId, group: GroupId) -> GroupRefusal {
    new_refusal(GroupError::NoLeader, format!("{leader} led {group} last and cannot be reached"))
}

fn parse_leader_response<T: DeserializeOwned>(body: &[u8]) -> Result<T, GroupRefusal> {
    serde_json::from_slice(body).unwrap_or_else(|error| {
        Err(new_refusal(GroupError::Invalid, format!("the leader's answer: {error}")))
    })
}
