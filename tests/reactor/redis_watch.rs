//! Tests `WATCH`: which commands abort a transaction, and how slot moves affect watched keys.

use sunstar::base::{ClusterVersion, GroupId, NodeId, Slot};

use super::gateways::Gateways;

/// Commands with an `x` for each state of `{t}k` in which they abort a watching transaction, as in Redis 7.2. The
/// states are: absent, 5, and 5 with a TTL. `{t}o` holds 1.
const TOUCHING: &str = "
    xxx SET {t}k 5
    x-- SET {t}k 5 NX
    -xx SET {t}k 5 XX
    xxx SET {t}k 5 GET
    xxx SET {t}k 5 KEEPTTL
    xxx SET {t}k 5 PXAT 1
    xxx SET {t}k 5 EXAT 1
    xxx SET {t}k 5 PXAT 9999999999999
    --- SET {t}k 5 PX 0
    x-- SET {t}k 5 NX PXAT 1
    -xx SET {t}k 5 XX PXAT 1
    x-- SETNX {t}k 1
    xxx SETEX {t}k 100 5
    xxx PSETEX {t}k 100000 5
    xxx GETSET {t}k 5
    -xx GETDEL {t}k
    --- GETEX {t}k
    --x GETEX {t}k PERSIST
    -xx GETEX {t}k EX 100
    -xx GETEX {t}k PXAT 9999999999999
    -xx GETEX {t}k PXAT 1
    xxx MSET {t}k 5 {t}o 1
    --- MSETNX {t}k 5 {t}o 1
    x-- MSETNX {t}new 5 {t}k 1
    --- MSET {t}o 5
    xxx APPEND {t}k a
    xxx SETRANGE {t}k 0 5
    xxx SETRANGE {t}k 1 x
    xxx INCR {t}k
    xxx INCRBY {t}k 0
    xxx DECRBY {t}k 0
    xxx INCRBYFLOAT {t}k 0
    xxx INCRBYFLOAT {t}k 1
    --- INCR {t}o
    x-- SETBIT {t}k 7 1
    xxx SETBIT {t}k 7 0
    x-- SETBIT {t}k 0 0
    xxx SETBIT {t}k 0 1
    xxx SETBIT {t}k 100 0
    xxx SETBIT {t}k 100 1
    --- BITFIELD {t}k GET u8 0
    x-- BITFIELD {t}k SET u8 0 53
    xxx BITFIELD {t}k SET u8 0 1
    x-- BITFIELD {t}k INCRBY u8 0 0
    xxx BITFIELD {t}k INCRBY u8 0 1
    xxx BITFIELD {t}k SET u8 100 0
    x-- BITFIELD {t}k OVERFLOW FAIL INCRBY u8 0 255
    x-- BITFIELD {t}k OVERFLOW SAT INCRBY u8 0 0
    xxx BITFIELD {t}k SET u8 0 1 SET u8 0 53
    xxx BITOP AND {t}k {t}o {t}o
    -xx BITOP AND {t}k {t}none
    -xx BITOP AND {t}k {t}k
    -xx BITOP NOT {t}k {t}k
    --- BITOP AND {t}o {t}k
    -xx DEL {t}k
    -xx UNLINK {t}k
    --- DEL {t}o
    -xx DEL {t}none {t}k
    -xx EXPIRE {t}k 100
    -xx EXPIRE {t}k -1
    -xx EXPIRE {t}k 0
    -xx PEXPIREAT {t}k 9999999999999
    -xx PEXPIREAT {t}k 1
    -x- PEXPIREAT {t}k 9999999999999 NX
    -x- PEXPIREAT {t}k 1 NX
    -x- PEXPIREAT {t}k 10000000000008 NX
    --x PEXPIREAT {t}k 9999999999999 XX
    --x PEXPIREAT {t}k 1 XX
    --x PEXPIREAT {t}k 10000000000008 XX
    --- PEXPIREAT {t}k 9999999999999 GT
    --- PEXPIREAT {t}k 1 GT
    --x PEXPIREAT {t}k 10000000000008 GT
    -x- PEXPIREAT {t}k 9999999999999 LT
    -xx PEXPIREAT {t}k 1 LT
    -x- PEXPIREAT {t}k 10000000000008 LT
    --x PERSIST {t}k
    -xx RENAME {t}k {t}o
    xxx RENAME {t}o {t}k
    --- RENAME {t}k {t}k
    --- RENAMENX {t}k {t}o
    x-- RENAMENX {t}o {t}k
    --- RENAMENX {t}k {t}k
    -xx RENAMENX {t}k {t}n
    x-- COPY {t}o {t}k
    xxx COPY {t}o {t}k REPLACE
    --- COPY {t}k {t}o REPLACE
    --- COPY {t}k {t}k
    --- COPY {t}none {t}k REPLACE
    --- TOUCH {t}k
    --- GET {t}k
    --- OBJECT ENCODING {t}k
    --- TTL {t}k
    -xx FLUSHALL
    -xx FLUSHALL ASYNC
";

/// Starts a node whose groups use the newest cluster version.
fn newest(forward: bool) -> Gateways {
    let mut gateways = Gateways::new(1, forward);
    gateways.cluster.run_until(2_000, |cluster| {
        cluster.reactor(NodeId(1)).cluster_version() == Some(ClusterVersion::NEWEST)
    });
    // Each group must also commit the version to its log.
    gateways.pass(100);
    gateways
}

#[test]
fn what_changes_a_watched_key_is_what_changes_it_for_redis() {
    let (mut gateways, [one, other]) = newest(false).with_clients();
    for line in TOUCHING.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (expected, command) = line.split_once(' ').expect("a mark for each state");
        let mut found = String::new();
        for state in ["DEL {t}k", "SET {t}k 5", "SET {t}k 5 PXAT 9999999999999"] {
            gateways.say(other, &format!("DEL {{t}}new {{t}}n\r\nSET {{t}}o 1\r\n{state}"));
            assert_eq!(gateways.say(one, "WATCH {t}k"), "+OK");
            gateways.say(other, command);
            let told = gateways.say(one, "MULTI\r\nEXEC");
            assert!(["+OK *0", "+OK *-1"].contains(&&told[..]), "{command}: {told}");
            found.push(if told == "+OK *0" { '-' } else { 'x' });
        }
        assert_eq!(found, expected, "{command}");
    }
}

/// Redis extends the value or creates the key, but fails to notify watchers.
#[test]
fn an_overflow_that_lengthens_a_value_has_changed_it() {
    let (mut gateways, [one, other]) = newest(false).with_clients();
    assert_eq!(gateways.say(one, "WATCH {t}k"), "+OK");
    assert_eq!(gateways.say(other, "BITFIELD {t}k OVERFLOW FAIL INCRBY u2 100 5"), "*1 $-1");
    assert_eq!(gateways.say(one, "STRLEN {t}k\r\nMULTI\r\nEXEC"), ":13 +OK *-1");
}

#[test]
fn a_key_that_came_and_went_has_changed() {
    let (mut gateways, [one, other]) = newest(false).with_clients();
    // A read that is pipelined after `WATCH` must not see an older state than the `WATCH`.
    assert_eq!(gateways.say(one, "WATCH {t}lock\r\nGET {t}lock"), "+OK $-1");
    assert_eq!(gateways.say(other, "SET {t}lock 1\r\nDEL {t}lock"), "+OK :1");
    assert_eq!(gateways.say(one, "MULTI\r\nSET {t}lock 2\r\nEXEC"), "+OK +QUEUED *-1");
    let script = "GET {t}lock => $-1
         WATCH {t}lock {t}lock => +OK
         WATCH {t}lock => +OK
         MULTI => +OK
         SET {t}lock 2 => +QUEUED
         EXEC => *1 +OK
         DBSIZE => :1";
    gateways.script(one, script);
    // Removing a key that had expired before `WATCH` is no change, but expiry after `WATCH` is one.
    assert_eq!(gateways.say(one, "SET {t}lock 1 PX 50"), "+OK");
    gateways.pass(400);
    assert_eq!(gateways.say(one, "WATCH {t}lock\r\nMULTI\r\nEXEC"), "+OK +OK *0");
    assert_eq!(gateways.say(one, "SET {t}lock 1 PX 50\r\nWATCH {t}lock"), "+OK +OK");
    gateways.pass(400);
    assert_eq!(gateways.say(one, "MULTI\r\nEXEC"), "+OK *-1");
    // A second `WATCH` does not hide a change made after the first.
    assert_eq!(gateways.say(one, "WATCH {t}lock"), "+OK");
    assert_eq!(gateways.say(other, "SET {t}lock 1"), "+OK");
    assert_eq!(gateways.say(one, "WATCH {t}lock\r\nMULTI\r\nEXEC"), "+OK +OK *-1");
}

/// Has the slot of `{t}` moved to a group, and waits until it is served there.
fn move_slot(gateways: &mut Gateways, to: GroupId) {
    let slot = Slot::of_key(b"{t}");
    gateways.cluster.move_slot(slot, to);
    let client = gateways.connect(99);
    assert_eq!(gateways.say(client, "GET {t}none"), "$-1");
    gateways.cluster.run_until(5_000, |cluster| {
        let group = cluster.groups().into_iter().find(|(_, status)| status.group == to);
        group.is_some_and(|(_, status)| status.arriving + status.leaving == 0)
            && cluster.map_of(NodeId(1)).group_of(slot) == to
    });
    assert_eq!(gateways.say(client, "GET {t}none"), "$-1");
}

#[test]
fn watched_keys_move_with_their_slot() {
    let (mut gateways, [one, other]) = newest(true).with_clients();
    let home = gateways.cluster.map().group_of(Slot::of_key(b"{t}"));
    let away = GroupId(home.0 % 3 + 1);
    assert_eq!(gateways.say(other, "SET {t}there 1"), "+OK");
    for to in [away, home, away] {
        assert_eq!(gateways.say(one, "WATCH {t}there {t}absent"), "+OK");
        move_slot(&mut gateways, to);
        assert_eq!(gateways.say(one, "MULTI\r\nGET {t}there\r\nEXEC"), "+OK +QUEUED *1 $1 1");
        for change in ["SET {t}there 1", "SET {t}absent 1\r\nDEL {t}absent"] {
            for before in [true, false] {
                assert_eq!(gateways.say(one, "WATCH {t}there {t}absent"), "+OK");
                let (first, then) = if to == home { (away, home) } else { (home, to) };
                if before {
                    gateways.say(other, change);
                }
                move_slot(&mut gateways, first);
                if !before {
                    gateways.say(other, change);
                }
                move_slot(&mut gateways, then);
                assert_eq!(gateways.say(one, "MULTI\r\nEXEC"), "+OK *-1", "{change}");
            }
        }
    }
}

#[test]
fn what_nobody_watches_any_more_takes_no_memory() {
    let mut gateways = newest(false);
    let held = |gateways: &Gateways| gateways.cluster.brief_status(NodeId(1)).state_bytes;
    let endings = [
        "UNWATCH",
        "MULTI\r\nDISCARD",
        "MULTI\r\nNOSUCH\r\nEXEC",
        "MULTI\r\nEXEC",
        "RESET",
        "QUIT",
    ];
    let mut before = None;
    for (number, ending) in (1..).zip(endings.iter().cycle().take(60)) {
        let client = gateways.connect(number);
        assert_eq!(gateways.say(client, &format!("WATCH {{t}}{number}")), "+OK");
        gateways.say(client, ending);
        before.get_or_insert_with(|| held(&gateways));
    }
    // A leaked watch would take over 100 bytes. The margin is for the session's stored results.
    let more = held(&gateways).saturating_sub(before.expect("there were some"));
    assert!(more < 1_000, "{more} bytes more");
}
