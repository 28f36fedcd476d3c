//! Exports a slot's content in chunks (*pieces*) for migration or backup, and rebuilds it from them.

mod error;
mod export;
mod piece;
mod slot_content;
mod streamed_slot;

pub use self::error::SlotError;
pub use self::export::{SlotExport, SlotPieces};
pub use self::piece::{
    Change, Header, Piece, PieceAddress, PieceError, format_of, round_base_hash, set_time,
};
pub use self::slot_content::{PieceSummary, SlotContent};
pub use self::streamed_slot::{PieceSource, StreamedSlot};
