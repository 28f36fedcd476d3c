//! Temporary tables that cover all slots, so that a call can run a command handler on copies of keys.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;

use crate::calls::memory::to_usize;
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::state::State;

/// Validates a command's arguments by running it on an empty keyspace.
pub(super) fn check_syntax(space: &Keyspace<'_>, args: Args<'_>) -> Outcome {
    run_on_scratch(space, &mut State::new_scratch(space.tables().log_context()), |copies| {
        copies.dispatch(args, &mut Reply::default())
    })
}

/// Runs `work` on the scratch tables in `state`, with the limits and database of `space`.
pub(super) fn run_on_scratch<T>(
    space: &Keyspace<'_>,
    state: &mut State,
    work: impl FnOnce(&mut Keyspace<'_>) -> T,
) -> T {
    let dispatcher = space.original_dispatcher;
    let mut copies = Keyspace::for_write(state, dispatcher, Slot::default(), space.call_context());
    copies.scope = Scope { is_across: true, ..space.scope };
    (copies.piece_owner, copies.is_in_script) = (space.piece_owner, space.is_in_script);
    copies.working_memory_bytes = to_usize(space.used_bytes());
    work(&mut copies)
}
