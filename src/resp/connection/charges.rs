//! Computes what a connection holds of its core's pool, and what it needs next.

use sunstar_pool::Part;

use super::input::SHORT_COMMAND_MAX;
use super::pool_share::{COMMAND_OVERHEAD_BYTES, COPIES_IN_FLIGHT, PoolShare};
use super::read_window::REPLY_BYTES_TARGET;
use super::state::Connection;

impl Connection {
    /// Brings the connection's charges up to date. Call it after its buffers have changed.
    #[inline]
    pub(crate) fn update_charges(&mut self) {
        let PoolShare { batch_bytes, reserved_reply_bytes, uncharged_bytes, .. } = self.pool_share;
        let batch = if self.batch.in_flight > 0 { batch_bytes + reserved_reply_bytes } else { 0 };
        let reserved = COPIES_IN_FLIGHT * self.pool_share.reserved_command_bytes;
        let commands = self.input.buffer.capacity().max(reserved)
            + self.queued_short_bytes()
            + self.parked_long_bytes();
        let replies = self.replies.out.capacity() + self.replies.queued_bytes;
        let held = (batch + commands + replies).saturating_sub(uncharged_bytes);
        // A blocked client is always read, and may keep its bytes for hours. They must not stop the others' commands.
        let (short, lasting) =
            if held > 0 && self.awaits_element() { (0, held) } else { (held, 0) };
        self.pool_share.short.set(short);
        let pushed = self.subscription_bytes() + self.replies.push_overhead_bytes();
        self.pool_share.pushed.set(pushed + lasting);
    }

    /// Records that commands of `bytes` were consumed. Those that are in flight now are the new batch.
    #[inline]
    pub(crate) fn record_consumed(&mut self, bytes: usize) {
        let (count, each) = (self.batch.in_flight, self.expected_reply_bytes());
        // A blocked client may get no reply for hours, so it reserves none.
        let replies = if self.may_block() { 0 } else { count * each };
        let share = &mut self.pool_share;
        share.batch_bytes = COPIES_IN_FLIGHT * bytes + COMMAND_OVERHEAD_BYTES * count;
        share.reserved_reply_bytes = replies.min(each.max(REPLY_BYTES_TARGET));
        if bytes > 0 {
            (share.awaited_reply_bytes, share.reserved_command_bytes) = (0, 0);
        }
    }

    /// The likely size of the next command's reply.
    #[inline]
    pub(crate) fn expected_reply_bytes(&self) -> usize {
        self.batch.last_reply_bytes.min(REPLY_BYTES_TARGET).max(self.pool_share.awaited_reply_bytes)
    }

    /// The bytes of [`Part::Short`] that the connection holds before it takes more, apart from its input.
    pub(crate) fn retained_bytes(&self) -> usize {
        // A subscriber that lags must still be able to answer or leave.
        let unsent = if self.receives_pushes() { 0 } else { self.replies.unsent_bytes };
        unsent + self.queued_short_bytes() + self.parked_long_bytes()
    }

    /// The bytes of [`Part::Short`] that the connection needs to go on.
    pub(crate) fn short_need(&self) -> usize {
        let input = self.input.unexecuted_bytes() + self.input.missing_bytes();
        self.retained_bytes() + input.min(SHORT_COMMAND_MAX) + self.pool_share.awaited_reply_bytes
    }

    /// The size of the long command or transaction that the connection is receiving, as far as it is known.
    #[inline]
    pub(crate) fn long_need(&self) -> usize {
        let command = self.input.long_command.as_ref().map_or(0, |it| it.announced_bytes());
        self.long_transaction_bytes() + command
    }

    /// The size of the open transaction, if that is long.
    #[inline]
    pub(crate) fn long_transaction_bytes(&self) -> usize {
        let queued = self.multi.queued.as_ref().map(|it| it.size());
        queued.filter(|&size| size > SHORT_COMMAND_MAX).unwrap_or(0)
    }

    /// Whether the connection can go on only when its client sends or reads more.
    pub(crate) const fn awaits_client(&self) -> bool {
        self.batch.in_flight == 0
            && self.pool_share.awaited_part.is_none()
            && !self.input.backlog.has_spooled()
    }

    /// Whether the client has yet to take a long reply. A subscriber's chunks are messages, and do not count.
    pub(crate) fn has_long_reply(&self) -> bool {
        !self.replies.chunked_output.is_empty() && !self.receives_pushes()
    }

    /// The bytes of a part that the connection holds only because its client does not take them, or stays blocked.
    pub(crate) fn untaken_bytes(&self, part: Part) -> usize {
        if part == Part::Pushed {
            let lags = self.receives_pushes() && self.replies.unsent_bytes > 0;
            let unread = if lags { self.replies.unread_bytes() } else { 0 };
            let own = self.pool_share.pushed.bytes().saturating_sub(self.subscription_bytes());
            return unread + self.replies.push_messages.len() + own;
        }
        let unsent = self.replies.unsent_bytes;
        if unsent > 0 { unsent + self.pool_share.short.bytes() } else { 0 }
    }

    /// The bytes of an open transaction that count as short. The rest is charged as long.
    #[inline]
    pub(crate) fn queued_short_bytes(&self) -> usize {
        self.multi.queued.as_ref().map_or(0, |it| it.size().min(SHORT_COMMAND_MAX))
    }

    pub(super) fn subscription_bytes(&self) -> usize {
        self.subscriber.as_ref().map_or(0, |own| own.memory_bytes)
    }

    /// The start of a long command that waits for room. It counts as short, or any number of clients could each begin one.
    fn parked_long_bytes(&self) -> usize {
        let is_parked = self.pool_share.awaited_part == Some(Part::Long);
        let long = self.input.long_command.as_ref().filter(|_| is_parked);
        long.map_or(0, |it| it.memory_usage().min(SHORT_COMMAND_MAX))
    }
}
