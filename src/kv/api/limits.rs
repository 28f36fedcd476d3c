//! What one call may take, from cluster version 4 on.

use sunstar_base::limits::CALL_REPLY_MAX;

/// The limits of a call: a command, a transaction or a script.
///
/// They decide what an entry does, so all replicas of a group must have the same. Servers have [`Limits::STANDARD`],
/// which belongs to the cluster version. Tests and the simulator choose smaller ones, to reach them cheaply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The most instructions of a call in an entry. A read, which is begun anew when its client asks again, has half as many.
    pub work_max: u64,
    /// The most bytes of a call's reply, if its client takes no long replies. At most [`CALL_REPLY_MAX`].
    pub reply_max: usize,
    /// The most bytes of a call's reply, if its client takes long replies.
    pub long_reply_max: usize,
    /// A client that takes long replies fetches a longer one than this in pieces. From 64, which a waiter's notice needs, to `reply_max`.
    pub inline_reply_max: usize,
    /// The bytes that a call may use beyond its allowance while it runs: new values beside the old ones in its journal.
    pub journal_max: u64,
    /// Bytes beyond its allowance, and beyond a sixteenth of that, which a group may use for calls that bring no data.
    pub reserve_min: u64,
    /// Instructions after which a group lets its core go on. It changes no result.
    pub slice_work: u64,
}

impl Limits {
    /// About two seconds of work, in slices of two milliseconds. That leaves time for an answer within a Redis client's
    /// timeout of four seconds.
    pub const STANDARD: Self = Self {
        work_max: 400_000_000,
        reply_max: CALL_REPLY_MAX,
        long_reply_max: usize::MAX,
        inline_reply_max: CALL_REPLY_MAX,
        journal_max: 64 << 20,
        reserve_min: 256 << 10,
        slice_work: 400_000,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::STANDARD
    }
}
