//! `SELECT` and `SWAPDB`. A connection's database travels with each of its calls (`base::scope`).

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::{database_of, databases_to_swap};
use sunstar_client::Reply;
use sunstar_wire::resp::Writer;

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{CrossGroup, Step, Steps};
use crate::protocol::{Args, Extent, Failure, UNREADABLE, Verdict, write_failure};
use crate::routing::MultiStep;

pub(super) fn select(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    match database_of(args.at(1)) {
        Ok(database) => state.modes.database = database,
        Err(error) => return state.fail(error),
    }
    state.ok()
}

/// `SWAPDB` swaps in the whole cluster, also for a cluster client. Unless that is atomic, it goes one run of slots at a time.
pub(super) fn swap(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Verdict {
    if let Err(error) = databases_to_swap(args.at(1), args.at(2)) {
        return state.fail(error);
    }
    // `ACROSS` has the group refuse unless it still has all slots.
    let is_strict = gateway.router.policy.cross_group == CrossGroup::Refuse;
    let words = [b"SWAPSLOTS", args.at(1), args.at(2)];
    let call = call_of(is_strict.then_some(&b"ACROSS"[..]).into_iter().chain(words));
    let job = Swap { call: call.clone(), error: None };
    gateway.router.begin_keyspace(&mut gateway.cx, state, args, job, |steps| {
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
                self.error = Some(Failure::in_part(Extent::SwappedBelow(step.slot), error));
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
