//! `BITOP`: combines strings bit by bit, padding shorter ones with zeros.

use std::ops::Range;

use sunstar_base::ReplayRules;
use sunstar_base::limits::VALUE_MAX;
use sunstar_meter as meter;
use sunstar_store::string::{LongString, StrRef};
use sunstar_store::table::Entry;

use self::Operator::{CombineAllSources, ExactlyOne, FirstWithUnionOfRest, Not};
use super::vectors::{Join, join};
use crate::calls::failure::{SYNTAX, owned_error, static_error, static_limit_error};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The limit on the bytes that one `BITOP` reads before cluster version 4: a few milliseconds of work.
const OPERAND_BYTES_MAX: usize = 64 << 20;

/// How many bytes `BITOP` computes at a time.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Clone, Copy)]
enum Operator {
    Not,
    CombineAllSources(Join),
    /// Combines the first source with the union of the other sources.
    FirstWithUnionOfRest(Join),
    /// Keeps the bits that are set in exactly one source.
    ExactlyOne,
}

pub(super) fn bitop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (target, sources) = (args[2], &args[3..]);
    let operator = Operator::parse(args[1], sources.len(), space.rules())?;
    sources.iter().try_for_each(|key| space.look_up_value(key).map(drop))?;
    let lengths = sources.iter().flat_map(|key| space.string_len(key));
    let longest = lengths.max().unwrap_or(0);
    if longest * sources.len() > OPERAND_BYTES_MAX && !space.rules().meters_calls() {
        return Err(static_limit_error(
            "ERR the source keys of one BITOP have more than 64 MiB in all",
        ));
    }
    space.check_memory(longest)?;
    let texts =
        sources.iter().map(|key| space.entry(key).and_then(Entry::as_string).unwrap_or_default());
    let texts: Vec<_> = texts.collect();
    if longest == 0 {
        space.remove(target);
    } else if longest <= VALUE_MAX {
        let result = operator.apply(&texts, &(0..longest))?;
        space.put(target, &result, 0);
    } else {
        let mut result = LongString::new();
        for start in (0..longest).step_by(CHUNK_BYTES) {
            result.append(&operator.apply(&texts, &(start..longest.min(start + CHUNK_BYTES)))?);
        }
        space.put_long_string(target, result, 0);
    }
    reply.integer_usize(longest);
    Ok(())
}

impl Operator {
    fn parse(name: &[u8], sources: usize, rules: ReplayRules) -> Outcome<Self> {
        let name = name.to_ascii_uppercase();
        let operator = match &name[..] {
            b"AND" => CombineAllSources(Join::And),
            b"OR" => CombineAllSources(Join::Or),
            b"XOR" => CombineAllSources(Join::Xor),
            b"NOT" if sources == 1 => Not,
            b"NOT" => {
                return Err(static_error("ERR BITOP NOT must be called with a single source key."));
            }
            _ if !rules.has_newer_options() => return Err(SYNTAX),
            b"DIFF" => FirstWithUnionOfRest(Join::OnlyInSource),
            b"DIFF1" => FirstWithUnionOfRest(Join::OnlyInResult),
            b"ANDOR" => FirstWithUnionOfRest(Join::And),
            b"ONE" => ExactlyOne,
            _ => return Err(SYNTAX),
        };
        if matches!(operator, FirstWithUnionOfRest(_)) && sources < 2 {
            let name = name.escape_ascii();
            return Err(owned_error(format!(
                "ERR BITOP {name} must be called with at least two source keys."
            )));
        }
        Ok(operator)
    }

    /// Computes one byte range of the `BITOP` result.
    fn apply(self, sources: &[StrRef<'_>], range: &Range<usize>) -> Outcome<Vec<u8>> {
        let zeros = || vec![0; range.len()];
        match self {
            Not => combine_source_bitmaps(zeros(), sources, range, Join::NotSource),
            CombineAllSources(operation) => combine_source_bitmaps(
                copy_bitmap(&sources[0], range)?,
                &sources[1..],
                range,
                operation,
            ),
            FirstWithUnionOfRest(operation) => {
                let others = combine_source_bitmaps(zeros(), &sources[1..], range, Join::Or)?;
                combine_source_bitmaps(others, &sources[..1], range, operation)
            }
            ExactlyOne => {
                let (mut seen, mut repeated) = (zeros(), zeros());
                for source in sources.chunks(1) {
                    let seen_again =
                        combine_source_bitmaps(seen.clone(), source, range, Join::And)?;
                    join(&mut repeated, &seen_again, Join::Or);
                    seen = combine_source_bitmaps(seen, source, range, Join::Or)?;
                }
                join(&mut seen, &repeated, Join::OnlyInResult);
                Ok(seen)
            }
        }
    }
}

/// Folds `range` of each source into `result`, which has the range's length.
fn combine_source_bitmaps(
    mut result: Vec<u8>,
    sources: &[StrRef<'_>],
    range: &Range<usize>,
    operation: Join,
) -> Outcome<Vec<u8>> {
    for source in sources {
        let mut rest = &mut result[..];
        for block in source.slices(charge_read(source, range)?) {
            join(
                rest.split_off_mut(..block.len()).expect("the blocks lie in the range"),
                block,
                operation,
            );
        }
        join(rest, &vec![0; rest.len()], operation);
    }
    Ok(result)
}

/// Returns `range` of `source`, padded with zeros.
fn copy_bitmap(source: &StrRef<'_>, range: &Range<usize>) -> Outcome<Vec<u8>> {
    let mut bytes = Vec::with_capacity(range.len());
    source.slices(charge_read(source, range)?).for_each(|block| bytes.extend_from_slice(block));
    bytes.resize(range.len(), 0);
    Ok(bytes)
}

/// Charges for `range` of `source`, and returns the part of it that `source` has.
fn charge_read(source: &StrRef<'_>, range: &Range<usize>) -> Outcome<Range<usize>> {
    meter::charge_bytes(4, range.len());
    work::check_work_limits(0)?;
    Ok(range.start.min(source.len())..range.end.min(source.len()))
}
