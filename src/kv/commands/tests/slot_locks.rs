//! Tests cluster version 4's pipeline locks (`CLAIM`) on one state machine that has all slots.

use sunstar_base::locked_key::{LockedKey, bytes_of};
use sunstar_txn::{Answer, Step};

use super::*;

fn locked_key_of(key: &str) -> LockedKey {
    LockedKey::of_key(Slot::of_key(key.as_bytes()), key.as_bytes())
}

impl TestHost {
    /// Locks `keys` for pipeline `nonce`, and returns the keys that could not be locked.
    fn lock_keys(&mut self, nonce: u64, keys: &[&str]) -> Vec<LockedKey> {
        let mut locked_keys: Vec<_> = keys.iter().map(|key| locked_key_of(key)).collect();
        locked_keys.sort_unstable();
        let call = [Step::Claim.of_claim(nonce), call_of([bytes_of(&locked_keys)])].concat();
        let reply = self.apply(call_op(&call)).reply.unwrap();
        let Some(Answer::Claimed(refused)) = Answer::read(&reply) else { panic!("{reply:?}") };
        refused
    }

    pub(super) fn incr_in_pipeline(&mut self, nonce: u64, key: &str) -> String {
        let call = [Step::Within.of_claim(nonce), call_of(["INCR", key])].concat();
        let answer = self.apply(Operation::Call { slot: locked_key_of(key).slot(), args: &call });
        self.check_invariants();
        reply_text(&answer.reply.unwrap())
    }

    pub(super) fn serves_key(&mut self, key: &str) -> bool {
        let is_read = self.machine.get(key.as_bytes()).is_ok();
        let compare = Operation::Compare { key: key.as_bytes(), expected: None };
        assert_eq!(self.apply(compare).status != Status::WrongSlot, is_read);
        is_read
    }
}

#[test]
fn slot_lock_admits_only_its_own_pipeline_across_snapshots() {
    let mut host = TestHost::at_version(ClusterVersion::FOURTH);
    assert_eq!(host.lock_keys(1, &["a", "b"]), []);
    let mut host = host.clone_via_snapshot();
    assert_eq!(host.lock_keys(2, &["b", "c"]), [locked_key_of("b")]);
    assert!(!host.serves_key("a") && !host.serves_key("{a}other") && host.serves_key("d"));
    assert_eq!(host.incr_in_pipeline(1, "a"), ":1");
    assert!(!host.serves_key("a") && host.incr_in_pipeline(2, "a").starts_with("-TRYAGAIN"));
    for nonce in [1, 2] {
        host.apply(call_op(&Step::Release.of_claim(nonce)));
    }
    assert!(host.serves_key("a") && host.serves_key("c"));
    assert_eq!(host.machine.next_expiry(), None);
}

#[test]
fn slot_lock_expires_only_when_unused() {
    let mut host = TestHost::at_version(ClusterVersion::FOURTH);
    host.lock_keys(1, &["a"]);
    for count in 1..=5 {
        host.now_ms += 1_500;
        assert_eq!(host.incr_in_pipeline(1, "a"), format!(":{count}"));
    }
    host.now_ms += 2_000;
    assert!(host.incr_in_pipeline(1, "a").starts_with("-TRYAGAIN") && host.serves_key("a"));
}

#[test]
fn a_read_that_finds_a_claim_overdue_waits_for_the_log_to_say_so() {
    let mut host = TestHost::at_version(ClusterVersion::FOURTH);
    host.lock_keys(1, &["a"]);
    let read_at = |ms: u64| {
        host.machine.read_at_time(WallTime(ms * 1_000), || host.machine.get(b"a").is_ok())
    };
    assert_eq!(read_at(2_999), Ok(false));
    assert_eq!(read_at(3_000), Err(WallTime(3_000_000)));
}
