//! The flushes as cluster versions 3 and 4 ran them. Their logs replay by this code for ever.

use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;

use super::reach::{all_slots, check_entries, entries_in_reach};
use super::slots;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};
use crate::planted::{PlantedBug, is_planted};

/// A flush that is limited by the count of all entries in reach, and leaves the remaining entries in another order than today's.
pub(super) fn flush(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    debug_assert!(!space.rules().meters_flushes() || is_planted(PlantedBug::CommitMeetsLimit));
    check_entries(entries_in_reach(space))?;
    let own = space.scope;
    for database in (0..DATABASES).filter(|&it| it == own.database || args.id() == Id::FLUSHALL) {
        for slot in all_slots(space)? {
            while space.tables().keys_in(slot, database) > 0 {
                work::check(0)?;
                space.within(slot, Scope::of(database), |it| {
                    slots::flush(it, args, &mut Reply::default())
                })?;
            }
        }
    }
    reply.ok();
    Ok(())
}
