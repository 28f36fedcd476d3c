//! Tests that the RDB files and restores that are streamed from spooled pieces match the rebuilt slots.

use std::collections::BTreeMap;
use std::io::Cursor;

use sunstar_base::call::call_of;
use sunstar_base::{ClusterVersion, GroupId, Sequence, SlotSet, Term, WallTime};
use sunstar_kv::{BackupView, Command, KeyTally, LogPosition, Machine, Operation, SlotPiece};
use sunstar_rdb::{Item, Reader, Type, Value, Writer};

use super::*;

const CLOCK_OFFSET_MS: i64 = 77;

fn slot() -> Slot {
    Slot::of_key(b"a")
}

fn stream_slots(spool: &mut SpoolFile, visit: SlotVisitor<'_>) -> Result<(), Failure> {
    spool.flush()?;
    spool.stream_buckets(0..BUCKET_COUNT, &SlotSet::full(), visit)
}

/// Executes a command, in which `*N` stands for N bytes.
fn run_command(machine: &mut Machine, line: &str) {
    let word = |word: &str| match word.strip_prefix('*').and_then(|it| it.parse().ok()) {
        Some(length) => (1..=251).cycle().take(length).collect(),
        None => word.as_bytes().to_vec(),
    };
    run_call(machine, &call_of(line.split(' ').map(word)));
}

fn run_call(machine: &mut Machine, call: &[u8]) {
    let reply = reply_to(machine, call);
    assert_ne!(reply[0], b'-', "{}", reply.escape_ascii());
}

fn reply_to(machine: &mut Machine, call: &[u8]) -> Vec<u8> {
    let (index, sequence) = (machine.applied().0.next(), Sequence(1));
    machine.begin_entry(index, Term(1), WallTime(1_000_000));
    let session = machine.open_session(0).unwrap();
    let command = Command { sequence, operation: Operation::Call { slot: slot(), args: call } };
    let mut batch = machine.begin_batch(session, sequence).unwrap();
    batch.apply(LogPosition { index, within_entry: 0 }, Some(command)).reply.unwrap().to_vec()
}

/// Returns a state machine with every data type, small and large, long elements, TTLs and a consumer group.
fn populated_machine() -> Machine {
    let mut machine = Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &SlotSet::full());
    let each = "RPUSH {a}list #;SADD {a}set m#;ZADD {a}zset #.5 m#;HSET {a}hash f# #;HSET {a}timed f# *70;\
                XADD {a}stream #-1 f *50;SET {a}# # PX 9#";
    for number in 1..600 {
        each.split(';')
            .for_each(|line| run_command(&mut machine, &line.replace('#', &number.to_string())));
    }
    let once = "RPUSH {a}list *1100000 last;SADD {a}set *1100000;ZADD {a}zset 3 *1100000;\
                HSET {a}timed long *1100000;HPEXPIRE {a}timed 5000 FIELDS 2 long f7;PEXPIRE {a}hash 8000;\
                XADD {a}stream 700-1 f *1100000 g *16378;XADD {a}stream 701-1 f v;XDEL {a}stream 3-1;\
                XGROUP CREATE {a}stream g 0;XREADGROUP GROUP g c COUNT 300 STREAMS {a}stream >;\
                XADD {a}empty MAXLEN 0 5-5 f v;SET {a}long *1100000;SETRANGE {a}gaps 2000000 x;\
                SETBIT {a}gaps 20000000 0;SETBIT {a}gaps 900000 1;SADD {a}few 1 2;ZADD {a}pair 1 x 2 y;\
                SET {a}moved v;MOVE {a}moved 3";
    once.split(';').for_each(|line| run_command(&mut machine, line));
    machine
}

fn push_snapshot(
    spool: &mut SpoolFile,
    image: &BackupView,
    earlier: Option<&BackupView>,
    piece_bytes: usize,
) {
    let mut round = image.slot_pieces(slot(), earlier);
    while let Some(piece) = round.next_piece(piece_bytes) {
        assert!(spool.push(slot(), &piece).is_ok());
    }
}

/// Returns each key of an RDB file with a description of its value. Sorts elements, except in lists and streams.
fn rdb_keys(writer: Writer<Cursor<Vec<u8>>>) -> BTreeMap<Vec<u8>, String> {
    let file = writer.finish_file().unwrap().into_inner();
    let (mut reader, mut keys) = (Reader::new(&file[..]).unwrap(), BTreeMap::new());
    while let Some(item) = reader.next_item().unwrap() {
        let Item::Key(record) = item else { continue };
        let value = match &record.value {
            Value::Collection(it) => {
                let mut elements: Vec<_> = it.elements().zip(it.field_expiries()).collect();
                if !matches!(it.kind(), Type::List | Type::Stream) {
                    elements.sort_unstable();
                }
                format!("{:?} {elements:?} {:?}", it.kind(), it.stream_state())
            }
            Value::String(bytes) => format!("{bytes:?}"),
            other => panic!("{other:?}"),
        };
        let described = format!("{} {:?} {value}", record.database, record.expiry_ms);
        keys.insert(record.key.unwrap(), described);
    }
    keys
}

/// Asserts that the streamed RDB output matches the rebuilt slot, and returns that slot.
fn assert_matches_rebuild(spool: &mut SpoolFile) -> SlotContent {
    spool.flush().unwrap();
    let mut histories = spool.locate_slot_pieces(slot().position() / SLOTS_PER_BUCKET).unwrap();
    let content =
        spool.rebuild_slot(slot(), &histories.find(|it| it.0 == slot()).unwrap().1).unwrap();
    let [mut expected, mut found] = [(); 2].map(|()| Writer::new(Cursor::new(Vec::new())));
    let to_unix_ms =
        |expiry| (expiry != 0).then(|| CLOCK_OFFSET_MS.saturating_add_unsigned(expiry));
    for database in content.databases() {
        expected.select_database(database);
        for (key, value, expiry) in content.strings(database) {
            expected.write_string(key, &value, to_unix_ms(expiry)).unwrap();
        }
        for (key, mut value, expiry) in content.collections(database) {
            value.shift_expiries(CLOCK_OFFSET_MS);
            expected.write_collection(key, &value, to_unix_ms(expiry)).unwrap();
        }
    }
    let (mut totals, mut disputed) = (Vec::new(), Vec::new());
    let visited = stream_slots(spool, &mut |round| {
        totals.extend(
            (round.restorable_digest() != 0)
                .then(|| (round.key_count(), round.restorable_digest())),
        );
        let written =
            round.write_rdb(&mut found, CLOCK_OFFSET_MS, |key| disputed.push(key.to_vec()));
        with_tmpdir_hint(written)
    });
    assert!(visited.is_ok());
    assert_eq!(totals, [(content.key_count(), content.restorable_digest())]);
    assert_eq!(disputed, [b"{a}stream"]);
    let (expected, found) = (rdb_keys(expected), rdb_keys(found));
    assert_eq!([expected.len(), found.len()], [content.key_count(); 2]);
    for (key, value) in &expected {
        assert!(found[key] == *value, "{}", key.escape_ascii());
    }
    content
}

#[test]
fn a_spool_leaves_the_reserved_space_free() {
    for (reserved_bytes, fits) in [(1, true), (u64::MAX / 2, false)] {
        let space = ExportSpace { reserved_bytes, ..ExportSpace::default() };
        let mut spool = SpoolFile::new_in(&space).unwrap();
        let pushed = spool.push(Slot::of_key(b"key"), &vec![0; 2 * BUFFER_BYTES]);
        assert_eq!((pushed.is_ok(), spool.length() > 0), (fits, fits));
    }
}

#[test]
fn streamed_slot_matches_rebuilt_slot_for_any_piece_size() {
    let image = populated_machine().backup_view();
    for piece_bytes in [300, 512 << 10] {
        let mut spool = SpoolFile::new().ok().unwrap();
        push_snapshot(&mut spool, &image, None, piece_bytes);
        spool.mark_restore_point();
        assert_eq!(assert_matches_rebuild(&mut spool).content_hash(), image.content_hash(slot()));
    }
}

#[test]
fn uncommitted_changes_and_incomplete_copies_are_ignored() {
    let (mut machine, mut spool) = (populated_machine(), SpoolFile::new().ok().unwrap());
    let first = machine.backup_view();
    assert!(spool.push(slot(), &first.slot_pieces(slot(), None).next_piece(100).unwrap()).is_ok());
    push_snapshot(&mut spool, &first, None, 9_000);
    for line in ["LPOP {a}list 9", "DEL {a}hash", "APPEND {a}long more"] {
        run_command(&mut machine, line);
    }
    let second = machine.backup_view();
    push_snapshot(&mut spool, &second, Some(&first), 9_000);
    spool.mark_restore_point();
    run_command(&mut machine, "DEL {a}set");
    push_snapshot(&mut spool, &machine.backup_view(), Some(&second), 9_000);
    assert_eq!(assert_matches_rebuild(&mut spool).content_hash(), second.content_hash(slot()));
}

#[test]
fn a_tally_of_the_pieces_gives_the_keys_and_the_memory_of_the_loaded_slot() {
    let mut source = populated_machine();
    run_command(&mut source, "HSET {a}fleeting f v");
    run_command(&mut source, "HPEXPIRE {a}fleeting 4000 FIELDS 1 f");
    let pieces = source.slot_content(slot()).piece_source(3_000);
    let streamed = StreamingSlotExport::from_pieces(slot(), &pieces).unwrap();
    let mut target = Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &SlotSet::full());
    let mut tallies = [1_000, 1_950, 7_000, 100_000].map(|ms| (ms, KeyTally::new(ms)));
    for piece in streamed.restore_pieces(7, None, 2_000).map(Result::unwrap) {
        run_call(&mut target, &call_of([b"LOADSLOT", &b"0"[..], &piece.bytes]));
        for (_, tally) in &mut tallies {
            tally.take_keys(&SlotPiece::parse(&piece.bytes).unwrap()).unwrap();
        }
    }
    for (now_ms, tally) in tallies {
        for _ in 0..100 {
            target.begin_entry(target.applied().0.next(), Term(1), WallTime(now_ms * 1_000));
        }
        let totals = tally.finish();
        assert_eq!(
            (totals.count, totals.bytes, totals.first_expiry),
            (target.key_count(), target.data_size().bytes, Some(1_091)),
            "at {now_ms}"
        );
    }
}

#[test]
fn restored_pieces_give_the_slot_in_any_order_that_they_allow() {
    let content = populated_machine().slot_content(slot());
    let source = content.piece_source(3_000);
    let streamed = StreamingSlotExport::from_pieces(slot(), &source).unwrap();
    let mut left: Vec<_> = streamed.restore_pieces(7, None, 2_000).map(Result::unwrap).collect();
    let mut target = Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &SlotSet::full());
    let (mut overtaken, mut hash) = (0, None);
    while let Some(at) =
        left.iter().rposition(|it| left.iter().all(|other| !it.awaited.contains(&other.sequence)))
    {
        let piece = left.remove(at);
        run_call(&mut target, &call_of([b"LOADSLOT", &b"0"[..], &piece.bytes]));
        assert_eq!(piece.slot_hash.is_some(), left.is_empty());
        (overtaken, hash) = (overtaken.max(at), piece.slot_hash);
    }
    let restored = target.slot_content(slot());
    assert!(overtaken > 10, "{overtaken}");
    assert_eq!(
        (Some(restored.content_hash()), restored.restorable_digest()),
        (hash, content.restorable_digest())
    );
}

#[test]
fn a_piece_that_follows_a_mark_is_refused_until_all_that_it_awaits_is_loaded() {
    let content = populated_machine().slot_content(slot());
    let source = content.piece_source(3_000);
    let streamed = StreamingSlotExport::from_pieces(slot(), &source).unwrap();
    let pieces: Vec<_> = streamed.restore_pieces(7, None, 2_000).map(Result::unwrap).collect();
    let call = |piece: &sunstar_kv::RestorePiece| {
        let options = [(piece.follows_mark, "FOLLOW"), (piece.marks_last_key, "MARK")];
        let options = options.into_iter().filter(|it| it.0).map(|it| it.1.as_bytes());
        call_of([b"LOADSLOT", &b"0"[..], &piece.bytes].into_iter().chain(options))
    };
    let mut target = Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &SlotSet::full());
    let mut refusals = 0;
    for (at, piece) in pieces.iter().enumerate() {
        for later in pieces[at + 1..].iter().take(2).filter(|it| it.follows_mark) {
            assert!(reply_to(&mut target, &call(later)).starts_with(b"-EARLY"));
            refusals += 1;
        }
        run_call(&mut target, &call(piece));
    }
    assert!(refusals > 100, "{refusals}");
    assert_eq!(Some(target.slot_content(slot()).content_hash()), pieces.last().unwrap().slot_hash);

    let mut older = Machine::with_version(ClusterVersion::SEVENTH, GroupId(1), &SlotSet::full());
    let marking = pieces.iter().find(|it| it.marks_last_key).unwrap();
    assert!(reply_to(&mut older, &call(marking)).starts_with(b"-ERR wrong number"));
}

#[test]
fn the_parts_of_a_collection_await_only_its_first() {
    for line in ["RPUSH a #", "SADD a m#", "ZADD a # m#", "HSET a f# #"] {
        let mut machine =
            Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &SlotSet::full());
        (0..2_000).for_each(|it| run_command(&mut machine, &line.replace('#', &it.to_string())));
        let source = machine.slot_content(slot()).piece_source(300);
        let streamed = StreamingSlotExport::from_pieces(slot(), &source).unwrap();
        let mut pieces: Vec<_> =
            streamed.restore_pieces(7, None, 300).map(Result::unwrap).collect();
        let [_, middle @ .., _] = &mut pieces[..] else { panic!("{line} is not split") };
        assert!(middle.len() > 5 && middle.iter().all(|it| it.awaited == (0..1)), "{line}");
        middle.reverse();
        assert_loads(&mut machine, &pieces);
    }
}

#[test]
fn fields_that_may_have_expired_overtake_no_long_field() {
    let mut machine = Machine::with_version(ClusterVersion::NEWEST, GroupId(1), &SlotSet::full());
    run_command(&mut machine, "HSET a long *1100000");
    for field in 0..500 {
        run_command(&mut machine, &format!("HSET a {field} *20"));
        run_command(&mut machine, &format!("HPEXPIRE a 5 FIELDS 1 {field}"));
    }
    let source = machine.slot_content(slot()).piece_source(300);
    let streamed = StreamingSlotExport::from_pieces(slot(), &source).unwrap();
    for piece in streamed.restore_pieces(7, None, 300).map(Result::unwrap) {
        assert_eq!(piece.awaited, 0..piece.sequence);
    }
}

#[test]
fn the_hash_of_a_restored_slot_counts_a_marker_and_not_the_key_that_it_replaces() {
    let mut machine = populated_machine();
    let source = machine.slot_content(slot()).piece_source(3_000);
    let streamed = StreamingSlotExport::from_pieces(slot(), &source).unwrap();
    for key in ["{a}new", "{a}7", "{a}hash"] {
        let pieces = streamed.restore_pieces(7, Some((key.as_bytes(), b"id")), PIECE_BYTES);
        assert_loads(&mut machine, &pieces.map(Result::unwrap).collect::<Vec<_>>());
    }
}

fn assert_loads(machine: &mut Machine, pieces: &[sunstar_kv::RestorePiece]) {
    for piece in pieces {
        run_call(machine, &call_of([b"LOADSLOT", &b"0"[..], &piece.bytes]));
    }
    assert_eq!(Some(machine.slot_content(slot()).content_hash()), pieces.last().unwrap().slot_hash);
}

#[test]
fn a_changed_byte_in_the_temporary_file_is_noticed() {
    let mut spool = SpoolFile::new().unwrap();
    push_snapshot(&mut spool, &populated_machine().backup_view(), None, PIECE_BYTES);
    spool.mark_restore_point();
    spool.file.write_all_at(&[255], spool.length / 2).unwrap();
    let failure = stream_slots(&mut spool, &mut |_| Ok(())).unwrap_err();
    assert!(failure.text.contains("has changed"), "{}", failure.text);
}
