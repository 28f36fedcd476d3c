//! Command handlers shared by several collection types.

use std::collections::BTreeMap;

use sunstar_base::ReplayRules;
use sunstar_base::limits::CALL_REPLY_MAX;
use sunstar_commands::{Id, cursor};
use sunstar_store::collection::{Collection, Element, Kind};

use crate::calls::arguments::{
    abs_usize, arg_eq, is_novalues_or_noscores, parse_abs_and_sign, parse_int,
};
use crate::calls::failure::{SYNTAX, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, float, work};

/// The limits on the elements and bytes of one `HSCAN`, `SSCAN` or `ZSCAN` call.
const SCAN_COUNT_MAX: usize = 10_000;
const SCAN_BYTES_MAX: usize = CALL_REPLY_MAX / 8;

pub(super) fn kind_of(id: Id) -> Kind {
    match id {
        Id::Hash(_) => Kind::Hash,
        Id::List(_) => Kind::List,
        Id::Set(_) => Kind::Set,
        _ => Kind::SortedSet,
    }
}

/// Handles `HLEN`, `LLEN`, `SCARD` and `ZCARD`.
pub(super) fn count_elements(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    reply.integer_usize(space.look_up_collection(args[1], kind_of(args.id()))?.len());
    Ok(())
}

/// Handles `HEXISTS`, `SISMEMBER` and `SMISMEMBER`.
pub(super) fn contains(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let collection = space.look_up_elements(args[1], kind_of(args.id()), &args[2..])?;
    if args.id() == Id::SMISMEMBER {
        reply.array(args.len() - 2);
    }
    for name in &args[2..] {
        reply.integer(collection.contains(name).into());
    }
    reply.check_size()
}

/// Handles `HDEL`, `SREM` and `ZREM`.
pub(super) fn remove(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer_usize(space.modify_collection(args[1], kind_of(args.id()), |collection| {
        args[2..].iter().filter(|name| collection.remove(name)).count()
    })?);
    Ok(())
}

/// Handles `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
pub(super) fn random_elements(
    space: &mut Keyspace<'_>,
    args: Args<'_>,
    reply: &mut Reply,
) -> Outcome {
    let kind = kind_of(args.id());
    if kind == Kind::Set && args.len() > 3 {
        return Err(SYNTAX);
    }
    let Some((count, repeats)) = args.get(2).map(|count| parse_abs_and_sign(count)).transpose()?
    else {
        let all = space.look_up_collection(args[1], kind)?;
        reply.maybe_bulk((!all.is_empty()).then(|| all.at(space.random_below(all.len())).name));
        return Ok(());
    };
    let values_option = if kind == Kind::Hash { "WITHVALUES" } else { "WITHSCORES" };
    let with_values = match args[3..] {
        [] => false,
        [word] if arg_eq(word, values_option) => true,
        _ => return Err(SYNTAX),
    };
    if with_values && count > abs_usize(i64::MAX / 2) {
        return Err(static_error("ERR value is out of range"));
    }
    let all = space.look_up_collection(args[1], kind)?;
    let ranks = if repeats && !all.is_empty() {
        work::check_work_limits(count)?;
        (0..count).map(|_| space.random_below(all.len())).collect()
    } else {
        sample_ranks(space, count, all.len())?
    };
    reply_elements(reply, kind, with_values, ranks.len(), ranks.iter().map(|&rank| all.at(rank)))
}

/// Samples up to `count` distinct ranks below `len`, using a partial Fisher-Yates shuffle.
pub(super) fn sample_ranks(space: &Keyspace<'_>, count: usize, len: usize) -> Outcome<Vec<usize>> {
    work::check_work_limits(count.min(len))?;
    if count >= len {
        return Ok((0..len).collect());
    }
    if count == 1 {
        return Ok(vec![space.random_below(len)]);
    }
    let mut swapped = BTreeMap::new();
    let pick = |step| {
        let (chosen, displaced) =
            (step + space.random_below(len - step), *swapped.get(&step).unwrap_or(&step));
        swapped.insert(chosen, displaced).unwrap_or(chosen)
    };
    Ok((0..count).map(pick).collect())
}

/// Replies with the names of `count` elements, alone or paired with their values or scores.
pub(super) fn reply_elements<'a>(
    reply: &mut Reply,
    kind: Kind,
    with_values: bool,
    count: usize,
    mut elements: impl Iterator<Item = Element<'a>>,
) -> Outcome {
    if !with_values {
        reply.array(count);
        return elements.try_for_each(|element| reply.bulk_within_size_limit(element.name));
    }
    reply.pair_array(count);
    elements.try_for_each(|element| {
        reply.array(2);
        reply_pair(reply, kind, element)
    })
}

pub(super) fn reply_members(set: &Collection<'_>, reply: &mut Reply) -> Outcome {
    reply.begin_set(set.len());
    set.iter().try_for_each(|member| reply.bulk_within_size_limit(member.name))
}

/// Writes a name and its value or score.
pub(super) fn reply_pair(reply: &mut Reply, kind: Kind, element: Element<'_>) -> Outcome {
    reply.bulk(element.name);
    match kind {
        Kind::SortedSet => reply.double(element.score()),
        _ => reply.bulk(element.value),
    }
    reply.check_size()
}

/// Handles `HSCAN`, `SSCAN` and `ZSCAN`.
pub(super) fn scan(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (kind, cursor) = (kind_of(args.id()), parse_cursor(args[2], space.rules())?);
    let all = space.look_up_collection(args[1], kind)?;
    let mut options = if all.is_empty() { &[] } else { &args[3..] };
    let (mut count, mut pattern, mut names_only) = (10, None, kind == Kind::Set);
    while let Some(word) = options.split_off_first() {
        if is_novalues_or_noscores(word, Some(kind), space.rules())? {
            names_only = true;
            continue;
        }
        match *options.split_off_first().ok_or(SYNTAX)? {
            value if arg_eq(word, "COUNT") && parse_int(value)? > 0 => {
                count = abs_usize(parse_int(value)?);
            }
            value if arg_eq(word, "MATCH") => pattern = Some(value).filter(|it| *it != b"*"),
            _ => return Err(SYNTAX),
        }
    }
    let (mut found, mut visited, mut bytes) = (Vec::new(), 0, 0);
    let cursor = all.scan(cursor, |element| {
        visited += 1;
        if let Some(element) = element {
            if pattern.is_none_or(|pattern| work::matches_glob(pattern, element.name)) {
                found.push(element);
            }
            bytes += element.name.len() + element.value.len();
        }
        visited >= count.min(SCAN_COUNT_MAX) || bytes >= SCAN_BYTES_MAX
    });
    work::check_work_limits(0)?;
    reply.array(2);
    reply.bulk(cursor.to_string().as_bytes());
    reply.array(found.len() * if names_only { 1 } else { 2 });
    for element in found {
        reply.bulk_within_size_limit(element.name)?;
        match kind {
            _ if names_only => {}
            Kind::Hash => reply.bulk_within_size_limit(element.value)?,
            Kind::SortedSet => {
                reply.bulk_within_size_limit(float::text(element.score()).as_bytes())?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn parse_cursor(text: &[u8], rules: ReplayRules) -> Outcome<u64> {
    work::charge_parsing(text);
    let read = if rules.follows_redis_7_4() { cursor::parse_strict } else { cursor::parse_lenient };
    read(text).ok_or(static_error("ERR invalid cursor"))
}
