//! The one check of rights: what a command needs, and whether a selector grants all of it.
//!
//! Clients of both protocols are checked against their users' selectors, and scripts against the copies that their calls
//! carry ([`grants`](crate::grants)).

use sunstar_base::glob::Budget;

use crate::{Access, Channels, Command, Id};

/// What a command needs besides the right to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need<'a> {
    /// A key.
    Key(&'a [u8], KeyAccess),
    /// To read every key, because which keys this pattern of `SORT` reads is known only when it runs.
    AllKeys(&'a [u8]),
    /// A channel.
    Channel(&'a [u8]),
    /// A pattern of channels. Only a rule with the very same pattern grants it.
    Channels(&'a [u8]),
}

/// What a command does to a key, or what a pattern permits. `EXISTS` neither reads nor writes, so any pattern will do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyAccess {
    /// Returns or copies the value.
    pub read: bool,
    /// Changes or removes it.
    pub write: bool,
}

/// Why a command is not permitted. A later variant, or a later need, is nearer to success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial<'a> {
    /// The command itself.
    Command,
    /// A need, after so many that are met.
    Unmet(usize, Need<'a>),
    /// Comparing the user's patterns took too long, and was given up at this need.
    Undecided(Need<'a>),
}

/// The keys and channels of one selector.
pub trait Patterns {
    /// Whether they meet a need; `None` if the budget does not suffice to tell.
    fn meet(&self, need: Need<'_>, budget: &mut Budget) -> Option<bool>;
}

/// Checks that one selector meets all needs. `selectors` are those that permit the command.
///
/// # Errors
/// The denial of the selector that came nearest.
pub fn check<'a, 's, P: Patterns + 's>(
    selectors: impl Iterator<Item = &'s P>,
    needs: &(impl Iterator<Item = Need<'a>> + Clone),
) -> Result<(), Denial<'a>> {
    let (mut nearest, mut budget) = (Denial::Command, Budget::default());
    for selector in selectors {
        let mut judge = |(position, need)| match selector.meet(need, &mut budget) {
            Some(true) => None,
            Some(false) => Some(Denial::Unmet(position, need)),
            None => Some(Denial::Undecided(need)),
        };
        let Some(denial) = needs.clone().enumerate().find_map(&mut judge) else { return Ok(()) };
        nearest = nearest.max(denial);
    }
    Err(nearest)
}

impl Command {
    /// What it needs with these arguments, which include its names.
    pub fn needs<'a>(&'a self, args: &'a [&'a [u8]]) -> impl Iterator<Item = Need<'a>> + Clone {
        let keys = self.keys.iter().flat_map(move |keys| {
            // `PFCOUNT` is listed as Redis lists it, which caches the count in the key.
            let access = KeyAccess::from(self.access_to(keys, args));
            let access = KeyAccess { write: access.write && !self.reads(), ..access };
            let named = keys.find(args.len(), |at| args[at]);
            named
                .map(move |at| Need::Key(args[at], access))
                .chain(keys.pattern(args).map(Need::AllKeys))
        });
        let (count, need): (_, fn(_) -> _) = match self.channels {
            Channels::None => (0, Need::Channel),
            Channels::First => (1, Need::Channel),
            Channels::All => (args.len(), Need::Channel),
            Channels::Patterns => (args.len(), Need::Channels),
        };
        keys.chain(args.iter().copied().skip(1).take(count).map(need))
    }
}

/// Redis' error for a `SORT` with these arguments, whose user may not read what `pattern`, one of them, names.
pub fn denial_of_pattern(args: &[&[u8]], pattern: &[u8]) -> String {
    let option = args.windows(2).find(|pair| std::ptr::eq(pair[1], pattern)).map(|pair| pair[0]);
    let option = if option.is_some_and(|it| it.eq_ignore_ascii_case(b"by")) { "BY" } else { "GET" };
    format!("ERR {option} option of SORT denied due to insufficient ACL permissions.")
}

impl KeyAccess {
    /// Reads only.
    pub const READ: Self = Self { read: true, write: false };
    /// Writes only.
    pub const WRITE: Self = Self { read: false, write: true };
    /// Both.
    pub const ALL: Self = Self { read: true, write: true };

    /// Whether a pattern that permits this permits `wanted`.
    pub const fn covers(self, wanted: Self) -> bool {
        (self.read || !wanted.read) && (self.write || !wanted.write)
    }

    /// What either permits.
    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self { read: self.read || other.read, write: self.write || other.write }
    }
}

impl From<Access> for KeyAccess {
    fn from(access: Access) -> Self {
        Self { read: access.contains(Access::ACCESS), write: !access.contains(Access::RO) }
    }
}

/// The command whose rights a native operation needs, by the number of its kind in `schema/client.fbs`; its arguments,
/// and how many of them count.
pub fn command_of_operation(kind: u8, key: &[u8]) -> Option<(&'static Command, [&[u8]; 4], usize)> {
    let (id, count) = match kind {
        0 | 6 => (Id::GET, 2),
        1 => (Id::SET, 2),
        2 => (Id::APPEND, 2),
        3 => (Id::DEL, 2),
        // A compare-and-set also reads.
        4 => (Id::SET, 4),
        5 => (Id::INCRBY, 2),
        _ => return None,
    };
    let command = id.command();
    Some((command, [command.name.as_bytes(), key, b"", b"GET"], count))
}
