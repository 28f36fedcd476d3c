//! Pauses between the attempts of a request that gets no answer.
//!
//! A request that is repeated at a fixed rate adds load just when its receiver has too much, and hundreds of groups
//! multiply that.

use crate::time::Micros;

/// A pause that grows with each attempt, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first attempt.
    pub first: Micros,
    /// The limit.
    pub longest: Micros,
}

impl Backoff {
    /// A back-off from the `first` pause to the `longest`.
    pub const fn from_millis(first: u64, longest: u64) -> Self {
        Self { first: Micros::from_millis(first), longest: Micros::from_millis(longest) }
    }

    /// The pause after a request that was repeated so many times. Each pause doubles.
    pub fn after(self, repeats: u32) -> Micros {
        Micros(self.first.0.saturating_mul(2_u64.saturating_pow(repeats))).min(self.longest)
    }

    /// The pause after a request that has been failing for `span`. Each pause grows by a quarter, so the pauses prolong an
    /// outage by a quarter at most.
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
