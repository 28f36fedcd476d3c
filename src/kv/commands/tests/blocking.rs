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
