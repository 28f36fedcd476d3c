//! Sorted set commands on individual members. See also `ranges`, `pops` and `set_operations`.

use sunstar_commands::{Id, SortedSetCommand};
use sunstar_store::collection::Kind::SortedSet;

use super::{elements, pops, ranges, set_operations};
use crate::calls::arguments::arg_eq;
use crate::calls::failure::{NOT_A_FLOAT, SYNTAX, static_error, wrong_arity};
use crate::calls::{Args, Handler, Keyspace, Outcome, Reply, float};

pub(crate) const fn handler(id: SortedSetCommand) -> Handler {
    match id {
        SortedSetCommand::BZMPOP | SortedSetCommand::ZMPOP => pops::multi_pop,
        SortedSetCommand::BZPOPMAX | SortedSetCommand::BZPOPMIN => pops::blocking_pop,
        SortedSetCommand::ZADD | SortedSetCommand::ZINCRBY => zadd,
        SortedSetCommand::ZCARD => elements::count_elements,
        SortedSetCommand::ZCOUNT | SortedSetCommand::ZLEXCOUNT => ranges::zcount,
        SortedSetCommand::ZDIFF
        | SortedSetCommand::ZDIFFSTORE
        | SortedSetCommand::ZINTER
        | SortedSetCommand::ZINTERCARD
        | SortedSetCommand::ZINTERSTORE
        | SortedSetCommand::ZUNION
        | SortedSetCommand::ZUNIONSTORE => set_operations::evaluate,
        SortedSetCommand::ZMSCORE | SortedSetCommand::ZSCORE => zscore,
        SortedSetCommand::ZPOPMAX | SortedSetCommand::ZPOPMIN => pops::pop_sorted_set,
        SortedSetCommand::ZRANDMEMBER => elements::random_elements,
        SortedSetCommand::ZRANGE
        | SortedSetCommand::ZRANGEBYLEX
        | SortedSetCommand::ZRANGEBYSCORE
        | SortedSetCommand::ZREVRANGE
        | SortedSetCommand::ZREVRANGEBYLEX
        | SortedSetCommand::ZREVRANGEBYSCORE => ranges::zrange,
        SortedSetCommand::ZRANGESTORE => ranges::zrangestore,
        SortedSetCommand::ZRANK | SortedSetCommand::ZREVRANK => zrank,
        SortedSetCommand::ZREM => elements::remove,
        SortedSetCommand::ZREMRANGEBYLEX
        | SortedSetCommand::ZREMRANGEBYRANK
        | SortedSetCommand::ZREMRANGEBYSCORE => ranges::zremrange,
        SortedSetCommand::ZSCAN => elements::scan,
    }
}

#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
struct ZaddOptions {
    only_new: bool,
    only_present: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    is_increment: bool,
}

/// Handles `ZADD` and `ZINCRBY`.
pub(crate) fn zadd(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let mut options =
        ZaddOptions { is_increment: args.id() == Id::ZINCRBY, ..ZaddOptions::default() };
    let words = args[2..].iter().take_while(|word| options.parse_flag(word)).count();
    let (pairs @ [[first, _], further @ ..], []) = args[2 + words..].as_chunks() else {
        return Err(SYNTAX);
    };
    options.validate(pairs.len())?;
    // All scores are validated before any is stored. The first is kept separately, so a single score needs no allocation.
    let first = float::parse_strict(first).ok_or(NOT_A_FLOAT)?;
    let further: Option<Vec<f64>> =
        further.iter().map(|[score, _]| float::parse_strict(score)).collect();
    let further = further.ok_or(NOT_A_FLOAT)?;
    let scores = std::iter::once(first).chain(further.iter().copied());
    space.modify_collection(args[1], SortedSet, |set| {
        let (mut count, mut new) = (0, None);
        for (at, ([_, member], input)) in pairs.iter().zip(scores).enumerate() {
            set.prefetch_from(at, |at| Some((pairs.get(at)?[1], Some(further[at - 1]))));
            let old = set.score(member);
            new = options.new_score(old, input)?;
            if let Some(score) = new.filter(|_| new != old) {
                set.set_score(member, score);
                count += usize::from(old.is_none() || options.counts_changed);
            }
        }
        if options.is_increment {
            reply.maybe_double(new);
        } else {
            reply.integer_usize(count);
        }
        Ok(())
    })?
}

impl ZaddOptions {
    /// Sets the option named by `word`. Returns false if `word` is not an option.
    fn parse_flag(&mut self, word: &[u8]) -> bool {
        let flags = [
            ("NX", &mut self.only_new),
            ("XX", &mut self.only_present),
            ("GT", &mut self.only_greater),
            ("LT", &mut self.only_less),
            ("CH", &mut self.counts_changed),
            ("INCR", &mut self.is_increment),
        ];
        let found = flags.into_iter().find(|(name, _)| arg_eq(word, name));
        found.map(|(_, flag)| *flag = true).is_some()
    }

    fn validate(self, pairs: usize) -> Outcome {
        if self.only_new && self.only_present {
            return Err(static_error("ERR XX and NX options at the same time are not compatible"));
        }
        if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            return Err(static_error(
                "ERR GT, LT, and/or NX options at the same time are not compatible",
            ));
        }
        if self.is_increment && pairs > 1 {
            return Err(static_error("ERR INCR option supports a single increment-element pair"));
        }
        Ok(())
    }

    /// Returns the member's new score, unless an option rules it out.
    fn new_score(self, old: Option<f64>, input: f64) -> Outcome<Option<f64>> {
        let Some(old) = old else { return Ok((!self.only_present).then_some(input)) };
        let new = if self.is_increment { old + input } else { input };
        if self.only_new || self.only_greater && new <= old || self.only_less && new >= old {
            return Ok(None);
        }
        if new.is_nan() {
            return Err(static_error("ERR resulting score is not a number (NaN)"));
        }
        Ok(Some(new))
    }
}

/// Handles `ZSCORE` and `ZMSCORE`.
fn zscore(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let set = space.look_up_collection(args[1], SortedSet)?;
    if args.id() == Id::ZMSCORE {
        reply.array(args.len() - 2);
    }
    args[2..].iter().try_for_each(|member| {
        reply.maybe_double(set.score(member));
        reply.check_size()
    })
}

/// Handles `ZRANK` and `ZREVRANK`.
fn zrank(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let with_score = match args[3..] {
        [] => false,
        [word] if arg_eq(word, "WITHSCORE") => true,
        [_] => return Err(SYNTAX),
        _ => return Err(wrong_arity(args[0])),
    };
    let set = space.look_up_collection(args[1], SortedSet)?;
    let rank = |score| match args.id() {
        Id::ZRANK => set.rank(score, args[2]),
        _ => set.len() - 1 - set.rank(score, args[2]),
    };
    match (set.score(args[2]), with_score) {
        (None, false) => reply.null(),
        (None, true) => reply.null_array(),
        (Some(score), false) => reply.integer_usize(rank(score)),
        (Some(score), true) => {
            reply.array(2);
            reply.integer_usize(rank(score));
            reply.double(score);
        }
    }
    Ok(())
}
