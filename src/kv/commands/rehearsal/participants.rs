//! Per-slot state of a cross-group transaction while the gateway runs it tentatively: each slot's clock, its temporary
//! key copies, and the writes to commit there.

use std::collections::BTreeMap;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::{Slot, Time};
use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;
use sunstar_txn::dating::SKEW_MAX_MS;
use sunstar_txn::rehearsal::{Cue, MessagesBySlot};

use super::config::RehearsalConfig;
use super::format::{
    PREPARE_PLAN_TAG, QUERY_REPLAY_WRITES, QueryHeader, QueryResponseHeader, Response,
    digest_of_write, take_response,
};
use super::link::GatewayLink;
use crate::api::limits::Limits;
use crate::calls::failure::Failure;
use crate::calls::memory::to_usize;
use crate::calls::remote::request_digest;
use crate::calls::{Outcome, work};
use crate::commands::cross::prepared::ExecutionContext;

/// What each round trip for keys counts against a script's instruction limit, so that a loop over ever new keys ends.
/// It counts more while all slots are locked, because every other client is waiting.
const ROUND_TRIP_COST: u64 = 200;
const ALL_LOCKED_ROUND_TRIP_COST: u64 = 2_000;

/// The bytes to allow for headers in each request by which the gateway queries a slot's keys.
const ENVELOPE_BYTES: usize = 160;

/// Queries for keys of several slots share a request up to this size. That is about 100 keys, whose values fit a frame.
const SHARED_QUERY_BYTES_MAX: usize = 4 << 10;

/// How often a transaction may restart because its timestamp is too old. Without a limit, one that uses different keys
/// on each run could restart forever.
const TIMESTAMP_RETRIES_MAX: u32 = 2;

/// The failure that aborts a gateway's rehearsal so that it is retried.
pub(super) const RESTART_RUN_ERROR: Failure = Failure::Locked;

/// Encoded queries by target slot.
pub(super) type Queries = BTreeMap<Slot, Vec<u8>>;

/// What a transaction running at the gateway reads: committed data, or temporary copies with its own writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadSource {
    Committed,
    /// The slots' committed data, read from replicas that are guaranteed to be up to date.
    LatestCommitted,
    /// Read from the temporary key copies that slots keep for this transaction, which include its uncommitted writes.
    KeyCopies,
}

pub(super) struct Participants {
    pub(super) link: GatewayLink,
    pub(super) config: RehearsalConfig,
    /// The transaction's state in each slot that it uses. A locked slot range has one entry, under its first slot.
    by_slot: BTreeMap<Slot, Participant>,
    /// The slots that have writes, in the order of their first write.
    pub(super) written_slots: Vec<Slot>,
    /// The time at which the rehearsal's commands execute, and the clock sample used to measure other slots' skew.
    timestamp: Option<(u64, ClockSample)>,
    pub(super) write_bytes: usize,
    /// The strictest per-call limits that the groups have reported.
    pub(super) strictest_call_limits: Limits,
    /// The last ID used when asking a slot to keep temporary copies of keys for this transaction.
    last_scratch_copy_id: u64,
    retry_count: u32,
    /// Whether the gateway must rerun the transaction from the start: a key has changed, a group has lost the scratch
    /// copies of its keys, or the transaction's timestamp is too early.
    pub(super) must_restart_run: bool,
}

#[derive(Default)]
pub(super) struct Participant {
    first_clock_sample: Option<ClockSample>,
    /// The wall-clock time, in milliseconds, that the slot's group reported in its latest response.
    last_response_ms: u64,
    /// The transaction's uncommitted writes to this slot, and the sum of their hashes.
    pub(super) writes: Vec<Vec<u8>>,
    replies_digest: u64,
    /// How many of the transaction's uncommitted writes the slot has applied to its copies of the keys.
    writes_applied_to_copy: usize,
    /// Unsent queries that tell the slot to make temporary copies of keys. They are prepended to its next request.
    pub(super) pending_key_loads: Vec<u8>,
    /// The ID of the temporary key copies that the slot holds for this transaction, and how many requests used them.
    scratch_id_and_requests: Option<(u64, u32)>,
    /// Whether the slot's temporary copies of keys have uncommitted changes, and so must be kept until this run ends.
    pub(super) must_keep_scratch_copy: bool,
    /// The number of large values uploaded to the slot in pieces.
    pub(super) uploaded_value_count: u32,
}

/// The time that a slot's group reported in its first response to the gateway, used to detect clock skew.
#[derive(Clone, Copy)]
struct ClockSample {
    unix_ms: u64,
    wall_offset_ms: i64,
    /// The gateway's time before and after the round trip that read the slot's clock.
    round_trip_start_and_end: [Time; 2],
}

impl ClockSample {
    /// Returns whether the skew between two clocks may be within `SKEW_MAX_MS`.
    fn agrees_with(self, other: Self) -> bool {
        let bounds = |it: Self| {
            it.round_trip_start_and_end.map(|at| i128::from(it.unix_ms) - i128::from(at.0 / 1_000))
        };
        let ([most, least], [other_most, other_least]) = (bounds(self), bounds(other));
        (least - other_most).max(other_least - most) <= SKEW_MAX_MS.into()
    }
}

impl Participants {
    /// Creates the participant set for a new attempt. `retry_count`: the count of earlier attempts.
    pub(super) fn new(link: GatewayLink, config: RehearsalConfig, retry_count: u32) -> Self {
        let last_scratch_copy_id = content_hash::of_words(config.nonce, &[retry_count.into()]);
        Self {
            link,
            config,
            by_slot: BTreeMap::new(),
            written_slots: Vec::new(),
            timestamp: None,
            write_bytes: 0,
            strictest_call_limits: Limits { work_max: u64::MAX, ..Limits::STANDARD },
            last_scratch_copy_id,
            retry_count,
            must_restart_run: false,
        }
    }

    pub(super) const fn has_ranges(&self) -> bool {
        self.config.slot_ranges.is_some()
    }

    /// Returns where to send queries about `slot`: to itself or, if whole ranges are locked, its range's first slot.
    pub(super) fn slot_receiving_queries_for(&self, slot: Slot) -> Slot {
        self.config.slot_ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot))
    }

    pub(super) fn slot_of(&self, key: &[u8]) -> Slot {
        self.slot_receiving_queries_for(Slot::of_key(key))
    }

    pub(super) fn participant(&mut self, slot: Slot) -> &mut Participant {
        self.by_slot.entry(slot).or_default()
    }

    /// Adds the query `name key rest…` for each of `keys`, which are sorted by slot. Returns the slot that is asked for each.
    ///
    /// A slot answers for the next ones of its group too. If it lacks one, the run is stale, and the next asks each by itself.
    pub(super) fn push_key_queries(
        &self,
        queries: &mut Queries,
        name: &[u8],
        keys: &[&[u8]],
        rest: &[&[u8]],
    ) -> Vec<Slot> {
        let RehearsalConfig { rules, group_of, .. } = &self.config;
        let may_share = rules.fetches_by_group() && !self.has_ranges() && self.retry_count == 0;
        let mut asked = Vec::<Slot>::with_capacity(keys.len());
        for key in keys {
            let slot = self.slot_of(key);
            let shared = asked.last().copied().filter(|last| {
                may_share
                    && group_of(*last) == group_of(slot)
                    && queries[last].len() < SHARED_QUERY_BYTES_MAX
            });
            let slot = *asked.push_mut(shared.unwrap_or(slot));
            let query = call_of([name, key].iter().chain(rest));
            push_argument(queries.entry(slot).or_default(), &query);
        }
        asked
    }

    /// Gives `slot` the clock of the slot that was `asked` for it, of which its own is `skew_ms` ahead.
    pub(super) fn share_clock(&mut self, asked: Slot, slot: Slot, skew_ms: i64) {
        let Participant { first_clock_sample, last_response_ms, .. } = *self.participant(asked);
        let skewed =
            |it: ClockSample| ClockSample { wall_offset_ms: it.wall_offset_ms - skew_ms, ..it };
        let own = self.participant(slot);
        own.first_clock_sample = own.first_clock_sample.or(first_clock_sample.map(skewed));
        own.last_response_ms = last_response_ms;
    }

    /// Chooses the run's timestamp: the latest clock reading of the slots queried so far, ignoring skewed clocks.
    pub(super) fn choose_txn_timestamp(&mut self) -> u64 {
        let clocks = || self.by_slot.values().filter_map(|it| it.first_clock_sample);
        let home = self.by_slot.get(&self.config.home_slot);
        let first = home.and_then(|it| it.first_clock_sample).or(clocks().next());
        let first = first.expect("a slot was asked");
        let timestamps = clocks().filter(|it| it.agrees_with(first)).map(|it| it.unix_ms);
        self.timestamp.insert((timestamps.max().unwrap_or(first.unix_ms), first)).0
    }

    pub(super) fn timestamp_ms(&self) -> u64 {
        self.timestamp.map_or(0, |(unix_ms, _)| unix_ms)
    }

    /// Returns the execution context (time and random seed) for a slot whose clock is `offset` ms ahead of `slot`'s.
    pub(super) fn execution_context(&self, slot: Slot, offset: i64) -> ExecutionContext {
        let clock = self.by_slot.get(&slot).and_then(|it| it.first_clock_sample);
        let (unix_ms, ahead) =
            clock.zip(self.timestamp).map_or((0, 0), |(clock, (unix_ms, first))| {
                let unix_ms = if clock.agrees_with(first) { unix_ms } else { clock.unix_ms };
                (unix_ms, clock.wall_offset_ms - offset)
            });
        // Give each slot its own random seed. All count their writes from 0, so one seed would repeat the same numbers.
        let seed = content_hash::of_words(0, &[self.config.nonce, slot.number().into()]);
        ExecutionContext::for_rehearsal(unix_ms, ahead, seed, self.config.string_bytes_max as u64)
    }

    /// Returns how many milliseconds the last read of `slot` was later than the timestamp chosen for the transaction.
    /// Returns 0 if a retry with a later timestamp would not help, or if locks prevent concurrent writes.
    pub(super) fn timestamp_lag_ms(&self, slot: Slot) -> u64 {
        let is_out_of_retries = self.retry_count >= TIMESTAMP_RETRIES_MAX;
        if self.timestamp.is_none() || self.has_ranges() || is_out_of_retries {
            return 0;
        }
        let Some(participant) = self.by_slot.get(&slot) else { return 0 };
        participant.last_response_ms.saturating_sub(self.execution_context(slot, 0).unix_ms())
    }

    /// Saves a write and its reply, to be sent to `slot` at commit. `is_replayed`: the write has already run on the
    /// temporary copies of keys that the slot keeps for this transaction.
    pub(super) fn add_write(
        &mut self,
        slot: Slot,
        request: &[u8],
        reply: &[u8],
        is_replayed: bool,
    ) {
        let participant = self.by_slot.entry(slot).or_default();
        self.written_slots.extend(participant.writes.is_empty().then_some(slot));
        self.write_bytes += size_of::<u32>() + request.len();
        participant.writes.push(request.to_vec());
        let hash = &mut participant.replies_digest;
        *hash = hash.wrapping_add(digest_of_write(request_digest(request), reply));
        participant.must_keep_scratch_copy = true;
        if is_replayed {
            participant.writes_applied_to_copy = participant.writes.len();
        }
    }

    /// Discards the rehearsal's pending writes, because it has exceeded a limit and must have no effect.
    pub(super) fn discard_writes(&mut self) {
        for slot in std::mem::take(&mut self.written_slots) {
            let participant = self.participant(slot);
            (participant.writes, participant.replies_digest) = Default::default();
        }
    }

    /// Builds the two-phase commit's `PREPARE` requests: first for the written slots, then for those only read.
    pub(super) fn into_prepare_requests(mut self, mut read_sets: Queries) -> MessagesBySlot {
        let mut slots = std::mem::take(&mut self.written_slots);
        slots.extend(read_sets.keys().filter(|slot| self.by_slot[slot].writes.is_empty()));
        let parts = slots.into_iter().map(|slot| {
            let mut head = Vec::new();
            self.execution_context(slot, 0).encode(&mut head);
            let own = self.by_slot.remove(&slot).expect("it was asked");
            let scratch = own.scratch_id_and_requests.map_or(0, |(number, _)| number);
            self.link.key_copy_leases().mark_freed_by_prepare(scratch);
            head.extend(own.replies_digest.to_le_bytes());
            head.extend(scratch.to_le_bytes());
            let read_set = read_sets.remove(&slot).unwrap_or_default();
            let mut body = call_of([PREPARE_PLAN_TAG, &head, &read_set]);
            push_nested_call(&mut body, &own.writes);
            (slot, body)
        });
        parts.collect()
    }

    /// Records the ID of the temporary copy, if any, from which `slot` will send the remaining pieces of a large value.
    pub(super) fn track_scratch_copy(&mut self, slot: Slot, scratch: Option<(u64, u32)>) {
        if let Some((number, _)) = scratch {
            self.link.key_copy_leases().track_copy_in_slot(slot, number);
        }
        let participant = self.participant(slot);
        participant.scratch_id_and_requests = participant.scratch_id_and_requests.or(scratch);
    }

    /// Runs `queries` on the temporary copies of keys that `slot` keeps for this transaction. Also returns the copies'
    /// ID and how many requests they have served, which follow-up queries need.
    pub(super) fn query_remote_key_copies(
        &mut self,
        slot: Slot,
        queries: Vec<u8>,
    ) -> Outcome<(Vec<Response>, (u64, u32))> {
        let mut all = self.send_queries(ReadSource::KeyCopies, Queries::from([(slot, queries)]))?;
        let QueryBatch { header, replies, .. } = all.pop().expect("one was asked");
        Ok((replies, (header.scratch_copy_id, header.earlier_requests)))
    }

    /// Returns the responses to `queries`, slot by slot.
    pub(super) fn query(
        &mut self,
        target: ReadSource,
        queries: Queries,
    ) -> Outcome<impl Iterator<Item = Response> + use<>> {
        Ok(self.send_queries(target, queries)?.into_iter().flat_map(|it| it.replies))
    }

    fn send_queries(&mut self, target: ReadSource, queries: Queries) -> Outcome<Vec<QueryBatch>> {
        let mut all: Vec<_> =
            queries.into_iter().map(|(slot, it)| self.begin_batch(target, slot, it)).collect();
        let fragment_max = self.config.call_bytes_max.saturating_sub(ENVELOPE_BYTES).max(1);
        let mut open: Vec<_> = all.iter_mut().collect();
        while !open.is_empty() {
            let bodies = open.iter_mut().map(|it| it.next_request_body(fragment_max)).collect();
            for exchange in open.iter().filter(|it| it.keeps_scratch_copy()) {
                let copy_id = exchange.header.scratch_copy_id;
                self.link.key_copy_leases().track_copy_in_slot(exchange.slot, copy_id);
            }
            let sent_at = self.link.resume_context().now;
            let to_request =
                if target == ReadSource::LatestCommitted { Cue::Validate } else { Cue::Ask };
            let mut responses: Queries =
                self.await_round_trip(to_request(bodies))?.into_iter().collect();
            for exchange in open.iter().filter(|it| !it.keeps_scratch_copy()) {
                self.link.key_copy_leases().stop_tracking_copy(exchange.header.scratch_copy_id);
            }
            let round_trip_start_and_end = [sent_at, self.link.resume_context().now];
            for exchange in &mut open {
                let response = responses.remove(&exchange.slot).unwrap_or_default();
                let mut rest = &response[..];
                let Some(header) = QueryResponseHeader::decode(&mut rest) else {
                    self.must_restart_run = true;
                    return Err(RESTART_RUN_ERROR);
                };
                meter::charge_bytes(header.work_used, response.len());
                let limits = &mut self.strictest_call_limits;
                limits.work_max = limits.work_max.min(header.work_max);
                limits.piecewise_reply_max =
                    limits.piecewise_reply_max.min(to_usize(header.reply_max));
                let participant = self.participant(exchange.slot);
                let QueryResponseHeader { unix_ms, wall_offset_ms, .. } = header;
                let sample = ClockSample { unix_ms, wall_offset_ms, round_trip_start_and_end };
                participant.first_clock_sample.get_or_insert(sample);
                participant.last_response_ms = unix_ms;
                exchange.header.earlier_requests += 1;
                if target == ReadSource::KeyCopies && participant.must_keep_scratch_copy {
                    participant.scratch_id_and_requests =
                        Some((exchange.header.scratch_copy_id, exchange.header.earlier_requests));
                }
                exchange.replies.extend(std::iter::from_fn(|| take_response(&mut rest)));
                if let Some(Err(failure)) = exchange.replies.last().filter(|it| is_limit_error(it))
                {
                    return Err(failure.clone());
                }
            }
            open.retain(|it| it.header.has_more);
        }
        Ok(all)
    }

    /// Starts a batch of queries to one slot. If they read the slot's temporary copies of keys, the batch first brings
    /// those copies up to date with the transaction's writes.
    fn begin_batch(&mut self, target: ReadSource, slot: Slot, mut queries: Vec<u8>) -> QueryBatch {
        self.last_scratch_copy_id = self.last_scratch_copy_id.wrapping_add(1);
        let execution_context = self.execution_context(slot, 0);
        let fresh = (self.last_scratch_copy_id, 0);
        let (own, is_copy) = (self.participant(slot), target == ReadSource::KeyCopies);
        let (scratch_copy_id, earlier_requests) =
            own.scratch_id_and_requests.take_if(|_| is_copy).unwrap_or(fresh);
        if is_copy {
            let (mut first, count) =
                (std::mem::take(&mut own.pending_key_loads), own.writes_applied_to_copy);
            if count < own.writes.len() {
                let (count, writes) = ((count as u64).to_le_bytes(), call_of(&own.writes[count..]));
                push_query(&mut first, &[QUERY_REPLAY_WRITES, &count, &writes]);
                own.writes_applied_to_copy = own.writes.len();
            }
            queries.splice(..0, first);
        }
        let header = QueryHeader {
            execution_context,
            scratch_copy_id,
            earlier_requests,
            keeps_scratch_copy: is_copy && own.must_keep_scratch_copy,
            has_more: false,
        };
        QueryBatch { slot, header, queries, sent_query_bytes: 0, replies: Vec::new() }
    }

    /// Waits while the gateway sends `request` to the groups. The round trip counts against the instruction limit.
    pub(super) fn await_round_trip(&self, request: Cue) -> Outcome<MessagesBySlot> {
        let locks_all = self.has_ranges();
        let cost = if locks_all { ALL_LOCKED_ROUND_TRIP_COST } else { ROUND_TRIP_COST };
        meter::charge(cost);
        work::check_work_limits(0)?;
        self.link.await_gateway(request)
    }
}

/// The queries for one slot and their replies. Long queries are split over several requests.
struct QueryBatch {
    slot: Slot,
    header: QueryHeader,
    queries: Vec<u8>,
    sent_query_bytes: usize,
    replies: Vec<Response>,
}

impl QueryBatch {
    /// Returns whether the slot must keep its temporary copies of the transaction's keys for a later request.
    const fn keeps_scratch_copy(&self) -> bool {
        self.header.keeps_scratch_copy || self.header.has_more
    }

    fn next_request_body(&mut self, bytes_max: usize) -> (Slot, Vec<u8>) {
        let (start, mut body) = (self.sent_query_bytes, Vec::new());
        self.sent_query_bytes = self.queries.len().min(start + bytes_max);
        self.header.has_more = self.sent_query_bytes < self.queries.len();
        self.header.encode(&mut body);
        body.extend_from_slice(&self.queries[start..self.sent_query_bytes]);
        (self.slot, body)
    }
}

pub(super) fn push_query(queries: &mut Vec<u8>, words: &[&[u8]]) {
    push_argument(queries, &call_of(words));
}

/// Appends `call_of(arguments)` as one argument, and copies each only once.
fn push_nested_call(call: &mut Vec<u8>, arguments: &[Vec<u8>]) {
    let length: usize = arguments.iter().map(|it| size_of::<u32>() + it.len()).sum();
    call.reserve(size_of::<u32>() + length);
    call.extend(u32::try_from(length).expect("calls are far below 4 GiB").to_le_bytes());
    for argument in arguments {
        push_argument(call, argument);
    }
}

pub(super) fn encode_query(words: &[&[u8]]) -> Vec<u8> {
    call_of([call_of(words)])
}

fn is_limit_error(response: &Response) -> bool {
    response.as_ref().is_err_and(Failure::is_limit_error)
}
