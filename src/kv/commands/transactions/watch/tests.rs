//! Tests `WATCH` against a model of what Redis 7.2 counts as a change, while the slot migrates between two groups with
//! logs of equal length.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::call_of;
use sunstar_base::{GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime};

use crate::{Machine, Operation, Status};

fn slot_of_test_keys() -> Slot {
    Slot::of_key(b"{t}")
}

struct TestGroup {
    machine: Machine,
    session: SessionId,
    last_command_sequence: u64,
    position_in_entry: u32,
}

impl TestGroup {
    fn new(id: u32, served: &SlotSet) -> Self {
        let (machine, session) =
            Machine::new(GroupId(id), served).with_session(WallTime(1_000_000));
        Self { machine, session, last_command_sequence: 0, position_in_entry: 0 }
    }

    fn begin_entry(&mut self, now_ms: u64) {
        self.machine.begin_next_entry(WallTime(now_ms * 1_000));
        self.position_in_entry = 0;
    }

    /// Applies a call as the next command of the current log entry.
    fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Vec<u8> {
        self.last_command_sequence += 1;
        let (sequence, call) = (Sequence(self.last_command_sequence), call_of(args));
        let mut batch = self.machine.begin_batch(self.session, sequence).expect("open");
        let operation = Operation::Call { slot: slot_of_test_keys(), args: &call };
        let answer = batch.apply_op(self.position_in_entry, self.last_command_sequence, operation);
        self.position_in_entry += 1;
        assert_eq!(answer.status, Status::Ok);
        answer.reply.expect("a call has a reply").to_vec()
    }

    fn read_versions(&self, keys: &[String]) -> Vec<Option<String>> {
        let call = call_of(std::iter::once("VERSION").chain(keys.iter().map(String::as_str)));
        let (status, reply) = self.machine.run_read(slot_of_test_keys(), &call).expect("served");
        assert_eq!(status, Status::Ok);
        parse_signs(&reply)
    }
}

/// Returns the elements of an array of bulk strings and nulls.
fn parse_signs(reply: &[u8]) -> Vec<Option<String>> {
    let text = String::from_utf8(reply.to_vec()).expect("signs are text");
    let mut lines = text.lines().skip(1);
    let mut signs = Vec::new();
    while let Some(line) = lines.next() {
        signs.push(if line == "_" { None } else { lines.next().map(str::to_owned) });
    }
    signs
}

/// A model of Redis' keyspace: values with their expiries, 0 for none.
#[derive(Default)]
struct RedisModel(BTreeMap<String, (Vec<u8>, u64)>);

impl RedisModel {
    /// Removes and returns the keys that have expired at `now`.
    fn expire(&mut self, now: u64) -> Vec<String> {
        let due = self.0.iter().filter(|(_, (_, expiry))| (1..=now).contains(expiry));
        let due: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        for key in &due {
            self.0.remove(key);
        }
        due
    }

    /// Executes a command, and returns the keys that count as modified for `WATCH`.
    fn call(&mut self, words: &[&str], now: u64) -> Vec<String> {
        let key = words.get(1).copied().unwrap_or_default();
        let current = self.0.get(key).cloned();
        let number = |at: usize| words[at].parse::<u64>().expect("a number");
        let mut touched = vec![key.to_owned()];
        let new = match (words, current) {
            (["SET", _, _, "NX"], Some(_)) => return Vec::new(),
            (["SET", _, value, "PX", _], _) => Some((value.as_bytes().to_vec(), now + number(4))),
            (["SET", _, _, "PXAT", _], _) | (["DEL" | "GETDEL", _], Some(_)) => None,
            (["SET", _, value, ..], _) => Some((value.as_bytes().to_vec(), 0)),
            (["APPEND", _, tail], current) => {
                let (value, expiry) = current.unwrap_or_default();
                Some(([&value, tail.as_bytes()].concat(), expiry))
            }
            (["SETBIT", _, _, bit], current) => {
                let ((mut value, expiry), at) = (current.clone().unwrap_or_default(), number(2));
                let (byte, mask) = (usize::try_from(at / 8).expect("small"), 0x80 >> (at % 8));
                value.resize(value.len().max(byte + 1), 0);
                value[byte] = if *bit == "1" { value[byte] | mask } else { value[byte] & !mask };
                let new = Some((value, expiry));
                if new == current {
                    return Vec::new();
                }
                new
            }
            (["BITFIELD", _, "SET", "u8", _, set], current) => {
                let ((mut value, expiry), at) = (current.clone().unwrap_or_default(), number(4));
                let byte = usize::try_from(at / 8).expect("small");
                value.resize(value.len().max(byte + 1), 0);
                value[byte] = set.parse().expect("a byte");
                let new = Some((value, expiry));
                if new == current {
                    return Vec::new();
                }
                new
            }
            (["FLUSHSLOT"], _) => return std::mem::take(&mut self.0).into_keys().collect(),
            (["RENAME", from, to], Some(current)) if from != to => {
                self.0.insert((*to).to_owned(), current);
                touched.push((*to).to_owned());
                None
            }
            (["COPY", from, to, ..], Some(current)) if from != to => {
                self.0.insert((*to).to_owned(), current);
                return vec![(*to).to_owned()];
            }
            (["PEXPIRE", ..], Some((value, _))) => Some((value, now + number(2))),
            (["PERSIST", _] | ["GETEX", _, "PERSIST"], Some((value, 1..))) => Some((value, 0)),
            _ => return Vec::new(),
        };
        match new {
            Some(new) => _ = self.0.insert(key.to_owned(), new),
            None => _ = self.0.remove(key),
        }
        touched
    }
}

struct Watcher {
    /// Each watched key, with its version when it was watched; `None` if it is absent and `WATCH` is yet to be sent.
    keys: Vec<(String, Option<String>)>,
    /// Whether a watched key was modified after its sign was obtained.
    is_touched: bool,
    /// Whether an absent key was written after the client found it missing, but before its `WATCH` took effect.
    changed_before_watch: bool,
}

impl Watcher {
    fn has_all_versions(&self) -> bool {
        self.keys.iter().all(|(_, sign)| sign.is_some())
    }

    fn record_changes(&mut self, touched: &[String]) {
        for (key, sign) in &self.keys {
            let hit = touched.contains(key);
            self.is_touched |= hit && sign.is_some();
            self.changed_before_watch |= hit && sign.is_none();
        }
    }
}

struct WatchSimulation {
    rng: fastrand::Rng,
    groups: [TestGroup; 2],
    owner_group: usize,
    now: u64,
    redis_model: RedisModel,
    watchers: Vec<Watcher>,
    /// The counts of transactions that committed, that aborted, and that aborted although nothing had changed.
    outcome_counts: [usize; 3],
}

impl WatchSimulation {
    fn new(seed: u64) -> Self {
        let groups = [TestGroup::new(7, &SlotSet::full()), TestGroup::new(8, &SlotSet::new())];
        Self {
            rng: fastrand::Rng::with_seed(seed),
            groups,
            owner_group: 0,
            now: 1_000,
            redis_model: RedisModel::default(),
            watchers: Vec::new(),
            outcome_counts: [0; 3],
        }
    }

    fn random_key(&mut self) -> String {
        format!("{{t}}{}", self.rng.u8(..4))
    }

    fn touch(&mut self, touched: &[String]) {
        self.watchers.iter_mut().for_each(|watcher| watcher.record_changes(touched));
    }

    fn step(&mut self) {
        match self.rng.u8(..40) {
            0 => self.move_slot(),
            1 => {
                let machine = &mut self.groups[self.owner_group].machine;
                *machine = machine.clone_via_snapshot(64);
            }
            2..15 if self.watchers.len() < 6 => self.start_watcher(),
            _ => self.apply_random_entry(),
        }
    }

    fn start_watcher(&mut self) {
        let keys: BTreeSet<String> = (0..self.rng.usize(1..4)).map(|_| self.random_key()).collect();
        let keys: Vec<String> = keys.into_iter().collect();
        let signs = self.groups[self.owner_group].read_versions(&keys);
        for (key, sign) in keys.iter().zip(&signs) {
            assert!(sign.is_some() || !self.redis_model.0.contains_key(key), "{key} is there");
        }
        let keys = keys.into_iter().zip(signs).collect();
        self.watchers.push(Watcher { keys, is_touched: false, changed_before_watch: false });
    }

    fn apply_random_entry(&mut self) {
        self.now += self.rng.u64(..20);
        // Expire the model's keys at the new log time, which both groups share.
        let due = self.redis_model.expire(self.now);
        self.touch(&due);
        // Both groups begin an entry, so that their logs stay about equally long.
        self.groups.iter_mut().for_each(|group| group.begin_entry(self.now));
        for _ in 0..self.rng.u8(..5) {
            if self.watchers.is_empty() || self.rng.bool() {
                self.run_random_command();
                continue;
            }
            let at = self.rng.usize(..self.watchers.len());
            if !self.watchers[at].has_all_versions() {
                self.watch_missing_keys(at);
            } else if self.rng.u8(..4) == 0 {
                self.exec(at);
            } else if self.rng.u8(..20) == 0 {
                self.unwatch(at);
            }
        }
    }

    fn run_random_command(&mut self) {
        let (key, other, number) =
            (self.random_key(), self.random_key(), self.rng.u8(1..24).to_string());
        let (key, other, number) = (&key[..], &other[..], &number[..]);
        let bit = if self.rng.bool() { "1" } else { "0" };
        let words: &[&str] = match self.rng.u8(..20) {
            0..3 => &["SET", key, number],
            3 => &["SET", key, "x", "NX"],
            4 => &["SET", key, "x", "PX", number],
            5 => &["SET", key, "x", "PXAT", "1"],
            6 => &["APPEND", key, ""],
            7 => &["SETBIT", key, number, bit],
            8 => &["BITFIELD", key, "SET", "u8", "8", bit],
            9 => &["RENAME", key, other],
            10 => &["COPY", key, other, "REPLACE"],
            11 => &["PEXPIRE", key, number],
            12 => &["PERSIST", key],
            13 => &["GETEX", key, "PERSIST"],
            14 => &["FLUSHSLOT"],
            15 => &["GETDEL", key],
            16 => &["GET", key],
            _ => &["DEL", key],
        };
        self.groups[self.owner_group].call(words);
        let touched = self.redis_model.call(words, self.now);
        self.touch(&touched);
    }

    /// Sends `WATCH` for the keys that were missing when watcher `at` read their versions.
    fn watch_missing_keys(&mut self, at: usize) {
        let watcher = &mut self.watchers[at];
        let mut unknown: Vec<_> =
            watcher.keys.iter_mut().filter(|(_, sign)| sign.is_none()).collect();
        let words = std::iter::once("WATCH").chain(unknown.iter().map(|(key, _)| &key[..]));
        let reply = self.groups[self.owner_group].call(&words.collect::<Vec<_>>());
        let signs = parse_signs(&reply);
        assert_eq!(signs.len(), unknown.len());
        for ((_, sign), new_sign) in unknown.iter_mut().zip(signs) {
            assert!(new_sign.is_some());
            *sign = new_sign;
        }
    }

    fn exec(&mut self, at: usize) {
        let Watcher { keys, is_touched, changed_before_watch: was_touched } =
            self.watchers.swap_remove(at);
        let count = keys.len().to_string();
        let signs = keys.iter().flat_map(|(key, sign)| [&key[..], sign.as_deref().expect("ready")]);
        let words: Vec<&str> = ["EXEC", &count].into_iter().chain(signs).collect();
        let reply = self.groups[self.owner_group].call(&words);
        let failed = reply == b"_\r\n";
        assert!(failed || reply == b"*0\r\n");
        let expected = is_touched || failed && was_touched;
        assert_eq!(failed, expected, "{keys:?}, touched: {is_touched}, before: {was_touched}");
        self.outcome_counts[usize::from(failed) + usize::from(failed && !is_touched)] += 1;
    }

    fn unwatch(&mut self, at: usize) {
        let keys = self.watchers.swap_remove(at).keys;
        let signs = keys.iter().flat_map(|(key, sign)| [&key[..], sign.as_deref().expect("ready")]);
        self.groups[self.owner_group]
            .call(&std::iter::once("UNWATCH").chain(signs).collect::<Vec<_>>());
    }

    fn move_slot(&mut self) {
        let [one, other] = &mut self.groups;
        let (source, target) = if self.owner_group == 0 { (one, other) } else { (other, one) };
        target.begin_entry(self.now);
        let import_id = target.machine.begin_import(slot_of_test_keys()).expect("absent");
        let first = source.machine.export_slot(slot_of_test_keys()).expect("served");
        let mut pieces = first.all_pieces(import_id);
        target.machine.import_slot_pieces(&mut pieces, 50);
        // Writes during the migration are sent in a second round.
        source.begin_entry(self.now);
        let key = format!("{{t}}{}", self.rng.u8(..4));
        for words in [&["DEL", &key[..]][..], &["SET", &key, "1"]] {
            source.call(words);
            let touched = self.redis_model.call(words, self.now);
            self.watchers.iter_mut().for_each(|watcher| watcher.record_changes(&touched));
        }
        let frozen = source.machine.freeze_slot(slot_of_test_keys()).expect("served");
        let last = source.machine.export_slot(slot_of_test_keys()).expect("frozen");
        let mut pieces = last.changes_since(&first, import_id, pieces.next_sequence());
        target.machine.import_slot_pieces(&mut pieces, 50);
        target.begin_entry(self.now);
        target.machine.serve_imported_slot(slot_of_test_keys(), import_id).expect("it has arrived");
        source.machine.drop_slot(slot_of_test_keys(), frozen).expect("frozen");
        self.owner_group = 1 - self.owner_group;
    }
}

#[test]
fn transactions_fail_when_those_of_redis_do() {
    let mut totals = [0; 3];
    for seed in 0..100 {
        let mut simulation = WatchSimulation::new(seed);
        (0..300).for_each(|_| simulation.step());
        simulation.groups[simulation.owner_group].begin_entry(simulation.now);
        while let Some(last) = simulation.watchers.len().checked_sub(1) {
            if simulation.watchers[last].has_all_versions() {
                simulation.exec(last);
            } else {
                simulation.watch_missing_keys(last);
            }
        }
        let machine = &simulation.groups[simulation.owner_group].machine;
        assert_eq!(machine.tables().transient_record_count(), 0, "seed {seed}");
        assert_eq!(machine.state_hash(), machine.recomputed_state_hash(), "seed {seed}");
        totals.iter_mut().zip(simulation.outcome_counts).for_each(|(all, own)| *all += own);
    }
    let [passed, failed, in_doubt] = totals;
    assert!(passed > 500 && failed > 500 && in_doubt < 100, "{totals:?}");
}

#[test]
fn watch_mark_lasts_while_referenced_up_to_a_day() {
    const DAY: u64 = 24 * 3_600_000;
    let mut group = TestGroup::new(7, &SlotSet::full());
    let watch = |group: &mut TestGroup, now| {
        group.begin_entry(now);
        let signs = parse_signs(&group.call(&["WATCH", "{t}a"]));
        signs.into_iter().next().flatten().expect("a sign")
    };
    let marks = |group: &TestGroup| group.machine.tables().transient_record_count();
    let first = watch(&mut group, 1_000);
    assert_eq!(watch(&mut group, 1_000), first, "both rely on one");
    let counts = (group.machine.key_count(), group.machine.exactly_once_record_count());
    assert_eq!(counts, (0, 0), "a mark is neither");
    assert_eq!(group.call(&["UNWATCH", "{t}a", &first]), b"+OK\r\n");
    assert_eq!(group.call(&["UNWATCH", "{t}a", "7.0"]), b"+OK\r\n");
    assert_eq!(marks(&group), 1);
    assert_eq!(group.call(&["EXEC", "1", "{t}a", &first]), b"*0\r\n");
    assert_eq!((marks(&group), group.machine.tables().memory()), (0, 0), "nobody relies on it");
    let second = watch(&mut group, 2_000);
    assert_ne!(second, first);
    group.begin_entry(1_999 + DAY);
    assert_eq!(marks(&group), 1);
    assert_eq!(watch(&mut group, 1_999 + DAY), second);
    group.begin_entry(2_000 + 2 * DAY);
    assert_eq!(marks(&group), 0);
    assert_eq!(group.call(&["EXEC", "1", "{t}a", &second]), b"_\r\n");
}

#[test]
fn pre_upgrade_watch_of_a_missing_key_holds_until_it_exists() {
    let mut group = TestGroup::new(7, &SlotSet::full());
    assert_eq!(group.call(&["EXEC", "1", "{t}a", "0"]), b"*0\r\n");
    group.call(&["SET", "{t}a", "v"]);
    assert_eq!(group.call(&["EXEC", "1", "{t}a", "0"]), b"_\r\n");
}

#[test]
fn a_read_goes_by_a_new_version_before_the_next_entry() {
    use sunstar_base::ClusterVersion;
    let mut machine = Machine::with_version(ClusterVersion::FIRST, GroupId(7), &SlotSet::full());
    machine.begin_entry(Index(1), Term(1), WallTime(1_000_000));
    machine.raise_cluster_version(ClusterVersion::SECOND);
    let (_, reply) =
        machine.run_read(slot_of_test_keys(), &call_of(["VERSION", "{t}a"])).expect("served");
    assert_eq!(reply, b"*1\r\n_\r\n", "an absent key has no sign until it is marked");
}
