//! The summary of a command or transaction from which the planner chooses a route.

use sunstar_base::{Micros, Slot, decimal};
use sunstar_commands::{Command, Flags, Id};

use super::access_set::AccessMode;
use crate::protocol::Args;

/// Roughly how many bytes of a split command's parts are in flight at once. Each part has a full timeout of its own.
pub(super) const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;

/// When a command is split by slot, each part counts this many extra bytes against the limit on bytes in flight.
pub(super) const SLOT_CALL_OVERHEAD_BYTES: usize = 1 << 10;

/// The size limit of `MSETEX` options, which are copied into each slot's request. Any single TTL option fits.
const MSETEX_OPTION_BYTES_MAX: usize = 128;

#[derive(Clone, Copy, Debug)]
pub(crate) struct CommandSummary<'a> {
    /// The slots of the keys that are named or watched. Empty only if no group is needed.
    pub(crate) slots: &'a [Slot],
    pub(crate) traits: Traits,
    /// The approximate size in bytes of the command or transaction, if it is sent as one call.
    pub(crate) size: usize,
}

bitflags::bitflags! {
    /// The properties of a command or transaction that affect its route. A plain write has none.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct Traits: u32 {
        /// The command or transaction is read-only.
        const READS = 1;
        /// The command is a read that must not go through the log.
        const UNLOGGED = 1 << 1;
        /// The command or transaction may use undeclared keys: it has a script, or a `SORT` with patterns.
        const ANY_KEYS = 1 << 2;
        /// The effect in one slot may depend on data in another, as with `RENAME`.
        const DEPENDENT = 1 << 3;
        /// Splitting the command or transaction by slot would change its meaning.
        const INDIVISIBLE = 1 << 4;
        /// The request contains a command on the whole keyspace, such as `FLUSHALL` or `DBSIZE`.
        const KEYSPACE = 1 << 5;
        /// The command iterates over the slots, one range after another: `KEYS`, `DBSIZE`, `SCAN` or `RANDOMKEY`.
        const WALKS = 1 << 6;
        /// The command may block until an element arrives.
        const BLOCKS = 1 << 7;
        /// The command is a blocking pop that has only keys and a timeout, such as `BLPOP`.
        const PLAIN_POP = 1 << 8;
        /// A blocking command that already waits at the gateway. Handing it to a group would reset its timeout and `$` IDs.
        const RESUMED = 1 << 9;
        /// The request is one non-blocking attempt of a blocking command, which keeps waiting if the attempt finds nothing.
        const TRY = 1 << 10;
        /// The request is the retry of a blocking command, such as `BLPOP`, that was woken. A key may be reserved for
        /// the woken client, and only the slot that decides the transaction's commit can recognize that client.
        const WOKEN = 1 << 11;
        /// The request is a transaction: the commands queued between `MULTI` and `EXEC`.
        const TRANSACTION = 1 << 12;
        /// The transaction has watched keys.
        const WATCHES = 1 << 13;
        /// The command runs exactly once (`ONCE`), so it must commit in its first slot, which remembers it for retries.
        const ONCE = 1 << 14;
        /// The command is never batched with other pipelined ones, because its request has a prefix or is sent later.
        const DIRECT = 1 << 15;
        /// The command or transaction names no key, so it is sent to any available slot.
        const KEYLESS = 1 << 16;
        /// The command has too many slots or bytes for all its per-slot requests to be in flight at once.
        const BULKY = 1 << 17;
    }
}

impl CommandSummary<'_> {
    #[inline]
    pub(crate) const fn has_any(self, traits: Traits) -> bool {
        self.traits.intersects(traits)
    }

    #[inline]
    pub(crate) const fn access_mode(self) -> AccessMode {
        if self.has_any(Traits::READS) { AccessMode::Read } else { AccessMode::Write }
    }

    #[inline]
    pub(crate) fn has_one_slot(self) -> bool {
        is_one_slot(self.slots)
    }
}

impl Traits {
    /// Returns the routing flags that follow from a command's table entry and arguments, wherever its keys are.
    #[inline]
    pub(crate) fn from_command(command: &Command, args: Args<'_>) -> Self {
        const UNCOMMON_COMMAND_FLAGS: Flags = Flags::BLOCKING
            .union(Flags::KEY_PATTERNS)
            .union(Flags::KEYSPACE)
            .union(Flags::SAMPLES)
            .union(Flags::UNLOGGED);
        let reads = Self::READS.only_if(command.is_read());
        if command.has(UNCOMMON_COMMAND_FLAGS) {
            reads | Self::from_uncommon_command_flags(command, args)
        } else {
            reads
        }
    }

    #[inline(never)]
    fn from_uncommon_command_flags(command: &Command, args: Args<'_>) -> Self {
        let has = |flags| command.has(flags);
        let is_keyspace = has(Flags::KEYSPACE) && !has(Flags::SAMPLES);
        let has_pattern =
            has(Flags::KEY_PATTERNS) && args.iter_from(2).any(|it| it.contains(&b'*'));
        let blocks = has(Flags::BLOCKING)
            && match command.id {
                Id::Stream(_) => block_timeout(args).is_some(),
                // A reader of a feed that waits takes no route of its own (`crate::feeds`).
                Id::Feed(_) => false,
                _ => true,
            };
        let is_indivisible = is_keyspace && !has(Flags::READONLY | Flags::PER_KEY);
        Self::UNLOGGED.only_if(has(Flags::UNLOGGED))
            | (Self::ANY_KEYS | Self::DEPENDENT).only_if(has_pattern)
            | Self::BLOCKS.only_if(blocks)
            | Self::PLAIN_POP.only_if(has(Flags::PLAIN_POP))
            | Self::KEYSPACE.only_if(is_keyspace)
            | Self::INDIVISIBLE.only_if(is_indivisible)
            | Self::WALKS.only_if(reads_all_slots(command))
    }

    /// Returns the routing flags that follow from where a command's keys are. `slots` has one entry per key.
    pub(crate) fn from_key_slots(command: &Command, args: Args<'_>, slots: &[Slot]) -> Self {
        if is_one_slot(slots) || command.has(Flags::PER_KEY) {
            return Self::empty();
        }
        Self::DEPENDENT
            | Self::INDIVISIBLE.only_if(!is_msetex_splittable(command, args, slots.len()))
    }

    /// Returns [`Self::BULKY`] if a command of this size, sent as one request per slot, has too many bytes to send at once.
    #[inline]
    pub(crate) const fn bulky_if_over_limit(keys: usize, bytes: usize) -> Self {
        Self::BULKY.only_if(bytes + keys * SLOT_CALL_OVERHEAD_BYTES > IN_FLIGHT_BYTES_MAX)
    }

    #[inline]
    pub(crate) const fn only_if(self, holds: bool) -> Self {
        if holds { self } else { Self::empty() }
    }
}

#[inline]
pub(crate) fn is_one_slot(slots: &[Slot]) -> bool {
    slots.windows(2).all(|pair| pair[0] == pair[1])
}

/// Whether the command is an `MSETEX` that can be split by slot. With `NX` or `XX` it cannot: they concern all keys.
fn is_msetex_splittable(command: &Command, args: Args<'_>, keys: usize) -> bool {
    let first = 2 + 2 * keys;
    command.id == Id::MSETEX
        && first <= args.len()
        && args.skip(first).encoded_size() <= MSETEX_OPTION_BYTES_MAX
        && !(first..args.len()).any(|at| args.is_word(at, "NX") || args.is_word(at, "XX"))
}

/// Returns the `BLOCK` timeout of a stream read, or `None` if it does not block. The group reports a malformed value.
pub(crate) fn block_timeout(args: Args<'_>) -> Option<Micros> {
    let (mut at, mut given) = (1, None);
    while at < args.len() && !args.is_word(at, "STREAMS") {
        given = args.get(at + 1).filter(|_| args.is_word(at, "BLOCK")).or(given);
        at += 2 + usize::from(args.is_word(at, "GROUP")) - usize::from(args.is_word(at, "NOACK"));
    }
    let millis = decimal::read(given?).and_then(|it| u64::try_from(it).ok());
    Some(Micros(millis.map_or(1, |it| it.saturating_mul(1_000))))
}

/// Whether `command` is `DBSIZE`, `KEYS`, `RANDOMKEY` or `SCAN`.
#[inline]
pub(crate) fn reads_all_slots(command: &Command) -> bool {
    command.has(Flags::KEYSPACE | Flags::SAMPLES) && command.is_read()
}
