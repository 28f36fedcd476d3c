//! Fetches the keys of a grouped step into the processor's cache, several at a time, before its commands run one by one.

use sunstar_base::Slot;
use sunstar_store::slots::{AHEAD, Intent, SlotTables, fetch};
use sunstar_store::table::{Located, Name};

use super::prepared::Part;
use crate::calls::named_keys::visit_keys;
use crate::calls::words::Arguments;

/// The keys that are next to be fetched.
struct Fetcher<'a> {
    tables: &'a SlotTables,
    keys: [Located; AHEAD],
    count: usize,
}

/// Fetches those keys of a call that are in this group.
pub(super) fn fetch_call(tables: &SlotTables, call: &[&[u8]]) {
    let mut fetcher = Fetcher::new(tables);
    visit_keys(call, &mut |key| fetcher.add_key(key));
    fetcher.flush();
}

/// Fetches the keys of a prepare's requests.
pub(super) fn fetch_requests(tables: &SlotTables, requests: &[&[u8]]) {
    let mut fetcher = Fetcher::new(tables);
    for request in requests {
        if let Some(call) = Arguments::new().read(request) {
            visit_keys(call, &mut |key| fetcher.add_key(key));
        }
    }
    fetcher.flush();
}

/// Fetches the key of each part's first write. A grouped step makes a part of every write.
pub(super) fn fetch_parts<'p>(tables: &SlotTables, parts: impl Iterator<Item = Part<'p>>) {
    let mut fetcher = Fetcher::new(tables);
    for Part { slot, writes, .. } in parts {
        fetcher.add(Located::in_call(slot, writes.get(size_of::<u32>()..).unwrap_or_default()));
    }
    fetcher.flush();
}

impl<'a> Fetcher<'a> {
    fn new(tables: &'a SlotTables) -> Self {
        Self { tables, keys: [Located::default(); AHEAD], count: 0 }
    }

    fn add_key(&mut self, key: &[u8]) {
        let slot = Slot::of_key(key);
        if self.tables.owns(slot) {
            self.add(Located { slot, hash: Name::of_key(key).hash() });
        }
    }

    fn add(&mut self, key: Located) {
        self.keys[self.count] = key;
        self.count += 1;
        if self.count == AHEAD {
            self.flush();
        }
    }

    fn flush(&mut self) {
        // A single key has nothing to be fetched beside.
        if self.count > 1 {
            fetch(self.tables, &self.keys[..self.count], Intent::Write);
        }
        self.count = 0;
    }
}
