//! Drives a rehearsal, in which the gateway executes a cross-group transaction on copies of its keys before committing.
//! The run is retried on conflicts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use sunstar_base::call::arguments_of;
use sunstar_base::limits::LONG_KEY_MAX;
use sunstar_base::signal::transaction_discarded;
use sunstar_base::{Micros, ReplayRules, Slot, sources};
use sunstar_meter as meter;
use sunstar_meter::{Task, TimeSliceResult};
use sunstar_txn::envelope::Envelope;
use sunstar_txn::rehearsal::{CommitPlan, Cue, MessagesBySlot};

use super::config::RehearsalConfig;
use super::dispatch::{RehearsalState, dispatch};
use super::key_scan::KeyScanState;
use super::link::{GatewayLink, ResumeContext};
use super::participants::{Participants, Queries};
use super::pushed_keys::PushedKeys;
use super::run::{RehearsalRun, empty_state, new_scratch_keyspace};
use crate::api::limits::Limits;
use crate::calls::failure::{Failure, MALFORMED, static_limit_error};
use crate::calls::named_keys::visit_keys;
use crate::calls::{Outcome, atomicity, work};
use crate::commands::cross::home::run_call;

/// The number of lock-free attempts of a read-only call before it locks its keys.
const LOCK_FREE_ATTEMPTS: u32 = 2;

/// After this many conflicting attempts, the gateway locks all slots for the transaction, so that it must succeed. Each
/// attempt keeps the locks of earlier ones.
const ATTEMPTS_MAX: u32 = 16;

/// The instructions of a batch of calls after a conflict, some 30 ms. It will soon run under locks, for which writers wait. So a
/// heavier batch fails, and the gateway sends its calls in smaller ones.
const CONTENDED_BATCH_WORK_MAX: u64 = 16 * Limits::STANDARD.time_slice_work;

/// A script is charged at most this much time per round trip. Any excess was spent waiting for a lock or a group.
const CHARGED_ROUND_TRIP_TIME_MAX: Micros = Micros::from_millis(50);

const TOO_MANY_CONFLICTS: Failure = static_limit_error(
    "TRYAGAIN its keys have changed each time that it ran. Nothing was executed",
);

/// The gateway's execution of a cross-group script or transaction on copies of its keys, before the commit.
pub struct Rehearsal {
    /// The suspended coroutine. `None` before the first `resume`, and after the run has ended.
    coroutine: Option<Task<()>>,
    input: Option<(Vec<u8>, RehearsalConfig)>,
    gateway_link: GatewayLink,
    is_abandoned: bool,
}

/// The input to each attempt of a rehearsal: the call's arguments, script sources and known keys.
struct RunInput<'a> {
    args: Vec<&'a [u8]>,
    script_sources: BTreeMap<sources::Name, Rc<[u8]>>,
    /// The keys that the call names, and those that the last run has used.
    known_keys: Vec<Vec<u8>>,
}

impl Rehearsal {
    /// Sets up a rehearsal, which executes the encoded `call` at the gateway on copies of its keys, without starting
    /// it. `call` may begin with a list of script sources.
    pub fn new(call: Vec<u8>, config: RehearsalConfig) -> Self {
        let input = Some((call, config));
        Self { coroutine: None, input, gateway_link: GatewayLink::default(), is_abandoned: false }
    }

    /// Resumes the suspended transaction with the slots' responses, until it needs more or its time slice ends.
    pub fn resume(&mut self, responses: MessagesBySlot, context: ResumeContext) -> Cue {
        let mut mailbox = self.gateway_link.0.borrow_mut();
        let round = context.now.since(mailbox.resume_context.now).min(CHARGED_ROUND_TRIP_TIME_MAX);
        mailbox.script_running_time =
            mailbox.script_running_time.map(|time| Micros(time.0 + round.0));
        (mailbox.responses, mailbox.resume_context) = (responses, context);
        mailbox.memory_max = mailbox.memory_bytes.saturating_add(context.free_memory_bytes);
        drop(mailbox);
        meter::begin_time_slice(Limits::STANDARD.time_slice_work);
        let (link, start) = (self.gateway_link.clone(), self.input.take());
        let progress = match (self.coroutine.take(), start) {
            (Some(task), _) => task.resume(),
            (_, Some((call, config))) => Task::start(move || retry_loop(&call, &config, &link)),
            _ => TimeSliceResult::Done(()),
        };
        // Lift the thread-local CPU limit set for the transaction, so that it does not apply to the gateway's other work.
        meter::begin_call(u64::MAX);
        let TimeSliceResult::Suspended(task) = progress else { return Cue::Done };
        self.coroutine = Some(task);
        self.gateway_link.0.borrow_mut().pending_gateway_action.take().unwrap_or(Cue::Pause)
    }

    /// Returns the running time of the current script; `None` if no script is running.
    pub fn script_running_time(&self) -> Option<Micros> {
        self.gateway_link.0.borrow().script_running_time
    }

    /// Returns whether this transaction batches the commands of several clients.
    pub fn has_multiple_clients(&self) -> bool {
        self.gateway_link.0.borrow().has_multiple_clients
    }

    /// Aborts the run with `error` as its reply. The caller must not resume it again, so nothing is committed.
    pub fn abandon(&mut self, error: &str) {
        let mut mailbox = self.gateway_link.0.borrow_mut();
        let error =
            if mailbox.is_transaction { transaction_discarded(error) } else { error.to_owned() };
        (mailbox.reply, mailbox.script_activity) = (Some(Err(error)), Vec::new());
        self.is_abandoned = true;
    }

    /// Returns whether [`Self::abandon`] was called.
    pub const fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// Returns whether the last attempt exceeded a limit.
    pub fn exceeded_limit(&self) -> bool {
        matches!(self.gateway_link.0.borrow().reply, Some(Err(_)))
    }

    /// Returns the run's approximate memory use in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.gateway_link.0.borrow().memory_bytes
    }

    /// Ends the run, and returns the requests that free the key copies that slots keep for it. Later calls return none.
    pub fn take_release_requests(&mut self, has_committed: bool) -> MessagesBySlot {
        let mut leases = self.gateway_link.key_copy_leases();
        if has_committed {
            leases.forget_freed_by_prepare();
        }
        leases.take_release_requests()
    }

    /// Returns the final reply, once the run is done or committed; an error means that it had no effect. Appends the
    /// scripts' command counts, `MONITOR` lines and ACL denials to `activity`.
    pub fn into_reply(self, activity: &mut Vec<u8>) -> Option<Result<Vec<u8>, String>> {
        let mut mailbox = self.gateway_link.0.borrow_mut();
        activity.append(&mut mailbox.script_activity);
        mailbox.reply.take()
    }
}

impl Drop for Rehearsal {
    fn drop(&mut self) {
        self.gateway_link.0.borrow_mut().is_cancelled = true;
        self.coroutine = None;
        meter::begin_call(u64::MAX);
    }
}

impl fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rehearsal").field("memory", &self.memory_bytes()).finish_non_exhaustive()
    }
}

/// Reruns a script or transaction at the gateway until its keys have not changed meanwhile, or it is cancelled.
fn retry_loop(call: &[u8], config: &RehearsalConfig, link: &GatewayLink) {
    let (list, call) = sources::split(call).unwrap_or((&[], call));
    let script_sources = sources::read(list).map(|(name, text)| (*name, Rc::from(text))).collect();
    let args = arguments_of(call).unwrap_or_default();
    let mut script = RunInput { args, script_sources, known_keys: Vec::new() };
    link.0.borrow_mut().has_multiple_clients =
        matches!(Envelope::read(&script.args), Some(Envelope::MultiClientCalls(_)));
    visit_keys(&script.args, &mut |key| {
        script.known_keys.extend((key.len() <= LONG_KEY_MAX).then(|| key.to_vec()));
    });
    for number in 0..=ATTEMPTS_MAX {
        if number == ATTEMPTS_MAX && config.slot_ranges.is_none() {
            _ = link.await_gateway(Cue::Ranges);
        }
        if link.0.borrow().is_cancelled || release_scratch_copies(link).is_err() {
            return;
        }
        let run = RehearsalRun::new(Participants::new(link.clone(), config.clone(), number));
        let (state, reply) = script.run_one_attempt(run, number);
        if config.slot_ranges.is_none() {
            script.known_keys.extend(state.run.used_keys().cloned());
        }
        if validate_and_commit(state, reply, number) {
            return;
        }
    }
    link.0.borrow_mut().reply = Some(Err(TOO_MANY_CONFLICTS.message().to_owned()));
}

/// Asks each slot to free the temporary key copies that it kept for the transaction's previous attempt. This may take
/// several rounds, because a round can send only one request to each slot.
fn release_scratch_copies(link: &GatewayLink) -> Outcome {
    link.key_copy_leases().forget_freed_by_prepare();
    let mut left = link.key_copy_leases().take_release_requests();
    while !left.is_empty() {
        let mut slots = BTreeSet::new();
        let one_per_slot = left.extract_if(.., |(slot, _)| slots.insert(*slot)).collect();
        link.await_gateway(Cue::Ask(one_per_slot))?;
    }
    Ok(())
}

/// Validates an attempt's keys and commits its writes. Returns false if another attempt is needed.
fn validate_and_commit(
    RehearsalState { mut run, calls_at_commit: mut calls_to_run_at_commit, .. }: RehearsalState,
    reply: Outcome<Vec<u8>>,
    number: u32,
) -> bool {
    let (link, has_stale_reads) = (run.groups.link.clone(), run.groups.must_restart_run);
    if reply.is_err() && !has_stale_reads {
        // Drop the writes but still validate the reads, since stale values may be why the run exceeded a limit.
        run.groups.discard_writes();
        calls_to_run_at_commit.clear();
    }
    if has_stale_reads {
        run.mark_large_keys_used();
    } else if reply.is_ok() {
        run.cache_large_keys();
    }
    link.0.borrow_mut().reply =
        (!has_stale_reads).then(|| reply.map_err(|failure| failure.message().to_owned()));
    meter::begin_call(u64::MAX);
    let only_reads = run.groups.written_slots.is_empty() && calls_to_run_at_commit.is_empty();
    if only_reads && number < LOCK_FREE_ATTEMPTS && !link.resume_context().txn_holds_locks {
        return !has_stale_reads && run.validate_reads().unwrap_or(false);
    }
    let (read_sets, timestamp, writers) =
        (run.encode_read_sets(), run.groups.timestamp_ms(), run.groups.written_slots.clone());
    let payloads = run.into_participants().into_prepare_requests(read_sets);
    let plan = CommitPlan { payloads, writers, calls_to_run_at_commit, timestamp, has_stale_reads };
    link.await_gateway(Cue::Commit(plan)).is_err()
}

impl RunInput<'_> {
    /// Runs the script or transaction once, on copies of its keys. Returns `Err` only if it exceeds a resource limit.
    fn run_one_attempt(
        &self,
        mut run: RehearsalRun,
        number: u32,
    ) -> (RehearsalState, Outcome<Vec<u8>>) {
        meter::begin_call(u64::MAX);
        let fetched = self.fetch_known_keys(&mut run);
        let (mut copies, free_bytes) =
            (empty_state(ReplayRules::NEWEST, run.groups.timestamp_ms()), run.free_memory_bytes());
        copies.assumed_data_size_and_growth.0 = free_bytes as u64;
        let mut limits = run.groups.strictest_call_limits;
        let link = &run.groups.link;
        let is_contended = number > 0 || link.resume_context().txn_holds_locks;
        if is_contended && link.0.borrow().has_multiple_clients {
            limits.work_max = limits.work_max.min(CONTENDED_BATCH_WORK_MAX);
        }
        let mut space = new_scratch_keyspace(&mut copies, dispatch, free_bytes);
        (space.limits, space.script_sources) = (&limits, self.script_sources.clone());
        space.group_position.log_position.index.0 = run.groups.config.nonce;
        let (scan_state, pushed_keys, calls_at_commit) =
            (KeyScanState::default(), PushedKeys::default(), Vec::new());
        space.rehearsal_state =
            Some(Box::new(RehearsalState { run, scan_state, pushed_keys, calls_at_commit }));
        space.start_work_meter();
        let mut reply = space.new_client_reply(Vec::new());
        let args = space.maybe_track_reads(&self.args);
        let outcome = fetched.and_then(|()| run_call(&mut space, args, &mut reply));
        let outcome = reply
            .catch_error(0, outcome)
            .and_then(|()| work::check_work_limits(0))
            .and_then(|()| atomicity::check_reply_limits(&space, &reply));
        space.append_read_keys(&mut reply);
        let state = space.rehearsal_state.take().and_then(|it| it.downcast().ok());
        let state: RehearsalState = *state.expect("it was put there");
        let mut activity = Vec::new();
        space.state_mut().script_activity.get_mut().drain_counts_and_events(Some(&mut activity));
        state.run.groups.link.0.borrow_mut().script_activity = activity;
        (state, outcome.map(|()| reply.into_bytes()))
    }

    /// Performs the first round trip, which fetches the known keys and determines the run's timestamp.
    fn fetch_known_keys(&self, run: &mut RehearsalRun) -> Outcome {
        let config = &run.groups.config;
        let slots: Vec<Slot> = match &config.slot_ranges {
            Some(ranges) => ranges.firsts().collect(),
            None => self.known_keys.is_empty().then_some(config.home_slot).into_iter().collect(),
        };
        let keys: Vec<_> = self.known_keys.iter().map(Vec::as_slice).collect();
        let queries: Queries = slots.into_iter().map(|slot| (slot, Vec::new())).collect();
        run.fetch_keys(&keys, queries)?;
        run.groups.choose_txn_timestamp();
        if self.args.is_empty() { Err(MALFORMED) } else { Ok(()) }
    }
}
