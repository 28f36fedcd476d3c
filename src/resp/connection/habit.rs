//! Whether a client is *closed-loop*: it sends its next pipeline as soon as the last one is answered.

use sunstar_base::{Micros, Time};

/// The score from which a client counts as closed-loop. It goes up to twice that.
const CLOSED_LOOP: u8 = 3;

/// The longest that a closed-loop client stays away.
const ABSENCE_MAX: Micros = Micros::from_millis(100);

#[derive(Debug, Default)]
pub(crate) struct Habit {
    /// Rises when the client comes back in time, and falls when it does not.
    score: u8,
    /// From the end of a locked batch to the client's next bytes: by when they must come.
    back_by: Option<Time>,
    /// Why the core's next lock waits for this client, if it does (`routing/locked/regulars.rs`).
    pub(crate) awaited: Option<Whereabouts>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whereabouts {
    /// The client's commands are in flight. Their replies are kept, and leave together.
    Running,
    /// The client has its replies. What it has sent meanwhile waits, and goes with what it sends next.
    Away,
}

impl Habit {
    pub(crate) const fn is_closed_loop(&self) -> bool {
        self.score >= CLOSED_LOOP
    }

    /// A locked batch that began at `began` has its last outcome. Returns by when a closed-loop client is back.
    pub(crate) fn leave(&mut self, now: Time, began: Time) -> Time {
        self.score = self.score.saturating_sub(self.back_by.is_some().into());
        // A batch takes at least two rounds. A client that waits for another one's round must not count as prompt.
        *self.back_by.insert(now + Micros(now.since(began).0 / 4).min(ABSENCE_MAX))
    }

    /// The client has sent bytes. Returns whether the next lock has waited for them.
    #[inline]
    pub(crate) fn come_back(&mut self, now: Time) -> bool {
        let Some(back_by) = self.back_by.take() else { return false };
        self.score = self
            .score
            .saturating_add_signed(if now <= back_by { 1 } else { -1 })
            .min(2 * CLOSED_LOOP);
        self.awaited.take_if(|it| *it == Whereabouts::Away).is_some()
    }
}
