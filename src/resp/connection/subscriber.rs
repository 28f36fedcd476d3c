//! A connection's subscriptions.

use std::collections::BTreeSet;

use sunstar_acl::User;
use sunstar_base::Time;
use sunstar_commands::rights::Need;
use sunstar_wire::pubsub::Kind;

/// A connection's subscriptions; there is at least one.
#[derive(Debug, Default)]
pub(crate) struct Subscriber {
    /// The channels and patterns that the client has subscribed to, by `Kind`.
    pub(crate) subscriptions: [BTreeSet<Vec<u8>>; 3],
    /// When the client made the first of these subscriptions.
    pub(crate) subscribed_at: Time,
    /// The bytes of memory that the subscriptions take, which count as the connection's.
    pub(crate) memory_bytes: usize,
}

impl Subscriber {
    pub(crate) fn is_permitted(&self, user: &User) -> bool {
        Kind::ALL.into_iter().zip(&self.subscriptions).all(|(kind, names)| {
            let need = if kind == Kind::Pattern { Need::Channels } else { Need::Channel };
            names.iter().all(|name| user.permits_channel(need(name)))
        })
    }
}
