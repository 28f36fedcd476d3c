//! A core's subscribers, and its requests in flight at the broker.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ConnectionId, Time};
use sunstar_wire::pubsub::{BatchId, Interest, Kind, Notifications};

use super::waiter::Waiter;
use crate::context::DropReason;
use crate::stats::PubSubCounts;

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// The subscribers of each name, by `Kind`. No set is empty. This mirrors `Connection::subscriber`, except for
    /// unauthenticated subscriptions, which must not receive published messages.
    pub(super) subscribers: [BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>; 3],
    /// The requests in flight at the broker, by ticket, each with its size.
    pub(super) submitted: BTreeMap<u64, (Waiter, usize)>,
    /// The total size of the requests in `submitted`.
    pub(super) submitted_bytes: usize,
    pub(super) partials: BTreeMap<BatchId, Partial>,
    pub(super) last_ticket: u64,
    pub(crate) notifications: Notifications,
    pub(super) filter_state: Box<FilterState>,
}

/// The filter of subscribed names that this core has announced to the node's brokers.
#[derive(Debug)]
pub(super) struct FilterState {
    /// The message filter that was last sent to the brokers. It covers every subscription.
    pub(super) announced: Interest,
    /// The subset of `announced` that every broker has acknowledged, and that no update in flight removes.
    pub(super) confirmed: Interest,
    /// How many commands wait for an announcement. Meanwhile `announced` only grows.
    pub(super) unconfirmed: usize,
    /// The number of messages without a local receiver since the filter was last computed.
    pub(super) unmatched_count: usize,
}

impl Default for FilterState {
    fn default() -> Self {
        Self {
            announced: Interest::ALL,
            confirmed: Interest::ALL,
            unconfirmed: 0,
            unmatched_count: 0,
        }
    }
}

/// A long message of which a part has arrived.
#[derive(Debug)]
pub(super) struct Partial {
    pub(super) kind: Kind,
    pub(super) channel: Vec<u8>,
    pub(super) length: usize,
    pub(super) received: usize,
    /// The message's bytes so far, or why its subscribers will be disconnected instead.
    pub(super) bytes: Result<Vec<u8>, DropReason>,
    pub(super) last_chunk_at: Time,
}

impl PubSub {
    pub(crate) fn is_busy(&self) -> bool {
        !self.submitted.is_empty()
    }

    pub(crate) fn counts(&self) -> PubSubCounts {
        use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
        let hash = |name| BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
        let names = self.subscribers.each_ref().map(|names| names.keys().map(hash).collect());
        PubSubCounts { clients: self.clients().len() as u64, names }
    }

    pub(super) fn clients(&self) -> BTreeSet<ConnectionId> {
        self.subscribers.iter().flat_map(BTreeMap::values).flatten().copied().collect()
    }
}
