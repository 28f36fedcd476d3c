//! Tests that the fast path and the general handlers have the same effect.

use sunstar_txn::Step;

use super::locks::encode_lock_call;
use super::*;
use crate::Limits;
use crate::commands::native::fast_path::{FAST_PATH_WORK_MAX, try_execute};

fn random_command(rng: &mut fastrand::Rng) -> String {
    let mut any = |words: &[&str]| words[rng.usize(..words.len())].to_owned();
    let key = any(&["{t}a", "{t}b", "{t}c", "{t}a", "{t}b", "elsewhere"]);
    let value = any(&["v", "7", &"x".repeat(25), &"y".repeat(3_000)]);
    let number = any(&["1", "2", "40", "900", "900", "0", "-1", "01", "x", "9223372036854775807"]);
    let (unit, new) =
        (any(&["EX", "px", "Px", "EXAT", "KEEPTTL"]), any(&["NX", "nx", "XX", "GET"]));
    let (setex, expire) = (any(&["SETEX", "PSETEX"]), any(&["EXPIRE", "PEXPIRE"]));
    any(&[
        &format!("SET {key} {value} {unit} {number}"),
        &format!("SET {key} {value} {unit} {number} {new}"),
        &format!("SET {key} {value} {new} {unit} {number}"),
        &format!("SET {key} {value} {new}"),
        &format!("SET {key} {value}"),
        &format!("SET {key} {value} {new} {new} {new}"),
        &format!("{setex} {key} {number} {value}"),
        &format!("{expire} {key} {number}"),
        &format!("{expire} {key} {number} {new}"),
        &format!("HSET {key} field {value}"),
        &format!("XADD {key} * field {value}"),
        &format!("WATCH {key}"),
        &format!("DEL {key}"),
        "SWAPSLOTS 0 1",
    ])
}

/// Returns a random call: a command, a command run under a pipeline's key lock, or a request to lock or unlock.
fn random_call(rng: &mut fastrand::Rng) -> Vec<u8> {
    let (nonce, command) = (rng.u64(1..3), call_of(random_command(rng).split(' ')));
    match rng.u8(..40) {
        0 => encode_lock_call(nonce, &[["{t}a", "{t}b"][rng.usize(..2)]]),
        1 => Step::Release.of_claim(nonce),
        2..16 => [Step::Within.of_claim(nonce), command].concat(),
        _ => command,
    }
}

/// Applies a call in an entry that lets the state grow by `headroom`.
fn apply_with_headroom(host: &mut TestHost, call: &[u8], headroom: u64) -> Answer {
    host.begin_entry_with_limit(|used| used + headroom);
    host.apply_in_entry(None, call_op(call))
}

#[test]
fn fast_path_matches_the_handlers_in_replies_and_state() {
    let versions = [ClusterVersion::FOURTH, ClusterVersion::FIFTH, ClusterVersion::NEWEST];
    for (seed, version) in (0..).zip(versions) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let [mut direct, mut handled] = [version; 2].map(TestHost::at_version);
        let work_max = FAST_PATH_WORK_MAX - 1;
        handled.machine.set_limits(Limits { work_max, ..Limits::STANDARD });
        for step in 0..3_000 {
            let (call, pause_ms) = (random_call(&mut rng), rng.u64(..30));
            let headroom = [u64::MAX / 2, 200_000, 1_000, 0][rng.usize(..8).saturating_sub(4)];
            let [fast, general] = [&mut direct, &mut handled].map(|host| {
                host.now_ms += pause_ms;
                (apply_with_headroom(host, &call, headroom), host.machine.state_hash())
            });
            assert_eq!(fast, general, "seed {seed}, step {step}: {}", call.escape_ascii());
        }
        direct.check_invariants();
    }
}

#[test]
fn common_set_and_expire_forms_take_the_fast_path() {
    let mut host = TestHost::new();
    let mut reply = |words: &str| {
        try_execute(host.machine.tables_mut(), slot(), &encode(words))
            .map(|reply| reply_text(&reply))
    };
    for words in [
        "SET {t}k v EX 9",
        "SET {t}k v px 9 nx",
        "SET {t}k v NX PX 9",
        "SET {t}k v NX",
        "SETEX {t}k 9 v",
        "PSETEX {t}k 9 v",
        "EXPIRE {t}k 9",
        "PEXPIRE {t}absent 9",
    ] {
        assert!(reply(words).is_some(), "{words}");
    }
    for words in ["SET {t}k v EX 0", "SET {t}k v GET", "SET other v NX", "EXPIRE {t}k 9 GT"] {
        assert_eq!(reply(words), None, "{words}");
    }
}

#[test]
fn a_locked_batch_takes_the_direct_path_only_for_its_own_keys() {
    let mut host = TestHost::new();
    host.call_slot(slot(), &encode_lock_call(1, &["{t}a"]));
    host.call_slot(slot(), &encode_lock_call(2, &["{t}b"]));
    let mut is_direct = |nonce: Option<u64>, key| {
        let head = nonce.map_or_default(|it| Step::Within.of_claim(it));
        let call = [head, call_of(["SET", key, "v"])].concat();
        try_execute(host.machine.tables_mut(), slot(), &call).is_some()
    };
    assert!(is_direct(Some(1), "{t}a") && is_direct(None, "{t}free"));
    assert!(!is_direct(Some(1), "{t}b") && !is_direct(None, "{t}a"));
    assert!(!is_direct(Some(3), "{t}free"));
}

#[test]
fn age_get_fast_path_matches_the_handler() {
    let (mut rng, mut host) = (fastrand::Rng::with_seed(80), TestHost::new());
    for step in 0..2_000 {
        host.now_ms += rng.u64(..30);
        apply_with_headroom(&mut host, &random_call(&mut rng), u64::MAX / 2);
        let key = ["{t}a", "{t}b", "{t}c", "elsewhere"][rng.usize(..4)];
        // A call with an explicit database bypasses the fast path.
        let answers = [&["GET", key][..], &["IN", "0", "GET", key]].map(|words| {
            host.machine.take_lookup_counts();
            let call = [Step::Age.head(), call_of(words)].concat();
            (host.machine.execute_read(None, slot(), &call), host.machine.take_lookup_counts())
        });
        assert_eq!(answers[0], answers[1], "step {step}: {key}");
    }
}
