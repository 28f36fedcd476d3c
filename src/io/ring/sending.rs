//! Sends output on a core's connections, and closes them.

use std::io;

use sunstar_base::ConnectionId;
use sunstar_reactor::Input;
use sunstar_wire::frame::trusted_frames;

use super::core::CoreLoop;
use super::role::{CloseReason, Role, is_hang_up};
use super::socket::Socket;
use super::sockets::Token;

/// The most bytes of unread replies before a native client is closed.
const UNSENT_BYTES_MAX: usize = 16 << 20;

/// A gateway's connection may buffer as much as for this many cores, even on a smaller node. Its ordinary frames of reads
/// and those of a long pipeline may all turn out full.
const GATEWAY_CORES_MIN: usize = 4;

impl CoreLoop {
    pub(super) fn send(&mut self, token: Token, bytes: Vec<u8>) {
        self.update_socket_output(token, |socket| socket.send(bytes));
    }

    pub(super) fn reply(&mut self, connection: ConnectionId, mut bytes: Vec<u8>) {
        let token = Token(connection.0);
        let Some(socket) = self.sockets.get_mut(token) else { return };
        self.stop_progress.record_activity(socket.role, self.now);
        self.batcher.record_reply(self.now, &mut socket.request_timing);
        if socket.role == Role::Client {
            let notices = self.metrics.request_tracker.record_replies(self.now, connection, &bytes);
            let answers = trusted_frames(&bytes).count() - notices;
            socket.pending_replies = socket.pending_replies.saturating_sub(answers);
            bytes = self.auth.client_logins[&token].encrypt_session_ids(bytes);
        }
        self.send(token, bytes);
    }

    /// Sends replies to a Redis client, and notifies the gateway once they are written.
    pub(super) fn send_resp_replies(&mut self, token: Token, bytes: Vec<u8>) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        self.stop_progress.record_activity(socket.role, self.now);
        self.batcher.record_reply(self.now, &mut socket.request_timing);
        self.update_socket_output(token, |socket| socket.send_tracked(bytes));
    }

    /// Handles a completed send, in which the ring has sent some or all of `bytes`.
    pub(super) fn on_sent(&mut self, token: Token, bytes: Vec<u8>, result: io::Result<usize>) {
        let mut spare = None;
        self.update_socket_output(token, |socket| {
            spare = socket.complete_send(bytes, result)?.filter(|_| socket.role == Role::Resp);
            Ok(())
        });
        if let (Some(spare), Some(listener)) = (spare, &mut self.gateway) {
            listener.transport.gateway.recycle_buffer(spare);
        }
    }

    /// Applies `change` to a socket's output, then handles backpressure and any pending close.
    pub(super) fn update_socket_output(
        &mut self,
        token: Token,
        change: impl FnOnce(&mut Socket) -> io::Result<()>,
    ) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let before = socket.unsent_bytes_if_blocked();
        match change(socket) {
            Ok(()) => {}
            // The client has disconnected. Discard only its replies, so that the commands it sent are still executed.
            Err(error)
                if is_hang_up(&error) && matches!(socket.role, Role::Resp | Role::Client) =>
            {
                socket.discard_output();
                if let (Role::Resp, Some(listener)) = (socket.role, &mut self.gateway) {
                    listener.transport.gateway.output_ended(ConnectionId(token.0));
                }
            }
            Err(error) => return self.close(token, &error.into()),
        }
        let backlog = socket.unsent_bytes_if_blocked();
        if before == 0 || backlog < before {
            socket.output_moved_at = self.now;
        }
        match (socket.role, &mut self.gateway) {
            (Role::Resp, Some(listener)) => {
                let (gateway, connection) =
                    (&mut listener.transport.gateway, ConnectionId(token.0));
                (0..socket.take_completed_sends())
                    .for_each(|_| gateway.on_reply_written(connection));
                if backlog != before {
                    gateway.set_unsent_bytes(connection, backlog, self.now);
                }
            }
            (Role::Client, _) if backlog > UNSENT_BYTES_MAX => {
                // A connection from another node's gateway may buffer more unsent bytes, since it carries all cores'
                // replies.
                let cores = if socket.fd_reservation.is_none() {
                    self.mesh.core_count().max(GATEWAY_CORES_MIN)
                } else {
                    1
                };
                if backlog > UNSENT_BYTES_MAX * cores {
                    return self.close(token, &CloseReason::TooSlow(backlog));
                }
            }
            _ => {}
        }
        if socket.unsent_bytes() > 0 {
            return;
        }
        if let Some(reason) = socket.pending_close.take() {
            self.close_gracefully(token, reason);
        } else if socket.role == Role::Client
            && socket.pending_replies == 0
            && let Some(reason) = socket.reported_eof.take()
        {
            self.close(token, &reason);
        }
    }

    pub(super) fn close_when_sent(&mut self, token: Token, reason: String) {
        self.update_socket_output(token, |socket| {
            socket.pending_close = Some(reason);
            socket.flush()
        });
    }

    /// Closes a connection whose replies are all sent. A Redis client may still be sending, so it is only half-closed:
    /// closing with unread input causes a reset, which could lose the final reply that explains the close.
    fn close_gracefully(&mut self, token: Token, reason: String) {
        match self.sockets.get_mut(token) {
            Some(socket) if socket.role == Role::Resp && socket.reported_eof.is_some() => {
                self.close(token, &CloseReason::Eof);
            }
            Some(socket) if socket.role == Role::Resp => {
                tracing::debug!(core = %self.id, address = %socket.address, reason, "parting");
                (socket.role, socket.is_paused) = (Role::Parted, false);
                socket.shutdown_write();
                self.on_resp_closed(token);
                self.client_deadlines.start_handshake(self.now, token);
            }
            Some(socket) if socket.role == Role::Parted => {}
            _ => self.close(token, &CloseReason::ByReactor(reason)),
        }
    }

    /// Closes a socket, and notifies its owner: the reactor, the gateway or `Peering`.
    pub(super) fn close(&mut self, token: Token, reason: &CloseReason) {
        let Some(socket) = self.sockets.remove(token) else { return };
        let (core, address, role) = (self.id, socket.address, socket.role);
        let receipts = socket.close(token.0, &mut self.ring);
        if let Some(listener) = &mut self.gateway {
            (0..receipts)
                .for_each(|_| listener.transport.gateway.on_reply_written(ConnectionId(token.0)));
        }
        self.auth.handshakes.remove(token);
        self.auth.client_logins.remove(&token);
        self.backpressure.queue.leave(ConnectionId(token.0));
        self.metrics.record_close(token, role, reason);
        // Health checks connect to any port and disconnect at once, which deserves no warning.
        let is_unidentified =
            matches!(role, Role::Arriving(_)) || self.peering.awaits_handshake(token);
        let is_check = is_unidentified && matches!(reason, CloseReason::Io(it) if is_hang_up(it));
        if is_check || reason.is_expected(role) {
            tracing::debug!(%core, %address, ?role, %reason, "connection closed");
        } else {
            tracing::warn!(%core, %address, ?role, %reason, "connection closed");
        }
        // First serve the requests delayed for batching, because a client may disconnect without awaiting its reply.
        self.serve_delayed_requests();
        if role.is_outbound() {
            self.dialler.mark_unreachable(address);
        }
        match role {
            Role::Client => self.step(Input::ClientClosed { connection: ConnectionId(token.0) }),
            Role::Resp => self.on_resp_closed(token),
            Role::Forward(connection) => {
                let listener = self.gateway.as_mut().expect("it made the connection");
                listener.transport.link_closed(connection, self.now);
            }
            Role::Peer | Role::Calling | Role::LinkIn(_) => {
                self.peering.handle_close(self.now, token);
                self.handle_peering_output();
            }
            Role::Arriving(_) | Role::ClientGreeting | Role::Parted => {}
        }
    }
}
