//! Keeps a restricted user out of other clients' sessions.
//!
//! A session remembers results, and its number is easy to guess. So a restricted user sees session numbers only
//! encrypted under a key of its own. A number that it makes up decrypts to 64 random bits, which name no session.
//! Every node derives the same key, so nothing is stored and clients need not know.
//!
//! Source: Luby and Rackoff, "How to Construct Pseudorandom Permutations from Pseudorandom Functions", 1988.

use sunstar_base::call::call_of;
use sunstar_base::{GroupId, SessionId};

use crate::password::Digest;
use crate::user::User;

const ROUNDS: u64 = 6;

/// Encrypts session IDs with a per-user key, so that users cannot guess each other's. A Feistel network over SHA-256.
#[derive(Clone, Copy, Debug)]
pub struct SessionCipher(Digest);

impl SessionCipher {
    pub(crate) fn new(node_key: &Digest, user: &User) -> Self {
        Self(node_key.derive(&call_of([&user.name[..], &user.created_version.to_le_bytes()])))
    }

    /// Converts a real session ID into the one that the user sees.
    pub fn encrypt(&self, group: GroupId, session: SessionId) -> SessionId {
        SessionId((0..ROUNDS).fold(session.0, |block, round| {
            self.feistel_round(group, round, block).rotate_left(32)
        }))
    }

    /// Converts a session ID from the user into the real one.
    pub fn decrypt(&self, group: GroupId, session: SessionId) -> SessionId {
        SessionId((0..ROUNDS).rfold(session.0, |block, round| {
            self.feistel_round(group, round, block.rotate_left(32))
        }))
    }

    /// One Feistel round: changes the lower half of `block` by a keyed function of its upper half.
    fn feistel_round(&self, group: GroupId, round: u64, block: u64) -> u64 {
        let input = [round << 32 | u64::from(group.0), block >> 32].map(u64::to_le_bytes);
        let Digest(output) = self.0.derive(input.as_flattened());
        block ^ u64::from(u32::from_le_bytes(*output.first_chunk().expect("32 bytes")))
    }
}
