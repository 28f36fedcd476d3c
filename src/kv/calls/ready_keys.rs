//! The collections that a call has created and that clients may be blocked on, in serving order.

use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use sunstar_base::Index;
use sunstar_store::collection::Kind;

pub(crate) struct ReadyKey {
    pub(crate) kind: Kind,
    pub(crate) database: u8,
    pub(crate) key: Rc<[u8]>,
    /// Whether the key has no new elements, and only its reservation has been released.
    pub(crate) is_released: bool,
}

#[derive(Default)]
pub(crate) struct ReadyKeys {
    queue: VecDeque<ReadyKey>,
    /// One shared copy of each queued key name, because the undo journal assumes that a long key is stored once however
    /// often it is queued. Created on first use, so that most calls have no set to drop.
    interned_keys: Option<BTreeSet<Rc<[u8]>>>,
    /// For each key that the call takes a reserved element from: its wait queue's ID, and its last write before the call.
    pub(crate) last_writes: Vec<(u64, Index)>,
}

impl ReadyKeys {
    pub(crate) const fn new() -> Self {
        Self { queue: VecDeque::new(), interned_keys: None, last_writes: Vec::new() }
    }

    /// Queues a key, unless it equals the last one queued.
    pub(crate) fn push(&mut self, kind: Kind, database: u8, key: &[u8]) {
        let keys = self.interned_keys.get_or_insert_default();
        let key = keys.get(key).map_or_else(|| key.into(), Rc::clone);
        match self.queue.back_mut() {
            Some(last) if (last.kind, last.database) == (kind, database) && last.key == key => {
                last.is_released = false;
            }
            _ => {
                keys.insert(Rc::clone(&key));
                self.queue.push_back(ReadyKey { kind, database, key, is_released: false });
            }
        }
    }

    /// Marks the keys from position `first` on as queued for the release of their reservations.
    pub(crate) fn mark_released_from(&mut self, first: usize) {
        self.queue.range_mut(first..).for_each(|it| it.is_released = true);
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
