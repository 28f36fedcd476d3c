//! Groups whose keys, slots and limits are in a chosen state.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::stage::Owner;
use sunstar_base::{
    ClusterVersion, GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime,
};
use sunstar_generator::{Content, KEYS_MAX};
use sunstar_rdb::payload;
use sunstar_store::table::Entry;
use sunstar_txn::locks::TAKEN;
use sunstar_txn::{Answer, Step, Transaction};

use crate::commands::tests::locks::take;
use crate::state::transactions::unfinished;
use crate::{Allowance, Command, Limits, Machine, Operation, Place, SlotState, Status};

/// The keys of commands, and last one that no command names. Their slots ascend.
pub(super) const KEYS: [&str; KEYS_MAX + 1] = ["{b}0", "{c}1", "{d}2", "{e}3", "{a}4"];

pub(super) static SLOTS: LazyLock<[Slot; KEYS_MAX + 1]> =
    LazyLock::new(|| KEYS.map(|key| Slot::of_key(key.as_bytes())));

pub(super) const START_MS: u64 = 1_000_000;

/// The nonce of whoever else holds or claims a slot.
const RIVAL: u64 = 1;

/// What a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fill {
    Suited,
    Absent,
    /// The key is due, and not removed yet.
    Expired,
    OtherType,
}

/// Why a slot is out of reach.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
    Held,
    HeldInRun,
    Claimed,
    Leaving,
    Arriving,
}

pub(super) const OBSTACLES: [Obstacle; 5] =
    [Obstacle::Held, Obstacle::HeldInRun, Obstacle::Claimed, Obstacle::Leaving, Obstacle::Arriving];

/// What a call has too little of.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shortage {
    /// Only the reserve is left.
    FullMemory,
    /// Not even that.
    NoReserve,
    /// Bytes that each entry may add before its call is put off.
    Allowance(u64),
    Work(u64),
    Reply(usize),
    String(usize),
    /// Bytes that a call may add to the state, and hold besides while it runs, and the instructions that it may take.
    Room {
        bytes: u64,
        work: u64,
    },
}

/// By name and database.
pub(super) type Keys = BTreeMap<(String, u8), Value>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Value {
    elements: usize,
    expiry: u64,
    pub(super) dump: String,
}

/// One group, or one for each of [`SLOTS`].
pub(super) struct Groups {
    machines: Vec<(Machine, SessionId)>,
    now_ms: u64,
    pub(super) shortage: Option<Shortage>,
    obstacle: Option<(Slot, Obstacle)>,
    /// The keys that the client watches, each followed by its sign.
    pub(super) watched: Vec<Vec<u8>>,
}

pub(super) fn keys() -> [String; KEYS_MAX] {
    std::array::from_fn(|at| KEYS[at].to_owned())
}

impl Shortage {
    pub(super) fn each(random: &mut Rng) -> [Self; 6] {
        [
            Self::FullMemory,
            Self::NoReserve,
            Self::Allowance(random.u64(..600)),
            Self::Work(random.u64(40..80) << random.u8(..7)),
            Self::Reply(random.usize(8..16) << random.u8(..4)),
            Self::String(random.usize(1..4)),
        ]
    }
}

impl Groups {
    /// Groups with all slots take long to make, so most have only those of the keys.
    pub(super) fn new(are_several: bool, have_all_slots: bool) -> Self {
        Self::of_version(ClusterVersion::NEWEST, are_several, have_all_slots)
    }

    pub(super) fn of_version(
        version: ClusterVersion,
        are_several: bool,
        have_all_slots: bool,
    ) -> Self {
        let mut served = vec![SlotSet::new(); if are_several { SLOTS.len() } else { 1 }];
        for slot in if have_all_slots { Slot::all().collect() } else { SLOTS.to_vec() } {
            served[if are_several { group_of(slot) } else { 0 }].insert(slot);
        }
        let start = |(slots, number)| {
            let mut machine = Machine::of_version(version, GroupId(number), slots);
            machine.begin_entry(Index(1), Term(1), WallTime(START_MS * 1_000));
            let session = machine.open_session(0).expect("the first");
            (machine, session)
        };
        let machines = served.iter().zip(1..).map(start).collect();
        Self { machines, now_ms: START_MS, shortage: None, obstacle: None, watched: Vec::new() }
    }

    pub(super) fn fill(&mut self, key: usize, fill: Fill, content: Content, expires: bool) {
        let (content, lifetime) = match fill {
            Fill::Absent => return,
            Fill::Expired => (content, Some("1")),
            Fill::Suited => (content, expires.then_some("3600000")),
            Fill::OtherType => (content.other(), None),
        };
        let commands = content.commands(KEYS[key], key).into_iter().map(call_of);
        for call in commands.chain(lifetime.map(|it| call_of(["PEXPIRE", KEYS[key], it]))) {
            assert_ne!(self.write(SLOTS[key], &call).expect("served")[0], b'-');
        }
    }

    /// Lets the keys of [`Fill::Expired`] become due.
    pub(super) const fn pass_time(&mut self) {
        self.now_ms = START_MS + 2;
    }

    pub(super) fn obstruct(&mut self, key: usize, obstacle: Obstacle) {
        let slot = SLOTS[key];
        self.obstacle = Some((slot, obstacle));
        let mut hold = Step::Hold.of(&rival());
        hold.extend(call_of([call_of([call_of(["DEL", KEYS[key]])])]));
        match obstacle {
            Obstacle::Held => {}
            Obstacle::HeldInRun => hold.extend(call_of([slot.number().to_le_bytes()])),
            Obstacle::Claimed => return assert!(self.maybe_claim(RIVAL, key)),
            Obstacle::Leaving => return assert!(self.begin_entry(slot).freeze_slot(slot).is_ok()),
            Obstacle::Arriving => return self.send_away_and_back(slot),
        }
        let answer = self.write(slot, &hold).expect("served");
        assert!(matches!(Answer::read(&answer), Some(Answer::Receipt(_))), "{answer:?}");
    }

    /// Ends the obstacle and the shortage.
    pub(super) fn relieve(&mut self) {
        self.shortage = None;
        let Some((slot, obstacle)) = self.obstacle.take() else { return };
        match (self.machine(slot).slot_state(slot), obstacle) {
            (SlotState::Frozen { since }, _) => {
                self.begin_entry(slot).thaw_slot(slot, since).unwrap();
            }
            (SlotState::Arriving(arrival), _) => {
                self.begin_entry(slot).serve_slot(slot, arrival.since).unwrap();
            }
            (_, Obstacle::Claimed) => self.finish(slot, &Step::Release.of_claim(RIVAL)),
            _ => self.finish(slot, &Step::Drop.of(&rival())),
        }
    }

    pub(super) fn maybe_claim(&mut self, nonce: u64, key: usize) -> bool {
        self.write(SLOTS[key], &take(nonce, &[KEYS[key]])).as_deref() == Some(TAKEN)
    }

    /// Applies a step that nothing may refuse, also if the memory has filled up meanwhile.
    pub(super) fn finish(&mut self, slot: Slot, step: &[u8]) {
        let shortage = self.shortage;
        self.shortage.get_or_insert(Shortage::NoReserve);
        let reply = self.write(slot, step).map(|it| it.escape_ascii().to_string());
        assert_eq!(reply.as_deref(), Some("+OK\\r\\n"), "{}", step.escape_ascii());
        self.shortage = shortage;
    }

    /// The reply to a call in an entry of its own, unless a status refuses it.
    pub(super) fn write(&mut self, slot: Slot, call: &[u8]) -> Option<Vec<u8>> {
        let (session, shortage) = (self.machines[self.position(slot)].1, self.shortage);
        let machine = self.begin_entry(slot);
        let index = machine.applied().0;
        let sequence = Sequence(index.0);
        let mut batch = machine.begin_batch(session, sequence).expect("open");
        batch.set_owner(Some(Owner::default()));
        if let Some(Shortage::String(bytes)) = shortage {
            batch.limit_strings(bytes);
        }
        let command = Command { sequence, operation: Operation::Call { slot, call } };
        let answer = batch.apply(Place { index, position: 0 }, Some(command));
        (answer.status == Status::Ok).then(|| answer.reply.expect("it has one").to_vec())
    }

    /// Runs a call between entries.
    pub(super) fn read(&mut self, slot: Slot, call: &[u8]) -> Option<Vec<u8>> {
        let answer = self.begin_entry(slot).call_for(Some(Owner::default()), slot, call);
        answer.ok().filter(|(status, _)| *status == Status::Ok).map(|(_, reply)| reply)
    }

    /// The content of each slot: its keys with their versions, and its records.
    pub(super) fn hashes(&self) -> [u64; KEYS_MAX + 1] {
        SLOTS.map(|slot| self.live(slot).map(Entry::content_hash).fold(0, u64::wrapping_add))
    }

    pub(super) fn keys(&self) -> Keys {
        let mut keys = Keys::new();
        for &slot in &*SLOTS {
            for entry in self.live(slot).filter(|entry| !entry.is_record()) {
                let order = self.machine(slot).tables().order(slot);
                let database = (0..DATABASES).find(|&it| entry.is_key_in(order.stored(it)));
                let (elements, dump) = match entry.collection() {
                    // A stream's further records depend on its past, which a payload does not carry.
                    Some(all) => {
                        let copy = all.to_rdb();
                        (copy.elements().len(), payload::of_collection(&copy))
                    }
                    None => (0, entry.text().unwrap().to_vec()),
                };
                let dump = dump.escape_ascii().to_string();
                let name = (entry.key().escape_ascii().to_string(), database.unwrap());
                keys.insert(name, Value { elements, expiry: entry.expiry(), dump });
            }
        }
        keys
    }

    /// What all states count for.
    pub(super) fn bytes(&self) -> u64 {
        self.machines.iter().map(|(machine, _)| machine.bytes()).sum()
    }

    /// Frees what the turns of a core would.
    pub(super) fn reclaim(&mut self) {
        for (machine, _) in &mut self.machines {
            while machine.reclaim(usize::MAX) {}
        }
    }

    pub(super) fn have_read_copies(&self) -> bool {
        self.machines.iter().any(|(machine, _)| machine.has_read_copies())
    }

    /// Those that commands are drawn with.
    pub(super) fn named_keys(&self) -> Keys {
        self.keys().into_iter().filter(|((name, _), _)| KEYS.contains(&name.as_str())).collect()
    }

    /// Nothing is held, and what was undone has left no trace. Undoing puts hashes back, whatever the content.
    pub(super) fn check_at_rest(&self) {
        for &slot in &*SLOTS {
            let tables = self.machine(slot).tables();
            let hashes = tables.slot_entries(slot, 0).map(Entry::recomputed_content_hash);
            assert_eq!(hashes.fold(0, u64::wrapping_add), tables.slot_content_hash(slot));
            assert!(
                tables.serves(slot) && !tables.has_locks() && unfinished(tables).next().is_none(),
                "slot {slot}"
            );
        }
    }

    fn live(&self, slot: Slot) -> impl Iterator<Item = &Entry> {
        let entries = self.machine(slot).tables().slot_entries(slot, 0);
        entries.filter(|entry| !(1..=self.now_ms).contains(&entry.expiry()))
    }

    /// All its pieces have come, and it is not served yet.
    fn send_away_and_back(&mut self, slot: Slot) {
        let machine = self.begin_entry(slot);
        let freeze = machine.freeze_slot(slot).unwrap();
        let export = machine.export(slot).unwrap();
        machine.drop_slot(slot, freeze).unwrap();
        let mut pieces = export.contents(machine.begin_arrival(slot).unwrap());
        while let Some(piece) = pieces.next_piece(1_000) {
            machine.take_piece(&piece).unwrap();
        }
    }

    fn begin_entry(&mut self, slot: Slot) -> &mut Machine {
        let (position, mut limits) = (self.position(slot), Limits::STANDARD);
        let machine = &mut self.machines[position].0;
        // The time comes second, so that a call meets due keys as it does when an entry has too many to remove.
        machine.begin_entry(machine.applied().0.next(), Term(1), machine.clock());
        machine.advance_clock(WallTime(self.now_ms * 1_000));
        let full = Allowance { bytes_max: 1, is_final: true };
        match self.shortage {
            Some(Shortage::FullMemory) => machine.allow(full),
            Some(Shortage::NoReserve) => {
                (limits.reserve_min, limits.journal_max) = (0, 0);
                machine.allow(full);
            }
            Some(Shortage::Allowance(bytes)) => {
                limits.reserve_min = 0;
                machine.allow(Allowance { bytes_max: machine.bytes() + bytes, is_final: false });
            }
            Some(Shortage::Work(instructions)) => limits.work_max = instructions,
            Some(Shortage::Reply(bytes)) => limits.long_reply_max = bytes,
            Some(Shortage::Room { bytes, work }) => {
                (limits.journal_max, limits.work_max) = (bytes, work);
                // Nothing here fetches a reply in pieces.
                limits.inline_reply_max = usize::MAX;
                machine.allow(Allowance { bytes_max: machine.bytes() + bytes, is_final: true });
            }
            Some(Shortage::String(_)) | None => {}
        }
        machine.set_limits(limits);
        if let Some(Shortage::Room { .. }) = self.shortage {
            machine.limit_reads_as_entries();
        }
        machine
    }

    fn machine(&self, slot: Slot) -> &Machine {
        &self.machines[self.position(slot)].0
    }

    fn position(&self, slot: Slot) -> usize {
        if self.machines.len() == 1 { 0 } else { group_of(slot) }
    }
}

/// Each group but the first begins at one of [`SLOTS`].
fn group_of(slot: Slot) -> usize {
    SLOTS[1..].partition_point(|&first| first <= slot)
}

fn rival() -> Transaction {
    Transaction { since: 1, nonce: RIVAL, home: Slot::default(), fence: 0, lease_ms: 100, joins: 0 }
}
