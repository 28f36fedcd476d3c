//! Secondary indexes that avoid table scans: expiries, database sizes, feeds, prepared transactions and locks. Except for the
//! slots' clock offsets, they are derived from the entries and are not stored in snapshots.

mod by_slot;
mod clock_offsets;
mod databases;
mod expiries;
mod feeds;
mod key_lock;
mod locks;
mod prepared;
mod slot_locks;

pub(crate) use self::by_slot::SlotArray;
pub use self::clock_offsets::{SlotClockOffsets, hash_of_clock_offset};
pub use self::databases::{DATABASE_MAP_RECORD, DatabaseMap, DatabaseSize, DatabaseSizes};
pub(crate) use self::databases::{DatabaseStats, MAP_RECORDS, PAGE_MAP_RECORD, size_of_key};
pub(crate) use self::expiries::{ExpiryIndex, SlotExpiries};
pub use self::feeds::FeedId;
pub(crate) use self::feeds::FeedIndex;
pub use self::key_lock::{KeyLock, LockMode};
pub(crate) use self::locks::LockIndex;
pub use self::locks::{Lock, LockKind};
pub(crate) use self::prepared::PreparedTxnIndex;
pub(crate) use self::slot_locks::{SlotLock, SlotLockIndex};
