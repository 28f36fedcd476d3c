//! Where the records of waiting clients are kept, and for how long.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_store::table::records::WAITERS;

/// The TTL of a blocked client's records, in milliseconds.
pub(super) const RECORD_TTL_MS: u64 = 60_000;

/// The length limit of a waiter's ID, in bytes.
pub(super) const ID_BYTES_MAX: usize = 128;

/// Returns the slot and name of a wait queue's record.
pub(super) fn locate(line: u64) -> (Slot, [u8; 9]) {
    let mut name = [WAITERS; 9];
    name[1..].copy_from_slice(&line.to_le_bytes());
    let slot = Slot::new(u16::from_le_bytes([name[1], name[2]]) % SLOT_COUNT);
    (slot.expect("below the count"), name)
}
