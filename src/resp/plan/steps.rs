//! The calls that a multi-step command asks for.

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Rules, Slot, Time, WallTime};
use sunstar_txn::coordinator::Method;

use super::sources::{Source, Sources};
use crate::node::{Mode, Outages, View};
use crate::protocol::{Answered, Refusal, Rope, Shared};

/// Bytes of replies that one command collects although the budget is used up, at most.
const CROWDED_MAX: usize = 4 << 20;

/// Identifies one call of a multi-step command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Step {
    pub(crate) slot: Slot,
    /// A number that the multi-step command chooses, to tell its calls on one slot apart.
    pub(crate) part: u32,
}

/// Collects the next calls of a multi-step command, and gives it the facts that it needs to choose them.
#[derive(Debug)]
pub(crate) struct Steps<'a> {
    pub(crate) view: &'a View,
    pub(crate) outages: &'a Outages,
    pub(crate) now: Time,
    pub(crate) wall: WallTime,
    /// The listener's mode, which decides which slots a command on the whole keyspace covers.
    pub(crate) mode: Mode,
    /// The database that `read` and `write` use; at first the connection's.
    pub(crate) database: u8,
    /// The bytes left in the memory budget. At 0, no more long replies may be collected.
    pub(crate) room: usize,
    /// The node's `proto-max-bulk-len`.
    pub(crate) string_max: usize,
    /// A later command of the same connection has begun.
    pub(crate) is_followed: bool,
    /// No later command of the connection may begin before this one ends.
    pub(crate) is_exclusive: bool,
    pub(crate) rules: Rules,
    /// The longest call that fits a frame. A longer one is staged, and so runs in the log even if it only reads.
    pub(crate) call_max: usize,
    /// How many earlier steps of the command have no outcome yet.
    pub(crate) in_flight: usize,
    /// What the scripts of a rehearsal that has just ended have done, for statistics, `MONITOR` and `ACL LOG`.
    pub(crate) script_notes: Vec<u8>,
    pub(crate) requests: Vec<Request>,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) step: Step,
    pub(crate) call: Rope,
    pub(crate) reads: bool,
    /// The sources that the call only names.
    pub(crate) lent: Vec<Rc<Source>>,
    /// The delay before the call is sent. An empty call is only a timer, which ends after this delay.
    pub(crate) pause: Micros,
    /// Present if the call is a whole transaction across groups, which may share its commit with others.
    pub(crate) merged: Option<Box<Merged>>,
}

/// What the merger needs to know of a transaction besides its call. The fields are as in `Work`.
#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) slots: Vec<Slot>,
    pub(crate) sources: Sources,
    pub(crate) method: Method,
    /// The work has watched keys or a `ONCE` record. Copies lack those, so it cannot share a rehearsal.
    pub(crate) has_records: bool,
    pub(crate) primary: Option<Slot>,
    pub(crate) is_pipelined: bool,
}

impl Steps<'_> {
    /// Adds a reply's size to what its command has `collected`. Fails if that is much and the memory budget is used up.
    pub(crate) fn collect(&self, reply: Shared, collected: &mut usize) -> Answered {
        *collected += reply.len();
        if self.room == 0 && *collected > CROWDED_MAX {
            Err(Refusal::NoRoom.into())
        } else {
            Ok(reply)
        }
    }

    /// Lets no later command of the connection begin. Returns false if one has begun already.
    pub(crate) const fn make_exclusive(&mut self) -> bool {
        self.is_exclusive = !self.is_followed;
        self.is_exclusive
    }

    /// Asks for a read in the current database.
    pub(crate) fn read<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), true);
    }

    /// Asks for a write in the current database.
    pub(crate) fn write<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), false);
    }

    /// Asks for a call that already begins with its scope.
    pub(crate) fn send(&mut self, step: Step, call: impl Into<Rope>, reads: bool) {
        self.send_after(Micros(0), step, call.into(), reads);
    }

    /// Asks for a call that is sent after `pause`.
    pub(crate) fn send_after(&mut self, pause: Micros, step: Step, call: Rope, reads: bool) {
        self.requests.push(Request { step, call, reads, lent: Vec::new(), pause, merged: None });
    }

    /// Asks for a whole transaction across groups, which may share its commit with others on the same keys.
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

    /// The first slot that is served to the client behind the map's run of slots that has `slot`.
    pub(crate) fn next_run(&self, slot: Slot) -> Option<Slot> {
        let group = self.view.group_of(slot);
        let next =
            (slot.number()..).map_while(Slot::new).find(|&it| self.view.group_of(it) != group)?;
        self.served_from(next.number())
    }

    /// The first slot, from number `from` on, that this node serves to the client: for a plain client, any.
    pub(crate) fn served_from(&self, from: u16) -> Option<Slot> {
        let view = self.view;
        let is_served = |slot: &Slot| {
            self.mode.forwards() || view.primary(view.group_of(*slot)) == Some(view.node)
        };
        (from..).map_while(Slot::new).find(is_served)
    }
}
