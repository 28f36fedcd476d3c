//! What a machine keeps while a suspended task has its keys and sessions (`slices`).

use std::rc::Rc;

use sunstar_base::Change;
use sunstar_store::effects::Event;
use sunstar_store::slots::{Data, Ownership};

/// What is known of a machine whose content is with a task.
pub(super) struct Outline {
    pub(super) ownership: Rc<Ownership>,
    pub(super) counts: Counts,
    pub(super) data: Data,
    pub(super) state_hash: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Counts {
    pub(super) keys: u64,
    pub(super) expiring_keys: u64,
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) sessions: usize,
}

/// What finished calls have left for the host, which need not wait for a suspended one.
#[derive(Default)]
pub(crate) struct Untold {
    pub(crate) events: Vec<Event>,
    pub(crate) changes: Vec<Change>,
}
