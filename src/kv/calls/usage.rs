//! What a call has used of keys and of the clock, for the lock table and for transactions.

use std::cell::{Cell, RefCell};

use sunstar_store::indexes::KeyLock;

use crate::locks::conflicts::{Conflict, Locker};

/// How a call stands to locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// It waits for the locks of others.
    Command,
    /// The same, and it is to lock the keys that it uses.
    Transaction,
    /// It has all its keys already, or only looks whether they are worth a try.
    Exempt,
}

pub(crate) struct Usage {
    pub(crate) role: Role,
    pub(crate) locker: Locker,
    /// What its transaction has locked in this slot before. No later reservation takes that away.
    pub(crate) owned: Vec<KeyLock>,
    /// Its keys so far. Those of a command are noted only while there are locks.
    pub(crate) keys: RefCell<Vec<KeyLock>>,
    pub(crate) conflict: Cell<Option<Conflict>>,
    /// Of a transaction's keys: the last date of expiry that has passed, and the first that has not.
    pub(crate) expiries: Cell<(u64, u64)>,
    pub(crate) has_read_clock: Cell<bool>,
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
        }
    }
}
