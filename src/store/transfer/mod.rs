//! Exports a slot's content in chunks (*pieces*) for migration or backup, and rebuilds it from them.

mod error;
mod export;
mod piece;
mod slot_content;
mod streamed_slot;

pub use self::error::SlotError;
pub use self::export::{SlotChunkProducer, SlotExport};
pub use self::piece::{
    ChunkRoutingHeader, EntryChange, SlotChunk, SlotChunkError, SlotChunkHeader, format_version,
    incremental_base_hash, set_chunk_slot_time,
};
pub use self::slot_content::{SlotChunkSummary, SlotContent};
pub use self::streamed_slot::{SlotChunkSource, StreamingSlotExport};
