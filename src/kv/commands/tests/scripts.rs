//! Tests of scripts in the state machine: determinism, limits and permissions.

use sunstar_base::sources;
use sunstar_commands::grants::Grants;
use sunstar_commands::{BehaviorInScripts, Command as Row};

use super::*;
use crate::state::sources::script_sha1;
use crate::{Allowance, Limits};

fn run(host: &mut TestHost, grants: &[u8], source: &str) -> String {
    host.call(&[&b"RUN"[..], b"", grants, b"", source.as_bytes(), b"0"])
}

#[test]
fn restored_replica_scans_and_hits_script_limits_identically() {
    for version in [ClusterVersion::THIRD, ClusterVersion::FOURTH] {
        check_scan_and_limits(TestHost::at_version(version));
    }
}

fn check_scan_and_limits(mut host: TestHost) {
    host.eval("for i = 1, 300 do redis.call('mset', i, i, '{t}' .. i, i) end");
    host.eval("for i = 21, 300 do redis.call('del', '{t}' .. i) end");
    let mut replica = host.clone_via_snapshot();
    host.machine.set_limits(atomicity::SMALL_LIMITS);
    replica.machine.set_limits(atomicity::SMALL_LIMITS);
    let scan = "local all, step = {}, {0}
        repeat step = redis.call('scan', step[1]) for _, key in ipairs(step[2]) do all[#all + 1] = key end
        until step[1] == '0'
        return {#all, #redis.call('keys', '*'), redis.call('dbsize'), redis.call('time'), all, redis.call('randomkey')}";
    let heavy = "redis.call('setbit', 'bits', 8e6, 1)
        while true do redis.call('incr', 'n') redis.call('persist', 'bits') end";
    let flush = "redis.call('flushall') return redis.call('dbsize')";
    let cases = [(scan, "*6 :320 :320 :320 *2 $1 1 $1 0"), (heavy, "-ERR"), (flush, ":0")];
    for (source, start) in cases {
        let reply = host.eval(source);
        assert!(reply.starts_with(start), "{reply}");
        assert_eq!(replica.eval(source), reply);
        assert_eq!(host.machine.state_hash(), replica.machine.state_hash());
    }
}

#[test]
fn a_script_has_only_its_users_rights() {
    let (mut host, mut grants) = (TestHost::new(), call_of(["ann"]));
    let names = |names: &str| names.split(' ').map(String::from).collect::<Vec<_>>();
    let patterns = ["~a*", "%R~r*", "%W~w*"].map(Vec::from);
    Grants::push_selector(&mut grants, &names("a b"), &names("del"), &patterns);
    Grants::push_selector(&mut grants, &names("del"), &names("a b"), &["~d*".into()]);
    let permitted =
        ["incr a", "get r", "set w 1", "del d", "copy r w", "time"].map(|it| (it, true));
    let denied = ["del a", "get d", "set r 1", "set w 1 get", "copy w a"].map(|it| (it, false));
    let sorted = run(&mut host, &grants, "redis.call('sort','al','by','*')");
    assert!(sorted.starts_with("-ERR BY option of SORT denied"), "{sorted}");
    for (command, is_permitted) in permitted.into_iter().chain(denied) {
        let reply =
            run(&mut host, &grants, &format!("redis.call('{}')", command.replace(' ', "','")));
        let expected = if is_permitted { "_" } else { "-ERR ACL failure" };
        assert!(reply.starts_with(expected), "{command}: {reply}");
    }
}

#[test]
fn scripts_of_eval_are_evicted_and_loaded_ones_are_not() {
    let mut host = TestHost::new();
    let kept = host.send("REGISTRY KEEP kept").split_off(4);
    let shas: Vec<_> =
        (0..600).map(|it| host.send(&format!("REGISTRY CACHE {it}")).split_off(4)).collect();
    let host = host.clone_via_snapshot();
    let exists = host.read(&format!("REGISTRY_RO EXISTS {}", shas.join(" "))).1;
    assert_eq!(exists.matches(":1").count(), 500);
    assert_eq!(host.read(&format!("REGISTRY_RO SOURCE {kept}")).1, "$4 kept");
}

#[test]
fn a_script_that_exceeded_a_limit_is_not_rerun_in_the_same_log_entry() {
    let mut host = TestHost::at_version(ClusterVersion::THIRD);
    let greedy = script_call("redis.call('incr', 'n') string.rep('x', 1e9)");
    let other = script_call("return redis.call('get', 'n')");
    for runs in ["1", "2"] {
        let reply = host.call(&[&b"EXEC"[..], b"0", &greedy, &greedy, &other]);
        assert!(reply.ends_with(&format!("has just exceeded a limit $1 {runs}")), "{reply}");
    }
}

#[test]
fn script_error_counts_as_exceeded_limit_only_in_version_3() {
    let fake_error = script_call("return {err = 'ERR Script exceeded'}");
    for (version, counts) in [(ClusterVersion::THIRD, true), (ClusterVersion::FOURTH, false)] {
        let reply =
            TestHost::at_version(version).call(&[&b"EXEC"[..], b"0", &fake_error, &fake_error]);
        assert_eq!(reply.ends_with("has just exceeded a limit"), counts, "{reply}");
    }
}

#[test]
fn callable_commands_match_the_command_table() {
    let mut host = TestHost::new();
    for row in Row::all() {
        let arguments = ",'1'".repeat(row.arity.unsigned_abs() as usize - 1);
        let reply = host.eval(&format!("return redis.pcall('{}'{arguments})", row.name));
        let found = (reply.contains("Unknown Redis command"), reply.contains("not allowed from"));
        let mode = row.in_scripts;
        let expected =
            (mode == BehaviorInScripts::UnknownCommand, mode == BehaviorInScripts::NotAllowed);
        assert_eq!(found, expected, "{row:?}: {reply}");
    }
}

/// Builds a `run` call that refers to `source` by hash, and includes `included` as the source text.
fn encode_call_by_hash(run: &str, source: &str, included: &str) -> Vec<u8> {
    let (name, mut call) = (script_sha1(source.as_bytes()), Vec::new());
    sources::write([(&name, included.as_bytes())], &mut call);
    [call, call_of([run.as_bytes(), b"", b"", b"", &name, b"0"])].concat()
}

/// Runs a script by hash. Returns its reply, or `None` if the source is missing.
fn run_by_hash(host: &mut TestHost, source: &str, included: &str) -> Option<String> {
    let answer = host.apply(call_op(&encode_call_by_hash("RUN", source, included)));
    let is_missing = (answer.status, answer.number) == (Status::WindowExceeded, sources::MISSING);
    assert_eq!(is_missing, answer.reply.is_none());
    answer.reply.map(|reply| reply_text(&reply))
}

#[test]
fn newest_script_sources_stay_cached_and_survive_a_snapshot() {
    let mut host = TestHost::new();
    let sources: Vec<_> = (0..9).map(|n| format!("return {n} --{}", " ".repeat(500_000))).collect();
    assert_eq!(run_by_hash(&mut host, &sources[0], ""), None);
    assert!(run_by_hash(&mut host, &sources[0], "return 1").unwrap().starts_with("-ERR"));
    for source in &sources[..8] {
        run_by_hash(&mut host, source, source).unwrap();
    }
    let mut replica = host.clone_via_snapshot();
    for host in [&mut host, &mut replica] {
        assert_eq!(run_by_hash(host, &sources[0], "").unwrap(), ":0");
        assert_eq!(run_by_hash(host, &sources[8], &sources[8]).unwrap(), ":8");
        assert_eq!(run_by_hash(host, &sources[0], ""), None);
        assert_eq!(run_by_hash(host, &sources[1], "").unwrap(), ":1");
        host.check_invariants();
    }
    assert_eq!(host.machine.state_hash(), replica.machine.state_hash());
}

#[test]
fn a_call_that_misses_its_source_is_put_off_for_good_with_those_behind_it() {
    let (mut host, source) = (TestHost::new(), "return redis.call('del', '{t}n')");
    host.send("SET {t}n 1");
    let delete = call_of(["DEL", "{t}n"]);
    let calls = [
        encode_call_by_hash("RUN", source, ""),
        delete,
        encode_call_by_hash("RUN", source, source),
    ];
    // The repeated frame simulates a late duplicate. Memory is full throughout.
    for (first, calls, status) in [
        (10, &calls[..], Status::WindowExceeded),
        (20, &calls[2..], Status::Ok),
        (10, &calls[..], Status::WindowExceeded),
        (30, &calls[..], Status::Ok),
    ] {
        let (index, ..) = host.machine.begin_next_entry(WallTime(0)).applied();
        host.machine.set_allowance(Allowance::hard(0));
        let mut batch = host.machine.begin_batch(host.session, Sequence(1)).unwrap();
        for (sequence, call) in (first..).zip(calls) {
            assert_eq!(batch.apply_op(0, sequence, call_op(call)).status, status);
        }
        assert!(first > 10 || index.0 > 3 || host.machine.get(b"{t}n").unwrap().is_some());
    }
}

#[test]
fn source_cached_by_a_read_is_visible_only_to_reads() {
    let (mut host, source) = (TestHost::new(), "return 7");
    let read = |host: &TestHost, included| {
        host.machine.run_read(slot(), &encode_call_by_hash("RUN_RO", source, included))
    };
    let (hash, seven) = (host.machine.state_hash(), Ok((Status::Ok, b":7\r\n".to_vec())));
    assert_eq!(read(&host, ""), Ok((Status::WindowExceeded, Vec::new())));
    assert_eq!([read(&host, source), read(&host, "")], [seven.clone(), seven]);
    assert_eq!(host.machine.state_hash(), hash);
    assert_eq!(run_by_hash(&mut host, source, ""), None);
}

#[test]
fn version_3_has_no_source_hashes_or_garbage_collection() {
    let join = "local s = '' for n = 1, 4000 do s = s .. 'member:' .. n .. ',' end return #s";
    assert_eq!(TestHost::new().eval(join), ":46893");
    let mut host = TestHost::at_version(ClusterVersion::THIRD);
    assert!(host.eval(join).contains("64 MiB of memory"));
    for included in ["", "return 1"] {
        assert!(run_by_hash(&mut host, "return 1", included).unwrap().starts_with("-ERR unknown"));
    }
}

#[test]
fn script_work_limit_grows_only_while_it_removes_data() {
    let mut host = TestHost::new();
    host.eval("for i = 1, 30000 do redis.call('rpush', 'ids', i) end");
    // Each pop raises the script's instruction limit by 1/50,000: by 8,000 for the standard 400 million, by 160 here.
    host.machine.set_limits(Limits { work_max: 8_000_000, ..Limits::STANDARD });
    let each = |command| format!("for i = 1, 30000 do redis.call({command}) end");
    let (look, drain) = (each("'lindex', 'ids', 0"), each("'lpop', 'ids'"));
    let churn = "while true do redis.call('rpush', 'ids', redis.call('lpop', 'ids')) end";
    for source in [&look, churn, &format!("{drain} while true do end")] {
        assert!(host.eval(source).starts_with("-ERR"), "{source}");
    }
    assert_eq!(host.eval(&format!("{drain} return redis.call('dbsize')")), ":0");
}

#[test]
fn the_clock_counts_instructions_from_version_5_on() {
    let wait = "local n = 0 while os.clock() < 0.001 do n = n + 1 end return {n > 100, os.clock() < 0.0011}";
    let mut host = TestHost::new();
    assert_eq!(host.eval(wait), "*2 :1 :1");
    let old = TestHost::at_version(ClusterVersion::FOURTH).eval(wait);
    assert!(old.contains("nonexistent global variable 'os'"), "{old}");

    // `os.clock` measures a script's work. The extra work budget earned by deleting keys must not change it.
    host.eval("for i = 1, 500 do redis.call('set', i, i) end");
    let drain = "for i = 1, 500 do redis.call('del', i) end return os.clock() * 1e9";
    assert_eq!(host.eval(drain), TestHost::new().eval(drain));
}

#[test]
fn bad_log_level_error_depends_on_the_cluster_version() {
    for (version, error) in [(4, "-ERR Invalid debug level."), (5, "-ERR Invalid log level.")] {
        let reply = TestHost::at_version(ClusterVersion(version)).eval("redis.log(9, 'x')");
        assert!(reply.starts_with(error), "{reply}");
    }
}
