//! Commands that take several steps: each is a call on one slot, and one reply is made of all.
//!
//! ```text
//! command ──▶ MultiStep ──steps──▶ client core ──outcomes──▶ MultiStep ──steps──▶ … ──▶ one reply, in its place
//! ```
//!
//! A multi-step command runs to completion even if its client disconnects.

use sunstar_base::{Micros, Time};
use sunstar_commands::Command;

use super::state::{MultiStepJob, Router, RunningJob};
use crate::connection::{Connection, Pending, PopReply, ReplyShape};
use crate::context::Context;
use crate::plan::{AccessMode, SlotAccess, StepId, StepRequest, Steps};
use crate::protocol::{CallResult, Failure, Refusal, Verdict};
use crate::stats::Timing;

impl Router {
    /// Starts a multi-step command. `start` submits its first steps.
    pub(crate) fn begin_multi_step_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        mode: AccessMode,
        job: impl MultiStepJob + 'static,
        start: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let mut steps = cx.new_steps(state.mode(), state.client_modes.database);
        start(&mut steps);
        self.begin_job(cx, state, state.command().container(), mode, Box::new(job), steps.requests)
    }

    /// Begins a multi-step command whose first steps are `requests`.
    pub(super) fn begin_job(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        access: impl Into<SlotAccess>,
        job: Box<dyn MultiStepJob>,
        requests: Vec<StepRequest>,
    ) -> Verdict {
        let pending = state.begin_call(command, access.into(), ReplyShape::Ok, cx.now);
        let number = self.next_job_id;
        self.next_job_id += 1;
        let mut in_flight = RunningJob {
            listener_mode: state.mode(),
            database: state.client_modes.database,
            is_answered: false,
            commands_in_flight_at_start: state.batch.used_slots.len(),
            ..RunningJob::new(job, pending)
        };
        self.submit_steps(cx, &mut in_flight, number, requests, pending);
        if in_flight.pending_steps == 0 {
            let reply = in_flight.finish(state);
            cx.outbox.runnable.extend(state.prefetched_data.is_some().then_some(state.id));
            state.complete_with(pending.reply_position, pending.no_reply, reply);
            return Verdict::Done;
        }
        self.multi_step_jobs.insert(number, in_flight);
        Verdict::InFlight
    }

    /// Starts a background job by sending its first requests. No client waits for its result.
    pub(super) fn start_background_job(
        &mut self,
        cx: &mut Context,
        job: impl MultiStepJob + 'static,
        requests: Vec<StepRequest>,
    ) {
        let (number, pending) =
            (self.next_job_id, cx.pending_without_client(AccessMode::Write.into()));
        self.next_job_id += 1;
        let mut in_flight = RunningJob::new(Box::new(job), pending);
        self.submit_steps(cx, &mut in_flight, number, requests, pending);
        self.multi_step_jobs.extend((in_flight.pending_steps > 0).then_some((number, in_flight)));
    }

    /// Handles the outcome of a step, and answers the multi-step command as soon as it has a reply.
    pub(crate) fn handle_step(
        &mut self,
        cx: &mut Context,
        number: u64,
        step: StepId,
        outcome: CallResult,
        pending: Pending,
    ) {
        let in_flight = self.multi_step_jobs.remove(&number);
        let in_flight =
            in_flight.or_else(|| self.new_cross_group_script_job(number, step, pending));
        let mut in_flight = in_flight.expect("a step is awaited");
        in_flight.pending_steps -= 1;
        let mut steps = cx.new_steps(in_flight.listener_mode, in_flight.database);
        let state = cx.connections.get(pending.connection);
        let batch = state.map(|state| &state.batch.used_slots);
        steps.has_next_command_started =
            batch.is_some_and(|batch| batch.len() > in_flight.commands_in_flight_at_start);
        steps.in_flight_count = in_flight.pending_steps;
        let short_bytes_max = in_flight.offer_room(cx, &mut steps);
        in_flight.handle_step(step, outcome, &mut steps);
        let reply_bytes = steps.reply_bytes.min(short_bytes_max);
        in_flight.charge_replies(cx, reply_bytes, steps.reply_room_bytes);
        let Steps { script_events, is_exclusive, requests, .. } = steps;
        cx.script_events.extend(script_events);
        if let Some(state) = cx.connections.get_mut(pending.connection).filter(|_| is_exclusive) {
            state.make_batch_exclusive();
        }
        self.submit_steps(cx, &mut in_flight, number, requests, pending);
        self.settle_job(cx, number, in_flight, &pending);
        if !self.steps_awaiting_unlock.is_empty() {
            self.send_unlocked_steps(cx);
        }
    }

    /// Answers a job's client if it has a reply, and keeps the job if it is not over.
    pub(super) fn settle_job(
        &mut self,
        cx: &mut Context,
        number: u64,
        mut in_flight: RunningJob,
        pending: &Pending,
    ) {
        if in_flight.pending_steps == 0 && in_flight.job.awaits_room() {
            return self.wait_for_room(cx, number, in_flight);
        }
        let state = cx.connections.get(pending.connection);
        let is_tracking = state.is_some_and(|state| state.tracking.is_some());
        if !in_flight.is_answered && (in_flight.pending_steps == 0 || in_flight.job.has_reply()) {
            in_flight.is_answered = true;
            let popped = answer_client(cx, &mut in_flight, pending);
            self.blocking_pop_replies.extend(popped.map(|it| (it, *pending)));
        }
        if is_tracking && in_flight.is_answered {
            track_remaining_steps(cx, pending, number, in_flight.pending_steps);
        }
        self.multi_step_jobs.extend((in_flight.pending_steps > 0).then_some((number, in_flight)));
    }

    /// Makes transactions release their locks if they wait for a group that seems down, or delay unrelated transactions.
    #[cold]
    pub(crate) fn handle_outages(&mut self, cx: &mut Context) {
        let mut multi_steps = std::mem::take(&mut self.multi_step_jobs);
        for (&number, in_flight) in &mut multi_steps {
            let mut steps = cx.new_steps(in_flight.listener_mode, in_flight.database);
            let pending = in_flight.client_command;
            steps.in_flight_count = in_flight.pending_steps;
            in_flight.job.review_outages(&mut steps);
            self.submit_steps(cx, in_flight, number, steps.requests, pending);
        }
        self.multi_step_jobs = multi_steps;
    }

    /// Returns the earliest of the next delayed request, pipeline lock timeout and commit batching timeout.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let next_step = self.delayed_steps.keys().next().copied();
        let deadlines = [next_step, self.sequencer.deadline(), self.commit_batcher.deadline()];
        deadlines.into_iter().flatten().min()
    }

    /// Handles the timers of [`Self::deadline`] that are due.
    pub(crate) fn tick(&mut self, cx: &mut Context) {
        while let Some(due) = self.delayed_steps.first_entry().filter(|it| *it.key() <= cx.now) {
            let due = due.remove();
            self.send_waiting_steps(cx, due);
        }
        self.sequencer.tick(cx.now);
        if self.commit_batcher.mark_overdue_batches(cx.now) {
            self.handle_outages(cx);
        }
    }

    fn send_unlocked_steps(&mut self, cx: &mut Context) {
        let is_unlocked = |slot| !self.txn_context.unlocking_slots.borrow().contains(slot);
        let waiting = &mut self.steps_awaiting_unlock;
        let due = waiting.extract_if(.., |(_, it, _)| is_unlocked(it.step_id.slot)).collect();
        self.send_waiting_steps(cx, due);
    }

    fn send_waiting_steps(&mut self, cx: &mut Context, steps: Vec<(u64, StepRequest, Pending)>) {
        for (number, request, pending) in steps {
            let step = request.step_id;
            if let Err(error) = submit_request(cx, number, request, pending) {
                self.handle_step(cx, number, step, Err(error), pending);
            }
        }
    }

    /// Puts `requests` in flight. A call that cannot be submitted fails at once, which may lead to further requests.
    pub(super) fn submit_steps(
        &mut self,
        cx: &mut Context,
        in_flight: &mut RunningJob,
        number: u64,
        mut requests: Vec<StepRequest>,
        pending: Pending,
    ) {
        while let Some(request) = requests.pop() {
            let step = request.step_id;
            if request.batching_info.is_some() {
                self.commit_batcher.add(cx, number, request, pending);
            } else if request.delay > Micros(0) {
                let due = cx.now + request.delay;
                self.delayed_steps.entry(due).or_default().push((number, request, pending));
            } else if request.awaits_unlock {
                self.steps_awaiting_unlock.push((number, request, pending));
            } else if let Err(error) = submit_request(cx, number, request, pending) {
                let mut steps = cx.new_steps(in_flight.listener_mode, in_flight.database);
                steps.in_flight_count = in_flight.pending_steps + requests.len();
                in_flight.handle_step(step, Err(error), &mut steps);
                requests.extend(steps.requests);
                continue;
            }
            in_flight.pending_steps += 1;
        }
    }
}

/// Tracks the requests that a command still has in flight after its reply, so that a `CLIENT TRACKING` client also
/// waits for the invalidations that they cause.
fn track_remaining_steps(cx: &mut Context, pending: &Pending, number: u64, awaited: usize) {
    let state = cx.connections.get_mut(pending.connection);
    let Some(writes) = state.and_then(Connection::own_writes) else { return };
    if awaited > 0 {
        writes.unfinished_jobs.insert(number);
    } else if writes.unfinished_jobs.remove(&number) {
        cx.outbox.awaiting_invalidations.push(pending.connection);
    }
}

fn submit_request(
    cx: &mut Context,
    job_id: u64,
    request: StepRequest,
    pending: Pending,
) -> Result<(), Failure> {
    let StepRequest { step_id, call, is_read, script_sources, .. } = request;
    if call.is_empty() {
        return Err(Refusal::TimerOnly.into());
    }
    let ticket = cx.submit_call(step_id.slot, call, is_read)?;
    for source in script_sources {
        cx.attach_script_source(ticket, &source);
    }
    let access = if is_read { AccessMode::Read } else { AccessMode::Write }.on_slot(step_id.slot);
    let reply_shape = ReplyShape::JobStep { job_id, step_id };
    cx.put_in_flight(ticket, Pending { reply_shape, access, ..pending });
    Ok(())
}

/// Sends the reply of a command that took several requests, and resumes its connection. A blocking pop's reply is not
/// sent, but returned to the caller.
fn answer_client(cx: &mut Context, job: &mut RunningJob, pending: &Pending) -> Option<PopReply> {
    let (end, elapsed) = (cx.wall_time(), cx.now.since(pending.start));
    let mut state = cx.connections.take_out(pending.connection)?;
    let reply = job.finish(&mut state);
    if let Some(popped) = state.prefetched_data.as_mut().and_then(|it| it.blocking_pop_reply.take())
    {
        state.blocking.last_pop_slot = popped.source_slot();
        cx.connections.put_back(state);
        return Some(popped);
    }
    state.complete_with(pending.reply_position, pending.no_reply, reply);
    if state.prefetched_data.is_none() {
        let timing = Timing { end, elapsed };
        cx.stats.record_completed(&mut state, pending.reply_position, pending.command, timing);
    }
    cx.connections.put_back(state);
    cx.resume_connection(pending.connection);
    None
}
