//! Tests which blocked clients are served or skipped, and in what order.

use super::*;

fn assert_blocks(host: &mut TestHost, step: &str) {
    let reply = host.send(&format!("BLOCK {step}"));
    assert!(reply.starts_with("+WAITING "), "{step}: {reply}");
}

#[test]
fn push_serves_oldest_waiters_and_removes_their_records() {
    let mut host = TestHost::new();
    for step in [
        "START 1 BLPOP {t}b {t}a 0",
        "START 2 BLPOP {t}a 0",
        "START 3 BRPOP {t}a 0",
        "START 4 BLPOP {t}a 0",
    ] {
        assert_blocks(&mut host, step);
    }
    assert_blocks(&mut host, "RENEW 1 BLPOP {t}b {t}a 0");
    let mut host = host.clone_via_snapshot();
    host.assert_replies("BLOCK CANCEL 2 BLPOP {t}a 0 => +CANCELLED\nRPUSH {t}a x y => :2");
    assert_eq!(host.machine.take_wakeups().len(), 2);
    host.assert_replies(
        "COUNTSLOT => :0
         RPUSH {t}b z => :1
         LPOP {t}b => $1 z
         BLOCK RENEW 1 BLPOP {t}mine 0 => -ERR another command waits under this ID
         BLOCK RENEW 1 BLPOP {t}b {t}a 0 => *2 $4 {t}a $1 x
         BLOCK CANCEL 3 BRPOP {t}a 0 => *2 $4 {t}a $1 y
         BLOCK CANCEL 4 BLPOP {t}a 0 => +CANCELLED",
    );
    assert_eq!(host.machine.content_hash(), 0);
}

#[test]
fn waiters_see_only_the_end_of_a_transaction_and_may_serve_each_other() {
    let mut host = TestHost::new();
    assert_blocks(&mut host, "START 1 BLPOP {t}b 0");
    assert_blocks(&mut host, "START 2 BRPOPLPUSH {t}a {t}b 0");
    let calls = ["RPUSH {t}a x", "DEL {t}a", "BLPOP {t}a 0", "ZADD {t}a 1 m"];
    assert_eq!(host.call(&exec_args(calls.map(encode))), "*4 :1 :1 *-1 :1");
    assert_blocks(&mut host, "RENEW 2 BRPOPLPUSH {t}a {t}b 0");
    host.assert_replies("RPUSH {t}c y => :1\nRENAME {t}c {t}a => +OK\nBLOCK RENEW 1 BLPOP {t}b 0 => *2 $4 {t}b $1 y");
}

#[test]
fn waiter_without_lease_is_not_served_until_renewed() {
    let losses: [fn(&mut TestHost); 2] =
        [|host| host.now_ms += 3_000, |host| host.machine.suspend_waiter(slot(), b"1")];
    for lose in losses {
        let mut host = TestHost::new();
        assert_blocks(&mut host, "START 1 BZPOPMIN {t}a 0");
        lose(&mut host);
        host.assert_replies("ZADD {t}a 2 m => :1\nZCARD {t}a => :1\nBLOCK RENEW 1 BZPOPMIN {t}a 0 => *3 $4 {t}a $1 m ,2");
    }
}

#[test]
fn a_wait_ends_at_its_timeout_and_an_abandoned_one_is_forgotten() {
    let mut host = TestHost::new();
    assert_blocks(&mut host, "START 1 BLMOVE {t}a {t}b LEFT LEFT 0.5");
    assert_blocks(&mut host, "START 2 BLPOP {t}a 0");
    host.now_ms += 500;
    assert_blocks(&mut host, "RENEW 1 BLMOVE {t}a {t}b LEFT LEFT 0.5");
    host.now_ms += 1;
    assert_eq!(host.send("BLOCK RENEW 1 BLMOVE {t}a {t}b LEFT LEFT 0.5"), "*-1");
    host.now_ms += 60_000;
    assert!(host.send("BLOCK RENEW 2 BLPOP {t}a 0").starts_with("-UNCERTAIN"));
    assert_eq!(host.machine.content_hash(), 0);
}

#[test]
fn duplicates_of_a_blocked_once_pop_only_one_element() {
    let (mut host, once) = (TestHost::new(), "ONCE {t}a 1000-7-1 1 BLPOP {t}a 0");
    assert_blocks(&mut host, &format!("START lost {once}"));
    assert_blocks(&mut host, &format!("START resent {once}"));
    host.send("RPUSH {t}a x y");
    for step in ["RENEW resent", "START again"] {
        assert_eq!(host.send(&format!("BLOCK {step} {once}")), "*2 $4 {t}a $1 x");
    }
    assert_eq!(host.send("LRANGE {t}a 0 -1"), "*1 $1 y");
}

/// Makes the following commands another client's, and returns the session of the earlier ones.
fn switch_client(host: &mut TestHost) -> SessionId {
    let machine = host.machine.begin_next_entry(WallTime(host.now_ms * 1_000));
    std::mem::replace(&mut host.session, machine.open_session(0).expect("there is room"))
}

#[test]
fn an_absent_waiter_gets_what_the_push_would_have_popped() {
    let mut host = TestHost::new();
    assert_blocks(&mut host, "START 1 BLPOP {t}a {t}b 0");
    let workers = switch_client(&mut host);
    host.assert_replies("RPUSH {t}b y => :1");
    assert_eq!(host.apply(call_op(&encode("RPUSH {t}a x"))).status, Status::WrongSlot);
    let mut host = TestHost { session: workers, ..host.clone_via_snapshot() };
    host.assert_replies("BLOCK RENEW 1 BLPOP {t}a {t}b 0 => *2 $4 {t}b $1 y");
    assert_eq!(host.machine.content_hash(), 0);
}

#[test]
fn a_lapsed_reservation_passes_on_before_a_newcomer_can_take_the_element() {
    let (mut host, once) = (TestHost::new(), "ONCE {t}a 1000-7-1 1 BLPOP {t}a 0");
    assert_blocks(&mut host, &format!("START 1 {once}"));
    assert_blocks(&mut host, "START 2 BLPOP {t}a 0");
    switch_client(&mut host);
    assert_blocks(&mut host, "START 3 BLPOP {t}a 0");
    let living = switch_client(&mut host);
    host.assert_replies("RPUSH {t}a x => :1\nRPUSH {t}a y => :2");
    assert_eq!(host.apply(call_op(&encode("LPUSH {t}a z"))).status, Status::WrongSlot);
    host.now_ms += 1_000;
    assert_eq!(host.apply(call_op(&encode("LPOP {t}a"))).status, Status::WrongSlot);
    host.session = living;
    host.assert_replies("BLOCK RENEW 3 BLPOP {t}a 0 => *2 $4 {t}a $1 x");
    host.assert_replies("BLOCK RENEW 2 BLPOP {t}a 0 => *2 $4 {t}a $1 y");
}

#[test]
fn only_readers_that_would_lose_entries_must_renew_first() {
    let mut host = TestHost::new();
    host.assert_replies("XGROUP CREATE {t}s g $ MKSTREAM => +OK\nXGROUP CREATE {t}s h 9 => +OK");
    assert_blocks(&mut host, "START 1 XREAD BLOCK 0 STREAMS {t}s $");
    assert_blocks(&mut host, "START 2 XREADGROUP GROUP g c BLOCK 0 STREAMS {t}s >");
    assert_blocks(&mut host, "START 3 XREADGROUP GROUP h c BLOCK 0 NOACK STREAMS {t}s >");
    switch_client(&mut host);
    host.assert_replies("XADD {t}s 1 f v => $3 1-0");
    let replies = host.machine.take_wakeups();
    assert_eq!(replies.iter().map(|it| it.1[0]).collect::<Vec<_>>(), b"%%");
    host.assert_replies("XADD {t}s 10 f v => $4 10-0");
    assert!(host.machine.take_wakeups()[0].1.starts_with(b"+WAITING"));
}
