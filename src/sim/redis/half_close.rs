//! Redis clients that half-close their connection and keep reading. Each batch of commands uses a new connection.
//!
//! Under faults a node may lose a popped element or a reply, so only limit tests use them before the cluster has settled.

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, NodeId};
use sunstar_client::Reply;

use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use crate::client::LOCAL_ID_BITS;
use crate::packet::Port;
use crate::world::{ClientEvent, World};

#[derive(Debug, Default)]
pub(crate) struct HalfCloseClients {
    client_number: u64,
    connections: VecMap<ConnectionId, OneShotConnection>,
    /// The node for the next connection.
    node: NodeId,
}

#[derive(Debug, Default)]
struct OneShotConnection {
    connection: Connection,
    replies: Vec<Reply>,
    closes_on_connect: bool,
    is_closed: bool,
}

impl HalfCloseClients {
    pub(crate) const fn new(client_number: u64, node: NodeId) -> Self {
        Self { client_number, connections: VecMap::new(), node }
    }

    /// Sets the node for the next connection.
    pub(crate) const fn set_node(&mut self, node: NodeId) {
        self.node = node;
    }

    /// Connects and sends commands.
    pub(crate) fn start(
        &mut self,
        commands: &[String],
        closes_on_connect: bool,
        world: &mut World,
    ) -> ConnectionId {
        let id =
            ConnectionId((self.client_number << LOCAL_ID_BITS) + self.connections.len() as u64);
        let mut connection = Connection::open(id, self.node, world);
        for command in commands {
            connection.queue_command(command, PendingReply::Ignored);
        }
        let visit = OneShotConnection { connection, closes_on_connect, ..Default::default() };
        self.connections.insert(id, visit);
        id
    }

    /// Handles an event, and returns whether it belonged to a half-closing client.
    pub(crate) fn handle(
        &mut self,
        happened: &ClientEvent,
        world: &mut World,
        ledger: &mut Observations,
    ) -> bool {
        let Some(visit) = happened.connection().and_then(|id| self.connections.get_mut(&id)) else {
            return false;
        };
        let connection = &mut visit.connection;
        match happened {
            ClientEvent::Connected { .. } => {
                connection.is_established = true;
                connection.flush(world);
                if visit.closes_on_connect {
                    world.close_sending(connection.id);
                }
            }
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                while let Some((_, replies)) = connection.poll(ledger) {
                    visit.replies.extend(replies);
                }
                if let Some(Reply::Error(error)) = visit.replies.last()
                    && let Some((node, _)) = error.rsplit(' ').next().and_then(Port::resolve)
                {
                    self.node = node;
                }
            }
            ClientEvent::Closed { .. } => {
                ledger.count("half-closed");
                visit.is_closed = true;
            }
            ClientEvent::Timer { .. } => {}
        }
        true
    }

    /// Sends further commands, and closes the sending half.
    pub(crate) fn half_close(&mut self, id: ConnectionId, commands: &[String], world: &mut World) {
        let visit = self.connections.get_mut(&id).expect("it was begun");
        for command in commands {
            visit.connection.queue_command(command, PendingReply::Ignored);
        }
        visit.closes_on_connect = true;
        if visit.connection.is_established {
            visit.connection.flush(world);
            world.close_sending(id);
        }
    }

    /// Returns all replies of a connection, once the node has closed it.
    pub(crate) fn replies(&self, id: ConnectionId) -> Option<&[Reply]> {
        self.connections.get(&id).filter(|visit| visit.is_closed).map(|visit| &visit.replies[..])
    }
}
