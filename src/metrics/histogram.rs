//! Durations in buckets that double. Unlike the Prometheus library's histogram, it takes no lock.

use sunstar_base::Micros;

/// The first bucket ends at 32 µs.
const FIRST_BITS: u32 = 5;
/// The last but one ends at 16.8 s, and the last has no end.
const BUCKETS: usize = 21;

/// A distribution of durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Histogram {
    counts: [u64; BUCKETS],
    pub(crate) sum: Micros,
}

impl Histogram {
    /// Adds `count` observations of the same duration.
    #[inline]
    pub fn record(&mut self, took: Micros, count: u64) {
        self.counts[bucket_of(took)] += count;
        self.sum.0 = self.sum.0.saturating_add(took.0.saturating_mul(count));
    }

    /// From ascending powers of two, each with the number of observations below so many microseconds.
    pub(crate) fn from_cumulative(faster_than: &[(u64, u64)], sum: Micros) -> Self {
        let (mut counts, mut seen) = ([0; BUCKETS], 0);
        for &(end, count) in faster_than {
            counts[bucket_of(Micros(end - 1))] += count - std::mem::replace(&mut seen, count);
        }
        Self { counts, sum }
    }

    pub(crate) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The upper bound of each bucket but the last, and its count.
    pub(crate) fn buckets(&self) -> impl Iterator<Item = (Option<Micros>, u64)> {
        let end = |at| (at + 1 < BUCKETS).then_some(Micros(end_of(at)));
        self.counts.iter().enumerate().map(move |(at, &count)| (end(at), count))
    }

    pub(crate) fn plus(self, other: &Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    /// What was observed after `earlier`. A reset in between loses observations.
    pub(crate) fn since(self, earlier: &Self) -> Self {
        self.combine(earlier, u64::saturating_sub)
    }

    /// Interpolates within the bucket, as Prometheus does. Nothing without observations.
    pub(crate) fn percentile(&self, percent: u64) -> Option<Micros> {
        let mut rank = u128::from(self.count()) * u128::from(percent);
        for (at, &count) in self.counts.iter().enumerate().filter(|(_, count)| **count > 0) {
            let weight = u128::from(count) * 100;
            if rank <= weight {
                let start = at.checked_sub(1).map_or(0, end_of);
                let within = u128::from(end_of(at) - start) * rank / weight;
                return Some(Micros(start + u64::try_from(within).ok()?));
            }
            rank -= weight;
        }
        None
    }

    fn combine(self, other: &Self, operation: fn(u64, u64) -> u64) -> Self {
        let counts = std::array::from_fn(|at| operation(self.counts[at], other.counts[at]));
        Self { counts, sum: Micros(operation(self.sum.0, other.sum.0)) }
    }
}

#[inline]
fn bucket_of(took: Micros) -> usize {
    ((u64::BITS - (took.0 >> FIRST_BITS).leading_zeros()) as usize).min(BUCKETS - 1)
}

const fn end_of(bucket: usize) -> u64 {
    1 << FIRST_BITS << bucket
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
    fn cumulative_counts_fall_into_the_same_buckets() {
        let mut recorded = Histogram::default();
        for micros in [0, 31, 32, 1_000] {
            recorded.record(Micros(micros), 1);
        }
        let cumulative = [(1, 1), (32, 2), (64, 3), (1_024, 4)];
        assert_eq!(Histogram::from_cumulative(&cumulative, Micros(1_063)), recorded);
    }
}
