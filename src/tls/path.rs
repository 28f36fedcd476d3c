//! Enforces the constraints that each CA places on the certificates below it. A path runs from a leaf upwards, and its
//! signatures are checked elsewhere.
//!
//! Source: RFC 5280, section 6.1. As in OpenSSL, a root is bound like any other authority.

use std::time::Duration;

use der::DateTime;
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Error};

use crate::certificate::Certificate;
use crate::constraints;
use crate::error::{CertError, InvalidIssuer, IssuerDefect};
use crate::key_usage::Purpose;
use crate::names::display_name;

/// Validates a certification path for `purpose`, and returns the last second in which it is valid.
pub(crate) fn validate_chain(
    path: &[Certificate<'_>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<UnixTime, Error> {
    let (leaf, signers) = path.split_first().expect("a path has a leaf");
    let until = check_dates(leaf, now)?.min(check_authorities(path, 1, now)?);
    if !leaf.may_be_leaf() {
        return Err(CertError::NotForHandshakes.into());
    }
    if leaf.has_unhandled_extension() {
        return Err(CertError::CriticalExtension.into());
    }
    // Check the purpose last, so that this error implies that the path is otherwise valid.
    if !(leaf.is_valid_leaf_for(purpose) && signers.iter().all(|it| it.permits_purpose(purpose))) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    Ok(until)
}

/// Checks only a leaf's validity period, and returns its end.
pub(crate) fn check_dates(leaf: &Certificate<'_>, time: UnixTime) -> Result<UnixTime, Error> {
    match leaf.validity().ok_or(CertificateError::BadEncoding)? {
        (not_before, _) if time < not_before => {
            Err(CertificateError::NotValidYetContext { time, not_before }.into())
        }
        (_, not_after) if time > not_after => {
            Err(CertificateError::ExpiredContext { time, not_after }.into())
        }
        (_, not_after) => Ok(not_after),
    }
}

/// Validates the CAs of a certificate chain that starts with `leaf_count` (0 or 1) leaves, without checking whether
/// they permit client or server use. Returns the earliest CA expiry.
pub(crate) fn check_authorities(
    path: &[Certificate<'_>],
    leaf_count: usize,
    now: UnixTime,
) -> Result<UnixTime, InvalidIssuer> {
    let mut until = UnixTime::since_unix_epoch(Duration::MAX);
    for (index, authority) in path.iter().enumerate().skip(leaf_count) {
        let invalid = |flaw| InvalidIssuer { name: display_name(authority.subject()), flaw };
        until = until.min(check_authority(authority, now).map_err(invalid)?);
        check_ca_constraints(authority, &path[..index], leaf_count).map_err(invalid)?;
    }
    Ok(until)
}

fn check_authority(authority: &Certificate<'_>, now: UnixTime) -> Result<UnixTime, IssuerDefect> {
    let date = |time: UnixTime| {
        DateTime::from_unix_duration(Duration::from_secs(time.as_secs())).expect("read as a date")
    };
    match authority.validity().ok_or(IssuerDefect::Malformed)? {
        (first, _) if now < first => Err(IssuerDefect::NotValidYet(date(first))),
        (_, last) if now > last => Err(IssuerDefect::Expired(date(last))),
        _ if !authority.is_ca() => Err(IssuerDefect::NotCa),
        _ if authority.has_unhandled_extension() => Err(IssuerDefect::CriticalExtension),
        _ if authority.has_weak_key() => Err(IssuerDefect::WeakKey),
        (_, last) => Ok(last),
    }
}

fn check_ca_constraints(
    authority: &Certificate<'_>,
    below: &[Certificate<'_>],
    leaf_count: usize,
) -> Result<(), IssuerDefect> {
    if below.last().is_some_and(Certificate::has_weak_digest) {
        return Err(IssuerDefect::WeakDigest);
    }
    let (leaves, between) = below.split_at(leaf_count);
    // Self-issued certificates, as in a key rollover, are exempt from path length and name constraints.
    let between = || between.iter().filter(|it| !it.is_self_issued());
    if let Some(max) =
        authority.path_length_max().transpose().map_err(|_| IssuerDefect::Malformed)?
        && between().count() as u64 > max
    {
        return Err(IssuerDefect::PathLength(max));
    }
    let Some(allowed) = authority.name_constraints() else { return Ok(()) };
    let mut bound = leaves.iter().map(|it| (it, true)).chain(between().map(|it| (it, false)));
    let beyond =
        bound.find(|(it, is_leaf)| !constraints::permits_certificate(allowed, it, *is_leaf));
    beyond.map_or(Ok(()), |(it, _)| Err(IssuerDefect::NameConstraint(display_name(it.subject()))))
}
