//! Durations in log-linear buckets: each doubling is divided into the same number of steps.
//!
//! The Prometheus library's histogram takes a lock. `hdrhistogram`, which the load generator uses for its three-digit
//! precision, allocates and has no buckets this coarse; the bounds here are visible in metrics and in `INFO`.

use crate::Micros;

/// A latency histogram for metrics, with power-of-two bounds from 32 µs to 16.8 s and an overflow bucket.
pub type Histogram = LogHistogram<5, 0, 21>;

/// The histogram for `INFO` and `LATENCY HISTOGRAM`. It has eight buckets per doubling from 1 µs to 134 s, so a
/// bucket's bound is at most an eighth too high.
pub type FineHistogram = LogHistogram<0, 3, 200>;

/// A distribution of durations in units of 2^`UNIT_BITS` µs, with 2^`STEP_BITS` buckets for each doubling. The last
/// bucket also counts everything beyond its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogHistogram<const UNIT_BITS: u32, const STEP_BITS: u32, const BUCKETS: usize> {
    counts: [u64; BUCKETS],
    /// The sum of all recorded durations.
    pub sum: Micros,
}

impl<const UNIT_BITS: u32, const STEP_BITS: u32, const BUCKETS: usize>
    LogHistogram<UNIT_BITS, STEP_BITS, BUCKETS>
{
    /// Adds `count` observations of the same duration.
    #[inline]
    pub fn record(&mut self, took: Micros, count: u64) {
        self.counts[Self::bucket_of(took)] += count;
        self.sum.0 = self.sum.0.saturating_add(took.0.saturating_mul(count));
    }

    /// The number of observations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns each bucket's upper bound (`None` for the last) and its count.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<Micros>, u64)> {
        let end = |at| (at + 1 < BUCKETS).then_some(Micros(Self::upper_bound(at)));
        self.counts.iter().enumerate().map(move |(at, &count)| (end(at), count))
    }

    /// Returns cumulative counts at power-of-two bounds in µs, omitting bounds at which the count does not grow.
    pub fn doublings(&self) -> Vec<(u64, u64)> {
        let (mut doublings, mut seen, mut before) = (Vec::new(), 0, 0);
        for (at, count) in self.counts.iter().enumerate() {
            seen += count;
            if Self::upper_bound(at).is_power_of_two() && seen > before {
                doublings.push((Self::upper_bound(at), seen));
                before = seen;
            }
        }
        doublings
    }

    /// Converts to the coarse buckets used for metrics, with `sum` as the total duration.
    pub fn to_coarse(&self, sum: Micros) -> Histogram {
        let mut coarse = Histogram { sum, ..Histogram::default() };
        for (at, count) in self.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            coarse.counts[Histogram::bucket_of(Micros(Self::upper_bound(at) - 1))] += count;
        }
        coarse
    }

    /// Returns the merge of this histogram and `other`.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// Returns the observations recorded since the copy `earlier`. A reset in between loses observations.
    #[must_use]
    pub fn since(self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    /// Returns a percentile, interpolated within its bucket as in Prometheus; `None` if empty.
    pub fn percentile(&self, percent: u64) -> Option<Micros> {
        let (at, rank, weight) = self.locate_quantile(percent * 10)?;
        let start = at.checked_sub(1).map_or(0, Self::upper_bound);
        let within = u128::from(Self::upper_bound(at) - start) * rank / weight;
        Some(Micros(start + u64::try_from(within).ok()?))
    }

    /// Returns the `per_thousand` quantile in µs, rounded up to its bucket's bound as in Redis.
    pub fn within(&self, per_thousand: u64) -> u64 {
        self.locate_quantile(per_thousand).map_or(0, |(at, ..)| Self::upper_bound(at) - 1)
    }

    /// Locates a quantile. Returns `(bucket index, rank in the bucket × 1000, bucket count × 1000)`.
    fn locate_quantile(&self, per_thousand: u64) -> Option<(usize, u128, u128)> {
        let mut rank = u128::from(self.count()) * u128::from(per_thousand);
        for (at, &count) in self.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            let weight = u128::from(count) * 1_000;
            if rank <= weight {
                return Some((at, rank, weight));
            }
            rank -= weight;
        }
        None
    }

    fn combine(self, other: &Self, operation: fn(u64, u64) -> u64) -> Self {
        let counts = std::array::from_fn(|at| operation(self.counts[at], other.counts[at]));
        Self { counts, sum: Micros(operation(self.sum.0, other.sum.0)) }
    }

    /// Returns a duration's bucket index, from its leading `STEP_BITS + 1` bits and the number of remaining bits.
    #[inline]
    fn bucket_of(elapsed: Micros) -> usize {
        let units = elapsed.0 >> UNIT_BITS;
        let dropped = (units | 1 << STEP_BITS).ilog2() - STEP_BITS;
        let bucket = (u64::from(dropped) << STEP_BITS) + (units >> dropped);
        usize::try_from(bucket).map_or(BUCKETS - 1, |bucket| bucket.min(BUCKETS - 1))
    }

    /// Returns the exclusive upper bound of `bucket`, in µs.
    const fn upper_bound(bucket: usize) -> u64 {
        let dropped = (bucket >> STEP_BITS).saturating_sub(1);
        ((bucket - (dropped << STEP_BITS) + 1) as u64) << dropped << UNIT_BITS
    }
}

impl<const UNIT_BITS: u32, const STEP_BITS: u32, const BUCKETS: usize> Default
    for LogHistogram<UNIT_BITS, STEP_BITS, BUCKETS>
{
    fn default() -> Self {
        Self { counts: [0; BUCKETS], sum: Micros(0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_interpolated() {
        let mut histogram = Histogram::default();
        assert_eq!(histogram.percentile(50), None);
        (0..1_024).for_each(|micros| histogram.record(Micros(micros), 1));
        assert_eq!([1, 50, 75].map(|it| histogram.percentile(it).unwrap().0), [10, 512, 768]);
        histogram.record(Micros(u64::MAX), 2);
        assert_eq!(histogram.buckets().last(), Some((None, 2)));
    }

    #[test]
    fn durations_land_in_the_right_bucket_at_both_resolutions() {
        let mut random = fastrand::Rng::with_seed(3);
        let (mut fine, mut coarse) = (FineHistogram::default(), Histogram::default());
        for _ in 0..10_000 {
            let micros = u64::from(random.u32(..) >> random.u32(5..32));
            let at = FineHistogram::bucket_of(Micros(micros));
            assert!(micros < FineHistogram::upper_bound(at), "{micros}");
            assert!(at == 0 || micros >= FineHistogram::upper_bound(at - 1), "{micros}");
            fine.record(Micros(micros), 1);
            coarse.record(Micros(micros), 1);
        }
        assert_eq!(fine.to_coarse(fine.sum), coarse);
    }

    #[test]
    fn quantiles_and_cumulative_counts_match_the_recorded_data() {
        let mut histogram = FineHistogram::default();
        (1..=1_000).chain([u64::MAX]).for_each(|micros| histogram.record(Micros(micros), 1));
        assert_eq!([500, 990, 999].map(|share| histogram.within(share)), [511, 1_023, 1_023]);
        let expected = [(2, 1), (4, 3), (8, 7), (16, 15), (32, 31), (64, 63), (128, 127)];
        let doublings = histogram.doublings();
        assert_eq!(doublings[..7], expected);
        assert_eq!(doublings[7..], [(256, 255), (512, 511), (1_024, 1_000), (1 << 27, 1_001)]);
        let sum = histogram.plus(&histogram);
        assert_eq!(sum.within(500), histogram.within(500));
        assert_eq!(sum.doublings()[0], (2, 2));
    }
}
