//! The keys that eviction spares, so that no command evicts its own.
//!
//! They are the keys of calls that wait for room, large keys that a call across groups is reading, and those of the largest
//! recent write. They go last for `maxmemory`, and never to make room for a command. This is no part of the state.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::table::{Entry, Name};

/// How long a key is spared. A command that still waits or reads has it spared anew well before.
const SPARED_MS: u64 = 2_000;

/// Keys that are spared by name, at most.
const KEYS_MAX: usize = 4_096;

/// All times are log time in milliseconds, at which the sparing ends.
#[derive(Default)]
pub(super) struct Spared {
    /// The slot and hash of each key that the current call has used.
    used: Vec<(Slot, u64)>,
    /// By slot and hash: the database, the key and the time.
    keys: BTreeMap<(Slot, u64), (u8, Box<[u8]>, u64)>,
    /// The slot of a call that is arriving in pieces, and so has not named its keys.
    slot: Option<(Slot, u64)>,
    /// The entry that has lately added most data.
    largest: Write,
    /// The size of the data when an entry was last looked at.
    data_bytes: Option<u64>,
}

#[derive(Default)]
struct Write {
    /// Of the keys that it wrote.
    version: u64,
    growth: u64,
    until_ms: u64,
}

impl Spared {
    pub(super) fn begin_call(&mut self) {
        self.used.clear();
    }

    /// The current call uses a key.
    pub(super) fn note_use(&mut self, slot: Slot, hash: u64) {
        if self.used.len() < KEYS_MAX {
            self.used.push((slot, hash));
        }
    }

    pub(super) fn has(&self, slot: Slot, entry: &Entry, now_ms: u64) -> bool {
        let named = || self.keys.get(&(slot, entry.hash()));
        entry.meta().version == self.largest.version && now_ms < self.largest.until_ms
            || !self.keys.is_empty() && named().is_some_and(|it| now_ms < it.2)
    }

    /// Whether any key of the slot may belong to a call that is arriving.
    pub(super) fn awaits_call(&self, slot: Slot, now_ms: u64) -> bool {
        self.slot.is_some_and(|(own, until_ms)| own == slot && now_ms < until_ms)
    }

    pub(super) fn add(&mut self, slot: Slot, entry: &Entry, now_ms: u64) {
        let (place, name) = ((slot, entry.hash()), entry.name());
        if self.keys.len() >= KEYS_MAX && !self.keys.contains_key(&place) {
            self.keys.pop_first();
        }
        self.keys.insert(place, (name.database, name.key.into(), now_ms + SPARED_MS));
    }

    pub(super) fn take_used(&mut self) -> Vec<(Slot, u64)> {
        std::mem::take(&mut self.used)
    }

    pub(super) const fn note_arriving_call(&mut self, slot: Slot, now_ms: u64) {
        self.slot = Some((slot, now_ms + SPARED_MS));
    }

    /// The entry of this version has left so many bytes of data.
    pub(super) fn note_entry(&mut self, version: u64, bytes: u64, now_ms: u64) {
        let growth = bytes.saturating_sub(self.data_bytes.replace(bytes).unwrap_or(bytes));
        if growth > 0 && (growth >= self.largest.growth || now_ms >= self.largest.until_ms) {
            self.largest = Write { version, growth, until_ms: now_ms + SPARED_MS };
        }
    }

    /// The keys that are spared by name. Forgets those that are no longer.
    pub(super) fn names(&mut self, now_ms: u64) -> impl Iterator<Item = (Slot, Name<'_>)> {
        self.keys.retain(|_, (.., until_ms)| now_ms < *until_ms);
        self.keys.iter().map(|(&(slot, _), (database, key, _))| {
            (slot, Name { database: *database, ..Name::of_key(key) })
        })
    }
}
