//! Redis clients that half-close their connection and keep reading. Each batch of commands uses a new connection.
//!
//! Under faults a node may lose a popped element or a reply, so until faults end, only the tests of resource limits use
//! these clients.

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, NodeId};
use sunstar_client::Reply;

use super::connection::{Connection, PendingReply};
use super::observations::Observations;
use crate::client::PER_CLIENT_CONN_ID_BITS;
use crate::packet::Port;
use crate::world::{ClientEvent, World};

#[derive(Debug, Default)]
pub(crate) struct HalfCloseClients {
    client_number: u64,
    connections: VecMap<ConnectionId, OneShotConnection>,
    /// The node for the next connection.
    pub(crate) node: NodeId,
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

    /// Opens a single-use Redis connection, and queues `commands` on it.
    pub(crate) fn connect(
        &mut self,
        commands: &[String],
        closes_on_connect: bool,
        world: &mut World,
    ) -> ConnectionId {
        let id = ConnectionId(
            (self.client_number << PER_CLIENT_CONN_ID_BITS) + self.connections.len() as u64,
        );
        let mut connection = Connection::open(id, self.node, world);
        for command in commands {
            connection.queue_command(command, PendingReply::Ignored);
        }
        let one_shot = OneShotConnection { connection, closes_on_connect, ..Default::default() };
        self.connections.insert(id, one_shot);
        id
    }

    /// Handles an event, and returns whether it belonged to a half-closing client.
    pub(crate) fn handle_client_event(
        &mut self,
        event: &ClientEvent,
        world: &mut World,
        observed: &mut Observations,
    ) -> bool {
        let Some(one_shot) = event.connection().and_then(|id| self.connections.get_mut(&id)) else {
            return false;
        };
        let connection = &mut one_shot.connection;
        match event {
            ClientEvent::Connected { .. } => {
                connection.is_established = true;
                connection.flush(world);
                if one_shot.closes_on_connect {
                    world.half_close(connection.id);
                }
            }
            ClientEvent::Received { bytes, .. } => {
                connection.receive(bytes, world);
                while let Some((_, replies)) = connection.poll(observed) {
                    one_shot.replies.extend(replies);
                }
                if let Some(Reply::Error(error)) = one_shot.replies.last()
                    && let Some((node, _)) = error.rsplit(' ').next().and_then(Port::parse_address)
                {
                    self.node = node;
                }
            }
            ClientEvent::Closed { .. } => {
                observed.count("half-closed");
                one_shot.is_closed = true;
            }
            ClientEvent::Timer { .. } => {}
        }
        true
    }

    /// Sends further commands, and closes the sending half.
    pub(crate) fn half_close(&mut self, id: ConnectionId, commands: &[String], world: &mut World) {
        let one_shot = self.connections.get_mut(&id).expect("it was begun");
        for command in commands {
            one_shot.connection.queue_command(command, PendingReply::Ignored);
        }
        one_shot.closes_on_connect = true;
        if one_shot.connection.is_established {
            one_shot.connection.flush(world);
            world.half_close(id);
        }
    }

    /// Returns all replies of a connection, once the node has closed it.
    pub(crate) fn replies(&self, id: ConnectionId) -> Option<&[Reply]> {
        self.connections.get(&id).filter(|it| it.is_closed).map(|it| &it.replies[..])
    }
}
