//! Splits a command or a transaction into one call for each slot, and joins the replies.
//!
//! Each slot's part is atomic and linearizable, but others may see some parts done and others not yet. Watched keys must
//! share a slot. Its part goes first, and the others follow only if it succeeded.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::{iter, mem};

use sunstar_base::call::push_argument;
use sunstar_base::scope::unscoped;
use sunstar_base::{Slot, decimal};
use sunstar_commands::{Command, Id};
use sunstar_wire::resp::elements_of;

use super::sources::ScriptSources;
use super::steps::{StepId, Steps};
use super::summary::{IN_FLIGHT_BYTES_MAX, SLOT_CALL_OVERHEAD_BYTES, Traits, is_one_slot};
use super::watch::encode_exec_header;
use super::work::OwnedCommand;
use crate::protocol::{
    BAD_REPLY, CallResult, ErrorClass, Failure, PartialExecution, Refusal, Rope, SharedBytes,
};

/// The most words sent before a command's own arguments: `[ACROSS] [IN database]` and the command's name.
const PREFIX_ARGUMENTS_MAX: usize = 4;

pub(crate) const ABORTED_REPLY: &[u8] = b"_\r\n";

/// A command or transaction that is executed as one call per slot.
#[derive(Debug, Default)]
pub(crate) struct SplitCommand {
    call_by_slot: BTreeMap<Slot, SlotCall>,
    /// The partly merged reply to each command.
    replies: Vec<MergedSlotReplies>,
    script_sources: ScriptSources,
    /// The slots whose calls are not sent yet.
    slots_with_unsent_calls: VecDeque<Slot>,
    in_flight_bytes: usize,
    reply_bytes: usize,
    /// The slot of the watched keys, until that slot's call has succeeded.
    watched_keys_slot: Option<Slot>,
    is_transaction: bool,
    is_read: bool,
    /// Whether any of the per-slot calls was executed.
    any_part_executed: bool,
    /// The failure of a per-slot call that was not executed, or whose outcome is unknown.
    error: Option<Failure>,
}

#[derive(Debug, Default)]
struct SlotCall {
    /// The encoded request for this slot's part of the command; empty once it is sent.
    call: Rope,
    /// The bytes that this call counts against the in-flight limit, once it is sent.
    in_flight_bytes: usize,
    /// For each command in this slot's call: its index, and the positions of its keys that are in this slot.
    commands: Vec<(usize, Vec<usize>)>,
}

/// One command's reply, joined from the replies of its slots.
#[derive(Debug)]
enum MergedSlotReplies {
    /// Any one of the slots' replies, or the first error.
    AnySlotReply(Option<SharedBytes>),
    Sum(i64),
    /// The values of `MGET`, each at the position of its key.
    Values(Vec<Option<SharedBytes>>),
}

impl SplitCommand {
    /// Splits a command or transaction by slot; `None` only if it is [indivisible](Traits::INDIVISIBLE).
    pub(crate) fn new(work: &OwnedCommand) -> Option<Self> {
        let (is_transaction, is_read, calls) =
            (work.has_any_trait(Traits::TRANSACTION), work.is_read(), &work.calls);
        let (mut slots, watched) = work.slots.split_at(work.slots.len() - work.watched_keys.len());
        let script_sources = work.script_sources.clone();
        let mut split = Self { script_sources, is_transaction, is_read, ..Self::default() };
        if !watched.is_empty() {
            let part = SlotCall {
                call: encode_exec_header(&work.watched_keys).into(),
                ..SlotCall::default()
            };
            split.call_by_slot.insert(*split.watched_keys_slot.insert(common_slot(watched)?), part);
        }
        let mut queued = calls.arguments(0..calls.len());
        for &count in &work.key_count_per_call {
            let call = if is_transaction { queued.next()? } else { 0..calls.len() };
            let sum = split.add_command(calls, call, slots.split_off(..count)?, work.slots[0])?;
            split.replies.push(sum);
        }
        let first = split.watched_keys_slot;
        let others = split.call_by_slot.keys().copied().filter(|&slot| Some(slot) != first);
        split.slots_with_unsent_calls = first.into_iter().chain(others).collect();
        Some(split)
    }

    /// Adds the next command, whose keys are in `slots`. One without keys runs in `anywhere`.
    fn add_command(
        &mut self,
        calls: &Rope,
        call: Range<usize>,
        slots: &[Slot],
        anywhere: Slot,
    ) -> Option<MergedSlotReplies> {
        if let Some(slot) = common_slot(slots).or(slots.is_empty().then_some(anywhere)) {
            self.add_slot_call(slot, calls, [call].into_iter(), Vec::new());
            return Some(MergedSlotReplies::AnySlotReply(None));
        }
        let spans: Vec<_> = calls.arguments(call.clone()).collect();
        let first: Vec<_> =
            spans.iter().take(PREFIX_ARGUMENTS_MAX + 1).map(|it| calls.get(it.clone())).collect();
        let name = first.len() - unscoped(&first).len();
        let (head, rest) = (call.start..spans[name].end, &spans[name + 1..]);
        let (width, sum) = match Command::by_call_name(first[name])?.id {
            // The last key has no value. Send `MSET` without arguments instead, so that a group returns the arity error.
            Id::MSET if rest.len() % 2 == 1 => return self.add_command(calls, head, &[], anywhere),
            Id::MSETEX => return self.add_msetex(calls, head, rest, slots),
            Id::MSET => (2, MergedSlotReplies::AnySlotReply(None)),
            Id::DEL | Id::EXISTS | Id::TOUCH | Id::UNLINK => (1, MergedSlotReplies::Sum(0)),
            Id::MGET => (1, MergedSlotReplies::Values(vec![None; slots.len()])),
            _ => return None,
        };
        let words_of = |at: &usize| {
            rest[at * width].start - size_of::<u32>()..rest[at * width + width - 1].end
        };
        for own in positions_by_slot(slots).chunk_by(|&one, &other| slots[one] == slots[other]) {
            let ranges = [head.clone()].into_iter().chain(own.iter().map(words_of));
            self.add_slot_call(slots[own[0]], calls, ranges, own.to_vec());
        }
        Some(sum)
    }

    /// Adds an `MSETEX`. Each slot gets its own count and pairs, and all options.
    fn add_msetex(
        &mut self,
        calls: &Rope,
        head: Range<usize>,
        arguments: &[Range<usize>],
        slots: &[Slot],
    ) -> Option<MergedSlotReplies> {
        let pairs = arguments[1..].get(..2 * slots.len())?;
        let tail = pairs.last()?.end..arguments.last()?.end;
        for own in positions_by_slot(slots).chunk_by(|&one, &other| slots[one] == slots[other]) {
            let mut call = Rope::default();
            call.append_range(calls, head.clone());
            push_argument(call.tail_buffer(), own.len().to_string().as_bytes());
            for at in own {
                let pair = pairs[2 * at].start - size_of::<u32>()..pairs[2 * at + 1].end;
                call.append_range(calls, pair);
            }
            call.append_range(calls, tail.clone());
            self.add_slot_call(slots[own[0]], &call, iter::once(0..call.len()), own.to_vec());
        }
        Some(MergedSlotReplies::AnySlotReply(None))
    }

    /// Appends a command, made of these byte `ranges` of `calls`, to the request for `slot`.
    fn add_slot_call(
        &mut self,
        slot: Slot,
        calls: &Rope,
        ranges: impl Iterator<Item = Range<usize>> + Clone,
        positions: Vec<usize>,
    ) {
        let part = self.call_by_slot.entry(slot).or_default();
        part.commands.push((self.replies.len(), positions));
        if self.is_transaction {
            if part.call.is_empty() {
                part.call = encode_exec_header(&[]).into();
            }
            part.call.push_argument_length(ranges.clone().map(|range| range.len()).sum());
        }
        ranges.for_each(|range| part.call.append_range(calls, range));
    }

    /// Takes the encoded per-slot requests, for a caller that sends them itself.
    pub(crate) fn take_slot_calls(&mut self) -> impl Iterator<Item = (Slot, Rope)> {
        self.slots_with_unsent_calls.clear();
        self.call_by_slot.iter_mut().map(|(&slot, part)| (slot, mem::take(&mut part.call)))
    }

    /// Sends as many per-slot calls as the in-flight limit allows. A call that checks watched keys must succeed first.
    pub(crate) fn send_next(&mut self, is_paced: bool, steps: &mut Steps<'_>) {
        let may_send = |slot: &mut Slot| self.watched_keys_slot.is_none_or(|it| it == *slot);
        while (!is_paced || self.in_flight_bytes < IN_FLIGHT_BYTES_MAX)
            && let Some(slot) = self.slots_with_unsent_calls.pop_front_if(may_send)
        {
            let part = self.call_by_slot.get_mut(&slot).expect("each slot has its part");
            let commands = part.commands.iter().map(|&(command, _)| command);
            let head = self.script_sources.encode_sources_for_commands(commands);
            if !head.is_empty() {
                let call = mem::replace(&mut part.call, head.into());
                part.call.append(&call);
            }
            part.in_flight_bytes = part.call.len() + SLOT_CALL_OVERHEAD_BYTES;
            self.in_flight_bytes += part.in_flight_bytes;
            steps.queue_call(StepId { slot, tag: 0 }, mem::take(&mut part.call), self.is_read);
        }
    }

    /// Records one slot's result. A failed or aborted request for the `WATCH`ed keys is returned as the final result,
    /// and the other slots' requests are not sent.
    pub(crate) fn handle_outcome(
        &mut self,
        step: StepId,
        outcome: CallResult,
        steps: &Steps<'_>,
    ) -> Option<CallResult> {
        let is_watch_step = self.watched_keys_slot.take().is_some();
        if is_watch_step && !outcome.as_ref().is_ok_and(|reply| **reply != *ABORTED_REPLY) {
            return Some(outcome);
        }
        let part = self.call_by_slot.remove(&step.slot).expect("it was sent");
        self.in_flight_bytes -= part.in_flight_bytes;
        match outcome.and_then(|reply| self.add_replies(&part, &reply, steps)) {
            // An unknown outcome replaces a rejection, because the client must learn that something may have run.
            Err(error) if self.error.is_none() || error.error_class() == ErrorClass::Uncertain => {
                self.error = Some(error);
                // Send no more parts: the reply is an error in any case, and each further batch could wait for a full
                // timeout.
                self.slots_with_unsent_calls.clear();
            }
            _ => {}
        }
        None
    }

    fn add_replies(
        &mut self,
        part: &SlotCall,
        reply: &SharedBytes,
        steps: &Steps<'_>,
    ) -> Result<(), Failure> {
        self.reply_bytes += reply.len();
        if self.is_read && steps.free_memory_bytes == 0 && self.reply_bytes > IN_FLIGHT_BYTES_MAX {
            return Err(Refusal::OverMemoryBudget.into());
        }
        let replies = if self.is_transaction { elements_of(reply) } else { Some(vec![&reply[..]]) };
        for ((command, positions), own) in part.commands.iter().zip(replies.ok_or(BAD_REPLY)?) {
            self.replies[*command].add(positions, reply.slice_ref(own));
        }
        self.any_part_executed = true;
        Ok(())
    }

    /// The reply to each command, once every part has its outcome.
    pub(crate) fn into_replies(self) -> Result<Vec<Rope>, Failure> {
        match self.error {
            Some(error) if self.any_part_executed && !self.is_read => {
                Err(Failure::partly_executed(PartialExecution::SomeKeys, error))
            }
            Some(error) => Err(error),
            None => Ok(self.replies.into_iter().map(MergedSlotReplies::into_reply).collect()),
        }
    }
}

impl MergedSlotReplies {
    fn add(&mut self, positions: &[usize], reply: SharedBytes) {
        match (&mut *self, reply.trim_ascii_end()) {
            (Self::AnySlotReply(Some(error)), _) if error.starts_with(b"-") => {}
            (Self::Sum(sum), [b':', digits @ ..]) => *sum += decimal::read(digits).unwrap_or(0),
            (Self::Values(all), _) if let Some(values) = elements_of(&reply) => {
                for (&at, value) in positions.iter().zip(values) {
                    all[at] = Some(reply.slice_ref(value));
                }
            }
            _ => *self = Self::AnySlotReply(Some(reply)),
        }
    }

    fn into_reply(self) -> Rope {
        match self {
            Self::AnySlotReply(reply) => reply.map_or_default(Rope::from),
            Self::Sum(number) => format!(":{number}\r\n").into_bytes().into(),
            Self::Values(values) => {
                let mut array = Rope::from(format!("*{}\r\n", values.len()).into_bytes());
                values.into_iter().flatten().for_each(|value| array.push(value));
                array
            }
        }
    }
}

/// The positions in `slots`, sorted by slot. Positions of the same slot keep their order.
fn positions_by_slot(slots: &[Slot]) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..slots.len()).collect();
    positions.sort_by_key(|&at| slots[at]);
    positions
}

fn common_slot(slots: &[Slot]) -> Option<Slot> {
    slots.first().copied().filter(|_| is_one_slot(slots))
}
