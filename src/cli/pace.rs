//! The rate of long work and the time that it still needs, as progress lines show them.

use std::time::Duration;

/// How far work has come, in any unit, and in what time.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// The time since the work began.
    pub elapsed: Duration,
    /// The units that are done.
    pub done: u64,
    /// All units.
    pub total: u64,
}

impl Pace {
    /// Describes work that has handled `bytes` so far, such as `85 MiB/s, 1m 20s left`.
    pub fn of_bytes(self, bytes: u64) -> String {
        match self.per_second(bytes) {
            rate @ ..0xA0_0000 => self.describe(rate >> 10, "KiB"),
            rate => self.describe(rate >> 20, "MiB"),
        }
    }

    /// Describes work that has handled `keys` so far.
    pub fn of_keys(self, keys: usize) -> String {
        self.describe(self.per_second(keys as u64), "keys")
    }

    fn per_second(self, amount: u64) -> u128 {
        u128::from(amount) * 1_000 / self.elapsed.as_millis().max(1)
    }

    fn describe(self, rate: u128, unit: &str) -> String {
        let remaining = u128::from(self.total.saturating_sub(self.done));
        let Some(ms) = (remaining * self.elapsed.as_millis()).checked_div(self.done.into()) else {
            return format!("{rate} {unit}/s");
        };
        let seconds = u64::try_from(ms.div_ceil(1_000)).unwrap_or(u64::MAX);
        let seconds = if seconds > 600 { seconds / 60 * 60 } else { seconds };
        format!(
            "{rate} {unit}/s, {} left",
            humantime::format_duration(Duration::from_secs(seconds))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_share_that_is_done() {
        let pace = |done| Pace { elapsed: Duration::from_secs(20), done, total: 1_000 };
        assert_eq!(pace(200).of_bytes(1_700 << 20), "85 MiB/s, 1m 20s left");
        assert_eq!(pace(3).of_bytes(1 << 20), "51 KiB/s, 1h 50m left");
        assert_eq!(pace(1_000).of_keys(4_000), "200 keys/s, 0s left");
        assert_eq!(pace(0).of_keys(0), "0 keys/s");
    }
}
