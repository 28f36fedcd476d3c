//! Elements that are owed to waiting clients while several calls share one transaction.
//!
//! Waiters are served at its end, and not after each call. So no later call may use a key that an earlier one has filled
//! for them.

use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::Located;

use super::lines::line_in;
use crate::calls::Outcome;
use crate::calls::failure::limit;
use crate::calls::keyspace::Keyspace;
use crate::calls::wait::line_of;

pub(crate) struct OwedKeys {
    /// Whether several calls share the transaction. If it has one call, or follows earlier rules, nothing is owed.
    is_shared: bool,
    /// The keys that have been filled for a waiting client, sorted.
    keys: Vec<KeyLock>,
    /// How many of the transaction's created keys have been checked for waiters.
    created: usize,
}

impl OwedKeys {
    pub(crate) const fn new(is_shared: bool) -> Self {
        Self { is_shared, keys: Vec::new(), created: 0 }
    }

    /// Runs the next call. Fails if it uses a key that is owed; the gateway then runs the calls separately.
    pub(crate) fn guard(
        &mut self,
        space: &mut Keyspace<'_>,
        call: impl FnOnce(&mut Keyspace<'_>) -> Outcome,
    ) -> Outcome {
        let outcome = if self.keys.is_empty() { call(space) } else { self.run_beside(space, call) };
        for (kind, database, key) in space.created.iter().skip(self.created) {
            if self.is_shared && line_in(space, line_of(*kind, *database, key)).is_some() {
                let key = KeyLock::of_key(Located::of_key(key), LockMode::Exclusive);
                self.keys.insert(self.keys.partition_point(|&it| it < key), key);
            }
        }
        self.created = space.created.len();
        outcome
    }

    fn run_beside(
        &self,
        space: &mut Keyspace<'_>,
        call: impl FnOnce(&mut Keyspace<'_>) -> Outcome,
    ) -> Outcome {
        let earlier = space.usage.keys.take();
        let outcome = call(space);
        let used = space.usage.keys.replace(earlier);
        let is_owed = used.iter().any(|key| key.conflict_with(&self.keys).is_some());
        space.usage.keys.get_mut().extend(used);
        if is_owed {
            Err(limit("TRYAGAIN a waiting client goes first".to_owned()))
        } else {
            outcome
        }
    }
}
