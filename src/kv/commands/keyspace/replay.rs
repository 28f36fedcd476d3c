//! `FLUSHALL` and `FLUSHDB` as in cluster versions 3 and 4, kept permanently to replay their logs.

use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_commands::Id;

use super::slot_range::{SlotWalk, check_entry_limit, entry_count_in_range, numbers_in_range};
use super::slots;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// Runs `FLUSHDB` or `FLUSHALL` exactly as cluster versions 3 and 4 did, to replay their logs. Unlike the current
/// flush, it fails if the tables have too many entries, and leaves the surviving entries in another order.
pub(super) fn flush(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    debug_assert!(!space.rules().meters_flushes());
    check_entry_limit(entry_count_in_range(space))?;
    let saved_scope = space.scope;
    let flushes_all = args.id() == Id::FLUSHALL;
    for database in (0..DATABASES).filter(|&it| it == saved_scope.database || flushes_all) {
        let mut walk = SlotWalk::new(numbers_in_range(space)?);
        while let Some(slot) = walk.next_slot(space.tables()) {
            while space.tables().key_count_in(slot, database) > 0 {
                work::check_work_limits(0)?;
                space.in_scope(slot, Scope::of(database), |it| {
                    slots::flush_slot(it, args, &mut Reply::default())
                })?;
            }
        }
    }
    reply.ok();
    Ok(())
}
