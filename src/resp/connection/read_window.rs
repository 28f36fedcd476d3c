//! Sizes the batches of a long pipeline of reads by the distance to their group.
//!
//! A connection has one batch in flight, so the link is idle for a round trip between two batches. Nearby that hardly
//! matters, and small batches delay other clients least. If a full batch takes long, a [`Window`] sizes the next ones.

use sunstar_base::limits::READ_WINDOW_BYTES_MAX;
use sunstar_base::window::{DEFAULT_TIMEOUT, Window, timeout_of_clients};
use sunstar_base::{Micros, Time};

/// The target size in bytes of a pipelined batch's replies, unless its window is wider.
pub(super) const REPLY_BYTES_TARGET: usize = 1 << 20;

/// Batches that are quicker than this need no window: they already return about 1 Gbit/s.
const SLOW_BATCH: Micros = Micros::from_millis(10);

/// The window of a connection that has filled a batch with reads.
#[derive(Debug, Default)]
pub(super) struct ReadWindow {
    /// `None` while batches are quick.
    window: Option<Window>,
    /// When the batch in flight was sent, if it is a full one.
    sent_at: Option<Time>,
    /// When the last full batch ended.
    ended_at: Time,
}

impl ReadWindow {
    /// Starts to time a full batch, and returns the bytes that its replies may take.
    pub(super) fn begin_batch(&mut self, now: Time) -> usize {
        self.sent_at = Some(now);
        self.window.take_if(|_| now >= self.ended_at + DEFAULT_TIMEOUT);
        let Some(window) = &self.window else { return REPLY_BYTES_TARGET };
        usize::try_from(window.bytes()).expect("within `READ_WINDOW_BYTES_MAX`")
    }

    /// Adapts the window if the batch that has ended was timed.
    pub(super) fn end_batch(&mut self, now: Time, reply_bytes: usize, command_timeout: Micros) {
        let Some(sent_at) = self.sent_at.take() else { return };
        let took = now.since(sent_at);
        self.ended_at = now;
        if took < SLOW_BATCH {
            self.window = None;
            return;
        }
        // A request is repeated after half of the command's timeout.
        let timeout = timeout_of_clients(took, Micros(command_timeout.0 / 4));
        let bounds = REPLY_BYTES_TARGET as u64..=READ_WINDOW_BYTES_MAX as u64;
        let window = self.window.get_or_insert_with(|| Window::new(bounds, timeout));
        window.acknowledged(now, sent_at, reply_bytes as u64);
    }
}
