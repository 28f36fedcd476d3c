//! Flow control for the pieces of long commands and replies.
//!
//! All transfers with one group in one direction share a window, so many transfers load a link no more than one does. A
//! window starts at one piece, and stays there on a link that one piece keeps busy for long.

use std::collections::BTreeMap;
use std::ops::Range;

use sunstar_base::window::{DEFAULT_TIMEOUT, Sent, Window, timeout_of_clients};
use sunstar_base::{GroupId, Micros, Time};

/// The maximum piece size. It limits the delay for the group's other commands to a few milliseconds.
pub(super) const PIECE_BYTES_MAX: usize = 512 << 10;

/// The most bytes that a client has in flight in one direction, beyond one piece per group. They fill 1 Gbit/s at a
/// round trip of 80 ms. A node closes a connection with 16 MiB of unsent replies, so a full frame must fit beside them.
const IN_FLIGHT_BYTES_MAX: u64 = 10 << 20;

/// The smallest window. One piece may always be sent. This is less, so that the time that a piece takes on a slow link is
/// not mistaken for the round trip.
const WINDOW_BYTES_MIN: u64 = 64 << 10;

/// The transfers that share a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Flow {
    /// `None` while the shard map names no group for the slot.
    pub(super) group: Option<GroupId>,
    pub(super) is_upload: bool,
}

/// A client's windows, and its pieces in flight.
#[derive(Debug, Default)]
pub(super) struct PieceWindows {
    windows: Vec<FlowWindow>,
    pieces_by_ticket: BTreeMap<u64, (Piece, Flow, Sent)>,
}

#[derive(Debug)]
struct FlowWindow {
    flow: Flow,
    window: Window,
    /// When a piece was last delivered, or the first of those in flight was sent.
    progressed_at: Time,
}

#[derive(Debug)]
pub(super) struct Piece {
    pub(super) transfer_id: u64,
    /// The piece's place in its command or reply.
    pub(super) range: Range<usize>,
    /// Whether earlier pieces of the transfer were in flight when this one was sent.
    pub(super) follows_others: bool,
    /// The transfer's `round_trip`.
    pub(super) round_trip: Micros,
}

impl PieceWindows {
    /// Returns `None` if `flow` may send another piece. Otherwise returns since when it has made no progress.
    pub(super) fn full_since(&self, flow: Flow) -> Option<Time> {
        let own = self.windows.iter().find(|it| it.flow == flow && it.is_busy())?;
        let same_direction = self.windows.iter().filter(|it| it.flow.is_upload == flow.is_upload);
        let total: u64 = same_direction.map(|it| it.window.in_flight_bytes()).sum();
        (own.window.in_flight_bytes() >= own.window.bytes() || total >= IN_FLIGHT_BYTES_MAX)
            .then_some(own.progressed_at)
    }

    pub(super) fn record_sent(&mut self, now: Time, ticket: u64, flow: Flow, piece: Piece) {
        self.windows.retain(|it| it.is_busy() || now < it.progressed_at + DEFAULT_TIMEOUT);
        if self.windows.iter().all(|it| it.flow != flow) {
            let window = Window::new(WINDOW_BYTES_MIN..=IN_FLIGHT_BYTES_MAX, DEFAULT_TIMEOUT);
            self.windows.push(FlowWindow { flow, window, progressed_at: now });
        }
        let own = self.window_of(flow);
        if !own.is_busy() {
            own.progressed_at = now;
        }
        let sent = own.window.on_sent(now, piece.range.len() as u64);
        self.pieces_by_ticket.insert(ticket, (piece, flow, sent));
    }

    /// Removes the piece with this ticket, if it is one, and adapts its window.
    pub(super) fn record_outcome(
        &mut self,
        now: Time,
        ticket: u64,
        is_delivered: bool,
        request_timeout: Micros,
    ) -> Option<Piece> {
        let (piece, flow, sent) = self.pieces_by_ticket.remove(&ticket)?;
        let FlowWindow { window, progressed_at, .. } = self.window_of(flow);
        // Start over whenever the window holds one piece, because the group's leader may now be at another distance.
        if !is_delivered || window.bytes().max(sent.in_flight_bytes) <= PIECE_BYTES_MAX as u64 {
            let timeout = timeout_of_clients(now.since(sent.at), Micros(request_timeout.0 / 2));
            window.start_over(piece.round_trip, timeout);
        }
        if is_delivered {
            window.on_acked(now, &sent);
            *progressed_at = now;
        } else {
            window.on_lost(&sent);
        }
        Some(piece)
    }

    fn window_of(&mut self, flow: Flow) -> &mut FlowWindow {
        self.windows.iter_mut().find(|it| it.flow == flow).expect("a window outlives its pieces")
    }
}

impl FlowWindow {
    const fn is_busy(&self) -> bool {
        self.window.in_flight_bytes() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_windows_of_all_groups_share_one_limit() {
        let (mut windows, mut now, mut count) = (PieceWindows::default(), Time(0), 0);
        let round_trip = Micros::from_millis(80);
        for _ in 0..8 {
            count = 0;
            for group in 1..=10 {
                let flow = Flow { group: Some(GroupId(group)), is_upload: false };
                while windows.full_since(flow).is_none() {
                    let range = 0..PIECE_BYTES_MAX;
                    let piece = Piece { transfer_id: 0, range, follows_others: false, round_trip };
                    windows.record_sent(now, count, flow, piece);
                    count += 1;
                }
            }
            now = now + round_trip;
            for ticket in 0..count {
                assert!(windows.record_outcome(now, ticket, true, Micros::from_secs(2)).is_some());
            }
        }
        assert_eq!(count, IN_FLIGHT_BYTES_MAX / PIECE_BYTES_MAX as u64 + 9);
    }
}
