//! Tests each command family against Redis 7.4's replies, and that replicas with different histories agree.

mod after_redis_7_2;
mod atomicity;
mod blocking;
mod collections;
mod commits;
mod consumer_groups;
mod cross;
mod database_maps;
mod fast_path;
mod feeds;
mod fields;
mod grouped;
mod locks;
mod long_elements;
mod long_strings;
mod memory;
mod randomness;
mod recorded;
mod repeats;
mod restoring;
mod runs;
mod scopes;
mod scripts;
mod set_operations;
mod slot_locks;
mod stage;
mod states;
mod stream_versions;
mod stream_work;
mod streams;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::call_of;
use sunstar_base::stage::Owner;
use sunstar_base::{
    ClusterVersion, GroupId, Index, SLOT_COUNT, Sequence, SessionId, Slot, SlotSet, Term, WallTime,
};
use sunstar_txn::Transaction;

use crate::{Allowance, Answer, Command, Machine, Operation, Status};

/// A test fixture: a state machine with a clock and one session.
struct TestHost {
    machine: Machine,
    now_ms: u64,
    session: SessionId,
    last_command_sequence: u64,
}

impl TestHost {
    fn new() -> Self {
        Self::at_version(ClusterVersion::NEWEST)
    }

    fn at_version(version: ClusterVersion) -> Self {
        let (machine, session) = Machine::with_version(version, GroupId(7), &SlotSet::full())
            .with_session(WallTime(1_000_000));
        Self { machine, now_ms: 1_000, session, last_command_sequence: 0 }
    }

    /// Applies an entry of one command.
    fn apply(&mut self, operation: Operation<'_>) -> Answer {
        self.machine.begin_next_entry(WallTime(self.now_ms * 1_000));
        self.apply_in_entry(None, operation)
    }

    /// Begins a log entry with a hard memory limit, which `limit` computes from the bytes in use.
    fn begin_entry_with_limit(&mut self, limit: impl FnOnce(u64) -> u64) {
        let machine = self.machine.begin_next_entry(WallTime(self.now_ms * 1_000));
        machine.set_allowance(Allowance::hard(limit(machine.bytes())));
    }

    /// Applies a command in the current log entry, with piecewise replies enabled if `owner` is given.
    fn apply_in_entry(&mut self, owner: Option<Owner>, operation: Operation<'_>) -> Answer {
        self.last_command_sequence += 1;
        let sequence = Sequence(self.last_command_sequence);
        let mut batch = self.machine.begin_batch(self.session, sequence).expect("open");
        batch.set_piece_owner(owner);
        batch.apply_op(0, self.last_command_sequence, operation)
    }

    /// Applies a call in the slot of `{t}`, and returns its reply.
    fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> String {
        let answer = self.apply(call_op(&call_of(args)));
        assert_eq!(answer.status, Status::Ok);
        reply_text(&answer.reply.expect("a call has a reply"))
    }

    /// Runs a command given as space-separated words, and returns its reply.
    fn send(&mut self, words: &str) -> String {
        self.call(&words.split(' ').collect::<Vec<_>>())
    }

    /// Runs lines of the form `command => reply`, and asserts each reply.
    fn assert_replies(&mut self, lines: &str) {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (words, expected) = line.split_once(" => ").expect("a command and its reply");
            assert_eq!(self.send(words), expected, "{words}");
            self.check_invariants();
        }
    }

    /// Runs a command as a read outside the log, and returns its status and reply.
    fn read(&self, words: &str) -> (Status, String) {
        let (status, reply) = self.machine.run_read(slot(), &encode(words)).expect("served");
        (status, reply_text(&reply))
    }

    fn eval(&mut self, source: &str) -> String {
        self.call(&["RUN", "", "", "", source, "0"])
    }

    /// Returns the payload of `DUMP key`.
    fn dump(&self, key: &str) -> Vec<u8> {
        let (_, reply) = self.machine.run_read(slot(), &call_of(["DUMP", key])).unwrap();
        reply[..reply.len() - 2].splitn(2, |&byte| byte == b'\n').nth(1).unwrap().to_vec()
    }

    /// Returns the first piece of a backup of the slot of `{t}`.
    fn backup_piece(&self) -> Vec<u8> {
        self.machine.backup_view().slot_pieces(slot(), None).next_piece(1 << 20).unwrap()
    }

    fn load_piece(&mut self, piece: &[u8]) -> String {
        self.call(&[&b"LOADSLOT"[..], b"0", piece])
    }

    fn check_invariants(&self) {
        assert_eq!(self.machine.state_hash(), self.machine.recomputed_state_hash());
        assert_eq!(self.machine.data_size(), self.machine.recomputed_data_size());
    }

    fn clone_via_snapshot(&self) -> Self {
        let machine = self.machine.clone_via_snapshot(64);
        assert_eq!(machine.state_hash(), self.machine.state_hash());
        assert_eq!(machine.bytes(), self.machine.bytes());
        Self { machine, ..*self }
    }
}

/// Encodes a command given as space-separated words.
fn encode(words: &str) -> Vec<u8> {
    call_of(words.split(' '))
}

fn encode_all(commands: &[&str]) -> Vec<u8> {
    call_of(commands.iter().copied().map(encode))
}

/// Returns the arguments of an `EXEC` that watches no keys.
fn exec_args(commands: impl IntoIterator<Item = Vec<u8>>) -> Vec<Vec<u8>> {
    [b"EXEC".to_vec(), b"0".to_vec()].into_iter().chain(commands).collect()
}

fn call_op(args: &[u8]) -> Operation<'_> {
    Operation::Call { slot: slot(), args }
}

/// Returns a cross-group transaction whose commit is decided in the slot of the hash tag `{t}`.
fn new_cross_group_txn(since: u64) -> Transaction {
    Transaction { since, nonce: since, home: slot(), fence: 0, lease_ms: 100, joins: 0 }
}

fn script_call(source: &str) -> Vec<u8> {
    call_of(["RUN", "", "", "", source, "0"])
}

/// Returns the slot of the hash tag `{t}`.
fn slot() -> Slot {
    Slot::of_key(b"{t}")
}

/// Formats a reply on one line, with spaces for line endings.
fn reply_text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).replace("\r\n", " ").trim_end().to_owned()
}

#[test]
fn string_commands_get_and_set_values_and_ranges() {
    TestHost::new().assert_replies(
        "GET {t}a => _
         SET {t}a one => +OK
         GET {t}a => $3 one
         SET {t}a two NX => _
         SET {t}b two XX => _
         SET {t}a two XX GET => $3 one
         SET {t}a three NX GET => $3 two
         SET {t}a x NX XX => -ERR syntax error
         SET {t}a x EX 1 KEEPTTL => -ERR syntax error
         SET {t}a x EX => -ERR syntax error
         SET {t}a x EX a => -ERR value is not an integer or out of range
         SET {t}a x EX 0 => -ERR invalid expire time in 'set' command
         SET {t}a x PX 9223372036854775807 => -ERR invalid expire time in 'set' command
         SETEX {t}a 0 x => -ERR invalid expire time in 'setex' command
         PSETEX {t}a -1 x => -ERR invalid expire time in 'psetex' command
         GET {t}a => $3 two
         APPEND {t}a -three => :9
         STRLEN {t}a => :9
         STRLEN {t}none => :0
         GETRANGE {t}a 4 -1 => $5 three
         GETRANGE {t}a -100 2 => $3 two
         SUBSTR {t}a 5 4 => $0
         GETRANGE {t}a -1 -3 => $0
         SETRANGE {t}a 4 THREE! => :10
         GET {t}a => $10 two-THREE!
         SETRANGE {t}pad 3 x => :4
         SETRANGE {t}a -1 x => -ERR offset is out of range
         SETNX {t}a x => :0
         SETNX {t}n x => :1
         GETSET {t}n y => $1 x
         GETDEL {t}n => $1 y
         GETDEL {t}n => _
         MSET {t}m 1 {t}n 2 => +OK
         MSET {t}m 1 {t}n => -ERR wrong number of arguments for 'mset' command
         MGET {t}m {t}none {t}n => *3 $1 1 _ $1 2
         MSETNX {t}x 1 {t}n 3 => :0
         MSETNX {t}x 1 {t}y 3 => :1
         GET => -ERR wrong number of arguments for 'get' command
         GET other => -CROSSSLOT Keys in request don't hash to the same slot
         NOSUCH {t}a b => -ERR unknown command 'NOSUCH', with args beginning with: '{t}a' 'b'",
    );
}

#[test]
fn counter_commands_match_redis() {
    TestHost::new().assert_replies(
        "INCR {t}a => :1
         INCRBY {t}a 10 => :11
         DECR {t}a => :10
         DECRBY {t}a -5 => :15
         DECRBY {t}a -9223372036854775808 => -ERR decrement would overflow
         INCRBY {t}a 9223372036854775807 => -ERR increment or decrement would overflow
         INCRBY {t}a 1.5 => -ERR value is not an integer or out of range
         SET {t}a x => +OK
         INCR {t}a => -ERR value is not an integer or out of range
         INCRBYFLOAT {t}a 1 => -ERR value is not a valid float
         SET {t}f 10.50 => +OK
         INCRBYFLOAT {t}f 0.1 => $4 10.6
         INCRBYFLOAT {t}f -5 => $3 5.6
         INCRBYFLOAT {t}f 1e400 => -ERR value is not a valid float
         SET {t}f 5.0e3 => +OK
         INCRBYFLOAT {t}f 2.0e2 => $4 5200",
    );
}

#[test]
fn bitmap_commands_match_redis() {
    TestHost::new().assert_replies(
        "SETBIT {t}a 7 1 => :0
         SETBIT {t}a 7 0 => :1
         SETBIT {t}a 100 1 => :0
         GETBIT {t}a 100 => :1
         GETBIT {t}a 4294967296 => -ERR bit offset is not an integer or out of range
         SETBIT {t}a 1 2 => -ERR bit is not an integer or out of range
         SET {t}k foobar => +OK
         BITCOUNT {t}k => :26
         BITCOUNT {t}k 0 0 => :4
         BITCOUNT {t}k 1 1 BYTE => :6
         BITCOUNT {t}k 5 30 BIT => :17
         BITCOUNT {t}k 1 => -ERR syntax error
         BITCOUNT {t}none => :0
         BITPOS {t}k 1 => :1
         BITPOS {t}k 0 => :0
         BITPOS {t}k 1 2 => :17
         BITPOS {t}none 1 => :-1
         BITPOS {t}none 0 => :0
         BITPOS {t}k 2 => -ERR The bit argument must be 1 or 0.
         SET {t}l abcdef => +OK
         BITOP AND {t}r {t}k {t}l => :6
         GET {t}r => $6 `bc`ab
         BITOP NOT {t}r {t}k {t}l => -ERR BITOP NOT must be called with a single source key.
         BITOP OR {t}r {t}none => :0
         EXISTS {t}r => :0
         BITFIELD {t}i INCRBY i5 100 1 GET u4 0 => *2 :1 :0
         BITFIELD {t}o INCRBY u2 100 1 OVERFLOW SAT INCRBY u2 102 1 => *2 :1 :1
         BITFIELD {t}o INCRBY u2 100 1 OVERFLOW SAT INCRBY u2 102 1 => *2 :2 :2
         BITFIELD {t}o INCRBY u2 100 1 OVERFLOW SAT INCRBY u2 102 1 => *2 :3 :3
         BITFIELD {t}o INCRBY u2 100 1 OVERFLOW SAT INCRBY u2 102 1 => *2 :0 :3
         BITFIELD {t}o OVERFLOW FAIL INCRBY u2 102 1 => *1 _
         BITFIELD {t}s SET i8 #1 -1 GET u8 8 GET i8 8 => *3 :0 :255 :-1
         BITFIELD {t}s GET u64 0 => -ERR Invalid bitfield type. Use something like i16 u8. Note that \
         u64 is not supported but i64 is.
         BITFIELD_RO {t}s GET u8 8 => *1 :255
         BITFIELD_RO {t}s SET u8 8 1 => -ERR BITFIELD_RO only supports the GET subcommand",
    );
}

#[test]
fn lcs_matches_redis() {
    TestHost::new().assert_replies(
        "MSET {t}a ohmytext {t}b mynewtext => +OK
         LCS {t}a {t}b => $6 mytext
         LCS {t}a {t}b LEN => :6
         LCS {t}a {t}b IDX => %2 $7 matches *2 *2 *2 :4 :7 *2 :5 :8 *2 *2 :2 :3 *2 :0 :1 $3 len :6
         LCS {t}a {t}b IDX MINMATCHLEN 4 WITHMATCHLEN => %2 $7 matches *1 *3 *2 :4 :7 *2 :5 :8 :4 $3 len :6
         LCS {t}a {t}none => $0
         LCS {t}a {t}b IDX LEN => -ERR If you want both the length and indexes, please just use IDX.",
    );
}

#[test]
fn generic_key_commands_match_redis() {
    TestHost::new().assert_replies(
        "MSET {t}a 1 {t}b two => +OK
         EXISTS {t}a {t}a {t}none => :2
         TOUCH {t}a {t}b => :2
         TYPE {t}a => +string
         TYPE {t}none => +none
         RENAME {t}a {t}c => +OK
         RENAME {t}a {t}c => -ERR no such key
         RENAMENX {t}b {t}c => :0
         RENAMENX {t}b {t}a => :1
         COPY {t}a {t}c => :0
         COPY {t}a {t}c REPLACE => :1
         COPY {t}a {t}a => -ERR source and destination objects are the same
         GET {t}c => $3 two
         OBJECT ENCODING {t}c => $6 embstr
         OBJECT REFCOUNT {t}c => :1
         OBJECT NOSUCH {t}c => -ERR unknown subcommand 'NOSUCH'. Try OBJECT HELP.
         OBJECT ENCODING => -ERR wrong number of arguments for 'object|encoding' command
         MEMORY USAGE {t}c => :60
         MEMORY USAGE {t}none => _
         VERSION {t}a {t}c {t}none => *3 $14 35184372088842 $14 35184372088844 _
         DEL {t}a {t}c {t}none => :2",
    );
}

#[test]
fn keys_expire_by_log_time() {
    let mut host = TestHost::new();
    host.assert_replies(
        "SET {t}a 1 PX 500 => +OK
         PTTL {t}a => :500
         TTL {t}a => :1
         PEXPIRETIME {t}a => :1500
         SET {t}a 2 KEEPTTL => +OK
         APPEND {t}a 3 => :2
         INCR {t}a => :24
         SETRANGE {t}a 0 9 => :2
         PTTL {t}a => :500
         PERSIST {t}a => :1
         PERSIST {t}a => :0
         TTL {t}a => :-1
         TTL {t}none => :-2
         EXPIRE {t}a 10 XX => :0
         EXPIRE {t}a 10 GT => :0
         EXPIRE {t}a 10 LT => :1
         EXPIRE {t}a 9 GT => :0
         EXPIRE {t}a 11 NX => :0
         EXPIRE {t}a 11 NX GT => -ERR NX and XX, GT or LT options at the same time are not compatible
         EXPIRE {t}a 11 GT LT => -ERR GT and LT options at the same time are not compatible
         EXPIRE {t}a 11 ZZ => -ERR Unsupported option ZZ
         EXPIRE {t}a 9223372036854775807 => -ERR invalid expire time in 'expire' command
         PEXPIREAT {t}a 1200 => :1
         EXPIRETIME {t}a => :1
         COPY {t}a {t}copy => :1
         RENAME {t}a {t}b => +OK
         PEXPIRETIME {t}b => :1200
         GETEX {t}b PX 300 => $2 94
         PTTL {t}b => :300
         GETEX {t}b PERSIST => $2 94
         GETEX {t}b PXAT 1200 => $2 94
         SET {t}past x PXAT 999 => +OK
         EXISTS {t}past => :0
         SETEX {t}s 1 x => +OK
         SET {t}s y => +OK
         TTL {t}s => :-1
         COUNTSLOT => :3",
    );
    assert_eq!(host.machine.next_expiry(), Some(1_200));
    host.now_ms = 1_199;
    assert_eq!(host.send("EXISTS {t}b {t}copy"), ":2");
    host.now_ms = 1_200;
    assert_eq!(host.send("GET {t}s"), "$1 y");
    assert_eq!(host.read("EXISTS {t}b {t}copy"), (Status::Ok, ":0".to_owned()));
    assert_eq!(host.machine.key_count(), 1, "the entry removed them");
    assert_eq!(host.machine.next_expiry(), None);
    // Expired keys stay expired when the leader's clock goes backwards.
    host.now_ms = 500;
    assert_eq!(host.send("GET {t}b"), "_");
    host.check_invariants();
}

#[test]
fn expired_keys_vanish_at_once_and_are_removed_incrementally() {
    let mut host = TestHost::new();
    for key in 0..1_000 {
        assert_eq!(host.send(&format!("SET {{t}}{key} v PX 100")), "+OK");
    }
    host.now_ms += 100;
    assert_eq!(host.send("GET {t}7"), "_");
    assert!((1..=1_000 - 512).contains(&host.machine.key_count()), "{}", host.machine.key_count());
    assert_eq!(host.machine.get(b"{t}999"), Ok(None));
    assert_eq!(host.read("KEYSSLOT 10"), (Status::Ok, "*0".to_owned()));
    let mut restored = host.clone_via_snapshot();
    for host in [&mut host, &mut restored] {
        (0..5).for_each(|_| assert_eq!(host.send("EXISTS {t}1"), ":0"));
        assert_eq!(host.machine.key_count(), 0);
        host.check_invariants();
    }
    assert_eq!(host.machine.state_hash(), restored.machine.state_hash());
}

#[test]
fn absolute_expiries_use_the_logged_clock_offset() {
    let mut host = TestHost::new();
    host.now_ms = 10_000;
    assert_eq!(host.send("SET {t}old x PXAT 10100"), "+OK");
    assert!(host.machine.set_wall_clock_offset(5_000_000));
    assert_eq!(host.send("PTTL {t}old"), ":100");
    assert_eq!(host.send("SET {t}new x PXAT 15200"), "+OK");
    assert_eq!(host.send("PTTL {t}new"), ":200");
    assert_eq!(host.send("PEXPIRETIME {t}new"), ":15200");
    assert_eq!(host.send("PEXPIREAT {t}new 15300"), ":1");
    assert_eq!(host.clone_via_snapshot().send("PEXPIRETIME {t}new"), ":15300");
    assert_eq!(host.send("SET {t}past x EXAT 1"), "+OK");
    assert_eq!(host.send("EXISTS {t}past"), ":0");
    host.check_invariants();
    let mut first = Machine::with_version(ClusterVersion::FIRST, GroupId(1), &SlotSet::full());
    assert!(!first.set_wall_clock_offset(1), "dates are log time there");
}

#[test]
fn read_path_changes_nothing_and_rejects_writes() {
    let mut host = TestHost::new();
    host.send("SET {t}a 1");
    assert_eq!(host.read("GET {t}a"), (Status::Ok, "$1 1".to_owned()));
    for write in ["SET {t}a 2", "SESSION OPEN", "NOSUCH", "EXEC 0", "FLUSHSLOT", "get {t}a"] {
        assert_eq!(host.read(write), (Status::UnknownCommand, String::new()), "{write}");
    }
    let (status, reply) = host.machine.run_read(slot(), b"\x01\0").expect("served");
    assert_eq!((status, &reply[..]), (Status::Ok, &b"-ERR Protocol error: malformed call\r\n"[..]));
}

#[test]
fn values_too_large_are_refused_and_change_nothing() {
    let mut host = TestHost::at_version(ClusterVersion::THIRD);
    let mut status = |args: &[&[u8]]| {
        let answer = host.apply(call_op(&call_of(args)));
        assert_eq!(answer.reply, None);
        answer.status
    };
    let large = vec![b'x'; (1 << 20) + 1];
    assert_eq!(status(&[b"SET", b"{t}a", &large]), Status::ValueTooLarge);
    assert_eq!(status(&[b"MSET", b"{t}b", b"1", b"{t}a", &large]), Status::ValueTooLarge);
    assert_eq!(status(&[b"SETBIT", b"{t}a", b"8388608", b"1"]), Status::ValueTooLarge);
    assert_eq!(status(&[b"SETRANGE", b"{t}a", b"1048576", b"1"]), Status::ValueTooLarge);
    assert_eq!(host.machine.key_count(), 0);
}

#[test]
fn a_transaction_is_carried_out_if_nothing_watched_has_changed() {
    // Use cluster version 1. Later versions detect changes to watched keys differently (see the `watch` module).
    let mut host = TestHost::at_version(ClusterVersion::FIRST);
    host.assert_replies("SET {t}a 1 => +OK\n SET {t}b x => +OK");
    let [incr, bad, get] = ["INCR {t}a", "INCR {t}b", "GET {t}a"].map(encode);
    let words =
        |version: &'static str| ["EXEC", "2", "{t}a", version, "{t}none", "0"].map(str::as_bytes);
    let exec = |version: &'static str| [&words(version)[..], &[&incr[..], &bad, &get]].concat();
    let expected = "*3 :2 -ERR value is not an integer or out of range $1 2";
    assert_eq!(host.call(&exec("2")), expected);
    assert_eq!(host.call(&exec("2")), "_");
    assert_eq!(host.send("GET {t}a"), "$1 2");
    let other = call_of(["GET", "elsewhere"]);
    let reply = host.call(&[&b"EXEC"[..], b"0", &other, &call_of(["EXEC", "0"])]);
    assert_eq!(
        reply,
        "*2 -CROSSSLOT Keys in request don't hash to the same slot \
         -ERR Command not allowed inside a transaction"
    );
    assert_eq!(host.send("EXEC 3 {t}a"), "-ERR wrong number of arguments for 'exec' command");
    // A watched key that has expired counts as changed.
    host.assert_replies("SET {t}e 1 PX 10 => +OK");
    let version = host.send("VERSION {t}e").replace("*1 :", "");
    host.now_ms += 10;
    let reply = host.call(&[&b"EXEC"[..], b"1", b"{t}e", version.as_bytes(), &get]);
    assert_eq!(reply, "_");
    // A `SETBIT` without effect still changes the version, and missing keys have version 0.
    host.assert_replies(
        "SETBIT {t}a 0 0 => :0
         VERSION {t}a {t}none => *2 :12 :0
         WATCH {t}a => -ERR unknown command 'WATCH', with args beginning with: '{t}a'",
    );
}

fn open_once_session(host: &mut TestHost) -> String {
    let opened = host.send("SESSION OPEN");
    opened.split(' ').nth(1).expect("a length and the token").to_owned()
}

#[test]
fn once_deduplicates_after_a_slot_migration() {
    let mut host = TestHost::new();
    let token = open_once_session(&mut host);
    let once = |seq: u64| format!("ONCE {{t}}a {token} {seq} INCR {{t}}a");
    assert_eq!(host.send(&once(1)), ":1");
    assert_eq!(host.send(&once(2)), ":2");
    let now = WallTime(1_000_000);
    let (mut target, session) = Machine::new(GroupId(8), &SlotSet::new()).with_session(now);
    let import_id = target.begin_next_entry(now).begin_import(slot()).expect("absent");
    host.machine.freeze_slot(slot()).expect("served");
    let mut pieces = host.machine.export_slot(slot()).expect("frozen").all_pieces(import_id);
    target.import_slot_pieces(&mut pieces, 50);
    target.begin_next_entry(now).serve_imported_slot(slot(), import_id).expect("it has arrived");
    let mut moved = TestHost { machine: target, now_ms: 1_000, session, last_command_sequence: 0 };
    assert_eq!(moved.send(&once(2)), ":2");
    assert_eq!(moved.send(&once(1)), ":1");
    assert_eq!(moved.send(&once(3)), ":3");
    moved.check_invariants();
}

#[test]
fn once_executes_each_sequence_number_once() {
    let mut host = TestHost::new();
    let token = open_once_session(&mut host);
    assert_eq!(token, format!("1000-7-{}", 2_u64 << 24));
    let once = |seq: u64| format!("ONCE {{t}}a {token} {seq} INCR {{t}}a");
    assert_eq!(host.send(&once(1)), ":1");
    assert_eq!(host.send(&once(1)), ":1");
    assert_eq!(host.send(&once(3)), ":2");
    assert_eq!(host.send(&once(2)), ":3", "it came late and was never executed");
    let unknown = host.send(&format!("ONCE {{t}}a {token} 4 NOSUCH x"));
    assert_eq!(unknown.split(' ').next(), Some("-ERR"));
    assert_eq!(host.send(&format!("ONCE {{t}}a {token} 4 NOSUCH x")), unknown);
    assert!(host.send(&once(4)).starts_with("-ERR another command has used"));
    let info = host.send(&format!("SESSION INFO {{t}}a {token}"));
    let expected =
        "%4 $5 state $4 open $13 expires-at-ms :86401001 $5 floor :0 $9 sequences *4 :1 :2 :3 :4";
    assert_eq!(info, expected);
    // Internal records do not count as keys.
    assert_eq!(host.send("COUNTSLOT"), ":1");
    assert_eq!(host.send("KEYSSLOT 10"), "*1 $4 {t}a");
    assert_eq!(host.send("EXISTS {t}a"), ":1");
    let mut restored = host.clone_via_snapshot();
    assert_eq!(restored.send(&once(3)), ":2");
    for seq in 5..200 {
        host.send(&once(seq));
    }
    assert!(host.send(&once(1)).starts_with("-UNCERTAIN"));
    assert_eq!(host.send("GET {t}a"), "$3 198");
    assert_eq!(host.send("FLUSHSLOT"), ":0");
    assert_eq!(host.send(&once(199)), ":198");
    host.check_invariants();
    // An expired token is rejected, and its record is removed.
    host.now_ms = 1_000 + 24 * 3_600_000;
    assert_eq!(host.send(&once(199)), ":198");
    host.now_ms += 1;
    assert!(host.send(&once(199)).starts_with("-SESSION_EXPIRED"));
    assert_eq!(host.machine.exactly_once_record_count(), 0);
    host.check_invariants();
}

#[test]
fn once_gives_a_stored_reply_only_to_the_same_command() {
    let mut host = TestHost::new();
    let token = open_once_session(&mut host);
    let once = |sequence: u64, command: &str| format!("ONCE {{t}}a {token} {sequence} {command}");
    assert_eq!(host.send(&once(1, "SET {t}a placed")), "+OK");
    for other in [
        "SET {t}a paid",
        "SET {t}b placed",
        "SET {t}a placed NX",
        "IN 1 SET {t}a placed",
        "SET {t}ap laced",
    ] {
        let reply = host.clone_via_snapshot().send(&once(1, other));
        assert!(reply.starts_with("-ERR another command has used"), "{other}: {reply}");
    }
    assert_eq!(
        [host.send(&once(1, "SET {t}a placed")), host.send("GET {t}a")],
        ["+OK", "$6 placed"]
    );
    let script = |flags, source| ["ONCE", "{t}a", &token, "2", "RUN", flags, "", "", source, "0"];
    assert_eq!(host.call(&script("", "return 1")), ":1");
    assert_eq!(host.call(&script("monitor", "return 1")), ":1", "a gateway's flags may differ");
    assert!(host.call(&script("", "return 2")).starts_with("-ERR another command has used"));

    let mut host = TestHost::at_version(ClusterVersion::NINTH);
    let token = open_once_session(&mut host);
    for command in ["INCR {t}a", "DECR {t}a"] {
        assert_eq!(
            host.send(&format!("ONCE {{t}}a {token} 1 {command}")),
            ":1",
            "old logs replay so"
        );
    }
}

#[test]
fn once_rejects_invalid_tokens() {
    let mut host = TestHost::new();
    for bad in ["x", "1-2", "1-2-3-4", "01-2-3", "1-2-", "-1-2-3"] {
        let reply = host.send(&format!("ONCE {{t}}a {bad} 1 INCR {{t}}a"));
        assert!(reply.starts_with("-ERR invalid session"), "{bad}: {reply}");
    }
    let ahead = host.send("ONCE {t}a 86401001-1-1 1 INCR {t}a");
    assert!(ahead.starts_with("-ERR invalid session: it begins 86400001 ms"), "{ahead}");
    assert_eq!(host.send("ONCE {t}a 86401000-1-1 1 INCR {t}a"), ":1");
    let token = open_once_session(&mut host);
    assert_eq!(host.send(&format!("SESSION CLOSE {{t}}a {token}")), "+OK");
    let closed = host.send(&format!("ONCE {{t}}a {token} 1 INCR {{t}}a"));
    assert!(closed.starts_with("-SESSION_EXPIRED"), "{closed}");
    let token = open_once_session(&mut TestHost::new());
    let nested = host.send(&format!("ONCE {{t}}a {token} 1 ONCE {{t}}a 1-1-1 1 INCR {{t}}a"));
    assert!(nested.starts_with("-ERR Command not allowed"), "{nested}");
    assert_eq!(host.send("GET {t}a"), "$1 1");
}

#[test]
fn scan_returns_every_key_present_throughout() {
    let mut rng = fastrand::Rng::with_seed(5);
    for keys in [0, 5, 40, 900] {
        let mut host = TestHost::new();
        let lasting: Vec<String> = (0..keys).map(|key| format!("{{t}}lasting{key}")).collect();
        for key in &lasting {
            host.send(&format!("SET {key} v"));
        }
        let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
        loop {
            let reply = host.send(&format!("SCANSLOT {cursor} COUNT 7 MATCH {{t}}l*"));
            let mut words = reply.split(' ').skip(2).map(str::to_owned);
            cursor = words.next().expect("a cursor");
            seen.extend(words.filter(|word| word.starts_with('{')));
            if cursor == "0" {
                break;
            }
            // Other keys are added and removed, so the table grows and shrinks.
            for _ in 0..rng.u8(..30) {
                let other = rng.u16(..600);
                let word = if rng.bool() { "SET {t}o%d v" } else { "DEL {t}o%d" };
                host.send(&word.replace("%d", &other.to_string()));
            }
        }
        assert!(seen.iter().eq(lasting.iter().collect::<BTreeSet<_>>()), "{keys}");
        let [reply, again] = [(); 2].map(|()| host.send("SCANSLOT 0 TYPE list"));
        let encoded_cursor: Vec<_> = again.split(' ').skip(1).take(2).collect();
        assert_eq!(reply, format!("*2 {} *0", encoded_cursor.join(" ")));
    }
}

#[test]
fn scan_across_slots_returns_each_key_once() {
    let mut host = TestHost::new();
    let keys: Vec<String> = (0..500).map(|number| format!("key{number}")).collect();
    for key in &keys {
        host.apply(Operation::Put { key: key.as_bytes(), value: b"v" });
    }
    let read = |slot: u16, words: &str| {
        let slot = Slot::new(slot).expect("not the end");
        let (_, reply) = host.machine.run_read(slot, &encode(words)).expect("served");
        reply_text(&reply)
    };
    let (mut slot, mut cursor, mut seen) = (0, 0, Vec::new());
    while slot < SLOT_COUNT {
        let reply = read(slot, &format!("SCANSLOTS {cursor} COUNT 7"));
        let mut numbers = reply.split(" :").skip(1);
        let mut number = || {
            let word = numbers.next().and_then(|word| word.split(' ').next());
            word.expect("two numbers").parse::<u32>().expect("a number")
        };
        slot = u16::try_from(number()).expect("a slot, or the end");
        cursor = number();
        seen.extend(reply.split(' ').filter(|word| word.starts_with("key")).map(str::to_owned));
    }
    seen.sort();
    let mut sorted = keys.clone();
    sorted.sort();
    assert_eq!(seen, sorted);
    let mut slots: Vec<u16> =
        keys.iter().map(|key| Slot::of_key(key.as_bytes()).number()).collect();
    slots.sort_unstable();
    slots.dedup();
    assert_eq!(read(0, "COUNTSLOTS 2"), format!("*3 :16384 :500 *2 :{} :{}", slots[0], slots[1]));
    let behind = keys.iter().filter(|key| Slot::of_key(key.as_bytes()).number() > slots[0]).count();
    assert_eq!(read(slots[0] + 1, "COUNTSLOTS 0"), format!("*3 :16384 :{behind} *0"));
}

#[test]
fn random_commands_match_the_model_and_replicas_agree() {
    for seed in 0..12 {
        let mut rng = fastrand::Rng::with_seed(seed);
        // The model maps each key to its value and its expiry, 0 for none.
        let (mut host, mut model) = (TestHost::new(), BTreeMap::<String, (String, u64)>::new());
        let mut copy = host.clone_via_snapshot();
        let token = open_once_session(&mut host);
        assert_eq!(open_once_session(&mut copy), token);
        for step in 0..1_500 {
            host.now_ms += rng.u64(..40);
            let now = host.now_ms;
            let key = format!("{{t}}{}", rng.u8(..25));
            let current =
                model.get(&key).filter(|(_, expiry)| *expiry == 0 || *expiry > now).cloned();
            let (words, expected) = match rng.u8(..9) {
                0 => {
                    let span = rng.u64(1..500);
                    model.insert(key.clone(), (step.to_string(), now + span));
                    (format!("SET {key} {step} PX {span}"), "+OK".to_owned())
                }
                1 => {
                    model.insert(key.clone(), (step.to_string(), 0));
                    (format!("SET {key} {step}"), "+OK".to_owned())
                }
                2 => {
                    let (value, expiry) = current.unwrap_or_default();
                    let value = value + "7";
                    let length = value.len();
                    model.insert(key.clone(), (value, expiry));
                    (format!("APPEND {key} 7"), format!(":{length}"))
                }
                3 => {
                    model.remove(&key);
                    (format!("DEL {key}"), format!(":{}", u8::from(current.is_some())))
                }
                4 => {
                    let span = rng.u64(1..500);
                    if let Some((value, _)) = &current {
                        model.insert(key.clone(), (value.clone(), now + span));
                    }
                    (format!("PEXPIRE {key} {span}"), format!(":{}", u8::from(current.is_some())))
                }
                5 => {
                    let remaining = match current {
                        None => -2,
                        Some((_, 0)) => -1,
                        Some((_, expiry)) => i64::try_from(expiry - now).expect("small"),
                    };
                    (format!("PTTL {key}"), format!(":{remaining}"))
                }
                6 => {
                    let again = rng.u16(1..=u16::try_from(step / 20 + 1).expect("small"));
                    (format!("ONCE {key} {token} {again} APPEND {{t}}log x"), String::new())
                }
                7 => (
                    format!("SETBIT {{t}}bits {} {}", rng.u16(..3_000), rng.u8(..2)),
                    String::new(),
                ),
                _ => {
                    let bulk = current.map(|(value, _)| format!("${} {value}", value.len()));
                    (format!("GET {key}"), bulk.unwrap_or_else(|| "_".to_owned()))
                }
            };
            copy.now_ms = host.now_ms;
            let reply = host.send(&words);
            let is_expected = expected.is_empty() || reply == expected;
            assert!(is_expected, "seed {seed}: {words}: {reply}, not {expected}");
            assert_eq!(copy.send(&words), reply, "seed {seed}: {words}");
            let hash = copy.machine.state_hash();
            assert_eq!(hash, host.machine.state_hash(), "seed {seed}: {words}");
            if step % 50 == 0 {
                host.check_invariants();
                copy = host.clone_via_snapshot();
            }
        }
    }
}

#[test]
fn dump_and_restore_exist_from_the_third_version_on() {
    let payload = sunstar_rdb::payload::dump_string(b"value");
    let restore = [&b"RESTORE"[..], b"{t}a", b"500", &payload];
    let mut old = TestHost::at_version(ClusterVersion::SECOND);
    assert!(old.call(&restore).starts_with("-ERR unknown command 'RESTORE'"));
    assert!(old.send("DUMP {t}a").starts_with("-ERR unknown command 'DUMP'"));
    let mut host = TestHost::new();
    assert_eq!(host.call(&restore), "+OK");
    assert_eq!(host.read("DUMP {t}a").1, format!("$17 {}", reply_text(&payload)));
    host.assert_replies(
        "PTTL {t}a => :500
         RESTORE {t}a 0 x => -BUSYKEY Target key name already exists.
         RESTORE {t}a 0 x REPLACE => -ERR DUMP payload version or checksum are wrong
         RESTORE {t}a 0 x FREQ 1 IDLETIME 1 => -ERR syntax error
         GET {t}a => $5 value",
    );
    assert_eq!(host.call(&[&restore[..], &[b"REPLACE", b"ABSTTL"]].concat()), "+OK");
    assert_eq!(host.send("DUMP {t}a"), "_");
}

#[test]
fn restore_takes_a_stream_of_redis_8_8_from_the_fourth_version_on() {
    let payload = b"\x1b\x01\x10\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x1d\x1d\0\0\0\x0a\0\x01\x01\0\x01\x01\x01\x81\x66\x02\0\
        \x01\x02\x01\0\x01\0\x01\x81\x76\x02\x04\x01\xff\x01\x01\x01\x01\x01\0\0\x01\0\x40\x64\
        \x40\x64\0\0\0\x0e\0\x57\x73\x06\xf1\x2d\x03\x6a\xd7";
    let restore = [&b"RESTORE"[..], b"{t}a", b"0", payload];
    let mut old = TestHost::at_version(ClusterVersion::THIRD);
    assert_eq!(old.call(&restore), "-ERR DUMP payload version or checksum are wrong");
    let mut host = TestHost::new();
    assert_eq!(host.call(&restore), "+OK");
    assert_eq!(host.send("XRANGE {t}a - +"), "*1 *2 $3 1-1 *2 $1 f $1 v");
}
