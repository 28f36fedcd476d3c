//! How a gateway's commands reach the reactors: the local transport within its node, and TCP to the others.
//!
//! ```text
//!              ┌─ this node ───  lend_frames ──▶ reactor ──▶ local_replies ─┐
//! client core ─┤                                                            ├─▶ client core
//!              └─ another node ─ Forward ──────▶ socket ───▶ received ──────┘
//! ```
//!
//! The server, the simulator and the benchmark all drive a gateway through its [`Transport`].

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, Time};
use sunstar_client::core::{Action, Core};
use sunstar_wire::client::{LOCAL, LocalReply};

use crate::context::Output;
use crate::gateway::Gateway;
use crate::node::NodeFigures;

/// The local connection for the reads of barriers. The client core, which asks only leaders, never counts so far.
const BARRIERS: ConnectionId = ConnectionId(LOCAL | (LOCAL >> 1));

/// One core's gateway with the routes of its client core. `S` names a socket.
#[derive(Debug)]
pub struct Transport<S> {
    /// Takes all events but those of routes.
    pub gateway: Gateway,
    routes: VecMap<ConnectionId, Route<S>>,
}

#[derive(Clone, Copy, Debug)]
enum Route<S> {
    Local,
    Dialling,
    Remote(S),
}

/// One thing to do.
#[derive(Debug)]
pub enum TransportOutput<S> {
    /// Any output of the gateway but [`Output::Core`].
    Gateway(Output),
    /// Pass what [`Transport::lend_frames`] shows to this core's reactor, as frames of this connection.
    Local(ConnectionId),
    /// Tell the reactor that this connection is gone.
    LocalClosed(ConnectionId),
    /// Connect to this `host:port`, then call [`Transport::dialled`].
    Dial(ConnectionId, String),
    /// Send these frames to another node, once the connection is established.
    Forward(S, Vec<u8>),
    /// Close this connection to another node.
    HangUp(S),
}

impl<S: Copy> Transport<S> {
    /// A transport without routes.
    pub const fn new(mut gateway: Gateway) -> Self {
        gateway.enable_barriers();
        Self { gateway, routes: VecMap::new() }
    }

    /// Shows `receive` the frames of a [`TransportOutput::Local`], in order.
    pub fn lend_frames(&mut self, connection: ConnectionId, mut receive: impl FnMut(&[u8])) {
        if connection == BARRIERS {
            while let Some(frame) = self.gateway.take_barrier_read() {
                receive(&frame);
            }
            return;
        }
        self.gateway.cx.calls.core.lend_frames(own_name(connection), receive);
    }

    /// Replies from this core's reactor.
    pub fn local_replies(&mut self, connection: ConnectionId, replies: Vec<LocalReply>, now: Time) {
        if connection == BARRIERS {
            for reply in replies {
                if let LocalReply::Answers(reply) = reply {
                    self.gateway.barrier_answered(&reply.view().head);
                }
            }
            return;
        }
        let (core, now) = self.core_at(now);
        for reply in replies {
            core.handle_local_reply(own_name(connection), reply, now);
        }
    }

    /// Bytes from another node.
    pub fn received(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.gateway.core_received(connection, bytes, now);
    }

    /// The reactor or another node has closed a connection, or it could not be made.
    pub fn route_closed(&mut self, connection: ConnectionId, now: Time) {
        self.routes.remove(&own_name(connection));
        self.gateway.core_closed(own_name(connection), now);
    }

    /// Whether a [`TransportOutput::Dial`] is still wanted.
    pub fn is_dialling(&self, connection: ConnectionId) -> bool {
        matches!(self.routes.get(&connection), Some(Route::Dialling))
    }

    /// Answers a dial that is still wanted with a socket that is connecting, or with none if that failed.
    pub fn dialled(&mut self, connection: ConnectionId, socket: Option<S>, now: Time) {
        let Some(socket) = socket else { return self.route_closed(connection, now) };
        self.routes.insert(connection, Route::Remote(socket));
        self.gateway.core_connected(connection, now);
    }

    /// The next thing to do. `figures` is as for [`Gateway::poll_with`].
    pub fn poll(
        &mut self,
        now: Time,
        figures: &dyn Fn() -> NodeFigures,
    ) -> Option<TransportOutput<S>> {
        loop {
            let Some(output) = self.gateway.poll_with(figures) else {
                return self
                    .gateway
                    .barriers
                    .has_reads()
                    .then_some(TransportOutput::Local(BARRIERS));
            };
            let output = match output {
                Output::Core(Action::Connect { connection, address }) => {
                    self.connect(connection, address, now)
                }
                Output::Core(Action::Send { connection }) => self.send(connection),
                Output::Core(Action::Close { connection }) => self.close(connection),
                other => return Some(TransportOutput::Gateway(other)),
            };
            if output.is_some() {
                return output;
            }
        }
    }

    fn connect(
        &mut self,
        connection: ConnectionId,
        address: String,
        now: Time,
    ) -> Option<TransportOutput<S>> {
        let view = self.gateway.view();
        let is_here = view.map.node(view.node).is_some_and(|node| node.client_address == address);
        if is_here || address == self.gateway.client_address() {
            let node = (view.node, self.gateway.cx.settings.smp);
            self.routes.insert(connection, Route::Local);
            let (core, now) = self.core_at(now);
            core.handle_connected_locally(connection, node, now);
            return None;
        }
        self.routes.insert(connection, Route::Dialling);
        Some(TransportOutput::Dial(connection, address))
    }

    fn send(&mut self, connection: ConnectionId) -> Option<TransportOutput<S>> {
        match *self.routes.get(&connection)? {
            Route::Dialling => None,
            Route::Remote(socket) => Some(TransportOutput::Forward(
                socket,
                self.gateway.cx.calls.core.take_unsent(connection),
            )),
            Route::Local => Some(TransportOutput::Local(reactors_name(connection))),
        }
    }

    fn close(&mut self, connection: ConnectionId) -> Option<TransportOutput<S>> {
        match self.routes.remove(&connection)? {
            Route::Dialling => None,
            Route::Remote(socket) => Some(TransportOutput::HangUp(socket)),
            Route::Local => Some(TransportOutput::LocalClosed(reactors_name(connection))),
        }
    }

    /// The client core, and the gateway's time, which never goes back.
    fn core_at(&mut self, now: Time) -> (&mut Core, Time) {
        self.gateway.cx.now = self.gateway.cx.now.max(now);
        (&mut self.gateway.cx.calls.core, self.gateway.cx.now)
    }
}

/// What the reactor calls a local connection of the client core.
const fn reactors_name(connection: ConnectionId) -> ConnectionId {
    ConnectionId(connection.0 | LOCAL)
}

const fn own_name(connection: ConnectionId) -> ConnectionId {
    ConnectionId(connection.0 & !LOCAL)
}
