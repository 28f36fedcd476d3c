//! The rate limit for copying slots into a backup.

use std::num::NonZeroU64;
use std::time::Duration;

use sunstar_backup::{FETCH_BYTES_MAX, Progress};

/// By default a backup waits for its fetches for at most this part of the time. A fetch takes as long as it occupies a core
/// and a link, and as long as it queues behind clients, so a backup slows down as they get busier.
const DEFAULT_TIME_SHARE_DIVISOR: u32 = 5;

/// The rate for each node that the default always allows, since a distant node answers late without being busy.
const DEFAULT_NODE_BYTES_PER_S_MIN: u64 = 32 << 20;

/// The smallest fetch of the default. Clients wait while their core encodes a fetch, so its size is what they feel.
const DEFAULT_FETCH_BYTES_MIN: usize = 128 << 10;

/// About how many times per second a backup under a total rate limit fetches data. Small fetches smooth the load.
const FETCHES_PER_SECOND: u64 = 16;

/// The limit, in bytes per second, at which a backup copies whole slots from the nodes.
#[derive(Clone, Copy)]
pub(super) enum RateLimit {
    /// Leaves most of each node's time to its clients.
    PerNode,
    /// Bytes per second from all nodes together.
    WholeCluster(NonZeroU64),
    Unlimited,
}

impl RateLimit {
    /// Reads the value of `--max-rate` or `--backup-rate`.
    pub(super) fn parse(setting: Option<u64>) -> Self {
        setting.map_or(Self::PerNode, |it| {
            NonZeroU64::new(it).map_or(Self::Unlimited, Self::WholeCluster)
        })
    }

    /// Returns the maximum number of bytes to request from all nodes together in one fetch round.
    pub(super) fn bytes_per_fetch_max(self) -> usize {
        let Self::WholeCluster(rate) = self else { return usize::MAX };
        usize::try_from(rate.get() / FETCHES_PER_SECOND).unwrap_or(usize::MAX).max(FETCH_BYTES_MAX)
    }

    /// Returns the most bytes to request from one node, if the last fetch took `fetch_time`. By default that is no more than
    /// the minimum rate needs, with a reserve.
    pub(super) fn node_bytes_per_fetch_max(self, fetch_time: Duration) -> usize {
        let Self::PerNode = self else { return FETCH_BYTES_MAX };
        let needed = fetch_time.as_micros() * u128::from(DEFAULT_NODE_BYTES_PER_S_MIN) / 1_000_000;
        let bytes = usize::try_from(2 * needed).unwrap_or(usize::MAX);
        bytes.clamp(DEFAULT_FETCH_BYTES_MIN, FETCH_BYTES_MAX)
    }

    /// Returns how long the transfer in `progress` must take to stay within the rate limit, if its fetch took `fetch_time`.
    pub(super) fn min_transfer_time(self, progress: Progress, fetch_time: Duration) -> Duration {
        let at_rate = |bytes: usize, rate| Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        match self {
            Self::PerNode => at_rate(progress.busiest_node_bytes, DEFAULT_NODE_BYTES_PER_S_MIN)
                .min(DEFAULT_TIME_SHARE_DIVISOR * fetch_time),
            Self::WholeCluster(rate) => at_rate(progress.full_copy_bytes, rate.get()),
            Self::Unlimited => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_rate_follows_each_node_and_an_explicit_rate_is_total() {
        let (full_copy_bytes, busiest_node_bytes) = (30 * (32 << 20), 32 << 20);
        let progress = Progress { slots_left: 0, full_copy_bytes, busiest_node_bytes };
        let rates = [None, Some(32 << 20), Some(0)].map(RateLimit::parse);
        let millis = |fetch_ms| {
            rates.map(|it| {
                it.min_transfer_time(progress, Duration::from_millis(fetch_ms)).as_millis()
            })
        };
        assert_eq!([millis(20), millis(500)], [[100, 30_000, 0], [1_000, 30_000, 0]]);
        let kib = |fetch_ms| {
            rates.map(|it| it.node_bytes_per_fetch_max(Duration::from_millis(fetch_ms)) >> 10)
        };
        assert_eq!([kib(1), kib(5), kib(80)], [[128, 512, 512], [327, 512, 512], [512; 3]]);
        assert_eq!(rates.map(RateLimit::bytes_per_fetch_max), [usize::MAX, 2 << 20, usize::MAX]);
    }
}
