mod fixture;
mod model;

use std::collections::BTreeSet;
use std::rc::Rc;

use sunstar_base::Sequence;
use sunstar_base::limits::SESSIONS_MAX;

use self::model::{EntryGenerator, Model, Output, apply_entry};
use super::*;
use crate::{Answer, Command, Operation, Restorer, SESSION_IDLE_MAX, Snapshot};

const GROUP: GroupId = GroupId(3);

/// Returns all slots but every fifth.
fn owned_slots() -> SlotSet {
    SlotSet::full().iter().filter(|slot| slot.number() % 5 != 0).collect()
}

fn new_machine() -> Machine {
    Machine::new(GROUP, &owned_slots())
}

fn snapshot_chunks(snapshot: &mut Snapshot, about_bytes: usize) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| snapshot.next_chunk(about_bytes)).collect()
}

fn restore(group: GroupId, chunks: &[Vec<u8>]) -> Machine {
    let mut restore = Restorer::new(group);
    for chunk in chunks {
        restore.read_chunk(chunk).expect("as it was written");
    }
    restore.finish().expect("all of it")
}

#[test]
fn machine_matches_the_reference_model() {
    let mut seen = BTreeSet::new();
    for seed in 0..30 {
        let (mut machine, mut model) = (new_machine(), Model::new(&owned_slots()));
        let mut histories = EntryGenerator::new(seed);
        for _ in 0..600 {
            let entry = histories.next_entry();
            let output = apply_entry(&mut machine, &entry);
            assert_eq!(output, model.apply(&entry), "seed {seed}: {entry:?}");
            if let Output::Answers(answers) = output {
                seen.extend(answers.iter().map(|answer| (answer.status, answer.is_duplicate)));
            }
            assert_eq!(machine.slot_counts(), model.slot_counts(), "seed {seed}: {entry:?}");
            assert_eq!(machine.key_count(), model.keys.len() as u64, "seed {seed}: {entry:?}");
            assert_eq!(machine.session_count(), model.session_count(), "seed {seed}: {entry:?}");
            assert_eq!(machine.host_metadata(), &model.metadata, "seed {seed}: {entry:?}");
            assert_eq!(machine.bytes(), model.bytes(), "seed {seed}: {entry:?}");
            assert_eq!(machine.applied(), (entry.index, entry.term, model.now()));
            if entry.index.0.is_multiple_of(4) {
                let recomputed = machine.recomputed_state_hash();
                assert_eq!(machine.state_hash(), recomputed, "seed {seed}: {entry:?}");
            }
            let key = histories.random_key();
            let expected = model.owns(&key).then(|| model.keys.get(&key).map(Vec::as_slice));
            assert_eq!(machine.get(&key), expected.ok_or(WrongSlot), "seed {seed}: {entry:?}");
        }
    }
    // Expect seven statuses twice each: from a first execution and from a retry. `ValueTooLarge` has its own test.
    let never_executed = [Status::Forgotten, Status::WindowExceeded, Status::UnknownCommand];
    assert_eq!(seen.len(), 7 * 2 + never_executed.len(), "{seen:?}");
    assert!(never_executed.iter().all(|&status| seen.contains(&(status, false))), "{seen:?}");
}

/// One replica keeps applying entries while its snapshot is written; another starts from that snapshot. Their hashes,
/// answers and later snapshots must be identical.
#[test]
fn replica_restored_from_a_snapshot_is_identical() {
    for seed in 0..20 {
        let mut machine = new_machine();
        let mut histories = EntryGenerator::new(seed);
        for _ in 0..300 {
            apply_entry(&mut machine, &histories.next_entry());
        }
        let frozen = (machine.applied(), machine.state_hash(), machine.bytes());
        let mut snapshot = machine.snapshot();
        assert_eq!(snapshot.last_applied(), frozen.0);
        let (mut chunks, mut missed) = (Vec::new(), Vec::new());
        while let Some(chunk) = snapshot.next_chunk(300) {
            chunks.push(chunk);
            missed.push(histories.next_entry());
            apply_entry(&mut machine, missed.last().expect("just pushed"));
        }

        let mut other = restore(GROUP, &chunks);
        assert_eq!(other.state_hash(), other.recomputed_state_hash(), "seed {seed}");
        let restored = (other.applied(), other.state_hash(), other.bytes());
        assert_eq!(restored, frozen, "seed {seed}");
        assert_ne!(machine.state_hash(), frozen.1, "seed {seed}");
        for entry in &missed {
            apply_entry(&mut other, entry);
        }
        for _ in 0..200 {
            let entry = histories.next_entry();
            let answers = apply_entry(&mut other, &entry);
            assert_eq!(answers, apply_entry(&mut machine, &entry), "seed {seed}");
        }
        assert_eq!(other.state_hash(), machine.state_hash(), "seed {seed}");
        let written =
            |machine: &Machine| snapshot_chunks(&mut machine.snapshot(), 1 << 20).concat();
        assert_eq!(written(&other), written(&machine), "seed {seed}");
    }
}

#[test]
fn state_hash_covers_every_part_of_the_state() {
    let mut machine = new_machine();
    let mut seen =
        vec![machine.state_hash(), Machine::new(GroupId(4), &owned_slots()).state_hash()];
    let mut changed = |machine: &Machine, what: &str| {
        let hash = machine.state_hash();
        assert!(!seen.contains(&hash), "{what}");
        seen.push(hash);
    };
    machine.begin_entry(Index(1), Term(1), WallTime(5));
    changed(&machine, "index");
    let session = machine.open_session(0).expect("there is room");
    changed(&machine, "session");
    let put = |machine: &mut Machine, sequence: u64, key: &[u8], value: &[u8]| {
        let mut batch = machine.begin_batch(session, Sequence(1)).expect("open");
        batch.apply_op(0, sequence, Operation::Put { key, value })
    };
    put(&mut machine, 1, b"k", b"ab");
    changed(&machine, "key");
    put(&mut machine, 2, b"k", b"ab");
    changed(&machine, "a result alone");
    put(&mut machine, 3, b"ka", b"b");
    changed(&machine, "another key");
    machine.begin_batch(session, Sequence(2)).map(|_| ()).expect("open");
    changed(&machine, "a result forgotten");
    machine.close_session(session);
    changed(&machine, "session closed");
    machine.freeze_slot(Slot::of_key(b"k")).expect("served");
    changed(&machine, "slot frozen");
    machine.create_slot(Slot::of_key(b"")).expect("absent");
    changed(&machine, "slot created");
    for metadata in [&b"a"[..], b"b", b"a\0"] {
        machine.set_host_metadata(Bytes::copy_of(metadata));
        changed(&machine, "annex");
        assert_eq!(machine.state_hash(), machine.recomputed_state_hash());
    }
}

/// Earlier commands of a batch may move the table entries that were prefetched for later commands.
#[test]
fn batched_commands_match_commands_applied_singly() {
    let mut random = fastrand::Rng::with_seed(3);
    let mut machines = [new_machine(), new_machine()];
    let keys: Vec<String> =
        (0..60).map(|number| format!("{{tag{}}}{number}", number % 3)).collect();
    let mut sequence = 0;
    for index in 1..200 {
        let first = LogPosition { index: Index(index), within_entry: 0 };
        let count = random.usize(..50);
        let commands = std::iter::repeat_with(|| {
            sequence += 1;
            let key = keys[random.usize(..keys.len())].as_bytes();
            let put = Operation::Put { key, value: b"v" };
            let operation = [put, Operation::Delete { key }][random.usize(..2)];
            random.u8(..20).checked_sub(1)?;
            Some(Command { sequence: Sequence(sequence), operation })
        });
        let commands: Vec<_> = commands.take(count).collect();
        let [mut alone, mut together] = machines.each_mut().map(|machine| {
            machine.begin_entry(Index(index), Term(1), WallTime(index));
            if index == 1 {
                machine.open_session(0).expect("there is room");
            }
            let session = machine.session_summaries().next().expect("it was opened").id;
            let lowest_awaited = Sequence(sequence.saturating_sub(50).max(1));
            machine.begin_batch(session, lowest_awaited).expect("open")
        });
        let one =
            |(within_entry, command)| alone.apply(LogPosition { within_entry, ..first }, command);
        let expected: Vec<_> = (0..).zip(commands.iter().copied()).map(one).collect();
        let mut answers = Vec::new();
        together.apply_all(first, commands.iter().copied(), |_, answer| answers.push(answer));
        assert_eq!(answers, expected, "entry {index}");
        let [alone, together] = &machines;
        assert_eq!(together.state_hash(), alone.state_hash(), "entry {index}");
        let mut values = keys.iter().map(|key| alone.get(key.as_bytes()));
        together.read_keys(keys.iter().map(String::as_bytes), |value| {
            let alone = values.next().unwrap().map_err(|_| Status::WrongSlot);
            assert_eq!(value, alone.and_then(|found| found.ok_or(Status::NotFound)));
        });
        assert_eq!(values.next(), None, "all are told");
    }
}

#[test]
fn a_command_for_another_groups_slot_is_refused_for_good() {
    let (mut machine, session) = new_machine().with_session(WallTime(5));
    let key = &b""[..];
    assert_eq!((Slot::of_key(key).number(), machine.get(key)), (0, Err(WrongSlot)));
    let mut batch = machine.begin_batch(session, Sequence(1)).expect("open");
    let operation = Operation::Put { key, value: b"v" };
    let [first, again] = [0, 1].map(|position| batch.apply_op(position, 1, operation));
    assert_eq!((first.status, first.is_duplicate), (Status::WrongSlot, false));
    assert_eq!(again, Answer { is_duplicate: true, ..first });
    assert_eq!(machine.served_slot_count(), owned_slots().len());
}

#[test]
fn a_gateway_closes_only_the_sessions_of_its_own_earlier_runs() {
    for (version, closed) in [(ClusterVersion::SIXTH, 0), (ClusterVersion::NEWEST, 2)] {
        let mut machine = Machine::with_version(version, GROUP, &owned_slots());
        machine.begin_entry(Index(1), Term(1), WallTime(5));
        // The last request arrives late, from a gateway process that has since restarted.
        let owners = [[1, 0, 7], [1, 0, 7], [1, 1, 7], [2, 0, 7], [0; 3], [2, 0, 6]];
        let open = |(ordinal, owner)| {
            machine.open_session_for_owner(SessionOwner::from_words(owner), ordinal).expect("room")
        };
        let sessions: Vec<_> = (0..).zip(owners).map(open).collect();
        assert_eq!(machine.session_count(), owners.len());
        let mut machines = [machine.clone_via_snapshot(4_096), machine];
        for machine in &mut machines {
            machine.begin_entry(Index(2), Term(1), WallTime(6));
            machine.open_session_for_owner(SessionOwner::from_words([1, 0, 8]), 0).expect("room");
            for (at, &session) in sessions.iter().enumerate() {
                assert_eq!(machine.begin_batch(session, Sequence(1)).is_err(), at < closed, "{at}");
            }
        }
        assert_eq!(machines[0].state_hash(), machines[1].state_hash());
    }
}

#[test]
fn idle_sessions_are_evicted_identically_on_all_replicas() {
    let mut machines = [new_machine(), new_machine()];
    for machine in &mut machines {
        machine.begin_entry(Index(1), Term(1), WallTime(5));
        for ordinal in 0..u32::try_from(SESSIONS_MAX).expect("small") {
            machine.open_session(ordinal).expect("there is room");
        }
        machine.begin_entry(Index(2), Term(1), WallTime(9));
        assert_eq!(machine.open_session(0), Err(SessionError::Full));
    }
    machines[1] = machines[1].clone_via_snapshot(4_096);
    for machine in &mut machines {
        machine.begin_entry(Index(3), Term(1), WallTime(SESSION_IDLE_MAX.0 + 6));
        machine.open_session(0).expect("all others are idle");
        assert_eq!(machine.session_count(), 1);
    }
    assert_eq!(machines[0].state_hash(), machines[1].state_hash());
}

#[test]
fn snapshot_shares_the_host_metadata_of_its_entry() {
    let mut machine = new_machine();
    machine.begin_entry(Index(1), Term(1), WallTime(5));
    assert_eq!(machine.host_metadata(), &Bytes::new());
    let bytes = vec![9; 200_000];
    machine.set_host_metadata(Bytes::copy_of(&bytes));
    let (hash, at) = (machine.state_hash(), machine.host_metadata().as_ptr());
    let mut snapshot = machine.snapshot();
    assert_eq!(machine.host_metadata().as_ptr(), at, "nothing was copied");
    machine.set_host_metadata(Bytes::copy_of(b"later"));
    let chunks = snapshot_chunks(&mut snapshot, 1_000);
    assert!(chunks.iter().all(|chunk| chunk.len() < 70_000), "written in parts");
    let restored = restore(GROUP, &chunks);
    assert_eq!((restored.state_hash(), &restored.host_metadata()[..]), (hash, &bytes[..]));
    assert_eq!(machine.state_hash(), machine.recomputed_state_hash());
}

#[test]
#[should_panic(expected = "an annex of 14680065 bytes")]
fn oversized_host_metadata_panics() {
    let bytes = vec![0; sunstar_base::limits::ANNEX_MAX + 1];
    new_machine().set_host_metadata(Bytes::copy_of(&bytes));
}

#[test]
fn writing_a_snapshot_releases_shared_data() {
    let (mut machine, session) = new_machine().with_session(WallTime(5));
    let mut batch = machine.begin_batch(session, Sequence(1)).expect("open");
    for sequence in 1..=500 {
        let key = format!("key-{sequence}");
        batch.apply_op(0, sequence, Operation::Put { key: key.as_bytes(), value: b"v" });
    }
    let mut snapshot = machine.snapshot();
    let shared = |machine: &Machine| {
        let pages = machine.tables().snapshot_pages();
        pages.iter().flatten().filter(|page| Rc::strong_count(page) > 2).count()
    };
    let all = shared(&machine);
    assert!(all > 100, "{all} pages");
    snapshot.next_chunk(36_000);
    assert!((1..all).contains(&shared(&machine)), "{} of {all} pages", shared(&machine));
    snapshot_chunks(&mut snapshot, 1_000);
    assert_eq!(shared(&machine), 0);
}

#[test]
#[should_panic(expected = "entry 4 begun after 4")]
fn an_entry_applied_twice_is_a_bug() {
    let mut machine = new_machine();
    machine.begin_entry(Index(4), Term(1), WallTime(5));
    machine.begin_entry(Index(4), Term(1), WallTime(5));
}
