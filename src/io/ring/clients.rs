//! Accepts connections. After its handshake, a native client moves to the core of the group that it names.

use std::io::Write;
use std::net::Shutdown;

use sunstar_client::Credentials;
use sunstar_peering::PeerCloseReason;
use sunstar_resp::NativeClient;
use sunstar_wire::frame::Frame;
use sunstar_wire::handshake::ClientHello;

use super::core::CoreLoop;
use super::mesh_message::MeshMessage;
use super::role::{CloseReason, Role};
use super::socket::DetachedSocket;
use super::sockets::Token;
use crate::security::PortKind;

const TOO_MANY_CLIENTS: &str = "max number of clients reached";

impl CoreLoop {
    pub(super) fn accept(&mut self) {
        // Until all cores are loaded, the startup thread serves the administration port.
        let skipped_port =
            (!self.node.startup_reporter.progress.is_loaded()).then_some(PortKind::Admin);
        let budget = self.descriptor_budget();
        let keep = |port, DetachedSocket { stream, fd_reservation, .. }: &mut DetachedSocket| {
            let within_budget = budget.allows_socket(port, stream);
            if within_budget && matches!(port, PortKind::Client | PortKind::Resp) {
                *fd_reservation = self.node.fd_reservations.try_acquire(1, budget);
            }
            // Do not enforce the client limit on the native port yet: the handshake may reveal another node, which is
            // exempt.
            let refusal = match port {
                PortKind::Client if !within_budget => {
                    self.peering.client_hello_reply(self.id, Some(TOO_MANY_CLIENTS.to_owned()))
                }
                PortKind::Resp if fd_reservation.is_none() => {
                    format!("-ERR {TOO_MANY_CLIENTS}\r\n").into_bytes()
                }
                _ => return within_budget,
            };
            // A new socket's send buffer is empty, so this write fails only if the client has left.
            let _ = stream.set_nonblocking(true).and_then(|()| stream.write_all(&refusal));
            let _ = stream.shutdown(Shutdown::Write);
            false
        };
        for (port, detached, owner) in self.acceptor.accept(self.now, skipped_port, keep) {
            let config = &self.node.config;
            let core = match port {
                PortKind::Admin => {
                    self.serve_admin_connection(detached.stream);
                    continue;
                }
                // Distribute connections only once all cores are loaded, because a loading core would not answer them.
                PortKind::Resp if skipped_port.is_none() && owner.is_none() => {
                    let map = self.peering.map();
                    self.connection_balancer.next_core(map, config.node, config.core_count())
                }
                _ => self.id,
            };
            if core == self.id {
                self.start_handshake(detached, port);
            } else {
                self.mesh.send(core, MeshMessage::RespClient(detached));
            }
        }
    }

    pub(super) fn start_handshake(&mut self, detached: DetachedSocket, port: PortKind) {
        let is_unidentified = detached.fd_reservation.is_none();
        let Some(token) = self.sockets.insert(detached, Role::Arriving(port)) else { return };
        if is_unidentified {
            self.track_conn_without_fd_reservation(token, port);
        }
        if let Some(oldest) = self.auth.handshakes.begin(token, self.auth.security.handshakes_max) {
            self.abort_handshake(oldest, &CloseReason::HandshakeLimit);
        }
        self.client_deadlines.start_handshake(self.now, token);
        if self.auth.security.tls.is_none() {
            self.start_protocol(token, port);
        }
    }

    /// Tracks a new connection that does not count against the file descriptor budget yet. If too many of these are
    /// still in their handshake, closes the oldest.
    fn track_conn_without_fd_reservation(&mut self, token: Token, port: PortKind) {
        let budget = self.descriptor_budget();
        let is_silent = |token| self.auth.handshakes.contains(token);
        if let Some(oldest) = self.unidentified_sockets.add(token, port, budget, is_silent) {
            self.close_over_fd_limit(oldest);
        }
    }

    fn close_over_fd_limit(&mut self, token: Token) {
        if let Some(socket) = self.sockets.get(token) {
            self.acceptor.warning_limiter.warn_rejected(self.now, socket.address);
        }
        self.close(token, &CloseReason::NoDescriptor);
    }

    /// Stops waiting for a handshake and closes the connection, except for a plaintext Redis client, which has no
    /// handshake and may stay idle.
    fn abort_handshake(&mut self, token: Token, reason: &CloseReason) {
        let socket = self.sockets.get(token);
        let is_silent_resp =
            socket.is_some_and(|it| it.role == Role::Arriving(PortKind::Resp) && it.tls.is_none());
        if is_silent_resp && self.auth.security.accepts_plaintext(PortKind::Resp) {
            self.start_protocol(token, PortKind::Resp);
        } else {
            self.close(token, reason);
        }
    }

    /// Switches a connection to the application protocol of its port.
    pub(super) fn start_protocol(&mut self, token: Token, port: PortKind) {
        match port {
            PortKind::Client => self.sockets.set_role(token, Role::ClientGreeting),
            PortKind::Resp => {
                self.auth.handshakes.remove(token);
                self.sockets.set_role(token, Role::Resp);
                self.on_resp_connected(token);
            }
            PortKind::Peer => {
                self.sockets.set_role(token, Role::Peer);
                self.peering.handle_accept(self.now, token);
            }
            PortKind::Admin => unreachable!("its connections leave the core at once"),
        }
    }

    /// Detaches a socket after its handshake. `rest` holds the bytes read beyond the handshake.
    pub(super) fn detach_socket(&mut self, token: Token, rest: &[u8]) -> Option<DetachedSocket> {
        self.auth.handshakes.remove(token);
        if let Some(socket) = self.sockets.get(token).filter(|socket| !socket.is_write_idle()) {
            self.close(token, &CloseReason::TooSlow(socket.unsent_bytes()));
        }
        self.sockets.detach(token, rest)
    }

    /// Handles a native client's handshake, and hands its socket to the core of the group that it names, if any.
    /// `rest` holds the bytes that were read after the handshake.
    pub(super) fn handle_client_hello(
        &mut self,
        token: Token,
        frame: &Frame<'_>,
        rest: &[u8],
    ) -> Result<(), PeerCloseReason> {
        let home = self.peering.handle_client_hello(frame).inspect_err(|cause| {
            if let PeerCloseReason::Refused(reason) = cause {
                self.send(token, self.peering.client_hello_reply(self.id, Some(reason.clone())));
            }
        })?;
        let credentials = ClientHello::credentials(frame)
            .map(|(user, password)| Credentials::new(user, password));
        match self.detach_socket(token, rest) {
            Some(detached) if home == self.id => self.adopt_client(detached, credentials.as_ref()),
            Some(detached) => {
                self.mesh
                    .send(home, MeshMessage::ClientSocket(detached, credentials.map(Box::new)));
            }
            None => {}
        }
        Ok(())
    }

    pub(super) fn adopt_client(
        &mut self,
        mut handed: DetachedSocket,
        credentials: Option<&Credentials>,
    ) {
        let address = handed.address;
        // Other nodes' connections use reserved file descriptors, outside the client limit. A client that falsely
        // claims to be a node fails to log in.
        let (node_user, _) = self.auth.acl.borrow().node_credentials();
        let is_node = credentials.is_some_and(|it| it.parts().0 == node_user);
        handed.fd_reservation.take_if(|_| is_node);
        let within_budget = is_node || handed.fd_reservation.is_some();
        let Some(token) = self.sockets.insert(handed, Role::Client) else { return };
        if !within_budget {
            let reply = self.peering.client_hello_reply(self.id, Some(TOO_MANY_CLIENTS.to_owned()));
            self.send(token, reply);
            return self.close_over_fd_limit(token);
        }
        match self.log_in(credentials, address, "native") {
            Ok(login) => {
                let client = NativeClient::new(&self.auth.acl.borrow(), login, address);
                self.auth.client_logins.insert(token, client);
                self.send(token, self.peering.client_hello_reply(self.id, None));
            }
            Err(error) => {
                self.send(token, self.peering.client_hello_reply(self.id, Some(error.to_string())));
                self.close(token, &CloseReason::LoginFailed(error));
            }
        }
    }

    /// Closes clients whose deadline passed during the handshake or while half-closed.
    pub(super) fn close_expired_clients(&mut self) {
        while let Some(token) = self.client_deadlines.pop_due(self.now) {
            match self.sockets.get(token).map(|it| (it.role, it.reported_eof.is_some())) {
                Some((Role::Arriving(_) | Role::ClientGreeting | Role::Parted, _)) => {
                    self.abort_handshake(token, &PeerCloseReason::HandshakeTimeout.into());
                }
                Some((Role::Client, true)) => self.update_socket_output(token, |socket| {
                    socket.pending_replies = 0;
                    Ok(())
                }),
                _ => {}
            }
        }
    }
}
