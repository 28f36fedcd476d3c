//! The keys as commands see them: none that has expired, and none outside the scope of the call.

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::rc::Rc;

use sunstar_base::scope::Scope;
use sunstar_base::stage::Owner;
use sunstar_base::{GroupId, Rules, Slot, sources};
use sunstar_commands::Command;
use sunstar_meter as meter;
use sunstar_rdb::StreamId;
use sunstar_store::collection::{Collection, Kind};
use sunstar_store::effects::Label;
use sunstar_store::encoding::content_hash;
use sunstar_store::slots::{AHEAD, Intent, KeyCursor, Mark, SlotTables, fetch};
use sunstar_store::string::{LongString, Text};
use sunstar_store::table::{Entry, Located, Name};
use sunstar_txn::ReadKeys;

use super::arguments::Args;
use super::created::Created;
use super::failure::{CROSS_SLOT, Failure, Outcome, WRONG_TYPE, limit};
use super::remote::Remote;
use super::reply::Reply;
use super::usage::{Role, Usage};
use super::wait::Attempt;
use super::work;
use crate::api::allowance::Room;
use crate::api::command::Place;
use crate::api::limits::Limits;
use crate::locks::conflicts::Conflict;
use crate::planted::{PlantedBug, is_planted};
use crate::state::{CallSavepoint, State};

/// Instructions to find a key.
const LOOKUP_WORK: u64 = 20;

/// The keys of one database, in one slot or in all that are served.
#[expect(clippy::struct_excessive_bools, reason = "each says something else of the call")]
pub(crate) struct Keyspace<'a> {
    access: Access<'a>,
    /// Runs any command. Scripts and transactions go through it, so no handler imports the table that lists it.
    pub(crate) dispatcher: Handler,
    /// The dispatcher that the call began with. A grouped step puts its own in front of it.
    pub(crate) base_dispatcher: Handler,
    /// The call's slot. In a call across slots, that of the current command's first key. Times are this slot's.
    pub(crate) slot: Slot,
    pub(crate) scope: Scope,
    pub(crate) origin: Origin,
    pub(crate) limits: &'a Limits,
    pub(crate) room: Room,
    /// The bytes that the call uses outside the tables and the journal, beside those of `remote` (`memory`).
    pub(crate) working_bytes: usize,
    /// Whether one of the call's commands stores what the client sent, so that the call may not use the reserve of memory.
    pub(crate) brings_data: bool,
    /// Whether a script runs the current command.
    pub(crate) is_scripted: bool,
    /// Whether the call's keys count as used, for eviction (`uses`).
    pub(crate) touches: bool,
    /// The keys that the call's scripts have read, if its client wants to know.
    pub(crate) read_keys: Option<ReadKeys>,
    /// The sources that the call's scripts name.
    pub(crate) sources: BTreeMap<sources::Name, Rc<[u8]>>,
    /// Whether a blocking command may wait.
    pub(crate) attempt: Attempt,
    /// The stream IDs after which a blocked `XREAD` reads when it runs again; otherwise empty.
    pub(crate) positions: Vec<StreamId>,
    /// Set by a command that would block, if time alone will give it something: in how many milliseconds.
    pub(crate) ready_in_ms: Option<u64>,
    /// Collections that this call has created, with their databases, and that somebody may wait for.
    pub(crate) created: Created,
    /// The keyspace events of a command whose row leaves them to its handler.
    pub(crate) named_events: &'static [Label],
    /// The owner of the call's staged pieces, if its client takes long replies and the rules know them.
    pub(crate) owner: Option<Owner>,
    /// The `proto-max-bulk-len` of the call's gateway, if that is lowered.
    pub(crate) string_max: usize,
    /// The value of a staged `SET`, which the next [`Self::put`] or [`Self::put_keeping`] stores instead of its own.
    pub(crate) staged_value: Option<LongString>,
    /// The call is undone at a key that is in another group or is locked, because its client can then run it across groups.
    pub(crate) may_go_across: bool,
    /// In the primary slot of a transaction across groups: the call's requests to other slots, and their receipts.
    pub(crate) remote: Option<Box<Remote>>,
    /// At a gateway, which has no keys: what its dispatcher needs to get at them (`commands/rehearsal`).
    pub(crate) rehearsal: Option<Box<dyn Any>>,
    /// The slots that stand for the whole keyspace, while a transaction works on one of its ranges.
    pub(crate) range: Option<RangeInclusive<Slot>>,
    /// The bytes that a step of a transaction puts before the call's reply.
    pub(crate) reply_head: usize,
    pub(crate) usage: Usage,
    /// A popped element was to go back to a key that is locked.
    pub(crate) has_met_lock: bool,
    /// The call has asked for a key of another slot than its own.
    pub(crate) has_used_other_slots: Cell<bool>,
    /// Random numbers drawn by this call.
    draws: Cell<u64>,
    /// Within a transaction's context: its answer to [`Self::separates_draws`], which holds even if the version is raised meanwhile.
    pub(crate) context_separates_draws: Option<bool>,
}

/// Executes a command whose arity and keys are checked. One that fails has changed nothing.
pub(crate) type Handler = fn(&mut Keyspace<'_>, Args<'_>, &mut Reply) -> Outcome;

/// What may be done to the keys.
enum Access<'a> {
    /// A read between entries, which cannot change the keys.
    Read(&'a State),
    /// A call within an entry, which can change the keys.
    Write(&'a mut State),
}

/// Where a command stands in the order of all commands.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// The group whose log has the command.
    pub(crate) group: GroupId,
    /// The command's place in that log. For a read, the last entry applied.
    pub(crate) place: Place,
}

/// A key together with the number of its database.
#[derive(Clone, Copy)]
pub(crate) struct DatabaseKey<'a> {
    pub(crate) database: u8,
    pub(crate) key: &'a [u8],
}

/// A call's place in the log, its limits, and its room in memory.
#[derive(Clone, Copy)]
pub(crate) struct Bounds<'a> {
    pub(crate) origin: Origin,
    pub(crate) limits: &'a Limits,
    pub(crate) room: Room,
}

impl<'a> Keyspace<'a> {
    /// A keyspace for a read.
    pub(crate) const fn read(
        state: &'a State,
        dispatcher: Handler,
        slot: Slot,
        origin: Origin,
        limits: &'a Limits,
    ) -> Self {
        let bounds = Bounds { origin, limits, room: state.read_room };
        Self::of(Access::Read(state), dispatcher, slot, bounds)
    }

    /// Returns the bounds of the current call, for running part of it on copied keys.
    pub(crate) const fn bounds(&self) -> Bounds<'a> {
        Bounds { origin: self.origin, limits: self.limits, room: self.room }
    }

    /// A keyspace for a call that may write.
    pub(crate) const fn write(
        state: &'a mut State,
        dispatcher: Handler,
        slot: Slot,
        bounds: Bounds<'a>,
    ) -> Self {
        Self::of(Access::Write(state), dispatcher, slot, bounds)
    }

    const fn of(
        access: Access<'a>,
        dispatcher: Handler,
        slot: Slot,
        Bounds { origin, limits, room }: Bounds<'a>,
    ) -> Self {
        Self {
            access,
            dispatcher,
            base_dispatcher: dispatcher,
            slot,
            scope: Scope::of(0),
            origin,
            limits,
            room,
            working_bytes: 0,
            brings_data: false,
            is_scripted: false,
            touches: true,
            read_keys: None,
            sources: BTreeMap::new(),
            attempt: Attempt::Only,
            positions: Vec::new(),
            ready_in_ms: None,
            created: Created::new(),
            named_events: &[],
            owner: None,
            string_max: usize::MAX,
            staged_value: None,
            may_go_across: false,
            remote: None,
            rehearsal: None,
            range: None,
            reply_head: 0,
            usage: Usage::new(Role::Command),
            has_met_lock: false,
            has_used_other_slots: Cell::new(false),
            draws: Cell::new(0),
            context_separates_draws: None,
        }
    }

    /// Runs `work` in another slot and scope.
    #[inline]
    pub(crate) fn within<T>(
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

    /// Runs `work` in another database.
    pub(crate) fn in_database<T>(&mut self, database: u8, work: impl FnOnce(&mut Self) -> T) -> T {
        self.within(self.slot, Scope { database, ..self.scope }, work)
    }

    /// Whether the rules of the current entry know a command.
    #[inline]
    pub(crate) fn knows(&self, command: &Command) -> bool {
        self.rules().knows_commands_of(command.version)
    }

    /// The scope and the command of a call. Before cluster version 3, a scope is an unknown command.
    #[inline]
    pub(crate) fn enter<'c, 'd>(&self, args: &'c [&'d [u8]]) -> (Scope, &'c [&'d [u8]]) {
        if self.rules().has_databases() { self.scope.enter(args) } else { (self.scope, args) }
    }

    /// Refuses a key that is too long, or is out of the call's scope.
    pub(crate) fn check_key(&self, key: &[u8]) -> Outcome {
        self.check_key_length(key)?;
        match Slot::of_key(key) {
            slot if slot == self.slot => Ok(()),
            _ if !self.scope.is_across || self.remote.is_some() => Err(CROSS_SLOT),
            slot => self.check_served(slot),
        }
    }

    #[inline]
    pub(crate) fn check_key_length(&self, key: &[u8]) -> Outcome {
        let (length, key_max) = (key.len(), self.tables().moment().key_max());
        if length > key_max {
            return Err(limit(format!("ERR the key has {length} bytes: {key_max} at most")));
        }
        Ok(())
    }

    pub(crate) fn check_served(&self, slot: Slot) -> Outcome {
        if slot != self.slot && !self.has_used_other_slots.replace(true) {
            self.state().multi_slot_calls.update(|calls| calls + 1);
        }
        match self.tables() {
            _ if self.range.as_ref().is_some_and(|range| !range.contains(&slot)) => {
                Err(Failure::Elsewhere)
            }
            // A pipeline's lock keeps its order on the slots that its commands name, and on no other.
            tables
                if self.may_go_across && tables.entered_slot().is_some_and(|own| own != slot) =>
            {
                Err(Failure::Locked)
            }
            tables if tables.serves(slot) => Ok(()),
            tables if tables.owns(slot) && is_planted(PlantedBug::HeldNeighbourUsed) => Ok(()),
            tables if tables.owns(slot) => Err(self.meet(Conflict::with_locked_slot(slot))),
            _ => Err(Failure::Elsewhere),
        }
    }

    /// Records that the call has met a lock, and returns the failure. The call waits for the first lock that it meets.
    #[cold]
    pub(crate) fn meet(&self, conflict: Conflict) -> Failure {
        self.usage.conflict.update(|first| first.or(Some(conflict)));
        Failure::Locked
    }

    /// Whether the call has met a lock for which it can wait in the queue.
    pub(crate) fn may_queue(&self) -> bool {
        self.usage.conflict.get().is_some_and(|it| it.owner != 0 || self.rules().locks_keys())
    }

    /// Goes to the slot of a key.
    pub(crate) fn at_key(&mut self, key: &[u8]) -> &mut Self {
        self.slot = Slot::of_key(key);
        self
    }

    /// Accepts the record that was just stored, however full the memory is.
    pub(crate) fn exempt_record(&mut self) {
        let tables = self.tables().bytes();
        self.room.exempt(tables);
    }

    /// Undoes what the call has done since `savepoint`, and the work that it has taken.
    pub(crate) fn roll_back(&mut self, savepoint: CallSavepoint) {
        self.state_mut().roll_back(savepoint);
        self.created = Created::new();
        self.brings_data = false;
        self.begin_work();
    }

    /// Starts the meter: work from now on counts towards the limits of this call.
    #[inline]
    pub(crate) fn begin_work(&self) {
        work::begin(self.work_max(), work::terms_of(self.rules()));
    }

    /// The rules of the cluster version under which the call runs.
    #[inline]
    pub(crate) fn rules(&self) -> Rules {
        self.tables().moment().rules
    }

    /// Refuses a string or an element of `length` bytes, if that is too long.
    #[inline]
    pub(crate) fn check_length(&self, length: usize) -> Outcome {
        if length > self.tables().moment().value_max() { Err(Failure::TooLarge) } else { Ok(()) }
    }

    /// Refuses to extend a string to `length` bytes, if that is too long.
    #[inline]
    pub(crate) fn check_extension(&self, length: usize) -> Outcome {
        if length > self.string_max { Err(Failure::TooLarge) } else { self.check_length(length) }
    }

    /// The slot of a key that was checked.
    #[inline]
    pub(crate) fn slot_of(&self, key: &[u8]) -> Slot {
        if self.scope.is_across { Slot::of_key(key) } else { self.slot }
    }

    /// The number under which the database is stored in a slot.
    pub(crate) fn stored_database(&self, slot: Slot) -> u8 {
        self.tables().order(slot).stored(self.scope.database)
    }

    /// Has the processor fetch up to [`AHEAD`] keys together, which are about to be used one by one.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let mut located = [Located::default(); AHEAD];
        let count =
            located.iter_mut().zip(keys).map(|(at, key)| *at = Located::of_key(key)).count();
        let intent = if self.is_in_entry() { Intent::Write } else { Intent::Read };
        fetch(self.tables(), &located[..count], intent);
    }

    #[inline]
    fn place_of<'k>(&self, key: &'k [u8]) -> (Slot, Name<'k>) {
        (self.slot_of(key), Name { database: self.scope.database, ..Name::of_key(key) })
    }

    #[inline]
    fn cursor<'k>(&'k mut self, key: &'k [u8]) -> KeyCursor<'k> {
        let (slot, name) = self.place_of(key);
        self.tables_mut().live_cursor(slot, name)
    }

    /// A random number below `end`. Within an entry it follows from the call's place in the log.
    pub(crate) fn draw(&self, end: usize) -> usize {
        meter::charge(40);
        let draws = if let Access::Read(state) = self.access { &state.draws } else { &self.draws };
        let Place { index, position } = self.origin.place;
        let words = [index.0, position.into(), draws.replace(draws.get() + 1)];
        let mut seed = self.tables().now_ms(self.slot);
        if self.separates_draws() {
            // A plain time would cancel with the index, and two groups may reach one index at one time.
            seed = content_hash::of_words(0, &[seed, self.slot.number().into()]);
        }
        usize::try_from(content_hash::of_words(seed, &words) % end as u64).expect("below `end`")
    }

    /// Whether random numbers follow [`Rules::separates_draws`]. Those of a read always do, because no replica repeats it.
    pub(crate) fn separates_draws(&self) -> bool {
        self.context_separates_draws
            .unwrap_or_else(|| self.rules().separates_draws() || !self.is_in_entry())
    }

    /// Makes the next random number the one of this ordinal.
    pub(crate) fn draw_from(&self, ordinal: u64) {
        self.draws.set(ordinal);
    }

    /// The slot's time, in milliseconds since the Unix epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.usage.has_read_clock.set(true);
        self.tables().now_ms(self.slot)
    }

    /// The offset from the slot's time to the date, in milliseconds.
    pub(crate) fn date_ahead(&self) -> i64 {
        self.tables().date_ahead_ms(self.slot)
    }

    /// The date, in milliseconds since the Unix epoch. Unlike the slot's time it means the same in any slot, backup or payload.
    pub(crate) fn date(&self) -> u64 {
        self.now_ms().saturating_add_signed(self.date_ahead())
    }

    /// The slot's time as a signed number, as Redis counts.
    pub(crate) fn now(&self) -> i64 {
        self.now_ms().cast_signed()
    }

    /// A key's entry, unless the key does not exist or has expired.
    pub(crate) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        let (slot, name) = self.place_of(key);
        self.tables().live(slot, name)
    }

    /// An internal record of the call's slot.
    pub(crate) fn record(&self, key: &[u8]) -> Option<&Entry> {
        self.tables().live(self.slot, Name::of_record(key))
    }

    /// A key's string. Fails if the key holds another type.
    pub(crate) fn value(&self, key: &[u8]) -> Result<Option<Text<'_>>, Failure> {
        string_of(self.entry(key))
    }

    /// A key's entry, counted as a hit or a miss. A command calls this once for each key that it reads.
    pub(crate) fn look_up(&self, key: &[u8]) -> Option<&Entry> {
        meter::charge_bytes(LOOKUP_WORK, key.len());
        let entry = self.entry(key);
        if self.tables().notes_use() {
            self.note_lookup(key, entry);
        }
        let lookups = &self.state().lookups;
        lookups.set(lookups.get().and(entry.is_some()));
        entry
    }

    /// A key's string, counted as [`Self::look_up`] does.
    pub(crate) fn look_up_value(&self, key: &[u8]) -> Result<Option<Text<'_>>, Failure> {
        string_of(self.look_up(key))
    }

    /// A key's collection; an empty one if the key is not there.
    pub(crate) fn collection(&self, key: &[u8], kind: Kind) -> Result<Collection<'_>, Failure> {
        self.collection_of(key, self.entry(key), kind, None)
    }

    /// A key's collection, counted as [`Self::look_up`] does.
    pub(crate) fn look_up_collection(
        &self,
        key: &[u8],
        kind: Kind,
    ) -> Result<Collection<'_>, Failure> {
        self.collection_of(key, self.look_up(key), kind, None)
    }

    /// Like [`Self::look_up_collection`], for a command that uses only the elements of these names.
    pub(crate) fn look_up_elements(
        &self,
        key: &[u8],
        kind: Kind,
        names: &[&[u8]],
    ) -> Result<Collection<'_>, Failure> {
        self.collection_of(key, self.look_up(key), kind, Some(names))
    }

    fn collection_of<'e>(
        &self,
        key: &[u8],
        entry: Option<&'e Entry>,
        kind: Kind,
        names: Option<&[&[u8]]>,
    ) -> Result<Collection<'e>, Failure> {
        let Some(entry) = entry else { return Ok(Collection::new(kind)) };
        let held = entry.collection().filter(|held| held.kind() == kind).ok_or(WRONG_TYPE)?;
        Ok(self.without_due(key, held, names))
    }

    /// The collection of a key as commands see it. `names`: the only fields that are used, if they are known.
    #[inline]
    pub(crate) fn without_due<'e>(
        &self,
        key: &[u8],
        held: Collection<'e>,
        names: Option<&[&[u8]]>,
    ) -> Collection<'e> {
        if held.has_deadlines() {
            self.tables().without_due(self.slot_of(key), held, names)
        } else {
            held
        }
    }

    /// How many fields of a key's entry are due and not removed yet. Its version does not tell that they are gone.
    pub(crate) fn hidden_fields(&self, key: &[u8], entry: &Entry) -> u64 {
        self.tables().hidden_fields(self.slot_of(key), entry) as u64
    }

    /// Changes a key's collection. The key is there afterwards unless the collection is empty.
    pub(crate) fn edit<T>(
        &mut self,
        key: &[u8],
        kind: Kind,
        edit: impl FnOnce(&mut Collection<'_>) -> T,
    ) -> Result<T, Failure> {
        let mut cursor = self.cursor(key);
        let held = cursor.entry().map(Entry::kind);
        if held.is_some_and(|held| held != Some(kind)) {
            return Err(WRONG_TYPE);
        }
        let result = cursor.edit(kind, edit);
        if held.is_none() {
            self.note_created(key, kind);
        }
        Ok(result)
    }

    /// Sets a key to a collection without an expiry, or removes the key if the collection is empty.
    pub(crate) fn store(&mut self, key: &[u8], collection: Collection<'_>) {
        self.store_until(key, collection, 0);
    }

    /// Like [`Self::store`], with an expiry.
    pub(crate) fn store_until(&mut self, key: &[u8], collection: Collection<'_>, expiry: u64) {
        self.note_created(key, collection.kind());
        self.cursor(key).put_collection(collection, expiry);
    }

    /// Sets a key to the value of an entry from a slot whose time is `behind` milliseconds behind this slot's.
    pub(crate) fn store_copy(&mut self, key: &[u8], entry: &Entry, expiry: u64, behind: i64) {
        if let Some(kind) = entry.kind() {
            self.note_created(key, kind);
        }
        let expiry = if expiry == 0 { 0 } else { expiry.saturating_add_signed(behind).max(1) };
        self.cursor(key).put_copy(entry, behind, expiry);
    }

    /// Has the waiters of a key served after the call.
    pub(crate) fn note_created(&mut self, key: &[u8], kind: Kind) {
        if self.tables().slot_sums(self.slot_of(key)).0.marks > 0 {
            self.created.push(kind, self.scope.database, key);
        }
    }

    /// The length of a key's string, or 0 if the key does not exist.
    pub(crate) fn length(&self, key: &[u8]) -> Result<usize, Failure> {
        Ok(self.value(key)?.map_or(0, Text::len))
    }

    /// Whether a key is there.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.entry(key).is_some()
    }

    /// When a key expires; 0 if it has no expiry or does not exist.
    pub(crate) fn expiry(&self, key: &[u8]) -> u64 {
        self.entry(key).map_or(0, Entry::expiry)
    }

    /// Sets a key to a string that expires at `expiry`, or never if that is 0.
    pub(crate) fn put(&mut self, key: &[u8], value: &[u8], expiry: u64) {
        match self.staged_value.take() {
            Some(string) => self.put_long(key, string, expiry),
            None => self.cursor(key).put_until(value, expiry),
        }
    }

    /// Sets a key to a value, and leaves its expiry as it is.
    pub(crate) fn put_keeping(&mut self, key: &[u8], value: &[u8]) {
        match self.staged_value.take() {
            Some(string) => self.put_long(key, string, self.expiry(key)),
            None => self.cursor(key).put_keeping(value),
        }
    }

    /// As [`Self::put`], in constant time unless the string is short.
    pub(crate) fn put_long(&mut self, key: &[u8], string: LongString, expiry: u64) {
        self.cursor(key).put_long(string, expiry);
    }

    /// Sets an internal record of the call's slot.
    pub(crate) fn put_record(&mut self, key: &[u8], value: &[u8], expiry: u64) {
        self.record_cursor(key).put_until(value, expiry);
    }

    /// A cursor for changing an internal record of the call's slot.
    pub(crate) fn record_cursor<'k>(&'k mut self, key: &'k [u8]) -> KeyCursor<'k> {
        let slot = self.slot;
        self.tables_mut().live_cursor(slot, Name::of_record(key))
    }

    /// Gives a key another expiry, or none if it is 0.
    pub(crate) fn set_expiry(&mut self, key: &[u8], expiry: u64) {
        if self.has(key) {
            self.cursor(key).set_expiry(expiry);
        }
    }

    /// Appends bytes to a key's string.
    pub(crate) fn append(&mut self, key: &[u8], tail: &[u8]) {
        self.cursor(key).append(tail);
    }

    /// Fills a key's value up with zeros to `length` bytes, which is more than it has.
    pub(crate) fn lengthen(&mut self, key: &[u8], length: usize) {
        self.cursor(key).lengthen(length);
    }

    /// Writes over a key's value from byte `at` on, with zeros before it where there is none.
    pub(crate) fn write_at(&mut self, key: &[u8], at: usize, bytes: &[u8]) {
        self.cursor(key).write_at(at, bytes);
    }

    /// Like [`Self::write_at`], but a string that has these bytes there already does not count as changed.
    pub(crate) fn write_over(&mut self, key: &[u8], at: usize, bytes: &[u8]) {
        let held = self.entry(key).and_then(Entry::text);
        if !held.is_some_and(|held| held.has_at(at, bytes)) || !self.has_marks() {
            self.write_at(key, at, bytes);
        }
    }

    /// The mark of a key that is not there.
    pub(crate) fn mark_of(&self, key: &[u8]) -> Option<Mark> {
        let (slot, name) = self.place_of(key);
        self.tables().mark_of(slot, name)
    }

    /// Marks a watched key that does not exist, so that `EXEC` notices if it comes and goes.
    pub(crate) fn mark(&mut self, key: &[u8]) {
        let ((slot, name), position) = (self.place_of(key), self.origin.place.position);
        self.cursor(key);
        self.tables_mut().mark(slot, name, position);
    }

    /// Records that one client fewer relies on the mark of a key.
    pub(crate) fn release(&mut self, key: &[u8]) {
        let (slot, name) = self.place_of(key);
        self.tables_mut().release(slot, name);
    }

    /// Drops the mark of an absent key, because the key has existed for a moment.
    pub(crate) fn unmark(&mut self, key: &[u8]) {
        let (slot, name) = self.place_of(key);
        let hash = self.tables().stored_name(slot, name).hash();
        self.tables_mut().unmark(slot, hash);
    }

    /// Whether keys that are not there may have marks.
    pub(crate) fn has_marks(&self) -> bool {
        self.tables().moment().has_marks()
    }

    /// Removes a key; returns whether it was there.
    pub(crate) fn remove(&mut self, key: &[u8]) -> bool {
        let there = self.has(key);
        self.cursor(key).remove();
        there
    }

    /// Whether to answer as Redis does where the cluster's first version answered otherwise. What an entry answers is
    /// remembered, and so part of the state: there it depends on the entry's rules.
    pub(crate) fn has_corrected_replies(&self) -> bool {
        match &self.access {
            Access::Read(_) => true,
            Access::Write(state) => state.tables.moment().rules.corrects_first_replies(),
        }
    }

    /// Whether a limit undoes the whole call. Under earlier rules it is an error of one command like any other.
    pub(crate) fn is_undoable(&self) -> bool {
        self.rules().undoes_calls()
    }

    /// The most bytes of the call's reply.
    pub(crate) const fn reply_max(&self) -> usize {
        if self.owner.is_some() { self.limits.long_reply_max } else { self.limits.reply_max }
    }

    /// The instructions that the call may take.
    pub(crate) fn work_max(&self) -> u64 {
        match self.access {
            _ if !self.rules().meters_calls() => u64::MAX,
            Access::Read(_) => self.limits.work_max / 2,
            Access::Write(_) => self.limits.work_max,
        }
    }

    /// Whether the call is part of an entry, and so runs on every replica.
    pub(crate) const fn is_in_entry(&self) -> bool {
        matches!(self.access, Access::Write(_))
    }

    /// The keys of all slots.
    pub(crate) fn tables(&self) -> &SlotTables {
        &self.state().tables
    }

    /// The keys of all slots, to be changed. Panics as [`Self::state_mut`] does.
    pub(crate) fn tables_mut(&mut self) -> &mut SlotTables {
        &mut self.state_mut().tables
    }

    /// The state that the call runs on.
    pub(crate) fn state(&self) -> &State {
        match &self.access {
            Access::Read(state) => state,
            Access::Write(state) => state,
        }
    }

    /// The state that the call runs on, to be changed.
    ///
    /// # Panics
    /// In a read: a command that writes was mistaken for one that only reads.
    pub(crate) fn state_mut(&mut self) -> &mut State {
        match &mut self.access {
            Access::Write(state) => state,
            Access::Read(_) => panic!("a read changes slot {}", self.slot),
        }
    }
}

fn string_of(entry: Option<&Entry>) -> Result<Option<Text<'_>>, Failure> {
    entry.map(|entry| entry.text().ok_or(WRONG_TYPE)).transpose()
}
