//! Dry-runs a cross-group command on an empty keyspace, to predict what it will ask of each slot before logging it.
//!
//! That suits commands such as `MSET`, whose requests depend on no reply. The prediction is only a hint: the slot that
//! decides the transaction runs the command for real, and compares the requests.

use sunstar_base::call::arguments_of;
use sunstar_base::{ReplayRules, Slot};
use sunstar_meter as meter;
use sunstar_store::slots::LogEntryContext;
use sunstar_txn::Keepers;
use sunstar_txn::rehearsal::MessagesBySlot;

use crate::api::limits::Limits;
use crate::api::memory_budget::{Allowance, MemoryBudget};
use crate::calls::Keyspace;
use crate::calls::keyspace::{CallContext, GroupLogPosition};
use crate::commands::cross::grouped;
use crate::commands::cross::home::run_call;
use crate::commands::dispatch::run_command;
use crate::state::State;

/// The limits of a keyless dry run, which keep it from blocking its core for more than a few milliseconds.
const DRY_RUN_LIMITS: Limits =
    Limits { work_max: 1_000_000, undo_headroom_max: 1 << 20, ..Limits::STANDARD };
const DRY_RUN_MEMORY_LIMIT: Allowance = Allowance::hard(1 << 20);

/// The arbitrary slot in which a command is dry-run to predict what it will ask of other slots. Keys that happen to
/// hash to this slot are left out of the prediction; the real run corrects that.
const DRY_RUN_SLOT: Slot = Slot::new(0x3fff).expect("below the count");

/// Predicts the requests that a cross-group command sends to each slot, in order of first use. Returns `None` if they
/// can only be found by really running the command, in the home slot.
///
/// `keepers` names one slot to represent each group. With it, requests are collected per group, except for the
/// home's group, and scripts are allowed.
pub fn predict_per_slot_requests(call: &[u8], keepers: Option<&Keepers>) -> Option<MessagesBySlot> {
    let args = arguments_of(call)?;
    let mut state = State::new_scratch(LogEntryContext {
        rules: ReplayRules::NEWEST,
        ..LogEntryContext::default()
    });
    let budget = MemoryBudget::new(DRY_RUN_MEMORY_LIMIT, &DRY_RUN_LIMITS, 0, 0);
    let bounds =
        CallContext { position: GroupLogPosition::default(), limits: &DRY_RUN_LIMITS, budget };
    let mut space = Keyspace::for_write(&mut state, run_command, DRY_RUN_SLOT, bounds);
    let remote = space.cross_slot_requests.insert(Box::default());
    (remote.keepers, remote.is_dry_run) = (keepers.cloned(), true);
    space.start_work_meter();
    let mut reply = space.new_client_reply(Vec::new());
    let mut run = |space: &mut Keyspace<'_>| run_call(space, &args, &mut reply);
    let outcome = match keepers {
        Some(_) => grouped::with_all_group_slots(&mut space, false, run),
        None => run(&mut space),
    };
    let is_limit = outcome.is_err_and(|it| it.is_limit_error());
    // Reset the thread's work meter, so that the gateway's other work does not inherit the dry run's small limit.
    meter::begin_call(u64::MAX);
    let remote = space.cross_slot_requests.take().expect("it was put there");
    (!is_limit && !remote.should_run_in_home_slot).then(|| remote.slot_requests_in_use_order())
}
