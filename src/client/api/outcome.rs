//! Command outcomes: applied, definitely rejected, or unknown.

use std::fmt;

use sunstar_base::{GroupId, Index, Sequence, SessionId};

/// The outcome of one submitted command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completion<'a> {
    /// The ticket that the caller passed to `submit`.
    pub ticket: u64,
    /// Whether the command was applied or rejected, or has an unknown outcome.
    pub outcome: Outcome<'a>,
    /// The command's session, sequence number and log position.
    pub evidence: Evidence,
}

/// The final outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// The command was executed exactly once.
    Applied(Applied<'a>),
    /// The command did not and will not take effect, so it is safe to retry.
    Rejected(Rejection),
    /// The command may or may not have taken effect. Never reported for a read.
    Unknown(Doubt),
}

/// The answer to an executed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied<'a> {
    /// Whether the command succeeded, found no key, or failed a comparison.
    pub effect: Effect,
    /// Append: the new length. Increment: the sum. Delete: 1 if the key existed. Call, on its first execution: the keys
    /// read in the low 32 bits, and the keyspace misses in the high 32 bits. Otherwise 0.
    pub number: i64,
    /// Get: the value; empty if the key is absent. Call: the reply, in RESP3.
    pub value: &'a [u8],
    /// The command's position in its group's execution order.
    pub place: Place,
}

impl Applied<'_> {
    /// The value of `number` which means that a blocking command was served after waiting. The group keeps the reply
    /// for a minute, or until the client releases it with the internal `BLOCK CANCEL` call.
    pub const SERVED: i64 = -1;
}

/// The status of an executed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The command succeeded. For a read, the key exists.
    Done,
    /// Get, delete: the key is absent.
    NotFound,
    /// Compare, compare-and-set: the key holds something else; nothing was written.
    CompareFailed,
}

/// A command's position in its group's execution order.
///
/// Writes are ordered by the (index, position) of their first execution, and a read follows every write up to `index`.
/// A read too large for a frame is logged and ordered like a write; no other read has a session in its [`Evidence`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The group that executed the command.
    pub group: GroupId,
    /// The log entry, or for a read the applied index.
    pub index: Index,
    /// The command's zero-based position within the log entry.
    pub position: u32,
}

/// Details of a command's execution, for callers that record histories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The command's session. Zero for unlogged reads and for commands that were never sent.
    pub session: SessionId,
    /// The command's sequence number in its session. Zero if `session` is zero.
    pub sequence: Sequence,
    /// The position at which the command executed, even if it failed on the key's value. Zero if not executed.
    pub place: Place,
    /// Whether the command was part of an atomic batch.
    pub atomic: bool,
}

/// Why a command did not and will not happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Rejection {
    /// No node could be reached in time.
    #[error(
        "no connection to the group's nodes in time: are the addresses right, is a majority up?"
    )]
    Unreachable,
    /// The key's Raft group did not get a leader before the command timed out.
    #[error("the group had no leader in time: is a majority of its nodes up?")]
    NoLeader,
    /// The key's slot was migrating, locked by a transaction, or closed by a restore, until the deadline.
    #[error(
        "the key's slot was on its way from one group to another all the time, or held by a transaction or an unfinished restore"
    )]
    SlotMoving,
    /// A read, or a write that was definitely not accepted, timed out.
    #[error("no answer in time: has a node, its disk or the network stalled?")]
    TimedOut,
    /// The servers are overloaded.
    #[error("the servers are overloaded")]
    Overloaded,
    /// The group has reached its session limit.
    #[error("the group holds as many client sessions as it may: close unused clients")]
    SessionsFull,
    /// A member of the group has reached its memory limit, or that of its cgroup or machine.
    #[error(
        "a node of the group holds as much as its --memory or its RAM allows: delete keys, or give the \
         nodes more; reads and deletes still work"
    )]
    MemoryFull,
    /// The disks of the group's leader and of all its possible successors are full.
    #[error(
        "the disks of the group's nodes are full: make room in their data directories, it is \
         noticed within seconds; reads still work"
    )]
    DiskFull,
    /// Increment: the value is not a decimal 64-bit integer.
    #[error("the value is not a decimal 64-bit integer")]
    NotANumber,
    /// The increment would overflow a 64-bit integer.
    #[error("the sum leaves the 64-bit range")]
    Overflow,
    /// The resulting value would exceed the size limit.
    #[error("the value would exceed the limit")]
    ValueTooLarge,
    /// Another command in the same atomic batch failed.
    #[error("another command of its atomic batch failed")]
    Aborted,
    /// The command needs a string, and the key holds a collection.
    #[error("the key holds another type of value")]
    WrongType,
    /// The user lacks a permission.
    #[error("the user lacks the right: ACL LOG names it")]
    Denied,
    /// The server does not know the command, or a query would write.
    #[error("the server does not know this command, or it writes and was sent as a query")]
    UnknownCommand,
    /// The client and the server do not understand each other.
    #[error("a request or its reply was not understood: do client and server differ in version?")]
    Malformed,
    /// The client was closed before the command could execute.
    #[error("the client was closed")]
    Closed,
}

impl Rejection {
    /// Whether the group could not be reached, or could not serve, until the command's deadline.
    #[doc(hidden)]
    pub const fn is_outage(self) -> bool {
        use Rejection::{NoLeader, Overloaded, SlotMoving, TimedOut, Unreachable};
        matches!(self, Unreachable | NoLeader | SlotMoving | TimedOut | Overloaded)
    }
}

/// Why the outcome of a command is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Doubt {
    /// The command was sent but not answered in time.
    #[error("sent, but not answered in time")]
    TimedOut,
    /// The session expired while the outcome of an attempt was unknown.
    #[error("the session ended while the outcome was in doubt")]
    SessionExpired,
    /// The group had already discarded the command's result, or the result was too large to send.
    #[error("the group had forgotten the result, or could not send it")]
    Forgotten,
    /// The client was closed while the command was outstanding.
    #[error("the client was closed while the command was outstanding")]
    Closed,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}.{}", self.group, self.index, self.position)
    }
}
