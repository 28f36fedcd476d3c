//! One attempt to run a transaction at the gateway before committing it: its keys, and where their commands run.
//!
//! A key is *local* if the gateway has a copy of all its values. Otherwise its commands are sent to its slot, until
//! those round trips have cost as much as downloading it. So neither a long loop nor a large value costs more than
//! twice the optimum.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::call::push_argument;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::stage::Owner;
use sunstar_base::{ReplayRules, Slot};
use sunstar_commands::Id;
use sunstar_meter as meter;
use sunstar_store::collection::ValueFormat;
use sunstar_store::slots::LogEntryContext;
use sunstar_store::table::{Entry, KeyMeta, Name};
use sunstar_txn::encoding::take_word;

use super::cache::CachedValues;
use super::format::{
    EncodedValue, KeySummary, QUERY_CHECK_KEY, QUERY_DESCRIBE_KEY, QUERY_FETCH_KEY, QUERY_LOAD_KEY,
    QUERY_RUN_COMMAND, QUERY_VALUE_PIECE, Response, VALUE_PIECE_BYTES, ValuePiece, key_state_hash,
};
use super::participants::{Participants, Queries, ReadSource, encode_query, push_query};
use super::query_handler::execute_request;
use super::read_ahead::KeyPrefetchQueue;
use crate::api::limits::Limits;
use crate::api::memory_budget::{Allowance, MemoryBudget};
use crate::calls::failure::UNREADABLE_STEP;
use crate::calls::keyspace::{CallContext, DatabaseKey, GroupLogPosition};
use crate::calls::memory::to_usize;
use crate::calls::{Args, Handler, Keyspace, Outcome};
use crate::commands::cross::prepared::ExecutionContext;
use crate::commands::cross::transfers::ADD_ELEMENT_REQUEST;
use crate::commands::dispatch::run_command;
use crate::state::State;

/// Downloading a value of `request size limit / this` bytes (8 KiB) is taken to cost as much as one round trip. It is a
/// ratio so that the simulator, which lowers that limit, treats small values like large ones.
const ROUND_TRIP_BYTES_DIVISOR: u64 = 448;

/// One round trip fetches values up to `FETCH_BYTES_MAX` in total, but always allows `FETCH_BUDGET_PER_KEY_MIN` per key.
const FETCH_BYTES_MAX: u64 = 8 << 20;
const FETCH_BUDGET_PER_KEY_MIN: u64 = 256;

/// The memory overhead per tracked key, excluding its name.
const KEY_INFO_BYTES: usize = 160;

/// How many copies of a write the gateway holds: in the rehearsal, in the prepare request's body, and in the request.
const WRITE_MEMORY_FACTOR: usize = 3;

/// The limits for commands on a gateway's key copies. Their undo journal gets no extra room beyond the free memory.
const SCRATCH_TABLE_LIMITS: Limits = Limits { undo_headroom_max: 0, ..Limits::STANDARD };

pub(super) struct RehearsalRun {
    pub(super) groups: Participants,
    keys: BTreeMap<Vec<u8>, KeyInfo>,
    key_info_bytes: usize,
    /// The gateway's local copies of keys. Expiries are in the time of each key's own slot.
    key_copies: State,
    key_prefetch_queue: KeyPrefetchQueue,
    /// The keys whose cached copies have not yet been validated against their slots.
    unvalidated_cached_keys: Vec<Vec<u8>>,
    /// The peak memory use so far, in bytes, of the reply to the script or transaction.
    pub(super) peak_reply_bytes: usize,
    /// One bit for each database in which the run has looked for a key.
    used_db_mask: u16,
    /// The net bytes by which this transaction's writes so far will grow the stored keys and values.
    pub(super) data_growth_bytes: i64,
    /// The number of read-only commands run so far, used to give each of them different random numbers.
    read_count: u64,
    /// Whether a multi-slot command such as `LMOVE` is running. The element that it pushes does not count as new data.
    pub(super) is_moving_element: bool,
}

struct KeyInfo {
    /// Three values from the key's first fetch: a hash of its contents, a hash that changes whenever its slot loses a
    /// key, and a bitmap of the databases that have the key.
    state_hash: u64,
    slot_key_deletions_hash: u64,
    exists_in_db_mask: u16,
    /// Each slot has its own expiry clock. This is how far the key's slot is ahead of the queried slot, in milliseconds.
    slot_clock_skew_ms: i64,
    /// How many ms after the transaction's timestamp the key was fetched. Its TTL may have been set in between.
    timestamp_lag_ms: u64,
    /// Whether a command has used the key, as opposed to it being only prefetched.
    is_used_by_command: bool,
    /// Whether the group that owns the key has a temporary copy of it for this transaction, or is about to be asked to.
    has_remote_copy: bool,
    /// Whether the key's values were too large to be included in the first fetch.
    is_large: bool,
    /// For a key not copied to the gateway: its size, and the round trips spent on running its commands remotely.
    size_and_round_trips: Option<(u64, u64)>,
    /// What is known of such a key without asking its slot. Whatever changes the key there, or leaves it there, sets this.
    remote_state: RemoteState,
}

enum RemoteState {
    /// The key is in these databases, and nothing of it expires before this time of its slot.
    Described { db_mask: u16, first_expiry_ms: u64 },
    /// The run's last write to the key has stored this whole value in a database, or removed the key there.
    Replaced { database: u8, value: Rc<EncodedValue> },
}

impl RemoteState {
    const fn described(found: &KeySummary) -> Self {
        let [passed, upcoming] = found.expiry_free_interval;
        let first_expiry_ms = if passed == 0 { upcoming } else { 0 };
        Self::Described { db_mask: found.db_mask, first_expiry_ms }
    }
}

/// Creates an empty temporary keyspace at time `now_ms`. If its values will be sent to a group without re-encoding,
/// `rules` must be those of that group's cluster version.
pub(super) fn empty_state(rules: ReplayRules, now_ms: u64) -> State {
    State::new_scratch(LogEntryContext { rules, now_ms, ..LogEntryContext::default() })
}

/// Creates a keyspace on the gateway's temporary tables, which may grow by `budget` bytes.
pub(super) fn new_scratch_keyspace(
    state: &mut State,
    dispatcher: Handler,
    budget: usize,
) -> Keyspace<'_> {
    let before = state.tables.memory();
    let allowance = Allowance::hard(before.saturating_add(budget as u64));
    let limits = &SCRATCH_TABLE_LIMITS;
    let budget = MemoryBudget::new(allowance, limits, before, 0);
    let bounds = CallContext { position: GroupLogPosition::default(), limits, budget };
    let mut space = Keyspace::for_write(state, dispatcher, Slot::default(), bounds);
    space.piece_owner = Some(Owner::default());
    space
}

/// Runs `work`, which transfers a value, without counting it against the work limit: its bytes are charged separately.
pub(super) fn run_unmetered<T>(work: impl FnOnce() -> T) -> T {
    let before = meter::used();
    let result = work();
    meter::raise_work_limit(meter::used() - before);
    result
}

impl RehearsalRun {
    pub(super) fn new(groups: Participants) -> Self {
        Self {
            key_copies: empty_state(groups.config.rules, 0),
            groups,
            keys: BTreeMap::new(),
            key_info_bytes: 0,
            key_prefetch_queue: KeyPrefetchQueue::default(),
            unvalidated_cached_keys: Vec::new(),
            peak_reply_bytes: 0,
            used_db_mask: 0,
            data_growth_bytes: 0,
            read_count: 0,
            is_moving_element: false,
        }
    }

    /// Consumes the rehearsal, freeing its copies of keys, and returns its participant slots.
    pub(super) fn into_participants(self) -> Participants {
        self.groups
    }

    pub(super) fn free_memory_bytes(&self) -> usize {
        let copies = to_usize(self.key_copies.tables.memory());
        let writes = WRITE_MEMORY_FACTOR * self.groups.write_bytes;
        let used_bytes = copies + self.key_info_bytes + self.peak_reply_bytes + writes;
        self.groups.link.report_memory_use(used_bytes)
    }

    pub(super) fn check_memory(&self, bytes: usize) -> Outcome {
        let fits = bytes < self.free_memory_bytes();
        if fits { Ok(()) } else { Err(MemoryBudget::UNLIMITED.out_of_memory_error().into()) }
    }

    /// Creates a keyspace with access to all slots of the temporary tables in `state`.
    pub(super) fn scratch_keyspace<'a>(&self, state: &'a mut State, database: u8) -> Keyspace<'a> {
        let mut space = new_scratch_keyspace(state, run_command, self.free_memory_bytes());
        space.scope = Scope { database, is_across: true };
        space
    }

    const fn round_trip_cost_bytes(&self) -> u64 {
        self.groups.config.call_bytes_max as u64 / ROUND_TRIP_BYTES_DIVISOR
    }

    pub(super) fn has_key_info(&self, key: &[u8]) -> bool {
        self.keys.contains_key(key)
    }

    /// Returns the size of a key whose value is only at its group; `None` if the gateway has a copy of it.
    pub(super) fn remote_key_bytes(&self, key: &[u8]) -> Option<u64> {
        self.keys[key].size_and_round_trips.map(|(cost, _)| cost)
    }

    /// Returns the execution context for commands on a known key.
    pub(super) fn execution_context(&self, key: &[u8]) -> ExecutionContext {
        self.groups.execution_context(self.groups.slot_of(key), self.keys[key].slot_clock_skew_ms)
    }

    pub(super) fn used_keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.keys.iter().filter(|(_, it)| it.is_used_by_command).map(|(key, _)| key)
    }

    /// Marks all large keys as used, so that the transaction's retry locks them all at once. An attempt ends at the
    /// first key that another client has changed, so otherwise each retry would find and lock only one more key.
    pub(super) fn mark_large_keys_used(&mut self) {
        self.keys.values_mut().for_each(|info| info.is_used_by_command |= info.is_large);
    }

    /// Frees the gateway's copies of keys, if there are at least `keys_min`. This is safe while all slots are locked:
    /// the keys need no validation at the commit, and can be fetched again.
    pub(super) fn evict_keys(&mut self, keys_min: usize) {
        if self.keys.len() >= keys_min {
            (self.keys, self.key_info_bytes, self.key_copies) =
                (BTreeMap::new(), 0, empty_state(self.groups.config.rules, 0));
        }
    }

    /// Fetches the metadata of `keys`, and their values if small. `queries` are always sent in the same round trip.
    pub(super) fn fetch_keys(&mut self, keys: &[&[u8]], mut queries: Queries) -> Outcome {
        let named: Vec<_> = keys.iter().filter(|key| !self.has_key_info(key)).collect();
        let mut keys: Vec<_> = named.iter().map(|key| **key).collect();
        keys.sort_by_cached_key(|&key| (self.groups.slot_of(key), key));
        keys.dedup();
        let (name, target) = if self.groups.has_ranges() {
            (QUERY_DESCRIBE_KEY, ReadSource::KeyCopies)
        } else {
            (QUERY_FETCH_KEY, ReadSource::Committed)
        };
        let bytes_max = (FETCH_BYTES_MAX / keys.len().max(1) as u64)
            .max(FETCH_BUDGET_PER_KEY_MIN)
            .min(self.round_trip_cost_bytes());
        let asked =
            self.groups.push_key_queries(&mut queries, name, &keys, &[&bytes_max.to_le_bytes()]);
        let replies = self.groups.query(target, queries)?;
        for ((key, asked), response) in keys.into_iter().zip(asked).zip(replies) {
            let mut found = KeySummary::decode(&response?).ok_or(UNREADABLE_STEP)?;
            let slot = self.groups.slot_of(key);
            if slot != asked {
                self.groups.share_clock(asked, slot, std::mem::take(&mut found.slot_clock_skew_ms));
            }
            let timestamp_lag_ms = match found.expiry_free_interval {
                [_, u64::MAX] => 0,
                _ => self.groups.timestamp_lag_ms(slot),
            };
            let info = KeyInfo {
                state_hash: found.state_hash,
                slot_key_deletions_hash: found.slot_key_deletions_hash,
                exists_in_db_mask: found.db_mask,
                slot_clock_skew_ms: found.slot_clock_skew_ms,
                timestamp_lag_ms,
                is_used_by_command: false,
                has_remote_copy: self.groups.has_ranges(),
                is_large: !found.has_value_for_each_db(),
                size_and_round_trips: Some((0, 0)),
                remote_state: RemoteState::described(&found),
            };
            self.keys.insert(key.to_vec(), info);
            self.key_info_bytes += KEY_INFO_BYTES + key.len();
            self.replace_local_key_copy(key, &found)?;
        }
        for key in named {
            if !self.groups.has_ranges() && self.keys.get(*key).is_some_and(|it| it.is_large) {
                self.key_info_bytes += key.len();
                self.key_prefetch_queue.push(key);
                self.unvalidated_cached_keys
                    .extend(self.groups.config.cache.has_copy(key).then(|| key.to_vec()));
            }
        }
        Ok(())
    }

    /// Uses the cached copies of keys whose slots report the same content hash.
    fn use_cached_copies(&mut self) -> Outcome {
        let mut keys = std::mem::take(&mut self.unvalidated_cached_keys);
        keys.retain(|key| self.remote_key_bytes(key).is_some());
        for (key, found) in self.fetch_key_summaries(keys, 0)? {
            let is_current = |hash| hash == found.state_hash;
            let values = self.groups.config.cache.get_if_current(&key, is_current);
            let Some(values) = values else { continue };
            for (database, entry) in values.entries {
                let name = Name { database, ..Name::of_user_key(&key) };
                let mut cursor = self.key_copies.tables.raw_cursor(Slot::of_key(&key), name);
                cursor.copy_value_from(&entry, 0, entry.expiry());
            }
            self.key_info_mut(&key).size_and_round_trips = None;
        }
        self.check_memory(0)
    }

    /// Stores the large keys that this run has used in the cache, for later runs.
    pub(super) fn cache_large_keys(&self) {
        if self.groups.has_ranges() {
            return;
        }
        let (cache, at) = (&self.groups.config.cache, self.groups.link.resume_context());
        for (key, info) in self.keys.iter().filter(|(_, it)| it.is_large && it.is_used_by_command) {
            if let Some((_, rounds)) = info.size_and_round_trips {
                cache.record_key_round_trips(key, rounds, at);
            } else {
                let entries = self.key_copies.tables.find_in_dbs(Slot::of_key(key), key);
                let entries = entries.map(|(database, entry)| (database, entry.clone())).collect();
                let content_hash = key_state_hash(&self.key_copies.tables, key);
                cache.insert(key, CachedValues { content_hash, entries }, at);
            }
        }
    }

    /// Gets a copy of a key that a command is about to use, if that is cheaper than sending the commands to its slot.
    fn download_key_if_cheaper(&mut self, key: &[u8]) -> Outcome {
        if self.remote_key_bytes(key).is_none() {
            return Ok(());
        }
        if self.groups.config.cache.has_copy(key) {
            self.use_cached_copies()?;
        }
        if matches!(self.keys[key].size_and_round_trips, Some((_, 0))) {
            self.prefetch_next_values()?;
        }
        let Some((cost, rounds)) = self.keys[key].size_and_round_trips else { return Ok(()) };
        // Round trips that earlier transactions spent on this key count in favour of downloading it. But not at its
        // first command, where validating a cached copy would cost the one round trip that the copy saves.
        let (cache, at) = (&self.groups.config.cache, self.groups.link.resume_context());
        let earlier = if rounds == 0 { 0 } else { cache.past_round_trips_for_key(key, cost, at) };
        let is_cheaper = cost <= (earlier + rounds + 1) * self.round_trip_cost_bytes();
        if is_cheaper && to_usize(cost) < self.free_memory_bytes() / 4 {
            self.download_key(key)?;
        }
        Ok(())
    }

    /// Prefetches the large values of the transaction's next keys to the gateway, up to a byte limit.
    fn prefetch_next_values(&mut self) -> Outcome {
        let bytes_max = (self.groups.config.call_bytes_max / 2).min(self.free_memory_bytes() / 4);
        let keys = self.key_prefetch_queue.next_keys_to_prefetch(bytes_max as u64, |key| {
            let (cost, rounds) = self.keys[key].size_and_round_trips?;
            (rounds == 0).then_some(cost)
        });
        let described = self.fetch_key_summaries(keys, VALUE_PIECE_BYTES as u64)?;
        described.iter().try_for_each(|(key, found)| self.replace_local_key_copy(key, found))
    }

    /// Asks the owning slots, in one round trip, to describe `keys` as this transaction's uncommitted writes have left
    /// them. The keys must be known already. Values of up to `bytes_max` are included.
    fn fetch_key_summaries(
        &mut self,
        mut keys: Vec<Vec<u8>>,
        bytes_max: u64,
    ) -> Outcome<Vec<(Vec<u8>, KeySummary)>> {
        keys.sort_unstable();
        keys.dedup();
        keys.sort_by_cached_key(|key| self.groups.slot_of(key));
        let mut queries = Queries::new();
        for key in &keys {
            self.queue_key_loads(&[key]);
            let slot_queries = queries.entry(self.groups.slot_of(key)).or_default();
            push_query(slot_queries, &[QUERY_DESCRIBE_KEY, key, &bytes_max.to_le_bytes()]);
        }
        let replies = self.groups.query(ReadSource::KeyCopies, queries)?;
        let summaries = replies.map(|it| KeySummary::decode(&it?).ok_or(UNREADABLE_STEP));
        keys.into_iter().zip(summaries).map(|(key, summary)| Ok((key, summary?))).collect()
    }

    pub(super) fn fetch_and_mark_used(&mut self, database: u8, keys: &[&[u8]]) -> Outcome {
        if !keys.iter().all(|key| self.has_key_info(key)) {
            self.fetch_keys(keys, Queries::new())?;
        }
        self.used_db_mask |= 1 << database;
        for key in keys {
            self.key_info_mut(key).is_used_by_command = true;
        }
        Ok(())
    }

    fn key_info_mut(&mut self, key: &[u8]) -> &mut KeyInfo {
        self.keys.get_mut(key).expect("it was met")
    }

    /// Executes a command whose keys share a slot.
    pub(super) fn execute(&mut self, database: u8, args: Args<'_>) -> Response {
        let keys: Vec<_> = args.keys().collect();
        self.fetch_and_mark_used(database, &keys)?;
        // A TTL is computed from the transaction's timestamp, so it may be wrong for a key that was fetched later. In
        // that case, rerun the transaction. `TTL` rounds to seconds, so it tolerates 500 ms.
        self.groups.must_restart_run |= match args.id() {
            Id::PTTL | Id::HPTTL | Id::HTTL => self.keys[keys[0]].timestamp_lag_ms > 0,
            Id::TTL => self.keys[keys[0]].timestamp_lag_ms >= 500,
            _ => false,
        };
        let is_large = keys.iter().any(|key| self.keys[*key].is_large);
        keys.iter().try_for_each(|key| self.download_key_if_cheaper(key))?;
        let is_move =
            self.is_moving_element && matches!(args.id(), Id::LPUSH | Id::RPUSH | Id::SADD);
        let words =
            is_move.then_some(ADD_ELEMENT_REQUEST).into_iter().chain(args.all.iter().copied());
        let request = Scope::of(database).call_of(words);
        let response = if keys.iter().all(|key| self.keys[*key].size_and_round_trips.is_none()) {
            self.execute_locally(&keys, &request, !args.command.is_read())
        } else {
            self.execute_remotely(&keys, &request, !args.command.is_read())
        }?;
        if is_large {
            self.key_prefetch_queue.grow_budget(response.len());
        }
        Ok(response)
    }

    /// Returns whether a key exists, if that is known of a remote one. Marks it as used.
    pub(super) fn remote_key_exists(&mut self, at: DatabaseKey<'_>) -> Outcome<Option<bool>> {
        self.fetch_and_mark_used(at.database, &[at.key])?;
        let now_ms = self.execution_context(at.key).slot_time_ms();
        Ok(self.remote_key_bytes(at.key).and_then(|_| match self.keys[at.key].remote_state {
            RemoteState::Described { db_mask, first_expiry_ms } => {
                (now_ms < first_expiry_ms).then_some(db_mask >> at.database & 1 == 1)
            }
            RemoteState::Replaced { .. } => self.replaced_value(at).map(|it| it.exists()),
        }))
    }

    /// Returns the value that the run's last write has given to a remote key, if that was a whole one.
    pub(super) fn replaced_value(&self, at: DatabaseKey<'_>) -> Option<Rc<EncodedValue>> {
        let info = &self.keys[at.key];
        let RemoteState::Replaced { database, value } = &info.remote_state else { return None };
        (info.size_and_round_trips.is_some() && *database == at.database).then(|| value.clone())
    }

    pub(super) fn set_replaced_value(&mut self, at: DatabaseKey<'_>, value: Rc<EncodedValue>) {
        self.key_info_mut(at.key).remote_state =
            RemoteState::Replaced { database: at.database, value };
    }

    pub(super) fn execute_locally(
        &mut self,
        keys: &[&[u8]],
        request: &[u8],
        writes: bool,
    ) -> Response {
        let (ordinal, before) =
            (self.next_rng_position(keys[0], writes), self.key_copies.data_bytes_in_cluster_v3());
        let response =
            self.run_on_key_copies(keys[0], |space| execute_request(space, ordinal, request))?;
        if writes {
            self.data_growth_bytes += self.key_copies.data_bytes_in_cluster_v3() - before;
            self.record_write(keys, request, &response, false)?;
        }
        Ok(response)
    }

    fn execute_remotely(&mut self, keys: &[&[u8]], request: &[u8], writes: bool) -> Response {
        let (slot, ordinal) =
            (self.groups.slot_of(keys[0]), self.next_rng_position(keys[0], writes));
        let mut queries = encode_query(&[QUERY_RUN_COMMAND, &ordinal.to_le_bytes(), request]);
        for key in keys {
            if let Some((_, rounds)) = &mut self.key_info_mut(key).size_and_round_trips {
                *rounds += 1;
            }
            if writes {
                let query = [QUERY_DESCRIBE_KEY, key, &self.round_trip_cost_bytes().to_le_bytes()];
                push_query(&mut queries, &query);
            }
        }
        self.groups.participant(slot).must_keep_scratch_copy |= writes;
        let mut replies = self.query_remote_key_copies(keys, queries)?.into_iter();
        let response = replies.next().ok_or(UNREADABLE_STEP)??;
        for (key, described) in keys.iter().zip(replies) {
            let found = KeySummary::decode(&described?).ok_or(UNREADABLE_STEP)?;
            let before = self.remote_key_bytes(key).unwrap_or(found.size);
            self.data_growth_bytes += found.size.cast_signed() - before.cast_signed();
            self.replace_local_key_copy(key, &found)?;
        }
        if writes {
            self.record_write(keys, request, &response, true)?;
        }
        Ok(response)
    }

    /// Returns the number from which a command's random choices are seeded. A write uses its index among its slot's
    /// writes, so that it makes the same choices when it runs again at commit.
    fn next_rng_position(&mut self, key: &[u8], writes: bool) -> u64 {
        self.read_count += 1;
        if writes {
            self.groups.participant(self.groups.slot_of(key)).writes.len() as u64
        } else {
            !self.read_count
        }
    }

    /// Records a write to `keys`, to be applied in their slot at commit.
    pub(super) fn record_write(
        &mut self,
        keys: &[&[u8]],
        request: &[u8],
        reply: &[u8],
        is_replayed: bool,
    ) -> Outcome {
        self.groups.add_write(self.groups.slot_of(keys[0]), request, reply, is_replayed);
        self.queue_key_loads(keys);
        self.check_memory(0)
    }

    /// Asks the group that owns `keys` to make scratch copies of them. The request goes with the slot's next query.
    fn queue_key_loads(&mut self, keys: &[&[u8]]) {
        let participant = self.groups.participant(self.groups.slot_of(keys[0]));
        for key in keys {
            let info = self.keys.get_mut(*key).expect("it was met");
            if !info.has_remote_copy {
                let query = [QUERY_LOAD_KEY, key, &info.state_hash.to_le_bytes()];
                push_query(&mut participant.pending_key_loads, &query);
                info.has_remote_copy = participant.must_keep_scratch_copy;
            }
        }
    }

    /// Sends queries to the slot that owns `keys`. It runs them on copies with this transaction's uncommitted writes.
    pub(super) fn query_remote_key_copies(
        &mut self,
        keys: &[&[u8]],
        queries: Vec<u8>,
    ) -> Outcome<Vec<Response>> {
        self.queue_key_loads(keys);
        Ok(self.groups.query_remote_key_copies(self.groups.slot_of(keys[0]), queries)?.0)
    }

    /// Fetches the next piece of `key`'s value from the transaction's temporary copy, which is kept in the slot of the
    /// key `source`. Also returns the value's total size (0 if not reported). `None` if the key does not exist.
    pub(super) fn fetch_value_piece(
        &mut self,
        source: &[u8],
        DatabaseKey { database, key }: DatabaseKey<'_>,
        is_first: bool,
    ) -> Outcome<Option<(ValuePiece, u64)>> {
        let slot = self.groups.slot_of(source);
        if is_first {
            self.queue_key_loads(&[source]);
        }
        let query = encode_query(&[QUERY_VALUE_PIECE, key, &[database]]);
        let (mut replies, scratch) = self.groups.query_remote_key_copies(slot, query)?;
        let response = replies.pop().ok_or(UNREADABLE_STEP)??;
        let mut rest = &response[..];
        let part = ValuePiece::decode(&mut rest);
        let has_more = part.as_ref().is_some_and(|it| !it.is_last);
        self.groups.track_scratch_copy(slot, has_more.then_some(scratch));
        Ok(part.map(|part| (part, take_word(&mut rest).unwrap_or(0))))
    }

    /// Copies a key to the gateway, whatever its size.
    pub(super) fn download_key(&mut self, key: &[u8]) -> Outcome {
        let Some(cost) = self.remote_key_bytes(key) else { return Ok(()) };
        self.check_memory(to_usize(cost))?;
        let described =
            encode_query(&[QUERY_DESCRIBE_KEY, key, &(VALUE_PIECE_BYTES as u64).to_le_bytes()]);
        let response =
            self.query_remote_key_copies(&[key], described)?.pop().ok_or(UNREADABLE_STEP)??;
        let found = KeySummary::decode(&response).ok_or(UNREADABLE_STEP)?;
        self.replace_local_key_copy(key, &found)?;
        let lacks_values = !found.has_value_for_each_db();
        for database in (0..DATABASES).filter(|it| lacks_values && found.db_mask >> it & 1 == 1) {
            let mut is_first = true;
            while let Some((part, _)) =
                self.fetch_value_piece(key, DatabaseKey { database, key }, is_first)?
            {
                self.store_value_piece(key, database, &part)?;
                is_first = false;
                if part.is_last {
                    break;
                }
            }
        }
        self.key_info_mut(key).size_and_round_trips = None;
        Ok(())
    }

    /// Replaces the gateway's copy of a key with the values that its slot has reported.
    fn replace_local_key_copy(&mut self, key: &[u8], found: &KeySummary) -> Outcome {
        self.drop_local_key_copy(key, found.size);
        self.key_info_mut(key).remote_state = RemoteState::described(found);
        if found.has_value_for_each_db() {
            self.key_info_mut(key).size_and_round_trips = None;
            for (database, part) in &found.values_by_database {
                self.store_value_piece(key, *database, part)?;
            }
        }
        self.check_memory(0)
    }

    /// Frees the gateway's copy of a key (about `cost` bytes). The temporary copy in the key's own slot remains.
    pub(super) fn drop_local_key_copy(&mut self, key: &[u8], cost: u64) {
        let (slot, remote_cost) =
            (Slot::of_key(key), &mut self.key_info_mut(key).size_and_round_trips);
        if remote_cost.replace((cost, remote_cost.map_or(0, |(_, rounds)| rounds))).is_none() {
            let databases: Vec<_> =
                self.key_copies.tables.find_in_dbs(slot, key).map(|it| it.0).collect();
            for database in databases {
                let name = Name { database, ..Name::of_user_key(key) };
                self.key_copies.tables.raw_cursor(slot, name).remove();
            }
        }
    }

    fn store_value_piece(&mut self, key: &[u8], database: u8, part: &ValuePiece) -> Outcome {
        run_unmetered(|| {
            let form = ValueFormat::validate(part.flags, &part.bytes).ok_or(UNREADABLE_STEP)?;
            let name = Name { database, ..Name::of_user_key(key) };
            let mut cursor = self.key_copies.tables.raw_cursor(Slot::of_key(key), name);
            cursor.load_encoded(form, &part.bytes, KeyMeta { version: 0, expiry: part.expiry });
            Ok(())
        })
    }

    /// Returns the value of a key of which the gateway has a copy.
    pub(super) fn local_entry(&mut self, database: u8, key: &[u8]) -> Option<Entry> {
        self.run_on_key_copies(key, |space| {
            space.in_database(database, |space| space.entry(key).cloned())
        })
    }

    fn run_on_key_copies<T>(&mut self, key: &[u8], work: impl FnOnce(&mut Keyspace<'_>) -> T) -> T {
        let (context, free_bytes) = (self.execution_context(key), self.free_memory_bytes());
        let mut space = new_scratch_keyspace(&mut self.key_copies, run_command, free_bytes);
        context.run_in_context(space.select_slot_of(key), work)
    }

    /// Encodes, by slot, the keys that this run used and their hashes, so that each slot can check that they are
    /// unchanged. Empty if all slots are locked.
    pub(super) fn encode_read_sets(&self) -> Queries {
        let mut read_sets = Queries::new();
        for key in self.used_keys().filter(|_| !self.groups.has_ranges()) {
            let read_set = read_sets.entry(Slot::of_key(key)).or_default();
            read_set.extend(self.keys[key].state_hash.to_le_bytes());
            push_argument(read_set, key);
        }
        read_sets
    }

    /// Reads all used keys again. If none has changed, the values that the run saw were all current at one instant
    /// between the two reads, however stale the first reads were.
    pub(super) fn validate_reads(&mut self) -> Outcome<bool> {
        let (used, mut queries) = (self.used_keys().cloned().collect::<Vec<_>>(), Queries::new());
        let mut keys: Vec<_> = used.iter().map(Vec::as_slice).collect();
        keys.sort_by_cached_key(|key| Slot::of_key(key));
        self.groups.push_key_queries(&mut queries, QUERY_CHECK_KEY, &keys, &[]);
        let replies = self.groups.query(ReadSource::LatestCommitted, queries)?;
        for (key, response) in keys.into_iter().zip(replies) {
            let (found, info) =
                (KeySummary::decode(&response?).ok_or(UNREADABLE_STEP)?, &self.keys[key]);
            // A missing key may have been created and deleted since the read, so check that its slot deleted no key.
            let was_missed = self.used_db_mask & !info.exists_in_db_mask != 0;
            if found.state_hash != info.state_hash
                || was_missed && found.slot_key_deletions_hash != info.slot_key_deletions_hash
                || !(found.expiry_free_interval[0]..found.expiry_free_interval[1])
                    .contains(&self.execution_context(key).slot_time_ms())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
