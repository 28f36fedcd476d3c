//! List commands, except the pops and moves in `pops`.

use sunstar_commands::{Id, ListCommand};
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::List;

use super::{elements, pops};
use crate::calls::arguments::{
    CollectionEnd, abs_usize, arg_eq, indexes_to_ranks, parse_abs_and_sign, parse_at_least,
    parse_int,
};
use crate::calls::failure::{Failure, SYNTAX, static_error};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, work};

pub(crate) const fn handler(id: ListCommand) -> Handler {
    match id {
        ListCommand::BLMOVE
        | ListCommand::BRPOPLPUSH
        | ListCommand::LMOVE
        | ListCommand::RPOPLPUSH => pops::lmove,
        ListCommand::BLMPOP | ListCommand::LMPOP => pops::multi_pop,
        ListCommand::BLPOP | ListCommand::BRPOP => pops::blocking_pop,
        ListCommand::LINDEX => lindex,
        ListCommand::LINSERT => linsert,
        ListCommand::LLEN => elements::count_elements,
        ListCommand::LPOP | ListCommand::RPOP => pops::pop_list,
        ListCommand::LPOS => lpos,
        ListCommand::LPUSH | ListCommand::LPUSHX | ListCommand::RPUSH | ListCommand::RPUSHX => push,
        ListCommand::LRANGE => lrange,
        ListCommand::LREM => lrem,
        ListCommand::LSET => lset,
        ListCommand::LTRIM => ltrim,
    }
}

/// Handles `LPUSH`, `RPUSH`, `LPUSHX` and `RPUSHX`.
fn push(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let creates = matches!(args.id(), Id::LPUSH | Id::RPUSH);
    let is_left = matches!(args.id(), Id::LPUSH | Id::LPUSHX);
    reply.integer_usize(space.modify_collection(args[1], List, |list| {
        if creates || !list.is_empty() {
            for value in &args[2..] {
                list.insert(if is_left { 0 } else { list.len() }, value);
            }
        }
        list.len()
    })?);
    Ok(())
}

fn lrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (start, stop) = (parse_int(args[2])?, parse_int(args[3])?);
    let list = space.look_up_collection(args[1], List)?;
    let ranks = indexes_to_ranks(start, stop, list.len());
    reply.array(ranks.len());
    list.range(ranks).try_for_each(|element| reply.bulk_within_size_limit(element.value))
}

fn lindex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let list = space.look_up_collection(args[1], List)?;
    let rank = if list.is_empty() { None } else { index_to_rank(args[2], &list)? };
    reply.maybe_bulk(rank.map(|rank| list.at(rank).value));
    Ok(())
}

fn lset(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    space.modify_collection(args[1], List, |list| {
        if list.is_empty() {
            return Err(static_error("ERR no such key"));
        }
        let rank = index_to_rank(args[2], list)?.ok_or(static_error("ERR index out of range"))?;
        list.remove_range(rank..rank + 1);
        list.insert(rank, args[3]);
        reply.ok();
        Ok(())
    })?
}

fn index_to_rank(index: &[u8], list: &Collection<'_>) -> Outcome<Option<usize>> {
    parse_int(index).map(|index| indexes_to_ranks(index, index, list.len()).next())
}

fn ltrim(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (start, stop) = (parse_int(args[2])?, parse_int(args[3])?);
    space.modify_collection(args[1], List, |list| {
        let kept = indexes_to_ranks(start, stop, list.len());
        work::check_trim_work_limits(list, kept.len())?;
        list.keep_range(kept);
        reply.ok();
        Ok(())
    })?
}

fn linsert(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let is_after = CollectionEnd::parse(args[2], ["BEFORE", "AFTER"])? == CollectionEnd::Last;
    space.modify_collection(args[1], List, |list| {
        match (ListSearch { matches_max: 1, ..ListSearch::default() }).run(list, args[3])?.first() {
            Some(pivot) => {
                list.insert(pivot + usize::from(is_after), args[4]);
                reply.integer_usize(list.len());
            }
            None => reply.integer(if list.is_empty() { 0 } else { -1 }),
        }
        Ok(())
    })?
}

fn lrem(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.rules().follows_redis_7_4() {
        parse_abs_and_sign(args[2])?;
    }
    let count = parse_int(args[2])?;
    let search =
        ListSearch { matches_max: abs_usize(count), reverse: count < 0, ..ListSearch::default() };
    space.modify_collection(args[1], List, |list| {
        let mut found = search.run(list, args[3])?;
        found.sort_unstable();
        found.iter().rev().for_each(|&rank| list.remove_range(rank..rank + 1));
        reply.integer_usize(found.len());
        Ok(())
    })?
}

fn lpos(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    const RANK_ZERO_ERROR: Failure = static_error(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
         negative to start from the end of the list",
    );
    let (mut search, mut count) = (ListSearch::default(), None);
    for option in args[3..].chunks(2) {
        match *option {
            [word, value] if arg_eq(word, "RANK") => {
                let (rank, reverse) = parse_abs_and_sign(value)?;
                (search.skip_count, search.reverse) =
                    (rank.checked_sub(1).ok_or(RANK_ZERO_ERROR)?, reverse);
            }
            [word, value] if arg_eq(word, "COUNT") => {
                count = Some(parse_at_least(0, value, "ERR COUNT can't be negative")?);
            }
            [word, value] if arg_eq(word, "MAXLEN") => {
                search.comparisons_max = parse_at_least(0, value, "ERR MAXLEN can't be negative")?;
            }
            _ => return Err(SYNTAX),
        }
    }
    search.matches_max = count.unwrap_or(1);
    let found = search.run(&space.look_up_collection(args[1], List)?, args[2])?;
    if count.is_some() {
        reply.array(found.len());
    } else if found.is_empty() {
        reply.null();
    }
    for rank in found {
        reply.integer_usize(rank);
    }
    reply.check_size()
}

#[derive(Clone, Copy, Default)]
struct ListSearch {
    reverse: bool,
    skip_count: usize,
    /// The limits on matches found and on elements compared; 0 means unlimited.
    matches_max: usize,
    comparisons_max: usize,
}

impl ListSearch {
    fn run(mut self, list: &Collection<'_>, value: &[u8]) -> Outcome<Vec<usize>> {
        let (mut found, len) = (Vec::new(), list.len());
        let compared = if self.comparisons_max == 0 { len } else { self.comparisons_max };
        for (step, element) in list.range_directed(0..len, self.reverse).take(compared).enumerate()
        {
            work::check_work_limits(found.len() + step / work::LIST_SEARCH_COST_DIVISOR)?;
            if element.value != value {
                continue;
            }
            if self.skip_count > 0 {
                self.skip_count -= 1;
                continue;
            }
            found.push(if self.reverse { len - 1 - step } else { step });
            if found.len() == self.matches_max {
                break;
            }
        }
        Ok(found)
    }
}
