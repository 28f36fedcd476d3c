//! What is kept beside the tables so that nothing has to search them: expiries, sizes of databases, prepared
//! transactions and locks. All but the time offsets of slots follows from the entries, and is in no snapshot.

mod by_slot;
mod databases;
mod expiries;
mod key_lock;
mod locks;
mod offsets;
mod prepared;
mod slot_locks;

pub(crate) use self::by_slot::BySlot;
pub(crate) use self::databases::{Databases, Sizes};
pub use self::databases::{ORDER, Order, Size};
pub(crate) use self::expiries::{Expiries, SlotExpiries};
pub use self::key_lock::{KeyLock, LockMode};
pub(crate) use self::locks::LockIndex;
pub use self::locks::{Lock, LockKind};
pub use self::offsets::{Offsets, hash_of_offset};
pub(crate) use self::prepared::PreparedIndex;
pub(crate) use self::slot_locks::{SlotLock, SlotLockIndex};
