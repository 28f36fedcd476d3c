//! Scripts that one group is expected to run by itself, as nearly all are.
//!
//! ```text
//! EVAL ─▶ one call `CROSS LOCAL` ─▶ committed ─▶ its reply, like that of any call
//!                                └─ anything else ─▶ the script becomes an `Atomic` that has sent this call
//! ```
//!
//! A multi-step command costs more to set up than a short script costs to run. So until the outcome shows that one is
//! needed, only what it would be made from is kept (`script_places`).

use std::rc::Rc;

use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;
use sunstar_base::{Slot, Time};
use sunstar_client::Outcome;
use sunstar_commands::{Command, Id};
use sunstar_txn::Answer;

use super::atomic::Atomic;
use super::script_places::{Place, Sent};
use super::state::{InFlight, Router};
use crate::connection::{Connection, Pending, Shape};
use crate::context::{Context, rope_of};
use crate::plan::{Call, Outline, Plan, Route, Source, Step, Traits, Way, Work, is_one_slot};
use crate::protocol::{Args, Verdict};

/// A command such as `EVAL`, with the script source that it names and its remaining arguments.
pub(crate) struct ScriptCall<'a> {
    pub(crate) command: &'static Command,
    pub(crate) source: Option<Rc<Source>>,
    pub(crate) args: Args<'a>,
}

impl Router {
    /// Plans and begins the script whose call is the submitter's buffer and `args`. `source`: the one that the call names.
    pub(crate) fn run_script(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        ScriptCall { command, source, args }: ScriptCall<'_>,
        slots: &[Slot],
        traits: Traits,
    ) -> Verdict {
        let size = cx.calls.buffer.len() + args.size() + source.as_ref().map_or(0, |it| it.bytes());
        let traits = traits | Traits::INDIVISIBLE | Traits::of_bulk(slots.len(), size);
        let plan = match self.admit(cx, state, command, Outline { slots, traits, size }) {
            Ok(plan) => plan,
            Err(verdict) => return verdict,
        };
        let is_short = !plan.is_exclusive && !args.is_long();
        match plan.route {
            Route::OneGroup(Call::Plain) if is_short => {
                if let Some(source) = &source {
                    cx.calls.buffer.splice(..0, source.named_head().iter().copied());
                }
                let ticket = cx.submit_buffer(slots[0], args, plan.reach.way);
                if let (Ok(ticket), Some(source)) = (&ticket, &source) {
                    cx.lend(*ticket, source);
                }
                cx.begin_plain(state, command, plan, Shape::Reply, ticket)
            }
            // A caching client's barrier and a prefetch need a multi-step command, so they cannot take this short cut.
            Route::OneGroup(Call::Tentative { .. })
                if is_short && state.tracking.is_none() && state.prefetch.is_none() =>
            {
                self.send_tentative(cx, state, ScriptCall { command, source, args }, plan, slots)
            }
            _ => {
                let call = rope_of(cx.calls.buffer.clone(), args);
                let work = Work::command(call, slots.to_vec(), traits).with_source(source);
                self.begin(cx, state, command, Shape::Reply, plan, work)
            }
        }
    }

    fn send_tentative(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        ScriptCall { command, source, args }: ScriptCall<'_>,
        plan: Plan,
        slots: &[Slot],
    ) -> Verdict {
        let (part, slot, way) = (self.local_scripts.reserve(), slots[0], plan.reach.way);
        let place = &mut self.local_scripts.places[part as usize];
        place.slots.clear();
        place.slots.extend_from_slice(slots);
        let call = &mut place.call;
        call.clear();
        call.extend_from_slice(source.as_ref().map_or(&[], |it| it.named_head()));
        call.extend_from_slice(&self.local_scripts.head);
        let is_across = !is_one_slot(&place.slots);
        Scope { is_across, ..Scope::default() }.write(call);
        let start = call.len();
        call.extend_from_slice(&cx.calls.buffer);
        args.from(0).for_each(|argument| push_argument(call, argument));
        let native = sunstar_client::Command::CallSlot { slot, call, reads: way == Way::Read };
        let ticket =
            cx.submit(native, Some(slot)).expect("the call is not long enough to be staged");
        if let Some(source) = &source {
            cx.lend(ticket, source);
        }

        let (number, step) = (self.begun, Step { slot, part });
        self.begun += 1;
        let pending = state.begin_call(command, plan.reach, Shape::Step { number, step }, cx.now);
        cx.put_in_flight(ticket, Pending { reach: way.on(slot), ..pending });
        place.sent = Some(Sent {
            number,
            source,
            start,
            plan,
            mode: state.mode(),
            database: state.modes.database,
            in_burst: state.burst.reached.len(),
        });
        Verdict::Begun
    }

    /// If the outcome is that of a tentative script that its group has run, makes it the outcome of a plain call.
    #[inline]
    pub(crate) fn maybe_end_script(&mut self, pending: &mut Pending, outcome: &mut Outcome<'_>) {
        if let Shape::Step { number, step } = pending.shape
            && let Some(Place { sent: Some(Sent { plan, .. }), .. }) =
                self.local_scripts.find(number, step)
            && let Outcome::Applied(applied) = outcome
            && let Some(Answer::Committed(_, reply)) = Answer::read(applied.value)
        {
            applied.value = reply;
            (pending.shape, pending.reach) = (Shape::Reply, plan.reach);
            self.local_scripts.release(step.part);
        }
    }

    /// Whether a command that began by `time` is still in flight, and may be running a script across groups or go on to do so.
    pub(crate) fn has_script_from(&self, cx: &Context, time: Time) -> bool {
        let unanswered = self.multi_steps.values().filter(|it| !it.is_answered);
        // A tentative script is no multi-step command yet, but its call is a step.
        let steps = cx.calls.pending.iter().flatten();
        let steps = steps.filter(|it| matches!(it.shape, Shape::Step { .. }));
        unanswered.map(|it| &it.pending).chain(steps).any(|it| {
            it.began <= time
                && (it.command.runs_script() || matches!(it.command.id, Id::EXEC | Id::ONCE))
        })
    }

    /// Turns a tentative script into a multi-step command, after its call has had any outcome but a commit.
    pub(super) fn promote_script(
        &mut self,
        number: u64,
        step: Step,
        pending: Pending,
    ) -> Option<InFlight> {
        let Place { sent, mut call, slots } =
            std::mem::take(self.local_scripts.find(number, step)?);
        self.local_scripts.release(step.part);
        let Sent { source, start, plan, mode, database, in_burst, .. } = sent?;
        call.drain(..start);
        let traits = Traits::ANY_KEYS | Traits::READS.when(plan.reach.way == Way::Read);
        let work = Work::command(call.into(), slots, traits).with_source(source);
        let job = Atomic::sent(self.coordination.clone(), plan, Shape::Reply, work);
        Some(InFlight {
            mode,
            database,
            awaited: 1,
            is_answered: false,
            in_burst,
            ..InFlight::new(job, pending)
        })
    }
}
