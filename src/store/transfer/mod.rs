//! Exports a slot's content in *pieces* for migration or backup, and rebuilds it from them.

mod error;
mod export;
mod key_tally;
mod piece;
mod restore_pieces;
mod slot_content;
mod streamed_slot;

pub use self::error::SlotError;
pub use self::export::{SlotExport, SlotPieceProducer};
pub use self::key_tally::{KeyTally, SlotKeyTotals};
pub use self::piece::{
    EntryChange, PieceRoutingHeader, SlotPiece, SlotPieceError, SlotPieceHeader, format_version,
    incremental_base_hash, set_piece_slot_time,
};
pub use self::restore_pieces::RestorePiece;
pub use self::slot_content::{SlotContent, SlotPieceSummary};
pub use self::streamed_slot::{SlotPieceSource, StreamingSlotExport};
