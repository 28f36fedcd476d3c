//! Hashes, lists, sets, sorted sets and streams.
//!
//! All five are sequences of elements with a name, a value or both. A small collection is one run of bytes (`packed`),
//! which is stored and hashed like a string. A large one is a copy-on-write tree (`large`). The representation depends
//! only on the commands, and is part of the replicated state.
//!
//! Each operation is charged to the meter, by elements and bytes and never by a tree's shape.

mod bulk_load;
mod deadline_order;
mod deadlines;
mod element;
mod fields;
mod footprint;
mod int_set;
mod large;
mod members;
mod packed;
mod packing;
mod parts;
mod prefetch;
mod rdb;
mod rdb_parts;
mod score;
mod sharing;
mod stream;
mod undo_log;
mod validation;
mod value;

pub use self::deadline_order::HashField;
pub use self::element::{Element, Kind};
pub(crate) use self::footprint::CollectionSize;
pub(crate) use self::large::{LargeCollection, LargeCollectionRef, UndoLog};
pub use self::members::{Member, MemberFinder, Members};
pub(crate) use self::parts::{
    PART_BYTES_MAX, encode_string_part, keyed_collection_hash, keyed_string_hash,
};
pub use self::parts::{ValueDiffCursor, ValueFormat};
pub(crate) use self::rdb_parts::{ForEachValuePartFn, write_collection, write_packed};
pub use self::stream::{
    Consumer, ConsumerId, Delivery, EntryFields, EntryFinder, LagCounters, PendingUpdate,
    StreamEntry, StreamGroup, StreamHeader,
};
pub(crate) use self::undo_log::SavedItemKeys;
pub use self::value::Collection;
pub(crate) use self::value::Storage;

#[cfg(test)]
mod tests;
