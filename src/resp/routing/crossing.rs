//! Leads one transaction across groups through its steps (`base::cross`). It knows nothing of commands: the home says what
//! it needs of other slots, and they answer with receipts.
//!
//! ```text
//!          ┌──────── receipts ────────┐
//! begin ─▶ Trying ─── Needs ─▶ Holding┘── an older one has the slot ─▶ Yielding ─▶ begin again
//!            └─ Committed ─▶ the reply; Ending: RUN, then FORGET
//! ```
//!
//! One that holds a slot waits only for a younger transaction. So nothing deadlocks, and the oldest gets through
//! (wait-die: Rosenkrantz, Stearns and Lewis, 1978). Whatever is left undone here, the `resolver` of some node finishes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::cross::{Answer, NO_FENCE, RUNS, Step as Kind, Transaction, Unfinished};
use sunstar_base::held_runs::Runs;
use sunstar_base::{Micros, Mistake, Slot, Time, makes};
use sunstar_client::Rejection;

use super::coordination::Coordination;
use crate::plan::{Step, Steps};
use crate::protocol::{Rope, Shared, UNCERTAIN, UNREADABLE, is_unknown_call, refusal};

/// So long others leave a new transaction alone, and a microsecond more for each so many bytes.
const LEASE: Micros = Micros::from_secs(2);
const LEASE_BYTES_PER_MICRO: u64 = 2;

/// One that needs a longer lease is given up.
const LEASE_MAX: Micros = Micros::from_secs(3_600);

/// A slot that is held is asked again at once so often, and then after pauses.
const EAGER_TRIES: u32 = 16;
const PAUSE: Micros = Micros::from_millis(5);

/// The pause before a new attempt doubles so often.
const DOUBLINGS_MAX: u32 = 6;

/// Bytes of requests that are in flight together, about. Each step has the usual time for its outcome.
const WINDOW: usize = 4 << 20;

/// An attempt may wait for other slots so often. After so long, only the first few times.
const ROUNDS_MAX: u32 = 1_000;
const TIME_MAX: Micros = Micros::from_secs(10);
const ROUNDS_MIN: u32 = 16;

const ENDLESS: &str = "ERR too many steps wait for keys of other slots: give the keys the same {tag}. Nothing was executed";

const HELD: &str = "TRYAGAIN another transaction holds one of the keys. Nothing was executed";

const TOO_OLD: &str =
    "ERR --resp-cross-group atomic needs cluster version 4: finish the upgrade of all nodes";

/// What its client is told.
pub(super) type Told = Result<Shared, String>;

/// A transaction, from its first attempt until its last slot is released.
#[derive(Debug)]
pub(super) struct Crossing {
    shared: Rc<Coordination>,
    /// What precedes the step that brings the call, and the call.
    sources: Vec<u8>,
    call: Rope,
    /// Its home may not change, because the call keeps a record there.
    is_bound: bool,
    /// If the call uses the whole keyspace: what it holds instead of slots. Each is known by its first slot.
    runs: Option<Runs>,
    transaction: Transaction,
    began: Time,
    lease: Micros,
    phase: Phase,
    /// How often it has begun again.
    attempts: u32,
    /// Of this attempt: how often the home has needed something, and the slots that may be held.
    rounds: u32,
    touched: BTreeSet<Slot>,
    receipts: BTreeMap<Slot, Shared>,
    /// Requests that have no receipt yet, those of them that are not sent, and the bytes of the others.
    requests: BTreeMap<Slot, Shared>,
    unsent: VecDeque<Slot>,
    window: usize,
    in_flight: usize,
    /// Since when it has got no further, and how often it has met a hold since then.
    blocked: Option<(Time, u32)>,
}

#[derive(Debug)]
enum Phase {
    Trying,
    Holding,
    /// This attempt is over once the steps in flight are. With an error, so is the transaction.
    Failing(Option<String>, Slot),
    /// The slots are being released for another attempt, at this home.
    Yielding(Slot),
    /// Whether it has committed is asked.
    Resolving,
    /// The slots are being released for good. Whether the decision can go then.
    Ending(bool),
}

impl Crossing {
    /// `slots`: those that it is known to need. `home`: the one that it is bound to.
    pub(super) fn begin(
        shared: Rc<Coordination>,
        (sources, call): (Vec<u8>, Rope),
        (slots, home): (&[Slot], Option<Slot>),
        steps: &mut Steps<'_>,
    ) -> Self {
        let transaction = Transaction {
            since: steps.wall.0,
            nonce: shared.nonce(steps.wall),
            home: home.unwrap_or_else(|| shared.most_contested(slots)),
            fence: NO_FENCE,
            lease_ms: 0,
        };
        let lease = Micros(LEASE.0 + call.len() as u64 / LEASE_BYTES_PER_MICRO);
        let idle = Self::idle(shared, transaction, steps.now);
        let mut crossing = Self { sources, call, is_bound: home.is_some(), lease, ..idle };
        crossing.attempt(Micros(0), steps);
        crossing
    }

    /// Finishes the transaction of a gateway that may be gone.
    pub(super) fn take_over(
        shared: Rc<Coordination>,
        left: Unfinished,
        steps: &mut Steps<'_>,
    ) -> Self {
        let mut crossing = Self::idle(shared, left.transaction, steps.now);
        crossing.touched.extend(left.held);
        crossing.resolve(steps);
        crossing
    }

    fn idle(shared: Rc<Coordination>, transaction: Transaction, now: Time) -> Self {
        let (sources, call, touched, receipts, requests, unsent) = Default::default();
        Self {
            shared,
            sources,
            call,
            is_bound: false,
            runs: None,
            transaction,
            began: now,
            lease: LEASE,
            phase: Phase::Trying,
            attempts: 0,
            rounds: 0,
            touched,
            receipts,
            requests,
            unsent,
            window: 0,
            in_flight: 0,
            blocked: None,
        }
    }

    /// A step has its outcome. Returns the reply, once.
    pub(super) fn take(
        &mut self,
        slot: Slot,
        outcome: Told,
        steps: &mut Steps<'_>,
    ) -> Option<Told> {
        self.in_flight -= 1;
        match &mut self.phase {
            Phase::Trying => return self.tried(outcome, steps),
            Phase::Resolving => self.resolved(&outcome, steps),
            Phase::Holding => self.held(slot, &outcome, steps),
            Phase::Ending(is_done) => {
                *is_done &= outcome.is_ok() || makes(Mistake::DecisionForgottenEarly);
            }
            Phase::Failing(..) | Phase::Yielding(_) => {}
        }
        self.go_on(steps)
    }

    /// Begins the next phase if this one has no step in flight.
    fn go_on(&mut self, steps: &mut Steps<'_>) -> Option<Told> {
        while self.in_flight == 0 {
            match std::mem::replace(&mut self.phase, Phase::Ending(false)) {
                Phase::Holding => self.attempt(Micros(0), steps),
                Phase::Failing(Some(error), _) => {
                    self.end(&[], steps);
                    return Some(Err(error));
                }
                Phase::Failing(None, home) => {
                    self.drop_all(steps);
                    self.phase = Phase::Yielding(home);
                }
                Phase::Yielding(home) => self.begin_again(home, steps),
                Phase::Ending(true) => self.send(self.transaction.home, Kind::Forget, steps),
                Phase::Ending(false) => break,
                Phase::Trying | Phase::Resolving => unreachable!("their one step is in flight"),
            }
        }
        None
    }

    fn attempt(&mut self, pause: Micros, steps: &mut Steps<'_>) {
        // Most calls need the same of other slots whatever happens at home meanwhile, and leave it free. This one has not.
        let kind = if self.rounds > 0 { Kind::TryHolding } else { Kind::Try };
        self.renew(steps.now);
        let mut call = Rope::from([self.sources.clone(), kind.of(&self.transaction)].concat());
        call.push_length(self.receipts.values().map(|it| size_of::<u32>() + it.len()).sum());
        for receipt in self.receipts.values() {
            call.push_length(receipt.len());
            call.push(receipt.clone());
        }
        if let Some(runs) = &self.runs {
            call.end().extend(call_of([RUNS, &runs.to_bytes()]));
        }
        call.append(&self.call);
        self.phase = Phase::Trying;
        self.in_flight += 1;
        steps.send_after(pause, Step { slot: self.transaction.home, part: 0 }, call);
    }

    /// The longer it has taken, the longer it may take.
    fn renew(&mut self, now: Time) {
        let lease = self.lease.0 + now.since(self.began).0;
        self.transaction.lease_ms = u32::try_from(lease / 1_000).unwrap_or(u32::MAX);
    }

    fn tried(&mut self, outcome: Told, steps: &mut Steps<'_>) -> Option<Told> {
        let home = self.transaction.home;
        let bytes = match outcome {
            Ok(bytes) => bytes,
            Err(error) if error == UNCERTAIN => return Some(self.doubt(error, steps)),
            Err(error) => {
                self.fail(error, home, steps);
                return self.go_on(steps);
            }
        };
        match Answer::read(&bytes) {
            Some(Answer::Committed(slots, reply)) => {
                self.shared.count(|it| it.committed += 1);
                self.touched.remove(&home);
                self.end(&slots, steps);
                return Some(Ok(bytes.share(reply)));
            }
            // Each round is within the limits of a call, and nothing else would end a loop.
            Some(Answer::Needs(..)) if self.is_endless(steps.now) => {
                self.touched.insert(home);
                self.phase = Phase::Failing(Some(ENDLESS.to_owned()), home);
            }
            Some(Answer::Needs(fence, needs)) => {
                self.touched.extend((self.rounds > 0).then_some(home));
                // Other slots were held for it, so it has got further.
                self.blocked.take_if(|_| self.rounds > 0);
                (self.transaction.fence, self.rounds) = (fence, self.rounds + 1);
                self.unsent = needs.iter().map(|&(slot, _)| slot).collect();
                self.requests =
                    needs.into_iter().map(|(slot, it)| (slot, bytes.share(it))).collect();
                self.phase = Phase::Holding;
                self.send_requests(steps);
            }
            Some(Answer::NeedsRuns) if self.runs.is_none() => {
                // It waits for all who hold slots of its runs, so none of them may wait for it.
                (self.is_bound, self.transaction.since) = (true, 0);
                self.runs = Some(Runs::new([], home));
                self.phase = Phase::Failing(None, home);
            }
            Some(Answer::Busy(is_older)) => {
                if let Some(pause) =
                    self.meet_hold(home, is_older && !self.touched.is_empty(), steps)
                {
                    self.attempt(pause, steps);
                }
            }
            Some(Answer::Aborted) => {
                self.shared.count(|it| it.conflicts += 1);
                self.lease = Micros(2 * self.lease.0);
                let error = (self.lease > LEASE_MAX).then(|| refusal(Rejection::TimedOut));
                self.phase = Phase::Failing(error, home);
            }
            _ => return Some(self.doubt(UNREADABLE.to_owned(), steps)),
        }
        self.go_on(steps)
    }

    fn is_endless(&self, now: Time) -> bool {
        self.rounds >= ROUNDS_MAX || self.rounds >= ROUNDS_MIN && now.since(self.began) >= TIME_MAX
    }

    /// It may have committed. Its client need not wait until that is known.
    fn doubt(&mut self, error: String, steps: &mut Steps<'_>) -> Told {
        self.phase = Phase::Ending(false);
        if makes(Mistake::DoubtDropsHolds) {
            self.drop_all(steps);
        } else if !self.touched.is_empty() {
            self.transaction.lease_ms = 0;
            self.resolve(steps);
        }
        Err(error)
    }

    fn send_requests(&mut self, steps: &mut Steps<'_>) {
        while self.window < WINDOW
            && let Some(slot) = self.unsent.pop_front()
        {
            self.window += self.requests[&slot].len();
            self.send_hold(slot, Micros(0), steps);
        }
    }

    fn send_hold(&mut self, slot: Slot, pause: Micros, steps: &mut Steps<'_>) {
        self.renew(steps.now);
        let (mut call, requests) =
            (Rope::from(Kind::Hold.of(&self.transaction)), &self.requests[&slot]);
        call.push_length(requests.len());
        call.push(requests.clone());
        if let Some(runs) = &self.runs {
            call.end().extend(call_of([runs.last_of(slot).number().to_le_bytes()]));
        }
        self.touched.insert(slot);
        self.in_flight += 1;
        steps.send_after(pause, Step { slot, part: 0 }, call);
    }

    fn held(&mut self, slot: Slot, outcome: &Told, steps: &mut Steps<'_>) {
        let error = match outcome.as_ref().map(|bytes| (bytes, Answer::read(bytes))) {
            Ok((bytes, Some(Answer::Receipt(receipt)))) => {
                self.window -= self.requests.remove(&slot).map_or(0, |it| it.len());
                self.receipts.insert(slot, bytes.share(receipt));
                return self.send_requests(steps);
            }
            // The home names the requests of the shorter runs in the next round.
            Ok((_, Some(Answer::Lacks(lacked)))) => {
                self.window -= self.requests.remove(&slot).map_or(0, |it| it.len());
                self.runs.iter_mut().for_each(|runs| runs.cut(lacked));
                return self.send_requests(steps);
            }
            Ok((_, Some(Answer::Draining))) => {
                if let Some(pause) = self.meet_hold(slot, false, steps) {
                    self.send_hold(slot, pause, steps);
                }
                return;
            }
            Ok((_, Some(Answer::Busy(is_older)))) => {
                self.touched.remove(&slot);
                if let Some(pause) = self.meet_hold(slot, is_older, steps) {
                    self.send_hold(slot, pause, steps);
                }
                return;
            }
            Err(error) if error != UNCERTAIN => error.clone(),
            // Whether the slot is held or not, nothing has been executed.
            _ => refusal(Rejection::TimedOut),
        };
        self.fail(error, slot, steps);
    }

    /// A step has had no effect. A group takes up a cluster version a moment after a gateway hears of it.
    fn fail(&mut self, error: String, slot: Slot, steps: &Steps<'_>) {
        let is_early =
            is_unknown_call(&error) && steps.now.since(self.began) < self.shared.patience;
        let error = if is_unknown_call(&error) { TOO_OLD.to_owned() } else { error };
        self.phase = Phase::Failing((!is_early).then_some(error), slot);
    }

    /// Another transaction holds `slot`. Returns the pause before it is asked again, unless this attempt ends.
    fn meet_hold(&mut self, slot: Slot, must_yield: bool, steps: &Steps<'_>) -> Option<Micros> {
        let (since, times) = self.blocked.get_or_insert((steps.now, 0));
        *times += 1;
        let is_late = steps.now.since(*since) >= self.shared.patience;
        self.shared.note_conflict(slot);
        if is_late || must_yield {
            // As its home, the slot would cost the next attempt no hold.
            self.phase = Phase::Failing(is_late.then(|| HELD.to_owned()), slot);
            return None;
        }
        Some(if *times > EAGER_TRIES { PAUSE } else { Micros(0) })
    }

    fn begin_again(&mut self, home: Slot, steps: &mut Steps<'_>) {
        let own = self.transaction.home;
        let home = if self.is_bound { own } else { self.shared.most_contested(&[home, own]) };
        let nonce = self.shared.nonce(steps.wall);
        self.transaction = Transaction { nonce, home, fence: NO_FENCE, ..self.transaction };
        (self.rounds, self.window) = (0, 0);
        self.receipts.clear();
        if let Some(runs) = &mut self.runs {
            let ranges = steps.view.map.ranges();
            *runs = Runs::new(ranges.into_iter().filter_map(|(first, ..)| Slot::new(first)), home);
        }
        let longest = (PAUSE.0 << self.attempts.min(DOUBLINGS_MAX)) - PAUSE.0;
        self.attempts += 1;
        self.attempt(self.shared.pause(Micros(longest)), steps);
    }

    fn resolve(&mut self, steps: &mut Steps<'_>) {
        self.phase = Phase::Resolving;
        self.send(self.transaction.home, Kind::Resolve, steps);
    }

    fn resolved(&mut self, outcome: &Told, steps: &mut Steps<'_>) {
        self.phase = Phase::Ending(false);
        match outcome.as_ref().ok().and_then(|bytes| Answer::read(bytes)) {
            Some(Answer::Committed(slots, _)) => self.end(&slots, steps),
            Some(Answer::Aborted) => self.end(&[], steps),
            _ => return,
        }
        self.shared.count(|it| it.resolved += 1);
    }

    /// Has these slots run, and releases all others.
    fn end(&mut self, slots: &[Slot], steps: &mut Steps<'_>) {
        self.phase = Phase::Ending(!slots.is_empty());
        (self.call, self.receipts, self.requests) = Default::default();
        for slot in slots {
            self.touched.remove(slot);
            self.send(*slot, Kind::Run, steps);
        }
        self.drop_all(steps);
    }

    fn drop_all(&mut self, steps: &mut Steps<'_>) {
        for slot in std::mem::take(&mut self.touched) {
            self.send(slot, Kind::Drop, steps);
        }
    }

    fn send(&mut self, slot: Slot, kind: Kind, steps: &mut Steps<'_>) {
        self.in_flight += 1;
        steps.send(Step { slot, part: 0 }, kind.of(&self.transaction), false);
    }
}
