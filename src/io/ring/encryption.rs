//! TLS on a core's sockets. Every port takes both kinds of connection, and the first byte tells which one it is.
//!
//! ```text
//!  accept ─▶ Role::Arriving ──first byte──▶ TLS handshake ──▶ the port's role
//!                                      └──▶ plain, if allowed ──┘
//! ```
//!
//! A node without a certificate skips all this.

use std::sync::Arc;

use sunstar_admin::Unchanged;
use sunstar_peering::Ending;
use sunstar_tls::HANDSHAKE_BYTE;
use sunstar_wire::frame::{Frame, PROTOCOL_VERSION};
use sunstar_wire::handshake::{ClientHelloReply, PeerHello, PeerHelloReply};

use super::core::Core;
use super::letter::Letter;
use super::role::{CloseReason, Role};
use super::sockets::Token;
use crate::security::{Port, Security, TLS_REQUIRED};

/// Handshakes that may read in one turn. Each can cost a signature, and the others wait for the next turn.
pub(super) const HANDSHAKES_PER_TURN: usize = 8;

impl Core {
    /// Decides from its first bytes whether a connection is TLS or plain, on a node that has a
    /// certificate.
    pub(super) fn arrived(&mut self, token: Token, port: Port, bytes: &[u8]) {
        let security = &self.auth.security;
        match (&security.tls, self.sockets.get_mut(token)) {
            (Some(tls), Some(socket)) if bytes.first() == Some(&HANDSHAKE_BYTE) => {
                socket.tunnel = Some(Box::new(if port == Port::Peer {
                    tls.accept_node()
                } else {
                    tls.accept_client()
                }));
            }
            _ if security.accepts_plain(port) => self.enter(token, port),
            _ => {
                self.send(token, plain_refusal(port));
                return self.refuse_transport(token, &CloseReason::Plain);
            }
        }
        self.received(token, bytes, false);
    }

    pub(super) fn decrypt(&mut self, token: Token, records: &[u8], continues: bool) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let mut plain = std::mem::take(&mut self.plain_buffer);
        plain.clear();
        match (socket.decrypt(records, &mut plain), socket.role) {
            (Err(error), _) => self.refuse_transport(token, &CloseReason::Tls(error)),
            (Ok(()), Role::Arriving(port)) if !socket.is_handshaking() => self.enter(token, port),
            (Ok(()), _) => {}
        }
        if !plain.is_empty() {
            self.received_plain(token, &plain, continues);
        }
        self.plain_buffer = plain;
    }

    /// Checks that a node that greets has the certificate of that node, and not merely one of the same authority.
    pub(super) fn check_certificate(
        &mut self,
        token: Token,
        frame: &Frame<'_>,
    ) -> Result<(), CloseReason> {
        let Some(tunnel) = self.sockets.get(token).and_then(|socket| socket.tunnel.as_ref()) else {
            return Ok(());
        };
        // The peering itself refuses a frame that is no greeting of a known node.
        let named =
            PeerHello::parse(frame).ok().and_then(|hello| self.peering.map().node(hello.node));
        let checked = named.map_or(Ok(()), |node| tunnel.check_name(&node.peer_address));
        checked.inspect_err(|_| self.auth.handshakes.failed += 1).map_err(CloseReason::Tls)
    }

    /// On core 0: hands settings that were read again to all cores.
    pub(super) fn take_reload(&mut self) {
        if let Some(security) = self.node.config.reloader.poll().map(Arc::new) {
            self.mesh.broadcast(|| Letter::Security(security.clone()));
            let before = self.auth.security.policy.first_password;
            self.adopt_security(security);
            let is_ignored = self.auth.guard.borrow().ignores_first_password();
            if is_ignored && self.auth.security.policy.first_password != before {
                Unchanged::password().log();
            }
        }
    }

    /// Takes settings that were read again. Connections stay, unless they are plain and no longer may be.
    pub(super) fn adopt_security(&mut self, security: Arc<Security>) {
        if security.outgoing().is_some() {
            // Links move to TLS now, while the other nodes still accept both: a node that had to
            // close a plain link would take that for a failure.
            for token in self.sockets.select(|socket| socket.tunnel.is_none()) {
                self.peering.redial(self.now, token);
            }
            self.pump_peering();
        }
        let forbids = |role: Role| role.port().is_some_and(|port| !security.accepts_plain(port));
        for token in self.sockets.select(|socket| socket.tunnel.is_none() && forbids(socket.role)) {
            self.close(token, &Ending::Superseded.into());
        }
        self.auth.guard.borrow_mut().set_policy(security.policy);
        self.auth.security = security;
        self.guard_changed();
    }

    fn refuse_transport(&mut self, token: Token, reason: &CloseReason) {
        self.auth.handshakes.failed += 1;
        self.close(token, reason);
    }
}

/// The refusal of a plain connection in its port's protocol. It says that TLS is needed, and
/// nothing about the cluster.
fn plain_refusal(port: Port) -> Vec<u8> {
    let (protocol, refusal, mut bytes) =
        (PROTOCOL_VERSION, Some(TLS_REQUIRED.to_owned()), Vec::new());
    match port {
        Port::Client => {
            ClientHelloReply { protocol, refusal, ..Default::default() }.encode(&mut bytes);
        }
        Port::Peer => PeerHelloReply { protocol, refusal, ..Default::default() }.encode(&mut bytes),
        Port::Resp => bytes = format!("-{TLS_REQUIRED}\r\n").into_bytes(),
        Port::Admin => unreachable!("its connections leave the core at once"),
    }
    bytes
}
