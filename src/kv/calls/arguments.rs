//! A command's arguments, and argument parsers shared by several collection types.

use std::ops::{Deref, Range};

use sunstar_base::ReplayRules;
use sunstar_commands::{Access, Command, Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_txn::envelope::CallArgs;

use super::failure::{NOT_AN_INTEGER, Outcome, SYNTAX, static_error};
use super::number;

pub(crate) const ZERO_NUMKEYS_ERROR: &str = "ERR numkeys should be greater than 0";

/// A command and its arguments, of which the first is its name in upper case.
#[derive(Clone, Copy)]
pub(crate) struct Args<'a> {
    pub(crate) command: &'static Command,
    pub(crate) all: &'a [&'a [u8]],
}

impl<'a> Args<'a> {
    pub(crate) const fn id(self) -> Id {
        self.command.id
    }

    /// Returns the client's command that an internal call carries after its name, or `None` if that is malformed.
    pub(crate) fn carried_command(self) -> Option<Self> {
        let all = &self.all[1..];
        let command = Command::for_client(all[0]).filter(|it| it.arity_ok(all.len()))?;
        Some(Self { command, all })
    }

    /// Returns the command's keys. An empty key that a script declares belongs to no slot, and is left out.
    pub(crate) fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let Self { command, all } = self;
        let positions =
            command.keys.iter().flat_map(|keys| keys.positions(all.len(), |at| all[at]));
        let keys = positions.map(|at| all[at]);
        keys.filter(|key| !key.is_empty() || !command.has(Flags::NO_MANDATORY_KEYS))
    }

    pub(crate) fn read_and_written_keys(self) -> (Vec<&'a [u8]>, Vec<&'a [u8]>) {
        let (mut sources, mut targets) = (Vec::new(), Vec::new());
        for keys in self.command.keys {
            for key in keys.positions(self.len(), |at| self[at]).map(|at| self.all[at]) {
                sources.extend((!keys.access.contains(Access::OW)).then_some(key));
                let writes =
                    keys.access.intersects(Access::OW | Access::RW) && !self.command.is_read();
                targets.extend((writes && !targets.contains(&key)).then_some(key));
            }
        }
        (sources, targets)
    }
}

impl<'a> Deref for Args<'a> {
    type Target = [&'a [u8]];

    fn deref(&self) -> &Self::Target {
        self.all
    }
}

/// An end of a list or sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CollectionEnd {
    First,
    Last,
}

impl CollectionEnd {
    /// Parses `word` as one of the two keywords for the first and the last end, such as `LEFT` and `RIGHT`.
    pub(crate) fn parse(word: &[u8], [first, last]: [&str; 2]) -> Outcome<Self> {
        let is_last = arg_eq(word, last);
        if is_last || arg_eq(word, first) { Ok(Self::from_is_last(is_last)) } else { Err(SYNTAX) }
    }

    pub(crate) const fn from_is_last(is_last: bool) -> Self {
        if is_last { Self::Last } else { Self::First }
    }

    /// Returns the ranks of up to `count` elements at this end of a collection of `len` elements.
    pub(crate) fn rank_range(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Self::First => 0..count.min(len),
            Self::Last => len.saturating_sub(count)..len,
        }
    }
}

pub(crate) fn arg_eq(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

pub(crate) fn parse_int(text: &[u8]) -> Outcome<i64> {
    number::to_i64(text).ok_or(NOT_AN_INTEGER)
}

/// Parses an integer into its magnitude and whether it is negative.
pub(crate) fn parse_abs_and_sign(text: &[u8]) -> Outcome<(usize, bool)> {
    match parse_int(text)? {
        i64::MIN => Err(static_error(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        number => Ok((abs_usize(number), number < 0)),
    }
}

pub(crate) fn abs_usize(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

pub(crate) fn parse_at_least(least: i64, text: &[u8], error: &'static str) -> Outcome<usize> {
    number::to_i64(text).filter(|&number| number >= least).map(abs_usize).ok_or(static_error(error))
}

/// Splits the arguments after `EXEC` into the watched keys, each with its sign, and the queued calls.
pub(crate) fn split_watches_and_calls(
    words: CallArgs<'_>,
) -> Option<(&[[&[u8]; 2]], CallArgs<'_>)> {
    let (count, rest) = words.split_first()?;
    let count = usize::try_from(number::parse_u64(count)?).ok()?;
    let (watched, queued) = rest.split_at_checked(count.checked_mul(2)?)?;
    Some((watched.as_chunks().0, queued))
}

pub(crate) fn parse_pop_count(words: &[&[u8]]) -> Outcome<Option<usize>> {
    match words {
        [] => Ok(None),
        [count] => {
            parse_at_least(0, count, "ERR value is out of range, must be positive").map(Some)
        }
        _ => Err(SYNTAX),
    }
}

/// Returns whether an option of a scan is `NOVALUES` or `NOSCORES`. `scanned` is `None` for keys.
pub(crate) fn is_novalues_or_noscores(
    word: &[u8],
    scanned: Option<Kind>,
    rules: ReplayRules,
) -> Outcome<bool> {
    let (kind, error) = match word {
        _ if !rules.has_newer_options() => return Ok(false),
        _ if arg_eq(word, "NOVALUES") => {
            (Kind::Hash, "ERR NOVALUES option can only be used in HSCAN")
        }
        _ if arg_eq(word, "NOSCORES") => {
            (Kind::SortedSet, "ERR NOSCORES option can only be used in ZSCAN")
        }
        _ => return Ok(false),
    };
    if scanned == Some(kind) { Ok(true) } else { Err(static_error(error)) }
}

/// Converts inclusive start and stop indexes to a range of ranks. Negative indexes count from the end.
pub(crate) fn indexes_to_ranks(start: i64, stop: i64, len: usize) -> Range<usize> {
    let start = if start < 0 { len.saturating_sub(abs_usize(start)) } else { abs_usize(start) };
    let end =
        if stop < 0 { (len + 1).saturating_sub(abs_usize(stop)) } else { abs_usize(stop) + 1 };
    if start < end.min(len) { start..end.min(len) } else { 0..0 }
}
