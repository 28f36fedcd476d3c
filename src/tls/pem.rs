//! Reads certificates and keys from PEM files.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::error::TlsError;

/// Twenty times a system's bundle of authorities.
const FILE_MAX: u64 = 4 << 20;

/// The cryptography behind all of Sunstar's TLS.
#[expect(
    deprecated,
    reason = "for lack of post-quantum key exchange; the other provider is a large C build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// A chain, leaf first, with its key. Both may be in one file.
pub(crate) fn identity(chain: &Path, key: &Path) -> Result<Arc<CertifiedKey>, TlsError> {
    let certificates = certificates(chain)?;
    let secret = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|_| {
        TlsError::new(
            key,
            "it holds no unencrypted private key in PEM: convert it with `openssl pkey`",
        )
    })?;
    CertifiedKey::from_der(certificates, secret, &provider()).map(Arc::new).map_err(|error| {
        let is_of_chain = matches!(error, rustls::Error::InvalidCertificate(_));
        TlsError::at(if is_of_chain { chain } else { key })(error)
    })
}

/// At least one authority.
pub(crate) fn authorities(paths: &[&Path]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut store = RootCertStore::empty();
    for path in paths {
        certificates(path)?
            .into_iter()
            .try_for_each(|it| store.add(it))
            .map_err(TlsError::at(path))?;
    }
    Ok(Arc::new(store))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found = CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(|| {
        TlsError::new(
            path,
            "it holds no certificate in PEM, or a damaged one: check it with `openssl x509`",
        )
    })
}

/// The text without byte order marks and indentation, which editors and templates add.
fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(FILE_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|error| TlsError::new(path, format!("it cannot be read: {error}")))? as u64
        > FILE_MAX
    {
        return Err(TlsError::new(
            path,
            format!("it has more than {FILE_MAX} bytes: is it the right file?"),
        ));
    }
    // PEM is ASCII, so this reads UTF-16 as well.
    bytes.retain(|byte| (1..0x80).contains(byte));
    Ok(bytes
        .split(|byte| b"\r\n".contains(byte))
        .map(<[u8]>::trim_ascii)
        .collect::<Vec<_>>()
        .join(&b'\n'))
}
