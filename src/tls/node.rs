//! A node's certificates: one for clients and one for other nodes, which may be the same.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, NoServerSessionStorage, ResolvesServerCert, WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::{Error, ServerConfig, ServerConnection};

use crate::authorities::Authorities;
use crate::client::{self, ClientTls, server_name};
use crate::crypto::crypto_provider;
use crate::diagnostics::CertDiagnostics;
use crate::error::{CertError, TlsError, is_wrong_purpose};
use crate::key_usage::Purpose;
use crate::leaf::Leaf;
use crate::pem::{load_ca_file, load_certified_key, trusted_certs};
use crate::tunnel::Tunnel;
use crate::verifier::{Verifier, VerifyMode};

/// The ALPN protocol with which a node requests the peer certificate on another node's client or admin port. It
/// authenticates nothing, and is never negotiated.
const NODE_ALPN: &[u8] = b"sunstar-node";

/// A node's PEM files.
#[derive(Clone, Debug)]
pub struct NodeFiles {
    /// The node's certificate, followed by any intermediates.
    pub certificate: PathBuf,
    /// The private key of `certificate`.
    pub key: PathBuf,
    /// A separate certificate and key to present to other nodes, if configured.
    pub peer_identity: Option<(PathBuf, PathBuf)>,
    /// The CAs that sign node certificates.
    pub ca: PathBuf,
    /// The CA file for verifying client certificates, if clients must present one.
    pub client_ca: Option<PathBuf>,
}

/// The addresses and peers for which a node's certificates must be valid.
#[derive(Clone, Debug, Default)]
pub struct CertRequirements {
    /// The addresses at which other nodes connect to this node.
    pub node_addresses: Vec<String>,
    /// The addresses at which clients connect to this node.
    pub client_facing_addresses: Vec<String>,
    /// Whether this node's settings name no other node.
    pub is_single_node: bool,
    /// Whether to always accept peer certificates that are server-only or lack a `subjectAltName`.
    pub allows_nonstandard_peers: bool,
}

/// A node's validated certificates and TLS configurations. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls {
    peer_acceptor: Arc<ServerConfig>,
    client_acceptor: Arc<ServerConfig>,
    diagnostics: Arc<CertDiagnostics>,
    /// The client configuration for connecting to other nodes.
    pub connector: ClientTls,
    /// The earliest expiry among the node's certificates and its peer certificate's CAs, in Unix seconds.
    pub expires_at: u64,
    /// Whether this node's certificate for other nodes is marked for server use only, or lacks a `subjectAltName`. If
    /// so, the node also accepts such certificates from its peers.
    pub is_nonstandard: bool,
    /// Whether the peer certificate names this node's addresses. Can be false only for a single node.
    pub cert_names_own_addresses: bool,
    /// A warning that explains why some clients will reject this node's certificate.
    pub warning: Option<Arc<TlsError>>,
}

impl NodeFiles {
    /// Iterates over the paths of all configured files.
    pub fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        let for_nodes = self.peer_identity.iter().flat_map(|(certificate, key)| [certificate, key]);
        [&self.certificate, &self.key, &self.ca].into_iter().chain(for_nodes).chain(&self.client_ca)
    }
}

impl NodeTls {
    /// Reads the files, and validates the certificates as peers and clients will.
    ///
    /// # Errors
    /// If a file cannot be used, or others would refuse a certificate.
    pub fn load(files: &NodeFiles, requirements: &CertRequirements) -> Result<Self, TlsError> {
        let public = load_certified_key(&files.certificate, &files.key)?;
        let (own, own_path) = match &files.peer_identity {
            Some((certificate, key)) => (load_certified_key(certificate, key)?, certificate),
            None => (public.clone(), &files.certificate),
        };
        let node_cas = load_ca_file(&files.ca)?;
        let form = PeerCertInfo::verify_chain(&own.cert, &node_cas)
            .map_err(TlsError::mapper_for_path(own_path))?;
        if form.is_for_servers_only && files.client_ca.is_some() && !requirements.is_single_node {
            return Err(TlsError::mapper_for_path(own_path)(CertError::ClientAuthRequired.into()));
        }
        let (cert_names_own_addresses, warning) =
            check_host_names(files, requirements, [&own, &public], form.is_nonstandard)?;
        let public_until = Leaf::parse_client_cert(&public.cert[0])
            .and_then(|leaf| leaf.verify_dates(UnixTime::now()))
            .map_err(TlsError::mapper_for_path(&files.certificate))?;

        let is_lenient = requirements.allows_nonstandard_peers || form.is_nonstandard;
        let mut review = CertDiagnostics::default();
        let purposes: &[_] =
            if is_lenient { &[Purpose::Server] } else { &[Purpose::Server, Purpose::Client] };
        review.add(&files.ca, &node_cas, node_cas.trusted.len(), purposes);
        let is_strict = !requirements.is_single_node && !requirements.allows_nonstandard_peers;
        if form.is_for_servers_only && is_strict {
            let cause = "it is for servers only, so nodes whose own certificate is not will refuse it: \
                         if there are any, set tls.lenient_peers on all nodes";
            review.notes.push(TlsError::new(own_path, cause));
        }
        let clients = match &files.client_ca {
            Some(path) => client_verifier(path, &node_cas, &mut review)?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let mode = if is_lenient { VerifyMode::LenientNode } else { VerifyMode::PeerNode };
        let nodes = Verifier::new(node_cas, mode);
        let mut outgoing = client::build_client_config(nodes.clone(), Some(own.clone()));
        // Also offer HTTP, because a proxy in front of an admin port rejects clients with no common ALPN protocol.
        outgoing.alpn_protocols = vec![NODE_ALPN.to_vec(), b"http/1.1".to_vec()];
        let peer_resolver =
            CertResolver { cert_for_nodes: own.clone(), cert_for_clients: own.clone() };
        let client_resolver = CertResolver { cert_for_nodes: own, cert_for_clients: public };
        Ok(Self {
            peer_acceptor: server_config(peer_resolver, nodes),
            client_acceptor: server_config(client_resolver, clients),
            diagnostics: Arc::new(review),
            connector: outgoing.into(),
            expires_at: form.expires_at.min(public_until).as_secs(),
            is_nonstandard: form.is_nonstandard,
            cert_names_own_addresses,
            warning: warning.map(Arc::new),
        })
    }

    /// Returns the warnings and notes produced when the certificate files were loaded.
    pub fn diagnostics(&self) -> &CertDiagnostics {
        &self.diagnostics
    }

    /// Starts a server-side session with another node, which must present a certificate.
    pub fn accept_node(&self) -> Tunnel {
        server_tunnel(&self.peer_acceptor)
    }

    /// Starts a server-side session with a client or an administrator.
    pub fn accept_client(&self) -> Tunnel {
        server_tunnel(&self.client_acceptor)
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeTls(until {})", self.expires_at)
    }
}

/// The result of validating the certificate that is presented to other nodes.
struct PeerCertInfo {
    is_for_servers_only: bool,
    is_nonstandard: bool,
    expires_at: UnixTime,
}

impl PeerCertInfo {
    fn verify_chain(
        chain: &[CertificateDer<'_>],
        authorities: &Authorities,
    ) -> Result<Self, Error> {
        let (leaf, now) = (Leaf::parse_host_cert(&chain[0])?, UnixTime::now());
        let verify = |purpose, at| authorities.verify(&leaf, &chain[1..], purpose, at);
        let mut expires_at = verify(Purpose::Server, now)?;
        let is_for_servers_only = match verify(Purpose::Client, now) {
            Err(error) if is_wrong_purpose(&error) => true,
            verified => verified.map(|_| false)?,
        };
        // When one certification path expires, another through a renewed CA may still be valid.
        let after =
            |time: UnixTime| UnixTime::since_unix_epoch(Duration::from_secs(time.as_secs() + 1));
        while let Ok(later) = verify(Purpose::Server, after(expires_at)) {
            expires_at = later;
        }
        let is_nonstandard = is_for_servers_only || !leaf.has_alternative_names;
        Ok(Self { is_for_servers_only, is_nonstandard, expires_at })
    }
}

/// Builds the client certificate verifier. It also trusts the nodes' CAs, because nodes forward commands as clients.
fn client_verifier(
    file: &Path,
    node_cas: &Authorities,
    review: &mut CertDiagnostics,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let own = trusted_certs(file)?;
    let all = Authorities::new([&own[..], &node_cas.trusted].concat());
    review.add(file, &all, own.len(), &[Purpose::Client]);
    Ok(Verifier::new(all.into(), VerifyMode::Standard))
}

/// Checks that the certificates are valid for the node's addresses, and returns whether the peer certificate is. A
/// mismatch in the peer certificate is an error. In the certificate for Redis clients, or the only certificate of a
/// single node, it is just a warning: public CAs do not certify internal addresses, and many clients check no name.
fn check_host_names(
    files: &NodeFiles,
    requirements: &CertRequirements,
    [own, public]: [&CertifiedKey; 2],
    is_unusual: bool,
) -> Result<(bool, Option<TlsError>), TlsError> {
    let check = |identity: &CertifiedKey, path: &Path, addresses: &[String]| {
        let leaf =
            Leaf::parse_host_cert(&identity.cert[0]).map_err(TlsError::mapper_for_path(path))?;
        let named = addresses.iter().try_for_each(|it| leaf.verify_name(&server_name(it)?));
        named.map_err(TlsError::mapper_for_path(path))
    };
    let own_path = files.peer_identity.as_ref().map_or(&files.certificate, |it| &it.0);
    let for_nodes = check(own, own_path, &requirements.node_addresses);
    let for_clients = check(public, &files.certificate, &requirements.client_facing_addresses);
    if requirements.is_single_node && (is_unusual || files.peer_identity.is_none()) {
        return Ok((for_nodes.is_ok(), for_clients.and(for_nodes).err()));
    }
    for_nodes?;
    if files.peer_identity.is_some() || is_unusual {
        return Ok((true, for_clients.err()));
    }
    for_clients.map(|()| (true, None))
}

/// Selects which certificate a port presents, depending on whether the client is a node.
#[derive(Debug)]
struct CertResolver {
    cert_for_nodes: Arc<CertifiedKey>,
    cert_for_clients: Arc<CertifiedKey>,
}

impl ResolvesServerCert for CertResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_node = hello.alpn().into_iter().flatten().any(|it| it == NODE_ALPN);
        Some(if is_node { &self.cert_for_nodes } else { &self.cert_for_clients }.clone())
    }
}

fn server_tunnel(config: &Arc<ServerConfig>) -> Tunnel {
    let connection = ServerConnection::new(config.clone());
    Tunnel::new(connection.expect("the fragment size is the default").into())
}

fn server_config(own: CertResolver, clients: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
    let builder = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions();
    let builder = builder.expect("ring has both versions").with_client_cert_verifier(clients);
    let mut config = builder.with_cert_resolver(Arc::new(own));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}
