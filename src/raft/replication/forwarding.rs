//! Proposal forwarding: a follower sends a proposal to its leader, then watches its own log for the outcome (`waiters`).
//!
//! ```text
//!  follower                          leader
//!   submit ──Propose(request)──▶  Output::forwarded ──host: its clock──▶ accept: appends, or refuses
//!   waits for (term, index) ◀──ProposeResponse(request)── place, or refusal
//!        └── its own log commits, or another entry in that place: Done, Rejected
//! ```
//!
//! - *Sent once.* A retry could be applied twice. After a connection reset or a timeout, the outcome is `Unknown`.
//! - *Accepted once.* The network may duplicate a request, so the leader tracks the latest request IDs of each
//!   sending process and silently drops duplicates. It also drops requests too old to check, and requests from a
//!   term in which it may have accepted them before a restart. So a rejection is definite: the request was never
//!   accepted, and never will be.
//! - *Valid in any term.* A response stays true when the term changes, so a late one is still used. A request from
//!   an earlier term is rejected.
//! - *Members only.* A request from a non-member is rejected.
//!
//! The leader tracks `DEDUP_WINDOW` requests for each of `TRACKED_SENDERS_MAX` processes. A duplicate that arrives
//! after its sender's record was evicted could be accepted again, but no transport delays a message for so long.

use sunstar_base::checksum::crc32c;
use sunstar_base::{Bytes, Index, NodeId, Term, Time, WallTime};

use crate::state::{AppendedProposal, Raft, Role, Waiter};
use crate::types::{
    Configuration, EntryKind, Forwarded, MessageBody, Outcome, Output, Refusal, WaitFor,
};

impl Raft {
    /// Proposes a command, forwarding it if this replica is a follower. Exactly one outcome with `context` appears
    /// in `Output::outcomes`, possibly at once, unless the process ends first.
    ///
    /// `wall` is the timestamp, as for `propose`. A forwarded command gets the leader's time instead.
    pub fn submit(
        &mut self,
        now: Time,
        wall: WallTime,
        payload: Bytes,
        wait_for: WaitFor,
        context: u64,
        output: &mut Output,
    ) {
        let waiter = Waiter::new(context, wait_for);
        self.submit_entry(now, wall, EntryKind::Command, payload, waiter, output);
    }

    /// Starts a membership change like `change_members`, forwarding it if this replica is a follower. The outcome is
    /// reported as for `submit`, and covers only the change's first entry. Watch `configuration` for its completion.
    pub fn submit_change(
        &mut self,
        now: Time,
        wall: WallTime,
        target: &Configuration,
        wait_for: WaitFor,
        context: u64,
        output: &mut Output,
    ) {
        let waiter = Waiter::new(context, wait_for);
        if target.check().is_err() {
            return waiter.report_outcome(Outcome::Rejected(Refusal::Invalid), output);
        }
        self.submit_entry(now, wall, EntryKind::Configuration, target.encode(), waiter, output);
    }

    /// Tries to append a forwarded proposal, and responds with its log position or the reason for rejection.
    pub fn accept(&mut self, now: Time, wall: WallTime, forwarded: Forwarded, output: &mut Output) {
        let Forwarded { from, request_id: request, kind, payload } = forwarded;
        let result = self.propose_entry(now, wall, kind, payload, output);
        self.send(from, MessageBody::ProposeResponse { request, result }, output);
        if let Ok((_, index)) = result {
            self.notify_on_commit(from, index, output);
        }
    }

    /// Rejects a forwarded proposal with [`Refusal::Overloaded`], at the host's discretion.
    #[expect(clippy::needless_pass_by_value, reason = "a proposal is answered once")]
    pub fn refuse(&self, forwarded: Forwarded, output: &mut Output) {
        let (request, result) = (forwarded.request_id, Err(Refusal::Overloaded));
        self.send(forwarded.from, MessageBody::ProposeResponse { request, result }, output);
    }

    fn submit_entry(
        &mut self,
        now: Time,
        wall: WallTime,
        kind: EntryKind,
        payload: Bytes,
        waiter: Waiter,
        output: &mut Output,
    ) {
        if self.waiters.count() + self.forwarding.pending.len() >= self.config.waiters_max {
            return waiter.report_outcome(Outcome::Rejected(Refusal::Overloaded), output);
        }
        if let (Role::Follower(_), Some(leader)) = (&self.role, self.leader()) {
            let deadline = now + self.proposal_timeout();
            let checked = self.request_id_source.is_some();
            // Only commands get a checksum, because the leader rewrites the payload of a membership change.
            let forwarded_command_crc =
                (checked && kind == EntryKind::Command).then(|| crc32c(&payload));
            self.init_request_ids(now);
            let waiter = Waiter { forwarded_command_crc, ..waiter };
            let request = self.forwarding.add_pending(leader, waiter, deadline);
            let body = MessageBody::Propose { request, kind, payload };
            return self.send_to_leader(leader, body, output);
        }
        self.discover_leader(now, output);
        match self.propose_entry(now, wall, kind, payload, output) {
            Ok((term, index)) => {
                self.add_waiter(now, AppendedProposal { term, index, waiter }, output);
            }
            Err(refusal) => waiter.report_outcome(Outcome::Rejected(refusal), output),
        }
    }

    fn propose_entry(
        &mut self,
        now: Time,
        wall: WallTime,
        kind: EntryKind,
        payload: Bytes,
        output: &mut Output,
    ) -> Result<(Term, Index), Refusal> {
        match kind {
            EntryKind::Command => Ok(self.propose(now, wall, payload, output)?),
            EntryKind::Configuration => {
                let target = Configuration::decode(&payload).map_err(|_| Refusal::Invalid)?;
                Ok(self.change_members(now, wall, &target, output)?)
            }
            EntryKind::Noop => Err(Refusal::Invalid),
        }
    }

    /// Handles a proposal that a member forwarded to this replica as the leader of `term`.
    pub(crate) fn handle_propose(&mut self, term: Term, forwarded: Forwarded, output: &mut Output) {
        let Forwarded { from, request_id: request, .. } = forwarded;
        // Rule: a possible duplicate gets no response. Accepting it could apply a command twice, and rejecting it could
        // report a committed command as failed.
        let maybe_duplicate = term <= self.forwarding.term_at_startup
            || !self.forwarding.record_if_new(from, request);
        if maybe_duplicate {
            return;
        }
        let member = match &self.role {
            Role::Leader(leader) => leader.peer(from).is_some(),
            _ => false,
        };
        if member && term == self.hard_state.term {
            output.forwarded.push(forwarded);
        } else {
            let leader = self.leader().filter(|&leader| leader != self.config.node);
            let result = Err(Refusal::NotLeader { leader });
            self.send(from, MessageBody::ProposeResponse { request, result }, output);
        }
    }

    /// Waits for a forwarded proposal at the log position that the leader reports, or passes on its rejection.
    pub(crate) fn handle_propose_response(
        &mut self,
        now: Time,
        from: NodeId,
        request: u64,
        result: Result<(Term, Index), Refusal>,
        output: &mut Output,
    ) {
        let Some(waiter) = self.forwarding.take_waiter(from, request) else { return };
        match result {
            Ok((term, index)) => {
                self.add_waiter(now, AppendedProposal { term, index, waiter }, output);
            }
            Err(refusal) => waiter.report_outcome(Outcome::Rejected(refusal), output),
        }
    }
}
