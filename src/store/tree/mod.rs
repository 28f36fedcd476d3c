//! The copy-on-write B+ tree that holds a large collection, and the queue that frees its nodes in steps.

mod block;
mod branch;
mod btree;
mod bulk_load;
mod item;
mod lazy_free;
mod leaf;
mod long_item;
mod remove_range;
mod search;
mod short_bytes;

pub(crate) use self::btree::{ItemIter, NewItem, SearchHint, Tree};
pub(crate) use self::bulk_load::Growth;
pub(crate) use self::item::{Item, Key};
pub(crate) use self::lazy_free::{LazyFreeHandle, LazyFreeQueue};
pub(crate) use self::leaf::Leaf;
pub(crate) use self::long_item::{Chunk, ItemHeader, PartialItem, hash_long_name};
pub(crate) use self::search::{SEARCH_BATCH, TreeSearch};
pub(crate) use self::short_bytes::ShortBytes;

#[cfg(test)]
mod tests;
