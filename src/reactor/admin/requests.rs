//! Takes a request to the leader that decides it, and the answer back.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sunstar_base::{GroupId, NodeId, Term};
use sunstar_placement::META;
use sunstar_wire::peer::PeerBody;

use super::{Administration, Asked, Asker, Question};
use crate::core::Core;
use crate::effects::{AdminAnswer, AdminOutcome};
use crate::host::Host;
use crate::messages::admin::{GroupAnswer, GroupReason, GroupRefusal, refusal, unknown_group};
use crate::messages::master::PlacementAnswer;

/// The most requests that wait for another node's answer. The oldest is dropped, and its sender
/// times out.
const WAITING_MAX: usize = 256;

impl Administration {
    /// Passes a leader's reply on to the administrator who asked.
    pub(crate) fn replied(&mut self, core: &mut Core, request: u64, body: &[u8]) {
        let Some((_, question)) = self.waiting.remove(&request) else { return };
        let Question { ticket, group, asked, .. } = question;
        match asked {
            Asked::Group => self.answer_group(core, Asker::Here(ticket), group, answer_of(body)),
            Asked::Placement => self.placement_answered(core, ticket, answer_of(body)),
        }
    }

    /// Refuses the reads that a lost node was to answer. Changes sent to it may have begun, so they
    /// are given up without an answer.
    pub(crate) fn contact_lost(&mut self, core: &mut Core, node: NodeId) {
        let lost = self.waiting.take_if(|_, (to, _)| *to == node);
        for (_, (_, Question { ticket, group, asked, only_reads })) in lost {
            let refusal = out_of_reach(node, group);
            match asked {
                _ if !only_reads => self.unanswered.push(ticket),
                Asked::Group => self.answer_group(core, Asker::Here(ticket), group, Err(refusal)),
                Asked::Placement => self.placement_answered(core, ticket, Err(refusal)),
            }
        }
    }

    /// Sends a request to the node that leads its group.
    pub(crate) fn ask_leader(
        &mut self,
        host: &mut Host,
        question: Question,
        operation: &impl Serialize,
    ) -> Result<(), GroupRefusal> {
        let group = question.group;
        let known = host.core.known_leader(group).ok_or_else(|| unknown_group(group))?;
        let replica = host.position(group).and_then(|i| host.replicas[i].raft.leader());
        let leader = replica.unwrap_or(known);
        let body = &serde_json::to_vec(operation).expect("an operation is plain data");
        self.numbered += 1;
        let request = self.numbered;
        let node = host.core.config.node;
        if leader == node {
            let message = format!("{node} led {group} last, and leads it no longer");
            return Err(refusal(GroupReason::NoLeader, message));
        }
        if !host.core.peers.send_body(
            leader,
            group,
            Term(0),
            &PeerBody::AdminRequest { request, body },
        ) {
            return Err(out_of_reach(leader, group));
        }
        self.waiting.insert(request, (leader, question));
        if self.waiting.len() > WAITING_MAX {
            self.waiting.pop_first();
        }
        Ok(())
    }

    pub(crate) fn answer_group(
        &mut self,
        core: &mut Core,
        asker: Asker,
        group: GroupId,
        answer: GroupAnswer,
    ) {
        match asker {
            Asker::Here(ticket) => {
                let lost = |refusal: &GroupRefusal| refusal.reason == GroupReason::NoLeader;
                if answer.as_ref().is_err_and(lost) {
                    // Finds the leader for the next request.
                    core.inquire(group);
                }
                let answer = AdminOutcome::Group(answer);
                self.answers.push(AdminAnswer { ticket, answer });
            }
            Asker::Node(node, request) => {
                let body = &serde_json::to_vec(&answer).expect("an answer is plain data");
                let reply = PeerBody::AdminReply { request, body };
                core.peers.send_body(node, group, Term(0), &reply);
            }
        }
    }

    pub(crate) fn answer_placement(
        &mut self,
        core: &mut Core,
        asker: Asker,
        answer: PlacementAnswer,
    ) {
        match asker {
            Asker::Here(ticket) => self.placement_answered(core, ticket, answer),
            Asker::Node(node, request) => {
                let body = &serde_json::to_vec(&answer).expect("an answer is plain data");
                let reply = PeerBody::AdminReply { request, body };
                core.peers.send_body(node, META, Term(0), &reply);
            }
        }
    }

    /// Passes the shard master's answer to this node's administrator.
    fn placement_answered(&mut self, core: &mut Core, ticket: u64, answer: PlacementAnswer) {
        if answer.as_ref().is_err_and(|refused| refused.reason == GroupReason::NoLeader) {
            // Finds the leader for the next request.
            core.inquire(META);
        }
        let answer = AdminOutcome::Placement(answer);
        self.answers.push(AdminAnswer { ticket, answer });
    }
}

fn out_of_reach(leader: NodeId, group: GroupId) -> GroupRefusal {
    refusal(GroupReason::NoLeader, format!("{leader} led {group} last and cannot be reached"))
}

/// Parses a leader's reply.
fn answer_of<T: DeserializeOwned>(body: &[u8]) -> Result<T, GroupRefusal> {
    serde_json::from_slice(body).unwrap_or_else(|error| {
        Err(refusal(GroupReason::Invalid, format!("the leader's answer: {error}")))
    })
}
