//! The memory for long commands, long replies and pipelines that wait. All cores of a node share it.
//!
//! Every holder of budgeted bytes owns a [`MemoryCharge`], so no path can forget to give them back.

use std::cell::Cell;
use std::rc::Rc;

/// The smallest budget in bytes, however little memory the node has.
const BUDGET_MIN: u64 = 32 << 20;

/// This core's view of the node's memory budget for long commands and replies.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    used: Rc<Cell<usize>>,
    pub(crate) limit: usize,
    /// The bytes that the other cores held when the driver last looked.
    pub(crate) used_by_other_cores: usize,
    /// Whether `can_fit` has returned false since this flag was last cleared.
    pub(crate) was_exhausted: Cell<bool>,
}

/// Bytes that count against the budget until this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct MemoryCharge {
    budget_used: Option<Rc<Cell<usize>>>,
    bytes: usize,
}

impl MemoryBudget {
    pub(crate) fn new(memory: u64) -> Self {
        let limit = usize::try_from((memory / 2).max(BUDGET_MIN)).unwrap_or(usize::MAX);
        Self { used: Rc::default(), limit, used_by_other_cores: 0, was_exhausted: Cell::new(false) }
    }

    pub(crate) fn used(&self) -> usize {
        self.used.get()
    }

    pub(crate) fn available_bytes(&self) -> usize {
        self.limit.saturating_sub(self.used() + self.used_by_other_cores)
    }

    /// Whether `bytes` more fit the budget. If not, idle clients that hold some of it are closed soon.
    pub(crate) fn can_fit(&self, bytes: usize) -> bool {
        let fits = bytes <= self.available_bytes();
        self.was_exhausted.set(self.was_exhausted.get() || !fits);
        fits
    }

    /// Counts bytes against the budget, even if that exceeds it.
    pub(crate) fn charge(&self, bytes: usize) -> MemoryCharge {
        self.used.set(self.used() + bytes);
        MemoryCharge { budget_used: Some(self.used.clone()), bytes }
    }
}

impl MemoryCharge {
    /// Reserves another `bytes` from the same memory budget as `self`. Dropping the returned guard releases them.
    pub(crate) fn new_charge(&self, bytes: usize) -> Self {
        self.budget_used.iter().for_each(|used| used.set(used.get() + bytes));
        Self { budget_used: self.budget_used.clone(), bytes }
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        if let Some(used) = &self.budget_used {
            used.set(used.get() - self.bytes);
        }
    }
}
