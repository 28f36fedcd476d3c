//! The first certificate of a chain, also in the forms that OpenSSL accepts and `webpki` does not: X.509 v1, marked as
//! an authority, with critical policies, or with its name only in CN.
//!
//! Such a certificate is rewritten to the v3 certificate that says the same. `webpki` judges that one by all its rules,
//! name constraints included, while the issuer's signature is checked against the original bytes.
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
use crate::crypto::algorithms;
use crate::elements::{
    COMMON_NAME, DNS_NAME, EXTENSIONS, IP_ADDRESS, OCTET_STRING, POLICIES, SEQUENCE,
    SUBJECT_ALT_NAME, TEXTS, TRUE, VERSION_3, content, element, items,
};
use crate::error::from_webpki;
use crate::names::values;
use crate::path::check_dates;
use crate::powers::{Purpose, marks_authority};

/// A certificate that has been parsed, but not verified.
pub(crate) struct Leaf<'a> {
    /// What `webpki` is shown: the original, unless that is of a form that it refuses.
    pub(crate) standard: CertificateDer<'a>,
    /// Whether the original has a `subjectAltName`.
    pub(crate) has_alternative_names: bool,
    /// As it was sent.
    pub(crate) der: &'a [u8],
    original: Certificate<'a>,
    /// The signed part of `standard`.
    signed: Vec<u8>,
    /// The `subjectAltName` that stands for the CNs, if they name the host.
    added_names: Option<Vec<u8>>,
}

impl<'a> Leaf<'a> {
    /// For a certificate whose name does not matter. Its CN may be that of a person, which no constraint is meant for.
    pub(crate) fn of_client(original: &'a [u8]) -> Result<Self, Error> {
        Self::parse(original, false).ok_or(CertificateError::BadEncoding.into())
    }

    /// For a certificate that names a host. Without a `subjectAltName` its CN does, as in OpenSSL.
    pub(crate) fn of_host(original: &'a [u8]) -> Result<Self, Error> {
        Self::parse(original, true).ok_or(CertificateError::BadEncoding.into())
    }

    fn parse(der: &'a [u8], names_host: bool) -> Option<Self> {
        let original = Certificate::parse(der)?;
        let has_alternative_names = original.extension(SUBJECT_ALT_NAME).is_some();
        let mut kept: Vec<_> =
            original.extensions.iter().copied().filter(|it| !is_dispensable(it)).collect();
        let added_names = (names_host && !has_alternative_names)
            .then(|| common_names(original.subject()))
            .flatten();
        let (mut standard, mut signed) = (der.into(), original.signed.to_vec());
        if !original.is_v3 || kept.len() < original.extensions.len() || added_names.is_some() {
            kept.extend(added_names.as_deref());
            let extensions = element(EXTENSIONS, &[&element(SEQUENCE, &kept)]);
            signed = element(SEQUENCE, &[VERSION_3, &original.fields.concat(), &extensions]);
            standard = element(SEQUENCE, &[&signed, original.algorithm, original.signature]).into();
        }
        Some(Self { standard, has_alternative_names, der, original, signed, added_names })
    }

    /// The original, with every name that it is accepted for in its `subjectAltName`.
    pub(crate) fn named(&self) -> Certificate<'_> {
        let mut named = self.original.clone();
        named.extensions.extend(self.added_names.as_deref());
        named
    }

    /// Offers `accept` each path to one of `roots` that `webpki` finds good, until it takes one.
    pub(crate) fn find_path(
        &self,
        intermediates: &[CertificateDer<'_>],
        roots: &[TrustAnchor<'_>],
        purpose: Purpose,
        now: UnixTime,
        accept: &dyn Fn(&VerifiedPath<'_>) -> Result<(), webpki::Error>,
    ) -> Result<(), Error> {
        let (rewritten, original) = (&self.signed[..], self.original.signed);
        let redirect = |&algorithm| OnOriginal { algorithm, rewritten, original };
        let redirected: Vec<_> = algorithms().all.iter().map(redirect).collect();
        let algorithms: Vec<_> = redirected.iter().map(|it| it as _).collect();
        let leaf = EndEntityCert::try_from(&self.standard).map_err(from_webpki)?;
        let usage = match purpose {
            Purpose::Server => KeyUsage::server_auth(),
            Purpose::Client => KeyUsage::client_auth(),
        };
        leaf.verify_for_usage(&algorithms, roots, intermediates, now, usage, None, Some(accept))
            .map_err(from_webpki)?;
        Ok(())
    }

    pub(crate) fn verify_name(&self, name: &ServerName<'_>) -> Result<(), Error> {
        verify_server_name(&ParsedCertificate::try_from(&self.standard)?, name)
    }

    /// Checks the dates alone, and returns the last.
    pub(crate) fn verify_dates(&self, time: UnixTime) -> Result<UnixTime, Error> {
        check_dates(&self.original, time)
    }
}

/// Checks the signature of the rewritten certificate against the original. Sending the rewritten one as an intermediate
/// gains nothing: it is never an authority.
#[derive(Debug)]
struct OnOriginal<'a> {
    algorithm: &'static dyn SignatureVerificationAlgorithm,
    rewritten: &'a [u8],
    original: &'a [u8],
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = if message == self.rewritten { self.original } else { message };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}

/// Whether `webpki` refuses an extension that restricts nothing. An authority that is [good for
/// handshakes](Certificate::is_for_handshakes) could issue its own name to a leaf, and no policy is ever asked for.
fn is_dispensable(extension: &[u8]) -> bool {
    marks_authority(extension) || matches!(items(extension).as_deref(), Some([POLICIES, TRUE, _]))
}

/// A `subjectAltName` extension with those CNs of `subject` that are host names or addresses.
fn common_names(subject: &[u8]) -> Option<Vec<u8>> {
    let texts = values(subject, COMMON_NAME)
        .filter(|it| TEXTS.contains(&it[0]))
        .filter_map(|it| str::from_utf8(content(it)?).ok());
    let name = |text: &str| match text.parse() {
        Ok(IpAddr::V4(address)) => Some(element(IP_ADDRESS, &[&address.octets()])),
        Ok(IpAddr::V6(address)) => Some(element(IP_ADDRESS, &[&address.octets()])),
        Err(_) => DnsName::try_from(text.strip_prefix("*.").unwrap_or(text))
            .is_ok()
            .then(|| element(DNS_NAME, &[text.as_bytes()])),
    };
    let names: Vec<u8> = texts.filter_map(name).flatten().collect();
    let value = element(OCTET_STRING, &[&element(SEQUENCE, &[&names])]);
    (!names.is_empty()).then(|| element(SEQUENCE, &[SUBJECT_ALT_NAME, &value]))
}
