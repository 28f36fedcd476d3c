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
pub use self::data::{Data, Evictable};
pub use self::evicting::{Demand, LEAST_RANK, Victim};
pub use self::marks::Mark;
pub use self::moment::Moment;
pub(crate) use self::overwritten::of_table;
pub use self::overwritten::{IMAGE_PAGES, Overwritten};
pub use self::ownership::{Arrival, Ownership, SlotCounts, SlotState, hash_of_state};
pub use self::page::{PAGE_SLOTS, PAGES, Page, Pages};
pub use self::prefetch::{AHEAD, Intent, fetch, fetch_for_calls};
pub use self::reclaimer::Reclaimer;
pub use self::tables::{HasTables, SlotTables};
pub use self::undo::Savepoint;
pub use self::uses::Use;
