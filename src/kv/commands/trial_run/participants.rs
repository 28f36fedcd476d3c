//! The slots that a gateway's trial run uses: their clocks, their temporary key copies, and the run's writes.

use std::collections::BTreeMap;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::{Slot, Time};
use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;
use sunstar_txn::dating::SKEW_MAX_MS;
use sunstar_txn::rehearsal::{Cue, SlotPayloads};

use super::config::TrialRunConfig;
use super::format::{
    PREPARE_PLAN_TAG, QueryHeader, REPLAY, ReplyHeader, Response, digest_of_write, take_response,
};
use super::link::GatewayLink;
use crate::api::limits::Limits;
use crate::calls::failure::Failure;
use crate::calls::memory::to_usize;
use crate::calls::remote::request_digest;
use crate::calls::{Outcome, work};
use crate::commands::cross::prepared::ExecutionContext;

/// The instructions charged per round trip, which ends infinite loops over new keys. The charge is higher while all
/// slots are locked, because every other client is waiting.
const ROUND_TRIP_INSTRUCTIONS: u64 = 200;
const LOCKED_ROUND_TRIP_COST: u64 = 2_000;

/// The maximum size in bytes of the headers of a request that carries a trial run's queries to a slot.
const ENVELOPE_BYTES: usize = 160;

/// The limit on retries for a stale timestamp. A call that picks different keys each time could retry forever.
const TIMESTAMP_RETRIES_MAX: u32 = 2;

/// The failure that aborts a gateway's trial run so that it is retried.
pub(super) const STALE_RUN_ERROR: Failure = Failure::Locked;

/// Encoded queries by target slot.
pub(super) type Queries = BTreeMap<Slot, Vec<u8>>;

/// The data that a gateway's queries read: committed keys, or the temporary copies that slots keep for its trial run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadSource {
    Committed,
    /// The slots' committed data, read from replicas that are guaranteed to be up to date.
    LatestCommitted,
    /// The temporary key copies that slots keep for the trial run, which include its uncommitted writes.
    Scratch,
}

pub(super) struct Participants {
    pub(super) link: GatewayLink,
    pub(super) config: TrialRunConfig,
    /// The trial run's state for each slot or, if it has locked slot ranges, for each range by its first slot.
    by_slot: BTreeMap<Slot, Participant>,
    /// The slots that have writes, in the order of their first write.
    pub(super) written_slots: Vec<Slot>,
    /// The run's timestamp, and the reference clock against which other slots' clocks are compared.
    timestamp: Option<(u64, ClockSample)>,
    pub(super) write_bytes: usize,
    /// The strictest per-call limits that the groups have reported.
    pub(super) limits: Limits,
    /// The last ID assigned to a set of temporary key copies in a slot.
    last_key_copy_id: u64,
    retries: u32,
    /// Whether the trial run must restart: a key changed, a slot lost its temporary key copies, or the run's timestamp
    /// is too early.
    pub(super) is_stale: bool,
}

#[derive(Default)]
pub(super) struct Participant {
    clock: Option<ClockSample>,
    /// The slot's wall-clock time in its latest response.
    last_response_ms: u64,
    /// The trial run's writes to this slot (length-prefixed), their count, and the sum of their hashes.
    writes: Vec<u8>,
    pub(super) write_count: u64,
    writes_digest: u64,
    /// The total size and count of the trial run's writes already applied to the slot's temporary key copies.
    writes_applied_to_copy: (usize, u64),
    /// Queries that make the slot copy keys for the trial run. They are sent ahead of the next request's own queries.
    pub(super) pending_key_loads: Vec<u8>,
    /// If the slot keeps temporary key copies for this trial run: their ID, and the number of requests made on them.
    scratch_copy: Option<(u64, u32)>,
    /// Whether the slot's temporary key copies differ from its real keys, and so must be kept until the trial run ends.
    pub(super) keeps_scratch_copy: bool,
    /// The number of large values uploaded to the slot in chunks.
    pub(super) staged_value_count: u32,
}

/// A slot's clock reading, from its first response.
#[derive(Clone, Copy)]
struct ClockSample {
    unix_ms: u64,
    wall_offset_ms: i64,
    /// The gateway's time before and after the round trip that read the slot's clock.
    interval: [Time; 2],
}

impl ClockSample {
    /// Returns whether the skew between two clocks may be within `SKEW_MAX_MS`.
    fn agrees_with(self, other: Self) -> bool {
        let bounds =
            |it: Self| it.interval.map(|at| i128::from(it.unix_ms) - i128::from(at.0 / 1_000));
        let ([most, least], [other_most, other_least]) = (bounds(self), bounds(other));
        (least - other_most).max(other_least - most) <= SKEW_MAX_MS.into()
    }
}

impl Participants {
    /// Creates the participant set for a new attempt. `retries`: the count of earlier attempts.
    pub(super) fn new(link: GatewayLink, config: TrialRunConfig, retries: u32) -> Self {
        let last_key_copy_id = content_hash::of_words(config.nonce, &[retries.into()]);
        Self {
            link,
            config,
            by_slot: BTreeMap::new(),
            written_slots: Vec::new(),
            timestamp: None,
            write_bytes: 0,
            limits: Limits { work_max: u64::MAX, ..Limits::STANDARD },
            last_key_copy_id,
            retries,
            is_stale: false,
        }
    }

    pub(super) const fn has_ranges(&self) -> bool {
        self.config.slot_ranges.is_some()
    }

    /// Returns the slot that receives queries about `slot`: itself, or the first slot of its locked range.
    pub(super) fn query_target_slot(&self, slot: Slot) -> Slot {
        self.config.slot_ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot))
    }

    pub(super) fn slot_of(&self, key: &[u8]) -> Slot {
        self.query_target_slot(Slot::of_key(key))
    }

    pub(super) fn participant(&mut self, slot: Slot) -> &mut Participant {
        self.by_slot.entry(slot).or_default()
    }

    /// Chooses the run's timestamp: the latest clock reading of the slots queried so far, ignoring skewed clocks.
    pub(super) fn choose_timestamp(&mut self) -> u64 {
        let clocks = || self.by_slot.values().filter_map(|it| it.clock);
        let first =
            self.by_slot.get(&self.config.primary_slot).and_then(|it| it.clock).or(clocks().next());
        let first = first.expect("a slot was asked");
        let timestamps = clocks().filter(|it| it.agrees_with(first)).map(|it| it.unix_ms);
        self.timestamp.insert((timestamps.max().unwrap_or(first.unix_ms), first)).0
    }

    pub(super) fn timestamp(&self) -> u64 {
        self.timestamp.map_or(0, |(unix_ms, _)| unix_ms)
    }

    /// Returns the execution context (time and random seed) for a slot whose clock is `offset` ms ahead of `slot`'s.
    pub(super) fn execution_context(&self, slot: Slot, offset: i64) -> ExecutionContext {
        let clock = self.by_slot.get(&slot).and_then(|it| it.clock);
        let (unix_ms, ahead) =
            clock.zip(self.timestamp).map_or((0, 0), |(clock, (unix_ms, first))| {
                let unix_ms = if clock.agrees_with(first) { unix_ms } else { clock.unix_ms };
                (unix_ms, clock.wall_offset_ms - offset)
            });
        // Each slot numbers its writes from 0, so with one seed all slots would draw the same numbers.
        let seed = content_hash::of_words(0, &[self.config.nonce, slot.number().into()]);
        ExecutionContext::for_trial_run(unix_ms, ahead, seed, self.config.string_bytes_max as u64)
    }

    /// Returns how many milliseconds after the trial run's timestamp `slot` was last read. Returns 0 if retrying with a
    /// later timestamp would not help, or if locks rule out concurrent writes.
    pub(super) fn read_lag_ms(&self, slot: Slot) -> u64 {
        if self.timestamp.is_none() || self.has_ranges() || self.retries >= TIMESTAMP_RETRIES_MAX {
            return 0;
        }
        let participant = self.by_slot.get(&slot);
        participant.map_or(0, |it| {
            it.last_response_ms.saturating_sub(self.execution_context(slot, 0).unix_ms())
        })
    }

    /// Records a write and its reply for the commit. `is_replayed`: the slot's temporary key copies already have it.
    pub(super) fn add_write(
        &mut self,
        slot: Slot,
        request: &[u8],
        reply: &[u8],
        is_replayed: bool,
    ) {
        let participant = self.by_slot.entry(slot).or_default();
        self.written_slots.extend((participant.write_count == 0).then_some(slot));
        self.write_bytes += size_of::<u32>() + request.len();
        push_argument(&mut participant.writes, request);
        participant.writes_digest =
            participant.writes_digest.wrapping_add(digest_of_write(request_digest(request), reply));
        (participant.write_count, participant.keeps_scratch_copy) =
            (participant.write_count + 1, true);
        if is_replayed {
            participant.writes_applied_to_copy =
                (participant.writes.len(), participant.write_count);
        }
    }

    /// Discards the trial run's pending writes, because it has exceeded a limit and must have no effect.
    pub(super) fn discard_writes(&mut self) {
        for slot in std::mem::take(&mut self.written_slots) {
            let participant = self.participant(slot);
            (participant.writes, participant.write_count, participant.writes_digest) =
                Default::default();
        }
    }

    /// Builds the `PREPARE` body for each slot that has writes or key hashes to validate, slots with writes first.
    pub(super) fn into_prepare_requests(mut self, mut read_sets: Queries) -> SlotPayloads {
        let mut slots = std::mem::take(&mut self.written_slots);
        slots.extend(read_sets.keys().filter(|slot| self.by_slot[slot].write_count == 0));
        let parts = slots.into_iter().map(|slot| {
            let mut head = Vec::new();
            self.execution_context(slot, 0).encode(&mut head);
            let own = self.by_slot.remove(&slot).expect("it was asked");
            let scratch = own.scratch_copy.map_or(0, |(number, _)| number);
            self.link.key_copy_leases().mark_in_commit_plan(scratch);
            head.extend([own.writes_digest, scratch].into_iter().flat_map(u64::to_le_bytes));
            let read_set = read_sets.remove(&slot).unwrap_or_default();
            (slot, call_of([PREPARE_PLAN_TAG, &head, &read_set, &own.writes]))
        });
        parts.collect()
    }

    /// Remembers the temporary key copy, if any, that `slot` keeps in order to send the rest of a large value.
    pub(super) fn track_remote_copy(&mut self, slot: Slot, scratch: Option<(u64, u32)>) {
        if let Some((number, _)) = scratch {
            self.link.key_copy_leases().begin(slot, number);
        }
        let participant = self.participant(slot);
        participant.scratch_copy = participant.scratch_copy.or(scratch);
    }

    /// Queries one slot's temporary key copies. Also returns their ID and request count, for follow-up queries.
    pub(super) fn query_remote_copy(
        &mut self,
        slot: Slot,
        queries: Vec<u8>,
    ) -> Outcome<(Vec<Response>, (u64, u32))> {
        let mut all = self.exchange(ReadSource::Scratch, Queries::from([(slot, queries)]))?;
        let QueryBatch { header, replies, .. } = all.pop().expect("one was asked");
        Ok((replies, (header.copy_id, header.request_count)))
    }

    pub(super) fn query(
        &mut self,
        target: ReadSource,
        queries: Queries,
    ) -> Outcome<Vec<(Slot, Vec<Response>)>> {
        Ok(self.exchange(target, queries)?.into_iter().map(|it| (it.slot, it.replies)).collect())
    }

    fn exchange(&mut self, target: ReadSource, queries: Queries) -> Outcome<Vec<QueryBatch>> {
        let mut all: Vec<_> =
            queries.into_iter().map(|(slot, it)| self.begin_batch(target, slot, it)).collect();
        let fragment_max = self.config.call_bytes_max.saturating_sub(ENVELOPE_BYTES).max(1);
        let mut open: Vec<_> = all.iter_mut().collect();
        while !open.is_empty() {
            let bodies = open.iter_mut().map(|it| it.next_request_body(fragment_max)).collect();
            for exchange in open.iter().filter(|it| it.keeps_scratch_copy()) {
                self.link.key_copy_leases().begin(exchange.slot, exchange.header.copy_id);
            }
            let sent_at = self.link.resume_context().now;
            let to_request =
                if target == ReadSource::LatestCommitted { Cue::Validate } else { Cue::Ask };
            let mut responses: Queries = self.round_trip(to_request(bodies))?.into_iter().collect();
            for exchange in open.iter().filter(|it| !it.keeps_scratch_copy()) {
                self.link.key_copy_leases().end(exchange.header.copy_id);
            }
            let interval = [sent_at, self.link.resume_context().now];
            for exchange in &mut open {
                let response = responses.remove(&exchange.slot).unwrap_or_default();
                let mut rest = &response[..];
                let Some(ReplyHeader { unix_ms, wall_offset_ms, work_max, work_used, reply_max }) =
                    ReplyHeader::decode(&mut rest)
                else {
                    self.is_stale = true;
                    return Err(STALE_RUN_ERROR);
                };
                meter::charge_bytes(work_used, response.len());
                self.limits.work_max = self.limits.work_max.min(work_max);
                self.limits.long_reply_max = self.limits.long_reply_max.min(to_usize(reply_max));
                let participant = self.participant(exchange.slot);
                participant.clock.get_or_insert(ClockSample { unix_ms, wall_offset_ms, interval });
                participant.last_response_ms = unix_ms;
                exchange.header.request_count += 1;
                if target == ReadSource::Scratch && participant.keeps_scratch_copy {
                    participant.scratch_copy =
                        Some((exchange.header.copy_id, exchange.header.request_count));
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

    /// Starts a batch of queries to one slot, preceded by any that bring the slot's temporary key copies up to date.
    fn begin_batch(&mut self, target: ReadSource, slot: Slot, mut queries: Vec<u8>) -> QueryBatch {
        self.last_key_copy_id = self.last_key_copy_id.wrapping_add(1);
        let (context, fresh) = (self.execution_context(slot, 0), (self.last_key_copy_id, 0));
        let (own, is_copy) = (self.participant(slot), target == ReadSource::Scratch);
        let (copy_id, request_count) = own.scratch_copy.take_if(|_| is_copy).unwrap_or(fresh);
        if is_copy {
            let (mut first, (bytes, count)) =
                (std::mem::take(&mut own.pending_key_loads), own.writes_applied_to_copy);
            if count < own.write_count {
                push_query(&mut first, &[REPLAY, &count.to_le_bytes(), &own.writes[bytes..]]);
                own.writes_applied_to_copy = (own.writes.len(), own.write_count);
            }
            queries.splice(..0, first);
        }
        let keep_copy = is_copy && own.keeps_scratch_copy;
        let header = QueryHeader { context, copy_id, request_count, keep_copy, has_more: false };
        QueryBatch { slot, header, queries, sent_bytes: 0, replies: Vec::new() }
    }

    /// Suspends the run while the gateway performs a round trip, and charges that to the work meter.
    pub(super) fn round_trip(&self, request: Cue) -> Outcome<SlotPayloads> {
        let cost = if self.has_ranges() { LOCKED_ROUND_TRIP_COST } else { ROUND_TRIP_INSTRUCTIONS };
        meter::charge(cost);
        work::check_limits(0)?;
        self.link.await_gateway(request)
    }
}

/// The queries for one slot and their replies. Long queries are split over several requests.
struct QueryBatch {
    slot: Slot,
    header: QueryHeader,
    queries: Vec<u8>,
    sent_bytes: usize,
    replies: Vec<Response>,
}

impl QueryBatch {
    /// Returns whether the current request asks the slot to keep the trial run's temporary key copies afterwards.
    const fn keeps_scratch_copy(&self) -> bool {
        self.header.keep_copy || self.header.has_more
    }

    fn next_request_body(&mut self, bytes_max: usize) -> (Slot, Vec<u8>) {
        let (start, mut body) = (self.sent_bytes, Vec::new());
        self.sent_bytes = self.queries.len().min(start + bytes_max);
        self.header.has_more = self.sent_bytes < self.queries.len();
        self.header.encode(&mut body);
        body.extend_from_slice(&self.queries[start..self.sent_bytes]);
        (self.slot, body)
    }
}

pub(super) fn push_query(queries: &mut Vec<u8>, words: &[&[u8]]) {
    push_argument(queries, &call_of(words));
}

pub(super) fn encode_query(words: &[&[u8]]) -> Vec<u8> {
    call_of([call_of(words)])
}

fn is_limit_error(response: &Response) -> bool {
    response.as_ref().is_err_and(Failure::is_limit_error)
}
