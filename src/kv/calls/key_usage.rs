//! Tracks which keys a call has used and whether it has read the clock, for locking and transactions.

use std::cell::{Cell, RefCell};

use sunstar_store::indexes::KeyLock;

use crate::locks::conflicts::{Conflict, LockRequester};

/// How a call treats locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockRole {
    /// The call waits for conflicting locks and takes none.
    Command,
    /// The call waits for conflicting locks, and will lock the keys that it uses.
    Transaction,
    /// The call ignores locks: it already holds its keys, or only probes whether an attempt could succeed.
    Exempt,
}

pub(crate) struct KeyUsage {
    pub(crate) role: LockRole,
    pub(crate) lock_requester: LockRequester,
    /// The locks that the call's transaction holds in this slot. They take priority over keys reserved later for waiters.
    pub(crate) owned_locks: Vec<KeyLock>,
    /// The keys that the call has used so far. For a plain command, recorded only while any lock exists.
    pub(crate) keys: RefCell<Vec<KeyLock>>,
    pub(crate) conflict: Cell<Option<Conflict>>,
    /// The latest past and the earliest future expiry time among a transaction's keys.
    pub(crate) expiries: Cell<(u64, u64)>,
    pub(crate) has_read_clock: Cell<bool>,
    /// Whether the call belongs to a blocked client, for which a key may be reserved while it queues for a lock.
    pub(crate) may_get_reservation: bool,
    /// The state of a transaction step that covers all slots of its group (`commands/cross/grouped.rs`), if one runs.
    pub(crate) group_step: Option<Box<GroupWideStep>>,
}

/// The progress of a transaction step that runs the requests for all slots of one group.
#[derive(Default)]
pub(crate) struct GroupWideStep {
    /// The writes, encoded for the prepare record. `None` in the primary slot, where writes apply immediately.
    pub(crate) writes: Option<Vec<u8>>,
    /// The number of commands run so far. A command's ordinal selects its random numbers.
    pub(crate) command_count: u32,
    /// Whether a request could not run in a per-group step, so the transaction must prepare slot by slot.
    pub(crate) needs_per_slot_steps: bool,
    /// Whether the step was aborted because its replies were too large, which its answer must report.
    pub(crate) has_large_reply: bool,
}

impl KeyUsage {
    pub(crate) const fn new(role: LockRole) -> Self {
        Self {
            role,
            lock_requester: LockRequester { owner: None, priority: None },
            owned_locks: Vec::new(),
            keys: RefCell::new(Vec::new()),
            conflict: Cell::new(None),
            expiries: Cell::new((0, u64::MAX)),
            has_read_clock: Cell::new(false),
            may_get_reservation: false,
            group_step: None,
        }
    }
}
