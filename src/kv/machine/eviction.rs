//! Eviction: a leader chooses keys by what it knows of their use, and an entry names them for all replicas.
//!
//! The list of victims is in `schema/values.md`.

use sunstar_base::call::push_argument;
use sunstar_base::eviction::Eviction;
use sunstar_base::limits::DATABASES;
use sunstar_base::{Term, WallTime};
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::Victim;
use sunstar_store::table::{Located, Name};
use sunstar_txn::encoding::{take_argument, take_word};

use super::Machine;
use crate::locks::conflicts::is_open;

/// Bytes of a list of victims, about. Keys may be long.
const LIST_BYTES_MAX: usize = 512 << 10;

impl Machine {
    /// Notes the use of keys as this rule needs it in this term. `now` gives the log time. To be repeated if it is suspended.
    #[inline]
    pub fn set_eviction(&mut self, rule: Option<(Eviction, Term)>, now: impl FnOnce() -> WallTime) {
        if self.tables_if_here().is_some_and(|tables| tables.eviction() != rule) {
            self.tables_mut().set_eviction(rule, now().0 / 1_000);
        }
    }

    /// The bytes of the keys that this rule may evict, if all keys were of one size.
    pub fn evictable_bytes(&self, rule: Eviction) -> u64 {
        let counts = self.counts();
        let keys = if rule.policy.is_volatile { counts.expiring_keys } else { counts.keys };
        let bytes = u128::from(counts.bytes) * u128::from(keys.min(counts.keys));
        u64::try_from(bytes / u128::from(counts.keys.max(1))).expect("a part of the state")
    }

    /// A list of up to `keys_max` little used keys for [`Self::evict`], and whether that bound was far off. Empty if no
    /// key was found that may go. `now`: the log time.
    pub fn choose_victims(&self, bytes: u64, keys_max: usize, now: WallTime) -> (Vec<u8>, bool) {
        let victims = self.tables().choose_victims(bytes, keys_max, now.0 / 1_000);
        let mut list = Vec::new();
        for Victim { name, version } in &victims {
            list.push(name.database);
            list.extend(version.to_le_bytes());
            push_argument(&mut list, name.key);
            if list.len() >= LIST_BYTES_MAX {
                return (list, false);
            }
        }
        (list, victims.len() < keys_max / 2)
    }

    /// Removes the keys of such a list, within an entry. Those that have changed, are locked or are leaving stay.
    pub fn evict(&mut self, mut list: &[u8]) {
        let tables = self.tables_mut();
        while let Some(victim) = take_victim(&mut list) {
            let (key, at) = (victim.name.key, Located::of_key(victim.name.key));
            if tables.serves(at.slot) && is_open(tables, at, key, LockMode::Exclusive) {
                tables.evict(at.slot, victim);
            }
        }
    }

    /// How many keys were evicted since this was last asked. It is no part of the state.
    pub fn take_evicted(&mut self) -> u64 {
        self.content.as_mut().map_or(0, |content| content.state.tables.take_evicted())
    }
}

fn take_victim<'a>(list: &mut &'a [u8]) -> Option<Victim<'a>> {
    let database = *list.split_off_first().filter(|&&database| database < DATABASES)?;
    let version = take_word(list)?;
    Some(Victim { name: Name { database, ..Name::of_key(take_argument(list)?) }, version })
}
