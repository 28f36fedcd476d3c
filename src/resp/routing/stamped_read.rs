//! `MGET`, `EXISTS` or `TOUCH` on keys of several groups, without locks and without the log.
//!
//! The first round reads the values with a stamp for each group's keys. The second reads the stamps again. If none has changed,
//! all values were there together at a moment between the rounds.

use std::collections::BTreeMap;

use sunstar_base::{Slot, SlotSet};
use sunstar_txn::dating::{SKEW_MAX_MS, Validity};
use sunstar_txn::{Answer, Step as Kind};

use crate::plan::{Split, Step, Steps, Traits, Work};
use crate::planted::{PlantedBug, is_planted};
use crate::protocol::{Answered, Failure, Rope, Shared, UNREADABLE};

/// How often both rounds are tried before a commit locks the keys.
const TRIES_MAX: u32 = 3;

/// Roughly the most bytes of keys in one read; `WINDOW` limits all reads in flight. Each read has a full timeout.
const PART_BYTES: usize = 512 << 10;
const WINDOW: usize = 4 << 20;

/// Two rounds of reads, each with one call for each group, or several if its keys are many.
#[derive(Debug, Default)]
pub(super) struct StampedRead {
    /// Joins the replies of the first round.
    split: Split,
    /// The call and the stamp of each part, by one of its slots.
    parts: BTreeMap<Slot, (Rope, u64)>,
    /// The parts of this round that are not sent yet, and the bytes of those in flight.
    unsent: Vec<Slot>,
    in_flight: usize,
    /// The size in bytes of the replies so far.
    collected: usize,
    is_second_round: bool,
    has_changed: bool,
    /// The span of time in which no key that the second round has found expires.
    validity: Validity,
    /// A group lacks one of the slots.
    is_foreign: bool,
    error: Option<Failure>,
    tries: u32,
}

/// How a stamped read ends.
pub(super) enum ReadEnd {
    Replied(Result<Rope, Failure>),
    /// Only a commit can give the reply.
    GivenUp,
}

impl StampedRead {
    /// Sends the first round; `None` if a part is too long for a read.
    pub(super) fn begin(work: &Work, steps: &mut Steps<'_>) -> Option<Self> {
        let by_part = Work::command(work.calls.clone(), parts_of(work, steps), Traits::READS);
        let mut split = Split::of(&by_part)?;
        let parts = split.take_calls().map(|(slot, call)| (slot, (call, 0))).collect();
        let mut read = Self { split, parts, ..Self::default() };
        // A longer call would be staged and run in the log, which returns no stamp.
        let head = Kind::Stamp.head().len();
        if read.parts.values().any(|(call, _)| head + call.len() > steps.call_max) {
            return None;
        }
        read.begin_round(steps);
        Some(read)
    }

    /// Takes the outcome of one part. `None`: further parts are in flight.
    pub(super) fn advance(
        &mut self,
        work: &Work,
        step: Step,
        outcome: Answered,
        steps: &mut Steps<'_>,
    ) -> Option<ReadEnd> {
        let outcome = outcome.and_then(|reply| steps.collect(reply, &mut self.collected));
        if let Some(reply) = self.take(step.slot, outcome) {
            self.split.take(step, Ok(reply), steps);
        }
        if self.error.is_none() {
            self.send(steps);
        }
        if self.in_flight > 0 {
            return None;
        }
        if let Some(failure) = self.error.take() {
            return Some(ReadEnd::Replied(Err(failure)));
        }
        if self.is_foreign || self.has_changed || self.is_between_clocks() {
            let tries = self.tries + 1;
            let again = (!self.is_foreign && tries < TRIES_MAX).then(|| Self::begin(work, steps));
            let Some(again) = again.flatten() else { return Some(ReadEnd::GivenUp) };
            *self = Self { tries, ..again };
        } else if self.is_second_round {
            let joined = std::mem::take(&mut self.split).join();
            return Some(ReadEnd::Replied(joined.map(|mut replies| replies.swap_remove(0))));
        } else {
            self.is_second_round = true;
            self.begin_round(steps);
        }
        None
    }

    /// Whether a key was found that had expired by the clock of another group, where a key was missing. Clocks that are far
    /// apart are not waited for.
    const fn is_between_clocks(&self) -> bool {
        self.validity.has_lapsed() && self.validity.locked_at - self.validity.expiry <= SKEW_MAX_MS
    }

    fn begin_round(&mut self, steps: &mut Steps<'_>) {
        self.unsent = self.parts.keys().rev().copied().collect();
        self.send(steps);
    }

    fn send(&mut self, steps: &mut Steps<'_>) {
        let kind = if self.is_second_round { Kind::Stamp } else { Kind::Peek };
        while self.in_flight < WINDOW
            && let Some(slot) = self.unsent.pop()
        {
            let (part, _) = &self.parts[&slot];
            self.in_flight += part.len();
            let mut call = Rope::from(kind.head());
            call.append(part);
            steps.send(Step { slot, part: 0 }, call, true);
        }
    }

    /// Notes the outcome of one part. Returns the values in it, if it is of the first round.
    fn take(&mut self, slot: Slot, outcome: Answered) -> Option<Shared> {
        self.in_flight -= self.parts[&slot].0.len();
        let fail = |error: Failure| {
            self.is_foreign |= error.is_unknown_call();
            self.error = self.error.take().or(Some(error).filter(|it| !it.is_unknown_call()));
        };
        let bytes = outcome.map_err(fail).ok()?;
        let (_, known) = self.parts.get_mut(&slot).expect("it was sent");
        match Answer::read(&bytes) {
            Some(Answer::Stamped(stamp, mut rest)) if self.is_second_round => {
                self.validity = self.validity.and(Validity::take(&mut rest).unwrap_or_default());
                self.has_changed |= stamp != *known && !is_planted(PlantedBug::ReadsNotCompared);
            }
            Some(Answer::Stamped(stamp, reply)) => {
                *known = stamp;
                return Some(bytes.share(reply));
            }
            Some(Answer::Foreign) => self.is_foreign = true,
            _ => self.error = Some(UNREADABLE),
        }
        None
    }
}

/// For each key of a read whose last arguments are its keys: the slot that stands for its part.
fn parts_of(work: &Work, steps: &Steps<'_>) -> Vec<Slot> {
    let arguments = || work.calls.arguments(0..work.calls.len());
    let keys = arguments().skip(arguments().count().saturating_sub(work.slots.len()));
    let (mut newest, mut firsts) = (BTreeMap::new(), SlotSet::new());
    let parts = work.slots.iter().zip(keys).map(|(&slot, key)| {
        let (first, bytes) = newest.entry(steps.view.group_of(slot)).or_insert((slot, 0));
        if *bytes > PART_BYTES.min(steps.call_max / 2) && !firsts.contains(slot) {
            (*first, *bytes) = (slot, 0);
        }
        firsts.insert(*first);
        *bytes += size_of::<u32>() + key.len();
        *first
    });
    parts.collect()
}
