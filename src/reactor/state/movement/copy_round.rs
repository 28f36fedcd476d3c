//! One pass of copying a migrating slot: first all its data, later the changes since the previous pass.
//!
//! ```text
//!            acknowledged        sent          produced
//!   logged ──┤ ─── in flight ─── ┤ to go again ┤ ─ still in the image ─▶
//! ```
//!
//! A piece that must be sent again is produced again, so a wide window costs the sender no memory here.

use std::collections::VecDeque;

use sunstar_base::{Micros, Time};
use sunstar_kv::{Machine, SlotExport, SlotPieceProducer};
use sunstar_wire::retries::Repeat;

use crate::peers::SLOW_LINK_BYTES_PER_TIMEOUT;

#[derive(Debug)]
pub(super) struct CopyRound {
    /// The snapshot of the slot that the destination group will have once this pass is complete.
    pub image: SlotExport,
    /// The position before the first piece, which refers to all that the round keeps in memory.
    first_piece_cursor: SlotPieceProducer,
    pub next_piece_cursor: SlotPieceProducer,
    /// The bytes of the pieces produced so far.
    pub bytes: u64,
    /// The pieces that the destination is not known to have logged, without gaps up to `next_piece_cursor`.
    unacked_pieces: VecDeque<SentPiece>,
    /// How many of `unacked_pieces`, from the first on, are in flight as far as is known, and their bytes.
    in_flight_count: usize,
    in_flight_bytes: u64,
}

#[derive(Debug)]
pub(super) struct SentPiece {
    /// The position before the piece, and the size that it was to have: together they give the same piece again.
    cursor: SlotPieceProducer,
    about_bytes: usize,
    pub bytes: u64,
    /// When the piece was sent, and the bytes that its group then had in flight. `None` once it was sent again, because
    /// an acknowledgement may then be for either copy.
    pub departure: Option<(Time, u64)>,
}

impl CopyRound {
    pub(super) fn new(image: SlotExport, pieces: SlotPieceProducer) -> Self {
        Self {
            image,
            first_piece_cursor: pieces.clone(),
            next_piece_cursor: pieces,
            bytes: 0,
            unacked_pieces: VecDeque::new(),
            in_flight_count: 0,
            in_flight_bytes: 0,
        }
    }

    pub(super) const fn in_flight_bytes(&self) -> u64 {
        self.in_flight_bytes
    }

    /// Returns the number of the first piece that is not acknowledged.
    pub(super) fn first_unacked(&self) -> u64 {
        self.next_piece_cursor.next_sequence() - self.unacked_pieces.len() as u64
    }

    pub(super) fn has_piece_to_send(&self) -> bool {
        self.in_flight_count < self.unacked_pieces.len() || !self.next_piece_cursor.is_finished()
    }

    /// Returns the next piece to send, if any. The group has `others_in_flight` bytes in flight before it.
    pub(super) fn next_piece(
        &mut self,
        now: Time,
        piece_bytes: usize,
        others_in_flight: u64,
    ) -> Option<Vec<u8>> {
        let piece = if let Some(lost) = self.unacked_pieces.get_mut(self.in_flight_count) {
            Repeat::Move.count();
            lost.departure = None;
            lost.cursor.clone().next_piece(lost.about_bytes).expect("it was sent before")
        } else {
            let cursor = self.next_piece_cursor.clone();
            let piece = self.next_piece_cursor.next_piece(piece_bytes)?;
            let bytes = piece.len() as u64;
            let departure = Some((now, others_in_flight + bytes));
            self.unacked_pieces.push_back(SentPiece {
                cursor,
                about_bytes: piece_bytes,
                bytes,
                departure,
            });
            self.bytes += bytes;
            piece
        };
        self.in_flight_bytes += self.unacked_pieces[self.in_flight_count].bytes;
        self.in_flight_count += 1;
        Some(piece)
    }

    /// Removes the oldest unacknowledged piece, if its number is below `next`.
    pub(super) fn pop_acked(&mut self, next: u64) -> Option<SentPiece> {
        let piece = self.unacked_pieces.pop_front_if(|it| it.cursor.next_sequence() < next)?;
        if self.in_flight_count > 0 {
            self.in_flight_count -= 1;
            self.in_flight_bytes -= piece.bytes;
        }
        Some(piece)
    }

    /// Takes the pieces in flight as lost, unless a slow link may still be delivering the first. Returns whether it did.
    pub(super) fn maybe_rewind(&mut self, now: Time, election_timeout: Micros) -> bool {
        let Some(first) = self.unacked_pieces.front() else { return false };
        let transit = Micros(election_timeout.0 * first.bytes / SLOW_LINK_BYTES_PER_TIMEOUT);
        let is_lost = first.departure.is_none_or(|(sent_at, _)| now >= sent_at + transit);
        if is_lost {
            (self.in_flight_count, self.in_flight_bytes) = (0, 0);
        }
        is_lost
    }

    /// Estimates the bytes that only this round keeps in memory, because `machine` has overwritten them.
    pub(super) fn retained_bytes(&self, machine: &Machine) -> u64 {
        self.first_piece_cursor.retained_bytes(machine)
    }
}
