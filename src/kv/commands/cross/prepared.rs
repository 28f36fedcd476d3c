//! The record of a transaction that is prepared in a slot or a group, and the context in which its commands run.

use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;
use sunstar_base::{Index, Slot};
use sunstar_store::indexes::{KeyLock, Lock, LockKind};
use sunstar_store::slots::LogContext;
use sunstar_store::table::Entry;
use sunstar_store::table::records::prepare_name;
use sunstar_txn::encoding::{take, take_argument, take_slot, take_word};
use sunstar_txn::{Answer, Transaction};

use crate::api::command::Position;
use crate::calls::Keyspace;
use crate::calls::key_usage::KeyUsage;
use crate::locks::conflicts::dummy_key_lock;
use crate::state::transactions::transaction_of;

/// Each request of a transaction gets its own range of the random sequence; this is log2 of the range's length.
pub(crate) const RNG_BITS_PER_REQUEST: u32 = 40;

/// The flag for per-slot random seeds, stored in the otherwise unused top bit of the encoded log position.
const RNG_PER_SLOT_BIT: u32 = 1 << 31;

/// The time, random seed and limits on which a command's effect depends. They are fixed from prepare to commit.
#[derive(Clone, Copy)]
pub(crate) struct ExecutionContext {
    /// The slot's log time, and its offset to wall-clock time, in milliseconds.
    now_ms: u64,
    wall_offset_ms: i64,
    /// The seed of the commands' random numbers.
    seed: Position,
    seeds_rng_per_slot: bool,
    string_bytes_max: u64,
}

pub(crate) struct PrepareRecord {
    pub(crate) transaction: Transaction,
    /// The time on the slot's clock until which the transaction's coordinator is assumed to be alive.
    pub(crate) lease_end_ms: u64,
    pub(crate) context: ExecutionContext,
    /// The last slot of the range, if the transaction locks a range that begins at this slot.
    pub(crate) last_slot: Option<Slot>,
    /// The locked keys. `None` if the whole range is locked or, before cluster version 5, the whole slot.
    pub(crate) locked_keys: Option<Vec<KeyLock>>,
    /// Whether the transaction already held its locks before this step. Not stored in the record.
    pub(crate) already_held_locks: bool,
    /// The requests that may write, each encoded as a length-prefixed argument.
    pub(crate) writes: Vec<u8>,
    /// The encoded writes of each slot. Replaces `writes` if this prepare record covers several slots of a group.
    pub(crate) writes_by_slot: Vec<u8>,
}

/// The prepared writes of one slot. They are self-contained, so a backup can commit each slot separately.
#[derive(Clone, Copy)]
pub(crate) struct WriteSet<'a> {
    pub(crate) slot: Slot,
    pub(crate) context: ExecutionContext,
    /// The first write's index among the transaction's commands, so that the commit draws the same random numbers.
    pub(crate) position: u32,
    /// The writes, each encoded as a length-prefixed argument.
    pub(crate) writes: &'a [u8],
}

impl<'a> WriteSet<'a> {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        Self::encode_header(self.slot, self.context, self.position, self.writes.len(), out);
        out.extend_from_slice(self.writes);
    }

    /// Appends a single write to a prepare record, with its slot, execution context and command number.
    pub(crate) fn encode_single(
        slot: Slot,
        context: ExecutionContext,
        ordinal: u32,
        write: &[u8],
        out: &mut Vec<u8>,
    ) {
        Self::encode_header(slot, context, ordinal, size_of::<u32>() + write.len(), out);
        push_argument(out, write);
    }

    fn encode_header(
        slot: Slot,
        context: ExecutionContext,
        ordinal: u32,
        bytes: usize,
        out: &mut Vec<u8>,
    ) {
        out.reserve(64 + bytes);
        out.extend(slot.number().to_le_bytes());
        context.encode(out);
        out.extend(ordinal.to_le_bytes());
        out.extend(u32::try_from(bytes).expect("calls are far below 4 GiB").to_le_bytes());
    }

    fn decode(bytes: &mut &'a [u8]) -> Option<Self> {
        let (slot, context) = (take_slot(bytes)?, ExecutionContext::decode(bytes)?);
        let position = u32::from_le_bytes(take(bytes)?);
        Some(Self { slot, context, position, writes: take_argument(bytes)? })
    }
}

impl ExecutionContext {
    pub(crate) fn capture(space: &Keyspace<'_>) -> Self {
        Self {
            now_ms: space.tables().now_ms(space.slot),
            wall_offset_ms: space.wall_offset_ms(),
            seed: space.log_origin.log_position,
            seeds_rng_per_slot: space.seeds_rng_per_slot(),
            string_bytes_max: space.string_bytes_max as u64,
        }
    }

    /// Creates the context of a gateway's trial run, for a slot whose time is `wall_offset_ms` behind `unix_ms`. `seed`
    /// must be random and unique to the slot, so that every cluster version derives good random numbers from it.
    pub(crate) const fn for_trial_run(
        unix_ms: u64,
        wall_offset_ms: i64,
        seed: u64,
        string_bytes_max: u64,
    ) -> Self {
        // The seed is stored as the log index. Setting its low bit avoids index 0, which means that the context is unset.
        let seed = Position { index: Index(seed | 1), position: 0 };
        let now_ms = unix_ms.saturating_sub_signed(wall_offset_ms);
        Self { now_ms, wall_offset_ms, seed, seeds_rng_per_slot: false, string_bytes_max }
    }

    pub(crate) const fn now_ms(self) -> u64 {
        self.now_ms
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let Self { now_ms, wall_offset_ms, seed, seeds_rng_per_slot, string_bytes_max } = self;
        let words = [now_ms, wall_offset_ms.cast_unsigned(), seed.index.0, string_bytes_max];
        out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
        let flag = if seeds_rng_per_slot { RNG_PER_SLOT_BIT } else { 0 };
        out.extend((seed.position | flag).to_le_bytes());
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (now_ms, wall_offset_ms) = (take_word(bytes)?, take_word(bytes)?.cast_signed());
        let (index, string_bytes_max) = (Index(take_word(bytes)?), take_word(bytes)?);
        let position = u32::from_le_bytes(take(bytes)?);
        let seed = Position { index, position: position & !RNG_PER_SLOT_BIT };
        let seeds_rng_per_slot = position & RNG_PER_SLOT_BIT != 0;
        Some(Self { now_ms, wall_offset_ms, seed, seeds_rng_per_slot, string_bytes_max })
    }

    pub(crate) const fn unix_ms(self) -> u64 {
        self.now_ms.saturating_add_signed(self.wall_offset_ms)
    }

    pub(crate) const fn set_wall_clock_ms(&mut self, unix_ms: u64) {
        self.now_ms = unix_ms.saturating_sub_signed(self.wall_offset_ms);
    }

    /// Returns whether the commands saw a key as expired that has not yet expired by the slot's real time.
    pub(crate) fn saw_premature_expiry(self, space: &Keyspace<'_>, usage: &KeyUsage) -> bool {
        let (last, _) = usage.nearest_expiries.get();
        last != 0
            && self.now_ms.min(last.saturating_sub_signed(self.wall_offset_ms)) > space.now_ms()
    }

    pub(crate) fn run_within<T>(
        self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        let before = (space.tables().context(), space.log_origin, space.string_bytes_max);
        let offset = space.tables().offsets().get(space.slot);
        let now_ms = self.now_ms.saturating_add_signed(-offset);
        let wall_offset_ms = self.wall_offset_ms.saturating_add(offset);
        space.tables_mut().set_log_context(LogContext { now_ms, wall_offset_ms, ..before.0 });
        space.string_bytes_max = usize::try_from(self.string_bytes_max).unwrap_or(usize::MAX);
        space.log_origin.log_position = self.seed;
        space.set_rng_position(0);
        let separated_draws = space.pinned_seeds_per_slot.replace(self.seeds_rng_per_slot);
        // The commands are replayed at commit, so their effect must not depend on the available memory.
        let is_last_chance = std::mem::take(&mut space.budget.is_final_attempt);
        let result = work(space);
        space.budget.is_final_attempt = is_last_chance;
        space.pinned_seeds_per_slot = separated_draws;
        space.tables_mut().set_log_context(before.0);
        (space.log_origin, space.string_bytes_max) = (before.1, before.2);
        result
    }
}

impl PrepareRecord {
    /// Creates an empty prepare record. It inherits the locks of `own`, the transaction's earlier record, if there is one.
    pub(crate) fn new(space: &Keyspace<'_>, transaction: Transaction, own: Option<&Self>) -> Self {
        let lease_end_ms = space.now_ms() + u64::from(transaction.lease_ms);
        let same_calls = own.filter(|it| it.transaction.joins == transaction.joins);
        let kept = same_calls.map(|it| it.context).filter(|it| it.seed.index != Index::ZERO);
        let context = kept.unwrap_or_else(|| ExecutionContext::capture(space));
        let last_slot = own.and_then(|it| it.last_slot);
        let locked_keys = own
            .map_or_else(|| space.rules().locks_keys().then(Vec::new), |it| it.locked_keys.clone());
        Self {
            transaction,
            lease_end_ms,
            context,
            last_slot,
            locked_keys,
            already_held_locks: kept.is_some(),
            writes: Vec::new(),
            writes_by_slot: Vec::new(),
        }
    }

    /// Iterates over all prepared writes in order. `keeper` is the slot that stores the record.
    pub(crate) fn all_writes(&self, keeper: Slot) -> impl Iterator<Item = WriteSet<'_>> {
        let own =
            WriteSet { slot: keeper, context: self.context, position: 0, writes: &self.writes };
        let mut rest = &self.writes_by_slot[..];
        [own].into_iter().chain(std::iter::from_fn(move || WriteSet::decode(&mut rest)))
    }

    /// Unsets the timestamp and random seed. They are set later, as other transactions may still write in the slot range.
    pub(crate) const fn clear_execution_context(&mut self) {
        self.context.seed.index = Index::ZERO;
    }

    /// Finds the prepare record of `transaction` for this slot, or for a range starting here. If there is none and
    /// another owner has locked the whole slot, fails with the conflict answer for the coordinator.
    pub(crate) fn find(
        space: &Keyspace<'_>,
        transaction: &Transaction,
    ) -> Result<Option<Self>, Answer<'static>> {
        if let Some(lock) = find_txn_lock(space, transaction) {
            let record = space.tables().lock_record(lock).and_then(Entry::text);
            let existing = record.and_then(|text| Self::decode(&text.bytes(), None));
            return Ok(existing.map(|it| Self { locked_keys: Some(lock.keys.clone()), ..it }));
        }
        if !space.tables().has_locked_slots() {
            return Ok(None);
        }
        let single = Self::find_by_name(space, transaction, None);
        match (single, Self::find_for_slot_range(space, transaction, space.slot)) {
            (Ok(Some(existing)), _) | (_, Ok(Some(existing))) => Ok(Some(existing)),
            (_, Err(busy)) | (Err(busy), _) => Err(busy),
            // A pipeline never waits for locks, so waiting for its lock cannot deadlock.
            _ if space.tables().has_slot_lock(space.slot) => Err(Answer::Busy(false)),
            _ => Ok(None),
        }
    }

    /// Like [`Self::find`], but only for locked slot ranges that overlap the current slot through `last`. A transaction
    /// that locks a range waits for all locks in it, so in a conflict it counts as the oldest.
    pub(crate) fn find_for_slot_range(
        space: &Keyspace<'_>,
        transaction: &Transaction,
        last: Slot,
    ) -> Result<Option<Self>, Answer<'static>> {
        let Some(range) = space.tables().locked_range(space.slot..=last) else { return Ok(None) };
        match Self::find_by_name(space, transaction, Some(*range.end())) {
            Ok(Some(existing)) => Ok(Some(existing)),
            _ => Err(Answer::Busy(true)),
        }
    }

    fn find_by_name(
        space: &Keyspace<'_>,
        transaction: &Transaction,
        last: Option<Slot>,
    ) -> Result<Option<Self>, Answer<'static>> {
        let Some(record) = space.record(&prepare_name(last)) else { return Ok(None) };
        match transaction_of(record) {
            Some(holder) if holder.nonce != transaction.nonce => {
                Err(Answer::Busy(holder.is_older_than(transaction)))
            }
            _ => Ok(record.text().and_then(|text| Self::decode(&text.bytes(), last))),
        }
    }

    pub(crate) fn remove(&self, space: &mut Keyspace<'_>) {
        let name = match self.locked_keys {
            None => Some(prepare_name(self.last_slot)),
            Some(_) => find_txn_lock(space, &self.transaction).map(|it| it.name.clone()),
        };
        if let Some(name) = name {
            space.record_cursor(&name).remove();
        }
    }

    /// Runs `work` on the transaction's slot or slot range, with its stored timestamp and random seed.
    pub(crate) fn run_in_context<T>(
        &self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        space.slot_range = self.last_slot.map(|last| space.slot..=last);
        let scope = Scope { is_across: self.last_slot.is_some(), ..space.scope };
        let result =
            space.in_scope(space.slot, scope, |space| self.context.run_within(space, work));
        space.slot_range = None;
        result
    }

    /// Stores the record, padded to reserve the `growth` in memory that its writes will cause.
    pub(crate) fn store(&self, space: &mut Keyspace<'_>, growth: u64) {
        let mut bytes = Vec::with_capacity(88 + self.writes.len() + self.writes_by_slot.len());
        bytes.extend(self.transaction.to_bytes());
        bytes.extend(self.lease_end_ms.to_le_bytes());
        self.context.encode(&mut bytes);
        push_argument(&mut bytes, &self.writes);
        if !self.writes_by_slot.is_empty() {
            push_argument(&mut bytes, &self.writes_by_slot);
        }
        let Transaction { nonce, since, .. } = self.transaction;
        // Lock a dummy key if no key was used. Otherwise a transaction that locks a slot range would not wait for this one.
        let any = [dummy_key_lock(space.slot)];
        let name = self.locked_keys.as_ref().map_or_else(
            || prepare_name(self.last_slot),
            |keys| LockKind::Prepared.name(nonce, since, if keys.is_empty() { &any } else { keys }),
        );
        let mut cursor = space.record_cursor(&name);
        cursor.put_with_expiry(&bytes, 0);
        let growth = usize::try_from(growth).unwrap_or(usize::MAX);
        if growth > bytes.len() {
            cursor.zero_extend(growth);
        }
    }

    pub(crate) fn decode(mut bytes: &[u8], last_slot: Option<Slot>) -> Option<Self> {
        let bytes = &mut bytes;
        let (transaction, lease_end_ms) = (Transaction::take(bytes)?, take_word(bytes)?);
        let context = ExecutionContext::decode(bytes)?;
        let writes = take_argument(bytes)?.to_vec();
        // The record's zero padding decodes as an empty `writes_by_slot`.
        let writes_by_slot = take_argument(bytes).unwrap_or_default().to_vec();
        Some(Self {
            transaction,
            lease_end_ms,
            context,
            last_slot,
            locked_keys: None,
            already_held_locks: true,
            writes,
            writes_by_slot,
        })
    }
}

/// Returns the transaction's lock whose record is stored in the current slot.
fn find_txn_lock<'a>(space: &'a Keyspace<'_>, transaction: &Transaction) -> Option<&'a Lock> {
    let mut owned = space.tables().locks_of(space.slot, LockKind::Prepared, transaction.nonce);
    owned.find(|lock| lock.record_slot == space.slot)
}
