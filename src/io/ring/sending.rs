//! Sending on a connection, and closing it.

use std::io;

use sunstar_base::ConnectionId;
use sunstar_reactor::Input;
use sunstar_wire::frame::trusted_frames;

use super::core::Core;
use super::role::{CloseReason, Role, is_hang_up};
use super::socket::Socket;
use super::sockets::Token;

/// The most bytes of unread replies before a native client is closed.
const UNSENT_MAX: usize = 16 << 20;

impl Core {
    pub(super) fn send(&mut self, token: Token, bytes: Vec<u8>) {
        self.write(token, |socket| socket.send(bytes));
        self.relieve_buffers();
    }

    /// Sends a client its answers.
    pub(super) fn reply(&mut self, connection: ConnectionId, mut bytes: Vec<u8>) {
        let token = Token(connection.0);
        let Some(socket) = self.sockets.get_mut(token) else { return };
        self.stop_progress.heard(socket.role, self.now);
        self.gather.answered(self.now, &mut socket.habit);
        if socket.role == Role::Client {
            let notices = self.meters.requests.answered(self.now, connection, &bytes);
            let answers = trusted_frames(&bytes).count() - notices;
            socket.unanswered = socket.unanswered.saturating_sub(answers);
            bytes = self.auth.clients[&token].conceal_sessions(bytes);
        }
        self.send(token, bytes);
    }

    /// Sends a Redis client answers, and tells the gateway when they are written.
    pub(super) fn deliver(&mut self, token: Token, bytes: Vec<u8>) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        self.stop_progress.heard(socket.role, self.now);
        self.gather.answered(self.now, &mut socket.habit);
        self.write(token, |socket| socket.deliver(bytes));
        self.relieve_buffers();
    }

    /// Handles a completed send, in which the ring has sent some or all of `bytes`.
    pub(super) fn sent(&mut self, token: Token, bytes: Vec<u8>, result: io::Result<usize>) {
        let mut spare = None;
        self.write(token, |socket| {
            spare = socket.sent(bytes, result)?.filter(|_| socket.role == Role::Resp);
            Ok(())
        });
        if let (Some(spare), Some(listener)) = (spare, &mut self.resp) {
            listener.transport.gateway.recycle(spare);
        }
    }

    /// Changes a socket's output, and acts on what is left of it.
    pub(super) fn write(
        &mut self,
        token: Token,
        change: impl FnOnce(&mut Socket) -> io::Result<()>,
    ) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let before = socket.backlog();
        match change(socket) {
            Ok(()) => {}
            // A client that does not wait for its replies still has its commands executed.
            Err(error)
                if is_hang_up(&error) && matches!(socket.role, Role::Resp | Role::Client) =>
            {
                socket.discard_output();
            }
            Err(error) => return self.close(token, &error.into()),
        }
        let backlog = socket.backlog();
        match (socket.role, &mut self.resp) {
            (Role::Resp, Some(listener)) => {
                let (gateway, connection) =
                    (&mut listener.transport.gateway, ConnectionId(token.0));
                (0..socket.take_receipts()).for_each(|_| gateway.written(connection));
                if backlog != before {
                    gateway.unsent(connection, backlog, self.now);
                }
            }
            (Role::Client, _) if backlog > UNSENT_MAX => {
                // A gateway's connection carries the replies of all cores.
                let cores = if socket.permit.is_none() { self.mesh.cores() } else { 1 };
                if backlog > UNSENT_MAX * cores {
                    return self.close(token, &CloseReason::TooSlow(backlog));
                }
            }
            _ => {}
        }
        if socket.unsent() > 0 {
            return;
        }
        if let Some(reason) = socket.closing.take() {
            self.close_gracefully(token, reason);
        } else if socket.role == Role::Client
            && socket.unanswered == 0
            && let Some(reason) = socket.exhausted.take()
        {
            self.close(token, &reason);
        }
    }

    /// Closes the clients that hold most until all together hold no more than they may.
    pub(super) fn relieve_buffers(&mut self) {
        while self.sockets.buffers.clients() > self.buffers_max
            && let Some((token, held)) = self.sockets.heaviest_client()
        {
            self.close(token, &CloseReason::Crowded(held));
        }
    }

    pub(super) fn close_when_sent(&mut self, token: Token, reason: String) {
        self.write(token, |socket| {
            socket.closing = Some(reason);
            socket.flush()
        });
    }

    /// Ends a connection that has all its answers. A Redis client may go on sending, so it is only
    /// half closed. Closed with unread input, it would be reset, and might not see the last answer,
    /// which says why.
    fn close_gracefully(&mut self, token: Token, reason: String) {
        match self.sockets.get_mut(token) {
            Some(socket) if socket.role == Role::Resp && socket.exhausted.is_some() => {
                self.close(token, &CloseReason::Ended);
            }
            Some(socket) if socket.role == Role::Resp => {
                tracing::debug!(core = %self.id, address = %socket.address, reason, "parting");
                (socket.role, socket.is_paused) = (Role::Parted, false);
                socket.finish();
                self.resp_closed(token);
                self.deadlines.begin(self.now, token);
            }
            Some(socket) if socket.role == Role::Parted => {}
            _ => self.close(token, &CloseReason::Reactor(reason)),
        }
    }

    /// Closes a socket, and tells the reactor, the gateway or the peering.
    pub(super) fn close(&mut self, token: Token, reason: &CloseReason) {
        let Some(socket) = self.sockets.remove(token) else { return };
        let (core, address, role) = (self.id, socket.address, socket.role);
        let receipts = socket.close(token.0, &mut self.ring);
        if let Some(listener) = &mut self.resp {
            (0..receipts).for_each(|_| listener.transport.gateway.written(ConnectionId(token.0)));
        }
        self.auth.handshakes.end(token);
        self.auth.clients.remove(&token);
        self.meters.closed(token, role, reason);
        // Health checks connect and hang up at any port.
        let is_stranger = matches!(role, Role::Arriving(_)) || self.peering.awaits_greeting(token);
        let is_check = is_stranger && matches!(reason, CloseReason::Io(it) if is_hang_up(it));
        if is_check || reason.is_ordinary(role) {
            tracing::debug!(%core, %address, ?role, %reason, "connection closed");
        } else {
            tracing::warn!(%core, %address, ?role, %reason, "connection closed");
        }
        // A client may leave without waiting for its last answer.
        self.serve_held();
        if role.is_call() {
            self.dialler.failed(address);
        }
        match role {
            Role::Client => self.step(Input::ClientClosed { connection: ConnectionId(token.0) }),
            Role::Resp => self.resp_closed(token),
            Role::Forward(connection) => {
                let listener = self.resp.as_mut().expect("it made the connection");
                listener.transport.route_closed(connection, self.now);
            }
            Role::Peer | Role::Calling | Role::LinkIn(_) => {
                self.peering.closed(self.now, token);
                self.pump_peering();
            }
            Role::Arriving(_) | Role::ClientGreeting | Role::Parted => {}
        }
    }
}
