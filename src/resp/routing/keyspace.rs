//! Starts the commands on the whole keyspace. Each supplies a job that processes one slot range at a time.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;

use super::consistent_scan::ConsistentScan;
use super::glance::Glance;
use super::keyed::{admit_to_fast_path, fits_fast_path};
use super::lock_aware_scan::LockAwareScan;
use super::state::{MultiStepJob, Router};
use crate::connection::{Connection, ReplyShape};
use crate::context::{Context, build_call};
use crate::plan::{
    OneGroupCallKind, OwnedCommand, ReadConsistencyCheck, Route, Steps, Traits, plan_slot_walk,
};
use crate::protocol::{Args, Verdict};

impl Router {
    /// Starts the current keyspace command. `job` iterates over the slot ranges, and `start` submits its first steps.
    pub(crate) fn begin_keyspace_command(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
        mut job: impl MultiStepJob + 'static,
        start: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let (command, database) = (state.command(), state.client_modes.database);
        let traits = Traits::from_command(command, args) | Traits::KEYLESS;
        // Always record the commit decision in slot 0. With different slots, two commands that lock the whole keyspace
        // could each lock the slot that the other needs in order to commit.
        let call = build_call(keyspace_call_header(database), args);
        let mut work = OwnedCommand::from_call(call, vec![Slot::default()], traits);
        let plan = match self.admit(cx, state, command, work.summary()) {
            Ok(plan) => plan,
            Err(status) => return status,
        };
        if fits_fast_path(cx, state, plan) {
            return admit_to_fast_path(cx, state, command, plan);
        }
        let glances = plan.route == Route::OneGroup(OneGroupCallKind::Glance);
        let walk = if glances {
            plan_slot_walk(work.summary(), self.plan_context(cx, state))
        } else {
            plan
        };
        let mut steps = cx.new_steps(state.mode(), database);
        let mut job: Box<dyn MultiStepJob> = match walk.route {
            Route::SplitBySlot => {
                start(&mut steps);
                Box::new(job)
            }
            Route::CheckedMultiGroupRead(ReadConsistencyCheck::WaitForLocks) => {
                start(&mut steps);
                Box::new(LockAwareScan::wrap_started_scan(job, &mut steps))
            }
            Route::CheckedMultiGroupRead(_) => {
                work.traits.remove(Traits::WALKS);
                let repeat = (self.plan_command_route(cx, state, work.summary()), work);
                let mut first_reads = cx.new_steps(state.mode(), database);
                start(&mut first_reads);
                job.read_ahead(&mut first_reads);
                let scan = LockAwareScan::new(job, first_reads);
                Box::new(ConsistentScan::begin(self.txn_context.clone(), scan, repeat, &mut steps))
            }
            _ => {
                return self.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work);
            }
        };
        if glances {
            job = Box::new(Glance::begin(job, args, &mut steps));
        }
        self.begin_job(cx, state, command, plan.effective_access(), job, steps.requests)
    }
}

/// Returns the request prefix that makes a command apply to the whole keyspace of `database`.
pub(crate) fn keyspace_call_header(database: u8) -> Vec<u8> {
    Scope::of(database).call_of(["KEYSPACE"])
}
