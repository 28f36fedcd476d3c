//! The calls that a multi-step command asks for.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;

use crate::node::View;
use crate::protocol::Rope;

/// Which call it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) slot: Slot,
    /// As the multi-step command counts its parts.
    pub(crate) part: u32,
}

/// The steps to come, and what there is to know for choosing them.
#[derive(Debug)]
pub(crate) struct Steps<'a> {
    view: &'a View,
    /// Whether slots that are led elsewhere are served here too.
    forward: bool,
    /// That of `read` and `write`; at first the connection's.
    pub(crate) database: u8,
    /// The budget is used up: no more long replies may be collected.
    pub(crate) is_crowded: bool,
    requests: Vec<Request>,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) step: Step,
    pub(crate) call: Rope,
    pub(crate) reads: bool,
}

impl<'a> Steps<'a> {
    pub(crate) const fn new(view: &'a View, forward: bool, database: u8) -> Self {
        Self { view, forward, database, is_crowded: false, requests: Vec::new() }
    }

    /// A call that changes nothing.
    pub(crate) fn read<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), true);
    }

    /// A call that may change something.
    pub(crate) fn write<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), false);
    }

    /// A call that has its scope.
    pub(crate) fn send(&mut self, step: Step, call: impl Into<Rope>, reads: bool) {
        self.requests.push(Request { step, call: call.into(), reads });
    }

    pub(crate) fn into_requests(self) -> Vec<Request> {
        self.requests
    }

    /// The first slot from the one numbered `from` on that clients look for at this node.
    pub(crate) fn served_from(&self, from: u16) -> Option<Slot> {
        let view = self.view;
        let is_served =
            |slot: &Slot| self.forward || view.primary(view.group_of(*slot)) == Some(view.node);
        (from..).map_while(Slot::new).find(is_served)
    }
}
