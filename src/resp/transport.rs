//! How a gateway's commands reach the reactors: the local transport within its node, and TCP to the others.
//!
//! ```text
//!              ┌─ this node ─── visit_frames ──▶ reactor ──▶ local_replies ─┐
//! client core ─┤                                                            ├─▶ client core
//!              └─ another node ─ Forward ──────▶ socket ───▶ received ──────┘
//! ```
//!
//! The server, the simulator and the benchmark all drive a gateway through its [`Transport`].

use sunstar_base::collections::VecMap;
use sunstar_base::{ConnectionId, Time};
use sunstar_client::core::{Action, Core};
use sunstar_wire::client::{LOCAL_CONNECTION_ID_BIT, LocalReply, VOUCHER_CONNECTION};
use sunstar_wire::frame::trusted_frames;

use crate::context::Output;
use crate::gateway::Gateway;
use crate::node::NodeStats;

/// A reserved connection ID, above all ordinary ones, for the internal reads that wait for `CLIENT TRACKING` invalidations.
const CATCH_UP_READ_CONNECTION: ConnectionId =
    ConnectionId(LOCAL_CONNECTION_ID_BIT | (LOCAL_CONNECTION_ID_BIT >> 1));

/// Another, for the reads that take the fast path (`dispatch/fast_path.rs`).
const FAST_PATH_CONNECTION: ConnectionId = ConnectionId(CATCH_UP_READ_CONNECTION.0 + 1);

/// One core's Redis gateway, and the connections over which it sends commands to nodes. `S` identifies a socket.
#[derive(Debug)]
pub struct Transport<S> {
    /// The gateway, to which the driver passes all events except those of the links.
    pub gateway: Gateway,
    links: VecMap<ConnectionId, GatewayLink<S>>,
}

#[derive(Clone, Copy, Debug)]
enum GatewayLink<S> {
    Local,
    Dialling,
    Remote(S),
}

/// The next action that the transport asks of its driver.
#[derive(Debug)]
pub enum TransportOutput<S> {
    /// Any output of the gateway but [`Output::EmbeddedClientIo`].
    Gateway(Output),
    /// Pass the frames from [`Transport::visit_frames`] to this core's reactor, as input on this connection.
    ToLocalReactor(ConnectionId),
    /// Tell the reactor that this connection is gone.
    LocalConnectionClosed(ConnectionId),
    /// Connect to this `host:port`, then call [`Transport::finish_dial`].
    Dial(ConnectionId, String),
    /// Send these frames to another node, once the connection is established.
    SendToRemote(S, Vec<u8>),
    /// Close this connection to another node.
    CloseRemote(S),
}

impl<S: Copy> Transport<S> {
    /// A transport that has no links yet.
    pub const fn new(mut gateway: Gateway) -> Self {
        gateway.enable_invalidation_barriers();
        gateway.cx.fast_path.is_enabled = true;
        Self { gateway, links: VecMap::new() }
    }

    /// Calls `receive` with each frame of a [`TransportOutput::ToLocalReactor`], in order.
    pub fn visit_frames(&mut self, connection: ConnectionId, mut receive: impl FnMut(&[u8])) {
        if connection == CATCH_UP_READ_CONNECTION {
            while let Some(frame) = self.gateway.take_catch_up_read() {
                receive(&frame);
            }
            return;
        }
        if connection == FAST_PATH_CONNECTION {
            return self.gateway.cx.fast_path.send(self.gateway.cx.now, receive);
        }
        if connection == VOUCHER_CONNECTION {
            let requests = self.gateway.cx.calls.client.voucher_requests();
            trusted_frames(requests).for_each(|frame| receive(frame.bytes));
            return requests.clear();
        }
        self.gateway.cx.calls.client.lend_frames(to_client_core_id(connection), receive);
    }

    /// Passes replies from this core's replicas to their requester: the gateway's internal client, the fast path or `CLIENT TRACKING`.
    pub fn on_local_replies(
        &mut self,
        connection: ConnectionId,
        replies: Vec<LocalReply>,
        now: Time,
    ) {
        if connection == CATCH_UP_READ_CONNECTION {
            for reply in replies {
                if let LocalReply::Answers(reply) = reply {
                    self.gateway.on_catch_up_read_reply(&reply.view().head);
                }
            }
            return;
        }
        if connection == FAST_PATH_CONNECTION {
            self.gateway.cx.advance_time(now);
            for reply in replies {
                if let LocalReply::Answers(reply) = reply {
                    let reply = reply.view();
                    self.gateway.on_fast_frame_reply(reply.head.request, &reply);
                }
            }
            return;
        }
        let (core, now) = self.advance_time_and_get_client(now);
        for reply in replies {
            if connection == VOUCHER_CONNECTION {
                core.handle_voucher_reply(&reply, now);
            } else {
                core.handle_local_reply(to_client_core_id(connection), reply, now);
            }
        }
    }

    /// Passes bytes received from another node to the gateway's embedded native-protocol client.
    pub fn on_remote_bytes(&mut self, connection: ConnectionId, bytes: &[u8], now: Time) {
        self.gateway.on_native_input(connection, bytes, now);
    }

    /// Handles a link that the reactor or another node has closed, or that could not be established.
    pub fn link_closed(&mut self, connection: ConnectionId, now: Time) {
        self.links.remove(&to_client_core_id(connection));
        self.gateway.on_native_close(to_client_core_id(connection), now);
    }

    /// Whether a [`TransportOutput::Dial`] is still wanted.
    pub fn is_dialling(&self, connection: ConnectionId) -> bool {
        matches!(self.links.get(&connection), Some(GatewayLink::Dialling))
    }

    /// Completes a [`TransportOutput::Dial`] with a socket that is connecting, or with `None` if that failed.
    pub fn finish_dial(&mut self, connection: ConnectionId, socket: Option<S>, now: Time) {
        let Some(socket) = socket else { return self.link_closed(connection, now) };
        self.links.insert(connection, GatewayLink::Remote(socket));
        self.gateway.on_native_connect(connection, now);
    }

    /// Returns the driver's next action. `stats` is as for [`Gateway::poll_with_stats`].
    pub fn poll(&mut self, now: Time, stats: &dyn Fn() -> NodeStats) -> Option<TransportOutput<S>> {
        loop {
            let Some(output) = self.gateway.poll_with_stats(stats) else {
                if self.gateway.cx.fast_path.has_unsent() {
                    return Some(TransportOutput::ToLocalReactor(FAST_PATH_CONNECTION));
                }
                if !self.gateway.cx.calls.client.voucher_requests().is_empty() {
                    return Some(TransportOutput::ToLocalReactor(VOUCHER_CONNECTION));
                }
                let has_reads = self.gateway.invalidation_barriers.has_unsent_reads();
                return has_reads
                    .then_some(TransportOutput::ToLocalReactor(CATCH_UP_READ_CONNECTION));
            };
            let output = match output {
                Output::EmbeddedClientIo(Action::Connect { connection, address }) => {
                    self.connect(connection, address, now)
                }
                Output::EmbeddedClientIo(Action::Send { connection }) => self.send(connection),
                Output::EmbeddedClientIo(Action::Close { connection }) => self.close(connection),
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
        let view = self.gateway.topology();
        let is_here = view.map.node(view.node).is_some_and(|node| node.client_address == address);
        if is_here || address == self.gateway.native_client_address() {
            let node = (view.node, self.gateway.cx.settings.core_count);
            self.links.insert(connection, GatewayLink::Local);
            let (core, now) = self.advance_time_and_get_client(now);
            core.handle_connected_locally(connection, node, now);
            return None;
        }
        self.links.insert(connection, GatewayLink::Dialling);
        Some(TransportOutput::Dial(connection, address))
    }

    fn send(&mut self, connection: ConnectionId) -> Option<TransportOutput<S>> {
        use TransportOutput::{SendToRemote, ToLocalReactor};
        match *self.links.get(&connection)? {
            GatewayLink::Dialling => None,
            GatewayLink::Remote(socket) => {
                Some(SendToRemote(socket, self.gateway.cx.calls.client.take_unsent(connection)))
            }
            GatewayLink::Local => Some(ToLocalReactor(to_reactor_id(connection))),
        }
    }

    fn close(&mut self, connection: ConnectionId) -> Option<TransportOutput<S>> {
        use TransportOutput::{CloseRemote, LocalConnectionClosed};
        match self.links.remove(&connection)? {
            GatewayLink::Dialling => None,
            GatewayLink::Remote(socket) => Some(CloseRemote(socket)),
            GatewayLink::Local => Some(LocalConnectionClosed(to_reactor_id(connection))),
        }
    }

    /// Advances the gateway's clock to at least `now`. Returns its embedded native-protocol client and the new time.
    fn advance_time_and_get_client(&mut self, now: Time) -> (&mut Core, Time) {
        self.gateway.cx.now = self.gateway.cx.now.max(now);
        (&mut self.gateway.cx.calls.client, self.gateway.cx.now)
    }
}

/// Converts the gateway's ID for an in-process connection to the reactor's ID for it, by setting `LOCAL_CONNECTION_ID_BIT`.
const fn to_reactor_id(connection: ConnectionId) -> ConnectionId {
    ConnectionId(connection.0 | LOCAL_CONNECTION_ID_BIT)
}

const fn to_client_core_id(connection: ConnectionId) -> ConnectionId {
    ConnectionId(connection.0 & !LOCAL_CONNECTION_ID_BIT)
}
