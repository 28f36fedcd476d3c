//! Runs a call without any keys, to find its requests before a log is asked.
//!
//! That suits calls such as `MSET`, whose requests depend on no reply. A draft is only advice: the primary slot runs the call
//! itself, and compares.

use sunstar_base::call::arguments_of;
use sunstar_base::{Rules, Slot};
use sunstar_meter as meter;
use sunstar_store::slots::Moment;
use sunstar_txn::Keepers;
use sunstar_txn::rehearsal::Bodies;

use crate::api::allowance::{Allowance, Room};
use crate::api::limits::Limits;
use crate::calls::keyspace::{Bounds, Keyspace, Origin};
use crate::commands::cross::grouped;
use crate::commands::cross::primary::run_call;
use crate::commands::dispatch::run_command;
use crate::state::State;

/// A draft's limits, under which it stops its core for some milliseconds at most.
const LIMITS: Limits = Limits { work_max: 1_000_000, journal_max: 1 << 20, ..Limits::STANDARD };
const ALLOWANCE: Allowance = Allowance { bytes_max: 1 << 20, is_final: true };

/// The slot in which a draft runs. Its few keys get no requests, which the primary slot's own run of the call corrects.
const SLOT: Slot = Slot::new(0x3fff).expect("below the count");

/// What a call would ask of each slot, in the order of their first use. `None` if only the primary slot can tell.
///
/// With keepers, only those of other groups than the primary's are asked. Only then may the call have scripts.
pub fn draft(call: &[u8], keepers: Option<&Keepers>) -> Option<Bodies> {
    let args = arguments_of(call)?;
    let mut state = State::scratch(Moment { rules: Rules::NEWEST, ..Moment::default() });
    let room = Room::new(ALLOWANCE, &LIMITS, 0, 0);
    let bounds = Bounds { origin: Origin::default(), limits: &LIMITS, room };
    let mut space = Keyspace::write(&mut state, run_command, SLOT, bounds);
    let remote = space.remote.insert(Box::default());
    (remote.keepers, remote.is_draft) = (keepers.cloned(), true);
    space.begin_work();
    let mut reply = space.outer_reply(Vec::new());
    let mut run = |space: &mut Keyspace<'_>| run_call(space, &args, &mut reply);
    let outcome =
        if keepers.is_some() { grouped::as_step(&mut space, false, run) } else { run(&mut space) };
    let is_limit = outcome.is_err_and(|it| it.is_limit());
    // The gateway's other work must not inherit the small limit.
    meter::begin_call(u64::MAX);
    let remote = space.remote.take().expect("it was put there");
    (!is_limit && !remote.needs_primary).then(|| remote.needs_by_first_use())
}
