//! `SCAN` and the flushes as cluster versions 3 and 4 ran them. Their logs replay by this code for ever. In later versions only
//! a `SCAN` that a primary slot sends to a range still comes here.

use sunstar_base::limits::DATABASES;
use sunstar_base::scope::Scope;
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_commands::Id;

use super::reach::{all_slots, check_entries, entries_in_reach, write_keys};
use super::slots::{self, SCANNED_MAX, Search};
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};

/// `SCAN` by whole slots. The cursor is the next slot.
pub(super) fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (slots, entries) = scanned(space, args)?;
    check_entries(entries)?;
    reply.array(2);
    reply.bulk(
        slots.last().map_or(0, |last| (last.number() + 1) % SLOT_COUNT).to_string().as_bytes(),
    );
    write_keys(space, slots.into_iter(), &Search::read(&args[2..], space.rules())?, reply)
}

/// The slots that a `SCAN` takes, and how many entries they have.
pub(crate) fn scanned(space: &Keyspace<'_>, args: Args<'_>) -> Result<(Vec<Slot>, u64), Failure> {
    let (cursor, search) = (slots::cursor_of(args[1])?, Search::read(&args[2..], space.rules())?);
    let (mut slots, mut entries) = (Vec::new(), 0);
    // Across groups each step of a scan costs two rounds.
    let count = if space.range.is_some() { SCANNED_MAX } else { search.count };
    for slot in all_slots(space)?.skip_while(|slot| u32::from(slot.number()) < cursor) {
        slots.push(slot);
        entries += space.tables().slot_sums(slot).1 as u64;
        if entries >= count {
            break;
        }
    }
    Ok((slots, entries))
}

/// A flush that is limited by the count of all entries in reach, and leaves the remaining entries in another order than today's.
pub(super) fn flush(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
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
