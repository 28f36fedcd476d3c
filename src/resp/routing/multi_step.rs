//! Commands that take several steps: each is a call on one slot, and one reply is made of all.
//!
//! ```text
//! command ──▶ MultiStep ──steps──▶ client core ──outcomes──▶ MultiStep ──steps──▶ … ──▶ one reply, in its place
//! ```
//!
//! A multi-step command goes on although its client has left: what was begun is executed.

use sunstar_commands::Command;

use super::state::{EncodedMultiStep, InFlight, Router};
use crate::connection::{Connection, Pending, Shape};
use crate::context::Context;
use crate::plan::{Request, Step, Steps, Way};
use crate::protocol::{Shared, Verdict};

impl Router {
    /// Begins a multi-step command, whose first steps `ask` asks for.
    pub(crate) fn begin_steps(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        way: Way,
        job: impl EncodedMultiStep + 'static,
        ask: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let mut steps = cx.steps(state.modes.database);
        ask(&mut steps);
        self.send_requests(cx, state, (state.called().container(), way), job, steps.into_requests())
    }

    /// The same where the first steps are known.
    pub(super) fn send_requests(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        (command, way): (&'static Command, Way),
        job: impl EncodedMultiStep + 'static,
        requests: Vec<Request>,
    ) -> Verdict {
        let pending = state.begin_call(command, (way.into(), Shape::Ok), cx.now);
        let number = self.begun;
        self.begun += 1;
        let mut in_flight =
            InFlight { job: Box::new(job), database: state.modes.database, awaited: 0 };
        take_steps(cx, &mut in_flight, number, requests, pending);
        if in_flight.awaited == 0 {
            in_flight.job.finish(state);
            cx.outbox.ready.extend(state.prefetch.is_some().then_some(state.id));
            answer(&mut *in_flight.job, state, &pending);
            return Verdict::Done;
        }
        self.multi_steps.insert(number, in_flight);
        Verdict::Begun
    }

    /// A step has its outcome. After the last one the multi-step command is answered.
    pub(crate) fn advance(
        &mut self,
        cx: &mut Context,
        (number, step): (u64, Step),
        outcome: Result<Shared, String>,
        pending: Pending,
    ) {
        let mut in_flight = self.multi_steps.remove(&number).expect("a step is awaited");
        in_flight.awaited -= 1;
        let mut steps = cx.steps(in_flight.database);
        in_flight.job.take(step, outcome, &mut steps);
        let requests = steps.into_requests();
        take_steps(cx, &mut in_flight, number, requests, pending);
        if in_flight.awaited > 0 {
            self.multi_steps.insert(number, in_flight);
            return;
        }
        let (at, took) = (cx.wall_time(), cx.now.since(pending.began));
        let Some(mut state) = cx.connections.take_out(pending.connection) else { return };
        in_flight.job.finish(&mut state);
        answer(&mut *in_flight.job, &mut state, &pending);
        if state.prefetch.is_none() {
            cx.stats.settled(&mut state, pending.place, pending.command, (at, took));
        }
        cx.connections.put_back(state);
        cx.proceed(pending.connection);
    }
}

fn answer(job: &mut dyn EncodedMultiStep, state: &mut Connection, pending: &Pending) {
    match job.take_reply() {
        Some(reply) => state.tell(pending.place, pending.silent, reply),
        None => state.settle(pending.place, pending.silent, |writer| job.answer(writer)),
    }
}

/// Puts calls in flight, and those that follow from one that cannot be.
fn take_steps(
    cx: &mut Context,
    in_flight: &mut InFlight,
    number: u64,
    mut requests: Vec<Request>,
    pending: Pending,
) {
    while let Some(Request { step, call, reads }) = requests.pop() {
        match cx.submit_call(step.slot, call, reads) {
            Ok(ticket) => {
                let shape = Shape::Step { number, step };
                let reach = if reads { Way::Read } else { Way::Write }.on(step.slot);
                cx.put_in_flight(ticket, Pending { shape, reach, ..pending });
                in_flight.awaited += 1;
            }
            Err(error) => {
                let mut steps = cx.steps(in_flight.database);
                in_flight.job.take(step, Err(format!("ERR {error}")), &mut steps);
                requests.extend(steps.into_requests());
            }
        }
    }
}
