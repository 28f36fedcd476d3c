//! Keys whose positions depend on other arguments.
//!
//! Routing, rights and replicas all rely on this, so it must find every key that a command goes on to use.

use std::iter::StepBy;
use std::ops::Range;

use super::Keys;
use crate::decimal;

/// How keys are found among a command's arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// By their positions.
    Range,
    /// The argument at `first` says how many follow it.
    Counted,
    /// One follows the last such option from `first` on.
    Keyword(&'static str),
    /// `SORT` makes them of its patterns, so no argument is one.
    SortPatterns,
    /// One follows the last `STORE` option of `SORT`.
    SortStore,
    /// The first half of the arguments that follow `STREAMS`.
    Streams,
}

// What stands for them in `Keys::step`.
pub(super) const COUNTED: i32 = -1;
pub(super) const STORE: i32 = -2;
pub(super) const STORE_DISTANCES: i32 = -3;
pub(super) const SORT_PATTERNS: i32 = -4;
pub(super) const SORT_STORE: i32 = -5;
pub(super) const STREAMS: i32 = -6;

/// Options that are followed by arbitrary text, which must not be mistaken for an option.
const WITH_TEXT: [&str; 4] = ["BY", "GET", "STORE", "STOREDIST"];

impl Keys {
    pub(super) const fn movable(access: &'static str, first: i32, step: i32) -> Self {
        Self { access, first, last: first, step }
    }

    /// The argument at `position` says how many keys follow it.
    pub const fn counted(access: &'static str, position: i32) -> Self {
        Self::movable(access, position, COUNTED)
    }

    /// How they are found.
    #[inline]
    pub const fn search(self) -> Search {
        match self.step {
            COUNTED => Search::Counted,
            STORE => Search::Keyword("STORE"),
            STORE_DISTANCES => Search::Keyword("STOREDIST"),
            SORT_PATTERNS => Search::SortPatterns,
            SORT_STORE => Search::SortStore,
            STREAMS => Search::Streams,
            _ => Search::Range,
        }
    }

    /// Their positions among `count` arguments; none if the command's own count of keys is wrong.
    #[inline]
    pub fn find<'a>(
        self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> StepBy<Range<usize>> {
        match usize::try_from(self.step) {
            Ok(step) => self.range(count).step_by(step),
            Err(_) => self.find_movable(count, &argument).unwrap_or_default().step_by(1),
        }
    }

    /// The first `BY` or `GET` pattern that reads other keys, if this is `SORT`'s row for them.
    pub fn pattern<'a>(self, args: &[&'a [u8]]) -> Option<&'a [u8]> {
        if self.search() != Search::SortPatterns {
            return None;
        }
        let patterns = self.options(args.len(), |at| args[at]).filter(|&(word, _)| word != "STORE");
        patterns.map(|(_, at)| args[at]).find(|pattern| pattern.contains(&b'*'))
    }

    fn find_movable<'a>(
        self,
        count: usize,
        argument: &dyn Fn(usize) -> &'a [u8],
    ) -> Option<Range<usize>> {
        let keyword = match self.search() {
            Search::Counted => {
                let at = self.range(count).next()?;
                let keys = usize::try_from(decimal::read(argument(at))?).ok()?;
                return (keys < count - at).then(|| at + 1..at + 1 + keys);
            }
            Search::Streams => {
                let first =
                    1 + (1..count).find(|&at| argument(at).eq_ignore_ascii_case(b"STREAMS"))?;
                return (count - first).is_multiple_of(2).then(|| first..first.midpoint(count));
            }
            Search::Keyword(keyword) => keyword,
            Search::SortStore => "STORE",
            Search::Range | Search::SortPatterns => return None,
        };
        let (_, at) = self.options(count, argument).filter(|&(word, _)| word == keyword).last()?;
        Some(at..at + 1)
    }

    /// The options of [`WITH_TEXT`] from `first` on, each with the position of its text.
    fn options<'a>(
        self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> impl Iterator<Item = (&'static str, usize)> {
        let mut positions = self.range(count).start..count;
        std::iter::from_fn(move || {
            let option = |at| {
                WITH_TEXT.into_iter().find(|it| argument(at).eq_ignore_ascii_case(it.as_bytes()))
            };
            positions.find_map(option).zip(positions.next())
        })
    }
}
