//! The collections that a call has created and that somebody may wait for, in the order in which they are served.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use sunstar_store::collection::Kind;

/// A collection's type, database and key.
type Note = (Kind, u8, Rc<[u8]>);

#[derive(Default)]
pub(crate) struct Created {
    notes: VecDeque<Note>,
    /// The notes' keys, each stored once: a script may store in two long keys by turns, which the journal records only the
    /// first time. `None` in most calls, which then have no set to drop.
    keys: Option<BTreeSet<Rc<[u8]>>>,
}

impl Created {
    pub(crate) const fn new() -> Self {
        Self { notes: VecDeque::new(), keys: None }
    }

    /// Adds a note, unless it repeats the last one.
    pub(crate) fn push(&mut self, kind: Kind, database: u8, key: &[u8]) {
        let keys = self.keys.get_or_insert_default();
        let note = (kind, database, keys.get(key).map_or_else(|| key.into(), Rc::clone));
        if self.notes.back() != Some(&note) {
            keys.insert(Rc::clone(&note.2));
            self.notes.push_back(note);
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<Note> {
        self.notes.pop_front()
    }

    pub(crate) fn len(&self) -> usize {
        self.notes.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Note> {
        self.notes.iter()
    }
}
