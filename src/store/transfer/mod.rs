//! A slot's content outside its group: exported in pieces for a move or a backup, and rebuilt from them.

mod error;
mod export;
mod piece;
mod slot_content;

pub use self::error::SlotError;
pub use self::export::{SlotExport, SlotPieces};
pub use self::piece::{Change, Header, Piece, PieceError, PiecePlace, format_of, set_time};
pub use self::slot_content::{PieceSummary, SlotContent};
