//! `INCREX`: a counter with bounds and a TTL. Arguments are checked in the order in which Redis 8.8 reports errors.

use std::mem;
use std::ops::RangeInclusive;

use sunstar_store::string::StrRef;

use super::store::store_string;
use crate::calls::failure::{SYNTAX, owned_error, static_error};
use crate::calls::number::{self, Decimal};
use crate::calls::{Args, Keyspace, Outcome, Reply};
use crate::commands::keys::expiry::{ExpiryFormat, parse_expiry};

/// The sentinel for infinity: greater than any decimal and than the default bounds.
const INFINITY: i128 = i128::MAX;

/// The numeric type of an `INCREX` counter. Both are computed as `i128`, a decimal as its [`Decimal::to_fixed_point`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum NumberKind {
    Integer,
    Decimal,
}

#[derive(Default)]
struct Options<'a> {
    increment: Option<(NumberKind, i128)>,
    lower_bound: Option<&'a [u8]>,
    upper_bound: Option<&'a [u8]>,
    /// `SATURATE`: clamps an out-of-bounds result to the bound, instead of leaving the counter unchanged.
    saturates: bool,
    expiry_option: Option<(ExpiryFormat, &'a [u8])>,
    removes_ttl: bool,
    /// `ENX`: a key that has an expiry keeps it.
    keeps_expiry: bool,
}

pub(super) fn increx(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let (key, options) = (args[1], Options::read(&args[2..])?);
    let (kind, increment) = options.increment.unwrap_or((NumberKind::Integer, 1));
    let bounds = options.bounds(kind)?;
    let expiry = options.expiry(space, key)?;
    // A long string cannot be a number, so it is replaced by an empty one, which fails to parse.
    let current =
        space.string_value(key)?.map_or(Some(&b"0"[..]), StrRef::as_short).unwrap_or_default();
    let current = require_finite(kind.parse(current, "value")?, "value")?;
    let sum = current.saturating_add(increment).clamp(1 - INFINITY, INFINITY - 1);
    let is_applied = options.saturates || bounds.contains(&sum);
    let result = if is_applied { sum.clamp(*bounds.start(), *bounds.end()) } else { current };
    let texts = [kind.format_number(result)?, kind.format_number(result.saturating_sub(current))?];
    if is_applied {
        store_string(space, key, texts[0].as_bytes(), expiry, !options.removes_ttl);
    }
    reply.array(texts.len());
    for text in texts {
        let marker = if kind == NumberKind::Integer { ':' } else { ',' };
        reply.push_raw(format!("{marker}{text}\r\n").as_bytes());
    }
    Ok(())
}

impl<'a> Options<'a> {
    fn read(words: &[&'a [u8]]) -> Outcome<Self> {
        let (mut options, mut words) = (Self::default(), words.iter().copied());
        while let Some(word) = words.next() {
            let mut operand = || words.next().ok_or(SYNTAX);
            let is_repeated = match &word.to_ascii_uppercase()[..] {
                name @ (b"BYINT" | b"BYFLOAT") if options.increment.is_none() => {
                    let kind =
                        if name == b"BYINT" { NumberKind::Integer } else { NumberKind::Decimal };
                    let by =
                        require_finite(kind.parse(operand()?, "Increment")?, "BYFLOAT increment")?;
                    options.increment.replace((kind, by)).is_some()
                }
                b"LBOUND" => options.lower_bound.replace(operand()?).is_some(),
                b"UBOUND" => options.upper_bound.replace(operand()?).is_some(),
                b"SATURATE" => mem::replace(&mut options.saturates, true),
                b"PERSIST" => mem::replace(&mut options.removes_ttl, true),
                b"ENX" => mem::replace(&mut options.keeps_expiry, true),
                name => {
                    let form = ExpiryFormat::from_option(name).ok_or(SYNTAX)?;
                    options.expiry_option.replace((form, operand()?)).is_some()
                }
            };
            let has_ttl_option = options.expiry_option.is_some() || options.keeps_expiry;
            if is_repeated || options.removes_ttl && has_ttl_option {
                return Err(SYNTAX);
            }
        }
        Ok(options)
    }

    fn bounds(&self, kind: NumberKind) -> Outcome<RangeInclusive<i128>> {
        let (least, greatest) = match kind {
            NumberKind::Integer => (i64::MIN.into(), i64::MAX.into()),
            NumberKind::Decimal => (1 - INFINITY, INFINITY - 1),
        };
        let lower = self.lower_bound.map_or(Ok(least), |text| kind.parse(text, "LBOUND"))?;
        let upper = self.upper_bound.map_or(Ok(greatest), |text| kind.parse(text, "UBOUND"))?;
        if lower > upper {
            return Err(static_error("ERR LBOUND can't be greater than UBOUND"));
        }
        Ok(lower..=upper)
    }

    /// Returns the key's new expiry, if it is to get one.
    fn expiry(&self, space: &Keyspace<'_>, key: &[u8]) -> Outcome<Option<u64>> {
        match self.expiry_option {
            None if self.keeps_expiry => Err(static_error("ERR ENX flag requires an expiration")),
            None => Ok(None),
            Some((form, number)) => {
                let expiry = parse_expiry(space, form, number, b"increx")?;
                Ok((!self.keeps_expiry || space.expiry(key) == 0).then_some(expiry))
            }
        }
    }
}

impl NumberKind {
    /// Parses a number of this kind. `role`: what an error calls the number.
    fn parse(self, text: &[u8], role: &str) -> Outcome<i128> {
        let (number, expected) = match self {
            Self::Integer => (number::to_i64(text).map(i128::from), "an integer or out of range"),
            Self::Decimal if number::is_infinite(text) => {
                return Ok(if text[0] == b'-' { -INFINITY } else { INFINITY });
            }
            Self::Decimal => (Decimal::parse(text).map(Decimal::to_fixed_point), "a valid float"),
        };
        number.ok_or_else(|| owned_error(format!("ERR {role} is not {expected}")))
    }

    fn format_number(self, number: i128) -> Outcome<String> {
        match self {
            Self::Integer if i64::try_from(number).is_ok() => Ok(number.to_string()),
            Self::Integer => Err(static_error("ERR applied increment would overflow")),
            Self::Decimal => Decimal::from_fixed_point(number)
                .map(Decimal::text)
                .ok_or(static_error("ERR applied increment would be Infinity")),
        }
    }
}

fn require_finite(number: i128, role: &str) -> Outcome<i128> {
    if number.abs() == INFINITY {
        return Err(owned_error(format!("ERR {role} cannot be Infinity")));
    }
    Ok(number)
}
