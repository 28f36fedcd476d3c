//! Detects whether a source database may have been flushed. A flush emits no keyspace events, and Redis 8.8 does not
//! even count it in its statistics if the client disconnects before the reply.
//!
//! So the import regularly samples each database's keys. A key that is in two samples in a row, with no event since
//! the first, is a *witness* that there was no flush: only a write, which emits an event, could have brought it back.
//!
//! A sample has about 1,000 keys, and is taken before the copy and every few seconds after it.

use std::collections::{BTreeMap, BTreeSet};

/// Some key names from each non-empty source database. Successive samples are compared to detect a flush.
pub(super) type KeySample = BTreeMap<u8, BTreeSet<Vec<u8>>>;

#[derive(Default)]
pub(super) struct FlushDetector {
    /// The previous sample of keys. A keyspace event removes its key, and adds its database if that is missing.
    older_sample: KeySample,
    newer_sample: KeySample,
    /// The databases for which a flush since the start of the copy cannot be ruled out.
    pub(super) maybe_flushed_dbs: BTreeSet<u8>,
}

impl FlushDetector {
    pub(super) fn add_sample(&mut self, listing: KeySample) {
        self.older_sample = std::mem::replace(&mut self.newer_sample, listing);
    }

    pub(super) fn record_event(&mut self, database: u8, key: &[u8]) {
        for listing in [&mut self.older_sample, &mut self.newer_sample] {
            listing.entry(database).or_default().remove(key);
        }
    }

    /// Marks a database as possibly flushed if its last two samples of keys have no key in common. Call this after each
    /// new sample, once the keyspace events that preceded it are recorded.
    pub(super) fn compare_samples(&mut self) {
        for (database, keys) in &self.older_sample {
            if self.newer_sample.get(database).is_none_or(|latest| latest.is_disjoint(keys)) {
                self.maybe_flushed_dbs.insert(*database);
            }
        }
    }
}
