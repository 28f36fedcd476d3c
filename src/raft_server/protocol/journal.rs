//! Gathers the records of all groups into writes, and holds back what must wait until they are durable.
//!
//! One write is in flight at a time. The next one grows meanwhile, so writes get larger with the load.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index, Term};
use sunstar_raft::Message;

use crate::parts::Record;

/// What a group does once all records before it are durable.
pub(super) enum Sequel {
    /// A lane sends its votes and acknowledgements, and counts its own last entry.
    Lane { lane: u16, messages: Vec<Message>, last: Option<(Term, Index)> },
    /// The group takes the next step of its start or its end.
    Flushed,
}

#[derive(Default)]
pub(super) struct Journal {
    staged: Vec<(GroupId, Record)>,
    /// The sequels that wait for the staged records.
    after_staged: Vec<(GroupId, Sequel)>,
    /// While a write is in flight, the sequels that wait for it.
    after_write: Option<Vec<(GroupId, Sequel)>>,
    ready: VecDeque<(GroupId, Sequel)>,
}

impl Journal {
    pub(super) fn stage(&mut self, log: GroupId, record: Record) {
        self.staged.push((log, record));
    }

    /// Sequels come back from [`Self::take_sequel`] in the order given.
    pub(super) fn then(&mut self, group: GroupId, sequel: Sequel) {
        if !self.staged.is_empty() {
            self.after_staged.push((group, sequel));
        } else if let Some(after_write) = &mut self.after_write {
            after_write.push((group, sequel));
        } else {
            self.ready.push_back((group, sequel));
        }
    }

    pub(super) fn take_records(&mut self) -> Option<Vec<(GroupId, Record)>> {
        if self.after_write.is_some() || self.staged.is_empty() {
            return None;
        }
        self.after_write = Some(std::mem::take(&mut self.after_staged));
        Some(std::mem::take(&mut self.staged))
    }

    pub(super) fn written(&mut self) {
        self.ready.extend(self.after_write.take().expect("a write was in flight"));
    }

    pub(super) fn take_sequel(&mut self) -> Option<(GroupId, Sequel)> {
        self.ready.pop_front()
    }
}
