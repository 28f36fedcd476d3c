//! Keyspace events, and messages of transactions and scripts, with real replicas. The events are those of Redis 7.2.

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};

use super::gateways::Gateways;

const SUBSCRIBER: ConnectionId = ConnectionId(1);
const WRITER: ConnectionId = ConnectionId(2);

fn open(nodes: u64, setting: &str) -> Gateways {
    let mut gateways = Gateways::new(nodes, true);
    gateways.connect(SUBSCRIBER.0);
    gateways.connect(WRITER.0);
    gateways.say(SUBSCRIBER, "PSUBSCRIBE *");
    assert_eq!(
        gateways.say(WRITER, &format!("CONFIG SET notify-keyspace-events {setting}")),
        "+OK"
    );
    gateways
}

/// The channels and messages that follow from commands, which `;` separates.
fn events(gateways: &mut Gateways, commands: &str) -> String {
    gateways.say(WRITER, &commands.replace(';', "\r\n"));
    let heard = gateways.hear(SUBSCRIBER).replace("__keyevent@0__:", "").replace("{t}", "");
    let words = heard.split(' ').filter(|it| !it.starts_with(['*', '$']) && *it != "pmessage");
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn events_have_the_names_of_redis() {
    let mut gateways = open(1, "EAn");
    for line in "SET @a 1;INCR @a;APPEND @a 0;DEL @a;DEL @a => new a set a incrby a append a del a
        SET @a 1 PX 20;SETNX @a 2;LPUSH @a x => new a set a expire a expired a
        MSET @a 1 @a 2;RENAME @a @b => new a set a set a new b rename_from a rename_to b
        EXPIRE @b 9;GETEX @b PERSIST;PERSIST @b;EXPIRE @b 0 => expire b persist b del b
        SET @c EX;SET @c 1 IFEQ EX;DELEX @c IFEQ 2;DELIFEQ @c 1 => new c set c set c del c
        MSETEX 1 @c EX;MSETEX 1 @c 1 EX 99;INCREX @c EX 50 ENX => new c set c set c expire c incrby c
        INCREX @c PERSIST;INCREX @c UBOUND 0;INCREX @c EX 99 ENX;DELEX @c => incrby c persist c incrby c expire c del c
        RPUSH @l x;LTRIM @l 0 9;RPOPLPUSH @l @l => new l rpush l ltrim l lpush l rpop l
        LMOVE @l @m LEFT RIGHT;LMPOP 2 @l @m RIGHT => new m rpush m lpop l del l rpop m del m
        HSET @h f 1;HSET @h f 1;HDEL @h g;HDEL @h f => new h hset h hset h hdel h del h
        HSET @h f 1;HGETDEL @h FIELDS 1 g;HGETDEL @h FIELDS 2 f g => new h hset h hdel h del h
        HSETEX @h PX 20 FIELDS 2 f 1 g 2;HPERSIST @h FIELDS 1 g => new h hset h hexpire h hpersist h hexpired h
        HGETEX @h FIELDS 1 g;HPERSIST @h FIELDS 1 g;HPEXPIRE @h 20 FIELDS 1 g => hexpire h hexpired h del h
        HSETEX @h EX 0 FIELDS 1 f 1;HSET @h f 1;HEXPIRE @h 0 FIELDS 1 f => new h hset h hdel h del h new h hset h hdel h del h
        SADD @s x;SADD @s x;SMOVE @s @t x => new s sadd s srem s del s new t sadd t
        ZADD @z 1 incr;ZADD @z CH INCR 1 x;ZINTERSTORE @z 1 @no => new z zadd z zincr z del z
        MOVE @t 3 => __keyevent@3__:new t move_from t __keyevent@3__:move_to t
        SWAPDB 3 5;SELECT 5;PEXPIRE @t 20 => __keyevent@5__:expire t __keyevent@5__:expired t
        CONFIG SET notify-keyspace-events Kg;SET @a 1;DEL @a => __keyspace@5__:a del"
        .lines()
    {
        let (commands, expected) = line.split_once(" => ").expect("two parts");
        assert_eq!(events(&mut gateways, &commands.replace('@', "{t}")), expected, "{commands}");
    }
}

#[test]
fn an_event_is_published_once_whoever_applies_or_replays_it() {
    let mut gateways = open(3, "E$");
    let write_to_each_group = |gateways: &mut Gateways| {
        for key in ["a", "b", "c"] {
            let commands =
                format!("SET {key} 1;EVAL \"redis.call('publish', 'ran', KEYS[1])\" 1 {key}");
            assert_eq!(events(gateways, &commands), format!("set {key} ran {key}"));
        }
    };
    write_to_each_group(&mut gateways);
    for node in [2, 3].map(NodeId) {
        gateways.crash(node);
        gateways.pass(1_000);
        write_to_each_group(&mut gateways);
        gateways.cluster.start(node);
        gateways.pass(1_000);
        write_to_each_group(&mut gateways);
    }
    gateways.pass(1_000);
    gateways.cluster.assert_replicas_agree();
}

#[test]
fn a_transaction_publishes_after_its_writes_or_not_at_all() {
    let mut gateways = open(1, "E$");
    assert_eq!(events(&mut gateways, "MULTI;PUBLISH done k;SET k 1;EXEC"), "set k done k");
    assert_eq!(events(&mut gateways, "WATCH k;SET k 2;MULTI;PING;PUBLISH done k"), "set k");
    assert_eq!(gateways.say(WRITER, "EXEC"), "*-1");
    assert_eq!(gateways.hear(SUBSCRIBER), "");
}

#[test]
fn long_messages_of_clients_and_scripts_keep_their_place() {
    let (mut gateways, long) = (open(3, "E$"), "x".repeat(3 << 20));
    gateways.ask_with(WRITER, &["PUBLISH", "a", &long]);
    assert_eq!(gateways.say(WRITER, "PUBLISH b 1"), ":1 :1");
    let script = "redis.call('publish', 'c', 1) redis.call('publish', 'd', ('x'):rep(3 * 2^20)) redis.call('set', KEYS[1], 1)";
    let mut expected = "a long b 1".to_owned();
    for key in ["a", "b", "c"] {
        gateways.say(WRITER, &format!("EVAL \"{script}\" 1 {key}"));
        gateways.pass(300);
        expected = format!("{expected} c 1 d long set {key}");
    }
    assert_eq!(events(&mut gateways, "PING").replace(&long, "long"), expected);
}

#[test]
fn long_names_are_refused() {
    let mut gateways = Gateways::new(3, true);
    gateways.connect(WRITER.0);
    gateways.ask_with(WRITER, &["PUBLISH", &"x".repeat(7 << 20), "a"]);
    let reply = gateways.say(WRITER, "PUBLISH a b");
    assert!(
        reply.contains("the names of the channels exceed") && reply.ends_with(" :0"),
        "{reply}"
    );
}

#[test]
fn a_script_counts_the_subscribers_of_its_node() {
    let (mut gateways, [subscriber, other, writer]) = Gateways::atomic(3).with_clients();
    gateways.say(subscriber, "SUBSCRIBE news a\r\nPSUBSCRIBE n*\r\nSSUBSCRIBE news");
    gateways.say(other, "SUBSCRIBE news");
    let once = format!("ONCE a {} 1", gateways.open_session(writer));
    let publish = "EVAL \"return redis.call('PUBLISH', ARGV[1], 'x')\"";
    let across =
        "EVAL \"redis.call('mset', 'a', 1, 'b', 1) return redis.call('publish', 'news', 1)\"";
    let library = "#!lua name=l\\nredis.register_function('f', \
                   function(keys) return redis.call('publish', keys[1], 1) end)";
    let script = format!(
        "{publish} 0 news => :3
         {publish} 1 b none => :1
         {publish} 0 other => :0
         EVAL \"return redis.call(unpack(ARGV))\" 0 SPUBLISH news x => :1
         {across} 0 => :3
         {across} 2 a b => :3
         FUNCTION LOAD \"{library}\" => $1 l
         FCALL f 1 a => :1
         MULTI => +OK
         {publish} 1 b news => +QUEUED
         {publish} 1 c a => +QUEUED
         EXEC => *2 :3 :1
         {once} {publish} 1 a news => :3"
    );
    gateways.script(writer, &script);
    gateways.say(subscriber, "PUNSUBSCRIBE");
    gateways.disconnect(other);
    gateways.script(writer, &format!("{publish} 0 news => :1\n{once} {publish} 1 a news => :3"));
    gateways.pass(1_000);
    gateways.cluster.assert_replicas_agree();
}

#[test]
fn a_script_carries_no_counts_unless_it_may_publish_at_version_10() {
    for (version, script) in [
        (ClusterVersion::NINTH, "return redis.call('publish', ARGV[1], 'x')"),
        (ClusterVersion::NEWEST, "return redis.call('exists', ARGV[1])"),
    ] {
        let (mut gateways, [subscriber, writer]) = Gateways::atomic_of(1, version).with_clients();
        gateways.say(subscriber, "SUBSCRIBE news");
        assert_eq!(gateways.say(writer, &format!("EVAL \"{script}\" 0 news")), ":0");
        assert_eq!(gateways.count_sent(b"receivers="), 0);
    }
}
