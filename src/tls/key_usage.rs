//! Checks the permitted uses of a certificate's key. `webpki` reads neither `keyUsage` nor `nsCertType`, and takes
//! every trusted certificate for an authority without limits. The rules here are those that OpenSSL applies.
//!
//! Source: RFC 5280, section 4.2.1.

use der::Decode;

use crate::certificate::Certificate;
use crate::der_elements::{
    BASIC_CONSTRAINTS_OID, CERT_POLICIES_OID, DER_TRUE, KEY_USAGE_OID, NAME_CONSTRAINTS_OID,
    SUBJECT_ALT_NAME_OID, der_children, der_content, value_for_oid,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    Server,
    Client,
}

impl<'a> Certificate<'a> {
    pub(crate) fn is_ca(&self) -> bool {
        (self.has_ca_flag() || self.is_legacy_root_ca())
            && self.allows_usage(KEY_USAGE_OID, KEY_CERT_SIGN)
    }

    /// Returns whether this certificate may identify a server or client. A CA with name constraints may not, because
    /// its own name would bypass those constraints.
    pub(crate) fn may_be_leaf(&self) -> bool {
        self.allows_usage(KEY_USAGE_OID, DIGITAL_SIGNATURE | KEY_ENCIPHERMENT | KEY_AGREEMENT)
            && !(self.has_ca_flag() && self.name_constraints().is_some())
    }

    pub(crate) fn is_valid_leaf_for(&self, purpose: Purpose) -> bool {
        self.permits_purpose(purpose)
            && match purpose {
                Purpose::Server => self.allows_usage(NETSCAPE_TYPE_OID, NETSCAPE_SERVER),
                Purpose::Client => {
                    self.allows_usage(NETSCAPE_TYPE_OID, NETSCAPE_CLIENT)
                        && self.allows_usage(KEY_USAGE_OID, DIGITAL_SIGNATURE | KEY_AGREEMENT)
                }
            }
    }

    /// Returns whether `extendedKeyUsage` permits `purpose`. In a CA, it restricts all certificates below.
    pub(crate) fn permits_purpose(&self, purpose: Purpose) -> bool {
        let needed = if purpose == Purpose::Server { SERVER_AUTH_OID } else { CLIENT_AUTH_OID };
        let usages = self.extension(EXTENDED_KEY_USAGE_OID);
        usages.is_none_or(|it| der_children(it).is_some_and(|all| all.contains(&needed)))
    }

    /// Returns the maximum number of intermediate CAs below this certificate, if it is limited.
    pub(crate) fn path_length_max(&self) -> Option<der::Result<u64>> {
        Some(u64::from_der(der_children(self.extension(BASIC_CONSTRAINTS_OID)?)?.get(1)?))
    }

    pub(crate) fn name_constraints(&self) -> Option<&'a [u8]> {
        self.extension(NAME_CONSTRAINTS_OID)
    }

    /// Returns whether this certificate has a restricting extension that is not enforced, such as an unknown critical one.
    pub(crate) fn has_unhandled_extension(&self) -> bool {
        self.extensions.iter().any(|it| match der_children(it).as_deref() {
            None | Some([PROXY_CERT_INFO_OID, ..]) => true,
            Some([identifier, DER_TRUE, _]) => !KNOWN_EXTENSIONS.contains(identifier),
            Some(_) => false,
        })
    }

    fn has_ca_flag(&self) -> bool {
        self.extensions.iter().any(|it| sets_ca_flag(it))
    }

    /// Returns whether this is a legacy root certificate that predates `basicConstraints`.
    fn is_legacy_root_ca(&self) -> bool {
        let has = |identifier| self.extension(identifier).is_some();
        let has_ca_usage = has(KEY_USAGE_OID)
            || (has(NETSCAPE_TYPE_OID) && self.allows_usage(NETSCAPE_TYPE_OID, NETSCAPE_CA));
        !has(BASIC_CONSTRAINTS_OID)
            && self.issuer() == self.subject()
            && (!self.is_v3 || has_ca_usage)
    }

    /// Returns whether the extension with the OID `identifier` is absent or has any of `bits` set.
    fn allows_usage(&self, identifier: &[u8], bits: u8) -> bool {
        // Skip the first byte of the DER bit string, which only holds the number of unused bits.
        let has_bit = |it| matches!(der_content(it), Some([_, first, ..]) if first & bits != 0);
        self.extension(identifier).is_none_or(has_bit)
    }
}

/// Whether an extension says `CA:TRUE`.
pub(crate) fn sets_ca_flag(extension: &[u8]) -> bool {
    let constraints =
        value_for_oid(extension, BASIC_CONSTRAINTS_OID).and_then(der_content).and_then(der_content);
    constraints.is_some_and(|it| it.starts_with(DER_TRUE))
}

// Bits of `keyUsage`.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;
const KEY_CERT_SIGN: u8 = 0x04;

// Bits of `nsCertType`.
const NETSCAPE_CLIENT: u8 = 0x80;
const NETSCAPE_SERVER: u8 = 0x40;
const NETSCAPE_CA: u8 = 0x04;

const NETSCAPE_TYPE_OID: &[u8] = &[0x06, 9, 0x60, 0x86, 0x48, 1, 0x86, 0xf8, 0x42, 1, 1];
const EXTENDED_KEY_USAGE_OID: &[u8] = &[0x06, 3, 0x55, 29, 37];
const SERVER_AUTH_OID: &[u8] = &[0x06, 8, 0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH_OID: &[u8] = &[0x06, 8, 0x2b, 6, 1, 5, 5, 7, 3, 2];
const PROXY_CERT_INFO_OID: &[u8] = &[0x06, 8, 0x2b, 6, 1, 5, 5, 7, 1, 14];

/// The extensions that may be critical. Policy and revocation extensions matter only to verifiers that use them.
const KNOWN_EXTENSIONS: [&[u8]; 12] = [
    BASIC_CONSTRAINTS_OID,
    KEY_USAGE_OID,
    EXTENDED_KEY_USAGE_OID,
    NETSCAPE_TYPE_OID,
    SUBJECT_ALT_NAME_OID,
    NAME_CONSTRAINTS_OID,
    CERT_POLICIES_OID,
    &[0x06, 3, 0x55, 29, 33],                  // policyMappings
    &[0x06, 3, 0x55, 29, 36],                  // policyConstraints
    &[0x06, 3, 0x55, 29, 54],                  // inhibitAnyPolicy
    &[0x06, 3, 0x55, 29, 31],                  // crlDistributionPoints
    &[0x06, 9, 0x2b, 6, 1, 5, 5, 7, 48, 1, 5], // noCheck
];
