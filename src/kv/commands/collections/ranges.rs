//! Sorted set range commands. A range by rank, score or name is converted to ranks in logarithmic time.

use std::ops::Range;

use sunstar_commands::Id;
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::SortedSet;

use super::elements;
use crate::calls::arguments::{self, CollectionEnd, arg_eq, parse_int};
use crate::calls::failure::{SYNTAX, static_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, float, work};

#[derive(Clone, Copy, PartialEq, Eq)]
enum RangeBy {
    Rank,
    Score,
    Lex,
}

enum RangeSpec<'a> {
    Indexes(i64, i64),
    Between(RangeBound<'a>, RangeBound<'a>),
}

/// A bound of a sorted set range. `true` places the bound after equal elements instead of before them.
enum RangeBound<'a> {
    Unbounded(CollectionEnd),
    Score(f64, bool),
    Lex(&'a [u8], bool),
}

struct RangeQuery<'a> {
    interval: RangeSpec<'a>,
    reverse: bool,
    with_scores: bool,
    /// The offset and count of `LIMIT`.
    limit: (i64, i64),
}

/// Handles `ZRANGE`, and its older forms such as `ZREVRANGEBYSCORE`.
pub(super) fn zrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = RangeQuery::parse(args.id(), &args[2..])?;
    let set = space.look_up_collection(args[1], SortedSet)?;
    let ranks = query.ranks(&set);
    let count = ranks.len();
    let members = set.range_directed(ranks, query.reverse);
    elements::reply_elements(reply, SortedSet, query.with_scores, count, members)
}

pub(super) fn zrangestore(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = RangeQuery::parse(args.id(), &args[3..])?;
    let set = space.look_up_collection(args[2], SortedSet)?;
    let (ranks, mut result) = (query.ranks(&set), Collection::new(SortedSet));
    work::check_work_for_elements(&set, ranks.len())?;
    for member in set.range(ranks) {
        result.set_score(member.name, member.score());
        space.check_result_limits(&result)?;
    }
    reply.integer_usize(result.len());
    space.store_collection(args[1], result);
    Ok(())
}

/// Handles `ZCOUNT` and `ZLEXCOUNT`.
pub(super) fn zcount(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let by = if args.id() == Id::ZCOUNT { RangeBy::Score } else { RangeBy::Lex };
    let interval = RangeSpec::parse(by, [args[2], args[3]])?;
    reply.integer_usize(interval.ranks(&space.look_up_collection(args[1], SortedSet)?).len());
    Ok(())
}

/// Handles `ZREMRANGEBYRANK`, `ZREMRANGEBYSCORE` and `ZREMRANGEBYLEX`.
pub(super) fn zremrange(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let interval = RangeSpec::parse(RangeBy::for_command(args.id()), [args[2], args[3]])?;
    space.modify_collection(args[1], SortedSet, |set| {
        let ranks = interval.ranks(set);
        work::check_trim_work_limits(set, ranks.len())?;
        reply.integer_usize(ranks.len());
        set.remove_range(ranks);
        Ok(())
    })?
}

impl RangeBy {
    fn for_command(id: Id) -> Self {
        match id {
            Id::ZRANGEBYSCORE | Id::ZREVRANGEBYSCORE | Id::ZREMRANGEBYSCORE => Self::Score,
            Id::ZRANGEBYLEX | Id::ZREVRANGEBYLEX | Id::ZREMRANGEBYLEX => Self::Lex,
            _ => Self::Rank,
        }
    }
}

impl<'a> RangeQuery<'a> {
    /// Parses a query. `words`: both ends, then the options.
    fn parse(id: Id, words: &[&'a [u8]]) -> Outcome<Self> {
        let is_general = matches!(id, Id::ZRANGE | Id::ZRANGESTORE);
        let mut by = RangeBy::for_command(id);
        let mut reverse = matches!(id, Id::ZREVRANGE | Id::ZREVRANGEBYSCORE | Id::ZREVRANGEBYLEX);
        let (mut with_scores, mut limit, mut options) = (false, (0, -1), &words[2..]);
        while let Some(word) = options.split_off_first() {
            let accepts_by = is_general && by == RangeBy::Rank;
            match options {
                [offset, count, rest @ ..] if arg_eq(word, "LIMIT") => {
                    (limit, options) = ((parse_int(offset)?, parse_int(count)?), rest);
                }
                _ if arg_eq(word, "WITHSCORES") && id != Id::ZRANGESTORE => with_scores = true,
                _ if arg_eq(word, "REV") && is_general && !reverse => reverse = true,
                _ if arg_eq(word, "BYSCORE") && accepts_by => by = RangeBy::Score,
                _ if arg_eq(word, "BYLEX") && accepts_by => by = RangeBy::Lex,
                _ => return Err(SYNTAX),
            }
        }
        if by == RangeBy::Rank && limit.1 != -1 {
            return Err(static_error(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == RangeBy::Lex && with_scores {
            return Err(static_error(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
            ));
        }
        let is_max_first = reverse && by != RangeBy::Rank;
        let ends = if is_max_first { [words[1], words[0]] } else { [words[0], words[1]] };
        Ok(Self { interval: RangeSpec::parse(by, ends)?, reverse, with_scores, limit })
    }

    fn ranks(&self, set: &Collection<'_>) -> Range<usize> {
        let found = self.interval.ranks(set);
        // `whole` is the candidate range of ranks, and `part` the selected offsets in it, counted from the end if reversed.
        let (whole, part) = if let RangeSpec::Indexes(..) = self.interval {
            (0..set.len(), found)
        } else {
            let clamp =
                |number: i64, max: usize| usize::try_from(number).map_or(max, |it| it.min(max));
            let offset = clamp(self.limit.0, found.len());
            let count = clamp(self.limit.1, found.len() - offset);
            (found, offset..offset + count)
        };
        if self.reverse {
            whole.end - part.end..whole.end - part.start
        } else {
            whole.start + part.start..whole.start + part.end
        }
    }
}

impl<'a> RangeSpec<'a> {
    fn parse(by: RangeBy, [min, max]: [&'a [u8]; 2]) -> Outcome<Self> {
        Ok(match by {
            RangeBy::Rank => Self::Indexes(parse_int(min)?, parse_int(max)?),
            RangeBy::Score => Self::Between(
                RangeBound::parse_score(min, false)?,
                RangeBound::parse_score(max, true)?,
            ),
            RangeBy::Lex => {
                Self::Between(RangeBound::parse_lex(min, false)?, RangeBound::parse_lex(max, true)?)
            }
        })
    }

    fn ranks(&self, set: &Collection<'_>) -> Range<usize> {
        match self {
            Self::Indexes(start, stop) => arguments::indexes_to_ranks(*start, *stop, set.len()),
            Self::Between(min, max) => {
                let start = min.rank(set);
                start..max.rank(set).max(start)
            }
        }
    }
}

impl<'a> RangeBound<'a> {
    fn parse_score(text: &[u8], is_max: bool) -> Outcome<Self> {
        let excluded = text.strip_prefix(b"(");
        let score = float::parse_lenient(excluded.unwrap_or(text));
        let score = score.ok_or(static_error("ERR min or max is not a float"))?;
        Ok(Self::Score(score, is_max == excluded.is_none()))
    }

    const fn parse_lex(text: &'a [u8], is_max: bool) -> Outcome<Self> {
        match text {
            b"-" => Ok(Self::Unbounded(CollectionEnd::First)),
            b"+" => Ok(Self::Unbounded(CollectionEnd::Last)),
            [b'[', name @ ..] => Ok(Self::Lex(name, is_max)),
            [b'(', name @ ..] => Ok(Self::Lex(name, !is_max)),
            _ => Err(static_error("ERR min or max not valid string range item")),
        }
    }

    fn rank(&self, set: &Collection<'_>) -> usize {
        match *self {
            Self::Unbounded(end) => end.rank_range(0, set.len()).start,
            Self::Score(score, false) => set.count_below_score(score),
            Self::Score(score, true) => set.count_up_to_score(score),
            // Binary search by member name. Scores may differ, as long as they sort the members in name order.
            Self::Lex(name, is_after) => {
                let mut open = 0..set.len();
                while !open.is_empty() {
                    let middle = open.start.midpoint(open.end);
                    let order = set.at(middle).name.cmp(name);
                    let is_before = order.is_lt() || is_after && order.is_eq();
                    open = if is_before { middle + 1..open.end } else { open.start..middle };
                }
                open.start
            }
        }
    }
}
