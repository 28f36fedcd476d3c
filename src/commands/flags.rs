//! What a row says of its command in single bits.

bitflags::bitflags! {
    /// First Redis' flags, in the order in which `COMMAND` lists them. Then Sunstar's own, which it does not list.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Flags: u32 {
        /// May change data.
        const WRITE = 1;
        /// Reads data and changes none, so it needs no log entry.
        const READONLY = 1 << 1;
        /// May take more memory.
        const DENYOOM = 1 << 2;
        /// Administers the server.
        const ADMIN = 1 << 3;
        /// Belongs to Pub/Sub.
        const PUBSUB = 1 << 4;
        /// Redis does not run it in scripts. Here [`InScripts`](crate::InScripts) decides.
        const NOSCRIPT = 1 << 5;
        /// May wait for an element.
        const BLOCKING = 1 << 6;
        /// Is also served while the node stops.
        const LOADING = 1 << 7;
        /// Only reported.
        const STALE = 1 << 8;
        /// Only reported.
        const SKIP_MONITOR = 1 << 9;
        /// Only reported.
        const SKIP_SLOWLOG = 1 << 10;
        /// Takes constant or logarithmic time.
        const FAST = 1 << 11;
        /// Needs no login and no rights.
        const NO_AUTH = 1 << 12;
        /// May name no key at all.
        const NO_MANDATORY_KEYS = 1 << 13;
        /// Only reported.
        const ALLOW_BUSY = 1 << 14;
        /// Other arguments say where its keys are. Derived from the row's keys.
        const MOVABLEKEYS = 1 << 15;

        /// Any argument may become an element, so none may be longer than a value.
        const ELEMENTS = 1 << 16;
        /// In spite of `DENYOOM` it stores nothing new, so it may use the reserve of a full memory.
        const NO_NEW_DATA = 1 << 17;
        /// Removes whole keys and does nothing else.
        const REMOVES_KEYS = 1 << 18;
        /// Administration that is not logged when it arrives: it changes nothing, or is logged with its outcome.
        const UNAUDITED = 1 << 19;
        /// Does the same to each key whatever the other keys hold, so each group can be given its share at once.
        const PER_KEY = 1 << 20;
        /// An argument with `*` is a pattern for further keys.
        const KEY_PATTERNS = 1 << 21;
        /// Works on all keys of a database, and names none.
        const KEYSPACE = 1 << 22;
        /// Tells of some keys of a database, so its reply need not be of one moment.
        const SAMPLES = 1 << 23;
        /// A read that never travels in the log: it takes quadratic time, or early entries give it other edge cases.
        const UNLOGGED = 1 << 24;
        /// A blocking pop that has nothing but keys and a timeout, which a gateway can check by itself.
        const PLAIN_POP = 1 << 25;
    }
}

impl Flags {
    /// Those that `COMMAND` lists.
    pub(crate) const REPORTED: Self = Self::from_bits_retain(Self::ELEMENTS.bits() - 1);

    /// The names that `COMMAND` lists.
    pub fn names(self) -> impl Iterator<Item = String> {
        (self & Self::REPORTED).iter_names().map(|(name, _)| name.to_ascii_lowercase())
    }
}
