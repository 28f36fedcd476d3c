//! Commands that a gateway answers for a client, and that a script must have answered where it runs.

use sunstar_base::limits::DATABASES;
use sunstar_base::scope::{Scope, database_of};
use sunstar_base::{SLOT_COUNT, Slot};
use sunstar_commands::Id;

use crate::calls::failure::{Failure, fixed, fixed_limit, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};
use crate::commands::slots::{self, Search, keys_of, live_keys};
use crate::table::Entry;

/// Instructions that take about as long as work on one element.
pub(super) const ELEMENT_COST: u64 = 30;

/// Executes a command of gateways whose row says that it runs in scripts.
pub(in crate::commands) fn run(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let handler = match args.id() {
        Id::DBSIZE => size,
        Id::ECHO | Id::PING => echo,
        Id::FLUSHALL | Id::FLUSHDB => flush,
        Id::KEYS => keys,
        Id::RANDOMKEY => random,
        Id::SCAN => scan,
        Id::SELECT => select,
        Id::TIME => time,
        id => unreachable!("scripts cannot run {id:?}"),
    };
    handler(space, args, reply)
}

/// The cost of a command on the whole keyspace, in instructions.
pub(super) fn work_of(space: &Keyspace<'_>, args: Args<'_>) -> u64 {
    let (slots, entries) = match args.id() {
        Id::SCAN => scanned(space, args).map_or((0, 0), |(slots, entries)| (slots.len(), entries)),
        Id::DBSIZE => (SLOT_COUNT.into(), 0),
        _ => (SLOT_COUNT.into(), space.tables().keys()),
    };
    let passes = if args.id() == Id::FLUSHALL { DATABASES } else { 1 };
    slots as u64 * u64::from(passes) * 2 + entries * ELEMENT_COST / 4
}

fn echo(_: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    match args.all {
        [_] => reply.simple("PONG"),
        [_, text] => reply.bulk(text),
        _ => return Err(wrong_arity(args[0])),
    }
    Ok(())
}

fn select(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.scope.database = database_of(args[1]).map_err(fixed)?;
    reply.ok();
    Ok(())
}

/// The entry's time, which stands still while the script runs.
fn time(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let millis = space.now_ms().saturating_add_signed(space.date_ahead());
    reply.array(2);
    reply.bulk((millis / 1_000).to_string().as_bytes());
    reply.bulk((millis % 1_000 * 1_000).to_string().as_bytes());
    Ok(())
}

fn size(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.count(all_slots(space)?.map(|slot| keys_of(space, slot)).sum());
    Ok(())
}

fn random(space: &mut Keyspace<'_>, _: Args<'_>, reply: &mut Reply) -> Outcome {
    let mut slots = all_slots(space)?.skip(space.draw(SLOT_COUNT.into())).chain(Slot::all());
    reply.maybe_bulk(slots.find_map(|slot| live_keys(space, slot, 0).next()).map(Entry::key));
    Ok(())
}

fn keys(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_entries(space.tables().keys())?;
    write_keys(space, all_slots(space)?, &Search::read(&[b"MATCH", args[1]])?, reply)
}

/// Takes whole slots, because the order of a slot's index differs between replicas. The cursor is the next slot.
fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (slots, entries) = scanned(space, args)?;
    check_entries(entries)?;
    reply.array(2);
    reply.bulk(
        slots.last().map_or(0, |last| (last.number() + 1) % SLOT_COUNT).to_string().as_bytes(),
    );
    write_keys(space, slots.into_iter(), &Search::read(&args[2..])?, reply)
}

/// The slots that a `SCAN` takes, and how many entries they have.
fn scanned(space: &Keyspace<'_>, args: Args<'_>) -> Result<(Vec<Slot>, u64), Failure> {
    let (cursor, search) = (slots::cursor_of(args[1])?, Search::read(&args[2..])?);
    let (mut slots, mut entries) = (Vec::new(), 0);
    for slot in all_slots(space)?.skip(cursor as usize) {
        slots.push(slot);
        entries += space.tables().slot_sums(slot).1 as u64;
        if entries >= search.count {
            break;
        }
    }
    Ok((slots, entries))
}

fn write_keys(
    space: &Keyspace<'_>,
    slots: impl Iterator<Item = Slot>,
    search: &Search<'_>,
    reply: &mut Reply,
) -> Outcome {
    let found: Vec<_> =
        slots.flat_map(|slot| live_keys(space, slot, 0)).filter(|it| search.matches(it)).collect();
    work::check(0)?;
    reply.array(found.len());
    found.iter().try_for_each(|entry| reply.element(entry.key()))
}

fn flush(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    check_entries(space.tables().keys())?;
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

/// Part of the keyspace would pass for all of it, and a script that deletes by pattern would miss keys.
fn all_slots(space: &Keyspace<'_>) -> Result<impl Iterator<Item = Slot> + use<>, Failure> {
    let error = "ERR a script can use the whole keyspace only if one group has all slots";
    let all = || Slot::all().inspect(|_| sunstar_meter::charge(2));
    space.sees_all_slots().then(all).ok_or(fixed_limit(error))
}

fn check_entries(entries: u64) -> Outcome {
    work::check(usize::try_from(entries).unwrap_or(usize::MAX))
}
