//! Tests that the bytes which a command copies, compares or parses are charged to the work meter.

use sunstar_commands::grants::Grants;

use super::*;

const DIGIT_COUNT: usize = 400_000;

#[test]
fn long_values_are_charged_although_no_argument_or_reply_has_them() {
    for version in [ClusterVersion::FOURTH, ClusterVersion::NEWEST] {
        let (mut host, digits) = (TestHost::at_version(version), "1".repeat(DIGIT_COUNT));
        host.call(&["SET", "{t}string:1", &digits]);
        host.call(&["HSET", "{t}hash:1", "f", &digits]);
        host.send("SADD {t}ids 1");
        for command in [
            "SORT {t}ids BY {t}hash:*->f ALPHA",
            "SORT {t}ids BY {t}string:* ALPHA",
            "HINCRBY {t}hash:1 f 1",
            "INCRBYFLOAT {t}string:1 1",
            "HINCRBYFLOAT {t}hash:1 f 1",
        ] {
            host.send(command);
            let is_charged = sunstar_meter::used() >= DIGIT_COUNT as u64 / 16;
            let expected = version.replay_rules().meters_all_bytes();
            assert_eq!(is_charged, expected, "{command} in version {version}");
        }
    }
}

#[test]
fn int_set_cpu_cost_is_the_same_with_and_without_keyspace_events() {
    let mut host = TestHost::new();
    for member in 0..500 {
        host.send(&format!("SADD {{t}}set {}", i64::MAX - member));
    }
    let mut replica = host.clone_via_snapshot();
    replica.machine.set_notification_classes(Some(u128::MAX));
    for command in ["XADD {t}set * f v", "SCARD {t}set"] {
        let [one, other] =
            [&mut host, &mut replica].map(|it| (it.send(command), sunstar_meter::used()));
        assert_eq!(one, other);
    }
    assert!(sunstar_meter::used() > 2_000);
}

#[test]
fn a_script_pays_for_matching_its_keys_with_the_patterns_of_its_user() {
    let (mut grants, key) = (call_of(["user"]), "k".repeat(50_000));
    Grants::push_selector(&mut grants, &[], &[], &vec![b"~*[xy]*".to_vec(); 20]);
    let source = b"redis.pcall('get', ARGV[1])";
    TestHost::new().call(&[&b"RUN"[..], b"", &grants, b"", source, b"0", key.as_bytes()]);
    assert!(sunstar_meter::used() > 20 * 50_000 / 4);
}

#[test]
fn long_numeric_arguments_are_charged_for_parsing() {
    for command in ["XRANGE {t}x Z +", "SSCAN {t}s Z", "ZCOUNT {t}z Z 1", "ZADD {t}z Z m"] {
        TestHost::new().send(&command.replace(" Z", &format!(" {}", "0".repeat(DIGIT_COUNT))));
        assert!(sunstar_meter::used() >= DIGIT_COUNT as u64 / 2, "{command}");
    }
}
