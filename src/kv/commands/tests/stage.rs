//! Tests of calls and replies that are transferred in pieces.

use sunstar_base::call::call_of;
use sunstar_base::limits::{CALL_REPLY_MAX, LONG_CALL_MAX, VALUE_MAX};
use sunstar_base::stage::{CROWDED, Envelope, GONE, Handle, Owner, RAW, Stage, Token};
use sunstar_commands::grants::Grants;
use sunstar_store::table::{Entry, Name};

use super::*;

const UPLOAD_OWNER_ID: Owner = [5; 8];

fn random_bytes(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    fastrand::Rng::with_seed(length as u64).fill(&mut bytes);
    bytes
}

fn bulk(value: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
}

impl TestHost {
    /// Applies a call with piecewise replies enabled, in a log entry that limits the state to `bytes_max`.
    fn call_piecewise_with_allowance(
        &mut self,
        bytes_max: u64,
        call: &[u8],
    ) -> Result<Vec<u8>, Status> {
        self.begin_entry_with_limit(|_| bytes_max);
        let answer = self.apply_in_entry(Some(UPLOAD_OWNER_ID), call_op(call));
        answer.reply.map(|reply| reply.to_vec()).ok_or(answer.status)
    }

    fn call_piecewise(&mut self, call: &[u8]) -> Vec<u8> {
        self.call_piecewise_with_allowance(u64::MAX, call).unwrap()
    }

    fn read_piecewise(&self, call: &[u8]) -> Vec<u8> {
        self.machine.call_with_piecewise_replies(Some(UPLOAD_OWNER_ID), slot(), call).unwrap().1
    }

    fn upload_in_pieces(&mut self, body: &[u8]) -> Token {
        let opened = self.call_piecewise(&Stage::Open(body.len() as u64).to_call());
        let token = Handle::read(&opened).unwrap().token;
        for (number, piece) in body.chunks(300_000).enumerate() {
            let put = Stage::Put(&token, number as u64 * 300_000, piece);
            assert_eq!(self.call_piecewise(&put.to_call()), b"+OK\r\n");
        }
        token
    }

    fn run_staged(&mut self, call: &[u8], grants: &[u8]) -> Vec<u8> {
        let token = self.upload_in_pieces(call);
        self.call_piecewise(
            &Stage::Run(&token, Envelope { grants, ..Envelope::default() }).to_call(),
        )
    }

    fn fetch_reply(&self, reply: &[u8]) -> Vec<u8> {
        let (handle, mut all) = (Handle::read(reply).unwrap(), Vec::new());
        while (all.len() as u64) < handle.length {
            let piece = self
                .read_piecewise(&Stage::Get(&handle.token, all.len() as u64, 700_000).to_call());
            all.extend_from_slice(piece.strip_prefix(&[RAW]).unwrap());
        }
        all
    }
}

#[test]
fn a_staged_call_runs_once_also_after_a_restart() {
    let (mut host, value) = (TestHost::new(), random_bytes(2 * VALUE_MAX));
    let token = host.upload_in_pieces(&call_of([&b"APPEND"[..], b"{t}k", &value]));
    assert_eq!((host.send("EXISTS {t}k"), host.machine.key_count()), (":0".to_owned(), 0));
    host.machine = host.machine.clone_via_snapshot(1 << 16);
    let run = Stage::Run(&token, Envelope::default()).to_call();
    assert_eq!(host.call_piecewise(&run), format!(":{}\r\n", value.len()).into_bytes());
    assert_eq!(host.call_piecewise(&run), GONE);
    assert_eq!(host.call_piecewise(&Stage::Put(&token, 0, b"late").to_call()), GONE);
    assert!(host.fetch_reply(&host.read_piecewise(&call_of(["GET", "{t}k"]))) == bulk(&value));
}

#[test]
fn a_staged_value_is_stored_as_its_command_would_store_it() {
    let value = random_bytes(VALUE_MAX + 9);
    for words in [
        "SET {t}k V",
        "SET {t}k V KEEPTTL",
        "SET {t}k V NX",
        "SET {t}k V EX 0",
        "SETEX {t}k 9 V",
        "GETSET {t}k V",
        "SET {t}k V PXAT 1",
        "SETNX {t}n V",
    ] {
        let mut hosts = [TestHost::new(), TestHost::new()];
        let words: Vec<_> =
            words.split(' ').map(|it| if it == "V" { &value[..] } else { it.as_bytes() }).collect();
        let (call, at) = (call_of(&words), words.iter().position(|it| it.len() > 9).unwrap());
        let end = call_of(&words[..=at]).len();
        let results =
            hosts.iter_mut().zip([end - value.len()..end, 0..call.len()]).map(|(host, body)| {
                host.send("SET {t}k old EX 100");
                let token = host.upload_in_pieces(&call[body.clone()]);
                let envelope =
                    Envelope { before: &call[..body.start], after: &call[body.end..], grants: b"" };
                let reply = host.call_piecewise(&Stage::Run(&token, envelope).to_call());
                host.send("SET {t}next small");
                host.check_invariants();
                let state =
                    ["PTTL {t}k", "STRLEN {t}k", "STRLEN {t}n", "BITCOUNT {t}k", "GET {t}next"];
                (reply, state.map(|words| host.send(words)))
            });
        let results: Vec<_> = results.collect();
        assert_eq!(results[0], results[1], "{}", words[0].escape_ascii());
    }
}

#[test]
fn abandoned_pieces_expire_and_do_not_count_as_keys() {
    let mut host = TestHost::new();
    let before = host.machine.tables().memory();
    let token = host.upload_in_pieces(&random_bytes(2 * VALUE_MAX));
    host.send("FLUSHSLOT");
    assert!(host.machine.tables().memory() > 2 * VALUE_MAX as u64);
    assert_eq!((host.machine.key_count(), host.machine.exactly_once_record_count()), (0, 0));
    host.now_ms += 61_000;
    assert_eq!(host.call_piecewise(&Stage::Run(&token, Envelope::default()).to_call()), GONE);
    assert_eq!(host.machine.tables().memory(), before);
}

#[test]
fn upload_without_enough_memory_is_rejected_at_open() {
    let mut host = TestHost::new();
    let open = |length: usize| Stage::Open(length as u64).to_call();
    assert_eq!(
        host.call_piecewise_with_allowance(8 << 20, &open(9 << 20)),
        Err(Status::MemoryFull)
    );
    let too_long = open(LONG_CALL_MAX + 1);
    assert_eq!(host.call_piecewise_with_allowance(u64::MAX, &too_long), Err(Status::ValueTooLarge));
    // The upload may exceed the memory limit by using the reserve, but running the `SET` must stay within it.
    let token = host.upload_in_pieces(&call_of([&b"SET"[..], b"{t}k", &random_bytes(100_000)]));
    let run = Stage::Run(&token, Envelope::default()).to_call();
    assert_eq!(host.call_piecewise_with_allowance(50_000, &run), Err(Status::MemoryFull));
    assert_eq!(host.call_piecewise_with_allowance(200_000, &run).unwrap(), b"+OK\r\n");
}

#[test]
fn the_long_reply_to_a_write_is_part_of_the_state() {
    let (mut host, value) = (TestHost::new(), random_bytes(CALL_REPLY_MAX + 1));
    host.run_staged(&call_of([&b"SET"[..], b"{t}k", &value]), b"");
    let take = call_of(["GETDEL", "{t}k"]);
    let refused = host.apply(call_op(&take)).reply.unwrap();
    assert!(refused.starts_with(b"-ERR the reply would exceed"), "a client that takes none");
    let reply = host.call_piecewise_with_allowance(host.machine.bytes(), &take).unwrap();
    host.machine = host.machine.clone_via_snapshot(1 << 16);
    assert!(host.fetch_reply(&reply) == bulk(&value));
    host.call_piecewise(&Stage::Drop(&Handle::read(&reply).unwrap().token).to_call());
    assert_eq!(host.machine.tables().entry_count(), 0);
}

/// Returns a host whose keys `{t}k` and `{t}copy` hold `value`.
fn host_with_long_value(version: ClusterVersion, value: &[u8]) -> TestHost {
    let mut host = TestHost::at_version(version);
    host.run_staged(&call_of([&b"SET"[..], b"{t}k", value]), b"");
    host.send("COPY {t}k {t}copy");
    host
}

#[test]
fn the_reply_to_a_write_shares_a_long_value_and_outlasts_its_changes() {
    let value = random_bytes(3 * VALUE_MAX + 5);
    let single = ["GETDEL {t}k", "GETSET {t}k new", "SET {t}k new GET", "GETEX {t}k EX 9"];
    let several = ["GETDEL {t}k", "EXISTS {t}k", "GET {t}copy", "GETRANGE {t}copy 1 -1"];
    let replies = [b"*4\r\n", &bulk(&value)[..], b":0\r\n", &bulk(&value), &bulk(&value[1..])];
    let exec = (call_of(exec_args(several.map(encode))), replies.concat());
    for (call, expected) in single.map(|it| (encode(it), bulk(&value))).into_iter().chain([exec]) {
        let mut host = host_with_long_value(ClusterVersion::NEWEST, &value);
        let reply = host.call_piecewise(&call);
        let records = host.machine.tables().entries().filter(|it| it.is_internal_record());
        let first_block = |it: &Entry| Some(it.as_string()?.slices(0..1).next()?.as_ptr());
        let copy = host.machine.tables().live_entry(slot(), Name::of_user_key(b"{t}copy")).unwrap();
        assert!(
            records.map(first_block).any(|it| it == first_block(copy)),
            "{}",
            reply_text(&call)
        );

        host.send("SETRANGE {t}copy 0 changed");
        host.check_invariants();
        assert!(host.fetch_reply(&reply) == expected);
        host.machine = host.machine.clone_via_snapshot(1 << 16);
        assert!(host.fetch_reply(&reply) == expected);
        host.call_piecewise(&Stage::Drop(&Handle::read(&reply).unwrap().token).to_call());
        assert_eq!(host.machine.tables().internal_count(), 0);
    }
}

#[test]
fn a_reply_is_one_record_before_version_9_and_all_its_records_expire() {
    let value = random_bytes(3 * VALUE_MAX);
    for (version, records) in [(ClusterVersion::EIGHTH, 1), (ClusterVersion::NINTH, 3)] {
        let mut host = host_with_long_value(version, &value);
        let take = encode("GETDEL {t}k");
        let reply = host.call_piecewise_with_allowance(host.machine.bytes(), &take).unwrap();
        assert_eq!(host.machine.tables().internal_count(), records);
        assert!(host.fetch_reply(&reply) == bulk(&value));
        host.now_ms += 70_000;
        host.send("DEL {t}k");
        assert_eq!(host.machine.tables().internal_count(), 0);
    }
}

#[test]
fn the_long_reply_to_a_read_is_what_was_there_then() {
    let (mut host, line) = (TestHost::new(), random_bytes(300));
    for _ in 0..20 {
        host.call(&[&[&b"RPUSH"[..], b"{t}log"], &[&line[..]; 500][..]].concat());
    }
    let range = call_of(["LRANGE", "{t}log", "0", "-1"]);
    let (hash, replies) =
        (host.machine.state_hash(), [(); 3].map(|()| host.read_piecewise(&range)));
    assert_eq!(host.machine.state_hash(), hash);
    host.send("DEL {t}log");
    let expected = [&b"*10000\r\n"[..], &bulk(&line).repeat(10_000)].concat();
    assert!(host.fetch_reply(&replies[0]) == expected && host.fetch_reply(&replies[1]) == expected);
    host.now_ms += 31_000;
    host.send("DEL {t}log");
    let get = Stage::Get(&Handle::read(&replies[2]).unwrap().token, 0, 1).to_call();
    assert_eq!(host.read_piecewise(&get), GONE);
}

#[test]
fn long_pop_reply_is_piecewise_or_pushed_back_for_old_clients() {
    let (mut host, value) = (TestHost::new(), random_bytes(CALL_REPLY_MAX / 2));
    let step =
        |step| call_of(["BLOCK", step, "w", "BLMPOP", "0", "1", "{t}q", "LEFT", "COUNT", "3"]);
    let push = call_of([&b"RPUSH"[..], b"{t}q", &value, &value, &value]);
    assert!(host.call_piecewise(&step("START")).starts_with(b"+WAITING"));
    host.call_piecewise(&push);
    assert!(host.machine.take_wakeups()[0].1.ends_with(b" 0\r\n"), "it is to renew at once");
    let refused = host.apply(call_op(&step("RENEW"))).reply.unwrap();
    assert!(refused.starts_with(b"-ERR the reply would exceed"));
    assert_eq!(host.send("LLEN {t}q"), ":3");
    let reply = host.call_piecewise(&step("START"));
    assert!(host.fetch_reply(&reply).ends_with(&bulk(&value).repeat(3)));
}

#[test]
fn operations_happen_all_or_not_at_all() {
    let mut host = TestHost::new();
    let operations = |rows: &[(u8, &str, &str)]| {
        let mut call = call_of(["OPERATIONS"]);
        for &(kind, key, value) in rows {
            call.extend(call_of([&[kind, 0][..], key.as_bytes(), value.as_bytes(), b"x"]));
        }
        call
    };
    let failing = operations(&[(1, "{t}a", "1"), (6, "{t}a", "")]);
    assert_eq!(host.call_piecewise(&failing), b"-ABORTED 1 2\r\n");
    let reply = host.call_piecewise(&operations(&[(1, "{t}a", "1"), (1, "{u}", "")]));
    assert!(reply.starts_with(b"-CROSSSLOT"));
    assert_eq!(host.machine.key_count(), 0);
    let done =
        host.call_piecewise(&operations(&[(1, "{t}a", "x"), (4, "{t}a", "y"), (2, "{t}a", "z")]));
    assert_eq!((done.len(), done[20], host.send("STRLEN {t}a")), (28, 2, ":2".to_owned()));
}

#[test]
fn command_uploaded_in_pieces_is_checked_against_acl_permissions() {
    let (mut host, mut grants) = (TestHost::new(), call_of(["alice"]));
    let allowed = ["set", "exec"].map(str::to_owned);
    Grants::push_selector(&mut grants, &allowed, &vec![String::new(); 3], &[b"~{t}own*".to_vec()]);
    let set = |key| call_of(["SET", key, "v"]);
    for call in [
        set("{t}other"),
        call_of(["DEL", "{t}own"]),
        call_of(["IN", "1", "SET", "{t}own", "v"]),
        script_call("return 1"),
        call_of(["FLUSHSLOT"]),
        call_of([&b"OPERATIONS"[..], &[1, 0], b"{t}other", b"v", b""]),
        call_of(exec_args([set("{t}own"), set("{t}other")])),
    ] {
        assert!(host.run_staged(&call, &grants).starts_with(b"-NOPERM"), "{}", call.escape_ascii());
    }
    assert_eq!(host.machine.key_count(), 0);
    host.run_staged(&call_of(exec_args([set("{t}own"), set("{t}own2")])), &grants);
    assert_eq!(host.machine.key_count(), 2);
}

/// If a call uploaded in pieces could run another such call, a client could overflow every replica's stack.
#[test]
fn a_command_uploaded_in_pieces_cannot_run_another_uploaded_command() {
    for head in [&[][..], &["SOURCES", ""], &["SOURCES", "", "SOURCES", ""], &["ACROSS"]] {
        let mut host = TestHost::new();
        let token = host.upload_in_pieces(&call_of(["SET", "{t}k", "v"]));
        let inner = Stage::Run(&token, Envelope::default()).to_call();
        let reply = host.run_staged(&[call_of(head), inner].concat(), &[]);
        assert!(reply.starts_with(b"-ERR"), "{head:?}: {}", reply.escape_ascii());
        assert_eq!(host.send("EXISTS {t}k"), ":0");
    }
}

#[test]
fn a_crowded_replica_gives_up_on_a_long_reply_but_not_on_a_short_one() {
    let mut host = TestHost::at_version(ClusterVersion::NEWEST);
    let fill = "for i = 1, 3000 do redis.call('rpush', '{t}l', ARGV[1]) end";
    assert_eq!(host.call(&["RUN", "", "", "", fill, "0", &"v".repeat(1_000)]), "_");
    let read = |host: &TestHost, last| host.read_piecewise(&call_of(["LRANGE", "{t}l", "0", last]));
    assert!(Handle::read(&read(&host, "-1")).is_some());
    host.machine.limit_buffered_replies(host.machine.buffered_reply_bytes());
    // Only a reply that was built whole could be recognized as the buffered one.
    assert_eq!(read(&host, "-1"), CROWDED);
    assert!(read(&host, "999").starts_with(b"*1000\r\n"));
    host.machine.limit_buffered_replies(2 * host.machine.buffered_reply_bytes());
    assert!(Handle::read(&read(&host, "-2")).is_some());
}

#[test]
fn cluster_version_3_rejects_piecewise_transfer_commands() {
    let mut host = TestHost::at_version(ClusterVersion::THIRD);
    for call in [Stage::Open(1).to_call(), call_of(["OPERATIONS"])] {
        assert!(host.call_piecewise(&call).starts_with(b"-ERR unknown command"));
    }
    host.send("SETRANGE {t}k 1048575 x");
    let reply = host.call_piecewise(&call_of(["MGET", "{t}k", "{t}k"]));
    assert!(reply.starts_with(b"-ERR the values together"));
}

#[test]
fn stream_is_read_in_full_even_if_its_reply_far_exceeds_its_stored_size() {
    let mut host = TestHost::at_version(ClusterVersion::SIXTH);
    let fill = "for i = 1, 40000 do redis.call('xadd', '{t}s', '*', ARGV[1], 1) end";
    assert_eq!(host.call(&["RUN", "", "", "", fill, "0", &"n".repeat(2_000)]), "_");
    let is_whole = |reply: Vec<u8>| Handle::read(&reply).is_some_and(|it| it.length > 80_000_000);
    let (dump, range) = (call_of(["DUMP", "{t}s"]), call_of(["XRANGE", "{t}s", "-", "+"]));
    assert!(!host.read_piecewise(&dump).starts_with(b"-"));
    host.machine.set_read_memory_limit(1 << 20, 1 << 20);
    assert!(host.read_piecewise(&range).starts_with(b"-OOM"), "memory still bounds the reply");
    host.machine.set_read_memory_limit(100 << 20, 1 << 20);
    assert!(is_whole(host.read_piecewise(&range)));
    host.machine.split_read_budget_by_groups(16);
    assert!(host.read_piecewise(&range).starts_with(b"-OOM"), "other groups may unpack as much");

    let reply = host.call_piecewise(&dump);
    assert!(reply.starts_with(b"-ERR the reply"), "released entries replay as they ran");
    host.machine.raise_cluster_version(ClusterVersion::NEWEST);
    let script = "return redis.call('xrange', '{t}s', '-', '+')";
    assert!(is_whole(host.call_piecewise(&call_of(["RUN", "", "", "", script, "0"]))));
}
