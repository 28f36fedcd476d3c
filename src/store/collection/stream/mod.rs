//! A stream: a large collection of a header, entries, and the records of its consumer groups. Format: `schema/streams.md`.
//!
//! ```text
//! name:  0-0      1-0 … 9-3    FF×16 0 …               FF×16 1 …                       FF×16 2 …
//!        header   entries      the groups, by name     consumers and pending entries   and of the next group
//! ```
//!
//! All of these are elements of one tree. So whatever hashes, undoes, shares, moves or frees a collection does so with
//! the groups too, and a stream without groups has nothing but its header and its entries.

mod entries;
mod group;
mod lag;
mod pending;
mod rdb;
mod records;
mod rows;

pub use self::entries::Header;
pub(super) use self::entries::{is_of_groups, is_valid};
pub use self::group::{Consumer, ConsumerId, Group};
pub use self::lag::Counters;
pub use self::pending::{Delivery, Update};

#[cfg(test)]
mod tests;
