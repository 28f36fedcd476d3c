//! What one core contributes to `INFO`.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_commands::{Command, Id};

use super::counters::Statistics;
use crate::node::NodeFigures;
use crate::protocol::INNER;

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
    pub(crate) blocking: BlockingCounts,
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

/// What clients wait for.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockingCounts {
    /// Hashes of the keys with their databases, so that one which several wait for counts once.
    pub(crate) keys: BTreeSet<u64>,
    /// Those whose removal ends a wait: the streams of `XREADGROUP`.
    pub(crate) streams: BTreeSet<u64>,
}

impl BlockingCounts {
    /// A client of this database waits with this call.
    pub(crate) fn count(&mut self, database: u8, call: &[u8]) {
        let args = arguments_of(call).unwrap_or_default();
        let command_of = |args: &[&[u8]]| Command::of_call(args.first()?);
        let args = match unscoped(&args) {
            args if command_of(args).is_some_and(|it| it.id == Id::CALL_ONCE) => {
                args.get(INNER..).unwrap_or_default()
            }
            args => args,
        };
        let Some(command) = command_of(args).filter(|it| it.accepts(args.len())) else { return };
        // The destination of a move is not waited for.
        let count = if matches!(command.id, Id::BLMOVE | Id::BRPOPLPUSH) { 1 } else { usize::MAX };
        for at in command.keys.iter().flat_map(|it| it.find(args.len(), |at| args[at])).take(count)
        {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((database, args[at]));
            self.keys.insert(hash);
            self.streams.extend((command.id == Id::XREADGROUP).then_some(hash));
        }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.keys.extend(other.keys);
        self.streams.extend(other.streams);
    }
}
