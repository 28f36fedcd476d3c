//! The errors of slot migration steps.

use sunstar_base::{Index, Slot};

use super::piece::SlotPieceError;
use crate::slots::SlotState;

/// Why a slot migration step was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SlotError {
    /// The step is not allowed in the slot's current state.
    #[error("slot {slot} is {}: this cannot be done to it", state_name(.state))]
    WrongState {
        /// The slot being migrated.
        slot: Slot,
        /// The slot's current state.
        state: SlotState,
    },
    /// The step refers to an earlier migration or freeze of the slot.
    #[error("slot {slot}: entry {named} was meant, but it is as it is since entry {since}")]
    StaleMigration {
        /// The slot being migrated.
        slot: Slot,
        /// The log index of the migration or freeze that the step refers to.
        named: Index,
        /// The log index of the slot's current migration or freeze.
        since: Index,
    },
    /// A piece of slot data is malformed.
    #[error("a piece of a slot cannot be read: {0}")]
    BadPiece(#[from] SlotPieceError),
    /// A piece of slot data arrived before its predecessors.
    #[error("slot {slot}: piece {found} came in the place of piece {expected}")]
    PieceOutOfOrder {
        /// The slot being migrated.
        slot: Slot,
        /// The number of the expected piece.
        expected: u64,
        /// The number of the received piece.
        found: u64,
    },
    /// A slot is copied in several passes (rounds), and this piece is not from the same pass as those before it.
    #[error("slot {slot}: piece {number} is of another round than those before it")]
    WrongTransferRound {
        /// The slot being migrated.
        slot: Slot,
        /// The piece's sequence number.
        number: u64,
    },
    /// The slot's content hash is wrong at the start or end of a transfer round, so the migration must restart.
    #[error("slot {slot} has content {found:016x}, not {expected:016x}: restart its arrival")]
    WrongContent {
        /// The slot being migrated.
        slot: Slot,
        /// The expected content hash.
        expected: u64,
        /// The actual content hash.
        found: u64,
    },
    /// The migration is incomplete: pieces are missing, or the source was not frozen and may have changed since.
    #[error("slot {slot} has not arrived: the last piece of a frozen source did not come")]
    MigrationIncomplete {
        /// The slot being migrated.
        slot: Slot,
    },
}

fn state_name(state: &SlotState) -> &'static str {
    match state {
        SlotState::Absent => "not here",
        SlotState::Served => "served",
        SlotState::Frozen { .. } => "frozen",
        SlotState::Arriving(_) => "arriving",
    }
}
