use sunstar_base::call::call_of;
use sunstar_base::collections::VecMap;
use sunstar_base::{
    ClusterId, ClusterVersion, GroupId, Index, NodeId, Sequence, Slot, SlotSet, Term, WallTime,
    hex_dump,
};
use sunstar_kv::{Command, Machine, Operation, Place, SlotContent, SlotPieces};
use sunstar_wire::backup::{Pinned, TimedSlots};

use crate::chain::Writer;
use crate::cut::holders;
use crate::{Chain, Damage, Identity, Part, Replica};

fn slot() -> Slot {
    Slot::of_key(b"a")
}

fn machine(version: ClusterVersion) -> Machine {
    Machine::of_version(version, GroupId(1), &SlotSet::full())
}

/// Executes a call in an entry of its own, at a log time.
fn execute(machine: &mut Machine, time_ms: u64, call: &[u8]) -> String {
    let (index, sequence) = (machine.applied().0.next(), Sequence(1));
    machine.begin_entry(index, Term(1), WallTime(time_ms * 1_000));
    let session = machine.open_session(0).unwrap();
    let command = Command { sequence, operation: Operation::Call { slot: slot(), call } };
    let mut batch = machine.begin_batch(session, sequence).unwrap();
    let answer = batch.apply(Place { index, position: 0 }, Some(command));
    String::from_utf8_lossy(&answer.reply.unwrap()).trim_end().to_owned()
}

fn run(machine: &mut Machine, time_ms: u64, words: &str) -> String {
    execute(machine, time_ms, &call_of(words.split(' ')))
}

fn load(machine: &mut Machine, time_ms: u64, piece: &[u8]) -> String {
    execute(machine, time_ms, &call_of([&b"LOADSLOT"[..], b"0", piece]))
}

fn split(mut round: SlotPieces, bytes: usize) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| round.next_piece(bytes)).collect()
}

/// A whole slot, and changes to it.
fn rounds(piece_bytes: usize) -> [Vec<Vec<u8>>; 2] {
    let mut machine = machine(ClusterVersion::THIRD);
    run(&mut machine, 1, "MSET a 1 {a}b 2");
    let first = machine.image();
    run(&mut machine, 2, "DEL a");
    run(&mut machine, 3, "SET {a}c 3 PX 500");
    let rounds = [first.pieces(slot(), None), machine.image().pieces(slot(), Some(&first))];
    rounds.map(|round| split(round, piece_bytes))
}

fn parts(backup: u64) -> [Vec<u8>; 2] {
    let mut writer = Writer::new(Chain::of(Identity { backup, cluster: ClusterId(0xc1) }));
    rounds(1_000).map(|round| {
        writer.push_piece(&round[0]).unwrap();
        writer.push_cut(WallTime(7), Slot::all().map(|slot| (slot, -2)).collect()).unwrap();
        writer.seal().1
    })
}

#[test]
fn the_format_is_the_documented_one() {
    let parts = parts(0xb1);
    expect_test::expect_file!["../../schema/backup.hex"].assert_eq(&hex_dump::of(&parts[0]));
    let (mut chain, mut content) = (Chain::default(), SlotContent::new(slot()));
    for (bytes, time) in parts.iter().zip([7, 8]) {
        let part = chain.read(bytes).unwrap();
        content.apply(part.pieces[0].1).unwrap();
        let cut = part.cut.unwrap();
        assert_eq!(
            (cut.time.0, cut.content, cut.dates.of(slot())),
            (time, content.content_hash(), -2)
        );
    }
    assert!(content.strings(0).eq([(&b"{a}b"[..], b"2".into(), 0), (b"{a}c", b"3".into(), 503)]));
}

#[test]
fn every_flipped_byte_truncation_and_misplaced_part_is_refused() {
    let [first, second] = parts(1);
    let mut chain = Chain::default();
    for at in 0..first.len() {
        let mut flipped = first.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!(chain.read(&flipped).is_err(), "flipped at {at}");
        assert!(chain.read(&first[..at]).is_err(), "truncated at {at}");
    }
    assert_eq!(chain.read(&second).err(), Some(Damage::Misplaced));
    chain.read(&first).unwrap();
    assert_eq!(chain.read(&parts(2)[1]).err(), Some(Damage::Misplaced));
}

#[test]
fn a_part_is_read_again_only_if_it_is_the_same() {
    let [first, _] = parts(1);
    let Part { pieces, checksum, .. } = Chain::default().read(&first).unwrap();
    assert_eq!(Part::pieces_again(&first, checksum), Ok(pieces));
    assert_eq!(Part::pieces_again(&parts(2)[0], checksum), Err(Damage::Checksum));
}

#[test]
fn pieces_that_do_not_fit_are_not_written() {
    let mut writer = Writer::new(Chain::default());
    let ([whole, changes], unfit) = (rounds(1), Err(Damage::Slot(slot())));
    assert_eq!(writer.push_piece(&changes[0]), unfit, "changes to content that is not there");
    let mut altered = rounds(1_000)[0].remove(0);
    *altered.last_mut().unwrap() ^= 1;
    assert_eq!(writer.push_piece(&altered), unfit, "a value that changed in a node's memory");
    writer.push_piece(&whole[0]).unwrap();
    assert_eq!(writer.push_piece(&whole[2]), unfit, "a gap");
    assert_eq!(writer.push_cut(WallTime(1), TimedSlots::default()), Err(Damage::Cut(1)));
    for piece in whole.iter().chain(&changes) {
        writer.push_piece(piece).unwrap();
    }
    writer.push_cut(WallTime(1), TimedSlots::default()).unwrap();
}

#[test]
fn a_frozen_copy_counts_only_if_no_newer_one_can_exist() {
    let one: TimedSlots = [(slot(), 0)].into_iter().collect();
    let served = Slot::all().filter(|&other| other != slot()).map(|other| (other, 0)).collect();
    let rest = Pinned { served, ..Pinned::default() };
    let owner = Pinned { served: one.clone(), ..Pinned::default() };
    let froze = Pinned { frozen: one, ..Pinned::default() };
    let holder = |images: &[&Pinned], has_all_groups| {
        let replicas = (1..).map(|group| Replica { group: GroupId(group), node: NodeId(1) });
        let images: VecMap<_, _> = replicas.zip(images.iter().copied().cloned()).collect();
        holders(&images, has_all_groups).ok().map(|all| all[slot().position()].0.group.0)
    };
    assert_eq!(holder(&[&rest, &owner, &froze], true), Some(2));
    assert_eq!(holder(&[&rest, &froze, &owner], false), Some(3));
    assert_eq!(holder(&[&rest, &froze], true), Some(2));
    assert_eq!(holder(&[&rest, &froze], false), None);
    assert_eq!(holder(&[&rest, &froze, &froze], true), None);
}

#[test]
fn a_loaded_slot_keeps_dates_and_results_under_another_log_time() {
    let mut source = machine(ClusterVersion::THIRD);
    run(&mut source, 1_000, "SET {a}lock x PXAT 9000");
    run(&mut source, 1_000, "WATCH {a}absent");
    let once = "ONCE a 1000-1-1 1 INCR a";
    assert_eq!(run(&mut source, 1_000, once), ":1");
    let raw = split(source.image().pieces(slot(), None), 1_000).remove(0);
    let mut content = SlotContent::new(slot());
    content.apply(&raw).unwrap();
    let pieces = split(content.to_restore(5, None).contents(Index::ZERO), 1);

    let refusal = load(&mut machine(ClusterVersion::SECOND), 1, &pieces[0]);
    assert!(refusal.starts_with("-ERR unknown command"), "{refusal}");
    // Here the date 2,000 is the log time 52,000.
    let mut target = machine(ClusterVersion::THIRD);
    target.set_date(-50_000_000);
    run(&mut target, 52_000, "SET {a}old x");
    assert!(load(&mut target, 52_000, &raw).starts_with("-ERR bad piece"), "it holds a mark");
    for piece in &pieces {
        assert!(load(&mut target, 52_000, piece).starts_with("*3"));
    }
    assert_eq!(run(&mut target, 52_000, once), ":1");
    assert_eq!(run(&mut target, 52_000, "PEXPIRETIME {a}lock"), ":9000");
    assert_eq!(run(&mut target, 58_999, "EXISTS {a}lock {a}old"), ":1");
    assert_eq!(run(&mut target, 59_000, "EXISTS {a}lock {a}old"), ":0");
    assert_eq!(target.state_hash(), target.recomputed_state_hash());
}

#[test]
fn a_part_tells_whether_a_restore_is_unfinished() {
    let (slot, mut chain) = (Slot::of_key(crate::RESTORE_MARKER), Chain::default());
    let mut writer = Writer::new(Chain::default());
    for (key, is_restoring) in [(crate::RESTORE_MARKER, true), (b"{sunstar:restoring}", false)] {
        let export = SlotContent::new(slot).to_restore(1, Some((key, b"b1")));
        writer.push_piece(&split(export.contents(Index::ZERO), 1_000)[0]).unwrap();
        assert_eq!(chain.read(&writer.seal().1).unwrap().is_restoring, is_restoring);
    }
}
