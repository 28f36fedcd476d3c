//! What names an attempt at a transaction in every step and record.

use sunstar_base::Slot;

use crate::encoding::{take, take_slot, take_word};

/// The fence of a transaction that has not heard from its primary yet.
pub const NO_FENCE: u64 = u64::MAX;

/// One attempt at a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// When the first attempt began, in microseconds. The older of two transactions waits for the younger, which gives way.
    pub since: u64,
    /// A number that no other attempt has.
    pub nonce: u64,
    /// The primary slot, whose log decides the transaction.
    pub home: Slot,
    /// The attempt can commit only while its primary slot's fence has this value.
    pub fence: u64,
    /// How long resolvers leave the attempt alone before they abort it.
    pub lease_ms: u32,
    /// A prepared slot reads its clock anew when this changes. Only gateways of cluster version 4 count here.
    pub joins: u8,
}

/// A prepared slot or a decision that a group still has a record of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// The transaction that the record belongs to.
    pub transaction: Transaction,
    /// The prepared slot, or `None` if the record is a decision.
    pub held: Option<Slot>,
}

impl Transaction {
    /// The length of the encoding.
    pub const BYTES: usize = 31;

    /// Whether this transaction goes before `other` where both want a key.
    pub fn is_older_than(&self, other: &Self) -> bool {
        (self.since, self.nonce) < (other.since, other.nonce)
    }

    /// Whether the transaction locks ranges of all slots. It then counts as the oldest.
    pub const fn is_wide(&self) -> bool {
        self.since == 0
    }

    /// Encodes the transaction.
    pub fn to_bytes(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.since.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.nonce.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.fence.to_le_bytes());
        bytes[24..28].copy_from_slice(&self.lease_ms.to_le_bytes());
        bytes[28..30].copy_from_slice(&self.home.number().to_le_bytes());
        bytes[30] = self.joins;
        bytes
    }

    /// Decodes a transaction from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (since, nonce, fence) = (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?);
        let lease_ms = u32::from_le_bytes(take(bytes)?);
        let (home, [joins]) = (take_slot(bytes)?, take(bytes)?);
        Some(Self { since, nonce, home, fence, lease_ms, joins })
    }
}
