//! Tests of collections in the state machine. `tests/system/likeness` compares the commands' replies with Redis'.

use sunstar_base::hex_dump;

use super::*;
use crate::{SlotContent, SlotPieceProducer};

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

/// Runs a command with the numbers of a range as further arguments.
fn send_with_numbers(host: &mut TestHost, command: &str, numbers: std::ops::Range<u32>) -> String {
    let words = command.split(' ').map(String::from).chain(numbers.map(|it| it.to_string()));
    host.call(&words.collect::<Vec<_>>())
}

fn collect_pieces(mut round: SlotPieceProducer) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| round.next_piece(2_000)).collect()
}

fn random_write(host: &mut TestHost, rng: &mut fastrand::Rng) {
    let (key, other, number) = (rng.u8(..6), rng.u8(..6), rng.u32(..1_500));
    if rng.u8(..4) == 0 {
        let command = ["RPUSH", "LPUSH", "SADD", "HSET", "ZADD", "HDEL", "ZREM"][rng.usize(..7)];
        let numbers = number..number + (2 << rng.u8(..10));
        send_with_numbers(host, &format!("{command} {{t}}{key}"), numbers);
        return;
    }
    let commands = "LPOP A 30;SPOP A 9;ZPOPMAX A 9;LINSERT A AFTER N x;LTRIM A 3 N;LSET A N y;LREM A 0 N;\
        RPOPLPUSH A B;HINCRBY A N 1;ZINCRBY A 0.1 N;ZREMRANGEBYSCORE A 50 N;SMOVE A B N;PEXPIRE A N;\
        XADD A * f N;XADD A MAXLEN 3 * f N;XTRIM A MAXLEN 0;BLOCK START N XREAD BLOCK 99 STREAMS A $;\
        COPY A B;RENAME A B;ZUNIONSTORE A 1 B;SORT A STORE B;SETNX A N;BLOCK START N BRPOP A B 1;\
        MOVE A 1;IN 1 COPY A B DB 2;SWAPSLOTS 0 1;SWAPSLOTS 1 2;IN 2 FLUSHSLOT;IN 1 SET A N PX 90;REGISTRY KEEP N";
    let words = rng.choice(commands.split(';').collect::<Vec<_>>()).unwrap().split(' ');
    let words = words.map(|word| match word {
        "A" => format!("{{t}}{key}"),
        "B" => format!("{{t}}{other}"),
        "N" => number.to_string(),
        _ => word.to_owned(),
    });
    host.now_ms += 20;
    host.call(&words.collect::<Vec<_>>());
}

#[test]
fn replicas_moves_and_backups_agree_whatever_the_shapes_of_their_trees() {
    for seed in 0..4 {
        let (mut rng, mut host) = (fastrand::Rng::with_seed(seed), TestHost::new());
        let mut destination =
            Machine::with_version(ClusterVersion::SECOND, GroupId(8), &SlotSet::new());
        let import_id = destination.begin_import(slot()).unwrap();
        let (mut backup, mut earlier, mut next) = (SlotContent::new(slot()), host.export(), 0);
        for _ in 0..12 {
            let mut replica = host.clone_via_snapshot();
            for _ in 0..25 {
                random_write(&mut replica, &mut rng.clone());
                random_write(&mut host, &mut rng);
            }
            let replica_hash = replica.machine.recomputed_state_hash();
            assert_eq!(host.machine.state_hash(), replica_hash, "seed {seed}");
            let later = host.export();
            for piece in collect_pieces(later.changes_since(&earlier, import_id, next)) {
                next = destination.import_piece(&piece).unwrap().next;
                backup.apply(&piece).unwrap();
            }
            for database in 0..3 {
                let keys = backup.strings(database).count() + backup.collections(database).count();
                let counted = [&host.machine, &replica.machine, &destination]
                    .map(|it| it.tables().key_count_in(slot(), database));
                assert_eq!(counted, [keys as u64; 3], "seed {seed}");
            }
            assert_eq!(destination.content_hash(), later.content_hash(), "seed {seed}");
            let expected_bytes =
                later.clone().with_memory_estimate_rules(destination.rules()).bytes();
            assert_eq!(destination.bytes(), expected_bytes, "seed {seed}");
            earlier = later;
        }
        let upgraded_to = destination.cluster_version();
        assert_eq!(upgraded_to, ClusterVersion::SIXTH, "it has taken packed entries");
        TestHost::restored_from(&backup, 300);
    }
}

#[test]
fn collections_require_cluster_version_3() {
    let mut old = TestHost::at_version(ClusterVersion::SECOND);
    for command in
        ["LPUSH {t}a 1", "HLEN {t}a", "IN 1 GET {t}a", "ACROSS GET a", "BLOCK START 1 BLPOP {t}a 0"]
    {
        assert!(old.send(command).starts_with("-ERR unknown command"), "{command}");
    }
}

#[test]
fn commands_for_strings_leave_a_collection_alone() {
    let (mut host, key) = (TestHost::new(), &b"{t}a"[..]);
    host.send("SADD {t}a 1");
    let commands = "GET @;GETDEL @;GETEX @ EX 1;GETSET @ x;SET @ x GET;APPEND @ x;INCR @;INCRBYFLOAT @ 1;\
        SETRANGE @ 0 x;SETBIT @ 1 1;BITFIELD @ SET u8 0 1;BITOP NOT @ @;LPUSH @ 1;ZADD @ 1 a";
    for command in commands.split(';') {
        assert_eq!(host.send(&command.replace('@', "{t}a")), WRONG_TYPE, "{command}");
    }
    let swap = Operation::CompareAndSet { key, expected: None, value: b"x" };
    let append = Operation::Append { key, value: b"x" };
    for operation in [swap, append, Operation::Increment { key, delta: 1 }] {
        assert_eq!(host.apply(operation).status, Status::WrongType);
    }
    host.clone_via_snapshot().assert_replies(
        "MGET {t}a => *1 _\nSMEMBERS {t}a => ~1 $1 1\nSET {t}a x => +OK\nTYPE {t}a => +string",
    );
}

#[test]
fn key_version_changes_only_when_the_collection_does() {
    for size in [5, 900] {
        let mut host = TestHost::new();
        send_with_numbers(&mut host, "SADD {t}a", 0..size);
        let version = host.send("VERSION {t}a");
        host.assert_replies("SADD {t}a 1 => :0\nSREM {t}a x => :0\nSPOP {t}a 0 => ~0");
        assert_eq!(host.send("VERSION {t}a"), version);
        host.send("SREM {t}a 1");
        assert_ne!(host.send("VERSION {t}a"), version);
    }
}

#[test]
fn commands_over_a_limit_fail_without_effect() {
    let (mut host, element) = (TestHost::at_version(ClusterVersion::THIRD), "x".repeat(1 << 20));
    host.call(&["RPUSH", "{t}a", &element, &element, "y"]);
    for command in ["LRANGE {t}a 0 -1", "LPOP {t}a 2", "DUMP {t}a"] {
        assert!(host.send(command).starts_with("-ERR the reply would exceed"), "{command}");
    }
    let call = call_of(["RPUSH", "{t}a", &(element + "x")]);
    assert_eq!(host.apply(call_op(&call)).status, Status::ValueTooLarge);
    assert_eq!(host.clone_via_snapshot().send("LLEN {t}a"), ":3");
    send_with_numbers(&mut host, "SADD {t}s", 0..1_000);
    assert!(host.send(&format!("SUNION{}", " {t}s".repeat(501))).starts_with("-ERR too much work"));
    assert!(host.send("SRANDMEMBER {t}s -9000000000").starts_with("-ERR too much work"));
    // From cluster version 4 on, the work meter limits a command's time, so the element limits only bound its memory.
    host.machine.raise_cluster_version(ClusterVersion::FOURTH);
    assert_eq!(host.send(&format!("SUNIONSTORE {{t}}u{}", " {t}s".repeat(501))), ":1000");
    let reply = host.send(&format!("SUNION{}", " {t}s".repeat(4_001)));
    assert!(reply.starts_with("-ERR too much work"));
    assert!(host.send("SRANDMEMBER {t}s -9000000000").starts_with("-ERR too much work"));
}

#[test]
fn large_collection_is_freed_incrementally_by_its_last_owner() {
    for command in ["DEL {t}a", "SET {t}a x", "LTRIM {t}a 0 0", "PEXPIRE {t}a 0", "FLUSHSLOT"] {
        let mut host = TestHost::new();
        send_with_numbers(&mut host, "RPUSH {t}a", 0..30_000);
        let snapshot = host.machine.snapshot();
        host.send(command);
        assert!(!host.machine.free_dropped_keys(10), "{command}");
        drop(snapshot);
        assert!(host.machine.unfreed_key_count() > 0, "{command}");
        let steps = (0..99).take_while(|_| host.machine.free_dropped_keys(10)).count();
        assert!((10..50).contains(&steps), "{command}");
    }
}

#[test]
fn every_type_survives_dump_and_restore() {
    for (command, count) in [("RPUSH", 900), ("SADD", 6), ("HSET", 1_200), ("ZADD", 6)] {
        let mut host = TestHost::new();
        send_with_numbers(&mut host, &format!("{command} {{t}}a"), 0..count);
        let (_, reply) = host.machine.run_read(slot(), &call_of(["DUMP", "{t}a"])).unwrap();
        let payload = reply[..reply.len() - 2].splitn(2, |&byte| byte == b'\n').nth(1).unwrap();
        assert_eq!(host.call(&[&b"RESTORE"[..], b"{t}b", b"70", payload]), "+OK");
        assert_eq!(host.send("DUMP {t}b"), reply_text(&reply));
        assert_eq!(host.send("PTTL {t}b"), ":70");
    }
}

#[test]
fn encoding_matches_the_schema_example() {
    let mut host = TestHost::new();
    for command in ["RPUSH {t}l a b", "HSET {t}h f v", "ZADD {t}z 1.5 m"] {
        host.send(command);
    }
    send_with_numbers(&mut host, "RPUSH {t}q", 0..600);
    host.send("LTRIM {t}q 0 1");
    let piece = collect_pieces(host.export().all_pieces(Index::ZERO)).concat();
    expect_test::expect_file!["../../../../schema/collections.hex"]
        .assert_eq(&hex_dump::of(&piece));
}

#[test]
fn importing_collections_without_streams_needs_only_version_3() {
    let mut host = TestHost::new();
    for command in ["RPUSH {t}list", "SADD {t}set"] {
        send_with_numbers(&mut host, command, 0..1_000);
    }
    host.assert_replies("HSET {t}hash f v => :1\nZADD {t}sorted 1 m => :1");
    let mut target = Machine::with_version(ClusterVersion::SECOND, GroupId(8), &SlotSet::new());
    let import_id = target.begin_import(slot()).unwrap();
    target.import_all(host.export().all_pieces(import_id), 2_000);
    assert_eq!(target.cluster_version(), ClusterVersion::THIRD);
}
