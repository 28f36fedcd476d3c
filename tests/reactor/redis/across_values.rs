//! Commands that take whole values from one group to another. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};

use super::across_scripts::{eval, fill};
use super::across_time::{integers, skewed};
use super::rivals::{QUIET, doors, doors_with_clients, entries, interrupt, three_groups};
use crate::front_door::Door;

/// An element count at which a value is transferred in several chunks.
const MANY: usize = 60_000;

fn state_bytes(door: &Door) -> u64 {
    door.cluster.nodes[&NodeId(1)].reactor.memory_usage().state_bytes
}

/// Returns the hash of a key's `DUMP` and its expiry time.
fn outline(door: &mut Door, client: ConnectionId, key: &str) -> String {
    let source =
        "return {redis.sha1hex(redis.call('dump', KEYS[1])), redis.call('pexpiretime', KEYS[1])}";
    door.call(client, &eval(source, key))
}

#[test]
fn a_large_value_of_any_type_arrives_as_it_was() {
    let (mut door, [client]) = three_groups().with_clients_at([1]);
    for name in ["RPUSH", "SADD", "ZADD", "HSET", "SETRANGE", "XADD"] {
        match name {
            "SETRANGE" => {
                _ = door.call(client, &eval("redis.call('set', 'a', ('xy'):rep(1e6))", "a"));
            }
            "XADD" => {
                let source = "for i = 1, 30000 do redis.call('xadd', 'a', '*', 'field', i) end";
                door.call(client, &eval(source, "a"));
                let commands = "XGROUP CREATE a g 0\r\nXREADGROUP GROUP g me COUNT 2 STREAMS a >";
                door.call(client, commands);
            }
            _ => fill(&mut door, client, name, "a", 2 * MANY),
        }
        door.call(client, "EXPIRE a 1000");
        let before = outline(&mut door, client, "a");
        door.frames.clear();
        assert_eq!(door.call(client, "RENAME a b\r\nCOPY b c\r\nEXISTS a"), "+OK :1 :0");
        assert!(door.count_sent(b"\0PUT") >= 4, "{name} is staged in parts");
        for key in ["b", "c"] {
            assert_eq!(outline(&mut door, client, key), before, "{name}");
        }
        door.call(client, "DEL b c");
    }
    door.pass(QUIET);
    assert!(state_bytes(&door) < 100_000, "nothing stays staged");
    door.cluster.assert_replicas_agree();
}

#[test]
fn a_script_goes_on_with_a_value_that_it_has_renamed() {
    let source = "redis.call('rpush', 'a', 'last') redis.call('rename', 'a', 'b') redis.call('lpop', 'b') \
        redis.call('rename', 'b', 'a') redis.call('sort', 'a', 'by', 'nosort', 'limit', 0, 50000, 'store', 'c') \
        return {redis.call('exists', 'a', 'b'), redis.call('lindex', 'a', -1), redis.call('lpop', 'c')}";
    for (mut door, [client]) in doors_with_clients(3, [1]) {
        fill(&mut door, client, "RPUSH", "a", MANY);
        assert_eq!(door.call(client, &eval(source, "a")), "*3 :1 $4 last $1 2");
        assert_eq!(door.call(client, "LLEN a\r\nLLEN b\r\nLLEN c"), ":60000 :0 :49999");
    }
}

#[test]
fn a_rename_takes_along_what_is_written_while_it_travels() {
    let (mut door, [other]) = three_groups().with_clients_at([1]);
    for step in [6, 14, 22, 30] {
        fill(&mut door, other, "RPUSH", "a", MANY);
        let client = interrupt(&mut door, "RENAME a b", step);
        door.ask(other, "RPUSH a late");
        door.unstall_after(QUIET);
        assert_eq!(door.await_replies(client, 1), "+OK");
        let pushed = door.await_replies(other, 1);
        let lengths = door.call(other, "LLEN a\r\nLLEN b\r\nDEL a b");
        assert_eq!(lengths, if pushed == ":1" { ":1 :60000 :2" } else { ":0 :60001 :1" });
    }
}

#[test]
fn a_gateway_that_dies_while_a_value_travels_leaves_one_copy() {
    let mut outcomes = Vec::new();
    for step in [12, 22, 32, 120] {
        let (mut door, [other]) = three_groups().with_clients_at([1]);
        fill(&mut door, other, "SADD", "a", 2 * MANY);
        door.pass(QUIET);
        let before = state_bytes(&door);
        interrupt(&mut door, "RENAME a b", step);
        door.kill_gateway(NodeId(3), true);
        door.pass(4_000);
        let after = state_bytes(&door);
        assert!(after < before + 10_000, "{before} and {after} bytes after {step} rounds");
        outcomes.push(door.call(other, "SCARD a\r\nSCARD b"));
    }
    outcomes.dedup();
    assert_eq!(outcomes, [":120000 :0", ":0 :120000"]);
}

#[test]
fn fields_keep_their_lifetimes_in_a_group_whose_date_is_far_off() {
    let (mut door, [client]) = skewed(&[4, 5], 120_000).with_clients_at([1]);
    for (from, to) in [("f", "c"), ("c", "f")] {
        fill(&mut door, client, "HSET", from, MANY);
        let rename =
            format!("HEXPIRE {from} 60 FIELDS 1 7\r\nEXPIRE {from} 90\r\nRENAME {from} {to}");
        door.call(client, &rename);
        let replies = door.call(client, &format!("HTTL {to} FIELDS 2 7 8\r\nTTL {to}\r\nDEL {to}"));
        let left = integers(&replies);
        assert!(matches!(left[..], [59 | 60, -1, 89 | 90, 1]), "{left:?}");
    }
}

#[test]
fn an_intersection_costs_by_its_smallest_source_and_writes_no_log() {
    let (mut door, [client]) = three_groups().with_clients_at([1]);
    door.call(client, "SADD a 5 6 nobody");
    fill(&mut door, client, "SADD", "b", MANY);
    fill(&mut door, client, "ZADD", "c", MANY);
    door.pass(QUIET);
    let before = entries(&door);
    door.frames.clear();
    let script = "SINTERCARD 2 b a => :2
         SDIFF a b => *1 $6 nobody
         ZINTER 3 c a b WEIGHTS 2 1 1 WITHSCORES => *4 $1 5 $2 12 $1 6 $2 14
         SINTER a c => -WRONGTYPE Operation against a key holding the wrong kind of value
         SINTER d b => *0";
    door.script(client, script);
    assert_eq!((entries(&door), door.count_sent(b"\0PART")), (before, 0));
    assert_eq!(door.call(client, "ZRANGESTORE d c 0 1\r\nZRANGE d 0 -1"), ":2 *2 $1 1 $1 2");
    assert_eq!(door.count_sent(b"\0PART"), 1, "only the result travels");
}

#[test]
fn events_are_those_of_the_command() {
    let heard = doors(3).map(|mut door| {
        let (client, listener) = (door.connect_to(1), door.connect_to(2));
        fill(&mut door, client, "SADD", "c", MANY);
        door.call(client, "CONFIG SET notify-keyspace-events KAn");
        door.call(listener, "PSUBSCRIBE __keyspace@0__:b");
        let commands = "SADD a 1;RENAME a b;RENAME b a;COPY c b;SUNIONSTORE b a c;SINTERSTORE b a d;\
            SORT a STORE b;ZUNIONSTORE b 2 a c;SET a 1;BITOP NOT b a;DEL a b;PFADD a 1;PFMERGE b a";
        door.call(client, &commands.replace(';', "\r\n"));
        let heard = door.hear(listener);
        let events = heard.split(' ').filter(|it| !it.starts_with(['*', '$', '_']) && *it != "pmessage");
        events.collect::<Vec<_>>().join(" ")
    });
    let expected = "new rename_to rename_from new copy_to sunionstore del new sortstore zunionstore set del new pfadd";
    assert_eq!(heard.collect::<Vec<_>>(), [expected; 2]);
}

#[test]
fn a_page_of_a_large_source_is_chosen_in_its_group() {
    for (mut door, [client]) in doors_with_clients(3, [1]) {
        fill(&mut door, client, "RPUSH", "a", MANY);
        fill(&mut door, client, "SADD", "c", MANY);
        door.call(client, "MSET name:2 two name:10 ten name:59999 last");
        door.frames.clear();
        let script = "SORT a BY nosort LIMIT 1 2 GET name:* GET # => *4 $3 two $1 2 $-1 $1 3
             SORT a LIMIT 1 1 DESC GET name:* => *1 $4 last
             SORT c BY nosort LIMIT 1 1 GET name:* STORE b => :1
             LPOP b => $3 ten
             SORT a LIMIT 70000 5 GET name:* STORE a => :0
             EXISTS a => :0";
        door.script(client, script);
        assert_eq!(door.count_sent(b"\0PART"), 0);
    }
}

#[test]
fn a_script_gives_a_stream_the_form_of_the_version_in_force() {
    for version in [ClusterVersion::FIFTH, ClusterVersion::NEWEST] {
        let (mut door, [client]) = Door::atomic_of(3, version).with_clients_at([1]);
        let fill = "for i = 1, 50 do redis.call('xadd', KEYS[1], i, 'field', i) end";
        door.call(client, &eval(fill, "c"));
        door.call(client, &eval(&format!("{fill} redis.call('rename', 'a', 'b')"), "a b"));
        assert_eq!(door.call(client, "XLEN b"), ":50");
        assert_eq!(door.call(client, "MEMORY USAGE b"), door.call(client, "MEMORY USAGE c"));
    }
}
