//! `SELECT` and `SWAPDB`. A connection's database travels with each of its calls (`base::scope`).

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::{database_of, databases_to_swap};
use sunstar_client::Reply;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{Step, Steps, Way};
use crate::protocol::{Args, CROSS_SLOT, Failure, Progress, UNREADABLE, Verdict, write_failure};
use crate::routing::MultiStep;

pub(super) fn select(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match database_of(args.at(1)) {
        Ok(database) => state.modes.database = database,
        Err(error) => return state.fail(error),
    }
    state.ok()
}

/// Swaps in the whole cluster, also without `forward`. Unless that is atomic, one run of a group's slots after another.
pub(super) fn swap(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    let command = state.called().container();
    if let Err(error) = databases_to_swap(args.at(1), args.at(2)) {
        return state.fail(error);
    }
    if gateway.router.is_atomic(state.mode()) {
        return gateway.router.spread_everywhere(&mut gateway.cx, state, args);
    }
    let mut words = vec!["SWAPSLOTS".to_owned(), args.text(1), args.text(2)];
    if gateway.router.is_strict {
        if !gateway.cx.has_one_owner {
            return gateway.cx.reject(state, command, CROSS_SLOT);
        }
        words.insert(0, "ACROSS".to_owned());
    }
    let call = call_of(words);
    gateway.begin_steps(state, Way::Node, Swap { call: call.clone(), error: None }, |steps| {
        steps.send(Step { slot: Slot::default(), part: 0 }, call, false);
    })
}

#[derive(Debug)]
struct Swap {
    call: Vec<u8>,
    error: Option<Failure>,
}

impl MultiStep for Swap {
    fn take(&mut self, step: Step, outcome: Result<Reply, Failure>, steps: &mut Steps<'_>) {
        match outcome {
            Ok(Reply::Integer(next)) => {
                if let Some(slot) = u16::try_from(next).ok().and_then(Slot::new) {
                    steps.send(Step { slot, ..step }, self.call.clone(), false);
                }
            }
            Ok(_) => self.error = Some(UNREADABLE),
            Err(error) if step.slot == Slot::default() => self.error = Some(error),
            Err(error) => {
                self.error = Some(Failure::in_part(Progress::SwappedBelow(step.slot), error));
            }
        }
    }

    fn answer(&self, writer: &mut Writer<'_>) {
        match &self.error {
            Some(error) => write_failure(error, writer),
            None => writer.ok(),
        }
    }
}
