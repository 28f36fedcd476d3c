//! Reads certificates and keys from PEM files.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use rustls::InconsistentKeys;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

use crate::authorities::{Authorities, TrustedCert};
use crate::crypto::crypto_provider;
use crate::der_elements::{der_children, der_content};
use crate::error::{CertError, TlsError};
use crate::leaf::Leaf;

/// The size limit of a PEM file, about twenty times a system's CA bundle.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Loads a certificate chain, leaf first, and its private key. The two paths may name the same file.
pub(crate) fn load_certified_key(chain: &Path, key: &Path) -> Result<Arc<CertifiedKey>, TlsError> {
    let certificates = load_certificates(chain)?;
    let secret = PrivateKeyDer::from_pem_slice(&read_pem_file(key)?).map_err(|_| {
        let cause = "it holds no unencrypted private key in PEM: convert it with \
             `openssl pkey -in FILE -out key.pem`, or `openssl pkcs12 -in FILE -noenc -out key.pem`";
        TlsError::new(key, cause)
    })?;
    let signer = crypto_provider().key_provider.load_private_key(secret);
    let signer =
        signer.map_err(|_| TlsError::mapper_for_path(key)(CertError::UnsupportedKey.into()))?;
    let public = Leaf::parse_client_cert(&certificates[0])
        .and_then(|leaf| {
            Ok(ParsedCertificate::try_from(&leaf.webpki_der)?.subject_public_key_info())
        })
        .map_err(TlsError::mapper_for_path(chain))?;
    if is_compressed_point(&public) {
        return Err(TlsError::mapper_for_path(chain)(CertError::UnsupportedKey.into()));
    }
    if signer.public_key() != Some(public) {
        return Err(TlsError::mapper_for_path(key)(InconsistentKeys::KeyMismatch.into()));
    }
    Ok(Arc::new(CertifiedKey::new(certificates, signer)))
}

/// Loads a CA file, which must hold at least one certificate.
pub(crate) fn load_ca_file(path: &Path) -> Result<Arc<Authorities>, TlsError> {
    Ok(Arc::new(Authorities::new(trusted_certs(path)?)))
}

pub(crate) fn trusted_certs(path: &Path) -> Result<Vec<TrustedCert>, TlsError> {
    let certificates = load_certificates(path)?.into_iter();
    certificates.map(|it| TrustedCert::new(it).map_err(TlsError::mapper_for_path(path))).collect()
}

/// Returns whether a public key is a compressed elliptic-curve point, which TLS 1.3 does not allow.
fn is_compressed_point(public: &[u8]) -> bool {
    let key = der_children(public).and_then(|parts| der_content(parts.get(1)?));
    // The length check excludes Ed25519 keys, which are shorter and can start with any byte.
    matches!(key, Some([0, 2 | 3, x @ ..]) if x.len() >= 32)
}

fn load_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found =
        CertificateDer::pem_slice_iter(&read_pem_file(path)?).collect::<Result<Vec<_>, _>>();
    found.ok().filter(|found| !found.is_empty()).ok_or_else(|| {
        let cause = "it holds no certificate in PEM, or a damaged one: check it with \
             `openssl x509 -in FILE`, which also converts DER";
        TlsError::new(path, cause)
    })
}

/// Reads a PEM file, stripping the byte order marks and indentation that editors and templates add.
fn read_pem_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| TlsError::new(path, format!("it cannot be read: {error}")))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let cause = format!("it has more than {FILE_BYTES_MAX} bytes: is it the right file?");
        return Err(TlsError::new(path, cause));
    }
    // PEM is ASCII, so dropping zero and non-ASCII bytes also decodes UTF-16.
    bytes.retain(|byte| (1..0x80).contains(byte));
    let lines = bytes.split(|byte| b"\r\n".contains(byte)).map(<[u8]>::trim_ascii);
    Ok(lines.collect::<Vec<_>>().join(&b'\n'))
}
