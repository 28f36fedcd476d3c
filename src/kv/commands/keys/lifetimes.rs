//! The expiry of keys. Expiries are kept in log time: relative times count from the entry's stamp, and dates are converted by the
//! offset in the group's log. If that offset is corrected later, a key keeps the lifetime that it was given.

use sunstar_commands::Id;

use crate::calls::failure::{Failure, NOT_AN_INTEGER, fixed, invalid_expiry, worded};
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::calls::words::Keyword;
use crate::calls::{Args, Outcome, number};

/// How a time is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    InSeconds,
    InMillis,
    AtSeconds,
    AtMillis,
}

impl Until {
    /// The unit that this option of `SET` and `GETEX` names.
    pub(crate) const fn named(name: &[u8]) -> Option<Self> {
        Some(match name {
            b"EX" => Self::InSeconds,
            b"PX" => Self::InMillis,
            b"EXAT" => Self::AtSeconds,
            b"PXAT" => Self::AtMillis,
            _ => return None,
        })
    }

    /// The unit of the time that this command takes.
    pub(crate) const fn of_command(id: Id) -> Self {
        match id {
            Id::EXPIRE | Id::HEXPIRE | Id::SETEX => Self::InSeconds,
            Id::PEXPIRE | Id::HPEXPIRE | Id::PSETEX => Self::InMillis,
            Id::EXPIREAT | Id::HEXPIREAT => Self::AtSeconds,
            _ => Self::AtMillis,
        }
    }

    /// The moment that `number` means, in milliseconds of log time; `None` if that overflows.
    pub(crate) fn moment(self, number: i64, space: &Keyspace<'_>) -> Option<i64> {
        match self {
            Self::InSeconds => number.checked_mul(1_000)?.checked_add(space.now()),
            Self::InMillis => number.checked_add(space.now()),
            Self::AtSeconds => Some(number.checked_mul(1_000)?.saturating_sub(space.date_ahead())),
            Self::AtMillis => Some(number.saturating_sub(space.date_ahead())),
        }
    }
}

/// The expiry that an option of the command `name` gives: above 0.
pub(crate) fn expiry_of(
    space: &Keyspace<'_>,
    until: Until,
    text: &[u8],
    name: &[u8],
) -> Result<u64, Failure> {
    let number = number::integer(text).ok_or(NOT_AN_INTEGER)?;
    let moment = until.moment(number, space).filter(|_| number > 0);
    // A date before the beginning of log time counts as past, like any other past date.
    let moment = moment.map(|moment| moment.max(1).cast_unsigned());
    moment.ok_or_else(|| invalid_expiry(name))
}

/// `EXPIRE`, `PEXPIRE`, `EXPIREAT`, `PEXPIREAT`.
pub(super) fn expire(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let conditions = Conditions::read(&args[3..])?;
    let number = number::integer(args[2]).ok_or(NOT_AN_INTEGER)?;
    let (key, until) = (args[1], Until::of_command(args.id()));
    let moment = until.moment(number, space).ok_or_else(|| invalid_expiry(args[0]))?;
    if space.entry(key).is_none_or(|it| !conditions.allow(it.expiry().cast_signed(), moment)) {
        reply.integer(0);
        return Ok(());
    }
    if moment <= space.now() {
        space.remove(key);
    } else {
        space.set_expiry(key, moment.cast_unsigned());
    }
    reply.integer(1);
    Ok(())
}

/// The conditions under which `EXPIRE` changes an expiry: `NX`, `XX`, `GT` and `LT`.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a word of the command")]
pub(crate) struct Conditions {
    only_without: bool,
    only_with: bool,
    only_later: bool,
    only_earlier: bool,
}

impl Conditions {
    /// The condition that this word names.
    pub(crate) fn of_word(word: &[u8]) -> Option<Self> {
        Some(word).filter(|word| word.len() == 2).and_then(|word| Self::read(&[word]).ok())
    }

    fn read(words: &[&[u8]]) -> Result<Self, Failure> {
        let mut conditions = Self::default();
        for word in words {
            match &*Keyword::of(word) {
                b"NX" => conditions.only_without = true,
                b"XX" => conditions.only_with = true,
                b"GT" => conditions.only_later = true,
                b"LT" => conditions.only_earlier = true,
                _ => {
                    let word = String::from_utf8_lossy(word);
                    return Err(worded(format!("ERR Unsupported option {word}")));
                }
            }
        }
        let Self { only_without, only_with, only_later, only_earlier } = conditions;
        if only_without && (only_with || only_later || only_earlier) {
            let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
            return Err(fixed(text));
        }
        if only_later && only_earlier {
            return Err(fixed("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(conditions)
    }

    /// Whether a key with the expiry `held`, 0 for none, may get the expiry `moment`. A key without one counts as expiring last.
    pub(crate) const fn allow(self, held: i64, moment: i64) -> bool {
        !(self.only_without && held != 0
            || self.only_with && held == 0
            || self.only_later && (held == 0 || moment <= held)
            || self.only_earlier && held != 0 && moment >= held)
    }
}

/// `TTL`, `PTTL`, `EXPIRETIME`, `PEXPIRETIME`.
pub(super) fn remaining(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let expiry = space.look_up(args[1]).map(|entry| entry.expiry().cast_signed());
    let is_relative = matches!(args.id(), Id::TTL | Id::PTTL);
    reply.integer(match expiry {
        None => -2,
        Some(0) => -1,
        Some(expiry) => {
            let since = if is_relative { space.now() } else { -space.date_ahead() };
            let unit = if matches!(args.id(), Id::PTTL | Id::PEXPIRETIME) { 1 } else { 1_000 };
            let millis = expiry.saturating_sub(since).saturating_add(unit / 2);
            if is_relative {
                space.note_countdown(millis % unit);
            }
            millis / unit
        }
    });
    Ok(())
}

pub(super) fn persist(space: &mut Keyspace<'_>, args: Args<'_>, reply: &mut Reply) -> Outcome {
    let expires = space.expiry(args[1]) != 0;
    if expires {
        space.set_expiry(args[1], 0);
    }
    reply.integer(i64::from(expires));
    Ok(())
}
