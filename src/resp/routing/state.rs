//! Multi-step commands in flight.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{Slot, Time};
use sunstar_client::Reply;
use sunstar_wire::resp::Writer;

use super::commit::{Coordination, Merger};
use super::locked::Sequencer;
use super::script_places::LocalScripts;
use crate::connection::{Connection, Pending, Popped};
use crate::context::Context;
use crate::node::Mode;
use crate::plan::{CrossGroup, ExecReply, Order, Policy, Request, Step, Steps};
use crate::protocol::{Answered, Failure, UNREADABLE};

/// Commands that take several calls, and what is done with keys of several slots.
#[derive(Debug)]
pub(crate) struct Router {
    /// By number.
    pub(super) multi_steps: BTreeMap<u64, InFlight>,
    pub(super) local_scripts: LocalScripts,
    /// Multi-step commands so far.
    pub(super) begun: u64,
    /// Steps that wait for their time, each with the number of its command.
    pub(super) delayed: BTreeMap<Time, Vec<(u64, Request, Pending)>>,
    /// The replies of blocking pops that were transactions, until they are handed over.
    pub(crate) popped: Vec<(Popped, Pending)>,
    pub(crate) coordination: Rc<Coordination>,
    pub(crate) merger: Merger,
    pub(crate) sequencer: Sequencer,
    /// Of holds and decisions, by nonce and held slot.
    pub(super) sightings: BTreeMap<(u64, Option<Slot>), Sighting>,
    pub(crate) policy: Policy,
    /// The log has said what to do about `CROSSSLOT`.
    pub(super) has_warned: Cell<bool>,
}

/// When something unfinished was seen, and when it was last taken up.
#[derive(Debug)]
pub(super) struct Sighting {
    pub(super) first: Time,
    pub(super) last: Time,
    pub(super) tried: Option<Time>,
}

impl Router {
    pub(crate) fn new(cx: &Context) -> Self {
        Self {
            multi_steps: BTreeMap::new(),
            local_scripts: LocalScripts::default(),
            begun: 0,
            delayed: BTreeMap::new(),
            popped: Vec::new(),
            coordination: Rc::new(Coordination::new(&cx.settings, &cx.view, cx.budget.charge(0))),
            merger: Merger::default(),
            sequencer: Sequencer::default(),
            sightings: BTreeMap::new(),
            policy: Policy { cross_group: CrossGroup::Split, orders_pipelines: true },
            has_warned: Cell::new(false),
        }
    }

    /// Whether no command has calls left to send.
    pub(crate) fn is_idle(&self) -> bool {
        self.multi_steps.is_empty() && self.local_scripts.is_empty() && self.sequencer.is_idle()
    }

    /// # Panics
    /// If a locked batch or a commit is in a state that cannot be.
    pub(crate) fn check_invariants(&self, cx: &Context) {
        self.sequencer.check_invariants(&cx.connections);
        for (number, in_flight) in &self.multi_steps {
            assert!(in_flight.awaited > 0, "multi-step command {number} waits for nothing");
            in_flight.job.check_invariants();
        }
    }

    /// How the next burst keeps its order.
    #[inline]
    pub(crate) fn order(&self, cx: &Context, mode: Mode) -> Order {
        self.policy.order(mode, cx.version, cx.view.map.groups.len())
    }
}

/// What is executed in steps.
pub(crate) trait MultiStep: fmt::Debug {
    /// A step has its outcome: the reply to its call, or the error that is told of it. Whatever follows from
    /// that is asked for by `steps`.
    fn take(&mut self, step: Step, outcome: Result<Reply, Failure>, steps: &mut Steps<'_>);

    /// Every step has its outcome. What of it the connection is to remember is left there.
    fn finish(&mut self, _: &mut Connection) {}

    /// Writes the reply: every step has its outcome.
    fn answer(&self, writer: &mut Writer<'_>);
}

/// The same for a multi-step command that passes replies on. Decoding would lose their RESP3 types.
pub(crate) trait EncodedMultiStep: fmt::Debug {
    fn take(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>);
    fn finish(&mut self, state: &mut Connection);
    fn answer(&self, _: &mut Writer<'_>) {}

    /// Further groups seem down. It may ask for steps, but gets no reply this way.
    fn review_outages(&mut self, _: &mut Steps<'_>) {}

    /// Panics if it leads a commit whose state cannot be.
    fn check_invariants(&self) {}

    /// Whether it can be finished and answered although steps are in flight.
    fn has_reply(&self) -> bool {
        false
    }

    /// Gives up its reply, if that may be long. `answer` is then not called.
    fn take_reply(&mut self) -> Option<ExecReply> {
        None
    }
}

impl<E: MultiStep> EncodedMultiStep for E {
    fn take(&mut self, step: Step, outcome: Answered, steps: &mut Steps<'_>) {
        let outcome = outcome.and_then(|it| Reply::read(&it).ok_or(UNREADABLE));
        MultiStep::take(self, step, outcome, steps);
    }

    fn finish(&mut self, state: &mut Connection) {
        MultiStep::finish(self, state);
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        MultiStep::answer(self, writer);
    }
}

/// A multi-step command and how many of its steps have no outcome.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(super) job: Box<dyn EncodedMultiStep>,
    /// Whom its steps belong to.
    pub(super) pending: Pending,
    pub(super) mode: Mode,
    pub(super) database: u8,
    pub(super) awaited: usize,
    /// Its client has its reply, or there is no client.
    pub(super) is_answered: bool,
    /// How many commands its burst had with it.
    pub(super) in_burst: usize,
}
