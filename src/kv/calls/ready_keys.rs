//! The collections that a call has created and that clients may be blocked on, in serving order.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use sunstar_store::collection::Kind;

/// A collection's type, database and key.
type ReadyKey = (Kind, u8, Rc<[u8]>);

#[derive(Default)]
pub(crate) struct ReadyKeys {
    queue: VecDeque<ReadyKey>,
    /// One shared copy of each queued key name, because the undo journal assumes that a long key is stored once however
    /// often it is queued. Created on first use, so that most calls have no set to drop.
    interned_keys: Option<BTreeSet<Rc<[u8]>>>,
}

impl ReadyKeys {
    pub(crate) const fn new() -> Self {
        Self { queue: VecDeque::new(), interned_keys: None }
    }

    /// Queues a key, unless it equals the last one queued.
    pub(crate) fn push(&mut self, kind: Kind, database: u8, key: &[u8]) {
        let keys = self.interned_keys.get_or_insert_default();
        let ready_key = (kind, database, keys.get(key).map_or_else(|| key.into(), Rc::clone));
        if self.queue.back() != Some(&ready_key) {
            keys.insert(Rc::clone(&ready_key.2));
            self.queue.push_back(ready_key);
        }
    }

    pub(crate) fn pop_front(&mut self) -> Option<ReadyKey> {
        self.queue.pop_front()
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &ReadyKey> {
        self.queue.iter()
    }
}
