//! Whether a client is *closed-loop*: it sends its next pipeline as soon as the last one is answered.

use sunstar_base::{Micros, Time};

/// The `closed_loop_score` from which a client is expected to send pipelines back to back; half the maximum score.
const CLOSED_LOOP_THRESHOLD: u8 = 3;

/// The longest delay between a closed-loop client's replies and its next pipeline.
const THINK_TIME_MAX: Micros = Micros::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct ClientPacing {
    /// A counter that rises when the client sends its next pipeline promptly, and falls otherwise.
    closed_loop_score: u8,
    /// The deadline for the client's next input, set when a pipeline that locked its keys completes.
    input_deadline: Option<Time>,
    /// The client's state while the core waits for it, so that its next pipeline can share a key lock request with
    /// others; `None` if the core is not waiting (`routing/locked/closed_loop.rs`).
    pub(crate) awaited_phase: Option<ClientPhase>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientPhase {
    /// The client's commands are in flight. Their replies are buffered and sent together.
    Running,
    /// The client has its replies. Commands received meanwhile are held, and batched with its next ones.
    AwaitingInput,
}

impl ClientPacing {
    pub(crate) const fn is_closed_loop(&self) -> bool {
        self.closed_loop_score >= CLOSED_LOOP_THRESHOLD
    }

    /// Records the end of a key-locked pipeline that began at `start`. Returns when the client's next input is due.
    pub(crate) fn record_batch_end(&mut self, now: Time, start: Time) -> Time {
        self.closed_loop_score =
            self.closed_loop_score.saturating_sub(self.input_deadline.is_some().into());
        // A batch takes at least two round trips. Allow only a quarter of its duration, so that a client that first
        // waits for another client's round trip does not count as closed-loop.
        *self.input_deadline.insert(now + Micros(now.since(start).0 / 4).min(THINK_TIME_MAX))
    }

    /// Records that the client has sent input. Returns whether the core was delaying its next pipeline lock for it.
    #[inline]
    pub(crate) fn record_input(&mut self, now: Time) -> bool {
        let Some(deadline) = self.input_deadline.take() else { return false };
        let change = if now <= deadline { 1 } else { -1 };
        let score = self.closed_loop_score.saturating_add_signed(change);
        self.closed_loop_score = score.min(2 * CLOSED_LOOP_THRESHOLD);
        self.awaited_phase.take_if(|it| *it == ClientPhase::AwaitingInput).is_some()
    }
}
