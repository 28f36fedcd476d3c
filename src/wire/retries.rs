//! Counts the timeouts that fire, and the messages that are sent again.
//!
//! A retry hides a bug: the reply is right, only late. So both counts stay at zero while nothing fails. Nodes export them
//! as metrics, and the simulator's calm runs fail at the first one.
//!
//! A timer counts if it fires because an expected answer is missing. Periodic messages, renewals of leases, pauses that
//! collect a batch, and a probe that repeats no work do not count. Nor does a command that follows a moved slot or a
//! released lock.
//!
//! The counts belong to the thread, which is a core or a whole simulation. The protocols only add to them, as they do to
//! the log of diagnostics, so they stay deterministic.

use std::cell::RefCell;
use std::panic::Location;

/// What did not come in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Timeout {
    /// A client core's handshake with a node, or its shard map.
    Connection,
    /// The reply to a client core's frame.
    Request,
    /// A command's outcome, by its deadline.
    Command,
    /// A pipeline's lock.
    Lock,
    /// The end of a transaction across groups.
    Transaction,
    /// The invalidations for a caching client's own writes.
    Invalidation,
    /// The delivery of a published message.
    Publish,
    /// A message from a replica's leader, or from a leader's majority.
    Raft,
    /// A member's answer about reserving memory or evicting keys.
    Memory,
    /// The next step of a snapshot.
    Snapshot,
    /// The next step of a slot's move.
    Move,
}

/// What was sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Repeat {
    /// A client core's frame, or its read of a long value.
    Request,
    /// A batch of published messages.
    Publish,
    /// Entries that a follower has rejected.
    Append,
    /// A request to reserve memory.
    Memory,
    /// Chunks of a snapshot.
    Snapshot,
    /// A message of a slot's move.
    Move,
    /// The shard map.
    Map,
    /// A query for the table of users.
    Users,
}

/// The timeouts and repeats of a thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryCounts {
    /// The timeouts, in the order of [`Timeout::LABELS`].
    pub timeouts: [u64; Timeout::LABELS.len()],
    /// The repeats, in the order of [`Repeat::LABELS`].
    pub repeats: [u64; Repeat::LABELS.len()],
    /// The code that counted the first of them all.
    pub first_at: Option<&'static Location<'static>>,
}

thread_local! {
    static COUNTS: RefCell<RetryCounts> = RefCell::default();
}

impl Timeout {
    /// The metric's label for each variant, in their order.
    pub const LABELS: [&str; Self::Move as usize + 1] = [
        "connection",
        "request",
        "command",
        "lock",
        "transaction",
        "invalidation",
        "publish",
        "raft",
        "memory",
        "snapshot",
        "move",
    ];

    /// Counts one timeout.
    #[cold]
    #[track_caller]
    pub fn count(self) {
        count(|it| &mut it.timeouts[self as usize]);
    }
}

impl Repeat {
    /// The metric's label for each variant, in their order.
    pub const LABELS: [&str; Self::Users as usize + 1] =
        ["request", "publish", "append", "memory", "snapshot", "move", "map", "users"];

    /// Counts one repeat.
    #[cold]
    #[track_caller]
    pub fn count(self) {
        count(|it| &mut it.repeats[self as usize]);
    }
}

impl RetryCounts {
    /// Returns this thread's counts.
    pub fn of_thread() -> Self {
        COUNTS.with_borrow(|counts| *counts)
    }

    /// Returns this thread's counts, and starts again from zero.
    pub fn take() -> Self {
        COUNTS.take()
    }
}

#[track_caller]
fn count(counter: impl FnOnce(&mut RetryCounts) -> &mut u64) {
    let caller = Location::caller();
    COUNTS.with_borrow_mut(|counts| {
        *counter(counts) += 1;
        counts.first_at.get_or_insert(caller);
    });
}
