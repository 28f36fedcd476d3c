//! Pipelines that mix reads and writes: how many frames they take, and that they keep their order.

use std::fmt::Write as _;

use super::*;

const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";

/// A client that has set `k` to 0.
fn harness_with_key() -> (Harness, ConnectionId) {
    let (mut env, client) = Harness::with_client();
    assert_eq!(env.send(client, "SET k 0\r\n"), "+OK\r\n");
    env.cluster.write_frames = 0;
    (env, client)
}

fn frame_counts(env: &Harness) -> (u64, u64) {
    (env.cluster.write_frames, env.cluster.read_frames)
}

fn concat_numbered_texts(count: u32, text: impl Fn(u32) -> String) -> String {
    (1..=count).map(text).collect()
}

#[test]
fn reads_behind_writes_share_their_frames() {
    let (mut env, client) = harness_with_key();
    let replies = env.send(client, &"INCR k\r\nGET k\r\n".repeat(2_000));
    let pair = |n: u32| format!(":{n}\r\n{}", bulk(&n.to_string()));
    assert_eq!(replies, concat_numbered_texts(2_000, pair));
    assert_eq!(frame_counts(&env), (18, 0));
    assert_eq!(env.send(client, "DEL k\r\nGET k\r\n"), ":1\r\n$-1\r\n");
    env.check_contains(client, "INFO stats\r\n", "keyspace_hits:2000\r\nkeyspace_misses:1\r\n");
}

#[test]
fn writes_behind_reads_wait_once() {
    let (mut env, client) = harness_with_key();
    let replies = env.send(client, &"GET k\r\nINCR k\r\n".repeat(2_000));
    let pair = |n: u32| format!("{}:{n}\r\n", bulk(&(n - 1).to_string()));
    assert_eq!(replies, concat_numbered_texts(2_000, pair));
    assert_eq!(frame_counts(&env), (17, 1));
    env.send(client, "GET k\r\n");
    assert_eq!(frame_counts(&env), (17, 2), "a lone read stays out of the log");

    let replies =
        env.send(client, &concat_numbered_texts(2_000, |n| format!("GET k{n}\r\nINCR k{n}\r\n")));
    assert_eq!(replies, "$-1\r\n:1\r\n".repeat(2_000));
    let (writes, reads) = frame_counts(&env);
    assert!(writes <= 17 + 3 * 17 && reads == 3, "{writes} and {reads} frames to three groups");
}

#[test]
fn reads_are_not_logged_unless_that_saves_a_round_trip() {
    let (mut env, client) = harness_with_key();
    env.send(client, &"SET a 1\r\nGET b\r\n".repeat(100));
    assert_eq!(env.cluster.logged_reads, 0);
    env.send(client, &format!("GET k\r\nINCR k\r\n{}", "GET b\r\n".repeat(1_000)));
    assert_eq!(env.cluster.logged_reads, 128, "one batch expects writes in vain");
}

#[test]
fn large_values_and_tracked_keys_are_read_outside_the_log() {
    let (mut env, client) = harness_with_key();
    let value = "x".repeat(5_000);
    for _ in 0..3 {
        let replies = env.send(client, &format!("SET k {value}\r\nGET k\r\n"));
        assert_eq!(replies, format!("+OK\r\n{}", bulk(&value)));
    }
    assert_eq!(env.cluster.logged_reads, 1, "only before the size was known");
    let tracker = env.connect(2);
    env.send(tracker, "HELLO 3\r\nCLIENT TRACKING ON\r\nSET k 1\r\nGET k\r\n");
    assert_eq!(env.cluster.logged_reads, 1);
}

#[test]
fn readonly_logs_reads_only_behind_writes() {
    let (mut env, client) = harness_with_key();
    let replies = env.send(client, "READONLY\r\nGET k\r\nINCR k\r\nGET k\r\nGET b\r\n");
    assert_eq!(replies, "+OK\r\n$1\r\n0\r\n:1\r\n$1\r\n1\r\n$-1\r\n");
    assert_eq!(env.cluster.logged_reads, 1);
}

#[test]
fn nothing_is_logged_while_writes_are_paused() {
    let (mut env, client) = harness_with_key();
    let operator = env.connect(2);
    env.is_partitioned = true;
    env.send(client, &format!("{}GET k\r\n", "INCR k\r\nGET k\r\n".repeat(16)));
    assert_eq!(env.send(operator, "CLIENT PAUSE 60000 WRITE\r\n"), "+OK\r\n");
    env.heal_partition();
    assert!(env.take_replies(client).ends_with(&bulk("16").repeat(2)));
    assert_eq!(frame_counts(&env), (1, 1));
}

#[test]
fn reads_are_answered_when_the_disk_is_full() {
    let (mut env, client) = harness_with_key();
    env.cluster.faults.disks_full = true;
    let replies = env.send(client, &"INCR k\r\nPING\r\nGET k\r\n".repeat(100));
    let full = "-MISCONF Errors writing to the AOF file: No space left on device\r\n";
    assert_eq!(replies, format!("{full}+PONG\r\n$1\r\n0\r\n").repeat(100));
}

#[test]
fn reads_and_deletes_work_in_order_when_memory_is_full() {
    let (mut env, client) = harness_with_key();
    env.cluster.memory_full = true;
    let input = "INCR k\r\nGET k\r\nDEL k\r\nGET k\r\nSET k 1\r\n";
    assert_eq!(env.send(client, input), format!("{OOM}$1\r\n0\r\n:1\r\n$-1\r\n{OOM}"));
    env.gateway.on_input(client, input.as_bytes(), env.now);
    env.gateway.on_close(client);
    env.run_until_idle();
    assert_eq!(env.gateway.cx.connections.len(), 0, "the fallback ends without its client too");
}

#[test]
fn a_refusal_names_a_node_while_it_lacks_ram() {
    let (mut env, client) = harness_with_key();
    env.cluster.memory_full = true;
    env.gateway.set_node_lacking_ram(Some(NodeId(2)));
    let replies = env.send(client, "INCR k\r\nGET k\r\n");
    assert!(replies.starts_with(&format!("{} Node n2 is near", OOM.trim_end())), "{replies}");
    assert!(replies.ends_with("delete keys.\r\n$1\r\n0\r\n"), "{replies}");
    env.gateway.set_node_lacking_ram(None);
    assert_eq!(env.send(client, "INCR k\r\n"), OOM);
}

#[test]
fn a_refused_read_is_not_repeated_behind_a_later_write() {
    let (mut env, client) = harness_with_key();
    env.cluster.memory_full = true;
    // The large `SET` fills its request frame, so `DEL` is sent in a separate one, which a full server still accepts.
    let value = "x".repeat(1 << 20);
    let input = format!("INCR k\r\nGET k\r\n{}DEL k\r\n", encode(&["SET", "k", &value]));
    let expected = format!("{OOM}-TRYAGAIN the servers are overloaded\r\n{OOM}:1\r\n");
    assert_eq!(env.send(client, &input), expected);
}

#[test]
fn a_read_never_reports_an_unknown_outcome() {
    let (mut env, client) = harness_with_key();
    env.is_partitioned = true;
    env.send(client, &"INCR k\r\nGET k\r\n".repeat(2));
    env.tick_after(Micros::from_secs(5));
    env.heal_partition();
    let unknown = "-UNCERTAIN outcome unknown\r\n";
    let down = "-CLUSTERDOWN The cluster is down: no answer in time: has a node, its disk or the network stalled?\r\n";
    assert_eq!(env.take_replies(client), format!("{unknown}{down}{unknown}$1\r\n2\r\n"));
}

#[test]
fn order_holds_while_slots_move_and_sessions_end() {
    for seed in 0..20 {
        let faults = Faults {
            refused: 5,
            leader_changes: 5,
            sessions_end: 5,
            slots_move: 40,
            replies_full: 3,
            owner_unsaid: 2,
            ..Faults::default()
        };
        let mut env = Harness::new(faults);
        env.cluster.random.seed(seed);
        let mut random = fastrand::Rng::with_seed(seed);
        let expected = [1, 2].map(|id| {
            let (mut input, mut expected, mut counts) = (String::new(), String::new(), [0; 2]);
            for _ in 0..150 {
                let tag = random.usize(..2);
                let name = if random.bool() || counts[tag] == 0 {
                    counts[tag] += 1;
                    write!(expected, ":{}\r\n", counts[tag]).expect("a string");
                    "INCR"
                } else {
                    expected.push_str(&bulk(&counts[tag].to_string()));
                    "GET"
                };
                write!(input, "{name} {{{tag}}}{id}\r\n").expect("a string");
            }
            let client = env.connect(id);
            env.gateway.on_input(client, input.as_bytes(), env.now);
            (client, expected)
        });
        env.run_until_idle();
        for (client, expected) in expected {
            assert_eq!(env.take_replies(client), expected, "seed {seed}");
        }
    }
}

#[test]
fn abandoned_reads_are_answered_once_and_before_the_next_write() {
    for seed in 0..10 {
        let faults =
            Faults { leader_changes: 5, slots_move: 20, replies_full: 1, ..Faults::default() };
        let mut env = Harness::new(faults);
        env.cluster.random.seed(seed);
        let (client, mut input, mut expected) = (env.connect(1), String::new(), String::new());
        for round in 0..3 {
            input += &concat_numbered_texts(7, |n| format!("SET k{n} {round}.{n}\r\n"));
            input += &concat_numbered_texts(7, |n| format!("GET k{n}\r\n")).repeat(100);
            expected += &"+OK\r\n".repeat(7);
            expected += &concat_numbered_texts(7, |n| bulk(&format!("{round}.{n}"))).repeat(100);
        }
        assert_eq!(env.send(client, &input), expected, "seed {seed}");
    }
}
