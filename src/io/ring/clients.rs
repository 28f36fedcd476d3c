//! New connections. A native client is greeted, and moves to the core of the group that it names.

use std::io::Write;
use std::net::Shutdown;

use sunstar_client::Credentials;
use sunstar_peering::Ending;
use sunstar_resp::NativeClient;
use sunstar_wire::frame::Frame;
use sunstar_wire::handshake::ClientHello;

use super::core::Core;
use super::letter::Letter;
use super::role::{CloseReason, Role};
use super::socket::Handed;
use super::sockets::Token;
use crate::security::Port;

const TOO_MANY: &str = "max number of clients reached";

impl Core {
    /// Accepts the connections that wait at any port.
    pub(super) fn accept(&mut self) {
        // Until every core can be asked, `Starting` answers at the administration port.
        let not_yet = (!self.node.starting.progress.is_loaded()).then_some(Port::Admin);
        let budget = self.descriptor_budget();
        let keep = |port, Handed { stream, permit, .. }: &mut Handed| {
            let has_room = budget.admits(port, stream);
            if has_room && matches!(port, Port::Client | Port::Resp) {
                *permit = self.node.permits.take(1, budget);
            }
            // At the client port only the greeting tells a client from a node, which needs no permit.
            let refusal = match port {
                Port::Client if !has_room => {
                    self.peering.client_reply(self.id, Some(TOO_MANY.to_owned()))
                }
                Port::Resp if permit.is_none() => format!("-ERR {TOO_MANY}\r\n").into_bytes(),
                _ => return has_room,
            };
            // A new socket takes the refusal at once, unless its client has left.
            let _ = stream.set_nonblocking(true).and_then(|()| stream.write_all(&refusal));
            let _ = stream.shutdown(Shutdown::Write);
            false
        };
        for (port, handed) in self.listening.accept(self.now, not_yet, keep) {
            let config = &self.node.config;
            let core = match port {
                Port::Admin => {
                    self.admit_administrator(handed.stream);
                    continue;
                }
                // A core that is still loading would leave the connection unanswered.
                Port::Resp if not_yet.is_none() => {
                    self.dealer.deal(self.peering.map(), config.node, config.cores())
                }
                _ => self.id,
            };
            if core == self.id {
                self.admit(handed, port);
            } else {
                self.mesh.send(core, Letter::RespClient(handed));
            }
        }
    }

    /// Begins the handshake of a new connection.
    pub(super) fn admit(&mut self, handed: Handed, port: Port) {
        let is_stranger = handed.permit.is_none();
        let Some(token) = self.sockets.insert(handed, Role::Arriving(port)) else { return };
        if is_stranger {
            self.add_stranger(token, port);
        }
        if let Some(oldest) = self.auth.handshakes.begin(token, self.auth.security.handshakes_max) {
            self.end_handshake(oldest, &CloseReason::Displaced);
        }
        self.deadlines.begin(self.now, token);
        if self.auth.security.tls.is_none() {
            self.enter(token, port);
        }
    }

    /// Notes a connection that has no permit, and closes an older one that has not greeted if they are too many.
    fn add_stranger(&mut self, token: Token, port: Port) {
        let budget = self.descriptor_budget();
        let is_silent = |token| self.auth.handshakes.contains(token);
        if let Some(oldest) = self.strangers.add(token, port, budget, is_silent) {
            self.close_for_descriptors(oldest);
        }
    }

    fn close_for_descriptors(&mut self, token: Token) {
        if let Some(socket) = self.sockets.get(token) {
            self.listening.complaints.note_refusal(self.now, socket.address);
        }
        self.close(token, &CloseReason::NoDescriptor);
    }

    /// Stops waiting for a handshake. A plain Redis client owes none, and may be silent for as long as it likes.
    fn end_handshake(&mut self, token: Token, reason: &CloseReason) {
        let is_silent_resp = self
            .sockets
            .get(token)
            .is_some_and(|it| it.role == Role::Arriving(Port::Resp) && it.tunnel.is_none());
        if is_silent_resp && self.auth.security.accepts_plain(Port::Resp) {
            self.enter(token, Port::Resp);
        } else {
            self.close(token, reason);
        }
    }

    /// Has a connection speak its port's protocol from now on.
    pub(super) fn enter(&mut self, token: Token, port: Port) {
        match port {
            Port::Client => self.sockets.set_role(token, Role::ClientGreeting),
            Port::Resp => {
                self.auth.handshakes.end(token);
                self.sockets.set_role(token, Role::Resp);
                self.resp_connected(token);
            }
            Port::Peer => {
                self.sockets.set_role(token, Role::Peer);
                self.peering.accepted(self.now, token);
            }
            Port::Admin => unreachable!("its connections leave the core at once"),
        }
    }

    /// Takes out a socket whose greeting was just read, with the `rest` of what was read.
    pub(super) fn hand_over(&mut self, token: Token, rest: &[u8]) -> Option<Handed> {
        self.auth.handshakes.end(token);
        if let Some(socket) = self.sockets.get(token).filter(|socket| !socket.is_drained()) {
            self.close(token, &CloseReason::TooSlow(socket.unsent()));
        }
        self.sockets.hand_over(token, rest)
    }

    /// Handles a native client's first frame, and moves its socket to the core that it names.
    /// `rest` is what was read after the frame.
    pub(super) fn greet_client(
        &mut self,
        token: Token,
        frame: &Frame<'_>,
        rest: &[u8],
    ) -> Result<(), Ending> {
        let home = self.peering.greet_client(frame).inspect_err(|ending| {
            if let Ending::Refused(why) = ending {
                self.send(token, self.peering.client_reply(self.id, Some(why.clone())));
            }
        })?;
        let credentials = ClientHello::credentials(frame)
            .map(|(user, password)| Credentials::new(user, password));
        match self.hand_over(token, rest) {
            Some(handed) if home == self.id => self.adopt_client(handed, credentials.as_ref()),
            Some(handed) => self.mesh.send(home, Letter::Client(handed, credentials.map(Box::new))),
            None => {}
        }
        Ok(())
    }

    pub(super) fn adopt_client(&mut self, mut handed: Handed, credentials: Option<&Credentials>) {
        let address = handed.address;
        // The budget has room for other nodes' connections. One that only claims to be a node's fails to log in.
        let (node_user, _) = self.auth.guard.borrow().node_credentials();
        let is_node = credentials.is_some_and(|it| it.parts().0 == node_user);
        handed.permit.take_if(|_| is_node);
        let has_room = is_node || handed.permit.is_some();
        let Some(token) = self.sockets.insert(handed, Role::Client) else { return };
        if !has_room {
            self.send(token, self.peering.client_reply(self.id, Some(TOO_MANY.to_owned())));
            return self.close_for_descriptors(token);
        }
        match self.log_in(credentials, address, "native") {
            Ok(login) => {
                let client = NativeClient::new(&self.auth.guard.borrow(), login, address);
                self.auth.clients.insert(token, client);
                self.send(token, self.peering.client_reply(self.id, None));
            }
            Err(error) => {
                self.send(token, self.peering.client_reply(self.id, Some(error.to_string())));
                self.close(token, &CloseReason::Login(error));
            }
        }
    }

    /// Closes clients that neither greeted nor left in time, and those that send no more and were not answered in time.
    pub(super) fn expire_clients(&mut self) {
        while let Some(token) = self.deadlines.pop_due(self.now) {
            match self.sockets.get(token).map(|it| (it.role, it.exhausted.is_some())) {
                Some((Role::Arriving(_) | Role::ClientGreeting | Role::Parted, _)) => {
                    self.end_handshake(token, &Ending::Silent.into());
                }
                Some((Role::Client, true)) => self.write(token, |socket| {
                    socket.unanswered = 0;
                    Ok(())
                }),
                _ => {}
            }
        }
    }
}
