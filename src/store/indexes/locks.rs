//! Finds the locks on a slot. `kv/locks` decides who gets them.
//!
//! A lock is a record whose name lists its keys, so whatever adds or removes the record says all there is to know.

use std::collections::BTreeMap;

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
    /// Those whose keys are all in their keeper, sorted: first the shared ones, then the others. Thousands of readers may
    /// share a key, and must not each look at all others.
    narrow: BTreeMap<Slot, [Vec<Lock>; 2]>,
    /// The others, with their slots: a few for each gateway.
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
    fn read(keeper: Slot, name: &[u8], expiry: u64) -> Option<Self> {
        let mut reader = Reader(name);
        let [_, kind] = reader.array().ok()?;
        let (kind, owner, rank) =
            (*KINDS.get(usize::from(kind))?, reader.word().ok()?, reader.word().ok()?);
        let keys = KeyLock::read_list(reader.0)?;
        Some(Self { keeper, name: name.to_vec(), kind, owner, rank, keys, expiry })
    }

    fn place(&self) -> (Slot, &[u8]) {
        (self.keeper, &self.name)
    }
}

impl LockIndex {
    /// A record now has this expiry; `None`: it has gone.
    pub(crate) fn note(&mut self, keeper: Slot, name: Name<'_>, expiry: Option<u64>) {
        self.has_changed |= expiry.is_none();
        if !name.is_record || name.key.first() != Some(&LOCK) {
            return;
        }
        if let Some(old) = self.remove((keeper, name.key)) {
            self.counts[old.kind as usize] -= 1;
        }
        if let Some(lock) = expiry.and_then(|expiry| Lock::read(keeper, name.key, expiry)) {
            self.counts[lock.kind as usize] += 1;
            self.insert(lock);
        }
    }

    fn insert(&mut self, lock: Lock) {
        if lock.keys.iter().all(|key| key.slot() == Some(lock.keeper)) {
            let is_exclusive = lock.keys.iter().any(|key| key.is_exclusive());
            let own = &mut self.narrow.entry(lock.keeper).or_default()[usize::from(is_exclusive)];
            return own.insert(own.partition_point(|it| it.place() < lock.place()), lock);
        }
        let slots = lock.keys.iter().map(|key| key.slot()).collect::<Option<_>>();
        let at = self.wide.partition_point(|it| it.0.place() < lock.place());
        self.wide.insert(at, (lock, slots.unwrap_or_else(SlotSet::full)));
    }

    fn remove(&mut self, place @ (keeper, _): (Slot, &[u8])) -> Option<Lock> {
        if let Ok(at) = self.wide.binary_search_by(|it| it.0.place().cmp(&place)) {
            return Some(self.wide.remove(at).0);
        }
        let own = self.narrow.get_mut(&keeper)?;
        let lock = own.iter_mut().find_map(|list| {
            Some(list.remove(list.binary_search_by(|it| it.place().cmp(&place)).ok()?))
        })?;
        if own.iter().all(Vec::is_empty) {
            self.narrow.remove(&keeper);
        }
        Some(lock)
    }

    pub(crate) fn clear(&mut self, keeper: Slot) {
        let wide = self.wide.extract_if(.., |it| it.0.keeper == keeper).map(|it| it.0);
        for lock in wide.chain(self.narrow.remove(&keeper).into_iter().flatten().flatten()) {
            self.counts[lock.kind as usize] -= 1;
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
        lists.iter().flatten().chain(self.wide_on(slot))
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
            list[first..].iter().take_while(is_owned)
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
        self.narrow.values().flatten().flatten().chain(self.wide.iter().map(|it| &it.0))
    }

    #[inline]
    pub(crate) const fn count(&self, kind: LockKind) -> usize {
        self.counts[kind as usize]
    }
}
