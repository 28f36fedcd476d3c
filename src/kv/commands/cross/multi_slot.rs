//! Commands that combine whole values of several slots, such as `ZUNIONSTORE`, `BITOP` and `SORT`. The values are
//! copied into scratch tables, the usual handler runs on those, and the results are written back.
//!
//! This runs in the home slot, for the Rust client's transactions. Gateways use `rehearsal/multi_slot` instead.

use std::collections::BTreeSet;

use sunstar_commands::Id;

use super::dumped_values::{fetch_dump, store_dumped_value};
use super::scratch_tables::run_on_scratch;
use crate::calls::memory::to_usize;
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::keys::sort;
use crate::state::State;

pub(super) fn run_on_fetched_values(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let (sources, targets) = args.read_and_written_keys();
    // Older cluster versions also fetch the destination of `SINTERSTORE`, because Redis 7.2 counted it as read.
    let reads_all = args.id() == Id::SINTERSTORE && !space.rules().follows_redis_7_4();
    // If several destination keys are named, fetch their values too: `GEORADIUS` with `STORE` and `STOREDIST` writes
    // only one, and the other must keep its value.
    let read_targets = targets.iter().filter(|_| reads_all || targets.len() > 1);
    let sources: BTreeSet<_> = sources.iter().chain(read_targets).map(|key| key.to_vec()).collect();
    let mut state = State::new_scratch(space.tables().log_context());
    if !copy_keys_to_scratch(space, &mut state, &sources)? {
        return Ok(());
    }
    if matches!(args.id(), Id::SORT | Id::SORT_RO) {
        let named =
            run_on_scratch(space, &mut state, |copies| sort::keys_of_patterns(copies, args))?;
        if !copy_keys_to_scratch(space, &mut state, &(&named - &sources))? {
            return Ok(());
        }
    }
    run_on_scratch(space, &mut state, |copies| copies.dispatch(args, reply))?;
    for key in BTreeSet::from_iter(targets) {
        let value = run_on_scratch(space, &mut state, |copies| {
            fetch_dump(copies.select_slot_of(key), key)
        })?;
        space.with_working_memory(to_usize(state.tables.memory()), |space| {
            store_dumped_value(space, key, value.flatten().as_ref())
        })?;
    }
    Ok(())
}

/// Copies keys from their slots into the temporary `state`. Returns false if any slot's reply is still missing.
fn copy_keys_to_scratch(
    space: &mut Keyspace<'_>,
    state: &mut State,
    keys: &BTreeSet<Vec<u8>>,
) -> Outcome<bool> {
    let mut has_all = true;
    for key in keys {
        let scratch_bytes = to_usize(state.tables.memory());
        match space.with_working_memory(scratch_bytes, |space| fetch_dump(space, key))? {
            Some(Some(value)) if has_all => {
                run_on_scratch(space, state, |copies| {
                    store_dumped_value(copies.select_slot_of(key), key, Some(&value))
                })?;
                space.check_memory(to_usize(state.tables.memory()))?;
            }
            value => has_all &= value.is_some(),
        }
    }
    Ok(has_all)
}
