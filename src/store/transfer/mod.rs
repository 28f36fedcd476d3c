//! A slot's content outside its group: exported in pieces for a move or a backup, and rebuilt from them.

mod error;
mod export;
mod piece;
mod slot_content;
mod whole_round;

pub use self::error::SlotError;
pub use self::export::{SlotExport, SlotPieces};
pub use self::piece::{
    Change, Header, Piece, PieceError, PiecePlace, format_of, round_begun_by, set_time,
};
pub use self::slot_content::{PieceSummary, SlotContent};
pub use self::whole_round::{Pieces, WholeRound};
