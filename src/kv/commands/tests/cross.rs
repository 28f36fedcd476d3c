//! Tests the steps of cross-group transactions by sending them directly to one state machine that has all slots.

use sunstar_base::call::push_argument;
use sunstar_txn::{Answer, NO_FENCE, Step, Transaction};

use super::*;
use crate::CommitDecisions;

/// A minimal transaction coordinator, whose home slot is that of `{t}`.
pub(super) struct Coordinator {
    transaction: Transaction,
    call: Vec<u8>,
    participant_replies: BTreeMap<Slot, Vec<u8>>,
}

pub(super) fn other_slot() -> Slot {
    Slot::of_key(b"o")
}

impl TestHost {
    pub(super) fn call_slot(&mut self, slot: Slot, args: &[u8]) -> Vec<u8> {
        let answer = self.apply(Operation::Call { slot, args });
        self.check_invariants();
        answer.reply.unwrap_or_else(|| panic!("{:?}", answer.status)).to_vec()
    }

    /// Runs a command in the slot of the key `o`.
    pub(super) fn in_other_slot(&mut self, words: &str) -> String {
        reply_text(&self.call_slot(other_slot(), &encode(words)))
    }

    fn hash_of_key_versions(&self, words: &str) -> Vec<u8> {
        let call = [Step::Stamp.head(), encode(words)].concat();
        self.machine.run_read(other_slot(), &call).expect("served").1
    }
}

impl Coordinator {
    pub(super) fn new(since: u64, commands: &[&str]) -> Self {
        let transaction = Transaction { fence: NO_FENCE, ..new_cross_group_txn(since) };
        let call = call_of(exec_args(commands.iter().copied().map(encode)));
        Self { transaction, call, participant_replies: BTreeMap::new() }
    }

    pub(super) fn send_try_commit(&self, host: &mut TestHost) -> Vec<u8> {
        let mut call = Step::Try.of(&self.transaction);
        push_argument(&mut call, &call_of(self.participant_replies.values()));
        host.call_slot(slot(), &[call, self.call.clone()].concat())
    }

    /// Prepares the requests that the home slot asks for. Returns the last participant's answer.
    pub(super) fn prepare(&mut self, host: &mut TestHost) -> Vec<u8> {
        let (bytes, mut last) = (self.send_try_commit(host), Vec::new());
        let Some(Answer::Needs(fence, needs)) = Answer::read(&bytes) else { panic!("{bytes:?}") };
        self.transaction.fence = fence;
        for (slot, requests) in needs {
            last = host
                .call_slot(slot, &[Step::Hold.of(&self.transaction), call_of([requests])].concat());
            if let Some(Answer::Receipt(receipt)) = Answer::read(&last) {
                self.participant_replies.insert(slot, receipt.to_vec());
            }
        }
        last
    }

    pub(super) fn commit(&self, host: &mut TestHost) -> String {
        let bytes = self.send_try_commit(host);
        let Some(Answer::Committed(_, reply)) = Answer::read(&bytes) else { panic!("{bytes:?}") };
        reply_text(reply)
    }

    pub(super) fn send(&self, host: &mut TestHost, step: Step, slot: Slot) -> Vec<u8> {
        host.call_slot(slot, &step.of(&self.transaction))
    }
}

#[test]
fn prepared_key_stays_locked_until_commit_across_snapshots() {
    let (mut host, mut leader) =
        (TestHost::new(), Coordinator::new(5, &["DECR {t}a", "INCR o", "INCR o"]));
    leader.prepare(&mut host);
    let mut host = host.clone_via_snapshot();
    assert_eq!(host.send("GET {t}a"), "_", "the home is free, and nothing has happened there");
    assert_eq!(leader.commit(&mut host), "*3 :-1 :1 :2");
    let get = call_of(["GET", "o"]);
    assert!(host.machine.get(b"o").is_err() && host.machine.run_read(other_slot(), &get).is_err());
    let across = call_of(["ACROSS", "MSET", "{t}b", "1", "o", "1"]);
    let count = call_of(["ACROSS", "KEYSPACE", "DBSIZE"]);
    let put = Operation::Put { key: b"o", value: b"1" };
    let read = Operation::Call { slot: other_slot(), args: &get };
    for operation in [call_op(&count), put, read, call_op(&across)] {
        let answer = host.apply(operation);
        assert_eq!((answer.status, answer.number), (Status::WrongSlot, 1));
    }
    assert_eq!(host.machine.open_txns().count(), 2);
    for step in [Step::Run, Step::Run, Step::Drop] {
        leader.send(&mut host, step, other_slot());
    }
    leader.send(&mut host, Step::Forget, slot());
    assert_eq!([host.in_other_slot("GET o"), host.send("MGET {t}a {t}b")], ["$1 2", "*2 $2 -1 _"]);
    assert_eq!((host.machine.open_txns().count(), host.machine.key_count()), (0, 2));
}

#[test]
fn failed_step_of_a_command_aborts_its_transaction() {
    for (setup, command, check, kept) in [
        ("RPUSH {t}a x", "LMOVE {t}a o LEFT RIGHT", "LLEN {t}a", ":1"),
        ("SADD {t}a x", "SMOVE {t}a o x", "SCARD {t}a", ":1"),
        ("SET {t}a 1", "MSET {t}a 2 o 2", "GET {t}a", "$1 1"),
        ("SET {t}a 1", "DEL {t}a o", "GET {t}a", "$1 1"),
    ] {
        let (mut host, mut leader) =
            (TestHost::new(), Coordinator::new(5, &["INCR {t}n", command]));
        host.send(setup);
        leader.prepare(&mut host);
        // The receipt ends with the reply to the last step, and then a line end. An error of equal length replaces it.
        let receipt = leader.participant_replies.get_mut(&other_slot()).expect("it was prepared");
        let kind = receipt.iter().rposition(|it| b":+".contains(it)).expect("a short reply");
        receipt[kind] = b'-';
        let answer = reply_text(&leader.send_try_commit(&mut host));
        assert!(answer.starts_with("-EXECABORT"), "{command}: {answer:?}");
        assert_eq!([host.send(check), host.send("GET {t}n")], [kept, "_"], "{command}");
    }
}

#[test]
fn a_slot_range_is_prepared_only_after_the_holds_in_it_have_ended() {
    let (mut host, mut holder) = (TestHost::new(), Coordinator::new(5, &["INCR {t}a", "INCR o"]));
    holder.prepare(&mut host);
    // The held slot is not the range's first, whose locks the requests would meet by themselves.
    let first = Slot::new(other_slot().number() - 1).unwrap();
    let requests = encode_all(&["KEYSPACE DBSIZE"]);
    let range = call_of([&requests[..], &other_slot().number().to_le_bytes()]);
    let wide = Transaction { since: 0, ..new_cross_group_txn(6) };
    let hold = [Step::Hold.of(&wide), range].concat();
    assert_eq!(Answer::read(&host.call_slot(first, &hold)), Some(Answer::Draining));
    holder.commit(&mut host);
    assert_eq!(Answer::read(&host.call_slot(first, &hold)), Some(Answer::Draining));
    holder.send(&mut host, Step::Run, other_slot());
    let answer = host.call_slot(first, &hold);
    assert!(matches!(Answer::read(&answer), Some(Answer::Receipt(_))), "{answer:?}");
}

#[test]
fn a_transaction_that_was_aborted_never_commits() {
    let (mut host, mut leader) = (TestHost::new(), Coordinator::new(5, &["SET {t}a 1", "SET o 1"]));
    leader.prepare(&mut host);
    assert_eq!(leader.send(&mut host, Step::Resolve, slot()), Answer::Aborted.to_bytes());
    leader.send(&mut host, Step::Drop, other_slot());
    host.send("FLUSHSLOT");
    host.now_ms += 400 * 86_400_000;
    host.session = host.machine.open_session(1).expect("there is room");
    host.last_command_sequence = 0;
    assert_eq!(leader.send_try_commit(&mut host), Answer::Aborted.to_bytes());
    assert_eq!(host.machine.key_count(), 0);
    let mut next = Coordinator::new(6, &["SET {t}a 1", "SET o 1"]);
    next.prepare(&mut host);
    assert_eq!(next.commit(&mut host), "*2 +OK +OK");
    let resolved = next.send(&mut host, Step::Resolve, slot());
    assert_eq!(Answer::read(&resolved), Some(Answer::Committed(vec![other_slot()], b"")));
}

#[test]
fn abandoned_home_lock_expires_despite_repeated_resolves() {
    let (mut host, leader) = (TestHost::new(), Coordinator::new(5, &["SET {t}a 1", "SET o 1"]));
    let head = Step::TryHolding.of(&leader.transaction);
    host.call_slot(slot(), &[head, call_of([""]), leader.call.clone()].concat());
    for expected in [Answer::Alive, Answer::Aborted] {
        host.now_ms += 60;
        assert_eq!(leader.send(&mut host, Step::Resolve, slot()), expected.to_bytes());
    }
    assert_eq!(host.send("GET {t}a"), "_");
}

#[test]
fn each_of_two_transactions_learns_which_is_older() {
    let mut host = TestHost::new();
    Coordinator::new(5, &["INCR o"]).prepare(&mut host);
    for (since, is_older) in [(4, false), (6, true)] {
        let mut leader = Coordinator::new(since, &["INCR o"]);
        assert_eq!(Answer::read(&leader.prepare(&mut host)), Some(Answer::Busy(is_older)));
        leader.send(&mut host, Step::Run, other_slot());
    }
    assert!(host.machine.get(b"o").is_err(), "nobody else can end its hold");
}

#[test]
fn late_commit_matches_the_prepared_replies() {
    let mut host = TestHost::new();
    let members: Vec<_> = (100..200).map(|member| member.to_string()).collect();
    host.in_other_slot(&format!("SADD o {}", members.join(" ")));
    host.in_other_slot("SET {o}brief 7 PX 50");
    let mut leader =
        Coordinator::new(5, &["SRANDMEMBER o", "SPOP o 3", "INCR {o}brief", "PERSIST {o}brief"]);
    leader.prepare(&mut host);
    let reply = leader.commit(&mut host);
    host.now_ms += 10_000;
    leader.send(&mut host, Step::Run, other_slot());
    let popped: Vec<_> =
        reply.split(' ').filter(|word| members.iter().any(|it| it == word)).skip(1).collect();
    let found = host.in_other_slot(&format!("SMISMEMBER o {}", popped.join(" ")));
    assert_eq!(found, "*3 :0 :0 :0", "{reply}");
    assert_eq!(["SCARD o", "GET {o}brief"].map(|it| host.in_other_slot(it)), [":97", "$1 8"]);
}

#[test]
fn prepare_reserves_the_memory_needed_to_commit() {
    let (mut host, mut leader) = (TestHost::new(), Coordinator::new(5, &["SETRANGE o 3000000 x"]));
    leader.prepare(&mut host);
    leader.commit(&mut host);
    let bytes_before = host.machine.bytes();
    assert!(bytes_before > 3_000_000);
    host.begin_entry_with_limit(|_| 1);
    let run = Operation::Call { slot: other_slot(), args: &Step::Run.of(&leader.transaction) };
    assert_eq!(host.apply_in_entry(None, run).status, Status::Ok);
    assert!(host.machine.bytes() <= bytes_before);
    assert_eq!(host.in_other_slot("STRLEN o"), ":3000001");
}

#[test]
fn a_backup_has_all_of_a_transaction_or_nothing() {
    let backed_up = |host: &TestHost| {
        host.backup_contents([slot(), other_slot()], &mut CommitDecisions::default())
            .map(|it| it.restorable_digest())
    };
    let (mut host, mut leader) =
        (TestHost::new(), Coordinator::new(5, &["SET {t}a 1 PX 900", "RPUSH o b", "DEL {o}x"]));
    host.in_other_slot("RPUSH o a");
    host.in_other_slot("SET {o}x 1");
    host.in_other_slot("SET {o}y 1 PX 500");
    let before = backed_up(&host);
    leader.prepare(&mut host);
    assert_eq!(backed_up(&host), before);
    leader.commit(&mut host);
    let between = backed_up(&host);
    leader.send(&mut host, Step::Run, other_slot());
    leader.send(&mut host, Step::Forget, slot());
    assert!(between == backed_up(&host) && between[0] != before[0] && between[1] != before[1]);
}

#[test]
fn version_hash_changes_when_a_key_is_created_and_deleted() {
    let mut host = TestHost::new();
    let absent = host.hash_of_key_versions("MGET o");
    host.in_other_slot("SET {o}beside 1");
    assert_eq!(host.hash_of_key_versions("MGET o"), absent);
    host.in_other_slot("SET o 1");
    let present = host.hash_of_key_versions("MGET o");
    host.in_other_slot("SET o 1");
    assert!(absent != present && host.hash_of_key_versions("MGET o") != present);
    host.in_other_slot("DEL o");
    assert_ne!(host.hash_of_key_versions("MGET o"), absent);
    let replica = host.clone_via_snapshot();
    assert_ne!(replica.hash_of_key_versions("MGET o"), absent, "a new replica knows of no removal");
}

#[test]
fn aborted_transaction_cannot_commit_with_a_higher_fencing_token() {
    let mut host = TestHost::new();
    let [mut early, mut other] = [1, 2].map(|since| Coordinator::new(since, &["SET {t}a 1"]));
    (early.transaction.fence, other.transaction.fence) = (1, 0);
    for leader in [&early, &other] {
        leader.send(&mut host, Step::Resolve, slot());
    }
    assert_eq!(Answer::read(&early.send_try_commit(&mut host)), Some(Answer::Aborted));
}

#[test]
fn blocking_command_is_resent_if_its_second_slot_is_locked() {
    let commands = ["BLPOP {t}a o 1", "BLMOVE {t}a o LEFT LEFT 1", "BRPOPLPUSH {t}a o 1"];
    let versions = [ClusterVersion::FOURTH, ClusterVersion::NEWEST].into_iter();
    for (version, command) in versions.flat_map(|it| commands.map(|command| (it, command))) {
        let (mut host, mut leader) =
            (TestHost::at_version(version), Coordinator::new(5, &["DEL o"]));
        assert!(host.send(&format!("BLOCK START old ACROSS {command}")).starts_with("+WAITING"));
        leader.prepare(&mut host);
        host.now_ms += 2_000;
        let before = host.machine.content_hash();
        for step in ["START new", "RENEW old"] {
            let call = call_of(format!("BLOCK {step} ACROSS {command}").split(' '));
            let answer = host.apply(call_op(&call));
            assert_eq!((answer.status, host.machine.content_hash()), (Status::WrongSlot, before));
        }
        leader.send(&mut host, Step::Drop, other_slot());
        assert_eq!(host.send(&format!("BLOCK RENEW old ACROSS {command}")), "*-1");
    }
}

/// Runs a command as a full transaction, with the home slot on `home` and all other slots on `remote`.
fn run_across_groups(home: &mut TestHost, remote: &mut TestHost, command: &str) -> String {
    let mut leader = Coordinator::new(5, &[command]);
    loop {
        let bytes = leader.send_try_commit(home);
        match Answer::read(&bytes) {
            Some(Answer::Needs(fence, needs)) => {
                leader.transaction.fence = fence;
                let hold = [Step::Hold.of(&leader.transaction), call_of([needs[0].1])].concat();
                let replies = remote.call_slot(other_slot(), &hold)[1..].to_vec();
                leader.participant_replies.insert(other_slot(), replies);
            }
            Some(Answer::Committed(_, reply)) => {
                leader.send(remote, Step::Run, other_slot());
                return reply_text(reply);
            }
            answer => panic!("{answer:?}"),
        }
    }
}

#[test]
fn a_key_keeps_its_lifetime_between_groups_whose_clocks_differ() {
    for skew_ms in [-120_000, -5_000, 5_000, 120_000] {
        let (mut home, mut remote) = (TestHost::new(), TestHost::new());
        (home.now_ms, remote.now_ms) = (200_000, 200_000_u64.saturating_add_signed(skew_ms));
        home.assert_replies("SADD {t}a m => :1 \n EXPIRE {t}a 60 => :1");
        assert_eq!(run_across_groups(&mut home, &mut remote, "RENAME {t}a o"), "*1 +OK");
        assert_eq!(remote.in_other_slot("PTTL o"), ":60000", "{skew_ms}");
        assert_eq!(run_across_groups(&mut home, &mut remote, "SUNION {t}a o"), "*1 ~1 $1 m");
        assert_eq!(run_across_groups(&mut home, &mut remote, "COPY o {t}b"), "*1 :1");
        assert_eq!(home.send("PTTL {t}b"), ":60000", "{skew_ms}");
    }
}

#[test]
fn moved_key_keeps_its_expiry_time_if_the_clocks_agree() {
    let (mut home, mut remote) = (TestHost::new(), TestHost::new());
    remote.now_ms += 20;
    home.send("SET {t}a 1 PXAT 77777");
    run_across_groups(&mut home, &mut remote, "RENAME {t}a o");
    assert_eq!(remote.in_other_slot("PEXPIRETIME o"), ":77777");
}
