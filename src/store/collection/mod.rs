//! Hashes, lists, sets, sorted sets and streams.
//!
//! All five are sequences of elements with a name, a value or both. A small collection is one run of bytes (`packed`),
//! which is stored and hashed like a string. A large one is a copy-on-write tree (`large`). Which of the two it is
//! follows from the commands alone, and is part of the replicated state.
//!
//! Each operation is charged to the meter, by elements and bytes and never by a tree's shape.

mod deadlines;
mod digits;
mod element;
mod fields;
mod footprint;
mod large;
mod packed;
mod parts;
mod rdb;
mod rdb_parts;
mod score;
mod sharing;
mod stream;
mod timed;
mod trail;
mod validation;
mod value;

pub use self::element::{Element, Kind};
pub(crate) use self::large::{Held, Large, Trail};
pub use self::parts::{Form, Progress};
pub(crate) use self::parts::{PART_MAX, hash_of_string, hash_under, part_of_string};
pub(crate) use self::rdb_parts::{Parts, write_parts};
pub use self::stream::{
    Consumer, ConsumerId, Counters, Delivery, EntryFields, EntryFinder, Group, Header, StreamEntry,
    Update,
};
pub use self::timed::Field;
pub(crate) use self::trail::Copied;
pub use self::value::Collection;
pub(crate) use self::value::Storage;

#[cfg(test)]
mod tests;
