//! An index of the locks on each slot. `kv/locks` decides which locks are granted.
//!
//! A lock is an internal record whose name lists its keys, so the index only has to see records being added and removed.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::rc::Rc;

use sunstar_base::collections::Map;
use sunstar_base::{Slot, SlotSet};

use super::key_lock::{KeyLock, LockMode};
use crate::encoding::Reader;
use crate::table::records::KEY_LOCK_PREFIX;
use crate::table::{Name, Table};

/// The kind of a lock's holder or waiter. The discriminants are stored in records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// A lock held by a prepared transaction. It is the only kind that has no lease, and so never expires.
    Prepared,
    /// A lock that client pipelines hold on their keys until their commands have run.
    Pipeline,
    /// A lock that reserves a key for a blocked client, once the element that the client waits for has arrived.
    Reserved,
    /// A lock queue entry for commands that are waiting to use the keys.
    QueuedCommand,
    /// A lock queue entry for a client that is waiting to lock the keys.
    QueuedLock,
}

const LOCK_KINDS: [LockKind; 5] = [
    LockKind::Prepared,
    LockKind::Pipeline,
    LockKind::Reserved,
    LockKind::QueuedCommand,
    LockKind::QueuedLock,
];

/// A granted lock, or a queued request for one.
#[derive(Debug)]
pub struct Lock {
    /// The hash slot that holds the internal key in which this lock is stored.
    pub stored_in_slot: Slot,
    /// The name of the lock's record.
    pub name: Vec<u8>,
    /// The kind of owner that holds or waits for the lock, such as a prepared transaction or a pipeline.
    pub kind: LockKind,
    /// The ID of the lock's holder.
    pub owner: u64,
    /// The lock's age among locks of the same kind. Lower is older.
    pub age_order: u64,
    /// The locked keys, sorted.
    pub keys: Vec<KeyLock>,
    /// When the lock expires, by the clock of the slot that stores it (`stored_in_slot`), or 0 if it never does.
    pub(crate) expiry: u64,
}

/// An index of all locks. Derived from the tables, so not in snapshots, and ordered equally on every replica.
#[derive(Default)]
pub(crate) struct LockIndex {
    /// Single-slot and transaction locks, listed under each slot that they cover. Shared and exclusive locks have
    /// separate sorted lists, so that thousands of readers of one key need not scan each other.
    by_slot: Map<Slot, [Vec<Rc<Lock>>; 2]>,
    /// How many locks of `by_slot` have their record in each slot. Unlike `by_slot`, this can be iterated in order.
    lock_record_count_by_slot: BTreeMap<Slot, usize>,
    /// The multi-slot locks that belong to no transaction, with their slots. There are only a few per gateway.
    multi_slot_locks: Vec<(Lock, SlotSet)>,
    counts_by_kind: [usize; LOCK_KINDS.len()],
    /// Whether a lock or queue entry that blocked other waiters may have been released. Not replicated.
    pub(crate) may_have_unblocked_waiters: bool,
    /// The reservations that expiry has removed in the current entry, with their records' values.
    pub(crate) lapsed_reservations: Vec<(Lock, Vec<u8>)>,
}

impl LockKind {
    /// Returns whether a lock of this kind holds its keys instead of waiting for them.
    #[inline]
    pub const fn is_granted(self) -> bool {
        !matches!(self, Self::QueuedCommand | Self::QueuedLock)
    }

    /// Encodes a lock of this kind as the name of the internal record that stores it. `keys` must be normalized.
    pub fn name(self, owner: u64, rank: u64, keys: &[KeyLock]) -> Vec<u8> {
        let mut name = Vec::with_capacity(18 + 8 * keys.len());
        name.extend([KEY_LOCK_PREFIX, self as u8]);
        name.extend(owner.to_le_bytes());
        name.extend(rank.to_le_bytes());
        KeyLock::encode_list(keys, &mut name);
        name
    }
}

impl Lock {
    /// Parses a lock from the name of its record. Returns `None` if the record is not a lock.
    pub fn from_record_name(stored_in_slot: Slot, name: &[u8], expiry: u64) -> Option<Self> {
        let mut reader = Reader(name);
        let [KEY_LOCK_PREFIX, kind] = reader.take_array().ok()? else { return None };
        let (kind, owner, age_order) =
            (*LOCK_KINDS.get(usize::from(kind))?, reader.u64().ok()?, reader.u64().ok()?);
        let keys = KeyLock::decode_list(reader.0)?;
        Some(Self { stored_in_slot, name: name.to_vec(), kind, owner, age_order, keys, expiry })
    }

    /// Returns whether this is a prepared transaction's lock that covers keys outside the slot that stores it.
    pub fn spans_slots(&self) -> bool {
        self.kind == LockKind::Prepared && self.other_slots().next().is_some()
    }

    /// Returns the slots of the locked keys in ascending order, except the slot that stores the lock.
    pub fn other_slots(&self) -> impl Iterator<Item = Slot> {
        let runs = self.keys.chunk_by(|a, b| a.slot() == b.slot());
        runs.filter_map(|run| run[0].slot()).filter(|&slot| slot != self.stored_in_slot)
    }

    fn record_key(&self) -> (Slot, &[u8]) {
        (self.stored_in_slot, &self.name)
    }

    /// Returns the key by which a slot's locks are sorted: the stored name, which starts with the kind and the owner.
    fn sort_key(&self) -> (&[u8], Slot) {
        (&self.name, self.stored_in_slot)
    }
}

impl LockIndex {
    /// Updates the index after the stored lock `name` was written with `expiry`, or deleted (`None`).
    pub(crate) fn update(&mut self, record_slot: Slot, name: Name<'_>, expiry: Option<u64>) {
        self.may_have_unblocked_waiters |= expiry.is_none();
        if !name.is_internal || name.key.first() != Some(&KEY_LOCK_PREFIX) {
            return;
        }
        self.remove(record_slot, name.key);
        if let Some(lock) =
            expiry.and_then(|expiry| Lock::from_record_name(record_slot, name.key, expiry))
        {
            self.counts_by_kind[lock.kind as usize] += 1;
            self.insert(lock);
        }
    }

    fn insert(&mut self, lock: Lock) {
        if lock.spans_slots() || lock.keys.iter().all(|key| key.slot() == Some(lock.stored_in_slot))
        {
            let (is_exclusive, lock) =
                (lock.keys.iter().any(|key| key.is_exclusive()), Rc::new(lock));
            *self.lock_record_count_by_slot.entry(lock.stored_in_slot).or_default() += 1;
            for slot in lock.other_slots().chain([lock.stored_in_slot]) {
                let list = &mut self.by_slot.entry(slot).or_default()[usize::from(is_exclusive)];
                let position = list.partition_point(|it| it.sort_key() < lock.sort_key());
                list.insert(position, lock.clone());
            }
            return;
        }
        let slots = lock.keys.iter().map(|key| key.slot()).collect::<Option<_>>();
        let at = self.multi_slot_locks.partition_point(|it| it.0.record_key() < lock.record_key());
        self.multi_slot_locks.insert(at, (lock, slots.unwrap_or_else(SlotSet::full)));
    }

    fn remove(&mut self, record_slot: Slot, name: &[u8]) {
        if let Ok(at) =
            self.multi_slot_locks.binary_search_by(|it| it.0.record_key().cmp(&(record_slot, name)))
        {
            self.counts_by_kind[self.multi_slot_locks.remove(at).0.kind as usize] -= 1;
        } else if let Some(lock) = self.remove_from_slot(record_slot, (name, record_slot)) {
            self.counts_by_kind[lock.kind as usize] -= 1;
            let count =
                self.lock_record_count_by_slot.remove(&record_slot).expect("the lock was listed");
            self.lock_record_count_by_slot.extend((count > 1).then_some((record_slot, count - 1)));
            for slot in lock.other_slots() {
                self.remove_from_slot(slot, lock.sort_key());
            }
        }
    }

    fn remove_from_slot(&mut self, slot: Slot, order: (&[u8], Slot)) -> Option<Rc<Lock>> {
        let Entry::Occupied(mut lists) = self.by_slot.entry(slot) else { return None };
        let lock = lists.get_mut().iter_mut().find_map(|list| {
            Some(list.remove(list.binary_search_by(|it| it.sort_key().cmp(&order)).ok()?))
        })?;
        if lists.get().iter().all(Vec::is_empty) {
            lists.remove();
        }
        Some(lock)
    }

    /// Removes the locks whose records are in this slot.
    pub(crate) fn clear(&mut self, record_slot: Slot) {
        let locks = self.locks_on(record_slot, LockMode::Exclusive);
        let stored = locks.filter(|it| it.stored_in_slot == record_slot);
        // Remove the locks in reverse order, to avoid shifting the remaining ones.
        for name in stored.map(|it| it.name.clone()).collect::<Vec<_>>().iter().rev() {
            self.remove(record_slot, name);
        }
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn undo_clear(&mut self, record_slot: Slot, table: &Table) {
        if table.totals().transient_record_count > 0 {
            table.entries().for_each(|it| self.update(record_slot, it.name(), Some(it.expiry())));
        }
    }

    /// Returns the locks on keys of `slot`, or stored in it. For a reader, may omit read locks, which cannot conflict.
    #[inline]
    pub(crate) fn locks_on(&self, slot: Slot, mode: LockMode) -> impl Iterator<Item = &Lock> {
        let lists = self.by_slot.get(&slot).map_or(&[][..], |both| match mode {
            LockMode::Shared => &both[1..],
            LockMode::Exclusive => both,
        });
        lists.iter().flatten().map(Rc::as_ref).chain(self.multi_slot_locks_on(slot))
    }

    pub(crate) fn owned_by(
        &self,
        slot: Slot,
        kind: LockKind,
        owner: u64,
    ) -> impl Iterator<Item = &Lock> {
        let is_owned = move |it: &&Lock| (it.kind, it.owner) == (kind, owner);
        let narrow = self.by_slot.get(&slot).into_iter().flatten().flat_map(move |list| {
            // Swap the bytes, because the lists are sorted by record name, which stores the owner in little-endian order.
            let order = |kind: LockKind, owner: u64| (kind as u8, owner.swap_bytes());
            let first = list.partition_point(|it| order(it.kind, it.owner) < order(kind, owner));
            list[first..].iter().map(Rc::as_ref).take_while(is_owned)
        });
        narrow.chain(self.multi_slot_locks_on(slot).filter(is_owned))
    }

    #[inline]
    fn multi_slot_locks_on(&self, slot: Slot) -> impl Iterator<Item = &Lock> {
        let locks = self.multi_slot_locks.iter();
        locks.filter(move |it| it.1.contains(slot) || it.0.stored_in_slot == slot).map(|it| &it.0)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Lock> {
        let stored = self.lock_record_count_by_slot.keys().flat_map(|&slot| {
            let locks = self.by_slot[&slot].iter().flatten().map(Rc::as_ref);
            locks.filter(move |it| it.stored_in_slot == slot)
        });
        stored.chain(self.multi_slot_locks.iter().map(|it| &it.0))
    }

    #[inline]
    pub(crate) const fn count(&self, kind: LockKind) -> usize {
        self.counts_by_kind[kind as usize]
    }
}
