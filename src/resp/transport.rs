//! A gateway together with the routes of its client core, as the server and the simulator drive it.
//!
//! The client core thinks in connections to nodes. Those to this node need no socket: their frames go straight to the
//! reactor, as if a client had sent them. Those to other nodes are TCP, made when first needed.

use std::collections::BTreeMap;

use sunstar_base::{AlignedBuf, ConnectionId, CoreId, GroupId, Time};
use sunstar_client::core::Action;
use sunstar_placement::ShardMap;
use sunstar_wire::frame::{Frame, FrameKind, PROTOCOL_VERSION, scan_trusted};
use sunstar_wire::handshake::{ClientHello, ClientHelloReply};

use crate::context::Output;
use crate::gateway::Gateway;
use crate::node::NodeFigures;

/// Marks the reactor's name for a local connection. No socket has this bit.
const LOCAL: u64 = 1 << 63;

/// One core's door for Redis clients. `S` names a socket.
#[derive(Debug)]
pub struct Transport<S> {
    /// Takes all events but those of routes.
    pub gateway: Gateway,
    routes: BTreeMap<ConnectionId, Route<S>>,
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
    /// Pass these frames to this core's reactor, as a client's. Their checksums need no check.
    Local(ConnectionId, AlignedBuf),
    /// Tell the reactor that this client is gone.
    LocalClosed(ConnectionId),
    /// Connect to this `host:port`, then call [`Transport::dialled`].
    Dial(ConnectionId, String),
    /// Send these frames to another node, once the connection is established.
    Forward(S, Vec<u8>),
    /// Close this connection to another node.
    HangUp(S),
}

impl<S: Copy> Transport<S> {
    /// A door without routes.
    pub const fn new(gateway: Gateway) -> Self {
        Self { gateway, routes: BTreeMap::new() }
    }

    /// Whether the reactor's `connection` is one of this door's.
    pub const fn owns(&self, connection: ConnectionId) -> bool {
        connection.0 & LOCAL != 0
    }

    /// Replies from the reactor or from another node.
    pub fn replied(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.gateway.core_received(ConnectionId(connection.0 & !LOCAL), bytes, now);
    }

    /// The reactor or another node has closed a connection, or it could not be made.
    pub fn route_closed(&mut self, connection: ConnectionId, now: Time) {
        let connection = ConnectionId(connection.0 & !LOCAL);
        self.routes.remove(&connection);
        self.gateway.core_closed(connection, now);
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
            let output = match self.gateway.poll_with(figures)? {
                Output::Core(Action::Connect { connection, address }) => {
                    self.connect(connection, address, now)
                }
                Output::Core(Action::Send { connection }) => self.send(connection, now),
                Output::Core(Action::Close { connection }) => self.close(connection),
                other => Some(TransportOutput::Gateway(other)),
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
            self.routes.insert(connection, Route::Local);
            self.gateway.core_connected(connection, now);
            return None;
        }
        self.routes.insert(connection, Route::Dialling);
        Some(TransportOutput::Dial(connection, address))
    }

    fn send(&mut self, connection: ConnectionId, now: Time) -> Option<TransportOutput<S>> {
        let bytes = self.gateway.core_unsent(connection);
        match *self.routes.get(&connection)? {
            Route::Dialling => None,
            Route::Remote(socket) => {
                let bytes = bytes.to_vec();
                self.gateway.core_sent(connection, bytes.len());
                Some(TransportOutput::Forward(socket, bytes))
            }
            Route::Local => {
                let mut frames = AlignedBuf::copy_of(bytes);
                self.gateway.core_sent(connection, frames.len());
                if let Some(hello) =
                    scan_trusted(&frames).filter(|it| it.kind == FrameKind::ClientHello)
                {
                    self.replied(connection, &self.welcome(&hello), now);
                    frames.consume(hello.bytes.len());
                }
                Some(TransportOutput::Local(ConnectionId(connection.0 | LOCAL), frames))
            }
        }
    }

    fn close(&mut self, connection: ConnectionId) -> Option<TransportOutput<S>> {
        match self.routes.remove(&connection)? {
            Route::Dialling => None,
            Route::Remote(socket) => Some(TransportOutput::HangUp(socket)),
            Route::Local => Some(TransportOutput::LocalClosed(ConnectionId(connection.0 | LOCAL))),
        }
    }

    /// The reactor forwards frames to their group's core, so the connection seems to end there.
    fn welcome(&self, hello: &Frame<'_>) -> Vec<u8> {
        let (view, settings) = (self.gateway.view(), &self.gateway.cx.settings);
        let (cluster, node, smp) = (view.cluster, view.node, settings.smp);
        let core = match ClientHello::parse(hello).expect("the client core wrote it").group {
            GroupId(0) => CoreId(settings.core),
            group => ShardMap::home_core(group, smp),
        };
        let mut bytes = Vec::new();
        ClientHelloReply { protocol: PROTOCOL_VERSION, cluster, node, core, smp, refusal: None }
            .encode(&mut bytes);
        bytes
    }
}
