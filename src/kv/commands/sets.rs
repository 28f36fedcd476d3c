//! Sets, except for what combines them (`algebra`).

use super::elements;
use crate::calls::arguments::pop_count;
use crate::calls::failure::Failure;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::collection::Collection;
use crate::collection::Kind::Set;

/// `SADD`.
pub(super) fn add(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    reply.count(space.edit(args[1], Set, |set| args[2..].iter().filter(|it| set.add(it)).count())?);
    Ok(())
}

/// `SMEMBERS`.
pub(super) fn members(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    list(&space.look_up_collection(args[1], Set)?, reply)
}

pub(super) fn list(set: &Collection<'_>, reply: &mut Reply) -> Result<(), Failure> {
    reply.set(set.len());
    set.iter().try_for_each(|member| reply.element(member.name))
}

/// `SMOVE`.
pub(super) fn transfer(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let (from, to, member) = (args[1], args[2], args[3]);
    if space.has(from) {
        space.collection(to, Set)?;
    }
    let is_member = space.collection(from, Set)?.contains(member);
    if is_member && from != to {
        space.edit(from, Set, |set| set.remove(member))?;
        space.edit(to, Set, |set| set.add(member))?;
    }
    reply.integer(is_member.into());
    Ok(())
}

/// `SPOP`.
pub(super) fn pop(
    space: &mut Keyspace<'_>,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<(), Failure> {
    let count = pop_count(&args[2..])?;
    let set = space.collection(args[1], Set)?;
    let mut ranks = elements::sample(space, count.unwrap_or(1), set.len())?;
    if count.is_some() {
        reply.set(ranks.len());
    } else if ranks.is_empty() {
        reply.null();
    }
    ranks.iter().try_for_each(|&rank| reply.element(set.at(rank).name))?;
    ranks.sort_unstable();
    space.edit(args[1], Set, |set| ranks.iter().rev().for_each(|&at| set.remove_range(at..at + 1)))
}
