//! The ACL check: which keys and channels a command accesses, and whether one selector grants all of them.
//!
//! Clients of both protocols are checked against their users' selectors, and scripts against the copies sent along with
//! each script invocation ([`grants`](crate::grants)).

use sunstar_base::glob::Budget;

use crate::{Access, ChannelArgs, Command, Id};

/// The key that marks an unfinished restore. It stops backups and exports, so only an administrator may write it. Its
/// value starts with the ID of the backup being restored.
pub const RESTORE_MARKER: &[u8] = b"sunstar:restoring";

/// A key or channel permission that a command requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need<'a> {
    /// Permission to access a key in the given way.
    Key(&'a [u8], KeyAccess),
    /// Permission to access every possible key that begins with a feed's prefix.
    Prefix(&'a [u8], KeyAccess),
    /// Permission to read every key, because the keys of this `SORT` pattern are known only at run time.
    AllKeys(&'a [u8]),
    /// Permission to use a channel.
    Channel(&'a [u8]),
    /// Permission to subscribe to a channel pattern. Only a rule with the identical pattern grants it.
    Channels(&'a [u8]),
}

/// What a command does to a key, or what a pattern permits. `EXISTS` neither reads nor writes, so any pattern will do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyAccess {
    /// Whether the key's value is returned or copied.
    pub read: bool,
    /// Whether the key is changed or removed.
    pub write: bool,
}

/// The reason that an ACL check denied a command, ordered by how far the check got before it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial<'a> {
    /// The user may not run the command at all.
    Command,
    /// A key or channel permission is missing. Holds the number of permissions checked successfully before it.
    Unmet(usize, Need<'a>),
    /// Glob-matching the user's ACL patterns against this key or channel exceeded the work limit.
    Undecided(Need<'a>),
}

/// The key and channel patterns of one ACL selector.
pub trait AclPatterns {
    /// Returns whether the ACL patterns permit the key or channel access `need`; `None` if matching exceeds `budget`.
    fn meet(&self, need: Need<'_>, budget: &mut Budget) -> Option<bool>;

    /// Whether the selector may write [`RESTORE_MARKER`], provided that its patterns match that key.
    fn may_mark_restores(&self) -> bool;
}

/// Checks that one ACL selector grants all key and channel permissions in `needs`. `selectors` are those that permit
/// the command.
///
/// # Errors
/// The denial from the selector that came closest to permitting it.
pub fn check<'a, 's, P: AclPatterns + 's>(
    selectors: impl Iterator<Item = &'s P>,
    needs: &(impl Iterator<Item = Need<'a>> + Clone),
) -> Result<(), Denial<'a>> {
    let (mut nearest, mut budget) = (Denial::Command, Budget::default());
    for selector in selectors {
        let mut check_need =
            |(position, need): (_, Need<'a>)| match selector.meet(need, &mut budget) {
                Some(true) if !need.writes_restore_marker() || selector.may_mark_restores() => None,
                Some(_) => Some(Denial::Unmet(position, need)),
                None => Some(Denial::Undecided(need)),
            };
        let Some(denial) = needs.clone().enumerate().find_map(&mut check_need) else {
            return Ok(());
        };
        nearest = nearest.max(denial);
    }
    Err(nearest)
}

impl Need<'_> {
    #[inline]
    fn writes_restore_marker(self) -> bool {
        matches!(self, Self::Key(key, access) if access.write && key == RESTORE_MARKER)
    }
}

impl Command {
    /// Returns the key and channel permissions that the command requires. `args` includes the command's name.
    pub fn permissions<'a>(
        &'a self,
        args: &'a [&'a [u8]],
    ) -> impl Iterator<Item = Need<'a>> + Clone {
        let keys = self.keys.iter().flat_map(move |keys| {
            // `PFCOUNT`'s key is listed as `RW` because Redis caches the count in it, but a read needs no write permission.
            let access = KeyAccess::from(self.key_access(keys, args));
            let access = KeyAccess { write: access.write && !self.is_read(), ..access };
            let named = keys.positions(args.len(), |at| args[at]);
            let is_feed = matches!(self.id, Id::Feed(_));
            let needs = named.map(move |at| {
                if is_feed { Need::Prefix(args[at], access) } else { Need::Key(args[at], access) }
            });
            needs.chain(keys.sort_pattern(args).map(Need::AllKeys))
        });
        let (count, need): (_, fn(_) -> _) = match self.channels {
            ChannelArgs::None => (0, Need::Channel),
            ChannelArgs::First => (1, Need::Channel),
            ChannelArgs::All => (args.len(), Need::Channel),
            ChannelArgs::Patterns => (args.len(), Need::Channels),
        };
        keys.chain(args.iter().copied().skip(1).take(count).map(need))
    }
}

/// Whether a glob pattern ends in a `*` that is neither escaped nor in a set. If such a pattern matches a prefix, it
/// matches every key with that prefix.
pub fn ends_in_wildcard(mut pattern: &[u8]) -> bool {
    let mut is_in_set = false;
    loop {
        (is_in_set, pattern) = match (is_in_set, pattern) {
            (false, b"*") => return true,
            (_, []) => return false,
            (false, [b'[', b'^', rest @ ..] | [b'[', rest @ ..]) => (true, rest),
            (true, [b']', rest @ ..]) => (false, rest),
            (_, [b'\\', _, rest @ ..]) | (true, [_, b'-', _, rest @ ..]) => (is_in_set, rest),
            _ => (is_in_set, &pattern[1..]),
        };
    }
}

/// Returns Redis' error for a `SORT` whose user may not read the keys of `pattern`, which must be one of `args`.
pub fn sort_pattern_error(args: &[&[u8]], pattern: &[u8]) -> String {
    let option = args.windows(2).find(|pair| std::ptr::eq(pair[1], pattern)).map(|pair| pair[0]);
    let option = if option.is_some_and(|it| it.eq_ignore_ascii_case(b"by")) { "BY" } else { "GET" };
    format!("ERR {option} option of SORT denied due to insufficient ACL permissions.")
}

impl KeyAccess {
    /// Read-only access.
    pub const READ: Self = Self { read: true, write: false };
    /// Write-only access.
    pub const WRITE: Self = Self { read: false, write: true };
    /// Read and write access.
    pub const ALL: Self = Self { read: true, write: true };

    /// Returns whether this access includes `wanted`.
    pub const fn covers(self, wanted: Self) -> bool {
        (self.read || !wanted.read) && (self.write || !wanted.write)
    }

    /// Returns the union of two sets of read and write permissions.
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

/// Maps a native operation's `kind` (`schema/client.fbs`) to the Redis command whose permissions it requires. Also
/// returns that command's arguments and their count.
pub fn command_of_operation(kind: u8, key: &[u8]) -> Option<(&'static Command, [&[u8]; 4], usize)> {
    let (id, count) = match kind {
        0 | 6 => (Id::GET, 2),
        1 => (Id::SET, 2),
        2 => (Id::APPEND, 2),
        3 => (Id::DEL, 2),
        // A compare-and-set also reads its key, so check it like `SET` with the `GET` option.
        4 => (Id::SET, 4),
        5 => (Id::INCRBY, 2),
        _ => return None,
    };
    let command = id.command();
    Some((command, [command.name.as_bytes(), key, b"", b"GET"], count))
}
