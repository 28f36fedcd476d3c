use std::fs;
use std::path::PathBuf;

use expect_test::expect;
use tempfile::TempDir;

use super::*;
use crate::base::{
    Bytes, ClusterId, CoreId, Incarnation, Index, NodeId, Sequence, SlotSet, Term, WallTime,
};
use crate::io::StoredMap;
use crate::kv::{Command, LogPosition as At, Machine, Operation};
use crate::placement::{NodeInfo, ShardMap};
use crate::wal::{
    BLOCK, EntryRecord, HardStateRecord, Log, LogConfig, LogOwner, LossRecord, SegmentId,
    SnapshotHeader, SnapshotWriter, Superblock,
};

const G1: GroupId = GroupId(1);
const SEGMENT_BYTES: usize = 8 * BLOCK;

/// A single-core data directory with a superblock, three log entries, and a snapshot at index 1.
struct TestDataDir {
    directory: TempDir,
}

impl TestDataDir {
    fn new() -> Self {
        let data_dir = Self { directory: tempfile::tempdir().expect("a directory") };
        fs::create_dir(data_dir.path("core-0")).expect("a new directory");
        fs::write(data_dir.path("superblock"), sample_superblock()).expect("writes");
        fs::write(data_dir.path("core-0/segment-0.log"), sample_segment()).expect("writes");
        fs::write(data_dir.path("core-0/segment-1.log"), vec![0; SEGMENT_BYTES]).expect("writes");
        fs::write(data_dir.path("core-0/1-1.snap"), sample_snapshot()).expect("writes");
        data_dir
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn inspect(&self, name: &str, wanted: &Filter) -> Report {
        let location = PathToInspect::open(self.directory.path()).expect("it exists");
        build_report(name, &location, wanted).expect("readable")
    }

    fn report_text(&self, name: &str) -> String {
        self.inspect(name, &Filter { show_entries: true, ..Filter::default() }).to_text()
    }

    fn flip_bit(&self, name: &str, position: usize) {
        let mut bytes = fs::read(self.path(name)).expect("it exists");
        bytes[position] ^= 1;
        fs::write(self.path(name), bytes).expect("writes");
    }
}

const LOG_RANDOM_SEED: u64 = 5;

const LOG_OWNER: LogOwner = LogOwner {
    cluster: ClusterId(0xC1),
    node: NodeId(2),
    incarnation: Incarnation(0x33),
    core: CoreId(0),
};

fn sample_superblock() -> Vec<u8> {
    let LogOwner { cluster, node, incarnation, .. } = LOG_OWNER;
    let old = Superblock {
        sequence: 1,
        cluster,
        node,
        incarnation,
        core_count: 1,
        initial_group_count: 3,
        segment_bytes: SEGMENT_BYTES as u64,
        generation: 0,
        segment_salt_seed: LOG_RANDOM_SEED,
        is_born_closed: false,
    };
    [old.encode(0), Superblock { sequence: 2, ..old }.encode(1)].concat()
}

/// Builds a log segment with a hard state and three entries, one batch per entry.
fn sample_segment() -> Vec<u8> {
    let state = HardStateRecord { term: Term(2), vote: Some(NodeId(3)) };
    build_segment(&[
        &|log| {
            log.stage_hard_state(G1, state);
            log.stage_entry(G1, sample_entry(1));
        },
        &|log| log.stage_entry(G1, sample_entry(2)),
        &|log| log.stage_entry(G1, sample_entry(3)),
    ])
}

fn sample_entry(index: u64) -> EntryRecord {
    let (kind, payload) = if index == 1 { (1, &b""[..]) } else { (0, &b"frames"[..]) };
    let timestamp = WallTime(1_700_000_000_000_000 + index);
    let payload = Bytes::copy_of(payload);
    EntryRecord { term: Term(2), index: Index(index), timestamp, kind, payload }
}

/// Builds a log's first segment with one write batch per closure in `turns`, which adds that batch's records.
fn build_segment(turns: &[&dyn Fn(&mut Log)]) -> Vec<u8> {
    let segment_bytes = SEGMENT_BYTES as u64;
    let mut log =
        Log::new(LogConfig { owner: LOG_OWNER, segment_bytes, salt_seed: LOG_RANDOM_SEED });
    let (mut bytes, mut wanted, mut writes) = (vec![0; SEGMENT_BYTES], Vec::new(), Vec::new());
    log.segments_to_create(&mut wanted);
    for segment in wanted {
        log.segment_ready(segment);
    }
    for stage in turns {
        stage(&mut log);
        log.seal_batch(&mut writes).expect("a segment is ready");
        for write in writes.drain(..).filter(|write| write.segment == SegmentId(0)) {
            let at = usize::try_from(write.offset).expect("small");
            bytes[at..at + write.bytes.len()].copy_from_slice(&write.bytes);
            log.write_completed(write.id);
        }
    }
    bytes
}

fn sample_snapshot() -> Vec<u8> {
    let mut machine = Machine::new(G1, &SlotSet::full());
    machine.begin_entry(Index(1), Term(2), WallTime(1_700_000_000_000_001));
    let session = machine.open_session(0).expect("there is room");
    let mut batch = machine.begin_batch(session, Sequence(4)).expect("open");
    let operation = Operation::Put { key: b"key", value: b"value" };
    let position = At { index: Index(1), within_entry: 0 };
    batch.apply(position, Some(Command { sequence: Sequence(4), operation }));
    let (index, term, timestamp) = machine.applied();
    let header = SnapshotHeader {
        creator: LOG_OWNER,
        group: G1,
        index,
        term,
        timestamp,
        voters: vec![NodeId(1), NodeId(2), NodeId(3)],
        ..SnapshotHeader::default()
    };
    let mut writer = SnapshotWriter::new(&header);
    let mut bytes = writer.encoded_header();
    let mut contents = machine.snapshot();
    while let Some(chunk) = contents.next_chunk(64) {
        bytes.extend(writer.encode_chunk(&chunk));
    }
    bytes.extend(writer.encode_footer());
    bytes
}

#[test]
fn report_shows_both_superblock_copies() {
    let data_dir = TestDataDir::new();
    expect![[r#"
        superblock
          bytes  8192

          SLOT  STATE  CURRENT  SEQUENCE  CLUSTER           NODE  INCARNATION       CORES  GROUPS  SEGMENT BYTES  LAYOUT
          0     whole  no       1         00000000000000c1  n2    0000000000000033  1      3       32768          0
          1     whole  yes      2         00000000000000c1  n2    0000000000000033  1      3       32768          0

        sound
    "#]].assert_eq(&data_dir.report_text("superblock"));
    data_dir.flip_bit("superblock", BLOCK + 20);
    expect![[r#"
        superblock
          bytes  8192

          SLOT  STATE    CURRENT  SEQUENCE  CLUSTER           NODE  INCARNATION       CORES  GROUPS  SEGMENT BYTES  LAYOUT
          0     whole    yes      1         00000000000000c1  n2    0000000000000033  1      3       32768          0
          1     damaged  no       -         -                 -     -                 -      -       -              -
          DAMAGE: slot 1 cannot be read: damaged

        DAMAGED in one place
    "#]].assert_eq(&data_dir.report_text("superblock"));
}

#[test]
fn a_log_is_shown_batch_by_batch() {
    let data_dir = TestDataDir::new();
    expect![[r#"
        core-0: the log
          segments      2
          start         1
          durable upto  3
          end           4
          batches       4
          bytes         16384
          torn bytes    0

          GROUP  TERM  VOTE  FIRST  LAST  LAST TERM  RESET  RETIRED  DOUBT
          g1     2     n3    1      3     2          -      no       -

        core-0/segment-0.log
          cluster      00000000000000c1
          node         n2
          incarnation  0000000000000033
          core         0
          order        0
          run          1
          salt         e1c254c9c29d5f4e
          first batch  1

          BATCH  OFFSET  BYTES  RUN  DURABLE UPTO  START  RECORDS  CHAIN  PAYLOAD
          1      4096    4096   1    0             1      0        ok     ok
          2      8192    4096   1    0             1      2        ok     ok
          3      12288   4096   1    2             1      1        ok     ok
          4      16384   4096   1    3             1      1        ok     ok

          BATCH  GROUP  RECORD      KIND     TERM  INDEX  BYTES  TIMESTAMP
          2      g1     hard state  -        2     3      0      -
          2      g1     entry       no-op    2     1      0      1700000000000001
          3      g1     entry       command  2     2      6      1700000000000002
          4      g1     entry       command  2     3      6      1700000000000003

        core-0/segment-1.log
          state  never used

        sound
    "#]]
    .assert_eq(&data_dir.report_text("log"));
}

#[test]
fn log_damage_report_names_the_affected_entries() {
    let data_dir = TestDataDir::new();
    let payload = 3 * BLOCK + 64 + 40;
    data_dir.flip_bit("core-0/segment-0.log", payload);
    let report = data_dir.inspect("log", &Filter::default());
    assert!(!report.is_intact());
    expect![[r#"
        core-0: the log
          segments      2
          start         1
          durable upto  3
          end           4
          batches       4
          bytes         16384
          torn bytes    0

          GROUP  TERM  VOTE  FIRST  LAST  LAST TERM  RESET  RETIRED  DOUBT
          g1     2     n3    1      1     2          -      no       entries
          DAMAGE: segment-0, offset 12288: batches 3 to 3 are damaged; entries lost: g1/2

        core-0/segment-0.log
          cluster      00000000000000c1
          node         n2
          incarnation  0000000000000033
          core         0
          order        0
          run          1
          salt         e1c254c9c29d5f4e
          first batch  1

          BATCH  OFFSET  BYTES  RUN  DURABLE UPTO  START  RECORDS  CHAIN  PAYLOAD
          1      4096    4096   1    0             1      0        ok     ok
          2      8192    4096   1    0             1      2        ok     ok
          3      12288   4096   1    2             1      1        ok     bad
          4      16384   4096   1    3             1      1        ok     ok
          DAMAGE: segment-0, offset 12288: batch 3 was durable and its payload is bad: g1 entry 2 of term 2

        core-0/segment-1.log
          state  never used

        DAMAGED in 2 places
    "#]].assert_eq(&report.to_text());
}

#[test]
fn copy_and_data_loss_records_are_labeled() {
    let data_dir = TestDataDir::new();
    let doubt = |kind| LossRecord { kind, resume_after_index: Index(2) };
    let log = build_segment(&[
        &|log| (1..=2).for_each(|index| log.stage_entry(G1, sample_entry(index))),
        &|log| log.stage_data_loss(G1, doubt(LossRecord::LOST_VOTES)),
        &|log| log.stage_data_loss(GroupId(2), doubt(LossRecord::LOST_ALL)),
        &|log| log.stage_entry_copy(G1, sample_entry(1)),
        &|log| log.stage_loss_repaired(G1),
    ]);
    fs::write(data_dir.path("core-0/segment-0.log"), log).expect("writes");
    let report = data_dir.inspect("log", &Filter { show_entries: true, ..Filter::default() });
    let text = report.to_text();
    let shown = |head: &str, lines: usize| -> String {
        let rows = text.lines().skip_while(|line| !line.contains(head)).take(lines);
        rows.flat_map(|line| [line.trim_start(), "\n"]).collect()
    };
    expect![[r#"
          GROUP  TERM  VOTE  FIRST  LAST  LAST TERM  RESET  RETIRED  DOUBT
          g1     -     -     1      2     2          -      no       -
          g2     -     -     -      -     -          -      no       everything
    "#]]
    .assert_eq(&shown("RETIRED", 3));
    expect![[r#"
          BATCH  GROUP  RECORD   KIND        TERM  INDEX  BYTES  TIMESTAMP
          2      g1     entry    no-op       2     1      0      1700000000000001
          2      g1     entry    command     2     2      6      1700000000000002
          3      g1     doubt    votes       0     2      0      -
          4      g2     doubt    everything  0     2      0      -
          5      g1     copy     no-op       2     1      0      1700000000000001
          6      g1     certain  -           0     0      0      -
    "#]]
    .assert_eq(&shown("RECORD  ", 7));
    let json: serde_json::Value = serde_json::from_str(&report.to_json("DIR")).expect("JSON");
    assert_eq!(json["parts"][0]["groups"][1]["doubt"], "everything");
    let records = &json["parts"][1]["records"];
    assert_eq!((&records[2]["record"], &records[2]["kind"]), (&"doubt".into(), &"votes".into()));
    assert_eq!((&records[4]["record"], &records[5]["record"]), (&"copy".into(), &"certain".into()));
}

#[test]
fn a_snapshot_and_its_sessions_are_shown() {
    let data_dir = TestDataDir::new();
    expect![[r#"
        core-0/1-1.snap
          bytes            320
          made by          n2
          cluster          00000000000000c1
          incarnation      0000000000000033
          core             0
          group            g1
          index            1
          term             2
          timestamp        1700000000000001
          voters           n1, n2, n3
          outgoing voters  none
          learners         none
          voters to be     none
          chunks           2
          slots            16384
          slots frozen     0
          slots arriving   0
          annex bytes      0
          keys             1
          sessions         1
          state bytes      212
          state hash       cdbf9da9b66a425d

        sound
    "#]]
    .assert_eq(&data_dir.report_text("snapshot"));
    expect![[r#"
        core-0: sessions of g1
          group              g1
          index              1
          term               2
          sessions           1
          log entries after  2
          log opens          0
          log closes         0
          log commands       0
          log sessions used  0

          SESSION  LAST USE          LOWEST SEQUENCE  RESULTS
          s65536   1700000000000001  4                1

        sound
    "#]]
    .assert_eq(&data_dir.report_text("sessions"));
}

#[test]
fn a_quiet_group_of_an_earlier_release_needs_its_snapshot() {
    let data_dir = TestDataDir::new();
    let state = HardStateRecord { term: Term(2), vote: None };
    let segment = build_segment(&[&|log| log.stage_hard_state(G1, state)]);
    fs::write(data_dir.path("core-0/segment-0.log"), segment).expect("writes");
    assert!(!data_dir.report_text("log").contains("missing"));
    fs::remove_file(data_dir.path("core-0/1-1.snap")).expect("it exists");
    assert!(data_dir.report_text("log").contains("its snapshot may be missing"));
}

#[test]
fn json_has_the_same_fields_as_text() {
    let data_dir = TestDataDir::new();
    let report = data_dir.inspect("snapshot", &Filter::default());
    let json: serde_json::Value = serde_json::from_str(&report.to_json("DIR")).expect("JSON");
    assert_eq!((&json["path"], &json["sound"]), (&"DIR".into(), &true.into()));
    let part = &json["parts"][0];
    assert_eq!(part["group"], "g1");
    assert_eq!((&part["index"], &part["keys"]), (&1.into(), &1.into()));
    let log = data_dir.inspect("log", &Filter { show_entries: true, ..Filter::default() });
    let log: serde_json::Value = serde_json::from_str(&log.to_json("DIR")).expect("JSON");
    assert_eq!(log["parts"][0]["groups"][0]["last"], 3);
    assert_eq!(log["parts"][1]["batches"][1]["payload"], "ok");
    assert_eq!(log["parts"][1]["records"][1]["record"], "entry");
}

#[test]
fn filters_restrict_the_report() {
    let data_dir = TestDataDir::new();
    let nothing =
        data_dir.inspect("snapshot", &Filter { group: Some(GroupId(2)), ..Filter::default() });
    assert!(nothing.sections.is_empty());
    let location = PathToInspect::open(data_dir.directory.path()).expect("it exists");
    let other_core = build_report("log", &location, &Filter { core: Some(7), ..Filter::default() });
    let refused = other_core.expect_err("no such core");
    assert!(refused.exit_code == 2 && refused.text.contains("core 7"), "{refused:?}");
    assert!(PathToInspect::open(&data_dir.path("nowhere")).is_err());
}

#[test]
fn a_single_file_can_be_inspected() {
    let data_dir = TestDataDir::new();
    for (name, file) in [
        ("superblock", "superblock"),
        ("log", "core-0/segment-0.log"),
        ("snapshot", "core-0/1-1.snap"),
    ] {
        let location = PathToInspect::open(&data_dir.path(file)).expect("it exists");
        let report = build_report(name, &location, &Filter::default()).expect("readable");
        assert!(report.is_intact() && !report.sections.is_empty(), "{name}: {}", report.to_text());
    }
}

/// Corruption must be detected in the superblock, in a snapshot, and in the durable part of the log.
#[test]
fn a_flipped_byte_anywhere_is_found() {
    let data_dir = TestDataDir::new();
    let all = |name: &str| -> Vec<usize> {
        (0..fs::read(data_dir.path(name)).expect("it exists").len()).collect()
    };
    let durable =
        [0..512, BLOCK..BLOCK + 64, 2 * BLOCK..2 * BLOCK + 144, 3 * BLOCK..3 * BLOCK + 110];
    let cases = [
        ("superblock", "superblock", all("superblock")),
        ("snapshot", "core-0/1-1.snap", all("core-0/1-1.snap")),
        ("log", "core-0/segment-0.log", durable.into_iter().flatten().collect()),
    ];
    for (name, file, positions) in cases {
        for position in positions.into_iter().step_by(7) {
            data_dir.flip_bit(file, position);
            let is_intact = data_dir.inspect(name, &Filter::default()).is_intact();
            assert!(!is_intact, "{file}: byte {position}");
            data_dir.flip_bit(file, position);
        }
        assert!(data_dir.inspect(name, &Filter::default()).is_intact(), "{file}");
    }
}

#[test]
fn the_map_is_shown_and_damage_to_it_is_named() {
    let data_dir = TestDataDir::new();
    let node = |id: u64| NodeInfo {
        id: NodeId(id),
        client_address: format!("host{id}:1"),
        peer_address: format!("host{id}:2"),
    };
    let map = ShardMap::initial(vec![node(1), node(2)], 3).expect("two nodes");
    let kept = StoredMap { cluster: ClusterId(0xC1), map };
    fs::write(data_dir.path("map"), kept.encode()).expect("writes");
    let text = data_dir.report_text("map");
    for part in ["cluster", "00000000000000c1", "epoch", "host2:1", "g3", "5461", "16383", "sound"]
    {
        assert!(text.contains(part), "{part} in\n{text}");
    }
    data_dir.flip_bit("map", 60);
    let report = data_dir.inspect("map", &Filter::default());
    assert!(!report.is_intact() && report.to_text().contains("checksum"), "{}", report.to_text());
    fs::remove_file(data_dir.path("map")).expect("it was there");
    let location = PathToInspect::open(data_dir.directory.path()).expect("it exists");
    let failure = build_report("map", &location, &Filter::default()).expect_err("it has none");
    assert!(format!("{failure:?}").contains("for the first time"), "{failure:?}");
}

#[test]
fn a_large_file_is_read_only_if_its_start_or_its_name_is_of_the_kind() {
    let data_dir = TestDataDir::new();
    let is_read = |kind, name, start: &[u8]| {
        let path = data_dir.path(name);
        fs::write(&path, start).unwrap();
        fs::File::options().write(true).open(&path).unwrap().set_len(17 << 20).unwrap();
        build_report(kind, &PathToInspect::open(&path).unwrap(), &Filter::default()).is_ok()
    };
    for kind in ["superblock", "map", "log", "snapshot"] {
        assert!(!is_read(kind, "dump.rdb", b"REDIS0011"), "{kind}");
    }
    assert!(!is_read("log", "copy", &sample_snapshot()));
    assert!(is_read("log", "copy", &sample_segment()));
    assert!(is_read("log", "segment-7.log", b"damaged"));
    assert!(is_read("snapshot", "copy", &sample_snapshot()));
    assert!(is_read("snapshot", "1-7.snap", b"damaged"));
    assert!(is_read("map", "copy", b"SUNSTMAP"));
}
