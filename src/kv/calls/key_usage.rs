//! Tracks which keys a call has used and whether it has read the clock, for locking and transactions.

use std::cell::{Cell, RefCell};

use sunstar_store::indexes::KeyLock;

use crate::locks::conflicts::{Conflict, LockRequester};

/// How a call treats locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockBehavior {
    /// An ordinary command, which waits for conflicting locks but takes none itself.
    Command,
    /// The call waits for conflicting locks, and will lock the keys that it uses.
    Transaction,
    /// The call ignores locks: it already holds its keys, or only probes whether an attempt could succeed.
    Exempt,
}

pub(crate) struct KeyUsage {
    pub(crate) lock_behavior: LockBehavior,
    pub(crate) lock_requester: LockRequester,
    /// The locks that the transaction holds in this slot. They override later reservations for blocked clients.
    pub(crate) owned_locks: Vec<KeyLock>,
    /// The keys that the call has used so far. For a plain command, recorded only while any lock exists.
    pub(crate) keys: RefCell<Vec<KeyLock>>,
    pub(crate) lock_conflict: Cell<Option<Conflict>>,
    /// The latest past and the earliest future expiry time among a transaction's keys.
    pub(crate) nearest_expiries: Cell<(u64, u64)>,
    pub(crate) has_read_clock: Cell<bool>,
    /// Whether the call belongs to a blocked client, for which a key may be reserved while it queues for a lock.
    pub(crate) is_blocked_client: bool,
    /// The state of a transaction step that covers all slots of its group (`commands/cross/grouped.rs`), if one runs.
    pub(crate) group_txn_step: Option<Box<GroupTxnStep>>,
}

/// The progress of a transaction step that runs the requests for all slots of one group.
#[derive(Default)]
pub(crate) struct GroupTxnStep {
    /// The writes, encoded for the prepare record. `None` in the primary slot, where writes apply immediately.
    pub(crate) writes: Option<Vec<u8>>,
    /// The number of commands that this transaction step has run. It selects each command's random sequence.
    pub(crate) command_count: u32,
    /// Whether a request could not be prepared for the whole group at once, so each slot must be prepared separately.
    pub(crate) needs_per_slot_steps: bool,
    /// Whether preparing the whole group was aborted because the replies were too large, which the coordinator is told.
    pub(crate) has_large_reply: bool,
}

impl KeyUsage {
    pub(crate) const fn new(lock_behavior: LockBehavior) -> Self {
        Self {
            lock_behavior,
            lock_requester: LockRequester { owner: None, priority: None },
            owned_locks: Vec::new(),
            keys: RefCell::new(Vec::new()),
            lock_conflict: Cell::new(None),
            nearest_expiries: Cell::new((0, u64::MAX)),
            has_read_clock: Cell::new(false),
            is_blocked_client: false,
            group_txn_step: None,
        }
    }
}
