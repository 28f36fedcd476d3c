//! Notes which keys commands use, for eviction. Replicas differ in this, so it takes no work that counts, and no entry's
//! reply depends on it.

use sunstar_commands::Id;
use sunstar_store::slots::Use;
use sunstar_store::table::{Entry, Located, Name};

use super::arguments::Args;
use super::keyspace::Keyspace;

impl Keyspace<'_> {
    /// Notes the use of a command's keys. This comes before the command runs, so that a key which it creates is not used twice.
    #[inline(never)]
    pub(crate) fn touch_keys(&self, args: Args<'_>) {
        let touches = match args.id() {
            Id::TOUCH => true,
            // As in Redis, these only look at a key. Scripts and `ONCE` pass their commands on.
            Id::EXISTS
            | Id::TYPE
            | Id::TTL
            | Id::PTTL
            | Id::EXPIRETIME
            | Id::PEXPIRETIME
            | Id::Call(_) => false,
            _ => self.touches,
        };
        if touches {
            for (at, name) in args.keys().map(|key| self.located(key)) {
                self.tables().touch(at, name);
            }
        } else if self.is_in_entry() {
            args.keys().for_each(|key| self.note_lookup(key, self.entry(key)));
        }
    }

    /// Spares the key of this entry from eviction, should the call have to wait for memory.
    #[inline(never)]
    pub(crate) fn note_lookup(&self, key: &[u8], entry: Option<&Entry>) {
        if let Some(entry) = entry {
            self.tables().note_lookup(self.slot_of(key), entry);
        }
    }

    /// What this replica knows of a key's use; nothing within an entry.
    pub(crate) fn use_of(&self, key: &[u8]) -> Option<Use> {
        let (at, name) = self.located(key);
        self.tables().use_of(at, name).filter(|_| !self.is_in_entry())
    }

    pub(crate) fn set_use(&self, key: &[u8], known: Use) {
        let (at, name) = self.located(key);
        self.tables().set_use(at, name, known);
    }

    fn located<'k>(&self, key: &'k [u8]) -> (Located, Name<'k>) {
        let name = Name { database: self.scope.database, ..Name::of_key(key) };
        (Located { slot: self.slot_of(key), hash: name.hash() }, name)
    }
}
