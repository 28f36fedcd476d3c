//! All that the planner knows of a command or a transaction.

use sunstar_base::{Micros, Slot, decimal};
use sunstar_commands::{Command, Flags, Id};

use super::reach::Way;
use crate::protocol::Args;

/// Roughly how many bytes of a split command's parts are in flight at once. Each part has a full timeout of its own.
pub(super) const WINDOW_BYTES: usize = 2 << 20;

/// The bytes that each part adds to [`WINDOW_BYTES`] beside its own, for the cost of handling it.
pub(super) const PART_OVERHEAD: usize = 1 << 10;

/// Bytes of `MSETEX`'s options that are repeated for each slot, at most. Any one lifetime fits.
const OPTION_BYTES_MAX: usize = 128;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Outline<'a> {
    /// The slots of the keys that the work names or watches. Empty only if no group is needed.
    pub(crate) slots: &'a [Slot],
    pub(crate) traits: Traits,
    /// The approximate size in bytes of the work, if it is sent as one call.
    pub(crate) size: usize,
}

bitflags::bitflags! {
    /// The properties of a command or transaction that affect its route. A plain write has none.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct Traits: u32 {
        /// The work changes nothing.
        const READS = 1;
        /// The work is a read that must not travel in the log.
        const UNLOGGED = 1 << 1;
        /// The work may use keys that it does not name: it has a script, or a `SORT` with patterns.
        const ANY_KEYS = 1 << 2;
        /// What the work does in one slot may depend on what it reads in another, as with `RENAME`.
        const DEPENDENT = 1 << 3;
        /// The work would mean something else if it were split by slot.
        const INDIVISIBLE = 1 << 4;
        /// The work has a command on the whole keyspace, such as `FLUSHALL` or `DBSIZE`.
        const KEYSPACE = 1 << 5;
        /// The command iterates over the slots, one run after another: `KEYS`, `DBSIZE`, `SCAN` or `RANDOMKEY`.
        const WALKS = 1 << 6;
        /// The command may block until an element arrives.
        const BLOCKS = 1 << 7;
        /// The command is a blocking pop that has only keys and a timeout, such as `BLPOP`.
        const PLAIN_POP = 1 << 8;
        /// The command is blocked at the gateway already. Restarting it in one group would move its timeout and its `$`.
        const RESUMED = 1 << 9;
        /// The work is one try of a blocking command, which goes on waiting if the try finds nothing.
        const TRY = 1 << 10;
        /// The work is a try for which keys may be reserved. Only the primary slot of a commit knows for which client.
        const WOKEN = 1 << 11;
        /// The work is the queued commands of an `EXEC`.
        const TRANSACTION = 1 << 12;
        /// The transaction has watched keys.
        const WATCHES = 1 << 13;
        /// The work is inside `ONCE`, and must commit in its first slot, where `ONCE` keeps its record.
        const ONCE = 1 << 14;
        /// The work joins neither a locked batch nor its burst's commit: its call has a prefix, or is sent later.
        const DIRECT = 1 << 15;
        /// The work names no key, and goes to any slot that can answer.
        const KEYLESS = 1 << 16;
        /// The work has too many slots or bytes for all its parts to be in flight at once.
        const BULKY = 1 << 17;
    }
}

impl Outline<'_> {
    /// Whether the work has any of these traits.
    #[inline]
    pub(crate) const fn has(self, traits: Traits) -> bool {
        self.traits.intersects(traits)
    }

    #[inline]
    pub(crate) const fn way(self) -> Way {
        if self.has(Traits::READS) { Way::Read } else { Way::Write }
    }

    #[inline]
    pub(crate) fn has_one_slot(self) -> bool {
        is_one_slot(self.slots)
    }
}

impl Traits {
    /// The traits that follow from a command's row and arguments, wherever its keys are.
    #[inline]
    pub(crate) fn of(command: &Command, args: Args<'_>) -> Self {
        const RARE: Flags = Flags::BLOCKING
            .union(Flags::KEY_PATTERNS)
            .union(Flags::KEYSPACE)
            .union(Flags::SAMPLES)
            .union(Flags::UNLOGGED);
        let reads = Self::READS.when(command.reads());
        if command.has(RARE) { reads | Self::rare(command, args) } else { reads }
    }

    #[inline(never)]
    fn rare(command: &Command, args: Args<'_>) -> Self {
        let has = |flags| command.has(flags);
        let is_stream = matches!(command.id, Id::Stream(_));
        let is_keyspace = has(Flags::KEYSPACE) && !has(Flags::SAMPLES);
        Self::UNLOGGED.when(has(Flags::UNLOGGED))
            | (Self::ANY_KEYS | Self::DEPENDENT)
                .when(has(Flags::KEY_PATTERNS) && args.from(2).any(|it| it.contains(&b'*')))
            | Self::BLOCKS
                .when(has(Flags::BLOCKING) && (!is_stream || block_timeout(args).is_some()))
            | Self::PLAIN_POP.when(has(Flags::PLAIN_POP))
            | Self::KEYSPACE.when(is_keyspace)
            | Self::INDIVISIBLE.when(is_keyspace && !has(Flags::READONLY | Flags::PER_KEY))
            | Self::WALKS.when(has(Flags::KEYSPACE | Flags::SAMPLES) && command.reads())
    }

    /// The further traits of a command whose keys are in these slots, one for each key.
    pub(crate) fn across(command: &Command, args: Args<'_>, slots: &[Slot]) -> Self {
        if is_one_slot(slots) || command.has(Flags::PER_KEY) {
            return Self::empty();
        }
        Self::DEPENDENT | Self::INDIVISIBLE.when(!is_divisible_msetex(command, args, slots.len()))
    }

    /// [`Self::BULKY`] if work has this many keys, and its parts this many bytes.
    #[inline]
    pub(crate) const fn of_bulk(keys: usize, bytes: usize) -> Self {
        Self::BULKY.when(bytes + keys * PART_OVERHEAD > WINDOW_BYTES)
    }

    #[inline]
    pub(crate) const fn when(self, holds: bool) -> Self {
        if holds { self } else { Self::empty() }
    }
}

#[inline]
pub(crate) fn is_one_slot(slots: &[Slot]) -> bool {
    slots.windows(2).all(|pair| pair[0] == pair[1])
}

/// Whether the command is an `MSETEX` that can be split by slot. With `NX` or `XX` it cannot: they concern all keys.
fn is_divisible_msetex(command: &Command, args: Args<'_>, keys: usize) -> bool {
    let first = 2 + 2 * keys;
    command.id == Id::MSETEX
        && first <= args.len()
        && args.within(first).size() <= OPTION_BYTES_MAX
        && !(first..args.len()).any(|at| args.is(at, "NX") || args.is(at, "XX"))
}

/// The `BLOCK` option of a read of streams, without which it does not wait. If the option is malformed, the group says so.
pub(crate) fn block_timeout(args: Args<'_>) -> Option<Micros> {
    let (mut at, mut given) = (1, None);
    while at < args.len() && !args.is(at, "STREAMS") {
        given = args.get(at + 1).filter(|_| args.is(at, "BLOCK")).or(given);
        at += 2 + usize::from(args.is(at, "GROUP")) - usize::from(args.is(at, "NOACK"));
    }
    let millis = decimal::read(given?).and_then(|it| u64::try_from(it).ok());
    Some(Micros(millis.map_or(1, |it| it.saturating_mul(1_000))))
}
