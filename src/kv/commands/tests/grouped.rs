//! Tests transactions that prepare several slots of a group at once. The slot of key `o` stores the hold record.

use sunstar_txn::dating::{StepParams, StepTimes};
use sunstar_txn::traces::{self, Trace};
use sunstar_txn::{Answer, Keepers, Step};

use super::cross::other_slot;
use super::*;
use crate::{CommitDecisions, SlotContent};

fn slot_of(key: &str) -> Slot {
    Slot::of_key(key.as_bytes())
}

fn encode_one_key_script(source: &str) -> Vec<u8> {
    call_of([call_of(["RUN", "", "", "", source, "1", "o"])])
}

impl TestHost {
    /// Prepares `requests` on several slots in one step. Returns the replies, or `None` if each slot needs its own.
    fn prepare_group(&mut self, record_slot: &str, requests: &[u8]) -> Option<Vec<u8>> {
        let head = Step::Hold.grouped(&new_cross_group_txn(5), &StepParams::default());
        let step = [head, call_of([requests])].concat();
        match Answer::read(&self.call_slot(slot_of(record_slot), &step)) {
            Some(Answer::Receipt(receipt)) => Some(receipt.to_vec()),
            Some(Answer::Foreign) => None,
            answer => panic!("{answer:?}"),
        }
    }

    /// Commits a transaction as if the keys `o`, `p` and `q` were in one group, and `{t}` and `u` in another.
    fn commit_two_group_txn(&mut self, receipt: &[u8], commands: &[&str]) -> (Vec<Slot>, String) {
        let answer = self.try_two_group_txn(receipt, commands);
        let Some(Answer::Committed(slots, reply)) = Answer::read(&answer) else {
            panic!("{answer:?}")
        };
        (slots, reply_text(reply))
    }

    fn try_two_group_txn(&mut self, receipt: &[u8], commands: &[&str]) -> Vec<u8> {
        let mut keepers = Keepers::new(slot(), 1);
        for (key, group) in [("o", 2), ("p", 2), ("q", 2), ("u", 1)] {
            keepers.add(slot_of(key), group);
        }
        let head = Step::TryHolding.grouped(&new_cross_group_txn(5), &StepParams::default());
        let rest = call_of([&call_of([receipt])[..], &keepers.to_bytes(), b"EXEC", b"0"]);
        self.call_slot(slot(), &[head, rest, encode_all(commands)].concat())
    }

    fn send_step(&mut self, step: Step, key: &str) {
        self.call_slot(slot_of(key), &step.of(&new_cross_group_txn(5)));
    }

    fn run_in_key_slot(&mut self, words: &str) -> String {
        let key = words.split(' ').nth(1).expect("a key");
        reply_text(&self.call_slot(slot_of(key), &encode(words)))
    }

    /// Backs up `slots`, and applies the writes of committed transactions to their contents.
    pub(super) fn backup_contents<const N: usize>(
        &self,
        slots: [Slot; N],
        decisions: &mut CommitDecisions,
    ) -> [SlotContent; N] {
        let (view, mut contents) = (self.machine.backup_view(), slots.map(SlotContent::new));
        for content in &mut contents {
            let mut pieces = view.slot_pieces(content.slot(), None);
            while let Some(piece) = pieces.next_piece(100) {
                decisions.collect_from_backup_piece(&piece);
                content.apply(&piece).expect("as it was made");
            }
        }
        for content in &mut contents {
            decisions.apply_committed_writes(content);
        }
        contents
    }

    fn is_locked(&self, key: &str) -> bool {
        self.machine.get(key.as_bytes()).is_err()
    }
}

#[test]
fn one_hold_record_locks_keys_of_all_slots_until_commit() {
    let mut host = TestHost::new();
    let receipt = host.prepare_group("o", &encode_all(&["INCR o", "INCR p", "INCR p"])).unwrap();
    let (slots, reply) =
        host.commit_two_group_txn(&receipt, &["INCR o", "INCR u", "INCR p", "INCR p"]);
    assert_eq!(reply, "*4 :1 :1 :1 :2");
    assert_eq!(["o", "p", "u"].map(|key| slots.contains(&slot_of(key))), [true, true, false]);

    let mut host = host.clone_via_snapshot();
    assert_eq!(host.machine.open_txns().count(), 2, "one prepare, and the decision");
    assert_eq!(host.run_in_key_slot("GET u"), "$1 1", "the home's group has needed no prepare");
    // Recovery sends the commit to all slots. It does nothing at `p`, whose prepared write is stored at `o`.
    host.send_step(Step::Run, "p");
    assert!(host.is_locked("o") && host.is_locked("p") && !host.is_locked("{p}free"));
    host.send_step(Step::Run, "o");
    host.send_step(Step::Run, "o");
    assert_eq!([host.run_in_key_slot("GET o"), host.run_in_key_slot("GET p")], ["$1 1", "$1 2"]);
}

#[test]
fn move_whose_push_fails_in_the_homes_group_commits_no_pop() {
    let mut host = TestHost::new();
    host.run_in_key_slot("RPUSH o job");
    let receipt = host.prepare_group("o", &encode_all(&["RPOP o"])).unwrap();
    let answer = host.try_two_group_txn(&receipt, &["BLMOVE o u RIGHT LEFT 1"]);
    assert_eq!(Answer::read(&answer), Some(Answer::Foreign));
    host.send_step(Step::Drop, "o");
    assert_eq!([host.run_in_key_slot("LLEN o"), host.run_in_key_slot("LLEN u")], [":1", ":0"]);

    let mut host = TestHost::at_version(ClusterVersion::NINTH);
    host.run_in_key_slot("RPUSH o job");
    let receipt = host.prepare_group("o", &encode_all(&["RPOP o"])).unwrap();
    let (_, reply) = host.commit_two_group_txn(&receipt, &["BLMOVE o u RIGHT LEFT 1"]);
    assert!(reply.contains("unknown command 'CARRY'"), "old logs replay as they ran: {reply}");
}

#[test]
fn slots_cannot_migrate_while_a_hold_record_spans_them() {
    let mut host = TestHost::new();
    host.prepare_group("o", &encode_all(&["INCR o", "INCR p"])).unwrap();
    for key in ["o", "p"] {
        assert!(host.machine.freeze_slot(slot_of(key)).is_err(), "{key}");
    }
    assert!(host.machine.tables().has_waiters(), "new locks are kept away meanwhile");
    host.now_ms += 2_000;
    host.run_in_key_slot("DEL x");
    assert!(host.machine.freeze_slot(slot_of("p")).is_err());
    assert!(!host.machine.tables().has_waiters(), "but not for a transaction that was abandoned");
    host.send_step(Step::Drop, "o");
    assert!(host.machine.freeze_slot(slot_of("p")).is_ok());
    assert_eq!(host.prepare_group("o", &encode_all(&["INCR o", "INCR p"])), None);
    assert!(!host.is_locked("o"));
}

#[test]
fn two_hold_records_in_one_group_cannot_share_a_slot() {
    let mut host = TestHost::new();
    host.prepare_group("p", &encode_all(&["INCR p"])).unwrap();
    let increment = |key| encode_one_key_script(&format!("return redis.call('incr', '{key}')"));
    assert_eq!(host.prepare_group("o", &increment("p")), None);
    assert!(host.prepare_group("o", &increment("q")).is_some());
}

#[test]
fn committed_script_writes_match_the_prepared_reply() {
    let mut host = TestHost::new();
    host.run_in_key_slot("SADD p 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20");
    let source = "redis.call('select', 0) redis.pcall('incr', 'p') redis.call('srandmember', 'p') \
        local taken = redis.call('spop', 'p', 3) redis.call('set', 'o', table.concat(taken, '_'), 'px', 500)";
    host.prepare_group("o", &encode_one_key_script(source)).unwrap();
    host.now_ms += 200;
    host.send_step(Step::Run, "o");
    assert_eq!([host.run_in_key_slot("PTTL o"), host.run_in_key_slot("SCARD p")], [":300", ":17"]);
    let taken = host.run_in_key_slot("GET o").split(' ').nth(1).unwrap().replace('_', " ");
    assert_eq!(host.run_in_key_slot(&format!("SMISMEMBER p {taken}")), "*3 :0 :0 :0");
}

#[test]
fn script_that_cannot_be_prepared_as_writes_has_no_effect() {
    let mut host = TestHost::new();
    host.machine.freeze_slot(slot_of("q")).unwrap();
    for call in [
        "'get', 'q'",
        "'set', 'q', 1",
        "'del', 'o', 'p'",
        "'publish', 'news', 1",
        "'dbsize'",
        "'sort', 'p', 'by', 'nosort', 'store', '{p}2'",
        "'set', 'p', string.rep('x', 2000000)",
    ] {
        let source = format!("redis.call('incr', 'o') redis.pcall({call}) return 1");
        assert_eq!(host.prepare_group("o", &encode_one_key_script(&source)), None, "{call}");
        assert_eq!(host.run_in_key_slot("EXISTS o"), ":0");
    }
}

#[test]
fn cluster_version_5_rejects_preparing_a_whole_group_at_once() {
    let mut host = TestHost::at_version(ClusterVersion::FIFTH);
    let head = Step::Hold.grouped(&new_cross_group_txn(5), &StepParams::default());
    let answer = host.call_slot(other_slot(), &[head, call_of([encode_all(&["INCR o"])])].concat());
    assert!(answer.starts_with(b"-ERR") && !host.is_locked("o"), "{}", reply_text(&answer));
}

#[test]
fn a_backup_has_all_of_the_transaction_or_nothing_in_every_slot() {
    let slots = ["{t}", "o", "p", "q", "u"].map(slot_of);
    // All backups share one `CommitDecisions`, as consecutive full backup rounds do.
    let mut decisions = CommitDecisions::default();
    let mut backed_up = |host: &TestHost| {
        host.backup_contents(slots, &mut decisions).map(|it| it.restorable_digest())
    };
    // The write to `q` covers two edge cases: an empty slot, and a hold record large enough to be a long string.
    let commands = ["INCR o", "SPOP p", "PEXPIRE p 900", "SETRANGE q 3000000 x", "INCR u"];
    let mut host = TestHost::new();
    host.run_in_key_slot("SADD p 1 2 3 4 5 6 7 8 9");
    let before = backed_up(&host);
    let receipt = host.prepare_group("o", &encode_all(&commands[..4])).unwrap();
    assert_eq!(backed_up(&host), before);
    host.commit_two_group_txn(&receipt, &commands);
    let between = backed_up(&host);
    host.now_ms += 50;
    host.send_step(Step::Run, "o");
    assert_eq!(backed_up(&host), between, "the decision is still there, and the record is not");
    assert!((1..5).all(|at| between[at] != before[at]));
}

#[test]
fn traces_list_the_prepared_writes_of_each_slot() {
    let mut host = TestHost::new();
    host.prepare_group("o", &encode_all(&["INCR p", "INCR o", "DEL p"])).unwrap();
    let unfinished =
        crate::commands::cross::traces::describe_unfinished_txns(host.machine.tables());
    let bytes = traces::encode(unfinished);
    let found: Vec<_> = traces::decode(&bytes).map(|it| it.1).collect();
    for (key, writes) in [("o", r#"INCR "o""#), ("p", r#"INCR "p", DEL "p""#)] {
        let hold =
            Trace::Hold { first: slot_of(key), last: slot_of(key), writes: writes.to_owned() };
        assert!(found.contains(&hold), "{found:?}");
    }
}

#[test]
fn recovered_slot_copy_commits_only_its_own_writes() {
    let mut host = TestHost::new();
    host.prepare_group("o", &encode_all(&["INCR o", "INCR p"])).unwrap();
    let export = host.machine.export_slot(other_slot()).unwrap();
    host.send_step(Step::Run, "o");
    host.machine.discard_slot(other_slot());
    let round = export.all_pieces(host.machine.begin_import(other_slot()).unwrap());
    host.machine.import_all(round, 1_000);
    assert!(host.machine.has_complete_copy(other_slot()) && !host.is_locked("p"));
    host.machine.force_serve_slot(other_slot());
    host.send_step(Step::Run, "o");
    assert_eq!(host.run_in_key_slot("GET p"), "$1 1");
}

#[test]
fn a_pop_that_was_prepared_before_an_upgrade_takes_the_members_of_its_reply() {
    let mut host = TestHost::at_version(ClusterVersion::SIXTH);
    host.run_in_key_slot("SADD p 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20");
    let source = "redis.call('set', 'o', table.concat(redis.call('spop', 'p', 3), '_'))";
    host.prepare_group("o", &encode_one_key_script(source)).unwrap();
    host.machine.raise_cluster_version(ClusterVersion::NEWEST);
    host.send_step(Step::Run, "o");
    let taken = host.run_in_key_slot("GET o").split(' ').nth(1).unwrap().replace('_', " ");
    assert_eq!(host.run_in_key_slot(&format!("SMISMEMBER p {taken}")), "*3 :0 :0 :0");
}

#[test]
fn prepared_ttl_reply_is_invalid_if_the_ttl_was_set_later() {
    let is_invalid = |version, read| {
        let mut host = TestHost::at_version(version);
        let params = StepParams { timestamp: host.now_ms, ..StepParams::default() };
        host.now_ms += 5;
        for words in ["HSET o f v", "HPEXPIRE o 9000 FIELDS 1 f", "PEXPIRE o 9000"] {
            host.run_in_key_slot(words);
        }
        let step =
            [Step::Hold.grouped(&new_cross_group_txn(5), &params), call_of([encode_all(&[read])])];
        let answer = host.call_slot(other_slot(), &step.concat());
        let readings = StepTimes::from_answer(&answer).unwrap();
        readings.validity.has_key_expired_before_lock()
    };
    for read in ["PTTL o", "HPTTL o FIELDS 1 f", "HTTL o FIELDS 1 f"] {
        assert!(is_invalid(ClusterVersion::NEWEST, read), "{read}");
        assert!(!is_invalid(ClusterVersion::SIXTH, read), "{read}");
    }
    for read in ["TTL o", "PEXPIRETIME o", "PTTL p"] {
        let is_valid = !is_invalid(ClusterVersion::NEWEST, read);
        assert!(is_valid, "{read} has the same reply at both dates");
    }
}
