//! What one core contributes to `INFO`.

use std::collections::BTreeSet;

use super::counters::Statistics;
use crate::node::NodeFigures;

/// How many there are, for `INFO`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrackingCounts {
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    /// Clients of each key, in sum.
    pub(crate) readers: usize,
    pub(crate) prefixes: usize,
}

impl TrackingCounts {
    pub(crate) const fn add(&mut self, other: Self) {
        self.clients += other.clients;
        self.keys += other.keys;
        self.readers += other.readers;
        self.prefixes += other.prefixes;
    }
}

/// What a core has done for clients, and has of them now.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) statistics: Statistics,
    /// What it holds.
    pub(crate) figures: NodeFigures,
    /// The most bytes of state that it has seen the node hold.
    pub(crate) peak_bytes: u64,
    pub(crate) clients: usize,
    /// Clients whose commands are held back or wait for an element.
    pub(crate) postponed: usize,
    /// Bytes that connections hold.
    pub(crate) client_bytes: usize,
    /// Bytes of the longest command that has not wholly arrived, and of the most replies that wait for one client.
    pub(crate) longest: (usize, usize),
    /// Clients that watch keys, and how many keys these are.
    pub(crate) watched: (usize, usize),
    /// Of clients that keep copies.
    pub(crate) copies: TrackingCounts,
    pub(crate) pubsub: PubSubCounts,
    /// Commands, keys and channels that users were denied.
    pub(crate) denied: [u64; 3],
    /// Scripts, libraries and functions that the core has which answers `INFO`.
    pub(crate) scripts: [usize; 3],
}

/// For `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct PubSubCounts {
    pub(crate) clients: u64,
    /// Hashes of the names with subscribers, by `Kind`, so that a name on several cores counts once.
    pub(crate) names: [BTreeSet<u64>; 3],
}

impl PubSubCounts {
    pub(crate) fn add(&mut self, other: Self) {
        self.clients += other.clients;
        self.names.iter_mut().zip(other.names).for_each(|(own, other)| own.extend(other));
    }
}
