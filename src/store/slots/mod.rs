//! The tables of all slots of a group. [`SlotTables`] is defined in `tables`, and the files that import it each add one
//! group of operations.

mod breakdown;
mod cursor;
mod data_size;
mod databases;
mod discarded;
mod eviction;
mod expiry;
mod journal;
mod key_protection;
mod locks;
mod log_context;
mod ownership;
mod page;
mod prefetch;
mod prepared;
mod protected_keys;
mod reclaimer;
mod retained_memory;
mod slot_locks;
mod tables;
mod undo;
mod usage;
mod watch_marks;

pub use self::cursor::KeyCursor;
pub use self::data_size::{DataSize, Evictable};
pub use self::eviction::{EVICTION_RANK_MIN, EvictionGoal, Victim};
pub use self::log_context::LogContext;
pub use self::ownership::{ImportProgress, Ownership, SlotCounts, SlotState, hash_of_state};
pub use self::page::{PAGE_COUNT, PAGE_SLOTS, Pages, SlotPage};
pub use self::prefetch::{AccessKind, PREFETCH_BATCH, prefetch_calls, prefetch_keys};
pub use self::reclaimer::Reclaimer;
pub(crate) use self::retained_memory::unshared_bytes;
pub use self::retained_memory::{RetainedMemory, SNAPSHOT_PAGE_COUNT};
pub use self::tables::{HasTables, SlotTables};
pub use self::undo::Savepoint;
pub use self::usage::AccessStat;
pub use self::watch_marks::WatchMark;
