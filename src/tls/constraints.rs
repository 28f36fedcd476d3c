//! Name constraints. `webpki` ignores those of CAs above its trust anchor. It also ignores the subject, and cannot
//! compare directory names, mailboxes or URIs, which corporate root CAs constrain.
//!
//! Source: RFC 5280, section 4.2.1.10.

use crate::certificate::Certificate;
use crate::der_elements::{
    COMMON_NAME_OID, DNS_NAME_TAG, IP_ADDRESS_TAG, SUBJECT_ALT_NAME_OID, der_children, der_content,
    encode_der, value_for_oid,
};
use crate::names::{attribute_values, canonical_name, decode_string};

/// Returns whether all of a certificate's names satisfy `constraints`. Unparsable or incomparable names fail.
pub(crate) fn permits_certificate(
    constraints: &[u8],
    certificate: &Certificate<'_>,
    is_leaf: bool,
) -> bool {
    general_names(certificate, is_leaf).and_then(|names| permits_names(constraints, &names))
        == Some(true)
}

/// Returns all of a certificate's names, each encoded as a `GeneralName`.
fn general_names(certificate: &Certificate<'_>, is_leaf: bool) -> Option<Vec<Vec<u8>>> {
    let (mut names, subject) = (Vec::new(), certificate.subject());
    for name in
        certificate.extension(SUBJECT_ALT_NAME_OID).map_or(Some(Vec::new()), der_children)?
    {
        let mailbox = value_for_oid(name, SMTP_UTF8_MAILBOX_OID);
        names.push(match mailbox.filter(|_| name[0] == OTHER_NAME_TAG) {
            Some(wrapped) => encode_der(EMAIL_TAG, &[der_content(der_content(wrapped)?)?]),
            None => name.to_vec(),
        });
    }
    if is_leaf && !names.iter().any(|it| it[0] == DNS_NAME_TAG) {
        let common_names = attribute_values(subject, COMMON_NAME_OID).filter_map(decode_string);
        let hosts = common_names.filter(|it| looks_like_hostname(it));
        names.extend(hosts.map(|it| encode_der(DNS_NAME_TAG, &[it.as_bytes()])));
    }
    for mailbox in attribute_values(subject, EMAIL_ADDRESS_OID) {
        names.push(encode_der(EMAIL_TAG, &[der_content(mailbox)?]));
    }
    if !der_content(subject)?.is_empty() {
        names.push(encode_der(DIRECTORY_NAME_TAG, &[subject]));
    }
    Some(names)
}

/// Returns whether a CN looks like a host name. As in OpenSSL, one without a dot or with a space is not constrained.
fn looks_like_hostname(name: &str) -> bool {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        is_plain && !label.is_empty() && label.trim_matches('-') == label
    };
    name.contains('.') && name.split('.').all(is_label)
}

fn permits_names(constraints: &[u8], names: &[Vec<u8>]) -> Option<bool> {
    for list in der_children(constraints)? {
        let is_excluded = list[0] != PERMITTED_SUBTREES_TAG;
        let subtrees =
            der_children(list)?.into_iter().map(der_children).collect::<Option<Vec<_>>>()?;
        if subtrees.len() * names.len() > COMPARISONS_MAX {
            return None;
        }
        for name in names {
            // A list of permitted or excluded names constrains only the name types (DNS, IP, …) that occur in it.
            let mut is_listed = None;
            for subtree in &subtrees {
                match subtree[..] {
                    [base, ..] if name_type(base) != name_type(name) => {}
                    [base] => {
                        *is_listed.get_or_insert(false) |= subtree_covers(base, name, is_excluded)?;
                    }
                    _ => return None,
                }
            }
            if is_listed == Some(is_excluded) {
                return Some(false);
            }
        }
    }
    Some(true)
}

fn name_type(name: &[u8]) -> (u8, Option<&[u8]>) {
    (name[0], (name[0] == OTHER_NAME_TAG).then(|| der_children(name)?.first().copied()).flatten())
}

fn subtree_covers(base: &[u8], name: &[u8], is_excluded: bool) -> Option<bool> {
    let (tag, base, name) = (name[0], der_content(base)?, der_content(name)?);
    let texts = || str::from_utf8(base).ok().zip(str::from_utf8(name).ok());
    match tag {
        DIRECTORY_NAME_TAG => Some(canonical_name(name).starts_with(&canonical_name(base))),
        IP_ADDRESS_TAG => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = name.iter().zip(network).zip(mask);
            Some(base.len() == 2 * name.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0))
        }
        DNS_NAME_TAG => {
            let (base, name) = texts()?;
            // A wildcard name violates an exclusion if any host that it matches is excluded.
            let parents = name.strip_prefix("*.").zip(base.split_once('.'));
            let overlaps = parents.is_some_and(|(own, (_, other))| own.eq_ignore_ascii_case(other));
            let is_within = covers_host(base, name) || covers_host(&format!(".{base}"), name);
            Some(base.is_empty() || is_within || (is_excluded && overlaps))
        }
        EMAIL_TAG => {
            let (base, name) = texts()?;
            let (user, host) = name.rsplit_once('@')?;
            let (base_user, base_host) = base.rsplit_once('@').unwrap_or(("", base));
            Some((base_user.is_empty() || base_user == user) && covers_host(base_host, host))
        }
        URI_TAG => {
            let (base, name) = texts()?;
            let authority = name.split_once("://")?.1.split(['/', '?', '#']).next()?;
            let host = authority.split(':').next()?;
            (!host.is_empty() && !authority.contains('@')).then(|| covers_host(base, host))
        }
        _ => None,
    }
}

/// Returns whether `host` equals `base` or, if `base` starts with a dot, is in that domain.
fn covers_host(base: &str, host: &str) -> bool {
    let start = if base.starts_with('.') { host.len().saturating_sub(base.len()) } else { 0 };
    host.as_bytes()[start..].eq_ignore_ascii_case(base.as_bytes())
}

/// Limits name comparisons, so that a handshake cannot stall its core. `webpki` has the same limit.
const COMPARISONS_MAX: usize = 250_000;

// DER tags.
const PERMITTED_SUBTREES_TAG: u8 = 0xa0;
const OTHER_NAME_TAG: u8 = 0xa0;
const EMAIL_TAG: u8 = 0x81;
const DIRECTORY_NAME_TAG: u8 = 0xa4;
const URI_TAG: u8 = 0x86;

const EMAIL_ADDRESS_OID: &[u8] = &[0x06, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 1];
const SMTP_UTF8_MAILBOX_OID: &[u8] = &[0x06, 8, 0x2b, 6, 1, 5, 5, 7, 8, 9];
