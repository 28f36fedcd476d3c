//! Set commands, except the unions, intersections and differences in `set_operations`.

use sunstar_commands::SetCommand;
use sunstar_store::collection::Kind::Set;

use super::{elements, set_operations};
use crate::calls::arguments::parse_pop_count;
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply};

pub(crate) const fn handler(id: SetCommand) -> Handler {
    match id {
        SetCommand::SADD => sadd,
        SetCommand::SCARD => elements::count_elements,
        SetCommand::SDIFF
        | SetCommand::SDIFFSTORE
        | SetCommand::SINTER
        | SetCommand::SINTERCARD
        | SetCommand::SINTERSTORE
        | SetCommand::SUNION
        | SetCommand::SUNIONSTORE => set_operations::evaluate,
        SetCommand::SISMEMBER | SetCommand::SMISMEMBER => elements::contains,
        SetCommand::SMEMBERS => smembers,
        SetCommand::SMOVE => smove,
        SetCommand::SPOP => spop,
        SetCommand::SRANDMEMBER => elements::random_elements,
        SetCommand::SREM => elements::remove,
        SetCommand::SSCAN => elements::scan,
    }
}

fn sadd(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer_usize(space.modify_collection(args[1], Set, |set| {
        let added = args[2..].iter().enumerate().filter(|&(at, member)| {
            set.prefetch_from(at, |at| Some((args.get(2 + at)?, None)));
            set.add(member)
        });
        added.count()
    })?);
    Ok(())
}

fn smembers(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    elements::reply_members(&space.look_up_collection(args[1], Set)?, reply)
}

fn smove(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (from, to, member) = (args[1], args[2], args[3]);
    if space.contains(from) {
        space.collection_or_empty(to, Set)?;
    }
    let is_member = space.collection_or_empty(from, Set)?.contains(member);
    if is_member && from != to {
        space.modify_collection(from, Set, |set| set.remove(member))?;
        space.modify_collection(to, Set, |set| set.add(member))?;
    }
    reply.integer(is_member.into());
    Ok(())
}

fn spop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let count = parse_pop_count(&args[2..])?;
    let set = space.collection_or_empty(args[1], Set)?;
    let mut ranks = elements::sample_ranks(space, count.unwrap_or(1), set.len())?;
    if count.is_some() {
        reply.begin_set(ranks.len());
    } else if ranks.is_empty() {
        reply.null();
    }
    ranks.iter().try_for_each(|&rank| reply.bulk_within_size_limit(set.at(rank).name))?;
    ranks.sort_unstable();
    space.modify_collection(args[1], Set, |set| {
        ranks.iter().rev().for_each(|&at| set.remove_range(at..at + 1));
    })
}
