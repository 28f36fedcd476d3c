//! A node's certificate, with which it both accepts and connects.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, Error, RootCertStore, ServerConfig, ServerConnection};

use crate::client::{ClientTls, name_of};
use crate::error::TlsError;
use crate::pem::{authorities, identity, provider};
use crate::tunnel::Tunnel;

/// A node's PEM files.
#[derive(Clone, Debug)]
pub struct NodeFiles {
    /// Its certificate, followed by intermediate ones.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The authorities that sign nodes.
    pub ca: PathBuf,
    /// The authorities that sign clients, if clients need certificates.
    pub client_ca: Option<PathBuf>,
}

/// A node's checked certificate. Cheap to clone.
#[derive(Clone)]
pub struct NodeTls {
    for_nodes: Arc<ServerConfig>,
    for_clients: Arc<ServerConfig>,
    /// For connections to other nodes.
    pub outgoing: ClientTls,
    /// When the first certificate of the chain expires, in Unix seconds.
    pub expires_at: u64,
}

impl NodeTls {
    /// Reads the files, and checks the certificate as others will when they reach the node at `addresses`.
    ///
    /// # Errors
    /// If a file cannot be used, or others would refuse the certificate.
    pub fn load(files: &NodeFiles, addresses: &[String]) -> Result<Self, TlsError> {
        let own = identity(&files.certificate, &files.key)?;
        let roots = authorities(&[&files.ca])?;
        let of_nodes = verifier(roots.clone());
        check(&own.cert, (&roots, &*of_nodes), addresses)
            .map_err(TlsError::at(&files.certificate))?;
        // Nodes are each other's clients when they forward commands.
        let with_nodes = |path: &Path| authorities(&[path, &files.ca]).map(verifier);
        let of_clients = files.client_ca.as_deref().map(with_nodes).transpose()?;
        Ok(Self {
            expires_at: expiry(&own.cert, &*of_nodes),
            for_nodes: server(&own, of_nodes),
            for_clients: server(
                &own,
                of_clients.unwrap_or_else(WebPkiClientVerifier::no_client_auth),
            ),
            outgoing: ClientTls::new(roots, Some(own)),
        })
    }

    /// Begins a session with a node, which has to show a certificate.
    pub fn accept_node(&self) -> Tunnel {
        accept(&self.for_nodes)
    }

    /// Begins a session with anybody else.
    pub fn accept_client(&self) -> Tunnel {
        accept(&self.for_clients)
    }
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NodeTls(until {})", self.expires_at)
    }
}

fn accept(config: &Arc<ServerConfig>) -> Tunnel {
    Tunnel::new(
        ServerConnection::new(config.clone()).expect("the fragment size is the default").into(),
    )
}

fn verifier(roots: Arc<RootCertStore>) -> Arc<dyn ClientCertVerifier> {
    WebPkiClientVerifier::builder_with_provider(roots, provider())
        .build()
        .expect("there is an authority")
}

fn server(own: &Arc<CertifiedKey>, clients: Arc<dyn ClientCertVerifier>) -> Arc<ServerConfig> {
    let builder =
        ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.expect("ring has both versions").with_client_cert_verifier(clients);
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(own.clone())));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}

fn check(
    chain: &[CertificateDer<'_>],
    (roots, of_nodes): (&RootCertStore, &dyn ClientCertVerifier),
    addresses: &[String],
) -> Result<(), Error> {
    let (leaf, now) = (ParsedCertificate::try_from(&chain[0])?, UnixTime::now());
    let algorithms = provider().signature_verification_algorithms.all;
    verify_server_cert_signed_by_trust_anchor(&leaf, roots, &chain[1..], now, algorithms)?;
    of_nodes.verify_client_cert(&chain[0], &chain[1..], now)?;
    addresses.iter().try_for_each(|address| verify_server_name(&leaf, &name_of(address)?))
}

/// The verifier names an expiry date only in its error, so it is asked about the far future. That saves an X.509 parser.
fn expiry(chain: &[CertificateDer<'_>], verifier: &dyn ClientCertVerifier) -> u64 {
    let mut at = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX));
    while let Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
        not_after, ..
    })) = verifier.verify_client_cert(&chain[0], &chain[1..], at)
    {
        at = not_after;
    }
    at.as_secs()
}
