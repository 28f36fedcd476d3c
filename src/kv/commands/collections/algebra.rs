//! Unions, intersections and differences of sets and sorted sets.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::Rules;
use sunstar_commands::Id;
use sunstar_store::collection::Kind::{self, Set, SortedSet};
use sunstar_store::collection::{Collection, Element};

use super::elements;
use crate::calls::arguments::{NO_KEYS, at_least, integer, is, magnitude};
use crate::calls::failure::{Failure, SYNTAX, fixed, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::memory::size;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, float, work};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Members,
    Stored,
    Count,
}

struct Source<'a> {
    /// The source's members. Repeats of a key share them, because a small set of integers is unpacked into a copy.
    members: Rc<Collection<'a>>,
    weight: f64,
}

struct Query<'a> {
    kind: Kind,
    operator: Operator,
    output: Output,
    sources: Vec<Source<'a>>,
    aggregate: fn(f64, f64) -> f64,
    /// `AGGREGATE COUNT`: every score counts as 1, like that of a member of a set.
    ignores_scores: bool,
    with_scores: bool,
    /// The `LIMIT` at which counting stops, or 0 for none.
    limit: usize,
}

/// `SUNION`, `SINTER`, `SDIFF`, their `STORE` and `CARD` forms, and the same for sorted sets.
pub(super) fn combine(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = Query::read(space, args)?;
    let mut result = Collection::new(query.kind);
    let count = match query.operator {
        Operator::Union => query.unite(space, &mut result)?,
        _ => query.filter(space, &mut result)?,
    };
    if query.output == Output::Members {
        space.check_working_memory(size(result.cost().by(space.rules())) + result.size())?;
    }
    match (query.output, query.kind) {
        (Output::Members, Set) => return elements::members(&result, reply),
        (Output::Members, kind) => {
            return elements::list(reply, kind, query.with_scores, count, result.iter());
        }
        (Output::Stored, _) => space.store(args[1], result),
        (Output::Count, _) => {}
    }
    reply.count(count);
    Ok(())
}

impl<'a> Query<'a> {
    fn of(id: Id) -> Self {
        let kind = if matches!(id, Id::Set(_)) { Set } else { SortedSet };
        let (operator, output) = match id {
            Id::SUNION | Id::ZUNION => (Operator::Union, Output::Members),
            Id::SUNIONSTORE | Id::ZUNIONSTORE => (Operator::Union, Output::Stored),
            Id::SINTER | Id::ZINTER => (Operator::Intersection, Output::Members),
            Id::SINTERSTORE | Id::ZINTERSTORE => (Operator::Intersection, Output::Stored),
            Id::SINTERCARD | Id::ZINTERCARD => (Operator::Intersection, Output::Count),
            Id::SDIFF | Id::ZDIFF => (Operator::Difference, Output::Members),
            _ => (Operator::Difference, Output::Stored),
        };
        Self {
            kind,
            operator,
            output,
            sources: Vec::new(),
            aggregate: sum,
            ignores_scores: false,
            with_scores: false,
            limit: 0,
        }
    }

    fn read(space: &'a Keyspace<'_>, args: Args<'_>) -> Result<Self, Failure> {
        let mut query = Self::of(args.id());
        let mut words = &args[1 + usize::from(query.output == Output::Stored)..];
        let count = query.take_key_count(args.command.name, &mut words)?;
        let (keys, options) = words.split_at_checked(count).ok_or(match query.kind {
            Set => fixed("ERR Number of keys can't be greater than number of args"),
            _ => SYNTAX,
        })?;
        // Redis checks options before types for sets, and after them for sorted sets.
        if query.kind == Set {
            query.read_options(options, space.rules())?;
        }
        let mut known = BTreeMap::new();
        for key in keys {
            let members = space.look_up_collection(key, query.kind);
            let members = members.or_else(|_| space.collection(key, Set))?;
            let members = Rc::clone(known.entry(key).or_insert_with(|| Rc::new(members)));
            query.sources.push(Source { members, weight: 1.0 });
            if space.rules().bounds_repeated_arguments() {
                work::check(0)?;
            }
        }
        query.read_options(options, space.rules())?;
        // Smallest first: that is the least work, and the order in which Redis rounds sums.
        if query.operator == Operator::Intersection
            || (query.operator, query.kind) == (Operator::Union, SortedSet)
        {
            query.sources.sort_by_key(|source| source.members.len());
        }
        Ok(query)
    }

    fn take_key_count(&self, name: &str, words: &mut &[&[u8]]) -> Result<usize, Failure> {
        if self.kind == Set && self.output != Output::Count {
            return Ok(words.len());
        }
        let count = words.split_off_first().expect("the arity is checked");
        if self.kind == Set {
            return at_least(1, count, NO_KEYS);
        }
        Some(integer(count)?).filter(|&count| count > 0).map(magnitude).ok_or_else(|| {
            worded(format!("ERR at least 1 input key is needed for '{name}' command"))
        })
    }

    fn read_options(&mut self, words: &[&[u8]], rules: Rules) -> Outcome {
        let weighs = self.operator != Operator::Difference && self.output != Output::Count;
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if is(word, "WEIGHTS") && weighs && words.len() >= self.sources.len() {
                for (source, weight) in self.sources.iter_mut().zip(&mut words) {
                    source.weight =
                        float::read(weight).ok_or(fixed("ERR weight value is not a float"))?;
                }
            } else if is(word, "AGGREGATE") && weighs {
                let name = words.next().ok_or(SYNTAX)?.to_ascii_uppercase();
                self.ignores_scores = name == b"COUNT";
                self.aggregate = match &name[..] {
                    b"SUM" => sum,
                    b"COUNT" if rules.has_newer_options() => sum,
                    b"MIN" => f64::min,
                    b"MAX" => f64::max,
                    _ => return Err(SYNTAX),
                };
            } else if is(word, "WITHSCORES") && self.output == Output::Members {
                self.with_scores = true;
            } else if is(word, "LIMIT") && self.output == Output::Count {
                self.limit =
                    at_least(0, words.next().ok_or(SYNTAX)?, "ERR LIMIT can't be negative")?;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(())
    }

    fn unite(&self, space: &Keyspace<'_>, result: &mut Collection<'_>) -> Result<usize, Failure> {
        work::check(self.sources.iter().map(|source| source.members.len()).sum())?;
        work::check_bytes(self.sources.iter().map(|source| source.members.size()).sum())?;
        for source in &self.sources {
            for member in source.members.iter() {
                let own = or_zero(self.weigh(source, member));
                let score = result.score(member.name).map_or(own, |it| (self.aggregate)(it, own));
                include(result, member.name, score);
                space.check_result(result)?;
            }
        }
        Ok(result.len())
    }

    /// Finds the members of the first source that are in all of the others, or in none.
    fn filter(&self, space: &Keyspace<'_>, result: &mut Collection<'_>) -> Result<usize, Failure> {
        let (first, others) = self.sources.split_first().expect("there is at least one key");
        if self.limit == 0 {
            work::check_share(&first.members, first.members.len())?;
        }
        let (mut count, mut lookups) = (0, 0);
        for member @ Element { name, .. } in first.members.iter() {
            lookups += 1;
            let score =
                others.iter().try_fold(or_zero(self.weigh(first, member)), |score, other| {
                    lookups += 1;
                    // If the work is used up, the check below fails too.
                    work::check(0).ok()?;
                    let found = other
                        .members
                        .get(name)
                        .map(|value| self.weigh(other, Element { name, value }));
                    match self.operator {
                        Operator::Difference => found.is_none().then_some(score),
                        _ => found.map(|found| (self.aggregate)(score, found)),
                    }
                });
            // A lookup costs a fraction of an insertion.
            work::check(lookups / 4)?;
            let Some(score) = score else { continue };
            count += 1;
            if self.output != Output::Count {
                include(result, name, score);
                space.check_result(result)?;
            } else if count == self.limit {
                break;
            }
        }
        Ok(count)
    }

    fn weigh(&self, source: &Source<'_>, member: Element<'_>) -> f64 {
        let has_score = source.members.kind() != Set && !self.ignores_scores;
        if has_score { source.weight * member.score() } else { source.weight }
    }
}

fn include(result: &mut Collection<'_>, member: &[u8], score: f64) {
    match result.kind() {
        Set => _ = result.add(member),
        _ => result.set_score(member, score),
    }
}

fn sum(one: f64, other: f64) -> f64 {
    or_zero(one + other)
}

const fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
