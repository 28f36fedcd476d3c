//! The files of a host's certificate, key and authorities.

use std::path::{Path, PathBuf};

use sunstar_tls::{CertRequirements, NodeFiles, NodeTls, TlsError};

use crate::api::error::Error;
use crate::api::members::Address;
use crate::io::os_error::os_error;

/// Mutual TLS between hosts, for [`IoConfig::tls`](crate::IoConfig::tls) and
/// [`TcpTransport::bind_tls`](crate::io::TcpTransport::bind_tls). `docs/raft-tls.md` is the manual.
///
/// A running host reads the files again when they change, so certificates can be renewed in place.
#[derive(Clone, Debug)]
pub struct TlsConfig {
    files: NodeFiles,
}

impl TlsConfig {
    /// Reads and checks three PEM files.
    ///
    /// - `certificate`: this host's, followed by any intermediate ones. It must name the host of this host's address.
    /// - `key`: the certificate's unencrypted private key. It may be in the same file.
    /// - `authority`: the authorities that sign hosts. Whoever has a certificate from one of them is trusted as a host.
    ///
    /// # Errors
    /// If a file cannot be read, the key is another certificate's, or other hosts would refuse the certificate: for example,
    /// if it has expired or none of the authorities has signed it. The error names the file.
    pub fn from_pem_files(
        certificate: impl AsRef<Path>,
        key: impl AsRef<Path>,
        authority: impl AsRef<Path>,
    ) -> Result<Self, Error> {
        // Use absolute paths, because the working directory may change before the files are reloaded.
        let [certificate, key, ca] = [certificate.as_ref(), key.as_ref(), authority.as_ref()]
            .map(|path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
        let files = NodeFiles { certificate, key, peer_identity: None, ca, client_ca: None };
        let config = Self { files };
        config.load(None)?;
        Ok(config)
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.paths()
    }

    /// Reads the TLS files, and validates the certificate in the same way as peers that connect to `address` will.
    pub(super) fn load(&self, address: Option<&Address>) -> Result<NodeTls, Error> {
        let unusable = |error: TlsError| os_error(format!("cannot use TLS with {error}"));
        let node_addresses = address.iter().map(|it| it.as_str().to_owned()).collect();
        let requirements = CertRequirements { node_addresses, ..CertRequirements::default() };
        let tls = NodeTls::load(&self.files, &requirements).map_err(unusable)?;
        if tls.is_nonstandard {
            let cause = "a host's certificate needs a subjectAltName, and both serverAuth and clientAuth in any \
                         extendedKeyUsage";
            let path = self.files.certificate.clone();
            return Err(unusable(TlsError { path, cause: cause.to_owned() }));
        }
        Ok(tls)
    }
}
