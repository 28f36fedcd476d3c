//! A core's subscribers, and its requests in flight at the broker.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ConnectionId, Time};
use sunstar_wire::pubsub::{BatchId, ChannelFilter, KeyspaceEventsConfig, Kind};

use super::waiter::ResponseWaiter;
use crate::context::DropReason;
use crate::stats::PubSubCounts;

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// The subscribers of each name, by `Kind`. No set is empty. This mirrors `Connection::subscriber`, except for
    /// unauthenticated subscriptions, which must not receive published messages.
    pub(super) subscribers: [BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>; 3],
    /// The requests in flight at the broker, by ticket, each with its size.
    pub(super) in_flight_broker_requests: BTreeMap<u64, (ResponseWaiter, usize)>,
    pub(super) in_flight_bytes: usize,
    pub(super) partial_messages: BTreeMap<BatchId, PartialMessage>,
    pub(super) last_request_id: u64,
    pub(crate) keyspace_events_config: KeyspaceEventsConfig,
    pub(super) subscription_filter: Box<SubscriptionFilter>,
}

/// A summary of this core's subscriptions, sent to the node's Pub/Sub brokers so that they skip unwanted messages.
#[derive(Debug)]
pub(super) struct SubscriptionFilter {
    /// The message filter that was last sent to the brokers. It covers every subscription.
    pub(super) sent_to_brokers: ChannelFilter,
    /// The subset of `sent_to_brokers` that every broker has acknowledged, and that no update in flight removes.
    pub(super) acked_by_brokers: ChannelFilter,
    /// The number of subscribe commands that wait for the node's Pub/Sub brokers to acknowledge the channel filter.
    /// While any waits, no channel is removed from that filter (`sent_to_brokers`).
    pub(super) waiting_commands: usize,
    /// How many messages reached this core but had no subscriber, since its channel filter was last rebuilt.
    pub(super) unmatched_count: usize,
}

impl Default for SubscriptionFilter {
    fn default() -> Self {
        let (sent_to_brokers, acked_by_brokers) = (ChannelFilter::ALL, ChannelFilter::ALL);
        Self { sent_to_brokers, acked_by_brokers, waiting_commands: 0, unmatched_count: 0 }
    }
}

#[derive(Debug)]
pub(super) struct PartialMessage {
    pub(super) kind: Kind,
    pub(super) channel: Vec<u8>,
    pub(super) length: usize,
    pub(super) received_bytes: usize,
    /// The message's bytes so far, or why its subscribers will be disconnected instead.
    pub(super) bytes: Result<Vec<u8>, DropReason>,
    pub(super) last_chunk_at: Time,
}

impl PubSub {
    pub(crate) fn is_busy(&self) -> bool {
        !self.in_flight_broker_requests.is_empty()
    }

    pub(crate) fn counts(&self) -> PubSubCounts {
        use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
        let hash = |name| BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
        let channel_name_hashes =
            self.subscribers.each_ref().map(|by_name| by_name.keys().map(hash).collect());
        PubSubCounts { clients: self.subscribed_connections().len() as u64, channel_name_hashes }
    }

    pub(super) fn subscribed_connections(&self) -> BTreeSet<ConnectionId> {
        self.subscribers.iter().flat_map(BTreeMap::values).flatten().copied().collect()
    }
}
