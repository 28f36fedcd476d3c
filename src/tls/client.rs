//! Client-side TLS configuration.

use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection};

use crate::authorities::{Authorities, TrustedCert};
use crate::crypto::crypto_provider;
use crate::error::{TlsError, handshake_error};
use crate::pem::{load_ca_file, load_certified_key};
use crate::tunnel::Tunnel;
use crate::verifier::{Verifier, VerifyMode};

/// A client's trusted CAs and optional client certificate. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Trusts the authorities in the PEM file `ca`. `own` holds the paths of a client certificate and its key.
    ///
    /// The file may also hold the server's own certificate. If that has no `subjectAltName`, it is good for any host.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn from_files(ca: &Path, own: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        Self::with_trust(Verifier::new(load_ca_file(ca)?, VerifyMode::Standard), own)
    }

    /// Like `from_files`, but skips the host name check for a server that presents a certificate from `ca`.
    ///
    /// # Errors
    /// If a file cannot be used.
    pub fn pinning(ca: &Path, own: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        Self::with_trust(Verifier::new(load_ca_file(ca)?, VerifyMode::Pinned), own)
    }

    /// Trusts the system's CAs. `own` holds the paths of a client certificate and its key.
    ///
    /// # Errors
    /// If a file of `own` cannot be used.
    pub fn from_system(own: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        let found = rustls_native_certs::load_native_certs().certs;
        // Skip unparsable certificates, because system stores contain very old ones.
        let listed = found.into_iter().flat_map(TrustedCert::new).collect();
        let verifier = Verifier::new(Authorities::new(listed).into(), VerifyMode::SystemRoots);
        Self::with_trust(verifier, own)
    }

    fn with_trust(trust: Arc<Verifier>, own: Option<(&Path, &Path)>) -> Result<Self, TlsError> {
        let identity = own.map(|(chain, key)| load_certified_key(chain, key)).transpose()?;
        Ok(build_client_config(trust, identity).into())
    }

    /// Begins a session with the server at `address` (`host:port`), whose certificate must name that host.
    ///
    /// # Errors
    /// If no certificate can name such a host.
    pub fn connect(&self, address: &str) -> io::Result<Tunnel> {
        let connection =
            server_name(address).and_then(|name| ClientConnection::new(self.0.clone(), name));
        Ok(Tunnel::new(connection.map_err(|error| handshake_error(&error))?.into()))
    }

    /// Returns what another library needs to begin the same session as [`connect`](Self::connect).
    ///
    /// # Errors
    /// If no certificate can name the host of `address`.
    pub fn config_and_name(
        &self,
        address: &str,
    ) -> io::Result<(Arc<ClientConfig>, ServerName<'static>)> {
        Ok((self.0.clone(), server_name(address).map_err(|error| handshake_error(&error))?))
    }
}

impl From<ClientConfig> for ClientTls {
    fn from(config: ClientConfig) -> Self {
        Self(Arc::new(config))
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientTls")
    }
}

pub(crate) fn build_client_config(
    trust: Arc<Verifier>,
    own: Option<Arc<CertifiedKey>>,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions();
    let builder = builder.expect("ring has both versions");
    let builder = builder.dangerous().with_custom_certificate_verifier(trust);
    let mut config = match own {
        Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config
}

/// Returns the host part of `host:port` or of a bare host, without IPv6 brackets.
pub fn host_of(address: &str) -> &str {
    let parts =
        address.rsplit_once(':').filter(|(_, port)| port.bytes().all(|byte| byte.is_ascii_digit()));
    parts.map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

pub(crate) fn server_name(address: &str) -> Result<ServerName<'static>, rustls::Error> {
    let name = ServerName::try_from(host_of(address).to_owned());
    name.map_err(|_| rustls::Error::General(format!("`{address}` has no valid host name")))
}
