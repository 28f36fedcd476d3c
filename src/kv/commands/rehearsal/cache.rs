//! The large collections that a core's rehearsals have left, so that the next need not bring them again.
//!
//! Nothing invalidates a copy, and it may hold writes that were never committed. A run adopts it only if the key's slot
//! describes the same content. Keys have no versions in a scratch copy or at the gateway, so both signs depend on content alone.
//!
//! The rounds that a key's commands take add up from one rehearsal to the next, until they have cost as much as bringing it. If
//! others write the key too, that copy is in vain. Each such *miss* halves what the rounds of earlier rehearsals count for.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;

use sunstar_base::{Micros, Time};
use sunstar_store::table::{Entry, cost_of};

use super::link::Situation;
use crate::calls::memory::size;

/// A core's cache takes up to `CAPACITY` bytes, and up to this fraction of the gateway's free budget.
const CAPACITY: usize = 8 << 20;
const ROOM_DIVISOR: usize = 32;

/// The memory for a key's record, beside its name and its values.
const RECORD_BYTES: usize = 256;

/// How long a key stays after its last use.
const IDLE_TIME: Micros = Micros::from_secs(2);

/// The copies of large collections that the rehearsals of one core share. Its clones refer to the same copies.
#[derive(Clone, Default)]
pub struct CopyCache(Rc<RefCell<Records>>);

#[derive(Default)]
struct Records {
    by_key: BTreeMap<Vec<u8>, Record>,
    /// The sum of the records' bytes.
    bytes: usize,
}

#[derive(Default)]
struct Record {
    used_at: Time,
    /// The rounds that the key's commands have taken since the gateway last had a copy.
    rounds: u64,
    /// How many more of the key's copies have been in vain than have been adopted.
    misses: u32,
    copy: Option<Values>,
}

/// All that a key holds.
#[derive(Clone)]
pub(super) struct Values {
    pub(super) sign: u64,
    /// The key's entry in each database that has it.
    pub(super) entries: Vec<(u8, Entry)>,
}

impl CopyCache {
    /// About how many bytes of memory the cache takes.
    pub fn memory(&self) -> usize {
        self.0.borrow().bytes
    }

    /// Drops the keys that no rehearsal has used lately.
    pub fn expire(&self, now: Time) {
        let Records { by_key, bytes } = &mut *self.0.borrow_mut();
        for (key, record) in by_key.extract_if(.., |_, it| now.since(it.used_at) >= IDLE_TIME) {
            *bytes -= record.bytes(&key);
        }
    }

    pub(super) fn has_copy(&self, key: &[u8]) -> bool {
        self.0.borrow().by_key.get(key).is_some_and(|record| record.copy.is_some())
    }

    /// The rounds of earlier rehearsals that count towards bringing a key. None count if a copy of this `cost` could not stay.
    pub(super) fn earlier_rounds(&self, key: &[u8], cost: u64, at: Situation) -> u64 {
        let records = self.0.borrow();
        let record = records.by_key.get(key).filter(|_| records.fits(size(cost), at));
        record.map_or(0, |it| it.rounds.unbounded_shr(it.misses))
    }

    /// The copy of a key, if `is_current` accepts its sign. Otherwise the copy is dropped.
    pub(super) fn adopt(&self, key: &[u8], is_current: impl FnOnce(u64) -> bool) -> Option<Values> {
        let Records { by_key, bytes } = &mut *self.0.borrow_mut();
        let record = by_key.get_mut(key)?;
        if is_current(record.copy.as_ref()?.sign) {
            record.misses = record.misses.saturating_sub(1);
        } else {
            *bytes -= record.copy.take()?.bytes();
            record.misses = record.misses.saturating_add(1);
        }
        record.copy.clone()
    }

    /// Notes the rounds that a run has taken for a key which it has not brought.
    pub(super) fn add_rounds(&self, key: &[u8], rounds: u64, at: Situation) {
        self.update(key, at, |record| record.rounds += rounds);
    }

    /// Keeps a key as a run has left it. Only large collections stay: strings and packed collections have a weaker hash,
    /// which is not relied on without a version.
    pub(super) fn keep(&self, key: &[u8], values: Values, at: Situation) {
        let stays = !values.entries.is_empty()
            && values.entries.iter().all(|(_, entry)| entry.large_len().is_some());
        self.update(key, at, |record| {
            record.misses = record.misses.saturating_add(u32::from(!stays));
            (record.rounds, record.copy) = (0, stays.then_some(values));
        });
    }

    /// Changes a key's record, and drops it if it does not fit.
    fn update(&self, key: &[u8], at: Situation, change: impl FnOnce(&mut Record)) {
        let mut records = self.0.borrow_mut();
        let earlier = records.by_key.remove(key).inspect(|it| records.bytes -= it.bytes(key));
        let mut record = Record { used_at: at.now, ..earlier.unwrap_or_default() };
        change(&mut record);
        if records.fits(record.bytes(key), at) {
            records.bytes += record.bytes(key);
            records.by_key.insert(key.to_vec(), record);
        }
    }
}

impl Records {
    fn fits(&self, bytes: usize, at: Situation) -> bool {
        self.bytes.saturating_add(bytes) <= CAPACITY.min(at.room / ROOM_DIVISOR)
    }
}

impl Record {
    fn bytes(&self, key: &[u8]) -> usize {
        RECORD_BYTES + key.len() + self.copy.as_ref().map_or(0, Values::bytes)
    }
}

impl Values {
    fn bytes(&self) -> usize {
        self.entries.iter().map(|(_, entry)| size(cost_of(entry).actual)).sum()
    }
}

impl fmt::Debug for CopyCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CopyCache").field("memory", &self.memory()).finish_non_exhaustive()
    }
}
