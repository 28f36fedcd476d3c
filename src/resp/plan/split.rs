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
use super::steps::{Step, Steps};
use super::summary::{IN_FLIGHT_BYTES_MAX, SLOT_CALL_OVERHEAD, Traits, is_one_slot};
use super::watch::exec_call;
use super::work::OwnedCommand;
use crate::protocol::{
    BAD_REPLY, CallResult, ErrorClass, Failure, PartialEffect, Refusal, Rope, SharedBytes,
};

/// The most arguments that precede a command's first one in a call: its scope and its name.
const PREFIX_ARGUMENTS_MAX: usize = 4;

pub(crate) const ABORTED: &[u8] = b"_\r\n";

/// A command or transaction that is executed as one call per slot.
#[derive(Debug, Default)]
pub(crate) struct SplitCommand {
    slot_calls: BTreeMap<Slot, SlotCall>,
    /// The partly merged reply to each command.
    replies: Vec<MergedReply>,
    sources: ScriptSources,
    /// The slots whose calls are not sent yet.
    unsent_slots: VecDeque<Slot>,
    in_flight_bytes: usize,
    reply_bytes: usize,
    /// The slot of the watched keys, until that slot's call has succeeded.
    watch_slot: Option<Slot>,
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
    size: usize,
    /// For each command in this slot's call: its index, and the positions of its keys that are in this slot.
    commands: Vec<(usize, Vec<usize>)>,
}

/// One command's reply, joined from the replies of its slots.
#[derive(Debug)]
enum MergedReply {
    /// Any one of the slots' replies, or the first error.
    AnyOne(Option<SharedBytes>),
    Number(i64),
    /// The values of `MGET`, each at the position of its key.
    Values(Vec<Option<SharedBytes>>),
}

impl SplitCommand {
    /// Splits a command or transaction by slot; `None` only if it is [indivisible](Traits::INDIVISIBLE).
    pub(crate) fn new(work: &OwnedCommand) -> Option<Self> {
        let (is_transaction, is_read, calls) =
            (work.has_flag(Traits::TRANSACTION), work.is_read(), &work.calls);
        let (mut slots, watched) = work.slots.split_at(work.slots.len() - work.watched_keys.len());
        let mut split =
            Self { is_transaction, is_read, sources: work.sources.clone(), ..Self::default() };
        if !watched.is_empty() {
            let part =
                SlotCall { call: exec_call(&work.watched_keys).into(), ..SlotCall::default() };
            split.slot_calls.insert(*split.watch_slot.insert(common_slot(watched)?), part);
        }
        let mut queued = calls.arguments(0..calls.len());
        for &count in &work.key_counts {
            let call = if is_transaction { queued.next()? } else { 0..calls.len() };
            let sum = split.add(calls, call, slots.split_off(..count)?, work.slots[0])?;
            split.replies.push(sum);
        }
        let others =
            split.slot_calls.keys().copied().filter(|&slot| Some(slot) != split.watch_slot);
        split.unsent_slots = split.watch_slot.into_iter().chain(others).collect();
        Some(split)
    }

    /// Adds the next command, whose keys are in `slots`. One without keys runs in `anywhere`.
    fn add(
        &mut self,
        calls: &Rope,
        call: Range<usize>,
        slots: &[Slot],
        anywhere: Slot,
    ) -> Option<MergedReply> {
        if let Some(slot) = common_slot(slots).or(slots.is_empty().then_some(anywhere)) {
            self.add_slot_call(slot, calls, [call].into_iter(), Vec::new());
            return Some(MergedReply::AnyOne(None));
        }
        let spans: Vec<_> = calls.arguments(call.clone()).collect();
        let first: Vec<_> =
            spans.iter().take(PREFIX_ARGUMENTS_MAX + 1).map(|it| calls.get(it.clone())).collect();
        let name = first.len() - unscoped(&first).len();
        let (head, rest) = (call.start..spans[name].end, &spans[name + 1..]);
        let (width, sum) = match Command::by_name(first[name])?.id {
            // The last key has no value. Send `MSET` without arguments instead, so that a group returns the arity error.
            Id::MSET if rest.len() % 2 == 1 => return self.add(calls, head, &[], anywhere),
            Id::MSETEX => return self.add_msetex(calls, head, rest, slots),
            Id::MSET => (2, MergedReply::AnyOne(None)),
            Id::DEL | Id::EXISTS | Id::TOUCH | Id::UNLINK => (1, MergedReply::Number(0)),
            Id::MGET => (1, MergedReply::Values(vec![None; slots.len()])),
            _ => return None,
        };
        let words_of = |at: &usize| {
            rest[at * width].start - size_of::<u32>()..rest[at * width + width - 1].end
        };
        for own in ordered_by_slot(slots).chunk_by(|&one, &other| slots[one] == slots[other]) {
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
    ) -> Option<MergedReply> {
        let pairs = arguments[1..].get(..2 * slots.len())?;
        let tail = pairs.last()?.end..arguments.last()?.end;
        for own in ordered_by_slot(slots).chunk_by(|&one, &other| slots[one] == slots[other]) {
            let mut call = Rope::default();
            call.append_range(calls, head.clone());
            push_argument(call.tail(), own.len().to_string().as_bytes());
            for at in own {
                let pair = pairs[2 * at].start - size_of::<u32>()..pairs[2 * at + 1].end;
                call.append_range(calls, pair);
            }
            call.append_range(calls, tail.clone());
            self.add_slot_call(slots[own[0]], &call, iter::once(0..call.len()), own.to_vec());
        }
        Some(MergedReply::AnyOne(None))
    }

    /// Appends a command, made of these byte `ranges` of `calls`, to the request for `slot`.
    fn add_slot_call(
        &mut self,
        slot: Slot,
        calls: &Rope,
        ranges: impl Iterator<Item = Range<usize>> + Clone,
        positions: Vec<usize>,
    ) {
        let part = self.slot_calls.entry(slot).or_default();
        part.commands.push((self.replies.len(), positions));
        if self.is_transaction {
            if part.call.is_empty() {
                part.call = exec_call(&[]).into();
            }
            part.call.push_length(ranges.clone().map(|range| range.len()).sum());
        }
        ranges.for_each(|range| part.call.append_range(calls, range));
    }

    /// Takes the encoded per-slot requests, for a caller that sends them itself.
    pub(crate) fn take_calls(&mut self) -> impl Iterator<Item = (Slot, Rope)> {
        self.unsent_slots.clear();
        self.slot_calls.iter_mut().map(|(&slot, part)| (slot, mem::take(&mut part.call)))
    }

    /// Sends the call with the watched keys alone, or else as many per-slot calls as the in-flight limit allows.
    pub(crate) fn send_next(&mut self, is_paced: bool, steps: &mut Steps<'_>) {
        while (!is_paced || self.in_flight_bytes < IN_FLIGHT_BYTES_MAX)
            && let Some(slot) =
                self.unsent_slots.pop_front_if(|slot| self.watch_slot.is_none_or(|it| it == *slot))
        {
            let part = self.slot_calls.get_mut(&slot).expect("each slot has its part");
            let head =
                self.sources.call_prefix_for(part.commands.iter().map(|&(command, _)| command));
            if !head.is_empty() {
                let call = mem::replace(&mut part.call, head.into());
                part.call.append(&call);
            }
            part.size = part.call.len() + SLOT_CALL_OVERHEAD;
            self.in_flight_bytes += part.size;
            steps.send(Step { slot, tag: 0 }, mem::take(&mut part.call), self.is_read);
        }
    }

    /// Handles one slot's result. Returns it if the request with the watched keys failed, so that no other is sent.
    pub(crate) fn handle_outcome(
        &mut self,
        step: Step,
        outcome: CallResult,
        steps: &Steps<'_>,
    ) -> Option<CallResult> {
        let is_watch_step = self.watch_slot.take().is_some();
        if is_watch_step && !outcome.as_ref().is_ok_and(|reply| **reply != *ABORTED) {
            return Some(outcome);
        }
        let part = self.slot_calls.remove(&step.slot).expect("it was sent");
        self.in_flight_bytes -= part.size;
        match outcome.and_then(|reply| self.add_replies(&part, &reply, steps)) {
            // An unknown outcome replaces a rejection, because the client must learn that something may have run.
            Err(error) if self.error.is_none() || error.code() == ErrorClass::Uncertain => {
                self.error = Some(error);
                // Send no more parts: the reply is an error in any case, and each further batch could wait for a full
                // timeout.
                self.unsent_slots.clear();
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
        if self.is_read && steps.free_budget == 0 && self.reply_bytes > IN_FLIGHT_BYTES_MAX {
            return Err(Refusal::OverBudget.into());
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
                Err(Failure::partly_executed(PartialEffect::SomeKeys, error))
            }
            Some(error) => Err(error),
            None => Ok(self.replies.into_iter().map(MergedReply::into_reply).collect()),
        }
    }
}

impl MergedReply {
    fn add(&mut self, positions: &[usize], reply: SharedBytes) {
        match (&mut *self, reply.trim_ascii_end()) {
            (Self::AnyOne(Some(error)), _) if error.starts_with(b"-") => {}
            (Self::Number(sum), [b':', digits @ ..]) => *sum += decimal::read(digits).unwrap_or(0),
            (Self::Values(all), _) if let Some(values) = elements_of(&reply) => {
                for (&at, value) in positions.iter().zip(values) {
                    all[at] = Some(reply.slice_ref(value));
                }
            }
            _ => *self = Self::AnyOne(Some(reply)),
        }
    }

    fn into_reply(self) -> Rope {
        match self {
            Self::AnyOne(reply) => reply.map(Rope::from).unwrap_or_default(),
            Self::Number(number) => format!(":{number}\r\n").into_bytes().into(),
            Self::Values(values) => {
                let mut array = Rope::from(format!("*{}\r\n", values.len()).into_bytes());
                values.into_iter().flatten().for_each(|value| array.push(value));
                array
            }
        }
    }
}

/// The positions in `slots`, sorted by slot. Positions of the same slot keep their order.
fn ordered_by_slot(slots: &[Slot]) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..slots.len()).collect();
    positions.sort_by_key(|&at| slots[at]);
    positions
}

fn common_slot(slots: &[Slot]) -> Option<Slot> {
    slots.first().copied().filter(|_| is_one_slot(slots))
}
