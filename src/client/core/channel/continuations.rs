//! Spreads a pipeline's speculative reads over several frames, because one reply is too small to fill a long link.
//!
//! Reads keep their order by sharing a frame: a group runs it on one state, and stops at the first read that has to be
//! repeated. A *continuation* is a further frame of only speculative reads, sent right behind its predecessor. Its caller
//! limits the bytes in flight, so it does not count for `frames_in_flight_max`.
//!
//! **Invariant:** a continuation's results are used only if its predecessor was answered first, in full, and from a state
//! that is no newer. Otherwise its reads are aborted, and so are those of the continuations behind it.

use sunstar_base::{Index, Sequence};
use sunstar_wire::client::ReplyView;

use super::Channel;
use super::reply::fail_batch;
use crate::api::{Outcome, Rejection};
use crate::core::batch::{Batch, BatchState, Continuation};
use crate::core::shared::SharedState;
use crate::core::unrouted::Caller;
use crate::core::wire_fields::WireFields;

impl Channel {
    /// Stages a speculative read in the last unsent frame, or in a new continuation of it. Fails if there is no such frame.
    pub(super) fn try_stage_speculative(
        &mut self,
        read: &WireFields<'_>,
        caller: Caller,
        shared: &mut SharedState,
    ) -> bool {
        let Some(last) = self.staged_reads.back().filter(|it| !it.is_closed()) else {
            return false;
        };
        if last.callers.len() >= shared.speculative_frame_reads_max
            || last.is_full(read.size(), &shared.options)
        {
            let (deadline, continuation) = (last.deadline, Some(Continuation::default()));
            let mut next = shared.new_staged_batch(deadline);
            next.continuation = continuation;
            self.staged_reads.push_back(next);
        }
        self.staged_reads.back_mut().expect("checked above").push(Sequence(0), read, caller);
        true
    }

    /// Records that `reply` has the final result of every read in its frame, which was removed from index `at`.
    #[inline]
    pub(super) fn admit_continuation(&mut self, at: usize, reply: &ReplyView<'_>) {
        if let Some(next) = self.in_flight.get_mut(at)
            && let Some(continuation) = &mut next.continuation
            && next.request_id == reply.head.request + 1
        {
            continuation.predecessor_index = applied_index(reply);
        }
    }

    /// Aborts the continuations whose connection is lost. Their replies may have been more than the node would buffer.
    pub(super) fn abort_lost_continuations(&mut self, shared: &mut SharedState) {
        let is_lost =
            |it: &Batch| it.continuation.is_some() && it.state == BatchState::WaitingToSend;
        while let Some(at) = self.in_flight.iter().position(is_lost) {
            let batch = self.in_flight.remove(at).expect("found above");
            fail_batch(batch, Outcome::Rejected(Rejection::Aborted), shared);
        }
    }
}

impl Continuation {
    /// Whether the results in `reply` are at least as new as those of all reads before them.
    pub(super) fn is_in_order(self, reply: &ReplyView<'_>) -> bool {
        self.predecessor_index.is_some() && self.predecessor_index <= applied_index(reply)
    }
}

/// Returns the index of the state that a frame of reads has seen.
fn applied_index(reply: &ReplyView<'_>) -> Option<Index> {
    reply.answers().next().map(|(row, _)| row.index)
}
