//! Tests of consumer groups that involve time, blocking, limits or a second replica. `tests/system/likeness` compares
//! their replies with Redis'.

use sunstar_store::effects::PubSubEvent;

use super::*;
use crate::Limits;

const BLOCKING_READ: &str = "XREADGROUP GROUP g c BLOCK 0 STREAMS {t}s >";
const XINFO_FULL: &str = "XINFO STREAM {t}s FULL COUNT 0";

/// Returns a test host with a stream of the IDs 1 to `count`, and a consumer group `g` that has read nothing.
fn host_with_stream(count: u32) -> TestHost {
    let mut host = TestHost::new();
    host.send("XGROUP CREATE {t}s g 0 MKSTREAM");
    for id in 1..=count {
        host.send(&format!("XADD {{t}}s {id} f v"));
    }
    host
}

/// Creates a stream whose group has acknowledged, deleted, trimmed and ordinary pending entries.
fn host_with_pending_entries() -> TestHost {
    let mut host = host_with_stream(300);
    for round in 0..40 {
        host.now_ms += 1;
        host.send(&format!("XREADGROUP GROUP g c{} COUNT 7 STREAMS {{t}}s >", round % 3));
    }
    host.assert_replies(
        "XACK {t}s g 9 100 => :2
         XDEL {t}s 50 => :1
         XTRIM {t}s MINID 3 => :2
         XGROUP CREATE {t}s h $ => +OK
         XGROUP CREATECONSUMER {t}s h idle => :1",
    );
    host
}

fn take_unblocked_replies(host: &mut TestHost) -> Vec<String> {
    host.machine.take_wakeups().iter().map(|it| reply_text(&it.1)).collect()
}

#[test]
fn an_entry_is_claimed_once_it_has_been_idle() {
    let mut host = host_with_stream(3);
    host.send("XREADGROUP GROUP g c STREAMS {t}s >");
    host.now_ms += 100;
    host.assert_replies(
        "XCLAIM {t}s g d 101 1 => *0
         XCLAIM {t}s g d 100 1 1 => *1 *2 $3 1-0 *2 $1 f $1 v
         XPENDING {t}s g - 2 9 => *2 *4 $3 1-0 $1 d :0 :2 *4 $3 2-0 $1 c :100 :1
         XDEL {t}s 2 => :1
         XAUTOCLAIM {t}s g d 100 - COUNT 1 => *3 $3 3-0 *0 *1 $3 2-0
         XREADGROUP GROUP g e CLAIM 100 STREAMS {t}s > => %+1 $4 {t}s *1 *4 $3 3-0 *2 $1 f $1 v :100 :1
         XNACK {t}s g SILENT IDS 1 3 => :1
         XPENDING {t}s g IDLE 1 - + 9 => *1 *4 $3 3-0 $0  :-1 :1
         XPENDING {t}s g => *4 :2 $3 1-0 $3 3-0 *1 *2 $1 d $1 1",
    );
}

#[test]
fn an_error_in_a_later_stream_or_id_changes_nothing() {
    let mut host = host_with_pending_entries();
    let before = host.send(XINFO_FULL);
    for command in [
        "XREADGROUP GROUP g new STREAMS {t}s {t}none > >",
        "XREADGROUP GROUP g new STREAMS {t}s {t}s > $",
        "XACK {t}s g 5 x",
        "XACKDEL {t}s g IDS 2 5 x",
        "XNACK {t}s g FAIL IDS 2 5 x",
        "XCLAIM {t}s g new 0 5 LASTID 999 x",
        "XGROUP CREATE {t}none g x MKSTREAM",
        &format!("XGROUP CREATECONSUMER {{t}}s g {}", "c".repeat(65_537)),
    ] {
        assert!(host.send(command).starts_with('-'), "{command}");
    }
    assert_eq!([host.send(XINFO_FULL), host.send("EXISTS {t}none")], [&before, ":0"]);
}

#[test]
fn a_command_that_runs_out_of_work_is_undone() {
    for command in [
        "XREADGROUP GROUP g new CLAIM 0 STREAMS {t}s >",
        "XAUTOCLAIM {t}s g new 0 -",
        "XGROUP DELCONSUMER {t}s g c1",
        "XGROUP DESTROY {t}s g",
        "XTRIM {t}s MAXLEN 1 DELREF",
    ] {
        let mut host = host_with_pending_entries();
        let before = host.send(XINFO_FULL);
        let mut limits = (8..20).map(|power| Limits { work_max: 1 << power, ..Limits::STANDARD });
        let refusals = limits.position(|limits| {
            host.machine.set_limits(limits);
            let is_done = !host.send(command).starts_with("-ERR too much work");
            host.machine.set_limits(Limits::STANDARD);
            assert_eq!(host.send(XINFO_FULL) != before, is_done, "{command}");
            host.check_invariants();
            is_done
        });
        assert!(refusals > Some(1), "{command}");
    }
}

#[test]
fn snapshots_payloads_and_copies_have_all_of_the_groups() {
    let mut host = host_with_pending_entries();
    for release in ["XLEN {t}s", "XNACK {t}s g FAIL IDS 2 30 20"] {
        host.send(release);
        let (all, mut other) = (host.send(XINFO_FULL), TestHost::new());
        assert_eq!(host.clone_via_snapshot().send(XINFO_FULL), all);
        assert_eq!(other.call(&[&b"RESTORE"[..], b"{t}s", b"0", &host.dump("{t}s")]), "+OK");
        assert_eq!((other.send(XINFO_FULL), other.dump("{t}s")), (all.clone(), host.dump("{t}s")));
        host.assert_replies(
            "COPY {t}s {t}copy => :1\nXGROUP DESTROY {t}s g => :1\nRENAME {t}copy {t}s => +OK",
        );
        assert_eq!(host.send(XINFO_FULL), all);
    }
}

#[test]
fn each_group_serves_its_longest_waiter() {
    let mut host = host_with_stream(0);
    host.send("XGROUP CREATE {t}s h 0");
    for (id, reader) in ["g c", "g d", "h c"].iter().enumerate() {
        host.send(&format!("BLOCK START {id} {}", BLOCKING_READ.replace("g c", reader)));
    }
    host.send("XADD {t}s 1 f v");
    assert_eq!(take_unblocked_replies(&mut host), ["%+1 $4 {t}s *1 *2 $3 1-0 *2 $1 f $1 v"; 2]);
    host.assert_replies(
        "XPENDING {t}s g - + 9 => *1 *4 $3 1-0 $1 c :0 :1\nXGROUP DESTROY {t}s g => :1",
    );
    let replies = take_unblocked_replies(&mut host);
    assert!(matches!(&replies[..], [reply] if reply.starts_with("-NOGROUP")));
}

#[test]
fn blocked_claiming_reader_wakes_when_an_entry_becomes_idle() {
    let (mut host, read) = (host_with_stream(1), BLOCKING_READ.replace("BLOCK", "CLAIM 70 BLOCK"));
    host.send(BLOCKING_READ);
    host.now_ms += 20;
    assert!(host.send(&format!("BLOCK START 0 {read}")).ends_with(" 50"));
    host.now_ms += 50;
    assert!(host.send(&format!("BLOCK RENEW 0 {read}")).ends_with(":70 :1"));
}

#[test]
fn group_and_consumer_changes_emit_events_but_deliveries_do_not() {
    let mut host = host_with_stream(3);
    host.machine.set_notification_classes(Some(u128::MAX));
    for (command, expected) in [
        ("XGROUP CREATE {t}new g 0 MKSTREAM", "new xgroup-create"),
        (BLOCKING_READ, "xgroup-createconsumer"),
        ("XCLAIM {t}s g c 0 1", ""),
        ("XGROUP CREATECONSUMER {t}s g c", ""),
        ("XDELEX {t}s ACKED IDS 1 1", ""),
        ("XACKDEL {t}s g IDS 1 1", "xdel"),
        ("XADD {t}s ACKED MAXLEN 0 4 f v", "xadd"),
        ("XADD {t}s DELREF MAXLEN 0 5 f v", "xadd xtrim"),
        ("XGROUP SETID {t}s g 3", "xgroup-setid"),
        ("XGROUP DELCONSUMER {t}s g c", "xgroup-delconsumer"),
        ("XGROUP DESTROY {t}s g", "xgroup-destroy"),
        ("XGROUP DESTROY {t}s g", ""),
    ] {
        host.send(command);
        let name =
            |event| if let PubSubEvent::Keyspace { name, .. } = event { name } else { "other" };
        let names: Vec<_> = host.machine.take_notifications().into_iter().map(name).collect();
        assert_eq!(names.join(" "), expected, "{command}");
    }
}

#[test]
fn version_4_rejects_consumer_group_commands() {
    let mut host = TestHost::at_version(ClusterVersion::FOURTH);
    host.assert_replies(
        "XADD {t}s 1 f v => $3 1-0
         XGROUP DESTROY {t}s g => -ERR unknown command 'XGROUP', with args beginning with: 'DESTROY' '{t}s' 'g'
         XREAD STREAMS {t}s + => -ERR Invalid stream ID specified as stream command argument
         XREAD CLAIM 1 STREAMS {t}s 0 => -ERR syntax error
         XTRIM {t}s MAXLEN 0 ACKED => -ERR syntax error
         XDEL {t}s 1 => :1",
    );
    assert_eq!(host.dump("{t}s")[..6], [15, 0, 0, 1, 0, 0]);
    let reply =
        host.call(&[&b"RESTORE"[..], b"{t}copy", b"0", &host_with_pending_entries().dump("{t}s")]);
    assert_eq!(reply, "-ERR the type stream with consumer groups is not supported");
    let (piece, mut newest) = (host_with_pending_entries().backup_piece(), TestHost::new());
    assert!(host.load_piece(&piece).starts_with("-ERR bad piece: it has format 6"));
    newest.load_piece(&piece);
    assert_eq!(newest.send(XINFO_FULL), host_with_pending_entries().send(XINFO_FULL));
    let mut fifth = TestHost::at_version(ClusterVersion::FIFTH);
    fifth.assert_replies("XGROUP CREATE {t}s g 0 MKSTREAM => +OK");
    let piece = fifth.backup_piece();
    let reply = host.load_piece(&piece);
    assert!(reply.starts_with("-ERR bad piece: it has format 5"), "{reply}");
}
