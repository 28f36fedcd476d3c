//! Tests that large and long-running commands run once, atomically, and without blocking other groups.

use sunstar::base::{GroupId, Term};
use sunstar::kv::Limits;

use super::gateways::Gateways;
use super::redis_databases::{play, with_keys};

/// Execution limits under which an endless script runs for 200 time slices.
const LIMITS: Limits = Limits { work_max: 4_000_000, time_slice_work: 20_000, ..Limits::STANDARD };

fn gateways() -> Gateways {
    let mut gateways = Gateways::new(3, true);
    gateways.cluster.set_limits(LIMITS);
    gateways
}

fn terms(gateways: &Gateways) -> Vec<(GroupId, Term)> {
    gateways.cluster.groups().iter().map(|(_, status)| (status.group, status.term)).collect()
}

#[test]
fn another_group_answers_while_a_call_runs() {
    for endless in [
        r#"EVAL "redis.call('set', KEYS[1], 'half') while true do end" 1 $a"#,
        r#"EVAL_RO "while true do redis.call('get', KEYS[1]) end" 1 $a"#,
    ] {
        let (mut gateways, [heavy, same, other]) = gateways().with_clients();
        let before = terms(&gateways);
        let lines = [endless, "GET $a", "INCR $z", "SET $a whole; INCR $z"];
        let [endless, get, increment, first] =
            lines.map(|line| with_keys(&gateways, line).replace("; ", "\r\n"));
        assert_eq!(gateways.say(other, &first), "+OK :1");
        gateways.ask_and_pass(heavy, &endless, 10);
        gateways.ask(same, &get);
        gateways.ask_and_pass(other, &increment, 20);
        assert_eq!([heavy, same, other].map(|client| gateways.heard(client)), ["", "", ":2"]);
        assert!(gateways.hear_all(heavy).starts_with("-ERR Script exceeded the limit"));
        assert_eq!(gateways.heard(same), "$5 whole");
        gateways.pass(100);
        assert_eq!(terms(&gateways), before);
        gateways.cluster.assert_replicas_agree();
    }
}

#[test]
fn a_call_that_outlasts_the_patience_of_its_node_is_answered() {
    let (mut gateways, [heavy, writer, reader]) = gateways().with_clients();
    gateways.cluster.set_limits(Limits { time_slice_work: 2_000, ..LIMITS });
    let script = r#"EVAL "for i = 1, 3e6 do end return redis.call('incr', KEYS[1])" 1 $a"#;
    for _ in 0..9 {
        gateways.ask(heavy, &with_keys(&gateways, script));
    }
    gateways.pass(100);
    gateways.ask(writer, &with_keys(&gateways, "INCR $a"));
    gateways.ask_and_pass(reader, &with_keys(&gateways, "EXISTS $a"), 5_500);
    assert_eq!(gateways.heard(writer), "");
    gateways.settle();
    let heard = [heavy, writer, reader].map(|client| gateways.heard(client));
    assert_eq!(heard, [":1 :2 :3 :4 :5 :6 :7 :8 :9", ":10", ":1"]);
}

#[test]
fn others_are_served_while_a_library_is_loaded() {
    let (mut gateways, [loader, other]) = Gateways::new(1, true).with_clients();
    gateways.say(other, "SET key value");
    let library = r"#!lua name=slow\nfor i = 1, 2e7 do end redis.register_function('f', function() return 7 end)";
    gateways.ask(loader, &format!("FUNCTION LOAD \"{library}\"\r\nFCALL f 0"));
    gateways.ask_and_pass(other, "GET key", 10);
    assert_eq!([loader, other].map(|client| gateways.heard(client)), ["", "$5 value"]);
    assert_eq!(gateways.hear_all(loader), "$4 slow :7");
}

#[test]
fn reads_are_answered_between_long_calls() {
    let (mut gateways, [writer, reader]) = gateways().with_clients();
    let source = r#"EVAL "for i = 1, 300000 do end return redis.call('incr', KEYS[1])" 1 $a"#;
    let script = with_keys(&gateways, source);
    let writers: Vec<_> = (3..9).map(|client| gateways.connect(client)).chain([writer]).collect();
    for &writer in &writers {
        gateways.ask_and_pass(writer, &script, 3);
    }
    gateways.ask(reader, &with_keys(&gateways, "GET $a"));
    for _ in 0..12 {
        gateways.ask(writer, &script);
    }
    gateways.settle();
    let read: u32 =
        gateways.heard(reader).split(' ').nth(1).expect("a value").parse().expect("a number");
    assert!(read <= 8, "the read waited for {read} scripts");
}

#[test]
fn a_leader_that_dies_in_a_call_leaves_it_to_the_others() {
    let (mut gateways, client) = gateways().with_client();
    let script = r#"EVAL "redis.call('incr', KEYS[1]) for i = 1, 2e6 do end return redis.call('incr', KEYS[1])" 1 $z"#;
    gateways.ask_and_pass(client, &with_keys(&gateways, script), 20);
    let group = gateways.cluster.group_of(&with_keys(&gateways, "$z"));
    let leader = gateways.cluster.leader(group).expect("it has one");
    assert_ne!(leader, gateways.first.topology().node);
    gateways.crash(leader);
    assert_eq!(gateways.hear_all(client), ":2");
    play(&mut gateways, "1 GET $z => $1 2");
}

#[test]
fn a_transaction_whose_reply_fits_no_frame_runs_once() {
    let (mut gateways, client) = Gateways::new(1, true).with_client();
    for (key, size) in [("a", 1_000_000), ("b", 950_000), ("c", 1_000_000), ("d", 1_000_000)] {
        gateways.say(client, &format!("SETRANGE {{u}}{key} {} x", size - 1));
    }
    let commands = "GETSET {u}a y\r\nMULTI\r\nINCR {u}visits\r\nGET {u}b\r\nMGET {u}c {u}d\r\nEXEC";
    let replies = gateways.say(client, commands);
    let (_, exec) = replies.rsplit_once("+QUEUED ").expect("all were queued");
    assert!(exec.starts_with("*3 :1"), "{exec:.100}");
    assert_eq!(gateways.say(client, "GET {u}visits"), "$1 1");
}

#[test]
fn a_short_log_that_is_long_to_replay_gets_a_snapshot() {
    let (mut gateways, client) = gateways().with_client();
    let mut snapshots_after = |steps: u32| {
        let call = format!(r#"EVAL "for i = 1, {steps} do end redis.call('incr', 'a')" 1 a"#);
        for _ in 0..25 {
            assert_eq!(gateways.say(client, &call), "$-1");
        }
        gateways.pass(50);
        gateways.cluster.groups().iter().filter(|(_, it)| it.snapshot_index.0 > 0).count()
    };
    assert_eq!(snapshots_after(1), 0);
    assert_eq!(snapshots_after(2_000_000), 3, "one on each replica of its group");
}
