//! A connection's share of its core's pool (`sunstar_pool`).

use sunstar_base::Time;
use sunstar_pool::{MemoryCharge, Part, Pool};

/// A command in flight is held this many times: in its frame, in the log's buffer, and on its way to other nodes.
pub(super) const COPIES_IN_FLIGHT: usize = 3;

/// The bytes that the gateway needs to keep track of one command in flight.
pub(crate) const COMMAND_OVERHEAD_BYTES: usize = 128;

/// A connection's charges. Long commands and replies, and shared messages, carry their own.
#[derive(Debug)]
pub(crate) struct PoolShare {
    pub(super) short: MemoryCharge,
    pub(super) pushed: MemoryCharge,
    /// The bytes that are not charged: those of a command of [`Pool::own_bytes`] in flight, with its reply.
    pub(super) uncharged_bytes: usize,
    /// The memory of the batch in flight, without its replies.
    pub(super) batch_bytes: usize,
    /// The replies that the batch in flight may get, however full the pool is by then.
    pub(crate) reserved_reply_bytes: usize,
    /// The size of the half-read command that is charged as if it were in flight, or 0. It need not ask for room again.
    pub(crate) reserved_command_bytes: usize,
    /// The reply for which the next command waits for room, or 0.
    pub(crate) awaited_reply_bytes: usize,
    /// The part for which the connection waits. Meanwhile its socket is not read, unless the client is blocked.
    pub(crate) awaited_part: Option<Part>,
    /// When the client's socket was last read. The buffered commands have waited at least since then.
    pub(crate) last_input_at: Time,
}

impl PoolShare {
    pub(super) fn new(pool: &Pool) -> Self {
        Self {
            short: pool.charge(Part::Short, 0),
            pushed: pool.charge(Part::Pushed, 0),
            uncharged_bytes: (COPIES_IN_FLIGHT + 1) * pool.own_bytes() + COMMAND_OVERHEAD_BYTES,
            batch_bytes: 0,
            reserved_reply_bytes: 0,
            reserved_command_bytes: 0,
            awaited_reply_bytes: 0,
            awaited_part: None,
            last_input_at: Time(0),
        }
    }

    /// Counts a reply until the charges are next updated. A turn brings many replies before it hands any to a socket.
    pub(crate) fn charge_reply(&mut self, bytes: usize) {
        self.short.set(self.short.bytes() + bytes);
    }
}
