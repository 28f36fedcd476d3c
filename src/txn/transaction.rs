//! What names an attempt at a transaction in every step and record.

use sunstar_base::Slot;

use crate::encoding::{take, take_slot, take_word};

/// The fence of a transaction that has not heard from its primary yet.
pub const NO_FENCE: u64 = u64::MAX;

/// One attempt at a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// When its first attempt began, in microseconds. The older of two waits for the younger, which gives way.
    pub since: u64,
    /// No other attempt has it.
    pub nonce: u64,
    /// Its primary: the slot whose log decides it.
    pub home: Slot,
    /// It can commit only while its primary has this number.
    pub fence: u64,
    /// How long others leave it alone before they end it.
    pub lease_ms: u32,
    /// A hold takes its time anew when this changes. Only gateways of cluster version 4 count here.
    pub joins: u8,
}

/// A hold or a decision that is in a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// Whose it is.
    pub transaction: Transaction,
    /// The slot that is held; `None` of a decision.
    pub held: Option<Slot>,
}

impl Transaction {
    /// Bytes of its encoding.
    pub const BYTES: usize = 31;

    /// Whether it goes before `other` where both want a slot.
    pub fn is_older_than(&self, other: &Self) -> bool {
        (self.since, self.nonce) < (other.since, other.nonce)
    }

    /// Whether it holds ranges of all slots, for which it counts as the oldest.
    pub const fn is_wide(&self) -> bool {
        self.since == 0
    }

    /// Its encoding.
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

    /// Takes one from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let (since, nonce, fence) = (take_word(bytes)?, take_word(bytes)?, take_word(bytes)?);
        let lease_ms = u32::from_le_bytes(take(bytes)?);
        let (home, [joins]) = (take_slot(bytes)?, take(bytes)?);
        Some(Self { since, nonce, home, fence, lease_ms, joins })
    }
}
