//! The slots that take part in one trial run: their clocks, their scratch copies, and the run's writes to them.

use std::collections::BTreeMap;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::{Slot, Time};
use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;
use sunstar_txn::dating::SKEW_MAX_MS;
use sunstar_txn::rehearsal::{Cue, SlotPayloads};

use super::config::TrialRunConfig;
use super::format::{
    PLAN, QueryHeader, REPLAY, ReplyHeader, Response, digest_of_write, take_response,
};
use super::link::GatewayLink;
use crate::api::limits::Limits;
use crate::calls::failure::Failure;
use crate::calls::memory::to_usize;
use crate::calls::remote::digest_of;
use crate::calls::work;
use crate::commands::cross::prepared::ExecutionContext;

/// The instructions charged per round trip, which ends infinite loops over new keys. The charge is higher while all
/// slots are locked, because every other client is waiting.
const ROUND_TRIP_COST: u64 = 200;
const LOCKED_ROUND_TRIP_COST: u64 = 2_000;

/// The maximum size of an `ASK` request excluding its queries.
const ENVELOPE_BYTES: usize = 160;

/// The limit on retries for a stale timestamp. A call that picks different keys each time could retry forever.
const TIMESTAMP_RETRIES_MAX: u32 = 2;

/// The failure that aborts a gateway's trial run so that it is retried.
pub(super) const STALE_RUN_ERROR: Failure = Failure::Locked;

/// Encoded queries by target slot.
pub(super) type Queries = BTreeMap<Slot, Vec<u8>>;

/// The data that a batch of queries reads: the slots' committed keys, or the trial run's scratch copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadView {
    Committed,
    /// The slots' committed data, read from replicas that are guaranteed to be up to date.
    LatestCommitted,
    /// The slots' scratch copies, which include the run's uncommitted writes.
    Scratch,
}

pub(super) struct Participants {
    pub(super) link: GatewayLink,
    pub(super) config: TrialRunConfig,
    /// The participants by slot or, with ranges, by the first slot of each range.
    by_slot: BTreeMap<Slot, Participant>,
    /// The slots that have writes, in the order of their first write.
    pub(super) written_slots: Vec<Slot>,
    /// The run's timestamp, and the reference clock against which other slots' clocks are compared.
    timestamp: Option<(u64, ClockSample)>,
    pub(super) write_bytes: usize,
    /// The strictest per-call limits that the groups have reported.
    pub(super) limits: Limits,
    /// The ID of the most recently allocated scratch copy.
    last_copy_id: u64,
    retries: u32,
    /// Whether the run must be retried: a key has changed, a scratch copy was lost, or the timestamp is too early.
    pub(super) is_stale: bool,
}

#[derive(Default)]
pub(super) struct Participant {
    clock: Option<ClockSample>,
    /// The slot's wall-clock time in its latest response.
    read_at: u64,
    /// The writes as length-prefixed arguments, their count, and the sum of their digests.
    writes: Vec<u8>,
    pub(super) write_count: u64,
    writes_digest: u64,
    /// The total size and count of the writes already applied to the slot's scratch copy.
    replayed_writes: (usize, u64),
    /// Queries that load keys into the scratch copy, to be sent before the next request's own queries.
    pub(super) pending_loads: Vec<u8>,
    /// The ID and request count of the scratch copy that the slot is keeping, if any.
    scratch_copy: Option<(u64, u32)>,
    /// Whether the scratch copy differs from the slot's real keys, and so must be kept until the run ends.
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
        let last_copy_id = content_hash::of_words(config.nonce, &[retries.into()]);
        Self {
            link,
            config,
            by_slot: BTreeMap::new(),
            written_slots: Vec::new(),
            timestamp: None,
            write_bytes: 0,
            limits: Limits { work_max: u64::MAX, ..Limits::STANDARD },
            last_copy_id,
            retries,
            is_stale: false,
        }
    }

    pub(super) const fn has_ranges(&self) -> bool {
        self.config.slot_ranges.is_some()
    }

    /// Returns the slot that receives queries about `slot`: itself, or the first slot of its locked range.
    pub(super) fn query_slot(&self, slot: Slot) -> Slot {
        self.config.slot_ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot))
    }

    pub(super) fn slot_of(&self, key: &[u8]) -> Slot {
        self.query_slot(Slot::of_key(key))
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
    pub(super) fn context(&self, slot: Slot, offset: i64) -> ExecutionContext {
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

    /// Returns how many milliseconds after the run's timestamp `slot` was last read. 0 if a retry would not help, or if
    /// locks rule out concurrent writes.
    pub(super) fn read_lag_ms(&self, slot: Slot) -> u64 {
        if self.timestamp.is_none() || self.has_ranges() || self.retries >= TIMESTAMP_RETRIES_MAX {
            return 0;
        }
        let participant = self.by_slot.get(&slot);
        participant.map_or(0, |it| it.read_at.saturating_sub(self.context(slot, 0).unix_ms()))
    }

    /// Records a write and its reply. `is_replayed`: the write was already applied to the slot's scratch copy.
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
            participant.writes_digest.wrapping_add(digest_of_write(digest_of(request), reply));
        (participant.write_count, participant.keeps_scratch_copy) =
            (participant.write_count + 1, true);
        if is_replayed {
            participant.replayed_writes = (participant.writes.len(), participant.write_count);
        }
    }

    /// Discards the writes, because the run has exceeded a limit and must have no effect.
    pub(super) fn discard_writes(&mut self) {
        for slot in std::mem::take(&mut self.written_slots) {
            let participant = self.participant(slot);
            (participant.writes, participant.write_count, participant.writes_digest) =
                Default::default();
        }
    }

    /// Builds the `PREPARE` body for each slot that has writes or key hashes to validate, slots with writes first.
    pub(super) fn into_prepare_bodies(mut self, mut read_sets: Queries) -> SlotPayloads {
        let mut slots = std::mem::take(&mut self.written_slots);
        slots.extend(read_sets.keys().filter(|slot| self.by_slot[slot].write_count == 0));
        let parts = slots.into_iter().map(|slot| {
            let mut head = Vec::new();
            self.context(slot, 0).encode(&mut head);
            let own = self.by_slot.remove(&slot).expect("it was asked");
            let scratch = own.scratch_copy.map_or(0, |(number, _)| number);
            self.link.leases().mark_in_commit_plan(scratch);
            head.extend([own.writes_digest, scratch].into_iter().flat_map(u64::to_le_bytes));
            let read_set = read_sets.remove(&slot).unwrap_or_default();
            (slot, call_of([PLAN, &head, &read_set, &own.writes]))
        });
        parts.collect()
    }

    /// Remembers the scratch copy, if any, that `slot` has kept in order to serve the remaining parts of a value.
    pub(super) fn retain_scratch(&mut self, slot: Slot, scratch: Option<(u64, u32)>) {
        if let Some((number, _)) = scratch {
            self.link.leases().begin(slot, number);
        }
        let participant = self.participant(slot);
        participant.scratch_copy = participant.scratch_copy.or(scratch);
    }

    /// Queries one slot's scratch copy. Also returns the copy's ID and request count, which follow-up queries need.
    pub(super) fn query_scratch(
        &mut self,
        slot: Slot,
        queries: Vec<u8>,
    ) -> Result<(Vec<Response>, (u64, u32)), Failure> {
        let mut all = self.exchange(ReadView::Scratch, Queries::from([(slot, queries)]))?;
        let QueryBatch { header, replies, .. } = all.pop().expect("one was asked");
        Ok((replies, (header.copy_id, header.request_count)))
    }

    pub(super) fn query(
        &mut self,
        target: ReadView,
        queries: Queries,
    ) -> Result<Vec<(Slot, Vec<Response>)>, Failure> {
        Ok(self.exchange(target, queries)?.into_iter().map(|it| (it.slot, it.replies)).collect())
    }

    fn exchange(&mut self, target: ReadView, queries: Queries) -> Result<Vec<QueryBatch>, Failure> {
        let mut all: Vec<_> = queries.into_iter().map(|it| self.begin_batch(target, it)).collect();
        let fragment_max = self.config.call_bytes_max.saturating_sub(ENVELOPE_BYTES).max(1);
        let mut open: Vec<_> = all.iter_mut().collect();
        while !open.is_empty() {
            let bodies = open.iter_mut().map(|it| it.next_request_body(fragment_max)).collect();
            for exchange in open.iter().filter(|it| it.keeps_scratch_copy()) {
                self.link.leases().begin(exchange.slot, exchange.header.copy_id);
            }
            let sent_at = self.link.context().now;
            let to_request =
                if target == ReadView::LatestCommitted { Cue::Validate } else { Cue::Ask };
            let mut responses: Queries = self.round_trip(to_request(bodies))?.into_iter().collect();
            for exchange in open.iter().filter(|it| !it.keeps_scratch_copy()) {
                self.link.leases().end(exchange.header.copy_id);
            }
            let interval = [sent_at, self.link.context().now];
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
                participant.read_at = unix_ms;
                exchange.header.request_count += 1;
                if target == ReadView::Scratch && participant.keeps_scratch_copy {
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

    /// Starts the exchange with one slot, prepending the loads and writes that its scratch copy lacks.
    fn begin_batch(
        &mut self,
        target: ReadView,
        (slot, mut queries): (Slot, Vec<u8>),
    ) -> QueryBatch {
        self.last_copy_id = self.last_copy_id.wrapping_add(1);
        let (context, fresh) = (self.context(slot, 0), (self.last_copy_id, 0));
        let (own, is_copy) = (self.participant(slot), target == ReadView::Scratch);
        let (copy_id, request_count) = own.scratch_copy.take_if(|_| is_copy).unwrap_or(fresh);
        if is_copy {
            let (mut first, (bytes, count)) =
                (std::mem::take(&mut own.pending_loads), own.replayed_writes);
            if count < own.write_count {
                push_query(&mut first, &[REPLAY, &count.to_le_bytes(), &own.writes[bytes..]]);
                own.replayed_writes = (own.writes.len(), own.write_count);
            }
            queries.splice(..0, first);
        }
        let keep_copy = is_copy && own.keeps_scratch_copy;
        let header = QueryHeader { context, copy_id, request_count, keep_copy, has_more: false };
        QueryBatch { slot, header, queries, sent_bytes: 0, replies: Vec::new() }
    }

    /// Suspends the run while the gateway performs a round trip, and charges that to the work meter.
    pub(super) fn round_trip(&self, request: Cue) -> Result<SlotPayloads, Failure> {
        meter::charge(if self.has_ranges() { LOCKED_ROUND_TRIP_COST } else { ROUND_TRIP_COST });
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
    /// Returns whether the slot is told to keep its scratch copy after the current request.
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
    response.as_ref().is_err_and(Failure::is_limit)
}
