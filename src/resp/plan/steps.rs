//! The requests (steps) that a command sends to groups if it needs more than one.

use std::rc::Rc;

use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_base::{Micros, Rules, Slot, Time, WallTime};
use sunstar_txn::coordinator::Method;

use super::sources::{ScriptSource, ScriptSources};
use crate::node::{Outages, RedisMode, TopologyView};
use crate::protocol::{CallResult, Refusal, Rope, SharedBytes};

/// The maximum bytes of replies that one command collects while the memory budget is exhausted.
const OVER_BUDGET_BYTES_MAX: usize = 4 << 20;

/// Identifies one call of a multi-step command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Step {
    pub(crate) slot: Slot,
    /// A number that the multi-step command chooses, to tell its calls on one slot apart.
    pub(crate) tag: u32,
}

/// Collects the next calls of a multi-step command, and gives it the facts that it needs to choose them.
#[derive(Debug)]
pub(crate) struct Steps<'a> {
    pub(crate) view: &'a TopologyView,
    pub(crate) outages: &'a Outages,
    pub(crate) now: Time,
    pub(crate) wall_time: WallTime,
    /// The listener's mode, which decides which slots a command on the whole keyspace covers.
    pub(crate) redis_mode: RedisMode,
    /// The database that `read` and `write` use; at first the connection's.
    pub(crate) database: u8,
    /// The bytes left in the memory budget. At 0, no more long replies may be collected.
    pub(crate) free_budget: usize,
    /// The node's `proto-max-bulk-len`.
    pub(crate) bulk_len_max: usize,
    /// A later command of the same connection has begun.
    pub(crate) has_later_command: bool,
    /// No later command of the connection may begin before this one ends.
    pub(crate) is_exclusive: bool,
    pub(crate) rules: Rules,
    /// The longest call that fits a frame. A longer one is sent in chunks, and so runs in the log even if it only reads.
    pub(crate) call_bytes_max: usize,
    /// How many earlier steps of the command have no outcome yet.
    pub(crate) in_flight: usize,
    /// The encoded records of what scripts just run at the gateway did, for statistics, `MONITOR` and `ACL LOG`.
    pub(crate) script_events: Vec<u8>,
    pub(crate) requests: Vec<Request>,
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) step: Step,
    pub(crate) call: Rope,
    pub(crate) is_read: bool,
    /// The script sources that the call refers to only by hash.
    pub(crate) sources: Vec<Rc<ScriptSource>>,
    /// The delay before the call is sent. An empty call is only a timer, which ends after this delay.
    pub(crate) delay: Micros,
    /// The data for batching a cross-group transaction with others into one commit; `None` for any other request.
    pub(crate) merge_info: Option<Box<BatchingInfo>>,
}

/// The details needed to merge a transaction into a shared commit. The fields are as in `OwnedCommand`.
#[derive(Debug)]
pub(crate) struct BatchingInfo {
    pub(crate) slots: Vec<Slot>,
    pub(crate) sources: ScriptSources,
    pub(crate) method: Method,
    /// Whether the transaction uses `WATCH` or `ONCE`. It then cannot join a batch that the gateway runs on key copies.
    pub(crate) has_watch_or_once: bool,
    pub(crate) primary_slot: Option<Slot>,
    pub(crate) is_pipelined: bool,
}

impl Steps<'_> {
    /// Adds a reply's size to `collected`. Fails if the total is large and the memory budget is exhausted.
    pub(crate) fn charge_reply(&self, reply: SharedBytes, collected: &mut usize) -> CallResult {
        *collected += reply.len();
        let is_over_budget = self.free_budget == 0 && *collected > OVER_BUDGET_BYTES_MAX;
        if is_over_budget { Err(Refusal::OverBudget.into()) } else { Ok(reply) }
    }

    /// Lets no later command of the connection begin. Returns false if one has begun already.
    pub(crate) const fn make_exclusive(&mut self) -> bool {
        self.is_exclusive = !self.has_later_command;
        self.is_exclusive
    }

    /// Queues a read in the current database.
    pub(crate) fn read<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), true);
    }

    /// Queues a write in the current database.
    pub(crate) fn write<A: AsRef<[u8]>>(&mut self, step: Step, words: impl IntoIterator<Item = A>) {
        self.send(step, Scope::of(self.database).around(&call_of(words)), false);
    }

    /// Queues an encoded request as it is, without adding a database prefix.
    pub(crate) fn send(&mut self, step: Step, call: impl Into<Rope>, reads: bool) {
        self.send_after(Micros(0), step, call.into(), reads);
    }

    pub(crate) fn send_after(&mut self, delay: Micros, step: Step, call: Rope, is_read: bool) {
        let request = Request { step, call, is_read, sources: Vec::new(), delay, merge_info: None };
        self.requests.push(request);
    }

    /// Queues a whole transaction across groups, which may share its commit with others on the same keys.
    pub(crate) fn queue_batchable_txn(&mut self, call: Rope, merge_info: BatchingInfo) {
        let (step, merge_info) =
            (Step { slot: merge_info.slots[0], tag: 0 }, Some(Box::new(merge_info)));
        let (sources, delay) = (Vec::new(), Micros(0));
        self.requests.push(Request { step, call, is_read: false, sources, delay, merge_info });
    }

    pub(crate) fn last_request(&mut self) -> Option<&mut Request> {
        self.requests.last_mut()
    }

    /// Returns the first slot served to the client after the shard map's range that contains `slot`.
    pub(crate) fn next_slot_range(&self, slot: Slot) -> Option<Slot> {
        let group = self.view.group_of(slot);
        let next =
            (slot.number()..).map_while(Slot::new).find(|&it| self.view.group_of(it) != group)?;
        self.first_served_slot(next.number())
    }

    /// Returns the first slot from `from` on that this node serves to the client. A non-cluster client is served all.
    pub(crate) fn first_served_slot(&self, from: u16) -> Option<Slot> {
        let view = self.view;
        let is_served = |slot: &Slot| {
            self.redis_mode.proxies() || view.master_of(view.group_of(*slot)) == Some(view.node)
        };
        (from..).map_while(Slot::new).find(is_served)
    }
}
