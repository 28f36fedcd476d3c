//! Protects the elements pushed for blocked clients while several calls share one transaction.
//!
//! Blocked clients are served at the end of the transaction, not after each call. So no later call may use a key that
//! an earlier call has filled for them.

use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::Location;

use super::wait_queues::queue_members;
use crate::calls::failure::limit_error;
use crate::calls::ready_keys::ReadyKey;
use crate::calls::wait::queue_id_of;
use crate::calls::{Keyspace, Outcome};

pub(crate) struct AwaitedKeys {
    /// Whether several calls share the transaction, so that one could take an element pushed for a blocked client. With
    /// one call, or in older cluster versions, no key is protected against that.
    is_txn_shared_by_calls: bool,
    /// The keys, sorted, that a client is blocked on and that earlier commands of this transaction have pushed to.
    keys: Vec<KeyLock>,
    /// How many of the transaction's new keys (`ready_keys`) were already checked for clients blocked on them.
    checked_key_count: usize,
}

impl AwaitedKeys {
    pub(crate) const fn new(is_txn_shared_by_calls: bool) -> Self {
        Self { is_txn_shared_by_calls, keys: Vec::new(), checked_key_count: 0 }
    }

    /// Runs the next command of a batched transaction. Fails if it uses a key to which an earlier one has pushed an
    /// element for a blocked client; the gateway then runs the commands separately.
    pub(crate) fn run_unless_key_is_awaited(
        &mut self,
        space: &mut Keyspace<'_>,
        call: impl FnOnce(&mut Keyspace<'_>) -> Outcome,
    ) -> Outcome {
        let outcome = if self.keys.is_empty() {
            call(space)
        } else {
            self.run_and_detect_awaited_keys(space, call)
        };
        for ReadyKey { kind, database, key, .. } in
            space.ready_keys.iter().skip(self.checked_key_count)
        {
            if self.is_txn_shared_by_calls
                && queue_members(space.tables(), queue_id_of(*kind, *database, key)).is_some()
            {
                let key = KeyLock::of_key(Location::of_key(key), LockMode::Exclusive);
                self.keys.insert(self.keys.partition_point(|&it| it < key), key);
            }
        }
        self.checked_key_count = space.ready_keys.len();
        outcome
    }

    fn run_and_detect_awaited_keys(
        &self,
        space: &mut Keyspace<'_>,
        call: impl FnOnce(&mut Keyspace<'_>) -> Outcome,
    ) -> Outcome {
        let earlier = space.lock_state.used_keys.take();
        let outcome = call(space);
        let used = space.lock_state.used_keys.replace(earlier);
        let is_awaited = used.iter().any(|key| key.conflict_with(&self.keys).is_some());
        space.lock_state.used_keys.get_mut().extend(used);
        if is_awaited {
            return Err(limit_error("TRYAGAIN a waiting client goes first".to_owned()));
        }
        outcome
    }
}
