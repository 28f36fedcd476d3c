//! A process's sockets. Each belongs to one core, which reads it in its turns.
//!
//! A socket moves to another core by letter. What arrives meanwhile stays in the socket, so nothing overtakes it.

use sunstar_base::limits::{CLIENT_FRAME_BODY_MAX, HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX};
use sunstar_base::{AlignedBuf, ConnectionId, CoreId, PeerCore};
use sunstar_peering::{Ending, Inbound, check_batch, check_request};
use sunstar_reactor::Input;
use sunstar_wire::frame::{Frame, Scan, scan};

use super::gateway::ADDRESS;
use super::letter::Letter;
use super::network::{Side, Wire};
use super::packet::{Packet, Port};
use super::process::Process;
use super::surroundings::{Surroundings, token};
use super::turn::Reach;

/// One end of a connection.
#[derive(Debug)]
pub(super) struct Socket {
    side: Side,
    role: Role,
    /// The core that reads it; none while it moves.
    core: Option<CoreId>,
    /// Received and not yet handled.
    input: AlignedBuf,
    /// Nothing follows `input`.
    has_ended: bool,
}

/// Who gets a socket's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// A native client before its handshake.
    Greeting,
    Client,
    /// Any connection with a node, other than an admitted inbound link.
    Peering,
    LinkIn(PeerCore),
    Redis,
    /// The gateway's connection to another node.
    Forward(ConnectionId),
}

impl Socket {
    fn new(side: Side, role: Role, core: Option<CoreId>) -> Self {
        Self { side, role, core, input: AlignedBuf::new(), has_ended: false }
    }
}

impl Process {
    /// The kernel accepts a connection, even while the process is paused.
    pub(super) fn accept(&mut self, out: &mut Surroundings, wire: Wire, port: Port) {
        let any = CoreId(out.random.u16(0..self.smp()));
        let (core, role) = match port {
            Port::Client => (any, Role::Greeting),
            Port::Redis => (any, Role::Redis),
            Port::Peer => (CoreId(0), Role::Peering),
        };
        self.sockets.insert(wire, Socket::new(Side::Callee, role, None));
        self.send(out, wire, Packet::Accepted);
        self.give(out, core, Letter::Socket(wire));
    }

    pub(super) fn dial(
        &mut self,
        out: &mut Surroundings,
        core: CoreId,
        address: &str,
        role: Role,
    ) -> Wire {
        let wire = out.open(self.node, address);
        self.sockets.insert(wire, Socket::new(Side::Caller, role, Some(core)));
        wire
    }

    /// The kernel receives a packet. Returns whether the socket is open.
    pub(super) fn receive(&mut self, out: &mut Surroundings, wire: Wire, packet: &Packet) -> bool {
        let Some(socket) = self.sockets.get_mut(&wire) else { return false };
        match packet {
            Packet::Call(_) | Packet::Accepted => return true,
            _ if socket.has_ended => return true,
            Packet::End => socket.has_ended = true,
            Packet::Bytes(bytes) | Packet::Batch(bytes) => socket.input.extend_from_slice(bytes),
        }
        if let Some(core) = socket.core {
            self.give(out, core, Letter::Readable(wire));
        }
        true
    }

    /// A core takes a socket that is new, or that another core has passed on.
    pub(super) fn adopt(&mut self, core: CoreId, reach: &mut Reach<'_>, wire: Wire) {
        let socket = self.sockets.get_mut(&wire).expect("only its core closes a socket");
        socket.core = Some(core);
        let role = socket.role;
        let own = self.core(core);
        match role {
            Role::Greeting => own.greetings.begin(reach.now, wire),
            Role::Client => {
                let reply = own.peering.client_reply(core, None);
                self.send_bytes(reach.out, wire, &reply);
            }
            Role::Redis => {
                own.transport().gateway.connected(token(wire), (ADDRESS, ADDRESS), 0, reach.now);
            }
            Role::Forward(_) => unreachable!("it stays on the core that dialled"),
            Role::Peering => own.peering.accepted(reach.now, wire),
            Role::LinkIn(from) => own.peering.link_in(reach.now, wire, from),
        }
        self.pump_peering(core, reach);
        self.read(core, reach, wire);
    }

    /// Handles what a socket has received, for as long as it is this core's.
    pub(super) fn read(&mut self, core: CoreId, reach: &mut Reach<'_>, wire: Wire) {
        let Some(socket) = self.socket_of(core, wire) else { return };
        let mut input = std::mem::take(&mut socket.input);
        let mut taken = 0;
        while taken < input.len()
            && let Some(&mut Socket { role, .. }) = self.socket_of(core, wire)
        {
            match self.take_bytes(core, reach, wire, role, &input[taken..]) {
                Ok(0) => break,
                Ok(count) => taken += count,
                Err(ending) => {
                    let is_client = matches!(role, Role::Greeting | Role::Client);
                    assert!(is_client, "{} cannot read another node: {ending}", self.node);
                    return self.close(core, reach, wire);
                }
            }
        }
        let Some(socket) = self.sockets.get_mut(&wire) else { return };
        input.consume(taken);
        socket.input = input;
        if !socket.has_ended || socket.core != Some(core) {
            return;
        }
        if socket.role == Role::Redis {
            self.core(core).transport().gateway.ended(token(wire), reach.now);
        } else {
            self.close(core, reach, wire);
        }
    }

    /// Returns how many bytes were handled: all by the gateway, otherwise one whole frame or none.
    fn take_bytes(
        &mut self,
        core: CoreId,
        reach: &mut Reach<'_>,
        wire: Wire,
        role: Role,
        bytes: &[u8],
    ) -> Result<usize, Ending> {
        let own = self.core(core);
        let body_max = match role {
            Role::Redis => {
                own.transport().gateway.received(token(wire), bytes, reach.now);
                return Ok(bytes.len());
            }
            Role::Forward(connection) => {
                own.transport().received(connection, bytes, reach.now);
                return Ok(bytes.len());
            }
            Role::Greeting => HANDSHAKE_BODY_MAX,
            Role::Client => CLIENT_FRAME_BODY_MAX,
            Role::Peering => own.peering.body_max(wire),
            Role::LinkIn(_) => PEER_FRAME_BODY_MAX,
        };
        let scanned = scan(bytes, body_max).map_err(|_| Ending::Unexpected)?;
        let Scan::Frame(frame) = scanned else { return Ok(0) };
        match role {
            Role::Redis | Role::Forward(_) => unreachable!("handled above"),
            Role::Greeting => self.greet_client(core, reach, wire, &frame)?,
            Role::Client => {
                check_request(&frame)?;
                own.step(
                    reach.now,
                    Input::ClientFrame { connection: token(wire), frame: frame.bytes },
                );
            }
            Role::LinkIn(from) => {
                check_batch(&frame)?;
                own.step(reach.now, Input::PeerFrame { from, frame: frame.bytes });
            }
            Role::Peering => {
                let inbound = own.peering.frame(reach.clocks(), wire, &frame, reach.disk);
                self.pump_peering(core, reach);
                if let Some(Inbound { from, core }) = inbound {
                    self.hand_over(reach.out, wire, core, Role::LinkIn(from));
                }
            }
        }
        Ok(frame.bytes.len())
    }

    fn greet_client(
        &mut self,
        core: CoreId,
        reach: &mut Reach<'_>,
        wire: Wire,
        frame: &Frame<'_>,
    ) -> Result<(), Ending> {
        let peering = &self.core(core).peering;
        let home = peering.greet_client(frame);
        if let Err(Ending::Refused(refusal)) = &home {
            let reply = peering.client_reply(core, Some(refusal.clone()));
            self.send_bytes(reach.out, wire, &reply);
        }
        self.hand_over(reach.out, wire, home?, Role::Client);
        Ok(())
    }

    fn hand_over(&mut self, out: &mut Surroundings, wire: Wire, to: CoreId, role: Role) {
        let socket = self.sockets.get_mut(&wire).expect("it was just admitted");
        (socket.core, socket.role) = (None, role);
        out.post(self.place(to), Letter::Socket(wire));
    }

    /// Closes the clients that did not finish their handshake in time.
    pub(super) fn expire_greetings(&mut self, core: CoreId, reach: &mut Reach<'_>) {
        while let Some(wire) = self.core(core).greetings.pop_due(reach.now) {
            if self.socket_of(core, wire).is_some_and(|socket| socket.role == Role::Greeting) {
                self.close(core, reach, wire);
            }
        }
    }

    /// Closes a socket and tells its owner.
    pub(super) fn close(&mut self, core: CoreId, reach: &mut Reach<'_>, wire: Wire) {
        let Some(role) = self.hang_up(reach.out, wire) else { return };
        let own = self.core(core);
        match role {
            Role::Greeting => {}
            Role::Redis => own.transport().gateway.closed(token(wire)),
            Role::Forward(connection) => own.transport().route_closed(connection, reach.now),
            Role::Client => own.step(reach.now, Input::ClientClosed { connection: token(wire) }),
            Role::Peering | Role::LinkIn(_) => {
                own.peering.closed(reach.now, wire);
                self.pump_peering(core, reach);
            }
        }
    }

    /// Closes a socket that its owner has forgotten already.
    pub(super) fn hang_up(&mut self, out: &mut Surroundings, wire: Wire) -> Option<Role> {
        let socket = self.sockets.remove(&wire)?;
        out.close(wire, socket.side);
        Some(socket.role)
    }

    fn socket_of(&mut self, core: CoreId, wire: Wire) -> Option<&mut Socket> {
        self.sockets.get_mut(&wire).filter(|socket| socket.core == Some(core))
    }

    /// All connections, and on which side it is.
    pub(super) fn all_wires(&self) -> Vec<(Wire, Side)> {
        self.sockets.iter().map(|(&wire, socket)| (wire, socket.side)).collect()
    }

    pub(super) fn send(&self, out: &mut Surroundings, wire: Wire, packet: Packet) {
        if let Some(socket) = self.sockets.get(&wire) {
            out.send(wire, socket.side, packet);
        }
    }

    pub(super) fn send_bytes(&self, out: &mut Surroundings, wire: Wire, bytes: &[u8]) {
        if let Some(socket) = self.sockets.get(&wire) {
            out.send_bytes(wire, socket.side, bytes);
        }
    }
}
