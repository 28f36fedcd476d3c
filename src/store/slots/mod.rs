//! The tables of all slots of a group. [`SlotTables`] is defined in `tables`, and the files that import it each add one
//! group of operations.

mod breakdown;
mod cursor;
mod data;
mod databases;
mod discarded;
mod evicting;
mod expiring;
mod journal;
mod locks;
mod marks;
mod moment;
mod overwritten;
mod ownership;
mod page;
mod prefetch;
mod prepared;
mod reclaimer;
mod slot_locks;
mod spared;
mod sparing;
mod tables;
mod undo;
mod uses;

pub use self::cursor::KeyCursor;
pub use self::data::{DataSize, Evictable};
pub use self::evicting::{EVICTION_RANK_MIN, EvictionGoal, Victim};
pub use self::marks::WatchMark;
pub use self::moment::LogContext;
pub(crate) use self::overwritten::unshared_bytes;
pub use self::overwritten::{RetainedMemory, SNAPSHOT_PAGES};
pub use self::ownership::{Import, Ownership, SlotCounts, SlotState, hash_of_state};
pub use self::page::{PAGE_COUNT, PAGE_SLOTS, Page, Pages};
pub use self::prefetch::{Access, BATCH, prefetch_calls, prefetch_keys};
pub use self::reclaimer::Reclaimer;
pub use self::tables::{HasTables, SlotTables};
pub use self::undo::Savepoint;
pub use self::uses::Usage;
