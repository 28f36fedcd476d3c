//! `SCAN`, `KEYS`, `RANDOMKEY`, `DBSIZE`, `FLUSHALL`, `FLUSHDB`: commands on the keys of all slots that this node
//! answers for (`node/listing.rs`), and `CLUSTER COUNTKEYSINSLOT` and `GETKEYSINSLOT`.
//!
//! Slot ranges are read in order, each from the group that serves it at that time. `SlotRangeReadAhead` overlaps the reads.
//!
//! A `SCAN` cursor holds the slot in its lower 14 bits, and the position within the slot above them. Unless the scan covers all
//! slots, its highest bits are a *tag* of those that it covers. The server keeps no state for it.

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_commands::Id;
use sunstar_wire::resp::{Reader, Token};

use crate::connection::Connection;
use crate::context::Context;
use crate::gateway::Gateway;
use crate::node::{ALL_SLOTS, SlotRanges, first_slot_from};
use crate::plan::{ExecReply, OwnedCommand, StepId, Steps, Traits};
use crate::protocol::{
    Args, BAD_REPLY, CallResult, Failure, Handled, PartialExecution, Refusal, Rope, SharedBytes,
    StepResult, Verdict,
};
use crate::routing::{MultiStepJob, NO_READ_AHEAD_TAG, ReadAheadWindow, SlotRangeReadAhead};

/// The number of low bits of a cursor that hold the slot.
const CURSOR_SLOT_BITS: u32 = SLOT_COUNT.trailing_zeros();

/// The bits of a cursor that hold its tag. Cursors stay below 2^53, because some libraries keep them in doubles. A position of
/// 2^24 or more spoils the tag, which only makes the scan start over without one.
const CURSOR_TAG_MASK: u64 = ((1 << 15) - 1) << 38;

/// The highest bit of every tag. No position reaches it.
const CURSOR_TAG_MARK: u64 = 1 << 52;

const READ_ONLY_ERROR: &str = "READONLY You can't write against a read only replica.";

const _: () = assert!(SLOT_COUNT.is_power_of_two(), "slots fill their bits");

/// The maximum bytes of keys that `KEYS` collects while the pool's long part is exhausted.
const LOW_MEMORY_KEYS_BYTES_MAX: usize = 1 << 20;

/// The maximum number of calls to groups that one `SCAN` makes if keys are sparse.
const SCAN_CALLS_MAX: usize = 16;

/// The number of slot ranges that `KEYS` reads ahead. Each response may be half a MiB.
const KEYS_READ_AHEAD_RANGES: ReadAheadWindow = ReadAheadWindow::FixedRangeCount(32);

/// A group's reply to `SCANSLOTS` or `COUNTSLOTS`.
struct ScanPage {
    /// The slot to continue with, or `SLOT_COUNT` at the end.
    next_slot: u16,
    /// In a `SCANSLOTS` reply, where to resume within `next_slot`. In a `COUNTSLOTS` reply, the number of keys.
    cursor_or_count: i64,
    /// The number of keys or slots that are encoded in `items`.
    item_count: usize,
    items: SharedBytes,
}

impl ScanPage {
    fn read(reply: &SharedBytes) -> Result<Self, Failure> {
        use Token::{Array, Integer};
        let mut reader = Reader::new(reply);
        let [Ok(Array(3)), Ok(Integer(next)), Ok(Integer(cursor_or_count)), Ok(Array(item_count))] =
            [(); 4].map(|()| reader.token())
        else {
            return Err(BAD_REPLY);
        };
        let items = reply.slice(reader.position()..reply.len());
        let next_slot = u16::try_from(next).unwrap_or(SLOT_COUNT);
        Ok(Self { next_slot, cursor_or_count, item_count, items })
    }

    /// Returns the non-empty slots that a group has listed in its reply to a key count (`COUNTSLOTS`).
    fn slots(&self) -> Result<Vec<Slot>, Failure> {
        let mut reader = Reader::new(&self.items);
        let slots = (0..self.item_count).map(|_| match reader.token() {
            Ok(Token::Integer(number)) => slot_from_number(number),
            _ => None,
        });
        slots.collect::<Option<_>>().ok_or(BAD_REPLY)
    }
}

impl Steps<'_> {
    /// Sends `COUNTSLOTS`, which counts the keys in `slots` from `from` on, and lists up to `listed` non-empty slots.
    fn count_keys_from(&mut self, slots: &SlotRanges, from: u16, listed: u16) {
        if let Some(slot) = first_slot_from(slots, from) {
            let tag = self.database.into();
            self.queue_read(StepId { slot, tag }, ["COUNTSLOTS", &listed.to_string()]);
        }
    }

    /// Requests keys of `slots`, starting at this slot and cursor.
    fn scan_keys_from(&mut self, slots: &SlotRanges, from: u16, cursor: i64, words: &[Vec<u8>]) {
        let Some(slot) = first_slot_from(slots, from) else { return };
        let cursor = if slot.number() == from { cursor } else { 0 };
        let tag = if cursor == 0 { 0 } else { NO_READ_AHEAD_TAG };
        let (name, cursor) = (b"SCANSLOTS".to_vec(), cursor.to_string().into_bytes());
        self.queue_read(StepId { slot, tag }, [name, cursor].iter().chain(words));
    }
}

/// Returns the slots that a command on the whole keyspace covers for this client.
fn served_slots(cx: &Context, state: &Connection) -> Rc<SlotRanges> {
    if state.mode().proxies() { ALL_SLOTS.into() } else { cx.listing.own_slots.clone() }
}

/// Like [`served_slots`], but fails once if the client's map may be so old that it would miss keys, or count them twice.
fn checked_slots(cx: &Context, state: &mut Connection) -> Result<Rc<SlotRanges>, String> {
    let known = std::mem::replace(&mut state.client.listing_version, cx.listing.version);
    if known == cx.listing.version || state.mode().proxies() {
        return Ok(served_slots(cx, state));
    }
    // After `CLUSTERDOWN`, redis-py fetches the map and retries. GLIDE does so for a scan, but repeats other commands with its old
    // map, which would hide the error. No library may retry a transaction that has run.
    let refreshes = state.command().id == Id::SCAN || state.client.library.starts_with(b"redis-py");
    let class = if refreshes && !state.multi.is_in_exec { "CLUSTERDOWN" } else { "ERR" };
    Err(format!("{class} The slots of this node have changed: refresh the slot map and try again"))
}

/// Returns the tag of a scan over `slots`: 0 for all slots, and otherwise a hash.
fn cursor_tag(slots: &SlotRanges) -> u64 {
    let bounds = slots.iter().copied().flat_map(<[u16; 2]>::from);
    let hash = bounds.fold(1, |hash: u64, bound| {
        (hash.rotate_left(23) ^ u64::from(bound)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    if slots == ALL_SLOTS { 0 } else { hash & CURSOR_TAG_MASK | CURSOR_TAG_MARK }
}

/// Returns the slots that a `SCAN` covers, and the cursor with which it goes on.
///
/// If the node's slots change during a scan, no node can know which keys the client has got from the others. `SCAN` may repeat a
/// key but must miss none, so the scan then starts over, and covers all slots.
fn resume_scan(
    cx: &Context,
    state: &mut Connection,
    cursor: u64,
) -> Result<(Rc<SlotRanges>, u64), String> {
    let (slots, tag) = (served_slots(cx, state), cursor & CURSOR_TAG_MASK);
    Ok(if cursor == 0 {
        (checked_slots(cx, state)?, 0)
    } else if tag & CURSOR_TAG_MARK == 0 || state.mode().proxies() {
        (ALL_SLOTS.into(), cursor)
    } else if tag == cursor_tag(&slots) && state.client.listing_version == cx.listing.version {
        (slots, cursor ^ tag)
    } else {
        (ALL_SLOTS.into(), 0)
    })
}

pub(super) fn scan(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let cursor = sunstar_commands::cursor::parse_strict(args.at(1)).ok_or("ERR invalid cursor")?;
    let (slots, cursor) = resume_scan(&gateway.cx, state, cursor)?;
    let slot = u16::try_from(cursor % u64::from(SLOT_COUNT)).expect("less than there are slots");
    // A cursor that this server never returned may have any bits set.
    let position = (cursor >> CURSOR_SLOT_BITS & u64::from(u32::MAX)).cast_signed();
    let words: Vec<Vec<u8>> = args.iter_from(2).map(<[u8]>::to_vec).collect();
    let count = (2..args.len()).find(|&at| args.is_word(at, "count"));
    let count = count.and_then(|at| args.integer(at + 1).ok()).unwrap_or(10);
    let count_hint = Some(usize::try_from(count).unwrap_or(0));
    let job = Scan { slots: slots.clone(), options: words.clone(), count_hint, ..Scan::default() };
    let start = |steps: &mut Steps<'_>| steps.scan_keys_from(&slots, slot, position, &words);
    Ok(gateway.router.begin_keyspace_command(&mut gateway.cx, state, args, job, start))
}

pub(super) fn keys(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let slots = checked_slots(&gateway.cx, state)?;
    let words = [&b"COUNT"[..], b"10000", b"MATCH", args.at(1)].map(<[u8]>::to_vec);
    let scan = Scan { slots: slots.clone(), options: words.to_vec(), ..Scan::default() };
    let job = SlotRangeReadAhead::new(scan, KEYS_READ_AHEAD_RANGES);
    let start = |steps: &mut Steps<'_>| steps.scan_keys_from(&slots, 0, 0, &words);
    Ok(gateway.router.begin_keyspace_command(&mut gateway.cx, state, args, job, start))
}

/// A `SCAN` or `KEYS` in flight.
#[derive(Debug, Default)]
struct Scan {
    slots: Rc<SlotRanges>,
    options: Vec<Vec<u8>>,
    /// Roughly how many keys a `SCAN` wants (`COUNT`); `None` for `KEYS`, which goes on to the end.
    count_hint: Option<usize>,
    call_count: usize,
    /// The cursor to return; 0 when the scan is complete.
    cursor: i64,
    /// The number of keys found so far, which are encoded in `keys`.
    key_count: usize,
    keys: Rope,
}

impl MultiStepJob for Scan {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let page = ScanPage::read(&outcome?)?;
        let is_over_budget =
            steps.free_memory_bytes == 0 && self.keys.len() > LOW_MEMORY_KEYS_BYTES_MAX;
        if self.count_hint.is_none() && is_over_budget {
            return Err(Refusal::OverMemoryBudget.into());
        }
        self.call_count += 1;
        self.key_count += page.item_count;
        self.keys.push(page.items);
        let next = first_slot_from(&self.slots, page.next_slot);
        let cursor =
            if next.map(Slot::number) == Some(page.next_slot) { page.cursor_or_count } else { 0 };
        let tag = cursor_tag(&self.slots).cast_signed();
        self.cursor =
            next.map_or(0, |next| tag ^ (cursor << CURSOR_SLOT_BITS | i64::from(next.number())));
        // `COUNT` bounds the work, as in Redis. So a `SCAN` goes on only if the group has run out of slots, not if its page is full.
        let range_end = steps.next_range_start(step.slot).map_or(SLOT_COUNT, Slot::number);
        let may_go_on = page.next_slot >= range_end && self.call_count < SCAN_CALLS_MAX;
        let needs_more = |wanted| may_go_on && self.key_count < wanted;
        if self.count_hint.is_none_or(needs_more) {
            steps.scan_keys_from(&self.slots, page.next_slot, cursor, &self.options);
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        let cursor = self.cursor.to_string();
        let head = self.count_hint.map(|_| format!("*2\r\n${}\r\n{cursor}\r\n", cursor.len()));
        let head = format!("{}*{}\r\n", head.unwrap_or_default(), self.key_count);
        let mut reply = Rope::from(head.into_bytes());
        reply.append(&self.keys);
        Some(ExecReply::Reply(reply))
    }
}

pub(super) fn db_size(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let slots = checked_slots(&gateway.cx, state)?;
    let count = DbSize { slots: slots.clone(), key_count: 0 };
    let job = SlotRangeReadAhead::new(count, ReadAheadWindow::AllSlotRanges);
    let start = |steps: &mut Steps<'_>| steps.count_keys_from(&slots, 0, 0);
    Ok(gateway.router.begin_keyspace_command(&mut gateway.cx, state, args, job, start))
}

/// A `DBSIZE` in flight, with the number of keys so far.
#[derive(Debug)]
struct DbSize {
    slots: Rc<SlotRanges>,
    key_count: i64,
}

impl MultiStepJob for DbSize {
    fn take(&mut self, _: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let page = ScanPage::read(&outcome?)?;
        self.key_count += page.cursor_or_count;
        steps.count_keys_from(&self.slots, page.next_slot, 0);
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        Some(ExecReply::from_resp3(format!(":{}\r\n", self.key_count)))
    }
}

pub(super) fn random_key(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let (drawn, starts) = (gateway.cx.random.u16(..SLOT_COUNT), &gateway.cx.range_starts);
    let earlier = &starts[..starts.partition_point(|it| it.number() <= drawn)];
    let start_slot = earlier.last().map_or(0, |it| it.number());
    let random_seed = gateway.cx.random.u32(..);
    let slots = served_slots(&gateway.cx, state);
    let search =
        RandomKey { slots: slots.clone(), start_slot, random_seed, has_wrapped: false, key: None };
    let job = SlotRangeReadAhead::new(search, ReadAheadWindow::Growing);
    gateway.router.begin_keyspace_command(&mut gateway.cx, state, args, job, |steps| {
        // Wrap around to slot 0 if this node serves no slot at or after `start_slot`.
        if let Some(slot) = first_slot_from(&slots, start_slot).or(first_slot_from(&slots, 0)) {
            let step = StepId { slot, tag: NO_READ_AHEAD_TAG };
            steps.queue_read(step, ["RANDOMSLOT", &random_seed.to_string(), "ONWARD"]);
        }
    })
}

/// A `RANDOMKEY` in flight. It picks among the keys of a random slot's range, or else takes the next slot that has any.
///
/// So ranges weigh by their slots. Weighing them by their keys would take a call to every group.
#[derive(Debug)]
struct RandomKey {
    slots: Rc<SlotRanges>,
    start_slot: u16,
    random_seed: u32,
    /// The search has wrapped around from the last slot to the first.
    has_wrapped: bool,
    key: Option<SharedBytes>,
}

impl RandomKey {
    /// Continues the search at slot `next`, wrapping around until it reaches the starting slot.
    fn search_from(&mut self, next: u16, steps: &mut Steps<'_>) {
        if !self.has_wrapped && first_slot_from(&self.slots, next).is_none() {
            self.has_wrapped = true;
            steps.count_keys_from(&self.slots, 0, 1);
        } else if !self.has_wrapped || next < self.start_slot {
            steps.count_keys_from(&self.slots, next, 1);
        }
    }
}

impl MultiStepJob for RandomKey {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let reply = outcome?;
        match Reader::new(&reply).token() {
            Ok(Token::Null) => self.search_from(step.slot.number() + 1, steps),
            Ok(Token::Bulk(_)) => self.key = Some(reply),
            _ => {
                let (page, number) = (ScanPage::read(&reply)?, self.random_seed.to_string());
                match page.slots()?.first() {
                    Some(&slot) => {
                        let step = StepId { slot, tag: NO_READ_AHEAD_TAG };
                        steps.queue_read(step, ["RANDOMSLOT", &number]);
                    }
                    None => self.search_from(page.next_slot, steps),
                }
            }
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        let reply = self.key.take().map(|key| ExecReply::Reply(key.into()));
        Some(reply.unwrap_or_else(|| ExecReply::from_resp3("_\r\n")))
    }
}

/// `FLUSHALL` and `FLUSHDB`.
pub(super) fn flush(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    let command = state.command().container();
    if !state.mode().proxies() && gateway.cx.listing.own_master.is_some() {
        return Ok(gateway.cx.reject(state, command, READ_ONLY_ERROR));
    }
    if !state.all_answered() {
        return Ok(Verdict::Wait);
    }
    let is_plain =
        args.len() == 1 || args.len() == 2 && (args.is_word(1, "async") || args.is_word(1, "sync"));
    if !is_plain {
        return Err("ERR syntax error".into());
    }
    let slots = checked_slots(&gateway.cx, state)?;
    let job = Flush { slots: slots.clone(), has_flushed: false, error: None };
    Ok(gateway.router.begin_keyspace_command(&mut gateway.cx, state, args, job, |steps| {
        let own = steps.database;
        for database in (0..DATABASES).filter(|&it| it == own || command.id == Id::FLUSHALL) {
            steps.database = database;
            steps.count_keys_from(&slots, 0, SLOT_COUNT);
        }
    }))
}

/// A flush in flight that is not atomic: it empties one slot after another.
#[derive(Debug)]
struct Flush {
    slots: Rc<SlotRanges>,
    has_flushed: bool,
    error: Option<Failure>,
}

impl MultiStepJob for Flush {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        steps.database = u8::try_from(step.tag).expect("each part is a database");
        let taken = outcome.and_then(|reply| {
            // `FLUSHSLOT` returns how many keys are left in the slot.
            if let Ok(Token::Integer(left)) = Reader::new(&reply).token() {
                self.has_flushed = true;
                if left > 0 {
                    steps.queue_write(step, ["FLUSHSLOT"]);
                }
                return Ok(());
            }
            let page = ScanPage::read(&reply)?;
            for slot in page.slots()? {
                steps.queue_write(StepId { slot, ..step }, ["FLUSHSLOT"]);
            }
            steps.count_keys_from(&self.slots, page.next_slot, SLOT_COUNT);
            Ok(())
        });
        self.error = taken.err().or(self.error.take());
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        Some(match self.error.take() {
            None => ExecReply::ok(),
            Some(it) if self.has_flushed => {
                ExecReply::Error(Failure::partly_executed(PartialExecution::SomeFlushed, it))
            }
            Some(it) => ExecReply::Error(it),
        })
    }
}

pub(super) fn count_keys_in_slot(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Handled {
    let slot = slot_from_number(args.integer(2)?).ok_or("ERR Invalid slot")?;
    Ok(send_read_to_slot(gateway, state, slot, &call_of(["COUNTSLOT"])))
}

pub(super) fn get_keys_in_slot(
    gateway: &mut Gateway,
    state: &mut Connection,
    args: Args<'_>,
) -> Handled {
    let count = args.integer(3)?;
    let slot = args.integer(2).ok().and_then(slot_from_number).filter(|_| count >= 0);
    let slot = slot.ok_or("ERR Invalid slot or number of keys")?;
    Ok(send_read_to_slot(gateway, state, slot, &call_of([&b"KEYSSLOT"[..], args.at(3)])))
}

fn slot_from_number(number: i64) -> Option<Slot> {
    Slot::new(u16::try_from(number).ok()?)
}

/// Sends a read to one slot, wherever that is led, and answers the current command with its reply.
fn send_read_to_slot(
    gateway: &mut Gateway,
    state: &mut Connection,
    slot: Slot,
    call: &[u8],
) -> Verdict {
    let call = Scope::of(state.client_modes.database).around(call).into();
    let traits = Traits::READS | Traits::KEYLESS | Traits::DIRECT | Traits::UNLOGGED;
    let command = state.command().container();
    let work = OwnedCommand::from_call(call, vec![slot], traits);
    gateway.router.admit_and_begin_command(&mut gateway.cx, state, command, work)
}
