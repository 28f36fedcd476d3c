//! A message's way in: check its address, compare terms, then pass it to its handler.

use std::cmp::Ordering;

use sunstar_base::{Micros, Term, Time};

use super::forwarding::Forwarded;
use super::replication::{Acknowledged, Heard, Rejection};
use super::{Message, MessageBody, Output, Raft};

impl Raft {
    /// Takes a message in. Source: Raft, figure 2, "Rules for servers"; what differs with pre-vote
    /// and check-quorum is etcd's `Step`.
    pub(super) fn receive(&mut self, now: Time, message: Message, output: &mut Output) {
        if let MessageBody::Survey { request } = message.body
            && message.from == self.config.node
        {
            return self.handle_life_token(request, output);
        }
        if !self.is_admissible(&message) {
            return;
        }
        if let Some(life) = &mut self.life {
            life.hear(now, &message);
        }
        self.note_contact(now, message.from);
        self.wake(now);
        if self.is_abdication(&message) {
            self.leader_lost(now, output);
        }
        match message.term.cmp(&self.hard_state.term) {
            Ordering::Less if message.body.outlives_its_term() => {}
            Ordering::Less if self.config.counts_stale(&message) => {}
            Ordering::Less if self.config.ignores_stale(&message.body) => return,
            Ordering::Less => return self.answer_lower_term(now, &message, output),
            Ordering::Greater => {
                if self.is_undisturbed_by(now, &message) {
                    return self.answer_disturber(now, message.from, output);
                }
                if self.config.adopts_term_of(&message.body) {
                    let leader = message.body.is_from_leader().then_some(message.from);
                    self.adopt_term(now, message.term, leader, output);
                }
            }
            Ordering::Equal if self.is_promised_to_another(now, &message) => return,
            Ordering::Equal => {}
        }
        self.dispatch(now, message, output);
    }

    fn dispatch(&mut self, now: Time, message: Message, output: &mut Output) {
        let Message { from, term, body, .. } = message;
        match body {
            MessageBody::PreVote { last_index, last_term } => {
                self.handle_pre_vote(from, term, (last_index, last_term), output);
            }
            MessageBody::PreVoteResponse { granted } => {
                self.handle_pre_vote_response(now, from, term, granted, output);
            }
            MessageBody::Vote { last_index, last_term, .. } => {
                self.handle_vote(now, from, (last_index, last_term), output);
            }
            MessageBody::VoteResponse { granted } => {
                self.handle_vote_response(now, from, granted, output);
            }
            MessageBody::Append { previous_index, previous_term, commit_index, entries } => {
                let place = (previous_index, previous_term);
                self.handle_append(now, from, place, commit_index, entries, output);
            }
            MessageBody::AppendResponse { match_index, provisional, partial } => {
                let what = Acknowledged { match_index, provisional, partial };
                self.handle_append_response(now, from, what, output);
            }
            MessageBody::AppendReject { rejected_index, hint_index, hint_term, provisional } => {
                let rejection = Rejection { rejected_index, hint_index, hint_term, provisional };
                self.handle_append_reject(now, from, rejection, output);
            }
            MessageBody::Heartbeat { commit_index, round } => {
                self.handle_heartbeat(now, from, commit_index, round, output);
            }
            MessageBody::HeartbeatResponse {
                round,
                commit_index,
                promised,
                clock,
                provisional,
            } => {
                let answer = Heard { round, commit_index, promised, clock, provisional };
                self.handle_heartbeat_response(now, from, answer, output);
            }
            MessageBody::ReadIndex { request } => {
                self.handle_read_index(now, from, request, output);
            }
            MessageBody::ReadIndexResponse { request, index } => {
                self.handle_read_index_response(from, request, index, output);
            }
            MessageBody::TimeoutNow => self.handle_timeout_now(now, from, output),
            MessageBody::Propose { request, kind, payload } => {
                let forwarded = Forwarded { from, request, kind, payload };
                self.handle_propose(term, forwarded, output);
            }
            MessageBody::ProposeResponse { request, result } => {
                self.handle_propose_response(now, from, request, result, output);
            }
            MessageBody::WhoLeads => self.show_leadership(now, from, output),
            MessageBody::Survey { request } => self.handle_survey(from, request, output),
            MessageBody::SurveyResponse { request, standing } => {
                self.handle_survey_response(now, (from, term), request, standing, output);
            }
        }
    }

    /// Whether a message can be meant for this replica at all.
    ///
    /// A sender outside the configuration is heard: this replica's own configuration may be the
    /// one that is out of date. Whoever counts answers looks at the configuration.
    fn is_admissible(&self, message: &Message) -> bool {
        let own_vote = matches!(message.body, MessageBody::VoteResponse { .. });
        let node = self.config.node;
        message.to == node && (message.from != node || own_vote) && message.term <= TERM_MAX
    }

    /// Tells a sender that it is behind. A leader or candidate that was cut off for a while frees
    /// itself by it; without an answer a group with pre-vote can stay leaderless for ever
    /// (etcd#8501).
    fn answer_lower_term(&mut self, now: Time, message: &Message, output: &mut Output) {
        let body = match message.body {
            MessageBody::WhoLeads => return self.show_leadership(now, message.from, output),
            MessageBody::PreVote { .. } => MessageBody::PreVoteResponse { granted: false },
            MessageBody::Vote { .. } => MessageBody::VoteResponse { granted: false },
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. } => {
                let commit_index = self.log.commit_index();
                MessageBody::HeartbeatResponse {
                    round: 0,
                    commit_index,
                    promised: Micros(0),
                    clock: now,
                    provisional: self.answers_provisionally(),
                }
            }
            MessageBody::ReadIndex { request } => {
                MessageBody::ReadIndexResponse { request, index: None }
            }
            _ => return,
        };
        output.messages_after_durable.push(self.message(message.from, body));
    }
}

/// The highest term that a message can bring. Elections raise terms one by one, so none comes near it, and
/// what is left above is room for every election that is still to come.
const TERM_MAX: Term = Term(u64::MAX >> 1);
