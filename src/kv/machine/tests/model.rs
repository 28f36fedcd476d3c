//! A simple reference model of the state machine, and a generator of random log entries.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::limits::{LONG_VALUE_MAX, SESSION_WINDOW_MAX};
use sunstar_base::{Bytes, GroupId, Index, Sequence, SessionId, Slot, SlotSet, Term, WallTime};

use crate::{
    Answer, Command, ImportProgress, LogPosition, Machine, Operation, SESSION_IDLE_MAX,
    SessionError, SlotCountsByState, SlotState, Status,
};

/// An owned version of `Operation`, whose variants have the same fields in the same order.
#[derive(Clone, Debug)]
pub(super) enum OwnedOp {
    Put(Vec<u8>, Vec<u8>),
    Append(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    CompareAndSet(Vec<u8>, Option<Vec<u8>>, Vec<u8>),
    Increment(Vec<u8>, i64),
    Compare(Vec<u8>, Option<Vec<u8>>),
    UnknownOperation,
}

impl OwnedOp {
    pub(super) fn operation(&self) -> Option<Operation<'_>> {
        Some(match self {
            Self::Put(key, value) => Operation::Put { key, value },
            Self::Append(key, value) => Operation::Append { key, value },
            Self::Delete(key) => Operation::Delete { key },
            Self::CompareAndSet(key, expected, value) => {
                Operation::CompareAndSet { key, expected: expected.as_deref(), value }
            }
            Self::Increment(key, delta) => Operation::Increment { key, delta: *delta },
            Self::Compare(key, expected) => {
                Operation::Compare { key, expected: expected.as_deref() }
            }
            Self::UnknownOperation => return None,
        })
    }
}

#[derive(Clone, Debug)]
pub(super) enum Event {
    OpenSessions(u32),
    CloseSession(SessionId),
    Batch {
        session: SessionId,
        lowest_sequence: Sequence,
        commands: Vec<(Sequence, OwnedOp)>,
        atomic: bool,
    },
    /// Stops serving the slot.
    FreezeSlot(Slot),
    /// Starts serving a slot that had no owner.
    CreateSlot(Slot),
    /// Drops a frozen or importing slot, using its current migration ID.
    DropSlot(Slot),
    BeginImport(Slot),
    /// Imports the given keys and values, and starts serving the slot.
    EndImport(Slot, BTreeMap<Vec<u8>, Vec<u8>>),
    SetMetadata(Bytes),
}

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) timestamp: WallTime,
    pub(super) event: Event,
}

/// The observable result of applying a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Output {
    SessionsOpened(Vec<Result<SessionId, SessionError>>),
    Done,
    SessionExpired,
    Answers(Vec<Answer>),
    /// Whether a slot operation succeeded.
    SlotOpResult(bool),
}

pub(super) fn apply_entry(machine: &mut Machine, entry: &Entry) -> Output {
    machine.begin_entry(entry.index, entry.term, entry.timestamp);
    match &entry.event {
        Event::OpenSessions(count) => Output::SessionsOpened(
            (0..*count).map(|ordinal| machine.open_session(ordinal)).collect(),
        ),
        Event::CloseSession(session) => {
            machine.close_session(*session);
            Output::Done
        }
        Event::Batch { session, lowest_sequence, commands, atomic } => {
            let Ok(mut batch) = machine.begin_batch(*session, *lowest_sequence) else {
                return Output::SessionExpired;
            };
            let commands = commands.iter().map(|(sequence, owned)| {
                let command = owned.operation();
                command.map(|operation| Command { sequence: *sequence, operation })
            });
            let position_at = |within_entry| LogPosition { index: entry.index, within_entry };
            if *atomic {
                let commands: Vec<_> = commands.collect();
                return Output::Answers(batch.apply_atomic(position_at(0), &commands));
            }
            let apply = |(within_entry, command)| batch.apply(position_at(within_entry), command);
            Output::Answers((0..).zip(commands).map(apply).collect())
        }
        Event::CreateSlot(slot) => Output::SlotOpResult(machine.create_slot(*slot).is_ok()),
        Event::FreezeSlot(slot) => Output::SlotOpResult(machine.freeze_slot(*slot).is_ok()),
        Event::DropSlot(slot) => {
            let migration_id = match machine.slot_state(*slot) {
                SlotState::Frozen { frozen_at_index: id }
                | SlotState::Arriving(ImportProgress { id, .. }) => id,
                SlotState::Absent | SlotState::Served => entry.index,
            };
            Output::SlotOpResult(machine.drop_slot(*slot, migration_id).is_ok())
        }
        Event::BeginImport(slot) => Output::SlotOpResult(machine.begin_import(*slot).is_ok()),
        Event::EndImport(slot, content) => {
            Output::SlotOpResult(finish_import(machine, *slot, content))
        }
        Event::SetMetadata(bytes) => {
            machine.set_host_metadata(bytes.clone());
            Output::Done
        }
    }
}

/// Completes the import of `slot` from a temporary source group that holds `content`.
fn finish_import(machine: &mut Machine, slot: Slot, content: &BTreeMap<Vec<u8>, Vec<u8>>) -> bool {
    let SlotState::Arriving(ImportProgress { id, .. }) = machine.slot_state(slot) else {
        return false;
    };
    let (mut source, session) =
        Machine::new(GroupId(9), &SlotSet::full()).with_session(WallTime(1));
    let mut batch = source.begin_batch(session, Sequence(1)).expect("open");
    for (sequence, (key, value)) in (1..).zip(content) {
        batch.apply_op(0, sequence, Operation::Put { key, value });
    }
    source.freeze_slot(slot).expect("served");
    machine.import_all(source.export_slot(slot).expect("frozen").all_pieces(id), 50);
    machine.serve_imported_slot(slot, id).is_ok()
}

#[derive(Default)]
struct ModelSession {
    last_use: u64,
    lowest_sequence: u64,
    answers: BTreeMap<u64, Answer>,
}

impl ModelSession {
    /// Answers a command, calling `execute` only if its sequence number is new and within the window.
    fn execute_deduplicated(
        &mut self,
        sequence: u64,
        logged_at: LogPosition,
        execute: impl FnOnce() -> (Status, i64),
    ) -> Answer {
        if sequence < self.lowest_sequence {
            return new_answer(logged_at, Status::Forgotten);
        }
        if sequence - self.lowest_sequence >= SESSION_WINDOW_MAX {
            return new_answer(logged_at, Status::WindowExceeded);
        }
        if let Some(first) = self.answers.get(&sequence) {
            return Answer { is_duplicate: true, ..first.clone() };
        }
        let (status, number) = execute();
        let answer = Answer { number, ..new_answer(logged_at, status) };
        self.answers.insert(sequence, answer.clone());
        answer
    }
}

fn new_answer(log_position: LogPosition, status: Status) -> Answer {
    Answer { status, number: 0, log_position, is_duplicate: false, reply: None }
}

#[derive(Default)]
pub(super) struct Model {
    owned_slots: BTreeSet<u16>,
    frozen_slots: BTreeSet<u16>,
    importing_slots: BTreeSet<u16>,
    pub(super) metadata: Bytes,
    pub(super) keys: BTreeMap<Vec<u8>, Vec<u8>>,
    sessions: BTreeMap<SessionId, ModelSession>,
    now: u64,
}

impl Model {
    pub(super) fn new(owned: &SlotSet) -> Self {
        Self { owned_slots: owned.iter().map(Slot::number).collect(), ..Self::default() }
    }

    pub(super) fn owns(&self, key: &[u8]) -> bool {
        self.owned_slots.contains(&Slot::of_key(key).number())
    }

    pub(super) fn slot_counts(&self) -> SlotCountsByState {
        let [served, frozen, arriving] =
            [&self.owned_slots, &self.frozen_slots, &self.importing_slots]
                .map(|set| u32::try_from(set.len()).expect("few"));
        SlotCountsByState { served, frozen, arriving }
    }

    pub(super) fn session_count(&self) -> usize {
        self.sessions.len()
    }

    pub(super) const fn now(&self) -> WallTime {
        WallTime(self.now)
    }

    /// Returns the expected memory use: 60 bytes per key, plus an allocator block if key and value exceed 35 bytes; 128
    /// per session, plus 24 per sequence in its window.
    pub(super) fn bytes(&self) -> u64 {
        let block = |size: usize| {
            let step = (size.next_power_of_two() / 8).clamp(16, 64 << 10);
            if size <= 35 { 0 } else { size.next_multiple_of(step) }
        };
        let cost = |(key, value): (&Vec<u8>, &Vec<u8>)| 60 + block(key.len() + value.len());
        let keys: usize = self.keys.iter().map(cost).sum();
        let sessions = self.sessions.values().map(|session| {
            let highest = session.answers.keys().last();
            128 + 24 * highest.map_or(0, |highest| highest + 1 - session.lowest_sequence)
        });
        (keys + self.metadata.len()) as u64 + sessions.sum::<u64>()
    }

    pub(super) fn apply(&mut self, entry: &Entry) -> Output {
        self.now = self.now.max(entry.timestamp.0);
        match &entry.event {
            Event::OpenSessions(count) => {
                let ids = (0..u64::from(*count)).map(|at| SessionId((entry.index.0 << 16) + at));
                Output::SessionsOpened(ids.map(|id| Ok(self.open_session(id))).collect())
            }
            Event::CloseSession(session) => {
                self.sessions.remove(session);
                Output::Done
            }
            Event::Batch { session, lowest_sequence, commands, atomic } => {
                let Some(mut state) = self.sessions.remove(session) else {
                    return Output::SessionExpired;
                };
                state.last_use = self.now;
                state.lowest_sequence = state.lowest_sequence.max(lowest_sequence.0);
                state.answers.retain(|&sequence, _| sequence >= state.lowest_sequence);
                let position_at = |within_entry| LogPosition { index: entry.index, within_entry };
                let answers = if *atomic {
                    self.apply_atomic(&mut state, position_at(0), commands)
                } else {
                    let rows = (0..).zip(commands).map(|(within_entry, (sequence, owned))| {
                        let Some(operation) = owned.operation() else {
                            return new_answer(position_at(within_entry), Status::UnknownCommand);
                        };
                        state.execute_deduplicated(sequence.0, position_at(within_entry), || {
                            self.apply_operation(operation)
                        })
                    });
                    rows.collect()
                };
                self.sessions.insert(*session, state);
                Output::Answers(answers)
            }
            Event::CreateSlot(slot) => {
                let slot = slot.number();
                let is_moving =
                    self.frozen_slots.contains(&slot) || self.importing_slots.contains(&slot);
                if !is_moving {
                    self.owned_slots.insert(slot);
                }
                Output::SlotOpResult(!is_moving)
            }
            Event::SetMetadata(bytes) => {
                self.metadata = bytes.clone();
                Output::Done
            }
            Event::FreezeSlot(slot) => {
                let slot = slot.number();
                Output::SlotOpResult(self.frozen_slots.contains(&slot) || self.freeze_slot(slot))
            }
            Event::DropSlot(slot) => Output::SlotOpResult(self.drop_slot(slot.number())),
            Event::BeginImport(slot) => {
                let slot = slot.number();
                let is_present =
                    self.owned_slots.contains(&slot) || self.frozen_slots.contains(&slot);
                if !is_present {
                    self.importing_slots.insert(slot);
                }
                Output::SlotOpResult(!is_present)
            }
            Event::EndImport(slot, content) => {
                let was_arriving = self.importing_slots.remove(&slot.number());
                if was_arriving {
                    self.owned_slots.insert(slot.number());
                    self.keys.extend(content.clone());
                }
                Output::SlotOpResult(was_arriving)
            }
        }
    }

    fn freeze_slot(&mut self, slot: u16) -> bool {
        self.owned_slots.remove(&slot) && self.frozen_slots.insert(slot)
    }

    fn drop_slot(&mut self, slot: u16) -> bool {
        if self.owned_slots.contains(&slot) {
            return false;
        }
        self.frozen_slots.remove(&slot);
        self.importing_slots.remove(&slot);
        self.keys.retain(|key, _| Slot::of_key(key).number() != slot);
        true
    }

    fn open_session(&mut self, id: SessionId) -> SessionId {
        let now = self.now;
        self.sessions.retain(|_, session| now - session.last_use <= SESSION_IDLE_MAX.0);
        let session = ModelSession { last_use: now, lowest_sequence: 1, answers: BTreeMap::new() };
        self.sessions.insert(id, session);
        id
    }

    fn apply_atomic(
        &mut self,
        session: &mut ModelSession,
        first: LogPosition,
        commands: &[(Sequence, OwnedOp)],
    ) -> Vec<Answer> {
        let window = session.lowest_sequence..session.lowest_sequence + SESSION_WINDOW_MAX;
        let is_new = |number| window.contains(&number) && !session.answers.contains_key(&number);
        let all_new = commands.iter().all(|(sequence, _)| is_new(sequence.0));
        let all_known = commands.iter().all(|(_, owned)| owned.operation().is_some());
        let outcomes = if all_new && all_known {
            self.apply_all_or_none(commands)
        } else {
            vec![(Status::Aborted, 0); commands.len()]
        };
        let rows = (first.within_entry..).zip(commands).zip(outcomes);
        let answers = rows.map(|((within_entry, (sequence, owned)), outcome)| {
            let logged_at = LogPosition { within_entry, ..first };
            match owned.operation() {
                None => new_answer(logged_at, Status::UnknownCommand),
                Some(_) if !all_known => new_answer(logged_at, Status::Aborted),
                Some(_) => session.execute_deduplicated(sequence.0, logged_at, || outcome),
            }
        });
        answers.collect()
    }

    fn apply_all_or_none(&mut self, commands: &[(Sequence, OwnedOp)]) -> Vec<(Status, i64)> {
        let before = self.keys.clone();
        let execute =
            |(_, owned): &(_, OwnedOp)| self.apply_operation(owned.operation().expect("known"));
        let mut outcomes: Vec<_> = commands.iter().map(execute).collect();
        let is_done = |&(status, _): &_| matches!(status, Status::Ok | Status::NotFound);
        if let Some(failed) = outcomes.iter().position(|outcome| !is_done(outcome)) {
            self.keys = before;
            for (at, outcome) in outcomes.iter_mut().enumerate() {
                if at != failed && outcome.0 != Status::WrongSlot {
                    *outcome = (Status::Aborted, 0);
                }
            }
        }
        outcomes
    }

    fn apply_operation(&mut self, operation: Operation<'_>) -> (Status, i64) {
        let key = operation.key().to_vec();
        if !self.owns(&key) {
            return (Status::WrongSlot, 0);
        }
        let old = self.keys.get(&key).cloned();
        let (new, number) = match operation {
            Operation::Put { value, .. } => (value.to_vec(), 0),
            Operation::Append { value, .. } => {
                let new = [old.unwrap_or_default().as_slice(), value].concat();
                let length = i64::try_from(new.len()).expect("small");
                (new, length)
            }
            Operation::Delete { .. } => {
                self.keys.remove(&key);
                return if old.is_some() { (Status::Ok, 1) } else { (Status::NotFound, 0) };
            }
            Operation::Compare { expected, .. } => {
                let holds = old.as_deref() == expected;
                return (if holds { Status::Ok } else { Status::CompareFailed }, 0);
            }
            Operation::CompareAndSet { expected, value, .. } => {
                if old.as_deref() != expected {
                    return (Status::CompareFailed, 0);
                }
                (value.to_vec(), 0)
            }
            Operation::Increment { delta, .. } => {
                let text = String::from_utf8(old.unwrap_or_else(|| b"0".to_vec()));
                let Some(number) = text.ok().and_then(|text| {
                    let number = text.parse::<i64>().ok()?;
                    (number.to_string() == text).then_some(number)
                }) else {
                    return (Status::NotANumber, 0);
                };
                let Some(sum) = number.checked_add(delta) else { return (Status::Overflow, 0) };
                (sum.to_string().into_bytes(), sum)
            }
            Operation::Call { .. } => unreachable!("histories of calls are another test's"),
        };
        if new.len() > LONG_VALUE_MAX {
            return (Status::ValueTooLarge, 0);
        }
        self.keys.insert(key, new);
        (Status::Ok, number)
    }
}

/// A generator of random log entries. It uses few keys and sessions, so that operations often interact.
pub(super) struct EntryGenerator {
    rng: fastrand::Rng,
    index: u64,
    now: u64,
    /// The session IDs issued so far, each with the highest sequence number used.
    sessions: Vec<(SessionId, u64)>,
}

impl EntryGenerator {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: fastrand::Rng::with_seed(seed), index: 0, now: 1, sessions: Vec::new() }
    }

    pub(super) fn next_entry(&mut self) -> Entry {
        self.index += self.rng.u64(1..3);
        self.now += match self.rng.u32(..200) {
            0 => SESSION_IDLE_MAX.0 / 2,
            1 => SESSION_IDLE_MAX.0 + 1,
            _ => self.rng.u64(..1_000_000),
        };
        // Some timestamps go backwards, as with a skewed leader clock.
        let timestamp = WallTime(self.now - self.rng.u64(..self.now.min(1_000_000)));
        let (index, term) = (Index(self.index), Term(self.index / 100));
        Entry { index, term, timestamp, event: self.random_event() }
    }

    fn random_event(&mut self) -> Event {
        match self.rng.u32(..40) {
            _ if self.sessions.is_empty() => self.open_sessions_event(),
            0 => self.open_sessions_event(),
            1 => Event::CloseSession(self.random_session().0),
            2..5 => self.slot_event(),
            5 => Event::SetMetadata(Bytes::copy_of(&self.random_value())),
            6..12 => self.atomic_batch(),
            _ => self.random_batch(),
        }
    }

    fn open_sessions_event(&mut self) -> Event {
        let count = self.rng.u32(1..4);
        let ids = (0..u64::from(count)).map(|ordinal| SessionId((self.index << 16) + ordinal));
        self.sessions.extend(ids.map(|id| (id, 0)));
        Event::OpenSessions(count)
    }

    fn slot_event(&mut self) -> Event {
        let key = self.random_key();
        let slot = Slot::of_key(&key);
        match self.rng.u32(..10) {
            0..2 => Event::FreezeSlot(slot),
            2..4 => Event::DropSlot(slot),
            4..6 => Event::BeginImport(slot),
            6 => Event::CreateSlot(slot),
            _ => {
                let others =
                    std::iter::repeat_with(|| self.random_key()).take(9).collect::<Vec<_>>();
                let slot_keys = others.into_iter().filter(|key| Slot::of_key(key) == slot);
                let keys: Vec<_> = slot_keys.chain([key]).collect();
                let content = keys.into_iter().map(|key| (key, self.random_value())).collect();
                Event::EndImport(slot, content)
            }
        }
    }

    /// Picks a recently opened session or, occasionally, any session.
    fn random_session(&mut self) -> &mut (SessionId, u64) {
        let recent =
            if self.rng.u32(..10) == 0 { 0 } else { self.sessions.len().saturating_sub(6) };
        let at = self.rng.usize(recent..self.sessions.len());
        &mut self.sessions[at]
    }

    fn random_batch(&mut self) -> Event {
        let count = self.rng.u64(1..20);
        let session = self.random_session();
        let (id, highest) = *session;
        session.1 += count;
        let lowest = highest.saturating_sub(self.rng.u64(..40));
        let commands =
            (1..=count).map(|step| (self.random_sequence(highest + step), self.random_command()));
        let commands = commands.collect();
        Event::Batch { session: id, lowest_sequence: Sequence(lowest), commands, atomic: false }
    }

    /// Generates an atomic batch of a few commands on one slot, mostly with new sequence numbers.
    fn atomic_batch(&mut self) -> Event {
        let count = self.rng.u64(1..6);
        let slot = Slot::of_key(&self.random_key());
        let session = self.random_session();
        let (id, highest) = *session;
        session.1 += count;
        let (before, lowest) = match self.rng.u32(..10) {
            0..2 => (highest.saturating_sub(self.rng.u64(..9)), highest.saturating_sub(9)),
            2 => (highest, highest + self.rng.u64(..3)),
            3 if self.rng.u32(..20) == 0 => (highest + SESSION_WINDOW_MAX - 2, highest),
            _ => (highest, highest.saturating_sub(self.rng.u64(..9))),
        };
        let commands = (1..=count).map(|step| {
            let mut command = self.random_command();
            while command.operation().is_some_and(|it| Slot::of_key(it.key()) != slot) {
                command = self.random_command();
            }
            (Sequence(before + step), command)
        });
        let commands = commands.collect();
        Event::Batch { session: id, lowest_sequence: Sequence(lowest), commands, atomic: true }
    }

    /// Picks a sequence number: usually `next`, sometimes an earlier or later one.
    fn random_sequence(&mut self, next: u64) -> Sequence {
        Sequence(match self.rng.u32(..10) {
            0..3 => next.saturating_sub(self.rng.u64(..50)),
            3 => next + self.rng.u64(..100),
            4 if self.rng.u32(..20) == 0 => next + SESSION_WINDOW_MAX,
            _ => next,
        })
    }

    fn random_command(&mut self) -> OwnedOp {
        let key = self.random_key();
        match self.rng.u32(..20) {
            0..6 => OwnedOp::Put(key, self.random_value()),
            6..10 => OwnedOp::Append(key, self.random_value()),
            10..14 => OwnedOp::Delete(key),
            14..16 => {
                let expected = self.rng.bool().then(|| self.random_value());
                OwnedOp::CompareAndSet(key, expected, self.random_value())
            }
            16 => OwnedOp::Compare(key, self.rng.bool().then(|| self.random_value())),
            17..19 => {
                let deltas = [1, 1, 1, -7, i64::MAX];
                OwnedOp::Increment(key, deltas[self.rng.usize(..deltas.len())])
            }
            _ => OwnedOp::UnknownOperation,
        }
    }

    /// Picks a random key: either one of many that share a slot, or one of several in separate slots.
    pub(super) fn random_key(&mut self) -> Vec<u8> {
        match self.rng.u32(..3) {
            0 => format!("{{tag}}{}", self.rng.u32(..60)).into_bytes(),
            1 => format!("key-{}", self.rng.u32(..40)).into_bytes(),
            _ => format!("a key that is too long for its place {}", self.rng.u32(..9)).into_bytes(),
        }
    }

    /// Picks a random value. Short values often repeat, so that comparisons sometimes succeed.
    fn random_value(&mut self) -> Vec<u8> {
        match self.rng.u32(..10) {
            0..5 => vec![b'0'; self.rng.usize(..2)],
            5..9 => (0..self.rng.usize(..30)).map(|_| self.rng.u8(..)).collect(),
            _ => vec![b'v'; self.rng.usize(..3_000)],
        }
    }
}
