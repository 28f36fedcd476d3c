//! A command's view of the keys, which hides expired keys and keys outside the call's database and slots.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::stage::Owner;
use sunstar_base::{GroupId, ReplayRules, Slot, sources};
use sunstar_commands::{Command, Id};
use sunstar_meter as meter;
use sunstar_rdb::StreamId;
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::effects::EventType;
use sunstar_store::encoding::content_hash;
use sunstar_store::slots::{
    AccessKind, KeyCursor, PREFETCH_BATCH, SlotTables, WatchMarkId, prefetch_keys,
};
use sunstar_store::string::{LongString, StrRef};
use sunstar_store::table::{Entry, Location, Name};
use sunstar_txn::ReadKeys;

use super::arguments::Args;
use super::failure::{CROSS_SLOT, Failure, Outcome, WRONG_TYPE, limit_error};
use super::key_usage::{CallLockState, LockBehavior};
use super::ready_keys::ReadyKeys;
use super::remote::CrossSlotRequests;
use super::reply::Reply;
use super::wait::WaitAttempt;
use super::work;
use crate::api::command::LogPosition;
use crate::api::limits::Limits;
use crate::api::memory_budget::MemoryBudget;
use crate::locks::conflicts::Conflict;
use crate::state::{CallSavepoint, State};

/// The cost of one key lookup, in metered instructions.
const KEY_LOOKUP_COST: u64 = 20;

/// A command's view of the keys of one database, in one slot or in all slots that the group serves.
#[expect(clippy::struct_excessive_bools, reason = "each says something else of the call")]
pub(crate) struct Keyspace<'a> {
    state_access: StateAccess<'a>,
    /// The function that runs any command. Scripts and transactions use it, so no handler imports the handler table.
    pub(crate) dispatcher: Handler,
    /// The normal command dispatcher, saved while a transaction step on several slots has replaced it.
    pub(crate) original_dispatcher: Handler,
    /// The call's slot, whose clock is used. In a multi-slot call, the slot of the current command's first key.
    pub(crate) slot: Slot,
    pub(crate) scope: Scope,
    pub(crate) group_position: GroupLogPosition,
    pub(crate) limits: &'a Limits,
    pub(crate) budget: MemoryBudget,
    /// The call's temporary memory in bytes, excluding keys, undo data and `cross_slot_requests` (see `memory`).
    pub(crate) working_memory_bytes: usize,
    /// Whether the call stores user data, and so may not use the memory that is reserved for calls that store none.
    pub(crate) adds_data: bool,
    pub(crate) is_in_script: bool,
    /// Whether the call updates its keys' access statistics, on which eviction is based.
    pub(crate) updates_access_stats: bool,
    /// The keys that the call's scripts have read, if the client requested that list.
    pub(crate) read_keys: Option<ReadKeys>,
    /// The source code of the scripts that the call refers to, by SHA-1.
    pub(crate) script_sources: BTreeMap<sources::Name, Rc<[u8]>>,
    /// Whether a blocking command may wait.
    pub(crate) wait_attempt: WaitAttempt,
    /// The stream IDs after which a blocked `XREAD` reads when it runs again; otherwise empty.
    pub(crate) xread_after_ids: Vec<StreamId>,
    /// The milliseconds until a blocked command can be served, if the passage of time alone will unblock it.
    pub(crate) unblocks_in_ms: Option<u64>,
    /// The collections that this call has created and that clients may be blocked on.
    pub(crate) ready_keys: ReadyKeys,
    /// The keyspace events chosen by the handler, for a command whose table row does not specify them.
    pub(crate) handler_keyspace_events: &'static [EventType],
    /// Identifies who owns this command's stored pieces; `None` if the client or cluster cannot use piecewise replies.
    pub(crate) piece_owner: Option<Owner>,
    /// The string length limit in bytes: the gateway's `proto-max-bulk-len`, if that is below the default.
    pub(crate) string_bytes_max: usize,
    /// A `SET` value that was uploaded in pieces. The next string write stores it instead of its value argument.
    pub(crate) uploaded_set_value: Option<LongString>,
    /// Whether a remote or locked key rolls the call back, so the client can rerun it as a cross-group transaction.
    pub(crate) may_cross_groups: bool,
    /// The call's requests to other slots, and their replies. Set only in a cross-group transaction's home slot.
    pub(crate) cross_slot_requests: Option<Box<CrossSlotRequests>>,
    /// Set while a gateway runs a transaction on copies of keys: the state for fetching them (`commands/rehearsal`).
    pub(crate) rehearsal_state: Option<Box<dyn Any>>,
    /// The slots that a command such as `DBSIZE` sees while it runs as one part of a cross-group transaction.
    pub(crate) slot_range: Option<RangeInclusive<Slot>>,
    /// The number of bytes at the start of the reply that are for the transaction's coordinator, not for the client.
    pub(crate) txn_header_len: usize,
    pub(crate) lock_state: CallLockState,
    /// Whether a popped element could not be pushed back because its key is locked.
    pub(crate) is_push_back_locked: bool,
    pub(crate) has_used_other_slots: Cell<bool>,
    random_numbers_drawn: Cell<u64>,
    /// Whether random seeds include the slot, as fixed at a transaction's prepare so that an upgrade cannot change it.
    pub(crate) rng_seed_includes_slot: Option<bool>,
}

/// A function that executes a command whose arity and keys are already checked. On failure it changes nothing.
pub(crate) type Handler = fn(&mut Keyspace<'_>, Args<'_>, &mut Reply) -> Outcome;

/// Read-only or mutable access to the state.
enum StateAccess<'a> {
    /// Shared access, for a read that runs outside the log.
    Read(&'a State),
    /// Mutable access, for a call in a log entry.
    Write(&'a mut State),
}

/// A command's group and its position in that group's log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupLogPosition {
    pub(crate) group: GroupId,
    /// The command's position in the group's log. For a read, the last applied entry.
    pub(crate) log_position: LogPosition,
}

#[derive(Clone, Copy)]
pub(crate) struct DatabaseKey<'a> {
    pub(crate) database: u8,
    pub(crate) key: &'a [u8],
}

/// A call's log position, limits and memory budget.
#[derive(Clone, Copy)]
pub(crate) struct CallContext<'a> {
    pub(crate) position: GroupLogPosition,
    pub(crate) limits: &'a Limits,
    pub(crate) budget: MemoryBudget,
}

impl<'a> Keyspace<'a> {
    pub(crate) const fn for_read(
        state: &'a State,
        dispatcher: Handler,
        slot: Slot,
        position: GroupLogPosition,
        limits: &'a Limits,
    ) -> Self {
        let bounds = CallContext { position, limits, budget: state.read_memory_budget };
        Self::from_state_access(StateAccess::Read(state), dispatcher, slot, bounds)
    }

    /// Returns the call's log position, limits and memory budget, for running part of the call on copied keys.
    pub(crate) const fn call_context(&self) -> CallContext<'a> {
        CallContext { position: self.group_position, limits: self.limits, budget: self.budget }
    }

    pub(crate) const fn for_write(
        state: &'a mut State,
        dispatcher: Handler,
        slot: Slot,
        bounds: CallContext<'a>,
    ) -> Self {
        Self::from_state_access(StateAccess::Write(state), dispatcher, slot, bounds)
    }

    const fn from_state_access(
        state_access: StateAccess<'a>,
        dispatcher: Handler,
        slot: Slot,
        CallContext { position: log_origin, limits, budget }: CallContext<'a>,
    ) -> Self {
        Self {
            state_access,
            dispatcher,
            original_dispatcher: dispatcher,
            slot,
            scope: Scope::of(0),
            group_position: log_origin,
            limits,
            budget,
            working_memory_bytes: 0,
            adds_data: false,
            is_in_script: false,
            updates_access_stats: true,
            read_keys: None,
            script_sources: BTreeMap::new(),
            wait_attempt: WaitAttempt::NoWait,
            xread_after_ids: Vec::new(),
            unblocks_in_ms: None,
            ready_keys: ReadyKeys::new(),
            handler_keyspace_events: &[],
            piece_owner: None,
            string_bytes_max: usize::MAX,
            uploaded_set_value: None,
            may_cross_groups: false,
            cross_slot_requests: None,
            rehearsal_state: None,
            slot_range: None,
            txn_header_len: 0,
            lock_state: CallLockState::new(LockBehavior::WaitWithoutLocking),
            is_push_back_locked: false,
            has_used_other_slots: Cell::new(false),
            random_numbers_drawn: Cell::new(0),
            rng_seed_includes_slot: None,
        }
    }

    #[inline]
    pub(crate) fn in_scope<T>(
        &mut self,
        slot: Slot,
        scope: Scope,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = (self.slot, self.scope);
        (self.slot, self.scope) = (slot, scope);
        let result = work(self);
        (self.slot, self.scope) = before;
        result
    }

    pub(crate) fn in_database<T>(&mut self, database: u8, work: impl FnOnce(&mut Self) -> T) -> T {
        self.in_scope(self.slot, Scope { database, ..self.scope }, work)
    }

    #[inline]
    pub(crate) fn supports_command(&self, command: &Command) -> bool {
        // Gateways may learn of a version before the group does.
        self.rules().knows_commands_of(command.version)
            || command.id == Id::CALL_GLANCE && !self.is_in_log_entry()
    }

    /// Splits off the `[ACROSS] [IN database]` prefix, which selects a command's permitted slots and its database.
    /// Cluster versions before 3 leave it in place, so that it fails as an unknown command.
    #[inline]
    pub(crate) fn split_scope_prefix<'c, 'd>(
        &self,
        args: &'c [&'d [u8]],
    ) -> (Scope, &'c [&'d [u8]]) {
        if self.rules().has_databases() { self.scope.enter(args) } else { (self.scope, args) }
    }

    /// Rejects a key that is too long, or that is in a slot which the command may not use.
    pub(crate) fn check_key(&self, key: &[u8]) -> Outcome {
        self.check_key_length(key)?;
        self.check_slot_in_scope(Slot::of_key(key))
    }

    #[inline]
    pub(crate) fn check_slot_in_scope(&self, slot: Slot) -> Outcome {
        match slot {
            slot if slot == self.slot => Ok(()),
            _ if !self.scope.is_across || self.cross_slot_requests.is_some() => Err(CROSS_SLOT),
            slot => self.check_slot_served(slot),
        }
    }

    #[inline]
    pub(crate) fn check_key_length(&self, key: &[u8]) -> Outcome {
        let (length, key_max) = (key.len(), self.tables().log_context().key_len_max());
        if length > key_max {
            return Err(limit_error(format!("ERR the key has {length} bytes: {key_max} at most")));
        }
        Ok(())
    }

    pub(crate) fn check_slot_served(&self, slot: Slot) -> Outcome {
        if slot != self.slot && !self.has_used_other_slots.replace(true) {
            self.state().multi_slot_call_count.update(|calls| calls + 1);
        }
        match self.tables() {
            _ if self.slot_range.as_ref().is_some_and(|range| !range.contains(&slot)) => {
                Err(Failure::SlotNotServed)
            }
            // A pipeline's lock keeps order only on the slots that its commands declared, so reject any other slot.
            tables
                if self.may_cross_groups
                    && tables.slot_locked_by_caller().is_some_and(|own| own != slot) =>
            {
                Err(Failure::Locked)
            }
            tables if tables.serves_slot(slot) => Ok(()),
            tables if tables.owns(slot) => Err(self.fail_locked(Conflict::with_locked_slot(slot))),
            _ => Err(Failure::SlotNotServed),
        }
    }

    /// Records a lock conflict and returns the failure. The call waits for its first conflict only.
    #[cold]
    pub(crate) fn fail_locked(&self, conflict: Conflict) -> Failure {
        self.lock_state.lock_conflict.update(|first| first.or(Some(conflict)));
        Failure::Locked
    }

    /// Returns whether the call has a lock conflict for which it can join the lock queue.
    pub(crate) fn may_queue_for_lock(&self) -> bool {
        let conflict = self.lock_state.lock_conflict.get();
        conflict.is_some_and(|it| it.owner != 0 || self.rules().locks_keys())
    }

    /// Makes the slot of `key` the current slot.
    pub(crate) fn select_slot_of(&mut self, key: &[u8]) -> &mut Self {
        self.slot = Slot::of_key(key);
        self
    }

    /// Exempts the internal record that was just stored from the memory limit.
    pub(crate) fn exempt_from_memory_limit(&mut self) {
        let tables = self.tables().memory();
        self.budget.exempt_growth_from_limit(tables);
    }

    /// Undoes the call's changes since `savepoint`, and restarts its instruction count.
    pub(crate) fn roll_back(&mut self, savepoint: CallSavepoint) {
        self.state_mut().roll_back(savepoint);
        self.ready_keys = ReadyKeys::new();
        self.adds_data = false;
        self.start_work_meter();
    }

    /// Starts counting instructions against the limits of this command, transaction or script.
    #[inline]
    pub(crate) fn start_work_meter(&self) {
        work::start_meter(self.work_max(), work::command_work_limits(self.rules()));
    }

    /// Returns the behaviours that the current cluster version enables.
    #[inline]
    pub(crate) fn rules(&self) -> ReplayRules {
        self.tables().log_context().rules
    }

    /// Refuses a string or an element of `length` bytes, if that is too long.
    #[inline]
    pub(crate) fn check_value_length(&self, length: usize) -> Outcome {
        let length_max = self.tables().log_context().value_len_max();
        if length > length_max { Err(Failure::ValueTooLarge) } else { Ok(()) }
    }

    /// Refuses to extend a string to `length` bytes, if that is too long.
    #[inline]
    pub(crate) fn check_new_string_length(&self, length: usize) -> Outcome {
        if length > self.string_bytes_max {
            return Err(Failure::ValueTooLarge);
        }
        self.check_value_length(length)
    }

    /// Returns the slot of `key`, which must already have been validated.
    #[inline]
    pub(crate) fn slot_of(&self, key: &[u8]) -> Slot {
        if self.scope.is_across { Slot::of_key(key) } else { self.slot }
    }

    /// Maps the selected database to its physical number in `slot`, which `SWAPDB` can change.
    pub(crate) fn physical_database(&self, slot: Slot) -> u8 {
        self.tables().stored_database(slot, self.scope.database)
    }

    /// Prefetches up to [`PREFETCH_BATCH`] keys into the CPU cache before they are used one by one.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let mut located = [Location::default(); PREFETCH_BATCH];
        let count =
            located.iter_mut().zip(keys).map(|(at, key)| *at = Location::of_key(key)).count();
        let access = if self.is_in_log_entry() { AccessKind::Write } else { AccessKind::Read };
        prefetch_keys(self.tables(), &located[..count], access);
    }

    /// Counts the `keys` for which `visit` holds, and prefetches them on the way.
    pub(crate) fn count_keys(
        &mut self,
        keys: &[&[u8]],
        mut visit: impl FnMut(&mut Self, &[u8]) -> bool,
    ) -> usize {
        let mut count = 0;
        for batch in keys.chunks(PREFETCH_BATCH) {
            if batch.len() > 1 {
                self.prefetch(batch.iter().copied());
            }
            count += batch.iter().filter(|key| visit(self, key)).count();
        }
        count
    }

    #[inline]
    fn slot_and_name<'k>(&self, key: &'k [u8]) -> (Slot, Name<'k>) {
        (self.slot_of(key), Name { database: self.scope.database, ..Name::of_user_key(key) })
    }

    #[inline]
    fn key_cursor<'k>(&'k mut self, key: &'k [u8]) -> KeyCursor<'k> {
        let (slot, name) = self.slot_and_name(key);
        self.tables_mut().live_key_cursor(slot, name)
    }

    /// Returns a random number below `end`. In a log entry it is derived from the call's log position.
    pub(crate) fn random_below(&self, end: usize) -> usize {
        meter::charge(40);
        let draws = match self.state_access {
            StateAccess::Read(state) => &state.random_numbers_drawn,
            StateAccess::Write(_) => &self.random_numbers_drawn,
        };
        let LogPosition { index, within_entry } = self.group_position.log_position;
        let words = [index.0, within_entry.into(), draws.replace(draws.get() + 1)];
        let mut seed = self.tables().now_ms(self.slot);
        if self.rng_seed_includes_slot() {
            // Hash the time first: XORed directly with the log index, different pairs would give the same random
            // number. Include the slot, because two groups may have the same time and index.
            seed = content_hash::of_words(0, &[seed, self.slot.number().into()]);
        }
        usize::try_from(content_hash::of_words(seed, &words) % end as u64).expect("below `end`")
    }

    /// Whether each slot gets its own random seed. Always true for reads; for writes it depends on the cluster version.
    pub(crate) fn rng_seed_includes_slot(&self) -> bool {
        self.rng_seed_includes_slot
            .unwrap_or_else(|| self.rules().separates_draws() || !self.is_in_log_entry())
    }

    pub(crate) fn set_random_numbers_drawn(&self, ordinal: u64) {
        self.random_numbers_drawn.set(ordinal);
    }

    /// Returns the current time in milliseconds, on the clock by which the keys of this slot expire.
    pub(crate) fn slot_ms(&self) -> u64 {
        self.lock_state.has_read_clock.set(true);
        self.tables().now_ms(self.slot)
    }

    /// Returns the offset from the slot's log time to wall-clock time, in milliseconds.
    pub(crate) fn wall_offset_ms(&self) -> i64 {
        self.tables().wall_clock_offset_ms(self.slot)
    }

    /// Returns the wall-clock time in Unix milliseconds. Unlike slot time, it is comparable across slots and backups.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.slot_ms().saturating_add_signed(self.wall_offset_ms())
    }

    /// Returns the time against which this slot's keys expire, in Unix milliseconds, signed like Redis' expiry times.
    pub(crate) fn now(&self) -> i64 {
        self.slot_ms().cast_signed()
    }

    /// Returns a key's entry, unless the key does not exist or has expired.
    pub(crate) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        let (slot, name) = self.slot_and_name(key);
        self.tables().live_entry(slot, name)
    }

    /// Returns an internal record of the call's slot.
    pub(crate) fn internal_record(&self, key: &[u8]) -> Option<&Entry> {
        self.tables().live_entry(self.slot, Name::of_internal_record(key))
    }

    /// Returns a key's string. Fails if the key holds another type.
    pub(crate) fn string_value(&self, key: &[u8]) -> Outcome<Option<StrRef<'_>>> {
        entry_as_string(self.entry(key))
    }

    /// Returns a key's entry, counted as a hit or a miss. A command calls this once for each key that it reads.
    pub(crate) fn look_up(&self, key: &[u8]) -> Option<&Entry> {
        meter::charge_bytes(KEY_LOOKUP_COST, key.len());
        let entry = self.entry(key);
        if self.tables().tracks_usage() {
            self.protect_from_eviction(key, entry);
        }
        let lookups = &self.state().lookup_counts;
        lookups.set(lookups.get().with_hit_or_miss(entry.is_some()));
        entry
    }

    /// Returns a key's string, and counts a keyspace hit or miss like [`Self::look_up`].
    pub(crate) fn look_up_value(&self, key: &[u8]) -> Outcome<Option<StrRef<'_>>> {
        entry_as_string(self.look_up(key))
    }

    /// Returns a key's collection; an empty one if the key is not there.
    pub(crate) fn collection_or_empty(&self, key: &[u8], kind: Kind) -> Outcome<Collection<'_>> {
        self.entry_as_collection(key, self.entry(key), kind, None)
    }

    /// Returns a key's collection, and counts a keyspace hit or miss like [`Self::look_up`].
    pub(crate) fn look_up_collection(&self, key: &[u8], kind: Kind) -> Outcome<Collection<'_>> {
        self.entry_as_collection(key, self.look_up(key), kind, None)
    }

    /// Like [`Self::look_up_collection`], for a command that uses only the fields or members in `names`.
    pub(crate) fn look_up_elements(
        &self,
        key: &[u8],
        kind: Kind,
        names: &[&[u8]],
    ) -> Outcome<Collection<'_>> {
        self.entry_as_collection(key, self.look_up(key), kind, Some(names))
    }

    fn entry_as_collection<'e>(
        &self,
        key: &[u8],
        entry: Option<&'e Entry>,
        kind: Kind,
        names: Option<&[&[u8]]>,
    ) -> Outcome<Collection<'e>> {
        let Some(entry) = entry else { return Ok(Collection::new(kind)) };
        let current =
            entry.collection().filter(|current| current.kind() == kind).ok_or(WRONG_TYPE)?;
        Ok(self.without_expired_fields(key, current, names))
    }

    /// Returns a key's collection without its expired fields. `names`: the only fields accessed, if known.
    #[inline]
    pub(crate) fn without_expired_fields<'e>(
        &self,
        key: &[u8],
        current: Collection<'e>,
        names: Option<&[&[u8]]>,
    ) -> Collection<'e> {
        if !current.has_deadlines() {
            return current;
        }
        self.tables().hide_expired_fields(self.slot_of(key), current, names)
    }

    /// Counts a key's fields that have expired but are not removed yet. The key's version does not reflect them.
    pub(crate) fn expired_field_count(&self, key: &[u8], entry: &Entry) -> u64 {
        self.tables().expired_field_count(self.slot_of(key), entry) as u64
    }

    /// Modifies a key's collection, creating the key if needed and removing it if the collection ends up empty.
    pub(crate) fn modify_collection<T>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Collection<'_>) -> T,
    ) -> Outcome<T> {
        let mut cursor = self.key_cursor(key);
        let current = cursor.entry().map(Entry::kind);
        if current.is_some_and(|current| current != Some(kind)) {
            return Err(WRONG_TYPE);
        }
        let result = cursor.edit(kind, edit);
        if current.is_none() {
            self.signal_key_ready(key, kind);
        }
        Ok(result)
    }

    /// Sets a key to a collection without an expiry, or removes the key if the collection is empty.
    pub(crate) fn store_collection(&mut self, key: &[u8], collection: Collection<'_>) {
        self.store_with_expiry(key, collection, 0);
    }

    /// Like [`Self::store_collection`], with an expiry.
    pub(crate) fn store_with_expiry(
        &mut self,
        key: &[u8],
        collection: Collection<'_>,
        expiry: u64,
    ) {
        self.signal_key_ready(key, collection.kind());
        self.key_cursor(key).put_collection(collection, expiry);
    }

    /// Copies `entry` from another slot to `key`. Expiries are shifted by `lag_ms`, that slot's clock lag in milliseconds.
    pub(crate) fn store_copy(&mut self, key: &[u8], entry: &Entry, expiry: u64, lag_ms: i64) {
        if let Some(kind) = entry.kind() {
            self.signal_key_ready(key, kind);
        }
        let expiry = if expiry == 0 { 0 } else { expiry.saturating_add_signed(lag_ms).max(1) };
        self.key_cursor(key).copy_value_from(entry, lag_ms, expiry);
    }

    /// Schedules the clients blocked on `key` to be served after the call.
    pub(crate) fn signal_key_ready(&mut self, key: &[u8], kind: Kind) {
        if self.tables().slot_totals(self.slot_of(key)).0.transient_record_count > 0 {
            self.ready_keys.push(kind, self.scope.database, key);
        }
    }

    /// Returns the length of a key's string, or 0 if the key does not exist.
    pub(crate) fn string_len(&self, key: &[u8]) -> Outcome<usize> {
        Ok(self.string_value(key)?.map_or(0, StrRef::len))
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.entry(key).is_some()
    }

    /// Returns when a key expires; 0 if it has no expiry or does not exist.
    pub(crate) fn expiry(&self, key: &[u8]) -> u64 {
        self.entry(key).map_or(0, Entry::expiry)
    }

    /// Sets a key to a string that expires at `expiry`, or never if that is 0.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], expiry: u64) {
        match self.uploaded_set_value.take() {
            Some(string) => self.put_long_string(key, string, expiry),
            None => self.key_cursor(key).put_with_expiry(value, expiry),
        }
    }

    pub(crate) fn put_keeping_ttl(&mut self, key: &[u8], value: &[u8]) {
        match self.uploaded_set_value.take() {
            Some(string) => self.put_long_string(key, string, self.expiry(key)),
            None => self.key_cursor(key).put_keep_ttl(value),
        }
    }

    /// Like [`Self::put`], but takes ownership of a `LongString`, so a long value is stored without copying.
    pub(crate) fn put_long_string(&mut self, key: &[u8], string: LongString, expiry: u64) {
        self.key_cursor(key).put_long_string(string, expiry);
    }

    /// Sets an internal record of the call's slot.
    pub(crate) fn put_internal_record(&mut self, key: &[u8], value: &[u8], expiry: u64) {
        self.internal_record_cursor(key).put_with_expiry(value, expiry);
    }

    /// Returns a cursor for changing an internal record of the call's slot.
    pub(crate) fn internal_record_cursor<'k>(&'k mut self, key: &'k [u8]) -> KeyCursor<'k> {
        let slot = self.slot;
        self.tables_mut().live_key_cursor(slot, Name::of_internal_record(key))
    }

    /// Gives a key another expiry, or none if it is 0.
    pub(crate) fn set_expiry(&mut self, key: &[u8], expiry: u64) {
        if self.contains(key) {
            self.key_cursor(key).set_expiry(expiry);
        }
    }

    pub(crate) fn append(&mut self, key: &[u8], tail: &[u8]) {
        self.key_cursor(key).append(tail);
    }

    /// Pads a key's string with zeros to `length` bytes, which must exceed its current length.
    pub(crate) fn zero_pad_string(&mut self, key: &[u8], length: usize) {
        self.key_cursor(key).zero_extend(length);
    }

    /// Overwrites a key's string starting at byte `at`, padding any gap with zeros.
    pub(crate) fn write_at(&mut self, key: &[u8], at: usize, bytes: &[u8]) {
        self.key_cursor(key).write_at(at, bytes);
    }

    /// Like [`Self::write_at`], but does not mark the key as changed if the bytes are already equal.
    pub(crate) fn write_if_changed(&mut self, key: &[u8], at: usize, bytes: &[u8]) {
        let current = self.entry(key).and_then(Entry::as_string);
        if !current.is_some_and(|it| it.matches_at(at, bytes)) || !self.uses_watch_marks() {
            self.write_at(key, at, bytes);
        }
    }

    /// Returns the marker that `WATCH` stored to detect changes to a missing key.
    pub(crate) fn watch_mark(&self, key: &[u8]) -> Option<WatchMarkId> {
        let (slot, name) = self.slot_and_name(key);
        self.tables().watch_mark_id(slot, name)
    }

    /// Marks a watched key that does not exist, so that `EXEC` detects if it is created and deleted again.
    pub(crate) fn mark_watched(&mut self, key: &[u8]) {
        let ((slot, name), position) =
            (self.slot_and_name(key), self.group_position.log_position.within_entry);
        self.key_cursor(key);
        self.tables_mut().add_watcher(slot, name, position);
    }

    /// Decrements the reference count of a key's `WATCH` mark.
    pub(crate) fn release_watch_mark(&mut self, key: &[u8]) {
        let (slot, name) = self.slot_and_name(key);
        self.tables_mut().remove_watcher(slot, name);
    }

    /// Drops the `WATCH` mark of a missing key, because the key existed briefly.
    pub(crate) fn remove_watch_mark(&mut self, key: &[u8]) {
        let (slot, name) = self.slot_and_name(key);
        let hash = self.tables().key_name_after_swapdb(slot, name).hash();
        self.tables_mut().remove_watch_mark(slot, hash);
    }

    /// Returns whether the cluster version stores a marker record when a client `WATCH`es a missing key.
    pub(crate) fn uses_watch_marks(&self) -> bool {
        self.tables().log_context().has_watch_marks()
    }

    /// Removes a key; returns whether it was there.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let exists = self.contains(key);
        self.key_cursor(key).remove();
        exists
    }

    /// Returns whether to use the Redis-compatible replies where cluster version 1 differed. A log entry's replies are
    /// cached in the replicated state, so they depend on the entry's cluster version.
    pub(crate) fn has_redis_compatible_replies(&self) -> bool {
        !self.is_in_log_entry() || self.rules().corrects_first_replies()
    }

    /// Returns whether exceeding a limit rolls back a whole script or transaction. In older cluster versions only the
    /// offending command fails.
    pub(crate) fn rolls_back_if_over_limit(&self) -> bool {
        self.rules().undoes_calls()
    }

    pub(crate) const fn reply_bytes_max(&self) -> usize {
        let may_be_long = self.piece_owner.is_some();
        if may_be_long { self.limits.piecewise_reply_max } else { self.limits.reply_max }
    }

    pub(crate) fn work_max(&self) -> u64 {
        match self.state_access {
            _ if !self.rules().meters_calls() => u64::MAX,
            StateAccess::Read(_) => self.limits.work_max / 2,
            StateAccess::Write(_) => self.limits.work_max,
        }
    }

    /// Returns whether the call is part of a log entry, and so runs on every replica.
    pub(crate) const fn is_in_log_entry(&self) -> bool {
        matches!(self.state_access, StateAccess::Write(_))
    }

    /// Returns the tables that hold the keys of all slots.
    pub(crate) fn tables(&self) -> &SlotTables {
        &self.state().tables
    }

    /// Returns the keys of all slots, to be changed. Panics as [`Self::state_mut`] does.
    pub(crate) fn tables_mut(&mut self) -> &mut SlotTables {
        &mut self.state_mut().tables
    }

    pub(crate) fn state(&self) -> &State {
        match &self.state_access {
            StateAccess::Read(state) => state,
            StateAccess::Write(state) => state,
        }
    }

    /// Returns the state that the call runs on, to be changed.
    ///
    /// # Panics
    /// In a read: a command that writes was mistaken for one that only reads.
    pub(crate) fn state_mut(&mut self) -> &mut State {
        match &mut self.state_access {
            StateAccess::Write(state) => state,
            StateAccess::Read(_) => panic!("a read changes slot {}", self.slot),
        }
    }
}

fn entry_as_string(entry: Option<&Entry>) -> Outcome<Option<StrRef<'_>>> {
    entry.map(|entry| entry.as_string().ok_or(WRONG_TYPE)).transpose()
}
