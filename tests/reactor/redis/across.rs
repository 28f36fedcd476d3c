//! Commands, transactions and scripts on keys of several groups. `a`, `b` and `c` belong to three groups.

use sunstar::base::{GroupId, Slot};

use crate::gateways::Gateways;

pub(super) const TRANSFER: &str = "MULTI\r\nDECR a\r\nINCR b\r\nRPUSH c x\r\nEXEC";
pub(super) const WHOLE: &str = "*3 $2 -1 $1 1 $-1 :1";
const ABSENT: &str = "*3 $-1 $-1 $-1 :0";

/// Waits until no replica has an open transaction, and returns the values of the keys of `TRANSFER`.
pub(super) fn outcome(gateways: &mut Gateways) -> String {
    gateways.pass(8_000);
    for node in gateways.cluster.ids() {
        assert_eq!(gateways.cluster.reactor(node).open_txns(), []);
    }
    let client = gateways.connect(9);
    gateways.say(client, "MGET a b c\r\nLLEN c")
}

#[test]
fn commands_mean_what_they_mean_on_one_server() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    let groups = ["a", "b", "c"].map(|key| gateways.cluster.group_of(key));
    assert!(groups[0] != groups[1] && groups[1] != groups[2] && groups[0] != groups[2]);
    let script = "MSETNX a 1 b 2 => :1
         MSETNX c 3 b 4 => :0
         MSETEX 2 a 5 c 5 XX => :0
         MSETEX 2 a 1 b 2 XX EXAT 8000000000 => :1
         EXPIRETIME b => :8000000000
         MSETEX 2 a 1 b 2 => :1
         MGET a b c a => *4 $1 1 $1 2 $-1 $1 1
         EXISTS a b c a => :3
         PEXPIREAT a 9223372036854775807 => :1
         RENAMENX a b => :0
         RENAME a c => +OK
         RENAME a b => -ERR no such key
         PERSIST c => :1
         COPY c b => :0
         COPY c b DB 2 => :1
         BITOP OR a b c => :1
         GET a => $1 3
         DEL a b c d => :3
         RPUSH a 3 1 2 => :3
         LMOVE a b LEFT RIGHT => $1 3
         LMOVE c b LEFT RIGHT => $-1
         LMOVE a b UP DOWN => -ERR syntax error
         SADD c 1 => :1
         RPOPLPUSH a c => -WRONGTYPE Operation against a key holding the wrong kind of value
         LMPOP 3 d b a LEFT COUNT 5 => *2 $1 b *1 $1 3
         MSET w1 9 w2 8 => +OK
         SORT a BY w* GET w* GET # => *4 $1 8 $1 2 $1 9 $1 1
         SMOVE c b 1 => :1
         ZADD c 5 1 6 2 => :2
         ZUNIONSTORE a 2 b c => :2
         ZSCORE a 1 => $1 6
         SINTERSTORE a b d => :0
         EXISTS a => :0
         XADD a 1-1 f v => $3 1-1
         XREAD STREAMS d a 0 0 => *1 *2 $1 a *1 *2 $3 1-1 *2 $1 f $1 v
         SELECT 2 => +OK
         MGET a b => *2 $-1 $1 1";
    gateways.script(client, script);
}

#[test]
fn a_watched_key_of_any_group_fails_the_transaction() {
    let (mut gateways, [client, other]) = Gateways::atomic(1).with_clients();
    for key in ["a", "b", "c"] {
        gateways.say(client, "WATCH a b c");
        gateways.say(other, &format!("SET {key} 1\r\nDEL {key}"));
        assert!(gateways.say(client, TRANSFER).ends_with("*-1"), "{key}");
    }
    gateways.say(client, "WATCH a b c");
    assert!(gateways.say(client, TRANSFER).ends_with("*3 :-1 :1 :1"));
    assert_eq!(outcome(&mut gateways), WHOLE);
}

#[test]
fn a_script_follows_its_keys_and_runs_once() {
    let (mut gateways, client) = Gateways::atomic(1).with_setup("SET b c\r\nSET c 10");
    let chase = "EVAL \"redis.call('incr', KEYS[1]) return redis.call('incr', redis.call('get', 'b'))\" 1 a";
    assert_eq!(gateways.say(client, &format!("{chase}\r\n{chase}\r\nGET a")), ":11 :12 $1 2");
    let once = format!("ONCE a {} 1 {chase}", gateways.open_session(client));
    let replies = gateways.say(client, &format!("{once}\r\n{once}\r\nMULTI\r\n{chase}\r\nEXEC"));
    assert_eq!(replies, ":13 :13 +OK +QUEUED *1 :14");
    let commands = "EVAL \"redis.call('del', 'a', 'b') redis.call('lpop', 'c')\" 0\r\nEXISTS a b";
    let failed = gateways.say(client, commands);
    let has_written = failed.starts_with("-WRONGTYPE") && failed.ends_with(":0");
    assert!(has_written, "as in Redis, its writes stay: {failed}");
}

#[test]
fn opposed_transactions_and_local_writes_all_get_through() {
    let (mut gateways, clients) = Gateways::atomic(3).with_clients::<12>();
    for (at, &client) in clients.iter().enumerate() {
        let [one, two, three] =
            [0, 1, 2].map(|step| ["a", "b", "c"][(at + step * (1 + at % 2)) % 3]);
        let script = format!(
            "EVAL \"return redis.call('incrby', '{two}', redis.call('incr', '{three}') * 0 + 1)\" 1 {one}"
        );
        gateways.ask(client, &format!("MULTI\r\nINCR {one}\r\nINCR {two}\r\nEXEC\r\nINCR {one}\r\n{script}\r\nINCR {three}"));
    }
    gateways.settle();
    assert!(clients.iter().all(|&client| !gateways.heard(client).contains('-')));
    assert_eq!(gateways.say(clients[0], "MGET a b c"), "*3 $2 24 $2 24 $2 24");
}

#[test]
fn a_gateway_that_dies_at_any_step_leaves_all_or_nothing() {
    let outcomes = (0..24).step_by(2).map(|rounds| {
        let (mut gateways, client) = Gateways::atomic(3).with_setup("DEL a b c\r\nDEL b a c");
        gateways.ask_and_pass(client, TRANSFER, rounds);
        gateways.restart(rounds % 4 == 0);
        outcome(&mut gateways)
    });
    let mut outcomes: Vec<_> = outcomes.collect();
    outcomes.dedup();
    assert_eq!(outcomes, [ABSENT, WHOLE]);
}

#[test]
fn a_gateway_that_hears_nothing_of_the_commit_releases_nothing() {
    let (mut gateways, client) = Gateways::atomic(1).with_setup("DEL a b c\r\nDEL b a c");
    (gateways.deaf_after, gateways.resolves) = (Some(&b"TRYHOLD"[..]), false);
    assert!(gateways.say_within(client, TRANSFER, 5_500).ends_with("-UNCERTAIN outcome unknown"));
    (gateways.deaf_after, gateways.resolves) = (None, true);
    assert_eq!(outcome(&mut gateways), WHOLE);
}

#[test]
fn a_decision_stays_until_every_slot_has_run_wherever_it_has_moved() {
    let (mut gateways, client) = Gateways::atomic(1).with_client();
    gateways.lost = Some(b"\x03\0\0\0RUN");
    assert!(gateways.say_within(client, TRANSFER, 100).ends_with("*3 :-1 :1 :1"));
    assert!(
        gateways.say_briefly(client, "INCR {a}free").ends_with(":1"),
        "only the held slots wait"
    );
    for key in [b"a", b"b"] {
        let slot = Slot::of_key(key);
        let to = GroupId(gateways.cluster.map().group_of(slot).0 % 3 + 1);
        gateways.cluster.move_slot(slot, to);
    }
    gateways.pass(12_000);
    gateways.lost = None;
    assert_eq!(outcome(&mut gateways), WHOLE);
}

#[test]
fn a_read_of_several_groups_sees_one_moment() {
    let (mut gateways, [reader, writer]) = Gateways::atomic(1).with_clients();
    gateways.say(writer, "MSET a 0 b 0");
    gateways.lost = Some(b"MGET\x01\0\0\0b");
    gateways.ask_and_pass(reader, "MGET a b", 50);
    gateways.lost = None;
    gateways.say(writer, "MSET a 1 b 1");
    assert_eq!(gateways.hear_all(reader), "*2 $1 1 $1 1");
}

#[test]
fn a_waiter_of_one_group_is_served_as_soon_as_its_other_slot_is_free() {
    for wait in ["BLPOP f b 0", "BLMOVE b f LEFT LEFT 0"] {
        let (mut gateways, [waiter, other]) = Gateways::atomic(1).with_clients();
        assert_eq!(gateways.cluster.group_of("f"), gateways.cluster.group_of("b"));
        assert_eq!(gateways.say_briefly(waiter, wait), "");
        gateways.say_briefly(other, "MULTI\r\nSET a 1\r\nGET {f}x\r\nRPUSH b e\r\nEXEC");
        assert!(gateways.hear(waiter).ends_with("$1 e"), "{wait}");
    }
}

#[test]
fn blocking_commands_wait_for_keys_of_several_groups() {
    let (mut gateways, [waiter, other]) = Gateways::atomic(1).with_clients();
    let replies = gateways.say(waiter, "BLMOVE a b UP LEFT 0\r\nBLMOVE a b LEFT LEFT 0.2");
    assert_eq!(replies, "-ERR syntax error *-1");
    assert_eq!(gateways.say(waiter, "BLPOP a b 1e30"), "-ERR timeout is out of range");
    for (wait, reply) in [("BRPOPLPUSH a b 0", "$1 x"), ("BLMPOP 0 2 c a LEFT", "*2 $1 a *1 $1 x")]
    {
        assert_eq!(gateways.say_briefly(waiter, wait), "");
        gateways.say(other, "RPUSH a x");
        assert_eq!(gateways.say(waiter, "LLEN b"), format!("{reply} :1"));
    }
}

#[test]
fn transactions_on_the_same_slots_share_their_rounds_but_not_their_failures() {
    let (mut gateways, clients) = Gateways::atomic(1).with_clients::<40>();
    for &client in &clients {
        gateways.ask(client, TRANSFER);
    }
    gateways.settle();
    for (client, count) in clients.iter().zip(1..) {
        assert!(gateways.heard(*client).ends_with(&format!("*3 :-{count} :{count} :{count}")));
    }
    let totals = gateways.first.cross_group_totals();
    assert_eq!((totals.committed, totals.conflicts), (40, 0));

    let too_long = "MULTI\r\nINCR b\r\nSETRANGE a 536870912 x\r\nEXEC";
    let commands =
        ["MSET a 0 b 0", "RENAME {a}none b", too_long, "MULTI\r\nINCR a\r\nINCR b\r\nEXEC"];
    for (&client, command) in clients.iter().zip(commands) {
        gateways.ask(client, command);
    }
    gateways.settle();
    let heard: Vec<_> = clients[..4].iter().map(|&client| gateways.heard(client)).collect();
    assert_eq!(heard[..2], ["+OK", "-ERR no such key"]);
    assert!(heard[2].contains("-EXECABORT") && heard[3].contains("*2 :"), "{heard:?}");
    let values = gateways.say(clients[0], "MGET a b");
    assert!(["*2 $1 0 $1 0", "*2 $1 1 $1 1"].contains(&&values[..]), "{values}");
}
