//! Multi-step commands in flight.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_client::Reply;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::plan::{ExecReply, Step, Steps};
use crate::protocol::{Shared, UNREADABLE};

/// Commands that take several calls, and what is done with keys of several slots.
#[derive(Debug, Default)]
pub(crate) struct Router {
    /// By number.
    pub(super) multi_steps: BTreeMap<u64, InFlight>,
    /// Multi-step commands so far.
    pub(super) begun: u64,
    /// Nothing is split.
    pub(crate) is_strict: bool,
    /// A call across slots has been answered, so the cluster's version knows them.
    pub(super) is_proven: Rc<Cell<bool>>,
    /// The log has said what to do about `CROSSSLOT`. Libraries hide the reply, and expect its words.
    pub(super) has_warned: Cell<bool>,
}

/// What is executed in steps.
pub(crate) trait MultiStep: fmt::Debug {
    /// A step has its outcome: the reply to its call, or the error that is told of it. Whatever follows from
    /// that is asked for by `steps`.
    fn take(&mut self, step: Step, outcome: Result<Reply, String>, steps: &mut Steps<'_>);

    /// Every step has its outcome. What of it the connection is to remember is left there.
    fn finish(&mut self, _: &mut Connection) {}

    /// Writes the reply: every step has its outcome.
    fn answer(&self, writer: &mut Writer<'_>);
}

/// The same for a multi-step command that passes replies on. Decoding would lose their RESP3 types.
pub(crate) trait EncodedMultiStep: fmt::Debug {
    fn take(&mut self, step: Step, outcome: Result<Shared, String>, steps: &mut Steps<'_>);
    fn finish(&mut self, state: &mut Connection);
    fn answer(&self, _: &mut Writer<'_>) {}

    /// Gives up its reply, if that may be long. `answer` is then not called.
    fn take_reply(&mut self) -> Option<ExecReply> {
        None
    }
}

impl<E: MultiStep> EncodedMultiStep for E {
    fn take(&mut self, step: Step, outcome: Result<Shared, String>, steps: &mut Steps<'_>) {
        let outcome = outcome.and_then(|it| Reply::read(&it).ok_or_else(|| UNREADABLE.to_owned()));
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
    pub(super) database: u8,
    pub(super) awaited: usize,
}
