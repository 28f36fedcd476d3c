//! Why a step of a slot's move is refused.

use sunstar_base::{Index, Slot};

use super::piece::PieceError;
use crate::slots::SlotState;

/// Why a slot stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SlotError {
    /// In its state this cannot be done.
    #[error("slot {slot} is {}: this cannot be done to it", name_of(.state))]
    WrongState {
        /// The slot.
        slot: Slot,
        /// Its state.
        state: SlotState,
    },
    /// Meant was an earlier arrival or freeze.
    #[error("slot {slot}: entry {named} was meant, but it is as it is since entry {since}")]
    Stale {
        /// The slot.
        slot: Slot,
        /// Which one was meant.
        named: Index,
        /// Which one it is.
        since: Index,
    },
    /// The bytes are not a piece.
    #[error("a piece of a slot cannot be read: {0}")]
    BadPiece(#[from] PieceError),
    /// A piece came before those that it follows.
    #[error("slot {slot}: piece {found} came in the place of piece {expected}")]
    Early {
        /// The slot.
        slot: Slot,
        /// The number of the piece to come.
        expected: u64,
        /// The number of the one that came.
        found: u64,
    },
    /// A piece belongs to another round than those before it.
    #[error("slot {slot}: piece {number} is of another round than those before it")]
    OtherRound {
        /// The slot.
        slot: Slot,
        /// The piece's number.
        number: u64,
    },
    /// The content is not the one that the round begins with or leads to: restart the arrival.
    #[error("slot {slot} has content {found:016x}, not {expected:016x}: restart its arrival")]
    WrongContent {
        /// The slot.
        slot: Slot,
        /// The hash of what it was to have.
        expected: u64,
        /// The hash of what it has.
        found: u64,
    },
    /// Pieces are missing, or none came of a frozen source: it may have changed since.
    #[error("slot {slot} has not arrived: the last piece of a frozen source did not come")]
    NotArrived {
        /// The slot.
        slot: Slot,
    },
}

fn name_of(state: &SlotState) -> &'static str {
    match state {
        SlotState::Absent => "not here",
        SlotState::Served => "served",
        SlotState::Frozen { .. } => "frozen",
        SlotState::Arriving(_) => "arriving",
    }
}
