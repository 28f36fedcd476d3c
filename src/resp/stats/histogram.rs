//! How long something took, time and again: eight counts for each doubling, so that any figure drawn
//! from them is at most an eighth too high.

/// Microseconds that are told apart, at most: longer ones count as these, more than two minutes.
const LONGEST: u32 = (1 << 27) - 1;

/// Counts for each doubling.
const STEPS: usize = 8;

/// Below so many microseconds each has its own count.
const EXACT: u32 = 8;

const COUNTS: usize = 25 * STEPS;
const _: () = assert!(place(LONGEST) == COUNTS - 1, "the longest has the last count");

/// Counts of calls by the whole microseconds that each took.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    counts: Box<[u64; COUNTS]>,
    /// The sum of `counts`.
    total: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: Box::new([0; COUNTS]), total: 0 }
    }
}

impl Histogram {
    pub(super) fn record(&mut self, micros: u64) {
        let micros = u32::try_from(micros).map_or(LONGEST, |micros| micros.min(LONGEST));
        self.counts[place(micros)] += 1;
        self.total += 1;
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (own, other) in self.counts.iter_mut().zip(other.counts.iter()) {
            *own += other;
        }
        self.total += other.total;
    }

    /// The time within which so many of a thousand calls were done.
    pub(crate) fn within(&self, per_thousand: u64) -> u64 {
        let wanted = (self.total * per_thousand).div_ceil(1_000).max(1);
        let mut seen = 0;
        let found = self.counts.iter().position(|count| {
            seen += count;
            seen >= wanted
        });
        found.map_or(0, longest_at)
    }

    /// Powers of two, and how many calls took less than each; only those that say something new.
    pub(crate) fn doublings(&self) -> Vec<(u64, u64)> {
        let mut told = Vec::new();
        let (mut seen, mut before) = (0, 0);
        for (at, count) in self.counts.iter().enumerate() {
            seen += count;
            let end = longest_at(at) + 1;
            if end.is_power_of_two() && seen > before {
                told.push((end, seen));
                before = seen;
            }
        }
        told
    }
}

/// Where calls of so many microseconds are counted.
const fn place(micros: u32) -> usize {
    if micros < EXACT {
        return micros as usize;
    }
    let doubling = micros.ilog2() as usize;
    let step = (micros >> (doubling - 3)) as usize % STEPS;
    (doubling - 2) * STEPS + step
}

/// The most microseconds that are counted at `place`.
const fn longest_at(place: usize) -> u64 {
    let (doubling, step) = (place / STEPS, place % STEPS);
    if doubling == 0 {
        return step as u64;
    }
    (((STEPS + step + 1) as u64) << (doubling - 1)) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_is_counted_where_it_belongs() {
        let mut random = fastrand::Rng::with_seed(3);
        for _ in 0..10_000 {
            let micros = random.u32(..) >> random.u32(5..32);
            let at = place(micros);
            assert!(u64::from(micros) <= longest_at(at), "{micros}");
            assert!(at == 0 || u64::from(micros) > longest_at(at - 1), "{micros}");
        }
    }

    #[test]
    fn shares_and_doublings_are_those_of_what_was_recorded() {
        let mut histogram = Histogram::default();
        (1..=1_000).for_each(|micros| histogram.record(micros));
        histogram.record(u64::MAX);
        assert_eq!([500, 990, 999].map(|share| histogram.within(share)), [511, 1_023, 1_023]);
        let expected = [(2, 1), (4, 3), (8, 7), (16, 15), (32, 31), (64, 63), (128, 127)];
        let doublings = histogram.doublings();
        assert_eq!(doublings[..7], expected);
        assert_eq!(doublings[7..], [(256, 255), (512, 511), (1_024, 1_000), (1 << 27, 1_001)]);
        let mut sum = Histogram::default();
        sum.add(&histogram);
        sum.add(&histogram);
        assert_eq!(sum.within(500), histogram.within(500));
        assert_eq!(sum.doublings()[0], (2, 2));
    }
}
