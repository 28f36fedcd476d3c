//! Unions, intersections and differences of sets and sorted sets. The sources are walked side by side, in the order of
//! [`Collection::members`](sunstar_store::collection::Collection::members). Only a result that is stored becomes a collection.

mod query;
mod replay;

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use sunstar_store::collection::Kind::Set;
use sunstar_store::collection::{Member, MemberFinder, Members};

use self::query::{OutputMode, SetOperation, SetOperator, nan_to_zero};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The limits on work and memory are checked once for this many members that are read or looked for.
const STEPS_PER_CHECK: usize = 256;

/// So few members are looked up one by one, which costs less than sorting a packed source.
const DIRECT_LOOKUPS_MAX: usize = 16;

/// Only so many sources are walked beside the first. That bounds the memory of their sorted copies.
const WALKED_SOURCES_MAX: usize = 16;

/// The metered cost, in instructions, of moving a member through one level of a union's heap.
const HEAP_LEVEL_COST: u64 = 4;

/// Handles `SUNION`, `SINTER`, `SDIFF`, their `STORE` and `CARD` forms, and the same for sorted sets.
pub(super) fn evaluate(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    if space.is_in_log_entry() && !space.rules().merges_sets() {
        return replay::evaluate(space, args, reply);
    }
    let query = SetOperation::parse(space, args)?;
    query.check_work_limits()?;
    let mut result = Members::new(query.collection_kind);
    let count = match query.operator {
        SetOperator::Union => query.merge(space, &mut result)?,
        _ => query.filter_first(space, &mut result)?,
    };
    match query.output {
        OutputMode::Members => return reply_members(&query, &result.into_ranked(), reply),
        OutputMode::Stored => {
            space.check_memory(result.collection_bytes())?;
            let collection = result.into_collection();
            space.check_result_limits(&collection)?;
            space.store_collection(args[1], collection);
        }
        OutputMode::Count => {}
    }
    reply.integer_usize(count);
    Ok(())
}

fn reply_members(query: &SetOperation<'_>, members: &[Member<'_>], reply: &mut Reply) -> Outcome {
    match query.collection_kind {
        Set => reply.begin_set(members.len()),
        _ if query.with_scores => reply.pair_array(members.len()),
        _ => reply.array(members.len()),
    }
    members.iter().try_for_each(|member| {
        if !query.with_scores {
            return reply.bulk_within_size_limit(member.name);
        }
        reply.array(2);
        reply.bulk(member.name);
        reply.double(member.score);
        reply.check_size()
    })
}

impl SetOperation<'_> {
    /// Finds the members of any source, and returns their number.
    fn merge<'m>(&'m self, space: &Keyspace<'_>, result: &mut Members<'m>) -> Outcome<usize> {
        let (mut sources, mut heap, mut ranks) = (Vec::new(), BinaryHeap::new(), 0);
        let mut walk_bytes = 0;
        for (source, set) in self.sources.iter().enumerate() {
            let mut members = set.members.members();
            heap.extend(members.next().map(|member| Head { member, source }));
            sources.push((members, ranks));
            ranks += set.members.len();
            walk_bytes += set.members.member_walk_bytes();
            check_limits(space, result, walk_bytes, 0)?;
        }
        let cost = HEAP_LEVEL_COST * u64::from(sources.len().ilog2());
        let (mut last, mut count, mut steps) = (None::<Member<'_>>, 0, 0_usize);
        while let Some(mut head) = heap.peek_mut() {
            let Head { member, source } = *head;
            let (members, ranks_before) = &mut sources[source];
            match members.next() {
                Some(next) => {
                    head.member = next;
                    drop(head);
                }
                None => _ = PeekMut::pop(head),
            }
            sunstar_meter::charge(cost);
            let score = nan_to_zero(self.weighted_score(&self.sources[source], member.score));
            match &mut last {
                // A stored score has no negative zero.
                Some(last) if last.compare(&member).is_eq() => {
                    last.score = (self.aggregate)(last.score + 0.0, score);
                }
                _ => {
                    let mut first = member;
                    (first.score, first.rank, count) =
                        (score, *ranks_before + member.rank, count + 1);
                    if let Some(done) = last.replace(first) {
                        result.push(done);
                    }
                }
            }
            steps += 1;
            if steps.is_multiple_of(STEPS_PER_CHECK) {
                check_limits(space, result, walk_bytes, 0)?;
            }
        }
        if let Some(last) = last {
            result.push(last);
        }
        check_limits(space, result, walk_bytes, 0).map(|()| count)
    }

    /// Finds the members of the first source that are in all of the others, or in none. Returns their number.
    fn filter_first<'m>(
        &'m self,
        space: &Keyspace<'_>,
        result: &mut Members<'m>,
    ) -> Outcome<usize> {
        let (first, others) = self.sources.split_first().expect("there is at least one key");
        let (mut finders, mut count, mut lookups) = (Vec::new(), 0, 0_usize);
        let mut walk_bytes = 0;
        'members: for mut member in first.members.members() {
            member.score = nan_to_zero(self.weighted_score(first, member.score));
            for (at, other) in others.iter().enumerate() {
                lookups += 1;
                let is_new = at == finders.len();
                if is_new && (first.members.len() <= DIRECT_LOOKUPS_MAX || at >= WALKED_SOURCES_MAX)
                {
                    finders.push(MemberFinder::direct(&other.members));
                } else if is_new {
                    finders.push(other.members.member_finder());
                    walk_bytes += other.members.member_walk_bytes();
                }
                if is_new || lookups.is_multiple_of(STEPS_PER_CHECK) {
                    check_limits(space, result, walk_bytes, lookups)?;
                }
                match (self.operator, finders[at].score_of(&member)) {
                    (SetOperator::Difference, None) => {}
                    (SetOperator::Difference, Some(_)) | (_, None) => continue 'members,
                    (_, Some(score)) => {
                        member.score =
                            (self.aggregate)(member.score, self.weighted_score(other, score));
                    }
                }
            }
            count += 1;
            if self.output != OutputMode::Count {
                result.push(member);
            } else if count == self.limit {
                break;
            }
            if count.is_multiple_of(STEPS_PER_CHECK) {
                check_limits(space, result, walk_bytes, lookups)?;
            }
        }
        check_limits(space, result, walk_bytes, lookups).map(|()| count)
    }
}

/// Fails if the operation has used up its work or its memory. The walks of its sources take `walk_bytes`.
fn check_limits(
    space: &Keyspace<'_>,
    result: &Members<'_>,
    walk_bytes: usize,
    lookups: usize,
) -> Outcome {
    // Four lookups count as one element, since a lookup is cheaper than an insertion.
    work::check_work_limits(lookups / 4)?;
    space.check_working_memory(result.working_bytes() + walk_bytes)
}

/// The next member of one of a union's sources. A heap yields the least first, and of equal ones that of the first source.
#[derive(Clone, Copy)]
struct Head<'a> {
    member: Member<'a>,
    source: usize,
}

impl Ord for Head<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        other.member.compare(&self.member).then(other.source.cmp(&self.source))
    }
}

impl PartialOrd for Head<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head<'_> {}
