//! Leads one transaction through its steps. It knows nothing of commands: the primary says what it needs of other slots,
//! and they answer with receipts.
//!
//! ```text
//!          ┌───────── receipts ─────────┐
//! begin ─▶ Trying ─── Needs ─▶ Preparing┘─┬ a younger one has a key ─▶ Queued ─▶ ask again
//!            │                           └ an older one ─▶ Yielding: release all, and queue ─▶ begin again
//!            └─ Committed ─▶ the reply; Ending: RUN, then FORGET
//! ```
//!
//! A host that can *draft* the call, by running it without keys, finds its requests without asking the primary. Then only
//! the last `Trying` is left. A host that rehearses the call decides what each round is to ask (`rehearsed`),
//! and `Trying` is the commit. In both cases one slot may stand for all of its group (`grouping`).
//!
//! A transaction that has locks waits only for a younger one. So nothing deadlocks, and the oldest gets through
//! (wait-die: Rosenkrantz, Stearns and Lewis, 1978). It waits for a group that seems down only without locks (`outage`).
//! If a coordinator dies, the resolver of some node finishes its transaction.
//!
//! Gateways and the Rust client share it, each as a [`Host`].

mod conflicts;
mod grouping;
mod host;
mod invariants;
mod large_replies;
mod outage;
mod rehearsed;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sunstar_base::call::call_of;
use sunstar_base::{Micros, Slot, Time};

use self::conflicts::Conflicts;
use crate::answer::Answer;
use crate::dating::{Terms, Timing, Validity};
use crate::keepers::Keepers;
use crate::locks::ticket_of;
use crate::planted::{PlantedBug, is_planted};
use crate::rehearsal::{Bodies, CHANGED, Plan};
use crate::slot_ranges::SlotRanges;
use crate::step::{RUNS, Step};
use crate::transaction::{NO_FENCE, Transaction, Unfinished};

pub use host::{Buffer, Event, Failure, Host, Method, Start};

/// The lease of a new transaction, during which no resolver aborts it. It grows by a microsecond per `LEASE_BYTES_PER_MICRO` of its call.
const LEASE: Micros = Micros::from_secs(2);
const LEASE_BYTES_PER_MICRO: u64 = 2;

/// A transaction that would need a longer lease fails.
const LEASE_MAX: Micros = Micros::from_secs(3_600);

/// The pause before a slot is asked again where no lock queue wakes the transaction, as before cluster version 5.
const PAUSE: Micros = Micros::from_millis(5);

/// How many times the pause before a new attempt doubles.
const DOUBLINGS_MAX: u32 = 6;

/// About the most bytes of requests in flight at once. Each step has the usual timeout, however many others there are.
const WINDOW: usize = 4 << 20;

/// The most rounds of an attempt that its primary slot tries. After `TIME_MAX` the limit falls to `ROUNDS_MIN`.
const ROUNDS_MAX: u32 = 1_000;
const TIME_MAX: Micros = Micros::from_secs(10);
const ROUNDS_MIN: u32 = 16;

/// `TIME_MAX` for a transaction that locks ranges. All other clients wait for it, and must get their turn before they time out.
const RANGES_TIME_MAX: Micros = Micros::from_secs(2);

/// The size in bytes of the largest call that is drafted.
const DRAFT_BYTES_MAX: usize = 512 << 10;

/// The answer to a step, or the reply to the transaction.
pub type Told<B, E> = Result<<B as Buffer>::Piece, Failure<E>>;

/// Leads a transaction from its first attempt until its last slot is released.
#[derive(Debug)]
pub struct Coordinator<B: Buffer, E> {
    /// The `SOURCES` prefix that goes before the step which carries the call, and the call itself.
    sources: Vec<u8>,
    call: B,
    /// The primary slot may not change, because the call keeps a record there.
    is_bound: bool,
    /// The ranges that a call on the whole keyspace locks instead of slots. Each is named by its first slot.
    ranges: Option<SlotRanges>,
    /// How the requests are found. `Drafted` becomes `Tried` once a draft has failed.
    method: Method,
    rehearsal: Rehearsing,
    replies: Replies,
    /// `None` if the transaction prepares slot by slot.
    grouping: Option<Grouping>,
    transaction: Transaction,
    /// The transaction's ticket and date. The groups' clocks showed that date at `dated_at`.
    terms: Terms,
    dated_at: Time,
    /// When the steps of this round were sent.
    sent_at: Time,
    began: Time,
    lease: Micros,
    phase: Phase<E>,
    /// How often the transaction has begun again.
    attempts: u32,
    /// How many rounds of requests this attempt has had, and the slots that may have locks for it.
    rounds: u32,
    participants: BTreeSet<Slot>,
    /// The participants that have confirmed their locks.
    locked: BTreeSet<Slot>,
    receipts: BTreeMap<Slot, B::Piece>,
    /// The step that this round sends to each slot.
    step: Step,
    /// The requests that have no receipt yet, the slots among them that are not sent yet, and the bytes of those that are.
    requests: BTreeMap<Slot, B::Piece>,
    unsent: VecDeque<Slot>,
    window: usize,
    in_flight: usize,
    conflicts: Conflicts,
    /// The groups that have answered a probe although they seemed down.
    trusted: BTreeSet<u32>,
}

/// The state of a transaction that prepares by groups.
#[derive(Debug)]
struct Grouping {
    /// The slots that the call names.
    slots: Vec<Slot>,
    /// The keepers of this attempt, once it has settled on its primary slot.
    keepers: Option<Keepers>,
    /// The call has scripts that are requests. No single slot takes such a request.
    delegates: bool,
}

/// What the size of a transaction's replies has meant for its method (`large_replies`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Replies {
    /// No reply has changed the method.
    Ordinary,
    /// The call is rehearsed because its replies are large.
    Rehearsed,
    /// That rehearsal has met a limit, so the replies go through the log after all.
    Logged,
}

/// How far this attempt's rehearsal has come.
#[derive(Debug, Default)]
struct Rehearsing {
    has_begun: bool,
    /// The receipts with which the rehearsal is resumed next.
    receipts: Bodies,
    /// What the rehearsal has read and written, from its end to the commit. Only the primary slot's part stays here.
    plan: Option<Plan>,
    /// When the leases of all the rehearsal's locks were last renewed.
    renewed_at: Time,
    /// The `ASK`s of this round may be answered by a leader that has been deposed.
    is_provisional: bool,
}

#[derive(Debug)]
enum Phase<E> {
    Trying,
    Preparing,
    /// The rehearsal lets the host do other work.
    Paused,
    /// The rehearsal has its reply, and nothing to commit.
    Rehearsed,
    /// This attempt is over once the steps in flight are. With an error, so is the transaction.
    Failing(Option<Failure<E>>, Slot),
    /// The transaction keeps its locks, and waits for those of others.
    Queued,
    /// The transaction releases its locks, and waits for its turn. The next attempt may have this primary slot.
    Yielding(Slot),
    /// The transaction releases its locks, and some groups must answer before it takes any again.
    Probing(Probe<E>),
    /// The primary slot is being asked whether the transaction has committed.
    Resolving,
    /// The slots are being released for good. `true`: the record of the decision can be removed afterwards.
    Ending(bool),
    /// The record of the decision is being removed.
    Forgetting,
}

/// The wait for groups that have to answer before the next attempt.
#[derive(Debug)]
struct Probe<E> {
    since: Time,
    /// The transaction ends with this error, once the steps in flight have.
    error: Option<Failure<E>>,
    /// The groups that are asked because they seem down. With any, the wait may be long.
    suspects: BTreeSet<u32>,
}

impl<B: Buffer, E> Coordinator<B, E> {
    /// Begins a transaction. `slots`: those that it is known to need. `primary`: the primary slot, if the call dictates one.
    pub fn begin(
        (sources, call): (Vec<u8>, B),
        (slots, primary): (&[Slot], Option<Slot>),
        Start { since, method, is_woken, is_shared }: Start,
        host: &mut impl Host<B>,
    ) -> Self {
        let transaction = Transaction {
            since: since.0,
            nonce: host.nonce(),
            home: primary.unwrap_or_else(|| host.choose_home(slots)),
            fence: NO_FENCE,
            lease_ms: 0,
            joins: 0,
        };
        let lease = Micros(LEASE.0 + call.size() as u64 / LEASE_BYTES_PER_MICRO);
        let idle = Self::idle(transaction, host.now());
        let ticket = ticket_of(since.0, transaction.nonce);
        let terms = Terms { ticket, is_woken, is_shared, ..idle.terms };
        let mut coordinator =
            Self { sources, call, is_bound: primary.is_some(), method, terms, lease, ..idle };
        coordinator.begin_grouping(slots, host);
        coordinator.propose_date(host);
        coordinator.begin_round(Micros(0), host);
        coordinator
    }

    /// Finishes the transaction of a host that may be gone.
    pub fn take_over(left: Unfinished, host: &mut impl Host<B>) -> Self {
        let mut coordinator = Self::idle(left.transaction, host.now());
        coordinator.participants.extend(left.held);
        coordinator.resolve(host);
        coordinator
    }

    fn idle(transaction: Transaction, now: Time) -> Self {
        let (sources, call, participants, locked, receipts, requests, unsent) = Default::default();
        Self {
            sources,
            call,
            is_bound: false,
            ranges: None,
            method: Method::Tried,
            rehearsal: Rehearsing::default(),
            replies: Replies::Ordinary,
            grouping: None,
            step: Step::Hold,
            transaction,
            terms: Terms::default(),
            dated_at: now,
            sent_at: now,
            began: now,
            lease: LEASE,
            phase: Phase::Trying,
            attempts: 0,
            rounds: 0,
            participants,
            locked,
            receipts,
            requests,
            unsent,
            window: 0,
            in_flight: 0,
            conflicts: Conflicts::default(),
            trusted: BTreeSet::new(),
        }
    }

    /// Whether the transaction has no locks and is about to begin again. Its call may then be [replaced](Self::extend).
    pub const fn is_yielding(&self) -> bool {
        matches!(self.phase, Phase::Yielding(_))
            && self.ranges.is_none()
            && matches!(self.replies, Replies::Ordinary)
    }

    /// Whether the transaction is in its first attempt, and waits only for the answers to its steps.
    pub const fn is_prompt(&self) -> bool {
        self.attempts == 0 && matches!(self.phase, Phase::Preparing | Phase::Trying)
    }

    /// Whether the transaction has ended, and every slot has been told so.
    pub const fn has_released(&self) -> bool {
        matches!(self.phase, Phase::Ending(_)) && self.in_flight == 0
            || matches!(self.phase, Phase::Forgetting)
    }

    /// Whether only `FORGET` is in flight, which no key waits for.
    pub const fn is_forgetting(&self) -> bool {
        matches!(self.phase, Phase::Forgetting)
    }

    /// Replaces the call by one that further clients have joined. `slots`: those that it names.
    ///
    /// # Panics
    /// If the transaction is not yielding: a bug of ours.
    pub fn extend(&mut self, (sources, call): (Vec<u8>, B), slots: &[Slot]) {
        assert!(self.is_yielding(), "round {} of attempt {}", self.rounds, self.attempts);
        (self.sources, self.call, self.terms.is_shared) = (sources, call, true);
        self.name_slots(slots);
    }

    /// Takes the outcome of a step. Returns the transaction's reply, once.
    pub fn take(
        &mut self,
        slot: Slot,
        outcome: Told<B, E>,
        host: &mut impl Host<B>,
    ) -> Option<Told<B, E>> {
        self.in_flight -= 1;
        match &mut self.phase {
            Phase::Trying => return self.tried(outcome, host),
            Phase::Resolving => self.resolved(outcome, host),
            Phase::Preparing => self.prepared(slot, outcome, host),
            Phase::Probing(_) => self.probed(slot, outcome, host),
            Phase::Ending(is_done) => {
                *is_done &= outcome.is_ok() || is_planted(PlantedBug::DecisionForgottenEarly);
            }
            Phase::Queued | Phase::Yielding(_) => {
                self.conflicts.note_answer(outcome.ok().as_deref());
            }
            Phase::Failing(..) | Phase::Paused | Phase::Rehearsed | Phase::Forgetting => {}
        }
        self.go_on(host)
    }

    /// Begins the next phase if this one has no step in flight.
    fn go_on(&mut self, host: &mut impl Host<B>) -> Option<Told<B, E>> {
        while self.in_flight == 0 {
            match std::mem::replace(&mut self.phase, Phase::Ending(false)) {
                Phase::Preparing | Phase::Trying if let Some(slot) = self.conflicts.first() => {
                    self.wait(slot, host);
                }
                Phase::Preparing | Phase::Paused => self.begin_round(Micros(0), host),
                Phase::Rehearsed => {
                    self.end(&[], host);
                    return Some(Ok(Vec::new().into()));
                }
                Phase::Queued => self.ask_again(host),
                Phase::Failing(Some(error), _) => {
                    self.end(&[], host);
                    return Some(Err(error));
                }
                Phase::Failing(None, primary) => {
                    self.drop_all(host);
                    self.conflicts.forget_round();
                    self.phase = Phase::Yielding(primary);
                }
                Phase::Yielding(primary) => self.begin_again(primary, host),
                Phase::Probing(probe) => self.phase = self.end_probe(probe),
                Phase::Ending(true) => {
                    self.phase = Phase::Forgetting;
                    self.send(self.transaction.home, Step::Forget, host);
                }
                Phase::Ending(false) | Phase::Forgetting => break,
                Phase::Trying | Phase::Resolving => unreachable!("their one step is in flight"),
            }
        }
        None
    }

    /// Lets the rehearsal go on, or prepares what a draft needs, or else asks the primary.
    fn begin_round(&mut self, pause: Micros, host: &mut impl Host<B>) {
        let draft = self.draft(host);
        if self.method == Method::Rehearsed {
            return self.rehearse(pause, host);
        }
        self.choose_keepers(host);
        let Some(mut needs) = draft else { return self.attempt(pause, host) };
        if self.attempts == 0 && !self.is_bound && self.grouping.is_none() && !needs.is_empty() {
            let slots: Vec<_> = needs.iter().map(|&(slot, _)| slot).collect();
            self.transaction.home = host.choose_home(&slots);
        }
        let primary = self.transaction.home;
        needs.retain(|&(slot, _)| slot != primary);
        if needs.is_empty() {
            return self.attempt(pause, host);
        }
        if needs.iter().map(|&(slot, _)| slot).chain([primary]).any(|slot| host.seems_down(slot)) {
            // Only the primary could release the locks, so they would stop slots of healthy groups until it is back.
            self.stop_drafting();
            return self.attempt(pause, host);
        }
        self.transaction.fence = host.fence_of(primary);
        self.begin_step(Step::Hold, needs, pause, host);
    }

    fn draft(&mut self, host: &mut impl Host<B>) -> Option<Bodies> {
        if self.method != Method::Drafted || self.rounds > 0 {
            return None;
        }
        let fits = self.call.size() <= DRAFT_BYTES_MAX;
        self.choose_keepers(host);
        let needs = if fits { host.draft(&self.call, self.keepers()) } else { None };
        if needs.is_none() {
            self.stop_drafting();
            self.stop_grouping();
        }
        needs
    }

    fn stop_drafting(&mut self) {
        if self.method == Method::Drafted {
            self.method = Method::Tried;
        }
    }

    fn attempt(&mut self, pause: Micros, host: &mut impl Host<B>) {
        if self.maybe_avoid_log(host) || self.maybe_stall(host) {
            return;
        }
        // Most calls need the same of other slots whatever happens at the primary meanwhile, and leave it free. This one has not.
        let step = if self.rounds > 0 { Step::TryHolding } else { Step::Try };
        self.renew(host.now());
        let mut call = B::from([&self.sources[..], &self.head_of(step)].concat());
        let others = self.receipts.iter().filter(|(slot, _)| **slot != self.transaction.home);
        let receipts = others.map(|(_, receipt)| receipt);
        add_length(&mut call, receipts.clone().map(|it| size_of::<u32>() + it.len()).sum());
        add_receipts(&mut call, receipts);
        if let Some(keepers) = self.keepers() {
            call.add_bytes(&call_of([keepers.to_bytes()]));
        }
        if let Some(ranges) = &self.ranges {
            call.add_bytes(&call_of([RUNS, &ranges.to_bytes()]));
        }
        call.add_all(&self.call);
        (self.phase, self.sent_at) = (Phase::Trying, host.now());
        self.in_flight += 1;
        host.send(pause, self.transaction.home, call);
    }

    /// Renews the lease, which grows with the time taken. The growth is capped, or others would wait an hour for a host
    /// that was suspended for one.
    fn renew(&mut self, now: Time) {
        let lease = self.lease.0 + now.since(self.began).min(TIME_MAX).0;
        self.transaction.lease_ms = u32::try_from(lease / 1_000).unwrap_or(u32::MAX);
        self.terms.age = now.since(self.dated_at).0 / 1_000;
    }

    /// Proposes the host's present date. The attempt has no receipts yet, so any date will do.
    fn propose_date(&mut self, host: &impl Host<B>) {
        let Terms { ticket, is_woken, is_shared, .. } = self.terms;
        self.terms = Terms { ticket, is_woken, is_shared, date: host.date(), ..Terms::default() };
        self.dated_at = host.now();
    }

    /// Adopts the date at which the primary slot has run the call, and drops the receipts if they were true only at another.
    fn adopt_date(&mut self, Timing { now, date, validity }: Timing, host: &mut impl Host<B>) {
        host.note(Event::Dated(now, self.sent_at));
        if !self.terms.holds_at(date) {
            self.receipts.clear();
            self.terms.validity = Validity::default();
        }
        self.terms.validity.locked_at = validity.locked_at;
        (self.terms.date, self.terms.is_confirmed) = (date, true);
        self.dated_at =
            Time(host.now().0.saturating_sub(now.saturating_sub(date).saturating_mul(1_000)));
    }

    fn tried(&mut self, outcome: Told<B, E>, host: &mut impl Host<B>) -> Option<Told<B, E>> {
        let primary = self.transaction.home;
        let bytes = match outcome {
            Ok(bytes) => bytes,
            Err(error @ Failure::Uncertain(_)) => return Some(self.doubt(error, host)),
            Err(error) => {
                self.refused(error, primary, host);
                return self.go_on(host);
            }
        };
        match Answer::read(&bytes) {
            Some(Answer::Committed(slots, reply)) => {
                host.note(Event::Committed);
                self.participants.remove(&primary);
                self.release_copies(true, host);
                self.end(&slots, host);
                return Some(Ok(B::share(&bytes, reply)));
            }
            // Each round is within the limits of a call, so only this check ends a loop.
            Some(Answer::Needs(..)) if self.is_endless(host.now()) => {
                self.participants.insert(primary);
                self.phase = Phase::Failing(Some(Failure::Endless), primary);
            }
            Some(Answer::Needs(fence, needs)) => {
                self.participants.extend((self.rounds > 0).then_some(primary));
                self.locked.extend((self.rounds > 0).then_some(primary));
                self.stop_drafting();
                if let Some(timing) = Timing::of(&bytes) {
                    self.adopt_date(timing, host);
                }
                self.transaction.fence = fence;
                host.note(Event::Fenced(primary, fence));
                let needs = needs.into_iter().map(|(slot, it)| (slot, B::share(&bytes, it)));
                self.begin_step(Step::Hold, needs, Micros(0), host);
            }
            Some(Answer::Receipt(CHANGED)) => {
                self.participants.insert(primary);
                self.locked.insert(primary);
                host.note(Event::Met(primary));
                (self.rehearsal.plan, self.phase) = (None, Phase::Preparing);
            }
            Some(Answer::NeedsRuns) if self.ranges.is_none() => self.need_ranges(host),
            Some(Answer::Foreign) if self.grouping.is_some() => self.strayed(&bytes, host),
            Some(Answer::Busy(_)) => self.meet_lock(primary, &bytes, host),
            Some(Answer::Aborted) => {
                host.note(Event::Aborted);
                match Answer::fence(&bytes) {
                    Some(fence) => host.note(Event::Fenced(primary, fence)),
                    // Only a `TRY` without a fence learns the primary slot's fence.
                    None => self.stop_drafting(),
                }
                self.lease = Micros(2 * self.lease.0);
                let error = (self.lease > LEASE_MAX).then_some(Failure::TimedOut);
                self.phase = Phase::Failing(error, primary);
            }
            _ => return Some(self.doubt(Failure::Unreadable, host)),
        }
        self.go_on(host)
    }

    /// Starts over with ranges. The transaction will wait for all who have locks in them, so it becomes the oldest: none of
    /// them may wait for it.
    fn need_ranges(&mut self, host: &mut impl Host<B>) {
        let primary = self.transaction.home;
        (self.is_bound, self.transaction.since) = (true, 0);
        self.ranges = Some(SlotRanges::new([], primary));
        self.stop_drafting();
        self.stop_grouping();
        self.probe_all(host);
    }

    fn is_endless(&self, now: Time) -> bool {
        let time_max = if self.ranges.is_some() { RANGES_TIME_MAX } else { TIME_MAX };
        self.rounds >= ROUNDS_MAX || self.rounds >= ROUNDS_MIN && now.since(self.began) >= time_max
    }

    /// Handles a commit whose outcome is unknown. The client is told so at once, while the primary slot is asked.
    fn doubt(&mut self, error: Failure<E>, host: &mut impl Host<B>) -> Told<B, E> {
        self.phase = Phase::Ending(false);
        if is_planted(PlantedBug::DoubtDropsHolds) {
            self.drop_all(host);
        } else if !self.participants.is_empty() {
            self.transaction.lease_ms = 0;
            self.resolve(host);
        }
        Err(error)
    }

    /// Begins a round in which each of these slots gets the step, with its body.
    fn begin_step(
        &mut self,
        step: Step,
        bodies: impl IntoIterator<Item = (Slot, impl Into<B::Piece>)>,
        pause: Micros,
        host: &mut impl Host<B>,
    ) {
        // Other slots were prepared for the transaction, so it has made progress.
        if self.rounds > 0 {
            self.conflicts.note_progress();
        }
        (self.rounds, self.step) = (self.rounds.saturating_add(1), step);
        self.requests = bodies.into_iter().map(|(slot, body)| (slot, body.into())).collect();
        self.begin_requests(pause, host);
    }

    fn begin_requests(&mut self, pause: Micros, host: &mut impl Host<B>) {
        if self.maybe_stall(host) {
            return;
        }
        self.unsent = self.requests.keys().copied().collect();
        (self.phase, self.sent_at, self.window) = (Phase::Preparing, host.now(), 0);
        self.send_requests(pause, host);
    }

    fn send_requests(&mut self, pause: Micros, host: &mut impl Host<B>) {
        while self.window < WINDOW
            && let Some(slot) = self.unsent.pop_front()
        {
            self.window += self.requests[&slot].len();
            self.send_prepare(slot, pause, host);
        }
    }

    fn send_prepare(&mut self, slot: Slot, pause: Micros, host: &mut impl Host<B>) {
        self.renew(host.now());
        let head = match self.step {
            Step::Ask => {
                let terms = Terms { is_provisional: self.rehearsal.is_provisional, ..self.terms };
                Step::Ask.on_terms(&self.transaction, &terms)
            }
            step if self.delegates() => [&self.sources[..], &self.head_of(step)].concat(),
            step => self.head_of(step),
        };
        let (mut call, requests) = (B::from(head), &self.requests[&slot]);
        add_length(&mut call, requests.len());
        call.add_piece(requests);
        self.add_last_slot(&mut call, slot);
        self.in_flight += 1;
        if self.step == Step::Ask {
            return host.read(pause, slot, call);
        }
        self.participants.insert(slot);
        host.send(pause, slot, call);
    }

    /// Appends the last slot of the range that begins at `slot`, if the transaction locks ranges.
    fn add_last_slot(&self, call: &mut B, slot: Slot) {
        if let Some(ranges) = &self.ranges {
            call.add_bytes(&call_of([ranges.last_of(slot).number().to_le_bytes()]));
        }
    }

    fn prepared(&mut self, slot: Slot, outcome: Told<B, E>, host: &mut impl Host<B>) {
        let bytes = match outcome {
            Ok(bytes) => bytes,
            // Whether or not the slot is prepared, nothing has been executed.
            Err(Failure::Uncertain(_)) => return self.fail(Failure::TimedOut, slot, host),
            // The draft may have made a request that the real call never would, such as a write that finds no memory.
            Err(Failure::Refused(_))
                if self.method == Method::Drafted
                    && self.grouping.is_none()
                    && self.is_young(host) =>
            {
                self.stop_drafting();
                self.phase = Phase::Failing(None, self.transaction.home);
                return;
            }
            Err(Failure::Refused(_))
                if self.replies == Replies::Rehearsed && self.is_young(host) =>
            {
                return self.return_to_log();
            }
            Err(error) if self.step == Step::Ask => return self.fail(error, slot, host),
            Err(error) => return self.refused(error, slot, host),
        };
        match Answer::read(&bytes) {
            Some(Answer::Receipt(receipt)) => {
                self.window -= self.requests.remove(&slot).map_or(0, |it| it.len());
                match (self.step, &mut self.rehearsal.plan) {
                    (Step::Hold, _) => _ = self.receipts.insert(slot, B::share(&bytes, receipt)),
                    _ if receipt.is_empty() => {}
                    (_, Some(plan)) => {
                        plan.is_stale = true;
                        host.note(Event::Met(slot));
                    }
                    (_, None) => self.rehearsal.receipts.push((slot, receipt.to_vec())),
                }
                self.locked.extend((self.step != Step::Ask).then_some(slot));
                if let Some(timing) = Timing::of(&bytes) {
                    host.note(Event::Dated(timing.now, self.sent_at));
                    self.terms.validity = self.terms.validity.and(timing.validity);
                }
                self.send_requests(Micros(0), host);
            }
            // The primary names the requests of the shorter ranges in the next round.
            Some(Answer::Lacks(lacked)) => {
                self.window -= self.requests.remove(&slot).map_or(0, |it| it.len());
                self.ranges.iter_mut().for_each(|ranges| ranges.cut(lacked));
                self.send_requests(Micros(0), host);
            }
            Some(Answer::Foreign) if self.grouping.is_some() => self.strayed(&bytes, host),
            Some(Answer::Draining) => {
                self.locked.insert(slot);
                self.meet_lock(slot, &bytes, host);
            }
            Some(Answer::Busy(_)) => {
                if !self.locked.contains(&slot) {
                    self.participants.remove(&slot);
                }
                self.meet_lock(slot, &bytes, host);
            }
            _ => self.fail(Failure::TimedOut, slot, host),
        }
    }

    /// Whether a refusal has come so soon that another way is worth a try. A slow one comes from a group that does not serve,
    /// and would only take as long again.
    fn is_young(&self, host: &impl Host<B>) -> bool {
        host.now().since(self.began).0 < host.patience().0 / 4
    }

    /// Handles the refusal of a step that may lock keys. What a group refuses as a whole, its slots may take one by one.
    fn refused(&mut self, error: Failure<E>, slot: Slot, host: &impl Host<B>) {
        if self.grouping.is_some() && (matches!(error, Failure::TooOld) || self.is_young(host)) {
            self.fall_back_to_slots();
        } else {
            self.fail(error, slot, host);
        }
    }

    /// Fails the attempt after a step that has had no effect. `TooOld` is retried, because a group takes up a cluster
    /// version a moment after a gateway hears of it.
    fn fail(&mut self, error: Failure<E>, slot: Slot, host: &impl Host<B>) {
        let is_early =
            matches!(error, Failure::TooOld) && host.now().since(self.began) < host.patience();
        self.conflicts.is_in_vain = true;
        self.phase = Phase::Failing((!is_early).then_some(error), slot);
    }

    fn ask_again(&mut self, host: &mut impl Host<B>) {
        let pause = if self.conflicts.is_in_vain { PAUSE } else { Micros(0) };
        if !self.requests.is_empty() {
            self.begin_requests(pause, host);
        } else if self.method == Method::Rehearsed {
            self.rehearse(pause, host);
        } else {
            self.attempt(pause, host);
        }
    }

    fn begin_again(&mut self, primary: Slot, host: &mut impl Host<B>) {
        let own = self.transaction.home;
        let primary = if self.is_bound { own } else { host.choose_home(&[primary, own]) };
        let nonce = host.nonce();
        self.transaction =
            Transaction { nonce, home: primary, fence: NO_FENCE, ..self.transaction };
        (self.rounds, self.rehearsal, self.receipts, self.requests) = Default::default();
        self.grouping.iter_mut().for_each(|it| it.keepers = None);
        self.propose_date(host);
        if let Some(ranges) = &mut self.ranges {
            *ranges = SlotRanges::new(host.range_starts(), primary);
        }
        let longest = (PAUSE.0 << self.attempts.min(DOUBLINGS_MAX)) - PAUSE.0;
        self.attempts += 1;
        let pause = if self.conflicts.is_in_vain { host.pause(Micros(longest)) } else { Micros(0) };
        self.begin_round(pause, host);
    }

    fn resolve(&mut self, host: &mut impl Host<B>) {
        self.phase = Phase::Resolving;
        self.send(self.transaction.home, Step::Resolve, host);
    }

    fn resolved(&mut self, outcome: Told<B, E>, host: &mut impl Host<B>) {
        self.phase = Phase::Ending(false);
        match outcome.ok().as_deref().and_then(Answer::read) {
            Some(Answer::Committed(slots, _)) => self.end(&slots, host),
            Some(Answer::Aborted) => self.end(&[], host),
            _ => return,
        }
        host.note(Event::Resolved);
    }

    /// Ends the transaction: these slots execute their writes, and all others are released.
    fn end(&mut self, slots: &[Slot], host: &mut impl Host<B>) {
        self.phase = Phase::Ending(!slots.is_empty());
        (self.call, self.rehearsal, self.receipts, self.requests) = Default::default();
        let keepers = self.grouping.take().and_then(|it| it.keepers);
        let keeper_of = |slot| keepers.as_ref().and_then(|it| it.keeper_of(slot)).unwrap_or(slot);
        for &slot in slots.iter().filter(|&&slot| keeper_of(slot) == slot) {
            self.participants.remove(&slot);
            self.send(slot, Step::Run, host);
        }
        self.drop_all(host);
        let calls = self.conflicts.leave(self.terms.ticket);
        self.send_all(calls, host);
    }

    fn send_all(&mut self, calls: Vec<(Slot, Vec<u8>)>, host: &mut impl Host<B>) {
        self.in_flight += calls.len();
        for (slot, call) in calls {
            host.send(Micros(0), slot, call.into());
        }
    }

    fn drop_all(&mut self, host: &mut impl Host<B>) {
        self.locked.clear();
        self.release_copies(false, host);
        for slot in std::mem::take(&mut self.participants) {
            self.send(slot, Step::Drop, host);
        }
    }

    fn send(&mut self, slot: Slot, step: Step, host: &mut impl Host<B>) {
        self.in_flight += 1;
        host.send(Micros(0), slot, step.of(&self.transaction).into());
    }
}

/// Appends each receipt as an argument.
fn add_receipts<'a, B: Buffer<Piece: 'a>>(
    call: &mut B,
    receipts: impl Iterator<Item = &'a B::Piece>,
) {
    for receipt in receipts {
        add_length(call, receipt.len());
        call.add_piece(receipt);
    }
}

/// Appends the length of an argument, whose bytes are to follow.
fn add_length(call: &mut impl Buffer, length: usize) {
    call.add_bytes(&u32::try_from(length).expect("calls are far below 4 GiB").to_le_bytes());
}
