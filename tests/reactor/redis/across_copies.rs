//! However a script across groups ends, its groups free the copies on which they have run its commands. `a`, `b` and `c` lie in
//! three groups.

use sunstar::base::{ConnectionId, NodeId};
use sunstar::kv::Limits;

use super::across_scripts::eval;
use super::rivals::{QUIET, cluster, interrupt, three_groups, warmed};
use crate::gateways::Gateways;

/// Writes to `a` and `b`, which are too large to be fetched.
const WRITES: &str = "redis.call('setbit', 'a', 0, 1) redis.call('setbit', 'b', 0, 1)";

const LIMIT: &str = "redis.call('get', string.rep('k', 70000))";

fn with_large_keys(mut gateways: Gateways) -> (Gateways, ConnectionId) {
    let client = gateways.connect_to(1);
    gateways.call(client, "SETRANGE a 900000 x\r\nSETRANGE b 900000 x");
    (gateways, client)
}

fn copies_after(gateways: &mut Gateways, rounds: usize) -> usize {
    gateways.pass(rounds);
    replicas_with_copies(gateways)
}

fn replicas_with_copies(gateways: &Gateways) -> usize {
    let nodes = gateways.cluster.ids().into_iter();
    nodes.map(|node| gateways.cluster.reactor(node).count_read_buffer_replicas()).sum()
}

#[test]
fn a_script_leaves_no_copy_however_it_ends() {
    let (mut gateways, client) = with_large_keys(three_groups());
    gateways.cluster.set_limits(Limits { work_max: 1_000_000, ..Limits::STANDARD });
    let huge = "redis.call('setrange', 'a', 100000000, 'x') redis.call('bitop', 'not', 'a', 'a')";
    for (end, reply) in [
        ("return 1", ":1"),
        ("error('no')", "-ERR"),
        (LIMIT, "-ERR the key has"),
        ("while true do end", "-ERR Script exceeded"),
        (huge, "-ERR"),
        // `DBSIZE` restarts the script with all slots locked.
        ("return redis.call('dbsize')", ":2"),
        (&format!("redis.call('dbsize') {LIMIT}"), "-ERR the key has"),
    ] {
        let told = gateways.call(client, &eval(&format!("{WRITES} {end}"), "a b"));
        assert!(told.starts_with(reply), "{end}: {told}");
        assert_eq!(copies_after(&mut gateways, QUIET), 0, "{end}");
    }
}

#[test]
fn a_script_that_commits_needs_no_read_to_free_its_copies() {
    let (mut gateways, client) = with_large_keys(three_groups());
    gateways.frames.clear();
    assert_eq!(gateways.call(client, &eval(WRITES, "a b")), "$-1");
    gateways.pass(QUIET);
    assert_eq!(gateways.count_sent(b"\0ASK"), 4, "each key is described, and then written");
}

#[test]
fn a_script_that_runs_again_leaves_no_copy_of_its_earlier_runs() {
    let (mut gateways, other) = with_large_keys(three_groups());
    let rival = eval("redis.call('append', 'b', 'y') redis.call('append', 'a', 'y')", "b a");
    for end in ["", LIMIT] {
        for step in 0..24 {
            let client = interrupt(&mut gateways, &eval(&format!("{WRITES} {end}"), "a b"), step);
            gateways.ask(other, &rival);
            // The rival is stopped at its start, while it holds locks, or not at all.
            gateways.unstall_after([0, 14, QUIET][step % 3]);
            gateways.await_replies(client, 1);
            assert_eq!(gateways.await_replies(other, 1), "$-1");
            assert_eq!(copies_after(&mut gateways, QUIET), 0, "step {step} of {end}");
        }
    }
}

#[test]
fn a_script_whose_client_leaves_leaves_no_copy() {
    let (mut gateways, _) = with_large_keys(three_groups());
    let mut seen = 0;
    for end in ["", LIMIT] {
        for step in 0..24 {
            let client = gateways.connect_to(3);
            gateways.ask_and_pass(client, &eval(&format!("{WRITES} {end}"), "a b"), step);
            seen += replicas_with_copies(&gateways);
            gateways.disconnect(client);
            assert_eq!(copies_after(&mut gateways, 2 * QUIET), 0, "step {step} of {end}");
        }
    }
    assert!(seen > 0, "no client has left while there was a copy");
}

#[test]
fn an_idle_group_frees_the_copy_of_a_gateway_that_has_died() {
    let (mut gateways, _) = with_large_keys(three_groups());
    let client = gateways.connect_to(3);
    gateways.ask(client, &eval(WRITES, "a b"));
    assert!((0..100).any(|_| copies_after(&mut gateways, 1) > 0));
    gateways.kill_gateway(NodeId(3), false);
    assert!(copies_after(&mut gateways, 25_000) > 0, "its gateway may only be slow");
    assert_eq!(copies_after(&mut gateways, 12_000), 0);
}

#[test]
fn the_copies_of_a_core_share_one_room() {
    let mut cluster = cluster(1, 3);
    cluster.memory_max = 64 << 20;
    cluster.restart(NodeId(1));
    let (mut gateways, client) = with_large_keys(warmed(Gateways::on_every_node(cluster, 0)));
    let fill = |key: &&str| {
        format!(
            "redis.call('setrange', '{key}', 50000000, 'x') redis.call('bitop', 'not', '{key}', '{key}') \
             redis.call('setrange', '{key}', 120000000, 'x') "
        )
    };
    let source = |keys: &[&str]| keys.iter().map(fill).collect::<String>() + LIMIT;
    let one = gateways.call(client, &eval(&source(&["a"]), "a b"));
    assert!(one.starts_with("-ERR the key has"), "{one}");
    let both = gateways.call(client, &eval(&source(&["a", "b"]), "a b"));
    assert!(both.starts_with("-OOM"), "{both}");
    assert_eq!(copies_after(&mut gateways, QUIET), 0);
}
