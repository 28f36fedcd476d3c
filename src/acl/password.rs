//! Passwords, which are kept only as their SHA-256.

use std::collections::BTreeMap;
use std::fmt;

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq;

use sunstar_base::collections::ColdSort;

/// The SHA-256 of a secret. Comparing two takes constant time, and `Debug` shows nothing.
#[derive(Clone, Copy, Eq)]
pub struct Digest(pub(crate) [u8; 32]);

impl Digest {
    /// The digest of `secret`.
    pub fn new(secret: &[u8]) -> Self {
        Self(Sha256::digest(secret).into())
    }

    /// A secret derived from this one, for `purpose`.
    pub(crate) fn derive(&self, purpose: &[u8]) -> Self {
        Self(Sha256::new().chain_update(self.0).chain_update(purpose).finalize().into())
    }

    /// Reads 64 lower-case hexadecimal digits.
    pub(crate) fn from_hex(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; 32];
        base16ct::lower::decode(text, &mut bytes).ok()?.try_into().ok().map(Self)
    }

    /// Encodes the digest as 64 lower-case hexadecimal digits.
    pub fn to_hex(self) -> Vec<u8> {
        base16ct::lower::encode(&self.0, &mut [0; 64]).expect("two digits for each byte").to_vec()
    }
}

impl PartialEq for Digest {
    fn eq(&self, other: &Self) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(redacted)")
    }
}

/// A user's passwords while rules are applied. A login never looks here, so comparisons need not take constant time.
#[derive(Default)]
pub(crate) struct Passwords {
    /// Each digest, with its position in insertion order.
    position_by_digest: BTreeMap<[u8; 32], usize>,
    next_position: usize,
}

impl Passwords {
    pub(crate) fn from_list(list: &[Digest]) -> Self {
        let position_by_digest = list.iter().map(|digest| digest.0).zip(0..).collect();
        Self { position_by_digest, next_position: list.len() }
    }

    pub(crate) fn add(&mut self, digest: Digest) {
        self.position_by_digest.entry(digest.0).or_insert(self.next_position);
        self.next_position += 1;
    }

    /// Removes a password; returns `None` if it is not present.
    pub(crate) fn remove(&mut self, digest: Digest) -> Option<()> {
        self.position_by_digest.remove(&digest.0).map(drop)
    }

    pub(crate) fn into_list(self) -> Vec<Digest> {
        let mut all = Vec::from_iter(self.position_by_digest);
        all.cold_sort_by_key(|&(_, position)| position);
        all.into_iter().map(|(digest, _)| Digest(digest)).collect()
    }
}
