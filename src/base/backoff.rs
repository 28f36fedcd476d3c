//! Backoff for retrying unanswered requests.
//!
//! Retrying at a fixed rate adds load just when the receiver is overloaded, and hundreds of groups multiply that load.

use crate::time::Micros;

/// A retry delay that grows with each attempt, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first attempt.
    pub first: Micros,
    /// The maximum delay.
    pub longest: Micros,
}

impl Backoff {
    /// Creates a backoff that grows from `first` to `longest` milliseconds.
    pub const fn from_millis(first: u64, longest: u64) -> Self {
        Self { first: Micros::from_millis(first), longest: Micros::from_millis(longest) }
    }

    /// Returns the delay after `repeats` retries. It doubles with each retry.
    pub fn after(self, repeats: u32) -> Micros {
        Micros(self.first.0.saturating_mul(2_u64.saturating_pow(repeats))).min(self.longest)
    }

    /// Returns the retry delay for a request that has been failing for `span`: a quarter of `span`, within the limits,
    /// so that backoff prolongs an outage by at most 25 %.
    pub fn after_failing(self, span: Micros) -> Micros {
        Micros(span.0 / 4).max(self.first).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_doubles_up_to_its_limit() {
        let pauses = [0, 1, 2, 3, u32::MAX].map(|it| Backoff::from_millis(100, 500).after(it));
        assert_eq!(pauses, [100, 200, 400, 500, 500].map(Micros::from_millis));
    }

    #[test]
    fn a_pause_is_a_quarter_of_the_outage_within_its_limits() {
        let pause = |it| Backoff::from_millis(100, 500).after_failing(Micros::from_millis(it));
        assert_eq!([0, 800, u64::MAX].map(pause), [100, 200, 500].map(Micros::from_millis));
    }
}
