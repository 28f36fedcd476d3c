//! The location and TTL of the internal records that track blocked clients.

use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_store::table::records::WAITER_QUEUE_PREFIX;

pub(super) const RECORD_TTL_MS: u64 = 60_000;

pub(super) const ID_BYTES_MAX: usize = 128;

pub(super) fn locate_queue(queue_id: u64) -> (Slot, [u8; 9]) {
    let mut name = [WAITER_QUEUE_PREFIX; 9];
    name[1..].copy_from_slice(&queue_id.to_le_bytes());
    let slot = Slot::new(u16::from_le_bytes([name[1], name[2]]) % SLOT_COUNT);
    (slot.expect("below the count"), name)
}
