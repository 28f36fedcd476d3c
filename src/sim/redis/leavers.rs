//! Redis clients that close their sending half and read on, one connection for each thing they say.
//!
//! Under faults a node may lose an element or a reply that it holds, so only trials use them before all has settled.

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, NodeId};
use sunstar_client::Reply;

use super::connection::{Awaited, Connection};
use super::ledger::Ledger;
use crate::client::OWN_BITS;
use crate::packet::Port;
use crate::world::{Happened, World};

/// All their connections.
#[derive(Debug, Default)]
pub(crate) struct Leavers {
    number: u64,
    visits: VecMap<ConnectionId, Visit>,
    /// Whom the next connection goes to.
    node: NodeId,
}

#[derive(Debug)]
struct Visit {
    node: NodeId,
    connection: Connection,
    replies: Vec<Reply>,
    /// Its sending half is to be closed once it is established.
    ends_at_once: bool,
    is_closed: bool,
}

impl Leavers {
    pub(crate) const fn new(number: u64, node: NodeId) -> Self {
        Self { number, visits: VecMap::new(), node }
    }

    /// The next connection goes to `node`.
    pub(crate) const fn turn_to(&mut self, node: NodeId) {
        self.node = node;
    }

    /// Connects and sends commands.
    pub(crate) fn say(
        &mut self,
        commands: &[String],
        ends_at_once: bool,
        world: &mut World,
    ) -> ConnectionId {
        let id = ConnectionId((self.number << OWN_BITS) + self.visits.len() as u64);
        world.connect(id, &Port::Redis.of(self.node));
        let mut connection = Connection::new(id);
        for command in commands {
            connection.ask(command, Awaited::Ignored);
        }
        let visit = Visit {
            node: self.node,
            connection,
            replies: Vec::new(),
            ends_at_once,
            is_closed: false,
        };
        self.visits.insert(id, visit);
        id
    }

    /// Takes an event, and returns whether it was one of theirs.
    pub(crate) fn handle(
        &mut self,
        happened: &Happened,
        world: &mut World,
        ledger: &mut Ledger,
    ) -> bool {
        let Some(visit) = happened.connection().and_then(|id| self.visits.get_mut(&id)) else {
            return false;
        };
        let connection = &mut visit.connection;
        match happened {
            Happened::Connected { .. } => {
                connection.is_established = true;
                connection.flush(visit.node, world);
                if visit.ends_at_once {
                    world.close_sending(connection.id);
                }
            }
            Happened::Received { bytes, .. } => {
                connection.receive(visit.node, bytes, world);
                while let Some((_, replies)) = connection.poll(ledger) {
                    visit.replies.extend(replies);
                }
                if let Some(Reply::Error(error)) = visit.replies.last()
                    && let Some((node, _)) = error.rsplit(' ').next().and_then(Port::resolve)
                {
                    self.node = node;
                }
            }
            Happened::Closed { .. } => {
                ledger.count("half-closed");
                visit.is_closed = true;
            }
            Happened::Timer { .. } => {}
        }
        true
    }

    /// Sends further commands, and closes the sending half.
    pub(crate) fn end_with(&mut self, id: ConnectionId, commands: &[String], world: &mut World) {
        let visit = self.visits.get_mut(&id).expect("it was begun");
        for command in commands {
            visit.connection.ask(command, Awaited::Ignored);
        }
        visit.ends_at_once = true;
        if visit.connection.is_established {
            visit.connection.flush(visit.node, world);
            world.close_sending(id);
        }
    }

    /// All that a connection was answered, once the node has closed it.
    pub(crate) fn replies(&self, id: ConnectionId) -> Option<&[Reply]> {
        self.visits.get(&id).filter(|visit| visit.is_closed).map(|visit| &visit.replies[..])
    }
}
