//! What scripts can do to a machine.

use sunstar_commands::grants::Grants;
use sunstar_commands::{Command as Row, InScripts};

use super::*;

fn run(host: &mut Host, grants: &[u8], source: &str) -> String {
    host.call(&[&b"RUN"[..], b"", grants, b"", source.as_bytes(), b"0"])
}

#[test]
fn a_restored_replica_scans_and_gives_up_at_the_same_place() {
    for version in [ClusterVersion::THIRD, ClusterVersion::FOURTH] {
        scan_and_give_up(Host::of_version(version));
    }
}

fn scan_and_give_up(mut host: Host) {
    run(&mut host, b"", "for i = 1, 300 do redis.call('mset', i, i, '{t}' .. i, i) end");
    run(&mut host, b"", "for i = 21, 300 do redis.call('del', '{t}' .. i) end");
    let mut twin = host.restored();
    host.machine.set_limits(whole::SMALL);
    twin.machine.set_limits(whole::SMALL);
    let scan = "local all, step = {}, {0}
        repeat step = redis.call('scan', step[1]) for _, key in ipairs(step[2]) do all[#all + 1] = key end
        until step[1] == '0'
        return {#all, #redis.call('keys', '*'), redis.call('dbsize'), redis.call('time'), all, redis.call('randomkey')}";
    let heavy = "redis.call('setbit', 'bits', 8e6, 1)
        while true do redis.call('incr', 'n') redis.call('persist', 'bits') end";
    let flush = "redis.call('flushall') return redis.call('dbsize')";
    for (source, start) in
        [(scan, "*6 :320 :320 :320 *2 $1 1 $1 0"), (heavy, "-ERR"), (flush, ":0")]
    {
        let reply = run(&mut host, b"", source);
        assert!(reply.starts_with(start), "{reply}");
        assert_eq!(run(&mut twin, b"", source), reply);
        assert_eq!(host.machine.state_hash(), twin.machine.state_hash());
    }
}

#[test]
fn a_script_has_only_its_users_rights() {
    let (mut host, mut grants) = (Host::new(), call_of(["ann"]));
    let names = |names: &str| names.split(' ').map(String::from).collect::<Vec<_>>();
    Grants::push_selector(
        &mut grants,
        &names("a b"),
        &names("del"),
        &["~a*", "%R~r*", "%W~w*"].map(Vec::from),
    );
    Grants::push_selector(&mut grants, &names("del"), &names("a b"), &["~d*".into()]);
    let permitted =
        ["incr a", "get r", "set w 1", "del d", "copy r w", "time"].map(|it| (it, true));
    let denied = ["del a", "get d", "set r 1", "set w 1 get", "copy w a", "sort al by *"]
        .map(|it| (it, false));
    for (command, is_permitted) in permitted.into_iter().chain(denied) {
        let reply =
            run(&mut host, &grants, &format!("redis.call('{}')", command.replace(' ', "','")));
        assert!(
            reply.starts_with(if is_permitted { "_" } else { "-ERR ACL failure" }),
            "{command}: {reply}"
        );
    }
}

#[test]
fn scripts_of_eval_are_evicted_and_loaded_ones_are_not() {
    let mut host = Host::new();
    let kept = host.say("REGISTRY KEEP kept").split_off(4);
    let shas: Vec<_> =
        (0..600).map(|it| host.say(&format!("REGISTRY CACHE {it}")).split_off(4)).collect();
    let host = host.restored();
    assert_eq!(
        host.read(&format!("REGISTRY_RO EXISTS {}", shas.join(" "))).1.matches(":1").count(),
        500
    );
    assert_eq!(host.read(&format!("REGISTRY_RO SOURCE {kept}")).1, "$4 kept");
}

#[test]
fn a_script_exceeds_its_limits_once_per_entry() {
    let mut host = Host::of_version(ClusterVersion::THIRD);
    let greedy = call_of(["RUN", "", "", "", "redis.call('incr', 'n') string.rep('x', 1e9)", "0"]);
    let other = call_of(["RUN", "", "", "", "return redis.call('get', 'n')", "0"]);
    for runs in ["1", "2"] {
        let reply = host.call(&[&b"EXEC"[..], b"0", &greedy, &greedy, &other]);
        assert!(reply.ends_with(&format!("has just exceeded a limit $1 {runs}")), "{reply}");
    }
}

#[test]
fn only_in_version_3_does_a_script_s_own_error_count_as_an_overrun() {
    let feigning = call_of(["RUN", "", "", "", "return {err = 'ERR Script exceeded'}", "0"]);
    for (version, counts) in [(ClusterVersion::THIRD, true), (ClusterVersion::FOURTH, false)] {
        let reply = Host::of_version(version).call(&[&b"EXEC"[..], b"0", &feigning, &feigning]);
        assert_eq!(reply.ends_with("has just exceeded a limit"), counts, "{reply}");
    }
}

#[test]
fn a_script_can_call_what_the_rows_say() {
    let mut host = Host::new();
    for row in Row::all() {
        let arguments = ",'1'".repeat(row.arity.unsigned_abs() as usize - 1);
        let reply = run(&mut host, b"", &format!("return redis.pcall('{}'{arguments})", row.name));
        let found = (reply.contains("Unknown Redis command"), reply.contains("not allowed from"));
        let said = (row.in_scripts == InScripts::Unknown, row.in_scripts == InScripts::NotAllowed);
        assert_eq!(found, said, "{row:?}: {reply}");
    }
}
