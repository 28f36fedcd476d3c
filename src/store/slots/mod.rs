//! The tables of all slots of a group. [`SlotTables`] is defined in `tables`, and the files that import it each add one
//! group of operations.

mod breakdown;
mod cursor;
mod data_size;
mod database_maps;
mod databases;
mod discarded;
mod eviction;
mod expiry;
mod feed_changes;
mod feed_history;
mod feed_trimming;
mod feeds;
mod journal;
mod key_protection;
mod locks;
mod log_context;
mod lookahead;
mod ownership;
mod page;
mod prefetch;
mod prepared;
mod protected_keys;
mod reclaimer;
mod relocating;
mod retained_memory;
mod runs;
mod slot_locks;
mod tables;
mod undo;
mod usage;
mod watch_marks;

pub use self::cursor::KeyCursor;
pub use self::data_size::{Evictable, UserDataSize};
pub use self::eviction::{EVICTION_RANK_MIN, EvictionGoal, Victim};
pub use self::feed_history::{FeedCursor, FeedEvent, FeedHistory, FeedRevision};
pub use self::log_context::LogEntryContext;
pub use self::lookahead::Lookahead;
pub use self::ownership::{
    ImportProgress, Ownership, SlotCountsByState, SlotState, hash_slot_state,
};
pub use self::page::{PAGE_COUNT, PAGE_SLOTS, Pages, SlotPage};
pub use self::prefetch::{AccessKind, PREFETCH_BATCH, prefetch_keys, prefetch_keys_of_calls};
pub use self::reclaimer::TableFreeQueue;
pub(crate) use self::retained_memory::unshared_bytes;
pub use self::retained_memory::{SNAPSHOT_PAGE_COUNT, SnapshotRetainedMemory};
pub use self::tables::{ENTRY_LOOKUP_WORK, HasSlotTables, SlotTables};
pub use self::undo::Savepoint;
pub use self::usage::KeyAccessStat;
pub use self::watch_marks::WatchMarkId;
