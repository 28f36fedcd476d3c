//! Tests of short calls that use one large value, name or key repeatedly. `states/allocations` tries every command on
//! large values; these cases need more setup or an exact result.

use expect_test::expect;

use super::*;
use crate::Limits;

const MIB: usize = 1 << 20;
const TESTED_VERSIONS: [ClusterVersion; 2] = [ClusterVersion::FIFTH, ClusterVersion::NEWEST];

fn peak_mib(work: impl FnOnce()) -> u64 {
    allocation_counter::measure(work).bytes_max >> 20
}

fn hexpire_command(count: usize) -> String {
    format!("HEXPIRE {{t}}h 600 FIELDS {count}{}", " f".repeat(count))
}

fn host_with_large_hash_field(version: ClusterVersion) -> TestHost {
    let mut host = TestHost::at_version(version);
    host.machine.set_limits(Limits {
        work_max: 8_000_000,
        undo_headroom_max: 0,
        ..Limits::STANDARD
    });
    host.call(&["HSET", "{t}h", "f", &"v".repeat(MIB / 2)]);
    host
}

/// The expected counts and hashes match release 0.1.3, which kept a copy of the field for each repetition.
#[test]
fn a_repeated_hash_field_keeps_its_cluster_version_5_behaviour() {
    let (mut host, mut seen) = (host_with_large_hash_field(ClusterVersion::FIFTH), Vec::new());
    let peak = peak_mib(|| {
        let status =
            host.apply_with_free_mib(8, &call_of(exec_args([encode(&hexpire_command(60))])));
        seen.push(format!("{status:?} {:?}", host.machine.take_needed_memory_bytes()));
        for count in [300, 60] {
            let reply = host.send(&hexpire_command(count));
            seen.push(format!("{reply:.31} {:016x}", host.machine.state_hash()));
            host.check_invariants();
        }
        seen.push(sunstar_meter::used().to_string());
    });
    expect![[r#"
        MemoryFull Some(32051985)
        -ERR too much work for one call 4c6ac24149d747bc
        *60 :1 :1 :1 :1 :1 :1 :1 :1 :1  b6271a6d0036c9ab
        4034851"#]]
    .assert_eq(&seen.join("\n"));
    assert!(peak < 4, "{peak} MiB");
}

#[test]
fn a_field_is_not_copied_once_the_work_is_used_up() {
    let (mut host, before) =
        (host_with_large_hash_field(ClusterVersion::FIFTH), Machine::thread_work());
    assert!(host.send(&hexpire_command(1_000)).starts_with("-ERR too much work"));
    assert!(Machine::thread_work() - before < 40_000_000, "{}", Machine::thread_work() - before);
}

#[test]
fn repeated_hash_field_is_charged_once() {
    let mut host = host_with_large_hash_field(ClusterVersion::NEWEST);
    assert_eq!(
        host.apply_with_free_mib(2, &call_of(exec_args([encode(&hexpire_command(1_000))]))),
        Status::Ok
    );
    let token = host.send("VERSION {t}h");
    host.assert_replies("HEXPIRE {t}h 600 FIELDS 3 f none f => *3 :1 :-2 :1");
    assert_ne!(host.send("VERSION {t}h"), token, "the same deadline is a write too");
    host.assert_replies("HTTL {t}h FIELDS 1 f => *1 :600");
}

#[test]
fn rollback_restores_repeatedly_overwritten_items() {
    for seed in 0..40 {
        let (mut host, mut random) = (TestHost::new(), fastrand::Rng::with_seed(seed));
        let ballast = call_of(["HSET", "{t}ballast", "f", &"v".repeat(MIB)]);
        let value = |random: &mut fastrand::Rng| {
            random.alphabetic().to_string().repeat(200 + random.usize(..6) / 5)
        };
        host.call(&exec_args([ballast.clone()]));
        for key in 0..3 {
            host.send(&format!("HSET {{t}}{key} 0 {} 1 {0}", value(&mut random)));
        }
        let draw = |_| {
            let (key, field) = (format!("{{t}}{}", random.u8(..3)), random.u8(..2));
            encode(&match random.u8(..24) {
                0 => format!("DEL {key}"),
                1 => format!("RENAME {key} {{t}}{field}"),
                2 => format!("HDEL {key} {field}"),
                3 => format!("HPERSIST {key} FIELDS 1 {field}"),
                4..8 => format!("HEXPIRE {key} {} FIELDS 1 {field}", random.u8(1..)),
                _ => format!("HSET {key} {field} {}", value(&mut random)),
            })
        };
        let limit = call_of(["GET", &"k".repeat(70_000)]);
        let call = exec_args([ballast].into_iter().chain((0..40).map(draw)).chain([limit]));
        let before = host.machine.content_hash();
        assert!(host.call(&call).starts_with("-EXECABORT"), "seed {seed}");
        assert_eq!(host.machine.tables().recomputed_content_hash(), before, "seed {seed}");
    }
}

#[test]
fn a_repeated_stream_does_not_repeat_the_name_of_its_group() {
    for version in TESTED_VERSIONS {
        let (mut host, group) = (TestHost::at_version(version), "g".repeat(60_000));
        host.send("XADD {t}s 1 a b");
        host.send(&format!("XGROUP CREATE {{t}}s {group} 0"));
        host.send(&format!("XREADGROUP GROUP {group} c STREAMS {{t}}s >"));
        let (keys, ids) = (" {t}s".repeat(300), " 0".repeat(300));
        let read = format!("XREADGROUP GROUP {group} c STREAMS{keys}{ids}");
        let peak = peak_mib(|| assert!(host.send(&read).contains("300 ")));
        assert!(peak < 4, "{peak} MiB at version {version}");
    }
}

#[test]
fn a_repeated_set_of_integers_is_unpacked_once() {
    for version in TESTED_VERSIONS {
        let mut host = TestHost::at_version(version);
        let members: Vec<_> = (0..500).map(|it| (i64::MAX - it).to_string()).collect();
        host.send(&format!("SADD {{t}}s {}", members.join(" ")));
        let keys = format!("SINTER {{t}}none{}", " {t}s".repeat(1_000));
        let peak = peak_mib(|| assert_eq!(host.send(&keys), "~0"));
        assert!(peak < 1, "{peak} MiB at version {version}");
    }
}

#[test]
fn events_do_not_repeat_a_long_key_for_each_change() {
    let (mut host, key) = (TestHost::new(), format!("{{t}}{}", "k".repeat(50_000)));
    host.machine.set_notification_classes(Some(u128::MAX));
    let bitfield = format!("BITFIELD {key}{}", " INCRBY u8 0 1".repeat(200));
    let peak = peak_mib(|| assert!(host.send(&bitfield).ends_with(":200")));
    assert!(peak < 1, "{peak} MiB");
    assert_eq!(host.machine.take_notifications().len(), 2, "`new` and `setbit`");
}

#[test]
fn repeated_stores_to_long_keys_record_each_key_once() {
    let mut host = TestHost::new();
    host.send("SADD {t}s a");
    host.send("WATCH {t}absent");
    let source = "local key = '{t}' .. string.rep('k', 50000) \
        for i = 1, 200 do redis.call('sunionstore', key .. i % 2, '{t}s') end";
    host.eval("return");
    let peak = peak_mib(|| assert_eq!(host.eval(source), "_"));
    assert!(peak < 4, "{peak} MiB");
}

/// Replaced values must be freed within a log entry, because the event loop cannot free them between its commands.
#[test]
fn values_that_are_replaced_again_and_again_do_not_pile_up() {
    let members: Vec<_> = (0..1_000).map(|it| format!("{it:04000}")).collect();
    let fill = "for i = 1, 2000 do redis.call('set', '{t}' .. i, string.rep('v', 2000)) end";
    for (setup, round) in [
        ("SETRANGE {t}a 5000000 x".to_owned(), vec![encode("BITOP NOT {t}b {t}a")]),
        (format!("SADD {{t}}a {}", members.join(" ")), vec![encode("SUNIONSTORE {t}b {t}a")]),
        ("GET {t}a".to_owned(), vec![script_call(fill), encode("FLUSHSLOT")]),
    ] {
        let mut host = TestHost::new();
        host.send(&setup);
        let rounds = || round.iter().cycle().take(10 * round.len());
        let peak = peak_mib(|| {
            if round.len() == 1 {
                assert!(host.call(&exec_args(rounds().cloned())).starts_with("*10 :"));
            }
            for call in rounds() {
                let answer = host.apply(call_op(call));
                assert!(answer.reply.is_some_and(|it| !it.starts_with(b"-")));
            }
        });
        assert!(peak < 20, "{peak} MiB after {setup:.20}");
    }
}
