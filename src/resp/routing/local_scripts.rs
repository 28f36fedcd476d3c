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

use sunstar_base::Slot;
use sunstar_base::call::push_argument;
use sunstar_base::scope::Scope;
use sunstar_client::Outcome;
use sunstar_commands::Command;
use sunstar_txn::Answer;

use super::atomic::Atomic;
use super::script_places::{Place, Sent};
use super::state::{InFlight, Router};
use crate::connection::{Connection, Pending, Shape};
use crate::context::Context;
use crate::plan::{Source, Spread, Step, Way, Work};
use crate::protocol::{Args, Verdict};

impl Router {
    /// Sends the script whose call is the submitter's buffer and `args`, if it is short, and goes to one group with the
    /// rest of its burst. `slots` has at least one. `None`: it is to be [spread](Self::spread).
    pub(crate) fn maybe_send_script(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        (command, way, source): (&'static Command, Way, Option<&Rc<Source>>),
        slots: impl Iterator<Item = Slot>,
        args: Args<'_>,
    ) -> Option<Verdict> {
        let size = cx.calls.buffer.len() + args.size() + source.map_or(0, |it| it.bytes());
        if state.tracking.is_some() || state.prefetch.is_some() || args.is_long() {
            return None;
        }
        let part = self.local_scripts.reserve();
        let mut own = std::mem::take(&mut self.local_scripts.places[part as usize].slots);
        own.clear();
        own.extend(slots);
        let outline =
            Work { slots: own, reads: way == Way::Read, may_divert: true, ..Work::default() };
        let (slot, mode) = (outline.slots[0], state.mode());
        let is_plain = !(outline.needs_pacing_with(size) || cx.is_staged(outline.size() + size))
            && self.may_chain(cx, mode, &outline)
            && !self.pipelines(cx, state, &outline)
            && state.takes(way.at(slot));
        let place = &mut self.local_scripts.places[part as usize];
        place.slots = outline.slots;
        if !is_plain {
            self.local_scripts.release(part);
            return None;
        }

        let call = &mut place.call;
        call.clear();
        call.extend_from_slice(source.map_or(&[], |it| it.named_head()));
        call.extend_from_slice(&self.local_scripts.head);
        let is_across = place.slots.iter().any(|&other| other != slot);
        Scope { is_across, ..Scope::default() }.write(call);
        let start = call.len();
        call.extend_from_slice(&cx.calls.buffer);
        args.from(0).for_each(|argument| push_argument(call, argument));
        let native = sunstar_client::Command::CallSlot { slot, call, reads: way == Way::Read };
        let Ok(ticket) = cx.submit(native, Some(slot)) else {
            self.local_scripts.release(part);
            return None;
        };
        if let Some(source) = source {
            cx.lend(ticket, source);
        }

        let (number, step) = (self.begun, Step { slot, part });
        self.begun += 1;
        let pending =
            state.begin_call(command, (way.at(slot), Shape::Step { number, step }), cx.now);
        cx.put_in_flight(ticket, Pending { reach: way.on(slot), ..pending });
        place.sent = Some(Sent {
            number,
            source: source.cloned(),
            start,
            way,
            stops_chain: cx.version.stops_chains(),
            mode,
            database: state.modes.database,
            in_burst: state.burst.reached.len(),
        });
        Some(Verdict::Begun)
    }

    /// If this is the outcome of such a script, and its group has run it: turns both into those of a plain call.
    #[inline]
    pub(crate) fn maybe_end_script(&mut self, pending: &mut Pending, outcome: &mut Outcome<'_>) {
        if let Shape::Step { number, step } = pending.shape
            && self.local_scripts.find(number, step).is_some()
            && let Outcome::Applied(applied) = outcome
            && let Some(Answer::Committed(_, reply)) = Answer::read(applied.value)
        {
            applied.value = reply;
            (pending.shape, pending.reach) = (Shape::Reply, pending.reach.way.at(step.slot));
            self.local_scripts.release(step.part);
            self.is_proven.set(true);
        }
    }

    /// Makes the multi-step command of a script whose call has another outcome.
    pub(super) fn promote_script(
        &mut self,
        (number, step): (u64, Step),
        pending: Pending,
    ) -> Option<InFlight> {
        let Place { sent, mut call, slots } =
            std::mem::take(self.local_scripts.find(number, step)?);
        self.local_scripts.release(step.part);
        let Sent { source, start, way, stops_chain, mode, database, in_burst, .. } = sent?;
        call.drain(..start);
        let work = Work::script(call.into(), slots, way, source);
        let spread =
            Spread { is_local: true, stops_chain, ..self.atomic_plan(work, way.at(step.slot)) };
        let job = Box::new(Atomic::sent(self.coordination.clone(), spread));
        Some(InFlight { job, pending, mode, database, awaited: 1, is_answered: false, in_burst })
    }
}
