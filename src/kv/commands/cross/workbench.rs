//! Temporary tables of one call, on which it runs a handler as in a group that has all slots.

use sunstar_base::Slot;
use sunstar_base::scope::Scope;

use crate::calls::keyspace::Keyspace;
use crate::calls::memory::size;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};
use crate::state::State;

/// Fails as the command would if none of its keys were there.
pub(super) fn check_syntax(space: &Keyspace<'_>, args: Args<'_>) -> Outcome {
    among(space, &mut State::scratch(space.tables().moment()), |guests| {
        guests.dispatch(args, &mut Reply::default())
    })
}

/// Runs `work` on this state.
pub(super) fn among<T>(
    space: &Keyspace<'_>,
    state: &mut State,
    work: impl FnOnce(&mut Keyspace<'_>) -> T,
) -> T {
    let mut guests = Keyspace::write(
        state,
        space.dispatcher,
        Slot::default(),
        (space.origin, space.limits, space.room),
    );
    guests.scope = Scope { is_across: true, ..space.scope };
    (guests.owner, guests.is_scripted) = (space.owner, space.is_scripted);
    guests.working_bytes = size(space.held_bytes());
    work(&mut guests)
}
