//! Watched keys, and their encoding in a transaction's call.

use std::collections::BTreeSet;
use std::ops::Deref;

use sunstar_base::call::exec_head;
use sunstar_pool::{MemoryCharge, Part, Pool};

/// The most bytes of keys that one client may watch, with their signs.
pub(crate) const WATCHED_BYTES_MAX: usize = 64 << 20;

/// The bytes that each watched key takes besides its name: its sign, and the lengths of both.
const KEY_OVERHEAD: usize = 48;

/// Encodes the header of a transaction's call, with the watched keys. Each command follows as one argument.
pub(super) fn encode_exec_header(watched: &[WatchedKey]) -> Vec<u8> {
    exec_head(watched.iter().map(|it| [&it.key[..], &it.sign]))
}

#[derive(Clone, Debug)]
pub(crate) struct WatchedKey {
    pub(crate) database: u8,
    pub(crate) key: Vec<u8>,
    /// The key's sign at the time of `WATCH`. Only groups know what it means.
    pub(crate) sign: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct Watchlist {
    keys: Vec<WatchedKey>,
    /// An index of `keys` by database and name, so that `WATCH` does not slow down with the keys watched before.
    index: BTreeSet<(u8, Vec<u8>)>,
    /// The size of the keys with their signs, which [`WATCHED_BYTES_MAX`] limits.
    pub(crate) bytes: usize,
    memory_charge: MemoryCharge,
}

impl Watchlist {
    /// The bytes that watching `key` adds to `bytes`.
    pub(crate) const fn watched_key_bytes(key: &[u8]) -> usize {
        key.len() + KEY_OVERHEAD
    }

    pub(crate) fn contains(&self, database: u8, key: &[u8]) -> bool {
        self.index.contains(&(database, key.to_vec()))
    }

    pub(crate) fn add(&mut self, watched: WatchedKey) {
        self.bytes += Self::watched_key_bytes(&watched.key);
        self.index.insert((watched.database, watched.key.clone()));
        self.keys.push(watched);
    }

    /// Charges the pool for the keys, which are stored twice, and for `more` bytes of keys that are about to be added.
    pub(crate) fn charge_memory(&mut self, more: usize, pool: &Pool) {
        self.memory_charge = pool.charge(Part::Long, 2 * (self.bytes + more));
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

impl Deref for Watchlist {
    type Target = [WatchedKey];

    fn deref(&self) -> &[WatchedKey] {
        &self.keys
    }
}
