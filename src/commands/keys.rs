//! Which arguments of a command are keys, and what it does to them.
//!
//! Routing, permission checks and replicas all rely on this, so it must find every key that a command goes on to use.

use std::iter::StepBy;
use std::ops::Range;

use sunstar_base::decimal;

/// A key specification: a range of a command's arguments that are keys. The command's name has position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    /// How the command accesses these keys.
    pub access: Access,
    /// The argument index of the first key, or from which the keys are searched for; at least 1.
    pub first: i32,
    /// The last position that may hold a key; if negative, counted from the end.
    pub last: i32,
    /// The distance between keys; at least 1.
    pub step: i32,
    /// How the keys are located among the arguments.
    pub search: KeySearchMethod,
}

/// How keys are found among a command's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySearchMethod {
    /// The keys are at fixed positions, from `first` to `last`.
    FixedArgumentRange,
    /// The argument at `first` is the number of keys that follow it.
    NumKeysArgument,
    /// The key follows the last occurrence of this keyword, searching from `first`.
    Keyword(&'static str),
    /// The keys are derived from `SORT`'s `BY` and `GET` patterns, so no argument is itself a key.
    SortPatterns,
    /// The key follows the last `STORE` option of `SORT`.
    SortStore,
    /// The keys are the first half of the arguments after `STREAMS`.
    Streams,
}

bitflags::bitflags! {
    /// What a command does to a key: the flags of Redis' key specifications, in the order of `COMMAND`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Access: u16 {
        /// The command only reads the key.
        const RO = 1;
        /// The command reads and modifies the key.
        const RW = 1 << 1;
        /// The command overwrites the key.
        const OW = 1 << 2;
        /// The command removes the key.
        const RM = 1 << 3;
        /// The command returns or copies the key's data.
        const ACCESS = 1 << 4;
        /// The command replaces some of the key's data.
        const UPDATE = 1 << 5;
        /// The command only adds data to the key.
        const INSERT = 1 << 6;
        /// The command deletes some of the key's data.
        const DELETE = 1 << 7;
        /// The argument is a shard channel, which is routed like a key.
        const NOT_KEY = 1 << 8;
        /// The access depends on the command's options: see `Command::narrower`.
        const VARIABLE_FLAGS = 1 << 9;
    }
}

impl Access {
    /// Returns the names of these key access flags, as the `COMMAND` reply lists them.
    pub fn flag_names(self) -> impl Iterator<Item = String> {
        let format_name =
            |name: &str| if name.len() == 2 { name.into() } else { name.to_lowercase() };
        self.iter_names().map(move |(name, _)| format_name(name))
    }
}

/// Options that are followed by arbitrary text, which must not be mistaken for an option.
const OPTIONS_WITH_TEXT_VALUE: [&str; 4] = ["BY", "GET", "STORE", "STOREDIST"];

impl KeySpec {
    /// Creates a specification for the keys at positions `first` to `last`.
    pub const fn range(first: i32, last: i32, access: Access) -> Self {
        Self { access, first, last, step: 1, search: KeySearchMethod::FixedArgumentRange }
    }

    /// Returns the key positions among `count` arguments; none if the command's `numkeys` is invalid.
    #[inline]
    pub fn positions<'a>(
        self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> StepBy<Range<usize>> {
        let step = self.step.unsigned_abs() as usize;
        match self.search {
            KeySearchMethod::FixedArgumentRange => self.position_range(count).step_by(step),
            KeySearchMethod::NumKeysArgument => {
                self.find_movable_keys(count, &argument).unwrap_or_default().step_by(step)
            }
            _ => self.find_movable_keys(count, &argument).unwrap_or_default().step_by(1),
        }
    }

    /// Returns the first `BY` or `GET` pattern that reads other keys. `None` unless the search is `SortPatterns`.
    pub fn sort_pattern<'a>(self, args: &[&'a [u8]]) -> Option<&'a [u8]> {
        if self.search != KeySearchMethod::SortPatterns {
            return None;
        }
        let options = self.options_with_text_value(args.len(), |at| args[at]);
        let patterns = options.filter(|&(word, _)| word != "STORE");
        patterns.map(|(_, at)| args[at]).find(|pattern| pattern.contains(&b'*'))
    }

    /// The positions from `first` to `last` in a command of `count` arguments.
    #[inline]
    pub(crate) fn position_range(self, count: usize) -> Range<usize> {
        let size = |number: i32| number.unsigned_abs() as usize;
        let last = size(self.last);
        let end =
            if self.last < 0 { (count + 1).saturating_sub(last) } else { count.min(last + 1) };
        size(self.first)..end
    }

    fn find_movable_keys<'a>(
        self,
        count: usize,
        argument: &dyn Fn(usize) -> &'a [u8],
    ) -> Option<Range<usize>> {
        let keyword = match self.search {
            KeySearchMethod::NumKeysArgument => {
                let at = self.position_range(count).next()?;
                let keys = usize::try_from(decimal::read(argument(at))?).ok()?;
                let words = keys.checked_mul(self.step.unsigned_abs() as usize)?;
                return (words < count - at).then(|| at + 1..at + 1 + words);
            }
            KeySearchMethod::Streams => {
                let is = |at, word: &str| argument(at).eq_ignore_ascii_case(word.as_bytes());
                // In `XREADGROUP`, skip the two names after `GROUP`, because either could be the word `STREAMS`.
                let next = |&at: &usize| {
                    Some(at + if self.first > 1 && at < count && is(at, "GROUP") { 3 } else { 1 })
                };
                let mut options = std::iter::successors(Some(1), next).take_while(|&at| at < count);
                let first = 1 + options.find(|&at| is(at, "STREAMS"))?;
                return (count - first).is_multiple_of(2).then(|| first..first.midpoint(count));
            }
            KeySearchMethod::Keyword(keyword) => keyword,
            KeySearchMethod::SortStore => "STORE",
            KeySearchMethod::FixedArgumentRange | KeySearchMethod::SortPatterns => return None,
        };
        let options = self.options_with_text_value(count, argument);
        let (_, at) = options.filter(|&(word, _)| word == keyword).last()?;
        Some(at..at + 1)
    }

    /// Iterates over the [`OPTIONS_WITH_TEXT_VALUE`] from `first` on, each with the position of its value.
    fn options_with_text_value<'a>(
        self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> impl Iterator<Item = (&'static str, usize)> {
        let mut positions = self.position_range(count).start..count;
        std::iter::from_fn(move || {
            let is = |at, word: &str| argument(at).eq_ignore_ascii_case(word.as_bytes());
            let option = |at| OPTIONS_WITH_TEXT_VALUE.into_iter().find(|word| is(at, word));
            positions.find_map(option).zip(positions.next())
        })
    }
}
