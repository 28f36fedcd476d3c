//! Pub/Sub for one core's clients.
//!
//! Subscriptions exist only in their core's gateway (`subscriptions`). A command that concerns others is submitted to
//! the reactor's broker (`requests`), which has every gateway serve it (`serving`), this one included.

mod notifications;
mod requests;
mod serving;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::ConnectionId;
use sunstar_wire::pubsub::Notifications;

pub(crate) use notifications::{NOTIFY, letters_of, text_of};
pub(crate) use requests::{channels, numpat, numsub, publish};
pub(crate) use subscriptions::{Subscriber, subscribe, unsubscribe};

#[derive(Debug, Default)]
pub(crate) struct PubSub {
    /// The subscribers of each name, by `Kind`. No set is empty, and each mirrors `Connection::subscriber`.
    subscribers: [BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>; 3],
    /// What was submitted to the broker, by ticket, with its size.
    submitted: BTreeMap<u64, (requests::Waiter, usize)>,
    /// The sum of those sizes.
    submitted_bytes: usize,
    pub(crate) notifications: Notifications,
}

/// For `INFO`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Census {
    pub(crate) clients: u64,
    /// Hashes of the names with subscribers, by `Kind`, so that a name on several cores counts once.
    pub(crate) names: [BTreeSet<u64>; 3],
}

impl PubSub {
    pub(crate) fn is_busy(&self) -> bool {
        !self.submitted.is_empty()
    }

    pub(crate) fn census(&self) -> Census {
        use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
        let hash = |name| BuildHasherDefault::<DefaultHasher>::new().hash_one(name);
        let names = self.subscribers.each_ref().map(|names| names.keys().map(hash).collect());
        Census { clients: self.clients().len() as u64, names }
    }

    fn clients(&self) -> BTreeSet<ConnectionId> {
        self.subscribers.iter().flat_map(BTreeMap::values).flatten().copied().collect()
    }
}

impl Census {
    pub(crate) fn add(&mut self, other: Self) {
        self.clients += other.clients;
        self.names.iter_mut().zip(other.names).for_each(|(own, other)| own.extend(other));
    }
}
