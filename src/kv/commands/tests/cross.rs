//! The steps of a transaction across groups, sent by hand to one machine that has all slots.

use sunstar_base::call::push_argument;
use sunstar_txn::{Answer as Told, NO_FENCE, Step, Transaction};

use super::*;
use crate::{Allowance, Decisions, SlotContent};

/// A gateway's part, with the home `{t}`.
struct Leader {
    transaction: Transaction,
    call: Vec<u8>,
    receipts: BTreeMap<Slot, Vec<u8>>,
}

pub(super) fn other() -> Slot {
    Slot::of_key(b"o")
}

impl Host {
    pub(super) fn step(&mut self, slot: Slot, call: &[u8]) -> Vec<u8> {
        let answer = self.entry(Operation::Call { slot, call });
        self.check();
        answer.reply.unwrap_or_else(|| panic!("{:?}", answer.status)).to_vec()
    }

    /// A command on the slot of `o`.
    pub(super) fn there(&mut self, words: &str) -> String {
        text(&self.step(other(), &call_of(words.split(' '))))
    }

    fn stamp(&self, words: &str) -> Vec<u8> {
        let call = [Step::Stamp.head(), call_of(words.split(' '))].concat();
        self.machine.call(other(), &call).expect("served").1
    }
}

impl Leader {
    fn new(since: u64, commands: &[&str]) -> Self {
        let transaction = Transaction {
            since,
            nonce: since,
            home: slot(),
            fence: NO_FENCE,
            lease_ms: 100,
            joins: 0,
        };
        let mut call = call_of(["EXEC", "0"]);
        call.extend(call_of(commands.iter().map(|words| call_of(words.split(' ')))));
        Self { transaction, call, receipts: BTreeMap::new() }
    }

    fn attempt(&self, host: &mut Host) -> Vec<u8> {
        let mut call = Step::Try.of(&self.transaction);
        push_argument(&mut call, &call_of(self.receipts.values()));
        host.step(slot(), &[call, self.call.clone()].concat())
    }

    /// Holds what the home needs. Returns the last answer.
    fn hold(&mut self, host: &mut Host) -> Vec<u8> {
        let (bytes, mut last) = (self.attempt(host), Vec::new());
        let Some(Told::Needs(fence, needs)) = Told::read(&bytes) else { panic!("{bytes:?}") };
        self.transaction.fence = fence;
        for (slot, requests) in needs {
            last =
                host.step(slot, &[Step::Hold.of(&self.transaction), call_of([requests])].concat());
            if let Some(Told::Receipt(receipt)) = Told::read(&last) {
                self.receipts.insert(slot, receipt.to_vec());
            }
        }
        last
    }

    fn commit(&self, host: &mut Host) -> String {
        let bytes = self.attempt(host);
        let Some(Told::Committed(_, reply)) = Told::read(&bytes) else { panic!("{bytes:?}") };
        text(reply)
    }

    fn send(&self, host: &mut Host, step: Step, slot: Slot) -> Vec<u8> {
        host.step(slot, &step.of(&self.transaction))
    }
}

#[test]
fn a_locked_key_serves_nobody_until_it_has_run_also_after_a_snapshot() {
    let (mut host, mut leader) = (Host::new(), Leader::new(5, &["DECR {t}a", "INCR o", "INCR o"]));
    leader.hold(&mut host);
    let mut host = host.restored();
    assert_eq!(host.say("GET {t}a"), "_", "the home is free, and nothing has happened there");
    assert_eq!(leader.commit(&mut host), "*3 :-1 :1 :2");
    let get = call_of(["GET", "o"]);
    assert!(host.machine.get(b"o").is_err() && host.machine.call(other(), &get).is_err());
    let across = call_of(["ACROSS", "MSET", "{t}b", "1", "o", "1"]);
    let count = call_of(["ACROSS", "KEYSPACE", "DBSIZE"]);
    for operation in [
        Operation::Call { slot: slot(), call: &count },
        Operation::Put { key: b"o", value: b"1" },
        Operation::Call { slot: other(), call: &get },
        Operation::Call { slot: slot(), call: &across },
    ] {
        let answer = host.entry(operation);
        assert_eq!((answer.status, answer.number), (Status::WrongSlot, 1));
    }
    assert_eq!(host.machine.unfinished().count(), 2);
    for step in [Step::Run, Step::Run, Step::Drop] {
        leader.send(&mut host, step, other());
    }
    leader.send(&mut host, Step::Forget, slot());
    assert_eq!(
        (host.there("GET o"), host.say("MGET {t}a {t}b")),
        ("$1 2".into(), "*2 $2 -1 _".into())
    );
    assert_eq!((host.machine.unfinished().count(), host.machine.keys()), (0, 2));
}

#[test]
fn a_transaction_that_was_aborted_never_commits() {
    let (mut host, mut leader) = (Host::new(), Leader::new(5, &["SET {t}a 1", "SET o 1"]));
    leader.hold(&mut host);
    assert_eq!(leader.send(&mut host, Step::Resolve, slot()), Told::Aborted.to_bytes());
    leader.send(&mut host, Step::Drop, other());
    host.say("FLUSHSLOT");
    host.now_ms += 400 * 86_400_000;
    host.session = host.machine.open_session(1).expect("there is room");
    host.sequence = 0;
    assert_eq!(leader.attempt(&mut host), Told::Aborted.to_bytes());
    assert_eq!(host.machine.keys(), 0);
    let mut next = Leader::new(6, &["SET {t}a 1", "SET o 1"]);
    next.hold(&mut host);
    assert_eq!(next.commit(&mut host), "*2 +OK +OK");
    let resolved = next.send(&mut host, Step::Resolve, slot());
    assert_eq!(Told::read(&resolved), Some(Told::Committed(vec![other()], b"")));
}

#[test]
fn an_abandoned_home_is_free_after_its_lease_however_often_it_is_asked() {
    let (mut host, leader) = (Host::new(), Leader::new(5, &["SET {t}a 1", "SET o 1"]));
    let head = Step::TryHolding.of(&leader.transaction);
    host.step(slot(), &[head, call_of([""]), leader.call.clone()].concat());
    for told in [Told::Alive, Told::Aborted] {
        host.now_ms += 60;
        assert_eq!(leader.send(&mut host, Step::Resolve, slot()), told.to_bytes());
    }
    assert_eq!(host.say("GET {t}a"), "_");
}

#[test]
fn each_of_two_transactions_learns_which_is_older() {
    let mut host = Host::new();
    Leader::new(5, &["INCR o"]).hold(&mut host);
    for (since, is_older) in [(4, false), (6, true)] {
        let mut leader = Leader::new(since, &["INCR o"]);
        assert_eq!(Told::read(&leader.hold(&mut host)), Some(Told::Busy(is_older)));
        leader.send(&mut host, Step::Run, other());
    }
    assert!(host.machine.get(b"o").is_err(), "nobody else can end its hold");
}

#[test]
fn a_slot_runs_what_it_has_answered_however_late() {
    let mut host = Host::new();
    let members: Vec<_> = (100..200).map(|member| member.to_string()).collect();
    host.there(&format!("SADD o {}", members.join(" ")));
    host.there("SET {o}brief 7 PX 50");
    let mut leader =
        Leader::new(5, &["SRANDMEMBER o", "SPOP o 3", "INCR {o}brief", "PERSIST {o}brief"]);
    leader.hold(&mut host);
    let reply = leader.commit(&mut host);
    host.now_ms += 10_000;
    leader.send(&mut host, Step::Run, other());
    let popped: Vec<_> =
        reply.split(' ').filter(|word| members.iter().any(|it| it == word)).skip(1).collect();
    assert_eq!(host.there(&format!("SMISMEMBER o {}", popped.join(" "))), "*3 :0 :0 :0", "{reply}");
    assert_eq!((host.there("SCARD o"), host.there("GET {o}brief")), (":97".into(), "$1 8".into()));
}

#[test]
fn a_hold_has_the_memory_that_its_slot_needs_to_run() {
    let (mut host, mut leader) = (Host::new(), Leader::new(5, &["SETRANGE o 3000000 x"]));
    leader.hold(&mut host);
    leader.commit(&mut host);
    let (held, index) = (host.machine.bytes(), host.machine.applied().0.next());
    assert!(held > 3_000_000);
    host.machine.begin_entry(index, Term(1), WallTime(host.now_ms * 1_000));
    host.machine.allow(Allowance { bytes_max: 1, is_final: true });
    let (sequence, call) = (Sequence(host.sequence + 1), Step::Run.of(&leader.transaction));
    let command = Command { sequence, operation: Operation::Call { slot: other(), call: &call } };
    let mut batch = host.machine.begin_batch(host.session, sequence).expect("open");
    assert_eq!(batch.apply(Place { index, position: 0 }, Some(command)).status, Status::Ok);
    host.sequence += 1;
    assert!(host.machine.bytes() <= held);
    assert_eq!(host.there("STRLEN o"), ":3000001");
}

#[test]
fn a_backup_has_all_of_a_transaction_or_nothing() {
    let backed_up = |host: &Host| {
        let (image, mut decisions) = (host.machine.image(), Decisions::default());
        let mut contents = [slot(), other()].map(SlotContent::new);
        for content in &mut contents {
            let mut pieces = image.pieces(content.slot(), None);
            while let Some(piece) = pieces.next_piece(100) {
                decisions.note(&piece);
                content.apply(&piece).expect("as it was made");
            }
        }
        for content in &mut contents {
            decisions.complete(content);
        }
        contents.map(|content| content.digest())
    };
    let (mut host, mut leader) =
        (Host::new(), Leader::new(5, &["SET {t}a 1 PX 900", "RPUSH o b", "DEL {o}x"]));
    host.there("RPUSH o a");
    host.there("SET {o}x 1");
    host.there("SET {o}y 1 PX 500");
    let before = backed_up(&host);
    leader.hold(&mut host);
    assert_eq!(backed_up(&host), before);
    leader.commit(&mut host);
    let between = backed_up(&host);
    leader.send(&mut host, Step::Run, other());
    leader.send(&mut host, Step::Forget, slot());
    assert!(between == backed_up(&host) && between[0] != before[0] && between[1] != before[1]);
}

#[test]
fn a_stamp_tells_of_a_key_that_came_and_went() {
    let mut host = Host::new();
    let absent = host.stamp("MGET o");
    host.there("SET {o}beside 1");
    assert_eq!(host.stamp("MGET o"), absent);
    host.there("SET o 1");
    let present = host.stamp("MGET o");
    host.there("SET o 1");
    assert!(absent != present && host.stamp("MGET o") != present);
    host.there("DEL o");
    assert_ne!(host.stamp("MGET o"), absent);
    assert_ne!(host.restored().stamp("MGET o"), absent, "a new replica knows of no removal");
}

#[test]
fn an_abort_stands_although_its_gateway_remembered_too_high_a_fence() {
    let mut host = Host::new();
    let [mut early, mut other] = [1, 2].map(|since| Leader::new(since, &["SET {t}a 1"]));
    (early.transaction.fence, other.transaction.fence) = (1, 0);
    for leader in [&early, &other] {
        leader.send(&mut host, Step::Resolve, slot());
    }
    assert_eq!(Told::read(&early.attempt(&mut host)), Some(Told::Aborted));
}

#[test]
fn a_blocking_command_whose_second_slot_is_held_is_sent_again() {
    let commands = ["BLPOP {t}a o 1", "BLMOVE {t}a o LEFT LEFT 1", "BRPOPLPUSH {t}a o 1"];
    for (version, command) in [ClusterVersion::FOURTH, ClusterVersion::NEWEST]
        .into_iter()
        .flat_map(|version| commands.map(|command| (version, command)))
    {
        let (mut host, mut leader) = (Host::of_version(version), Leader::new(5, &["DEL o"]));
        assert!(host.say(&format!("BLOCK START old ACROSS {command}")).starts_with("+WAITING"));
        leader.hold(&mut host);
        host.now_ms += 2_000;
        let before = host.machine.content_hash();
        for step in ["START new", "RENEW old"] {
            let call = call_of(format!("BLOCK {step} ACROSS {command}").split(' '));
            let answer = host.entry(Operation::Call { slot: slot(), call: &call });
            assert_eq!((answer.status, host.machine.content_hash()), (Status::WrongSlot, before));
        }
        leader.send(&mut host, Step::Drop, other());
        assert_eq!(host.say(&format!("BLOCK RENEW old ACROSS {command}")), "*-1");
    }
}

/// Runs a command to its end, with the home on one machine and all other slots on another.
fn between(home: &mut Host, away: &mut Host, command: &str) -> String {
    let mut leader = Leader::new(5, &[command]);
    loop {
        let bytes = leader.attempt(home);
        match Told::read(&bytes) {
            Some(Told::Needs(fence, needs)) => {
                leader.transaction.fence = fence;
                let hold = [Step::Hold.of(&leader.transaction), call_of([needs[0].1])].concat();
                leader.receipts.insert(other(), away.step(other(), &hold)[1..].to_vec());
            }
            Some(Told::Committed(_, reply)) => {
                leader.send(away, Step::Run, other());
                return text(reply);
            }
            told => panic!("{told:?}"),
        }
    }
}

#[test]
fn a_key_keeps_its_lifetime_between_groups_whose_clocks_differ() {
    for ahead in [-120_000, -5_000, 5_000, 120_000] {
        let (mut home, mut away) = (Host::new(), Host::new());
        (home.now_ms, away.now_ms) = (200_000, 200_000_u64.saturating_add_signed(ahead));
        home.script("SADD {t}a m => :1 \n EXPIRE {t}a 60 => :1");
        assert_eq!(between(&mut home, &mut away, "RENAME {t}a o"), "*1 +OK");
        assert_eq!(away.there("PTTL o"), ":60000", "{ahead}");
        assert_eq!(between(&mut home, &mut away, "SUNION {t}a o"), "*1 ~1 $1 m");
        assert_eq!(between(&mut home, &mut away, "COPY o {t}b"), "*1 :1");
        assert_eq!(home.say("PTTL {t}b"), ":60000", "{ahead}");
    }
}

#[test]
fn a_key_keeps_its_date_between_groups_whose_clocks_agree() {
    let (mut home, mut away) = (Host::new(), Host::new());
    away.now_ms += 20;
    home.say("SET {t}a 1 PXAT 77777");
    between(&mut home, &mut away, "RENAME {t}a o");
    assert_eq!(away.there("PEXPIRETIME o"), ":77777");
}
