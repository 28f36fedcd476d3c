//! `maxmemory` and eviction: the leader chooses keys by its access statistics, and a log entry lists them for all replicas.
//!
//! The list of victims is in `schema/values.md`.

use sunstar_base::call::push_argument;
use sunstar_base::eviction::Eviction;
use sunstar_base::limits::DATABASES;
use sunstar_base::{Slot, Term, WallTime};
use sunstar_commands::rights::RESTORE_MARKER;
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{EvictionGoal, UserDataSize, Victim};
use sunstar_store::table::{Location, Name};
use sunstar_txn::encoding::{take_argument, take_word};

use super::Machine;
use crate::api::memory_budget::DataLimit;
use crate::locks::conflicts::is_unlocked;

/// The approximate size limit of an encoded list of keys to evict. Keys may be long.
const VICTIM_LIST_BYTES_MAX: usize = 512 << 10;

/// The keys that a leader has chosen to evict.
#[derive(Debug, Default)]
pub struct EvictionList {
    /// The encoded keys, for [`Machine::evict`]. Empty if no evictable key was found.
    pub encoded_keys: Vec<u8>,
    /// The bytes that evicting the keys frees.
    pub freed_bytes: u64,
    /// Whether the list of keys to evict has reached, or is near, its size limit.
    pub is_full: bool,
}

impl Machine {
    /// Returns the part of [`Self::bytes`] used by clients' keys and values in served slots, excluding working memory.
    pub fn data_size(&self) -> UserDataSize {
        self.cached_summary
            .as_ref()
            .map_or_else(|| self.tables().served_data_size(), |it| it.data_size)
    }

    /// Recomputes [`Self::data_size`] from every key; a difference is a bug. A suspended machine returns the cached value.
    #[cfg(test)]
    pub(crate) fn recomputed_data_size(&self) -> UserDataSize {
        let summary = self.cached_summary.as_ref();
        summary.map_or_else(|| self.tables().recomputed_served_data_size(), |it| it.data_size)
    }

    /// Sets the group's share of `maxmemory` for the rest of the log entry. Has no effect before cluster version 6.
    pub fn set_data_limit(&mut self, limit: DataLimit) {
        if self.rules().separates_working_memory() {
            let [all, served] = [self.tables().total_data(), self.data_size()];
            let moving = all.unevictable_bytes(limit.evictable_keys)
                - served.unevictable_bytes(limit.evictable_keys);
            let bytes_max = limit.bytes_max.saturating_add(moving);
            self.memory_limits.data_limit = Some(DataLimit { bytes_max, ..limit });
        }
    }

    /// Takes the smallest number of bytes by which a command has exceeded `maxmemory` since the last call, if any did.
    pub const fn take_excess_data_bytes(&mut self) -> Option<u64> {
        self.memory_limits.excess_data_bytes.take()
    }

    /// Returns the bytes that prepared transactions will free when they commit. Without subtracting them, a key that a
    /// transaction moves to another group would count towards memory use twice.
    pub fn pending_removal_bytes(&self) -> u64 {
        let state = self.dataset.as_ref().map(|content| &content.state);
        state.map_or(0, |state| state.pending_txn_removals.bytes_to_free(&state.tables))
    }

    /// Returns the size of the keys protected from eviction at `now` because commands that wait for memory need them.
    pub fn eviction_exempt_bytes(&self, now: WallTime) -> u64 {
        self.tables_unless_suspended()
            .map_or(0, |tables| tables.eviction_protected_bytes(now.0 / 1_000))
    }

    /// Sets the eviction policy and the Raft term for which key accesses are tracked. `now` returns the log time. Has
    /// no effect while a long-running command is suspended.
    #[inline]
    pub fn set_eviction(&mut self, rule: Option<(Eviction, Term)>, now: impl FnOnce() -> WallTime) {
        if self.tables_unless_suspended().is_some_and(|tables| tables.eviction_config() != rule) {
            self.tables_mut().set_eviction_policy(rule, now().0 / 1_000);
        }
    }

    /// Returns the eviction ranks and sizes of up to `count` random evictable keys at log time `now`. Returns none
    /// while a command is suspended.
    pub fn sample_eviction_ranks(&self, count: usize, now: WallTime) -> Vec<(u64, u64)> {
        self.tables_unless_suspended().map_or_else(Vec::new, |tables| {
            let now_ms = now.0 / 1_000;
            tables.sample_eviction_ranks(count, now_ms, &|slot, key| self.may_evict(slot, key))
        })
    }

    /// Chooses keys to evict, by the eviction policy. `now`: the log time.
    pub fn choose_victims(&self, goal: EvictionGoal, now: WallTime) -> EvictionList {
        let is_open = |slot, key: &[u8]| self.may_evict(slot, key);
        let chosen = self.tables().choose_victims(goal, now.0 / 1_000, &is_open);
        let is_full = chosen.len() >= goal.keys_max / 2;
        let mut victims = EvictionList { is_full, ..EvictionList::default() };
        for (Victim { name, key_version }, cost) in chosen {
            victims.encoded_keys.push(name.database);
            victims.encoded_keys.extend(key_version.to_le_bytes());
            push_argument(&mut victims.encoded_keys, name.key);
            victims.freed_bytes += cost;
            if victims.encoded_keys.len() >= VICTIM_LIST_BYTES_MAX {
                return EvictionList { is_full: true, ..victims };
            }
        }
        victims
    }

    /// Spares locked keys, and the marker without which an unfinished restore would pass for a complete one.
    fn may_evict(&self, slot: Slot, key: &[u8]) -> bool {
        let at = || Location { slot, hash: Name::of_user_key(key).hash() };
        key != RESTORE_MARKER
            && (!self.tables().has_locks()
                || is_unlocked(self.tables(), at(), key, LockMode::Exclusive))
    }

    /// Removes the keys in [`EvictionList::encoded_keys`] in a log entry, except keys that have changed, are locked or are
    /// migrating.
    pub fn evict(&mut self, mut list: &[u8]) {
        let tables = self.tables_mut();
        while let Some(victim) = decode_victim(&mut list) {
            let (key, at) = (victim.name.key, Location::of_key(victim.name.key));
            if tables.serves_slot(at.slot) && is_unlocked(tables, at, key, LockMode::Exclusive) {
                tables.evict(at.slot, victim);
            }
        }
        tables.append_removals_to_feeds();
    }

    /// Returns the part of [`Self::bytes`] that old revisions of feeds take in served slots.
    #[inline]
    pub fn history_bytes(&self) -> u64 {
        let summary = self.cached_summary.as_ref();
        summary.map_or_else(|| self.tables().history_bytes(), |it| it.size_stats.history_bytes)
    }

    /// Frees `bytes` of [`Self::history_bytes`] in a log entry, or all of them if they are fewer.
    pub fn trim_histories(&mut self, bytes: u64) {
        self.tables_mut().trim_histories(bytes);
        self.memory_limits.has_trimmed_histories = true;
    }

    /// Returns whether [`Self::take_required_memory`] has anything to return.
    #[inline]
    pub const fn has_required_memory(&self) -> bool {
        self.memory_limits.required_memory.is_some()
    }

    /// Returns whether [`Self::trim_histories`] has run since the last call.
    #[inline]
    pub const fn take_has_trimmed_histories(&mut self) -> bool {
        std::mem::replace(&mut self.memory_limits.has_trimmed_histories, false)
    }

    /// Takes the count of keys evicted since the last call. The count is not replicated.
    pub fn take_evicted_count(&mut self) -> u64 {
        self.dataset.as_mut().map_or(0, |content| content.state.tables.take_evicted_count())
    }
}

fn decode_victim<'a>(list: &mut &'a [u8]) -> Option<Victim<'a>> {
    let database = *list.split_off_first().filter(|&&database| database < DATABASES)?;
    let key_version = take_word(list)?;
    Some(Victim { name: Name { database, ..Name::of_user_key(take_argument(list)?) }, key_version })
}
