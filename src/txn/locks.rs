//! The calls of a group's lock table, from cluster version 5 on (`schema/across.md`).

use sunstar_base::call::call_of;

/// The first argument of every call to the lock table.
pub const LOCKS: &[u8] = b"LOCKS";

/// The answer to a client whose turn in the lock queue has come.
pub const FREE: &[u8] = b"+FREE\r\n";

/// The beginning of the notice for a client that has to wait.
pub const WAITING: &[u8] = b"+WAITING ";

/// The beginning of that notice if the lock has outlasted its lease, so that waiting may be in vain.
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
    /// Takes or keeps a place in the queue for a transaction or pipeline that wants to lock the keys.
    Await,
    /// Gives up a place in the queue.
    Leave,
    /// Locks the keys of pipelines, as far as they are free.
    Take,
    /// Puts or keeps a blocked client in the lines of its keys.
    Watch,
    /// Takes a blocked client out of those lines, and releases the keys that are reserved for it.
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

    /// The call of this verb with these arguments.
    pub fn call(self, args: &[&[u8]]) -> Vec<u8> {
        call_of([LOCKS, NAMES[self as usize].1].iter().chain(args))
    }
}

/// The ticket that names the places in lock queues of a client that began at this microsecond. Lower tickets go first.
pub const fn ticket_of(since: u64, nonce: u64) -> u64 {
    since << 11 | nonce >> 53
}

/// A client waits with eight bytes that name the owner of one lock, followed by keys. This owner stands for all locks on those keys.
pub const ANY_OWNER: [u8; 8] = [0; 8];

/// The reply to a call that leaves its client waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Notice {
    /// Names the client when its group wakes it.
    pub token: u64,
    /// When the client is to renew the wait.
    pub pause_ms: u64,
}

impl Notice {
    /// The notice that a call's reply is, if it is one.
    #[inline]
    pub fn read(reply: &[u8]) -> Option<Self> {
        let fields = reply.strip_prefix(WAITING)?;
        let fields = str::from_utf8(reply.strip_prefix(OVERDUE).unwrap_or(fields)).ok()?;
        let (token, pause_ms) = fields.trim_end().split_once(' ')?;
        Some(Self { token: token.parse().ok()?, pause_ms: pause_ms.parse().ok()? })
    }

    /// Encodes the notice.
    pub fn encode(self) -> Vec<u8> {
        self.encode_after(WAITING)
    }

    /// Encodes the notice after [`WAITING`] or [`OVERDUE`].
    pub fn encode_after(self, head: &[u8]) -> Vec<u8> {
        [head, format!("{} {}\r\n", self.token, self.pause_ms).as_bytes()].concat()
    }
}
