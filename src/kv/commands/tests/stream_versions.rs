//! Tests that the stream encodings of cluster versions 5 and 6 give the same replies, also when mixed.

use fastrand::Rng;
use sunstar_store::effects::PubSubEvent;
use sunstar_store::transfer::SlotPiece;

use super::*;

const XINFO_FULL: &str = "XINFO STREAM {t}s FULL COUNT 0";

/// Returns a random stream command, with entry IDs near the stream's approximate last ID, `last`.
fn random_command(random: &mut Rng, last: &mut u64) -> String {
    let (group, consumer) = (random.u8(..5) / 4, random.u8(..4));
    let id = |random: &mut Rng| {
        let number = last.saturating_sub(random.u64(..600) >> random.u8(..6));
        format!("{}-{}", number / 7, number % 7)
    };
    let (one, other, count, idle) = (id(random), id(random), random.u8(1..12), random.u32(..900));
    let policy = ["KEEPREF", "DELREF", "ACKED", "ACKED", "ACKED"][random.usize(..5)];
    let kept = if policy == "ACKED" { random.u32(..300) } else { random.u32(200..500) };
    let read = format!("XREADGROUP GROUP g{group} c{consumer} COUNT {count}");
    match random.u16(..1_000) {
        0..400 => {
            *last += 1;
            let name = random.u16(..) >> random.u8(8..16);
            let trim =
                if count == 1 { format!("{policy} MAXLEN ~ {kept} ") } else { String::new() };
            format!("XADD {{t}}s {trim}{}-{} n{name} {idle} f v", *last / 7, *last % 7)
        }
        400..510 => format!("{read} STREAMS {{t}}s >"),
        510..515 => format!("{read} NOACK STREAMS {{t}}s >"),
        515..530 => format!("{read} CLAIM {idle} STREAMS {{t}}s >"),
        530..540 => format!("{read} STREAMS {{t}}s {one}"),
        540..750 => format!("XACK {{t}}s g{group} {one} {other}"),
        750..770 => format!("XCLAIM {{t}}s g{group} c{consumer} 5 {one} {other} IDLE {idle} FORCE"),
        770..773 => format!("XCLAIM {{t}}s g{group} c{consumer} 0 {one} LASTID {other}"),
        773..790 => format!("XAUTOCLAIM {{t}}s g{group} c{consumer} {idle} {one} COUNT {count}"),
        790..800 => format!("XNACK {{t}}s g{group} FAIL IDS 1 {one}"),
        800..820 => format!("XPENDING {{t}}s g{group} IDLE {idle} {one} + {count}"),
        820..840 => format!("XPENDING {{t}}s g{group} IDLE {idle} - {one} {count} c{consumer}"),
        840..850 => format!("XPENDING {{t}}s g{group}"),
        850..860 => format!("XDEL {{t}}s {one}"),
        860..875 => format!("XACKDEL {{t}}s g{group} {policy} IDS 2 {one} {other}"),
        875..915 => format!("XTRIM {{t}}s MAXLEN {kept} {policy}"),
        915..930 => format!("XTRIM {{t}}s MINID {one} ACKED"),
        930..945 => format!("XRANGE {{t}}s {one} {other} COUNT {count}"),
        945..960 => format!("XREVRANGE {{t}}s {one} - COUNT {count}"),
        960..970 => "XINFO GROUPS {t}s".into(),
        970..975 => format!("XINFO CONSUMERS {{t}}s g{group}"),
        975..979 => format!("XGROUP SETID {{t}}s g{group} {one}"),
        979..981 => format!("XGROUP DELCONSUMER {{t}}s g{group} c{consumer}"),
        981 => format!("XGROUP DESTROY {{t}}s g{group}"),
        982..990 => format!("XGROUP CREATE {{t}}s g{group} 0"),
        _ => format!("XGROUP CREATE {{t}}s g{group} {one}"),
    }
}

fn reply_and_events(host: &mut TestHost, command: &str) -> (String, Vec<PubSubEvent>) {
    host.now_ms += 1;
    (host.send(command), host.machine.take_notifications())
}

/// Creates a stream with a group. If `is_raised`, the cluster version is raised midway, so both encodings occur.
fn host_with_mixed_stream(is_raised: bool) -> TestHost {
    let (mut host, mut last) = (TestHost::at_version(ClusterVersion::FIFTH), 0);
    let random = &mut Rng::with_seed(1);
    host.send("XGROUP CREATE {t}s g0 0 MKSTREAM");
    for round in 0..600 {
        if round == 300 && is_raised {
            host.machine.raise_cluster_version(ClusterVersion::SIXTH);
        }
        reply_and_events(&mut host, &random_command(random, &mut last));
    }
    host
}

#[test]
fn random_commands_have_the_replies_and_events_of_the_fifth_version() {
    for (seed, raised_at) in (0..4).zip([0, 1_500].into_iter().cycle()) {
        let (random, mut last) = (&mut Rng::with_seed(seed), 0);
        let [mut old, mut new] = [ClusterVersion::FIFTH; 2].map(TestHost::at_version);
        for round in 0..5_000 {
            if round == raised_at {
                new.machine.raise_cluster_version(ClusterVersion::SIXTH);
            }
            if round % 1_000 == 0 {
                new.check_invariants();
                new = new.clone_via_snapshot();
                for host in [&mut old, &mut new] {
                    host.machine.set_notification_classes(Some(u128::MAX));
                    reply_and_events(host, "XGROUP CREATE {t}s g0 0 MKSTREAM");
                }
                assert_eq!(old.dump("{t}s"), new.dump("{t}s"), "seed {seed}");
            }
            let command = random_command(random, &mut last);
            let expected = reply_and_events(&mut old, &command);
            assert_eq!(reply_and_events(&mut new, &command), expected, "seed {seed}: {command}");
        }
        assert_eq!(old.send(XINFO_FULL), new.send(XINFO_FULL), "seed {seed}");
    }
}

/// The expected numbers come from the release that finalised cluster version 5.
#[test]
fn version_5_state_and_work_costs_are_unchanged() {
    let (mut host, mut last, mut work) = (TestHost::at_version(ClusterVersion::FIFTH), 0, 0_u64);
    let random = &mut Rng::with_seed(0);
    host.send("XGROUP CREATE {t}s g0 0 MKSTREAM");
    for _ in 0..5_000 {
        reply_and_events(&mut host, &random_command(random, &mut last));
        work = work.wrapping_mul(31).wrapping_add(sunstar_meter::used());
    }
    let payload = host.dump("{t}s");
    let dump_work = sunstar_meter::used();
    host.call(&[&b"RESTORE"[..], b"{t}copy", b"0", &payload]);
    let found =
        [work, dump_work, sunstar_meter::used(), host.machine.bytes(), host.machine.state_hash()];
    assert_eq!(found, [3_489_405_607_732_431_469, 12_687, 56_005, 57_817, 574_321_629_067_108_509]);
}

/// Replicas of different releases apply the same log, so optimizations must not change the expected values below.
#[test]
fn version_6_replies_state_and_work_costs_are_unchanged() {
    let (mut host, mut last, mut sum) = (TestHost::at_version(ClusterVersion::SIXTH), 0, 0);
    let random = &mut Rng::with_seed(0);
    host.send("XGROUP CREATE {t}s g0 0 MKSTREAM");
    host.send("XGROUP CREATE {t}deep g 0 MKSTREAM");
    for round in 1..12_000 {
        let (id, consumer) = (random.u32(..round), random.u8(..4));
        let on_backlog = match random.u8(..8) {
            0..3 => format!("XREADGROUP GROUP g c{consumer} STREAMS {{t}}deep >"),
            3..6 => format!("XACK {{t}}deep g {id}"),
            6 => format!("XCLAIM {{t}}deep g c{consumer} 0 {id}"),
            _ => format!("XAUTOCLAIM {{t}}deep g c{consumer} 0 {id} COUNT 5"),
        };
        let add = format!("XADD {{t}}deep MAXLEN ~ 9000 {round} f {id}");
        for command in [add, on_backlog, random_command(random, &mut last)] {
            let (reply, _) = reply_and_events(&mut host, &command);
            let text = format!("{reply} {}", sunstar_meter::used());
            sum = sunstar_base::checksum::crc32c_append(sum, text.as_bytes());
        }
    }
    host.check_invariants();
    let found = [sum.into(), host.machine.bytes(), host.machine.state_hash()];
    assert_eq!(found, [3_029_444_863, 384_513, 14_543_529_236_352_385_591]);
}

/// Importing a piece raises the destination group to the cluster version that the piece requires.
#[test]
fn only_pieces_with_new_encodings_require_version_6() {
    let version_of =
        |host: &TestHost| SlotPiece::parse(&host.backup_piece()).unwrap().min_cluster_version();
    for command in ["XADD {t}s * f v", "XGROUP CREATE {t}s new $", "XAUTOCLAIM {t}s g0 c 0 -"] {
        let mut host = host_with_mixed_stream(false);
        host.machine.raise_cluster_version(ClusterVersion::SIXTH);
        assert_eq!(version_of(&host), ClusterVersion::FIFTH);
        host.send(command);
        assert_eq!(version_of(&host), ClusterVersion::SIXTH, "{command}");
    }
}

#[test]
fn stream_with_mixed_encodings_survives_dump_copy_and_backup() {
    let (mut host, expected) =
        (host_with_mixed_stream(true), host_with_mixed_stream(false).send(XINFO_FULL));
    let piece = host.backup_piece();
    let (load, payload) = ([&b"LOADSLOT"[..], b"0", &piece], host.dump("{t}s"));
    let refusal = TestHost::at_version(ClusterVersion::FIFTH).call(&load);
    assert_eq!(refusal, "-ERR bad piece: it has format 6; this version reads formats 2 to 5");
    let mut loaded = TestHost::new();
    let relabelled = [&[5], &piece[1..]].concat();
    assert!(loaded.call(&[load[0], load[1], &relabelled]).ends_with("a malformed collection"));
    loaded.call(&load);
    assert_eq!(loaded.send(XINFO_FULL), expected);
    host.assert_replies("COPY {t}s {t}copy => :1\nDEL {t}s => :1\nRENAME {t}copy {t}s => +OK");
    assert_eq!(host.send(XINFO_FULL), expected);
    assert_eq!(host.call(&[&b"RESTORE"[..], b"{t}s", b"0", &payload, b"REPLACE"]), "+OK");
    assert_eq!(host.send(XINFO_FULL), expected);
}
