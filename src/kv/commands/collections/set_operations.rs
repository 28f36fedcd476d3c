//! Unions, intersections and differences of sets and sorted sets.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::ReplayRules;
use sunstar_commands::Id;
use sunstar_store::collection::Kind::{self, Set, SortedSet};
use sunstar_store::collection::{Collection, Element};

use super::elements;
use crate::calls::arguments::{ZERO_NUMKEYS_ERROR, abs_usize, arg_eq, parse_at_least, parse_int};
use crate::calls::failure::{SYNTAX, owned_error, static_error};
use crate::calls::memory::to_usize;
use crate::calls::{Args, Keyspace, Outcome, Reply, float, work};

#[derive(Clone, Copy, PartialEq, Eq)]
enum SetOperator {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OutputMode {
    Members,
    Stored,
    Count,
}

struct WeightedSet<'a> {
    /// The members of one input set. Shared if its key is named twice, to avoid unpacking an integer set again.
    members: Rc<Collection<'a>>,
    weight: f64,
}

struct SetOperation<'a> {
    collection_kind: Kind,
    operator: SetOperator,
    output: OutputMode,
    sources: Vec<WeightedSet<'a>>,
    aggregate: fn(f64, f64) -> f64,
    /// `AGGREGATE COUNT`: every score counts as 1, like that of a member of a set.
    ignores_scores: bool,
    with_scores: bool,
    /// The `LIMIT` at which counting stops, or 0 for none.
    limit: usize,
}

/// Handles `SUNION`, `SINTER`, `SDIFF`, their `STORE` and `CARD` forms, and the same for sorted sets.
pub(super) fn evaluate(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = SetOperation::parse(space, args)?;
    let mut result = Collection::new(query.collection_kind);
    let count = match query.operator {
        SetOperator::Union => query.union(space, &mut result)?,
        _ => query.intersect_or_diff(space, &mut result)?,
    };
    if query.output == OutputMode::Members {
        let result_cost = to_usize(result.memory_cost().bytes_for(space.rules()));
        space.check_working_memory(result_cost + result.data_bytes())?;
    }
    match (query.output, query.collection_kind) {
        (OutputMode::Members, Set) => return elements::reply_members(&result, reply),
        (OutputMode::Members, kind) => {
            return elements::reply_elements(reply, kind, query.with_scores, count, result.iter());
        }
        (OutputMode::Stored, _) => space.store_collection(args[1], result),
        (OutputMode::Count, _) => {}
    }
    reply.integer_usize(count);
    Ok(())
}

impl<'a> SetOperation<'a> {
    fn for_command(id: Id) -> Self {
        let collection_kind = if matches!(id, Id::Set(_)) { Set } else { SortedSet };
        let (operator, output) = match id {
            Id::SUNION | Id::ZUNION => (SetOperator::Union, OutputMode::Members),
            Id::SUNIONSTORE | Id::ZUNIONSTORE => (SetOperator::Union, OutputMode::Stored),
            Id::SINTER | Id::ZINTER => (SetOperator::Intersection, OutputMode::Members),
            Id::SINTERSTORE | Id::ZINTERSTORE => (SetOperator::Intersection, OutputMode::Stored),
            Id::SINTERCARD | Id::ZINTERCARD => (SetOperator::Intersection, OutputMode::Count),
            Id::SDIFF | Id::ZDIFF => (SetOperator::Difference, OutputMode::Members),
            _ => (SetOperator::Difference, OutputMode::Stored),
        };
        Self {
            collection_kind,
            operator,
            output,
            sources: Vec::new(),
            aggregate: add_scores,
            ignores_scores: false,
            with_scores: false,
            limit: 0,
        }
    }

    fn parse(space: &'a Keyspace<'_>, args: Args<'_>) -> Outcome<Self> {
        let mut query = Self::for_command(args.id());
        let mut words = &args[1 + usize::from(query.output == OutputMode::Stored)..];
        let count = query.parse_numkeys(args.command.name, &mut words)?;
        let (keys, options) = words.split_at_checked(count).ok_or(match query.collection_kind {
            Set => static_error("ERR Number of keys can't be greater than number of args"),
            _ => SYNTAX,
        })?;
        // Redis checks options before types for sets, and after them for sorted sets.
        if query.collection_kind == Set {
            query.parse_options(options, space.rules())?;
        }
        let mut known = BTreeMap::new();
        for key in keys {
            let members = space.look_up_collection(key, query.collection_kind);
            let members = members.or_else(|_| space.collection_or_empty(key, Set))?;
            let members = Rc::clone(known.entry(key).or_insert_with(|| Rc::new(members)));
            query.sources.push(WeightedSet { members, weight: 1.0 });
            if space.rules().bounds_repeated_arguments() {
                work::check_work_limits(0)?;
            }
        }
        query.parse_options(options, space.rules())?;
        // Sort the source sets by size: that minimises the work, and matches the order in which Redis sums scores.
        if query.operator == SetOperator::Intersection
            || (query.operator, query.collection_kind) == (SetOperator::Union, SortedSet)
        {
            query.sources.sort_by_key(|source| source.members.len());
        }
        Ok(query)
    }

    fn parse_numkeys(&self, name: &str, words: &mut &[&[u8]]) -> Outcome<usize> {
        if self.collection_kind == Set && self.output != OutputMode::Count {
            return Ok(words.len());
        }
        let count = words.split_off_first().expect("the arity is checked");
        if self.collection_kind == Set {
            return parse_at_least(1, count, ZERO_NUMKEYS_ERROR);
        }
        Some(parse_int(count)?).filter(|&count| count > 0).map(abs_usize).ok_or_else(|| {
            owned_error(format!("ERR at least 1 input key is needed for '{name}' command"))
        })
    }

    fn parse_options(&mut self, words: &[&[u8]], rules: ReplayRules) -> Outcome {
        let allows_weights =
            self.operator != SetOperator::Difference && self.output != OutputMode::Count;
        let mut words = words.iter();
        while let Some(word) = words.next() {
            if arg_eq(word, "WEIGHTS") && allows_weights && words.len() >= self.sources.len() {
                for (source, weight) in self.sources.iter_mut().zip(&mut words) {
                    source.weight = float::parse_strict(weight)
                        .ok_or(static_error("ERR weight value is not a float"))?;
                }
            } else if arg_eq(word, "AGGREGATE") && allows_weights {
                let name = words.next().ok_or(SYNTAX)?.to_ascii_uppercase();
                self.ignores_scores = name == b"COUNT";
                self.aggregate = match &name[..] {
                    b"SUM" => add_scores,
                    b"COUNT" if rules.has_newer_options() => add_scores,
                    b"MIN" => f64::min,
                    b"MAX" => f64::max,
                    _ => return Err(SYNTAX),
                };
            } else if arg_eq(word, "WITHSCORES") && self.output == OutputMode::Members {
                self.with_scores = true;
            } else if arg_eq(word, "LIMIT") && self.output == OutputMode::Count {
                self.limit =
                    parse_at_least(0, words.next().ok_or(SYNTAX)?, "ERR LIMIT can't be negative")?;
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(())
    }

    fn union(&self, space: &Keyspace<'_>, result: &mut Collection<'_>) -> Outcome<usize> {
        work::check_work_limits(self.sources.iter().map(|source| source.members.len()).sum())?;
        work::check_byte_limit(
            self.sources.iter().map(|source| source.members.data_bytes()).sum(),
        )?;
        for source in &self.sources {
            for member in source.members.iter() {
                let weighted = nan_to_zero(self.weighted_score(source, member));
                let score =
                    result.score(member.name).map_or(weighted, |it| (self.aggregate)(it, weighted));
                insert_member(result, member.name, score);
                space.check_result_limits(result)?;
            }
        }
        Ok(result.len())
    }

    /// Finds the members of the first source that are in all of the others, or in none.
    fn intersect_or_diff(
        &self,
        space: &Keyspace<'_>,
        result: &mut Collection<'_>,
    ) -> Outcome<usize> {
        let (first, others) = self.sources.split_first().expect("there is at least one key");
        if self.limit == 0 {
            work::check_work_for_elements(&first.members, first.members.len())?;
        }
        let (mut count, mut lookups) = (0, 0);
        for member @ Element { name, .. } in first.members.iter() {
            lookups += 1;
            let first_score = nan_to_zero(self.weighted_score(first, member));
            let score = others.iter().try_fold(first_score, |score, other| {
                lookups += 1;
                // The error can be dropped: if the work budget is spent, the check after the fold fails too.
                work::check_work_limits(0).ok()?;
                let element = other.members.get(name).map(|value| Element { name, value });
                let found = element.map(|it| self.weighted_score(other, it));
                match self.operator {
                    SetOperator::Difference => found.is_none().then_some(score),
                    _ => found.map(|found| (self.aggregate)(score, found)),
                }
            });
            // Count four lookups as one element against the work limits, since a lookup is cheaper than an insertion.
            work::check_work_limits(lookups / 4)?;
            let Some(score) = score else { continue };
            count += 1;
            if self.output != OutputMode::Count {
                insert_member(result, name, score);
                space.check_result_limits(result)?;
            } else if count == self.limit {
                break;
            }
        }
        Ok(count)
    }

    fn weighted_score(&self, source: &WeightedSet<'_>, member: Element<'_>) -> f64 {
        let has_score = source.members.kind() != Set && !self.ignores_scores;
        if has_score { source.weight * member.score() } else { source.weight }
    }
}

fn insert_member(result: &mut Collection<'_>, member: &[u8], score: f64) {
    match result.kind() {
        Set => _ = result.add(member),
        _ => result.set_score(member, score),
    }
}

fn add_scores(one: f64, other: f64) -> f64 {
    nan_to_zero(one + other)
}

const fn nan_to_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
