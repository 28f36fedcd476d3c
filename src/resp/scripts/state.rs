//! The scripts and libraries of one core.

use std::rc::Rc;

use sunstar_base::Slot;

use super::cache::ScriptCache;
use super::libraries::Libraries;
use super::loader::LibraryLoader;

/// One core's cached scripts and libraries.
#[derive(Debug, Default)]
pub(crate) struct Scripts {
    pub(crate) cache: ScriptCache,
    pub(crate) libraries: Rc<Libraries>,
    pub(crate) loader: LibraryLoader,
    pub(crate) key_slots_buffer: Vec<Slot>,
}

impl Scripts {
    /// How many scripts, libraries and functions there are.
    pub(crate) fn counts(&self) -> [usize; 3] {
        [self.cache.by_sha.len(), self.libraries.loaded.len(), self.libraries.functions.len()]
    }
}
