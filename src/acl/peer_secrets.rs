//! The secrets by which nodes know each other, and proofs that do not reveal them.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::password::Digest;

/// The HMAC-SHA-256 of a message under a secret.
pub type Proof = [u8; 32];

/// What one node can prove to its peers, and what it accepts from them. The default has nothing and requires nothing.
#[derive(Clone, Debug, Default)]
pub struct PeerSecrets {
    /// The key of the table of users. A node with a new data directory lacks it.
    pub cluster_key: Option<Digest>,
    /// The password that the node was given. The cluster may have revoked it.
    pub own_password: Option<Digest>,
    /// The passwords of the users who may add a node.
    pub admin_passwords: Vec<Digest>,
    /// Whether a peer that proves nothing is refused.
    pub is_required: bool,
}

impl PeerSecrets {
    /// The secrets that this node proves unasked.
    pub fn offered(&self) -> impl Iterator<Item = Digest> {
        self.cluster_key.into_iter().chain(self.own_password)
    }

    /// Returns the accepted secret under which one of `proofs` belongs to `message`.
    pub fn find(&self, proofs: &[Proof], message: &[u8], checks_passwords: bool) -> Option<Digest> {
        let passwords = self.admin_passwords.iter().filter(|_| checks_passwords);
        self.cluster_key.iter().chain(passwords).copied().find(|secret| {
            let expected = Digest(secret.prove(message));
            proofs.iter().any(|&proof| Digest(proof) == expected)
        })
    }
}

impl Digest {
    /// Proves the knowledge of this secret, for `message` alone.
    pub fn prove(&self, message: &[u8]) -> Proof {
        let mac = Hmac::<Sha256>::new_from_slice(&self.0).expect("any length will do");
        mac.chain_update(message).finalize().into_bytes().into()
    }
}
