//! Work on the whole keyspace in a cluster of version 4, whose groups would leave out a large write after its commit.

use sunstar::base::{ClusterVersion, ConnectionId};

use crate::gateways::Gateways;

const REFUSAL: &str = "-ERR before cluster version 5";

/// A client that has run `body` for each `i` below 501, in the slot of `b`.
fn filled(body: &str) -> (Gateways, ConnectionId) {
    let (mut gateways, client) = Gateways::atomic_of(3, ClusterVersion::FOURTH).with_client();
    for number in 0..501 {
        let script = format!("EVAL \"local i, t = ARGV[1], {{}} {body}\" 1 b {number}");
        assert_eq!(gateways.say(client, &script), "$-1");
    }
    (gateways, client)
}

#[test]
fn small_work_is_atomic() {
    let (mut gateways, client) = Gateways::atomic_of(3, ClusterVersion::FOURTH).with_client();
    gateways.say(client, "SELECT 2\r\nRPUSH b x y z");
    let commands = "MULTI\r\nSET a 1\r\nLTRIM b 1 2\r\nRENAME b c\r\nLLEN c\r\nDBSIZE\r\nFLUSHDB\r\nSET b 1\r\nEXEC\r\n\
         KEYS *\r\nFLUSHALL\r\nGET b";
    let heard = gateways.say(client, commands);
    assert!(heard.ends_with("*7 +OK +OK +OK :2 :2 +OK +OK *1 $1 b +OK $-1"), "{heard}");
    assert_eq!(gateways.first.cross_group_totals().committed, 2);
}

#[test]
fn a_large_flush_works_by_itself_and_is_refused_in_a_transaction() {
    let body = "for j = 1, 2000, 2 do t[j], t[j + 1] = '{b}' .. i .. ':' .. j, '' end redis.call('mset', unpack(t))";
    let (mut gateways, client) = filled(body);
    let heard = gateways.say(client, "MULTI\r\nSET a 1\r\nFLUSHALL\r\nEXEC");
    assert!(heard.contains(REFUSAL), "{heard}");
    let script = "SWAPDB 0 1 => +OK
         SET {b}other 1 => +OK
         FLUSHDB => +OK
         DBSIZE => :0
         SELECT 1 => +OK
         DBSIZE => :501000
         SWAPDB 0 1 => +OK
         FLUSHALL => +OK
         SELECT 0 => +OK
         DBSIZE => :0";
    gateways.script(client, script);
}

#[test]
fn a_large_write_beside_a_keyspace_command_is_refused_and_loses_nothing() {
    let (mut gateways, client) =
        filled("for j = 1, 1000 do t[j] = 'x' end redis.call('rpush', 'b', unpack(t))");
    for write in ["RENAME b c", "LREM b 0 x"] {
        let heard = gateways.say(client, &format!("MULTI\r\nSET a 1\r\nDBSIZE\r\n{write}\r\nEXEC"));
        assert!(heard.contains(REFUSAL), "{write}: {heard}");
        assert_eq!(gateways.say(client, "LLEN b\r\nEXISTS a c"), ":501000 :0");
    }
    let heard = gateways.say(client, "MULTI\r\nSET a 1\r\nDBSIZE\r\nRPUSH b y\r\nEXEC\r\nLLEN b");
    assert!(heard.ends_with("*3 +OK :2 :501001 :501001"), "{heard}");
}
