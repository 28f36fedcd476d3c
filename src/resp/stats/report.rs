//! One core's contribution to `INFO`.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use sunstar_base::call::arguments_of;
use sunstar_base::scope::unscoped;
use sunstar_commands::{Command, Id};
use sunstar_txn::envelope::strip_at_most_once_envelope;

use super::counters::Statistics;
use crate::node::NodeStats;

/// The counts of client tracking, for `INFO`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TrackingCounts {
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    /// The number of readers, summed over all tracked keys.
    pub(crate) key_reader_pairs: usize,
    pub(crate) prefixes: usize,
}

/// One core's counters and gauges, for `INFO`.
#[derive(Clone, Debug)]
pub(crate) struct StatsReport {
    pub(crate) statistics: Statistics,
    /// The keys, memory and log of the core's replicas.
    pub(crate) node_stats: NodeStats,
    /// The peak size in bytes of all state machines on the node, as observed by this core.
    pub(crate) peak_state_bytes: u64,
    pub(crate) clients: usize,
    /// Clients whose commands are held back or wait for an element.
    pub(crate) blocked_clients: usize,
    /// Bytes that connections hold.
    pub(crate) client_bytes: usize,
    /// The bytes in the pool, its size, and the clients that wait for it.
    pub(crate) pool: [usize; 3],
    /// The largest input buffer and the largest unread output of any client, in bytes.
    pub(crate) largest_client_buffers: (usize, usize),
    /// Clients that watch keys, and how many keys these are.
    pub(crate) watch_counts: (usize, usize),
    pub(crate) tracking: TrackingCounts,
    pub(crate) blocking_counts: BlockingCounts,
    pub(crate) pubsub: PubSubCounts,
    /// Commands, keys and channels that users were denied.
    pub(crate) acl_denials: [u64; 3],
    /// The numbers of scripts, libraries and functions on the core that answers `INFO`.
    pub(crate) script_and_function_counts: [usize; 3],
}

impl StatsReport {
    pub(crate) fn merged_with(mut self, other: Self) -> Self {
        self.statistics.add(&other.statistics);
        self.node_stats.add(&other.node_stats);
        self.peak_state_bytes = self.peak_state_bytes.max(other.peak_state_bytes);
        self.clients += other.clients;
        self.blocked_clients += other.blocked_clients;
        self.client_bytes += other.client_bytes;
        self.pool = std::array::from_fn(|at| self.pool[at] + other.pool[at]);
        let (own, theirs) = (self.largest_client_buffers, other.largest_client_buffers);
        self.largest_client_buffers = (own.0.max(theirs.0), own.1.max(theirs.1));
        self.watch_counts.0 += other.watch_counts.0;
        self.watch_counts.1 += other.watch_counts.1;
        self.tracking.clients += other.tracking.clients;
        self.tracking.keys += other.tracking.keys;
        self.tracking.key_reader_pairs += other.tracking.key_reader_pairs;
        self.tracking.prefixes += other.tracking.prefixes;
        let blocking = &mut self.blocking_counts;
        blocking.awaited_key_hashes.extend(other.blocking_counts.awaited_key_hashes);
        blocking.xreadgroup_key_hashes.extend(other.blocking_counts.xreadgroup_key_hashes);
        self.pubsub.clients += other.pubsub.clients;
        let hashes = self.pubsub.channel_name_hashes.iter_mut();
        hashes.zip(other.pubsub.channel_name_hashes).for_each(|(own, it)| own.extend(it));
        self.acl_denials = std::array::from_fn(|at| self.acl_denials[at] + other.acl_denials[at]);
        self
    }
}

/// The counts of Pub/Sub, for `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct PubSubCounts {
    pub(crate) clients: u64,
    /// Hashes of the subscribed channels, patterns and shard channels, so that one on several cores counts once.
    pub(crate) channel_name_hashes: [BTreeSet<u64>; 3],
}

/// The keys that blocked clients wait for, for `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct BlockingCounts {
    /// A hash of each database and key that clients are blocked on. A key with several blocked clients counts once.
    pub(crate) awaited_key_hashes: BTreeSet<u64>,
    /// The hashes of the keys whose removal ends a wait: the streams of `XREADGROUP`.
    pub(crate) xreadgroup_key_hashes: BTreeSet<u64>,
}

impl BlockingCounts {
    /// Adds the keys of the blocking `call` of a client in this database.
    pub(crate) fn add_blocking_command_keys(&mut self, database: u8, call: &[u8]) {
        let args = arguments_of(call).unwrap_or_default();
        let args = strip_at_most_once_envelope(unscoped(&args));
        let command = args.first().and_then(|name| Command::by_call_name(name));
        let Some(command) = command.filter(|it| it.arity_ok(args.len())) else { return };
        // `BLMOVE` and `BRPOPLPUSH` block only on their source key, so skip the destination.
        let count = if matches!(command.id, Id::BLMOVE | Id::BRPOPLPUSH) { 1 } else { usize::MAX };
        for at in
            command.keys.iter().flat_map(|it| it.positions(args.len(), |at| args[at])).take(count)
        {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((database, args[at]));
            self.awaited_key_hashes.insert(hash);
            self.xreadgroup_key_hashes.extend((command.id == Id::XREADGROUP).then_some(hash));
        }
    }
}
