//! Commits a transaction attempt with the cheapest applicable protocol.
//!
//! ```text
//! nothing to write ──▶ each slot compares signs          one slot ──▶ EXEC          several ──▶ EXEC, in two phases
//! ```
//!
//! Comparing needs no locks: all signs were taken before any is compared, so at a moment in between every key was as
//! it was read. Watch marks on absent keys that no `EXEC` has released are released last.
//!
//! Two-phase commit would keep keys locked in healthy groups while waiting for one that is down. So the slots that the
//! attempt has not read are *probed* by a read, together with the first step, which locks nothing.
//!
//! The older transaction wins a conflict, and this machine's clock may be wrong. So the age comes from the answer to that
//! first step, or from a read of its group's clock if the step has met a lock.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::{call_of, exec_head, push_argument};
use sunstar_base::signal::Signal;
use sunstar_base::{Micros, Slot, Time, WallTime, decimal};
use sunstar_txn::Answer as StepAnswer;
use sunstar_txn::coordinator::{Coordinator, Failure, Host, Method, Start, Told};
use sunstar_txn::dating::StepTimes;

use super::attempt::{Attempt, sign_pairs, watches_absent_key};
use super::exchange::{Call, Exchange, RequestRound, reply_of};
use super::result::TransactionError;
use crate::api::answer::{Answer, ClientError};
use crate::api::outcome::{Doubt, Rejection};
use crate::api::reply::Reply;
use crate::api::seed::random_u64;

/// The replies to a transaction's writes, or an error. [`TransactionError::Contended`] means a retry may succeed.
pub(crate) type TxnResult = Result<Vec<Reply>, TransactionError>;

#[derive(Debug)]
pub(crate) struct Commit {
    phase: CommitPhase,
    coordinator_host: CoordinatorHost,
    /// Watching an absent key leaves a record in its slot. These `UNWATCH` calls, by slot, release the remaining ones.
    unwatch_calls: BTreeMap<Slot, Call>,
    result: TxnResult,
}

#[derive(Debug)]
enum CommitPhase {
    /// Validates a read-only attempt. Holds the reply expected from each slot if no key has changed.
    ValidatingReads(BTreeMap<Slot, Reply>),
    SingleSlot,
    TwoPhase(Box<TwoPhaseCommit>),
    Unwatching,
}

#[derive(Debug)]
struct TwoPhaseCommit {
    coordinator: Coordinator<Vec<u8>, TransactionError>,
    /// The slots whose availability probes are still in flight.
    slots_being_probed: BTreeSet<Slot>,
    has_result: bool,
    dating: Dating,
}

#[derive(Debug)]
enum Dating {
    AwaitingFirstAnswer,
    /// The first answer, which has no time, is held back until the group's clock is read.
    ReadingClock(Vec<u8>),
    Done,
}

type StepOutcome = Told<Vec<u8>, TransactionError>;

#[derive(Debug)]
struct CoordinatorHost {
    next_round: RequestRound,
    now: Time,
    lock_timeout: Micros,
    /// The random generator. It ignores `Options::seed`, because clients may share a seed but must not share nonces.
    random: fastrand::Rng,
}

impl Commit {
    /// Starts the commit. Queued writes run only if `writes` is set. `lock_timeout` limits the wait for a locked slot.
    pub(crate) fn begin(
        mut attempt: Attempt,
        writes: bool,
        now: Time,
        lock_timeout: Micros,
    ) -> Self {
        let unwatch_calls = attempt.unwatch_calls().map(|call| (call.slot, call)).collect();
        let random = fastrand::Rng::with_seed(random_u64());
        let mut host =
            CoordinatorHost { next_round: RequestRound::default(), now, lock_timeout, random };
        let result = attempt.failure.take().map_or(Ok(Vec::new()), Err);
        let phase = match (&result, writes && !attempt.queued_calls.is_empty()) {
            (Ok(_), true) => start_exec(attempt, &mut host),
            // A single read is atomic by itself and needs no validation.
            (Ok(_), false) if attempt.read_count > 1 => {
                start_read_set_validation(attempt, &mut host)
            }
            _ => CommitPhase::Unwatching,
        };
        Self { phase, coordinator_host: host, unwatch_calls, result }
    }

    pub(crate) fn into_result(self) -> TxnResult {
        self.result
    }

    fn on_exec_reply(&mut self, outcome: Result<Vec<u8>, TransactionError>) {
        let reply = outcome.and_then(|bytes| Ok(Reply::read(&bytes).ok_or(ClientError::Reply)?));
        let may_have_run = matches!(
            reply,
            Ok(Reply::Null | Reply::Array(_))
                | Err(TransactionError::Client(ClientError::Unknown(_) | ClientError::Reply))
        );
        if may_have_run {
            // Watches on absent keys are reference-counted, so a second `UNWATCH` would release another client's watch.
            self.unwatch_calls.clear();
        }
        self.result = reply.and_then(|reply| match reply {
            Reply::Array(replies) if replies.iter().any(|it| matches!(it, Reply::Error(_))) => {
                Err(TransactionError::Partial(replies))
            }
            Reply::Array(replies) => Ok(replies),
            Reply::Null => Err(TransactionError::Contended),
            Reply::Error(text) => Err(TransactionError::Failed(text)),
            _ => Err(ClientError::Reply.into()),
        });
    }
}

impl Exchange for Commit {
    fn round(&mut self) -> Option<RequestRound> {
        let mut round = std::mem::take(&mut self.coordinator_host.next_round);
        if round.calls.is_empty() {
            self.phase = CommitPhase::Unwatching;
            round = RequestRound::from_calls(std::mem::take(&mut self.unwatch_calls).into_values());
        }
        Some(round).filter(|round| !round.calls.is_empty())
    }

    fn take(&mut self, slot: Slot, outcome: Result<Answer, ClientError>, now: Time) {
        self.coordinator_host.now = now;
        match &mut self.phase {
            CommitPhase::ValidatingReads(unchanged) => {
                if !matches!(outcome, Err(ClientError::Rejected(_))) {
                    self.unwatch_calls.remove(&slot);
                }
                match reply_of(outcome) {
                    Ok(reply) if reply == unchanged[&slot] => {}
                    Ok(_) => self.result = Err(TransactionError::Contended),
                    Err(error) => self.result = Err(error),
                }
            }
            CommitPhase::SingleSlot => {
                self.on_exec_reply(outcome.map(|it| it.value).map_err(Into::into));
            }
            CommitPhase::TwoPhase(phases) if phases.slots_being_probed.contains(&slot) => {
                phases.slots_being_probed.remove(&slot);
                // If the probed group is unreachable, give up. That is safe because no two-phase commit request is in
                // flight: the first has been answered, and the second is not sent yet.
                let gives_up = |it: &ClientError| is_group_unavailable(it) && !phases.has_result;
                if let Some(error) = outcome.err().filter(gives_up) {
                    (self.phase, self.coordinator_host.next_round) =
                        (CommitPhase::Unwatching, RequestRound::default());
                    self.result = Err(error.into());
                }
            }
            CommitPhase::TwoPhase(phases) => {
                let host = &mut self.coordinator_host;
                let Some(outcome) = phases.date(slot, step_outcome(outcome), host) else { return };
                if let Some(result) = phases.coordinator.take(slot, outcome, host) {
                    phases.has_result = true;
                    self.on_exec_reply(result.map_err(error_from_failure));
                }
            }
            // A failed `UNWATCH` is ignored, because the server drops the watch after a day anyway.
            CommitPhase::Unwatching => {}
        }
    }
}

impl TwoPhaseCommit {
    /// Gives the transaction its age. Returns the outcome that the coordinator may now handle, if any.
    fn date(
        &mut self,
        slot: Slot,
        outcome: StepOutcome,
        host: &mut CoordinatorHost,
    ) -> Option<StepOutcome> {
        let (answer, millis) = match (std::mem::replace(&mut self.dating, Dating::Done), outcome) {
            (Dating::ReadingClock(first), time) => (first, time.ok().and_then(|it| millis_of(&it))),
            (Dating::AwaitingFirstAnswer, Ok(first)) => {
                let millis = StepTimes::from_answer(&first).map(|it| it.now);
                if millis.is_none()
                    && !matches!(StepAnswer::read(&first), Some(StepAnswer::Committed(..)))
                {
                    // Only a script can ask a group for its time.
                    let bytes = call_of(["EVAL_RO", "return redis.call('TIME')", "0"]);
                    host.next_round.calls.push(Call { slot, bytes, read_only: true });
                    self.dating = Dating::ReadingClock(first);
                    return None;
                }
                (first, millis)
            }
            (_, outcome) => return Some(outcome),
        };
        if let Some(millis) = millis {
            self.coordinator.date(WallTime(millis.saturating_mul(1_000)), host);
        }
        Some(Ok(answer))
    }
}

/// Converts the reply to `TIME` into Unix milliseconds.
fn millis_of(time: &[u8]) -> Option<u64> {
    let Reply::Array(parts) = Reply::read(time)? else { return None };
    let [Reply::Bulk(seconds), Reply::Bulk(micros)] = &parts[..] else { return None };
    u64::try_from(decimal::read(seconds)?.checked_mul(1_000)? + decimal::read(micros)? / 1_000).ok()
}

fn start_exec(mut attempt: Attempt, host: &mut CoordinatorHost) -> CommitPhase {
    let mut call = exec_head(attempt.watched.values().flat_map(sign_pairs));
    for queued in &attempt.queued_calls {
        push_argument(&mut call, queued);
    }
    attempt.queued_command_slots.extend(attempt.watched.keys());
    let slots: Vec<_> = attempt.queued_command_slots.into_iter().collect();
    if let [slot] = slots[..] {
        host.send(Micros(0), slot, call);
        return CommitPhase::SingleSlot;
    }
    let start =
        Start { since: Start::UNDATED, method: Method::Tried, is_woken: false, is_shared: false };
    let coordinator = Coordinator::begin((Vec::new(), call), (&slots, None), start, host);
    // With three or more slots, check that their groups are up, since one slot would stay locked while another is
    // awaited. With two slots, no lock is held while waiting for the second.
    let others = if slots.len() > 2 { &slots[1..] } else { &[] };
    let mut slots_being_probed = BTreeSet::new();
    for key in attempt.last_write_by_key.keys() {
        let slot = Slot::of_key(key);
        let is_unheard =
            others.binary_search(&slot).is_ok() && !attempt.watched.contains_key(&slot);
        if is_unheard && slots_being_probed.insert(slot) {
            let bytes = call_of([&b"VERSION"[..], key]);
            host.next_round.calls.push(Call { slot, bytes, read_only: true });
        }
    }
    let commit = TwoPhaseCommit {
        coordinator,
        slots_being_probed,
        has_result: false,
        dating: Dating::AwaitingFirstAnswer,
    };
    CommitPhase::TwoPhase(Box::new(commit))
}

const fn is_group_unavailable(error: &ClientError) -> bool {
    use Rejection::{NoLeader, TimedOut, Unreachable};
    matches!(error, ClientError::Rejected(Unreachable | NoLeader | TimedOut))
}

fn start_read_set_validation(attempt: Attempt, host: &mut CoordinatorHost) -> CommitPhase {
    let mut unchanged = BTreeMap::new();
    for (slot, signs) in attempt.watched {
        // Check the watched keys with `VERSION`, a plain read. If one was absent, only a logged `EXEC` can check it.
        let read_only = !watches_absent_key(&signs);
        let (bytes, reply) = if read_only {
            let keys = signs.keys().map(Vec::as_slice);
            let bytes = call_of([&b"VERSION"[..]].into_iter().chain(keys));
            (bytes, signs.into_values().map(Reply::Bulk).collect())
        } else {
            (exec_head(sign_pairs(&signs)), Vec::new())
        };
        host.next_round.calls.push(Call { slot, bytes, read_only });
        unchanged.insert(slot, Reply::Array(reply));
    }
    CommitPhase::ValidatingReads(unchanged)
}

fn step_outcome(outcome: Result<Answer, ClientError>) -> StepOutcome {
    match outcome {
        Ok(answer) => match &answer.value[..] {
            // A piecewise command's permissions are checked by the group, so the denial arrives as a reply.
            value if Signal::in_reply(value) == Some(Signal::Denied) => {
                Err(Failure::Refused(TransactionError::NeedsAllRights))
            }
            [b'-', text @ .., b'\r', b'\n'] => Err(Failure::Refused(TransactionError::Failed(
                String::from_utf8_lossy(text).into_owned(),
            ))),
            _ => Ok(answer.value),
        },
        Err(ClientError::Rejected(Rejection::Denied)) => {
            Err(Failure::Refused(TransactionError::NeedsAllRights))
        }
        Err(error @ ClientError::Unknown(_)) => Err(Failure::Uncertain(error.into())),
        Err(error) => Err(Failure::Refused(error.into())),
    }
}

fn error_from_failure(failure: Failure<TransactionError>) -> TransactionError {
    match failure {
        Failure::Refused(error) | Failure::Uncertain(error) => error,
        Failure::Held | Failure::Endless | Failure::Unshared => TransactionError::Contended,
        Failure::TimedOut => ClientError::Rejected(Rejection::TimedOut).into(),
        Failure::Unreadable => ClientError::Unknown(Doubt::Forgotten).into(),
    }
}

impl Host<Vec<u8>> for CoordinatorHost {
    fn now(&self) -> Time {
        self.now
    }

    fn patience(&self) -> Micros {
        self.lock_timeout
    }

    fn nonce(&mut self) -> u64 {
        self.random.u64(..)
    }

    /// Picks the first slot (initially the lowest) to decide the commit, so transactions on the same keys agree.
    fn choose_home(&self, slots: &[Slot]) -> Slot {
        slots[0]
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        Micros(self.random.u64(..=longest.0))
    }

    fn send(&mut self, pause: Micros, slot: Slot, bytes: Vec<u8>) {
        self.next_round.pause = self.next_round.pause.max(pause);
        self.next_round.calls.push(Call { slot, bytes, read_only: false });
    }
}
