//! A connection's subscriptions.

use std::collections::BTreeSet;

use sunstar_acl::User;
use sunstar_base::Time;
use sunstar_commands::rights::Need;
use sunstar_wire::pubsub::Kind;

/// The approximate memory overhead of a subscription, besides two copies of its name.
const SUBSCRIPTION_OVERHEAD: usize = 192;

/// The approximate memory of another core's count of a subscription, besides a pattern's name.
const COUNT_BYTES: usize = 32;

/// A connection's subscriptions; there is at least one.
#[derive(Debug, Default)]
pub(crate) struct Subscriber {
    /// The channels and patterns that the client has subscribed to, by `Kind`.
    pub(crate) subscriptions: [BTreeSet<Vec<u8>>; 3],
    /// When the client made the first of these subscriptions.
    pub(crate) subscribed_at: Time,
    /// The bytes of memory that the subscriptions take, which count as the connection's.
    pub(crate) memory_bytes: usize,
    /// How many other cores keep a count of each subscription.
    pub(crate) other_core_count: usize,
}

impl Subscriber {
    /// Returns the memory that one subscription takes on all cores.
    pub(crate) fn bytes_of(&self, kind: Kind, name: &[u8]) -> usize {
        let elsewhere = COUNT_BYTES + if kind == Kind::Pattern { name.len() } else { 0 };
        2 * name.len() + SUBSCRIPTION_OVERHEAD + self.other_core_count * elsewhere
    }

    pub(crate) fn is_permitted(&self, user: &User) -> bool {
        Kind::ALL.into_iter().zip(&self.subscriptions).all(|(kind, names)| {
            let need = if kind == Kind::Pattern { Need::Channels } else { Need::Channel };
            names.iter().all(|name| user.permits_channel(need(name)))
        })
    }
}
