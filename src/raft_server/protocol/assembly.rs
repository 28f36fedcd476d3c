//! Puts notes together from their pieces, which may come in any order and more than once.

use std::collections::BTreeMap;

use sunstar_base::Time;

use super::frame::Piece;
use super::link::QUEUED_BYTES_MAX;

/// Bytes of incomplete notes, past which the stalest is given up. Its sender repeats it as it would a lost one.
const HELD_BYTES_MAX: usize = 2 * QUEUED_BYTES_MAX;

#[derive(Default)]
pub(crate) struct Assembly {
    /// By the sender's life, and its number of the note.
    notes: BTreeMap<(u64, u64), Incomplete>,
    bytes: usize,
}

#[derive(Default)]
struct Incomplete {
    /// By offset.
    pieces: BTreeMap<usize, Vec<u8>>,
    bytes: usize,
    heard_at: Time,
}

impl Assembly {
    /// Returns the encoded note that this piece completes.
    pub(crate) fn add(&mut self, now: Time, life: u64, piece: &Piece<'_>) -> Option<Vec<u8>> {
        if self.bytes > HELD_BYTES_MAX {
            self.expire(self.notes.values().map(|note| note.heard_at).min()?);
        }
        let note = self.notes.entry((life, piece.note)).or_default();
        note.heard_at = now;
        note.pieces.entry(piece.offset).or_insert_with(|| {
            note.bytes += piece.bytes.len();
            self.bytes += piece.bytes.len();
            piece.bytes.to_vec()
        });
        if note.bytes < piece.length {
            return None;
        }
        let note = self.notes.remove(&(life, piece.note))?;
        self.bytes -= note.bytes;
        Some(note.pieces.into_values().collect::<Vec<_>>().concat())
    }

    /// Gives up the notes of which nothing has come after this time.
    pub(super) fn expire(&mut self, time: Time) {
        for (_, note) in self.notes.extract_if(.., |_, note| note.heard_at <= time) {
            self.bytes -= note.bytes;
        }
    }
}
