//! Operations on whole sets in entries before cluster version 10. They add one member at a time, and are charged for that.

use sunstar_store::collection::Kind::Set;
use sunstar_store::collection::{Collection, Element};

use super::query::{OutputMode, SetOperation, SetOperator, nan_to_zero};
use crate::calls::memory::to_usize;
use crate::calls::{Args, Keyspace, Outcome, Reply, work};
use crate::commands::collections::elements;

pub(super) fn evaluate(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let query = SetOperation::parse(space, args)?;
    query.check_work_limits()?;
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

impl SetOperation<'_> {
    fn union(&self, space: &Keyspace<'_>, result: &mut Collection<'_>) -> Outcome<usize> {
        for source in &self.sources {
            for member in source.members.iter() {
                let weighted = nan_to_zero(self.weighted_score(source, member.score()));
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
        let (mut count, mut lookups) = (0, 0);
        for member @ Element { name, .. } in first.members.iter() {
            lookups += 1;
            let first_score = nan_to_zero(self.weighted_score(first, member.score()));
            let score = others.iter().try_fold(first_score, |score, other| {
                lookups += 1;
                // The error can be dropped: if the work budget is spent, the check after the fold fails too.
                work::check_work_limits(0).ok()?;
                let element = other.members.get(name).map(|value| Element { name, value });
                let found = element.map(|it| self.weighted_score(other, it.score()));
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
}

fn insert_member(result: &mut Collection<'_>, member: &[u8], score: f64) {
    match result.kind() {
        Set => _ = result.add(member),
        _ => result.set_score(member, score),
    }
}
