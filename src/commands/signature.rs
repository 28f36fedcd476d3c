//! `sunstar::base::signature`: the signatures of the commands on keys, with flags as text. Kept for compatibility with
//! existing programs, and derived from the command table at compile time.

use std::iter::StepBy;
use std::ops::Range;

use bitflags::Flags as _;

pub use crate::KeySearchMethod;
pub use crate::command::matches_arity;
use crate::families::FAMILIES;
use crate::{Access, Command, Flags, Id};

/// The arguments that a command takes, and what it does to its keys.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    /// The command's name in lower case.
    pub name: &'static str,
    /// The number of arguments, including the name; if negative, at least that many.
    pub arity: i32,
    /// The command's flags as `COMMAND` reports them, separated by spaces. The first is `readonly` or `write`.
    pub flags: &'static str,
    /// Which arguments are keys.
    pub keys: &'static [Keys],
}

/// A key specification: a range of a command's arguments that are keys. The command's name has position 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    /// The keys' access flags as `COMMAND` reports them, separated by spaces.
    pub access: &'static str,
    /// The position of the first key; at least 1.
    pub first: i32,
    /// The last position that may hold a key; if negative, counted from the end.
    pub last: i32,
    /// The distance between keys. If negative, the positions depend on other arguments: see [`Keys::search`].
    pub step: i32,
}

/// The ways to find keys without fixed positions. A `Keys::step` of -1 selects the first, -2 the second, etc.
const KEY_SEARCH_METHODS: [KeySearchMethod; 6] = [
    KeySearchMethod::NumKeysArgument,
    KeySearchMethod::Keyword("STORE"),
    KeySearchMethod::Keyword("STOREDIST"),
    KeySearchMethod::SortPatterns,
    KeySearchMethod::SortStore,
    KeySearchMethod::Streams,
];

/// The `step` value for a key count followed by key-value pairs.
const NUMKEYS_THEN_PAIRS_STEP: i32 = -7;

impl Signature {
    /// Returns the signature of the command `name`, in any case. A linear search, meant for building tables at compile
    /// time.
    ///
    /// # Panics
    /// If there is no such command.
    pub const fn of(name: &str) -> Self {
        let mut at = 0;
        while !(has_signature(command_at_table_index(at))
            && command_at_table_index(at).name.eq_ignore_ascii_case(name))
        {
            at += 1;
            assert!(at < Id::COUNT, "the command has a signature");
        }
        let Command { name, arity, keys, .. } = *command_at_table_index(at);
        let keys = KEY_SPECS[at].split_at(keys.len()).0;
        Self { name, arity, flags: FLAG_NAMES[at].0.as_str(), keys }
    }
}

impl Keys {
    /// Specifies that the first argument is the key.
    pub const fn one(access: &'static str) -> Self {
        Self { access, first: 1, last: 1, step: 1 }
    }

    /// Specifies that the second argument is the key.
    pub const fn second(access: &'static str) -> Self {
        Self { access, first: 2, last: 2, step: 1 }
    }

    /// Specifies that all arguments are keys.
    pub const fn all(access: &'static str) -> Self {
        Self { access, first: 1, last: -1, step: 1 }
    }

    /// Specifies that the arguments are key-value pairs.
    pub const fn pairs(access: &'static str) -> Self {
        Self { access, first: 1, last: -1, step: 2 }
    }

    /// Specifies that the argument at `position` is the number of keys that follow it.
    pub const fn counted(access: &'static str, position: i32) -> Self {
        Self { access, first: position, last: position, step: -1 }
    }

    /// Returns how the keys are located among the arguments.
    pub const fn search(self) -> KeySearchMethod {
        match self.step {
            -6..0 => KEY_SEARCH_METHODS[self.step.unsigned_abs() as usize - 1],
            NUMKEYS_THEN_PAIRS_STEP => KeySearchMethod::NumKeysArgument,
            _ => KeySearchMethod::FixedArgumentRange,
        }
    }

    /// Returns the positions of these keys in a command of `count` arguments. Only for a [`KeySearchMethod::FixedArgumentRange`].
    pub fn positions(self, count: usize) -> impl Iterator<Item = usize> + Clone {
        self.to_key_spec().position_range(count).step_by(self.step.unsigned_abs() as usize)
    }

    /// Returns the key positions among `count` arguments; none if the command's `numkeys` is invalid.
    pub fn find<'a>(
        self,
        count: usize,
        argument: impl Fn(usize) -> &'a [u8],
    ) -> StepBy<Range<usize>> {
        self.to_key_spec().positions(count, argument)
    }

    /// Returns the first `BY` or `GET` pattern that reads other keys. `None` unless the search is `SortPatterns`.
    pub fn pattern<'a>(self, args: &[&'a [u8]]) -> Option<&'a [u8]> {
        self.to_key_spec().sort_pattern(args)
    }

    /// Returns the keys' access flags as `COMMAND` reports them. For commands such as `SET`, they depend on `args`.
    pub fn access_in(&self, args: &[&[u8]]) -> &'static str {
        let Some(all) = self.access.strip_suffix(" variable_flags") else { return self.access };
        match Command::for_client(args[0]).and_then(|command| (command.narrower)(args)) {
            Some(access) if access.contains(Access::RO) => "RO access",
            Some(access) if access.contains(Access::RW) => "RW update",
            Some(access) if access.contains(Access::RM) => "RM delete",
            Some(_) => "OW update",
            None => all,
        }
    }

    const fn to_key_spec(self) -> crate::KeySpec {
        let Self { first, last, step, .. } = self;
        let step = if step == NUMKEYS_THEN_PAIRS_STEP { 2 } else { step };
        crate::KeySpec { access: Access::empty(), first, last, step, search: self.search() }
    }
}

/// Returns whether a command with these flags changes nothing.
pub fn is_readonly(flags: &str) -> bool {
    flags.starts_with("readonly")
}

const fn has_signature(row: &Command) -> bool {
    row.id.is_keyed() || matches!(row.id, Id::ONCE)
}

const fn command_at_table_index(mut index: usize) -> &'static Command {
    let mut family = 0;
    while index >= FAMILIES[family].len() {
        (index, family) = (index - FAMILIES[family].len(), family + 1);
    }
    &FAMILIES[family][index]
}

const KEY_SPECS_MAX: usize = 3;

/// A fixed-size buffer of space-separated flag names, built at compile time.
#[derive(Clone, Copy)]
struct FlagNamesBuffer([u8; 40], usize);

/// The names of the flags that are set in `$bits`.
macro_rules! text {
    ($type:ty, $bits:expr) => {{
        let (mut text, mut flags) = (FlagNamesBuffer([0; _], 0), <$type>::FLAGS);
        while let [flag, rest @ ..] = flags {
            if $bits.contains(*flag.value()) {
                text.push(flag.name().as_bytes());
            }
            flags = rest;
        }
        text
    }};
}

impl FlagNamesBuffer {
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

/// The flag names and key access names of each command with a signature, indexed by `Id::index`.
const FLAG_NAMES: &[(FlagNamesBuffer, [FlagNamesBuffer; KEY_SPECS_MAX])] = &{
    let (mut texts, mut at) =
        ([(FlagNamesBuffer([0; _], 0), [FlagNamesBuffer([0; _], 0); KEY_SPECS_MAX]); Id::COUNT], 0);
    while at < Id::COUNT {
        let (row, mut run) = (command_at_table_index(at), 0);
        if has_signature(row) {
            let flags = row.flags.intersection(Flags::SHOWN_IN_COMMAND_INFO);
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

const KEY_SPECS: &[[Keys; KEY_SPECS_MAX]] = &{
    let (mut all, mut at) = ([[Keys::one(""); KEY_SPECS_MAX]; Id::COUNT], 0);
    while at < Id::COUNT {
        let (row, mut run) = (command_at_table_index(at), 0);
        while run < row.keys.len() {
            let crate::KeySpec { first, last, step, search, .. } = row.keys[run];
            let step = match search {
                KeySearchMethod::FixedArgumentRange => step,
                KeySearchMethod::NumKeysArgument if step == 2 => NUMKEYS_THEN_PAIRS_STEP,
                KeySearchMethod::NumKeysArgument => -1,
                KeySearchMethod::Keyword(word) if word.eq_ignore_ascii_case("STORE") => -2,
                KeySearchMethod::Keyword(_) => -3,
                KeySearchMethod::SortPatterns => -4,
                KeySearchMethod::SortStore => -5,
                KeySearchMethod::Streams => -6,
            };
            all[at][run] = Keys { access: FLAG_NAMES[at].1[run].as_str(), first, last, step };
            run += 1;
        }
        at += 1;
    }
    all
};
