//! Fuzzes the two copies of a superblock, with valid or invalid checksums.

use sunstar::base::checksum::crc32c;
use sunstar::base::{ClusterId, Incarnation, NodeId};
use sunstar::wal::{BLOCK, Superblock};

use super::cursor::Cursor;

/// Mutates two encoded superblocks, and decodes them.
pub(super) fn decode(input: &[u8]) {
    let mut cursor = Cursor(input);
    let flags = cursor.byte();
    let mut slots = [superblock(7).encode(0), superblock(8).encode(1)];
    while !cursor.is_empty() {
        let slot = &mut slots[usize::from(cursor.below(2))];
        match cursor.below(3) {
            0 => slot[usize::from(cursor.byte())] ^= cursor.byte(),
            1 => {
                let at = usize::from(cursor.below(10)) * 8;
                slot[at..at + 8].copy_from_slice(&cursor.number().to_le_bytes());
            }
            _ => slot.truncate(usize::from(cursor.byte()) * 16),
        }
        slot.resize(BLOCK, 0);
    }
    for (number, slot) in slots.iter_mut().enumerate() {
        if flags >> number & 1 == 1 {
            let crc = crc32c(&slot[12..]);
            slot[8..12].copy_from_slice(&crc.to_le_bytes());
        }
        let _ = Superblock::inspect_copy(slot, u8::try_from(number).expect("two slots"));
    }
    if let Ok((found, slot)) = Superblock::decode([&slots[0], &slots[1]]) {
        // An accepted superblock must round-trip.
        let (again, blank) = (found.encode(slot), vec![0; BLOCK]);
        let pair = if slot == 0 { [&again, &blank] } else { [&blank, &again] };
        assert_eq!(Superblock::decode(pair.map(Vec::as_slice)).ok(), Some((found, slot)));
    }
    let _ = Superblock::decode([input, &slots[1]]);
}

fn superblock(sequence: u64) -> Superblock {
    Superblock {
        sequence,
        cluster: ClusterId(1),
        node: NodeId(2),
        incarnation: Incarnation(3),
        core_count: 2,
        initial_group_count: 4,
        segment_bytes: 64 << 20,
        generation: 0,
        segment_salt_seed: 9,
        is_born_closed: false,
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    vec![vec![0], vec![3, 0, 1, 1, 8], vec![3, 1, 0, 40, 1], vec![2, 0, 2, 0]]
}
