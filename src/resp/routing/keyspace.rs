//! Begins the commands on the whole keyspace, which name no keys. Each brings a job that does its work run by run.

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::Scope;
use sunstar_commands::{Flags, Id};

use super::atomic::Atomic;
use super::census::Census;
use super::legacy::Flushing;
use super::state::{MultiStep, Router};
use super::survey::Survey;
use crate::connection::{Connection, Shape};
use crate::context::{Context, rope_of};
use crate::plan::{Route, Steps, Traits, Validation, Work};
use crate::protocol::{Args, Verdict};

impl Router {
    /// Begins the current command. `job` goes through the slots one run after another, and `ask` asks for its first steps.
    pub(crate) fn begin_keyspace(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        args: Args<'_>,
        job: impl MultiStep + 'static,
        ask: impl FnOnce(&mut Steps<'_>),
    ) -> Verdict {
        let (command, database) = (state.called(), state.modes.database);
        let traits = Traits::of(command, args) | Traits::KEYLESS;
        // All such commands have slot 0 as their primary, so none of them locks another's primary.
        let call = rope_of(keyspace_head(database), args);
        let mut work = Work::command(call, vec![Slot::default()], traits);
        let plan = match self.admit(cx, state, command, work.outline()) {
            Ok(plan) => plan,
            Err(verdict) => return verdict,
        };
        let (reach, shared) = (plan.footprint(), self.coordination.clone());
        let mut steps = cx.steps(state.mode(), database);
        match plan.route {
            Route::Split => {
                ask(&mut steps);
                self.send_requests(cx, state, command, reach, job, steps.requests)
            }
            Route::ValidatedRead(Validation::Survey) => {
                ask(&mut steps);
                let survey = Survey::around(job, &mut steps);
                self.send_requests(cx, state, command, reach, survey, steps.requests)
            }
            Route::ValidatedRead(_) => {
                work.traits.remove(Traits::WALKS);
                let repeat = (self.plan(cx, state, work.outline()), work);
                let survey = Survey::new(job, cx.steps(state.mode(), database), ask);
                let is_one_step = command.id == Id::DBSIZE && cx.has_one_owner;
                let census = Census::begin(shared, survey, repeat, is_one_step, &mut steps);
                self.send_requests(cx, state, command, reach, census, steps.requests)
            }
            _ if command.has(Flags::PER_KEY) && !cx.rules.commits_without_limits() => {
                let mut later = cx.steps(state.mode(), database);
                ask(&mut later);
                let atomic = Atomic::begin(shared, plan, Shape::Reply, work, &mut steps);
                let flush = Flushing::new(atomic, job, later.requests);
                self.send_requests(cx, state, command, reach, flush, steps.requests)
            }
            _ => self.begin(cx, state, command, Shape::Reply, plan, work),
        }
    }
}

/// The prefix of the call for a command on the whole keyspace.
pub(crate) fn keyspace_head(database: u8) -> Vec<u8> {
    Scope::of(database).around(&call_of(["KEYSPACE"]))
}
