//! Resource limits of one call, from cluster version 4 on.

use sunstar_base::limits::CALL_REPLY_MAX;

/// The limits of a call: a command, a transaction or a script.
///
/// They decide what an entry does, so all replicas of a group must have the same. Servers have [`Limits::STANDARD`],
/// which belongs to the cluster version. Tests and the simulator choose smaller ones, to reach them cheaply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The instruction limit of one logged command. A read gets half, because each client retry runs it from scratch.
    pub work_max: u64,
    /// The reply size limit in bytes for clients without support for piecewise replies. At most [`CALL_REPLY_MAX`].
    pub reply_max: usize,
    /// The reply size limit in bytes for clients that support piecewise replies.
    pub piecewise_reply_max: usize,
    /// The size in bytes above which a reply is fetched in pieces. At least 64, so that a notice to a blocked client
    /// fits, and at most `reply_max`.
    pub inline_reply_bytes_max: usize,
    /// The bytes by which a running command may exceed its memory limit, to keep old values for a possible rollback.
    pub undo_headroom_max: u64,
    /// The base size of the memory reserve for commands that add no user data. 1/16 of the memory limit is added.
    pub memory_reserve_min: u64,
    /// The number of instructions after which a call yields to its core's event loop. Does not affect results.
    pub time_slice_work: u64,
}

impl Limits {
    /// The production limits: about two seconds of work per call, in time slices of two milliseconds. That leaves time
    /// to reply within a Redis client's timeout of four seconds.
    pub const STANDARD: Self = Self {
        work_max: 400_000_000,
        reply_max: CALL_REPLY_MAX,
        piecewise_reply_max: usize::MAX,
        inline_reply_bytes_max: CALL_REPLY_MAX,
        undo_headroom_max: 64 << 20,
        memory_reserve_min: 256 << 10,
        time_slice_work: 400_000,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::STANDARD
    }
}
