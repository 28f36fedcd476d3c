//! Ends an attempt by the cheapest way that is open to it.
//!
//! ```text
//! nothing to write ──▶ each slot compares its signs          one slot ──▶ EXEC          several ──▶ EXEC, in two phases
//! ```
//!
//! Comparing needs no holds: all signs were taken before any is compared, so at a moment in between every key was as it
//! was read. The marks that no `EXEC` has released are released last.
//!
//! Two phases would keep keys locked in healthy groups while they wait for one that is down. So the slots that the attempt has
//! not read are *probed* by a read, together with the first step, which locks nothing.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::call::{call_of, exec_head, push_argument};
use sunstar_base::signal::Signal;
use sunstar_base::{Micros, Slot, Time, WallTime};
use sunstar_txn::coordinator::{Coordinator, Failure, Host, Method, Start};

use super::attempt::{Attempt, has_marks, pairs_of};
use super::exchange::{Call, Exchange, Round, refusal, reply_of};
use super::result::TransactionError;
use crate::api::answer::{Answer, ClientError};
use crate::api::outcome::{Doubt, Rejection};
use crate::api::reply::Reply;
use crate::api::seed::random;

/// The replies to the writes. [`TransactionError::Contended`] if another attempt may succeed.
pub(crate) type Verdict = Result<Vec<Reply>, TransactionError>;

#[derive(Debug)]
pub(crate) struct Commit {
    way: Way,
    outbox: Outbox,
    /// The `UNWATCH` of each slot whose marks are certainly not released.
    releases: BTreeMap<Slot, Call>,
    verdict: Verdict,
}

#[derive(Debug)]
enum Way {
    /// With the reply that each slot gives if nothing has changed.
    Comparing(BTreeMap<Slot, Reply>),
    Plain,
    TwoPhase(Box<TwoPhase>),
    Releasing,
}

#[derive(Debug)]
struct TwoPhase {
    coordinator: Coordinator<Vec<u8>, TransactionError>,
    /// The slots whose probes have no outcome yet.
    probed: BTreeSet<Slot>,
    /// The coordinator has given the reply.
    is_told: bool,
}

#[derive(Debug)]
struct Outbox {
    round: Round,
    now: Time,
    patience: Micros,
    /// Not from `Options::seed`: clients may share that, and must not share nonces.
    random: fastrand::Rng,
}

impl Commit {
    /// `writes`: whether the closure wants what it has queued. `patience`: how long to wait for a held slot.
    pub(crate) fn begin(
        mut attempt: Attempt,
        writes: bool,
        now: Time,
        wall: WallTime,
        patience: Micros,
    ) -> Self {
        let releases = attempt.releases().map(|call| (call.slot, call)).collect();
        let random = fastrand::Rng::with_seed(random());
        let mut outbox = Outbox { round: Round::default(), now, patience, random };
        let verdict = attempt.failure.take().map_or(Ok(Vec::new()), Err);
        let way = match (&verdict, writes && !attempt.queued.is_empty()) {
            (Ok(_), true) => execute(attempt, wall, &mut outbox),
            // A single read is of one moment by itself.
            (Ok(_), false) if attempt.reads > 1 => compare(attempt, &mut outbox),
            _ => Way::Releasing,
        };
        Self { way, outbox, releases, verdict }
    }

    pub(crate) fn finish(self) -> Verdict {
        self.verdict
    }

    fn take_exec(&mut self, outcome: Result<Vec<u8>, TransactionError>) {
        let reply = outcome.and_then(|bytes| Ok(Reply::read(&bytes).ok_or(ClientError::Reply)?));
        let may_have_run = matches!(
            reply,
            Ok(Reply::Null | Reply::Array(_))
                | Err(TransactionError::Client(ClientError::Unknown(_) | ClientError::Reply))
        );
        if may_have_run {
            // A second release would take a mark from others who rely on it.
            self.releases.clear();
        }
        self.verdict = reply.and_then(|reply| match reply {
            Reply::Array(replies) if replies.iter().any(|it| matches!(it, Reply::Error(_))) => {
                Err(TransactionError::Partial(replies))
            }
            Reply::Array(replies) => Ok(replies),
            Reply::Null => Err(TransactionError::Contended),
            Reply::Error(text) => Err(refusal(text)),
            _ => Err(ClientError::Reply.into()),
        });
    }
}

impl Exchange for Commit {
    fn round(&mut self) -> Option<Round> {
        let mut round = std::mem::take(&mut self.outbox.round);
        if round.calls.is_empty() {
            self.way = Way::Releasing;
            round = Round::of(std::mem::take(&mut self.releases).into_values());
        }
        Some(round).filter(|round| !round.calls.is_empty())
    }

    fn take(&mut self, slot: Slot, outcome: Result<Answer, ClientError>, now: Time) {
        self.outbox.now = now;
        match &mut self.way {
            Way::Comparing(unchanged) => {
                if !matches!(outcome, Err(ClientError::Rejected(_))) {
                    self.releases.remove(&slot);
                }
                match reply_of(outcome) {
                    Ok(reply) if reply == unchanged[&slot] => {}
                    Ok(_) => self.verdict = Err(TransactionError::Contended),
                    Err(error) => self.verdict = Err(error),
                }
            }
            Way::Plain => self.take_exec(outcome.map(|it| it.value).map_err(Into::into)),
            Way::TwoPhase(phases) if phases.probed.contains(&slot) => {
                phases.probed.remove(&slot);
                // The first step precedes the probes, so its outcome is known, and what follows from it is not sent yet.
                if let Some(error) = outcome.err().filter(|it| is_outage(it) && !phases.is_told) {
                    (self.way, self.outbox.round) = (Way::Releasing, Round::default());
                    self.verdict = Err(error.into());
                }
            }
            Way::TwoPhase(phases) => {
                let outcome = step_outcome(outcome);
                if let Some(told) = phases.coordinator.take(slot, outcome, &mut self.outbox) {
                    phases.is_told = true;
                    self.take_exec(told.map_err(error_of));
                }
            }
            // A mark that stays goes after a day.
            Way::Releasing => {}
        }
    }
}

fn execute(mut attempt: Attempt, wall: WallTime, outbox: &mut Outbox) -> Way {
    let mut call = exec_head(attempt.watched.values().flat_map(pairs_of));
    for queued in &attempt.queued {
        push_argument(&mut call, queued);
    }
    attempt.slots.extend(attempt.watched.keys());
    let slots: Vec<_> = attempt.slots.into_iter().collect();
    if let [slot] = slots[..] {
        outbox.send(Micros(0), slot, call);
        return Way::Plain;
    }
    let how = Start { since: wall, method: Method::Tried, is_woken: false, is_shared: false };
    let coordinator = Coordinator::begin((Vec::new(), call), (&slots, None), how, outbox);
    // With one slot besides the primary, no other is locked while that one is waited for.
    let others = if slots.len() > 2 { &slots[1..] } else { &[] };
    let mut probed = BTreeSet::new();
    for key in attempt.written.keys() {
        let slot = Slot::of_key(key);
        let is_unheard =
            others.binary_search(&slot).is_ok() && !attempt.watched.contains_key(&slot);
        if is_unheard && probed.insert(slot) {
            let bytes = call_of([&b"VERSION"[..], key]);
            outbox.round.calls.push(Call { slot, bytes, reads: true });
        }
    }
    Way::TwoPhase(Box::new(TwoPhase { coordinator, probed, is_told: false }))
}

const fn is_outage(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Rejected(Rejection::Unreachable | Rejection::NoLeader | Rejection::TimedOut)
    )
}

fn compare(attempt: Attempt, outbox: &mut Outbox) -> Way {
    let mut unchanged = BTreeMap::new();
    for (slot, signs) in attempt.watched {
        // `VERSION` costs no entry, but does not tell marks.
        let reads = !has_marks(&signs);
        let (bytes, reply) = if reads {
            let keys = signs.keys().map(Vec::as_slice);
            let bytes = call_of([&b"VERSION"[..]].into_iter().chain(keys));
            (bytes, signs.into_values().map(Reply::Bulk).collect())
        } else {
            (exec_head(pairs_of(&signs)), Vec::new())
        };
        outbox.round.calls.push(Call { slot, bytes, reads });
        unchanged.insert(slot, Reply::Array(reply));
    }
    Way::Comparing(unchanged)
}

fn step_outcome(
    outcome: Result<Answer, ClientError>,
) -> Result<Vec<u8>, Failure<TransactionError>> {
    match outcome {
        Ok(answer) => match &answer.value[..] {
            // The group checks the rights of a call that travels in pieces.
            value if Signal::in_reply(value) == Some(Signal::Denied) => {
                Err(Failure::Refused(TransactionError::NeedsAllRights))
            }
            [b'-', text @ .., b'\r', b'\n'] => {
                Err(match refusal(String::from_utf8_lossy(text).into_owned()) {
                    TransactionError::ClusterTooOld => Failure::TooOld,
                    error => Failure::Refused(error),
                })
            }
            _ => Ok(answer.value),
        },
        Err(ClientError::Rejected(Rejection::UnknownCommand)) => Err(Failure::TooOld),
        // The steps are well formed, so this is the node's denial.
        Err(ClientError::Rejected(Rejection::Malformed)) => {
            Err(Failure::Refused(TransactionError::NeedsAllRights))
        }
        Err(error @ ClientError::Unknown(_)) => Err(Failure::Uncertain(error.into())),
        Err(error) => Err(Failure::Refused(error.into())),
    }
}

fn error_of(failure: Failure<TransactionError>) -> TransactionError {
    match failure {
        Failure::Refused(error) | Failure::Uncertain(error) => error,
        Failure::TooOld => TransactionError::ClusterTooOld,
        Failure::Held | Failure::Endless | Failure::Unshared => TransactionError::Contended,
        Failure::TimedOut => ClientError::Rejected(Rejection::TimedOut).into(),
        Failure::Unreadable => ClientError::Unknown(Doubt::Forgotten).into(),
    }
}

impl Host<Vec<u8>> for Outbox {
    fn now(&self) -> Time {
        self.now
    }

    fn patience(&self) -> Micros {
        self.patience
    }

    fn nonce(&mut self) -> u64 {
        self.random.u64(..)
    }

    /// At first that is the lowest slot, so that transactions on the same keys have the same home.
    fn choose_home(&self, slots: &[Slot]) -> Slot {
        slots[0]
    }

    fn pause(&mut self, longest: Micros) -> Micros {
        Micros(self.random.u64(..=longest.0))
    }

    fn send(&mut self, pause: Micros, slot: Slot, bytes: Vec<u8>) {
        self.round.pause = self.round.pause.max(pause);
        self.round.calls.push(Call { slot, bytes, reads: false });
    }
}
