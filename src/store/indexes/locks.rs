//! Finds the locks on a slot. `kv/locks` decides who gets them.
//!
//! A lock is a record whose name lists its keys, so whatever adds or removes the record says all there is to know.

use std::collections::BTreeMap;
use std::collections::hash_map::Entry;
use std::rc::Rc;

use sunstar_base::collections::Map;
use sunstar_base::{Slot, SlotSet};

use super::key_lock::{KeyLock, LockMode};
use crate::encoding::Reader;
use crate::table::records::LOCK;
use crate::table::{Name, Table};

/// Whose a lock is. Records store these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockKind {
    /// A prepared transaction's. It alone has no lease.
    Prepared,
    /// That of some pipelines, until their commands have run.
    Pipeline,
    /// A blocked client's, whose element has come.
    Reserved,
    /// The place in the queue of commands that wait for its keys.
    QueuedCommand,
    /// The same of somebody who waits to lock them.
    QueuedLock,
}

const KINDS: [LockKind; 5] = [
    LockKind::Prepared,
    LockKind::Pipeline,
    LockKind::Reserved,
    LockKind::QueuedCommand,
    LockKind::QueuedLock,
];

/// A lock, or a place in the queue for one.
#[derive(Debug)]
pub struct Lock {
    /// The slot that has its record.
    pub keeper: Slot,
    /// The name of that record.
    pub name: Vec<u8>,
    /// What it is for.
    pub kind: LockKind,
    /// Names its holder.
    pub owner: u64,
    /// Orders the locks of its kind: the lower is the older.
    pub rank: u64,
    /// Sorted.
    pub keys: Vec<KeyLock>,
    /// The end of its lease in the keeper's time, or 0.
    pub(crate) expiry: u64,
}

/// Follows from the content of the tables, so it is in no snapshot. Its order is the same on every replica.
#[derive(Default)]
pub(crate) struct LockIndex {
    /// The locks of one slot, and those of transactions, under each slot that they have keys in. A slot has two sorted lists: first
    /// the shared locks, then the others. Thousands of readers may share a key, and must not each look at all others.
    narrow: Map<Slot, [Vec<Rc<Lock>>; 2]>,
    /// How many of those each slot has the record of. This gives them an order.
    keepers: BTreeMap<Slot, usize>,
    /// The other locks, with their slots: a few for each gateway.
    wide: Vec<(Lock, SlotSet)>,
    counts: [usize; KINDS.len()],
    /// Something may have gone that a queue waits for. No part of the state.
    pub(crate) has_changed: bool,
}

impl LockKind {
    /// Whether it has its keys, and does not only wait for them.
    #[inline]
    pub const fn is_granted(self) -> bool {
        !matches!(self, Self::QueuedCommand | Self::QueuedLock)
    }

    /// The name of the record of such a lock. `keys` are normalized.
    pub fn name(self, owner: u64, rank: u64, keys: &[KeyLock]) -> Vec<u8> {
        let mut name = Vec::with_capacity(18 + 8 * keys.len());
        name.extend([LOCK, self as u8]);
        name.extend(owner.to_le_bytes());
        name.extend(rank.to_le_bytes());
        KeyLock::write_list(keys, &mut name);
        name
    }
}

impl Lock {
    /// The lock that a record of this name stands for, if any.
    pub fn read(keeper: Slot, name: &[u8], expiry: u64) -> Option<Self> {
        let mut reader = Reader(name);
        let [LOCK, kind] = reader.array().ok()? else { return None };
        let (kind, owner, rank) =
            (*KINDS.get(usize::from(kind))?, reader.word().ok()?, reader.word().ok()?);
        let keys = KeyLock::read_list(reader.0)?;
        Some(Self { keeper, name: name.to_vec(), kind, owner, rank, keys, expiry })
    }

    /// Whether the lock is a transaction's, and has keys in other slots than its keeper.
    pub fn is_grouped(&self) -> bool {
        self.kind == LockKind::Prepared && self.other_slots().next().is_some()
    }

    /// The slots beside the keeper in which the lock has keys, in ascending order.
    pub fn other_slots(&self) -> impl Iterator<Item = Slot> {
        let runs = self.keys.chunk_by(|a, b| a.slot() == b.slot());
        runs.filter_map(|run| run[0].slot()).filter(|&slot| slot != self.keeper)
    }

    fn place(&self) -> (Slot, &[u8]) {
        (self.keeper, &self.name)
    }

    /// The order within a slot's lists: by kind and owner, with which names begin.
    fn order(&self) -> (&[u8], Slot) {
        (&self.name, self.keeper)
    }
}

impl LockIndex {
    /// A record now has this expiry; `None`: it has gone.
    pub(crate) fn note(&mut self, keeper: Slot, name: Name<'_>, expiry: Option<u64>) {
        self.has_changed |= expiry.is_none();
        if !name.is_record || name.key.first() != Some(&LOCK) {
            return;
        }
        self.remove(keeper, name.key);
        if let Some(lock) = expiry.and_then(|expiry| Lock::read(keeper, name.key, expiry)) {
            self.counts[lock.kind as usize] += 1;
            self.insert(lock);
        }
    }

    fn insert(&mut self, lock: Lock) {
        if lock.is_grouped() || lock.keys.iter().all(|key| key.slot() == Some(lock.keeper)) {
            let (is_exclusive, lock) =
                (lock.keys.iter().any(|key| key.is_exclusive()), Rc::new(lock));
            *self.keepers.entry(lock.keeper).or_default() += 1;
            for slot in lock.other_slots().chain([lock.keeper]) {
                let list = &mut self.narrow.entry(slot).or_default()[usize::from(is_exclusive)];
                list.insert(list.partition_point(|it| it.order() < lock.order()), lock.clone());
            }
            return;
        }
        let slots = lock.keys.iter().map(|key| key.slot()).collect::<Option<_>>();
        let at = self.wide.partition_point(|it| it.0.place() < lock.place());
        self.wide.insert(at, (lock, slots.unwrap_or_else(SlotSet::full)));
    }

    fn remove(&mut self, keeper: Slot, name: &[u8]) {
        if let Ok(at) = self.wide.binary_search_by(|it| it.0.place().cmp(&(keeper, name))) {
            self.counts[self.wide.remove(at).0.kind as usize] -= 1;
        } else if let Some(lock) = self.unlist(keeper, (name, keeper)) {
            self.counts[lock.kind as usize] -= 1;
            let kept = self.keepers.remove(&keeper).expect("the lock was listed");
            self.keepers.extend((kept > 1).then_some((keeper, kept - 1)));
            for slot in lock.other_slots() {
                self.unlist(slot, lock.order());
            }
        }
    }

    /// Takes a lock out of one slot's lists.
    fn unlist(&mut self, slot: Slot, order: (&[u8], Slot)) -> Option<Rc<Lock>> {
        let Entry::Occupied(mut lists) = self.narrow.entry(slot) else { return None };
        let lock = lists.get_mut().iter_mut().find_map(|list| {
            Some(list.remove(list.binary_search_by(|it| it.order().cmp(&order)).ok()?))
        })?;
        if lists.get().iter().all(Vec::is_empty) {
            lists.remove();
        }
        Some(lock)
    }

    /// Removes the locks whose records are in this slot.
    pub(crate) fn clear(&mut self, keeper: Slot) {
        let kept = self.on(keeper, LockMode::Exclusive).filter(|it| it.keeper == keeper);
        // The last ones go first, so that the others need not move.
        for name in kept.map(|it| it.name.clone()).collect::<Vec<_>>().iter().rev() {
            self.remove(keeper, name);
        }
    }

    /// The reverse of [`Self::clear`].
    pub(crate) fn put_back(&mut self, keeper: Slot, table: &Table) {
        if table.sums().marks > 0 {
            table.entries().for_each(|it| self.note(keeper, it.name(), Some(it.expiry())));
        }
    }

    /// Those that have keys in the slot, or their record. For `Shared` it may leave out those that share all their keys.
    #[inline]
    pub(crate) fn on(&self, slot: Slot, mode: LockMode) -> impl Iterator<Item = &Lock> {
        let lists = self.narrow.get(&slot).map_or(&[][..], |both| match mode {
            LockMode::Shared => &both[1..],
            LockMode::Exclusive => both,
        });
        lists.iter().flatten().map(Rc::as_ref).chain(self.wide_on(slot))
    }

    /// Those of one kind and owner among them.
    pub(crate) fn owned(
        &self,
        slot: Slot,
        kind: LockKind,
        owner: u64,
    ) -> impl Iterator<Item = &Lock> {
        let is_owned = move |it: &&Lock| (it.kind, it.owner) == (kind, owner);
        let narrow = self.narrow.get(&slot).into_iter().flatten().flat_map(move |list| {
            // Names have the owner's low byte first.
            let order = |kind: LockKind, owner: u64| (kind as u8, owner.swap_bytes());
            let first = list.partition_point(|it| order(it.kind, it.owner) < order(kind, owner));
            list[first..].iter().map(Rc::as_ref).take_while(is_owned)
        });
        narrow.chain(self.wide_on(slot).filter(is_owned))
    }

    #[inline]
    fn wide_on(&self, slot: Slot) -> impl Iterator<Item = &Lock> {
        self.wide
            .iter()
            .filter(move |it| it.1.contains(slot) || it.0.keeper == slot)
            .map(|it| &it.0)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Lock> {
        let kept = self.keepers.keys().flat_map(|&slot| {
            self.narrow[&slot].iter().flatten().map(Rc::as_ref).filter(move |it| it.keeper == slot)
        });
        kept.chain(self.wide.iter().map(|it| &it.0))
    }

    #[inline]
    pub(crate) const fn count(&self, kind: LockKind) -> usize {
        self.counts[kind as usize]
    }
}
