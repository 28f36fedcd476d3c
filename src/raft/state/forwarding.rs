//! Tracks forwarded proposals: pending requests on the sender, and duplicates on the receiver.

use std::collections::VecDeque;

use sunstar_base::{NodeId, Term, Time};

use super::Waiter;
use crate::types::{Outcome, Output};

/// A replica's state as both sender and receiver of forwarded proposals. It survives role changes.
#[derive(Clone, Debug)]
pub(crate) struct ProposalForwarding {
    /// The ID of the last request sent. Its upper bits change with every restart.
    last_request_id: u64,
    /// The unanswered requests, in order of ID and deadline.
    pub(crate) pending: VecDeque<PendingProposal>,
    /// The term at startup. Proposals forwarded in this term or earlier may have been accepted before the restart.
    pub(crate) term_at_startup: Term,
    /// The IDs of forwarded proposals received from each process, to detect duplicates. The latest sender is last.
    seen_requests: VecDeque<SeenRequests>,
}

#[derive(Clone, Debug)]
pub(crate) struct PendingProposal {
    request_id: u64,
    leader: NodeId,
    waiter: Waiter,
    deadline: Time,
}

/// The IDs of the proposals that one node has forwarded between two of its restarts, kept to detect duplicates.
#[derive(Clone, Debug)]
struct SeenRequests {
    sender: NodeId,
    sender_run_id: u64,
    dedup_window: RequestIdDedupWindow,
}

/// A sliding bitmap of the most recent request IDs received.
#[derive(Clone, Debug)]
struct RequestIdDedupWindow {
    newest_id: u64,
    /// Bit `n` is set if the request whose ID is `n` below the newest was received.
    seen_bits: u128,
}

impl ProposalForwarding {
    /// Creates empty forwarding state. The request ID `first_request` must be below 2⁶³, and differ at every restart.
    pub(crate) fn new(first_request: u64, term_at_startup: Term) -> Self {
        let (pending, seen_requests) = (VecDeque::new(), VecDeque::new());
        Self { last_request_id: first_request, pending, term_at_startup, seen_requests }
    }

    /// Sets the starting request ID for forwarded proposals. Call this before any proposal is forwarded.
    pub(crate) fn set_first_request_id(&mut self, first_request: u64) {
        assert!(self.pending.is_empty(), "renumbers requests that are in flight");
        self.last_request_id = first_request;
    }

    /// Returns when the oldest pending request times out.
    pub(crate) fn deadline(&self) -> Time {
        self.pending.front().map_or(Time(u64::MAX), |pending| pending.deadline)
    }

    /// Resolves timed-out requests as `Unknown`. Returns whether there were any.
    pub(crate) fn expire_requests(&mut self, now: Time, output: &mut Output) -> bool {
        let before = self.pending.len();
        while let Some(pending) = self.pending.pop_front_if(|pending| pending.deadline <= now) {
            pending.waiter.report_outcome(Outcome::Unknown, output);
        }
        self.pending.len() < before
    }

    /// Resolves all requests to `leader` as `Unknown`, after its connection was reset.
    pub(crate) fn abandon_requests_to(&mut self, leader: NodeId, output: &mut Output) {
        self.pending.retain(|pending| {
            let lost = pending.leader == leader;
            if lost {
                pending.waiter.report_outcome(Outcome::Unknown, output);
            }
            !lost
        });
    }

    pub(crate) fn add_pending(&mut self, leader: NodeId, waiter: Waiter, deadline: Time) -> u64 {
        self.last_request_id += 1;
        let request_id = self.last_request_id;
        self.pending.push_back(PendingProposal { request_id, leader, waiter, deadline });
        request_id
    }

    /// Removes the pending request that a response matches. Responses may be reordered or duplicated.
    pub(crate) fn take_waiter(&mut self, from: NodeId, request: u64) -> Option<Waiter> {
        let at = self.pending.binary_search_by_key(&request, |pending| pending.request_id).ok()?;
        self.pending.get(at).filter(|pending| pending.leader == from)?;
        self.pending.remove(at).map(|pending| pending.waiter)
    }

    /// Records a received request. Returns whether it is definitely not a duplicate.
    pub(crate) fn record_if_new(&mut self, sender: NodeId, request: u64) -> bool {
        let sender_run_id = request >> RUN_ID_SHIFT;
        let origin = (sender, sender_run_id);
        let is_sender = |seen: &SeenRequests| (seen.sender, seen.sender_run_id) == origin;
        let Some(at) = self.seen_requests.iter().rposition(is_sender) else {
            if self.seen_requests.len() == TRACKED_SENDERS_MAX {
                self.seen_requests.pop_front();
            }
            let dedup_window = RequestIdDedupWindow { newest_id: request, seen_bits: 1 };
            self.seen_requests.push_back(SeenRequests { sender, sender_run_id, dedup_window });
            return true;
        };
        let mut seen = self.seen_requests.remove(at).expect("found just now");
        let new = seen.dedup_window.record_if_new(request);
        self.seen_requests.push_back(seen);
        new
    }
}

impl RequestIdDedupWindow {
    /// Records a request ID. Returns false if it is a duplicate, or too old to check.
    fn record_if_new(&mut self, number: u64) -> bool {
        if let Some(ahead) = number.checked_sub(self.newest_id).filter(|&ahead| ahead > 0) {
            let shift = u32::try_from(ahead).unwrap_or(DEDUP_WINDOW);
            self.seen_bits = self.seen_bits.checked_shl(shift).unwrap_or(0) | 1;
            self.newest_id = number;
            return true;
        }
        let distance = u32::try_from(self.newest_id - number).unwrap_or(DEDUP_WINDOW);
        let Some(mark) = 1_u128.checked_shl(distance) else { return false };
        let new = self.seen_bits & mark == 0;
        self.seen_bits |= mark;
        new
    }
}

/// How many request IDs a leader tracks per sender. A request that is reordered by more is dropped.
const DEDUP_WINDOW: u32 = u128::BITS;

/// How many sending processes are tracked to detect duplicate proposals.
const TRACKED_SENDERS_MAX: usize = 64;

/// The position of a request ID's upper bits, which identify the sending process and change at each restart.
pub(crate) const RUN_ID_SHIFT: u32 = 31;

#[cfg(test)]
mod tests;
