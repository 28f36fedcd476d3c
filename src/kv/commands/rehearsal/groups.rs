//! The slots that one run of a rehearsal has met: their clocks, their scratch copies, and what it has written there.

use std::collections::BTreeMap;

use sunstar_base::call::{call_of, push_argument};
use sunstar_base::{Slot, Time};
use sunstar_meter as meter;
use sunstar_store::encoding::content_hash;
use sunstar_txn::dating::SKEW_MAX_MS;
use sunstar_txn::rehearsal::{Bodies, Cue};

use super::format::{Header, PLAN, REPLAY, Reading, Response, digest_of_write, take_response};
use super::link::Link;
use super::setting::Setting;
use crate::api::limits::Limits;
use crate::calls::failure::Failure;
use crate::calls::memory::size;
use crate::calls::remote::digest_of;
use crate::calls::work;
use crate::commands::cross::prepared::ExecutionContext;

/// The instructions that a round counts as, so that an endless loop over new keys ends. Under a lock on all slots every
/// other client waits meanwhile, so there a round counts for more.
const ROUND_WORK: u64 = 200;
const LOCKED_ROUND_WORK: u64 = 2_000;

/// The most bytes of an `ASK` besides its queries.
const ENVELOPE_BYTES: usize = 160;

/// How many runs may be repeated for their date. A call that picks other keys each time would never get a date that suits.
const REDATED_RUNS: u32 = 2;

/// The failure that ends a run which has to be repeated.
pub(super) const STALE: Failure = Failure::Locked;

/// Queries for each of some slots.
pub(super) type Queries = BTreeMap<Slot, Vec<u8>>;

/// What a round's queries are about.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The slots as they are.
    Slots,
    /// The slots as they are, by replicas that are sure to be up to date.
    Latest,
    /// The slots' scratch copies, with all that the run has written.
    Copies,
}

pub(super) struct Groups {
    pub(super) link: Link,
    pub(super) setting: Setting,
    /// The participants by slot or, with ranges, by the first slot of each range.
    all: BTreeMap<Slot, Participant>,
    /// The slots that have writes, in the order of their first write.
    pub(super) writers: Vec<Slot>,
    /// The run's date, and the clock that others are compared with.
    date: Option<(u64, Clock)>,
    /// The bytes of all writes.
    pub(super) bytes: usize,
    /// What the groups allow a call.
    pub(super) limits: Limits,
    /// The number of the last scratch copy.
    scratches: u64,
    /// How many runs there were before this one.
    number: u32,
    /// A key has changed, a scratch copy is gone, or the date is too early.
    pub(super) is_stale: bool,
}

#[derive(Default)]
pub(super) struct Participant {
    clock: Option<Clock>,
    /// The date of the slot's latest receipt.
    read_at: u64,
    /// The writes, each as an argument; their count; and the sum of their digests.
    writes: Vec<u8>,
    pub(super) count: u64,
    digest: u64,
    /// The bytes and the count of the writes that the slot's scratch copy has already.
    replayed: (usize, u64),
    /// Queries that must precede the next ones, to fill the scratch copy.
    pub(super) loads: Vec<u8>,
    /// While the slot keeps a scratch copy: its number, and how many reads it has had.
    scratch: Option<(u64, u32)>,
    /// The scratch copy differs from the slot's keys, so it is kept to the end of the run.
    pub(super) is_kept: bool,
    /// How many values were staged in the slot.
    pub(super) staged: u32,
}

/// A slot's time, as its first receipt reported it.
#[derive(Clone, Copy)]
struct Clock {
    date: u64,
    date_ahead_ms: i64,
    /// The gateway's time before and after that round.
    between: [Time; 2],
}

impl Clock {
    /// Whether the two clocks may be as close as a transaction allows.
    fn agrees_with(self, other: Self) -> bool {
        let bounds = |it: Self| it.between.map(|at| i128::from(it.date) - i128::from(at.0 / 1_000));
        let ([most, least], [other_most, other_least]) = (bounds(self), bounds(other));
        (least - other_most).max(other_least - most) <= SKEW_MAX_MS.into()
    }
}

impl Groups {
    /// The slots of a new run. `number`: how many runs there were before.
    pub(super) fn new(link: Link, setting: Setting, number: u32) -> Self {
        let scratches = content_hash::of_words(setting.nonce, &[number.into()]);
        let (all, writers, date, bytes, is_stale) = Default::default();
        let limits = Limits { work_max: u64::MAX, ..Limits::STANDARD };
        Self { link, setting, all, writers, date, bytes, limits, scratches, number, is_stale }
    }

    pub(super) const fn has_ranges(&self) -> bool {
        self.setting.ranges.is_some()
    }

    /// The slot that is asked about this one: the slot itself, or the first of its range.
    pub(super) fn first_of(&self, slot: Slot) -> Slot {
        self.setting.ranges.as_ref().map_or(slot, |ranges| ranges.first_of(slot))
    }

    pub(super) fn slot_of(&self, key: &[u8]) -> Slot {
        self.first_of(Slot::of_key(key))
    }

    pub(super) fn participant(&mut self, slot: Slot) -> &mut Participant {
        self.all.entry(slot).or_default()
    }

    /// Fixes the run's date. No slot that was asked so far has been read at a later date, unless its clock is wrong.
    pub(super) fn choose_date(&mut self) -> u64 {
        let clocks = || self.all.values().filter_map(|it| it.clock);
        let first = self.all.get(&self.setting.home).and_then(|it| it.clock).or(clocks().next());
        let first = first.expect("a slot was asked");
        let dates = clocks().filter(|it| it.agrees_with(first)).map(|it| it.date);
        self.date.insert((dates.max().unwrap_or(first.date), first)).0
    }

    pub(super) fn date(&self) -> u64 {
        self.date.map_or(0, |(date, _)| date)
    }

    /// The context of commands in a slot whose time is `offset` milliseconds ahead of that of `slot`.
    pub(super) fn context(&self, slot: Slot, offset: i64) -> ExecutionContext {
        let own = self.all.get(&slot).and_then(|it| it.clock);
        let (date, ahead) = own.zip(self.date).map_or((0, 0), |(own, (date, first))| {
            (if own.agrees_with(first) { date } else { own.date }, own.date_ahead_ms - offset)
        });
        // Each slot numbers its writes from 0, so with one seed all slots would draw the same numbers.
        let seed = content_hash::of_words(0, &[self.setting.nonce, slot.number().into()]);
        ExecutionContext::at(date, ahead, seed, self.setting.string_max as u64)
    }

    /// By how many milliseconds the last read of a slot came after the run's date. 0 if no later run would mend that, or
    /// if nobody can have written meanwhile.
    pub(super) fn lateness(&self, slot: Slot) -> u64 {
        if self.date.is_none() || self.has_ranges() || self.number >= REDATED_RUNS {
            return 0;
        }
        self.all.get(&slot).map_or(0, |it| it.read_at.saturating_sub(self.context(slot, 0).date()))
    }

    /// Adds a write with its reply. `is_replayed`: the slot's scratch copy has it already.
    pub(super) fn record(&mut self, slot: Slot, request: &[u8], reply: &[u8], is_replayed: bool) {
        let own = self.all.entry(slot).or_default();
        self.writers.extend((own.count == 0).then_some(slot));
        self.bytes += size_of::<u32>() + request.len();
        push_argument(&mut own.writes, request);
        own.digest = own.digest.wrapping_add(digest_of_write(digest_of(request), reply));
        (own.count, own.is_kept) = (own.count + 1, true);
        if is_replayed {
            own.replayed = (own.writes.len(), own.count);
        }
    }

    /// Drops the writes, because the run has met a limit and must have no effect.
    pub(super) fn forget_writes(&mut self) {
        for slot in std::mem::take(&mut self.writers) {
            let own = self.participant(slot);
            (own.writes, own.count, own.digest) = Default::default();
        }
    }

    /// The body of `PREPARE` for each slot that has these signs or writes, the writers first.
    pub(super) fn into_parts(mut self, mut signs: Queries) -> Bodies {
        let mut slots = std::mem::take(&mut self.writers);
        slots.extend(signs.keys().filter(|slot| self.all[slot].count == 0));
        let parts = slots.into_iter().map(|slot| {
            let mut head = Vec::new();
            self.context(slot, 0).write(&mut head);
            let own = self.all.remove(&slot).expect("it was asked");
            let scratch = own.scratch.map_or(0, |(number, _)| number);
            self.link.leases().plan(scratch);
            head.extend([own.digest, scratch].into_iter().flat_map(u64::to_le_bytes));
            (slot, call_of([PLAN, &head, &signs.remove(&slot).unwrap_or_default(), &own.writes]))
        });
        parts.collect()
    }

    /// Records the scratch copy that the slot keeps for the rest of a value, if it keeps one.
    pub(super) fn go_on_with(&mut self, slot: Slot, scratch: Option<(u64, u32)>) {
        if let Some((number, _)) = scratch {
            self.link.leases().begin(slot, number);
        }
        let own = self.participant(slot);
        own.scratch = own.scratch.or(scratch);
    }

    /// Queries one slot's scratch copy. Also returns the copy's number and count of reads, in case the slot has kept it.
    pub(super) fn ask_copy(
        &mut self,
        slot: Slot,
        queries: Vec<u8>,
    ) -> Result<(Vec<Response>, (u64, u32)), Failure> {
        let mut all = self.exchange(Target::Copies, Queries::from([(slot, queries)]))?;
        let Exchange { header, replies, .. } = all.pop().expect("one was asked");
        Ok((replies, (header.scratch, header.reads)))
    }

    /// Queries slots, and returns the replies of each.
    pub(super) fn ask(
        &mut self,
        target: Target,
        queries: Queries,
    ) -> Result<Vec<(Slot, Vec<Response>)>, Failure> {
        Ok(self.exchange(target, queries)?.into_iter().map(|it| (it.slot, it.replies)).collect())
    }

    fn exchange(&mut self, target: Target, queries: Queries) -> Result<Vec<Exchange>, Failure> {
        let mut all: Vec<_> = queries.into_iter().map(|it| self.begin(target, it)).collect();
        let fragment_max = self.setting.call_max.saturating_sub(ENVELOPE_BYTES).max(1);
        let mut open: Vec<_> = all.iter_mut().collect();
        while !open.is_empty() {
            let bodies = open.iter_mut().map(|it| it.next_body(fragment_max)).collect();
            for exchange in open.iter().filter(|it| it.is_leased()) {
                self.link.leases().begin(exchange.slot, exchange.header.scratch);
            }
            let sent_at = self.link.situation().now;
            let cue = if target == Target::Latest { Cue::Validate } else { Cue::Ask };
            let mut receipts: Queries = self.wait(cue(bodies))?.into_iter().collect();
            for exchange in open.iter().filter(|it| !it.is_leased()) {
                self.link.leases().end(exchange.header.scratch);
            }
            let between = [sent_at, self.link.situation().now];
            for exchange in &mut open {
                let receipt = receipts.remove(&exchange.slot).unwrap_or_default();
                let mut rest = &receipt[..];
                let Some(Reading { date, date_ahead_ms, work_max, work, reply_max }) =
                    Reading::take(&mut rest)
                else {
                    self.is_stale = true;
                    return Err(STALE);
                };
                meter::charge_bytes(work, receipt.len());
                self.limits.work_max = self.limits.work_max.min(work_max);
                self.limits.long_reply_max = self.limits.long_reply_max.min(size(reply_max));
                let own = self.participant(exchange.slot);
                own.clock.get_or_insert(Clock { date, date_ahead_ms, between });
                own.read_at = date;
                exchange.header.reads += 1;
                if target == Target::Copies && own.is_kept {
                    own.scratch = Some((exchange.header.scratch, exchange.header.reads));
                }
                exchange.replies.extend(std::iter::from_fn(|| take_response(&mut rest)));
                if let Some(Err(failure)) = exchange.replies.last().filter(|it| is_limit(it)) {
                    return Err(failure.clone());
                }
            }
            open.retain(|it| it.header.has_more);
        }
        Ok(all)
    }

    /// Begins the exchange with one slot. What its scratch copy lacks is put before the queries.
    fn begin(&mut self, target: Target, (slot, mut queries): (Slot, Vec<u8>)) -> Exchange {
        self.scratches = self.scratches.wrapping_add(1);
        let (context, fresh) = (self.context(slot, 0), (self.scratches, 0));
        let (own, is_copy) = (self.participant(slot), target == Target::Copies);
        let (scratch, reads) = own.scratch.take_if(|_| is_copy).unwrap_or(fresh);
        if is_copy {
            let (mut first, (bytes, count)) = (std::mem::take(&mut own.loads), own.replayed);
            if count < own.count {
                push_query(&mut first, &[REPLAY, &count.to_le_bytes(), &own.writes[bytes..]]);
                own.replayed = (own.writes.len(), own.count);
            }
            queries.splice(..0, first);
        }
        let is_kept = is_copy && own.is_kept;
        let header = Header { context, scratch, reads, is_kept, has_more: false };
        Exchange { slot, header, queries, sent: 0, replies: Vec::new() }
    }

    /// Lets the gateway do a round, which counts as work.
    pub(super) fn wait(&self, cue: Cue) -> Result<Bodies, Failure> {
        meter::charge(if self.has_ranges() { LOCKED_ROUND_WORK } else { ROUND_WORK });
        work::check(0)?;
        self.link.wait(cue)
    }
}

/// The queries for one slot, which take several reads if they are long.
struct Exchange {
    slot: Slot,
    header: Header,
    queries: Vec<u8>,
    sent: usize,
    replies: Vec<Response>,
}

impl Exchange {
    /// Whether the slot is told to keep its scratch copy after the current read.
    const fn is_leased(&self) -> bool {
        self.header.is_kept || self.header.has_more
    }

    fn next_body(&mut self, bytes_max: usize) -> (Slot, Vec<u8>) {
        let (start, mut body) = (self.sent, Vec::new());
        self.sent = self.queries.len().min(start + bytes_max);
        self.header.has_more = self.sent < self.queries.len();
        self.header.write(&mut body);
        body.extend_from_slice(&self.queries[start..self.sent]);
        (self.slot, body)
    }
}

pub(super) fn push_query(queries: &mut Vec<u8>, words: &[&[u8]]) {
    push_argument(queries, &call_of(words));
}

pub(super) fn query(words: &[&[u8]]) -> Vec<u8> {
    call_of([call_of(words)])
}

fn is_limit(response: &Response) -> bool {
    response.as_ref().is_err_and(Failure::is_limit)
}
