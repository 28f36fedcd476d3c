//! Estimates how long a peer or group takes to answer. Until it has answered once, nothing guesses how far away it is.
//!
//! Source: RFC 6298, for the weight of a sample and for the longest timeout before the first one.

use crate::backoff::Backoff;
use crate::time::Micros;

/// A new sample has 1/N of the weight in the mean, and the peak falls by as much.
const SAMPLE_WEIGHT_DIVISOR: u64 = 8;

/// An answer is overdue after this many mean round trips, which also suffice to open a link in each direction.
const ROUND_TRIPS_UNTIL_OVERDUE: u64 = 4;

/// The round trips measured so far. All figures are zero before the first.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RoundTrip {
    /// Whether there is a sample.
    pub is_measured: bool,
    /// The newest sample.
    pub latest: Micros,
    /// The moving average.
    pub mean: Micros,
    /// The shortest sample: the distance, without queues.
    pub least: Micros,
    /// The longest of the recent samples.
    pub peak: Micros,
}

impl RoundTrip {
    /// Begins with one sample.
    pub const fn of(took: Micros) -> Self {
        Self { is_measured: true, latest: took, mean: took, least: took, peak: took }
    }

    /// Adds a sample. The caller caps it if it may span an outage.
    #[inline]
    pub fn record(&mut self, took: Micros) {
        if !self.is_measured {
            *self = Self::of(took);
        }
        let older = (SAMPLE_WEIGHT_DIVISOR - 1) * self.mean.0;
        self.mean = Micros((older + took.0) / SAMPLE_WEIGHT_DIVISOR);
        self.peak = took.max(Micros(self.peak.0 - self.peak.0 / SAMPLE_WEIGHT_DIVISOR));
        (self.latest, self.least) = (took, took.min(self.least));
    }

    /// Returns how long to wait for an answer, within `limits`. Before the first one, that is as long as they allow.
    pub fn timeout(self, limits: Backoff) -> Micros {
        let usual = Micros(limits.first.0 + ROUND_TRIPS_UNTIL_OVERDUE * self.mean.0);
        if self.is_measured { usual.min(limits.longest) } else { limits.longest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_and_the_timeout_follow_the_samples() {
        let (mut round_trip, limits) = (RoundTrip::default(), Backoff::from_millis(1, 50));
        assert_eq!(round_trip.timeout(limits), limits.longest);
        for took in [800, 8_800, 200] {
            round_trip.record(Micros(took));
        }
        let RoundTrip { latest, mean, least, peak, .. } = round_trip;
        assert_eq!([latest, mean, least, peak], [200, 1_600, 200, 7_700].map(Micros));
        assert_eq!(round_trip.timeout(limits), Micros(7_400));
    }
}
