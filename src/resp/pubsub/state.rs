//! A core's subscribers, and what it has submitted to the broker.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{ConnectionId, Time};
use sunstar_wire::pubsub::{BatchId, Interest, Kind, Notifications};

use super::waiter::Waiter;
use crate::context::CutReason;
use crate::stats::PubSubCounts;

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// The subscribers of each name, by `Kind`. No set is empty, and each mirrors `Connection::subscriber`, but for
    /// what was subscribed without a login: no published message may reach that.
    pub(super) subscribers: [BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>; 3],
    /// What was submitted to the broker, by ticket, with its size.
    pub(super) submitted: BTreeMap<u64, (Waiter, usize)>,
    /// The size in bytes of all that is in `submitted`.
    pub(super) submitted_bytes: usize,
    /// The long messages of which pieces are still to come.
    pub(super) arrivals: BTreeMap<BatchId, Arrival>,
    /// How many tickets were given out, which numbers the next.
    pub(super) tickets: u64,
    pub(crate) notifications: Notifications,
    pub(super) listening: Box<Listening>,
}

/// What the node's brokers know of this core's subscriptions.
#[derive(Debug)]
pub(super) struct Listening {
    /// The interest that the brokers were last sent. It covers every subscription.
    pub(super) announced: Interest,
    /// The part of `announced` that every broker has, and that no announcement in flight takes away.
    pub(super) known: Interest,
    /// How many commands wait for an announcement. Meanwhile `announced` only grows.
    pub(super) unconfirmed: usize,
    /// The messages without a receiver since the interest was last computed.
    pub(super) misses: usize,
}

impl Default for Listening {
    fn default() -> Self {
        Self { announced: Interest::ALL, known: Interest::ALL, unconfirmed: 0, misses: 0 }
    }
}

/// A long message of which a part has arrived.
#[derive(Debug)]
pub(super) struct Arrival {
    pub(super) kind: Kind,
    pub(super) channel: Vec<u8>,
    pub(super) length: usize,
    pub(super) received: usize,
    /// The message's bytes so far, or why its subscribers will be disconnected instead.
    pub(super) bytes: Result<Vec<u8>, CutReason>,
    /// When the message's latest piece arrived.
    pub(super) heard_at: Time,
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
