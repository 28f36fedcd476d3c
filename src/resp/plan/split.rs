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

use super::outline::{PART_OVERHEAD, Traits, WINDOW_BYTES, is_one_slot};
use super::sources::Sources;
use super::steps::{Step, Steps};
use super::watch::exec_call;
use super::work::Work;
use crate::protocol::{Answered, Code, Extent, Failure, Refusal, Rope, Shared, UNREADABLE};

/// The most arguments that precede a command's first one in a call: its scope and its name.
const HEAD_MAX: usize = 4;

/// The reply to a transaction whose watched keys have changed.
pub(crate) const ABORTED: &[u8] = b"_\r\n";

/// Work that is done slot by slot.
#[derive(Debug, Default)]
pub(crate) struct Split {
    parts: BTreeMap<Slot, Part>,
    /// The reply so far to each command.
    sums: Vec<Sum>,
    sources: Sources,
    /// The parts that are not sent yet, and the bytes of those in flight.
    unsent: VecDeque<Slot>,
    in_flight: usize,
    /// Bytes of the replies so far.
    replied: usize,
    /// The slot of the watched keys, until its part has succeeded.
    guard: Option<Slot>,
    is_transaction: bool,
    reads: bool,
    /// Whether any part was executed.
    is_begun: bool,
    /// The failure of a part that was not executed, or whose outcome is unknown.
    error: Option<Failure>,
}

#[derive(Debug, Default)]
struct Part {
    /// The part's call; empty once it is sent.
    call: Rope,
    /// The bytes that the part counts in the window, once it is sent.
    size: usize,
    /// For each command in the part: that command's number, and the positions of its keys that are in this slot.
    shares: Vec<(usize, Vec<usize>)>,
}

/// One command's reply, joined from the replies of its slots.
#[derive(Debug)]
enum Sum {
    /// Any one of the slots' replies, or the first error.
    One(Option<Shared>),
    Number(i64),
    /// The values of `MGET`, each at the position of its key.
    Values(Vec<Option<Shared>>),
}

impl Split {
    /// Splits work by slot; `None` only if it is [indivisible](Traits::INDIVISIBLE).
    pub(crate) fn of(work: &Work) -> Option<Self> {
        let (is_transaction, reads, calls) =
            (work.has(Traits::TRANSACTION), work.reads(), &work.calls);
        let (mut slots, watched) = work.slots.split_at(work.slots.len() - work.watched.len());
        let mut split =
            Self { is_transaction, reads, sources: work.sources.clone(), ..Self::default() };
        if !watched.is_empty() {
            let part = Part { call: exec_call(&work.watched).into(), ..Part::default() };
            split.parts.insert(*split.guard.insert(only_one(watched)?), part);
        }
        let mut queued = calls.arguments(0..calls.len());
        for &count in &work.key_counts {
            let call = if is_transaction { queued.next()? } else { 0..calls.len() };
            let sum = split.add(calls, call, slots.split_off(..count)?, work.slots[0])?;
            split.sums.push(sum);
        }
        let others = split.parts.keys().copied().filter(|&slot| Some(slot) != split.guard);
        split.unsent = split.guard.into_iter().chain(others).collect();
        Some(split)
    }

    /// Adds the next command, whose keys are in `slots`. One without keys runs in `anywhere`.
    fn add(
        &mut self,
        calls: &Rope,
        call: Range<usize>,
        slots: &[Slot],
        anywhere: Slot,
    ) -> Option<Sum> {
        if let Some(slot) = only_one(slots).or(slots.is_empty().then_some(anywhere)) {
            self.share(slot, calls, [call].into_iter(), Vec::new());
            return Some(Sum::One(None));
        }
        let places: Vec<_> = calls.arguments(call.clone()).collect();
        let first: Vec<_> =
            places.iter().take(HEAD_MAX + 1).map(|it| calls.get(it.clone())).collect();
        let name = first.len() - unscoped(&first).len();
        let (head, rest) = (call.start..places[name].end, &places[name + 1..]);
        let (width, sum) = match Command::of_call(first[name])?.id {
            // The last value is missing. `MSET` without any arguments gets the same error from a group.
            Id::MSET if rest.len() % 2 == 1 => return self.add(calls, head, &[], anywhere),
            Id::MSETEX => return self.add_msetex(calls, head, rest, slots),
            Id::MSET => (2, Sum::One(None)),
            Id::DEL | Id::EXISTS | Id::TOUCH | Id::UNLINK => (1, Sum::Number(0)),
            Id::MGET => (1, Sum::Values(vec![None; slots.len()])),
            _ => return None,
        };
        let words_of = |at: &usize| {
            rest[at * width].start - size_of::<u32>()..rest[at * width + width - 1].end
        };
        for own in ordered_by_slot(slots).chunk_by(|&one, &other| slots[one] == slots[other]) {
            let ranges = [head.clone()].into_iter().chain(own.iter().map(words_of));
            self.share(slots[own[0]], calls, ranges, own.to_vec());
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
    ) -> Option<Sum> {
        let pairs = arguments[1..].get(..2 * slots.len())?;
        let tail = pairs.last()?.end..arguments.last()?.end;
        for own in ordered_by_slot(slots).chunk_by(|&one, &other| slots[one] == slots[other]) {
            let mut call = Rope::default();
            call.append_range(calls, head.clone());
            push_argument(call.end(), own.len().to_string().as_bytes());
            for at in own {
                call.append_range(
                    calls,
                    pairs[2 * at].start - size_of::<u32>()..pairs[2 * at + 1].end,
                );
            }
            call.append_range(calls, tail.clone());
            self.share(slots[own[0]], &call, iter::once(0..call.len()), own.to_vec());
        }
        Some(Sum::One(None))
    }

    /// Adds to a slot's part the call that consists of these `ranges` of `calls`.
    fn share(
        &mut self,
        slot: Slot,
        calls: &Rope,
        ranges: impl Iterator<Item = Range<usize>> + Clone,
        positions: Vec<usize>,
    ) {
        let part = self.parts.entry(slot).or_default();
        part.shares.push((self.sums.len(), positions));
        if self.is_transaction {
            if part.call.is_empty() {
                part.call = exec_call(&[]).into();
            }
            part.call.push_length(ranges.clone().map(|range| range.len()).sum());
        }
        ranges.for_each(|range| part.call.append_range(calls, range));
    }

    /// Takes out the calls of all parts, for a caller that sends them itself.
    pub(crate) fn take_calls(&mut self) -> impl Iterator<Item = (Slot, Rope)> {
        self.unsent.clear();
        self.parts.iter_mut().map(|(&slot, part)| (slot, mem::take(&mut part.call)))
    }

    /// Sends the part with the watched keys, or else as many as may be in flight.
    pub(crate) fn send_next(&mut self, is_paced: bool, steps: &mut Steps<'_>) {
        while (!is_paced || self.in_flight < WINDOW_BYTES)
            && let Some(slot) =
                self.unsent.pop_front_if(|slot| self.guard.is_none_or(|it| it == *slot))
        {
            let part = self.parts.get_mut(&slot).expect("each slot has its part");
            let head = self.sources.head_for(part.shares.iter().map(|&(command, _)| command));
            if !head.is_empty() {
                let call = mem::replace(&mut part.call, head.into());
                part.call.append(&call);
            }
            part.size = part.call.len() + PART_OVERHEAD;
            self.in_flight += part.size;
            steps.send(Step { slot, part: 0 }, mem::take(&mut part.call), self.reads);
        }
    }

    /// Takes a part's outcome. Returns it if no other part is to be sent because of it.
    pub(crate) fn take(
        &mut self,
        step: Step,
        outcome: Answered,
        steps: &Steps<'_>,
    ) -> Option<Answered> {
        if self.guard.take().is_some() && !outcome.as_ref().is_ok_and(|reply| **reply != *ABORTED) {
            return Some(outcome);
        }
        let part = self.parts.remove(&step.slot).expect("it was sent");
        self.in_flight -= part.size;
        match outcome.and_then(|reply| self.add_replies(&part, &reply, steps)) {
            // An unknown outcome replaces a rejection, because the client must learn that something may have run.
            Err(error) if self.error.is_none() || error.code() == Code::Uncertain => {
                self.error = Some(error);
                // The reply is an error in any case, and each further window could take until its deadline.
                self.unsent.clear();
            }
            _ => {}
        }
        None
    }

    fn add_replies(
        &mut self,
        part: &Part,
        reply: &Shared,
        steps: &Steps<'_>,
    ) -> Result<(), Failure> {
        self.replied += reply.len();
        if self.reads && steps.room == 0 && self.replied > WINDOW_BYTES {
            return Err(Refusal::NoRoom.into());
        }
        let replies = if self.is_transaction { elements_of(reply) } else { Some(vec![&reply[..]]) };
        for ((command, positions), own) in part.shares.iter().zip(replies.ok_or(UNREADABLE)?) {
            self.sums[*command].add(positions, reply.share(own));
        }
        self.is_begun = true;
        Ok(())
    }

    /// The reply to each command, once every part has its outcome.
    pub(crate) fn join(self) -> Result<Vec<Rope>, Failure> {
        match self.error {
            Some(error) if self.is_begun && !self.reads => {
                Err(Failure::in_part(Extent::SomeKeys, error))
            }
            Some(error) => Err(error),
            None => Ok(self.sums.into_iter().map(Sum::into_reply).collect()),
        }
    }
}

impl Sum {
    fn add(&mut self, positions: &[usize], reply: Shared) {
        match (&mut *self, reply.trim_ascii_end()) {
            (Self::One(Some(error)), _) if error.starts_with(b"-") => {}
            (Self::Number(sum), [b':', digits @ ..]) => *sum += decimal::read(digits).unwrap_or(0),
            (Self::Values(all), _) if let Some(values) = elements_of(&reply) => {
                for (&at, value) in positions.iter().zip(values) {
                    all[at] = Some(reply.share(value));
                }
            }
            _ => *self = Self::One(Some(reply)),
        }
    }

    fn into_reply(self) -> Rope {
        match self {
            Self::One(reply) => reply.map(Rope::from).unwrap_or_default(),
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

fn only_one(slots: &[Slot]) -> Option<Slot> {
    slots.first().copied().filter(|_| is_one_slot(slots))
}
