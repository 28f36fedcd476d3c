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
use crate::plan::{Access, AccessMode, Request, Step, Steps};
use crate::protocol::{CallResult, Failure, Refusal, Verdict};
use crate::stats::Timing;

impl Router {
    /// Starts a multi-step command. `start` submits its first steps.
    pub(crate) fn begin_multi_step(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        mode: AccessMode,
        job: impl MultiStepJob + 'static,
        start: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let mut steps = cx.new_steps(state.mode(), state.modes.database);
        start(&mut steps);
        self.send_requests(cx, state, state.command().container(), mode, job, steps.requests)
    }

    /// Begins a multi-step command whose first steps are `requests`.
    pub(super) fn send_requests(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        access: impl Into<Access>,
        job: impl MultiStepJob + 'static,
        requests: Vec<Request>,
    ) -> Verdict {
        let pending = state.begin_call(command, access.into(), ReplyShape::Ok, cx.now);
        let number = self.next_job_id;
        self.next_job_id += 1;
        let mut in_flight = RunningJob {
            redis_mode: state.mode(),
            database: state.modes.database,
            is_answered: false,
            in_flight_at_start: state.batch.used_slots.len(),
            ..RunningJob::new(job, pending)
        };
        self.submit_steps(cx, &mut in_flight, number, requests, pending);
        if in_flight.pending_steps == 0 {
            let reply = in_flight.finish(state);
            cx.outbox.runnable.extend(state.prefetch.is_some().then_some(state.id));
            state.complete_with(pending.index, pending.no_reply, reply);
            return Verdict::Done;
        }
        self.running_jobs.insert(number, in_flight);
        Verdict::InFlight
    }

    /// Starts a background job by sending its first requests. No client waits for its result.
    pub(super) fn start_background_job(
        &mut self,
        cx: &mut Context,
        job: impl MultiStepJob + 'static,
        requests: Vec<Request>,
    ) {
        let (number, pending) = (self.next_job_id, cx.background_pending(AccessMode::Write.into()));
        self.next_job_id += 1;
        let mut in_flight = RunningJob::new(job, pending);
        self.submit_steps(cx, &mut in_flight, number, requests, pending);
        self.running_jobs.extend((in_flight.pending_steps > 0).then_some((number, in_flight)));
    }

    /// Handles the outcome of a step, and answers the multi-step command as soon as it has a reply.
    pub(crate) fn handle_step(
        &mut self,
        cx: &mut Context,
        number: u64,
        step: Step,
        outcome: CallResult,
        pending: Pending,
    ) {
        let in_flight = self.running_jobs.remove(&number);
        let in_flight = in_flight.or_else(|| self.script_to_job(number, step, pending));
        let mut in_flight = in_flight.expect("a step is awaited");
        in_flight.pending_steps -= 1;
        let mut steps = cx.new_steps(in_flight.redis_mode, in_flight.database);
        let state = cx.connections.get(pending.connection);
        let is_tracking = state.is_some_and(|state| state.tracking.is_some());
        let burst = state.map(|state| &state.batch.used_slots);
        steps.has_later_command =
            burst.is_some_and(|burst| burst.len() > in_flight.in_flight_at_start);
        steps.in_flight = in_flight.pending_steps;
        in_flight.handle_step(step, outcome, &mut steps);
        let events = std::mem::take(&mut steps.script_events);
        let (is_exclusive, requests) = (steps.is_exclusive, steps.requests);
        cx.script_events.extend(events);
        if let Some(state) = cx.connections.get_mut(pending.connection).filter(|_| is_exclusive) {
            state.make_exclusive();
        }
        self.submit_steps(cx, &mut in_flight, number, requests, pending);
        if !in_flight.is_answered && (in_flight.pending_steps == 0 || in_flight.job.has_reply()) {
            in_flight.is_answered = true;
            let popped = answer_client(cx, &mut in_flight, &pending);
            self.popped_replies.extend(popped.map(|it| (it, pending)));
        }
        if is_tracking && in_flight.is_answered {
            track_remaining_steps(cx, &pending, number, in_flight.pending_steps);
        }
        self.running_jobs.extend((in_flight.pending_steps > 0).then_some((number, in_flight)));
    }

    /// Makes transactions release their locks if they wait for a group that seems down, or delay unrelated transactions.
    #[cold]
    pub(crate) fn handle_outages(&mut self, cx: &mut Context) {
        let mut multi_steps = std::mem::take(&mut self.running_jobs);
        for (&number, in_flight) in &mut multi_steps {
            let (mut steps, pending) =
                (cx.new_steps(in_flight.redis_mode, in_flight.database), in_flight.client_command);
            steps.in_flight = in_flight.pending_steps;
            in_flight.job.review_outages(&mut steps);
            let requests = steps.requests;
            self.submit_steps(cx, in_flight, number, requests, pending);
        }
        self.running_jobs = multi_steps;
    }

    /// Returns the earliest of the next delayed request, pipeline lock timeout and commit batching timeout.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let next_step = self.delayed_steps.keys().next().copied();
        [next_step, self.sequencer.deadline(), self.merger.deadline()].into_iter().flatten().min()
    }

    pub(crate) fn send_delayed_steps(&mut self, cx: &mut Context) {
        while let Some(due) = self.delayed_steps.first_entry().filter(|it| *it.key() <= cx.now) {
            for (number, request, pending) in due.remove() {
                let step = request.step;
                if let Err(error) = submit_request(cx, number, request, pending) {
                    self.handle_step(cx, number, step, Err(error), pending);
                }
            }
        }
    }

    /// Puts `requests` in flight. A call that cannot be submitted fails at once, which may lead to further requests.
    fn submit_steps(
        &mut self,
        cx: &mut Context,
        in_flight: &mut RunningJob,
        number: u64,
        mut requests: Vec<Request>,
        pending: Pending,
    ) {
        while let Some(request) = requests.pop() {
            let step = request.step;
            if request.merge_info.is_some() {
                self.merger.add(cx, number, request, pending);
            } else if request.delay > Micros(0) {
                let due = cx.now + request.delay;
                self.delayed_steps.entry(due).or_default().push((number, request, pending));
            } else if let Err(error) = submit_request(cx, number, request, pending) {
                let mut steps = cx.new_steps(in_flight.redis_mode, in_flight.database);
                steps.in_flight = in_flight.pending_steps + requests.len();
                in_flight.handle_step(step, Err(error), &mut steps);
                requests.extend(steps.requests);
                continue;
            }
            in_flight.pending_steps += 1;
        }
    }
}

/// Makes a caching client's wait for its own invalidations cover the requests that its command sends after replying.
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
    request: Request,
    pending: Pending,
) -> Result<(), Failure> {
    let Request { step, call, is_read, sources, .. } = request;
    if call.is_empty() {
        return Err(Refusal::TimerOnly.into());
    }
    let ticket = cx.submit_call(step.slot, call, is_read)?;
    for source in sources {
        cx.attach_script_source(ticket, &source);
    }
    let access = if is_read { AccessMode::Read } else { AccessMode::Write }.on_slot(step.slot);
    let shape = ReplyShape::JobStep { job_id, step };
    cx.put_in_flight(ticket, Pending { shape, access, ..pending });
    Ok(())
}

/// Answers a multi-step command and resumes its connection. The reply of a blocking pop is returned instead.
fn answer_client(cx: &mut Context, job: &mut RunningJob, pending: &Pending) -> Option<PopReply> {
    let (end, elapsed) = (cx.wall_time(), cx.now.since(pending.start));
    let mut state = cx.connections.take_out(pending.connection)?;
    let reply = job.finish(&mut state);
    if let Some(popped) = state.prefetch.as_mut().and_then(|it| it.pop_reply.take()) {
        state.blocking.last_pop_slot = popped.source_slot();
        cx.connections.put_back(state);
        return Some(popped);
    }
    state.complete_with(pending.index, pending.no_reply, reply);
    if state.prefetch.is_none() {
        let timing = Timing { end, elapsed };
        cx.stats.record_completed(&mut state, pending.index, pending.command, timing);
    }
    cx.connections.put_back(state);
    cx.resume_connection(pending.connection);
    None
}
