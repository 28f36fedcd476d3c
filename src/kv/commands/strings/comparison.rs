//! Compares a string with a value or a digest that the client knows: `DIGEST`, `DELEX`, `DELIFEQ`, and `SET`'s conditions.

use std::hash::Hasher as _;

use sunstar_meter as meter;
use sunstar_store::string::StrRef;
use twox_hash::XxHash3_64;

use crate::calls::failure::{static_error, wrong_arity};
use crate::calls::{Args, Keyspace, Outcome, Reply, work};

/// The length of a value's digest, in hexadecimal digits.
const DIGEST_DIGITS: usize = 16;

/// The number of bytes hashed per metered instruction.
const HASHED_BYTES_PER_INSTRUCTION: u64 = 32;

/// A value condition: `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Comparison {
    by_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    /// Parses a condition from its uppercase name.
    pub(super) const fn parse(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"IFEQ" => Self { by_digest: false, wants_equal: true },
            b"IFNE" => Self { by_digest: false, wants_equal: false },
            b"IFDEQ" => Self { by_digest: true, wants_equal: true },
            b"IFDNE" => Self { by_digest: true, wants_equal: false },
            _ => return None,
        })
    }

    /// Returns whether the comparison is true. A missing value equals nothing. As in Redis, only a digest's length is
    /// checked, and only if there is a value.
    pub(super) fn holds(self, value: Option<StrRef<'_>>, operand: &[u8]) -> Outcome<bool> {
        let is_equal = match value {
            None => false,
            Some(value) if !self.by_digest => value.equals(operand),
            Some(value) if operand.len() == DIGEST_DIGITS => {
                operand.eq_ignore_ascii_case(digest_of(value)?.as_bytes())
            }
            Some(_) => return Err(static_error("ERR must be exactly 16 hexadecimal characters")),
        };
        Ok(is_equal == self.wants_equal)
    }
}

pub(super) fn digest(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let digest = space.look_up_value(args[1])?.map(digest_of).transpose()?;
    reply.maybe_bulk(digest.as_ref().map(String::as_bytes));
    Ok(())
}

/// Handles `DELEX`. Redis reports a missing key first, then its type, and only then a bad condition.
pub(super) fn delex(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let holds = match (&args[2..], space.entry(args[1])) {
        ([], _) => true,
        ([_, _], None) => false,
        ([name, operand], Some(entry)) => {
            let value = entry.as_string().ok_or(static_error(
                "ERR Key should be of string type if conditions are specified",
            ))?;
            Comparison::parse(&name.to_ascii_uppercase())
                .ok_or(static_error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?
                .holds(Some(value), operand)?
        }
        _ => return Err(wrong_arity(args[0])),
    };
    reply.integer((holds && space.remove(args[1])).into());
    Ok(())
}

pub(super) fn delifeq(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let is_equal = space.string_value(args[1])?.is_some_and(|value| value.equals(args[2]));
    reply.integer((is_equal && space.remove(args[1])).into());
    Ok(())
}

/// XXH3 of 64 bits without a seed, which clients can compute too.
fn digest_of(value: StrRef<'_>) -> Outcome<String> {
    let mut hasher = XxHash3_64::new();
    for block in value.slices(0..value.len()) {
        meter::charge(block.len() as u64 / HASHED_BYTES_PER_INSTRUCTION);
        work::check_work_limits(0)?;
        hasher.write(block);
    }
    Ok(format!("{:0DIGEST_DIGITS$x}", hasher.finish()))
}
