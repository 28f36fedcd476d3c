//! Flow control for the pieces of long commands and replies.
//!
//! All transfers with one group in one direction share a window, so many transfers load a link no more than one does. A
//! window starts at one piece, and stays there on a link that one piece keeps busy for long.

use std::collections::BTreeMap;
use std::ops::Range;

use sunstar_base::{GroupId, Micros, Time};
use sunstar_raft::hosting::Window;

/// The maximum piece size. It limits the delay for the group's other commands to a few milliseconds.
pub(super) const PIECE_BYTES_MAX: usize = 512 << 10;

/// The most bytes that a client has in flight in one direction, beyond one piece per group. They fill 1 Gbit/s at a
/// round trip of 80 ms. A node closes a connection with 16 MiB of unsent replies, so a full frame must fit beside them.
const IN_FLIGHT_BYTES_MAX: u64 = 10 << 20;

/// The smallest window. One piece may always be sent. This is less, so that the time that a piece takes on a slow link is
/// not mistaken for the round trip.
const WINDOW_BYTES_MIN: u64 = 64 << 10;

/// A window lets a queue form that is a fraction of its timeout. Other clients' commands wait in that queue, so the
/// timeout is this many times the delay of a lone piece: a nearby group then has only a few pieces queued.
const TIMEOUT_IN_DELAYS: u64 = 16;

/// The longest timeout of a window: the default election timeout, because heartbeats wait behind uploads. A window that
/// was idle for so long is forgotten.
const TIMEOUT_MAX: Micros = Micros::from_secs(1);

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
    pieces_by_ticket: BTreeMap<u64, SentPiece>,
}

#[derive(Debug)]
struct FlowWindow {
    flow: Flow,
    window: Window,
    in_flight_bytes: u64,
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

#[derive(Debug)]
struct SentPiece {
    piece: Piece,
    flow: Flow,
    sent_at: Time,
    /// The bytes in flight in the piece's window, up to and including the piece.
    in_flight_bytes: u64,
}

impl PieceWindows {
    /// Returns `None` if `flow` may send another piece. Otherwise returns since when it has made no progress.
    pub(super) fn full_since(&self, flow: Flow) -> Option<Time> {
        let own = self.windows.iter().find(|it| it.flow == flow && it.in_flight_bytes > 0)?;
        let same_direction = self.windows.iter().filter(|it| it.flow.is_upload == flow.is_upload);
        let total: u64 = same_direction.map(|it| it.in_flight_bytes).sum();
        (own.in_flight_bytes >= own.window.bytes() || total >= IN_FLIGHT_BYTES_MAX)
            .then_some(own.progressed_at)
    }

    pub(super) fn record_sent(&mut self, now: Time, ticket: u64, flow: Flow, piece: Piece) {
        self.windows.retain(|it| it.in_flight_bytes > 0 || now < it.progressed_at + TIMEOUT_MAX);
        if self.windows.iter().all(|it| it.flow != flow) {
            let window = smallest_window(TIMEOUT_MAX);
            self.windows.push(FlowWindow { flow, window, in_flight_bytes: 0, progressed_at: now });
        }
        let own = self.window_of(flow);
        if own.in_flight_bytes == 0 {
            own.progressed_at = now;
        }
        own.in_flight_bytes += piece.range.len() as u64;
        let sent = SentPiece { piece, flow, sent_at: now, in_flight_bytes: own.in_flight_bytes };
        self.pieces_by_ticket.insert(ticket, sent);
    }

    /// Removes the piece with this ticket, if it is one, and adapts its window.
    pub(super) fn record_outcome(
        &mut self,
        now: Time,
        ticket: u64,
        is_delivered: bool,
        request_timeout: Micros,
    ) -> Option<Piece> {
        let SentPiece { piece, flow, sent_at, in_flight_bytes } =
            self.pieces_by_ticket.remove(&ticket)?;
        let own = self.window_of(flow);
        own.in_flight_bytes -= piece.range.len() as u64;
        // Start over whenever the window holds one piece, because the group's leader may now be at another distance.
        if !is_delivered || own.window.bytes().max(in_flight_bytes) <= PIECE_BYTES_MAX as u64 {
            let timeout = (TIMEOUT_IN_DELAYS * now.since(sent_at).0).min(request_timeout.0 / 2);
            own.window = smallest_window(Micros(timeout.clamp(1, TIMEOUT_MAX.0)));
            own.window.acknowledged(now, now - piece.round_trip, 0);
        }
        if is_delivered {
            own.window.acknowledged(now, sent_at, in_flight_bytes);
            own.progressed_at = now;
        }
        Some(piece)
    }

    fn window_of(&mut self, flow: Flow) -> &mut FlowWindow {
        self.windows.iter_mut().find(|it| it.flow == flow).expect("a window outlives its pieces")
    }
}

fn smallest_window(timeout: Micros) -> Window {
    Window::new(WINDOW_BYTES_MIN..=IN_FLIGHT_BYTES_MAX, timeout)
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
