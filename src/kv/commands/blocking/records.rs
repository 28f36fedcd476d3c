//! Where the records of waiting clients are kept, and for how long.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_store::table::records::LINE;

/// How long a record stays, in milliseconds.
pub(super) const KEPT_MS: u64 = 60_000;

/// The most bytes of a waiter's ID.
pub(super) const ID_MAX: usize = 128;

/// The slot and the name of a line's record.
pub(super) fn place_of(line: u64) -> (Slot, [u8; 9]) {
    let mut name = [LINE; 9];
    name[1..].copy_from_slice(&line.to_le_bytes());
    let slot = Slot::new(u16::from_le_bytes([name[1], name[2]]) % SLOT_COUNT);
    (slot.expect("below the count"), name)
}
