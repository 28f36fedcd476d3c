//! Scripts that one group is expected to run by itself, as nearly all are.
//!
//! ```text
//! EVAL ─▶ one call `CROSS LOCAL` ─▶ committed ─▶ its reply, like that of any call
//!                                └─ anything else ─▶ the script becomes an `AtomicJob` that has sent this call
//! ```
//!
//! A multi-step command costs more to set up than a short script costs to run. So until the outcome shows that one is
//! needed, only the inputs for creating it are kept (`local_scripts`).

use std::rc::Rc;

use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, Time};
use sunstar_client::Outcome;
use sunstar_commands::{Command, Id};
use sunstar_txn::Answer;

use super::atomic::AtomicJob;
use super::local_scripts::{ScriptEntry, SentScript};
use super::state::{Router, RunningJob};
use crate::connection::{Connection, Pending, ReplyShape};
use crate::context::{Context, build_call};
use crate::plan::{
    AccessMode, CallKind, CommandSummary, OwnedCommand, Plan, Route, ScriptSource, Step, Traits,
    is_one_slot,
};
use crate::protocol::{Args, Verdict};

/// A command such as `EVAL`, with the script source that it names and its remaining arguments.
pub(crate) struct ScriptCall<'a> {
    pub(crate) command: &'static Command,
    pub(crate) source: Option<Rc<ScriptSource>>,
    pub(crate) args: Args<'a>,
}

impl Router {
    /// Plans and starts the script call made of `calls.buffer` and `args`. `source`: the script that the call names by
    /// hash.
    pub(crate) fn run_script(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        ScriptCall { command, source, args }: ScriptCall<'_>,
        slots: &[Slot],
        traits: Traits,
    ) -> Verdict {
        let size = cx.calls.buffer.len() + args.size() + source.as_ref().map_or(0, |it| it.bytes());
        let traits = traits | Traits::INDIVISIBLE | Traits::from_size(slots.len(), size);
        let plan = match self.admit(cx, state, command, CommandSummary { slots, traits, size }) {
            Ok(plan) => plan,
            Err(status) => return status,
        };
        let is_short = !plan.is_exclusive && !args.is_long_command();
        match plan.route {
            Route::OneGroup(CallKind::Plain) if is_short => {
                if let Some(source) = &source {
                    cx.calls.buffer.splice(..0, source.hash_prefix().iter().copied());
                }
                let ticket = cx.submit_buffered_call(slots[0], args, plan.access.mode);
                if let (Ok(ticket), Some(source)) = (&ticket, &source) {
                    cx.attach_script_source(*ticket, source);
                }
                cx.mark_call_in_flight(state, command, plan, ReplyShape::Raw, ticket)
            }
            // This fast path excludes `CLIENT TRACKING` clients and commands that first fetched data: both need a full job.
            Route::OneGroup(CallKind::Optimistic { .. })
                if is_short && state.tracking.is_none() && state.prefetch.is_none() =>
            {
                self.send_optimistic(cx, state, ScriptCall { command, source, args }, plan, slots)
            }
            _ => {
                let call = build_call(cx.calls.buffer.clone(), args);
                let work = OwnedCommand::from_call(call, slots.to_vec(), traits)
                    .with_script_source(source);
                self.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work)
            }
        }
    }

    fn send_optimistic(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        ScriptCall { command, source, args }: ScriptCall<'_>,
        plan: Plan,
        slots: &[Slot],
    ) -> Verdict {
        let (tag, slot, mode) =
            (self.single_group_scripts.allocate_entry(), slots[0], plan.access.mode);
        let entry = &mut self.single_group_scripts.entries[tag as usize];
        entry.slots.clear();
        entry.slots.extend_from_slice(slots);
        let call = &mut entry.call;
        call.clear();
        call.extend_from_slice(source.as_ref().map_or(&[], |it| it.hash_prefix()));
        call.extend_from_slice(&self.single_group_scripts.call_prefix);
        let is_across = !is_one_slot(&entry.slots);
        Scope { is_across, ..Scope::default() }.write(call);
        let call_offset = call.len();
        call.extend_from_slice(&cx.calls.buffer);
        args.iter_from(0).for_each(|argument| push_argument(call, argument));
        let submitted = cx.submit_short_call(slot, call, mode == AccessMode::Read);
        let ticket = submitted.expect("the call is not long enough to be staged");
        if let Some(source) = &source {
            cx.attach_script_source(ticket, source);
        }

        let (job_id, step) = (self.next_job_id, Step { slot, tag });
        self.next_job_id += 1;
        let pending =
            state.begin_call(command, plan.access, ReplyShape::JobStep { job_id, step }, cx.now);
        cx.put_in_flight(ticket, Pending { access: mode.on_slot(slot), ..pending });
        entry.sent_script = Some(SentScript {
            job_id,
            source,
            call_offset,
            plan,
            redis_mode: state.mode(),
            database: state.modes.database,
            in_flight_at_start: state.batch.used_slots.len(),
        });
        Verdict::InFlight
    }

    /// If a script committed within one group, unwraps its reply so that it is handled like an ordinary command's.
    #[inline]
    pub(crate) fn maybe_end_script(&mut self, pending: &mut Pending, outcome: &mut Outcome<'_>) {
        if let ReplyShape::JobStep { job_id, step } = pending.shape
            && let Some(ScriptEntry { sent_script: Some(SentScript { plan, .. }), .. }) =
                self.single_group_scripts.find(job_id, step)
            && let Outcome::Applied(applied) = outcome
            && let Some(Answer::Committed(_, reply)) = Answer::read(applied.value)
        {
            applied.value = reply;
            (pending.shape, pending.access) = (ReplyShape::Raw, plan.access);
            self.single_group_scripts.free_entry(step.tag);
        }
    }

    /// Whether a command that started by `time` is still in flight, and may run a cross-group script now or later.
    pub(crate) fn has_script_started_by(&self, cx: &Context, time: Time) -> bool {
        let unanswered = self.running_jobs.values().filter(|it| !it.is_answered);
        // A script on the fast path is not in `running_jobs` yet, so look for its call too.
        let steps = cx.calls.pending.iter().flatten();
        let steps = steps.filter(|it| matches!(it.shape, ReplyShape::JobStep { .. }));
        unanswered.map(|it| &it.client_command).chain(steps).any(|it| {
            it.start <= time
                && (it.command.runs_script() || matches!(it.command.id, Id::EXEC | Id::ONCE))
        })
    }

    /// Creates the job that continues a script across groups, after its attempt in a single group did not commit.
    pub(super) fn script_to_job(
        &mut self,
        number: u64,
        step: Step,
        pending: Pending,
    ) -> Option<RunningJob> {
        let ScriptEntry { sent_script, mut call, slots } =
            std::mem::take(self.single_group_scripts.find(number, step)?);
        self.single_group_scripts.free_entry(step.tag);
        let sent = sent_script?;
        let SentScript { source, plan, .. } = sent;
        call.drain(..sent.call_offset);
        let traits = Traits::ANY_KEYS | Traits::READS.only_if(plan.access.mode == AccessMode::Read);
        let work = OwnedCommand::from_call(call.into(), slots, traits).with_script_source(source);
        let job = AtomicJob::from_sent_call(self.coordination.clone(), plan, ReplyShape::Raw, work);
        Some(RunningJob {
            redis_mode: sent.redis_mode,
            database: sent.database,
            pending_steps: 1,
            is_answered: false,
            in_flight_at_start: sent.in_flight_at_start,
            ..RunningJob::new(job, pending)
        })
    }
}
