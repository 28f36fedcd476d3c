//! Tests of hash field expiry that involve time, many fields or a second replica. `tests/system/likeness` compares
//! replies with Redis'.

use sunstar_store::effects::PubSubEvent;

use super::*;

/// Creates a hash with `count` fields that expire at 2,000 ms, plus `late` (3,000 ms) and `lasting` (no TTL).
fn host_with_expiring_fields(count: usize) -> TestHost {
    let mut host = TestHost::new();
    let pairs: String = (0..count).flat_map(|field| [format!(" {field}"), " v".into()]).collect();
    host.assert_replies(&format!(
        "HSETEX {{t}}h PXAT 2000 FIELDS {count}{pairs} => :1
         HSETEX {{t}}h PXAT 3000 FIELDS 1 late 1 => :1
         HSET {{t}}h lasting 2 => :1"
    ));
    host
}

#[test]
fn a_field_keeps_its_deadline_until_it_is_set_anew() {
    let mut host = TestHost::new();
    host.assert_replies(
        "HSET {t}h a 1 b 2 c 3 => :3
         HPEXPIRE {t}h 1500 FIELDS 3 a b none => *3 :1 :1 :-2
         HPEXPIRE {t}h 1500 GT FIELDS 2 a c => *2 :0 :0
         HEXPIRE {t}h 9 FIELDS 2 a c NX => *2 :0 :1
         HINCRBY {t}h a 1 => :2
         HINCRBYFLOAT {t}h a 0.5 => $3 2.5
         HSETEX {t}h KEEPTTL FIELDS 2 a 4 d 5 => :1
         HSET {t}h b 7 => :0
         HTTL {t}h FIELDS 5 a b c d none => *5 :2 :-1 :9 :-1 :-2
         HPERSIST {t}h FIELDS 3 c b none => *3 :1 :-1 :-2
         HSETEX {t}h FNX FIELDS 2 e 1 a 1 => :0
         HGETEX {t}h PXAT 1 FIELDS 2 d d => *2 $1 5 _
         RENAME {t}h {t}g => +OK
         HPEXPIRETIME {t}g FIELDS 1 a => *1 :2500",
    );
    assert_eq!((host.machine.next_expiry(), host.machine.expiring_key_count()), (Some(2_500), 0));
    host = host.clone_via_snapshot();
    host.now_ms = 2_499;
    host.assert_replies("HLEN {t}g => :3");
    host.now_ms = 2_500;
    host.assert_replies("HMGET {t}g a b c => *3 _ $1 7 $1 3");
    assert_eq!(host.machine.next_expiry(), None);
}

#[test]
fn bad_arguments_change_nothing() {
    let mut host = host_with_expiring_fields(1);
    let before = host.send("DUMP {t}h");
    host.assert_replies(
        "HEXPIRE {t}h -1 FIELDS 1 late => -ERR invalid expire time, must be >= 0
         HPEXPIREAT {t}h 70368744177664 FIELDS 1 late => -ERR invalid expire time in 'hpexpireat' command
         HEXPIRE {t}h 0 NX XX FIELDS 1 late => -ERR Mandatory argument FIELDS is missing or not at the right position
         HEXPIRE {t}h 0 FIELDS 0 late => -ERR Parameter `numFields` should be greater than 0
         HEXPIRE {t}h 0 NX FIELDS 1 => -ERR The `numfields` parameter must match the number of arguments
         HPERSIST {t}h FIELDS 1 late 0 => -ERR The `numfields` parameter must match the number of arguments
         HGETEX {t}h EX 0 FIELDS 1 late EX => -ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified
         HSETEX {t}h FIELDS 9223372036854775807 late 1 => -ERR wrong number of arguments
         HSETEX {t}h FIELDS 1 late 1 PERSIST => -ERR unknown argument: PERSIST",
    );
    assert_eq!(host.send("DUMP {t}h"), before);
}

#[test]
fn expired_fields_vanish_at_once_and_are_freed_incrementally() {
    let mut host = host_with_expiring_fields(60_000);
    let (full, token) = (host.machine.bytes(), host.send("VERSION {t}h"));
    host.now_ms = 2_000;
    host.assert_replies(
        "HLEN {t}h => :2
         HGETALL {t}h => %2 $7 lasting $1 2 $4 late $1 1
         HRANDFIELD {t}h 9 => *2 $7 lasting $4 late
         HMGET {t}h 5 6 7 8 => *4 _ _ _ _
         HDEL {t}h 5 6 7 8 => :0
         HEXPIRE {t}h 9 FIELDS 2 5 6 => *2 :-2 :-2
         HSETNX {t}h 7 new => :1
         HINCRBY {t}h 8 3 => :3
         HTTL {t}h FIELDS 2 7 8 => *2 :-1 :-1
         COPY {t}h {t}g => :1
         HLEN {t}g => :4
         DEL {t}g => :1",
    );
    assert_ne!(host.send("VERSION {t}h"), token);
    assert!(host.machine.bytes() > full / 3, "an entry frees only some");
    let mut replica = host.clone_via_snapshot();
    for host in [&mut host, &mut replica] {
        while host.machine.next_expiry() == Some(2_000) {
            assert_eq!(host.send("HLEN {t}h"), ":4");
        }
    }
    assert_eq!(host.machine.state_hash(), replica.machine.state_hash());
    assert!(host.machine.bytes() < 2_000);
}

#[test]
fn watch_detects_an_expired_field_that_is_not_yet_removed() {
    let mut host = host_with_expiring_fields(20_000);
    host.assert_replies("HSETEX {t}w PXAT 2001 FIELDS 1 a 1 => :1\nHSET {t}w b 2 => :1");
    let token = host.send("VERSION {t}w");
    let exec = |host: &mut TestHost| {
        host.send(&format!("EXEC 1 {{t}}w {}", &token[6..]).replace("  ", " "))
    };
    assert_eq!(exec(&mut host), "*0");
    host.now_ms = 2_001;
    assert_ne!(exec(&mut host), "*0");
    assert_eq!(host.machine.next_expiry(), Some(2_000), "its turn has not come");
}

#[test]
fn hash_is_deleted_when_its_last_field_expires() {
    let mut host = host_with_expiring_fields(20_000);
    host.machine.set_notification_classes(Some(u128::MAX));
    host.now_ms = 3_000;
    host.assert_replies(
        "HDEL {t}h lasting => :1\nEXISTS {t}h => :0\nHSETEX {t}g PX 5 FIELDS 1 a 1 => :1",
    );
    host.now_ms = 3_005;
    host.assert_replies("TYPE {t}g => +none");
    let name = |event| if let PubSubEvent::Keyspace { name, .. } = event { name } else { "" };
    let names: Vec<_> = host.machine.take_notifications().into_iter().map(name).collect();
    assert_eq!(names, ["hexpired", "hdel", "del", "new", "hset", "hexpire", "hexpired", "del"]);
    assert_eq!((host.machine.key_count(), host.machine.take_expired_count()), (0, 0));
}

#[test]
fn a_read_waits_for_the_log_only_if_it_meets_a_due_field() {
    let host = host_with_expiring_fields(3);
    let read_at =
        |ms: u64, words| host.machine.read_at_time(WallTime(ms * 1_000), || host.read(words).1);
    assert_eq!(read_at(1_999, "HLEN {t}h"), Ok(":5".into()));
    assert_eq!(read_at(2_001, "HGET {t}h late"), Ok("$1 1".into()));
    assert_eq!(read_at(2_001, "HPTTL {t}h FIELDS 1 late"), Ok("*1 :999".into()));
    for words in ["HLEN {t}h", "HMGET {t}h late 1", "HEXISTS {t}h 2", "HSCAN {t}h 0", "DUMP {t}h"] {
        assert_eq!(read_at(2_001, words), Err(WallTime(2_000_000)), "{words}");
    }
}

#[test]
fn dump_stores_field_deadlines_as_wall_clock_times() {
    let (mut source, mut target) = (host_with_expiring_fields(3), TestHost::new());
    source.machine.set_wall_clock_offset(7_000_000);
    target.machine.set_wall_clock_offset(8_500_000);
    let restore = [&b"RESTORE"[..], b"{t}h", b"0", &source.dump("{t}h")];
    assert_eq!(target.call(&restore), "+OK");
    target.assert_replies("HPEXPIRETIME {t}h FIELDS 3 0 late lasting => *3 :-2 :10000 :-1");
    let refusal = TestHost::at_version(ClusterVersion::FOURTH).call(&restore);
    assert_eq!(refusal, "-ERR the type hash with expiring fields is not supported");
}

#[test]
fn a_call_that_is_undone_leaves_the_deadlines_as_they_were() {
    let mut host = host_with_expiring_fields(3);
    host.machine.set_limits(crate::Limits { reply_max: 20, ..crate::Limits::STANDARD });
    let commands =
        ["HPERSIST {t}h FIELDS 3 0 1 2", "HSETEX {t}g PX 1 FIELDS 1 a 1", "HGETALL {t}h"];
    let reply = host.call(&exec_args(commands.map(encode)));
    assert!(reply.starts_with("-EXECABORT") && reply.contains("reply would exceed"), "{reply}");
    assert_eq!(host.machine.next_expiry(), Some(2_000));
    host.now_ms = 2_000;
    host.assert_replies("HLEN {t}h => :2");
    assert_eq!(host.machine.next_expiry(), Some(3_000));
}

#[test]
fn restore_keeps_a_long_field_while_the_fields_before_it_expire() {
    for (version, length) in [(ClusterVersion::SEVENTH, 0), (ClusterVersion::NEWEST, 3_000_000)] {
        let mut source = host_with_expiring_fields(200);
        source.assert_replies("HDEL {t}h lasting late => :2");
        source.call(&["HSET", "{t}h", "long", &"v".repeat(3_000_000)]);
        source.send("HPEXPIREAT {t}h 9000 FIELDS 1 long");
        let mut target = TestHost::at_version(version);
        target.now_ms = 2_500;
        let mut pieces = source.machine.backup_view().slot_pieces(slot(), None);
        while let Some(piece) = pieces.next_piece(100_000) {
            assert!(target.load_piece(&piece).starts_with("*3"));
            target = target.clone_via_snapshot();
        }
        target.assert_replies(&format!("HSTRLEN {{t}}h long => :{length}"));
    }
}
