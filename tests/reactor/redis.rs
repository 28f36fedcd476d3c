//! Tests Redis commands through a gateway against the replies that Redis gives.

mod across;
mod across_blocking;
mod across_cache;
mod across_copies;
mod across_crowds;
mod across_grouped;
mod across_guests;
mod across_isolation;
mod across_keyspace;
mod across_killing;
mod across_locks;
mod across_memory;
mod across_pipelines;
mod across_pops;
mod across_reads;
mod across_replies;
mod across_rounds;
mod across_scripts;
mod across_sharing;
mod across_time;
mod across_values;
mod across_waiters;
mod collections;
mod consumer_groups;
mod eviction;
mod feed_memory;
mod feed_readers;
mod fields;
mod growth;
mod histories;
mod leaving;
mod listings;
mod one_group;
mod outages;
mod pauses;
mod relief;
mod rivals;
mod settings;
mod sizes;
mod spooling;
mod tools;
mod traces;
mod working_memory;

use super::gateways::Gateways;

/// Runs a `Gateways::script` as the only client of a single node that does not forward.
fn assert_script(lines: &str) {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    gateways.script(client, lines);
}

#[test]
fn strings() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    // Some replies keep their old form until the group adopts the newest cluster version.
    let is_amended =
        |gateways: &mut Gateways| gateways.say(client, "INCRBYFLOAT {t}f inf").contains("NaN");
    assert!((0..1_000).any(|_| is_amended(&mut gateways) || {
        gateways.pass(10);
        false
    }));
    let script = "GET {t}a => $-1
         SET {t}a one => +OK
         set {t}a two NX => $-1
         SET {t}a two XX GET => $3 one
         SET {t}a x NX XX => -ERR syntax error
         SET {t}a x EX 0 => -ERR invalid expire time in 'set' command
         SETEX {t}a 0 x => -ERR invalid expire time in 'setex' command
         MGET {t}a {t}none => *2 $3 two $-1
         mset {t}m 1 {t}n 2 => +OK
         MSET {t}m 1 {t}n => -ERR wrong number of arguments for 'mset' command
         MSETNX {t}m 1 {t}x 2 => :0
         SETNX {t}m 5 => :0
         GETSET {t}m 10 => $1 1
         GETDEL {t}m => $2 10
         GETDEL {t}m => $-1
         GETRANGE {t}a 1 -1 => $2 wo
         SUBSTR {t}a 0 0 => $1 t
         SETRANGE {t}a 3 !! => :5
         SETRANGE {t}a -1 x => -ERR offset is out of range
         STRLEN {t}a => :5
         APPEND {t}a ? => :6
         INCRBYFLOAT {t}f 10.5 => $4 10.5
         INCRBYFLOAT {t}f x => -ERR value is not a valid float
         INCRBYFLOAT {t}f nan => -ERR value is not a valid float
         INCRBYFLOAT {t}f -Infinity => -ERR increment would produce NaN or Infinity
         INCRBYFLOAT {t}none inf => -ERR increment would produce NaN or Infinity
         INCRBYFLOAT {t}a inf => -ERR value is not a valid float
         INCRBYFLOAT {t}f 5.0e2 => $5 510.5
         DECRBY {t}i 5 => :-5
         INCR {t}a => -ERR value is not an integer or out of range
         INCRBY {t}i 9223372036854775807 => :9223372036854775802
         INCRBY {t}i 9223372036854775807 => -ERR increment or decrement would overflow
         DECRBY {t}i -9223372036854775808 => -ERR decrement would overflow
         LCS {t}a {t}f => $0
         SET {t}l1 ohmytext => +OK
         SET {t}l2 mynewtext => +OK
         LCS {t}l1 {t}l2 => $6 mytext
         LCS {t}l1 {t}l2 LEN => :6
         LCS {t}l1 {t}l2 IDX MINMATCHLEN 4 WITHMATCHLEN => *4 $7 matches *1 *3 *2 :4 :7 *2 :5 :8 :4 $3 len :6
         LCS {t}l1 {t}l2 IDX LEN => -ERR If you want both the length and indexes, please just use IDX.";
    gateways.script(client, script);
}

#[test]
fn bits() {
    assert_script(
        "SETBIT {t}b 7 1 => :0
         SETBIT {t}b 7 2 => -ERR bit is not an integer or out of range
         SETBIT {t}b -1 1 => -ERR bit offset is not an integer or out of range
         GETBIT {t}b 7 => :1
         GETBIT {t}b 100 => :0
         BITCOUNT {t}b => :1
         BITCOUNT {t}b 0 => -ERR syntax error
         BITCOUNT {t}b 0 -1 BIT => :1
         BITPOS {t}b 1 => :7
         SET {t}r 1111 => +OK
         BITPOS {t}r 1 -100 -200 => :2
         BITPOS {t}r 0 -100 -200 => :0
         BITPOS {t}r 1 -1 -2 => :-1
         BITPOS {t}r 0 -1 => :24
         BITPOS {t}r 1 5 -1 BIT => :7
         BITCOUNT {t}r -100 -200 => :0
         GETRANGE {t}r -100 -200 => $0
         BITPOS {t}b 2 => -ERR The bit argument must be 1 or 0.
         BITOP NOT {t}c {t}b => :1
         BITOP NOT {t}c {t}b {t}b => -ERR BITOP NOT must be called with a single source key.
         BITOP AND {t}c {t}b {t}b => :1
         BITOP NO {t}c {t}b => -ERR syntax error
         BITFIELD {t}d INCRBY u2 100 1 OVERFLOW SAT INCRBY u2 102 1 GET u4 0 => *3 :1 :1 :0
         BITFIELD {t}d OVERFLOW FAIL INCRBY u2 102 3 => *1 $-1
         BITFIELD {t}d SET u99 0 1 => -ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
         BITFIELD_RO {t}d GET u2 100 => *1 :1
         BITFIELD_RO {t}d SET u2 100 1 => -ERR BITFIELD_RO only supports the GET subcommand",
    );
}

#[test]
fn keys_and_how_long_they_stay() {
    assert_script(
        "SET {t}a v => +OK
         EXISTS {t}a {t}a {t}no => :2
         TOUCH {t}a {t}no => :1
         TYPE {t}a => +string
         TYPE {t}no => +none
         TTL {t}a => :-1
         TTL {t}no => :-2
         EXPIRE {t}a 100 XX => :0
         EXPIRE {t}a 100 => :1
         TTL {t}a => :100
         EXPIRE {t}a 50 GT => :0
         EXPIRE {t}a 50 LT => :1
         EXPIRE {t}a 50 NX GT => -ERR NX and XX, GT or LT options at the same time are not compatible
         EXPIRE {t}a x => -ERR value is not an integer or out of range
         EXPIRE {t}a 9223372036854775807 => -ERR invalid expire time in 'expire' command
         PERSIST {t}a => :1
         PERSIST {t}a => :0
         EXPIREAT {t}a 33177117420 => :1
         EXPIRETIME {t}a => :33177117420
         PEXPIRETIME {t}a => :33177117420000
         PEXPIREAT {t}a 33177117420123 => :1
         PEXPIRETIME {t}a => :33177117420123
         GETEX {t}a PERSIST => $1 v
         GETEX {t}a EX 0 => -ERR invalid expire time in 'getex' command
         GETEX {t}a FOO => -ERR syntax error
         PTTL {t}a => :-1
         RENAME {t}a {t}b => +OK
         RENAME {t}a {t}b => -ERR no such key
         RENAMENX {t}b {t}c => :1
         COPY {t}c {t}d => :1
         COPY {t}c {t}d => :0
         COPY {t}c {t}d REPLACE => :1
         COPY {t}c {t}c => -ERR source and destination objects are the same
         UNLINK {t}c {t}d => :2
         DEL {t}c => :0
         PEXPIRE {t}x 1 2 3 => -ERR Unsupported option 2
         EXPIRE {t}x => -ERR wrong number of arguments for 'expire' command
         DEL => -ERR wrong number of arguments for 'del' command",
    );
}

/// RESP3 has its own encodings of nulls, maps and numbers.
#[test]
fn replies_in_resp3() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    assert!(gateways.say(client, "HELLO 3").starts_with("%7 "));
    let script = "GET {t}a => _
         SET {t}a x XX => _
         SET {t}a ohmytext => +OK
         SET {t}b mynewtext => +OK
         MGET {t}a {t}none => *2 $8 ohmytext _
         LCS {t}a {t}b IDX MINMATCHLEN 4 => %2 $7 matches *1 *2 *2 :4 :7 *2 :5 :8 $3 len :6
         INCRBYFLOAT {t}f 0.5 => $3 0.5
         BITFIELD {t}d SET u2 0 3 OVERFLOW FAIL INCRBY u2 0 1 => *2 :0 _";
    gateways.script(client, script);
}

#[test]
fn what_is_known_of_a_key() {
    assert_script(
        "SET {t}a 12 => +OK
         OBJECT ENCODING {t}a => $3 int
         object encoding {t}none => $-1
         OBJECT REFCOUNT {t}a => :1
         OBJECT IDLETIME {t}a => :0
         OBJECT IDLETIME {t}none => $-1
         OBJECT ENCODING => -ERR wrong number of arguments for 'object|encoding' command
         OBJECT NOSUCH {t}a => -ERR unknown subcommand 'NOSUCH'. Try OBJECT HELP.",
    );
}

/// As in Redis, a key that is only written counts as neither a hit nor a miss.
#[test]
fn keys_that_are_looked_up_are_counted() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let mut count = |commands: &str| {
        gateways.say(client, "CONFIG RESETSTAT");
        gateways.say(client, commands);
        let info = gateways.say(client, "INFO stats");
        ["keyspace_hits:", "keyspace_misses:"].map(|name| {
            let mut words = info.split(' ').filter_map(|word| word.strip_prefix(name));
            words.next().expect("it is told").parse::<u64>().expect("a number")
        })
    };
    assert_eq!(count("SET {t}a 1\r\nGET {t}a\r\nGET {t}no"), [1, 1]);
    assert_eq!(count("MGET {t}a {t}no {t}no\r\nSTRLEN {t}a\r\nGETRANGE {t}no 0 1"), [2, 3]);
    assert_eq!(count("EXISTS {t}a {t}no\r\nTTL {t}a\r\nTYPE {t}no\r\nGETBIT {t}a 0"), [3, 2]);
    assert_eq!(count("INCR {t}a\r\nSET {t}a 2\r\nSETNX {t}a 3\r\nAPPEND {t}a 1"), [0, 0]);
    assert_eq!(count("SET {t}a 2 GET\r\nGETDEL {t}a\r\nGETDEL {t}a"), [2, 1]);
    assert_eq!(count("MULTI\r\nGET {t}a\r\nSET {t}a 1\r\nGET {t}a\r\nEXEC"), [1, 1]);
    assert_eq!(count("MULTI\r\nPING\r\nGET {t}a\r\nGET {t}no\r\nEXEC"), [1, 1]);
}

#[test]
fn transactions() {
    assert_script(
        "EXEC => -ERR EXEC without MULTI
         DISCARD => -ERR DISCARD without MULTI
         MULTI => +OK
         MULTI => -ERR MULTI calls can not be nested
         SET {t}a 1 => +QUEUED
         INCR {t}a => +QUEUED
         GET {t}none => +QUEUED
         PING => +QUEUED
         ECHO hi => +QUEUED
         EXEC => *5 +OK :2 $-1 +PONG $2 hi
         MULTI => +OK
         SET {t}a => -ERR wrong number of arguments for 'set' command
         GET {t}a => +QUEUED
         EXEC => -EXECABORT Transaction discarded because of previous errors.
         MULTI => +OK
         NOSUCH => -ERR unknown command 'NOSUCH', with args beginning with:
         EXEC => -EXECABORT Transaction discarded because of previous errors.
         MULTI => +OK
         WATCH {t}a => -ERR WATCH inside MULTI is not allowed
         INCR {t}a => +QUEUED
         EXEC => *1 :3
         MULTI => +OK
         APPEND {t}a x => +QUEUED
         INCR {t}a => +QUEUED
         STRLEN {t}a => +QUEUED
         EXEC => *3 :2 -ERR value is not an integer or out of range :2
         MULTI => +OK
         SET {t}a 9 => +QUEUED
         DISCARD => +OK
         GET {t}a => $2 3x
         MULTI => +OK
         EXEC => *0
         MULTI => +OK
         PING => +QUEUED
         EXEC => *1 +PONG
         MULTI => +OK
         SET a 1 => +QUEUED
         SET b 1 => +QUEUED
         EXEC => -CROSSSLOT Keys in request don't hash to the same slot
         GET a => $-1
         MULTI => +OK
         FLUSHALL => -ERR Command not allowed inside a transaction
         EXEC => -EXECABORT Transaction discarded because of previous errors.
         MULTI => +OK
         RESET => +RESET
         EXEC => -ERR EXEC without MULTI",
    );
}

/// A keyless command is answered in queue order, and sees the effects of the commands before it.
#[test]
fn transactions_with_commands_that_have_no_key() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let script = "CLIENT SETNAME me => +OK
         MULTI => +OK
         CLIENT GETNAME => +QUEUED
         CONFIG GET maxmemory-policy => +QUEUED
         DBSIZE => +QUEUED
         SET {t}a 1 => +QUEUED
         KEYS * => +QUEUED
         INCR {t}a => +QUEUED
         DBSIZE => +QUEUED
         EXEC => *7 $2 me *2 $16 maxmemory-policy $10 noeviction :0 +OK *1 $4 {t}a :2 :1
         MULTI => +OK
         CLIENT GETNAME => +QUEUED
         RANDOMKEY => +QUEUED
         SCAN 0 => +QUEUED
         UNWATCH => +QUEUED
         SELECT 1 => +QUEUED
         EXEC => *5 $2 me $4 {t}a *2 $1 0 *1 $4 {t}a +OK +OK
         MULTI => +OK
         OBJECT ENCODING {t}none => +QUEUED
         CLIENT GETNAME => +QUEUED
         SET {t}a 2 => +QUEUED
         EXEC => *3 $-1 $2 me +OK
         MULTI => +OK
         PING => +QUEUED
         SET {t}a 2 => +QUEUED
         EXEC => *2 +PONG +OK
         EXEC now => -EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command
         MULTI => +OK
         CLIENT ID x => -ERR wrong number of arguments for 'client|id' command
         EXEC => -EXECABORT Transaction discarded because of previous errors.
         MULTI => +OK
         CLIENT NOSUCH => -ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP.
         EXEC => -EXECABORT Transaction discarded because of previous errors.
         WATCH {t}a => +OK
         MULTI => +OK
         CLIENT SETNAME you => +QUEUED
         INCR {t}a => +QUEUED
         CLIENT GETNAME => +QUEUED
         EXEC => *3 +OK :3 $3 you
         WATCH {t}a => +OK
         SET {t}a 7 => +OK
         MULTI => +OK
         CLIENT SETNAME nobody => +QUEUED
         INCR {t}a => +QUEUED
         EXEC => *-1
         CLIENT GETNAME => $3 you
         GET {t}a => $1 7";
    gateways.script(client, script);
    // Commands that are pipelined after `EXEC` are answered after it.
    let all = "MULTI\r\nDBSIZE\r\nINCR {t}a\r\nINFO cpu\r\nEXEC\r\nPING\r\nGET {t}a";
    let heard = gateways.say(client, all);
    assert!(heard.starts_with("+OK +QUEUED +QUEUED +QUEUED *3 :1 :8 $"), "{heard}");
    assert!(heard.ends_with(" +PONG $1 8"), "{heard}");
}

#[test]
fn watched_keys() {
    let (mut gateways, clients) = Gateways::new(1, false).with_clients::<2>();
    let script = "WATCH => -ERR wrong number of arguments for 'watch' command
         WATCH {t}a => +OK
         SET {t}a 2 => +OK
         MULTI => +OK
         GET {t}a => +QUEUED
         EXEC => *-1
         WATCH {t}a => +OK
         UNWATCH => +OK
         SET {t}a 3 => +OK
         MULTI => +OK
         GET {t}a => +QUEUED
         EXEC => *1 $1 3
         WATCH {t}a {t}b => +OK
         WATCH b => -CROSSSLOT Keys in request don't hash to the same slot";
    gateways.script(clients[0], script);
    assert_eq!(gateways.say(clients[1], "SET {t}b 1"), "+OK");
    // The next transactions are sent as one pipeline, which includes a keyless command.
    let again = "MULTI\r\nSET {t}a x\r\nPING\r\nEXEC\r\nWATCH {t}a\r\nMULTI\r\nINCR {t}a\r\nEXEC";
    assert_eq!(gateways.say(clients[0], again), "+OK +QUEUED +QUEUED *-1 +OK +OK +QUEUED *1 :4");
    assert!(gateways.say(clients[0], "HELLO 3").starts_with("%7 "));
    assert_eq!(gateways.say(clients[0], "WATCH {t}a"), "+OK");
    assert_eq!(gateways.say(clients[1], "INCR {t}a"), ":5");
    assert_eq!(gateways.say(clients[0], "MULTI\r\nGET {t}a\r\nEXEC"), "+OK +QUEUED _");
}

#[test]
fn what_is_sent_twice_with_once_happens_once() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let session = gateways.open_session(client);
    let lines = "ONCE k TOKEN 1 INCR k => :1
         ONCE k TOKEN 1 INCR k => :1
         ONCE k TOKEN 2 incrby k 5 => :6
         ONCE k TOKEN 1 INCR k => :1
         GET k => $1 6
         ONCE k TOKEN 3 MSET {k}a 1 {k}b 2 => +OK
         ONCE k TOKEN 4 INCR {k}other => :1
         ONCE k TOKEN 5 INCR other => -CROSSSLOT Keys in request don't hash to the same slot
         ONCE k TOKEN 5 INCR => -ERR wrong number of arguments for 'incr' command
         ONCE k TOKEN 5 NOSUCH a => -ERR unknown command 'NOSUCH', with args beginning with: 'a'
         ONCE k TOKEN 5 PING => -ERR Command not allowed inside ONCE
         ONCE k none 5 INCR k => -ERR invalid session: ask for one with SESSION OPEN
         SESSION CLOSE k TOKEN => +OK
         ONCE k TOKEN 6 INCR k => -SESSION_EXPIRED the session was closed; open another one
         GET k => $1 6";
    gateways.script(client, &lines.replace("TOKEN", &session));
    let info = gateways.say(client, &format!("SESSION INFO k {session}"));
    assert!(info.starts_with("*8 $5 state $6 closed "), "{info}");
}

#[test]
fn the_keys_of_all_slots() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let script = "DBSIZE => :0
         RANDOMKEY => $-1
         KEYS * => *0
         SCAN 0 => *2 $1 0 *0
         SCAN x => -ERR invalid cursor
         SCAN 0 COUNT 0 => -ERR syntax error
         FLUSHALL NOW => -ERR syntax error";
    gateways.script(client, script);
    let keys: Vec<String> = (0..300).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        assert_eq!(gateways.say(client, &format!("SET {key} v")), "+OK");
    }
    let found = |reply: &str| {
        let mut found: Vec<String> =
            reply.split(' ').filter(|word| word.starts_with("key-")).map(str::to_owned).collect();
        found.sort_by_key(|key| key[4..].parse::<u32>().expect("a number"));
        found
    };
    assert_eq!(gateways.say(client, "DBSIZE"), ":300");
    assert_eq!(found(&gateways.say(client, "KEYS key-*")), keys);
    assert_eq!(found(&gateways.say(client, "KEYS key-2??")), keys[200..]);
    let (mut cursor, mut met) = ("0".to_owned(), String::new());
    loop {
        let reply = gateways.say(client, &format!("SCAN {cursor} COUNT 20 MATCH *"));
        cursor = reply.split(' ').nth(2).expect("a cursor").to_owned();
        met.push_str(&reply);
        met.push(' ');
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found(&met), keys);
    let chosen: std::collections::BTreeSet<String> =
        (0..20).map(|_| gateways.say(client, "RANDOMKEY")).collect();
    assert!(chosen.len() > 1 && chosen.iter().all(|reply| reply.contains(" key-")), "{chosen:?}");
    let script = "CLUSTER COUNTKEYSINSLOT 16384 => -ERR Invalid slot
         SET {t}a 1 => +OK
         SET {t}b 1 => +OK
         CLUSTER COUNTKEYSINSLOT 15891 => :2
         FLUSHALL => +OK
         DBSIZE => :0
         CLUSTER GETKEYSINSLOT 15891 10 => *0";
    gateways.script(client, script);
}

/// A command whose keys cannot share one log entry is rejected before it has any effect.
#[test]
fn keys_of_several_slots() {
    let (mut gateways, client) = Gateways::new(1, false).with_client();
    let cross_slot = "-CROSSSLOT Keys in request don't hash to the same slot";
    let cases = ["MGET a b", "MSET a 1 b 2", "DEL a b", "RENAME a b", "COPY a b", "BITOP NOT a b"];
    for command in cases {
        assert_eq!(gateways.say(client, command), cross_slot, "{command}");
    }
    assert_eq!(gateways.say(client, "GET a"), "$-1");
}

/// A forwarding gateway hides slots from clients by splitting commands by slot where possible.
#[test]
fn keys_of_several_slots_where_nobody_is_to_know_of_them() {
    let (mut gateways, client) = Gateways::new(3, true).with_client();
    let script = "MSET a 1 b 2 c 3 => +OK
         MSET a 1 b => -ERR wrong number of arguments for 'mset' command
         MGET c none a b a => *5 $1 3 $-1 $1 1 $1 2 $1 1
         EXISTS a b none a => :3
         TOUCH a none => :1
         DEL a none b => :2
         UNLINK a c => :1
         DBSIZE => :0
         CLUSTER SLOTS => -ERR This instance has cluster support disabled
         MSETEX 4 a 1 b 2 {a}x 3 a 4 EXAT 8000000000 => :1
         MSETEX 2 a 5 b 5 EX 0 => -ERR invalid expire time in 'msetex' command
         MSETEX 2 a 5 b 5 XX => -CROSSSLOT Keys in request don't hash to the same slot
         MGET a b {a}x => *3 $1 4 $1 2 $1 3
         EXPIRETIME b => :8000000000
         MSETNX a 1 b 2 => -CROSSSLOT Keys in request don't hash to the same slot
         RENAME a b => -CROSSSLOT Keys in request don't hash to the same slot";
    gateways.script(client, script);
}
