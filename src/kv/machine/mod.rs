//! One replica's state machine, and the methods that apply log entries to it.

mod atomic;
pub(crate) mod batch;
#[cfg(debug_assertions)]
mod crash_point;
mod effects;
pub(crate) mod eviction;
mod migration;
mod read_buffers;
mod sizes;
mod summary;
pub(crate) mod time_slices;

use std::cell::Cell;

use sunstar_base::limits::DATABASES;
use sunstar_base::stage::Owner;
use sunstar_base::{
    Bytes, ClusterVersion, GroupId, Index, ReplayRules, SessionId, SessionOwner, Slot, SlotSet,
    Term, WallTime,
};
use sunstar_commands::rights::RESTORE_MARKER;
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{
    AccessKind, HasSlotTables, Lookahead, Ownership, PREFETCH_BATCH, SlotTables,
    prefetch_keys_of_calls,
};
use sunstar_store::table::{Entry, Location, Name};
use sunstar_txn::Unfinished;

use self::summary::{DatasetSizeStats, MachineSummary, PendingNotifications};
use crate::api::command::{LogPosition, SessionError, Status, WrongSlot, guess_key_slot_and_hash};
use crate::api::limits::Limits;
use crate::api::memory_budget::{Allowance, EntryMemoryLimits, MemoryBudget, RequiredMemory};
use crate::calls::keyspace::GroupLogPosition;
use crate::commands::cross::traces::describe_unfinished_txns;
use crate::commands::entry::{self, restoring};
use crate::locks::conflicts::is_unlocked;
use crate::locks::invariants;
use crate::locks::queue::WantedLocks;
use crate::state::applied::AppliedEntry;
use crate::state::metadata::HostMetadata;
use crate::state::session::{SessionSummary, Sessions};
use crate::state::waiters::{Waiter, waiter_record_name};
use crate::state::{State, transactions};

/// The most expired keys that are removed before a log entry's commands run. From cluster version 2 on, the commands
/// themselves remove further expired keys.
const EXPIRED_KEYS_PER_ENTRY: usize = 512;

/// The largest buffer that is kept between reads. Its memory goes uncounted.
const SPARE_REPLY_BYTES_MAX: usize = 32 << 10;

/// The number of low bits in a session ID that tell apart the sessions opened by the same log entry.
const SESSION_ID_COUNTER_BITS: u32 = 16;

/// The deterministic state machine of one group's replica.
///
/// Inputs, in the order of the log: [`begin_entry`](Self::begin_entry) for each entry, then for what it holds
/// [`open_session`](Self::open_session), [`close_session`](Self::close_session), [`begin_batch`](Self::begin_batch) and
/// [`Batch::apply`](crate::Batch::apply) or [`Batch::apply_atomic`](crate::Batch::apply_atomic),
/// [`set_host_metadata`](Self::set_host_metadata), or for slot migration [`create_slot`](Self::create_slot),
/// [`begin_import`](Self::begin_import), [`import_piece`](Self::import_piece),
/// [`restart_import`](Self::restart_import), [`serve_imported_slot`](Self::serve_imported_slot), [`freeze_slot`](Self::freeze_slot),
/// [`unfreeze_slot`](Self::unfreeze_slot), [`drop_slot`](Self::drop_slot), and last [`end_entry`](Self::end_entry).
/// Between event-loop turns, independently of the log:
/// [`free_dropped_keys`](Self::free_dropped_keys), and, to learn which keys change,
/// [`track_key_changes`](Self::track_key_changes), [`take_key_changes`](Self::take_key_changes) and
/// [`stop_tracking_changes`](Self::stop_tracking_changes). Methods that take `&self` are queries.
///
/// While it [is suspended](Self::is_suspended), it takes no entry and answers no question about keys or sessions.
pub struct Machine {
    group: GroupId,
    /// The index, term and time of the last log entry begun.
    applied: AppliedEntry,
    /// The log entry before the current one (`applied`), and the hash of the state after that earlier entry.
    last_completed_entry: (AppliedEntry, u64),
    /// The keys and sessions. `None` while a suspended long command has taken them; only then is `cached_summary` set.
    dataset: Option<Box<Dataset>>,
    cached_summary: Option<MachineSummary>,
    /// The last result of `restore_marker_database`. It is not in `cached_summary`, which is built for every request.
    last_seen_restore_marker: Cell<Option<u8>>,
    pending_notifications: PendingNotifications,
    limits: Limits,
    /// Opaque replicated bytes that belong to the state machine's host.
    metadata: HostMetadata,
    memory_limits: EntryMemoryLimits,
}

/// The keys and sessions, which calls read and change.
struct Dataset {
    sessions: Sessions,
    state: State,
}

const CALL_SUSPENDED_PANIC_TEXT: &str =
    "nothing reads or changes a state while one of its calls is suspended";

impl Machine {
    /// Creates the initial state of a group that serves the empty slots `served`, at the newest cluster version.
    ///
    /// Every replica that starts from the log's first entry must be given the same slots, whenever it starts.
    pub fn new(group: GroupId, served: &SlotSet) -> Self {
        Self::with_version(ClusterVersion::NEWEST, group, served)
    }

    /// Like [`Self::new`], with the rules of `cluster_version`.
    pub fn with_version(cluster_version: ClusterVersion, group: GroupId, served: &SlotSet) -> Self {
        let applied = AppliedEntry { cluster_version, ..AppliedEntry::default() };
        let state = State::new(served);
        Self::from_parts(group, applied, Sessions::default(), state, HostMetadata::default())
    }

    pub(crate) fn from_parts(
        group: GroupId,
        applied: AppliedEntry,
        sessions: Sessions,
        mut state: State,
        metadata: HostMetadata,
    ) -> Self {
        state.tables.set_log_context(applied.log_context(group));
        state.tables.record_bulk_removal();
        state.tables.start_recording_feeds();
        Self {
            group,
            applied,
            last_completed_entry: (AppliedEntry::default(), 0),
            dataset: Some(Box::new(Dataset { sessions, state })),
            cached_summary: None,
            last_seen_restore_marker: Cell::new(None),
            pending_notifications: PendingNotifications::default(),
            limits: Limits::default(),
            metadata,
            memory_limits: EntryMemoryLimits::default(),
        }
    }

    /// Returns the tables and sessions, so that the caller can free them incrementally.
    pub(crate) fn into_parts(self) -> (SlotTables, Sessions) {
        let Dataset { sessions, state: State { tables, .. } } =
            *self.dataset.expect(CALL_SUSPENDED_PANIC_TEXT);
        (tables, sessions)
    }

    /// Sets the limits of calls from now on. All replicas must be given the same ones.
    pub const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Returns the group whose state this is.
    pub const fn group(&self) -> GroupId {
        self.group
    }

    /// Begins applying a log entry. `timestamp` is the leader's; log time never goes backwards.
    ///
    /// # Panics
    /// If the index does not increase or the term decreases.
    pub fn begin_entry(&mut self, index: Index, term: Term, timestamp: WallTime) {
        self.begin_entry_without_expiry(index, term, timestamp);
        self.tables_mut().remove_expired(EXPIRED_KEYS_PER_ENTRY);
        self.pass_on_lapsed_reservations();
    }

    /// Begins a log entry without removing expired keys. They become invisible, and a later entry removes them.
    ///
    /// # Panics
    /// As [`begin_entry`](Self::begin_entry).
    pub fn begin_entry_without_expiry(&mut self, index: Index, term: Term, timestamp: WallTime) {
        let applied = self.applied;
        assert!(index > applied.index, "entry {index} begun after {}", applied.index);
        assert!(term >= applied.term, "entry of term {term} begun after {}", applied.term);
        let timestamp = timestamp.max(applied.timestamp);
        let expiry_clock = timestamp.max(applied.expiry_clock);
        self.last_completed_entry = (applied, self.state_hash());
        self.applied = AppliedEntry { index, term, timestamp, expiry_clock, ..applied };
        (self.memory_limits.allowance, self.memory_limits.data_limit) =
            (Allowance::UNLIMITED, None);
        self.memory_limits.is_unopposed = false;
        self.tables().protect_writes_from_eviction();
        // Forget what an entry without commands has left, because a replica that starts from a snapshot lacks it too.
        self.tables_mut().take_changed_feeds();
        self.state_mut().forget_presence();
        self.state_mut().wakeups.clear();
        self.state_mut().paused_wait_queues.clear();
        self.state_mut().over_limit_scripts.clear();
        self.expire_read_buffers(expiry_clock);
        self.update_log_context();
    }

    /// Returns the cluster version under which the next log entry is applied.
    pub const fn cluster_version(&self) -> ClusterVersion {
        self.applied.cluster_version
    }

    /// Returns the cluster version's rules under which the next log entry is applied.
    #[inline]
    pub const fn rules(&self) -> ReplayRules {
        self.applied.cluster_version.replay_rules()
    }

    /// Raises the cluster version to at least `version` for the following log entries.
    ///
    /// # Panics
    /// If this program does not know the version.
    pub fn raise_cluster_version(&mut self, version: ClusterVersion) {
        assert!(version <= ClusterVersion::NEWEST, "raised to version {version}");
        self.applied.cluster_version = self.applied.cluster_version.max(version);
        // Update the tables now, because reads may run before the next log entry.
        self.update_log_context();
    }

    /// Returns the microseconds to add to a log entry's timestamp to get wall-clock time.
    pub const fn wall_clock_offset(&self) -> i64 {
        self.applied.wall_clock_offset_us
    }

    /// Sets the offset from log time to wall-clock time, in microseconds. Existing expiries are in log time and do not
    /// change. Returns false if the cluster version has no such offset.
    pub fn set_wall_clock_offset(&mut self, offset: i64) -> bool {
        let is_known = self.rules().has_dates();
        if is_known {
            self.applied.wall_clock_offset_us = offset;
            self.update_log_context();
        }
        is_known
    }

    /// Returns the time by which keys expire: the latest log timestamp. In cluster version 1, importing a slot may
    /// advance it to the source group's time; later versions keep a clock offset per slot (`clock_offsets`).
    pub const fn expiry_clock(&self) -> WallTime {
        self.applied.expiry_clock
    }

    /// Advances the clock to at least `time`, the time of another group from which a slot arrives.
    pub(crate) fn advance_clock(&mut self, time: WallTime) {
        self.applied.expiry_clock = self.applied.expiry_clock.max(time);
        self.update_log_context();
    }

    fn update_log_context(&mut self) {
        let context = self.applied.log_context(self.group);
        self.tables_mut().set_log_context(context);
    }

    /// Returns the earliest key expiry, as log time in Unix milliseconds. Each later log entry removes up to a few
    /// hundred expired keys, and makes the remaining expired keys invisible.
    pub fn next_expiry(&self) -> Option<u64> {
        self.tables_unless_suspended()?.next_expiry()
    }

    /// Opens a session with an ID that is never reused. `ordinal` numbers the log entry's new sessions from 0.
    ///
    /// Sessions not used for [`SESSION_IDLE_MAX`](crate::SESSION_IDLE_MAX) of log time are closed first.
    ///
    /// # Errors
    /// [`SessionError::Full`] if `SESSIONS_MAX` are open, none of them idle.
    ///
    /// # Panics
    /// If the ordinal does not fit 16 bits or does not increase within the entry.
    pub fn open_session(&mut self, ordinal: u32) -> Result<SessionId, SessionError> {
        self.open_session_for_owner(None, ordinal)
    }

    /// Like [`Self::open_session`], and closes the sessions that `owner` had before it restarted. Their commands that
    /// are still in flight are then refused, so none runs twice.
    ///
    /// # Errors
    /// As [`Self::open_session`].
    ///
    /// # Panics
    /// As [`Self::open_session`].
    pub fn open_session_for_owner(
        &mut self,
        owner: Option<SessionOwner>,
        ordinal: u32,
    ) -> Result<SessionId, SessionError> {
        let owner = owner.filter(|_| self.rules().has_session_owners());
        let AppliedEntry { index, timestamp, .. } = self.applied;
        assert!(ordinal >> SESSION_ID_COUNTER_BITS == 0, "ordinal {ordinal} in entry {index}");
        let id = SessionId(index.0 << SESSION_ID_COUNTER_BITS | u64::from(ordinal));
        self.dataset_mut().sessions.open(id, owner, timestamp)?;
        Ok(id)
    }

    /// Whether `session` is open and has an owner, which only a gateway's has.
    pub fn is_gateway_session(&self, session: SessionId) -> bool {
        self.dataset().sessions.has_owner(session)
    }

    /// Closes a session, if it is open, and forgets its results.
    pub fn close_session(&mut self, session: SessionId) {
        self.dataset_mut().sessions.close(session);
    }

    /// Stops serving the blocked client `id`, which may have disconnected. Call only while applying a log entry.
    pub fn suspend_waiter(&mut self, slot: Slot, id: &[u8]) {
        let (tables, name) = (self.tables_mut(), waiter_record_name(id));
        if let Some(waiter) = Waiter::find(tables, slot, &name).filter(|_| tables.owns(slot)) {
            let record = Waiter { lease_end: 0, ..waiter }.encode();
            tables.live_key_cursor(slot, Name::of_internal_record(&name)).put_keep_ttl(&record);
        }
    }

    /// Sets the memory limit for the rest of the current log entry. Has no effect before cluster version 4.
    pub const fn set_allowance(&mut self, allowance: Allowance) {
        if self.rules().has_allowances() {
            self.memory_limits.allowance = allowance;
        }
    }

    /// Says that the current entry's proposer could have had a larger allowance. From cluster version 9 on, a group with
    /// feeds then defers a batch that finds the allowance outgrown, rather than trim a history for it.
    pub const fn mark_allowance_unopposed(&mut self) {
        self.memory_limits.is_unopposed = self.rules().bounds_histories_always();
    }

    /// Extends the leases of the key locks that pipelines hold, as part of the current log entry. A postponed command
    /// cannot do that itself, because all its effects are rolled back.
    pub fn renew_pipeline_locks(&mut self) {
        crate::locks::leases::renew_pipeline_locks(self.tables_mut());
    }

    /// Limits the memory of reads until the next log entry. A read may use `bytes` of temporary memory on top of the
    /// amount that every command gets. Its reply may be as large as the group's data plus `reply_bytes`.
    pub fn set_read_memory_limit(&mut self, bytes: u64, reply_bytes: u64) {
        let State { tables, read_memory_budget, read_reply_bytes_max, .. } = self.state_mut();
        let allowance = Allowance::hard(tables.memory().saturating_add(bytes));
        *read_memory_budget = MemoryBudget::new(allowance, &Limits::STANDARD, tables.memory(), 0);
        *read_reply_bytes_max = tables.memory().saturating_add(reply_bytes);
    }

    /// Buffers no further long reply to a read while those that wait to be fetched exceed half of `bytes`.
    pub fn limit_buffered_replies(&mut self, bytes: u64) {
        self.state_mut().long_replies_room_bytes = bytes;
    }

    /// Gives this group 1/`groups` of the node's memory for unpacking stream entries during reads. `groups` is the
    /// number of non-empty groups on the node.
    pub fn split_read_budget_by_groups(&mut self, groups: usize) {
        self.state_mut().groups_sharing_read_memory = groups.max(1);
    }

    /// Takes the largest memory requirement of the commands deferred or rejected for memory since the last call.
    pub const fn take_required_memory(&mut self) -> Option<RequiredMemory> {
        self.memory_limits.required_memory.take()
    }

    /// Replaces the host's opaque replicated metadata, and hashes all of it.
    ///
    /// # Panics
    /// If the metadata's size exceeds [`ANNEX_MAX`](sunstar_base::limits::ANNEX_MAX): a bug of the caller's.
    pub fn set_host_metadata(&mut self, metadata: Bytes) {
        self.metadata = HostMetadata::new(metadata);
    }

    /// Returns the host's opaque replicated metadata, which is initially empty.
    pub const fn host_metadata(&self) -> &Bytes {
        self.metadata.bytes()
    }

    /// Runs `read` at the log time `now`, which may be after the latest entry. `read` must access only this machine.
    ///
    /// # Errors
    /// If the read saw a key that has expired at `now` but not yet by the log. Only the log can expire a key, so the
    /// read must be retried once [`Self::expiry_clock`] reaches the returned time.
    pub fn read_at_time<T>(&self, now: WallTime, read: impl FnOnce() -> T) -> Result<T, WallTime> {
        self.tables().set_read_clock(now.0 / 1_000);
        let answer = read();
        let due_ms = self.tables().reset_read_clock();
        if due_ms == 0 { Ok(answer) } else { Err(WallTime(due_ms.saturating_mul(1_000))) }
    }

    /// Returns the string at `key`; `None` if the key is missing, has expired, or holds a collection or a long string.
    ///
    /// # Errors
    /// [`WrongSlot`] if the group does not serve the key's slot.
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, WrongSlot> {
        let entry = self.get_at_location(Location::of_key(key), key)?;
        Ok(entry.and_then(|entry| entry.as_string()?.as_short()))
    }

    fn get_at_location(&self, at: Location, key: &[u8]) -> Result<Option<&Entry>, WrongSlot> {
        if !self.tables().serves_slot(at.slot)
            || !is_unlocked(self.tables(), at, key, LockMode::Shared)
        {
            return Err(WrongSlot);
        }
        self.tables().touch(at, Name::of_user_key(key));
        Ok(self.tables().live_entry_hashed(at, Name::of_user_key(key)))
    }

    /// Reads `keys` and passes each result to `on_result`, in order. The errors are `NotFound`, `WrongType`, `WrongSlot`,
    /// `Restoring`, and `ValueTooLarge` for a long string, which only a Redis call can read.
    pub fn read_keys<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        mut on_result: impl FnMut(Result<&[u8], Status>),
    ) {
        let located = keys.map(|key| (key, Location::of_key(key)));
        let mut ahead = Lookahead::new(located, AccessKind::Read);
        let is_closed = self.tables().is_closed();
        while let Some((key, at)) = ahead.next(self.tables(), |_| &[]) {
            on_result(match self.get_at_location(at, key) {
                Ok(_) if is_closed && key != RESTORE_MARKER => Err(Status::Restoring),
                Ok(Some(entry)) => entry
                    .as_string()
                    .ok_or(Status::WrongType)
                    .and_then(|text| text.as_short().ok_or(Status::ValueTooLarge)),
                Ok(None) => Err(Status::NotFound),
                Err(WrongSlot) => Err(Status::WrongSlot),
            });
        }
    }

    /// Prefetches the keys of the first few calls into the CPU cache. Returns the number of calls covered.
    pub fn prefetch_keys_of_calls<'c>(
        &self,
        calls: impl Iterator<Item = (Slot, &'c [u8])>,
    ) -> usize {
        let (mut located, mut next) =
            ([Location::default(); PREFETCH_BATCH], [&[][..]; PREFETCH_BATCH]);
        let mut count = 0;
        for (slot, call) in calls.take(PREFETCH_BATCH) {
            (located[count], next[count]) = (guess_key_slot_and_hash(slot, call), call);
            count += 1;
        }
        prefetch_keys_of_calls(self.tables(), &located[..count], AccessKind::Read, &|at| next[at]);
        count
    }

    /// Runs a Redis command that only reads keys of `slot`. The reply is empty unless the status is `Ok`.
    /// A command that may write gets the status `UnknownCommand`.
    ///
    /// # Errors
    /// [`WrongSlot`] if the group does not serve the slot.
    pub fn run_read(&self, slot: Slot, call: &[u8]) -> Result<(Status, Vec<u8>), WrongSlot> {
        let (status, reply) = self.execute_read(None, slot, call);
        if status == Status::WrongSlot { Err(WrongSlot) } else { Ok((status, reply)) }
    }

    /// Executes a read like [`Self::run_read`], but returns `WrongSlot` as a status, with the locks to wait for if a key is
    /// locked. If the client identifies itself as `owner`, it may fetch a large reply in pieces.
    #[doc(hidden)]
    pub fn execute_read(&self, owner: Option<Owner>, slot: Slot, call: &[u8]) -> (Status, Vec<u8>) {
        if !self.tables().owns(slot) {
            return (Status::WrongSlot, Vec::new());
        }
        let log_position = LogPosition { index: self.applied.index, within_entry: 0 };
        let origin = GroupLogPosition { group: self.group, log_position };
        entry::execute_read(self.state(), slot, owner, call, origin, &self.limits)
    }

    /// Takes back a reply of [`Self::execute_read`], so that the next needs no allocation.
    #[doc(hidden)]
    #[inline]
    pub fn recycle_reply(&self, reply: Vec<u8>) {
        if reply.capacity() <= SPARE_REPLY_BYTES_MAX {
            self.state().spare_reply.set(reply);
        }
    }

    /// Encodes the locks that a client must wait for after [`Self::read_keys`] found `key` locked.
    #[doc(hidden)]
    pub fn encode_locks_blocking_get(&self, key: &[u8]) -> Vec<u8> {
        let tables = self.tables();
        if !tables.owns(Slot::of_key(key)) {
            return Vec::new();
        }
        WantedLocks::for_keys(tables, [key].into_iter(), LockMode::Shared).into_bytes(tables)
    }

    /// Returns the prepare and decision records of cross-group transactions; none while the machine is suspended.
    #[doc(hidden)]
    pub fn open_txns(&self) -> impl Iterator<Item = Unfinished> {
        self.tables_unless_suspended().into_iter().flat_map(transactions::unfinished_txns)
    }

    /// Encodes the unfinished transactions, so that they can be reconciled after a loss of quorum (`txn::traces`).
    #[doc(hidden)]
    pub fn encode_unfinished_txns(&self) -> Vec<u8> {
        let tables = self.tables_unless_suspended();
        sunstar_txn::traces::encode(tables.into_iter().flat_map(describe_unfinished_txns))
    }

    /// Whether a transaction on the whole keyspace has locked a range of slots here.
    #[doc(hidden)]
    pub fn has_locked_range(&self) -> bool {
        let all = Slot::default()..=Slot::all().last().unwrap_or_default();
        self.tables_unless_suspended().is_some_and(|tables| tables.locked_range(all).is_some())
    }

    /// Checks the lock table, unless the machine is suspended. It is for tests and the simulator.
    ///
    /// # Panics
    /// If the table contradicts its records or itself: a bug of ours.
    pub fn check_invariants(&self) {
        self.tables_unless_suspended().into_iter().for_each(invariants::check_invariants);
    }

    /// Returns the index and term of the last log entry begun, and the highest log timestamp so far.
    pub const fn applied(&self) -> (Index, Term, WallTime) {
        (self.applied.index, self.applied.term, self.applied.timestamp)
    }

    #[inline]
    const fn dataset(&self) -> &Dataset {
        self.dataset.as_ref().expect(CALL_SUSPENDED_PANIC_TEXT)
    }

    #[inline]
    const fn dataset_mut(&mut self) -> &mut Dataset {
        self.dataset.as_mut().expect(CALL_SUSPENDED_PANIC_TEXT)
    }

    #[inline]
    pub(crate) const fn tables(&self) -> &SlotTables {
        &self.dataset().state.tables
    }

    #[inline]
    pub(crate) const fn tables_mut(&mut self) -> &mut SlotTables {
        &mut self.dataset_mut().state.tables
    }

    #[inline]
    pub(crate) const fn state(&self) -> &State {
        &self.dataset().state
    }

    #[inline]
    const fn state_mut(&mut self) -> &mut State {
        &mut self.dataset_mut().state
    }

    pub(crate) const fn sessions(&self) -> &Sessions {
        &self.dataset().sessions
    }

    pub(crate) const fn metadata(&self) -> &HostMetadata {
        &self.metadata
    }

    pub(crate) const fn last_applied(&self) -> AppliedEntry {
        self.applied
    }

    /// Returns the tables of keys, or `None` while a suspended long-running command holds them.
    pub(crate) fn tables_unless_suspended(&self) -> Option<&SlotTables> {
        self.dataset.as_ref().map(|content| &content.state.tables)
    }

    /// Returns a database in which this group holds the key that marks an unfinished restore. While a command is
    /// suspended, repeats the last result.
    pub fn restore_marker_database(&self) -> Option<u8> {
        if let Some(tables) = self.tables_unless_suspended() {
            let slot = Slot::of_key(RESTORE_MARKER);
            let found =
                tables.find_in_dbs(slot, RESTORE_MARKER).next().filter(|_| tables.owns(slot));
            self.last_seen_restore_marker.set(found.map(|(database, _)| database));
        }
        self.last_seen_restore_marker.get()
    }

    /// Returns a slot that a restore has closed, and that restore's run; `None` while the machine is suspended.
    #[doc(hidden)]
    pub fn closed_slot(&self) -> Option<(Slot, u64)> {
        let tables = self.tables_unless_suspended()?;
        tables.closed_slots().find_map(|slot| Some((slot, restoring::closing_run(tables, slot)?)))
    }

    /// Hashes the functions, loaded scripts and feeds of `slot`, as a restore learns them when it closes the slot.
    #[doc(hidden)]
    pub fn definitions_hash(&self, slot: Slot) -> u64 {
        restoring::definitions_hash(self.tables(), slot)
    }

    /// Returns each slot's ownership state. Commands never change it, so it is available while one is suspended.
    pub(crate) fn slot_ownership(&self) -> &Ownership {
        self.cached_summary
            .as_ref()
            .map_or_else(|| self.tables().ownership(), |it| &it.slot_ownership)
    }

    #[inline]
    fn size_stats(&self) -> DatasetSizeStats {
        if let Some(summary) = &self.cached_summary {
            return summary.size_stats;
        }
        let Dataset { sessions, state: State { tables, .. } } = self.dataset();
        DatasetSizeStats {
            key_count: tables.entry_count() - tables.internal_count(),
            has_feeds: tables.has_feeds(),
            history_bytes: tables.history_bytes(),
            expiring_key_count: tables.expiring_keys(),
            internal_record_count: tables.internal_count() - tables.transient_record_count(),
            bytes: self.bytes(),
            session_count: sessions.len(),
        }
    }

    /// Returns how many keys are in memory, including those of frozen and arriving slots, and expired ones that are not
    /// removed yet.
    pub fn key_count(&self) -> u64 {
        self.size_stats().key_count
    }

    /// Returns how many of [`Self::key_count`] have an expiry.
    pub fn expiring_key_count(&self) -> u64 {
        self.size_stats().expiring_key_count
    }

    /// Adds each database's key and TTL counts to `totals`, except for database 0. Adds nothing while a long-running
    /// command is suspended.
    pub fn add_database_sizes(&self, totals: &mut [(u64, u64); DATABASES as usize]) {
        if let Some(tables) = self.tables_unless_suspended() {
            tables.add_database_sizes(totals);
        }
    }

    /// Estimates the average TTL of expiring keys from a sample, in milliseconds; `None` if no key expires.
    pub fn average_ttl(&self) -> Option<u64> {
        self.tables_unless_suspended()?.average_ttl_ms()
    }

    /// Returns how many records of `ONCE` replies there are: one for each session and slot.
    pub fn exactly_once_record_count(&self) -> u64 {
        self.size_stats().internal_record_count
    }

    /// Returns the approximate memory use of keys, values and sessions (each with a fixed overhead) and of the
    /// metadata. The result is the same on every replica.
    #[inline]
    pub fn bytes(&self) -> u64 {
        if let Some(summary) = &self.cached_summary {
            return summary.size_stats.bytes;
        }
        self.tables().memory() + self.sessions().memory_bytes() + self.host_metadata().len() as u64
    }

    /// Returns whether any slot has a feed.
    #[inline]
    pub fn has_feeds(&self) -> bool {
        let summary = self.cached_summary.as_ref();
        summary.map_or_else(|| self.tables().has_feeds(), |it| it.size_stats.has_feeds)
    }

    /// Returns how many sessions are open.
    pub fn session_count(&self) -> usize {
        self.size_stats().session_count
    }

    /// Returns the open sessions, by id.
    pub fn session_summaries(&self) -> impl Iterator<Item = SessionSummary> {
        self.dataset().sessions.summaries()
    }

    /// Returns how many slots are served.
    pub fn served_slot_count(&self) -> u32 {
        self.slot_ownership().served_count()
    }

    /// Returns a hash of the slots, keys, values, sessions, cached results, metadata and last applied entry. It is
    /// equal on replicas that have applied the same entries, and is maintained incrementally.
    pub fn state_hash(&self) -> u64 {
        self.state_hash_from_parts(|Dataset { sessions, state }| {
            let State { tables, script_sources, .. } = state;
            let slots = [tables.ownership().hash(), tables.offsets().hash(), script_sources.hash()];
            ([tables.content_hash(), sessions.content_hash(), self.metadata.hash()], slots)
        })
    }

    /// Recomputes the state hash from all content. It differs from [`Self::state_hash`] only after memory corruption or
    /// a bug. A suspended machine returns the cached hash.
    pub fn recomputed_state_hash(&self) -> u64 {
        self.state_hash_from_parts(|Dataset { sessions, state }| {
            let State { tables, script_sources, .. } = state;
            let ownership = tables.ownership().recomputed_hash();
            let offsets = tables.offsets().recomputed_hash();
            let slots = [ownership, offsets, script_sources.recomputed_hash()];
            let (keys, sessions) =
                (tables.recomputed_content_hash(), sessions.recomputed_content_hash());
            ([keys, sessions, self.metadata.recomputed_hash()], slots)
        })
    }

    /// Computes the state hash. `parts` returns the hashes of the keys, sessions and metadata, then those of the slot
    /// states, clock offsets and script sources.
    fn state_hash_from_parts(&self, parts: impl FnOnce(&Dataset) -> ([u64; 3], [u64; 3])) -> u64 {
        if let Some(summary) = &self.cached_summary {
            return summary.state_hash;
        }
        let ([keys, sessions, metadata], slots) = parts(self.dataset());
        let parts = [keys, sessions, slots.into_iter().fold(0, u64::wrapping_add), metadata];
        let AppliedEntry {
            index,
            term,
            timestamp,
            expiry_clock,
            cluster_version,
            wall_clock_offset_us,
        } = self.applied;
        let header = [u64::from(self.group.0), index.0, term.0, timestamp.0, expiry_clock.0];
        let counts = [self.tables().entry_count(), self.session_count() as u64];
        let mut seed = content_hash::of_words(content_hash::of_words(0, &header), &counts);
        if self.rules().stores_cluster_version() {
            let words = [cluster_version.0.into(), wall_clock_offset_us.cast_unsigned()];
            seed = content_hash::of_words(seed, &words);
        }
        content_hash::of_words(seed, &parts)
    }
}

impl HasSlotTables for Machine {
    fn slot_tables(&self) -> &SlotTables {
        self.tables()
    }
}

#[cfg(test)]
mod tests;
