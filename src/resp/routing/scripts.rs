//! Scripts that one group is expected to run by itself, as nearly all are.
//!
//! ```text
//! EVAL ─▶ one call `CROSS LOCAL` ─▶ committed ─▶ its reply, like that of any call
//!                                └─ anything else ─▶ the script becomes an `AtomicCommandJob` that has sent this call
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

use super::atomic::AtomicCommandJob;
use super::local_scripts::{ScriptEntry, SentScript};
use super::state::{Router, RunningJob};
use crate::connection::{Connection, Pending, ReplyShape};
use crate::context::{Context, build_call};
use crate::plan::{
    AccessMode, CommandSummary, OneGroupCallKind, OwnedCommand, Plan, Route, ScriptSource, StepId,
    Traits, is_one_slot,
};
use crate::protocol::{Args, Verdict};

/// A command such as `EVAL`, with the script source that it names and its remaining arguments.
pub(crate) struct ScriptCall<'a> {
    pub(crate) command: &'static Command,
    pub(crate) source: Option<Rc<ScriptSource>>,
    pub(crate) args: Args<'a>,
}

impl Router {
    /// Plans and starts the script call made of `calls.head_buffer` and `args`. The call names `source` by hash.
    pub(crate) fn run_script(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        ScriptCall { command, source, args }: ScriptCall<'_>,
        slots: &[Slot],
        traits: Traits,
    ) -> Verdict {
        let size = cx.calls.head_buffer.len()
            + args.encoded_size()
            + source.as_ref().map_or(0, |it| it.encoded_size());
        let traits = traits | Traits::INDIVISIBLE | Traits::bulky_if_over_limit(slots.len(), size);
        let plan = match self.admit(cx, state, command, CommandSummary { slots, traits, size }) {
            Ok(plan) => plan,
            Err(status) => return status,
        };
        let is_short = !plan.is_exclusive && !args.is_long_command();
        match plan.route {
            Route::OneGroup(OneGroupCallKind::Plain) if is_short => {
                if let Some(source) = &source {
                    cx.calls.head_buffer.splice(..0, source.reference_header().iter().copied());
                }
                let ticket = cx.submit_buffered_call(slots[0], args, plan.access.mode);
                if let (Ok(ticket), Some(source)) = (&ticket, &source) {
                    cx.attach_script_source(*ticket, source);
                }
                cx.mark_call_in_flight(state, command, plan, ReplyShape::Raw, ticket)
            }
            // Send the script directly, unless `CLIENT TRACKING` or data fetched beforehand needs the general path.
            Route::OneGroup(OneGroupCallKind::Optimistic { .. })
                if is_short && state.tracking.is_none() && state.prefetched_data.is_none() =>
            {
                self.try_in_single_group(
                    cx,
                    state,
                    ScriptCall { command, source, args },
                    plan,
                    slots,
                )
            }
            _ => {
                let call = build_call(cx.calls.head_buffer.clone(), args);
                let work = OwnedCommand::from_call(call, slots.to_vec(), traits)
                    .with_script_source(source);
                self.begin_planned_command(cx, state, command, ReplyShape::Raw, plan, work)
            }
        }
    }

    fn try_in_single_group(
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
        entry.declared_key_slots.clear();
        entry.declared_key_slots.extend_from_slice(slots);
        let call = &mut entry.encoded_request;
        call.clear();
        call.extend_from_slice(source.as_ref().map_or(&[], |it| it.reference_header()));
        call.extend_from_slice(&self.single_group_scripts.single_group_only_prefix);
        let is_across = !is_one_slot(&entry.declared_key_slots);
        Scope { is_across, ..Scope::default() }.write(call);
        let prefix_length = call.len();
        call.extend_from_slice(&cx.calls.head_buffer);
        args.iter_from(0).for_each(|argument| push_argument(call, argument));
        let submitted = cx.submit_short_call(slot, call, mode == AccessMode::Read);
        let ticket = submitted.expect("the call is not long enough to be staged");
        if let Some(source) = &source {
            cx.attach_script_source(ticket, source);
        }

        let (job_id, step_id) = (self.next_job_id, StepId { slot, tag });
        self.next_job_id += 1;
        let pending =
            state.begin_call(command, plan.access, ReplyShape::JobStep { job_id, step_id }, cx.now);
        cx.put_in_flight(ticket, Pending { access: mode.on_slot(slot), ..pending });
        entry.sent_script = Some(SentScript {
            job_id,
            source,
            prefix_length,
            plan,
            listener_mode: state.mode(),
            database: state.client_modes.database,
            commands_in_flight_at_start: state.batch.used_slots.len(),
        });
        Verdict::InFlight
    }

    /// If a script committed within one group, unwraps its reply so that it is handled like an ordinary command's.
    #[inline]
    pub(crate) fn maybe_end_script(&mut self, pending: &mut Pending, outcome: &mut Outcome<'_>) {
        if let ReplyShape::JobStep { job_id, step_id } = pending.reply_shape
            && let Some(ScriptEntry { sent_script: Some(SentScript { plan, .. }), .. }) =
                self.single_group_scripts.find(job_id, step_id)
            && let Outcome::Applied(applied) = outcome
            && let Some(Answer::Committed(_, reply)) = Answer::read(applied.value)
        {
            applied.value = reply;
            (pending.reply_shape, pending.access) = (ReplyShape::Raw, plan.access);
            self.single_group_scripts.free_entry(step_id.tag);
        }
    }

    /// Whether a command that started by `time` is still in flight, and may run a cross-group script now or later.
    pub(crate) fn has_script_started_by(&self, cx: &Context, time: Time) -> bool {
        let unanswered = self.multi_step_jobs.values().filter(|it| !it.is_answered);
        // A script that was sent straight to one group is not in `multi_step_jobs`, so search the requests in flight too.
        let steps = cx.calls.pending_by_ticket.iter().flatten();
        let steps = steps.filter(|it| matches!(it.reply_shape, ReplyShape::JobStep { .. }));
        let commands = unanswered.map(|it| &it.client_command).chain(steps);
        let mut started = commands.filter(|it| it.start <= time).map(|it| it.command);
        started.any(|it| it.runs_script() || matches!(it.id, Id::EXEC | Id::ONCE))
    }

    /// Creates the job that continues a script across groups, after its attempt in a single group did not commit.
    pub(super) fn new_cross_group_script_job(
        &mut self,
        number: u64,
        step: StepId,
        pending: Pending,
    ) -> Option<RunningJob> {
        let ScriptEntry { sent_script, mut encoded_request, declared_key_slots } =
            std::mem::take(self.single_group_scripts.find(number, step)?);
        self.single_group_scripts.free_entry(step.tag);
        let sent = sent_script?;
        let SentScript { source, plan, .. } = sent;
        encoded_request.drain(..sent.prefix_length);
        let traits = Traits::ANY_KEYS | Traits::READS.only_if(plan.access.mode == AccessMode::Read);
        let work = OwnedCommand::from_call(encoded_request.into(), declared_key_slots, traits)
            .with_script_source(source);
        let shared = self.txn_context.clone();
        let job = AtomicCommandJob::from_sent_call(shared, plan, ReplyShape::Raw, work);
        Some(RunningJob {
            listener_mode: sent.listener_mode,
            database: sent.database,
            pending_steps: 1,
            is_answered: false,
            commands_in_flight_at_start: sent.commands_in_flight_at_start,
            ..RunningJob::new(Box::new(job), pending)
        })
    }
}
