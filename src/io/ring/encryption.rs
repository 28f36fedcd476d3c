//! TLS on a core's sockets. Every port accepts TLS and plaintext connections, and distinguishes them by the first byte.
//!
//! ```text
//!  accept ─▶ Role::Arriving ──first byte──▶ TLS handshake ──▶ the port's role
//!                                      └──▶ plain, if allowed ──┘
//! ```
//!
//! A node without a certificate skips all this.

use std::sync::Arc;

use sunstar_admin::UnappliedSetting;
use sunstar_peering::PeerCloseReason;
use sunstar_tls::HANDSHAKE_BYTE;
use sunstar_wire::frame::{Frame, PROTOCOL_VERSION};
use sunstar_wire::handshake::{ClientHelloReply, PeerHello, PeerHelloReply};

use super::core::CoreLoop;
use super::mesh_message::MeshMessage;
use super::role::{CloseReason, Role};
use super::sockets::Token;
use crate::security::{PortKind, Security, TLS_REQUIRED_ERROR};

/// The maximum number of TLS handshake reads per event-loop turn, as each may compute a signature.
pub(super) const HANDSHAKES_PER_TURN: usize = 8;

impl CoreLoop {
    /// Decides from its first bytes whether a connection is TLS or plain, on a node that has a
    /// certificate.
    pub(super) fn detect_tls(&mut self, token: Token, port: PortKind, bytes: &[u8]) {
        let security = &self.auth.security;
        match (&security.tls, self.sockets.get_mut(token)) {
            (Some(tls), Some(socket)) if bytes.first() == Some(&HANDSHAKE_BYTE) => {
                let is_peer = port == PortKind::Peer;
                let tunnel = if is_peer { tls.accept_node() } else { tls.accept_client() };
                socket.tls = Some(Box::new(tunnel));
            }
            _ if security.accepts_plaintext(port) => self.start_protocol(token, port),
            _ => {
                self.send(token, tls_required_reply(port));
                return self.fail_handshake(token, &CloseReason::TlsRequired);
            }
        }
        self.on_received(token, bytes, false);
    }

    pub(super) fn decrypt(&mut self, token: Token, records: &[u8], continues: bool) {
        let Some(socket) = self.sockets.get_mut(token) else { return };
        let mut plain = std::mem::take(&mut self.plaintext_buffer);
        plain.clear();
        match (socket.decrypt(records, &mut plain), socket.role) {
            (Err(error), _) => self.fail_handshake(token, &CloseReason::Tls(error)),
            (Ok(()), Role::Arriving(port)) if !socket.in_tls_handshake() => {
                self.start_protocol(token, port);
            }
            (Ok(()), _) => {}
        }
        if !plain.is_empty() {
            self.on_plaintext(token, &plain, continues);
        }
        self.plaintext_buffer = plain;
    }

    /// Checks that a peer's certificate matches the node named in its handshake, not just the CA.
    pub(super) fn check_certificate(
        &mut self,
        token: Token,
        frame: &Frame<'_>,
    ) -> Result<(), CloseReason> {
        let Some(tunnel) = self.sockets.get(token).and_then(|socket| socket.tls.as_ref()) else {
            return Ok(());
        };
        // Skip the check unless the frame is a known node's handshake; `Peering` rejects other frames.
        let named = PeerHello::parse(frame).ok().and_then(|it| self.peering.address_to_verify(&it));
        let checked = named.map_or(Ok(()), |address| tunnel.check_name(address));
        checked.inspect_err(|_| self.auth.handshakes.failure_count += 1).map_err(CloseReason::Tls)
    }

    /// Distributes reloaded settings to all cores. Runs on core 0.
    pub(super) fn poll_reload(&mut self) {
        if let Some(security) = self.node.config.reloader.poll().map(Arc::new) {
            self.mesh.broadcast(|| MeshMessage::SecurityUpdate(security.clone()));
            let before = self.auth.security.auth_policy.initial_password_hash;
            self.apply_security(security);
            let is_ignored = self.auth.acl.borrow().ignores_initial_password();
            if is_ignored && self.auth.security.auth_policy.initial_password_hash != before {
                UnappliedSetting::password_ignored_notice().log();
            }
        }
    }

    /// Applies reloaded security settings, and closes plaintext connections that are no longer allowed.
    pub(super) fn apply_security(&mut self, security: Arc<Security>) {
        if security.outbound_tls().is_some() {
            // Switch outgoing peer connections to TLS now, while the peers still accept plaintext. Otherwise a peer
            // that later requires TLS would have to close them, and would count that as a failure.
            for token in self.sockets.matching_tokens(|socket| socket.tls.is_none()) {
                self.peering.redial(self.now, token);
            }
            self.handle_peering_output();
        }
        let forbids =
            |role: Role| role.port().is_some_and(|port| !security.accepts_plaintext(port));
        for token in self.sockets.matching_tokens(|it| it.tls.is_none() && forbids(it.role)) {
            self.close(token, &PeerCloseReason::Superseded.into());
        }
        self.auth.acl.borrow_mut().set_login_policy(security.auth_policy);
        self.auth.security = security;
        self.refresh_permissions();
    }

    fn fail_handshake(&mut self, token: Token, reason: &CloseReason) {
        self.auth.handshakes.failure_count += 1;
        self.close(token, reason);
    }
}

/// Encodes the "TLS required" error in the protocol of `port`. It reveals nothing about the cluster.
fn tls_required_reply(port: PortKind) -> Vec<u8> {
    let (protocol, refusal, mut bytes) =
        (PROTOCOL_VERSION, Some(TLS_REQUIRED_ERROR.to_owned()), Vec::new());
    match port {
        PortKind::Client => {
            ClientHelloReply { protocol, refusal, ..Default::default() }.encode(&mut bytes);
        }
        PortKind::Peer => {
            PeerHelloReply { protocol, refusal, ..Default::default() }.encode(&mut bytes);
        }
        PortKind::Resp => bytes = format!("-{TLS_REQUIRED_ERROR}\r\n").into_bytes(),
        PortKind::Admin => unreachable!("its connections leave the core at once"),
    }
    bytes
}
