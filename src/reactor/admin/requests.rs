//! Takes a request to the leader that decides it, and the answer back.

use serde::Serialize;
use serde::de::DeserializeOwned;
use sunstar_base::{GroupId, NodeId, Term, Time};
use sunstar_placement::META;
use sunstar_wire::peer::PeerBody;

use super::words::{
    GroupAnswer, GroupOperation, GroupReason, GroupRefusal, refusal, unknown_group,
};
use super::{Asked, Asker, Question};
use crate::Reactor;
use crate::effects::{AdminAnswer, AdminOutcome};
use crate::master::words::{MasterRequest, PlacementAnswer};

/// Requests that may wait for another node's answer; whoever asked gives up by himself.
const WAITING_MAX: usize = 256;

impl Reactor {
    /// This node's administrator asks.
    pub(crate) fn administer(
        &mut self,
        now: Time,
        ticket: u64,
        group: GroupId,
        operation: &GroupOperation,
    ) {
        let leads = self.position(group).is_some_and(|i| self.replicas[i].is_leader());
        let answer = if leads {
            self.operate(now, group, operation)
        } else {
            let only_reads = *operation == GroupOperation::Members {};
            let question = Question { ticket, group, asked: Asked::Group, only_reads };
            match self.ask_leader(question, operation) {
                Ok(()) => return,
                Err(refusal) => Err(refusal),
            }
        };
        self.answer_admin(Asker::Here(ticket), group, answer);
    }

    /// Another node's administrator asks.
    pub(crate) fn admin_requested(
        &mut self,
        now: Time,
        from: NodeId,
        group: GroupId,
        request: u64,
        body: &[u8],
    ) {
        if group == META
            && let Some(asked) = master_request_of(body)
        {
            return self.ask_master(now, Asker::Node(from, request), asked);
        }
        let answer = match serde_json::from_slice(body) {
            Ok(operation) => self.operate(now, group, &operation),
            Err(error) => Err(refusal(GroupReason::Invalid, error.to_string())),
        };
        self.answer_admin(Asker::Node(from, request), group, answer);
    }

    /// A leader answers.
    pub(crate) fn admin_replied(&mut self, request: u64, body: &[u8]) {
        let Some((_, question)) = self.administration.waiting.remove(&request) else { return };
        let Question { ticket, group, asked, .. } = question;
        match asked {
            Asked::Group => self.answer_admin(Asker::Here(ticket), group, answer_of(body)),
            Asked::Placement => self.placement_answered(ticket, answer_of(body)),
        }
    }

    /// Refuses the reads that a lost node was to answer. Its changes may have begun, so they run out of time.
    pub(crate) fn admin_contact_lost(&mut self, node: NodeId) {
        let waiting = &mut self.administration.waiting;
        let lost: Vec<_> =
            waiting.extract_if(.., |_, (to, it)| *to == node && it.only_reads).collect();
        for (_, (_, Question { ticket, group, asked, .. })) in lost {
            let refusal = out_of_reach(node, group);
            match asked {
                Asked::Group => self.answer_admin(Asker::Here(ticket), group, Err(refusal)),
                Asked::Placement => self.placement_answered(ticket, Err(refusal)),
            }
        }
    }

    /// Sends a request to whoever leads its group.
    pub(crate) fn ask_leader(
        &mut self,
        question: Question,
        operation: &impl Serialize,
    ) -> Result<(), GroupRefusal> {
        let group = question.group;
        let known = self.core.known_leader(group).ok_or_else(|| unknown_group(group))?;
        let replica = self.position(group).and_then(|i| self.replicas[i].raft.leader());
        let leader = replica.unwrap_or(known);
        let body = &serde_json::to_vec(operation).expect("an operation is plain data");
        let administration = &mut self.administration;
        administration.numbered += 1;
        let request = administration.numbered;
        let node = self.core.config.node;
        if leader == node {
            let message = format!("{node} led {group} last, and leads it no longer");
            return Err(refusal(GroupReason::NoLeader, message));
        }
        if !self.core.peers.send_body(
            leader,
            group,
            Term(0),
            &PeerBody::AdminRequest { request, body },
        ) {
            return Err(out_of_reach(leader, group));
        }
        administration.waiting.insert(request, (leader, question));
        if administration.waiting.len() > WAITING_MAX {
            administration.waiting.pop_first();
        }
        Ok(())
    }

    fn answer_admin(&mut self, asker: Asker, group: GroupId, answer: GroupAnswer) {
        match asker {
            Asker::Here(ticket) => {
                let lost = |refusal: &GroupRefusal| refusal.reason == GroupReason::NoLeader;
                if answer.as_ref().is_err_and(lost) {
                    // For the next time it is asked.
                    self.inquire(group);
                }
                let answer = AdminOutcome::Group(answer);
                self.administration.answers.push(AdminAnswer { ticket, answer });
            }
            Asker::Node(node, request) => {
                let body = &serde_json::to_vec(&answer).expect("an answer is plain data");
                let reply = PeerBody::AdminReply { request, body };
                self.core.peers.send_body(node, group, Term(0), &reply);
            }
        }
    }

    pub(crate) fn answer_placement(&mut self, asker: Asker, answer: PlacementAnswer) {
        match asker {
            Asker::Here(ticket) => self.placement_answered(ticket, answer),
            Asker::Node(node, request) => {
                let body = &serde_json::to_vec(&answer).expect("an answer is plain data");
                let reply = PeerBody::AdminReply { request, body };
                self.core.peers.send_body(node, META, Term(0), &reply);
            }
        }
    }

    /// The shard master's answer, for this node's administrator.
    fn placement_answered(&mut self, ticket: u64, answer: PlacementAnswer) {
        if answer.as_ref().is_err_and(|refused| refused.reason == GroupReason::NoLeader) {
            // For the next time it is asked.
            self.inquire(META);
        }
        let answer = AdminOutcome::Placement(answer);
        self.administration.answers.push(AdminAnswer { ticket, answer });
    }
}

fn out_of_reach(leader: NodeId, group: GroupId) -> GroupRefusal {
    refusal(GroupReason::NoLeader, format!("{leader} led {group} last and cannot be reached"))
}

/// What a node asks of the shard master, in either form.
fn master_request_of(body: &[u8]) -> Option<MasterRequest> {
    let bare = serde_json::from_slice(body)
        .map(|operation| MasterRequest::Govern { author: None, operation });
    bare.or_else(|_| serde_json::from_slice(body)).ok()
}

/// What a leader answers.
fn answer_of<T: DeserializeOwned>(body: &[u8]) -> Result<T, GroupRefusal> {
    serde_json::from_slice(body).unwrap_or_else(|error| {
        Err(refusal(GroupReason::Invalid, format!("the leader's answer: {error}")))
    })
}
