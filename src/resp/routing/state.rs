//! The router, and the interface of multi-step commands.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{Slot, Time};

use super::commit::{CommitMerger, Coordination};
use super::local_scripts::SingleGroupScripts;
use super::locked::Sequencer;
use crate::connection::{Connection, Pending, PopReply};
use crate::context::Context;
use crate::node::RedisMode;
use crate::plan::{CrossGroupPolicy, ExecReply, OrderScope, Request, RoutingPolicy, Step, Steps};
use crate::protocol::{CallResult, Failure, StepResult};

/// Sends each command on its planned route, and holds the commands in flight that take several calls.
#[derive(Debug)]
pub(crate) struct Router {
    /// The multi-step commands in flight, by ID.
    pub(super) running_jobs: BTreeMap<u64, RunningJob>,
    pub(super) single_group_scripts: SingleGroupScripts,
    pub(super) next_job_id: u64,
    /// The delayed requests to groups, by due time, each with the ID of its job.
    pub(super) delayed_steps: BTreeMap<Time, Vec<(u64, Request, Pending)>>,
    /// The replies of blocking pops that ran as transactions, until `blocking` hands them to their clients.
    pub(crate) popped_replies: Vec<(PopReply, Pending)>,
    pub(crate) coordination: Rc<Coordination>,
    pub(crate) merger: CommitMerger,
    pub(crate) sequencer: Sequencer,
    /// The unfinished transactions that the resolver has seen, by nonce and prepared slot (`None` for a decision).
    pub(super) unfinished_txns: BTreeMap<(u64, Option<Slot>), UnfinishedTxn>,
    pub(crate) policy: RoutingPolicy,
    pub(super) has_warned_crossslot: Cell<bool>,
}

/// When the resolver first and last saw an unfinished transaction, and when it last tried to finish it.
#[derive(Debug)]
pub(super) struct UnfinishedTxn {
    pub(super) first_seen: Time,
    pub(super) last_seen: Time,
    pub(super) last_tried: Option<Time>,
}

impl Router {
    pub(crate) fn new(cx: &Context) -> Self {
        Self {
            running_jobs: BTreeMap::new(),
            single_group_scripts: SingleGroupScripts::default(),
            next_job_id: 0,
            delayed_steps: BTreeMap::new(),
            popped_replies: Vec::new(),
            coordination: Rc::new(Coordination::new(&cx.settings, &cx.view, cx.budget.charge(0))),
            merger: CommitMerger::default(),
            sequencer: Sequencer::default(),
            unfinished_txns: BTreeMap::new(),
            policy: RoutingPolicy { cross_group: CrossGroupPolicy::Split, orders_pipelines: true },
            has_warned_crossslot: Cell::new(false),
        }
    }

    /// Whether no command has calls left to send.
    pub(crate) fn is_idle(&self) -> bool {
        self.running_jobs.is_empty()
            && self.single_group_scripts.is_empty()
            && self.sequencer.is_idle()
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        self.sequencer.check_invariants(&cx.connections);
        for (number, in_flight) in &self.running_jobs {
            assert!(in_flight.pending_steps > 0, "multi-step command {number} waits for nothing");
            in_flight.job.check_invariants();
        }
    }

    /// Returns how pipelined commands currently keep their order on a listener in this `mode`.
    #[inline]
    pub(crate) fn pipeline_order(&self, cx: &Context, mode: RedisMode) -> OrderScope {
        self.policy.ordering(mode, cx.rules, cx.view.map.groups.len())
    }
}

/// A command that takes several calls, its *steps*, and makes one reply of their outcomes.
pub(crate) trait MultiStepJob: fmt::Debug {
    /// Handles the outcome of a step, and adds any further calls to `steps`. An error becomes the command's reply once
    /// its other steps have ended, and `finish` is then not called.
    fn take(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult;

    /// Stores any lasting results in the connection, and returns the reply. `None`: the command is executed again, and
    /// replies then.
    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        None
    }

    /// Called when another group seems down. The command may add calls to `steps`, but cannot be answered here.
    fn review_outages(&mut self, _: &mut Steps<'_>) {}

    fn check_invariants(&self) {}

    /// Whether the client can be answered already, although some of the command's requests are still in flight.
    fn has_reply(&self) -> bool {
        false
    }
}

#[derive(Debug)]
pub(crate) struct RunningJob {
    pub(super) job: Box<dyn MultiStepJob>,
    /// The client's command, to which the steps belong.
    pub(super) client_command: Pending,
    pub(super) redis_mode: RedisMode,
    pub(super) database: u8,
    pub(super) pending_steps: usize,
    pub(super) last_failure: Option<Failure>,
    /// The client has its reply, or there is no client.
    pub(super) is_answered: bool,
    /// The connection's number of commands in flight just after this one started. If it is higher now, later ones have
    /// started.
    pub(super) in_flight_at_start: usize,
}

impl RunningJob {
    /// Creates the state of a background job: no client waits for it, and it has no requests in flight yet.
    pub(super) fn new(job: impl MultiStepJob + 'static, client_command: Pending) -> Self {
        Self {
            job: Box::new(job),
            client_command,
            redis_mode: RedisMode::Plain,
            database: 0,
            pending_steps: 0,
            last_failure: None,
            is_answered: true,
            in_flight_at_start: 0,
        }
    }

    pub(super) fn handle_step(&mut self, step: Step, outcome: CallResult, steps: &mut Steps<'_>) {
        self.last_failure = self.job.take(step, outcome, steps).err().or(self.last_failure.take());
    }

    pub(super) fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        self.last_failure.take().map(ExecReply::Error).or_else(|| self.job.finish(state))
    }
}
