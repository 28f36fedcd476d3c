//! The scripts and libraries of one core.

use std::rc::Rc;

use sunstar_base::Slot;

use super::cache::Cache;
use super::describing::Describing;
use super::libraries::Libraries;

/// What one core knows of scripts.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    pub(crate) cache: Cache,
    pub(crate) libraries: Rc<Libraries>,
    pub(crate) describing: Describing,
    /// A reused buffer for the slots of the current script's keys.
    pub(crate) slots: Vec<Slot>,
}

impl Scripts {
    /// How many scripts, libraries and functions there are.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [self.cache.by_sha.len(), self.libraries.all.len(), self.libraries.functions.len()]
    }
}
