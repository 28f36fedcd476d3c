//! Key expiry commands. Expiries are stored in log time: TTLs count from the log entry's timestamp, and absolute times
//! are converted with the clock offset in the group's log. A later correction of that offset does not change a key's
//! TTL.

use sunstar_commands::Id;
use sunstar_store::table::Entry;

use crate::calls::arguments::parse_int;
use crate::calls::failure::{invalid_expiry, owned_error, static_error};
use crate::calls::inline_args::UppercaseArg;
use crate::calls::{Args, Keyspace, Outcome, Reply};

/// The form of an expiry argument: relative or absolute, in seconds or milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpiryFormat {
    InSeconds,
    InMillis,
    AtSeconds,
    AtMillis,
}

impl ExpiryFormat {
    /// Parses the option `EX`, `PX`, `EXAT` or `PXAT`.
    pub(crate) const fn from_option(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"EX" => Self::InSeconds,
            b"PX" => Self::InMillis,
            b"EXAT" => Self::AtSeconds,
            b"PXAT" => Self::AtMillis,
            _ => return None,
        })
    }

    /// Returns the form of the expiry argument that this command takes.
    pub(crate) const fn for_command(id: Id) -> Self {
        match id {
            Id::EXPIRE | Id::HEXPIRE | Id::SETEX => Self::InSeconds,
            Id::PEXPIRE | Id::HPEXPIRE | Id::PSETEX => Self::InMillis,
            Id::EXPIREAT | Id::HEXPIREAT => Self::AtSeconds,
            _ => Self::AtMillis,
        }
    }

    /// Converts `number` to a deadline in milliseconds of log time; `None` on overflow.
    pub(crate) fn to_deadline(self, number: i64, space: &Keyspace<'_>) -> Option<i64> {
        match self {
            Self::InSeconds => number.checked_mul(1_000)?.checked_add(space.now()),
            Self::InMillis => number.checked_add(space.now()),
            Self::AtSeconds => {
                Some(number.checked_mul(1_000)?.saturating_sub(space.wall_offset_ms()))
            }
            Self::AtMillis => Some(number.saturating_sub(space.wall_offset_ms())),
        }
    }
}

/// Parses an expiry argument into a positive deadline. `name` is the command's name, for the error message.
pub(crate) fn parse_expiry(
    space: &Keyspace<'_>,
    form: ExpiryFormat,
    text: &[u8],
    name: &[u8],
) -> Outcome<u64> {
    let number = parse_int(text)?;
    let deadline = form.to_deadline(number, space).filter(|_| number > 0);
    // A time before the start of log time is clamped to 1, because 0 would mean no expiry.
    let deadline = deadline.map(|deadline| deadline.max(1).cast_unsigned());
    deadline.ok_or_else(|| invalid_expiry(name))
}

/// Handles `EXPIRE`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`.
pub(super) fn expire(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let conditions = ExpireConditions::parse(&args[3..])?;
    let number = parse_int(args[2])?;
    let (key, form) = (args[1], ExpiryFormat::for_command(args.id()));
    let deadline = form.to_deadline(number, space).ok_or_else(|| invalid_expiry(args[0]))?;
    if space.entry(key).is_none_or(|it| !conditions.allows(it.expiry().cast_signed(), deadline)) {
        reply.integer(0);
        return Ok(());
    }
    if deadline <= space.now() {
        space.remove(key);
    } else {
        space.set_expiry(key, deadline.cast_unsigned());
    }
    reply.integer(1);
    Ok(())
}

/// The conditions under which `EXPIRE` changes an expiry: `NX`, `XX`, `GT` and `LT`.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
pub(crate) struct ExpireConditions {
    if_no_ttl: bool,
    if_has_ttl: bool,
    only_later: bool,
    only_earlier: bool,
}

impl ExpireConditions {
    /// Parses a single `NX`, `XX`, `GT` or `LT` option.
    pub(crate) fn from_option(word: &[u8]) -> Option<Self> {
        Some(word).filter(|word| word.len() == 2).and_then(|word| Self::parse(&[word]).ok())
    }

    fn parse(words: &[&[u8]]) -> Outcome<Self> {
        let mut conditions = Self::default();
        for word in words {
            match &*UppercaseArg::new(word) {
                b"NX" => conditions.if_no_ttl = true,
                b"XX" => conditions.if_has_ttl = true,
                b"GT" => conditions.only_later = true,
                b"LT" => conditions.only_earlier = true,
                _ => {
                    let word = String::from_utf8_lossy(word);
                    return Err(owned_error(format!("ERR Unsupported option {word}")));
                }
            }
        }
        let Self { if_no_ttl, if_has_ttl, only_later, only_earlier } = conditions;
        if if_no_ttl && (if_has_ttl || only_later || only_earlier) {
            let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
            return Err(static_error(text));
        }
        if only_later && only_earlier {
            return Err(static_error("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(conditions)
    }

    /// Returns whether the expiry `current` may be replaced by `new`. 0 means no expiry, and compares as infinite.
    pub(crate) const fn allows(self, current: i64, new: i64) -> bool {
        !(self.if_no_ttl && current != 0
            || self.if_has_ttl && current == 0
            || self.only_later && (current == 0 || new <= current)
            || self.only_earlier && current != 0 && new >= current)
    }
}

/// Handles `TTL`, `PTTL`, `EXPIRETIME`, `PEXPIRETIME`.
pub(super) fn ttl(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    reply.integer(match space.look_up(args[1]).map(Entry::expiry) {
        None => -2,
        Some(0) => -1,
        Some(expiry) => report_expiry(space, args.id(), expiry),
    });
    Ok(())
}

/// Converts the expiry of a key or hash field to the number with which the command `id` replies.
pub(crate) fn report_expiry(space: &Keyspace<'_>, id: Id, expiry: u64) -> i64 {
    let is_relative = matches!(id, Id::TTL | Id::PTTL | Id::HTTL | Id::HPTTL);
    let (unit, rounding) = match id {
        Id::TTL | Id::EXPIRETIME => (1_000, 500),
        Id::HTTL | Id::HEXPIRETIME => (1_000, 999),
        _ => (1, 0),
    };
    let base_ms = if is_relative { space.now() } else { -space.wall_offset_ms() };
    let millis = expiry.cast_signed().saturating_sub(base_ms).saturating_add(rounding);
    if is_relative {
        space.record_ttl_reply_valid_for(millis % unit);
    }
    millis / unit
}

pub(super) fn persist(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let expires = space.expiry(args[1]) != 0;
    if expires {
        space.set_expiry(args[1], 0);
    }
    reply.integer(i64::from(expires));
    Ok(())
}
