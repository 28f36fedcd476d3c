//! Commands that a gateway answers for a client, and that a script must have answered where it runs.

use sunstar_base::SLOT_COUNT;
use sunstar_base::limits::DATABASES;
use sunstar_base::scope::database_of;
use sunstar_commands::Id;

use crate::calls::failure::{fixed, wrong_arity};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome};
use crate::commands::cross::everywhere;
use crate::commands::keyspace::scanned;

/// Instructions that take about as long as work on one element.
pub(super) const ELEMENT_COST: u64 = 30;

/// Executes a command of gateways whose row says that it runs in scripts.
pub(crate) fn run(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let handler = match args.id() {
        Id::ECHO | Id::PING => echo,
        Id::SELECT => select,
        Id::TIME => time,
        _ => everywhere::run,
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
    space.remote.iter_mut().for_each(|remote| remote.has_told_time = true);
    let millis = space.date();
    reply.array(2);
    reply.bulk((millis / 1_000).to_string().as_bytes());
    reply.bulk((millis % 1_000 * 1_000).to_string().as_bytes());
    Ok(())
}
