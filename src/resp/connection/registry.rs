//! A core's connections by ID.

use std::collections::BTreeSet;

use sunstar_base::collections::Map;
use sunstar_base::{ConnectionId, NodeId, Time};
use sunstar_client::Outcome;

use super::pending::Pending;
use super::queue::CommandQueue;
use super::state::Connection;

/// A core's connections. Each command looks its connection up several times, hence a hash map. Listing them is rare.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    /// The connections by ID; `None` between `take_out` and `put_back`.
    by_id: Map<ConnectionId, Option<Box<Connection>>>,
    /// The keys of `by_id`, for a deterministic order.
    ids: BTreeSet<ConnectionId>,
    /// How many connections the core has accepted so far.
    pub(crate) total_accepted: u64,
    /// How many connections have lost their client, and are kept until their commands in flight end.
    pub(crate) clientless_count: usize,
    /// A node that refuses writes for lack of RAM. The replies of each connection have a copy.
    node_lacking_ram: Option<NodeId>,
}

impl Connections {
    pub(crate) fn insert(&mut self, mut state: Connection) {
        state.replies.node_lacking_ram = self.node_lacking_ram;
        self.ids.insert(state.id);
        self.by_id.insert(state.id, Some(Box::new(state)));
    }

    pub(crate) fn set_node_lacking_ram(&mut self, node: Option<NodeId>) {
        if std::mem::replace(&mut self.node_lacking_ram, node) == node {
            return;
        }
        for id in &self.ids {
            if let Some(Some(state)) = self.by_id.get_mut(id) {
                state.replies.node_lacking_ram = node;
            }
        }
    }

    pub(crate) fn remove(&mut self, id: ConnectionId) -> Option<Box<Connection>> {
        self.ids.remove(&id);
        self.by_id.remove(&id)?
    }

    /// The number of connections, including any that `take_out` has temporarily removed.
    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }

    /// How many connections still have a client.
    pub(crate) fn client_count(&self) -> usize {
        self.len() - self.clientless_count
    }

    pub(crate) fn get(&self, id: ConnectionId) -> Option<&Connection> {
        self.by_id.get(&id)?.as_deref()
    }

    pub(crate) fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.by_id.get_mut(&id)?.as_deref_mut()
    }

    /// Returns the unsent commands of a connection whose pipeline spans groups, and locks its keys to stay in order.
    pub(crate) fn command_queue(&mut self, id: ConnectionId) -> &mut CommandQueue {
        let state = self.get_mut(id).expect("a connection stays while commands are in flight");
        state.batch.queue.as_mut().expect("a queue stays until its batch ends")
    }

    /// Reports a failed request to the connection's queued commands, as they may be bound for the same failing group.
    #[cold]
    pub(crate) fn record_failure(&mut self, pending: &Pending, outcome: &Outcome<'_>, now: Time) {
        if let Some(queue) = self.get_mut(pending.connection).and_then(|it| it.batch.queue.as_mut())
        {
            queue.record_failure(pending, outcome, now);
        }
    }

    /// Iterates over the connections by ascending ID, skipping any that `take_out` has temporarily removed.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.ids.iter().filter_map(|&id| self.get(id))
    }

    /// Whether any client has yet to take a long reply, which will then free room in the pool.
    #[cold]
    pub(crate) fn have_long_replies(&self) -> bool {
        self.iter().any(Connection::has_long_reply)
    }

    /// Takes a connection out, so that a command can borrow it and the whole gateway at once.
    pub(crate) fn take_out(&mut self, id: ConnectionId) -> Option<Box<Connection>> {
        self.by_id.get_mut(&id)?.take()
    }

    #[inline]
    pub(crate) fn put_back(&mut self, state: Box<Connection>) {
        let entry = self.by_id.get_mut(&state.id).expect("a place is kept for it");
        *entry = Some(state);
    }
}
