//! A command's arguments, and those that the commands of several collections share.

use std::ops::{Deref, Range};

use sunstar_base::Rules;
use sunstar_commands::{Access, Command, Flags, Id};
use sunstar_store::collection::Kind;
use sunstar_txn::envelope::Words;

use super::failure::{Failure, NOT_AN_INTEGER, SYNTAX, fixed};
use super::number;

pub(crate) const NO_KEYS: &str = "ERR numkeys should be greater than 0";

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

    /// The command's keys. An empty key that a script declares belongs to no slot, and is left out.
    pub(crate) fn keys(self) -> impl Iterator<Item = &'a [u8]> {
        let Self { command, all } = self;
        let positions = command.keys.iter().flat_map(|keys| keys.find(all.len(), |at| all[at]));
        positions
            .map(|at| all[at])
            .filter(|key| !key.is_empty() || !command.has(Flags::NO_MANDATORY_KEYS))
    }

    /// The keys that a command reads, and those that it may write.
    pub(crate) fn roles(self) -> (Vec<&'a [u8]>, Vec<&'a [u8]>) {
        let (mut sources, mut targets) = (Vec::new(), Vec::new());
        for keys in self.command.keys {
            for key in keys.find(self.len(), |at| self[at]).map(|at| self.all[at]) {
                sources.extend((!keys.access.contains(Access::OW)).then_some(key));
                let writes =
                    keys.access.intersects(Access::OW | Access::RW) && !self.command.reads();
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
pub(crate) enum End {
    First,
    Last,
}

impl End {
    /// Parses an end. The two words name the first and the last end.
    pub(crate) fn read(word: &[u8], [first, last]: [&str; 2]) -> Result<Self, Failure> {
        if is(word, first) || is(word, last) {
            Ok(Self::last_if(is(word, last)))
        } else {
            Err(SYNTAX)
        }
    }

    pub(crate) const fn last_if(is_last: bool) -> Self {
        if is_last { Self::Last } else { Self::First }
    }

    /// The ranks of up to `count` elements at this end of `len`.
    pub(crate) fn ranks(self, count: usize, len: usize) -> Range<usize> {
        match self {
            Self::First => 0..count.min(len),
            Self::Last => len.saturating_sub(count)..len,
        }
    }
}

pub(crate) fn is(argument: &[u8], word: &str) -> bool {
    argument.eq_ignore_ascii_case(word.as_bytes())
}

pub(crate) fn integer(text: &[u8]) -> Result<i64, Failure> {
    number::integer(text).ok_or(NOT_AN_INTEGER)
}

/// An integer as its magnitude and whether it is negative.
pub(crate) fn signed(text: &[u8]) -> Result<(usize, bool), Failure> {
    match integer(text)? {
        i64::MIN => Err(fixed(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        number => Ok((magnitude(number), number < 0)),
    }
}

pub(crate) fn magnitude(number: i64) -> usize {
    usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX)
}

pub(crate) fn at_least(least: i64, text: &[u8], error: &'static str) -> Result<usize, Failure> {
    number::integer(text).filter(|&number| number >= least).map(magnitude).ok_or(fixed(error))
}

/// Splits the arguments after `EXEC` into the watched keys, each with its sign, and the queued calls.
pub(crate) fn split_exec(words: Words<'_>) -> Option<(&[[&[u8]; 2]], Words<'_>)> {
    let (count, rest) = words.split_first()?;
    let count = usize::try_from(number::natural(count)?).ok()?;
    let (watched, queued) = rest.split_at_checked(count.checked_mul(2)?)?;
    Some((watched.as_chunks().0, queued))
}

/// The optional count of a pop.
pub(crate) fn pop_count(words: &[&[u8]]) -> Result<Option<usize>, Failure> {
    match words {
        [] => Ok(None),
        [count] => at_least(0, count, "ERR value is out of range, must be positive").map(Some),
        _ => Err(SYNTAX),
    }
}

/// Whether an option of a scan is `NOVALUES` or `NOSCORES`. `scanned` is `None` for keys.
pub(crate) fn omits_values(
    word: &[u8],
    scanned: Option<Kind>,
    rules: Rules,
) -> Result<bool, Failure> {
    let (kind, error) = match word {
        _ if !rules.has_newer_options() => return Ok(false),
        _ if is(word, "NOVALUES") => (Kind::Hash, "ERR NOVALUES option can only be used in HSCAN"),
        _ if is(word, "NOSCORES") => {
            (Kind::SortedSet, "ERR NOSCORES option can only be used in ZSCAN")
        }
        _ => return Ok(false),
    };
    if scanned == Some(kind) { Ok(true) } else { Err(fixed(error)) }
}

/// The ranks from one index to another, both included. Negative ones count from the end.
pub(crate) fn ranks((start, stop): (i64, i64), len: usize) -> Range<usize> {
    let start = if start < 0 { len.saturating_sub(magnitude(start)) } else { magnitude(start) };
    let end =
        if stop < 0 { (len + 1).saturating_sub(magnitude(stop)) } else { magnitude(stop) + 1 };
    if start < end.min(len) { start..end.min(len) } else { 0..0 }
}
