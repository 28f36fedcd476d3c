//! Commands that take whole values from one group to another. `a`, `b` and `c` belong to three groups.

use sunstar::base::{ConnectionId, GroupId, NodeId, Slot};
use sunstar::reactor::PlacementOperation;

use super::across_scripts::{eval, fill};
use super::across_time::{integers, skewed};
use super::rivals::{
    QUIET, entries, gateway_setups, gateway_setups_with_clients, interrupt, multi, owner,
    three_groups,
};
use crate::gateways::Gateways;

/// An element count at which a value is transferred in several pieces.
const MANY: usize = 60_000;

fn state_bytes(gateways: &Gateways) -> u64 {
    gateways.cluster.nodes[&NodeId(1)].reactor.memory_usage().state_bytes
}

/// Returns the hash of a key's `DUMP` and its expiry time.
fn outline(gateways: &mut Gateways, client: ConnectionId, key: &str) -> String {
    let source =
        "return {redis.sha1hex(redis.call('dump', KEYS[1])), redis.call('pexpiretime', KEYS[1])}";
    gateways.call(client, &eval(source, key))
}

#[test]
fn a_large_value_of_any_type_arrives_as_it_was() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    for name in ["RPUSH", "SADD", "ZADD", "HSET", "SETRANGE", "XADD"] {
        match name {
            "SETRANGE" => {
                _ = gateways.call(client, &eval("redis.call('set', 'a', ('xy'):rep(1e6))", "a"));
            }
            "XADD" => {
                let source = "for i = 1, 30000 do redis.call('xadd', 'a', '*', 'field', i) end";
                gateways.call(client, &eval(source, "a"));
                let commands = "XGROUP CREATE a g 0\r\nXREADGROUP GROUP g me COUNT 2 STREAMS a >";
                gateways.call(client, commands);
            }
            _ => fill(&mut gateways, client, name, "a", 2 * MANY),
        }
        gateways.call(client, "EXPIRE a 1000");
        let before = outline(&mut gateways, client, "a");
        gateways.frames.clear();
        assert_eq!(gateways.call(client, "RENAME a b\r\nCOPY b c\r\nEXISTS a"), "+OK :1 :0");
        assert!(gateways.count_sent(b"\0PUT") >= 4, "{name} is staged in parts");
        for key in ["b", "c"] {
            assert_eq!(outline(&mut gateways, client, key), before, "{name}");
        }
        gateways.call(client, "DEL b c");
    }
    gateways.pass(QUIET);
    assert!(state_bytes(&gateways) < 100_000, "nothing stays staged");
    gateways.cluster.assert_replicas_agree();
}

#[test]
fn a_script_goes_on_with_a_value_that_it_has_renamed() {
    let source = "redis.call('rpush', 'a', 'last') redis.call('rename', 'a', 'b') redis.call('lpop', 'b') \
        redis.call('rename', 'b', 'a') redis.call('sort', 'a', 'by', 'nosort', 'limit', 0, 50000, 'store', 'c') \
        return {redis.call('exists', 'a', 'b'), redis.call('lindex', 'a', -1), redis.call('lpop', 'c')}";
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        fill(&mut gateways, client, "RPUSH", "a", MANY);
        assert_eq!(gateways.call(client, &eval(source, "a")), "*3 :1 $4 last $1 2");
        assert_eq!(gateways.call(client, "LLEN a\r\nLLEN b\r\nLLEN c"), ":60000 :0 :49999");
    }
}

#[test]
fn values_that_change_keys_within_one_call_end_up_as_in_one_group() {
    const STEPS: [&str; 12] = [
        "RENAME X Y",
        "RENAME X Y",
        "RENAMENX X Y",
        "COPY X Y",
        "COPY X Y REPLACE",
        "COPY X Y DB 1 REPLACE",
        "SELECT N",
        "MOVE X N",
        "RPUSH X N",
        "DEL X",
        "EXPIRE X N000",
        "SORT X BY nosort STORE Y",
    ];
    let heard = gateway_setups_with_clients(3, [1]).map(|(mut gateways, [client])| {
        let mut random = fastrand::Rng::with_seed(1);
        let mut round = |_| {
            gateways.call(client, "SELECT 0\r\nFLUSHALL");
            fill(&mut gateways, client, "RPUSH", "a", 2_000);
            fill(&mut gateways, client, "RPUSH", "b", 3_000);
            let mut step = || {
                let [x, y] = [(); 2].map(|()| random.choice(["a", "b", "c"]).unwrap());
                let words = random.choice(STEPS).unwrap().split(' ').map(|word| match word {
                    "X" => x,
                    "Y" => y,
                    "N" => random.choice(["0", "1"]).unwrap(),
                    "N000" => random.choice(["0", "9000"]).unwrap(),
                    word => word,
                });
                words.collect::<Vec<_>>().join(" ")
            };
            let steps: Vec<_> = std::iter::repeat_with(&mut step).take(8).collect();
            let replies = gateways.call(client, &multi(&steps.join("; ")));
            let lengths = "LLEN a; LLEN b; LLEN c; PERSIST a; PERSIST b; PERSIST c";
            let state = multi(&format!("SELECT 0; {lengths}; SELECT 1; {lengths}"));
            (steps, replies, gateways.call(client, &state))
        };
        (0..60).map(&mut round).collect::<Vec<_>>()
    });
    let [one, three] = &heard.collect::<Vec<_>>()[..] else { unreachable!("there are two setups") };
    one.iter().zip(three).for_each(|(one, three)| assert_eq!(one, three));
}

#[test]
fn a_large_key_that_has_expired_is_not_renamed() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    let mut replies: Vec<_> = (1..30)
        .rev()
        .map(|ms| {
            fill(&mut gateways, client, "RPUSH", "a", 2_000);
            gateways.call_and_pass(client, &format!("PEXPIRE a {ms}"), 5);
            let script = "return {redis.call('copy', 'a', 'b'), redis.call('exists', 'a')}";
            let reply = gateways.call(client, &eval(script, "a b"));
            gateways.call(client, "DEL a b");
            reply
        })
        .collect();
    replies.sort();
    replies.dedup();
    assert_eq!(replies, ["*2 :0 :0", "*2 :1 :1"]);
}

/// Each group's first key moves to the group before it. In the second round the gateway does not know that. In the third,
/// slots with different clocks are read together.
#[test]
fn keys_of_many_slots_are_read_together_wherever_they_are() {
    let (mut gateways, [client]) = skewed(&[4, 5], 120_000).with_clients_at([1]);
    for key in 0..300 {
        gateways.ask(client, &format!("SET w{key} {} EX 100\r\nRPUSH a {key}", 300 - key));
    }
    gateways.await_replies(client, 600);
    let mut keys: Vec<_> = (0..300).map(|it| format!("w{it}")).collect();
    keys.sort_by_key(|it| Slot::of_key(it.as_bytes()));
    let moves: Vec<_> = keys
        .array_windows()
        .map(|[last, first]| (first, owner(&gateways, last)))
        .filter(|(first, before)| owner(&gateways, first) != *before)
        .collect();
    let script = "local least, most = 1000, 0 for _, key in ipairs(KEYS) do local ttl = redis.call('ttl', key) \
        least, most = math.min(least, ttl), math.max(most, ttl) end return {least, most}";
    let ttls = eval(script, &keys.join(" "));
    for round in 0..3 {
        gateways.frames.clear();
        assert_eq!(gateways.call(client, "SORT a BY w* LIMIT 0 2"), "*2 $3 299 $3 298");
        assert!(round == 1 || gateways.count_sent(b"\0ASK") < 40, "in round {round}");
        let left = integers(&gateways.call(client, &ttls));
        assert!(matches!(left[..], [85..=100, 85..=100]), "{left:?} in round {round}");
        if round > 0 {
            gateways.update_view();
            continue;
        }
        for (first, to) in &moves {
            let slots = vec![[Slot::of_key(first.as_bytes()).number(); 2].into()];
            let master = gateways.cluster.leader(GroupId(0)).unwrap();
            gateways.cluster.governed(master, &PlacementOperation::Move { slots, to: *to });
            gateways.pass(1_000);
            assert_eq!(owner(&gateways, first), *to);
        }
    }
}

#[test]
fn a_rename_takes_along_what_is_written_while_it_travels() {
    let (mut gateways, [other]) = three_groups().with_clients_at([1]);
    for step in [6, 14, 22, 30] {
        fill(&mut gateways, other, "RPUSH", "a", MANY);
        let client = interrupt(&mut gateways, "RENAME a b", step);
        gateways.ask(other, "RPUSH a late");
        gateways.unstall_after(QUIET);
        assert_eq!(gateways.await_replies(client, 1), "+OK");
        let pushed = gateways.await_replies(other, 1);
        let lengths = gateways.call(other, "LLEN a\r\nLLEN b\r\nDEL a b");
        assert_eq!(lengths, if pushed == ":1" { ":1 :60000 :2" } else { ":0 :60001 :1" });
    }
}

#[test]
fn a_gateway_that_dies_while_a_value_travels_leaves_one_copy() {
    let mut outcomes = Vec::new();
    for step in [12, 22, 32, 120] {
        let (mut gateways, [other]) = three_groups().with_clients_at([1]);
        fill(&mut gateways, other, "SADD", "a", 2 * MANY);
        gateways.pass(QUIET);
        let before = state_bytes(&gateways);
        interrupt(&mut gateways, "RENAME a b", step);
        gateways.kill_gateway(NodeId(3), true);
        gateways.pass(4_000);
        let after = state_bytes(&gateways);
        assert!(after < before + 10_000, "{before} and {after} bytes after {step} rounds");
        outcomes.push(gateways.call(other, "SCARD a\r\nSCARD b"));
    }
    outcomes.dedup();
    assert_eq!(outcomes, [":120000 :0", ":0 :120000"]);
}

#[test]
fn fields_keep_their_lifetimes_in_a_group_whose_date_is_far_off() {
    let (mut gateways, [client]) = skewed(&[4, 5], 120_000).with_clients_at([1]);
    for (from, to) in [("f", "c"), ("c", "f")] {
        fill(&mut gateways, client, "HSET", from, MANY);
        let rename =
            format!("HEXPIRE {from} 60 FIELDS 1 7\r\nEXPIRE {from} 90\r\nRENAME {from} {to}");
        gateways.call(client, &rename);
        let replies =
            gateways.call(client, &format!("HTTL {to} FIELDS 2 7 8\r\nTTL {to}\r\nDEL {to}"));
        let left = integers(&replies);
        assert!(matches!(left[..], [59 | 60, -1, 89 | 90, 1]), "{left:?}");
    }
}

#[test]
fn an_intersection_costs_by_its_smallest_source_and_writes_no_log() {
    let (mut gateways, [client]) = three_groups().with_clients_at([1]);
    gateways.call(client, "SADD a 5 6 nobody");
    fill(&mut gateways, client, "SADD", "b", MANY);
    fill(&mut gateways, client, "ZADD", "c", MANY);
    gateways.pass(QUIET);
    let before = entries(&gateways);
    gateways.frames.clear();
    let script = "SINTERCARD 2 b a => :2
         SDIFF a b => *1 $6 nobody
         ZINTER 3 c a b WEIGHTS 2 1 1 WITHSCORES => *4 $1 5 $2 12 $1 6 $2 14
         SINTER a c => -WRONGTYPE Operation against a key holding the wrong kind of value
         SINTER d b => *0";
    gateways.script(client, script);
    assert_eq!((entries(&gateways), gateways.count_sent(b"\0PART")), (before, 0));
    assert_eq!(gateways.call(client, "ZRANGESTORE d c 0 1\r\nZRANGE d 0 -1"), ":2 *2 $1 1 $1 2");
    assert_eq!(gateways.count_sent(b"\0PART"), 1, "only the result travels");
}

#[test]
fn events_are_those_of_the_command() {
    let heard = gateway_setups(3).map(|mut gateways| {
        let (client, listener) = (gateways.connect_to(1), gateways.connect_to(2));
        fill(&mut gateways, client, "SADD", "c", MANY);
        gateways.call(client, "CONFIG SET notify-keyspace-events KAn");
        gateways.call(listener, "PSUBSCRIBE __keyspace@0__:b");
        let commands = "SADD a 1;RENAME a b;RENAME b a;COPY c b;SUNIONSTORE b a c;SINTERSTORE b a d;\
            SORT a STORE b;ZUNIONSTORE b 2 a c;SET a 1;BITOP NOT b a;DEL a b;PFADD a 1;PFMERGE b a";
        gateways.call(client, &commands.replace(';', "\r\n"));
        let heard = gateways.hear(listener);
        let events = heard.split(' ').filter(|it| !it.starts_with(['*', '$', '_']) && *it != "pmessage");
        events.collect::<Vec<_>>().join(" ")
    });
    let expected = "new rename_to rename_from new copy_to sunionstore del new sortstore zunionstore set del new pfadd";
    assert_eq!(heard.collect::<Vec<_>>(), [expected; 2]);
}

#[test]
fn a_page_of_a_large_source_is_chosen_in_its_group() {
    for (mut gateways, [client]) in gateway_setups_with_clients(3, [1]) {
        fill(&mut gateways, client, "RPUSH", "a", MANY);
        fill(&mut gateways, client, "SADD", "c", MANY);
        gateways.call(client, "MSET name:2 two name:10 ten name:59999 last");
        gateways.frames.clear();
        let script = "SORT a BY nosort LIMIT 1 2 GET name:* GET # => *4 $3 two $1 2 $-1 $1 3
             SORT a LIMIT 1 1 DESC GET name:* => *1 $4 last
             SORT c BY nosort LIMIT 1 1 GET name:* STORE b => :1
             LPOP b => $3 ten
             SORT a LIMIT 70000 5 GET name:* STORE a => :0
             EXISTS a => :0";
        gateways.script(client, script);
        assert_eq!(gateways.count_sent(b"\0PART"), 0);
    }
}

#[test]
fn a_script_gives_a_stream_the_form_of_the_version_in_force() {
    let (mut gateways, [client]) = Gateways::atomic(1).with_clients_at([1]);
    let fill = "for i = 1, 50 do redis.call('xadd', KEYS[1], i, 'field', i) end";
    gateways.call(client, &eval(fill, "c"));
    gateways.call(client, &eval(&format!("{fill} redis.call('rename', 'a', 'b')"), "a b"));
    assert_eq!(gateways.call(client, "XLEN b"), ":50");
    assert_eq!(gateways.call(client, "MEMORY USAGE b"), gateways.call(client, "MEMORY USAGE c"));
}
