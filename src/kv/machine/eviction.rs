//! Data, its limit, and eviction: a leader chooses keys by what it knows of their use, and an entry names them for all replicas.
//!
//! The list of victims is in `schema/values.md`.

use sunstar_base::call::push_argument;
use sunstar_base::eviction::Eviction;
use sunstar_base::limits::DATABASES;
use sunstar_base::{Slot, Term, WallTime};
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{Data, Demand, Victim};
use sunstar_store::table::{Located, Name};
use sunstar_txn::encoding::{take_argument, take_word};

use super::Machine;
use crate::api::allowance::DataLimit;
use crate::locks::conflicts::is_open;

/// About the most bytes of a list of victims. Keys may be long.
const LIST_BYTES_MAX: usize = 512 << 10;

/// The keys that a leader has chosen to evict.
#[derive(Debug, Default)]
pub struct Victims {
    /// The encoded keys, for [`Machine::evict`]. Empty if no key was found that may go.
    pub list: Vec<u8>,
    /// The bytes that evicting the keys frees.
    pub bytes: u64,
    /// The list is about as long as one may be.
    pub is_full: bool,
}

impl Machine {
    /// The part of [`Self::bytes`] that is clients' keys and values in served slots. The rest is working memory.
    pub fn data(&self) -> Data {
        self.summary.as_ref().map_or_else(|| self.tables().data(), |summary| summary.data)
    }

    /// [`Self::data`] counted from every key, which differs only if we have a bug. A suspended machine counts nothing anew.
    pub fn recounted_data(&self) -> Data {
        self.summary.as_ref().map_or_else(|| self.tables().recounted_data(), |it| it.data)
    }

    /// Bounds the data in the rest of the current entry. Before cluster version 6 this has no effect.
    pub fn limit_data(&mut self, limit: DataLimit) {
        if self.rules().separates_working_memory() {
            let [all, served] = [self.tables().all_data(), self.data()];
            let moving = all.kept(limit.evictable) - served.kept(limit.evictable);
            let bytes_max = limit.bytes_max.saturating_add(moving);
            self.grant.data_limit = Some(DataLimit { bytes_max, ..limit });
        }
    }

    /// If a limit on data has stopped commands since the last call: the fewest bytes by which one exceeded it.
    pub const fn take_data_excess(&mut self) -> Option<u64> {
        self.grant.data_excess.take()
    }

    /// Bytes of data that prepared transactions are going to remove. What they have added in other groups may count already.
    pub fn leaving_bytes(&self) -> u64 {
        let state = self.content.as_ref().map(|content| &content.state);
        state.map_or(0, |state| state.removals.bytes(&state.tables))
    }

    /// Bytes of the evictable keys that waiting commands use. `now`: the log time.
    pub fn spared_bytes(&self, now: WallTime) -> u64 {
        self.tables_if_here().map_or(0, |tables| tables.spared_bytes(now.0 / 1_000))
    }

    /// Notes the use of keys as this eviction rule needs it in this term. `now` gives the log time. It has no effect while
    /// the machine is suspended, so call it again then.
    #[inline]
    pub fn set_eviction(&mut self, rule: Option<(Eviction, Term)>, now: impl FnOnce() -> WallTime) {
        if self.tables_if_here().is_some_and(|tables| tables.eviction() != rule) {
            self.tables_mut().set_eviction(rule, now().0 / 1_000);
        }
    }

    /// The ranks and costs of up to `count` random keys that may be evicted; none while the machine is suspended. `now`: the log time.
    pub fn sample_ranks(&self, count: usize, now: WallTime) -> Vec<(u64, u64)> {
        self.tables_if_here().map_or_else(Vec::new, |tables| {
            tables.sample_ranks(count, now.0 / 1_000, &|slot, key| self.is_unlocked(slot, key))
        })
    }

    /// Chooses little used keys. `now`: the log time.
    pub fn choose_victims(&self, demand: Demand, now: WallTime) -> Victims {
        let is_open = |slot, key: &[u8]| self.is_unlocked(slot, key);
        let chosen = self.tables().choose_victims(demand, now.0 / 1_000, &is_open);
        let is_full = chosen.len() >= demand.keys_max / 2;
        let mut victims = Victims { is_full, ..Victims::default() };
        for (Victim { name, version }, cost) in chosen {
            victims.list.push(name.database);
            victims.list.extend(version.to_le_bytes());
            push_argument(&mut victims.list, name.key);
            victims.bytes += cost;
            if victims.list.len() >= LIST_BYTES_MAX {
                return Victims { is_full: true, ..victims };
            }
        }
        victims
    }

    fn is_unlocked(&self, slot: Slot, key: &[u8]) -> bool {
        let at = || Located { slot, hash: Name::of_key(key).hash() };
        !self.tables().has_locks() || is_open(self.tables(), at(), key, LockMode::Exclusive)
    }

    /// Removes the keys of a [`Victims::list`], within an entry. Keys that have changed, are locked or are leaving stay.
    pub fn evict(&mut self, mut list: &[u8]) {
        let tables = self.tables_mut();
        while let Some(victim) = take_victim(&mut list) {
            let (key, at) = (victim.name.key, Located::of_key(victim.name.key));
            if tables.serves(at.slot) && is_open(tables, at, key, LockMode::Exclusive) {
                tables.evict(at.slot, victim);
            }
        }
    }

    /// How many keys were evicted since this was last asked. The count is no part of the state.
    pub fn take_evicted(&mut self) -> u64 {
        self.content.as_mut().map_or(0, |content| content.state.tables.take_evicted())
    }
}

fn take_victim<'a>(list: &mut &'a [u8]) -> Option<Victim<'a>> {
    let database = *list.split_off_first().filter(|&&database| database < DATABASES)?;
    let version = take_word(list)?;
    Some(Victim { name: Name { database, ..Name::of_key(take_argument(list)?) }, version })
}
