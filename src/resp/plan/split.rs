//! Splits a command or a transaction into one call for each slot, and joins the replies.
//!
//! Each slot's part is atomic and linearizable, but others may see some parts done and others not yet. Watched keys must
//! share a slot. Its part goes first, and the others follow only if it succeeded.

use std::collections::BTreeMap;
use std::mem;

use sunstar_base::call::{arguments_of, call_of, push_argument};
use sunstar_base::scope::{Scope, unscoped};
use sunstar_base::{Slot, decimal};
use sunstar_commands::{Command, Id};
use sunstar_wire::resp::elements_of;

use super::steps::{Step, Steps};
use super::watch::{Watched, exec_call};
use crate::protocol::{UNREADABLE, elements_in};

/// The reply to a transaction whose watched keys have changed.
pub(crate) const ABORTED: &[u8] = b"_\r\n";

/// A command, or the commands of a transaction.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// One call, or a transaction's calls as arguments.
    pub(crate) calls: Vec<u8>,
    /// The slot of each call's each key, then those of the watched keys.
    pub(crate) slots: Vec<Slot>,
    /// How many keys each call has.
    pub(crate) key_counts: Vec<usize>,
    pub(crate) watched: Vec<Watched>,
    pub(crate) is_transaction: bool,
    pub(crate) reads: bool,
}

/// Work that is done slot by slot.
#[derive(Debug, Default)]
pub(crate) struct Split {
    parts: BTreeMap<Slot, Part>,
    /// One for each command.
    sums: Vec<Sum>,
    /// The slot of the watched keys, until its part has succeeded.
    guard: Option<Slot>,
    is_transaction: bool,
    reads: bool,
    /// Whether a part was executed.
    is_begun: bool,
    /// Of the parts that were not, or not certainly.
    error: Option<String>,
}

#[derive(Debug, Default)]
struct Part {
    /// Empty once it is sent.
    call: Vec<u8>,
    /// For each command in it, that command's number and which of its keys are here.
    shares: Vec<(usize, Vec<usize>)>,
}

/// What the replies to a command's shares become.
#[derive(Debug)]
enum Sum {
    /// Any of them, or the first error.
    One(Vec<u8>),
    Number(i64),
    /// The values, each in the place of its key.
    Values(Vec<Vec<u8>>),
}

impl Work {
    pub(crate) fn command(call: Vec<u8>, slots: Vec<Slot>, reads: bool) -> Self {
        Self { calls: call, key_counts: vec![slots.len()], slots, reads, ..Self::default() }
    }

    /// All of it as one call.
    pub(crate) fn whole(&self) -> Vec<u8> {
        let head = if self.is_transaction { exec_call(&self.watched) } else { Vec::new() };
        let mut call = Scope::ACROSS.around(&head);
        call.extend_from_slice(&self.calls);
        call
    }
}

impl Split {
    /// `None` if that would change what a command or a `WATCH` means.
    pub(crate) fn of(work: &Work) -> Option<Self> {
        let &Work { is_transaction, reads, .. } = work;
        let (mut slots, watched) = work.slots.split_at(work.slots.len() - work.watched.len());
        let mut split = Self { is_transaction, reads, ..Self::default() };
        if !watched.is_empty() {
            let part = Part { call: exec_call(&work.watched), shares: Vec::new() };
            split.parts.insert(*split.guard.insert(only_one(watched)?), part);
        }
        let calls = if is_transaction { arguments_of(&work.calls)? } else { vec![&work.calls[..]] };
        for (call, &count) in calls.into_iter().zip(&work.key_counts) {
            let sum = split.add(call, slots.split_off(..count)?, work.slots[0])?;
            split.sums.push(sum);
        }
        Some(split)
    }

    /// Adds the next command, whose keys are in `slots`. One without keys runs in `anywhere`.
    fn add(&mut self, call: &[u8], slots: &[Slot], anywhere: Slot) -> Option<Sum> {
        if let Some(slot) = only_one(slots).or(slots.is_empty().then_some(anywhere)) {
            self.share(slot, call, Vec::new());
            return Some(Sum::One(Vec::new()));
        }
        let args = arguments_of(call)?;
        let (head, rest) = args.split_at(args.len() - unscoped(&args).len() + 1);
        let (width, sum) = match Command::of_call(head.last()?)?.id {
            // A value is missing. Without any arguments it gets the same error.
            Id::MSET if rest.len() % 2 == 1 => return self.add(&call_of(head), &[], anywhere),
            Id::MSET => (2, Sum::One(Vec::new())),
            Id::DEL | Id::EXISTS | Id::TOUCH | Id::UNLINK => (1, Sum::Number(0)),
            Id::MGET => (1, Sum::Values(vec![Vec::new(); slots.len()])),
            _ => return None,
        };
        let mut positions: Vec<usize> = (0..slots.len()).collect();
        positions.sort_by_key(|&at| slots[at]);
        for own in positions.chunk_by(|&one, &other| slots[one] == slots[other]) {
            let words = own.iter().flat_map(|at| &rest[at * width..][..width]);
            self.share(slots[own[0]], &call_of(head.iter().chain(words)), own.to_vec());
        }
        Some(sum)
    }

    fn share(&mut self, slot: Slot, call: &[u8], positions: Vec<usize>) {
        let part = self.parts.entry(slot).or_default();
        part.shares.push((self.sums.len(), positions));
        if !self.is_transaction {
            return part.call = call.to_vec();
        }
        if part.call.is_empty() {
            part.call = exec_call(&[]);
        }
        push_argument(&mut part.call, call);
    }

    /// Sends the part with the watched keys, or else all that are not sent yet.
    pub(crate) fn send_next(&mut self, steps: &mut Steps<'_>) {
        for (&slot, part) in &mut self.parts {
            if self.guard.is_none_or(|guard| guard == slot) && !part.call.is_empty() {
                steps.send(Step { slot, part: 0 }, mem::take(&mut part.call), self.reads);
            }
        }
    }

    /// Takes a part's outcome. Returns it if no other part is to be sent because of it.
    pub(crate) fn take(
        &mut self,
        step: Step,
        outcome: Result<Vec<u8>, String>,
        steps: &mut Steps<'_>,
    ) -> Option<Result<Vec<u8>, String>> {
        if self.guard.take().is_some() {
            if !outcome.as_ref().is_ok_and(|reply| reply != ABORTED) {
                return Some(outcome);
            }
            self.send_next(steps);
        }
        let replies = outcome.and_then(|reply| {
            let replies = if self.is_transaction { elements_in(&reply) } else { Some(vec![reply]) };
            replies.ok_or_else(|| UNREADABLE.to_owned())
        });
        match replies {
            Ok(replies) => {
                self.is_begun = true;
                for ((command, positions), reply) in
                    self.parts[&step.slot].shares.iter().zip(replies)
                {
                    self.sums[*command].add(positions, reply);
                }
            }
            // What may have happened outweighs what has not.
            Err(error) if self.error.is_none() || error.starts_with("UNCERTAIN") => {
                self.error = Some(error);
            }
            Err(_) => {}
        }
        None
    }

    /// The reply, once every part has its outcome.
    pub(crate) fn join(self) -> Result<Vec<u8>, String> {
        let replies: Vec<Vec<u8>> = self.sums.into_iter().map(Sum::into_reply).collect();
        match self.error {
            Some(error) if self.is_begun && !self.reads => {
                Err(format!("UNCERTAIN carried out for some of the keys only: {error}"))
            }
            Some(error) => Err(error),
            None if self.is_transaction => Ok(array_of(&replies)),
            None => Ok(replies.concat()),
        }
    }
}

impl Sum {
    fn add(&mut self, positions: &[usize], reply: Vec<u8>) {
        match (&mut *self, reply.trim_ascii_end()) {
            (Self::One(error), _) if error.starts_with(b"-") => {}
            (Self::Number(sum), [b':', digits @ ..]) => *sum += decimal::read(digits).unwrap_or(0),
            (Self::Values(all), _) if let Some(values) = elements_of(&reply) => {
                for (&at, value) in positions.iter().zip(values) {
                    all[at] = value.to_vec();
                }
            }
            _ => *self = Self::One(reply),
        }
    }

    fn into_reply(self) -> Vec<u8> {
        match self {
            Self::One(reply) => reply,
            Self::Number(number) => format!(":{number}\r\n").into_bytes(),
            Self::Values(values) => array_of(&values),
        }
    }
}

fn array_of(replies: &[Vec<u8>]) -> Vec<u8> {
    let mut array = format!("*{}\r\n", replies.len()).into_bytes();
    for reply in replies {
        array.extend_from_slice(reply);
    }
    array
}

fn only_one(slots: &[Slot]) -> Option<Slot> {
    slots.first().copied().filter(|first| slots.iter().all(|slot| slot == first))
}
