//! Congestion control for slot exports: sends as fast as possible without delaying clients.
//!
//! A piece passes the same cores, links and disks as the commands of both groups' clients. So the time by which its
//! acknowledgement is later than the fastest one is what those clients wait too. All exports of a group share one
//! [`Window`], which yields to that delay.
//!
//! The window doubles with each round trip until a queue forms. At a round trip of 32 ms or more it first grows
//! eightfold. It keeps 64 KiB even if clients are delayed, or up to 192 KiB for many slots.

use std::ops::RangeInclusive;

use sunstar_base::collections::VecMap;
use sunstar_base::window::Window;
use sunstar_base::{GroupId, Micros, RoundTrip, Time};

use crate::config::WINDOW_BYTES_MAX;

const WINDOW_BYTES_MIN: u64 = 32 << 10;

/// The window that a move keeps even if that delays clients.
const FIRM_WINDOW_BYTES: u64 = 64 << 10;

/// The fewest pieces that fill a window. With fewer, the time that one takes on a slow link would pass for distance.
const WINDOW_PIECES_MIN: u64 = 4;

/// Up to this many bytes in flight, each slot may have one piece among them whatever the window. So a move of many slots
/// ends however busy the cluster is.
pub(super) const PIECE_PER_SLOT_BYTES_MAX: u64 = 192 << 10;

/// The size up to which a piece counts as small, meaning that round trips dominate its cost.
const SMALL_PIECE_BYTES: usize = 4 << 10;

/// The window of a group's exports.
#[derive(Debug)]
pub(super) struct ExportWindow {
    pub window: Window,
    /// The round trips to each group that slots are being sent to.
    pub round_trips: VecMap<GroupId, RoundTrip>,
}

impl ExportWindow {
    pub(super) fn new(election_timeout: Micros) -> Self {
        // A piece makes two round trips where a heartbeat makes one: between the leaders, and to the followers.
        let window =
            Window::new(WINDOW_BYTES_MIN..=WINDOW_BYTES_MAX, Micros(2 * election_timeout.0));
        Self { window: window.yielding_above(FIRM_WINDOW_BYTES), round_trips: VecMap::new() }
    }

    /// Returns the size of pieces that suits the window.
    pub(super) fn piece_bytes_max(&self) -> usize {
        usize::try_from(self.window.bytes() / WINDOW_PIECES_MIN).expect("within `WINDOW_BYTES_MAX`")
    }

    /// Records that `destination` has logged a piece, which was sent at `sent_at` as the last of `in_flight` bytes.
    pub(super) fn record_ack(
        &mut self,
        now: Time,
        destination: GroupId,
        sent_at: Time,
        in_flight: u64,
    ) {
        self.round_trips.entry(destination).or_default().record(now.since(sent_at));
        let own = self.round_trips[&destination].least;
        let nearest = self.round_trips.values().map(|it| it.least).fold(own, Micros::min);
        self.window.acknowledged_from_afar(now, sent_at, in_flight, Micros(own.0 - nearest.0));
    }
}

/// Counts recent small pieces, to decide how many slots migrate at once. Small slots are limited by round trips rather
/// than bandwidth, so more of them move concurrently.
#[derive(Debug, Default)]
pub(super) struct MoveConcurrencyLimiter(usize);

impl MoveConcurrencyLimiter {
    pub(super) const fn record_piece_size(&mut self, bytes: usize) {
        self.0 = if bytes <= SMALL_PIECE_BYTES { self.0 + 1 } else { self.0 / 2 };
    }

    /// Resets the limit on concurrent slot moves to its minimum. Called when a piece is late, to spare a slow core.
    pub(super) const fn reset(&mut self) {
        self.0 = 0;
    }

    /// Returns how many slots may migrate at once: the count of small pieces, clamped to `limits`.
    pub(super) fn concurrent_slots_max(&self, limits: RangeInclusive<usize>) -> usize {
        let (large, small) = limits.into_inner();
        self.0.clamp(large, small)
    }
}
