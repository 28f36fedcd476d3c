//! A test fixture that sets up groups with given key states, slot states and resource limits.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use fastrand::Rng;
use sunstar_base::call::call_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::stage::Owner;
use sunstar_base::{ClusterVersion, GroupId, Sequence, SessionId, Slot, SlotSet, WallTime};
use sunstar_generator::{Fixture, KEYS_MAX};
use sunstar_rdb::payload;
use sunstar_store::table::Entry;
use sunstar_txn::locks::ACQUIRE_REPLY_PREFIX;
use sunstar_txn::{Answer, Step, Transaction};

use self::KeyUnavailableReason::{Locked, MigratingIn, MigratingOut, PipelineLock, RangeLock};
use crate::commands::tests::locks::encode_lock_call;
use crate::state::transactions::unfinished_txns;
use crate::{Allowance, Limits, Machine, Operation, SlotState, Status};

/// The keys for test commands, followed by one that no command uses, in ascending slot order.
pub(super) const KEYS: [&str; KEYS_MAX + 1] = ["{b}0", "{c}1", "{d}2", "{e}3", "{a}4"];

pub(super) static SLOTS: LazyLock<[Slot; KEYS_MAX + 1]> =
    LazyLock::new(|| KEYS.map(|key| Slot::of_key(key.as_bytes())));

pub(super) const START_MS: u64 = 1_000_000;

/// The nonce of the competing transaction or pipeline that holds a lock.
const RIVAL: u64 = 1;

/// The initial state of a key in a test case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeySetup {
    Populated,
    Absent,
    /// The key has expired but is not removed yet.
    Expired,
    OtherType,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum KeyUnavailableReason {
    Locked,
    RangeLock,
    PipelineLock,
    MigratingOut,
    MigratingIn,
}

pub(super) const KEY_ACCESS_FAULTS: [KeyUnavailableReason; 5] =
    [Locked, RangeLock, PipelineLock, MigratingOut, MigratingIn];

#[derive(Clone, Copy, Debug)]
pub(super) enum ResourceLimit {
    /// Memory is full, except for the reserve for commands that add no data.
    FullMemory,
    /// Memory is full, and there is no reserve.
    MemoryFullWithoutReserve,
    /// The bytes that each log entry may add before its call is deferred.
    MemoryGrowthPerLogEntry(u64),
    Instructions(u64),
    ReplyBytes(usize),
    StringBytes(usize),
    /// One limit on both state growth and temporary memory, and another on instructions.
    MemoryAndWork {
        memory_limit_bytes: u64,
        instructions: u64,
    },
}

pub(super) type ValuesByKey = BTreeMap<(String, u8), DumpedValue>;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct DumpedValue {
    element_count: usize,
    expiry: u64,
    pub(super) dump: String,
}

/// The state machines under test: a single group, or one group for each of [`SLOTS`].
#[derive(Default)]
pub(super) struct TestGroups {
    machines: Vec<(Machine, SessionId)>,
    now_ms: u64,
    pub(super) resource_limit: Option<ResourceLimit>,
    blocked_slot_and_cause: Option<(Slot, KeyUnavailableReason)>,
    /// The keys that the client watches, each followed by its sign.
    pub(super) watched_keys: Vec<Vec<u8>>,
}

pub(super) fn key_names() -> [String; KEYS_MAX] {
    std::array::from_fn(|at| KEYS[at].to_owned())
}

impl ResourceLimit {
    pub(super) fn random_variants(random: &mut Rng) -> [Self; 6] {
        [
            Self::FullMemory,
            Self::MemoryFullWithoutReserve,
            Self::MemoryGrowthPerLogEntry(random.u64(..600)),
            Self::Instructions(random.u64(40..80) << random.u8(..7)),
            Self::ReplyBytes(random.usize(8..16) << random.u8(..4)),
            Self::StringBytes(random.usize(1..4)),
        ]
    }
}

impl TestGroups {
    /// Creates the groups. Creating all slots is slow, so most tests have only the slots of their keys.
    pub(super) fn new(version: ClusterVersion, are_several: bool, have_all_slots: bool) -> Self {
        let mut served = vec![SlotSet::new(); if are_several { SLOTS.len() } else { 1 }];
        for slot in if have_all_slots { Slot::all().collect() } else { SLOTS.to_vec() } {
            served[if are_several { group_of(slot) } else { 0 }].insert(slot);
        }
        let start = |(slots, number)| {
            Machine::with_version(version, GroupId(number), slots)
                .with_session(WallTime(START_MS * 1_000))
        };
        let machines = served.iter().zip(1..).map(start).collect();
        Self { machines, now_ms: START_MS, ..Self::default() }
    }

    pub(super) fn set_up_key(
        &mut self,
        key: usize,
        setup: KeySetup,
        content: Fixture,
        expires: bool,
    ) {
        let (content, ttl_ms) = match setup {
            KeySetup::Absent => return,
            KeySetup::Expired => (content, Some("1")),
            KeySetup::Populated => (content, expires.then_some("3600000")),
            KeySetup::OtherType => (content.with_other_redis_type(), None),
        };
        let commands = content.setup_commands(KEYS[key], key).into_iter().map(call_of);
        for call in commands.chain(ttl_ms.map(|it| call_of(["PEXPIRE", KEYS[key], it]))) {
            assert_ne!(self.write(SLOTS[key], &call).expect("served")[0], b'-');
        }
    }

    /// Advances the clock, so that keys in the state [`KeySetup::Expired`] expire.
    pub(super) const fn advance_clock(&mut self) {
        self.now_ms = START_MS + 2;
    }

    pub(super) fn make_key_inaccessible(&mut self, key: usize, access_fault: KeyUnavailableReason) {
        let slot = SLOTS[key];
        self.blocked_slot_and_cause = Some((slot, access_fault));
        let mut hold = Step::Hold.of(&competing_transaction());
        hold.extend(call_of([call_of([call_of(["DEL", KEYS[key]])])]));
        match access_fault {
            Locked => {}
            RangeLock => hold.extend(call_of([slot.number().to_le_bytes()])),
            PipelineLock => return assert!(self.try_pipeline_lock(RIVAL, key)),
            MigratingOut => return assert!(self.begin_entry(slot).freeze_slot(slot).is_ok()),
            MigratingIn => return self.reimport_slot(slot),
        }
        let answer = self.write(slot, &hold).expect("served");
        assert!(matches!(Answer::read(&answer), Some(Answer::Receipt(_))), "{answer:?}");
    }

    /// Removes the injected lock or migration, and restores the normal limits.
    pub(super) fn clear_faults(&mut self) {
        self.resource_limit = None;
        let Some((slot, access_fault)) = self.blocked_slot_and_cause.take() else { return };
        match (self.machine(slot).slot_state(slot), access_fault) {
            (SlotState::Frozen { frozen_at_index }, _) => {
                self.begin_entry(slot).unfreeze_slot(slot, frozen_at_index).unwrap();
            }
            (SlotState::Arriving(import), _) => {
                self.begin_entry(slot).serve_imported_slot(slot, import.id).unwrap();
            }
            (_, PipelineLock) => self.apply_final_step(slot, &Step::Release.of_claim(RIVAL)),
            _ => self.apply_final_step(slot, &Step::Drop.of(&competing_transaction())),
        }
    }

    pub(super) fn try_pipeline_lock(&mut self, nonce: u64, key: usize) -> bool {
        self.write(SLOTS[key], &encode_lock_call(nonce, &[KEYS[key]])).as_deref()
            == Some(ACQUIRE_REPLY_PREFIX)
    }

    /// Applies a final step of a transaction or pipeline, and asserts that it succeeds even with full memory.
    pub(super) fn apply_final_step(&mut self, slot: Slot, step: &[u8]) {
        let limit = self.resource_limit;
        self.resource_limit.get_or_insert(ResourceLimit::MemoryFullWithoutReserve);
        let reply = self.write(slot, step).map(|it| it.escape_ascii().to_string());
        assert_eq!(reply.as_deref(), Some("+OK\\r\\n"), "{}", step.escape_ascii());
        self.resource_limit = limit;
    }

    /// Applies a call in its own log entry. Returns the reply, or `None` if the status is not `Ok`.
    pub(super) fn write(&mut self, slot: Slot, args: &[u8]) -> Option<Vec<u8>> {
        let (session, limit) = (self.machines[self.machine_index(slot)].1, self.resource_limit);
        let machine = self.begin_entry(slot);
        let sequence = Sequence(machine.applied().0.0);
        let mut batch = machine.begin_batch(session, sequence).expect("open");
        batch.set_piece_owner(Some(Owner::default()));
        if let Some(ResourceLimit::StringBytes(bytes)) = limit {
            batch.limit_string_length(bytes);
        }
        let answer = batch.apply_op(0, sequence.0, Operation::Call { slot, args });
        (answer.status == Status::Ok).then(|| answer.reply.expect("it has one").to_vec())
    }

    /// Runs a call as a read, outside the log.
    pub(super) fn read(&mut self, slot: Slot, call: &[u8]) -> Option<Vec<u8>> {
        let answer =
            self.begin_entry(slot).call_with_piecewise_replies(Some(Owner::default()), slot, call);
        answer.ok().filter(|(status, _)| *status == Status::Ok).map(|(_, reply)| reply)
    }

    /// Returns each slot's content hash, which covers its keys, their versions and the slot's internal records.
    pub(super) fn slot_hashes(&self) -> [u64; KEYS_MAX + 1] {
        SLOTS.map(|slot| self.live_keys(slot).map(Entry::content_hash).fold(0, u64::wrapping_add))
    }

    pub(super) fn values_by_key(&self) -> ValuesByKey {
        let mut keys = ValuesByKey::new();
        for &slot in &*SLOTS {
            for entry in self.live_keys(slot).filter(|entry| !entry.is_internal_record()) {
                let tables = self.machine(slot).tables();
                let database = (0..DATABASES)
                    .find(|&it| entry.is_user_key_in_database(tables.stored_database(slot, it)));
                let (element_count, dump) = match entry.collection() {
                    // Compare `DUMP` payloads, because a stream's internal records depend on its history.
                    Some(all) => {
                        let copy = all.to_rdb();
                        (copy.elements().len(), payload::dump_collection(&copy))
                    }
                    None => (0, entry.as_string().unwrap().to_vec()),
                };
                let dump = dump.escape_ascii().to_string();
                let name = (entry.key().escape_ascii().to_string(), database.unwrap());
                keys.insert(name, DumpedValue { element_count, expiry: entry.expiry(), dump });
            }
        }
        keys
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.machines.iter().map(|(machine, _)| machine.bytes()).sum()
    }

    /// Frees all deferred garbage, as a core's event loop would.
    pub(super) fn free_garbage(&mut self) {
        for (machine, _) in &mut self.machines {
            while machine.free_dropped_keys(usize::MAX) {}
        }
    }

    pub(super) fn has_read_buffers(&self) -> bool {
        self.machines.iter().any(|(machine, _)| machine.has_read_buffers())
    }

    /// Returns the existing keys among `KEYS`, from which test commands take their keys.
    pub(super) fn existing_test_keys(&self) -> ValuesByKey {
        self.values_by_key()
            .into_iter()
            .filter(|((name, _), _)| KEYS.contains(&name.as_str()))
            .collect()
    }

    /// Asserts that no locks remain and that rollbacks were complete. Hashes are recomputed, as a rollback restores them.
    pub(super) fn check_quiescent(&self) {
        for &slot in &*SLOTS {
            let tables = self.machine(slot).tables();
            let hashes = tables.slot_entries(slot, 0).map(Entry::recomputed_content_hash);
            assert_eq!(hashes.fold(0, u64::wrapping_add), tables.slot_content_hash(slot));
            assert!(tables.serves_slot(slot) && !tables.has_locks(), "slot {slot}");
            assert!(unfinished_txns(tables).next().is_none(), "slot {slot}");
        }
    }

    fn live_keys(&self, slot: Slot) -> impl Iterator<Item = &Entry> {
        let entries = self.machine(slot).tables().slot_entries(slot, 0);
        entries.filter(|entry| !(1..=self.now_ms).contains(&entry.expiry()))
    }

    /// Exports and reimports `slot`, leaving it fully transferred but not yet served.
    fn reimport_slot(&mut self, slot: Slot) {
        let machine = self.begin_entry(slot);
        let freeze = machine.freeze_slot(slot).unwrap();
        let export = machine.export_slot(slot).unwrap();
        machine.drop_slot(slot, freeze).unwrap();
        let round = export.all_pieces(machine.begin_import(slot).unwrap());
        machine.import_all(round, 1_000);
    }

    fn begin_entry(&mut self, slot: Slot) -> &mut Machine {
        let (position, mut limits) = (self.machine_index(slot), Limits::STANDARD);
        let machine = &mut self.machines[position].0;
        // Advance the clock after `begin_entry`, so that the call sees expired keys that have not been removed.
        machine.begin_next_entry(machine.expiry_clock());
        machine.advance_clock(WallTime(self.now_ms * 1_000));
        let full = Allowance::hard(1);
        match self.resource_limit {
            Some(ResourceLimit::FullMemory) => machine.set_allowance(full),
            Some(ResourceLimit::MemoryFullWithoutReserve) => {
                (limits.memory_reserve_min, limits.undo_headroom_max) = (0, 0);
                machine.set_allowance(full);
            }
            Some(ResourceLimit::MemoryGrowthPerLogEntry(bytes)) => {
                limits.memory_reserve_min = 0;
                let bytes_max = machine.bytes() + bytes;
                machine.set_allowance(Allowance { bytes_max, is_hard: false });
            }
            Some(ResourceLimit::Instructions(instructions)) => limits.work_max = instructions,
            Some(ResourceLimit::ReplyBytes(bytes)) => limits.piecewise_reply_max = bytes,
            Some(ResourceLimit::MemoryAndWork { memory_limit_bytes, instructions }) => {
                (limits.undo_headroom_max, limits.work_max) = (memory_limit_bytes, instructions);
                // These tests do not fetch piecewise replies, so all replies stay inline.
                limits.inline_reply_bytes_max = usize::MAX;
                machine.set_allowance(Allowance::hard(machine.bytes() + memory_limit_bytes));
            }
            Some(ResourceLimit::StringBytes(_)) | None => {}
        }
        machine.set_limits(limits);
        if let Some(ResourceLimit::MemoryAndWork { .. }) = self.resource_limit {
            machine.apply_memory_budget_to_reads();
        }
        machine
    }

    fn machine(&self, slot: Slot) -> &Machine {
        &self.machines[self.machine_index(slot)].0
    }

    fn machine_index(&self, slot: Slot) -> usize {
        if self.machines.len() == 1 { 0 } else { group_of(slot) }
    }
}

/// Returns the index of the group that owns `slot`. Each group but the first starts at one of [`SLOTS`].
fn group_of(slot: Slot) -> usize {
    SLOTS[1..].partition_point(|&first| first <= slot)
}

fn competing_transaction() -> Transaction {
    Transaction { since: 1, nonce: RIVAL, home: Slot::default(), fence: 0, lease_ms: 100, joins: 0 }
}
