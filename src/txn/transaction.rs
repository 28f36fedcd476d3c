//! The identity of a transaction attempt, which every step and record carries.

use sunstar_base::Slot;

use crate::encoding::{take, take_slot, take_word};

/// The value of the fencing token `Transaction::fence` until it is learned from the slot that decides the commit.
pub const NO_FENCE: u64 = u64::MAX;

/// One attempt at a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// When the first attempt began, in microseconds. In a conflict, the older transaction waits and the younger restarts.
    pub since: u64,
    /// The unique ID of this transaction attempt.
    pub nonce: u64,
    /// The home slot, whose log decides the transaction.
    pub home: Slot,
    /// The fencing token: the attempt can commit only while its home slot's fencing counter has this value.
    pub fence: u64,
    /// How long the attempt may run before another node's recovery may abort it.
    pub lease_ms: u32,
    /// Incremented to make an already prepared slot take a new timestamp. Only gateways of cluster version 4 do that.
    pub joins: u8,
}

/// A stored prepare or commit decision record of a transaction that has not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// The transaction that the record belongs to.
    pub transaction: Transaction,
    /// The slot in which the transaction is still prepared; `None` if what remains is its commit decision record.
    pub held: Option<Slot>,
}

impl Transaction {
    /// The size of an encoded `Transaction`, in bytes.
    pub const BYTES: usize = 31;

    /// Returns whether this transaction has priority over `other` in a lock conflict.
    pub fn is_older_than(&self, other: &Self) -> bool {
        (self.since, self.nonce) < (other.since, other.nonce)
    }

    /// Returns whether the transaction locks the whole keyspace, which gives it top priority in lock conflicts.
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
