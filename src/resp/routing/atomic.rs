//! Work on any keys that happens at one moment, by the cheapest way that is open to it.
//!
//! ```text
//! one group seems to have all keys ──▶ one call there ── a key is elsewhere ───────────┐
//! MGET, EXISTS or TOUCH ──▶ two rounds of reads ── the keys change every time ─────────┤
//! anything else ───────────────────────────────────────────────────────────────────────┴─▶ `merging` ─▶ `crossing`
//! ```

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, SlotSet};
use sunstar_client::Rejection;
use sunstar_txn::dating::{SKEW_MAX_MS, Validity};
use sunstar_txn::{Answer, READS, ReadKeys, Step as Kind};

use super::coordination::Coordination;
use super::crossing::{Crossing, Whose};
use super::state::EncodedMultiStep;
use crate::connection::Connection;
use crate::plan::{ExecReply, Merged, Split, Spread, Step, Steps, Way, Work, named_head_of};
use crate::planted::{Mistake, makes};
use crate::protocol::{Answered, Failure, Refusal, Rope, Shared, UNANSWERED, UNREADABLE};

/// Reads are repeated so often before their slots are held.
const PEEKS_MAX: u32 = 3;

/// Bytes of keys in one of these reads, and in all that are in flight, about. Each has the usual time for its outcome.
const PART_BYTES: usize = 512 << 10;
const WINDOW: usize = 4 << 20;

/// A command or a transaction in flight.
#[derive(Debug)]
pub(super) struct Atomic {
    shared: Rc<Coordination>,
    /// It has the work, and makes the reply of its outcome.
    spread: Spread,
    phase: Phase,
    has_reply: bool,
    /// It has left the group of its pipeline, and has held up the commands behind it.
    has_strayed: bool,
}

#[derive(Debug)]
enum Phase {
    Local,
    Peeking(Peek),
    Merged,
    Crossing(Box<Crossing>),
}

/// Two rounds of reads, each with one call for each group, or several if its keys are many.
#[derive(Debug, Default)]
struct Peek {
    /// The call and the stamp of each part, by one of its slots.
    parts: BTreeMap<Slot, (Rope, u64)>,
    /// The parts of this round that are not sent yet, and the bytes of those in flight.
    unsent: Vec<Slot>,
    in_flight: usize,
    /// Bytes of their replies.
    collected: usize,
    is_second_round: bool,
    has_changed: bool,
    /// Of the second round.
    validity: Validity,
    /// A group lacks one of its slots.
    is_foreign: bool,
    error: Option<Failure>,
    tries: u32,
}

impl Atomic {
    pub(super) fn begin(shared: Rc<Coordination>, spread: Spread, steps: &mut Steps<'_>) -> Self {
        let mut atomic = Self::sent(shared, spread);
        let work = &atomic.spread.work;
        if atomic.spread.is_pipelined {
            atomic.cross(steps);
        } else if atomic.spread.is_local {
            // A call that is staged cannot be sent again with the sources, so it brings them.
            let lent = if atomic.spread.is_paced { Vec::new() } else { work.sources.distinct() };
            let head = if lent.is_empty() { work.sources.head() } else { named_head_of(&lent) };
            let mut call = Rope::from([head, Kind::Local.head()].concat());
            call.end().extend(atomic.head());
            let is_across = work.is_wide || work.slots.iter().any(|&slot| slot != work.slots[0]);
            Scope { is_across, ..Scope::default() }.write(call.end());
            call.append(&work.bare());
            steps.send(Step { slot: work.slots[0], part: 0 }, call, work.reads);
            steps.last_request().expect("sent just now").lent = lent;
        } else if !atomic.peek(0, steps) {
            atomic.cross(steps);
        }
        atomic
    }

    /// Work whose one call to its group is in flight already.
    pub(super) const fn sent(shared: Rc<Coordination>, spread: Spread) -> Self {
        Self { shared, spread, phase: Phase::Local, has_reply: false, has_strayed: false }
    }

    /// What its client is to be told, from when that is known until it is finished.
    pub(super) const fn outcome(&self) -> Option<&Answered> {
        self.spread.outcome.as_ref()
    }

    /// What precedes the work.
    fn head(&self) -> Vec<u8> {
        call_of(self.spread.tells_reads.then_some(READS))
    }

    fn cross(&mut self, steps: &mut Steps<'_>) {
        let method = self.spread.work.method(steps.version);
        if std::mem::take(&mut self.spread.may_merge) {
            let Spread { ref work, is_pipelined, .. } = self.spread;
            let (slots, sources, home) = (work.slots.clone(), work.sources.clone(), work.home);
            let has_records = home.is_some() || !work.watched.is_empty();
            let merged = Merged { slots, sources, method, has_records, home, is_pipelined };
            steps.merge(work.bare(), merged);
            (self.spread.split, self.phase) = (None, Phase::Merged);
            return;
        }
        let mut call = Rope::from(self.head());
        let work = &mut self.spread.work;
        call.append(&work.bare());
        let call = (work.sources.head(), call);
        work.calls = Rope::default();
        // The whole keyspace needs runs, which only the home asks for.
        let home = work.home.or(work.is_wide.then(|| self.shared.most_contested(&work.slots)));
        let how = (method, work.woken.map_or(Whose::One, Whose::Woken));
        let crossing = Crossing::begin(self.shared.clone(), call, (&work.slots, home), how, steps);
        (self.spread.split, self.phase) = (None, Phase::Crossing(Box::new(crossing)));
    }

    /// Begins the first round of reads. Returns whether the work is such a read.
    fn peek(&mut self, tries: u32, steps: &mut Steps<'_>) -> bool {
        let work = &self.spread.work;
        if !work.reads || work.may_divert || work.is_wide || tries == PEEKS_MAX {
            return false;
        }
        let by_part = Work::command(work.calls.clone(), parts_of(work, steps), true);
        let Some(mut split) = Split::of(&by_part) else { return false };
        let parts = split.take_calls().map(|(slot, call)| (slot, (call, 0))).collect();
        let mut peek = Peek { parts, tries, ..Peek::default() };
        // No entry can tell a stamp.
        let head = Kind::Stamp.head().len();
        if peek.parts.values().any(|(call, _)| head + call.len() > steps.call_max) {
            return false;
        }
        peek.begin_round(steps);
        (self.spread.split, self.phase) = (Some(split), Phase::Peeking(peek));
        true
    }

    fn take_local(&mut self, outcome: Answered, steps: &mut Steps<'_>) -> Option<Answered> {
        match outcome.as_ref().map(|bytes| (bytes, Answer::read(bytes))) {
            Ok((bytes, Some(Answer::Committed(_, reply)))) => return Some(Ok(bytes.share(reply))),
            Ok((_, Some(Answer::Foreign))) => self.has_strayed = steps.is_followed,
            Ok(_) => return Some(Err(UNREADABLE)),
            // The group is about to take up the cluster's version, for which a transaction waits.
            Err(error) if error.is_unknown_call() => {}
            Err(_) => return Some(outcome),
        }
        // No write shares a burst with a read of unnamed slots.
        if self.spread.reach.way == Way::Write && !self.spread.stops_chain && !steps.keep_alone() {
            return Some(Err(Refusal::Overtaken.into()));
        }
        self.cross(steps);
        None
    }

    /// Takes the keys off the end of the reply, and tells the connection of them.
    fn take_reads(&mut self, state: &mut Connection) {
        let told = self.spread.outcome.clone().and_then(Result::ok);
        let mut keys = Some(Vec::new());
        if let Some((bytes, (reply, read))) =
            told.as_ref().and_then(|it| Some((it, ReadKeys::split(it)?)))
        {
            (self.spread.outcome, keys) = (Some(Ok(bytes.share(reply))), read);
        }
        if let Some(tracking) = &mut state.tracking {
            tracking.end_script(keys);
        }
    }

    fn take_peeked(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>) {
        let (Phase::Peeking(peek), Some(split)) = (&mut self.phase, &mut self.spread.split) else {
            unreachable!("the caller has looked")
        };
        let outcome = outcome.and_then(|reply| steps.collect(reply, &mut peek.collected));
        if let Some(reply) = peek.take(step.slot, outcome) {
            split.take(step, Ok(reply), steps);
        }
        if peek.error.is_none() {
            peek.send(steps);
        }
        if peek.in_flight > 0 {
            return;
        }
        if let Some(error) = peek.error.take() {
            (self.spread.outcome, self.has_reply) = (Some(Err(error)), true);
        } else if peek.is_foreign || peek.has_changed || peek.is_between_clocks() {
            let tries = if peek.is_foreign { PEEKS_MAX } else { peek.tries + 1 };
            if !self.peek(tries, steps) {
                self.cross(steps);
            }
        } else if peek.is_second_round {
            self.shared.count(|it| it.reads += 1);
            // A wait looks at the outcome, and no client gets it.
            if let Some(split) = self.spread.split.take_if(|_| self.spread.work.is_try) {
                let joined = split.join().map(|replies| replies[0].with_flat(<[u8]>::to_vec));
                self.spread.outcome = Some(joined.map(Shared::from));
            }
            self.has_reply = true;
        } else {
            peek.is_second_round = true;
            peek.begin_round(steps);
        }
    }
}

impl Peek {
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

    /// Returns the reply in an outcome of the first round.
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
                self.has_changed |= stamp != *known && !makes(Mistake::ReadsNotCompared);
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

impl EncodedMultiStep for Atomic {
    fn take(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>) {
        let told = match &mut self.phase {
            Phase::Local => self.take_local(outcome, steps),
            Phase::Peeking(_) => return self.take_peeked(step, outcome, steps),
            Phase::Merged if matches!(outcome, Err(Failure::Refused(Refusal::Unshared))) => {
                return self.cross(steps);
            }
            Phase::Merged => Some(outcome),
            Phase::Crossing(crossing) => crossing.take(step.slot, outcome, steps),
        };
        // A read is never uncertain.
        let told = told.map(|told| {
            told.map_err(|it| {
                if self.spread.work.reads && it == UNANSWERED {
                    Failure::Rejected(Rejection::TimedOut)
                } else {
                    it
                }
            })
        });
        if told.is_some() {
            (self.spread.outcome, self.has_reply) = (told, true);
        }
    }

    fn review_outages(&mut self, steps: &mut Steps<'_>) {
        if let Phase::Crossing(crossing) = &mut self.phase {
            crossing.review_outages(steps);
        }
    }

    fn has_reply(&self) -> bool {
        self.has_reply
    }

    fn finish(&mut self, state: &mut Connection) {
        if self.spread.work.is_try && !state.ends_wait(self.spread.outcome.as_ref()) {
            return;
        }
        if self.spread.tells_reads {
            self.take_reads(state);
        }
        if self.has_strayed && self.spread.work.may_divert {
            state.burst.note_scattered();
        }
        self.spread.finish(state);
    }

    fn take_reply(&mut self) -> Option<ExecReply> {
        self.spread.take_reply()
    }
}
