//! `sunstar::base::signature`: the rows of the commands on keys, with flags as text. It is kept for programs that were
//! written for it. Everything here is derived from the table, at compile time.

use std::iter::StepBy;
use std::ops::Range;

use bitflags::Flags as _;

pub use crate::Search;
pub use crate::command::accepts;
use crate::families::FAMILIES;
use crate::{Access, Command, Flags, Id};

/// The arguments that a command takes, and what it does to its keys.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    /// In lower case.
    pub name: &'static str,
    /// The number of arguments, including the name; if negative, at least that many.
    pub arity: i32,
    /// As `COMMAND` reports them, separated by spaces. The first is `readonly` or `write`.
    pub flags: &'static str,
    /// Which arguments are keys.
    pub keys: &'static [Keys],
}

/// A run of arguments that are keys. The command's name has position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// What is done to them, as `COMMAND` reports it, separated by spaces.
    pub access: &'static str,
    /// The position of the first key; at least 1.
    pub first: i32,
    /// The last position that may hold a key; if negative, counted from the end.
    pub last: i32,
    /// The distance between keys. If negative, other arguments say where they are: see [`Keys::search`].
    pub step: i32,
}

/// What the steps -1, -2 and so on stand for.
const SEARCHES: [Search; 6] = [
    Search::Counted,
    Search::Keyword("STORE"),
    Search::Keyword("STOREDIST"),
    Search::SortPatterns,
    Search::SortStore,
    Search::Streams,
];

/// The step of counted keys that are each followed by a value.
const COUNTED_PAIRS: i32 = -7;

impl Signature {
    /// The signature of the command `name`, in any case. A linear search, meant for building tables at compile time.
    ///
    /// # Panics
    /// If there is no such command.
    pub const fn of(name: &str) -> Self {
        let mut at = 0;
        while !(has_signature(row(at)) && row(at).name.eq_ignore_ascii_case(name)) {
            at += 1;
            assert!(at < Id::COUNT, "the command has a signature");
        }
        let Command { name, arity, keys, .. } = *row(at);
        Self { name, arity, flags: TEXTS[at].0.as_str(), keys: KEYS[at].split_at(keys.len()).0 }
    }
}

impl Keys {
    /// The first argument.
    pub const fn one(access: &'static str) -> Self {
        Self { access, first: 1, last: 1, step: 1 }
    }

    /// The second argument.
    pub const fn second(access: &'static str) -> Self {
        Self { access, first: 2, last: 2, step: 1 }
    }

    /// All arguments.
    pub const fn all(access: &'static str) -> Self {
        Self { access, first: 1, last: -1, step: 1 }
    }

    /// The first of each pair of arguments.
    pub const fn pairs(access: &'static str) -> Self {
        Self { access, first: 1, last: -1, step: 2 }
    }

    /// The argument at `position` says how many keys follow it.
    pub const fn counted(access: &'static str, position: i32) -> Self {
        Self { access, first: position, last: position, step: -1 }
    }

    /// How they are found.
    pub const fn search(self) -> Search {
        match self.step {
            -6..0 => SEARCHES[self.step.unsigned_abs() as usize - 1],
            COUNTED_PAIRS => Search::Counted,
            _ => Search::Range,
        }
    }

    /// The positions of these keys in a command of `count` arguments. Only for a [`Search::Range`].
    pub fn positions(self, count: usize) -> impl Iterator<Item = usize> + Clone {
        self.typed().bounds(count).step_by(self.step.unsigned_abs() as usize)
    }

    /// Their positions among `count` arguments; none if the command's own count of keys is wrong.
    pub fn find<'a>(
        self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> StepBy<Range<usize>> {
        self.typed().find(count, argument)
    }

    /// The first `BY` or `GET` pattern that reads other keys, if this is `SORT`'s row for them.
    pub fn pattern<'a>(self, args: &[&'a [u8]]) -> Option<&'a [u8]> {
        self.typed().pattern(args)
    }

    /// What a command does to these keys, as `COMMAND` words it. For some, such as `SET`, that depends on the options.
    pub fn access_in(&self, args: &[&[u8]]) -> &'static str {
        let Some(all) = self.access.strip_suffix(" variable_flags") else { return self.access };
        match Command::named(args[0]).and_then(|command| (command.narrower)(args)) {
            Some(access) if access.contains(Access::RO) => "RO access",
            Some(access) if access.contains(Access::RW) => "RW update",
            Some(access) if access.contains(Access::RM) => "RM delete",
            Some(_) => "OW update",
            None => all,
        }
    }

    const fn typed(self) -> crate::Keys {
        let Self { first, last, step, .. } = self;
        let step = if step == COUNTED_PAIRS { 2 } else { step };
        crate::Keys { access: Access::empty(), first, last, step, search: self.search() }
    }
}

/// Whether a command with these flags changes nothing.
pub fn is_readonly(flags: &str) -> bool {
    flags.starts_with("readonly")
}

const fn has_signature(row: &Command) -> bool {
    row.id.is_keyed() || matches!(row.id, Id::ONCE)
}

/// The row whose id has this index.
const fn row(mut index: usize) -> &'static Command {
    let mut family = 0;
    while index >= FAMILIES[family].len() {
        (index, family) = (index - FAMILIES[family].len(), family + 1);
    }
    &FAMILIES[family][index]
}

/// Runs of keys in one row, at most.
const RUNS: usize = 3;

/// Names, separated by spaces.
#[derive(Clone, Copy)]
struct Text([u8; 40], usize);

/// The names of the flags that are set in `$bits`.
macro_rules! text {
    ($type:ty, $bits:expr) => {{
        let (mut text, mut flags) = (Text([0; _], 0), <$type>::FLAGS);
        while let [flag, rest @ ..] = flags {
            if $bits.contains(*flag.value()) {
                text.push(flag.name().as_bytes());
            }
            flags = rest;
        }
        text
    }};
}

impl Text {
    const fn push(&mut self, name: &[u8]) {
        let (start, mut at) = (if self.1 == 0 { 0 } else { self.1 + 1 }, 0);
        self.0[self.1] = b' ';
        while at < name.len() {
            self.0[start + at] =
                if name.len() == 2 { name[at] } else { name[at].to_ascii_lowercase() };
            at += 1;
        }
        self.1 = start + at;
    }

    const fn as_str(&self) -> &str {
        let Ok(text) = str::from_utf8(self.0.split_at(self.1).0) else { panic!("names are ASCII") };
        text
    }
}

/// By index: the flags of each row that has a signature, and the access to its keys.
const TEXTS: &[(Text, [Text; RUNS])] = &{
    let (mut texts, mut at) = ([(Text([0; _], 0), [Text([0; _], 0); RUNS]); Id::COUNT], 0);
    while at < Id::COUNT {
        let (row, mut run) = (row(at), 0);
        if has_signature(row) {
            let flags = row.flags.intersection(Flags::REPORTED);
            texts[at].0 = text!(Flags, flags);
            while run < row.keys.len() {
                texts[at].1[run] = text!(Access, row.keys[run].access);
                run += 1;
            }
        }
        at += 1;
    }
    texts
};

const KEYS: &[[Keys; RUNS]] = &{
    let (mut all, mut at) = ([[Keys::one(""); RUNS]; Id::COUNT], 0);
    while at < Id::COUNT {
        let (row, mut run) = (row(at), 0);
        while run < row.keys.len() {
            let crate::Keys { first, last, step, search, .. } = row.keys[run];
            let step = match search {
                Search::Range => step,
                Search::Counted if step == 2 => COUNTED_PAIRS,
                Search::Counted => -1,
                Search::Keyword(word) if word.eq_ignore_ascii_case("STORE") => -2,
                Search::Keyword(_) => -3,
                Search::SortPatterns => -4,
                Search::SortStore => -5,
                Search::Streams => -6,
            };
            all[at][run] = Keys { access: TEXTS[at].1[run].as_str(), first, last, step };
            run += 1;
        }
        at += 1;
    }
    all
};
