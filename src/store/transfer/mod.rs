//! Exports a slot's content in chunks (*pieces*) for migration or backup, and rebuilds it from them.

mod error;
mod export;
mod piece;
mod slot_content;
mod streamed_slot;

pub use self::error::SlotError;
pub use self::export::{SlotExport, SlotPieces};
pub use self::piece::{
    EntryChange, Piece, PieceError, PieceHeader, RoutingHeader, backup_base_hash, format_version,
    set_slot_time,
};
pub use self::slot_content::{PieceSummary, SlotContent};
pub use self::streamed_slot::{PieceSource, StreamedSlot};
