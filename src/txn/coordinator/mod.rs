//! Drives one transaction through two-phase commit. It does not interpret commands: the home slot lists its requests
//! to other slots, and they answer with *receipts* (prepare results).
//!
//! ```text
//!          ┌───────────── receipts ──────────────┐
//! begin ─▶ TryingAtHome ────── Needs ─▶ Preparing┘─┬ a younger one has a key ─▶ AwaitingLocks ─▶ ask again
//!            │                                     └ an older one ─▶ Backoff: release all, and queue ─▶ begin again
//!            └─ Committed ─▶ the reply; ApplyingDecision (RUN) ─▶ RemovingDecision (FORGET)
//! ```
//!
//! A host that can *draft* the call, by running it without keys, finds its requests without asking the home. Then only
//! the last `TryingAtHome` is left. A host that rehearses the call decides what each round is to ask (`rehearsal_rounds`),
//! and `TryingAtHome` is the commit. In both cases one slot may stand for all of its group (`grouping`).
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
mod lock_wait;
mod outage;
mod prepare;
mod rehearsal_rounds;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sunstar_base::backoff::Backoff;
use sunstar_base::call::call_of;
use sunstar_base::collections::VecSet;
use sunstar_base::{Micros, Slot, Time, WallTime};

use self::conflicts::LockConflicts;
use crate::answer::Answer;
use crate::dating::{StepParams, StepTimes, ValidityWindow};
use crate::keepers::Keepers;
use crate::locks::lock_queue_ticket;
use crate::rehearsal::{CommitPlan, KEYS_CHANGED_REPLY, MessagesBySlot};
use crate::slot_ranges::SlotRanges;
use crate::step::{RUNS, Step};
use crate::transaction::{NO_FENCE, Transaction, Unfinished};

pub use host::{Buffer, Event, Failure, Host, Method, Start};

/// The minimum time before a transaction may be aborted as abandoned. It grows by 1 µs for every
/// `CALL_BYTES_PER_LEASE_US` bytes of the transaction's commands.
const BASE_LEASE: Micros = Micros::from_secs(2);
const CALL_BYTES_PER_LEASE_US: u64 = 2;

/// The longest lease of a transaction attempt. A transaction that would need a longer one fails.
const LEASE_MAX: Micros = Micros::from_secs(3_600);

/// The pause before retrying a lock whose holder has not shown that it is active.
const RETRY_PAUSE: Micros = Micros::from_millis(5);

/// The back-off between transaction attempts. Each is shortened by the first, so the first restart does not wait.
const RESTART_BACKOFF: Backoff = Backoff { first: RETRY_PAUSE, longest: Micros::from_millis(320) };

/// The maximum number of prepare rounds per attempt. After `PREPARE_TIME_MAX`, the limit drops to `SLOW_PREPARE_ROUND_LIMIT`.
const PREPARE_ROUNDS_MAX: u32 = 1_000;
const PREPARE_TIME_MAX: Micros = Micros::from_secs(10);
const SLOW_PREPARE_ROUND_LIMIT: u32 = 16;

/// The prepare time limit for a transaction that locks slot ranges. It is short because the transaction blocks all
/// other clients, which must not time out.
const RANGE_LOCK_TIME_MAX: Micros = Micros::from_secs(2);

/// How many attempts to lock the whole keyspace give way to blocked clients that a write has woken. Without a limit,
/// the workers of a busy queue would starve the transaction.
const YIELDING_ATTEMPTS_MAX: u32 = 8;

/// The size limit of a command that the coordinator's side splits into per-slot requests itself, saving a round trip.
const LOCAL_PLAN_CALL_BYTES_MAX: usize = 512 << 10;

/// The outcome of one step or of the whole transaction: the response bytes, or a failure.
pub type Told<B, E> = Result<<B as Buffer>::Piece, Failure<E>>;

/// The state machine that coordinates a transaction, from its first attempt until its last slot is unlocked.
#[derive(Debug)]
pub struct Coordinator<B: Buffer, E> {
    /// The encoded script sources (`SOURCES` prefix) that are sent ahead of the call, and the transaction's call.
    scripts: Vec<u8>,
    call: B,
    /// Whether retries must keep the same home slot, for example since the command stores a record there.
    is_home_fixed: bool,
    /// The ranges that a call on the whole keyspace locks instead of slots. Each is named by its first slot.
    slot_ranges: Option<SlotRanges>,
    /// How the coordinator finds out which commands each slot must prepare: it works them out itself if it can
    /// (`Drafted`), and otherwise asks the slot that decides the commit (`Tried`).
    planning_method: Method,
    rehearsal: RehearsalState,
    large_reply_strategy: LargeReplyStrategy,
    /// The state for preparing once per group, or `None` if the transaction prepares slot by slot.
    group_prepare: Option<GroupPrepare>,
    transaction: Transaction,
    /// The transaction's place in lock queues and its timestamp, and the local time that matches that timestamp.
    params: StepParams,
    timestamp_taken_at: Time,
    /// When the steps of this round were sent.
    steps_sent_at: Time,
    started_at: Time,
    lease: Micros,
    phase: Phase<E>,
    /// The number of times the transaction has restarted.
    restarts: u32,
    /// The number of attempts that have set out to lock `slot_ranges`.
    range_attempts: u32,
    /// The number of prepare rounds in this attempt. `participants` are the slots in which it may hold locks.
    prepare_rounds: u32,
    participants: BTreeSet<Slot>,
    /// The participants that have confirmed their locks.
    locked_slots: BTreeSet<Slot>,
    prepare_results: BTreeMap<Slot, B::Piece>,
    round_step: Step,
    /// The unanswered requests, the slots whose requests are not sent yet, and the total size of the sent ones.
    pending_requests: BTreeMap<Slot, B::Piece>,
    slots_left_to_prepare: VecDeque<Slot>,
    bytes_in_flight: usize,
    steps_in_flight: usize,
    conflicts: LockConflicts,
    /// The groups that the host reported as down, but that have answered a reachability check.
    responsive_groups: VecSet<u32>,
}

/// The state of a transaction that sends one prepare per group instead of one per slot.
#[derive(Debug)]
struct GroupPrepare {
    /// The slots of the keys in the transaction's call.
    slots: Vec<Slot>,
    /// For each group, the slot that receives its prepare and commit. Chosen once the home slot is known.
    keepers: Option<Keepers>,
    /// Whether a script is sent whole to the group that has its keys. Requires groups to prepare all slots at once.
    sends_scripts_to_key_owners: bool,
}

/// How a transaction is executed, given the size of its replies (see `large_replies`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LargeReplyStrategy {
    /// The initial mode: no reply has been large enough to need special handling.
    SmallReplies,
    /// To keep its large replies out of the Raft log, the transaction runs at the gateway on copies of its keys.
    Rehearsal,
    /// Large replies go through the Raft log, because avoiding that by running the transaction at the gateway hit a limit.
    ThroughLog,
}

#[derive(Debug, Default)]
struct RehearsalState {
    has_begun: bool,
    /// The groups' replies to reads, for which the gateway's execution of the transaction is paused.
    read_results: MessagesBySlot,
    /// What to commit, as computed by running the transaction at the gateway. Only the home slot's request is kept.
    commit_plan: Option<CommitPlan>,
    /// When the transaction's locks were last renewed, to keep them from expiring while the gateway executes it.
    lock_leases_renewed_at: Time,
    /// Whether this round's reads may be stale, so that a deposed leader may answer them.
    allows_stale_reads: bool,
}

#[derive(Debug)]
enum Phase<E> {
    TryingAtHome,
    Preparing,
    /// The rehearsal has yielded, so that the host can do other work.
    RehearsalYielded,
    /// The transaction has run at the gateway and produced its reply, and has no writes to commit.
    RehearsalDone,
    /// The attempt ends once its in-flight steps complete. With an error the transaction fails; otherwise it restarts.
    Failing(Option<Failure<E>>, Slot),
    /// The transaction keeps its own locks while it waits for conflicting ones.
    AwaitingLocks,
    /// The transaction releases its locks and waits to restart. Holds the suggested home slot for the next attempt.
    Backoff(Slot),
    /// The transaction releases its locks, and checks that the groups it needs are reachable before locking again.
    Probing(OutageProbe<E>),
    /// The home slot is being asked whether the transaction has committed.
    QueryingDecision,
    /// The slots are being committed or aborted. If `true`, the decision record can be removed afterwards.
    ApplyingDecision(bool),
    RemovingDecision,
}

/// The state of a check that some groups are reachable before the next attempt.
#[derive(Debug)]
struct OutageProbe<E> {
    started_at: Time,
    /// The error with which the transaction fails once its in-flight steps complete.
    error: Option<Failure<E>>,
    /// The groups that seem to be down, and are being probed. The transaction may have to wait long for them.
    possibly_down_groups: VecSet<u32>,
}

impl<B: Buffer, E> Coordinator<B, E> {
    /// Begins a transaction. `slots` are the slots known to be needed, and `home` fixes the home slot if set.
    pub fn begin(
        (scripts, call): (Vec<u8>, B),
        (slots, home): (&[Slot], Option<Slot>),
        Start { since, method: planning_method, is_woken, is_shared }: Start,
        host: &mut impl Host<B>,
    ) -> Self {
        let transaction = Transaction {
            since: since.0,
            nonce: host.nonce(),
            home: home.unwrap_or_else(|| host.choose_home(slots)),
            fence: NO_FENCE,
            lease_ms: 0,
            joins: 0,
        };
        let lease = Micros(BASE_LEASE.0 + call.size() as u64 / CALL_BYTES_PER_LEASE_US);
        let idle = Self::new_idle(transaction, host.now());
        let params = StepParams {
            lock_queue_ticket: lock_queue_ticket(since.0, transaction.nonce),
            was_blocked: is_woken,
            is_multi_client: is_shared,
            ..idle.params
        };
        let is_home_fixed = home.is_some();
        let mut coordinator =
            Self { scripts, call, is_home_fixed, planning_method, params, lease, ..idle };
        coordinator.choose_prepare_mode(slots, host);
        coordinator.propose_timestamp(host);
        coordinator.begin_round(Micros(0), host);
        coordinator
    }

    /// Sets the transaction's age by a group's clock, which shows `now`. A host that has no such clock begins with
    /// [`Start::UNDATED`], and calls this before it passes on the first answer: until then nothing is locked or queued.
    pub fn date(&mut self, now: WallTime, host: &impl Host<B>) {
        let since = now.0.saturating_sub(host.now().since(self.started_at).0);
        self.transaction.since = since;
        self.params.lock_queue_ticket = lock_queue_ticket(since, self.transaction.nonce);
    }

    /// Recovers an unfinished transaction whose original coordinator may have failed.
    pub fn take_over(left: Unfinished, host: &mut impl Host<B>) -> Self {
        let mut coordinator = Self::new_idle(left.transaction, host.now());
        coordinator.participants.extend(left.held);
        coordinator.query_commit_decision(host);
        coordinator
    }

    fn new_idle(transaction: Transaction, now: Time) -> Self {
        Self {
            scripts: Vec::new(),
            call: B::default(),
            is_home_fixed: false,
            slot_ranges: None,
            planning_method: Method::Tried,
            rehearsal: RehearsalState::default(),
            large_reply_strategy: LargeReplyStrategy::SmallReplies,
            group_prepare: None,
            round_step: Step::Hold,
            transaction,
            params: StepParams::default(),
            timestamp_taken_at: now,
            steps_sent_at: now,
            started_at: now,
            lease: BASE_LEASE,
            phase: Phase::TryingAtHome,
            restarts: 0,
            range_attempts: 0,
            prepare_rounds: 0,
            participants: BTreeSet::new(),
            locked_slots: BTreeSet::new(),
            prepare_results: BTreeMap::new(),
            pending_requests: BTreeMap::new(),
            slots_left_to_prepare: VecDeque::new(),
            bytes_in_flight: 0,
            steps_in_flight: 0,
            conflicts: LockConflicts::default(),
            responsive_groups: VecSet::new(),
        }
    }

    /// Whether the transaction has no locks and is about to begin again. Its call may then be [replaced](Self::extend).
    pub const fn is_yielding(&self) -> bool {
        matches!(self.phase, Phase::Backoff(_))
            && self.slot_ranges.is_none()
            && matches!(self.large_reply_strategy, LargeReplyStrategy::SmallReplies)
    }

    /// Whether the transaction is in its first attempt and waits only for responses, not for a lock or a back-off.
    pub const fn is_prompt(&self) -> bool {
        self.restarts == 0 && matches!(self.phase, Phase::Preparing | Phase::TryingAtHome)
    }

    /// Whether the transaction has committed or aborted, and none of its unlock requests is still in flight.
    pub const fn has_released(&self) -> bool {
        matches!(self.phase, Phase::ApplyingDecision(_)) && self.steps_in_flight == 0
            || matches!(self.phase, Phase::RemovingDecision)
    }

    /// Returns whether all locks are released, and only the cleanup of the stored commit decision is still in flight.
    pub const fn is_forgetting(&self) -> bool {
        matches!(self.phase, Phase::RemovingDecision)
    }

    /// Replaces the commands to commit with a larger batch, on `slots`, after more clients have joined this commit.
    ///
    /// # Panics
    /// Unless `is_yielding` is true.
    pub fn extend(&mut self, (sources, call): (Vec<u8>, B), slots: &[Slot]) {
        assert!(self.is_yielding(), "round {} of attempt {}", self.prepare_rounds, self.restarts);
        (self.scripts, self.call, self.params.is_multi_client) = (sources, call, true);
        self.set_txn_key_slots(slots);
        // Only a draft tells whether a call can be prepared by group, and the new commands will get none.
        if self.planning_method == Method::Tried {
            self.stop_group_prepare();
        }
    }

    /// Handles the outcome of a step. Returns the transaction's result exactly once.
    pub fn take(
        &mut self,
        slot: Slot,
        outcome: Told<B, E>,
        host: &mut impl Host<B>,
    ) -> Option<Told<B, E>> {
        self.steps_in_flight -= 1;
        match &mut self.phase {
            Phase::TryingAtHome => return self.on_try_reply(outcome, host),
            Phase::QueryingDecision => self.on_decision_reply(outcome, host),
            Phase::Preparing => self.on_prepare_reply(slot, outcome, host),
            Phase::Probing(_) => self.on_probe_reply(slot, outcome, host),
            Phase::ApplyingDecision(is_done) => *is_done &= outcome.is_ok(),
            Phase::AwaitingLocks | Phase::Backoff(_) => {
                self.conflicts.on_wait_reply(outcome.ok().as_deref());
            }
            Phase::Failing(..)
            | Phase::RehearsalYielded
            | Phase::RehearsalDone
            | Phase::RemovingDecision => {}
        }
        self.advance_phase(host)
    }

    /// Begins the next phase if this one has no step in flight.
    fn advance_phase(&mut self, host: &mut impl Host<B>) -> Option<Told<B, E>> {
        while self.steps_in_flight == 0 {
            match std::mem::replace(&mut self.phase, Phase::ApplyingDecision(false)) {
                Phase::Preparing | Phase::TryingAtHome
                    if let Some(slot) = self.conflicts.first_contested_slot() =>
                {
                    self.wait_for_locks(slot, host);
                }
                Phase::Preparing | Phase::RehearsalYielded => self.begin_round(Micros(0), host),
                Phase::RehearsalDone => {
                    self.finish(&[], host);
                    return Some(Ok(Vec::new().into()));
                }
                Phase::AwaitingLocks => self.retry_round(host),
                Phase::Failing(Some(error), _) => {
                    self.finish(&[], host);
                    return Some(Err(error));
                }
                Phase::Failing(None, home) => {
                    self.abort_participants(host);
                    self.conflicts.discard_current_conflicts();
                    self.phase = Phase::Backoff(home);
                }
                Phase::Backoff(home) => self.restart(home, host),
                Phase::Probing(probe) => self.phase = self.end_probe(probe),
                Phase::ApplyingDecision(true) => {
                    self.phase = Phase::RemovingDecision;
                    self.send(self.transaction.home, Step::Forget, host);
                }
                Phase::ApplyingDecision(false) | Phase::RemovingDecision => break,
                Phase::TryingAtHome | Phase::QueryingDecision => {
                    unreachable!("their one step is in flight")
                }
            }
        }
        None
    }

    /// Starts the next round of requests. Depending on `planning_method`, it resumes executing the transaction at the
    /// gateway, sends prepares derived from the command alone, or asks the home slot to execute it.
    fn begin_round(&mut self, pause: Micros, host: &mut impl Host<B>) {
        let planned = self.plan_requests_locally(host);
        if self.planning_method == Method::Rehearsed {
            return self.advance_rehearsal(pause, host);
        }
        self.choose_keepers(host);
        let Some(mut needs) = planned else { return self.send_try_to_home(pause, host) };
        let may_change_home = self.restarts == 0 && !self.is_home_fixed;
        if may_change_home && self.group_prepare.is_none() && !needs.is_empty() {
            let slots: Vec<_> = needs.iter().map(|&(slot, _)| slot).collect();
            self.transaction.home = host.choose_home(&slots);
        }
        let home = self.transaction.home;
        needs.retain(|&(slot, _)| slot != home);
        if needs.is_empty() {
            return self.send_try_to_home(pause, host);
        }
        if needs.iter().map(|&(slot, _)| slot).chain([home]).any(|slot| host.seems_down(slot)) {
            // A needed group seems down. Do not prepare yet, or keys in healthy groups could stay locked until it recovers.
            self.leave_planning_to_home();
            return self.send_try_to_home(pause, host);
        }
        self.transaction.fence = host.fence_of(home);
        self.send_step_to_slots(Step::Hold, needs, pause, host);
    }

    fn plan_requests_locally(&mut self, host: &mut impl Host<B>) -> Option<MessagesBySlot> {
        if self.planning_method != Method::Drafted || self.prepare_rounds > 0 {
            return None;
        }
        let fits = self.call.size() <= LOCAL_PLAN_CALL_BYTES_MAX;
        self.choose_keepers(host);
        let needs = if fits { host.draft(&self.call, self.keepers()) } else { None };
        if needs.is_none() {
            self.leave_planning_to_home();
            self.stop_group_prepare();
        }
        needs
    }

    fn leave_planning_to_home(&mut self) {
        if self.planning_method == Method::Drafted {
            self.planning_method = Method::Tried;
        }
    }

    fn send_try_to_home(&mut self, pause: Micros, host: &mut impl Host<B>) {
        if self.abort_if_replies_too_large(host) || self.probe_if_group_down(host) {
            return;
        }
        // The home slot computes the other slots' requests from its own keys. Later rounds also lock those keys,
        // or concurrent writes could keep changing the requests and the transaction would never commit.
        let step = if self.prepare_rounds > 0 { Step::TryHolding } else { Step::Try };
        self.renew_lease(host.now());
        let mut call = B::from([&self.scripts[..], &self.step_prefix(step)].concat());
        let others =
            self.prepare_results.iter().filter(|(slot, _)| **slot != self.transaction.home);
        let results = others.map(|(_, result)| result);
        let encoded_bytes = results.clone().map(|it| size_of::<u32>() + it.len()).sum();
        push_argument_length(&mut call, encoded_bytes);
        for result in results {
            push_argument_length(&mut call, result.len());
            call.add_piece(result);
        }
        if let Some(keepers) = self.keepers() {
            call.add_bytes(&call_of([keepers.to_bytes()]));
        }
        if let Some(ranges) = &self.slot_ranges {
            call.add_bytes(&call_of([RUNS, &ranges.to_bytes()]));
        }
        call.add_all(&self.call);
        (self.phase, self.steps_sent_at) = (Phase::TryingAtHome, host.now());
        self.steps_in_flight += 1;
        host.send(pause, self.transaction.home, call);
    }

    /// Renews the lease, which grows with the elapsed time. The growth is capped, so that a host that was suspended for
    /// an hour does not get an hour's lease.
    fn renew_lease(&mut self, now: Time) {
        let lease = self.lease.0 + now.since(self.started_at).min(PREPARE_TIME_MAX).0;
        self.transaction.lease_ms = u32::try_from(lease / 1_000).unwrap_or(u32::MAX);
        self.params.timestamp_age_ms = now.since(self.timestamp_taken_at).0 / 1_000;
    }

    /// Proposes the host's current time as the timestamp. No slot is prepared yet, so any value is valid.
    fn propose_timestamp(&mut self, host: &impl Host<B>) {
        self.params = StepParams {
            lock_queue_ticket: self.params.lock_queue_ticket,
            was_blocked: self.params.was_blocked,
            is_multi_client: self.params.is_multi_client,
            timestamp: host.date(),
            ..StepParams::default()
        };
        self.timestamp_taken_at = host.now();
    }

    /// Adopts the timestamp at which the home slot ran the transaction. Discards the other slots' prepare
    /// results if they do not hold at that time.
    fn adopt_home_timestamp(
        &mut self,
        StepTimes { now, ran_at, validity }: StepTimes,
        host: &mut impl Host<B>,
    ) {
        host.note(Event::Dated(now, self.steps_sent_at));
        if !self.params.are_replies_valid_at(ran_at) {
            self.prepare_results.clear();
            self.params.validity = ValidityWindow::default();
        }
        self.params.validity.locked_at = validity.locked_at;
        (self.params.timestamp, self.params.is_timestamp_confirmed) = (ran_at, true);
        self.timestamp_taken_at =
            Time(host.now().0.saturating_sub(now.saturating_sub(ran_at).saturating_mul(1_000)));
    }

    fn on_try_reply(&mut self, outcome: Told<B, E>, host: &mut impl Host<B>) -> Option<Told<B, E>> {
        let home = self.transaction.home;
        let bytes = match outcome {
            Ok(bytes) => bytes,
            Err(error @ Failure::Uncertain(_)) => return Some(self.on_unknown_commit(error, host)),
            Err(error) => {
                self.on_step_rejected(error, home, host);
                return self.advance_phase(host);
            }
        };
        match Answer::read(&bytes) {
            Some(Answer::Committed(slots, reply)) => {
                host.note(Event::Committed);
                self.participants.remove(&home);
                self.free_temporary_key_copies(true, host);
                self.finish(&slots, host);
                return Some(Ok(B::share(&bytes, reply)));
            }
            // The transaction asks for yet another prepare round. Its work limits reset each round, so only this check
            // stops it from going on forever.
            Some(Answer::Needs(..)) if self.exceeds_round_limit(host.now()) => {
                self.participants.insert(home);
                self.phase = Phase::Failing(Some(Failure::Endless), home);
            }
            Some(Answer::Needs(fence, needs)) => {
                self.participants.extend((self.prepare_rounds > 0).then_some(home));
                self.locked_slots.extend((self.prepare_rounds > 0).then_some(home));
                self.leave_planning_to_home();
                if let Some(timing) = StepTimes::from_answer(&bytes) {
                    self.adopt_home_timestamp(timing, host);
                }
                self.transaction.fence = fence;
                host.note(Event::Fenced(home, fence));
                let needs = needs.into_iter().map(|(slot, it)| (slot, B::share(&bytes, it)));
                self.send_step_to_slots(Step::Hold, needs, Micros(0), host);
            }
            Some(Answer::Receipt(KEYS_CHANGED_REPLY)) => {
                self.participants.insert(home);
                self.locked_slots.insert(home);
                host.note(Event::Met(home));
                (self.rehearsal.commit_plan, self.phase) = (None, Phase::Preparing);
            }
            Some(Answer::NeedsRuns) if self.slot_ranges.is_none() => {
                self.restart_locking_all_slots(host);
            }
            Some(Answer::Foreign) if self.group_prepare.is_some() => {
                self.on_group_request_rejected(&bytes, host);
            }
            Some(Answer::Busy(_)) => self.on_lock_conflict(home, &bytes, host),
            Some(Answer::Aborted) => {
                host.note(Event::Aborted);
                match Answer::fence(&bytes) {
                    Some(fence) => host.note(Event::Fenced(home, fence)),
                    // The abort reply lacks the fencing token that a commit needs, so start the retry with `TRY`, which
                    // returns it.
                    None => self.leave_planning_to_home(),
                }
                self.lease = Micros(2 * self.lease.0);
                let error = (self.lease > LEASE_MAX).then_some(Failure::TimedOut);
                self.phase = Phase::Failing(error, home);
            }
            _ => return Some(self.on_unknown_commit(Failure::Unreadable, host)),
        }
        self.advance_phase(host)
    }

    /// Restarts the transaction so that it locks the whole keyspace. It gets top priority, because it waits for every
    /// other lock holder, and would deadlock with one that waited for it.
    fn restart_locking_all_slots(&mut self, host: &mut impl Host<B>) {
        let home = self.transaction.home;
        (self.is_home_fixed, self.transaction.since) = (true, 0);
        self.slot_ranges = Some(SlotRanges::new([], home));
        self.leave_planning_to_home();
        self.stop_group_prepare();
        self.probe_all_groups(host);
    }

    fn exceeds_round_limit(&self, now: Time) -> bool {
        let time_max =
            if self.slot_ranges.is_some() { RANGE_LOCK_TIME_MAX } else { PREPARE_TIME_MAX };
        self.prepare_rounds >= PREPARE_ROUNDS_MAX
            || self.prepare_rounds >= SLOW_PREPARE_ROUND_LIMIT
                && now.since(self.started_at) >= time_max
    }

    /// Reports an unknown commit outcome to the client at once, and asks the home slot for the decision.
    fn on_unknown_commit(&mut self, error: Failure<E>, host: &mut impl Host<B>) -> Told<B, E> {
        self.phase = Phase::ApplyingDecision(false);
        if !self.participants.is_empty() {
            self.transaction.lease_ms = 0;
            self.query_commit_decision(host);
        }
        Err(error)
    }

    /// Returns whether a rejection came early enough to try another method. A slow rejection means that the group is
    /// unavailable, so a retry would take just as long.
    fn can_try_other_method(&self, host: &impl Host<B>) -> bool {
        host.now().since(self.started_at).0 < host.patience().0 / 4
    }

    /// Handles a rejected request to lock keys. A per-group request may still succeed slot by slot.
    fn on_step_rejected(&mut self, error: Failure<E>, slot: Slot, host: &impl Host<B>) {
        let is_per_group = self.group_prepare.is_some();
        if is_per_group && self.can_try_other_method(host) {
            self.retry_with_slot_prepare();
        } else {
            self.fail_attempt(error, slot);
        }
    }

    /// Fails the attempt after a step that has had no effect.
    fn fail_attempt(&mut self, error: Failure<E>, slot: Slot) {
        self.conflicts.is_lock_holder_unconfirmed = true;
        self.phase = Phase::Failing(Some(error), slot);
    }

    fn retry_round(&mut self, host: &mut impl Host<B>) {
        let pause = if self.conflicts.is_lock_holder_unconfirmed { RETRY_PAUSE } else { Micros(0) };
        if !self.pending_requests.is_empty() {
            self.begin_prepare_round(pause, host);
        } else if self.planning_method == Method::Rehearsed {
            self.advance_rehearsal(pause, host);
        } else {
            self.send_try_to_home(pause, host);
        }
    }

    fn restart(&mut self, home: Slot, host: &mut impl Host<B>) {
        let own = self.transaction.home;
        let home = if self.is_home_fixed { own } else { host.choose_home(&[home, own]) };
        let nonce = host.nonce();
        self.transaction = Transaction { nonce, home, fence: NO_FENCE, ..self.transaction };
        (self.prepare_rounds, self.rehearsal, self.prepare_results, self.pending_requests) =
            Default::default();
        self.group_prepare.iter_mut().for_each(|it| it.keepers = None);
        self.propose_timestamp(host);
        if let Some(ranges) = &mut self.slot_ranges {
            *ranges = SlotRanges::new(host.range_starts(), home);
            self.range_attempts += 1;
            self.params.yields_to_waiters = self.range_attempts <= YIELDING_ATTEMPTS_MAX;
        }
        let longest = RESTART_BACKOFF.after(self.restarts).0 - RESTART_BACKOFF.first.0;
        self.restarts += 1;
        let backs_off = self.conflicts.is_lock_holder_unconfirmed;
        let pause = if backs_off { host.pause(Micros(longest)) } else { Micros(0) };
        self.begin_round(pause, host);
    }

    fn query_commit_decision(&mut self, host: &mut impl Host<B>) {
        self.phase = Phase::QueryingDecision;
        self.send(self.transaction.home, Step::Resolve, host);
    }

    fn on_decision_reply(&mut self, outcome: Told<B, E>, host: &mut impl Host<B>) {
        self.phase = Phase::ApplyingDecision(false);
        match outcome.ok().as_deref().and_then(Answer::read) {
            Some(Answer::Committed(slots, _)) => self.finish(&slots, host),
            Some(Answer::Aborted) => self.finish(&[], host),
            _ => return,
        }
        host.note(Event::Resolved);
    }

    /// Ends the transaction: commits `slots` and aborts all other participants.
    fn finish(&mut self, slots: &[Slot], host: &mut impl Host<B>) {
        self.phase = Phase::ApplyingDecision(!slots.is_empty());
        (self.call, self.rehearsal, self.prepare_results, self.pending_requests) =
            Default::default();
        let keepers = self.group_prepare.take().and_then(|it| it.keepers);
        let keeper_of = |slot| keepers.as_ref().and_then(|it| it.keeper_of(slot)).unwrap_or(slot);
        for &slot in slots.iter().filter(|&&slot| keeper_of(slot) == slot) {
            self.participants.remove(&slot);
            self.send(slot, Step::Run, host);
        }
        self.abort_participants(host);
        let calls = self.conflicts.leave_lock_queues(self.params.lock_queue_ticket);
        self.send_per_slot_requests(calls, host);
    }

    fn send_per_slot_requests(&mut self, calls: Vec<(Slot, Vec<u8>)>, host: &mut impl Host<B>) {
        self.steps_in_flight += calls.len();
        for (slot, call) in calls {
            host.send(Micros(0), slot, call.into());
        }
    }

    fn abort_participants(&mut self, host: &mut impl Host<B>) {
        self.locked_slots.clear();
        self.free_temporary_key_copies(false, host);
        for slot in std::mem::take(&mut self.participants) {
            self.send(slot, Step::Drop, host);
        }
    }

    fn send(&mut self, slot: Slot, step: Step, host: &mut impl Host<B>) {
        self.steps_in_flight += 1;
        host.send(Micros(0), slot, step.of(&self.transaction).into());
    }
}

/// Appends an argument's length prefix. The caller then appends the argument's bytes.
fn push_argument_length(call: &mut impl Buffer, length: usize) {
    call.add_bytes(&u32::try_from(length).expect("calls are far below 4 GiB").to_le_bytes());
}
