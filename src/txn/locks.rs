//! The calls of a group's lock table, from cluster version 5 on (`schema/across.md`).

use sunstar_base::call::call_of;

/// The first argument of each.
pub const LOCKS: &[u8] = b"LOCKS";

/// The answer to somebody whose turn it is.
pub const FREE: &[u8] = b"+FREE\r\n";

/// What the notice for one who waits begins with.
pub const WAITING: &[u8] = b"+WAITING ";

/// The same if the lock has outlasted its lease, so that waiting may be in vain.
pub const OVERDUE: &[u8] = b"+WAITING overdue ";

/// What the answer to [`Verb::Take`] begins with. The keys that were refused follow.
pub const TAKEN: &[u8] = &[17];

/// What the answer to [`Verb::Watch`] begins with if a key is reserved. Its position follows, in decimal.
pub const READY: &[u8] = b"+READY ";

/// What is asked of the lock table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Takes or keeps a place in the queue for commands that have met a lock.
    Queue,
    /// The same for somebody who wants to lock the keys.
    Await,
    /// Gives the place up.
    Leave,
    /// Locks the keys of pipelines, as far as they are free.
    Take,
    /// Puts or keeps a blocked client in the lines of its keys.
    Watch,
    /// Takes it out, and releases what is reserved for it.
    Unwatch,
}

const NAMES: [(Verb, &[u8]); 6] = [
    (Verb::Queue, b"QUEUE"),
    (Verb::Await, b"AWAIT"),
    (Verb::Leave, b"LEAVE"),
    (Verb::Take, b"TAKE"),
    (Verb::Watch, b"WATCH"),
    (Verb::Unwatch, b"UNWATCH"),
];

impl Verb {
    /// The verb of this name.
    pub fn named(name: &[u8]) -> Option<Self> {
        NAMES.iter().find(|(_, own)| *own == name).map(|&(verb, _)| verb)
    }

    /// Its call with these arguments.
    pub fn call(self, args: &[&[u8]]) -> Vec<u8> {
        call_of([LOCKS, NAMES[self as usize].1].iter().chain(args))
    }
}

/// Names the places in queues of somebody who began at this microsecond. Lower tickets go first.
pub const fn ticket_of(since: u64, nonce: u64) -> u64 {
    since << 11 | nonce >> 53
}

/// What somebody waits for: eight bytes that name the owner of one lock, and keys. With this owner, it is all locks.
pub const ANY_OWNER: [u8; 8] = [0; 8];
