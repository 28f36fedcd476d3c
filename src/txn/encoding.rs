//! Encodes and decodes the fields of transaction steps, answers and records. Numbers are little-endian.

use sunstar_base::Slot;

/// Encodes slots in two bytes each.
pub fn bytes_of(slots: &[Slot]) -> Vec<u8> {
    slots.iter().flat_map(|slot| slot.number().to_le_bytes()).collect()
}

/// Decodes the slots that [`bytes_of`] has encoded.
pub fn slots_of(bytes: &[u8]) -> Option<Vec<Slot>> {
    bytes.chunks(2).map(|mut bytes| take_slot(&mut bytes)).collect()
}

/// Reads `N` bytes from the front of the input.
pub fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Reads a little-endian `u64` from the front of `bytes`.
pub fn take_word(bytes: &mut &[u8]) -> Option<u64> {
    take(bytes).map(u64::from_le_bytes)
}

/// Reads a slot number from the front of the input.
pub fn take_slot(bytes: &mut &[u8]) -> Option<Slot> {
    Slot::new(u16::from_le_bytes(take(bytes)?))
}

/// Reads a length-prefixed argument from the front of `bytes`.
pub fn take_argument<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(u32::from_le_bytes(take(bytes)?)).ok()?;
    bytes.split_off(..length)
}
