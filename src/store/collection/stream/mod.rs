//! A stream: a large collection of a header, entries, and the records of its consumer groups. Format: `schema/streams.md`.
//!
//! ```text
//! name:  0-0      1-0 … 9-3    FF×16 0 …                  FF×16 1 …                       FF×16 2 …
//!        header   entries      groups, names of fields    consumers and pending entries   and of the next group
//! ```
//!
//! All of these are elements of one tree. So whatever hashes, undoes, shares, moves or frees a collection does so with
//! the groups too, and a stream without groups has nothing but its header, its entries and their names.

mod deferred_acks;
mod entries;
mod field_names;
mod fields;
mod group;
mod keys;
mod lag;
mod pending;
mod rdb;
mod records;
mod rows;
mod summaries;
mod trim_frontier;

pub use self::entries::{EntryFinder, StreamEntry, StreamHeader};
pub(super) use self::entries::{
    is_entry, is_valid_item, needs_cluster_version_6, uses_consumer_group_format,
};
pub use self::fields::EntryFields;
pub use self::group::{Consumer, ConsumerId, StreamGroup};
pub(super) use self::keys::is_packed;
pub use self::lag::LagCounters;
pub use self::pending::{Delivery, PendingUpdate};

#[cfg(test)]
mod tests;
