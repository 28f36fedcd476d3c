use sunstar_base::limits::ANNEX_MAX;
use sunstar_base::{Bytes, ClusterVersion};

use super::*;
use crate::Operation;
use crate::state::metadata::CHUNK_BYTES;

const GROUP: GroupId = GroupId(3);

/// Returns a machine with two sessions, twelve cached results, and twelve keys in one slot.
fn sample_machine() -> Machine {
    let served = [Slot::of_key(b"{tag}")].into_iter().collect();
    let mut machine = Machine::new(GROUP, &served);
    machine.begin_entry(Index(5), Term(2), WallTime(77));
    let session = machine.open_session(0).expect("there is room");
    machine.open_session(1).expect("there is room");
    let mut batch = machine.begin_batch(session, Sequence(2)).expect("open");
    for step in 1..=12 {
        let key = format!("{{tag}}{step}");
        batch.apply_op(0, step * 3, Operation::Put { key: key.as_bytes(), value: b"value" });
    }
    machine.set_host_metadata(Bytes::copy_of(b"an annex"));
    machine
}

fn snapshot_bytes() -> Vec<u8> {
    sample_machine().snapshot().next_chunk(1 << 16).expect("there is a state")
}

fn restore(chunks: &[&[u8]]) -> Result<Machine, RestoreError> {
    let mut restore = Restorer::new(GROUP);
    for chunk in chunks {
        restore.read_chunk(chunk)?;
    }
    restore.finish()
}

fn error_of(chunks: &[&[u8]]) -> RestoreError {
    restore(chunks).err().expect("not a state")
}

#[test]
fn complete_snapshot_restores_and_truncated_ones_fail() {
    let state = snapshot_bytes();
    let hash = restore(&[&state]).map(|machine| machine.state_hash());
    assert_eq!(hash, Ok(sample_machine().state_hash()));
    for cut in 0..state.len() {
        let error = error_of(&[&state[..cut]]);
        assert!(matches!(error, RestoreError::Incomplete | RestoreError::Truncated), "{cut}");
    }
}

/// The snapshot file's checksums also detect flipped bits; this test relies on the state hash alone.
#[test]
fn a_flipped_bit_anywhere_is_found() {
    let state = snapshot_bytes();
    for bit in 0..state.len() * 8 {
        let mut flipped = state.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(restore(&[&flipped]).is_err(), "bit {bit}");
    }
}

fn encode_record(kind: u8, words: &[u64]) -> Vec<u8> {
    let words = words.iter().flat_map(|word| word.to_le_bytes());
    [kind].into_iter().chain(words).collect()
}

fn header_record() -> Vec<u8> {
    snapshot_bytes()[..48].to_vec()
}

/// Returns the header record, followed by a record that marks all slots as served.
fn header_and_served_slots() -> Vec<u8> {
    [header_record(), served(0, 16_383)].concat()
}

fn result_record(sequence: u64, status: u8) -> Vec<u8> {
    let mut bytes = encode_record(kind::RESULT_RECORD, &[sequence, 0, 5]);
    bytes.extend_from_slice(&[0, 0, 0, 0, status]);
    bytes
}

fn slot_record(number: u16) -> Vec<u8> {
    [&[kind::SLOT_RECORD][..], &number.to_le_bytes()].concat()
}

/// Encodes the record of a key with an empty value.
fn key_record(key: &[u8]) -> Vec<u8> {
    let length = u8::try_from(key.len()).expect("short");
    let lengths = [length, 0, 0, 0, 0, 0, 0, 0];
    [&[kind::KEY_RECORD, 0][..], &lengths, &[1, 0, 0, 0, 0, 0, 0, 0], key].concat()
}

/// Encodes an end record with the given counts and a hash of 0.
fn end_record(sessions: u64, keys: u64) -> Vec<u8> {
    encode_record(kind::END_RECORD, &[sessions, keys, 0])
}

/// Asserts that the records are valid except for the final hash.
fn assert_ok(chunks: &[&[u8]]) {
    assert!(matches!(error_of(chunks), RestoreError::BadHash { expected: 0, .. }));
}

#[test]
fn misplaced_records_are_rejected() {
    let (header, end) = (header_and_served_slots(), end_record(0, 0));
    let session = encode_record(kind::SESSION_RECORD, &[8, 0, 1]);
    assert_ok(&[&header, &end]);
    let misplaced = |chunks: &[&[u8]], kind| {
        assert_eq!(error_of(chunks), RestoreError::MisplacedRecord(kind));
    };
    misplaced(&[&session], kind::SESSION_RECORD);
    misplaced(&[&header, &header], kind::HEADER_RECORD);
    misplaced(&[&header, &result_record(1, 0)], kind::RESULT_RECORD);
    misplaced(&[&header, &key_record(b"")], kind::KEY_RECORD);
    misplaced(&[&header, &slot_record(0), &session], kind::SESSION_RECORD);
    misplaced(&[&header, &session, &slot_record(0), &result_record(1, 0)], kind::RESULT_RECORD);
    misplaced(&[&header, &end, &end], kind::END_RECORD);
    assert_eq!(error_of(&[&header, &[15]]), RestoreError::UnknownRecord(15));
}

#[test]
fn invalid_content_is_rejected_with_a_specific_error() {
    let (header, session) =
        (header_and_served_slots(), encode_record(kind::SESSION_RECORD, &[8, 0, 10]));
    let mut later = header.clone();
    later[1] = 6;
    assert_eq!(error_of(&[&later]), RestoreError::UnsupportedFormat(6));
    let mut unknown = header.clone();
    unknown[39] = 200;
    assert_eq!(error_of(&[&unknown]), RestoreError::UnsupportedVersion(ClusterVersion(200)));
    let mut foreign = header.clone();
    foreign[3] = 4;
    let wrong = RestoreError::WrongGroup { expected: GROUP, found: GroupId(4) };
    assert_eq!(error_of(&[&foreign]), wrong);
    let again = RestoreError::BadSession(SessionId(8));
    assert_eq!(error_of(&[&header, &session, &session]), again);
    for (sequence, status) in [(9, 0), (10 + (1 << 16), 0), (u64::MAX, 0), (10, 10)] {
        let bad = RestoreError::BadResult { session: SessionId(8), sequence: Sequence(sequence) };
        assert_eq!(error_of(&[&header, &session, &result_record(sequence, status)]), bad);
    }
    let twice = [&header[..], &session, &result_record(11, 0), &result_record(11, 0)];
    assert!(matches!(error_of(&twice), RestoreError::BadResult { .. }));
    assert_eq!(error_of(&[&header, &slot_record(5), &slot_record(5)]), RestoreError::BadSlot(5));
    assert_eq!(error_of(&[&header, &slot_record(16_384)]), RestoreError::BadSlot(16_384));
    let key_slot = Slot::of_key(b"k").number();
    let (bad, key) = (RestoreError::BadKey, key_record(b"k"));
    assert_eq!(error_of(&[&header, &slot_record(1), &key]), bad(Slot::new(1).expect("in range")));
    assert_eq!(error_of(&[&header, &slot_record(key_slot), &key, &key]), bad(Slot::of_key(b"k")));
    let end = end_record(0, 1);
    assert_eq!(error_of(&[&header, &end]), RestoreError::BadCounts);
    assert_ok(&[&header, &slot_record(key_slot), &key, &end]);
}

fn metadata_record(bytes: usize) -> Vec<u8> {
    let length = u32::try_from(bytes).expect("short").to_le_bytes();
    [&[kind::METADATA_RECORD][..], &length, &vec![7; bytes]].concat()
}

#[test]
fn metadata_must_be_split_canonically() {
    let (header, end) = (header_record(), end_record(0, 0));
    let (full, part) = (metadata_record(CHUNK_BYTES), metadata_record(5));
    assert_ok(&[&header, &part, &end]);
    assert_ok(&[&header, &full, &full, &part, &served(1, 2), &end]);
    let bad = |at, bytes| RestoreError::BadMetadata { at, bytes };
    assert_eq!(error_of(&[&header, &metadata_record(0)]), bad(0, 0));
    assert_eq!(error_of(&[&header, &part, &part]), bad(5, 5));
    assert_eq!(error_of(&[&header, &metadata_record(CHUNK_BYTES + 1)]), bad(0, CHUNK_BYTES + 1));
    let most = vec![&full[..]; ANNEX_MAX / CHUNK_BYTES];
    assert_ok(&[&[&header[..]], &most[..], &[&end]].concat());
    let more = [&[&header[..]], &most[..], &[&part]].concat();
    assert_eq!(error_of(&more), bad(ANNEX_MAX, 5));
    assert_eq!(error_of(&[&header, &part[..8]]), RestoreError::Truncated);
    let misplaced = RestoreError::MisplacedRecord(kind::METADATA_RECORD);
    assert_eq!(error_of(&[&part]), misplaced);
    for before in [served(1, 2), frozen(2, 5), encode_record(kind::SESSION_RECORD, &[8, 0, 1]), end]
    {
        assert_eq!(error_of(&[&header, &before, &part]), misplaced);
    }
}

fn served(first: u16, last: u16) -> Vec<u8> {
    [&[kind::SERVED_SLOTS_RECORD][..], &first.to_le_bytes(), &last.to_le_bytes()].concat()
}

fn frozen(number: u16, frozen_at: u64) -> Vec<u8> {
    [&[kind::FROZEN_SLOT_RECORD][..], &number.to_le_bytes(), &frozen_at.to_le_bytes()].concat()
}

fn importing_record(number: u16, flags: u8) -> Vec<u8> {
    importing_record_at(number, 0, flags)
}

fn importing_record_at(number: u16, next: u64, flags: u8) -> Vec<u8> {
    let (number, next) = (number.to_le_bytes(), next.to_le_bytes());
    [&[kind::IMPORTING_SLOT_RECORD][..], &number, &[0; 8], &next, &[0; 8], &[flags]].concat()
}

#[test]
fn each_slot_has_one_state() {
    let (header, end) = (header_record(), end_record(0, 0));
    let last_importing = importing_record(16_383, 3);
    assert_ok(&[&header, &served(1, 2), &served(4, 9), &frozen(3, 5), &last_importing, &end]);
    let bad = RestoreError::BadSlot;
    assert_eq!(error_of(&[&header, &served(1, 2), &served(3, 3)]), bad(3), "a run cut in two");
    assert_eq!(error_of(&[&header, &served(2, 1)]), bad(2));
    assert_eq!(error_of(&[&header, &served(2, 16_384)]), bad(2));
    assert_eq!(error_of(&[&header, &served(1, 2), &frozen(2, 5)]), bad(2), "served too");
    assert_eq!(error_of(&[&header, &frozen(2, 5), &importing_record(2, 0)]), bad(2), "twice");
    assert_eq!(error_of(&[&header, &frozen(2, 6)]), bad(2), "frozen by an entry to come");
    assert_eq!(error_of(&[&header, &importing_record(2, 4)]), bad(2), "an unknown flag");
    assert_eq!(error_of(&[&header, &importing_record(16_384, 0)]), bad(16_384));
    let error = error_of(&[&header, &importing_record_at(2, u64::MAX, 2)]);
    assert_eq!(error, bad(2), "no piece could follow");
    let misplaced = RestoreError::MisplacedRecord;
    assert_eq!(
        error_of(&[&header, &frozen(2, 5), &served(4, 9)]),
        misplaced(kind::SERVED_SLOTS_RECORD)
    );
    let session = encode_record(kind::SESSION_RECORD, &[8, 0, 1]);
    assert_eq!(error_of(&[&header, &session, &frozen(2, 5)]), misplaced(kind::FROZEN_SLOT_RECORD));
    let home = Slot::of_key(b"k").number();
    assert_eq!(error_of(&[&header, &slot_record(home)]), bad(home), "a slot that is not here");
    let key = end_record(0, 1);
    assert_ok(&[&header, &frozen(home, 5), &slot_record(home), &key_record(b"k"), &key]);
    assert_ok(&[&header, &importing_record(home, 2), &slot_record(home), &key_record(b"k"), &key]);
}

#[test]
fn older_format_is_rejected_with_its_version() {
    let mut header = header_and_served_slots();
    header[1] = 1;
    assert_eq!(error_of(&[&header]), RestoreError::UnsupportedFormat(1));
    let text = RestoreError::UnsupportedFormat(1).to_string();
    assert_eq!(text, "the snapshot's state has format 1; this version reads formats 4 and 5");
}
