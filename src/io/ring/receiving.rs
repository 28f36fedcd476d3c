//! From received bytes to frames and commands. They are consumed where the kernel put them, whenever possible.

use sunstar_base::ConnectionId;
use sunstar_base::limits::{CLIENT_FRAME_BODY_MAX, HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX};
use sunstar_peering::{Ending, check_batch, check_request};
use sunstar_reactor::Input;
use sunstar_resp::Screened;
use sunstar_wire::frame::{Frame, Scan, scan};

use super::core::Core;
use super::encryption::HANDSHAKES_PER_TURN;
use super::role::{CloseReason, Role};
use super::socket::Socket;
use super::sockets::Token;

impl Core {
    /// Reads a socket that the ring has reported as readable.
    pub(super) fn read(&mut self, token: Token) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        if matches!(socket.role, Role::Arriving(_)) {
            self.auth.handshakes.steps += 1;
            if self.auth.handshakes.steps > HANDSHAKES_PER_TURN {
                return socket.skip_read();
            }
        }
        let mut buffer = std::mem::take(&mut self.read_buffer);
        let bytes = socket.read(buffer.as_mut_slice());
        // A promise to a leader begins when its message was read, not when the turn began.
        self.now = self.node.clock.now();
        if !bytes.is_empty() {
            self.received(token, bytes, false);
        }
        // The input is consumed now, or many sockets could hold a whole read each, and a client
        // that has left could still be served.
        self.take_input(token);
        self.read_buffer = buffer;
    }

    /// Takes bytes that a socket has received. `continues`: more probably follows in this turn, and
    /// a pipeline of commands is cheaper when it is seen whole.
    pub(super) fn received(&mut self, token: Token, bytes: &[u8], continues: bool) {
        let Some(socket) = self.sockets.get(token) else { return };
        match socket.role {
            _ if socket.tunnel.is_some() => {
                self.decrypt(token, bytes, continues);
                if self.sockets.get(token).is_some_and(Socket::has_ended) {
                    self.take_input(token);
                }
            }
            Role::Arriving(port) => self.arrived(token, port, bytes),
            _ => self.received_plain(token, bytes, continues),
        }
    }

    pub(super) fn received_plain(&mut self, token: Token, bytes: &[u8], continues: bool) {
        let Some(socket) = self.sockets.get(token) else { return };
        if matches!(socket.role, Role::LinkIn(_)) && !socket.has_ended() {
            self.received_on_link(token, bytes);
        } else if continues || socket.has_input() || !socket.takes_input() {
            self.sockets.append_input(token, bytes);
        } else {
            self.consume(token, bytes);
        }
    }

    /// Takes a link's bytes frame by frame, so that a frame that spans receive buffers is copied once.
    fn received_on_link(&mut self, token: Token, mut bytes: &[u8]) {
        while !bytes.is_empty()
            && let Some(socket) = self.sockets.get(token)
        {
            let is_aligned = bytes.as_ptr().addr().is_multiple_of(size_of::<u64>());
            if is_aligned && !socket.has_input() && socket.takes_input() {
                return self.consume(token, bytes);
            }
            let count = match socket.missing() {
                0 => bytes.len(),
                missing => missing.min(bytes.len()),
            };
            self.sockets.append_input(token, &bytes[..count]);
            self.take_input(token);
            bytes = &bytes[count..];
        }
    }

    /// Consumes what a socket has kept, and then its end.
    pub(super) fn take_input(&mut self, token: Token) {
        while let Some(socket) = self.sockets.get_mut(token).filter(|socket| socket.is_unread()) {
            match socket.take_input() {
                Ok(input) => self.consume(token, &input),
                Err(reason) => self.end_input(token, reason),
            }
        }
    }

    /// Handles the end of a socket's input. A client may have closed only its sending half, so it
    /// is closed when it has its answers.
    fn end_input(&mut self, token: Token, reason: CloseReason) {
        self.serve_held();
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let connection = ConnectionId(token.0);
        match (socket.role, &mut self.resp) {
            (Role::Resp, Some(listener)) if reason.is_end_of_input() => {
                socket.exhausted = Some(reason);
                listener.transport.gateway.ended(connection, self.now);
            }
            (Role::Client, _)
                if reason.is_end_of_input() && socket.unanswered + socket.unsent() > 0 =>
            {
                socket.exhausted = Some(reason);
                // Some requests are never answered, such as those that a deposed leader has logged.
                self.deadlines.begin(self.now, token);
                // No element is to be popped for the client's blocked commands from now on.
                self.step(Input::ClientClosed { connection });
            }
            _ => self.close(token, &reason),
        }
    }

    fn consume(&mut self, token: Token, bytes: &[u8]) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let role = socket.role;
        if !self.stop_progress.hears(role) {
            socket.is_paused = true;
            return socket.append_input(bytes);
        }
        self.stop_progress.heard(role, self.now);
        match role {
            Role::Parted => {}
            Role::Resp => self.take_request(token, bytes),
            _ => {
                if let Err(reason) = self.take_frames(token, bytes) {
                    self.close(token, &reason);
                }
            }
        }
    }

    /// Handles the frames that `rest` begins with, and keeps an incomplete one with the socket.
    fn take_frames(&mut self, token: Token, mut rest: &[u8]) -> Result<(), CloseReason> {
        while !rest.is_empty()
            && let Some(socket) = self.sockets.get_mut(token)
        {
            let role = socket.role;
            let body_max = match role {
                Role::Client | Role::Forward(_) => CLIENT_FRAME_BODY_MAX,
                Role::LinkIn(_) => PEER_FRAME_BODY_MAX,
                Role::Peer | Role::Calling => self.peering.body_max(token),
                Role::Arriving(_) | Role::ClientGreeting | Role::Resp | Role::Parted => {
                    HANDSHAKE_BODY_MAX
                }
            };
            match scan(rest, body_max)? {
                Scan::Incomplete { needed } => socket.keep(std::mem::take(&mut rest), needed),
                Scan::Frame(frame) => {
                    rest = &rest[frame.bytes.len()..];
                    socket.unanswered += usize::from(role == Role::Client);
                    self.take_frame(token, role, &frame, rest)?;
                }
            }
        }
        Ok(())
    }

    fn take_frame(
        &mut self,
        token: Token,
        role: Role,
        frame: &Frame<'_>,
        rest: &[u8],
    ) -> Result<(), CloseReason> {
        match role {
            Role::Client => {
                check_request(frame)?;
                self.meters.requests.received(self.now, ConnectionId(token.0), frame);
                self.screen(token, frame)?;
            }
            Role::LinkIn(from) => {
                check_batch(frame)?;
                self.step(Input::PeerFrame { from, frame: frame.bytes });
            }
            Role::ClientGreeting => self.greet_client(token, frame, rest)?,
            Role::Peer | Role::Calling => {
                self.check_certificate(token, frame)?;
                self.take_peer_frame(token, frame, rest);
            }
            Role::Forward(connection) => {
                let listener = self.resp.as_mut().expect("it made the connection");
                self.meters.dials.answered(self.now, connection);
                listener.transport.received(connection, frame.bytes, self.now);
            }
            Role::Arriving(_) | Role::Resp | Role::Parted => unreachable!("these send no frames"),
        }
        Ok(())
    }

    fn screen(&mut self, token: Token, frame: &Frame<'_>) -> Result<(), Ending> {
        let client = &self.auth.clients[&token];
        let screened = if client.needs_no_check() {
            Screened::Passed
        } else {
            client.screen(&mut self.auth.guard.borrow_mut(), frame, self.now)?
        };
        match screened {
            Screened::Passed => self.take_request(token, frame.bytes),
            Screened::Replaced(frame) => self.take_request(token, &frame),
            Screened::Refused(reply) => self.reply(ConnectionId(token.0), reply),
        }
        Ok(())
    }

    /// Serves or holds a native client's frame, or any bytes of a Redis client.
    fn take_request(&mut self, token: Token, request: &[u8]) {
        let socket = self.sockets.get_mut(token).expect("it was just read");
        let client = (token, socket.role);
        if !self.gather.hold(self.now, client, &mut socket.habit, request) {
            self.serve_held();
            self.serve(client, request);
        }
    }

    pub(super) fn serve_held(&mut self) {
        if !self.gather.held().is_empty() {
            let mut held = std::mem::take(self.gather.held());
            held.drain(|client, request| self.serve(client, request));
            *self.gather.held() = held;
        }
    }

    fn serve(&mut self, (token, role): (Token, Role), request: &[u8]) {
        let connection = ConnectionId(token.0);
        match (role, &mut self.resp) {
            (Role::Resp, Some(listener)) => {
                listener.transport.gateway.received(connection, request, self.now);
            }
            _ => self.step(Input::ClientFrame { connection, frame: request }),
        }
    }
}
