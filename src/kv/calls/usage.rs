//! What a call has used of keys and of the clock, for the lock table and for transactions.

use std::cell::{Cell, RefCell};

use sunstar_store::indexes::KeyLock;

use crate::locks::conflicts::{Conflict, Locker};

/// How a call treats locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The call waits for the locks of others.
    Command,
    /// The call waits for the locks of others, and will lock the keys that it uses.
    Transaction,
    /// The call ignores locks: it has all its keys already, or only looks whether they are worth a try.
    Exempt,
}

pub(crate) struct Usage {
    pub(crate) role: Role,
    pub(crate) locker: Locker,
    /// The keys that the call's transaction has locked in this slot before. No later reservation takes them away.
    pub(crate) owned: Vec<KeyLock>,
    /// The keys that the call has used so far. A plain command's are noted only while there are locks.
    pub(crate) keys: RefCell<Vec<KeyLock>>,
    pub(crate) conflict: Cell<Option<Conflict>>,
    /// Among a transaction's keys, the last date of expiry that has passed, and the first that has not.
    pub(crate) expiries: Cell<(u64, u64)>,
    pub(crate) has_read_clock: Cell<bool>,
    /// The call is of a blocked client, for which a key may be reserved while it queues for a lock.
    pub(crate) may_get_reservation: bool,
    /// Present while a step runs requests for all slots of its group (`commands/cross/grouped.rs`).
    pub(crate) grouped: Option<Box<Grouped>>,
}

/// What the requests of a grouped step have done so far.
#[derive(Default)]
pub(crate) struct Grouped {
    /// The writes, as the parts of a record. `None` in the primary slot, where they stand at once.
    pub(crate) parts: Option<Vec<u8>>,
    /// How many commands have run. Each draws its random numbers by its ordinal.
    pub(crate) commands: u32,
    /// A request has needed more than the group can do in such a step.
    pub(crate) has_strayed: bool,
    /// The step has strayed for the size of its receipt or its reply, and its answer is to say so.
    pub(crate) has_large_reply: bool,
}

impl Usage {
    pub(crate) const fn new(role: Role) -> Self {
        Self {
            role,
            locker: Locker { owner: None, seniority: None },
            owned: Vec::new(),
            keys: RefCell::new(Vec::new()),
            conflict: Cell::new(None),
            expiries: Cell::new((0, u64::MAX)),
            has_read_clock: Cell::new(false),
            may_get_reservation: false,
            grouped: None,
        }
    }
}
