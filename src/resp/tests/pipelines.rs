//! Pipelines that mix reads and writes: how many frames they take, and that they keep their order.

use std::fmt::Write as _;

use super::*;

const OOM: &str = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";

/// A client that has set `k` to 0.
fn harness_with_key() -> (Harness, ConnectionId) {
    let (mut door, client) = Harness::with_client();
    assert_eq!(door.send(client, "SET k 0\r\n"), "+OK\r\n");
    door.cluster.write_frames = 0;
    (door, client)
}

fn frame_counts(door: &Harness) -> (u64, u64) {
    (door.cluster.write_frames, door.cluster.read_frames)
}

fn numbered(count: u32, text: impl Fn(u32) -> String) -> String {
    (1..=count).map(text).collect()
}

#[test]
fn reads_behind_writes_share_their_frames() {
    let (mut door, client) = harness_with_key();
    let heard = door.send(client, &"INCR k\r\nGET k\r\n".repeat(2_000));
    assert_eq!(heard, numbered(2_000, |n| format!(":{n}\r\n{}", bulk(&n.to_string()))));
    assert_eq!(frame_counts(&door), (18, 0));
    assert_eq!(door.send(client, "DEL k\r\nGET k\r\n"), ":1\r\n$-1\r\n");
    door.check_contains(client, "INFO stats\r\n", "keyspace_hits:2000\r\nkeyspace_misses:1\r\n");
}

#[test]
fn writes_behind_reads_wait_once() {
    let (mut door, client) = harness_with_key();
    let heard = door.send(client, &"GET k\r\nINCR k\r\n".repeat(2_000));
    assert_eq!(heard, numbered(2_000, |n| format!("{}:{n}\r\n", bulk(&(n - 1).to_string()))));
    assert_eq!(frame_counts(&door), (17, 1));
    door.send(client, "GET k\r\n");
    assert_eq!(frame_counts(&door), (17, 2), "a lone read stays out of the log");

    let heard = door.send(client, &numbered(2_000, |n| format!("GET k{n}\r\nINCR k{n}\r\n")));
    assert_eq!(heard, "$-1\r\n:1\r\n".repeat(2_000));
    let (writes, reads) = frame_counts(&door);
    assert!(writes <= 17 + 3 * 17 && reads == 3, "{writes} and {reads} frames to three groups");
}

#[test]
fn reads_are_not_logged_unless_that_saves_a_round_trip() {
    let (mut door, client) = harness_with_key();
    door.send(client, &"SET a 1\r\nGET b\r\n".repeat(100));
    assert_eq!(door.cluster.logged_reads, 0);
    door.send(client, &format!("GET k\r\nINCR k\r\n{}", "GET b\r\n".repeat(1_000)));
    assert_eq!(door.cluster.logged_reads, 128, "one burst expects writes in vain");
}

#[test]
fn large_values_and_tracked_keys_are_read_outside_the_log() {
    let (mut door, client) = harness_with_key();
    let value = "x".repeat(5_000);
    for _ in 0..3 {
        let heard = door.send(client, &format!("SET k {value}\r\nGET k\r\n"));
        assert_eq!(heard, format!("+OK\r\n{}", bulk(&value)));
    }
    assert_eq!(door.cluster.logged_reads, 1, "only before the size was known");
    let tracker = door.connect(2);
    door.send(tracker, "HELLO 3\r\nCLIENT TRACKING ON\r\nSET k 1\r\nGET k\r\n");
    assert_eq!(door.cluster.logged_reads, 1);
}

#[test]
fn readonly_logs_reads_only_behind_writes() {
    let (mut door, client) = harness_with_key();
    let heard = door.send(client, "READONLY\r\nGET k\r\nINCR k\r\nGET k\r\nGET b\r\n");
    assert_eq!(heard, "+OK\r\n$1\r\n0\r\n:1\r\n$1\r\n1\r\n$-1\r\n");
    assert_eq!(door.cluster.logged_reads, 1);
}

#[test]
fn nothing_is_logged_while_writes_are_paused() {
    let (mut door, client) = harness_with_key();
    let operator = door.connect(2);
    door.is_partitioned = true;
    door.send(client, &format!("{}GET k\r\n", "INCR k\r\nGET k\r\n".repeat(16)));
    assert_eq!(door.send(operator, "CLIENT PAUSE 60000 WRITE\r\n"), "+OK\r\n");
    door.heal_partition();
    assert!(door.take_replies(client).ends_with(&bulk("16").repeat(2)));
    assert_eq!(frame_counts(&door), (1, 1));
}

#[test]
fn reads_are_answered_when_the_disk_is_full() {
    let (mut door, client) = harness_with_key();
    door.cluster.faults.disks_full = true;
    let heard = door.send(client, &"INCR k\r\nPING\r\nGET k\r\n".repeat(100));
    let full = "-MISCONF Errors writing to the AOF file: No space left on device\r\n";
    assert_eq!(heard, format!("{full}+PONG\r\n$1\r\n0\r\n").repeat(100));
}

#[test]
fn reads_and_deletes_work_in_order_when_memory_is_full() {
    let (mut door, client) = harness_with_key();
    door.cluster.memory_full = true;
    let said = "INCR k\r\nGET k\r\nDEL k\r\nGET k\r\nSET k 1\r\n";
    assert_eq!(door.send(client, said), format!("{OOM}$1\r\n0\r\n:1\r\n$-1\r\n{OOM}"));
    door.gateway.on_input(client, said.as_bytes(), door.now);
    door.gateway.on_close(client);
    door.run_until_idle();
    assert_eq!(door.gateway.cx.connections.len(), 0, "the fallback ends without its client too");
}

#[test]
fn a_refused_read_is_not_repeated_behind_a_later_write() {
    let (mut door, client) = harness_with_key();
    door.cluster.memory_full = true;
    // The large value fills a frame, so the delete has one of its own, which is accepted.
    let value = "x".repeat(1 << 20);
    let said = format!("INCR k\r\nGET k\r\n{}DEL k\r\n", encode(&["SET", "k", &value]));
    let expected = format!("{OOM}-TRYAGAIN the servers are overloaded\r\n{OOM}:1\r\n");
    assert_eq!(door.send(client, &said), expected);
}

#[test]
fn a_read_never_reports_an_unknown_outcome() {
    let (mut door, client) = harness_with_key();
    door.is_partitioned = true;
    door.send(client, &"INCR k\r\nGET k\r\n".repeat(2));
    door.tick_after(Micros::from_secs(5));
    door.heal_partition();
    let unknown = "-UNCERTAIN outcome unknown\r\n";
    let down = "-CLUSTERDOWN The cluster is down: no answer in time\r\n";
    assert_eq!(door.take_replies(client), format!("{unknown}{down}{unknown}$1\r\n2\r\n"));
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
        let mut door = Harness::new(faults);
        door.cluster.random.seed(seed);
        let mut random = fastrand::Rng::with_seed(seed);
        let expected = [1, 2].map(|id| {
            let (mut said, mut expected, mut counts) = (String::new(), String::new(), [0; 2]);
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
                write!(said, "{name} {{{tag}}}{id}\r\n").expect("a string");
            }
            let client = door.connect(id);
            door.gateway.on_input(client, said.as_bytes(), door.now);
            (client, expected)
        });
        door.run_until_idle();
        for (client, expected) in expected {
            assert_eq!(door.take_replies(client), expected, "seed {seed}");
        }
    }
}
