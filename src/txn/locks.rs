//! The requests and replies of a group's lock table, from cluster version 5 on (`schema/across.md`).

use sunstar_base::call::call_of;

/// The name of the internal command that carries all requests to a group's lock table.
pub const LOCKS_COMMAND: &[u8] = b"LOCKS";

/// The reply to a client that has reached the front of the lock queue.
pub const LOCK_AVAILABLE_REPLY: &[u8] = b"+FREE\r\n";

/// The prefix of the reply to a client that has to wait.
pub const WAIT_REPLY_PREFIX: &[u8] = b"+WAITING ";

/// The prefix of the reply that tells a client to wait for a lock whose lease has expired, which may take long.
pub const OVERDUE_LOCK_REPLY_PREFIX: &[u8] = b"+WAITING overdue ";

/// The prefix of the reply to [`LockOp::Acquire`]. The keys that could not be locked follow.
pub const ACQUIRE_REPLY_PREFIX: &[u8] = &[17];

/// The reply prefix telling a blocked client ([`LockOp::Wait`]) that a key is ready and reserved for it. The key's
/// position follows, in decimal.
pub const KEY_READY_REPLY_PREFIX: &[u8] = b"+READY ";

/// An operation on a group's lock table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockOp {
    /// Creates or renews a queue entry for commands that hit a lock.
    QueueUntilUnlocked,
    /// Creates or renews a queue entry for a transaction or pipeline that wants to lock the keys.
    QueueForLock,
    /// Removes a lock queue entry.
    LeaveQueue,
    /// Locks those of a pipelined batch's keys that are not already locked.
    Acquire,
    /// Adds a blocked client to the wait queues of its keys, or renews its entries.
    Wait,
    /// Removes a blocked client from its wait queues, and releases the keys reserved for it.
    CancelWait,
}

const OP_NAMES: [(LockOp, &[u8]); 6] = [
    (LockOp::QueueUntilUnlocked, b"QUEUE"),
    (LockOp::QueueForLock, b"AWAIT"),
    (LockOp::LeaveQueue, b"LEAVE"),
    (LockOp::Acquire, b"TAKE"),
    (LockOp::Wait, b"WATCH"),
    (LockOp::CancelWait, b"UNWATCH"),
];

impl LockOp {
    /// Looks up a lock table operation by its wire name.
    pub fn parse(name: &[u8]) -> Option<Self> {
        OP_NAMES.iter().find(|(_, op_name)| *op_name == name).map(|&(verb, _)| verb)
    }

    /// Encodes this operation with `args` as a request to a group's lock table (the internal `LOCKS` command).
    pub fn encode(self, args: &[&[u8]]) -> Vec<u8> {
        call_of([LOCKS_COMMAND, OP_NAMES[self as usize].1].iter().chain(args))
    }
}

/// Returns the lock queue ticket of a client that started at microsecond `since`. Lower tickets go first.
pub const fn lock_queue_ticket(since: u64, nonce: u64) -> u64 {
    since << 11 | nonce >> 53
}

/// The lock owner ID that makes a request wait for all locks on its keys, instead of for one owner's locks.
pub const ANY_OWNER: [u8; 8] = [0; 8];

/// The `+WAITING` reply, which reports that a client was queued and when it must renew its wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitNotice {
    /// The token by which the group identifies the client when waking it.
    pub token: u64,
    /// The milliseconds after which the client must renew the wait.
    pub renew_ms: u64,
}

impl WaitNotice {
    /// Parses a `+WAITING` reply. Returns `None` for any other reply.
    #[inline]
    pub fn read(reply: &[u8]) -> Option<Self> {
        let fields = reply.strip_prefix(WAIT_REPLY_PREFIX)?;
        let fields =
            str::from_utf8(reply.strip_prefix(OVERDUE_LOCK_REPLY_PREFIX).unwrap_or(fields)).ok()?;
        let (token, pause_ms) = fields.trim_end().split_once(' ')?;
        Some(Self { token: token.parse().ok()?, renew_ms: pause_ms.parse().ok()? })
    }

    /// Encodes the `+WAITING` reply to a queued client: its wake-up token, and how soon it must renew its wait.
    pub fn encode(self) -> Vec<u8> {
        self.encode_with_prefix(WAIT_REPLY_PREFIX)
    }

    /// Encodes the reply that tells a client to wait for a lock. `head`: `WAIT_REPLY_PREFIX` or [`OVERDUE_LOCK_REPLY_PREFIX`].
    pub fn encode_with_prefix(self, head: &[u8]) -> Vec<u8> {
        [head, format!("{} {}\r\n", self.token, self.renew_ms).as_bytes()].concat()
    }
}
