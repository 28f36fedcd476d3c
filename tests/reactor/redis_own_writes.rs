//! A caching client reads its own writes: their invalidations precede its next reply, whichever node leads.

use sunstar::base::{ConnectionId, NodeId};

use super::gateways::Gateways;

/// One key of each group.
const KEYS: [&str; 3] = ["a", "b", "c"];

const ALL: &str = ">2 $10 invalidate _";

fn told(key: &str) -> String {
    format!(">2 $10 invalidate *1 $1 {key}")
}

fn open(options: &str) -> (Gateways, ConnectionId) {
    let mut gateways = Gateways::atomic(3);
    let leader = |key: &str| gateways.cluster.leader(gateways.cluster.group_of(key));
    assert!(KEYS.iter().any(|key| leader(key) != Some(NodeId(1))), "another node leads some");
    let client = gateways.connect(1);
    gateways.say(client, &format!("HELLO 3\r\nCLIENT TRACKING ON {options}"));
    gateways.hear(client);
    (gateways, client)
}

/// Sends commands that are separated by `|`.
fn say(gateways: &mut Gateways, client: ConnectionId, commands: &str) -> String {
    gateways.say(client, &commands.replace('|', "\r\n"))
}

/// Has the client cache all keys.
fn cache(gateways: &mut Gateways, client: ConnectionId) {
    gateways.say(client, "MSET a 1 b 1 c 1");
    gateways.hear(client);
    // Only OPTIN accepts the first command.
    assert!(say(gateways, client, "CLIENT CACHING YES|MGET a b c").ends_with("*3 $1 1 $1 1 $1 1"));
}

#[test]
fn a_write_is_followed_by_exactly_its_invalidation() {
    for options in ["", "BCAST", "OPTIN"] {
        let (mut gateways, client) = open(options);
        for (commands, replies) in [
            ("SET @ 2", "+OK !"),
            ("SET @ 2|PING", "+OK ! +PONG"),
            ("SET @ 2|GET @", "+OK ! $1 2"),
            ("GET @|SET @ 2|PING", "$1 1 +OK ! +PONG"),
            ("SETNX @ 2|PING", ":0 +PONG"),
            ("MULTI|INCR @|EXEC|PING", "+OK +QUEUED *1 :2 ! +PONG"),
            ("MULTI|INCR @|PING|EXEC|PING", "+OK +QUEUED +QUEUED *2 :2 +PONG ! +PONG"),
            ("EVAL \"return redis.call('incr', '@')\" 1 @|PING", ":2 ! +PONG"),
        ] {
            for key in KEYS {
                cache(&mut gateways, client);
                let heard = say(&mut gateways, client, &commands.replace('@', key));
                assert_eq!(heard, replies.replace('!', &told(key)), "{options}: {commands}");
                assert_eq!(gateways.hear(client), "", "{options}: {commands}");
            }
        }
    }
}

#[test]
fn work_across_groups_is_invalidated_before_the_next_reply() {
    let (mut gateways, client) = open("");
    let session = gateways.open_session(client);
    for (commands, is_by_key) in [
        ("MSET a 2 b 2 c 2", true),
        ("SET a 2|SET b 2|SET c 2", true),
        ("MULTI|INCR a|INCR b|INCR c|EXEC", true),
        ("EVAL \"for _, key in ipairs(ARGV) do redis.call('incr', key) end\" 0 a b c", true),
        (&format!("ONCE a {session} 1 DEL a b c"), true),
        ("FLUSHALL", false),
        ("SWAPDB 0 1", false),
    ] {
        cache(&mut gateways, client);
        let heard = say(&mut gateways, client, &format!("{commands}|PING"));
        assert!(heard.ends_with("+PONG"), "{commands}: {heard}");
        assert_eq!(heard.contains(ALL), !is_by_key, "{commands}: {heard}");
        let names_all = KEYS.iter().all(|key| heard.contains(&format!("$1 {key}")));
        assert!(names_all || !is_by_key, "{commands}: {heard}");
        assert_eq!(gateways.hear(client), "", "{commands}");
    }
}

#[test]
fn a_blocking_pop_is_invalidated_before_the_next_reply() {
    let (mut gateways, client) = open("");
    for (key, keys) in KEYS.into_iter().flat_map(|key| [(key, key), (key, "a b c")]) {
        assert_eq!(say(&mut gateways, client, &format!("RPUSH {key} x|LLEN {key}")), ":1 :1");
        let heard = say(&mut gateways, client, &format!("BLPOP {keys} 0|PING"));
        assert!(heard.contains(&told(key)) && heard.ends_with("+PONG"), "{heard}");
    }
}

#[test]
fn noloop_hears_only_of_its_flushes() {
    let (mut gateways, client) = open("NOLOOP");
    cache(&mut gateways, client);
    assert_eq!(say(&mut gateways, client, "SET a 2|MSET a 3 b 3 c 3|PING"), "+OK +OK +PONG");
    let heard = say(&mut gateways, client, "FLUSHALL|PING");
    assert!(heard.contains(ALL) && heard.ends_with("+PONG"), "{heard}");
    assert_eq!(gateways.hear(client), "");
}

#[test]
fn a_replica_that_does_not_answer_costs_the_client_its_copies() {
    let (mut gateways, client) = open("");
    gateways.lost = Some(b"sunstar:barrier");
    assert_eq!(say(&mut gateways, client, "SET a 2|PING"), format!("+OK {ALL} +PONG"));
    let plain = gateways.connect(2);
    assert_eq!(gateways.say_briefly(plain, "SET a 3"), "+OK", "others wait for no replica");
}

#[test]
fn a_transaction_with_a_keyless_command_tracks_its_reads() {
    let (mut gateways, client) = open("");
    assert_eq!(
        say(&mut gateways, client, "MULTI|PING|GET a|EXEC"),
        "+OK +QUEUED +QUEUED *2 +PONG _"
    );
    assert_eq!(gateways.say(client, "SET a 1"), format!("+OK {}", told("a")));
}
