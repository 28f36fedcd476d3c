//! Flow control for a follower that lacks more entries than one append holds.
//!
//! One append for each response would leave a long link idle. Sending all that the configured limits allow would stall
//! both nodes, and the other groups on the link. So a [`Window`] decides.

use std::collections::VecDeque;

use sunstar_base::window::Window;
use sunstar_base::{Index, Time};

use crate::types::RaftConfig;

#[derive(Clone, Debug)]
pub(crate) struct CatchUp {
    window: Window,
    /// The unacknowledged appends: the last index of each, when it was sent, and the bytes in flight with it.
    appends: VecDeque<(Index, Time, u64)>,
    /// The host's limit on the window.
    pub(crate) bytes_max: u64,
}

impl CatchUp {
    /// Starts with the bytes that are `in_flight`. The window never has less, since a quorum may need this follower.
    pub(super) fn new(in_flight: usize, config: &RaftConfig) -> Self {
        let (least, bytes_max) =
            (in_flight as u64, config.in_flight_bytes_max.max(in_flight) as u64);
        let window = Window::new(least..=bytes_max, config.election_timeout).yielding_above(least);
        Self { window, appends: VecDeque::new(), bytes_max }
    }

    pub(super) fn has_room(&self, in_flight: usize, append_bytes: usize) -> bool {
        self.window.has_room(in_flight as u64, append_bytes as u64, self.bytes_max)
    }

    pub(super) fn record_sent(&mut self, now: Time, last_index: Index, in_flight: usize) {
        self.appends.push_back((last_index, now, in_flight as u64));
    }

    pub(super) fn handle_ack(&mut self, now: Time, index: Index) {
        while let Some((_, sent_at, in_flight)) = self.appends.pop_front_if(|it| it.0 <= index) {
            self.window.acknowledged(now, sent_at, in_flight);
        }
    }
}
