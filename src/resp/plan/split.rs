//! Splits a command or a transaction into one call for each slot, and joins the replies.
//!
//! Each slot's part is atomic and linearizable, but others may see some parts done and others not yet. Watched keys must
//! share a slot. Its part goes first, and the others follow only if it succeeded.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::{iter, mem};

use sunstar_base::call::push_argument;
use sunstar_base::scope::{Scope, unscoped};
use sunstar_base::{ClusterVersion, Slot, WallTime, decimal};
use sunstar_commands::{Command, Id};
use sunstar_txn::coordinator::Method;
use sunstar_wire::resp::elements_of;

use super::reach::Way;
use super::sources::{Source, Sources};
use super::steps::{Step, Steps};
use super::watch::{Watched, exec_call};
use crate::protocol::{
    Answered, Charge, Code, Failure, Progress, Refusal, Rope, Shared, UNREADABLE,
};

/// Bytes of parts that are in flight together if the work is paced, about. Each part has the usual time for its outcome.
const WINDOW: usize = 2 << 20;

/// What a part counts in the window beside its bytes: handling it costs as much.
const PART_OVERHEAD: usize = 1 << 10;

/// Arguments of a call that may come before its command's first, at most: a scope and a name.
const HEAD_MAX: usize = 4;

/// Bytes of options that are repeated for each slot, at most. Any one lifetime fits.
const OPTION_BYTES_MAX: usize = 128;

/// The reply to a transaction whose watched keys have changed.
pub(crate) const ABORTED: &[u8] = b"_\r\n";

/// A command, or the commands of a transaction.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Work {
    /// One call, or a transaction's calls as arguments.
    pub(crate) calls: Rope,
    pub(crate) sources: Sources,
    /// The slot of each call's each key, then those of the watched keys.
    pub(crate) slots: Vec<Slot>,
    /// How many keys each call has.
    pub(crate) key_counts: Vec<usize>,
    pub(crate) watched: Vec<Watched>,
    pub(crate) is_transaction: bool,
    pub(crate) reads: bool,
    /// It may use keys that it does not name: it has a script, or a `SORT` with patterns.
    pub(crate) may_divert: bool,
    /// It has a command on the whole keyspace.
    pub(crate) is_wide: bool,
    /// It is one try of a blocking command, which goes on waiting if this finds nothing.
    pub(crate) is_try: bool,
    /// Since when that command has waited, if keys may be reserved for it.
    pub(crate) woken: Option<WallTime>,
    /// What it asks of one slot may follow from the replies of another.
    pub(crate) has_dependencies: bool,
    /// The slot in which it has to run, as `ONCE` has where it keeps its record.
    pub(crate) home: Option<Slot>,
    /// For what a transaction has copied, once that is much.
    pub(crate) charge: Charge,
}

/// Work that is done slot by slot.
#[derive(Debug, Default)]
pub(crate) struct Split {
    parts: BTreeMap<Slot, Part>,
    /// One for each command.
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
    /// Whether a part was executed.
    is_begun: bool,
    /// Of the parts that were not, or not certainly.
    error: Option<Failure>,
}

#[derive(Debug, Default)]
struct Part {
    /// Empty once it is sent.
    call: Rope,
    /// What it counts in the window, once it is sent.
    size: usize,
    /// For each command in it, that command's number and which of its keys are here.
    shares: Vec<(usize, Vec<usize>)>,
}

/// What the replies to a command's shares become.
#[derive(Debug)]
enum Sum {
    /// Any of them, or the first error.
    One(Option<Shared>),
    Number(i64),
    /// The values, each in the place of its key.
    Values(Vec<Option<Shared>>),
}

impl Work {
    pub(crate) fn command(call: Rope, slots: Vec<Slot>, reads: bool) -> Self {
        Self { calls: call, key_counts: vec![slots.len()], slots, reads, ..Self::default() }
    }

    /// The call of a script, on the keys of these slots and perhaps on others. `source`: if the call only names it.
    pub(crate) fn script(
        call: Rope,
        slots: Vec<Slot>,
        way: Way,
        source: Option<Rc<Source>>,
    ) -> Self {
        let mut work = Self { may_divert: true, ..Self::command(call, slots, way == Way::Read) };
        if let Some(source) = source {
            work.sources.add(0, source);
        }
        work
    }

    /// Takes note of its last command, whose keys it has by now.
    pub(crate) fn note_command(&mut self, command: &Command) {
        let slots = &self.slots[self.slots.len() - self.key_counts.last().unwrap_or(&0)..];
        self.has_dependencies |= has_dependencies(command, slots);
    }

    /// How a transaction across groups finds out what it needs. Only a primary knows for whom a key is reserved.
    pub(crate) const fn method(&self, version: ClusterVersion) -> Method {
        if self.is_try || !self.may_divert && !self.has_dependencies {
            Method::Drafted
        } else if version.has_rehearsals() {
            Method::Rehearsed
        } else {
            Method::Tried
        }
    }

    /// Bytes of it as one call, or a few more.
    pub(crate) fn size(&self) -> usize {
        let watched = self.watched.iter().map(|it| it.key.len() + it.sign.len() + 8);
        self.calls.len() + self.sources.bytes() + watched.sum::<usize>() + 32
    }

    /// Whether its parts are too much to be sent at once.
    pub(crate) fn needs_pacing(&self) -> bool {
        self.needs_pacing_with(self.calls.len() + self.sources.repeated_bytes())
    }

    /// Whether they would be, if its calls and sources had so many bytes.
    pub(crate) const fn needs_pacing_with(&self, bytes: usize) -> bool {
        bytes + self.slots.len() * PART_OVERHEAD > WINDOW
    }

    /// All of it as one call, without its sources and a scope.
    pub(crate) fn bare(&self) -> Rope {
        let mut call =
            Rope::from(if self.is_transaction { exec_call(&self.watched) } else { Vec::new() });
        call.append(&self.calls);
        call
    }

    /// The same for a group that has all its keys.
    pub(crate) fn whole(&self) -> Rope {
        let mut call = Rope::from([self.sources.head(), Scope::ACROSS.around(&[])].concat());
        call.append(&self.bare());
        call
    }
}

/// Whether what a command on keys of these slots asks of one may follow from the replies of another.
pub(crate) fn has_dependencies(command: &Command, slots: &[Slot]) -> bool {
    slots.iter().any(|&slot| slot != slots[0])
        && !matches!(
            command.id,
            Id::DEL | Id::EXISTS | Id::MGET | Id::MSET | Id::TOUCH | Id::UNLINK
        )
}

impl Split {
    /// `None` if that would change what a command or a `WATCH` means.
    pub(crate) fn of(work: &Work) -> Option<Self> {
        let &Work { is_transaction, reads, ref calls, .. } = work;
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
            let sum = split.add((calls, call), slots.split_off(..count)?, work.slots[0])?;
            split.sums.push(sum);
        }
        let others = split.parts.keys().copied().filter(|&slot| Some(slot) != split.guard);
        split.unsent = split.guard.into_iter().chain(others).collect();
        Some(split)
    }

    /// Adds the next command, whose keys are in `slots`. One without keys runs in `anywhere`.
    fn add(
        &mut self,
        (calls, call): (&Rope, Range<usize>),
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
            // A value is missing. Without any arguments it gets the same error.
            Id::MSET if rest.len() % 2 == 1 => return self.add((calls, head), &[], anywhere),
            Id::MSETEX => return self.add_msetex((calls, head), rest, slots),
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

    /// Each slot gets its own count and pairs, and the lifetime. `NX` and `XX` concern all keys, so they cannot be split.
    fn add_msetex(
        &mut self,
        (calls, head): (&Rope, Range<usize>),
        arguments: &[Range<usize>],
        slots: &[Slot],
    ) -> Option<Sum> {
        let (pairs, options) = arguments[1..].split_at(2 * slots.len());
        let tail = pairs.last()?.end..arguments.last()?.end;
        let is_condition =
            |word: &[u8]| [b"NX", b"XX"].iter().any(|it| word.eq_ignore_ascii_case(*it));
        if tail.len() > OPTION_BYTES_MAX
            || options.iter().any(|it| is_condition(calls.get(it.clone())))
        {
            return None;
        }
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

    /// Gives up the calls of all parts, to a caller that sends them itself.
    pub(crate) fn take_calls(&mut self) -> impl Iterator<Item = (Slot, Rope)> {
        self.unsent.clear();
        self.parts.iter_mut().map(|(&slot, part)| (slot, mem::take(&mut part.call)))
    }

    /// Sends the part with the watched keys, or else as many as may be in flight.
    pub(crate) fn send_next(&mut self, is_paced: bool, steps: &mut Steps<'_>) {
        while (!is_paced || self.in_flight < WINDOW)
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
            // What may have happened outweighs what has not.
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
        if self.reads && steps.room == 0 && self.replied > WINDOW {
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
                Err(Failure::in_part(Progress::SomeKeys, error))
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

/// The positions of these slots, with those of equal ones together and in their order.
fn ordered_by_slot(slots: &[Slot]) -> Vec<usize> {
    let mut positions: Vec<usize> = (0..slots.len()).collect();
    positions.sort_by_key(|&at| slots[at]);
    positions
}

fn only_one(slots: &[Slot]) -> Option<Slot> {
    slots.first().copied().filter(|first| slots.iter().all(|slot| slot == first))
}
