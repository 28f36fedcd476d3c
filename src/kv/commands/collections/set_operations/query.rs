//! The arguments of an operation on whole sets.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::ReplayRules;
use sunstar_commands::Id;
use sunstar_store::collection::Collection;
use sunstar_store::collection::Kind::{self, Set, SortedSet};

use crate::calls::arguments::{ZERO_NUMKEYS_ERROR, abs_usize, arg_eq, parse_at_least, parse_int};
use crate::calls::failure::{SYNTAX, owned_error, static_error};
use crate::calls::{Args, Keyspace, Outcome, float, work};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SetOperator {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OutputMode {
    Members,
    Stored,
    Count,
}

pub(super) struct WeightedSet<'a> {
    /// The members of one input set. Shared if its key is named twice, to avoid unpacking an integer set again.
    pub(super) members: Rc<Collection<'a>>,
    pub(super) weight: f64,
}

pub(super) struct SetOperation<'a> {
    pub(super) collection_kind: Kind,
    pub(super) operator: SetOperator,
    pub(super) output: OutputMode,
    pub(super) sources: Vec<WeightedSet<'a>>,
    pub(super) aggregate: fn(f64, f64) -> f64,
    /// `AGGREGATE COUNT`: every score counts as 1, like that of a member of a set.
    pub(super) ignores_scores: bool,
    pub(super) with_scores: bool,
    /// The `LIMIT` at which counting stops, or 0 for none.
    pub(super) limit: usize,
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

    pub(super) fn parse(space: &'a Keyspace<'_>, args: Args<'_>) -> Outcome<Self> {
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

    /// Fails if a union's sources, or the first source of another operation, are too large for one command.
    pub(super) fn check_work_limits(&self) -> Outcome {
        let sources = self.sources.iter().map(|source| &source.members);
        match (self.operator, &self.sources[0].members) {
            (SetOperator::Union, _) => {
                work::check_work_limits(sources.clone().map(|it| it.len()).sum())?;
                work::check_byte_limit(sources.map(|it| it.data_bytes()).sum())
            }
            (_, first) if self.limit == 0 => work::check_work_for_elements(first, first.len()),
            _ => Ok(()),
        }
    }

    /// Returns what a member with `score` in `source` adds to its score in the result.
    pub(super) fn weighted_score(&self, source: &WeightedSet<'_>, score: f64) -> f64 {
        let has_score = source.members.kind() != Set && !self.ignores_scores;
        if has_score { source.weight * score } else { source.weight }
    }
}

fn add_scores(one: f64, other: f64) -> f64 {
    nan_to_zero(one + other)
}

pub(super) const fn nan_to_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}
