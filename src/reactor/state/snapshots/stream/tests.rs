use expect_test::{ExpectFile, expect_file};
use sunstar_base::hex_dump;
use sunstar_base::{
    Bytes, ClusterId, ClusterVersion, CoreId, Incarnation, Index, NodeId, Sequence, SlotSet, Term,
    WallTime,
};
use sunstar_kv::{Command, LogPosition, Operation};

use super::*;
use crate::state::movement::state::GroupSlots;

const GROUP: GroupId = GroupId(5);

fn log_owner() -> wal::LogOwner {
    wal::LogOwner {
        cluster: ClusterId(0x0102_0304_0506_0708),
        node: NodeId(2),
        incarnation: Incarnation(0x1112_1314_1516_1718),
        core: CoreId(1),
    }
}

/// Returns the encoded slot state of a group in its first epoch.
fn encoded_slot_state() -> Bytes {
    GroupSlots::fully_migrated_at_epoch(1).encode()
}

/// Builds a state with three keys in two slots, a session with three results, an idle session, and slot metadata.
fn sample_machine(version: ClusterVersion) -> Machine {
    let mut machine = Machine::with_version(version, GROUP, &SlotSet::full());
    machine.begin_entry(Index(0x41), Term(6), WallTime(0x0001_0203_0405_0607));
    let session = machine.open_session(0).expect("there is room");
    machine.open_session(1).expect("there is room");
    machine.begin_entry(Index(0x42), Term(7), WallTime(0x0001_0203_0405_0608));
    let mut batch = machine.begin_batch(session, Sequence(3)).expect("open");
    let operations = [
        Operation::Put { key: b"{a}one", value: b"first value" },
        Operation::Increment { key: b"{a}two", delta: -5 },
        Operation::Append { key: b"b", value: b"" },
    ];
    for (within_entry, operation) in (0..).zip(operations) {
        let sequence = Sequence(3 + 2 * u64::from(within_entry));
        let at = LogPosition { index: Index(0x42), within_entry };
        batch.apply(at, Some(Command { sequence, operation }));
    }
    machine.set_host_metadata(encoded_slot_state());
    machine
}

/// The example snapshots, each with its cluster version and its hex dump.
const EXAMPLES: [(ClusterVersion, &str); 2] = [
    (ClusterVersion::FIRST, include_str!("../../../../../schema/snapshot.hex")),
    (ClusterVersion::SECOND, include_str!("../../../../../schema/snapshot-2.hex")),
];

#[test]
fn snapshots_match_the_documented_examples() {
    let files = [
        expect_file!["../../../../../schema/snapshot.hex"],
        expect_file!["../../../../../schema/snapshot-2.hex"],
    ];
    for (file, (version, example)) in files.into_iter().zip(EXAMPLES) {
        check_example(version, &file, example);
    }
}

fn check_example(version: ClusterVersion, file: &ExpectFile, example: &str) {
    let (voters, learners) = ([1, 2, 3].map(NodeId).to_vec(), vec![NodeId(4)]);
    let configuration = Configuration { voters, learners, ..Configuration::default() };
    let machine = sample_machine(version);
    let mut stream = SnapshotStream::new(log_owner(), GROUP, &machine, &configuration);
    let (mut written, mut last) = (Vec::new(), false);
    while !last {
        let chunk;
        (chunk, last) = stream.next_chunk();
        written.extend(chunk);
    }
    file.assert_eq(&hex_dump::of(&written));

    let bytes = hex_dump::bytes(example, written.len());
    let loaded = LoadedSnapshot::load(&bytes).expect("undamaged");
    assert_eq!(loaded.group, GROUP);
    assert_eq!((loaded.meta.index, loaded.meta.term), (Index(0x42), Term(7)));
    assert_eq!(loaded.meta.configuration, configuration);
    assert_eq!(loaded.machine.get(b"{a}two"), Ok(Some(&b"-5"[..])));
    assert_eq!(loaded.machine.host_metadata()[..], encoded_slot_state()[..]);
    assert_eq!(loaded.machine.state_hash(), machine.state_hash());
}

#[test]
fn a_load_error_prints_its_reason() {
    let error = LoadError::InvalidContents(GroupId(1), "it is truncated".to_owned());
    assert_eq!(error.to_string(), "it is truncated");
}
