//! Watched keys beside a plain specification: what Redis 7.2 takes for a change, while the slot moves between two
//! groups whose logs are as long as each other.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::call_of;
use sunstar_base::{GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime};

use crate::{Command, Machine, Operation, Place, Restore, Status};

fn slot() -> Slot {
    Slot::of_key(b"{t}")
}

/// One group's replica.
struct Group {
    machine: Machine,
    session: SessionId,
    sequence: u64,
    /// Commands of the entry so far.
    position: u32,
}

impl Group {
    fn new(id: u32, served: &SlotSet) -> Self {
        let mut machine = Machine::new(GroupId(id), served);
        machine.begin_entry(Index(1), Term(1), WallTime(1_000_000));
        let session = machine.open_session(0).expect("the first");
        Self { machine, session, sequence: 0, position: 0 }
    }

    fn begin_entry(&mut self, now_ms: u64) {
        let index = self.machine.applied().0.next();
        self.machine.begin_entry(index, Term(1), WallTime(now_ms * 1_000));
        self.position = 0;
    }

    /// Carries a call out as the next command of the entry.
    fn call<A: AsRef<[u8]>>(&mut self, args: &[A]) -> Vec<u8> {
        self.sequence += 1;
        let (sequence, call) = (Sequence(self.sequence), call_of(args));
        let place = Place { index: self.machine.applied().0, position: self.position };
        self.position += 1;
        let mut batch = self.machine.begin_batch(self.session, sequence).expect("open");
        let operation = Operation::Call { slot: slot(), call: &call };
        let answer = batch.apply(place, Some(Command { sequence, operation }));
        assert_eq!(answer.status, Status::Ok);
        answer.reply.expect("a call has a reply").to_vec()
    }

    /// What `VERSION` says of keys, between entries.
    fn look(&self, keys: &[String]) -> Vec<Option<String>> {
        let call = call_of(std::iter::once("VERSION").chain(keys.iter().map(String::as_str)));
        let (status, reply) = self.machine.call(slot(), &call).expect("served");
        assert_eq!(status, Status::Ok);
        signs_in(&reply)
    }

    fn restored(self) -> Self {
        let (mut restore, mut snapshot) =
            (Restore::new(self.machine.group()), self.machine.snapshot());
        while let Some(chunk) = snapshot.next_chunk(64) {
            restore.chunk(&chunk).expect("as it was written");
        }
        Self { machine: restore.finish().expect("as it was written"), ..self }
    }
}

/// The elements of an array of bulk strings and nulls.
fn signs_in(reply: &[u8]) -> Vec<Option<String>> {
    let text = String::from_utf8(reply.to_vec()).expect("signs are text");
    let mut lines = text.lines().skip(1);
    let mut signs = Vec::new();
    while let Some(line) = lines.next() {
        signs.push(if line == "_" { None } else { lines.next().map(str::to_owned) });
    }
    signs
}

/// Redis' keyspace: values with their expiries, 0 for none.
#[derive(Default)]
struct Redis(BTreeMap<String, (Vec<u8>, u64)>);

impl Redis {
    /// Time passes; the keys that are gone by it.
    fn expire(&mut self, now: u64) -> Vec<String> {
        let due = self.0.iter().filter(|(_, (_, expiry))| (1..=now).contains(expiry));
        let due: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        for key in &due {
            self.0.remove(key);
        }
        due
    }

    /// Carries a command out; the keys whose watchers' transactions fail by it.
    fn call(&mut self, words: &[&str], now: u64) -> Vec<String> {
        let key = words.get(1).copied().unwrap_or_default();
        let held = self.0.get(key).cloned();
        let number = |at: usize| words[at].parse::<u64>().expect("a number");
        let mut touched = vec![key.to_owned()];
        let new = match (words, held) {
            (["SET", _, _, "NX"], Some(_)) => return Vec::new(),
            (["SET", _, value, "PX", _], _) => Some((value.as_bytes().to_vec(), now + number(4))),
            (["SET", _, _, "PXAT", _], _) | (["DEL" | "GETDEL", _], Some(_)) => None,
            (["SET", _, value, ..], _) => Some((value.as_bytes().to_vec(), 0)),
            (["APPEND", _, tail], held) => {
                let (value, expiry) = held.unwrap_or_default();
                Some(([&value, tail.as_bytes()].concat(), expiry))
            }
            (["SETBIT", _, _, bit], held) => {
                let ((mut value, expiry), at) = (held.clone().unwrap_or_default(), number(2));
                let (byte, mask) = (usize::try_from(at / 8).expect("small"), 0x80 >> (at % 8));
                value.resize(value.len().max(byte + 1), 0);
                value[byte] = if *bit == "1" { value[byte] | mask } else { value[byte] & !mask };
                let new = Some((value, expiry));
                if new == held {
                    return Vec::new();
                }
                new
            }
            (["BITFIELD", _, "SET", "u8", _, set], held) => {
                let ((mut value, expiry), at) = (held.clone().unwrap_or_default(), number(4));
                let byte = usize::try_from(at / 8).expect("small");
                value.resize(value.len().max(byte + 1), 0);
                value[byte] = set.parse().expect("a byte");
                let new = Some((value, expiry));
                if new == held {
                    return Vec::new();
                }
                new
            }
            (["FLUSHSLOT"], _) => return std::mem::take(&mut self.0).into_keys().collect(),
            (["RENAME", from, to], Some(held)) if from != to => {
                self.0.insert((*to).to_owned(), held);
                touched.push((*to).to_owned());
                None
            }
            (["COPY", from, to, ..], Some(held)) if from != to => {
                self.0.insert((*to).to_owned(), held);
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

/// A client that watches keys.
struct Watcher {
    /// Each with its sign; `None`: it was not there when it was looked at.
    keys: Vec<(String, Option<String>)>,
    /// Something has happened to one of them since.
    is_touched: bool,
    /// Something has happened to one of them between the two looks.
    was_touched: bool,
}

impl Watcher {
    fn is_ready(&self) -> bool {
        self.keys.iter().all(|(_, sign)| sign.is_some())
    }

    fn note(&mut self, touched: &[String]) {
        for (key, sign) in &self.keys {
            let hit = touched.contains(key);
            self.is_touched |= hit && sign.is_some();
            self.was_touched |= hit && sign.is_none();
        }
    }
}

struct World {
    rng: fastrand::Rng,
    groups: [Group; 2],
    /// Which of them has the slot.
    home: usize,
    now: u64,
    redis: Redis,
    watchers: Vec<Watcher>,
    /// Transactions that went through, that failed, and that failed although nothing had changed.
    told: [usize; 3],
}

impl World {
    fn new(seed: u64) -> Self {
        let groups = [Group::new(7, &SlotSet::full()), Group::new(8, &SlotSet::new())];
        Self {
            rng: fastrand::Rng::with_seed(seed),
            groups,
            home: 0,
            now: 1_000,
            redis: Redis::default(),
            watchers: Vec::new(),
            told: [0; 3],
        }
    }

    fn key(&mut self) -> String {
        format!("{{t}}{}", self.rng.u8(..4))
    }

    fn touch(&mut self, touched: &[String]) {
        self.watchers.iter_mut().for_each(|watcher| watcher.note(touched));
    }

    fn step(&mut self) {
        match self.rng.u8(..40) {
            0 => self.move_slot(),
            1 => {
                let home = self.groups[self.home].machine.group().0;
                let empty = Group::new(home, &SlotSet::new());
                let group = std::mem::replace(&mut self.groups[self.home], empty);
                self.groups[self.home] = group.restored();
            }
            2..15 if self.watchers.len() < 6 => self.look(),
            _ => self.entry(),
        }
    }

    fn look(&mut self) {
        let keys: BTreeSet<String> = (0..self.rng.usize(1..4)).map(|_| self.key()).collect();
        let keys: Vec<String> = keys.into_iter().collect();
        let signs = self.groups[self.home].look(&keys);
        for (key, sign) in keys.iter().zip(&signs) {
            assert!(sign.is_some() || !self.redis.0.contains_key(key), "{key} is there");
        }
        let keys = keys.into_iter().zip(signs).collect();
        self.watchers.push(Watcher { keys, is_touched: false, was_touched: false });
    }

    fn entry(&mut self) {
        self.now += self.rng.u64(..20);
        // Another group's log may have brought its time along.
        let due = self.redis.expire(self.now);
        self.touch(&due);
        // The other group's log goes on, too.
        self.groups.iter_mut().for_each(|group| group.begin_entry(self.now));
        for _ in 0..self.rng.u8(..5) {
            if self.watchers.is_empty() || self.rng.bool() {
                self.command();
                continue;
            }
            let at = self.rng.usize(..self.watchers.len());
            if !self.watchers[at].is_ready() {
                self.mark(at);
            } else if self.rng.u8(..4) == 0 {
                self.exec(at);
            } else if self.rng.u8(..20) == 0 {
                self.unwatch(at);
            }
        }
    }

    fn command(&mut self) {
        let (key, other, number) = (self.key(), self.key(), self.rng.u8(1..24).to_string());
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
        self.groups[self.home].call(words);
        let touched = self.redis.call(words, self.now);
        self.touch(&touched);
    }

    /// The second look of a client at what was not there.
    fn mark(&mut self, at: usize) {
        let watcher = &mut self.watchers[at];
        let mut unknown: Vec<_> =
            watcher.keys.iter_mut().filter(|(_, sign)| sign.is_none()).collect();
        let words = std::iter::once("WATCH").chain(unknown.iter().map(|(key, _)| &key[..]));
        let reply = self.groups[self.home].call(&words.collect::<Vec<_>>());
        let signs = signs_in(&reply);
        assert_eq!(signs.len(), unknown.len());
        for ((_, sign), told) in unknown.iter_mut().zip(signs) {
            assert!(told.is_some());
            *sign = told;
        }
    }

    fn exec(&mut self, at: usize) {
        let Watcher { keys, is_touched, was_touched } = self.watchers.swap_remove(at);
        let count = keys.len().to_string();
        let signs = keys.iter().flat_map(|(key, sign)| [&key[..], sign.as_deref().expect("ready")]);
        let words: Vec<&str> = ["EXEC", &count].into_iter().chain(signs).collect();
        let reply = self.groups[self.home].call(&words);
        let failed = reply == b"_\r\n";
        assert!(failed || reply == b"*0\r\n");
        let expected = is_touched || failed && was_touched;
        assert_eq!(failed, expected, "{keys:?}, touched: {is_touched}, before: {was_touched}");
        self.told[usize::from(failed) + usize::from(failed && !is_touched)] += 1;
    }

    fn unwatch(&mut self, at: usize) {
        let keys = self.watchers.swap_remove(at).keys;
        let signs = keys.iter().flat_map(|(key, sign)| [&key[..], sign.as_deref().expect("ready")]);
        self.groups[self.home].call(&std::iter::once("UNWATCH").chain(signs).collect::<Vec<_>>());
    }

    /// The other group has the slot from now on, as it is.
    fn move_slot(&mut self) {
        let [one, other] = &mut self.groups;
        let (source, target) = if self.home == 0 { (one, other) } else { (other, one) };
        target.begin_entry(self.now);
        let since = target.machine.begin_arrival(slot()).expect("absent");
        let first = source.machine.export(slot()).expect("served");
        let mut pieces = first.contents(since);
        while let Some(piece) = pieces.next_piece(50) {
            target.begin_entry(self.now);
            target.machine.take_piece(&piece).expect("the next one");
        }
        // What happens meanwhile is sent in a second round.
        source.begin_entry(self.now);
        let key = format!("{{t}}{}", self.rng.u8(..4));
        for words in [&["DEL", &key[..]][..], &["SET", &key, "1"]] {
            source.call(words);
            let touched = self.redis.call(words, self.now);
            self.watchers.iter_mut().for_each(|watcher| watcher.note(&touched));
        }
        let frozen = source.machine.freeze_slot(slot()).expect("served");
        let last = source.machine.export(slot()).expect("frozen");
        let mut pieces = last.changes_since(&first, since, pieces.number());
        while let Some(piece) = pieces.next_piece(50) {
            target.begin_entry(self.now);
            target.machine.take_piece(&piece).expect("the next one");
        }
        target.begin_entry(self.now);
        target.machine.serve_slot(slot(), since).expect("it has arrived");
        source.machine.drop_slot(slot(), frozen).expect("frozen");
        self.home = 1 - self.home;
    }
}

#[test]
fn transactions_fail_when_those_of_redis_do() {
    let mut told = [0; 3];
    for seed in 0..100 {
        let mut world = World::new(seed);
        (0..300).for_each(|_| world.step());
        world.groups[world.home].begin_entry(world.now);
        while let Some(last) = world.watchers.len().checked_sub(1) {
            if world.watchers[last].is_ready() {
                world.exec(last);
            } else {
                world.mark(last);
            }
        }
        assert_eq!(world.groups[world.home].machine.tables().marks(), 0, "seed {seed}");
        let machine = &world.groups[world.home].machine;
        assert_eq!(machine.state_hash(), machine.recomputed_state_hash(), "seed {seed}");
        told.iter_mut().zip(world.told).for_each(|(all, own)| *all += own);
    }
    let [passed, failed, in_doubt] = told;
    assert!(passed > 500 && failed > 500 && in_doubt < 100, "{told:?}");
}

#[test]
fn a_mark_stays_while_somebody_relies_on_it_and_for_a_day_at_most() {
    const DAY: u64 = 24 * 3_600_000;
    let mut group = Group::new(7, &SlotSet::full());
    let watch = |group: &mut Group, now| {
        group.begin_entry(now);
        let signs = signs_in(&group.call(&["WATCH", "{t}a"]));
        signs.into_iter().next().flatten().expect("a sign")
    };
    let marks = |group: &Group| group.machine.tables().marks();
    let first = watch(&mut group, 1_000);
    assert_eq!(watch(&mut group, 1_000), first, "both rely on one");
    assert_eq!((group.machine.keys(), group.machine.records()), (0, 0), "a mark is neither");
    assert_eq!(group.call(&["UNWATCH", "{t}a", &first]), b"+OK\r\n");
    assert_eq!(group.call(&["UNWATCH", "{t}a", "7.0"]), b"+OK\r\n");
    assert_eq!(marks(&group), 1);
    assert_eq!(group.call(&["EXEC", "1", "{t}a", &first]), b"*0\r\n");
    assert_eq!((marks(&group), group.machine.tables().bytes()), (0, 0), "nobody relies on it");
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
fn a_key_that_was_absent_before_the_upgrade_is_unchanged_until_it_is_there() {
    let mut group = Group::new(7, &SlotSet::full());
    assert_eq!(group.call(&["EXEC", "1", "{t}a", "0"]), b"*0\r\n");
    group.call(&["SET", "{t}a", "v"]);
    assert_eq!(group.call(&["EXEC", "1", "{t}a", "0"]), b"_\r\n");
}

#[test]
fn a_read_goes_by_a_new_version_before_the_next_entry() {
    use sunstar_base::ClusterVersion;
    let mut machine = Machine::of_version(ClusterVersion::FIRST, GroupId(7), &SlotSet::full());
    machine.begin_entry(Index(1), Term(1), WallTime(1_000_000));
    machine.raise(ClusterVersion::SECOND);
    let (_, reply) = machine.call(slot(), &call_of(["VERSION", "{t}a"])).expect("served");
    assert_eq!(reply, b"*1\r\n_\r\n", "an absent key has no sign until it is marked");
}
