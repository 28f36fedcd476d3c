//! Chooses how to route a command, checks that it may run alongside the commands in flight, and starts it.

use sunstar_commands::Command;

use super::atomic::AtomicCommandJob;
use super::multi_slot::MultiSlotJob;
use super::state::Router;
use crate::blocking::submit_blocking;
use crate::connection::{Connection, ReplyShape};
use crate::context::Context;
use crate::plan::{
    BlockingWaitLocation, CommandSummary, OneGroupCallKind, OwnedCommand, Plan, PlanContext,
    ReadConsistencyCheck, Route, Traits, plan_route,
};
use crate::protocol::{CROSS_SLOT, Verdict};

impl Router {
    /// Routes a command or transaction, and adds it to its connection's commands in flight. The caller must start it.
    ///
    /// # Errors
    /// [`Verdict::Wait`] if it must wait for those commands; [`Verdict::Rejected`] if `command` has got an error.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(crate) fn admit(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: CommandSummary<'_>,
    ) -> Result<Plan, Verdict> {
        if !state.mode().proxies()
            && !work.has_any(Traits::KEYLESS)
            && work.has_one_slot()
            && let Some(moved) =
                work.slots.first().and_then(|&it| cx.moved_error(state, it, work.access_mode()))
        {
            return Err(cx.reject(state, command, &moved));
        }
        let plan = self.plan_command_route(cx, state, work);
        if plan.route == Route::CrossSlot {
            return Err(self.reject_cross_slot(cx, state, command, work));
        }
        let plan = state.try_admit_command(plan, work.traits).ok_or(Verdict::Wait)?;
        if plan.reports_keys_read_by_scripts
            && let Some(tracking) = &mut state.tracking
        {
            tracking.changed_during_script.get_or_insert_default();
        }
        Ok(plan)
    }

    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(super) fn plan_command_route(
        &self,
        cx: &Context,
        state: &Connection,
        work: CommandSummary<'_>,
    ) -> Plan {
        let is_releasing_locks =
            work.has_any(Traits::ANY_KEYS) && self.commit_batcher.is_releasing_locks(work.slots);
        plan_route(work, PlanContext { is_releasing_locks, ..self.plan_context(cx, state) })
    }

    #[inline]
    pub(crate) fn plan_context<'a>(&self, cx: &'a Context, state: &Connection) -> PlanContext<'a> {
        PlanContext {
            topology: &cx.topology,
            rules: cx.rules,
            is_single_group: cx.is_single_group,
            group_outages: &cx.group_outages,
            routing_policy: self.policy,
            listener_mode: state.mode(),
            is_master_of_all: cx.listing.is_master_of_all,
            call_bytes_max: cx.calls.client.call_max(),
            batch_routing: state.batch.routing(),
            has_client_tracking: state.tracking.is_some(),
            tracks_script_reads: state.tracking.as_ref().is_some_and(|it| it.tracks_all_reads()),
            is_releasing_locks: false,
        }
    }

    #[cold]
    fn reject_cross_slot(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: CommandSummary<'_>,
    ) -> Verdict {
        // Put the advice in the log, because client libraries hide the `CROSSSLOT` reply and expect Redis' exact text.
        let needs_warning = state.mode().proxies() && !cx.topology.are_in_one_group(work.slots);
        if needs_warning && !self.has_warned_crossslot.replace(true) {
            tracing::warn!(
                "a client gets CROSSSLOT because its keys are in several groups: give them the same {{tag}}, \
                 or run `sunstar ctl gather` (docs/transactions.md)"
            );
        }
        cx.reject(state, command, CROSS_SLOT)
    }

    /// Routes a command and starts it, unless it must wait for the commands in flight or is rejected.
    pub(crate) fn admit_and_begin_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: OwnedCommand,
    ) -> Verdict {
        match self.admit(cx, state, command, work.summary()) {
            Ok(plan) => self.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work),
            Err(status) => status,
        }
    }

    /// Starts a command or transaction on its planned route. Its result becomes a reply of this `shape`.
    ///
    /// # Panics
    /// If the route needs no call, or needs the command itself, as waits at the gateway and keyspace scans do.
    pub(crate) fn begin_planned_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        shape: ReplyShape,
        plan: Plan,
        work: OwnedCommand,
    ) -> Verdict {
        let (slot, shared) = (work.slots[0], &self.txn_context);
        match plan.route {
            Route::OneGroup(OneGroupCallKind::Plain) => {
                let ticket = cx.submit_call(slot, work.to_call(), work.is_read());
                cx.mark_call_in_flight(state, command, plan, shape, ticket)
            }
            Route::LockedBatch => {
                let pending = state.begin_call(command, plan.access, shape, cx.now);
                state.enqueue(pending, true, slot, None, |calls| work.to_call().write_to(calls))
            }
            Route::OneGroup(OneGroupCallKind::MultiSlot { .. }) | Route::SplitBySlot => {
                let mut steps = cx.new_steps(state.mode(), 0);
                let job = Box::new(MultiSlotJob::begin(plan, shape, work, &mut steps));
                self.begin_job(cx, state, command, plan.effective_access(), job, steps.requests)
            }
            Route::OneGroup(OneGroupCallKind::Optimistic { .. })
            | Route::CheckedMultiGroupRead(ReadConsistencyCheck::KeysUnchanged)
            | Route::Commit => {
                let mut steps = cx.new_steps(state.mode(), 0);
                let job = AtomicCommandJob::begin(shared.clone(), plan, shape, work, &mut steps);
                let access = plan.effective_access();
                let status =
                    self.begin_job(cx, state, command, access, Box::new(job), steps.requests);
                if plan.shares_pipeline_commit() {
                    state.batch.mark_shared_commit(plan.commit_sharing);
                }
                status
            }
            Route::Blocking(BlockingWaitLocation::OneGroup { allows_cross_group_wait }) => {
                submit_blocking(cx, state, command, slot, allows_cross_group_wait, &work.to_call())
            }
            Route::Local
            | Route::CrossSlot
            | Route::OneGroup(OneGroupCallKind::Glance)
            | Route::CheckedMultiGroupRead(_)
            | Route::Blocking(BlockingWaitLocation::Gateway) => {
                unreachable!("{command:?} cannot begin as work: {plan:?}")
            }
        }
    }
}
