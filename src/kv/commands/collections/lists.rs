//! Lists, except for what pops from them (`pops`).

use sunstar_commands::{Id, ListCommand};
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::List;

use super::{elements, pops};
use crate::calls::arguments::{End, at_least, integer, is, magnitude, ranks, signed};
use crate::calls::failure::{Failure, SYNTAX, fixed};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Handler, Outcome, work};

pub(crate) const fn handler(id: ListCommand) -> Handler {
    match id {
        ListCommand::BLMOVE
        | ListCommand::BRPOPLPUSH
        | ListCommand::LMOVE
        | ListCommand::RPOPLPUSH => pops::transfer,
        ListCommand::BLMPOP | ListCommand::LMPOP => pops::many_of_any,
        ListCommand::BLPOP | ListCommand::BRPOP => pops::one_of_any,
        ListCommand::LINDEX => get,
        ListCommand::LINSERT => insert,
        ListCommand::LLEN => elements::length,
        ListCommand::LPOP | ListCommand::RPOP => pops::list,
        ListCommand::LPOS => position,
        ListCommand::LPUSH | ListCommand::LPUSHX | ListCommand::RPUSH | ListCommand::RPUSHX => push,
        ListCommand::LRANGE => range,
        ListCommand::LREM => remove,
        ListCommand::LSET => set,
        ListCommand::LTRIM => trim,
    }
}

/// `LPUSH`, `RPUSH`, `LPUSHX` and `RPUSHX`.
fn push(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let creates = matches!(args.id(), Id::LPUSH | Id::RPUSH);
    let is_left = matches!(args.id(), Id::LPUSH | Id::LPUSHX);
    reply.count(space.edit(args[1], List, |list| {
        if creates || !list.is_empty() {
            for value in &args[2..] {
                list.insert(if is_left { 0 } else { list.len() }, value);
            }
        }
        list.len()
    })?);
    Ok(())
}

/// `LRANGE`.
fn range(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let indexes = (integer(args[2])?, integer(args[3])?);
    let list = space.look_up_collection(args[1], List)?;
    let ranks = ranks(indexes, list.len());
    reply.array(ranks.len());
    list.range(ranks).try_for_each(|element| reply.element(element.value))
}

/// `LINDEX`.
fn get(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let list = space.look_up_collection(args[1], List)?;
    let rank = if list.is_empty() { None } else { rank_of(args[2], &list)? };
    reply.maybe_bulk(rank.map(|rank| list.at(rank).value));
    Ok(())
}

/// `LSET`.
fn set(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.edit(args[1], List, |list| {
        if list.is_empty() {
            return Err(fixed("ERR no such key"));
        }
        let rank = rank_of(args[2], list)?.ok_or(fixed("ERR index out of range"))?;
        list.remove_range(rank..rank + 1);
        list.insert(rank, args[3]);
        reply.ok();
        Ok(())
    })?
}

fn rank_of(index: &[u8], list: &Collection<'_>) -> Result<Option<usize>, Failure> {
    integer(index).map(|index| ranks((index, index), list.len()).next())
}

/// `LTRIM`.
fn trim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let indexes = (integer(args[2])?, integer(args[3])?);
    space.edit(args[1], List, |list| {
        let kept = ranks(indexes, list.len());
        work::check_cut(list, kept.len())?;
        list.keep_range(kept);
        reply.ok();
        Ok(())
    })?
}

/// `LINSERT`.
fn insert(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let is_after = End::read(args[2], ["BEFORE", "AFTER"])? == End::Last;
    space.edit(args[1], List, |list| {
        match (Search { count: 1, ..Search::default() }).run(list, args[3])?.first() {
            Some(pivot) => {
                list.insert(pivot + usize::from(is_after), args[4]);
                reply.count(list.len());
            }
            None => reply.integer(if list.is_empty() { 0 } else { -1 }),
        }
        Ok(())
    })?
}

/// `LREM`.
fn remove(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.rules().follows_redis_7_4() {
        signed(args[2])?;
    }
    let count = integer(args[2])?;
    let search = Search { count: magnitude(count), reverse: count < 0, ..Search::default() };
    space.edit(args[1], List, |list| {
        let mut found = search.run(list, args[3])?;
        found.sort_unstable();
        found.iter().rev().for_each(|&rank| list.remove_range(rank..rank + 1));
        reply.count(found.len());
        Ok(())
    })?
}

/// `LPOS`.
fn position(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    const RANK_ZERO: Failure = fixed(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
         negative to start from the end of the list",
    );
    let (mut search, mut count) = (Search::default(), None);
    for option in args[3..].chunks(2) {
        match *option {
            [word, given] if is(word, "RANK") => {
                let (rank, reverse) = signed(given)?;
                (search.skipped, search.reverse) = (rank.checked_sub(1).ok_or(RANK_ZERO)?, reverse);
            }
            [word, given] if is(word, "COUNT") => {
                count = Some(at_least(0, given, "ERR COUNT can't be negative")?);
            }
            [word, given] if is(word, "MAXLEN") => {
                search.compared = at_least(0, given, "ERR MAXLEN can't be negative")?;
            }
            _ => return Err(SYNTAX),
        }
    }
    search.count = count.unwrap_or(1);
    let found = search.run(&space.look_up_collection(args[1], List)?, args[2])?;
    if count.is_some() {
        reply.array(found.len());
    } else if found.is_empty() {
        reply.null();
    }
    for rank in found {
        reply.count(rank);
    }
    reply.check()
}

/// A search for equal elements.
#[derive(Clone, Copy, Default)]
struct Search {
    reverse: bool,
    /// How many matches to pass over first.
    skipped: usize,
    /// The most matches to find, and the most elements to compare; 0 means all.
    count: usize,
    compared: usize,
}

impl Search {
    fn run(mut self, list: &Collection<'_>, value: &[u8]) -> Result<Vec<usize>, Failure> {
        let (mut found, len) = (Vec::new(), list.len());
        let compared = if self.compared == 0 { len } else { self.compared };
        for (step, element) in list.walk(0..len, self.reverse).take(compared).enumerate() {
            work::check(found.len() + step / work::SEARCH_DISCOUNT)?;
            if element.value != value {
                continue;
            }
            if self.skipped > 0 {
                self.skipped -= 1;
                continue;
            }
            found.push(if self.reverse { len - 1 - step } else { step });
            if found.len() == self.count {
                break;
            }
        }
        Ok(found)
    }
}
