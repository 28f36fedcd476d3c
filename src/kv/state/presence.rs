//! Who is known to have lived after the commands that are being applied were sent.
//!
//! A host that loses power closes no connection, so a lease says only that a blocked client was alive a moment ago. The
//! log proves more of two parties: the node that proposed the entry, and the sender of the commands. A *client* here is
//! a node, with all its gateways, or a session of the Rust client.

use sunstar_base::{Index, NodeId};

use super::session::Session;

/// The parties to the current entry. Derived from the log alone, so all replicas agree.
#[derive(Clone, Copy, Default)]
pub(crate) struct Presence {
    /// The leader that has proposed the entry, if the entry names it.
    pub(crate) proposer: Option<NodeId>,
    /// The sender of the current batch, with the entry that opened its session. `None` before the first batch.
    pub(crate) sender: Option<Sighting>,
}

/// A client that was alive when it sent a request, and that request's entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting {
    /// A node's ID, or the complement of a session's.
    pub(crate) client: u64,
    pub(crate) index: Index,
}

impl Presence {
    #[inline]
    pub(crate) fn set_sender(&mut self, session: &Session) {
        let client = session.owner().map_or(!session.id().0, |owner| owner.node.0);
        self.sender = Some(Sighting { client, index: session.opened_at() });
    }

    /// Returns whether the process that made `renewal`, in this term, is the entry's proposer or the batch's sender.
    /// A node that has restarted since has another term if it leads, and only newer sessions.
    pub(crate) fn includes(self, renewal: Sighting) -> bool {
        self.proposer == Some(NodeId(renewal.client))
            || self.sender.is_some_and(|it| it.client == renewal.client && it.index < renewal.index)
    }
}
