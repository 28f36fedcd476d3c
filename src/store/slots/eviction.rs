//! Eviction: tracks key accesses, samples the coldest keys on the leader, and removes the keys that a log entry names.
//!
//! A key's *rank* is its eviction priority, comparable between groups (`schema/values.md`). The upper 48 bits are its
//! coldness *level*, which is 0 for a key protected from eviction. The lower bits break ties at random.

use std::cell::RefMut;
use std::cmp::Reverse;

use sunstar_base::eviction::{Eviction, Order};
use sunstar_base::{Slot, Term};

use super::feed_changes::FirstChange;
use super::tables::SlotTables;
use super::usage::{KeyAccessStat, UsageTracker};
use crate::encoding::content_hash;
use crate::table::{Entry, Location, Name, entry_cost};

/// The fewest keys sampled for an eviction, even of one key. Redis instead keeps a pool of earlier samples.
const SAMPLES_MIN: usize = 16;

/// Recounting the keys of all slots costs about as much as sampling this many keys for eviction.
const KEY_RECOUNT_COST_IN_SAMPLES: u64 = 16_384;

/// The number of random positions tried in a slot before falling back to its expiry index.
const RANDOM_PICK_TRIES: usize = 4;

/// How many times more keys than usual may be sampled when too few of the samples qualify for eviction.
const OVERSAMPLING_FACTOR: usize = 16;

/// The number of low bits of an eviction rank that break ties.
const TIE_BREAK_BITS: u32 = 16;

/// The lowest eviction priority of an ordinary key. Keys that commands still need rank lower, and are evicted last.
pub const EVICTION_RANK_MIN: u64 = 1 << TIE_BREAK_BITS;

/// The goal and limits of one eviction round.
#[derive(Clone, Copy, Debug)]
pub struct EvictionGoal {
    /// The approximate number of bytes to free.
    pub bytes_to_free: u64,
    /// The minimum eviction priority (*rank*) that a key needs in order to be evicted. Higher ranks go first.
    pub rank_min: u64,
    /// The maximum number of keys to evict.
    pub keys_max: usize,
}

struct SampledKey<'a> {
    rank: u64,
    /// A more precise eviction score, which breaks ties between this group's keys of equal `rank`.
    coldness: u64,
    location: (Slot, usize),
    entry: &'a Entry,
}

type IsKeyUnlockedFn<'a> = &'a dyn Fn(Slot, &[u8]) -> bool;

/// A key that is to be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Victim<'a> {
    /// The key's stored name.
    pub name: Name<'a>,
    /// The key's version when it was chosen. The key is not evicted if it has changed since.
    pub key_version: u64,
}

/// Access tracking for LRU and LFU.
impl SlotTables {
    /// Tracks key accesses from log time `now_ms` for the given policy and term. `None` disables tracking.
    pub fn set_eviction_policy(&mut self, rule: Option<(Eviction, Term)>, now_ms: u64) {
        self.usage_tracker = rule.map(|(rule, term)| {
            let old = self.usage_tracker.take();
            let kept = old.filter(|tracker| tracker.borrow().is_valid_under_policy(rule));
            let mut boxed =
                kept.unwrap_or_else(|| Box::new(UsageTracker::new(rule, now_ms).into()));
            let tracker = boxed.get_mut();
            (tracker.config, tracker.samples_until_recount) = (rule, 0);
            if tracker.term.0 != term {
                tracker.term = (term, now_ms);
            }
            boxed
        });
    }

    /// Returns the eviction policy and the Raft term for which key accesses are tracked, if eviction is enabled.
    #[inline]
    pub fn eviction_config(&self) -> Option<(Eviction, Term)> {
        let tracker = self.usage_tracker.as_ref()?.borrow();
        Some((tracker.config, tracker.term.0))
    }

    /// Returns whether key accesses are tracked for eviction.
    #[inline]
    pub const fn tracks_usage(&self) -> bool {
        self.usage_tracker.is_some()
    }

    /// Records a client's access to a key, if the key exists.
    #[inline]
    pub fn touch(&self, at: Location, name: Name<'_>) {
        if self.tracks_usage() {
            self.with_usage_tracker(at, name, |tracker, position, now_ms| {
                tracker.touch(at.slot, position, now_ms);
                if self.journal.is_open() {
                    let stored_hash = self.location_after_swapdb(at, name).0.hash;
                    tracker.protected_keys.record_lookup(at.slot, stored_hash);
                }
            });
        }
    }

    /// Returns a key's idle time or access frequency, if it is tracked.
    pub fn key_usage(&self, at: Location, name: Name<'_>) -> Option<KeyAccessStat> {
        self.with_usage_tracker(at, name, |tracker, position, now_ms| {
            tracker.get(at.slot, position, now_ms)
        })
    }

    /// Sets a key's idle time or access frequency to a value observed elsewhere.
    pub fn set_key_usage(&self, at: Location, name: Name<'_>, known: KeyAccessStat) {
        self.with_usage_tracker(at, name, |tracker, position, now_ms| {
            tracker.set(at.slot, position, known, now_ms);
        });
    }

    #[inline(never)]
    fn with_usage_tracker<T>(
        &self,
        at: Location,
        name: Name<'_>,
        work: impl FnOnce(&mut UsageTracker, usize, u64) -> T,
    ) -> Option<T> {
        let (tracker, (at, name)) =
            (self.usage_tracker.as_ref()?, self.location_after_swapdb(at, name));
        let position = self.table(at.slot)?.find(at.hash, name)?;
        Some(work(&mut tracker.borrow_mut(), position, self.read_time_ms()))
    }
}

/// Choosing and removing eviction victims.
impl SlotTables {
    /// Returns the eviction rank and memory cost of up to `count` random evictable keys, at log time `now_ms`.
    pub fn sample_eviction_ranks(
        &self,
        count: usize,
        now_ms: u64,
        is_open: IsKeyUnlockedFn<'_>,
    ) -> Vec<(u64, u64)> {
        let Some(mut tracker) = self.begin_sampling() else { return Vec::new() };
        let mut drawn = (0..count * OVERSAMPLING_FACTOR)
            .filter_map(|_| self.sample_key(&mut tracker, now_ms, is_open));
        let mut samples: Vec<_> = drawn.by_ref().take(count).collect();
        // If all sampled keys are protected, keep looking for an unprotected one. Otherwise a protected key could be
        // evicted.
        if samples.iter().all(|it| it.rank < EVICTION_RANK_MIN) {
            samples.extend(drawn.find(|it| it.rank >= EVICTION_RANK_MIN));
        }
        sort_coldest_first(&mut samples);
        samples.iter().map(|it| (it.rank, entry_cost(it.entry).bytes)).collect()
    }

    /// Returns the coldest keys of a random sample at log time `now_ms`, each with its memory cost.
    pub fn choose_victims(
        &self,
        EvictionGoal { bytes_to_free, rank_min, keys_max }: EvictionGoal,
        now_ms: u64,
        is_open: IsKeyUnlockedFn<'_>,
    ) -> Vec<(Victim<'_>, u64)> {
        let Some(mut tracker) = self.begin_sampling() else { return Vec::new() };
        let is_random = tracker.config.policy.order == Order::Random;
        let each = if is_random { 1 } else { tracker.config.samples as usize };
        let (mut samples, mut key_count) = (Vec::new(), 0_usize);
        let (mut sampled_bytes, mut cold_bytes, mut enough_at) = (0, 0, None);
        for tried in 0..(keys_max * each).max(SAMPLES_MIN) {
            if tried >= SAMPLES_MIN && sampled_bytes / each as u64 >= bytes_to_free {
                let is_exhausted = tried >= OVERSAMPLING_FACTOR * *enough_at.get_or_insert(tried);
                if cold_bytes >= bytes_to_free || is_exhausted {
                    break;
                }
            }
            let Some(sample) = self.sample_key(&mut tracker, now_ms, is_open) else {
                if tracker.cumulative_evictable_keys.is_empty() {
                    break;
                }
                continue;
            };
            // Do not count keys that are protected from eviction. Otherwise sampling could stop with too few candidates.
            if sample.rank >= EVICTION_RANK_MIN || rank_min < EVICTION_RANK_MIN {
                sampled_bytes += entry_cost(sample.entry).bytes;
            }
            key_count += 1;
            if sample.rank >> TIE_BREAK_BITS >= rank_min >> TIE_BREAK_BITS {
                cold_bytes += entry_cost(sample.entry).bytes;
                samples.push(sample);
            }
        }
        let cold = samples.len();
        sort_coldest_first(&mut samples);
        // With few keys, sampling picks some twice. Reduce the number to evict by the share of such duplicates.
        let count = (key_count * samples.len() / cold.max(1)).div_ceil(each);
        let (mut victims, mut freed) = (Vec::new(), 0);
        for SampledKey { entry, .. } in samples.into_iter().take(count) {
            if freed >= bytes_to_free {
                break;
            }
            freed += entry_cost(entry).bytes;
            let victim = Victim { name: entry.name(), key_version: entry.meta().version };
            victims.push((victim, entry_cost(entry).bytes));
        }
        victims
    }

    fn begin_sampling(&self) -> Option<RefMut<'_, UsageTracker>> {
        self.protect_writes_from_eviction();
        let mut tracker = self.usage_tracker.as_deref()?.borrow_mut();
        if tracker.samples_until_recount == 0 {
            tracker.cumulative_evictable_keys =
                self.cumulative_evictable_keys(tracker.config.policy.is_volatile);
            // Sampling picks slots by cached key counts, so it misses slots that were empty. Recount before many keys
            // change.
            let keys = tracker.cumulative_evictable_keys.last().map_or(0, |it| it.0);
            tracker.samples_until_recount = KEY_RECOUNT_COST_IN_SAMPLES.min(keys / 2);
        }
        Some(tracker)
    }

    fn sample_key(
        &self,
        tracker: &mut UsageTracker,
        now_ms: u64,
        is_open: IsKeyUnlockedFn<'_>,
    ) -> Option<SampledKey<'_>> {
        const COLDNESS_LEVEL_MAX: u64 = u64::MAX >> TIE_BREAK_BITS;
        let (slot, position, entry) =
            self.random_evictable_key(tracker).filter(|it| is_open(it.0, it.2.key()))?;
        // The tie-break depends only on the key and the current second, so all replicas make the same choice.
        let chance = content_hash::of_words(now_ms / 1_000, &[entry.name_hash()]);
        let (level, coldness) = match tracker.config.policy.order {
            Order::LeastRecent | Order::LeastFrequent => (
                tracker.coldness_lower_bound(slot, position, now_ms),
                tracker.coldness(slot, position, now_ms),
            ),
            Order::Soonest => {
                let due_ms = self.offsets().to_log_time(slot, entry.expiry());
                (COLDNESS_LEVEL_MAX.saturating_sub(due_ms.saturating_sub(now_ms)), !due_ms)
            }
            Order::Random => (0, entry.name_hash() ^ now_ms.reverse_bits()),
        };
        let level = match &tracker.protected_keys {
            protected if protected.contains(slot, entry, now_ms) => 0,
            protected if protected.is_piecewise_upload_active(slot, now_ms) => 1,
            _ => level.max(2),
        };
        let rank = level << TIE_BREAK_BITS | (chance % EVICTION_RANK_MIN);
        Some(SampledKey { rank, coldness, location: (slot, position), entry })
    }

    /// Picks an evictable key, approximately uniformly at random.
    #[expect(clippy::cast_possible_truncation, reason = "any bits of a random number will do")]
    fn random_evictable_key(&self, tracker: &mut UsageTracker) -> Option<(Slot, usize, &Entry)> {
        let is_volatile = tracker.config.policy.is_volatile;
        let &(total, _) = tracker.cumulative_evictable_keys.last()?;
        let drawn = tracker.next_random() % total;
        let (_, slot) = tracker.cumulative_evictable_keys
            [tracker.cumulative_evictable_keys.partition_point(|&(end, _)| end <= drawn)];
        let is_evictable =
            |entry: &Entry| !entry.is_internal_record() && (!is_volatile || entry.expiry() != 0);
        let table = self.table(slot).filter(|table| table.len() > 0 && self.serves_slot(slot));
        let found = table.and_then(|table| {
            let at = |position| {
                Some((slot, position, table.entry(position).filter(|it| is_evictable(it))?))
            };
            let tried = (0..RANDOM_PICK_TRIES)
                .find_map(|_| at(tracker.next_random() as usize % table.len()));
            tried.or_else(|| at(table.random_expiring_position(tracker.next_random())?))
        });
        // Finding no key suggests that the per-slot sampling weights are stale, so refresh them sooner.
        tracker.samples_until_recount =
            tracker.samples_until_recount.saturating_sub(if found.is_some() { 1 } else { 8 });
        found
    }

    fn cumulative_evictable_keys(&self, is_volatile: bool) -> Vec<(u64, Slot)> {
        let mut total = 0;
        let weigh = |slot| {
            let table = self.table(slot).filter(|_| self.owns(slot))?;
            let keys = table.len() as u64 - u64::from(table.totals().internal_count);
            let keys = if is_volatile { keys.min(self.expiries.count_in_slot(slot)) } else { keys };
            total += keys;
            (keys > 0).then_some((total, slot))
        };
        Slot::all().filter_map(weigh).collect()
    }

    /// Evicts a key unless it has changed since it was chosen. `slot` must be served.
    pub fn evict(&mut self, slot: Slot, Victim { name, key_version }: Victim<'_>) {
        let entry = self.table(slot).and_then(|table| table.get(name));
        if entry.is_some_and(|it| it.meta().version == key_version && !self.is_expired(slot, it)) {
            self.evicted_count += 1;
            self.note_for_feed(slot, name, FirstChange::Evicted);
            let mut cursor = self.raw_cursor(slot, name);
            cursor.record_event((b'e', "evicted"));
            cursor.remove();
        }
    }

    /// Returns the number of keys evicted since the last call.
    #[inline]
    pub fn take_evicted_count(&mut self) -> u64 {
        std::mem::take(&mut self.evicted_count)
    }
}

/// Sorts the samples coldest first, and removes duplicates.
fn sort_coldest_first(samples: &mut Vec<SampledKey<'_>>) {
    samples.sort_unstable_by_key(|it| {
        (Reverse((it.rank >> TIE_BREAK_BITS, it.coldness)), it.entry.meta().version, it.location)
    });
    samples.dedup_by_key(|it| it.location);
}
