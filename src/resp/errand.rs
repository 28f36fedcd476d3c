//! Commands that take several steps: each is a call on one slot, and one reply is made of all.
//!
//! ```text
//! command ──▶ Errand ──steps──▶ client core ──outcomes──▶ Errand ──steps──▶ … ──▶ one reply, in its place
//! ```
//!
//! An errand goes on although its client has left: what was begun is carried out.

use std::fmt;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, Time};
use sunstar_client::{self as client, Reply};
use sunstar_wire::resp::Writer;

use super::answers::{Pending, Shape, UNREADABLE};
use super::connection::{Connection, Way};
use super::gateway::Gateway;
use super::table::{Command, Verdict};
use super::view::View;

/// What is carried out in steps.
pub(super) trait Errand: fmt::Debug {
    /// A step has its outcome: the reply to its call, or the error that is told of it. Whatever follows from
    /// that is asked for by `steps`.
    fn take(&mut self, step: Step, outcome: Result<Reply, String>, steps: &mut Steps<'_>);

    /// Every step has its outcome. What of it the connection is to remember is left there.
    fn leave_with(&mut self, _: &mut Connection) {}

    /// Writes the reply: every step has its outcome.
    fn answer(&self, writer: &mut Writer<'_>);
}

/// The same for an errand that passes replies on. Decoding would lose their RESP3 types.
pub(super) trait EncodedErrand: fmt::Debug {
    fn take(&mut self, step: Step, outcome: Result<Vec<u8>, String>, steps: &mut Steps<'_>);
    fn leave_with(&mut self, gateway: &mut Gateway, state: &mut Connection);
    fn answer(&self, writer: &mut Writer<'_>);
}

impl<E: Errand> EncodedErrand for E {
    fn take(&mut self, step: Step, outcome: Result<Vec<u8>, String>, steps: &mut Steps<'_>) {
        let outcome = outcome.and_then(|it| Reply::read(&it).ok_or_else(|| UNREADABLE.to_owned()));
        Errand::take(self, step, outcome, steps);
    }

    fn leave_with(&mut self, _: &mut Gateway, state: &mut Connection) {
        Errand::leave_with(self, state);
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        Errand::answer(self, writer);
    }
}

/// A command may send an errand out and still return [`Verdict::Wait`]. It is then looked at again, and finds this.
#[derive(Debug, Default)]
pub(super) struct Prelude {
    pub(super) outcome: Option<Result<Vec<u8>, String>>,
    /// When the command was first looked at, if it has a timeout.
    pub(super) began: Option<Time>,
    /// The errand has written the command's reply.
    pub(super) is_answered: bool,
    /// The command has looked for an element in vain.
    pub(super) has_waited: bool,
}

/// Which call it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) slot: Slot,
    /// As the errand counts its parts.
    pub(super) part: u32,
}

/// The steps to come, and what there is to know for choosing them.
#[derive(Debug)]
pub(super) struct Steps<'a> {
    view: &'a View,
    /// Whether slots that are led elsewhere are served here too.
    forward: bool,
    /// That of `read` and `write`; at first the connection's.
    pub(super) database: u8,
    requests: Vec<Request>,
}

#[derive(Debug)]
pub(super) struct Request {
    step: Step,
    call: Vec<u8>,
    reads: bool,
}

/// An errand and how many of its steps have no outcome.
#[derive(Debug)]
pub(super) struct UnderWay {
    errand: Box<dyn EncodedErrand>,
    database: u8,
    awaited: usize,
}

impl Steps<'_> {
    /// A call that changes nothing.
    pub(super) fn read<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), true);
    }

    /// A call that may change something.
    pub(super) fn write<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), false);
    }

    /// A call that has its scope.
    pub(super) fn send(&mut self, step: Step, call: Vec<u8>, reads: bool) {
        self.requests.push(Request { step, call, reads });
    }

    pub(super) fn into_requests(self) -> Vec<Request> {
        self.requests
    }

    /// The first slot from the one numbered `from` on that clients look for at this node.
    pub(super) fn served_from(&self, from: u16) -> Option<Slot> {
        let view = self.view;
        let is_served =
            |slot: &Slot| self.forward || view.primary(view.group_of(*slot)) == Some(view.node);
        (from..).map_while(Slot::new).find(is_served)
    }
}

impl Gateway {
    /// Begins an errand, whose first steps `ask` asks for.
    pub(super) fn send_out(
        &mut self,
        state: &mut Connection,
        (command, way): (&'static Command, Way),
        errand: impl EncodedErrand + 'static,
        ask: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let mut steps = Steps { database: state.database, ..self.steps() };
        ask(&mut steps);
        self.send_requests(state, (command, way), errand, steps.requests)
    }

    /// The same where the first steps are known.
    pub(super) fn send_requests(
        &mut self,
        state: &mut Connection,
        (command, way): (&'static Command, Way),
        errand: impl EncodedErrand + 'static,
        requests: Vec<Request>,
    ) -> Verdict {
        let pending = Pending::begin(state, command, (way.into(), Shape::Ok), self.now);
        let number = self.errands_begun;
        self.errands_begun += 1;
        let mut under_way =
            UnderWay { errand: Box::new(errand), database: state.database, awaited: 0 };
        self.take_steps(&mut under_way, number, requests, pending);
        if under_way.awaited == 0 {
            under_way.errand.leave_with(self, state);
            self.ready.extend(state.prelude.is_some().then_some(state.id));
            state.settle(pending.place, pending.silent, |writer| under_way.errand.answer(writer));
            return Verdict::Done;
        }
        self.errands.insert(number, under_way);
        Verdict::Begun
    }

    /// The slot for a call without keys: one that is led here, if there is any.
    pub(super) fn any_slot(&self) -> Slot {
        self.steps().served_from(0).unwrap_or_default()
    }

    /// Steps to be asked for.
    pub(super) fn steps(&self) -> Steps<'_> {
        Steps {
            view: &self.view,
            forward: self.settings.forward,
            database: 0,
            requests: Vec::new(),
        }
    }

    /// Puts calls under way, and those that follow from one that cannot be.
    fn take_steps(
        &mut self,
        under_way: &mut UnderWay,
        number: u64,
        mut requests: Vec<Request>,
        pending: Pending,
    ) {
        while let Some(Request { step, call, reads }) = requests.pop() {
            let native = client::Command::CallSlot { slot: step.slot, call: &call, reads };
            match self.submit(native, Some(step.slot)) {
                Ok(ticket) => {
                    let shape = Shape::Step { errand: number, step };
                    let reach = if reads { Way::Read } else { Way::Write }.on(step.slot);
                    self.put_under_way(ticket, Pending { shape, reach, ..pending });
                    under_way.awaited += 1;
                }
                Err(error) => {
                    let mut steps = Steps { database: under_way.database, ..self.steps() };
                    under_way.errand.take(step, Err(format!("ERR {error}")), &mut steps);
                    requests.append(&mut steps.requests);
                }
            }
        }
    }

    /// A step has its outcome. After the last one the errand is answered.
    pub(super) fn advance(
        &mut self,
        (number, step): (u64, Step),
        outcome: Result<Vec<u8>, String>,
        pending: Pending,
    ) {
        let mut under_way = self.errands.remove(&number).expect("a step is awaited");
        under_way.awaited -= 1;
        let mut steps = Steps { database: under_way.database, ..self.steps() };
        under_way.errand.take(step, outcome, &mut steps);
        let requests = steps.requests;
        self.take_steps(&mut under_way, number, requests, pending);
        if under_way.awaited > 0 {
            self.errands.insert(number, under_way);
            return;
        }
        let (at, took) = (self.wall_time(), self.now.since(pending.began));
        let Some(mut state) = self.connections.take_out(pending.connection) else { return };
        under_way.errand.leave_with(self, &mut state);
        state.settle(pending.place, pending.silent, |writer| under_way.errand.answer(writer));
        if state.prelude.is_none() {
            self.books.settled(&mut state, pending.place, pending.command.into(), (at, took));
        }
        self.connections.put_back(state);
        self.go_on(pending.connection);
    }
}
