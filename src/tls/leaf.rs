//! The first certificate of a chain, also in the forms that OpenSSL accepts and `webpki` does not: X.509 v1, marked as
//! an authority, with critical policies, or with its name only in CN.
//!
//! Such a certificate is rewritten to an equivalent v3 certificate. `webpki` validates that one by all its rules, name
//! constraints included, while the issuer's signature is checked against the original bytes.
//!
//! Source: RFC 5280, section 4.1.

use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, DnsName, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::certificate::Certificate;
use crate::crypto::signature_algorithms;
use crate::der_elements::{
    CERT_POLICIES_OID, COMMON_NAME_OID, DER_TRUE, DNS_NAME_TAG, EXTENSIONS_TAG, IP_ADDRESS_TAG,
    OCTET_STRING, SEQUENCE, SUBJECT_ALT_NAME_OID, TEXT_TAGS, VERSION_3, der_children, der_content,
    encode_der,
};
use crate::error::from_webpki;
use crate::key_usage::{Purpose, sets_ca_flag};
use crate::names::attribute_values;
use crate::path::check_dates;

/// A certificate that has been parsed, but not verified.
pub(crate) struct Leaf<'a> {
    /// The certificate passed to `webpki`: the original, or a rewritten v3 form if `webpki` would reject it.
    pub(crate) webpki_der: CertificateDer<'a>,
    /// Whether the certificate, as the peer sent it, has a `subjectAltName`.
    pub(crate) has_alternative_names: bool,
    /// The certificate's bytes as the peer sent them.
    pub(crate) der: &'a [u8],
    original_cert: Certificate<'a>,
    /// The signed portion (`TBSCertificate`) of the certificate in `webpki_der`.
    signed_bytes: Vec<u8>,
    /// A synthesized `subjectAltName` extension, if the host is named only in the CN.
    synthesized_alt_names: Option<Vec<u8>>,
}

impl<'a> Leaf<'a> {
    /// Parses a certificate whose name is not checked. Its CN may name a person, so it is not treated as a host.
    pub(crate) fn parse_client_cert(original: &'a [u8]) -> Result<Self, Error> {
        Self::parse(original, false).ok_or(CertificateError::BadEncoding.into())
    }

    /// Parses a certificate that names a host. Without a `subjectAltName`, the CN is used, as in OpenSSL.
    pub(crate) fn parse_host_cert(original: &'a [u8]) -> Result<Self, Error> {
        Self::parse(original, true).ok_or(CertificateError::BadEncoding.into())
    }

    fn parse(der: &'a [u8], names_host: bool) -> Option<Self> {
        let original = Certificate::parse(der)?;
        let has_alternative_names = original.extension(SUBJECT_ALT_NAME_OID).is_some();
        let mut kept: Vec<_> =
            original.extensions.iter().copied().filter(|it| !is_ignorable_extension(it)).collect();
        let synthesized_alt_names = (names_host && !has_alternative_names)
            .then(|| san_from_common_names(original.subject()))
            .flatten();
        let (mut webpki_der, mut signed_bytes) = (der.into(), original.signed_bytes.to_vec());
        let drops_extensions = kept.len() < original.extensions.len();
        if !original.is_v3 || drops_extensions || synthesized_alt_names.is_some() {
            kept.extend(synthesized_alt_names.as_deref());
            let extensions = encode_der(EXTENSIONS_TAG, &[&encode_der(SEQUENCE, &kept)]);
            signed_bytes =
                encode_der(SEQUENCE, &[VERSION_3, &original.tbs_fields.concat(), &extensions]);
            let parts = [&signed_bytes[..], original.signature_algorithm, original.signature];
            webpki_der = encode_der(SEQUENCE, &parts).into();
        }
        Some(Self {
            webpki_der,
            has_alternative_names,
            der,
            original_cert: original,
            signed_bytes,
            synthesized_alt_names,
        })
    }

    /// Returns the original certificate, plus any `subjectAltName` synthesized from its CN.
    pub(crate) fn cert_with_synthesized_san(&self) -> Certificate<'_> {
        let mut named = self.original_cert.clone();
        named.extensions.extend(self.synthesized_alt_names.as_deref());
        named
    }

    /// Calls `accept` on each valid path to one of `roots` that `webpki` finds, until one is accepted.
    pub(crate) fn find_chain(
        &self,
        intermediates: &[CertificateDer<'_>],
        roots: &[TrustAnchor<'_>],
        purpose: Purpose,
        now: UnixTime,
        accept: &dyn Fn(&VerifiedPath<'_>) -> Result<(), webpki::Error>,
    ) -> Result<(), Error> {
        let (rewritten_signed_bytes, original_signed_bytes) =
            (&self.signed_bytes[..], self.original_cert.signed_bytes);
        let redirect = |&algorithm| RewrittenCertVerifier {
            algorithm,
            rewritten_signed_bytes,
            original_signed_bytes,
        };
        let redirected: Vec<_> = signature_algorithms().all.iter().map(redirect).collect();
        let algorithms: Vec<_> = redirected.iter().map(|it| it as _).collect();
        let leaf = EndEntityCert::try_from(&self.webpki_der).map_err(from_webpki)?;
        let usage = match purpose {
            Purpose::Server => KeyUsage::server_auth(),
            Purpose::Client => KeyUsage::client_auth(),
        };
        leaf.verify_for_usage(&algorithms, roots, intermediates, now, usage, None, Some(accept))
            .map_err(from_webpki)?;
        Ok(())
    }

    pub(crate) fn verify_name(&self, name: &ServerName<'_>) -> Result<(), Error> {
        verify_server_name(&ParsedCertificate::try_from(&self.webpki_der)?, name)
    }

    /// Checks only the validity period, and returns its end.
    pub(crate) fn verify_dates(&self, time: UnixTime) -> Result<UnixTime, Error> {
        check_dates(&self.original_cert, time)
    }
}

/// A signature verifier for a leaf certificate that was rewritten so that `webpki` accepts it: it checks the original
/// bytes instead. The rewritten form is never a CA, so an attacker cannot use it as an intermediate.
#[derive(Debug)]
struct RewrittenCertVerifier<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    rewritten_signed_bytes: &'a [u8],
    original_signed_bytes: &'a [u8],
}

impl SignatureVerificationAlgorithm for RewrittenCertVerifier<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = if message == self.rewritten_signed_bytes {
            self.original_signed_bytes
        } else {
            message
        };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Returns whether an extension is `CA:TRUE` or critical policies, which `webpki` rejects in a leaf. Dropping them is
/// safe: a CA [valid for handshakes](Certificate::may_be_leaf) could issue itself a leaf, and no policy is
/// required.
fn is_ignorable_extension(extension: &[u8]) -> bool {
    sets_ca_flag(extension)
        || matches!(der_children(extension).as_deref(), Some([CERT_POLICIES_OID, DER_TRUE, _]))
}

/// A `subjectAltName` extension with those CNs of `subject` that are host names or addresses.
fn san_from_common_names(subject: &[u8]) -> Option<Vec<u8>> {
    let texts = attribute_values(subject, COMMON_NAME_OID)
        .filter(|it| TEXT_TAGS.contains(&it[0]))
        .filter_map(|it| str::from_utf8(der_content(it)?).ok());
    let name = |text: &str| match text.parse() {
        Ok(IpAddr::V4(address)) => Some(encode_der(IP_ADDRESS_TAG, &[&address.octets()])),
        Ok(IpAddr::V6(address)) => Some(encode_der(IP_ADDRESS_TAG, &[&address.octets()])),
        Err(_) => DnsName::try_from(text.strip_prefix("*.").unwrap_or(text))
            .is_ok()
            .then(|| encode_der(DNS_NAME_TAG, &[text.as_bytes()])),
    };
    let names: Vec<u8> = texts.filter_map(name).flatten().collect();
    let value = encode_der(OCTET_STRING, &[&encode_der(SEQUENCE, &[&names])]);
    (!names.is_empty()).then(|| encode_der(SEQUENCE, &[SUBJECT_ALT_NAME_OID, &value]))
}
