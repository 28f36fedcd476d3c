//! Fuzzes the import of a moving slot's pieces, each of which must be applied or rejected atomically.

use sunstar::base::{GroupId, Index, Sequence, Slot, SlotSet, Term, WallTime};
use sunstar::kv::{Command, LogPosition, Machine, Operation, SlotState};

use super::commands::through_snapshot;
use super::cursor::Cursor;

/// The group that gets the slot.
const GROUP: GroupId = GroupId(2);

/// The approximate size of a piece, in bytes.
const PIECE_BYTES: usize = 120;

fn slot() -> Slot {
    Slot::of_key(b"{a}")
}

/// Returns the pieces for the import that entry 1 began: a copy from before the slot was frozen, and then the
/// changes since.
fn pieces() -> Vec<Vec<u8>> {
    let mut source = Machine::new(GroupId(1), &SlotSet::full());
    source.begin_entry(Index(1), Term(1), WallTime(5));
    let session = source.open_session(0).expect("room for one");
    let put = |source: &mut Machine, keys: std::ops::Range<u8>, sequence: u8, value: &[u8]| {
        let index = Index(u64::from(sequence) + 1);
        source.begin_entry(index, Term(1), WallTime(6));
        let mut batch = source.begin_batch(session, Sequence(1)).expect("it is open");
        for (number, sequence) in keys.zip(sequence..) {
            let key = [b'{', b'a', b'}', number];
            let operation = Operation::Put { key: &key, value };
            let command = Command { sequence: Sequence(sequence.into()), operation };
            batch.apply(LogPosition { index, within_entry: 0 }, Some(command));
        }
    };
    put(&mut source, 0..20, 1, b"a value");
    let open = source.export_slot(slot()).expect("it is served");
    put(&mut source, 10..25, 30, b"another");
    source.freeze_slot(slot()).expect("it is served");
    let last = source.export_slot(slot()).expect("it is frozen");
    let mut rounds = open.all_pieces(Index(1));
    let mut pieces: Vec<_> = std::iter::from_fn(|| rounds.next_piece(PIECE_BYTES)).collect();
    let mut rounds = last.changes_since(&open, Index(1), pieces.len() as u64);
    pieces.extend(std::iter::from_fn(|| rounds.next_piece(PIECE_BYTES)));
    pieces
}

/// Returns a destination group that has imported the first `taken` pieces.
fn group(taken: usize) -> Machine {
    let mut machine = Machine::new(GROUP, &SlotSet::new());
    machine.begin_entry(Index(1), Term(1), WallTime(5));
    machine.begin_import(slot()).expect("the slot is not here");
    for piece in pieces().iter().take(taken) {
        machine.import_piece(piece).expect("the next one");
    }
    machine
}

/// The first byte says how many pieces came before; the rest is the next one.
pub(super) fn take(input: &[u8]) {
    let mut cursor = Cursor(input);
    let mut machine = group(cursor.byte().into());
    let before = machine.state_hash();
    let Ok(arrival) = machine.import_piece(cursor.0) else {
        assert_eq!(machine.state_hash(), before, "refused, and yet something changed");
        return;
    };
    let after = machine.state_hash();
    assert_eq!(after, machine.recomputed_state_hash());
    assert_eq!(machine.import_piece(cursor.0), Ok(arrival), "again");
    assert_eq!(machine.state_hash(), after, "taken in twice");
    through_snapshot(&machine, GROUP);
    if machine.serve_imported_slot(slot(), arrival.id).is_ok() {
        assert_eq!(machine.slot_state(slot()), SlotState::Served);
        assert!(arrival.is_round_done && arrival.is_final, "{arrival:?}");
        let content = machine.export_slot(slot()).expect("it is served").content_hash();
        assert_eq!(content, arrival.hash, "not what the source had");
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let pieces = pieces();
    assert!(pieces.len() > 5, "rounds of several pieces");
    let taken = 0..u8::try_from(pieces.len()).expect("a few");
    taken.zip(&pieces).map(|(taken, piece)| [&[taken][..], piece].concat()).collect()
}
