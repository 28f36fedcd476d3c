//! A process's sockets. Each belongs to one core, which reads it in its event loop.
//!
//! A socket moves to another core by message. Data that arrives meanwhile stays in the socket, which preserves its order.

use sunstar_base::limits::{CLIENT_FRAME_BODY_MAX, HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX};
use sunstar_base::{AlignedBuf, ConnectionId, CoreId};
use sunstar_peering::{
    InboundLink, PeerCloseReason, check_client_frame_kind, check_is_peer_batch_frame,
};
use sunstar_reactor::Input;
use sunstar_wire::frame::{Frame, FrameScan, scan_frame};

use super::environment::{Environment, to_connection_id};
use super::event_loop::IoContext;
use super::gateway::PLACEHOLDER_ADDRESS;
use super::inbox::InboxItem;
use super::network::{Side, WireId};
use super::packet::{Packet, Port};
use super::process::SimulatedProcess;

/// The most bytes that one read takes from a Redis client.
const READ_BYTES_MAX: usize = 1 << 20;

/// One end of a connection.
#[derive(Debug)]
pub(super) struct Socket {
    side: Side,
    role: SocketRole,
    /// The core that reads the socket; `None` while it is being handed over.
    core: Option<CoreId>,
    /// The bytes received but not yet handled.
    input: AlignedBuf,
    /// How much of a Redis client's `input` has been read. It is dropped only as a whole, which keeps the cost linear.
    read_offset: usize,
    /// Whether the peer has closed its end, so that no data follows `input`.
    received_eof: bool,
    /// Whether the gateway has paused reading. What arrives meanwhile stays in `input`, as in the kernel.
    is_paused: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SocketRole {
    /// A native client before its handshake.
    AwaitingHandshake,
    Client,
    /// A connection to or from a peer node, other than an accepted inbound replication link.
    Peering,
    PeerInbound(InboundLink),
    Redis,
    /// The gateway's connection to another node.
    GatewayToNode(ConnectionId),
}

impl Socket {
    fn new(side: Side, role: SocketRole, core: Option<CoreId>) -> Self {
        Self {
            side,
            role,
            core,
            input: AlignedBuf::new(),
            read_offset: 0,
            received_eof: false,
            is_paused: false,
        }
    }
}

impl SimulatedProcess {
    /// The kernel accepts a connection, even while the process is paused.
    pub(super) fn accept(&mut self, env: &mut Environment, wire: WireId, port: Port) {
        let any = CoreId(env.random.u16(0..self.core_count()));
        let (core, role) = match port {
            Port::Client => (any, SocketRole::AwaitingHandshake),
            Port::Redis => (any, SocketRole::Redis),
            Port::Peer => (CoreId(0), SocketRole::Peering),
        };
        self.sockets.insert(wire, Socket::new(Side::Callee, role, None));
        self.send(env, wire, Packet::ConnectionAccepted);
        self.push_input(env, core, InboxItem::HandedOverSocket(wire));
    }

    pub(super) fn dial(
        &mut self,
        env: &mut Environment,
        core: CoreId,
        address: &str,
        role: SocketRole,
    ) -> WireId {
        let wire = env.open_connection(self.node, address);
        self.sockets.insert(wire, Socket::new(Side::Caller, role, Some(core)));
        wire
    }

    /// Buffers an incoming packet in its socket, as the kernel would. Returns whether the socket is open.
    pub(super) fn receive(&mut self, env: &mut Environment, wire: WireId, packet: &Packet) -> bool {
        let Some(socket) = self.sockets.get_mut(&wire) else { return false };
        match packet {
            Packet::Connect(_) | Packet::ConnectionAccepted => return true,
            _ if socket.received_eof => return true,
            Packet::Closed => socket.received_eof = true,
            Packet::Bytes(bytes) | Packet::Batch(bytes) => socket.input.extend_from_slice(bytes),
        }
        if let Some(core) = socket.core {
            self.push_input(env, core, InboxItem::Readable(wire));
        }
        true
    }

    /// Assigns a new or handed-over socket to `core`.
    pub(super) fn adopt_socket(&mut self, core: CoreId, io: &mut IoContext<'_>, wire: WireId) {
        let socket = self.sockets.get_mut(&wire).expect("only its core closes a socket");
        socket.core = Some(core);
        let role = socket.role;
        let own = self.core(core);
        match role {
            SocketRole::AwaitingHandshake => own.handshake_deadlines.start_handshake(io.now, wire),
            SocketRole::Client => {
                let reply = own.peering.client_hello_reply(core, None);
                self.send_bytes(io.env, wire, &reply);
            }
            SocketRole::Redis => {
                let addresses = (PLACEHOLDER_ADDRESS, PLACEHOLDER_ADDRESS);
                own.transport().gateway.on_connect(to_connection_id(wire), addresses, 0, io.now);
            }
            SocketRole::GatewayToNode(_) => unreachable!("it stays on the core that dialled"),
            SocketRole::Peering => own.peering.handle_accept(io.now, wire),
            SocketRole::PeerInbound(link) => own.peering.add_inbound_link(io.now, wire, link),
        }
        self.pump_peering(core, io);
        self.read(core, io, wire);
    }

    /// Handles a socket's received bytes while `core` still owns the socket.
    pub(super) fn read(&mut self, core: CoreId, io: &mut IoContext<'_>, wire: WireId) {
        let Some(socket) = self.socket_of(core, wire) else { return };
        if socket.role == SocketRole::Redis {
            return self.read_redis_client(core, io, wire);
        }
        let mut input = std::mem::take(&mut socket.input);
        let mut taken = 0;
        while taken < input.len()
            && let Some(&mut Socket { role, .. }) = self.socket_of(core, wire)
        {
            match self.handle_bytes(core, io, wire, role, &input[taken..]) {
                Ok(0) => break,
                Ok(count) => taken += count,
                Err(ending) => {
                    let is_client =
                        matches!(role, SocketRole::AwaitingHandshake | SocketRole::Client);
                    assert!(is_client, "{} cannot read another node: {ending}", self.node);
                    return self.close_socket(core, io, wire);
                }
            }
        }
        let Some(socket) = self.sockets.get_mut(&wire) else { return };
        input.consume(taken);
        socket.input = input;
        if socket.received_eof && socket.core == Some(core) {
            self.close_socket(core, io, wire);
        }
    }

    /// Passes as much of a Redis client's input to the gateway as `io` would read in one turn.
    fn read_redis_client(&mut self, core: CoreId, io: &mut IoContext<'_>, wire: WireId) {
        let Some(socket) = self.socket_of(core, wire).filter(|it| !it.is_paused) else { return };
        let (input, received_eof) = (std::mem::take(&mut socket.input), socket.received_eof);
        let (start, connection) = (socket.read_offset, to_connection_id(wire));
        let own = self.core(core);
        own.pool.record_transfer(input.len());
        let (is_tight, gateway) = (own.pool.pool.limits_reading(), &mut own.transport().gateway);
        let bytes_max =
            if is_tight { gateway.admit_input(connection, io.now) } else { READ_BYTES_MAX };
        let end = input.len().min(start + bytes_max);
        if end > start {
            gateway.on_input(connection, &input[start..end], io.now);
        }
        if end == input.len() && received_eof && bytes_max > 0 {
            gateway.input_ended(connection, io.now);
        }
        let socket = self.socket_of(core, wire).expect("only outputs close it");
        socket.read_offset = 0;
        if end < input.len() {
            (socket.input, socket.read_offset) = (input, end);
            self.push_input(io.env, core, InboxItem::Readable(wire));
        }
    }

    pub(super) fn set_paused(
        &mut self,
        core: CoreId,
        env: &mut Environment,
        wire: WireId,
        is_paused: bool,
    ) {
        let Some(socket) = self.socket_of(core, wire) else { return };
        socket.is_paused = is_paused;
        if !is_paused && (!socket.input.is_empty() || socket.received_eof) {
            self.push_input(env, core, InboxItem::Readable(wire));
        }
    }

    /// Handles received bytes, and returns how many it consumed: all for a gateway's link, otherwise one whole frame or none.
    fn handle_bytes(
        &mut self,
        core: CoreId,
        io: &mut IoContext<'_>,
        wire: WireId,
        role: SocketRole,
        bytes: &[u8],
    ) -> Result<usize, PeerCloseReason> {
        let own = self.core(core);
        let body_max = match role {
            SocketRole::Redis => unreachable!("it has no frames"),
            SocketRole::GatewayToNode(connection) => {
                own.pool.record_transfer(bytes.len());
                own.transport().on_remote_bytes(connection, bytes, io.now);
                return Ok(bytes.len());
            }
            SocketRole::AwaitingHandshake => HANDSHAKE_BODY_MAX,
            SocketRole::Client => CLIENT_FRAME_BODY_MAX,
            SocketRole::Peering => own.peering.frame_body_bytes_max(wire),
            SocketRole::PeerInbound(_) => PEER_FRAME_BODY_MAX,
        };
        let scanned = scan_frame(bytes, body_max).map_err(|_| PeerCloseReason::UnexpectedFrame)?;
        let FrameScan::Frame(frame) = scanned else { return Ok(0) };
        match role {
            SocketRole::Redis | SocketRole::GatewayToNode(_) => unreachable!("handled above"),
            SocketRole::AwaitingHandshake => self.handle_handshake(core, io, wire, &frame)?,
            SocketRole::Client => {
                check_client_frame_kind(&frame)?;
                let connection = to_connection_id(wire);
                own.step(io.now, Input::ClientFrame { connection, frame: frame.bytes });
            }
            SocketRole::PeerInbound(InboundLink { from, .. }) => {
                check_is_peer_batch_frame(&frame)?;
                own.step(io.now, Input::PeerFrame { from, frame: frame.bytes });
            }
            SocketRole::Peering => {
                let inbound =
                    own.peering.handle_frame(io.monotonic_and_wall_time(), wire, &frame, io.disk);
                self.pump_peering(core, io);
                if let Some(link) = inbound {
                    self.hand_over_socket(io.env, wire, link.core, SocketRole::PeerInbound(link));
                }
            }
        }
        Ok(frame.bytes.len())
    }

    fn handle_handshake(
        &mut self,
        core: CoreId,
        io: &mut IoContext<'_>,
        wire: WireId,
        frame: &Frame<'_>,
    ) -> Result<(), PeerCloseReason> {
        let peering = &self.core(core).peering;
        let home = peering.handle_client_hello(frame);
        if let Err(PeerCloseReason::Refused(refusal)) = &home {
            let reply = peering.client_hello_reply(core, Some(refusal.clone()));
            self.send_bytes(io.env, wire, &reply);
        }
        self.hand_over_socket(io.env, wire, home?, SocketRole::Client);
        Ok(())
    }

    fn hand_over_socket(
        &mut self,
        env: &mut Environment,
        wire: WireId,
        to: CoreId,
        role: SocketRole,
    ) {
        let socket = self.sockets.get_mut(&wire).expect("it was just admitted");
        (socket.core, socket.role) = (None, role);
        env.send_to_core(self.address(to), InboxItem::HandedOverSocket(wire));
    }

    /// Closes the clients that did not finish their handshake in time.
    pub(super) fn expire_handshakes(&mut self, core: CoreId, io: &mut IoContext<'_>) {
        while let Some(wire) = self.core(core).handshake_deadlines.pop_due(io.now) {
            if self.socket_of(core, wire).is_some_and(|it| it.role == SocketRole::AwaitingHandshake)
            {
                self.close_socket(core, io, wire);
            }
        }
    }

    /// Closes a socket, and notifies the component that uses it.
    pub(super) fn close_socket(&mut self, core: CoreId, io: &mut IoContext<'_>, wire: WireId) {
        let Some(role) = self.close_socket_silently(io.env, wire) else { return };
        let own = self.core(core);
        let connection = to_connection_id(wire);
        match role {
            SocketRole::AwaitingHandshake => {}
            SocketRole::Redis => own.transport().gateway.on_close(connection),
            SocketRole::GatewayToNode(link) => own.transport().link_closed(link, io.now),
            SocketRole::Client => own.step(io.now, Input::ClientClosed { connection }),
            SocketRole::Peering | SocketRole::PeerInbound(_) => {
                own.peering.handle_close(io.now, wire);
                self.pump_peering(core, io);
            }
        }
    }

    /// Closes a socket without notifying the component that used it.
    pub(super) fn close_socket_silently(
        &mut self,
        env: &mut Environment,
        wire: WireId,
    ) -> Option<SocketRole> {
        let socket = self.sockets.remove(&wire)?;
        env.close(wire, socket.side);
        Some(socket.role)
    }

    fn socket_of(&mut self, core: CoreId, wire: WireId) -> Option<&mut Socket> {
        self.sockets.get_mut(&wire).filter(|socket| socket.core == Some(core))
    }

    /// Returns all of the process's connections, each with the end that it holds.
    pub(super) fn connections(&self) -> Vec<(WireId, Side)> {
        self.sockets.iter().map(|(&wire, socket)| (wire, socket.side)).collect()
    }

    pub(super) fn send(&self, env: &mut Environment, wire: WireId, packet: Packet) {
        if let Some(socket) = self.sockets.get(&wire) {
            env.send(wire, socket.side, packet);
        }
    }

    pub(super) fn send_bytes(&self, env: &mut Environment, wire: WireId, bytes: &[u8]) {
        if let Some(socket) = self.sockets.get(&wire) {
            env.send_bytes(wire, socket.side, bytes);
        }
    }
}
