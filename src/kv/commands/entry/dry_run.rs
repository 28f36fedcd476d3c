//! Dry-runs a call on an empty keyspace, to predict its per-slot requests before anything is logged.
//!
//! That suits calls such as `MSET`, whose requests depend on no reply. The prediction is only a hint: the primary slot
//! runs the call itself and compares the requests.

use sunstar_base::call::arguments_of;
use sunstar_base::{Rules, Slot};
use sunstar_meter as meter;
use sunstar_store::slots::LogContext;
use sunstar_txn::Keepers;
use sunstar_txn::rehearsal::SlotPayloads;

use crate::api::limits::Limits;
use crate::api::memory_budget::{MemoryBudget, SizeLimit};
use crate::calls::Keyspace;
use crate::calls::keyspace::{CallContext, GroupLogPosition};
use crate::commands::cross::grouped;
use crate::commands::cross::primary::run_call;
use crate::commands::dispatch::run_command;
use crate::state::State;

/// The limits of a keyless dry run, which keep it from blocking its core for more than a few milliseconds.
const DRY_RUN_LIMITS: Limits =
    Limits { work_max: 1_000_000, undo_bytes_max: 1 << 20, ..Limits::STANDARD };
const DRY_RUN_MEMORY_LIMIT: SizeLimit = SizeLimit { bytes_max: 1 << 20, is_hard: true };

/// The arbitrary slot in which the gateway dry-runs a command to predict its requests. Requests for this slot's own
/// keys are missed, which the real run in the primary slot corrects.
const DRY_RUN_SLOT: Slot = Slot::new(0x3fff).expect("below the count");

/// Predicts the requests that a cross-group command sends to each slot, in order of first use. `None` if only running
/// it in the transaction's primary slot can determine them.
///
/// With `delegates`, requests are collected per group, except for the primary's group, and scripts are allowed.
pub fn predict_requests(call: &[u8], delegates: Option<&Keepers>) -> Option<SlotPayloads> {
    let args = arguments_of(call)?;
    let mut state =
        State::new_scratch(LogContext { rules: Rules::NEWEST, ..LogContext::default() });
    let budget = MemoryBudget::new(DRY_RUN_MEMORY_LIMIT, &DRY_RUN_LIMITS, 0, 0);
    let bounds =
        CallContext { log_origin: GroupLogPosition::default(), limits: &DRY_RUN_LIMITS, budget };
    let mut space = Keyspace::for_write(&mut state, run_command, DRY_RUN_SLOT, bounds);
    let remote = space.remote_calls.insert(Box::default());
    (remote.prepare_record_slots, remote.is_dry_run) = (delegates.cloned(), true);
    space.start_work_meter();
    let mut reply = space.new_client_reply(Vec::new());
    let mut run = |space: &mut Keyspace<'_>| run_call(space, &args, &mut reply);
    let is_grouped = delegates.is_some();
    let outcome =
        if is_grouped { grouped::run_step(&mut space, false, run) } else { run(&mut space) };
    let is_limit = outcome.is_err_and(|it| it.is_limit_error());
    // Reset the thread's work meter, so that the gateway's other work does not inherit the dry run's small limit.
    meter::begin_call(u64::MAX);
    let remote = space.remote_calls.take().expect("it was put there");
    (!is_limit && !remote.needs_primary_slot).then(|| remote.requests_by_first_use())
}
