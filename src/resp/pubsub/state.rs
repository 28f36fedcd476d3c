//! A core's subscribers, and its requests in flight at the broker.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::glob::Budget;
use sunstar_base::{ConnectionId, Time};
use sunstar_pool::MemoryCharge;
use sunstar_wire::pubsub::{Batch, BatchId, KeyspaceEventsConfig, Kind, PubSubReply};

use super::audience::Audience;
use super::held_replies::HeldReplies;
use super::waiter::ResponseWaiter;
use crate::context::DropReason;
use crate::stats::PubSubCounts;

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// The subscribers of each name, by `Kind`. No set is empty. This mirrors `Connection::subscriber`, except for
    /// unauthenticated subscriptions, which must not receive published messages.
    pub(super) subscribers: [BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>; 3],
    pub(crate) audience: Audience,
    /// The requests in flight at the broker, by ticket, each with its size.
    pub(super) in_flight_broker_requests: BTreeMap<u64, (ResponseWaiter, usize)>,
    /// The sums of those sizes: of the short requests, and of the long messages, which the short ones need not wait for.
    pub(super) in_flight_bytes: [usize; 2],
    pub(super) partial_messages: BTreeMap<BatchId, PartialMessage>,
    /// The broker's batch, while it takes several turns. The broker sends the next one when this is answered.
    pub(crate) served_batch: Option<ServedBatch>,
    pub(super) last_request_id: u64,
    pub(crate) keyspace_events_config: KeyspaceEventsConfig,
    pub(super) listening: Listening,
    pub(crate) held_replies: HeldReplies,
}

/// What this core has told the node's Pub/Sub brokers about its need for messages.
#[derive(Debug, Default)]
pub(super) struct Listening {
    /// Whether the brokers were last told to skip this core. Never true while it has a client.
    pub(super) has_opted_out: bool,
    /// Whether a broker may still skip this core. Cleared once all have acknowledged that it listens again.
    pub(super) may_be_skipped: bool,
    /// The number of subscribe commands that wait for that acknowledgement. Meanwhile the core does not opt out.
    pub(super) waiting_commands: usize,
    /// How many messages have reached this core since it last had a client.
    pub(super) unmatched_count: usize,
}

/// A batch of the broker's, with the answers to its first requests.
#[derive(Debug)]
pub(crate) struct ServedBatch {
    pub(crate) id: BatchId,
    pub(crate) batch: Batch,
    pub(crate) answers: Vec<PubSubReply>,
    pub(crate) left: FanoutBudget,
}

/// The work that is left for a batch of published messages.
#[derive(Debug, Default)]
pub(crate) struct FanoutBudget {
    /// How often messages may still be handed to a subscriber in this turn.
    pub(crate) remaining_deliveries: usize,
    /// The steps that are left for matching patterns.
    pub(super) remaining_glob_steps: Budget,
}

#[derive(Debug)]
pub(super) struct PartialMessage {
    pub(super) kind: Kind,
    pub(super) channel: Vec<u8>,
    pub(super) length: usize,
    pub(super) received_bytes: usize,
    /// The message's bytes so far, or why its subscribers will be disconnected instead.
    pub(super) bytes: Result<Vec<u8>, DropReason>,
    pub(super) _charge: MemoryCharge,
    pub(super) last_piece_at: Time,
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
