//! The rate limit for copying slots into a backup.

use std::num::NonZeroU64;
use std::time::Duration;

use sunstar_backup::{FETCH_BYTES_MAX, Progress};

/// The default limit, in bytes per second per node. It is per node because clients are affected only by their node.
const DEFAULT_NODE_BYTES_PER_S: u64 = 32 << 20;

/// About how many times per second a backup under a total rate limit fetches data. Small fetches smooth the load.
const FETCHES_PER_SECOND: u64 = 16;

/// The limit, in bytes per second, at which a backup copies whole slots from the nodes.
#[derive(Clone, Copy)]
pub(super) enum RateLimit {
    /// Limits each node to [`DEFAULT_NODE_BYTES_PER_S`] bytes per second.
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

    /// Returns how long the transfer in `progress` must take to stay within the rate limit.
    pub(super) fn min_transfer_time(self, progress: Progress) -> Duration {
        Duration::from_micros(match self {
            Self::PerNode => {
                progress.busiest_node_bytes as u64 * 1_000_000 / DEFAULT_NODE_BYTES_PER_S
            }
            Self::WholeCluster(rate) => progress.full_copy_bytes as u64 * 1_000_000 / rate,
            Self::Unlimited => 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_rate_is_per_node_and_explicit_rate_is_total() {
        let (full_copy_bytes, busiest_node_bytes) = (30 * (32 << 20), 32 << 20);
        let progress = Progress { slots_left: 0, full_copy_bytes, busiest_node_bytes };
        let rates = [None, Some(32 << 20), Some(0)].map(RateLimit::parse);
        assert_eq!(rates.map(|it| it.min_transfer_time(progress).as_secs()), [1, 30, 0]);
        assert_eq!(rates.map(RateLimit::bytes_per_fetch_max), [usize::MAX, 2 << 20, usize::MAX]);
    }
}
