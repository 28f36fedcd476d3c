//! `BITOP`: combines strings bit by bit. Shorter ones go on with zeros.

use std::ops::Range;

use sunstar_base::Rules;
use sunstar_base::limits::VALUE_MAX;
use sunstar_meter as meter;
use sunstar_store::string::{LongString, Text};
use sunstar_store::table::Entry;

use crate::calls::failure::{Failure, SYNTAX, fixed, fixed_limit, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::{Args, Outcome, work};

/// The most bytes of values that one `BITOP` reads before cluster version 4, which takes some milliseconds.
const OPERANDS_MAX: usize = 64 << 20;

/// How many bytes `BITOP` computes at a time.
const STRETCH_BYTES: usize = 64 << 10;

/// Combines the bytes of a source with those of the result so far.
type Join = fn(&mut [u8], &[u8]);

const OR: Join = |result, source| each(result, source, |a, b| a | b);
const AND: Join = |result, source| each(result, source, |a, b| a & b);

#[derive(Clone, Copy)]
enum Operator {
    /// Joins every source to a result that begins as these bytes.
    Fold(u8, Join),
    /// Joins the first source to the union of the others.
    FirstToRest(Join),
    /// The bits that exactly one source has.
    One,
}

pub(super) fn bitop(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (target, sources) = (args[2], &args[3..]);
    let operator = Operator::read(args[1], sources.len(), space.rules())?;
    sources.iter().try_for_each(|key| space.look_up_value(key).map(drop))?;
    let lengths = sources.iter().flat_map(|key| space.length(key));
    let longest = lengths.max().unwrap_or(0);
    if longest * sources.len() > OPERANDS_MAX && !space.rules().meters_calls() {
        return Err(fixed_limit("ERR the source keys of one BITOP have more than 64 MiB in all"));
    }
    space.check_room(longest)?;
    let texts =
        sources.iter().map(|key| space.entry(key).and_then(Entry::text).unwrap_or_default());
    let texts: Vec<_> = texts.collect();
    if longest == 0 {
        space.remove(target);
    } else if longest <= VALUE_MAX {
        let result = operator.apply(&texts, &(0..longest))?;
        space.put(target, &result, 0);
    } else {
        let mut result = LongString::new();
        for start in (0..longest).step_by(STRETCH_BYTES) {
            result.append(&operator.apply(&texts, &(start..longest.min(start + STRETCH_BYTES)))?);
        }
        space.put_long(target, result, 0);
    }
    reply.count(longest);
    Ok(())
}

impl Operator {
    fn read(name: &[u8], sources: usize, rules: Rules) -> Result<Self, Failure> {
        let name = name.to_ascii_uppercase();
        let operator = match &name[..] {
            b"AND" => Self::Fold(0xff, AND),
            b"OR" => Self::Fold(0, OR),
            b"XOR" => Self::Fold(0, |result, source| each(result, source, |a, b| a ^ b)),
            b"NOT" if sources == 1 => {
                Self::Fold(0, |result, source| each(result, source, |_, b| !b))
            }
            b"NOT" => return Err(fixed("ERR BITOP NOT must be called with a single source key.")),
            _ if !rules.has_newer_options() => return Err(SYNTAX),
            b"DIFF" => Self::FirstToRest(|rest, first| each(rest, first, |a, b| !a & b)),
            b"DIFF1" => Self::FirstToRest(|rest, first| each(rest, first, |a, b| a & !b)),
            b"ANDOR" => Self::FirstToRest(AND),
            b"ONE" => Self::One,
            _ => return Err(SYNTAX),
        };
        if matches!(operator, Self::FirstToRest(_)) && sources < 2 {
            let name = name.escape_ascii();
            return Err(worded(format!(
                "ERR BITOP {name} must be called with at least two source keys."
            )));
        }
        Ok(operator)
    }

    /// Computes a range of the result.
    fn apply(self, sources: &[Text<'_>], range: &Range<usize>) -> Result<Vec<u8>, Failure> {
        let zeros = || vec![0; range.len()];
        match self {
            Self::Fold(neutral, join) => fold(vec![neutral; range.len()], sources, range, join),
            Self::FirstToRest(join) => {
                fold(fold(zeros(), &sources[1..], range, OR)?, &sources[..1], range, join)
            }
            Self::One => {
                let (mut seen, mut repeated) = (zeros(), zeros());
                for source in sources.chunks(1) {
                    OR(&mut repeated, &fold(seen.clone(), source, range, AND)?);
                    seen = fold(seen, source, range, OR)?;
                }
                each(&mut seen, &repeated, |a, b| a & !b);
                Ok(seen)
            }
        }
    }
}

/// Joins a range of each source to `result`, which is as long.
fn fold(
    mut result: Vec<u8>,
    sources: &[Text<'_>],
    range: &Range<usize>,
    join: Join,
) -> Result<Vec<u8>, Failure> {
    for source in sources {
        meter::charge_bytes(4, range.len());
        work::check(0)?;
        let mut rest = &mut result[..];
        for block in source.blocks(range.start.min(source.len())..range.end.min(source.len())) {
            join(rest.split_off_mut(..block.len()).expect("the blocks lie in the range"), block);
        }
        join(rest, &vec![0; rest.len()]);
    }
    Ok(result)
}

fn each(result: &mut [u8], source: &[u8], combine: impl Fn(u8, u8) -> u8) {
    result.iter_mut().zip(source).for_each(|(a, &b)| *a = combine(*a, b));
}
