//! Large replies of transactions across groups stay out of the log. `a`, `b` and `c` belong to three groups.

use sunstar::base::ConnectionId;

use super::across_pipelines::lines;
use super::rivals::{QUIET, Repeater, multi, repeat, three_groups};
use crate::gateways::Gateways;

/// Sets `count` keys with each of the tags to `bytes` bytes, and returns the `GET`s for them.
fn fill(
    gateways: &mut Gateways,
    client: ConnectionId,
    tags: &str,
    count: usize,
    bytes: usize,
) -> String {
    let key = |number: usize| format!("{{{}}}{number}", &tags[number % tags.len()..][..1]);
    let numbers = 0..count * tags.len();
    let writes = lines(numbers.clone(), |it| format!("SETRANGE {} {} x", key(it), bytes - 1));
    gateways.call(client, &writes);
    gateways.frames.clear();
    lines(numbers, |it| format!("GET {}", key(it)))
}

#[test]
fn a_large_reply_is_not_sent_to_the_home_slot() {
    // The receipt of one group is too large, or only their sum.
    for (tags, bytes) in [("b", 1_500_000), ("bc", 800_000)] {
        let (mut gateways, client) = Gateways::atomic(1).with_client();
        let reads = fill(&mut gateways, client, tags, 1, bytes);
        let reply = gateways.call(client, &multi(&format!("INCR a; {reads}; INCR b")));
        assert_eq!(reply.matches(&format!("${bytes} ")).count(), tags.len());
        assert!(gateways.frames.len() < 20_000, "{tags}: {}", gateways.frames.len());
        assert_eq!(gateways.call(client, "MGET a b"), "*2 $1 1 $1 1");
    }
}

#[test]
fn nobody_waits_while_a_large_reply_travels() {
    for tag in ["a", "b"] {
        let (mut gateways, [client, other]) = three_groups().with_clients_at([1, 1]);
        let reads = fill(&mut gateways, client, tag, 1, 1_500_000);
        gateways.lost = Some(b"\0ASK");
        gateways.ask(client, &multi(&format!("INCR a; {reads}; INCR b")));
        assert_eq!(gateways.say_within(other, "MSET {a}other 1 {b}other 1", 2 * QUIET), "+OK");
        assert!(gateways.heard(client).ends_with("+QUEUED"), "{tag}");
        let elsewhere = gateways.connect_to(2);
        assert_eq!(gateways.say_briefly(elsewhere, "INCR a\r\nINCR b"), ":1 :1");
    }
}

#[test]
fn a_large_reply_keeps_its_place_in_a_pipeline() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    fill(&mut gateways, client, "c", 1, 1_500_000);
    let reply = gateways.call(client, "MSET a 1 b 1\r\nMGET {c}0 a b\r\nMSET a 2 b 2\r\nMGET a b");
    assert!(reply.ends_with("x $1 1 $1 1 +OK *2 $1 2 $1 2"));
    assert!(gateways.frames.len() < 20_000, "{}", gateways.frames.len());
}

#[test]
fn watches_and_pops_work_with_large_replies() {
    let (mut gateways, [client, other]) = three_groups().with_clients_at([1, 2]);
    let exec = multi(&format!("INCR a; {}", fill(&mut gateways, client, "b", 1, 1_500_000)));
    for (between, end) in [("GET c", "x"), ("INCR c", "*-1")] {
        gateways.call(client, "WATCH c");
        gateways.call(other, between);
        assert!(gateways.call(client, &exec).ends_with(end), "{between}");
    }
    for pop in ["BLPOP {a}list {b}list 0", "BLMOVE {b}list {a}list LEFT LEFT 0"] {
        gateways
            .call(other, "EVAL \"redis.call('rpush', KEYS[1], ('x'):rep(1500000), 1)\" 1 {b}list");
        assert!(gateways.call(client, pop).len() > 1_500_000, "{pop}");
        assert_eq!(gateways.call(other, "LPOP {b}list 2\r\nGET a"), "*1 $1 1 $1 1");
    }
}

#[test]
fn many_values_share_their_reads() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let reads = fill(&mut gateways, client, "abc", 100, 12_000);
    let began = gateways.now_ms();
    let reply = gateways.call(client, &multi(&format!("INCR a; {reads}")));
    assert_eq!(reply.matches("$12000 ").count(), 300);
    assert!(gateways.frames.len() < 200_000, "{}", gateways.frames.len());
    assert!(gateways.now_ms() - began < 100, "{} rounds", gateways.now_ms() - began);
}

#[test]
fn large_values_that_keep_changing_are_locked_together() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let reads = fill(&mut gateways, client, "b", 20, 300_000);
    let writes = (0..60).map(|number| format!("APPEND {{b}}{} y", number / 3));
    let mut all: Vec<_> = writes.map(|it| Repeater::start(&mut gateways, 2, &it)).collect();
    gateways.frames.clear();
    gateways.ask(client, &multi(&format!("INCR a; {reads}")));
    repeat(&mut gateways, &mut all, 150);
    assert!(gateways.heard(client).len() > 6_000_000);
    let fetches = gateways.count_sent(b"\0FETCH");
    assert!(fetches <= 4 * 21, "{fetches}");
}
