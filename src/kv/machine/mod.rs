//! One replica's state and how entries change it.

mod atomic;
pub(crate) mod batch;
mod effects;
pub(crate) mod eviction;
mod movement;
mod read_copies;
mod sizes;
pub(crate) mod slices;
mod summary;

use sunstar_base::limits::DATABASES;
use sunstar_base::stage::Owner;
use sunstar_base::{
    Bytes, ClusterVersion, GroupId, Index, Rules, SessionId, SessionOwner, Slot, SlotSet, Term,
    WallTime,
};
use sunstar_store::encoding::content_hash;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{
    AHEAD, HasTables, Intent, Moment, Ownership, SlotState, SlotTables, fetch, fetch_for_calls,
};
use sunstar_store::table::{Entry, Located, Name};
use sunstar_txn::Unfinished;

use self::summary::{Counts, PendingEffects, Summary};
use crate::api::allowance::{Allowance, Grant, Need, Room};
use crate::api::command::{Place, SessionError, Status, WrongSlot, locate_call};
use crate::api::limits::Limits;
use crate::calls::keyspace::Origin;
use crate::commands::cross::traces::traces_in;
use crate::commands::entry;
use crate::locks::conflicts::is_open;
use crate::locks::invariants;
use crate::locks::queue::WantedKeys;
use crate::planted::{PlantedBug, is_planted};
use crate::state::applied::Applied;
use crate::state::metadata::Metadata;
use crate::state::session::{SessionView, Sessions};
use crate::state::waiters::{Waiter, name_of};
use crate::state::{State, transactions};

/// The most expired keys that one entry removes. In cluster version 1 its commands remove no more.
const DUE_PER_ENTRY: usize = 512;

/// Bits of a session id that tell sessions opened by one entry apart.
const ORDINAL_BITS: u32 = 16;

/// The deterministic state machine of one group's replica.
///
/// Inputs, in the order of the log: [`begin_entry`](Self::begin_entry) for each entry, then for what
/// it holds [`open_session`](Self::open_session), [`close_session`](Self::close_session),
/// [`begin_batch`](Self::begin_batch) and [`Batch::apply`](crate::Batch::apply) or
/// [`Batch::apply_atomic`](crate::Batch::apply_atomic),
/// [`set_annex`](Self::set_annex), or for slots that come and go
/// [`create_slot`](Self::create_slot), [`begin_arrival`](Self::begin_arrival), [`take_piece`](Self::take_piece),
/// [`restart_arrival`](Self::restart_arrival), [`serve_slot`](Self::serve_slot),
/// [`freeze_slot`](Self::freeze_slot), [`thaw_slot`](Self::thaw_slot),
/// [`drop_slot`](Self::drop_slot). Between turns, whatever the log:
/// [`reclaim`](Self::reclaim), and, to learn which keys change, [`note_changes`](Self::note_changes),
/// [`take_changes`](Self::take_changes) and [`ignore_changes`](Self::ignore_changes). Everything else is a query.
///
/// While it [is suspended](Self::is_suspended), it takes no entry and answers no question about keys or sessions.
pub struct Machine {
    group: GroupId,
    /// Place and time of the last entry begun.
    applied: Applied,
    /// The entry before `applied`, and the state's hash after it.
    last_whole: (Applied, u64),
    /// The keys and sessions. `None` while a suspended task has them; then, and only then, there is a `summary`.
    content: Option<Box<Content>>,
    summary: Option<Summary>,
    pending_effects: PendingEffects,
    limits: Limits,
    /// The bytes that the host keeps in the state.
    metadata: Metadata,
    /// How large the current entry may make the state.
    grant: Grant,
}

/// The keys and sessions, which calls read and change.
struct Content {
    sessions: Sessions,
    state: State,
}

const SUSPENDED: &str = "nothing reads or changes a state while one of its calls is suspended";

impl Machine {
    /// The state before the first entry, of a group that serves the slots `served`, all of them empty, and goes
    /// by the newest rules.
    ///
    /// Every replica that begins with the log's first entry must be given the same ones, whenever that is.
    pub fn new(group: GroupId, served: &SlotSet) -> Self {
        Self::of_version(ClusterVersion::NEWEST, group, served)
    }

    /// Like [`Self::new`], with the rules of `version`.
    pub fn of_version(version: ClusterVersion, group: GroupId, served: &SlotSet) -> Self {
        let (applied, sessions) = (Applied { version, ..Applied::default() }, Sessions::default());
        let state = State::new(served);
        Self::from_parts(group, applied, sessions, state, Metadata::default())
    }

    pub(crate) fn from_parts(
        group: GroupId,
        applied: Applied,
        sessions: Sessions,
        mut state: State,
        metadata: Metadata,
    ) -> Self {
        state.tables.set_moment(applied.moment(group));
        state.tables.note_upheaval();
        let content = Some(Box::new(Content { sessions, state }));
        let (last_whole, summary, pending_effects, limits, grant) = Default::default();
        Self {
            group,
            applied,
            last_whole,
            content,
            summary,
            pending_effects,
            limits,
            metadata,
            grant,
        }
    }

    /// The parts of the machine that take memory, to be freed.
    pub(crate) fn into_parts(self) -> (SlotTables, Sessions) {
        let Content { sessions, state: State { tables, .. } } = *self.content.expect(SUSPENDED);
        (tables, sessions)
    }

    /// Sets the limits of calls from now on. All replicas must be given the same ones.
    pub const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// The group whose state this is.
    pub const fn group(&self) -> GroupId {
        self.group
    }

    /// Begins an entry of the log: what follows belongs to it. `timestamp` is the leader's; should it
    /// lie before an earlier one, the earlier one stands.
    ///
    /// # Panics
    /// If the index does not increase or the term decreases: a bug of the caller's.
    pub fn begin_entry(&mut self, index: Index, term: Term, timestamp: WallTime) {
        self.pass_time(index, term, timestamp);
        self.tables_mut().remove_due(DUE_PER_ENTRY);
    }

    /// Begins an entry that hides the keys which are due, and leaves their removal to a later one.
    ///
    /// # Panics
    /// As [`begin_entry`](Self::begin_entry).
    pub fn pass_time(&mut self, index: Index, term: Term, timestamp: WallTime) {
        let applied = self.applied;
        assert!(index > applied.index, "entry {index} begun after {}", applied.index);
        assert!(term >= applied.term, "entry of term {term} begun after {}", applied.term);
        let timestamp = timestamp.max(applied.timestamp);
        let clock = timestamp.max(applied.clock);
        self.last_whole = (applied, self.state_hash());
        self.applied = Applied { index, term, timestamp, clock, ..applied };
        (self.grant.allowance, self.grant.data_limit) = (Allowance::UNLIMITED, None);
        self.tables().spare_written_keys();
        self.state_mut().served.clear();
        self.state_mut().stopped_lines.clear();
        self.state_mut().overruns.clear();
        self.expire_read_copies(clock);
        self.tell_moment();
    }

    /// The cluster version of the next entry, to be negotiated, stored or shown.
    pub const fn version(&self) -> ClusterVersion {
        self.applied.version
    }

    /// The rules under which the next entry is applied.
    #[inline]
    pub const fn rules(&self) -> Rules {
        self.applied.version.rules()
    }

    /// The entries after this one go by the rules of `version`, or of a later one that is in force.
    ///
    /// # Panics
    /// If this program does not know the version: a bug of the caller's.
    pub fn raise(&mut self, version: ClusterVersion) {
        assert!(version <= ClusterVersion::NEWEST, "raised to version {version}");
        self.applied.version = self.applied.version.max(version);
        // Reads may come before the next entry does.
        self.tell_moment();
    }

    /// The offset from log time to the date, in microseconds.
    pub const fn date_ahead(&self) -> i64 {
        self.applied.date_ahead
    }

    /// Sets the offset from log time to the date, in microseconds. Keys that expire at a date keep their expiries, which
    /// are log time. Returns whether the group's rules have dates.
    pub fn set_date(&mut self, ahead: i64) -> bool {
        let is_known = self.rules().has_dates();
        if is_known {
            self.applied.date_ahead = ahead;
            self.tell_moment();
        }
        is_known
    }

    /// The time by which keys expire: the latest time stamp. In cluster version 1 it is the time of a group from which a
    /// slot came, if that is later; since then such a slot has a time of its own (`offsets`).
    pub const fn clock(&self) -> WallTime {
        self.applied.clock
    }

    /// Advances the clock to at least `time`, the time of another group from which a slot arrives.
    pub(crate) fn advance_clock(&mut self, time: WallTime) {
        self.applied.clock = self.applied.clock.max(time);
        self.tell_moment();
    }

    fn tell_moment(&mut self) {
        let moment = self.applied.moment(self.group);
        self.tables_mut().set_moment(moment);
    }

    /// A planted bug: removes the keys that have expired by the replica's own clock.
    pub fn expire_by_own_clock(&mut self, now: WallTime) {
        if self.is_suspended() {
            return;
        }
        let moment = Moment { now_ms: now.0 / 1_000, ..self.applied.moment(self.group) };
        self.tables_mut().set_moment(moment);
        self.tables_mut().remove_due(DUE_PER_ENTRY);
        self.tell_moment();
    }

    /// When the next key expires, in log time of milliseconds since the Unix epoch. Any entry after that removes the key, with
    /// at most some hundreds of others. Expired keys that stay in memory are invisible from that entry on.
    pub fn next_expiry(&self) -> Option<u64> {
        self.tables_if_here()?.next_expiry()
    }

    /// Opens a session: the `ordinal`-th, from 0, of the entry. Its id is never given again.
    ///
    /// Sessions not used for [`SESSION_IDLE_MAX`](crate::SESSION_IDLE_MAX) of log time are closed first.
    ///
    /// # Errors
    /// [`SessionError::Full`] if `SESSIONS_MAX` are open, none of them idle.
    ///
    /// # Panics
    /// If the ordinal does not fit 16 bits or does not increase within the entry.
    pub fn open_session(&mut self, ordinal: u32) -> Result<SessionId, SessionError> {
        self.open_session_for(None, ordinal)
    }

    /// Like [`Self::open_session`], and closes the sessions of earlier runs of `owner`. Their commands that are still in flight
    /// are then refused, so none runs twice.
    ///
    /// # Errors
    /// As [`Self::open_session`].
    ///
    /// # Panics
    /// As [`Self::open_session`].
    pub fn open_session_for(
        &mut self,
        owner: Option<SessionOwner>,
        ordinal: u32,
    ) -> Result<SessionId, SessionError> {
        let owner = owner.filter(|_| self.rules().has_session_owners());
        assert!(ordinal >> ORDINAL_BITS == 0, "ordinal {ordinal} in entry {}", self.applied.index);
        let id = SessionId(self.applied.index.0 << ORDINAL_BITS | u64::from(ordinal));
        let timestamp = self.applied.timestamp;
        self.content_mut().sessions.open(id, owner, timestamp)?;
        Ok(id)
    }

    /// Closes a session, if it is open, and forgets its results.
    pub fn close_session(&mut self, session: SessionId) {
        self.content_mut().sessions.close(session);
    }

    /// Ends the lease of the waiter `id`, whose client may be gone. To be called within an entry.
    pub fn suspend_waiter(&mut self, slot: Slot, id: &[u8]) {
        let (tables, name) = (self.tables_mut(), name_of(id));
        if let Some(waiter) = Waiter::find(tables, slot, &name).filter(|_| tables.owns(slot)) {
            let record = Waiter { lease: 0, ..waiter }.encode();
            tables.live_cursor(slot, Name::of_record(&name)).put_keeping(&record);
        }
    }

    /// Bounds the memory of the rest of the current entry. Before cluster version 4 this has no effect.
    pub const fn allow(&mut self, allowance: Allowance) {
        if self.rules().has_allowances() {
            self.grant.allowance = allowance;
        }
    }

    /// Renews the locks of pipelines in the entry that was begun. A command that is put off is undone, and cannot renew its own.
    pub fn renew_pipeline_locks(&mut self) {
        crate::locks::leases::renew_pipelines(self.tables_mut());
    }

    /// Until the next entry, a read may use `bytes` of working memory, beside what any call may use beyond its allowance.
    /// Its reply may exceed the state by `reply_bytes`.
    pub fn allow_reads(&mut self, bytes: u64, reply_bytes: u64) {
        let State { tables, read_room, read_reply_max, .. } = self.state_mut();
        let allowance =
            Allowance { bytes_max: tables.bytes().saturating_add(bytes), is_final: true };
        *read_room = Room::new(allowance, &Limits::STANDARD, tables.bytes(), 0);
        *read_reply_max = tables.bytes().saturating_add(reply_bytes);
    }

    /// A read that unpacks streams shares its room with one such read in each of the node's `groups` that have keys.
    pub fn share_read_room(&mut self, groups: usize) {
        self.state_mut().unpacking_reads = groups.max(1);
    }

    /// If commands were put off or refused for their allowance since this was last asked: the largest of their needs.
    pub const fn take_need(&mut self) -> Option<Need> {
        self.grant.need.take()
    }

    /// Replaces the bytes that the host keeps in the state. This hashes all of them.
    ///
    /// # Panics
    /// If there are more than [`ANNEX_MAX`](sunstar_base::limits::ANNEX_MAX): a bug of the caller's.
    pub fn set_annex(&mut self, metadata: Bytes) {
        self.metadata = Metadata::new(metadata);
    }

    /// The bytes that the host keeps in the state; empty at first.
    pub const fn annex(&self) -> &Bytes {
        self.metadata.bytes()
    }

    /// Reads at the log time `now`, which may be later than the latest time stamp: `read` is to ask for nothing but
    /// this machine's content.
    ///
    /// # Errors
    /// If the read met a key that has expired by then, but not yet by the log. Only the log can say that the key is gone, so
    /// the read must be repeated once [`clock`](Self::clock) shows the time returned.
    pub fn read_at<T>(&self, now: WallTime, read: impl FnOnce() -> T) -> Result<T, WallTime> {
        self.tables().begin_reading(now.0 / 1_000);
        let answer = read();
        let due_ms = self.tables().end_reading();
        if due_ms == 0 { Ok(answer) } else { Err(WallTime(due_ms.saturating_mul(1_000))) }
    }

    /// The string under `key`; nothing if it holds a collection or a long string, or its expiry is not after the latest time stamp.
    ///
    /// # Errors
    /// [`WrongSlot`] if the group does not serve the key's slot.
    pub fn get(&self, key: &[u8]) -> Result<Option<&[u8]>, WrongSlot> {
        Ok(self.get_at(Located::of_key(key), key)?.and_then(|entry| entry.text()?.short()))
    }

    fn get_at(&self, at: Located, key: &[u8]) -> Result<Option<&Entry>, WrongSlot> {
        let frozen = || matches!(self.slot_state(at.slot), SlotState::Frozen { .. });
        let read = self.tables().serves(at.slot)
            && is_open(self.tables(), at, key, LockMode::Shared)
            || is_planted(PlantedBug::FrozenRead) && frozen()
            || is_planted(PlantedBug::HeldSlotRead) && self.tables().owns(at.slot);
        let value = || {
            self.tables().touch(at, Name::of_key(key));
            self.tables().live_at(at, Name::of_key(key))
        };
        if read { Ok(value()) } else { Err(WrongSlot) }
    }

    /// The values of several keys, given to `tell` in order; or `NotFound`, `WrongType` or `WrongSlot`; or
    /// `ValueTooLarge` for a long string, which only a call can read.
    pub fn get_all<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        mut tell: impl FnMut(Result<&[u8], Status>),
    ) {
        let (mut keys, mut next) = (keys.fuse(), [&[][..]; AHEAD]);
        let mut located = [Located::default(); AHEAD];
        loop {
            let places = next.iter_mut().zip(&mut located).zip(&mut keys);
            let count =
                places.map(|((next, at), key)| (*next, *at) = (key, Located::of_key(key))).count();
            if count > 1 {
                fetch(self.tables(), &located[..count], Intent::Read);
            }
            for (key, at) in next[..count].iter().zip(&located) {
                tell(match self.get_at(*at, key) {
                    Ok(Some(entry)) => entry
                        .text()
                        .ok_or(Status::WrongType)
                        .and_then(|text| text.short().ok_or(Status::ValueTooLarge)),
                    Ok(None) => Err(Status::NotFound),
                    Err(WrongSlot) => Err(Status::WrongSlot),
                });
            }
            if count < AHEAD {
                return;
            }
        }
    }

    /// Has the processor prefetch the keys of the first few calls together. Returns how many calls those were.
    pub fn prefetch_calls<'c>(&self, calls: impl Iterator<Item = (Slot, &'c [u8])>) -> usize {
        let (mut located, mut next) = ([Located::default(); AHEAD], [&[][..]; AHEAD]);
        let places = located.iter_mut().zip(&mut next).zip(calls);
        let count = places
            .map(|((at, next), (slot, call))| (*at, *next) = (locate_call(slot, call), call))
            .count();
        fetch_for_calls(self.tables(), &located[..count], Intent::Read, &|at| next[at]);
        count
    }

    /// Runs a Redis command that only reads keys of `slot`. The reply is empty unless the status is `Ok`.
    /// A command that may write gets the status `UnknownCommand`.
    ///
    /// # Errors
    /// [`WrongSlot`] if the group does not serve the slot.
    pub fn call(&self, slot: Slot, call: &[u8]) -> Result<(Status, Vec<u8>), WrongSlot> {
        Some(self.answer_call(None, slot, call))
            .filter(|it| it.0 != Status::WrongSlot)
            .ok_or(WrongSlot)
    }

    /// Like [`Self::call`], for a client that takes long replies if it names their `owner`, and with `WrongSlot` as a status.
    /// If the cause is a lock, the bytes say what to wait for.
    #[doc(hidden)]
    pub fn answer_call(&self, owner: Option<Owner>, slot: Slot, call: &[u8]) -> (Status, Vec<u8>) {
        if !self.tables().owns(slot) {
            return (Status::WrongSlot, Vec::new());
        }
        let place = Place { index: self.applied.index, position: 0 };
        let origin = Origin { group: self.group, place };
        entry::read(self.state(), slot, owner, call, origin, &self.limits)
    }

    /// What a client must wait for after [`Self::get_all`] has refused a key because of a lock.
    #[doc(hidden)]
    pub fn wanted_to_get(&self, key: &[u8]) -> Vec<u8> {
        let tables = self.tables();
        if !tables.owns(Slot::of_key(key)) {
            return Vec::new();
        }
        WantedKeys::of_keys(tables, [key].into_iter(), LockMode::Shared).into_bytes(tables)
    }

    /// The prepared slots and decisions of transactions across groups; none while the machine is suspended.
    #[doc(hidden)]
    pub fn unfinished(&self) -> impl Iterator<Item = Unfinished> {
        self.tables_if_here().into_iter().flat_map(transactions::unfinished)
    }

    /// The unfinished transactions, encoded for the reconciliation after a lost majority (`txn::traces`).
    #[doc(hidden)]
    pub fn traces(&self) -> Vec<u8> {
        sunstar_txn::traces::encode(self.tables_if_here().into_iter().flat_map(traces_in))
    }

    /// Whether a transaction on the whole keyspace has locked a range of slots here.
    #[doc(hidden)]
    pub fn has_locked_range(&self) -> bool {
        let all = Slot::default()..=Slot::all().last().unwrap_or_default();
        self.tables_if_here().is_some_and(|tables| tables.locked_range(all).is_some())
    }

    /// Checks the lock table, unless the machine is suspended. It is for tests and the simulator.
    ///
    /// # Panics
    /// If the table contradicts its records or itself: a bug of ours.
    pub fn check_invariants(&self) {
        self.tables_if_here().into_iter().for_each(invariants::check_invariants);
    }

    /// Index and term of the last entry begun, and the latest time stamp so far.
    pub const fn applied(&self) -> (Index, Term, WallTime) {
        (self.applied.index, self.applied.term, self.applied.timestamp)
    }

    #[inline]
    const fn content(&self) -> &Content {
        self.content.as_ref().expect(SUSPENDED)
    }

    #[inline]
    const fn content_mut(&mut self) -> &mut Content {
        self.content.as_mut().expect(SUSPENDED)
    }

    #[inline]
    pub(crate) const fn tables(&self) -> &SlotTables {
        &self.content().state.tables
    }

    #[inline]
    pub(crate) const fn tables_mut(&mut self) -> &mut SlotTables {
        &mut self.content_mut().state.tables
    }

    #[inline]
    pub(crate) const fn state(&self) -> &State {
        &self.content().state
    }

    #[inline]
    const fn state_mut(&mut self) -> &mut State {
        &mut self.content_mut().state
    }

    pub(crate) const fn open_sessions(&self) -> &Sessions {
        &self.content().sessions
    }

    pub(crate) const fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    pub(crate) const fn last_applied(&self) -> Applied {
        self.applied
    }

    /// The tables, unless the machine is suspended.
    pub(crate) fn tables_if_here(&self) -> Option<&SlotTables> {
        self.content.as_ref().map(|content| &content.state.tables)
    }

    /// The states of all slots, which no call changes.
    pub(crate) fn ownership(&self) -> &Ownership {
        self.summary.as_ref().map_or_else(|| self.tables().ownership(), |it| &it.ownership)
    }

    #[inline]
    fn counts(&self) -> Counts {
        if let Some(summary) = &self.summary {
            return summary.counts;
        }
        let Content { sessions, state: State { tables, .. } } = self.content();
        Counts {
            keys: tables.keys() - tables.records(),
            expiring_keys: tables.expiring_keys(),
            records: tables.records() - tables.marks(),
            bytes: tables.bytes() + sessions.bytes() + self.annex().len() as u64,
            sessions: sessions.len(),
        }
    }

    /// How many keys are in memory, including those of frozen and arriving slots, and expired ones that are not removed yet.
    pub fn keys(&self) -> u64 {
        self.counts().keys
    }

    /// How many of [`Self::keys`] have an expiry.
    pub fn expiring_keys(&self) -> u64 {
        self.counts().expiring_keys
    }

    /// Adds the keys, and the expiring keys, of databases 1 and up to `totals`; none while the machine is suspended.
    pub fn add_database_sizes(&self, totals: &mut [(u64, u64); DATABASES as usize]) {
        if let Some(tables) = self.tables_if_here() {
            tables.add_database_sizes(totals);
        }
    }

    /// How long expiring keys have on average, in milliseconds of log time, going by some of them; `None` if there are none.
    pub fn mean_lifetime(&self) -> Option<u64> {
        self.tables_if_here()?.mean_lifetime()
    }

    /// How many records of `ONCE` replies there are: one for each session and slot.
    pub fn records(&self) -> u64 {
        self.counts().records
    }

    /// Bytes of keys, values and sessions, with a fixed overhead for each, and of the metadata: about the
    /// memory they take, the same on every replica.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.counts().bytes
    }

    /// How many sessions are open.
    pub fn sessions(&self) -> usize {
        self.counts().sessions
    }

    /// The open sessions, by id.
    pub fn session_views(&self) -> impl Iterator<Item = SessionView> {
        self.content().sessions.views()
    }

    /// How many slots are served.
    pub fn slots(&self) -> u32 {
        self.ownership().served_count()
    }

    /// A hash of slots, keys, values, sessions with their remembered results, the metadata, and the applied
    /// entry: equal on all replicas that have applied the same entries. Kept up to date with every
    /// change, at the cost of what the change touches.
    pub fn state_hash(&self) -> u64 {
        self.hash_of(|Content { sessions, state: State { tables, sources, .. } }| {
            let slots = [tables.ownership().hash(), tables.offsets().hash(), sources.hash()];
            ([tables.content_hash(), sessions.content_hash(), self.metadata.hash()], slots)
        })
    }

    /// The state hash, computed anew from all content. It differs from [`Self::state_hash`] only if memory changed by
    /// itself, or we have a bug. A suspended machine computes nothing anew.
    pub fn recomputed_state_hash(&self) -> u64 {
        self.hash_of(|Content { sessions, state: State { tables, sources, .. } }| {
            let (ownership, offsets) = (tables.ownership(), tables.offsets());
            let slots =
                [ownership.recomputed_hash(), offsets.recomputed_hash(), sources.recomputed_hash()];
            let (keys, sessions) =
                (tables.recomputed_content_hash(), sessions.recomputed_content_hash());
            ([keys, sessions, self.metadata.recomputed_hash()], slots)
        })
    }

    /// The state hash. `parts` gives the hashes of keys, sessions and metadata, and those of slots' states, times and sources.
    fn hash_of(&self, parts: impl FnOnce(&Content) -> ([u64; 3], [u64; 3])) -> u64 {
        if let Some(summary) = &self.summary {
            return summary.state_hash;
        }
        let ([keys, sessions, metadata], slots) = parts(self.content());
        let parts = [keys, sessions, slots.into_iter().fold(0, u64::wrapping_add), metadata];
        let Applied { index, term, timestamp, clock, version, date_ahead } = self.applied;
        let place = [u64::from(self.group.0), index.0, term.0, timestamp.0, clock.0];
        let counts = [self.tables().keys(), self.sessions() as u64];
        let mut seed = content_hash::of_words(content_hash::of_words(0, &place), &counts);
        if self.rules().stores_cluster_version() {
            seed = content_hash::of_words(seed, &[version.0.into(), date_ahead.cast_unsigned()]);
        }
        content_hash::of_words(seed, &parts)
    }
}

impl HasTables for Machine {
    fn slot_tables(&self) -> &SlotTables {
        self.tables()
    }
}

#[cfg(test)]
mod tests;
