//! Tracks which keys a call has used and whether it has read the clock, for locking and transactions.

use std::cell::{Cell, RefCell};

use sunstar_store::indexes::KeyLock;

use crate::locks::conflicts::{Conflict, LockRequester};

/// How a call treats locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockBehavior {
    /// An ordinary command, which waits for conflicting locks but takes none itself.
    WaitWithoutLocking,
    /// The call waits for conflicting locks, and will lock the keys that it uses.
    WaitAndLockKeys,
    /// The call ignores locks: it already holds its keys, or only probes whether an attempt could succeed.
    IgnoreLocks,
}

pub(crate) struct CallLockState {
    pub(crate) lock_behavior: LockBehavior,
    pub(crate) lock_requester: LockRequester,
    /// The transaction's locks in this slot. It may use these keys even if later reserved for a blocked client.
    pub(crate) owned_locks: Vec<KeyLock>,
    /// The keys that the call has used so far. For a plain command, recorded only while any lock exists.
    pub(crate) used_keys: RefCell<Vec<KeyLock>>,
    pub(crate) lock_conflict: Cell<Option<Conflict>>,
    /// Among a transaction's keys: when the last expired key expired, and when the next key will expire.
    pub(crate) nearest_expiries: Cell<(u64, u64)>,
    pub(crate) has_read_clock: Cell<bool>,
    /// Whether this is a blocking command such as `BLPOP`. A key may be reserved for it while it waits for a lock.
    pub(crate) is_blocked_client: bool,
    /// The state of a transaction step that covers all slots of its group (`commands/cross/grouped.rs`), if one runs.
    pub(crate) group_txn_step: Option<Box<GroupTxnStep>>,
}

/// The progress of a two-phase commit step that handles all of a transaction's slots in this Raft group at once.
#[derive(Default)]
pub(crate) struct GroupTxnStep {
    /// The encoded writes to store until the commit. `None` in the slot that decides it, which applies them at once.
    pub(crate) encoded_writes: Option<Vec<u8>>,
    /// The number of commands that this transaction step has run. It selects each command's random sequence.
    pub(crate) command_count: u32,
    /// Whether the transaction must send one prepare request per slot, because a single one for the group did not work.
    pub(crate) must_prepare_each_slot: bool,
    /// Whether a prepare of several of the group's slots at once was aborted because its replies were too large. This
    /// is reported to the transaction's coordinator.
    pub(crate) is_reply_too_large: bool,
}

impl CallLockState {
    pub(crate) const fn new(lock_behavior: LockBehavior) -> Self {
        Self {
            lock_behavior,
            lock_requester: LockRequester { owner_id: None, priority: None },
            owned_locks: Vec::new(),
            used_keys: RefCell::new(Vec::new()),
            lock_conflict: Cell::new(None),
            nearest_expiries: Cell::new((0, u64::MAX)),
            has_read_clock: Cell::new(false),
            is_blocked_client: false,
            group_txn_step: None,
        }
    }
}
