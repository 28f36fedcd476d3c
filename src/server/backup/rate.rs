//! How fast a copy may go.

use std::num::NonZeroU64;
use std::time::Duration;

use sunstar_backup::{NODE_BYTES, Progress};

/// The default, in bytes per second from each node. Clients feel what their node sends, whatever the others do.
const NODE_RATE: u64 = 32 << 20;

/// A total rate is spent in about this many exchanges a second. Many nodes would otherwise send in long bursts.
const EXCHANGES_PER_SECOND: u64 = 16;

/// The limit on copying whole slots.
#[derive(Clone, Copy)]
pub(super) enum Rate {
    /// [`NODE_RATE`] from each node that sends.
    PerNode,
    /// Bytes per second from all nodes together.
    Total(NonZeroU64),
    Unlimited,
}

impl Rate {
    /// Reads the value of `--max-rate` or `--backup-rate`.
    pub(super) fn of(setting: Option<u64>) -> Self {
        setting.map_or(Self::PerNode, |it| NonZeroU64::new(it).map_or(Self::Unlimited, Self::Total))
    }

    /// See [`Host::exchange_bytes_max`](sunstar_backup::Host::exchange_bytes_max).
    pub(super) fn exchange_bytes_max(self) -> usize {
        let Self::Total(rate) = self else { return usize::MAX };
        usize::try_from(rate.get() / EXCHANGES_PER_SECOND).unwrap_or(usize::MAX).max(NODE_BYTES)
    }

    /// The least time that an exchange is to take.
    pub(super) fn time_for(self, progress: Progress) -> Duration {
        Duration::from_micros(match self {
            Self::PerNode => progress.node_bytes as u64 * 1_000_000 / NODE_RATE,
            Self::Total(rate) => progress.whole_bytes as u64 * 1_000_000 / rate,
            Self::Unlimited => 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_for_each_node_and_a_given_rate_for_all() {
        let progress =
            Progress { slots_left: 0, whole_bytes: 30 * (32 << 20), node_bytes: 32 << 20 };
        let rates = [None, Some(32 << 20), Some(0)].map(Rate::of);
        assert_eq!(rates.map(|it| it.time_for(progress).as_secs()), [1, 30, 0]);
        assert_eq!(rates.map(Rate::exchange_bytes_max), [usize::MAX, 2 << 20, usize::MAX]);
    }
}
