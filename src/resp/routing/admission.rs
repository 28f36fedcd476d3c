//! Asks the planner for a command's route and the burst for a place, and starts the route.

use sunstar_commands::Command;

use super::atomic::Atomic;
use super::divided::Divided;
use super::state::Router;
use crate::blocking::block;
use crate::connection::{Connection, Shape};
use crate::context::Context;
use crate::plan::{Call, Line, Outline, Plan, Route, Situation, Traits, Validation, Work, plan};
use crate::protocol::{CROSS_SLOT, Verdict};

impl Router {
    /// Plans work, and lets it join its connection's burst. The caller then has to begin the work.
    ///
    /// # Errors
    /// [`Verdict::Wait`] if the work must wait for the next burst; [`Verdict::Rejected`] if `command` has got an error.
    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(crate) fn admit(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: Outline<'_>,
    ) -> Result<Plan, Verdict> {
        if !state.mode().forwards()
            && !work.has(Traits::KEYLESS)
            && work.has_one_slot()
            && let Some(moved) = work.slots.first().and_then(|&it| cx.moved(state, it, work.way()))
        {
            return Err(cx.reject(state, command, &moved));
        }
        let plan = self.plan(cx, state, work);
        if plan.route == Route::CrossSlot {
            return Err(self.refuse(cx, state, command, work));
        }
        let plan = state.admit(plan, work.traits).ok_or(Verdict::Wait)?;
        if plan.reports_reads
            && let Some(tracking) = &mut state.tracking
        {
            tracking.script.get_or_insert_default();
        }
        Ok(plan)
    }

    #[expect(clippy::inline_always, reason = "a plain command then keeps its plan in registers")]
    #[inline(always)]
    pub(super) fn plan(&self, cx: &Context, state: &Connection, work: Outline<'_>) -> Plan {
        let is_releasing = work.has(Traits::ANY_KEYS) && self.merger.is_releasing(work.slots);
        plan(work, Situation { is_releasing, ..self.situation(cx, state) })
    }

    #[inline]
    pub(crate) fn situation<'a>(&self, cx: &'a Context, state: &Connection) -> Situation<'a> {
        Situation {
            view: &cx.view,
            has_one_owner: cx.has_one_owner,
            outages: &cx.outages,
            rules: cx.rules,
            policy: self.policy,
            mode: state.mode(),
            call_max: cx.calls.core.call_max(),
            company: state.burst.company(),
            is_caching: state.tracking.is_some(),
            wants_reads: state.tracking.as_ref().is_some_and(|it| it.wants_reads()),
            knows_across: self.coordination.knows_across.get(),
            is_releasing: false,
        }
    }

    #[cold]
    fn refuse(
        &self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: Outline<'_>,
    ) -> Verdict {
        // Libraries hide the reply, and expect Redis' words, so the remedy goes to the log.
        if state.mode().forwards()
            && !cx.view.is_one_group(work.slots)
            && !self.has_warned.replace(true)
        {
            tracing::warn!(
                "a client gets CROSSSLOT because its keys are in several groups: give them the same {{tag}}, \
                 or run `sunstar ctl gather` (docs/transactions.md)"
            );
        }
        cx.reject(state, command, CROSS_SLOT)
    }

    /// Admits a command's work, and begins it.
    pub(crate) fn execute(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        work: Work,
    ) -> Verdict {
        match self.admit(cx, state, command, work.outline()) {
            Ok(plan) => self.begin(cx, state, command, Shape::Reply, plan, work),
            Err(verdict) => verdict,
        }
    }

    /// Begins work that was admitted. Its outcome becomes a reply of this `shape`.
    ///
    /// # Panics
    /// If the route needs no call, or needs the command itself, as a wait at the gateway, a census and a survey do.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        shape: Shape,
        plan: Plan,
        work: Work,
    ) -> Verdict {
        let (slot, shared) = (work.slots[0], &self.coordination);
        match plan.route {
            Route::OneGroup(Call::Plain) => {
                let ticket = cx.submit_call(slot, work.whole(), work.reads());
                cx.begin_plain(state, command, plan, shape, ticket)
            }
            Route::LockedBatch => {
                let pending = state.begin_call(command, plan.reach, shape, cx.now);
                state.enqueue(pending, true, slot, None, |calls| work.whole().write_to(calls))
            }
            Route::OneGroup(Call::Across { .. }) | Route::Split => {
                let mut steps = cx.steps(state.mode(), 0);
                let job = Divided::begin(shared.clone(), plan, shape, work, &mut steps);
                self.send_requests(cx, state, command, plan.footprint(), job, steps.requests)
            }
            Route::OneGroup(Call::Tentative { .. })
            | Route::ValidatedRead(Validation::Stamps)
            | Route::Commit => {
                let mut steps = cx.steps(state.mode(), 0);
                let job = Atomic::begin(shared.clone(), plan, shape, work, &mut steps);
                let requests = steps.requests;
                let verdict =
                    self.send_requests(cx, state, command, plan.footprint(), job, requests);
                if plan.is_pipelined() {
                    state.burst.note_merged(plan.sharing);
                }
                verdict
            }
            Route::Wait(Line::OneGroup { may_part }) => {
                block(cx, state, command, slot, may_part, &work.whole())
            }
            Route::Local
            | Route::CrossSlot
            | Route::ValidatedRead(_)
            | Route::Wait(Line::Gateway) => {
                unreachable!("{command:?} cannot begin as work: {plan:?}")
            }
        }
    }
}
