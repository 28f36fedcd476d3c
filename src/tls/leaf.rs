//! The first certificate of a chain, also in the forms that OpenSSL accepts and `webpki` does not: X.509 v1, marked as
//! an authority, with critical policies, or with its name only in CN.
//!
//! Such a certificate is rewritten to the v3 certificate that says the same. `webpki` judges that one by all its rules,
//! name constraints included, while the issuer's signature is checked against the original bytes.
//!
//! Source: RFC 5280, section 4.1.

use std::net::IpAddr;
use std::time::Duration;

use der::Decode;
use der::asn1::{GeneralizedTime, UtcTime};
use rustls::client::verify_server_name;
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, DnsName, InvalidSignature, ServerName,
    SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use crate::crypto::algorithms;
use crate::elements::{
    COMMON_NAME, DNS_NAME, EXTENSIONS, IP_ADDRESS, OCTET_STRING, POLICIES, SEQUENCE,
    SUBJECT_ALT_NAME, TEXTS, TRUE, VERSION_3, content, element, items, value_of,
};
use crate::error::{Refusal, from_webpki};
use crate::powers::{Powers, marks_authority};

/// A certificate that has been parsed, but not verified.
pub(crate) struct Leaf<'a> {
    /// What `webpki` is shown: the original, unless that is of a form that it refuses.
    pub(crate) standard: CertificateDer<'a>,
    /// Whether the original has a `subjectAltName`.
    pub(crate) has_alternative_names: bool,
    pub(crate) powers: Powers,
    /// The signed part of `standard`, and of the original.
    signed: (Vec<u8>, &'a [u8]),
    validity: &'a [u8],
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

    fn parse(original: &'a [u8], names_host: bool) -> Option<Self> {
        let ([SEQUENCE, ..], &[signed, algorithm, signature]) = (original, &items(original)?[..])
        else {
            return None;
        };
        let all = items(signed)?;
        let is_v3 = all.first() == Some(&VERSION_3);
        let (fields, rest) = all[usize::from(is_v3)..].split_first_chunk::<6>()?;
        let [_, _, _, validity, subject, _] = *fields;
        let extensions = match rest {
            [] => Vec::new(),
            [wrapped @ [EXTENSIONS, ..]] if is_v3 => items(content(wrapped)?)?,
            _ => return None,
        };
        let has_alternative_names =
            extensions.iter().any(|it| value_of(it, SUBJECT_ALT_NAME).is_some());
        let mut kept: Vec<_> =
            extensions.iter().copied().filter(|it| !is_dispensable(it)).collect();
        let names = (names_host && !has_alternative_names).then(|| common_names(subject)).flatten();
        let mut leaf = Self {
            standard: original.into(),
            has_alternative_names,
            powers: Powers::of(original),
            signed: (signed.to_vec(), signed),
            validity,
        };
        if !is_v3 || kept.len() < extensions.len() || names.is_some() {
            kept.extend(names.as_deref());
            let extensions = element(EXTENSIONS, &[&element(SEQUENCE, &kept)]);
            let rewritten = element(SEQUENCE, &[VERSION_3, &fields.concat(), &extensions]);
            leaf.standard = element(SEQUENCE, &[&rewritten, algorithm, signature]).into();
            leaf.signed.0 = rewritten;
        }
        Some(leaf)
    }

    /// Checks that a path leads to one of `roots`, and that it is good for `usage` at `now`.
    pub(crate) fn verify(
        &self,
        (intermediates, roots): (&[CertificateDer<'_>], &[TrustAnchor<'_>]),
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (rewritten, original) = (&self.signed.0[..], self.signed.1);
        let redirect = |&algorithm| OnOriginal { algorithm, rewritten, original };
        let redirected: Vec<_> = algorithms().all.iter().map(redirect).collect();
        let algorithms: Vec<_> = redirected.iter().map(|it| it as _).collect();
        let leaf = EndEntityCert::try_from(&self.standard).map_err(from_webpki)?;
        let signers = |path: &VerifiedPath<'_>| {
            let may_sign =
                path.intermediate_certificates().all(|it| Powers::of(&it.der()).is_authority);
            may_sign.then_some(()).ok_or(webpki::Error::EndEntityUsedAsCa)
        };
        leaf.verify_for_usage(&algorithms, roots, intermediates, now, usage, None, Some(&signers))
            .map_err(from_webpki)?;
        if self.powers.is_for_handshakes { Ok(()) } else { Err(Refusal::NotForHandshakes.into()) }
    }

    pub(crate) fn verify_name(&self, name: &ServerName<'_>) -> Result<(), Error> {
        verify_server_name(&ParsedCertificate::try_from(&self.standard)?, name)
    }

    /// Checks the dates alone, and returns the last.
    pub(crate) fn verify_dates(&self, time: UnixTime) -> Result<UnixTime, Error> {
        let dates = items(self.validity).and_then(|it| date(it.first()?).zip(date(it.get(1)?)));
        match dates.ok_or(CertificateError::BadEncoding)? {
            (not_before, _) if time < not_before => {
                Err(CertificateError::NotValidYetContext { time, not_before }.into())
            }
            (_, not_after) if time > not_after => {
                Err(CertificateError::ExpiredContext { time, not_after }.into())
            }
            (_, not_after) => Ok(not_after),
        }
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
/// handshakes](Powers::is_for_handshakes) could issue its own name to a leaf, and no policy is ever asked for.
fn is_dispensable(extension: &[u8]) -> bool {
    marks_authority(extension) || matches!(items(extension).as_deref(), Some([POLICIES, TRUE, _]))
}

/// A `subjectAltName` extension with those CNs of `subject` that are host names or addresses.
fn common_names(subject: &[u8]) -> Option<Vec<u8>> {
    let attributes = items(subject)?.into_iter().filter_map(items).flatten();
    let values = attributes.filter_map(|it| value_of(it, COMMON_NAME));
    let texts = values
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

fn date(element: &[u8]) -> Option<UnixTime> {
    let short = UtcTime::from_der(element).map(|it| it.to_unix_duration());
    let since: Duration = short
        .or_else(|_| GeneralizedTime::from_der(element).map(|it| it.to_unix_duration()))
        .ok()?;
    Some(UnixTime::since_unix_epoch(since))
}
