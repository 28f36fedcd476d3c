//! Whether a client is *closed-loop*: it sends its next pipeline as soon as the last one is answered.

use sunstar_base::{Micros, Time};

/// The `closed_loop_score` (half its maximum) from which a client is assumed to send again as soon as it is answered.
const CLOSED_LOOP_SCORE_THRESHOLD: u8 = 3;

/// The longest delay between a closed-loop client's replies and its next pipeline.
const REPLY_TO_REQUEST_GAP_MAX: Micros = Micros::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct ClosedLoopDetector {
    /// A counter that rises when the client sends its next pipeline promptly, and falls otherwise.
    closed_loop_score: u8,
    /// The client's next pipeline counts as prompt if it arrives by this time. Set when a key-locking pipeline ends.
    next_input_deadline: Option<Time>,
    /// Set while the core delays a request for key locks, so that this client's next pipeline can join it. Holds what
    /// the client is doing meanwhile (`routing/locked/closed_loop.rs`).
    pub(crate) phase_while_awaited: Option<ClientPhase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPhase {
    /// The client's commands are in flight. Their replies are buffered and sent together.
    Running,
    /// The client was answered, and its next pipeline is expected. Commands that came earlier wait to join it.
    AwaitingInput,
}

impl ClosedLoopDetector {
    pub(crate) const fn is_closed_loop(&self) -> bool {
        self.closed_loop_score >= CLOSED_LOOP_SCORE_THRESHOLD
    }

    /// Records that a pipeline begun at `start` has finished. Returns by when the next must arrive to be back to back.
    pub(crate) fn record_batch_end(&mut self, now: Time, start: Time) -> Time {
        self.closed_loop_score =
            self.closed_loop_score.saturating_sub(self.next_input_deadline.is_some().into());
        // The client counts as prompt if it sends again within a quarter of the batch's duration. A batch takes at
        // least two round trips, so this excludes a client that first waits for another client's round trip.
        let gap = Micros(now.since(start).0 / 4).min(REPLY_TO_REQUEST_GAP_MAX);
        *self.next_input_deadline.insert(now + gap)
    }

    /// Records that the client has sent input. Returns whether the core was waiting for that input, in order to lock
    /// the keys of several clients' pipelines in one request.
    #[inline]
    pub(crate) fn record_input(&mut self, now: Time) -> bool {
        let Some(deadline) = self.next_input_deadline.take() else { return false };
        let change = if now <= deadline { 1 } else { -1 };
        let score = self.closed_loop_score.saturating_add_signed(change);
        self.closed_loop_score = score.min(2 * CLOSED_LOOP_SCORE_THRESHOLD);
        self.phase_while_awaited.take_if(|it| *it == ClientPhase::AwaitingInput).is_some()
    }
}
