//! Records key accesses for eviction. Access statistics differ between replicas, so this is not metered, and no log
//! entry's reply depends on it.

use sunstar_commands::Id;
use sunstar_store::slots::KeyAccessStat;
use sunstar_store::table::{Entry, Location, Name};

use super::arguments::Args;
use super::keyspace::Keyspace;

impl Keyspace<'_> {
    /// Records an access to a command's keys. Called before the command runs, so that a new key is not counted twice.
    #[inline(never)]
    pub(crate) fn touch_keys(&self, args: Args<'_>) {
        let touches = match args.id() {
            Id::TOUCH => true,
            // As in Redis, these commands do not count as an access. For scripts and `ONCE`, the inner commands count.
            Id::EXISTS
            | Id::TYPE
            | Id::TTL
            | Id::PTTL
            | Id::EXPIRETIME
            | Id::PEXPIRETIME
            | Id::Call(_) => false,
            _ => self.updates_access_stats,
        };
        if touches {
            for (at, name) in args.keys().map(|key| self.locate_key(key)) {
                self.tables().touch(at, name);
            }
        } else if self.is_in_log_entry() {
            args.keys().for_each(|key| self.protect_from_eviction(key, self.entry(key)));
        }
    }

    /// Protects `key` from eviction in case the call has to wait for memory.
    #[inline(never)]
    pub(crate) fn protect_from_eviction(&self, key: &[u8], entry: Option<&Entry>) {
        if let Some(entry) = entry {
            self.tables().record_lookup(self.slot_of(key), entry);
        }
    }

    /// Returns this replica's access statistics for `key`; `None` while applying a log entry.
    pub(crate) fn access_stats(&self, key: &[u8]) -> Option<KeyAccessStat> {
        let (at, name) = self.locate_key(key);
        self.tables().key_usage(at, name).filter(|_| !self.is_in_log_entry())
    }

    pub(crate) fn set_access_stats(&self, key: &[u8], stats: KeyAccessStat) {
        let (at, name) = self.locate_key(key);
        self.tables().set_key_usage(at, name, stats);
    }

    fn locate_key<'k>(&self, key: &'k [u8]) -> (Location, Name<'k>) {
        let name = Name { database: self.scope.database, ..Name::of_user_key(key) };
        (Location { slot: self.slot_of(key), hash: name.hash() }, name)
    }
}
