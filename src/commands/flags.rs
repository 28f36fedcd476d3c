//! The flags of a command in the command table.

bitflags::bitflags! {
    /// A command's flags: first Redis', in the order that `COMMAND` lists them, then Sunstar's own, which are not listed.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Flags: u32 {
        /// May change data.
        const WRITE = 1;
        /// Reads data and changes none, so it needs no log entry.
        const READONLY = 1 << 1;
        /// The command may increase memory use, so it is rejected when memory is full.
        const DENYOOM = 1 << 2;
        /// Administers the server.
        const ADMIN = 1 << 3;
        /// Belongs to Pub/Sub.
        const PUBSUB = 1 << 4;
        /// Redis forbids the command in scripts. Sunstar decides that by [`BehaviorInScripts`](crate::BehaviorInScripts) instead.
        const NOSCRIPT = 1 << 5;
        /// The command may block until an element is available.
        const BLOCKING = 1 << 6;
        /// The command is also served while the node is loading its data or shutting down.
        const LOADING = 1 << 7;
        /// Redis' `stale` flag. It is only listed by `COMMAND`, and has no effect.
        const STALE = 1 << 8;
        /// Redis' `skip_monitor` flag. It is only listed by `COMMAND`, and has no effect.
        const SKIP_MONITOR = 1 << 9;
        /// Redis' `skip_slowlog` flag. It is only listed by `COMMAND`, and has no effect.
        const SKIP_SLOWLOG = 1 << 10;
        /// Takes constant or logarithmic time.
        const FAST = 1 << 11;
        /// The command needs neither authentication nor permissions.
        const NO_AUTH = 1 << 12;
        /// The command may be called without any key.
        const NO_MANDATORY_KEYS = 1 << 13;
        /// Redis' `allow_busy` flag. It is only listed by `COMMAND`, and has no effect.
        const ALLOW_BUSY = 1 << 14;
        /// The key positions depend on other arguments. Derived from the command's key specifications.
        const MOVABLEKEYS = 1 << 15;

        /// Any argument may be stored as a collection element, so each is subject to the value size limit.
        const ELEMENTS = 1 << 16;
        /// The command is `DENYOOM` but only moves existing data, so at the memory limit it may still use the reserve.
        const NO_NEW_DATA = 1 << 17;
        /// Removes whole keys and does nothing else.
        const REMOVES_KEYS = 1 << 18;
        /// An administrative command that is not audit-logged on arrival: it changes nothing, or is logged with its
        /// outcome.
        const UNAUDITED = 1 << 19;
        /// The command handles each key independently, so all groups can be sent their keys at once.
        const PER_KEY = 1 << 20;
        /// Arguments that contain `*` are patterns that name additional keys.
        const KEY_PATTERNS = 1 << 21;
        /// The command operates on a whole database, and has no key arguments.
        const KEYSPACE = 1 << 22;
        /// The command returns a sample of a database's keys, so it needs no consistent snapshot.
        const SAMPLES = 1 << 23;
        /// A read that is never put in the log: it takes quadratic time, tells of one replica's memory or accesses, or
        /// older cluster versions handle its edge cases differently.
        const UNLOGGED = 1 << 24;
        /// A blocking pop whose only arguments are keys and a timeout, so that a gateway can validate them itself.
        const PLAIN_POP = 1 << 25;
    }
}

impl Flags {
    pub(crate) const SHOWN_IN_COMMAND_INFO: Self =
        Self::from_bits_retain(Self::ELEMENTS.bits() - 1);

    /// Returns the names of the set flags, as the `COMMAND` reply lists them.
    pub fn names(self) -> impl Iterator<Item = String> {
        (self & Self::SHOWN_IN_COMMAND_INFO).iter_names().map(|(name, _)| name.to_ascii_lowercase())
    }
}
