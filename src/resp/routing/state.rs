//! The router, and the interface of multi-step commands.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{ConnectionId, Slot, Time};
use sunstar_pool::{MemoryCharge, Part};

use super::commit::{TxnCommitBatcher, TxnContext};
use super::local_scripts::SingleGroupScripts;
use super::locked::PipelineSequencer;
use crate::connection::{Connection, Pending, PopReply};
use crate::context::Context;
use crate::node::RedisMode;
use crate::plan::{CrossGroupPolicy, ExecReply, RoutingPolicy, StepId, StepRequest, Steps};
use crate::protocol::{CallResult, Failure, StepResult};

/// Sends each command on its planned route, and holds the commands in flight that take several calls.
#[derive(Debug)]
pub(crate) struct Router {
    /// The multi-step commands in flight, by ID.
    pub(super) multi_step_jobs: BTreeMap<u64, RunningJob>,
    /// Each connection's jobs that wait for room in the pool, by ID. They have no step in flight.
    pub(crate) jobs_awaiting_room: BTreeMap<ConnectionId, BTreeMap<u64, RunningJob>>,
    pub(super) single_group_scripts: SingleGroupScripts,
    pub(super) next_job_id: u64,
    /// The delayed requests to groups, by due time, each with the ID of its job.
    pub(super) delayed_steps: BTreeMap<Time, Vec<(u64, StepRequest, Pending)>>,
    /// The requests that [await an unlock](StepRequest::awaits_unlock), each with the ID of its job.
    pub(super) steps_awaiting_unlock: Vec<(u64, StepRequest, Pending)>,
    /// The replies of blocking pops that ran as transactions, until `blocking` hands them to their clients.
    pub(crate) blocking_pop_replies: Vec<(PopReply, Pending)>,
    pub(crate) txn_context: Rc<TxnContext>,
    pub(crate) commit_batcher: TxnCommitBatcher,
    pub(crate) sequencer: PipelineSequencer,
    /// The cross-group transactions that may need recovery, by transaction ID and the slot in which they are prepared.
    /// The slot is `None` if what remains is the record of the commit decision.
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
        let txn_context =
            TxnContext::new(&cx.settings, &cx.topology, cx.pool.charge(Part::Long, 0));
        let cross_group = CrossGroupPolicy::SplitBySlot;
        Self {
            multi_step_jobs: BTreeMap::new(),
            jobs_awaiting_room: BTreeMap::new(),
            single_group_scripts: SingleGroupScripts::default(),
            next_job_id: 0,
            delayed_steps: BTreeMap::new(),
            steps_awaiting_unlock: Vec::new(),
            blocking_pop_replies: Vec::new(),
            txn_context: Rc::new(txn_context),
            commit_batcher: TxnCommitBatcher::default(),
            sequencer: PipelineSequencer::default(),
            unfinished_txns: BTreeMap::new(),
            policy: RoutingPolicy { cross_group, keeps_pipeline_order: true },
            has_warned_crossslot: Cell::new(false),
        }
    }

    /// Whether no multi-step command, script or pipeline still has requests to send to a group.
    pub(crate) fn is_idle(&self) -> bool {
        self.multi_step_jobs.is_empty()
            && self.jobs_awaiting_room.is_empty()
            && self.single_group_scripts.is_empty()
            && self.sequencer.is_idle()
    }

    pub(crate) fn check_invariants(&self, cx: &Context) {
        self.sequencer.check_invariants(&cx.connections);
        for (number, in_flight) in &self.multi_step_jobs {
            assert!(in_flight.pending_steps > 0, "multi-step command {number} waits for nothing");
            in_flight.job.check_invariants();
        }
    }

    /// Whether the pipelines of clients in `mode` keep their order between slots.
    #[inline]
    pub(crate) const fn orders_pipelines(&self, cx: &Context, mode: RedisMode) -> bool {
        self.policy.orders_pipelines(mode.proxies() || cx.listing.is_master_of_all)
    }
}

/// A command that takes several calls, its *steps*, and makes one reply of their outcomes.
pub(crate) trait MultiStepJob: fmt::Debug {
    /// Handles the outcome of a step, and adds any further calls to `steps`. An error becomes the command's reply once
    /// its other steps have ended, and `finish` is then not called.
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult;

    /// Ends the command: saves any state that the connection must keep, and returns the reply. `None` means that the
    /// command is to be executed again, and that execution replies.
    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        None
    }

    /// Adds the reads that may go along with the first step of a walk through all slots, which is in `steps`.
    fn read_ahead(&mut self, _: &mut Steps<'_>) {}

    /// Tells a running command that one more group seems down. It may add requests to `steps`, but cannot reply yet.
    fn review_outages(&mut self, _: &mut Steps<'_>) {}

    fn check_invariants(&self) {}

    /// Whether the client can be answered already, although some of the command's requests are still in flight.
    fn has_reply(&self) -> bool {
        false
    }

    /// How many commands the job runs, if they could all drop their replies now and run again later. Otherwise 0.
    fn restartable_count(&self, _: &Steps<'_>) -> usize {
        0
    }

    /// Whether the job has dropped its replies for lack of room, and is to [start over](Self::start_over).
    fn awaits_room(&self) -> bool {
        false
    }

    fn start_over(&mut self, _: &mut Steps<'_>) {}
}

#[derive(Debug)]
pub(crate) struct RunningJob {
    pub(super) job: Box<dyn MultiStepJob>,
    /// The client's command, to which the steps belong.
    pub(super) client_command: Pending,
    pub(super) listener_mode: RedisMode,
    pub(super) database: u8,
    pub(super) pending_steps: usize,
    pub(super) last_failure: Option<Failure>,
    /// The client has its reply, or there is no client.
    pub(super) is_answered: bool,
    /// The connection's number of commands in flight just after this one started. If it is higher now, later ones have
    /// started.
    pub(super) commands_in_flight_at_start: usize,
    /// The pool's short part that the job's replies hold or have reserved, and the most that they have needed.
    pub(super) reply_charge: MemoryCharge,
    pub(super) needed_bytes: usize,
}

impl RunningJob {
    /// Creates the state of a background job: no client waits for it, and it has no requests in flight yet.
    pub(super) fn new(job: Box<dyn MultiStepJob>, client_command: Pending) -> Self {
        Self {
            job,
            client_command,
            listener_mode: RedisMode::Plain,
            database: 0,
            pending_steps: 0,
            last_failure: None,
            is_answered: true,
            commands_in_flight_at_start: 0,
            reply_charge: MemoryCharge::default(),
            needed_bytes: 0,
        }
    }

    pub(super) fn handle_step(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) {
        self.last_failure = self.job.take(step, outcome, steps).err().or(self.last_failure.take());
    }

    pub(super) fn finish(&mut self, state: &mut Connection) -> Option<ExecReply> {
        self.last_failure.take().map(ExecReply::Error).or_else(|| self.job.finish(state))
    }
}
