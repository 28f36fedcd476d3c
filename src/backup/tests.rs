use sunstar_base::call::call_of;
use sunstar_base::collections::VecMap;
use sunstar_base::{
    ClusterId, ClusterVersion, GroupId, NodeId, Sequence, Slot, SlotSet, Term, WallTime, hex_dump,
};
use sunstar_kv::{
    Command, LogPosition, Machine, Operation, SlotContent, SlotPieceProducer, StreamingSlotExport,
};
use sunstar_wire::backup::{PinnedSnapshotInfo, SlotClockOffsets};

use crate::cut::locate_slots;
use crate::files::BackupWriter;
use crate::{BackupFile, BackupIds, FileError, ReplicaId, SummarizedFile, Verifier};

fn slot_of_test_key() -> Slot {
    Slot::of_key(b"a")
}

fn new_machine(version: ClusterVersion) -> Machine {
    Machine::with_version(version, GroupId(1), &SlotSet::full())
}

/// Executes an encoded command in its own log entry, at log time `time_ms`.
fn execute_encoded(machine: &mut Machine, time_ms: u64, args: &[u8]) -> String {
    let (index, sequence) = (machine.applied().0.next(), Sequence(1));
    machine.begin_entry(index, Term(1), WallTime(time_ms * 1_000));
    let session = machine.open_session(0).unwrap();
    let command =
        Command { sequence, operation: Operation::Call { slot: slot_of_test_key(), args } };
    let mut batch = machine.begin_batch(session, sequence).unwrap();
    let answer = batch.apply(LogPosition { index, within_entry: 0 }, Some(command));
    String::from_utf8_lossy(&answer.reply.unwrap()).trim_end().to_owned()
}

fn run_command(machine: &mut Machine, time_ms: u64, words: &str) -> String {
    execute_encoded(machine, time_ms, &call_of(words.split(' ')))
}

fn load_piece(machine: &mut Machine, time_ms: u64, piece: &[u8]) -> String {
    execute_encoded(machine, time_ms, &call_of([&b"LOADSLOT"[..], b"0", piece]))
}

fn collect_pieces(mut round: SlotPieceProducer, bytes: usize) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| round.next_piece(bytes)).collect()
}

fn restore_pieces(content: &SlotContent, first: Option<(&[u8], &[u8])>) -> Vec<Vec<u8>> {
    let source = content.piece_source(1);
    let streamed = StreamingSlotExport::from_pieces(content.slot(), &source).unwrap();
    streamed.restore_pieces(5, first, 1).map(|it| it.unwrap().bytes).collect()
}

/// Returns the pieces of a full copy of a slot, and those of a later incremental copy.
fn full_and_incremental_pieces(piece_bytes: usize) -> [Vec<Vec<u8>>; 2] {
    let mut machine = new_machine(ClusterVersion::THIRD);
    run_command(&mut machine, 1, "MSET a 1 {a}b 2");
    let first = machine.backup_view();
    run_command(&mut machine, 2, "DEL a");
    run_command(&mut machine, 3, "SET {a}c 3 PX 500");
    let full = first.slot_pieces(slot_of_test_key(), None);
    let incremental = machine.backup_view().slot_pieces(slot_of_test_key(), Some(&first));
    [full, incremental].map(|round| collect_pieces(round, piece_bytes))
}

pub(crate) fn backup_files(backup_id: u64) -> [Vec<u8>; 2] {
    let identity = BackupIds { backup_id, cluster: ClusterId(0xc1) };
    let mut writer = BackupWriter::new(Verifier::from_backup_ids(identity));
    full_and_incremental_pieces(1_000).map(|round| {
        writer.push_piece(&round[0]).unwrap();
        let offsets = Slot::all().map(|slot| (slot, -2)).collect();
        writer.push_restore_point(WallTime(7), offsets).unwrap();
        writer.seal().1
    })
}

#[test]
fn the_format_is_the_documented_one() {
    let parts = backup_files(0xb1);
    expect_test::expect_file!["../../schema/backup.hex"].assert_eq(&hex_dump::of(&parts[0]));
    let (mut chain, mut content) = (Verifier::default(), SlotContent::new(slot_of_test_key()));
    for (bytes, time) in parts.iter().zip([7, 8]) {
        let part = chain.read(bytes).unwrap();
        content.apply(part.pieces[0].1).unwrap();
        let cut = part.restore_point.unwrap();
        let offset = cut.wall_clock_offsets.get(slot_of_test_key());
        assert_eq!((cut.time.0, cut.content_hash, offset), (time, content.content_hash(), -2));
    }
    assert!(content.strings(0).eq([(&b"{a}b"[..], b"2".into(), 0), (b"{a}c", b"3".into(), 503)]));
}

#[test]
fn every_flipped_byte_truncation_and_misplaced_part_is_refused() {
    let [first, second] = backup_files(1);
    let mut chain = Verifier::default();
    for at in 0..first.len() {
        let mut flipped = first.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(chain.read(&flipped).is_err(), "flipped at {at}");
        assert!(chain.read(&first[..at]).is_err(), "truncated at {at}");
    }
    assert_eq!(chain.read(&second).err(), Some(FileError::OutOfSequence));
    chain.read(&first).unwrap();
    assert_eq!(chain.read(&backup_files(2)[1]).err(), Some(FileError::OutOfSequence));
}

#[test]
fn rereading_a_changed_backup_file_fails() {
    let [first, _] = backup_files(1);
    let BackupFile { pieces, checksum, .. } = Verifier::default().read(&first).unwrap();
    assert_eq!(BackupFile::reread_pieces(&first, checksum), Ok(pieces));
    let other_file = &backup_files(2)[0];
    assert_eq!(BackupFile::reread_pieces(other_file, checksum), Err(FileError::BadChecksum));
}

#[test]
fn inconsistent_pieces_are_not_written() {
    let mut writer = BackupWriter::new(Verifier::default());
    let ([whole, changes], unfit) =
        (full_and_incremental_pieces(1), Err(FileError::InconsistentSlot(slot_of_test_key())));
    assert_eq!(writer.push_piece(&changes[0]), unfit, "changes to content that is not there");
    let mut altered = full_and_incremental_pieces(1_000)[0].remove(0);
    *altered.last_mut().unwrap() ^= 1;
    writer.push_piece(&altered).unwrap();
    let sealed = SummarizedFile::new(writer.seal().1);
    let damage = unfit.clone().unwrap_err();
    assert_eq!(writer.verify_sealed(&sealed), Err((0, damage)), "it changed in a node's memory");
    writer.push_piece(&whole[0]).unwrap();
    assert_eq!(writer.push_piece(&whole[2]), unfit, "a gap");
    let too_early = writer.push_restore_point(WallTime(1), SlotClockOffsets::default());
    assert_eq!(too_early, Err(FileError::BadRestorePoint(1)));
    for piece in whole.iter().chain(&changes) {
        writer.push_piece(piece).unwrap();
    }
    writer.push_restore_point(WallTime(1), SlotClockOffsets::default()).unwrap();
}

#[test]
fn a_frozen_slot_is_used_only_if_no_newer_copy_can_exist() {
    let one: SlotClockOffsets = [(slot_of_test_key(), 0)].into_iter().collect();
    let served_slots =
        Slot::all().filter(|&other| other != slot_of_test_key()).map(|other| (other, 0)).collect();
    let rest = PinnedSnapshotInfo { served_slots, ..PinnedSnapshotInfo::default() };
    let owner = PinnedSnapshotInfo { served_slots: one.clone(), ..PinnedSnapshotInfo::default() };
    let froze = PinnedSnapshotInfo { frozen_slots: one, ..PinnedSnapshotInfo::default() };
    let holder = |pins: &[&PinnedSnapshotInfo], has_all_groups| {
        let replicas = (1..).map(|group| ReplicaId { group: GroupId(group), node: NodeId(1) });
        let pins: VecMap<_, _> = replicas.zip(pins.iter().copied().cloned()).collect();
        let sources = locate_slots(&pins, has_all_groups).ok();
        sources.map(|all| all[slot_of_test_key().position()].0.group.0)
    };
    assert_eq!(holder(&[&rest, &owner, &froze], true), Some(2));
    assert_eq!(holder(&[&rest, &froze, &owner], false), Some(3));
    assert_eq!(holder(&[&rest, &froze], true), Some(2));
    assert_eq!(holder(&[&rest, &froze], false), None);
    assert_eq!(holder(&[&rest, &froze, &froze], true), None);
}

#[test]
fn a_restored_slot_keeps_expiry_times_and_once_results() {
    let mut source = new_machine(ClusterVersion::THIRD);
    run_command(&mut source, 1_000, "SET {a}lock x PXAT 9000");
    run_command(&mut source, 1_000, "WATCH {a}absent");
    let once = "ONCE a 1000-1-1 1 INCR a";
    assert_eq!(run_command(&mut source, 1_000, once), ":1");
    let raw =
        collect_pieces(source.backup_view().slot_pieces(slot_of_test_key(), None), 1_000).remove(0);
    let mut content = SlotContent::new(slot_of_test_key());
    content.apply(&raw).unwrap();
    let pieces = restore_pieces(&content, None);

    let refusal = load_piece(&mut new_machine(ClusterVersion::SECOND), 1, &pieces[0]);
    assert!(refusal.starts_with("-ERR unknown command"), "{refusal}");
    // On the target, the wall-clock time 2,000 ms corresponds to the log time 52,000 ms.
    let mut target = new_machine(ClusterVersion::OLDEST_SERVED);
    target.set_wall_clock_offset(-50_000_000);
    run_command(&mut target, 52_000, "SET {a}old x");
    assert!(load_piece(&mut target, 52_000, &raw).starts_with("-ERR bad piece"), "it holds a mark");
    for piece in &pieces {
        assert!(load_piece(&mut target, 52_000, piece).starts_with("*3"));
    }
    assert_eq!(run_command(&mut target, 52_000, once), ":1");
    assert_eq!(run_command(&mut target, 52_000, "PEXPIRETIME {a}lock"), ":9000");
    assert_eq!(run_command(&mut target, 58_999, "EXISTS {a}lock {a}old"), ":1");
    assert_eq!(run_command(&mut target, 59_000, "EXISTS {a}lock {a}old"), ":0");
    assert_eq!(target.state_hash(), target.recomputed_state_hash());
}

#[test]
fn scripts_of_older_cluster_versions_may_still_write_the_restore_marker() {
    let grants = call_of([&b"app"[..], &call_of(["+set", "~*"])]);
    let source = b"return redis.call('set', 'sunstar:restoring', 'x')";
    let call = call_of([&b"RUN"[..], b"", &grants, b"", source, b"0"]);
    for (version, database) in [(ClusterVersion::SEVENTH, Some(0)), (ClusterVersion::EIGHTH, None)]
    {
        let mut machine = new_machine(version);
        let reply = execute_encoded(&mut machine, 1_000, &call);
        assert_eq!(machine.restore_marker_database(), database, "{reply}");
    }
}

#[test]
fn a_backup_file_reports_an_unfinished_restore() {
    let (slot, mut chain) = (Slot::of_key(crate::RESTORE_MARKER), Verifier::default());
    let mut writer = BackupWriter::new(Verifier::default());
    for (key, is_restoring) in [(crate::RESTORE_MARKER, true), (b"{sunstar:restoring}", false)] {
        let pieces = restore_pieces(&SlotContent::new(slot), Some((key, b"b1")));
        writer.push_piece(&pieces[0]).unwrap();
        assert_eq!(chain.read(&writer.seal().1).unwrap().mid_restore, is_restoring);
    }
}
