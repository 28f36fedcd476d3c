//! The calls that a multi-step command asks for.

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{ClusterVersion, Micros, Slot, Time, WallTime};
use sunstar_txn::coordinator::Method;

use super::sources::{Source, Sources};
use crate::node::{Mode, Outages, View};
use crate::protocol::{Answered, Refusal, Rope, Shared};

/// Bytes of replies that one command collects although the budget is used up, at most.
const CROWDED_MAX: usize = 4 << 20;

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
    pub(crate) view: &'a View,
    pub(crate) outages: &'a Outages,
    pub(crate) now: Time,
    pub(crate) wall: WallTime,
    /// Decides which slots a command on the whole keyspace covers.
    mode: Mode,
    /// That of `read` and `write`; at first the connection's.
    pub(crate) database: u8,
    /// What is left of the budget. Without any, no more long replies may be collected.
    pub(crate) room: usize,
    /// The node's `proto-max-bulk-len`.
    pub(crate) string_max: usize,
    /// A later command of its connection has begun.
    pub(crate) is_followed: bool,
    /// None is to begin before it ends.
    pub(crate) is_exclusive: bool,
    pub(crate) version: ClusterVersion,
    /// A longer call is staged, and so runs in an entry even if it reads.
    pub(crate) call_max: usize,
    /// Earlier steps of the command that have no outcome yet.
    pub(crate) in_flight: usize,
    /// What the scripts of a rehearsal that has just ended have done.
    pub(crate) script_notes: Vec<u8>,
    requests: Vec<Request>,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) step: Step,
    pub(crate) call: Rope,
    pub(crate) reads: bool,
    /// The sources that the call only names.
    pub(crate) lent: Vec<Rc<Source>>,
    /// It is sent after so long. An empty call only ends then.
    pub(crate) pause: Micros,
    /// If it is no call of one slot, but a transaction across groups that may be merged with others.
    pub(crate) merged: Option<Box<Merged>>,
}

/// What is known of such a transaction besides its call, as in `Work`.
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) slots: Vec<Slot>,
    pub(crate) sources: Sources,
    pub(crate) method: Method,
    /// It has watched keys or a record of `ONCE`. No copy has those, so it cannot be rehearsed behind other work.
    pub(crate) has_records: bool,
    pub(crate) primary: Option<Slot>,
    pub(crate) is_pipelined: bool,
}

impl<'a> Steps<'a> {
    pub(crate) const fn new(
        (view, outages): (&'a View, &'a Outages),
        mode: Mode,
        database: u8,
        (now, wall): (Time, WallTime),
        (version, call_max): (ClusterVersion, usize),
    ) -> Self {
        let (is_followed, is_exclusive) = (false, false);
        Self {
            view,
            outages,
            now,
            wall,
            mode,
            database,
            room: usize::MAX,
            string_max: usize::MAX,
            is_followed,
            is_exclusive,
            version,
            call_max,
            in_flight: 0,
            script_notes: Vec::new(),
            requests: Vec::new(),
        }
    }

    /// Adds a reply that is to be kept to the bytes that its command has `collected`, unless there is no room for it.
    pub(crate) fn collect(&self, reply: Shared, collected: &mut usize) -> Answered {
        *collected += reply.len();
        if self.room == 0 && *collected > CROWDED_MAX {
            Err(Refusal::NoRoom.into())
        } else {
            Ok(reply)
        }
    }

    /// Lets no later command of the connection begin. Returns false if that is too late.
    pub(crate) const fn make_exclusive(&mut self) -> bool {
        self.is_exclusive = !self.is_followed;
        self.is_exclusive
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
        self.send_after(Micros(0), step, call.into(), reads);
    }

    /// The same of one that is to wait first.
    pub(crate) fn send_after(&mut self, pause: Micros, step: Step, call: Rope, reads: bool) {
        self.requests.push(Request { step, call, reads, lent: Vec::new(), pause, merged: None });
    }

    /// A whole transaction across groups, which may share its rounds with others on the same keys.
    pub(crate) fn merge(&mut self, call: Rope, merged: Merged) {
        let (step, merged) = (Step { slot: merged.slots[0], part: 0 }, Some(Box::new(merged)));
        self.requests.push(Request {
            step,
            call,
            reads: false,
            lent: Vec::new(),
            pause: Micros(0),
            merged,
        });
    }

    pub(crate) fn last_request(&mut self) -> Option<&mut Request> {
        self.requests.last_mut()
    }

    pub(crate) fn into_requests(self) -> Vec<Request> {
        self.requests
    }

    /// The first slot from the one numbered `from` on that clients look for at this node.
    pub(crate) fn served_from(&self, from: u16) -> Option<Slot> {
        let view = self.view;
        let is_served = |slot: &Slot| {
            self.mode.forwards() || view.primary(view.group_of(*slot)) == Some(view.node)
        };
        (from..).map_while(Slot::new).find(is_served)
    }
}
