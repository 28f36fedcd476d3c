//! Checks the keys of a call against the lock table. A call that meets a lock is undone, and reports what it waits for.

use sunstar_commands::Id;
use sunstar_store::indexes::{KeyLock, LockMode};
use sunstar_store::table::{Located, Name};

use super::arguments::Args;
use super::failure::{Failure, Outcome};
use super::keyspace::Keyspace;
use super::usage::{Role, Usage};
use crate::locks::conflicts::{Conflict, Locker, needed};
use crate::locks::queue::WantedKeys;
use crate::planted::{PlantedBug, is_planted};

impl Keyspace<'_> {
    #[inline]
    fn heeds_locks(&self) -> bool {
        match self.usage.role {
            Role::Command => self.tables().has_locks(),
            role => role == Role::Transaction,
        }
    }

    /// Fails if a key of the command is locked. The caller has checked that the keys are in scope.
    #[inline]
    pub(crate) fn use_keys(&self, args: Args<'_>) -> Outcome {
        if self.heeds_locks() { self.use_each_key(args) } else { Ok(()) }
    }

    #[inline(never)]
    fn use_each_key(&self, args: Args<'_>) -> Outcome {
        let mode = LockMode::of(args.command.reads());
        match args.id() {
            Id::CALL_COUNTSLOT
            | Id::CALL_COUNTSLOTS
            | Id::CALL_FLUSHSLOT
            | Id::CALL_KEYSSLOT
            | Id::CALL_LOADSLOT
            | Id::CALL_RANDOMSLOT
            | Id::CALL_SCANSLOT
            | Id::CALL_SCANSLOTS
            | Id::CALL_SLOTHASH => self.use_all(KeyLock::of_slot(self.slot, mode)),
            Id::CALL_SWAPSLOTS => self.use_all(KeyLock::of_all(mode)),
            // The check goes on past a lock, so that the command waits for all its keys at once.
            _ => {
                args.keys().map(|key| self.use_key(key, mode)).reduce(Result::and).unwrap_or(Ok(()))
            }
        }
    }

    /// Fails if this key is locked.
    pub(crate) fn use_key(&self, key: &[u8], mode: LockMode) -> Outcome {
        if !self.heeds_locks() {
            return Ok(());
        }
        let (tables, slot, name) = (self.tables(), self.slot_of(key), Name::of_key(key));
        if is_planted(PlantedBug::HeldNeighbourUsed) && slot != self.slot
            || is_planted(PlantedBug::HeldSlotRead) && !self.is_in_entry()
            || is_planted(PlantedBug::AbsentKeyUnlocked) && !self.has(key)
        {
            return Ok(());
        }
        let (at, name) =
            (Located { slot, hash: name.hash() }, Name { database: self.scope.database, ..name });
        if self.usage.role == Role::Transaction
            && let Some(entry) = tables.expiring(slot, name)
        {
            let date = |deadline: u64| deadline.saturating_add_signed(tables.date_ahead_ms(slot));
            let [passed, coming] = tables.deadlines_around(slot, entry).map(|it| it.map(date));
            self.usage.expiries.update(|(last, next)| {
                (last.max(passed.unwrap_or(0)), next.min(coming.unwrap_or(u64::MAX)))
            });
        }
        self.use_all(needed(tables, at, name, mode))
    }

    /// Notes that a reply tells a remaining lifetime, and stays true for `millis` more. A transaction whose keys are locked
    /// later than that runs again at a later date. Otherwise it would measure a lifetime from before it was given.
    pub(crate) fn note_countdown(&self, millis: i64) {
        if self.usage.role == Role::Transaction && self.rules().dates_remaining_lifetimes() {
            let end = self.date().saturating_add_signed(millis + 1);
            self.usage.expiries.update(|(last, next)| (last, next.min(end)));
        }
    }

    /// Fails if any key that this lock would cover is locked.
    pub(crate) fn use_all(&self, key: KeyLock) -> Outcome {
        if !self.heeds_locks() {
            return Ok(());
        }
        let mut keys = self.usage.keys.borrow_mut();
        if keys.len() >= 2 * KeyLock::LIST_MAX {
            KeyLock::normalize(&mut keys);
        }
        keys.push(key);
        self.blocker_of(key).map_or(Ok(()), |conflict| Err(self.meet(conflict)))
    }

    pub(crate) fn blocker_of(&self, key: KeyLock) -> Option<Conflict> {
        let Usage { locker, ref owned, .. } = self.usage;
        let conflict = locker.blocker(self.tables(), key)?;
        if key.is_within(owned) {
            Locker { seniority: Some(0), ..locker }.blocker(self.tables(), key)
        } else {
            Some(conflict)
        }
    }

    /// Fails unless every key of the database is in scope, and may be read.
    pub(crate) fn check_all_slots(&self) -> Outcome {
        let (tables, key) = (self.tables(), KeyLock::of_all(LockMode::Shared));
        if !(self.scope.is_across && tables.has_all_slots()) || self.remote.is_some() {
            return Err(Failure::Elsewhere);
        }
        match tables.has_locked_slots() {
            _ if is_planted(PlantedBug::KeyspaceIgnoresHolds) => Ok(()),
            true => Err(self.meet(Conflict { key, owner: 0, since: 0 })),
            false => self.use_all(key),
        }
    }

    /// Runs `work` with another usage, which is returned too.
    pub(crate) fn using<T>(
        &mut self,
        usage: Usage,
        work: impl FnOnce(&mut Self) -> T,
    ) -> (T, Usage) {
        let before = std::mem::replace(&mut self.usage, usage);
        let result = work(self);
        (result, std::mem::replace(&mut self.usage, before))
    }

    /// Ends a grouped step, whose transaction has to go slot by slot. No script can catch the failure.
    #[cold]
    pub(crate) fn stray(&mut self) -> Failure {
        self.usage.grouped.iter_mut().for_each(|it| it.has_strayed = true);
        Failure::Locked
    }

    /// What the client of a call that has met a lock must wait for; empty if it can only ask again.
    #[cold]
    pub(crate) fn wanted(&self) -> Vec<u8> {
        let Some(conflict) = self.usage.conflict.get() else { return Vec::new() };
        let mut keys = self.usage.keys.take();
        // A client that waited for all locks on its keys would wait for its own reservation. So it waits for one lock in particular.
        if self.usage.locker.seniority.is_some() {
            keys.clear();
        }
        let awaits_one = keys.is_empty() || self.usage.may_get_reservation;
        let behind = if awaits_one { conflict.owner } else { 0 };
        keys.push(conflict.key);
        WantedKeys { behind, keys }.into_bytes(self.tables())
    }
}
