//! One run of a rehearsal: the keys that it has met, and where their commands are executed.
//!
//! A key is *here* if the gateway has a copy of all that it holds. Otherwise its commands go to its slot, until these
//! rounds have cost as much as bringing it would. So neither a long loop nor a large value costs more than twice its due.

use std::collections::BTreeMap;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::stage::Owner;
use sunstar_base::{Rules, Slot};
use sunstar_commands::Id;
use sunstar_meter as meter;
use sunstar_store::collection::Form;
use sunstar_store::slots::Moment;
use sunstar_store::table::{Entry, Meta, Name};
use sunstar_txn::encoding::take_word;

use super::cache::Values;
use super::format::{
    CHECK, DESCRIBE, Description, FETCH, LOAD, PART, PART_BYTES, Part, RUN, Response, sign_of,
};
use super::groups::{Groups, Queries, Target, push_query, query};
use super::read_ahead::ReadAhead;
use super::scratch::execute;
use crate::api::allowance::{Allowance, Room};
use crate::api::limits::Limits;
use crate::calls::failure::{Failure, MALFORMED};
use crate::calls::keyspace::{Bounds, DatabaseKey, Keyspace, Origin};
use crate::calls::memory::size;
use crate::calls::{Args, Handler, Outcome};
use crate::commands::cross::prepared::ExecutionContext;
use crate::commands::cross::transfers::CARRY;
use crate::commands::dispatch::run_command;
use crate::planted::{PlantedBug, is_planted};
use crate::state::State;

/// Fetching the longest call's size divided by this, which is 8 KiB, takes about as long as a round. The simulator shortens
/// calls, and so treats small values like large ones.
const ROUNDS_PER_CALL: u64 = 448;

/// The values that one round fetches may have `FETCHED_BYTES` together, or else `FETCHED_EACH` each.
const FETCHED_BYTES: u64 = 8 << 20;
const FETCHED_EACH: u64 = 256;

/// The memory for what is known of a key, beside its name.
const KNOWN_BYTES: usize = 128;

/// How many copies of a write are in memory: in the run, in its plan, and in the call that carries it.
const WRITE_COPIES: usize = 3;

/// The gateway's own room bounds these tables, so a call gets no further memory for its journal.
const LIMITS: Limits = Limits { journal_max: 0, ..Limits::STANDARD };

pub(super) struct Run {
    pub(super) groups: Groups,
    keys: BTreeMap<Vec<u8>, Known>,
    /// The memory that `keys` takes.
    key_bytes: usize,
    /// The copies of the keys that are here. Each has the times of its slot.
    copies: State,
    ahead: ReadAhead,
    /// The keys whose copies in the cache have yet to be compared with their slots.
    cached: Vec<Vec<u8>>,
    /// The most memory that the call's reply has taken so far.
    pub(super) reply_bytes: usize,
    /// One bit for each database in which the run has looked for a key.
    databases: u16,
    /// By how much the run's writes have made the data grow.
    pub(super) growth: i64,
    /// Numbers the reads, so that their random numbers differ.
    reads: u64,
    /// The present commands are the parts of one command on several slots, so a push among them brings no new data.
    pub(super) is_carrying: bool,
}

struct Known {
    /// The key's sign, removals and databases, as the run first found them.
    sign: u64,
    removals: u64,
    databases: u16,
    /// How far the time of the key's slot is ahead of that of the slot which is asked about it.
    offset: i64,
    /// The milliseconds from the run's date until the key was fetched. Its lifetime may have been given in between.
    lateness: u64,
    /// A command has used the key. Other keys were only prefetched.
    is_used: bool,
    /// The scratch copy of the key's slot has the key, or is about to get it.
    is_loaded: bool,
    /// The key's values were too large to come with its first description.
    is_large: bool,
    /// If the gateway has no copy of the key: what the key costs, and the rounds that its commands have taken.
    distant: Option<(u64, u64)>,
}

/// Empty tables at this time. If their values may go to a group as they are, they need the forms that its `rules` know.
pub(super) fn empty_state(rules: Rules, now_ms: u64) -> State {
    State::scratch(Moment { rules, now_ms, ..Moment::default() })
}

/// A keyspace on tables of the gateway's own, which may grow by `room`.
pub(super) fn space_on(state: &mut State, dispatcher: Handler, room: usize) -> Keyspace<'_> {
    let before = state.tables.bytes();
    let allowance = Allowance { bytes_max: before.saturating_add(room as u64), is_final: true };
    let room = Room::new(allowance, &LIMITS, before, 0);
    let bounds = Bounds { origin: Origin::default(), limits: &LIMITS, room };
    let mut space = Keyspace::write(state, dispatcher, Slot::default(), bounds);
    space.owner = Some(Owner::default());
    space
}

/// Runs `work`, which transfers a value. Its bytes are paid for already, so its elements do not count as work.
pub(super) fn carrying<T>(work: impl FnOnce() -> T) -> T {
    let before = meter::used();
    let result = work();
    meter::extend_call(meter::used() - before);
    result
}

impl Run {
    pub(super) fn new(groups: Groups) -> Self {
        let (keys, key_bytes, ahead, cached, reply_bytes, databases, growth, reads) =
            Default::default();
        let copies = empty_state(groups.setting.rules, 0);
        Self {
            groups,
            keys,
            key_bytes,
            copies,
            ahead,
            cached,
            reply_bytes,
            databases,
            growth,
            reads,
            is_carrying: false,
        }
    }

    /// Frees the run's copies of keys.
    pub(super) fn into_groups(self) -> Groups {
        self.groups
    }

    /// The bytes that the run may take beside what it has.
    pub(super) fn room(&self) -> usize {
        let copies = size(self.copies.tables.bytes());
        let writes = WRITE_COPIES * self.groups.bytes;
        self.groups.link.room_beside(copies + self.key_bytes + self.reply_bytes + writes)
    }

    pub(super) fn check_room(&self, bytes: usize) -> Outcome {
        if bytes < self.room() { Ok(()) } else { Err(Room::UNLIMITED.exhausted().into()) }
    }

    /// A keyspace on other tables of the gateway's, with all slots.
    pub(super) fn space_on<'a>(&self, state: &'a mut State, database: u8) -> Keyspace<'a> {
        let mut space = space_on(state, run_command, self.room());
        space.scope = Scope { database, is_across: true };
        space
    }

    const fn round_bytes(&self) -> u64 {
        self.groups.setting.call_max as u64 / ROUNDS_PER_CALL
    }

    pub(super) fn has_met(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    /// The cost of a key that the run has met, unless the gateway has a copy of it.
    pub(super) fn distant_cost(&self, key: &[u8]) -> Option<u64> {
        self.keys[key].distant.map(|(cost, _)| cost)
    }

    /// The context of commands on a key that the run has met.
    pub(super) fn context(&self, key: &[u8]) -> ExecutionContext {
        self.groups.context(self.groups.slot_of(key), self.keys[key].offset)
    }

    pub(super) fn used_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.keys.iter().filter(|(_, it)| it.is_used).map(|(key, _)| key)
    }

    /// Counts all large keys as used, so that they are locked for the next run. A run ends at the first of them that has
    /// changed, so otherwise each run would lock only one more.
    pub(super) fn use_large_keys(&mut self) {
        self.keys.values_mut().for_each(|known| known.is_used |= known.is_large);
    }

    /// Drops the copies of keys. With all slots locked no key needs its sign, and the scratch copies can describe each again.
    pub(super) fn forget_keys(&mut self, unless_fewer: usize) {
        if self.keys.len() >= unless_fewer {
            (self.keys, self.key_bytes, self.copies) =
                (BTreeMap::new(), 0, empty_state(self.groups.setting.rules, 0));
        }
    }

    /// Meets these keys in one round, and brings the small ones. `queries`: slots that are asked in any case.
    pub(super) fn fetch(&mut self, keys: &[&[u8]], mut queries: Queries) -> Outcome {
        let named: Vec<_> = keys.iter().filter(|key| !self.has_met(key)).collect();
        let mut keys = named.clone();
        keys.sort_unstable_by_key(|key| (self.groups.slot_of(key), **key));
        keys.dedup();
        let (name, target) = if self.groups.has_ranges() {
            (DESCRIBE, Target::Copies)
        } else {
            (FETCH, Target::Slots)
        };
        let bytes_max =
            (FETCHED_BYTES / keys.len().max(1) as u64).max(FETCHED_EACH).min(self.round_bytes());
        for key in &keys {
            let own = queries.entry(self.groups.slot_of(key)).or_default();
            push_query(own, &[name, key, &bytes_max.to_le_bytes()]);
        }
        let replies = self.groups.ask(target, queries)?.into_iter().flat_map(|(_, it)| it);
        for (key, response) in keys.into_iter().zip(replies) {
            let found = Description::read(&response?).ok_or(MALFORMED)?;
            let Description { sign, removals, databases, offset, .. } = found;
            let (is_loaded, distant) = (self.groups.has_ranges(), Some((0, 0)));
            let lateness = if found.window[1] == u64::MAX {
                0
            } else {
                self.groups.lateness(self.groups.slot_of(key))
            };
            let known = Known {
                sign,
                removals,
                databases,
                offset,
                lateness,
                is_used: false,
                is_loaded,
                is_large: !found.is_whole(),
                distant,
            };
            self.keys.insert(key.to_vec(), known);
            self.key_bytes += KNOWN_BYTES + key.len();
            self.take_in(key, &found)?;
        }
        for key in named {
            if !self.groups.has_ranges() && self.keys.get(*key).is_some_and(|it| it.is_large) {
                self.key_bytes += key.len();
                self.ahead.push(key);
                self.cached.extend(self.groups.setting.cache.has_copy(key).then(|| key.to_vec()));
            }
        }
        Ok(())
    }

    /// Adopts the cache's copies of keys, as far as their slots describe the same content.
    fn adopt_cached(&mut self) -> Outcome {
        let mut keys = std::mem::take(&mut self.cached);
        keys.retain(|key| self.distant_cost(key).is_some());
        for (key, found) in self.describe(keys, 0)? {
            let is_current = |sign| sign == found.sign || is_planted(PlantedBug::CachedCopyTrusted);
            let Some(values) = self.groups.setting.cache.adopt(&key, is_current) else { continue };
            for (database, entry) in values.entries {
                let name = Name { database, ..Name::of_key(&key) };
                let mut cursor = self.copies.tables.raw_cursor(Slot::of_key(&key), name);
                cursor.put_copy(&entry, 0, entry.expiry());
            }
            self.known(&key).distant = None;
        }
        self.check_room(0)
    }

    /// Leaves the large keys that the run has used to later rehearsals.
    pub(super) fn fill_cache(&self) {
        if self.groups.has_ranges() {
            return;
        }
        let (cache, at) = (&self.groups.setting.cache, self.groups.link.situation());
        for (key, known) in self.keys.iter().filter(|(_, it)| it.is_large && it.is_used) {
            if let Some((_, rounds)) = known.distant {
                cache.add_rounds(key, rounds, at);
            } else {
                let entries = self.copies.tables.in_databases(Slot::of_key(key), key);
                let entries = entries.map(|(database, entry)| (database, entry.clone())).collect();
                cache.keep(key, Values { sign: sign_of(&self.copies.tables, key), entries }, at);
            }
        }
    }

    /// Gets a copy of a key that a command is about to use, if that is cheaper than sending the commands to its slot.
    fn maybe_bring(&mut self, key: &[u8]) -> Outcome {
        if self.distant_cost(key).is_none() {
            return Ok(());
        }
        if self.groups.setting.cache.has_copy(key) {
            self.adopt_cached()?;
        }
        if matches!(self.keys[key].distant, Some((_, 0))) {
            self.read_ahead()?;
        }
        let Some((cost, rounds)) = self.keys[key].distant else { return Ok(()) };
        // A single command saves nothing by a cached copy, since comparing that takes a round too.
        let (cache, at) = (&self.groups.setting.cache, self.groups.link.situation());
        let earlier = if rounds == 0 { 0 } else { cache.earlier_rounds(key, cost, at) };
        if cost <= (earlier + rounds + 1) * self.round_bytes() && size(cost) < self.room() / 4 {
            self.bring(key)?;
        }
        Ok(())
    }

    /// Brings the next large values that the call has named, as far as its replies have earned that.
    fn read_ahead(&mut self) -> Outcome {
        let bytes_max = (self.groups.setting.call_max / 2).min(self.room() / 4);
        let keys = self.ahead.take(bytes_max as u64, |key| {
            self.keys[key].distant.and_then(|(cost, rounds)| (rounds == 0).then_some(cost))
        });
        let described = self.describe(keys, PART_BYTES as u64)?;
        described.iter().try_for_each(|(key, found)| self.take_in(key, found))
    }

    /// Has the scratch copies describe keys that the run has met, in one round, with their values up to `bytes_max`.
    fn describe(
        &mut self,
        mut keys: Vec<Vec<u8>>,
        bytes_max: u64,
    ) -> Result<Vec<(Vec<u8>, Description)>, Failure> {
        keys.sort_unstable();
        keys.dedup();
        keys.sort_by_cached_key(|key| self.groups.slot_of(key));
        let mut queries = Queries::new();
        for key in &keys {
            self.load(&[key]);
            let own = queries.entry(self.groups.slot_of(key)).or_default();
            push_query(own, &[DESCRIBE, key, &bytes_max.to_le_bytes()]);
        }
        let replies = self.groups.ask(Target::Copies, queries)?.into_iter().flat_map(|(_, it)| it);
        let pairs = keys.into_iter().zip(replies);
        pairs.map(|(key, it)| Ok((key, Description::read(&it?).ok_or(MALFORMED)?))).collect()
    }

    /// Fetches keys like [`Self::fetch`], and marks them as used by a command.
    pub(super) fn meet(&mut self, database: u8, keys: &[&[u8]]) -> Outcome {
        if !keys.iter().all(|key| self.has_met(key)) {
            self.fetch(keys, Queries::new())?;
        }
        self.databases |= 1 << database;
        for key in keys {
            self.known(key).is_used = true;
        }
        Ok(())
    }

    fn known(&mut self, key: &[u8]) -> &mut Known {
        self.keys.get_mut(key).expect("it was met")
    }

    /// Executes a command whose keys share a slot.
    pub(super) fn execute(&mut self, database: u8, args: Args<'_>) -> Response {
        let keys: Vec<_> = args.keys().collect();
        self.meet(database, &keys)?;
        // The next run fetches the key before it chooses its date. `TTL` rounds to the nearest second.
        self.groups.is_stale |= match args.id() {
            Id::PTTL | Id::HPTTL | Id::HTTL => self.keys[keys[0]].lateness > 0,
            Id::TTL => self.keys[keys[0]].lateness >= 500,
            _ => false,
        };
        let is_large = keys.iter().any(|key| self.keys[*key].is_large);
        keys.iter().try_for_each(|key| self.maybe_bring(key))?;
        let carries = self.is_carrying && matches!(args.id(), Id::LPUSH | Id::RPUSH | Id::SADD);
        let words = carries.then_some(CARRY).into_iter().chain(args.all.iter().copied());
        let request = Scope::of(database).around(&call_of(words));
        let response = if keys.iter().all(|key| self.keys[*key].distant.is_none()) {
            self.execute_here(&keys, &request, !args.command.reads())
        } else {
            self.execute_there(&keys, &request, !args.command.reads())
        }?;
        if is_large {
            self.ahead.note_reply(response.len());
        }
        Ok(response)
    }

    pub(super) fn execute_here(
        &mut self,
        keys: &[&[u8]],
        request: &[u8],
        writes: bool,
    ) -> Response {
        let (ordinal, before) = (self.next_ordinal(keys[0], writes), self.copies.nominal_bytes());
        let response = self.on_copies(keys[0], |space| execute(space, ordinal, request))?;
        if writes {
            self.growth += self.copies.nominal_bytes() - before;
            self.record(keys, request, &response, false)?;
        }
        Ok(response)
    }

    fn execute_there(&mut self, keys: &[&[u8]], request: &[u8], writes: bool) -> Response {
        let (slot, ordinal) = (self.groups.slot_of(keys[0]), self.next_ordinal(keys[0], writes));
        let mut queries = query(&[RUN, &ordinal.to_le_bytes(), request]);
        for key in keys {
            self.known(key).distant.iter_mut().for_each(|(_, rounds)| *rounds += 1);
            if writes {
                push_query(&mut queries, &[DESCRIBE, key, &self.round_bytes().to_le_bytes()]);
            }
        }
        self.groups.participant(slot).is_kept |= writes;
        let mut replies = self.ask_about(keys, queries)?.into_iter();
        let response = replies.next().ok_or(MALFORMED)??;
        for (key, described) in keys.iter().zip(replies) {
            let found = Description::read(&described?).ok_or(MALFORMED)?;
            let before = self.distant_cost(key).unwrap_or(found.cost);
            self.growth += found.cost.cast_signed() - before.cast_signed();
            self.take_in(key, &found)?;
        }
        if writes {
            self.record(keys, request, &response, true)?;
        }
        Ok(response)
    }

    /// The ordinal from which a command draws random numbers. A write's is its place among the writes of its slot.
    fn next_ordinal(&mut self, key: &[u8], writes: bool) -> u64 {
        self.reads += 1;
        if writes { self.groups.participant(self.groups.slot_of(key)).count } else { !self.reads }
    }

    /// Adds a write of these keys to the plan of their slot.
    pub(super) fn record(
        &mut self,
        keys: &[&[u8]],
        request: &[u8],
        reply: &[u8],
        is_replayed: bool,
    ) -> Outcome {
        self.groups.record(self.groups.slot_of(keys[0]), request, reply, is_replayed);
        self.load(keys);
        self.check_room(0)
    }

    /// Has the scratch copy of the keys' slot load them before its next query.
    fn load(&mut self, keys: &[&[u8]]) {
        let own = self.groups.participant(self.groups.slot_of(keys[0]));
        for key in keys {
            let known = self.keys.get_mut(*key).expect("it was met");
            if !known.is_loaded {
                push_query(&mut own.loads, &[LOAD, key, &known.sign.to_le_bytes()]);
                known.is_loaded = own.is_kept;
            }
        }
    }

    /// Queries the scratch copy that has these keys.
    pub(super) fn ask_about(
        &mut self,
        keys: &[&[u8]],
        queries: Vec<u8>,
    ) -> Result<Vec<Response>, Failure> {
        self.load(keys);
        Ok(self.groups.ask_copy(self.groups.slot_of(keys[0]), queries)?.0)
    }

    /// The next part of what a key holds in the scratch copy of `source`'s slot, and the cost of the whole value or 0 if the
    /// slot does not tell it. `None` if the key holds nothing.
    pub(super) fn next_part(
        &mut self,
        source: &[u8],
        DatabaseKey { database, key }: DatabaseKey<'_>,
        is_first: bool,
    ) -> Result<Option<(Part, u64)>, Failure> {
        let slot = self.groups.slot_of(source);
        if is_first {
            self.load(&[source]);
        }
        let (mut replies, scratch) =
            self.groups.ask_copy(slot, query(&[PART, key, &[database]]))?;
        let response = replies.pop().ok_or(MALFORMED)??;
        let mut rest = &response[..];
        let part = Part::take(&mut rest);
        self.groups.go_on_with(slot, part.as_ref().filter(|it| !it.is_last).map(|_| scratch));
        Ok(part.map(|part| (part, take_word(&mut rest).unwrap_or(0))))
    }

    /// Copies a key to the gateway, whatever its size.
    pub(super) fn bring(&mut self, key: &[u8]) -> Outcome {
        let Some(cost) = self.distant_cost(key) else { return Ok(()) };
        self.check_room(size(cost))?;
        let described = query(&[DESCRIBE, key, &(PART_BYTES as u64).to_le_bytes()]);
        let response = self.ask_about(&[key], described)?.pop().ok_or(MALFORMED)??;
        let found = Description::read(&response).ok_or(MALFORMED)?;
        self.take_in(key, &found)?;
        for database in
            (0..DATABASES).filter(|it| !found.is_whole() && found.databases >> it & 1 == 1)
        {
            let mut is_first = true;
            while let Some((part, _)) =
                self.next_part(key, DatabaseKey { database, key }, is_first)?
            {
                self.put(key, database, &part)?;
                is_first = false;
                if part.is_last {
                    break;
                }
            }
        }
        self.known(key).distant = None;
        Ok(())
    }

    /// Replaces the gateway's copy of a key by what its slot has reported.
    fn take_in(&mut self, key: &[u8], found: &Description) -> Outcome {
        self.send_away(key, found.cost);
        if found.is_whole() {
            self.known(key).distant = None;
            found.values.iter().try_for_each(|(database, part)| self.put(key, *database, part))?;
        }
        self.check_room(0)
    }

    /// Drops the gateway's copy of a key of about this `cost`. From now on only its slot's scratch copy has the key.
    pub(super) fn send_away(&mut self, key: &[u8], cost: u64) {
        let (slot, distant) = (Slot::of_key(key), &mut self.known(key).distant);
        if distant.replace((cost, distant.map_or(0, |(_, rounds)| rounds))).is_none() {
            let held: Vec<_> = self.copies.tables.in_databases(slot, key).map(|it| it.0).collect();
            for database in held {
                self.copies
                    .tables
                    .raw_cursor(slot, Name { database, ..Name::of_key(key) })
                    .remove();
            }
        }
    }

    fn put(&mut self, key: &[u8], database: u8, part: &Part) -> Outcome {
        carrying(|| {
            let form = Form::checked(part.flags, &part.bytes).ok_or(MALFORMED)?;
            let name = Name { database, ..Name::of_key(key) };
            let mut cursor = self.copies.tables.raw_cursor(Slot::of_key(key), name);
            cursor.load(form, &part.bytes, Meta { version: 0, expiry: part.expiry });
            Ok(())
        })
    }

    /// The value of a key of which the gateway has a copy.
    pub(super) fn entry(&mut self, database: u8, key: &[u8]) -> Option<Entry> {
        self.on_copies(key, |space| space.in_database(database, |space| space.entry(key).cloned()))
    }

    fn on_copies<T>(&mut self, key: &[u8], work: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
        let (context, room) = (self.context(key), self.room());
        context.apply(space_on(&mut self.copies, run_command, room).at_key(key), work)
    }

    /// Each key that was used, behind its sign, by slot. With all slots locked none can have changed.
    pub(super) fn signs(&self) -> Queries {
        let mut signs = Queries::new();
        for key in self.used_keys().filter(|_| !self.groups.has_ranges()) {
            let own = signs.entry(Slot::of_key(key)).or_default();
            own.extend(self.keys[key].sign.to_le_bytes());
            push_argument(own, key);
        }
        signs
    }

    /// Looks at all keys that were used a second time. If none has changed, there was a moment between the two rounds
    /// at which all were as the run has found them. That holds however old the first reads were.
    pub(super) fn is_unchanged(&mut self) -> Result<bool, Failure> {
        let (mut keys, mut queries) =
            (self.used_keys().cloned().collect::<Vec<_>>(), Queries::new());
        keys.sort_by_cached_key(|key| Slot::of_key(key));
        for key in &keys {
            push_query(queries.entry(Slot::of_key(key)).or_default(), &[CHECK, key]);
        }
        let replies = self.groups.ask(Target::Latest, queries)?.into_iter().flat_map(|(_, it)| it);
        for (key, response) in keys.iter().zip(replies) {
            let (found, known) = (Description::read(&response?).ok_or(MALFORMED)?, &self.keys[key]);
            // A key that is not there has no version, and may have come and gone.
            let was_missed = self.databases & !known.databases != 0;
            if found.sign != known.sign
                || was_missed && found.removals != known.removals
                || !(found.window[0]..found.window[1]).contains(&self.context(key).now_ms())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
