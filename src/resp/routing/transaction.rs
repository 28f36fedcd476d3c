//! Sends the commands of a transaction that have keys.

use sunstar_base::Slot;

use sunstar_commands::Command;

use super::state::Router;
use crate::connection::{Connection, Shape};
use crate::context::Context;
use crate::plan::{Reach, Route, Way, Work, exec_call};
use crate::protocol::{CROSS_SLOT, Rope, Verdict};

impl Router {
    /// Decides where a transaction goes: nowhere if it needs no group.
    pub(crate) fn route(
        &self,
        cx: &Context,
        state: &mut Connection,
        mut work: Work,
    ) -> Result<Option<Route>, String> {
        work.slots.extend(work.watched.iter().map(|watched| Slot::of_key(&watched.key)));
        let slot = match work.slots.first() {
            Some(&slot) => slot,
            None if work.calls.is_empty() => return Ok(None),
            None => cx.any_slot(state.mode()),
        };
        if work.is_wide
            || state.burst.is_merged()
            || work.may_divert && self.spreads_scripts(cx, state)
        {
            work.slots.extend(work.slots.is_empty().then_some(slot));
        } else if work.slots.iter().all(|&other| other == slot) {
            let moved = work.slots.first().and_then(|&slot| cx.moved(state, slot, Way::Write));
            let mut call = Rope::from([work.sources.head(), exec_call(&work.watched)].concat());
            call.append(&work.calls);
            return moved.map_or(Ok(Some(Route::Slot(slot, call))), Err);
        }
        if !state.mode().forwards() {
            return Err(CROSS_SLOT.to_owned());
        }
        let spread =
            self.plan(cx, state, Work { is_transaction: true, ..work }).ok_or(CROSS_SLOT)?;
        Ok(Some(Route::Spread(Box::new(spread))))
    }

    /// What a transaction that goes this way may share a burst with.
    pub(crate) fn reach_of(cx: &Context, route: &Route) -> Reach {
        match route {
            Route::Slot(_, call) if cx.is_staged(call.len()) => Way::Node.into(),
            Route::Slot(slot, _) => Way::Write.at(*slot),
            Route::Spread(spread) => spread.reach,
        }
    }

    pub(crate) fn send_calls(
        &mut self,
        cx: &mut Context,
        state: &mut Connection,
        command: &'static Command,
        route: Route,
        shape: Shape,
    ) -> Verdict {
        match route {
            Route::Slot(slot, call)
                if shape == Shape::Transaction
                    && state.burst.defers(Way::Write.at(slot))
                    && !cx.is_staged(call.len()) =>
            {
                let pending = state.begin_call(command, (Way::Write.at(slot), shape), cx.now);
                state.defer(pending, (slot, None), |calls| call.write_to(calls))
            }
            Route::Slot(slot, call) => {
                let is_staged = cx.is_staged(call.len());
                let ticket = cx.submit_call(slot, call, false);
                let verdict =
                    cx.begin_submitted(state, command, (Way::Write.at(slot), shape), ticket);
                if is_staged {
                    state.keep_alone();
                }
                verdict
            }
            Route::Spread(mut spread) => {
                spread.is_queued = shape == Shape::Queued;
                self.send_spread(cx, state, command, *spread)
            }
        }
    }
}
