//! What a certificate lets its key do. `webpki` reads no `keyUsage`, and takes every trusted certificate for an
//! authority. The rules here are those that OpenSSL applies.
//!
//! Source: RFC 5280, sections 4.2.1.3, 4.2.1.9 and 4.2.1.10.

use crate::elements::{
    BASIC_CONSTRAINTS, EXTENSIONS, KEY_USAGE, NAME_CONSTRAINTS, TRUE, VERSION_3, content, items,
    value_of,
};

/// Bits of `keyUsage`: `digitalSignature`, `keyEncipherment` and `keyAgreement`.
const FOR_HANDSHAKES: u8 = 0x80 | 0x20 | 0x08;
const KEY_CERT_SIGN: u8 = 0x04;

/// The default, which allows nothing, is that of a certificate that cannot be parsed.
#[derive(Clone, Copy, Default)]
pub(crate) struct Powers {
    /// It may sign certificates.
    pub(crate) is_authority: bool,
    /// It may stand for a server or client. An authority with name constraints may not: they do not cover its own
    /// name, which it could not issue.
    pub(crate) is_for_handshakes: bool,
    pub(crate) has_constraints: bool,
}

impl Powers {
    pub(crate) fn of(certificate: &[u8]) -> Self {
        Self::parse(certificate).unwrap_or_default()
    }

    fn parse(certificate: &[u8]) -> Option<Self> {
        let all = items(items(certificate)?.first()?)?;
        let is_v3 = all.first() == Some(&VERSION_3);
        let ([_, _, issuer, _, subject, _], rest) =
            all[usize::from(is_v3)..].split_first_chunk()?;
        let extensions = match rest {
            [.., wrapped @ [EXTENSIONS, ..]] => items(content(wrapped)?)?,
            _ => Vec::new(),
        };
        let find = |identifier| extensions.iter().find_map(|it| value_of(it, identifier));
        // The first byte of a bit string counts its unused bits.
        let usage = find(KEY_USAGE).map(|it| content(content(it)?)?.get(1).copied());
        let allows = |bits| usage.is_none_or(|found| found.is_some_and(|it| it & bits != 0));
        let is_marked = extensions.iter().any(|it| marks_authority(it));
        // Roots from before `basicConstraints`.
        let is_old_root =
            find(BASIC_CONSTRAINTS).is_none() && issuer == subject && (!is_v3 || usage.is_some());
        let is_authority = (is_marked || is_old_root) && allows(KEY_CERT_SIGN);
        let has_constraints = find(NAME_CONSTRAINTS).is_some();
        let is_for_handshakes = allows(FOR_HANDSHAKES) && !(is_marked && has_constraints);
        Some(Self { is_authority, is_for_handshakes, has_constraints })
    }
}

/// Whether an extension says `CA:TRUE`.
pub(crate) fn marks_authority(extension: &[u8]) -> bool {
    let constraints = value_of(extension, BASIC_CONSTRAINTS).and_then(content).and_then(content);
    constraints.is_some_and(|it| it.starts_with(TRUE))
}
