//! Large replies of transactions across groups stay out of the log. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ClusterVersion, ConnectionId};

use super::across_pipelines::lines;
use super::rivals::{QUIET, Repeater, multi, repeat, three_groups};
use crate::front_door::Door;

/// Sets `count` keys with each of the tags to `bytes` bytes, and returns the `GET`s for them.
fn fill(door: &mut Door, client: ConnectionId, tags: &str, count: usize, bytes: usize) -> String {
    let key = |number: usize| format!("{{{}}}{number}", &tags[number % tags.len()..][..1]);
    let numbers = 0..count * tags.len();
    let writes = lines(numbers.clone(), |it| format!("SETRANGE {} {} x", key(it), bytes - 1));
    door.call(client, &writes);
    door.frames.clear();
    lines(numbers, |it| format!("GET {}", key(it)))
}

#[test]
fn a_large_reply_is_not_sent_to_the_primary_slot() {
    for version in [ClusterVersion::FIFTH, ClusterVersion::SIXTH, ClusterVersion::SEVENTH] {
        // The receipt of one group is too large, or only their sum.
        for (tags, bytes) in [("b", 1_500_000), ("bc", 800_000)] {
            let (mut door, client) = Door::atomic_of(3, version).with_client();
            let reads = fill(&mut door, client, tags, 1, bytes);
            let reply = door.call(client, &multi(&format!("INCR a; {reads}; INCR b")));
            assert_eq!(reply.matches(&format!("${bytes} ")).count(), tags.len());
            assert!(door.frames.len() < 20_000, "{version:?}, {tags}: {}", door.frames.len());
            assert_eq!(door.call(client, "MGET a b"), "*2 $1 1 $1 1");
        }
    }
}

#[test]
fn nobody_waits_while_a_large_reply_travels() {
    for tag in ["a", "b"] {
        let (mut door, [client, other]) = three_groups().with_clients_at([1, 1]);
        let reads = fill(&mut door, client, tag, 1, 1_500_000);
        door.lost = Some(b"\0ASK");
        door.ask(client, &multi(&format!("INCR a; {reads}; INCR b")));
        assert_eq!(door.say_within(other, "MSET {a}other 1 {b}other 1", 2 * QUIET), "+OK");
        assert!(door.heard(client).ends_with("+QUEUED"), "{tag}");
        let elsewhere = door.connect_to(2);
        assert_eq!(door.say_briefly(elsewhere, "INCR a\r\nINCR b"), ":1 :1");
    }
}

#[test]
fn a_large_reply_keeps_its_place_in_a_pipeline() {
    let (mut door, [client]) = three_groups().with_clients_at([1]);
    fill(&mut door, client, "c", 1, 1_500_000);
    let reply = door.call(client, "MSET a 1 b 1\r\nMGET {c}0 a b\r\nMSET a 2 b 2\r\nMGET a b");
    assert!(reply.ends_with("x $1 1 $1 1 +OK *2 $1 2 $1 2"));
    assert!(door.frames.len() < 20_000, "{}", door.frames.len());
}

#[test]
fn watches_and_pops_work_with_large_replies() {
    let (mut door, [client, other]) = three_groups().with_clients_at([1, 2]);
    let exec = multi(&format!("INCR a; {}", fill(&mut door, client, "b", 1, 1_500_000)));
    for (between, end) in [("GET c", "x"), ("INCR c", "*-1")] {
        door.call(client, "WATCH c");
        door.call(other, between);
        assert!(door.call(client, &exec).ends_with(end), "{between}");
    }
    for pop in ["BLPOP {a}list {b}list 0", "BLMOVE {b}list {a}list LEFT LEFT 0"] {
        door.call(other, "EVAL \"redis.call('rpush', KEYS[1], ('x'):rep(1500000), 1)\" 1 {b}list");
        assert!(door.call(client, pop).len() > 1_500_000, "{pop}");
        assert_eq!(door.call(other, "LPOP {b}list 2\r\nGET a"), "*1 $1 1 $1 1");
    }
}

#[test]
fn many_values_share_their_reads() {
    let (mut door, [client]) = three_groups().with_clients_at([1]);
    let reads = fill(&mut door, client, "abc", 100, 12_000);
    let began = door.now_ms();
    let reply = door.call(client, &multi(&format!("INCR a; {reads}")));
    assert_eq!(reply.matches("$12000 ").count(), 300);
    assert!(door.frames.len() < 200_000, "{}", door.frames.len());
    assert!(door.now_ms() - began < 100, "{} rounds", door.now_ms() - began);
}

#[test]
fn large_values_that_keep_changing_are_locked_together() {
    let (mut door, [client]) = three_groups().with_clients_at([1]);
    let reads = fill(&mut door, client, "b", 20, 300_000);
    let writes = (0..60).map(|number| format!("APPEND {{b}}{} y", number / 3));
    let mut all: Vec<_> = writes.map(|it| Repeater::start(&mut door, 2, &it)).collect();
    door.frames.clear();
    door.ask(client, &multi(&format!("INCR a; {reads}")));
    repeat(&mut door, &mut all, 150);
    assert!(door.heard(client).len() > 6_000_000);
    let fetches = door.count_sent(b"\0FETCH");
    assert!(fetches <= 4 * 21, "{fetches}");
}
