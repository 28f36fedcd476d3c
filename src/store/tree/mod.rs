//! The copy-on-write B+ tree that holds a large collection, and the queue that frees its nodes in steps.

mod btree;
mod lazy_free;
mod leaf;
mod long_item;

pub(crate) use self::btree::{Items, New, Node, Tree};
pub(crate) use self::lazy_free::{LazyFree, LazyFreeQueue};
pub(crate) use self::leaf::{Item, Key, Leaf};
pub(crate) use self::long_item::{Chunk, Outline, Unfinished, hash_of_name};
