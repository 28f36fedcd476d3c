//! The settings that decide who may connect. All of them can change while the node runs.

use std::net::SocketAddr;

use sunstar_acl::LoginPolicy;
use sunstar_tls::{ClientTls, NodeTls};

/// A node's authentication and TLS settings.
#[derive(Clone, Debug)]
pub struct Security {
    /// The rules for passwords and logins.
    pub auth_policy: LoginPolicy,
    /// The maximum number of pending handshakes per core.
    pub handshakes_max: usize,
    /// The node's certificates. Without them all connections are plain.
    pub tls: Option<NodeTls>,
    /// How strictly TLS is enforced, if the node has a certificate.
    pub tls_mode: TlsMode,
    /// Ports that [`TlsMode::Require`] does not apply to.
    pub plaintext_ports: Vec<PortKind>,
}

/// The stages of a migration from plaintext to TLS. Nodes in adjacent stages interoperate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// Inbound connections may use TLS or plaintext; outbound connections use plaintext.
    Allow,
    /// Accepts plain and TLS connections, and connects with TLS.
    Prefer,
    /// Accepts and makes TLS connections only.
    Require,
}

/// The kinds of port that a node listens on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// The port for native clients.
    Client,
    /// The ports for Redis clients.
    Resp,
    /// The port for other nodes.
    Peer,
    /// The administration port.
    Admin,
}

pub(super) const TLS_REQUIRED_ERROR: &str = "DENIED this port requires TLS";

impl Default for Security {
    fn default() -> Self {
        Self {
            auth_policy: LoginPolicy::default(),
            handshakes_max: 4_096,
            tls: None,
            tls_mode: TlsMode::Require,
            plaintext_ports: Vec::new(),
        }
    }
}

impl Security {
    /// The TLS settings for connections to other nodes; `None` if those are plain.
    pub fn outbound_tls(&self) -> Option<&ClientTls> {
        self.tls.as_ref().filter(|_| self.tls_mode != TlsMode::Allow).map(|tls| &tls.connector)
    }

    /// Whether other hosts reach a peer port at `address` without a certificate.
    pub fn exposes_peer_port(&self, address: SocketAddr) -> bool {
        !address.ip().to_canonical().is_loopback() && self.accepts_plaintext(PortKind::Peer)
    }

    /// Whether `port` accepts connections without TLS.
    pub fn accepts_plaintext(&self, port: PortKind) -> bool {
        self.tls.is_none()
            || self.tls_mode != TlsMode::Require
            || self.plaintext_ports.contains(&port)
    }
}
