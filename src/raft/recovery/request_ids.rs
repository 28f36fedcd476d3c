//! Keeps request IDs distinct across restarts, for a host that supplies no random number at each start.
//!
//! Forwarded proposals, forwarded reads and surveys carry request IDs. If two *runs* of a replica (from one start
//! to the next) used the same IDs, the leader would drop new proposals as duplicates, and a late response could
//! match the wrong request. A replica is deterministic, so two runs with the same disk, seed and time differ only
//! if the first run changes the disk before it sends a request.
//!
//! ```text
//!   start: IDs are derived from the stored hard state H
//!   first request ──▶ held ──▶ a later hard state than H is durable ──▶ requests are sent without delay
//! ```
//!
//! - Usually the term has risen since the start, and nothing more is written.
//! - Otherwise the vote is replaced by a *restart marker*: a reserved node ID that counts the runs within a term. Only a
//!   follower that knows its leader does so. That term's election is over, and a marker is a vote for no node.
//! - The replica learns that the write is durable from a message to itself in `Output::messages_after_durable`.
//!
//! The hard state never returns to an earlier value, so no two runs that sent a request started from the same one.
//! Their IDs then collide no more often than random ones, once in 2³².
//!
//! # A disk that lost its hard state
//! After `Doubt::Votes` or `Doubt::Blank` the counter is lost too. Therefore the IDs also depend on the seed, the
//! stored log, the clock, and the terms, log positions and read rounds received from leaders. A survey gets a new
//! ID once a leader is known, and a forwarded command is `Done` only if the committed entry has its checksum.
//!
//! A run that repeats an earlier one in all these inputs can still accept a delayed response to that run: a read is then
//! stale, or recovery ends early. The likeliest case is a wiped replica that receives responses from the group's bootstrap
//! before any leader's message. A different seed or start time rules this out, as does `Raft::with_life`.

use sunstar_base::{NodeId, Term, Time};

use crate::state::{RUN_ID_SHIFT, Raft, RequestGate, hash_u64s, next_restart_counter_vote};
use crate::types::{MessageBody, Output};

impl Raft {
    /// Chooses the first ID of forwarded proposals and reads, unless it is already chosen.
    pub(crate) fn init_request_ids(&mut self, now: Time) {
        let source = self.request_id_source.as_mut().filter(|source| !source.has_chosen_first_id);
        let Some(source) = source else { return };
        source.has_chosen_first_id = true;
        self.last_forwarded_read_id =
            hash_u64s([source.id_seed, now.0]) >> u32::BITS << RUN_ID_SHIFT;
        self.forwarding.set_first_request_id(self.last_forwarded_read_id);
    }

    /// Sends a request to the leader. Rule: the request waits until no restart can reuse its ID. Otherwise a late
    /// response could match a different request, and confirm a stale read.
    pub(crate) fn send_to_leader(
        &mut self,
        leader: NodeId,
        body: MessageBody,
        output: &mut Output,
    ) {
        assert_eq!(self.leader(), Some(leader), "{body:?} is not for the leader");
        let gate = self.request_id_source.as_mut().and_then(|source| source.request_gate.take());
        let Some(mut gate) = gate else { return self.send(leader, body, output) };
        if self.hard_state == gate.initial_hard_state {
            self.hard_state.vote = Some(next_restart_counter_vote(self.hard_state.vote));
            output.hard_state = Some(self.hard_state);
        }
        let request = self.build_message(leader, body);
        gate.requests_awaiting_sync.push(request);
        // To learn when the hard state is durable, the replica queues a message to itself, which is sent only after the
        // write. It does so for every request, because such a message may be lost.
        let sync_message = MessageBody::Survey { request: gate.durable_signal_message_id };
        output.messages_after_durable.push(self.build_message(self.config.node, sync_message));
        self.request_id_source.as_mut().expect("it was unrecorded").request_gate = Some(gate);
    }

    /// Sends the requests that were held back until the new hard state is on disk. The replica learns that from a
    /// message to itself, which is delivered only after the write.
    pub(crate) fn handle_hard_state_synced(&mut self, sync_id: u64, output: &mut Output) {
        self.release_requests_if(|gate| gate.durable_signal_message_id == sync_id, output);
    }

    /// Sends the held-back requests once an entry of a new `term` is durable: a restart can then not reuse their IDs.
    pub(crate) fn release_requests_on_new_term(&mut self, term: Term, output: &mut Output) {
        self.release_requests_if(|gate| term > gate.initial_hard_state.term, output);
    }

    fn release_requests_if(
        &mut self,
        is_durable: impl Fn(&RequestGate) -> bool,
        output: &mut Output,
    ) {
        let Some(id_source) = &mut self.request_id_source else { return };
        if let Some(gate) = id_source.request_gate.take_if(|gate| is_durable(gate)) {
            output.messages.extend(gate.requests_awaiting_sync);
        }
    }
}
