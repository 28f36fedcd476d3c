//! Checks signatures between the certificates of a CA file. All are already trusted, so a signature only determines
//! which issuer's constraints apply. Any algorithm is allowed, even one unusable in handshakes, if it has at least 112
//! bits of strength (OpenSSL's security level 2).

use crate::certificate::Certificate;
use crate::crypto::signature_algorithms;
use crate::der_elements::{der_children, der_content};

impl Certificate<'_> {
    /// Returns whether the key of `issuer` signed this certificate, or `None` if that cannot be determined.
    pub(crate) fn is_signed_by(&self, issuer: &Certificate<'_>) -> Option<bool> {
        self.verify_signature(issuer).or_else(|| {
            let wanted = der_children(self.extension(AUTHORITY_KEY_ID_OID)?)?;
            let wanted = wanted.first().filter(|it| it[0] == KEY_ID_TAG)?;
            Some(der_content(wanted)? == der_content(issuer.extension(SUBJECT_KEY_ID_OID)?)?)
        })
    }

    /// Returns whether this certificate is signed with SHA-1 or an older digest.
    pub(crate) fn has_weak_digest(&self) -> bool {
        let parts = der_children(self.signature_algorithm).unwrap_or_default();
        match parts.into_iter().filter_map(der_content).collect::<Vec<_>>()[..] {
            // RSA-PSS parameters that omit the digest mean the default, SHA-1.
            [RSA_PSS_OID, parameters] => parameters.first() != Some(&PSS_DIGEST_TAG),
            [identifier, ..] => WEAK_ALGORITHMS.contains(&identifier),
            [] => true,
        }
    }

    pub(crate) fn has_weak_key(&self) -> bool {
        self.has_strong_key() != Some(true)
    }

    fn has_strong_key(&self) -> Option<bool> {
        let (algorithm, key) = self.key_algorithm_and_bytes()?;
        let algorithm = der_children(algorithm)?;
        let begins_with_2048_bits =
            |numbers| Some(der_content(der_children(numbers)?.first()?)?.len() >= 256);
        match der_content(algorithm.first()?)? {
            RSA_OID | RSA_PSS_OID => begins_with_2048_bits(key),
            DSA_OID => begins_with_2048_bits(algorithm.get(1)?),
            EC_PUBLIC_KEY_OID => {
                let coordinates = if matches!(key, [2 | 3, ..]) { 1 } else { 2 };
                // Require a named curve, because explicit parameters could describe a weak one.
                Some(algorithm.get(1)?[0] == OID_TAG && key.len() > coordinates * 224 / 8)
            }
            _ => Some(true),
        }
    }

    fn verify_signature(&self, issuer: &Certificate<'_>) -> Option<bool> {
        // The result is unknown for a short key, because `ring` rejects all of its signatures, even valid ones.
        let (kind, key) = issuer.key_algorithm_and_bytes().filter(|_| !issuer.has_weak_key())?;
        let wanted = (der_content(kind)?, der_content(self.signature_algorithm)?);
        let mut all = signature_algorithms().all.iter();
        let verifier =
            all.find(|it| (&*it.public_key_alg_id(), &*it.signature_alg_id()) == wanted)?;
        let signature = der_content(self.signature)?.get(1..)?;
        let is_right = verifier.verify_signature(key, self.signed_bytes, signature).is_ok();
        // `ring` cannot read compressed points or RSA keys over 8,192 bits, so a failure with those is inconclusive.
        let is_unreadable =
            (matches!(key, [2 | 3, ..]) && key.len() > 32) || signature.len() > 1024;
        (is_right || !is_unreadable).then_some(is_right)
    }

    /// Returns the public key's algorithm identifier and its raw bytes.
    fn key_algorithm_and_bytes(&self) -> Option<(&[u8], &[u8])> {
        let [algorithm, bits] = der_children(self.key())?[..] else { return None };
        Some((algorithm, der_content(bits)?.get(1..)?))
    }
}

// DER tags.
const OID_TAG: u8 = 0x06;
const KEY_ID_TAG: u8 = 0x80;
const PSS_DIGEST_TAG: u8 = 0xa0;

const SUBJECT_KEY_ID_OID: &[u8] = &[0x06, 3, 0x55, 29, 14];
const AUTHORITY_KEY_ID_OID: &[u8] = &[0x06, 3, 0x55, 29, 35];

// Object identifiers, without DER tag and length.
const RSA_OID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const RSA_PSS_OID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const DSA_OID: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 1];
const EC_PUBLIC_KEY_OID: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const WEAK_ALGORITHMS: [&[u8]; 8] = [
    &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 2], // RSA with MD2
    &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 3], // RSA with MD4
    &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 4], // RSA with MD5
    &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 5], // RSA with SHA-1
    &[0x2b, 14, 3, 2, 29],                          // The same, by an older name
    &[0x2b, 36, 3, 3, 1, 2],                        // RSA with RIPEMD-160
    &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 3],          // DSA with SHA-1
    &[0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 1],          // ECDSA with SHA-1
];
