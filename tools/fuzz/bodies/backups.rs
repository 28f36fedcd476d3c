//! Fuzzes backup parts and their slot pieces, with corrected checksums and hashes.

use sunstar::base::call::{call_of, push_argument};
use sunstar::base::checksum::crc32c;
use sunstar::base::{Slot, WallTime};
use sunstar::kv::{SlotContent, SlotError, SlotPieceSummary};
use sunstar::wire::backup::SlotClockOffsets;
use sunstar_backup::{Verifier, file_name, parse_file_number};

use super::calls::{Replica, slot};

/// Parses the input, with a checksum appended, as the first part of a backup.
pub(super) fn part(input: &[u8]) {
    let name = String::from_utf8_lossy(input);
    assert!(parse_file_number(&name).is_none_or(|number| file_name(number) == name));
    let sealed = [input, &crc32c(input).to_le_bytes()].concat();
    let Ok(part) = Verifier::default().read(&sealed) else { return };
    for (slot, piece) in part.pieces {
        let _ = SlotContent::new(slot).apply(piece);
    }
    if let Some(cut) = part.restore_point {
        assert!(cut.time > WallTime(0));
        let offsets = &cut.wall_clock_offsets;
        assert!(offsets.iter().take(64).all(|(slot, ahead)| offsets.get(slot) == ahead));
    }
}

/// Returns a valid part in the layout of `schema/backup.md`, and a file name.
pub(super) fn part_seeds() -> Vec<Vec<u8>> {
    let piece = piece_seeds().remove(0);
    let mut part = [&b"SUNSTARB\x01\0\0\0"[..], &[7; 16], &[0; 12], &[1]].concat();
    push_argument(&mut part, &piece);
    let content = SlotPieceSummary::parse(&piece).expect("of our own writing").hash_after;
    let mut cut = [1, 9, content].map(u64::to_le_bytes).concat();
    Slot::all().map(|slot| (slot, -2)).collect::<SlotClockOffsets>().encode(&mut cut);
    part.push(2);
    push_argument(&mut part, &cut);
    let sealed = [&part[..], &crc32c(&part).to_le_bytes()].concat();
    assert!(Verifier::default().read(&sealed).is_ok_and(|part| part.restore_point.is_some()));
    vec![part, file_name(7).into()]
}

/// Checks that an accepted slot piece can be exported, restored and read.
pub(super) fn piece(input: &[u8]) {
    let mut piece = input.to_vec();
    if let Err(SlotError::WrongContent { expected, found, .. }) =
        SlotContent::new(slot()).apply(input)
        && let Some(at) = input.windows(8).position(|bytes| bytes == expected.to_le_bytes())
    {
        piece[at..at + 8].copy_from_slice(&found.to_le_bytes());
    }
    let mut content = SlotContent::new(slot());
    if content.apply(&piece).is_err() {
        return;
    }
    let keys = |database| content.collections(database).count() + content.strings(database).count();
    assert_eq!(content.databases().map(keys).sum::<usize>(), content.key_count());
    let mut replica = Replica::new();
    replica.call(&call_of([&b"LOADSLOT"[..], b"0", &piece]));
    for line in super::rdb::USES.lines() {
        for key in ["{t}a", "{t}h", "{t}l", "{t}s", "{t}z", "{t}x"] {
            replica.say(line.replace("KEY", key).as_bytes());
        }
    }
    replica.check();
}

pub(super) fn piece_seeds() -> Vec<Vec<u8>> {
    let image = Replica::filled().machine.backup_view();
    vec![image.slot_pieces(slot(), None).next_piece(1 << 16).expect("the slot has keys")]
}
