//! The keys that eviction spares, so that no command evicts its own.
//!
//! They are the keys of calls that wait for room, those that a call across groups is reading, and those of the largest
//! recent write. They go last for `maxmemory`, and never to make room for a command. This is no part of the state.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::table::Entry;

/// How long a key is spared. A command that still waits or reads has it spared anew well before.
const SPARED_MS: u64 = 2_000;

/// A list of keys is rid of repeats and of lapsed keys whenever it has grown by its own length and so many.
const UNSWEPT_KEYS: usize = 4_096;

/// The size of the spared keys stands for a millisecond for each so many of them, since adding it up takes time.
const KEYS_PER_MS: u64 = 1_024;

/// All times are log time in milliseconds, at which the sparing ends.
#[derive(Default)]
pub(super) struct Spared {
    /// The slot and hash of each key that the current call has looked up.
    used: Vec<(Slot, u64)>,
    /// The length of `used` when its repeats were last taken out.
    used_swept: usize,
    /// The times of keys, by slot and hash.
    keys: BTreeMap<(Slot, u64), u64>,
    /// The length of `keys` when those that have lapsed were last taken out.
    keys_swept: usize,
    /// The size of `keys`, and the time until which that stands.
    size: (u64, u64),
    /// The slot of a call that is arriving in pieces, and so has not named its keys.
    slot: Option<(Slot, u64)>,
    /// The entry that has lately added most data.
    largest: Write,
    /// The size of the data when an entry was last looked at.
    data_bytes: Option<u64>,
}

#[derive(Default)]
struct Write {
    /// The version of the keys that the entry wrote.
    version: u64,
    growth: u64,
    until_ms: u64,
}

impl Spared {
    pub(super) fn begin_call(&mut self) {
        self.used.clear();
        self.used.shrink_to(UNSWEPT_KEYS);
        self.used_swept = 0;
    }

    /// The current call looks up a key that is there.
    pub(super) fn note_use(&mut self, slot: Slot, hash: u64) {
        if self.used.len() >= 2 * self.used_swept + UNSWEPT_KEYS {
            self.used.sort_unstable();
            self.used.dedup();
            self.used_swept = self.used.len();
        }
        self.used.push((slot, hash));
    }

    pub(super) fn has(&self, slot: Slot, entry: &Entry, now_ms: u64) -> bool {
        let named = || self.keys.get(&(slot, entry.hash()));
        entry.meta().version == self.largest.version && now_ms < self.largest.until_ms
            || !self.keys.is_empty() && named().is_some_and(|&until_ms| now_ms < until_ms)
    }

    /// Whether any key of the slot may belong to a call that is arriving.
    pub(super) fn awaits_call(&self, slot: Slot, now_ms: u64) -> bool {
        self.slot.is_some_and(|(own, until_ms)| own == slot && now_ms < until_ms)
    }

    pub(super) fn add(&mut self, slot: Slot, hash: u64, now_ms: u64) {
        if self.keys.len() >= 2 * self.keys_swept + UNSWEPT_KEYS {
            self.sweep(now_ms);
        }
        self.keys.insert((slot, hash), now_ms + SPARED_MS);
    }

    /// Spares the keys that the current call has looked up.
    pub(super) fn add_used(&mut self, now_ms: u64) {
        for (slot, hash) in std::mem::take(&mut self.used) {
            self.add(slot, hash, now_ms);
        }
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

    /// The size of the keys that are spared by their hashes. `cost` gives that of one.
    pub(super) fn bytes(&mut self, now_ms: u64, cost: impl Fn(Slot, u64) -> Option<u64>) -> u64 {
        if now_ms >= self.size.1 {
            self.sweep(now_ms);
            let bytes = self.keys.keys().filter_map(|&(slot, hash)| cost(slot, hash)).sum();
            self.size = (bytes, now_ms + self.keys.len() as u64 / KEYS_PER_MS);
        }
        self.size.0
    }

    fn sweep(&mut self, now_ms: u64) {
        self.keys.retain(|_, until_ms| now_ms < *until_ms);
        self.keys_swept = self.keys.len();
    }
}
