//! Tests that large and long-running commands run once, atomically, and without blocking other groups.

use sunstar::base::{ClusterVersion, GroupId, Term};
use sunstar::kv::Limits;

use super::front_door::Door;
use super::redis_databases::{play, with_keys};

/// Execution limits under which an endless script runs for 200 time slices.
const LIMITS: Limits = Limits { work_max: 4_000_000, time_slice_work: 20_000, ..Limits::STANDARD };

fn door() -> Door {
    let mut door = Door::new(3, true);
    door.cluster.set_limits(LIMITS);
    door
}

fn terms(door: &Door) -> Vec<(GroupId, Term)> {
    door.cluster.groups().iter().map(|(_, status)| (status.group, status.term)).collect()
}

#[test]
fn another_group_answers_while_a_call_runs() {
    for endless in [
        r#"EVAL "redis.call('set', KEYS[1], 'half') while true do end" 1 $a"#,
        r#"EVAL_RO "while true do redis.call('get', KEYS[1]) end" 1 $a"#,
    ] {
        let (mut door, [heavy, same, other]) = door().with_clients();
        let before = terms(&door);
        let lines = [endless, "GET $a", "INCR $z", "SET $a whole; INCR $z"];
        let [endless, get, increment, first] =
            lines.map(|line| with_keys(&door, line).replace("; ", "\r\n"));
        assert_eq!(door.say(other, &first), "+OK :1");
        door.ask_and_pass(heavy, &endless, 10);
        door.ask(same, &get);
        door.ask_and_pass(other, &increment, 20);
        assert_eq!([heavy, same, other].map(|client| door.heard(client)), ["", "", ":2"]);
        assert!(door.hear_all(heavy).starts_with("-ERR Script exceeded the limit"));
        assert_eq!(door.heard(same), "$5 whole");
        door.pass(100);
        assert_eq!(terms(&door), before);
        door.cluster.assert_replicas_agree();
    }
}

#[test]
fn a_call_that_outlasts_the_patience_of_its_node_is_answered() {
    let (mut door, [heavy, writer, reader]) = door().with_clients();
    door.cluster.set_limits(Limits { time_slice_work: 2_000, ..LIMITS });
    let script = r#"EVAL "for i = 1, 3e6 do end return redis.call('incr', KEYS[1])" 1 $a"#;
    for _ in 0..9 {
        door.ask(heavy, &with_keys(&door, script));
    }
    door.pass(100);
    door.ask(writer, &with_keys(&door, "INCR $a"));
    door.ask_and_pass(reader, &with_keys(&door, "EXISTS $a"), 5_500);
    assert_eq!(door.heard(writer), "");
    door.settle();
    let heard = [heavy, writer, reader].map(|client| door.heard(client));
    assert_eq!(heard, [":1 :2 :3 :4 :5 :6 :7 :8 :9", ":10", ":1"]);
}

#[test]
fn others_are_served_while_a_library_is_loaded() {
    let (mut door, [loader, other]) = Door::new(1, true).with_clients();
    door.say(other, "SET key value");
    let library = r"#!lua name=slow\nfor i = 1, 2e7 do end redis.register_function('f', function() return 7 end)";
    door.ask(loader, &format!("FUNCTION LOAD \"{library}\"\r\nFCALL f 0"));
    door.ask_and_pass(other, "GET key", 10);
    assert_eq!([loader, other].map(|client| door.heard(client)), ["", "$5 value"]);
    assert_eq!(door.hear_all(loader), "$4 slow :7");
}

#[test]
fn reads_are_answered_between_long_calls() {
    let (mut door, [writer, reader]) = door().with_clients();
    let source = r#"EVAL "for i = 1, 300000 do end return redis.call('incr', KEYS[1])" 1 $a"#;
    let script = with_keys(&door, source);
    let writers: Vec<_> = (3..9).map(|client| door.connect(client)).chain([writer]).collect();
    for &writer in &writers {
        door.ask_and_pass(writer, &script, 3);
    }
    door.ask(reader, &with_keys(&door, "GET $a"));
    for _ in 0..12 {
        door.ask(writer, &script);
    }
    door.settle();
    let read: u32 =
        door.heard(reader).split(' ').nth(1).expect("a value").parse().expect("a number");
    assert!(read <= 8, "the read waited for {read} scripts");
}

#[test]
fn a_leader_that_dies_in_a_call_leaves_it_to_the_others() {
    let (mut door, client) = door().with_client();
    let script = r#"EVAL "redis.call('incr', KEYS[1]) for i = 1, 2e6 do end return redis.call('incr', KEYS[1])" 1 $z"#;
    door.ask_and_pass(client, &with_keys(&door, script), 20);
    let group = door.cluster.group_of(&with_keys(&door, "$z"));
    let leader = door.cluster.leader(group).expect("it has one");
    assert_ne!(leader, door.gateway.topology().node);
    door.crash(leader);
    assert_eq!(door.hear_all(client), ":2");
    play(&mut door, "1 GET $z => $1 2");
}

#[test]
fn a_transaction_whose_reply_fits_no_frame_runs_once() {
    let cases = [(ClusterVersion::THIRD, "-UNCERTAIN"), (ClusterVersion::FOURTH, "*3 :1")];
    for (version, start) in cases {
        let (mut door, client) = Door::of_version(1, true, version).with_client();
        for (key, size) in [("a", 1_000_000), ("b", 950_000), ("c", 1_000_000), ("d", 1_000_000)] {
            door.say(client, &format!("SETRANGE {{u}}{key} {} x", size - 1));
        }
        let commands =
            "GETSET {u}a y\r\nMULTI\r\nINCR {u}visits\r\nGET {u}b\r\nMGET {u}c {u}d\r\nEXEC";
        let replies = door.say(client, commands);
        let (_, exec) = replies.rsplit_once("+QUEUED ").expect("all were queued");
        assert!(exec.starts_with(start), "{exec:.100}");
        assert_eq!(door.say(client, "GET {u}visits"), "$1 1");
    }
}

#[test]
fn a_short_log_that_is_long_to_replay_gets_a_snapshot() {
    let (mut door, client) = door().with_client();
    let mut snapshots_after = |steps: u32| {
        let call = format!(r#"EVAL "for i = 1, {steps} do end redis.call('incr', 'a')" 1 a"#);
        for _ in 0..25 {
            assert_eq!(door.say(client, &call), "$-1");
        }
        door.pass(50);
        door.cluster.groups().iter().filter(|(_, it)| it.snapshot_index.0 > 0).count()
    };
    assert_eq!(snapshots_after(1), 0);
    assert_eq!(snapshots_after(2_000_000), 3, "one on each replica of its group");
}
