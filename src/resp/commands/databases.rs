//! `SELECT` and `SWAPDB`. A connection's database travels with each of its calls (`base::scope`).

use sunstar_base::Slot;
use sunstar_base::call::call_of;
use sunstar_base::scope::{database_of, databases_to_swap};
use sunstar_client::Reply;

use crate::connection::Connection;
use crate::gateway::Gateway;
use crate::plan::{CrossGroupPolicy, ExecReply, StepId, Steps};
use crate::protocol::{
    Args, BAD_REPLY, CallResult, Failure, Handled, PartialExecution, StepResult,
};
use crate::routing::MultiStepJob;

pub(super) fn select(_: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    state.client_modes.database = database_of(args.at(1))?;
    Ok(state.reply_ok())
}

/// `SWAPDB` applies to the whole cluster, even for a cluster client. If not atomic, it swaps one slot range at a time.
pub(super) fn swap_db(gateway: &mut Gateway, state: &mut Connection, args: Args<'_>) -> Handled {
    databases_to_swap(args.at(1), args.at(2))?;
    // If cross-group commands are disabled, add `ACROSS`, so that the group refuses the swap unless it owns all slots.
    let is_strict = gateway.router.policy.cross_group == CrossGroupPolicy::Refuse;
    let words = [b"SWAPSLOTS", args.at(1), args.at(2)];
    let call = call_of(is_strict.then_some(&b"ACROSS"[..]).into_iter().chain(words));
    let job = SwapDbJob { encoded_command: call.clone() };
    Ok(gateway.router.begin_keyspace_command(&mut gateway.cx, state, args, job, |steps| {
        steps.queue_call(StepId { slot: Slot::default(), tag: 0 }, call, false);
    }))
}

#[derive(Debug)]
struct SwapDbJob {
    encoded_command: Vec<u8>,
}

impl MultiStepJob for SwapDbJob {
    fn take(&mut self, step: StepId, outcome: CallResult, steps: &mut Steps<'_>) -> StepResult {
        let partial = |failure| {
            Failure::partly_executed(PartialExecution::DbsSwappedBelowSlot(step.slot), failure)
        };
        let reply =
            if step.slot == Slot::default() { outcome? } else { outcome.map_err(partial)? };
        let Some(Reply::Integer(next)) = Reply::read(&reply) else { return Err(BAD_REPLY) };
        if let Some(slot) = u16::try_from(next).ok().and_then(Slot::new) {
            steps.queue_call(StepId { slot, ..step }, self.encoded_command.clone(), false);
        }
        Ok(())
    }

    fn finish(&mut self, _: &mut Connection) -> Option<ExecReply> {
        Some(ExecReply::ok())
    }
}
