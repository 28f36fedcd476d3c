//! The fields of a certificate of any version. `webpki` keeps most of them private.
//!
//! Source: RFC 5280, section 4.1.

use std::time::Duration;

use der::Decode;
use der::asn1::{GeneralizedTime, UtcTime};
use rustls::pki_types::UnixTime;

use crate::der_elements::{
    EXTENSIONS_TAG, GENERALIZED_TIME, SEQUENCE, UTC_TIME, VERSION_3, der_children, der_content,
    value_for_oid,
};
use crate::names::canonical_name;

/// A parsed but unverified X.509 certificate. Each field is a complete DER element.
#[derive(Clone)]
pub(crate) struct Certificate<'a> {
    /// The `TBSCertificate`, which the signature covers.
    pub(crate) signed_bytes: &'a [u8],
    pub(crate) signature_algorithm: &'a [u8],
    pub(crate) signature: &'a [u8],
    pub(crate) is_v3: bool,
    /// The serial number, signature algorithm, issuer, validity, subject and public key.
    pub(crate) tbs_fields: [&'a [u8]; 6],
    pub(crate) extensions: Vec<&'a [u8]>,
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Option<Self> {
        let ([SEQUENCE, ..], &[signed_bytes, signature_algorithm, signature]) =
            (der, &der_children(der)?[..])
        else {
            return None;
        };
        let all = der_children(signed_bytes)?;
        let is_v3 = all.first() == Some(&VERSION_3);
        let (&tbs_fields, rest) = all[usize::from(is_v3)..].split_first_chunk()?;
        let extensions = match rest {
            [] => Vec::new(),
            [wrapped @ [EXTENSIONS_TAG, ..]] if is_v3 => der_children(der_content(wrapped)?)?,
            _ => return None,
        };
        Some(Self { signed_bytes, signature_algorithm, signature, is_v3, tbs_fields, extensions })
    }

    pub(crate) const fn issuer(&self) -> &'a [u8] {
        self.tbs_fields[2]
    }

    pub(crate) const fn subject(&self) -> &'a [u8] {
        self.tbs_fields[4]
    }

    pub(crate) const fn key(&self) -> &'a [u8] {
        self.tbs_fields[5]
    }

    /// Returns an extension's value. A malformed value is returned as empty, so that it does not look absent.
    pub(crate) fn extension(&self, identifier: &[u8]) -> Option<&'a [u8]> {
        let value = self.extensions.iter().find_map(|it| value_for_oid(it, identifier))?;
        Some(der_content(value).unwrap_or_default())
    }

    /// Returns the certificate's `notBefore` and `notAfter` times.
    pub(crate) fn validity(&self) -> Option<(UnixTime, UnixTime)> {
        let dates = der_children(self.tbs_fields[3])?;
        parse_date(dates.first()?).zip(parse_date(dates.get(1)?))
    }

    /// Returns whether issuer and subject match, as for a root or a CA's new key signed by its old key.
    pub(crate) fn is_self_issued(&self) -> bool {
        canonical_name(self.issuer()) == canonical_name(self.subject())
    }

    /// Returns whether `other` has the same subject and key, as a renewed certificate does.
    pub(crate) fn has_same_identity(&self, other: &Certificate<'_>) -> bool {
        self.key() == other.key() && self.subject() == other.subject()
    }
}

fn parse_date(element: &[u8]) -> Option<UnixTime> {
    let since = match element {
        // The `der` crate cannot parse years before 1970, which some roots use for `notBefore`.
        [UTC_TIME, _, b'5' | b'6', ..] => Duration::ZERO,
        [GENERALIZED_TIME, _, digits @ ..] if digits < &b"1970"[..] => Duration::ZERO,
        [UTC_TIME, ..] => UtcTime::from_der(element).ok()?.to_unix_duration(),
        _ => GeneralizedTime::from_der(element).ok()?.to_unix_duration(),
    };
    Some(UnixTime::since_unix_epoch(since))
}
