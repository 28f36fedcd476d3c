//! The record of a transaction that is prepared in a slot or a group, and the context in which its commands run.

use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;
use sunstar_base::{Index, Slot};
use sunstar_store::indexes::{KeyLock, Lock, LockKind};
use sunstar_store::slots::LogEntryContext;
use sunstar_store::table::Entry;
use sunstar_store::table::records::hold_record_name;
use sunstar_txn::encoding::{take, take_argument, take_slot, take_word};
use sunstar_txn::{Answer, Transaction};

use crate::api::command::LogPosition;
use crate::calls::Keyspace;
use crate::calls::key_usage::CallLockState;
use crate::calls::memory::to_usize;
use crate::locks::conflicts::dummy_key_lock;
use crate::state::transactions::transaction_of;

/// Each command of a transaction may draw 2 to this power random numbers without overlapping the next command's.
pub(crate) const LOG2_RNG_DRAWS_PER_REQUEST: u32 = 40;

/// Set if each slot gets its own random seed. Stored in the otherwise unused top bit of an encoded log position.
const RNG_SEED_INCLUDES_SLOT_FLAG: u32 = 1 << 31;

/// The time, random seed and limits on which a command's effect depends. They are fixed from prepare to commit.
#[derive(Clone, Copy)]
pub(crate) struct ExecutionContext {
    /// The slot's log time, and its offset to wall-clock time, in milliseconds.
    slot_time_ms: u64,
    wall_offset_ms: i64,
    /// The seed of the commands' random numbers.
    seed: LogPosition,
    rng_seed_includes_slot: bool,
    string_bytes_max: u64,
}

pub(crate) struct HoldRecord {
    pub(crate) transaction: Transaction,
    /// The time on the slot's clock until which the transaction's coordinator is assumed to be alive.
    pub(crate) lease_end_ms: u64,
    pub(crate) execution_context: ExecutionContext,
    /// The last slot of the range, if the transaction locks a range that begins at this slot.
    pub(crate) locked_range_end: Option<Slot>,
    /// The locked keys. `None` if the lock covers a whole slot range or, before cluster version 5, a whole slot.
    pub(crate) locked_keys: Option<Vec<KeyLock>>,
    /// Whether the transaction already held its locks before this step. Not stored in the record.
    pub(crate) already_held_locks: bool,
    /// The requests that may write, each encoded as a length-prefixed argument.
    pub(crate) encoded_writes: Vec<u8>,
    /// The encoded writes of each slot. Replaces `encoded_writes` if this record covers several slots of a group.
    pub(crate) writes_by_slot: Vec<u8>,
}

/// The prepared writes of one slot. They are self-contained, so a backup can commit each slot separately.
#[derive(Clone, Copy)]
pub(crate) struct WriteSet<'a> {
    pub(crate) slot: Slot,
    pub(crate) execution_context: ExecutionContext,
    /// The first write's index among the transaction's commands, so that the commit draws the same random numbers.
    pub(crate) command_index: u32,
    /// The writes, each encoded as a length-prefixed argument.
    pub(crate) encoded_writes: &'a [u8],
}

impl<'a> WriteSet<'a> {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let Self { slot, execution_context, command_index, encoded_writes } = self;
        Self::encode_header(slot, execution_context, command_index, encoded_writes.len(), out);
        out.extend_from_slice(encoded_writes);
    }

    /// Appends a single write to a hold record, with its slot, execution context and command number.
    pub(crate) fn encode_single_write(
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
        let (slot, execution_context) = (take_slot(bytes)?, ExecutionContext::decode(bytes)?);
        let command_index = u32::from_le_bytes(take(bytes)?);
        Some(Self { slot, execution_context, command_index, encoded_writes: take_argument(bytes)? })
    }
}

impl ExecutionContext {
    pub(crate) fn from_keyspace(space: &Keyspace<'_>) -> Self {
        Self {
            slot_time_ms: space.tables().now_ms(space.slot),
            wall_offset_ms: space.wall_offset_ms(),
            seed: space.group_position.log_position,
            rng_seed_includes_slot: space.rng_seed_includes_slot(),
            string_bytes_max: space.string_bytes_max as u64,
        }
    }

    /// Creates the context for running a transaction tentatively at a gateway. The slot's clock is `log_to_wall_ms`
    /// behind `unix_ms`. `seed` must be random and differ per slot, to give good random numbers in every cluster
    /// version.
    pub(crate) const fn for_rehearsal(
        unix_ms: u64,
        wall_offset_ms: i64,
        seed: u64,
        string_bytes_max: u64,
    ) -> Self {
        // The random seed is normally a log position, so make one up. `| 1` avoids index 0, which means "unset".
        let seed = LogPosition { index: Index(seed | 1), within_entry: 0 };
        let slot_time_ms = unix_ms.saturating_sub_signed(wall_offset_ms);
        Self { slot_time_ms, wall_offset_ms, seed, rng_seed_includes_slot: false, string_bytes_max }
    }

    pub(crate) const fn slot_time_ms(self) -> u64 {
        self.slot_time_ms
    }

    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let Self { slot_time_ms, wall_offset_ms, seed, rng_seed_includes_slot, string_bytes_max } =
            self;
        let words = [slot_time_ms, wall_offset_ms.cast_unsigned(), seed.index.0, string_bytes_max];
        out.extend_from_slice(words.map(u64::to_le_bytes).as_flattened());
        let flag = if rng_seed_includes_slot { RNG_SEED_INCLUDES_SLOT_FLAG } else { 0 };
        out.extend((seed.within_entry | flag).to_le_bytes());
    }

    pub(crate) fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (slot_time_ms, wall_offset_ms) = (take_word(bytes)?, take_word(bytes)?.cast_signed());
        let (index, string_bytes_max) = (Index(take_word(bytes)?), take_word(bytes)?);
        let position = u32::from_le_bytes(take(bytes)?);
        let seed = LogPosition { index, within_entry: position & !RNG_SEED_INCLUDES_SLOT_FLAG };
        let rng_seed_includes_slot = position & RNG_SEED_INCLUDES_SLOT_FLAG != 0;
        Some(Self { slot_time_ms, wall_offset_ms, seed, rng_seed_includes_slot, string_bytes_max })
    }

    pub(crate) const fn unix_ms(self) -> u64 {
        self.slot_time_ms.saturating_add_signed(self.wall_offset_ms)
    }

    pub(crate) const fn set_unix_ms(&mut self, unix_ms: u64) {
        self.slot_time_ms = unix_ms.saturating_sub_signed(self.wall_offset_ms);
    }

    /// Returns whether the commands, run at the transaction's timestamp, saw a key as expired that is still live by the
    /// slot's own clock.
    pub(crate) fn saw_live_key_as_expired(
        self,
        space: &Keyspace<'_>,
        usage: &CallLockState,
    ) -> bool {
        let (last, _) = usage.nearest_expiries.get();
        last != 0
            && self.slot_time_ms.min(last.saturating_sub_signed(self.wall_offset_ms))
                > space.slot_ms()
    }

    pub(crate) fn run_in_context<T>(
        self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        let before = (space.tables().log_context(), space.group_position, space.string_bytes_max);
        let offset = space.tables().offsets().get(space.slot);
        let now_ms = self.slot_time_ms.saturating_add_signed(-offset);
        let log_to_wall_ms = self.wall_offset_ms.saturating_add(offset);
        space.tables_mut().set_log_context(LogEntryContext { now_ms, log_to_wall_ms, ..before.0 });
        space.string_bytes_max = to_usize(self.string_bytes_max);
        space.group_position.log_position = self.seed;
        space.set_random_numbers_drawn(0);
        let separated_draws = space.rng_seed_includes_slot.replace(self.rng_seed_includes_slot);
        // Forbid partial results when memory is short: the commands run again at commit, and must do the same then.
        let is_last_chance = std::mem::take(&mut space.budget.is_last_attempt);
        let result = work(space);
        space.budget.is_last_attempt = is_last_chance;
        space.rng_seed_includes_slot = separated_draws;
        space.tables_mut().set_log_context(before.0);
        (space.group_position, space.string_bytes_max) = (before.1, before.2);
        result
    }
}

impl HoldRecord {
    /// Creates an empty hold record. It inherits the locks of `own`, the transaction's earlier record, if there is one.
    pub(crate) fn new(space: &Keyspace<'_>, transaction: Transaction, own: Option<&Self>) -> Self {
        let lease_end_ms = space.slot_ms() + u64::from(transaction.lease_ms);
        let same_calls = own.filter(|it| it.transaction.joins == transaction.joins);
        let kept =
            same_calls.map(|it| it.execution_context).filter(|it| it.seed.index != Index::ZERO);
        let execution_context = kept.unwrap_or_else(|| ExecutionContext::from_keyspace(space));
        let locked_range_end = own.and_then(|it| it.locked_range_end);
        let locked_keys = own
            .map_or_else(|| space.rules().locks_keys().then(Vec::new), |it| it.locked_keys.clone());
        Self {
            transaction,
            lease_end_ms,
            execution_context,
            locked_range_end,
            locked_keys,
            already_held_locks: kept.is_some(),
            encoded_writes: Vec::new(),
            writes_by_slot: Vec::new(),
        }
    }

    /// Iterates in order over the writes that await the commit. `keeper` is the slot that stores this record.
    pub(crate) fn all_writes(&self, keeper: Slot) -> impl Iterator<Item = WriteSet<'_>> {
        let Self { execution_context, ref encoded_writes, .. } = *self;
        let own = WriteSet { slot: keeper, execution_context, command_index: 0, encoded_writes };
        let mut rest = &self.writes_by_slot[..];
        [own].into_iter().chain(std::iter::from_fn(move || WriteSet::decode(&mut rest)))
    }

    /// Leaves the transaction's timestamp and random seed to be chosen later, because other transactions may still
    /// write to its slot range first.
    pub(crate) const fn clear_execution_context(&mut self) {
        self.execution_context.seed.index = Index::ZERO;
    }

    /// Finds what `transaction` has prepared (two-phase commit) in this slot, or in a slot range starting here. If it
    /// has nothing and someone else has locked the whole slot, the error is the reply for its coordinator.
    pub(crate) fn find(
        space: &Keyspace<'_>,
        transaction: &Transaction,
    ) -> Result<Option<Self>, Answer<'static>> {
        if let Some(lock) = find_txn_lock(space, transaction) {
            let record = space.tables().lock_record(lock).and_then(Entry::as_string);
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

    /// Like [`Self::find`], but looks for a range lock that overlaps `space.slot..=last`. If another transaction holds
    /// one, it is reported as older (so the caller must yield), because it waits for every lock in its range.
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
        let name = hold_record_name(last);
        let Some(record) = space.internal_record(&name) else { return Ok(None) };
        match transaction_of(record) {
            Some(holder) if holder.nonce != transaction.nonce => {
                Err(Answer::Busy(holder.is_older_than(transaction)))
            }
            _ => Ok(record.as_string().and_then(|text| Self::decode(&text.bytes(), last))),
        }
    }

    pub(crate) fn remove(&self, space: &mut Keyspace<'_>) {
        let name = match self.locked_keys {
            None => Some(hold_record_name(self.locked_range_end)),
            Some(_) => find_txn_lock(space, &self.transaction).map(|it| it.name.clone()),
        };
        if let Some(name) = name {
            space.internal_record_cursor(&name).remove();
        }
    }

    /// Runs `work` on the transaction's slot or slot range, with its stored timestamp and random seed.
    pub(crate) fn run_in_context<T>(
        &self,
        space: &mut Keyspace<'_>,
        work: impl FnOnce(&mut Keyspace<'_>) -> T,
    ) -> T {
        space.slot_range = self.locked_range_end.map(|last| space.slot..=last);
        let scope = Scope { is_across: self.locked_range_end.is_some(), ..space.scope };
        let result = space.in_scope(space.slot, scope, |space| {
            self.execution_context.run_in_context(space, work)
        });
        space.slot_range = None;
        result
    }

    /// Stores the record with padding, which reserves the `growth` bytes that the writes will need at commit.
    pub(crate) fn store(&self, space: &mut Keyspace<'_>, growth: u64) {
        let mut bytes =
            Vec::with_capacity(88 + self.encoded_writes.len() + self.writes_by_slot.len());
        bytes.extend(self.transaction.to_bytes());
        bytes.extend(self.lease_end_ms.to_le_bytes());
        self.execution_context.encode(&mut bytes);
        push_argument(&mut bytes, &self.encoded_writes);
        if !self.writes_by_slot.is_empty() {
            push_argument(&mut bytes, &self.writes_by_slot);
        }
        let Transaction { nonce, since, .. } = self.transaction;
        // Lock a dummy key if no key was used. Otherwise a transaction that locks a slot range would not wait for this one.
        let any = [dummy_key_lock(space.slot)];
        let name = self.locked_keys.as_ref().map_or_else(
            || hold_record_name(self.locked_range_end),
            |keys| LockKind::Prepared.name(nonce, since, if keys.is_empty() { &any } else { keys }),
        );
        let mut cursor = space.internal_record_cursor(&name);
        cursor.put_with_expiry(&bytes, 0);
        let growth = to_usize(growth);
        if growth > bytes.len() {
            cursor.zero_extend(growth);
        }
    }

    pub(crate) fn decode(mut bytes: &[u8], locked_range_end: Option<Slot>) -> Option<Self> {
        let bytes = &mut bytes;
        let (transaction, lease_end_ms) = (Transaction::take(bytes)?, take_word(bytes)?);
        let execution_context = ExecutionContext::decode(bytes)?;
        let encoded_writes = take_argument(bytes)?.to_vec();
        // The record's zero padding decodes as an empty `writes_by_slot`.
        let writes_by_slot = take_argument(bytes).unwrap_or_default().to_vec();
        Some(Self {
            transaction,
            lease_end_ms,
            execution_context,
            locked_range_end,
            locked_keys: None,
            already_held_locks: true,
            encoded_writes,
            writes_by_slot,
        })
    }
}

/// Returns the transaction's lock whose record is stored in the current slot.
fn find_txn_lock<'a>(space: &'a Keyspace<'_>, transaction: &Transaction) -> Option<&'a Lock> {
    let mut owned = space.tables().locks_of(space.slot, LockKind::Prepared, transaction.nonce);
    owned.find(|lock| lock.stored_in_slot == space.slot)
}
