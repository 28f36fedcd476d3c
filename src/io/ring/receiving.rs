//! Parses received bytes into frames and commands, directly in the receive buffer where possible.

use sunstar_base::ConnectionId;
use sunstar_base::limits::{CLIENT_FRAME_BODY_MAX, HANDSHAKE_BODY_MAX, PEER_FRAME_BODY_MAX};
use sunstar_peering::{PeerCloseReason, check_client_frame_kind, check_is_peer_batch_frame};
use sunstar_reactor::Input;
use sunstar_resp::FrameDecision;
use sunstar_wire::frame::{Frame, FrameScan, scan_frame};

use super::core::CoreLoop;
use super::encryption::HANDSHAKES_PER_TURN;
use super::role::{CloseReason, Role};
use super::socket::{InputRoom, Socket};
use super::sockets::Token;

impl CoreLoop {
    /// Reads a socket that the ring has reported as readable.
    pub(super) fn read_socket(&mut self, token: Token) {
        let admitted = self.admit_input(token);
        if admitted < usize::MAX {
            self.hold_input_room_in_crowd(token, admitted);
        }
        let bytes_max = admitted.min(self.read_buffer.len());
        let Some(socket) = self.sockets.get_mut(token) else { return };
        if matches!(socket.role, Role::Arriving(_)) {
            self.auth.handshakes.tls_reads_this_turn += 1;
            if self.auth.handshakes.tls_reads_this_turn > HANDSHAKES_PER_TURN {
                return socket.defer_read();
            }
        }
        let mut buffer = std::mem::take(&mut self.read_buffer);
        let bytes = socket.read(&mut buffer.as_mut_slice()[..bytes_max]);
        // Refresh the time, because a follower must count its leader's lease from when it reads the message.
        self.now = self.node.clock.now();
        if !bytes.is_empty() {
            self.on_received(token, bytes, false);
        }
        // Consume the input now. Otherwise many sockets could each buffer a full read, and a disconnected client could
        // still be served.
        self.process_input(token);
        self.read_buffer = buffer;
    }

    /// Handles bytes received on a socket. `continues` means that more probably follow in this turn; a pipeline is
    /// cheaper to process as a whole.
    pub(super) fn on_received(&mut self, token: Token, bytes: &[u8], continues: bool) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        if matches!(socket.role, Role::LinkIn(_)) {
            socket.delay_acks(self.now);
        }
        let (role, has_tls) = (socket.role, socket.tls.is_some());
        if socket.input_room != InputRoom::Growing {
            self.release_input_room(token, bytes.len());
        }
        match role {
            _ if has_tls => {
                self.decrypt(token, bytes, continues);
                if self.sockets.get(token).is_some_and(Socket::has_input_ended) {
                    self.process_input(token);
                }
            }
            Role::Arriving(port) => self.detect_tls(token, port, bytes),
            _ => self.on_plaintext(token, bytes, continues),
        }
    }

    pub(super) fn on_plaintext(&mut self, token: Token, bytes: &[u8], continues: bool) {
        let Some(socket) = self.sockets.get(token) else { return };
        if matches!(socket.role, Role::LinkIn(_)) && !socket.has_input_ended() {
            self.on_link_bytes(token, bytes);
        } else if continues || socket.has_input() || !socket.accepts_input() {
            self.sockets.append_input(token, bytes);
        } else {
            self.dispatch_input(token, bytes);
        }
    }

    /// Handles a peer link's bytes frame by frame, so that a frame spanning receive buffers is copied only once.
    fn on_link_bytes(&mut self, token: Token, mut bytes: &[u8]) {
        while !bytes.is_empty()
            && let Some(socket) = self.sockets.get(token)
        {
            let is_aligned = bytes.as_ptr().addr().is_multiple_of(size_of::<u64>());
            if is_aligned && !socket.has_input() && socket.accepts_input() {
                return self.dispatch_input(token, bytes);
            }
            let count = match socket.missing_frame_bytes() {
                0 => bytes.len(),
                missing => missing.min(bytes.len()),
            };
            self.sockets.append_input(token, &bytes[..count]);
            self.process_input(token);
            bytes = &bytes[count..];
        }
    }

    /// Processes a socket's buffered input, and then its end of stream, if reached.
    pub(super) fn process_input(&mut self, token: Token) {
        while let Some(socket) =
            self.sockets.get_mut(token).filter(|socket| socket.is_input_ready())
        {
            match socket.take_input() {
                Ok(input) => self.dispatch_input(token, &input),
                Err(reason) => self.handle_end_of_stream(token, reason),
            }
        }
    }

    /// Handles a socket's end of stream. A client may only have half-closed, so its connection stays open until all
    /// replies are sent.
    fn handle_end_of_stream(&mut self, token: Token, reason: CloseReason) {
        self.serve_delayed_requests();
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let connection = ConnectionId(token.0);
        match (socket.role, &mut self.gateway) {
            (Role::Resp, Some(listener)) if reason.is_end_of_input() => {
                socket.reported_eof = Some(reason);
                listener.transport.gateway.input_ended(connection, self.now);
            }
            (Role::Client, _)
                if reason.is_end_of_input()
                    && socket.pending_replies + socket.unsent_bytes() > 0 =>
            {
                socket.reported_eof = Some(reason);
                // Set a deadline, because some requests, such as ones logged by a deposed leader, never get a reply.
                self.client_deadlines.start_handshake(self.now, token);
                // Cancel the client's blocked commands, so that no list element is popped for them.
                self.step(Input::ClientClosed { connection });
            }
            _ => self.close(token, &reason),
        }
    }

    fn dispatch_input(&mut self, token: Token, bytes: &[u8]) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let role = socket.role;
        if !self.stop_progress.accepts_input(role) {
            socket.is_paused = true;
            return socket.append_input(bytes);
        }
        self.stop_progress.record_activity(role, self.now);
        match role {
            Role::Parted => {}
            Role::Resp => self.handle_request(token, bytes),
            _ => {
                if let Err(reason) = self.handle_frames(token, bytes) {
                    self.close(token, &reason);
                }
            }
        }
    }

    /// Handles the complete frames in `rest`, and buffers a trailing partial frame in the socket.
    fn handle_frames(&mut self, token: Token, mut rest: &[u8]) -> Result<(), CloseReason> {
        while !rest.is_empty()
            && let Some(socket) = self.sockets.get_mut(token)
        {
            let role = socket.role;
            let body_max = match role {
                Role::Client | Role::Forward(_) => CLIENT_FRAME_BODY_MAX,
                Role::LinkIn(_) => PEER_FRAME_BODY_MAX,
                Role::Peer | Role::Calling => self.peering.frame_body_bytes_max(token),
                Role::Arriving(_) | Role::ClientGreeting | Role::Resp | Role::Parted => {
                    HANDSHAKE_BODY_MAX
                }
            };
            match scan_frame(rest, body_max)? {
                FrameScan::Incomplete { total_needed } => {
                    socket.frame_began_at = self.now;
                    socket.buffer_partial_frame(std::mem::take(&mut rest), total_needed);
                }
                FrameScan::Frame(frame) => {
                    rest = &rest[frame.bytes.len()..];
                    socket.pending_replies += usize::from(role == Role::Client);
                    self.handle_frame(token, role, &frame, rest)?;
                }
            }
        }
        Ok(())
    }

    fn handle_frame(
        &mut self,
        token: Token,
        role: Role,
        frame: &Frame<'_>,
        rest: &[u8],
    ) -> Result<(), CloseReason> {
        match role {
            Role::Client => {
                check_client_frame_kind(frame)?;
                if self.backpressure.queue.is_in_use() {
                    self.backpressure.queue.leave(ConnectionId(token.0));
                }
                self.metrics.request_tracker.record_request(self.now, ConnectionId(token.0), frame);
                self.authorize_frame(token, frame)?;
            }
            Role::LinkIn(from) => {
                check_is_peer_batch_frame(frame)?;
                // The frame may be younger than this turn, if the thread was held up. Its clock readings would then
                // seem to be ahead by that long.
                self.now = self.node.clock.now();
                self.step(Input::PeerFrame { from, frame: frame.bytes });
            }
            Role::ClientGreeting => self.handle_client_hello(token, frame, rest)?,
            Role::Peer | Role::Calling => {
                self.check_certificate(token, frame)?;
                self.handle_peer_frame(token, frame, rest);
            }
            Role::Forward(connection) => {
                let listener = self.gateway.as_mut().expect("it made the connection");
                self.metrics.dial_tracker.record_response(self.now, connection);
                listener.transport.on_remote_bytes(connection, frame.bytes, self.now);
            }
            Role::Arriving(_) | Role::Resp | Role::Parted => unreachable!("these send no frames"),
        }
        Ok(())
    }

    fn authorize_frame(&mut self, token: Token, frame: &Frame<'_>) -> Result<(), PeerCloseReason> {
        let client = &self.auth.client_logins[&token];
        let decision = if client.needs_no_check() {
            FrameDecision::Allowed
        } else {
            client.authorize(&mut self.auth.acl.borrow_mut(), frame, self.now)?
        };
        match decision {
            FrameDecision::Allowed => self.handle_request(token, frame.bytes),
            FrameDecision::ForwardRewritten(frame) => self.handle_request(token, &frame),
            FrameDecision::Refused(reply) => self.reply(ConnectionId(token.0), reply),
        }
        Ok(())
    }

    /// Serves a native client's frame or a Redis client's bytes, or delays them for batching.
    fn handle_request(&mut self, token: Token, request: &[u8]) {
        let socket = self.sockets.get_mut(token).expect("it was just read");
        let (role, pattern) = (socket.role, &mut socket.request_timing);
        if !self.batcher.try_delay_request(self.now, (token, role), pattern, request) {
            self.serve_delayed_requests();
            self.serve_request(token, role, request);
        }
    }

    pub(super) fn serve_delayed_requests(&mut self) {
        if !self.batcher.delayed_requests().is_empty() {
            let mut delayed = std::mem::take(self.batcher.delayed_requests());
            delayed.drain(|(token, role), request| self.serve_request(token, role, request));
            *self.batcher.delayed_requests() = delayed;
        }
    }

    fn serve_request(&mut self, token: Token, role: Role, request: &[u8]) {
        let connection = ConnectionId(token.0);
        match (role, &mut self.gateway) {
            (Role::Resp, Some(listener)) => {
                listener.transport.gateway.on_input(connection, request, self.now);
            }
            _ => self.step(Input::ClientFrame { connection, frame: request }),
        }
    }
}
