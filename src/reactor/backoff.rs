//! Pauses between the attempts of a request that gets no answer.
//!
//! A request that is repeated at a fixed rate adds load just when its receiver has too much, and hundreds of groups
//! multiply that.

use sunstar_base::Micros;

/// A pause that doubles with each attempt, up to a limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    pub first: Micros,
    pub longest: Micros,
}

impl Backoff {
    pub(crate) const fn from_millis(first: u64, longest: u64) -> Self {
        Self { first: Micros::from_millis(first), longest: Micros::from_millis(longest) }
    }

    /// The pause after a request that was repeated so many times.
    pub(crate) fn after(self, repeats: u32) -> Micros {
        Micros(self.first.0.saturating_mul(2_u64.saturating_pow(repeats))).min(self.longest)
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
}
