//! Checks a call's keys against the lock table. On a conflict the call is rolled back and reports the locks it needs.

use sunstar_commands::Id;
use sunstar_store::indexes::{KeyLock, Lock, LockKind, LockMode};
use sunstar_store::table::{Location, Name};

use super::arguments::Args;
use super::failure::{Failure, Outcome};
use super::key_usage::{CallLockState, LockBehavior};
use super::keyspace::Keyspace;
use crate::locks::conflicts::{Conflict, LockRequester, find_conflicting_lock, required_lock};
use crate::locks::leases::{RENEWING_FOR_HEAD, RENEWING_FOR_TAIL, awaits_renewal};
use crate::locks::queue::WantedLocks;

impl Keyspace<'_> {
    #[inline]
    fn checks_locks(&self) -> bool {
        match self.lock_state.lock_behavior {
            LockBehavior::WaitWithoutLocking => self.tables().has_locks(),
            role => role == LockBehavior::WaitAndLockKeys,
        }
    }

    /// Fails if a key of the command is locked. The caller has checked that the keys are in scope.
    #[inline]
    pub(crate) fn check_key_locks(&self, args: Args<'_>) -> Outcome {
        if self.checks_locks() { self.check_each_key_lock(args) } else { Ok(()) }
    }

    #[inline(never)]
    fn check_each_key_lock(&self, args: Args<'_>) -> Outcome {
        let mode = LockMode::new(args.command.is_read());
        match args.id() {
            Id::CALL_COUNTSLOT
            | Id::CALL_COUNTSLOTS
            | Id::CALL_FLUSHSLOT
            | Id::CALL_KEYSSLOT
            | Id::CALL_LOADSLOT
            | Id::CALL_RANDOMSLOT
            | Id::CALL_SCANSLOT
            | Id::CALL_SCANSLOTS
            | Id::CALL_SLOTHASH => self.check_lock(KeyLock::of_whole_slot(self.slot, mode)),
            // A transaction that was prepared before the feed has locked only its keys, which would not keep its place.
            Id::FEED_CREATE => self.check_lock(KeyLock::of_whole_slot(self.slot_of(args[2]), mode)),
            Id::CALL_SWAPSLOTS => self.check_lock(KeyLock::of_all_slots(mode)),
            Id::LPUSH if self.may_push_past(args[1], RENEWING_FOR_TAIL) => Ok(()),
            Id::RPUSH if self.may_push_past(args[1], RENEWING_FOR_HEAD) => Ok(()),
            // The check continues after a conflict, so that the command waits for all its keys at once.
            _ => {
                let checks = args.keys().map(|key| self.check_key_lock(key, mode));
                checks.reduce(Result::and).unwrap_or(Ok(()))
            }
        }
    }

    pub(crate) fn check_key_lock(&self, key: &[u8], mode: LockMode) -> Outcome {
        if !self.checks_locks() {
            return Ok(());
        }
        let (tables, slot, name) = (self.tables(), self.slot_of(key), Name::of_user_key(key));
        let (at, name) =
            (Location { slot, hash: name.hash() }, Name { database: self.scope.database, ..name });
        if self.lock_state.lock_behavior == LockBehavior::WaitAndLockKeys
            && let Some(entry) = tables.entry_if_slot_has_ttls(slot, name)
        {
            let to_unix_ms =
                |deadline: u64| deadline.saturating_add_signed(tables.wall_clock_offset_ms(slot));
            let [passed, upcoming] =
                tables.previous_and_next_expiry(slot, entry).map(|it| it.map(to_unix_ms));
            self.lock_state.nearest_expiries.update(|(last, next)| {
                (last.max(passed.unwrap_or(0)), next.min(upcoming.unwrap_or(u64::MAX)))
            });
        }
        // The client of a transaction is answered before this slot runs its writes. Its next write, to any key of the
        // feed, must not enter the feed first.
        if self.lock_state.lock_behavior == LockBehavior::WaitAndLockKeys
            && mode == LockMode::Exclusive
            && tables.is_in_feed(slot, key)
        {
            return self.check_lock(KeyLock::of_whole_slot(slot, mode));
        }
        self.check_lock(required_lock(tables, at, name, mode))
    }

    /// Records that the TTL which a reply reports is correct for another `millis`. If the transaction gets its locks
    /// later, it reruns with a newer timestamp. Otherwise it might measure the TTL from before the TTL was even set.
    pub(crate) fn record_ttl_reply_valid_for(&self, millis: i64) {
        let locks_keys = self.lock_state.lock_behavior == LockBehavior::WaitAndLockKeys;
        if locks_keys && self.rules().dates_remaining_lifetimes() {
            let end = self.unix_ms().saturating_add_signed(millis + 1);
            self.lock_state.nearest_expiries.update(|(last, next)| (last, next.min(end)));
        }
    }

    /// Records that the command needs the lock `key`, and fails if someone else holds a conflicting lock.
    pub(crate) fn check_lock(&self, key: KeyLock) -> Outcome {
        if !self.checks_locks() {
            return Ok(());
        }
        let mut keys = self.lock_state.used_keys.borrow_mut();
        if keys.len() >= 2 * KeyLock::LOCKS_PER_RECORD_MAX {
            KeyLock::normalize(&mut keys);
        }
        keys.push(key);
        self.lock_conflict(key).map_or(Ok(()), |conflict| Err(self.fail_locked(conflict)))
    }

    pub(crate) fn lock_conflict(&self, key: KeyLock) -> Option<Conflict> {
        let CallLockState { lock_requester, ref owned_locks, .. } = self.lock_state;
        let conflict = lock_requester.conflicting_lock(self.tables(), key)?;
        if key.is_covered_by_any(owned_locks) {
            LockRequester { priority: Some(0), ..lock_requester }
                .conflicting_lock(self.tables(), key)
        } else {
            Some(conflict)
        }
    }

    /// Returns whether a push that takes no locks finds `key` locked by nothing but a reservation of `rank`, whose element
    /// it leaves in place.
    fn may_push_past(&self, key: &[u8], rank: u64) -> bool {
        let is_passed = |it: &Lock| (it.kind, it.age_order) == (LockKind::Reserved, rank);
        let key = KeyLock::of_key(Location::of_key(key), LockMode::Exclusive);
        let find = |wanted| {
            find_conflicting_lock(self.tables(), key, |it| {
                it.kind.is_granted() && is_passed(it) == wanted
            })
        };
        self.lock_state.lock_behavior == LockBehavior::WaitWithoutLocking
            && awaits_renewal(self.tables(), rank)
            && find(true).is_some()
            && find(false).is_none()
    }

    /// Checks that a command may read the whole keyspace here: this group must own every slot, the command must be
    /// allowed to cross slots, and no lock may block the read.
    pub(crate) fn check_all_slots_readable(&self) -> Outcome {
        let (tables, key) = (self.tables(), KeyLock::of_all_slots(LockMode::Shared));
        if !(self.scope.is_across && tables.owns_all_slots()) || self.cross_slot_requests.is_some()
        {
            return Err(Failure::SlotNotServed);
        }
        if tables.has_locked_slots() {
            return Err(self.fail_locked(Conflict { key, owner: 0, holder_start_time: 0 }));
        }
        self.check_lock(key)
    }

    /// Runs `work`, recording in `usage` which keys it uses, for lock checks. Returns the result and `usage`.
    pub(crate) fn with_lock_state<T>(
        &mut self,
        usage: CallLockState,
        work: impl FnOnce(&mut Self) -> T,
    ) -> (T, CallLockState) {
        let before = std::mem::replace(&mut self.lock_state, usage);
        let result = work(self);
        (result, std::mem::replace(&mut self.lock_state, before))
    }

    /// Aborts a transaction request that covers all of a group's slots at once, so that the transaction is retried with
    /// one request per slot. Scripts cannot catch this error.
    #[cold]
    pub(crate) fn abort_group_txn_step(&mut self) -> Failure {
        self.lock_state.group_txn_step.iter_mut().for_each(|it| it.must_prepare_each_slot = true);
        Failure::Locked
    }

    /// Encodes the locks that the client must wait for after a conflict; empty if it can only retry.
    #[cold]
    pub(crate) fn encode_locks_to_await(&self) -> Vec<u8> {
        let Some(conflict) = self.lock_state.lock_conflict.get() else { return Vec::new() };
        let mut keys = self.lock_state.used_keys.take();
        // A blocked client waits only for the lock that stopped it. It may itself have reserved one of its keys, so by
        // waiting for all locks on them it would wait for itself.
        if self.lock_state.lock_requester.priority.is_some() {
            keys.clear();
        }
        let awaits_one = keys.is_empty() || self.lock_state.is_blocked_client;
        let awaited_owner = if awaits_one { conflict.owner } else { 0 };
        keys.push(conflict.key);
        WantedLocks { awaited_owner, keys }.into_bytes(self.tables())
    }
}
