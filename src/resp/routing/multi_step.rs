//! Commands that take several steps: each is a call on one slot, and one reply is made of all.
//!
//! ```text
//! command ──▶ MultiStep ──steps──▶ client core ──outcomes──▶ MultiStep ──steps──▶ … ──▶ one reply, in its place
//! ```
//!
//! A multi-step command goes on although its client has left: what was begun is executed.

use sunstar_base::{Micros, Time};
use sunstar_commands::Command;

use super::state::{InFlight, MultiStep, Router};
use crate::connection::{Connection, Pending, Popped, Shape};
use crate::context::Context;
use crate::plan::{Reach, Request, Step, Steps, Way};
use crate::protocol::{Answered, Failure, Refusal, Verdict};
use crate::stats::Timing;

impl Router {
    /// Begins a multi-step command, whose first steps `ask` asks for.
    pub(crate) fn begin_steps(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        way: Way,
        job: impl MultiStep + 'static,
        ask: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let mut steps = cx.steps(state.mode(), state.modes.database);
        ask(&mut steps);
        self.send_requests(cx, state, state.called().container(), way, job, steps.requests)
    }

    /// Begins a multi-step command whose first steps are `requests`.
    pub(super) fn send_requests(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        reach: impl Into<Reach>,
        job: impl MultiStep + 'static,
        requests: Vec<Request>,
    ) -> Verdict {
        let pending = state.begin_call(command, reach.into(), Shape::Ok, cx.now);
        let number = self.begun;
        self.begun += 1;
        let (database, in_burst) = (state.modes.database, state.burst.reached.len());
        let (mode, is_answered) = (state.mode(), false);
        let mut in_flight =
            InFlight { mode, database, is_answered, in_burst, ..InFlight::new(job, pending) };
        self.take_steps(cx, &mut in_flight, number, requests, pending);
        if in_flight.awaited == 0 {
            let reply = in_flight.finish(state);
            cx.outbox.ready.extend(state.prefetch.is_some().then_some(state.id));
            state.settle_with(pending.place, pending.silent, reply);
            return Verdict::Done;
        }
        self.multi_steps.insert(number, in_flight);
        Verdict::Begun
    }

    /// Begins a multi-step job that no client waits for.
    pub(super) fn send_unawaited(
        &mut self,
        cx: &mut Context,
        job: impl MultiStep + 'static,
        requests: Vec<Request>,
    ) {
        let (number, pending) = (self.begun, cx.unawaited(Way::Write.into()));
        self.begun += 1;
        let mut in_flight = InFlight::new(job, pending);
        self.take_steps(cx, &mut in_flight, number, requests, pending);
        self.multi_steps.extend((in_flight.awaited > 0).then_some((number, in_flight)));
    }

    /// Takes the outcome of a step, and answers the multi-step command as soon as it has a reply.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        number: u64,
        step: Step,
        outcome: Answered,
        pending: Pending,
    ) {
        let in_flight = self.multi_steps.remove(&number);
        let mut in_flight = in_flight
            .or_else(|| self.promote_script(number, step, pending))
            .expect("a step is awaited");
        in_flight.awaited -= 1;
        let mut steps = cx.steps(in_flight.mode, in_flight.database);
        let state = cx.connections.get(pending.connection);
        let is_tracking = state.is_some_and(|state| state.tracking.is_some());
        let burst = state.map(|state| &state.burst.reached);
        steps.is_followed = burst.is_some_and(|burst| burst.len() > in_flight.in_burst);
        steps.in_flight = in_flight.awaited;
        in_flight.take(step, outcome, &mut steps);
        let notes = std::mem::take(&mut steps.script_notes);
        let (is_exclusive, requests) = (steps.is_exclusive, steps.requests);
        cx.script_notes.extend(notes);
        if let Some(state) = cx.connections.get_mut(pending.connection).filter(|_| is_exclusive) {
            state.make_exclusive();
        }
        self.take_steps(cx, &mut in_flight, number, requests, pending);
        if !in_flight.is_answered && (in_flight.awaited == 0 || in_flight.job.has_reply()) {
            in_flight.is_answered = true;
            let popped = conclude(cx, &mut in_flight, &pending);
            self.popped.extend(popped.map(|it| (it, pending)));
        }
        if is_tracking && in_flight.is_answered {
            note_rest(cx, &pending, number, in_flight.awaited);
        }
        self.multi_steps.extend((in_flight.awaited > 0).then_some((number, in_flight)));
    }

    /// Has the transactions that wait for a group that now seems down, or that hold up strangers, release their locks in the other groups.
    #[cold]
    pub(crate) fn review_outages(&mut self, cx: &mut Context) {
        let mut multi_steps = std::mem::take(&mut self.multi_steps);
        for (&number, in_flight) in &mut multi_steps {
            let (mut steps, pending) =
                (cx.steps(in_flight.mode, in_flight.database), in_flight.pending);
            steps.in_flight = in_flight.awaited;
            in_flight.job.review_outages(&mut steps);
            let requests = steps.requests;
            self.take_steps(cx, in_flight, number, requests, pending);
        }
        self.multi_steps = multi_steps;
    }

    /// When the next delayed step is due, or the next timeout of the sequencer or the merger.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.delayed
            .keys()
            .take(1)
            .copied()
            .chain(self.sequencer.deadline())
            .chain(self.merger.deadline())
            .min()
    }

    /// Sends the steps whose time has come.
    pub(crate) fn send_delayed(&mut self, cx: &mut Context) {
        while let Some(due) = self.delayed.first_entry().filter(|it| *it.key() <= cx.now) {
            for (number, request, pending) in due.remove() {
                let step = request.step;
                if let Err(error) = submit(cx, number, request, pending) {
                    self.advance(cx, number, step, Err(error), pending);
                }
            }
        }
    }

    /// Puts `requests` in flight. A call that cannot be submitted fails at once, which may lead to further requests.
    fn take_steps(
        &mut self,
        cx: &mut Context,
        in_flight: &mut InFlight,
        number: u64,
        mut requests: Vec<Request>,
        pending: Pending,
    ) {
        while let Some(request) = requests.pop() {
            let step = request.step;
            if request.merged.is_some() {
                self.merger.add(cx, number, request, pending);
            } else if request.pause > Micros(0) {
                self.delayed
                    .entry(cx.now + request.pause)
                    .or_default()
                    .push((number, request, pending));
            } else if let Err(error) = submit(cx, number, request, pending) {
                let mut steps = cx.steps(in_flight.mode, in_flight.database);
                steps.in_flight = in_flight.awaited + requests.len();
                in_flight.take(step, Err(error), &mut steps);
                requests.extend(steps.requests);
                continue;
            }
            in_flight.awaited += 1;
        }
    }
}

/// Makes a caching client's barrier wait for the steps that its command still takes after its reply.
fn note_rest(cx: &mut Context, pending: &Pending, number: u64, awaited: usize) {
    let state = cx.connections.get_mut(pending.connection);
    let Some(writes) = state.and_then(Connection::own_writes) else { return };
    if awaited > 0 {
        writes.unfinished.insert(number);
    } else if writes.unfinished.remove(&number) {
        cx.outbox.at_barrier.push(pending.connection);
    }
}

fn submit(
    cx: &mut Context,
    number: u64,
    request: Request,
    pending: Pending,
) -> Result<(), Failure> {
    let Request { step, call, reads, lent, .. } = request;
    if call.is_empty() {
        return Err(Refusal::Paused.into());
    }
    let ticket = cx.submit_call(step.slot, call, reads)?;
    for source in lent {
        cx.lend(ticket, &source);
    }
    let reach = if reads { Way::Read } else { Way::Write }.on(step.slot);
    cx.put_in_flight(ticket, Pending { shape: Shape::Step { number, step }, reach, ..pending });
    Ok(())
}

/// Answers a command that was in flight, and lets its connection go on. The reply of a blocking pop is returned instead.
fn conclude(cx: &mut Context, in_flight: &mut InFlight, pending: &Pending) -> Option<Popped> {
    let (at, took) = (cx.wall_time(), cx.now.since(pending.began));
    let mut state = cx.connections.take_out(pending.connection)?;
    let reply = in_flight.finish(&mut state);
    if let Some(popped) = state.prefetch.as_mut().and_then(|it| it.popped.take()) {
        state.waiting.last_source = popped.source();
        cx.connections.put_back(state);
        return Some(popped);
    }
    state.settle_with(pending.place, pending.silent, reply);
    if state.prefetch.is_none() {
        cx.stats.settled(&mut state, pending.place, pending.command, Timing { at, took });
    }
    cx.connections.put_back(state);
    cx.proceed(pending.connection);
    None
}
