//! Forwards admin requests to the group's leader, and returns its answers.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sunstar_base::{GroupId, NodeId, Term};
use sunstar_placement::META;
use sunstar_wire::peer::PeerBody;

use super::{AdminRequests, Caller, LeaderRequest, RequestKind};
use crate::core::Core;
use crate::effects::{AdminAnswer, AdminOutcome};
use crate::host::Host;
use crate::messages::admin::{GroupAnswer, GroupError, GroupRefusal, refusal, unknown_group};
use crate::messages::master::PlacementAnswer;

/// The maximum number of forwarded requests in flight. Beyond it the oldest is dropped, and its sender times out.
const IN_FLIGHT_MAX: usize = 256;

impl AdminRequests {
    /// Passes a leader's reply on to the administrator who asked.
    pub(crate) fn handle_reply(&mut self, core: &mut Core, request: u64, body: &[u8]) {
        let Some((_, pending)) = self.in_flight.remove(&request) else { return };
        let LeaderRequest { ticket, group, kind, .. } = pending;
        let caller = Caller::Local(ticket);
        match kind {
            RequestKind::Group => self.answer_group(core, caller, group, parse_answer(body)),
            RequestKind::Placement => self.answer_placement(core, caller, parse_answer(body)),
        }
    }

    /// Fails the read-only requests sent to an unreachable node. Changes may have begun, so they get no answer.
    pub(crate) fn handle_node_down(&mut self, core: &mut Core, node: NodeId) {
        let lost = self.in_flight.take_if(|_, (to, _)| *to == node);
        for (_, (_, LeaderRequest { ticket, group, kind, is_read_only })) in lost {
            let refusal = leader_unreachable(node, group);
            let caller = Caller::Local(ticket);
            match kind {
                _ if !is_read_only => self.unanswered.push(ticket),
                RequestKind::Group => self.answer_group(core, caller, group, Err(refusal)),
                RequestKind::Placement => self.answer_placement(core, caller, Err(refusal)),
            }
        }
    }

    /// Sends a request to the node that leads its group.
    pub(crate) fn ask_leader(
        &mut self,
        host: &mut Host,
        pending: LeaderRequest,
        operation: &impl Serialize,
    ) -> Result<(), GroupRefusal> {
        let group = pending.group;
        let known = host.core.known_leader(group).ok_or_else(|| unknown_group(group))?;
        let replica = host.index_of(group).and_then(|i| host.replicas[i].raft.leader());
        let leader = replica.unwrap_or(known);
        let body = &serde_json::to_vec(operation).expect("an operation is plain data");
        self.last_request_id += 1;
        let request = self.last_request_id;
        let node = host.core.config.node;
        if leader == node {
            let message = format!("{node} led {group} last, and leads it no longer");
            return Err(refusal(GroupError::NoLeader, message));
        }
        let message = PeerBody::AdminRequest { request, body };
        if !host.core.peers.send_body(leader, group, Term(0), &message) {
            return Err(leader_unreachable(leader, group));
        }
        self.in_flight.insert(request, (leader, pending));
        if self.in_flight.len() > IN_FLIGHT_MAX {
            self.in_flight.pop_first();
        }
        Ok(())
    }

    pub(crate) fn answer_group(
        &mut self,
        core: &mut Core,
        caller: Caller,
        group: GroupId,
        answer: GroupAnswer,
    ) {
        match caller {
            Caller::Local(ticket) => {
                if answer.as_ref().is_err_and(|refusal| refusal.reason == GroupError::NoLeader) {
                    // Look up the leader now, so that the next request can reach it.
                    core.query_location(group);
                }
                self.answers.push(AdminAnswer { ticket, answer: AdminOutcome::Group(answer) });
            }
            Caller::Node(node, request) => send_answer(core, node, group, request, &answer),
        }
    }

    pub(crate) fn answer_placement(
        &mut self,
        core: &mut Core,
        caller: Caller,
        answer: PlacementAnswer,
    ) {
        match caller {
            Caller::Local(ticket) => {
                if answer.as_ref().is_err_and(|refusal| refusal.reason == GroupError::NoLeader) {
                    // Look up the leader now, so that the next request can reach it.
                    core.query_location(META);
                }
                self.answers.push(AdminAnswer { ticket, answer: AdminOutcome::Placement(answer) });
            }
            Caller::Node(node, request) => send_answer(core, node, META, request, &answer),
        }
    }
}

fn leader_unreachable(leader: NodeId, group: GroupId) -> GroupRefusal {
    refusal(GroupError::NoLeader, format!("{leader} led {group} last and cannot be reached"))
}

fn send_answer(core: &mut Core, to: NodeId, group: GroupId, request: u64, answer: &impl Serialize) {
    let body = &serde_json::to_vec(answer).expect("an answer is plain data");
    core.peers.send_body(to, group, Term(0), &PeerBody::AdminReply { request, body });
}

fn parse_answer<T: DeserializeOwned>(body: &[u8]) -> Result<T, GroupRefusal> {
    serde_json::from_slice(body).unwrap_or_else(|error| {
        Err(refusal(GroupError::Invalid, format!("the leader's answer: {error}")))
    })
}
