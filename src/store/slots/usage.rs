//! When, or how often, each key was used: four bytes beside each entry, only while the cluster evicts.
//!
//! Reads are not logged, so this data differs between replicas and is not replicated. A call that is undone may leave a
//! key with its neighbour's record, which costs no more than a poor choice of victim.
//!
//! Frequencies are Redis': a logarithmic counter of eight bits that decays with time (Morris, "Counting large numbers of
//! events in small registers", 1978).

use sunstar_base::eviction::{Eviction, Order};
use sunstar_base::{Slot, Term};

use self::KeyAccessStat::{Frequency, Idle};
use super::page::{PAGE_COUNT, PAGE_SLOTS};
use super::protected_keys::EvictionProtectedKeys;
use crate::encoding::content_hash;
use crate::relocation::Relocation;

/// The resolution of the LRU clock. Half of its 32-bit range is over a year.
const LRU_TICK_MS: u64 = 16;

/// The LFU counter of a new key, which keeps it from being evicted first.
const INITIAL_LFU_COUNTER: u8 = 5;

/// A key's access statistic for eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyAccessStat {
    /// The milliseconds since the key's last access.
    Idle(u64),
    /// The key's LFU counter.
    Frequency(u8),
}

/// Tracks key accesses for eviction, with 32 bits per key, in table order. LRU stores the last access time in ticks;
/// LFU stores it in seconds (24 bits), plus the counter. Zero or no value means no access since `started_ms`.
pub(super) struct UsageTracker {
    pub(super) config: Eviction,
    started_ms: u64,
    /// The current Raft term and when it began. This replica may have missed the reads that earlier leaders served.
    pub(super) term: (Term, u64),
    access_records: Vec<Option<Box<[Vec<u32>; PAGE_SLOTS]>>>,
    rng_draw_count: u64,
    /// The slots that have evictable keys, each paired with the cumulative count of such keys.
    pub(super) cumulative_evictable_keys: Vec<(u64, Slot)>,
    /// The number of samples until `cumulative_evictable_keys` is recomputed.
    pub(super) samples_until_recount: u64,
    pub(super) protected_keys: EvictionProtectedKeys,
}

impl UsageTracker {
    pub(super) fn new(config: Eviction, started_ms: u64) -> Self {
        Self {
            config,
            started_ms,
            term: (Term(0), started_ms),
            access_records: vec![None; PAGE_COUNT],
            rng_draw_count: 0,
            cumulative_evictable_keys: Vec::new(),
            samples_until_recount: 0,
            protected_keys: EvictionProtectedKeys::default(),
        }
    }

    /// Returns whether the per-key usage data stays valid under `rule`, that is, LFU is not being switched on or off.
    pub(super) fn is_valid_under_policy(&self, rule: Eviction) -> bool {
        self.is_lfu() == (rule.policy.order == Order::LeastFrequent)
    }

    fn is_lfu(&self) -> bool {
        self.config.policy.order == Order::LeastFrequent
    }

    pub(super) fn next_random(&mut self) -> u64 {
        self.rng_draw_count += 1;
        content_hash::of_words(self.started_ms, &[self.rng_draw_count])
    }

    #[inline(never)]
    pub(super) fn insert(&mut self, slot: Slot, position: usize, now_ms: u64) {
        let first = if self.is_lfu() { Frequency(INITIAL_LFU_COUNTER) } else { Idle(0) };
        self.set(slot, position, first, now_ms);
    }

    /// Mirrors a swap-remove in the table: the record at `last` moves to `position`.
    #[inline(never)]
    pub(super) fn remove(&mut self, slot: Slot, position: usize, last: usize) {
        let moved = self.access_record(slot, last);
        let records = self.access_records_mut(slot);
        if let Some(record) = records.get_mut(position) {
            *record = moved;
        }
        records.truncate(last);
        if records.len() < records.capacity() / 4 {
            records.shrink_to(2 * records.len());
        }
    }

    pub(super) fn clear(&mut self, slot: Slot) {
        *self.access_records_mut(slot) = Vec::new();
    }

    pub(super) fn touch(&mut self, slot: Slot, position: usize, now_ms: u64) {
        let now = match self.get(slot, position, now_ms) {
            Idle(_) => Idle(0),
            Frequency(count) => {
                let odds = u64::from(count.saturating_sub(INITIAL_LFU_COUNTER))
                    * u64::from(self.config.log_factor)
                    + 1;
                Frequency(count.saturating_add(self.next_random().is_multiple_of(odds).into()))
            }
        };
        self.set(slot, position, now, now_ms);
    }

    /// Sets a key's access record. Ignores an idle time under LFU, and a frequency under other policies.
    #[expect(clippy::cast_possible_truncation, reason = "the clocks wrap around")]
    pub(super) fn set(&mut self, slot: Slot, position: usize, known: KeyAccessStat, now_ms: u64) {
        let record = match (known, self.is_lfu()) {
            (Idle(idle_ms), false) => {
                let idle = (idle_ms / LRU_TICK_MS).min(i32::MAX as u64 / 2);
                (now_ms / LRU_TICK_MS).wrapping_sub(idle) as u32
            }
            (Frequency(count), true) => ((now_ms / 1_000) as u32) << 8 | u32::from(count),
            _ => return,
        };
        let records = self.access_records_mut(slot);
        if records.len() <= position {
            records.resize(position + 1, 0);
        }
        records[position] = record;
    }

    pub(super) fn get(&self, slot: Slot, position: usize, now_ms: u64) -> KeyAccessStat {
        let record = self.access_record(slot, position);
        let idle_ms = self.idle_ms(record, now_ms);
        if !self.is_lfu() {
            return Idle(idle_ms);
        }
        let count = if record == 0 { INITIAL_LFU_COUNTER } else { record.to_le_bytes()[0] };
        let minutes = idle_ms.min(self.raft_term_age_ms(now_ms)) / 60_000;
        let decay = minutes.checked_div(self.config.decay_minutes.into()).unwrap_or(0);
        Frequency(count.saturating_sub(decay.try_into().unwrap_or(u8::MAX)))
    }

    /// Returns a score that is higher for less recently or less frequently used keys.
    pub(super) fn coldness(&self, slot: Slot, position: usize, now_ms: u64) -> u64 {
        const IDLE_TIME_BITS: u32 = 48;
        const IDLE_MAX: u64 = (1 << IDLE_TIME_BITS) - 1;
        // Keys without access data came from a snapshot, so rank them colder than writes replayed before `started_ms`.
        let idle_ms = match self.access_record(slot, position) {
            0 => IDLE_MAX / 2,
            record => self.idle_ms(record, now_ms),
        };
        match self.get(slot, position, now_ms) {
            Idle(_) => idle_ms,
            // This leader has no read counts from before its term. Among keys idle since then, evict the oldest last,
            // because earlier leaders chose to keep them.
            Frequency(count) if idle_ms > self.raft_term_age_ms(now_ms) => {
                u64::from(!count) << IDLE_TIME_BITS | (IDLE_MAX - idle_ms)
            }
            Frequency(count) => u64::from(!count) << IDLE_TIME_BITS | idle_ms,
        }
    }

    /// Returns a 48-bit lower bound on how cold a key is, comparable between groups and leaders. Idle time counts only
    /// from the start of the Raft term. Otherwise a new leader's hot keys would look idle, and be evicted before other
    /// groups' cold ones.
    pub(super) fn coldness_lower_bound(&self, slot: Slot, position: usize, now_ms: u64) -> u64 {
        const IDLE_TIME_BITS: u32 = 40;
        // Under LFU, access times are whole seconds, so round the idle time up. Otherwise these keys would rank the
        // same as those of a group whose leader was just elected, which all look just used.
        let rounding_ms = if self.is_lfu() { 1_000 } else { 0 };
        let idle_ms = self.idle_ms(self.access_record(slot, position), now_ms) + rounding_ms;
        let term_ms = now_ms.saturating_sub(self.term.1) / LRU_TICK_MS * LRU_TICK_MS;
        let idle_ms = idle_ms.min(term_ms).min((1 << IDLE_TIME_BITS) - 1);
        match self.get(slot, position, now_ms) {
            Idle(_) => idle_ms,
            Frequency(count) => u64::from(!count) << IDLE_TIME_BITS | idle_ms,
        }
    }

    /// Returns how long the current Raft term has lasted, rounded up to whole seconds like LFU access times.
    const fn raft_term_age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.term.1).next_multiple_of(1_000)
    }

    /// Returns the time since the key access stored in `record`. Returns 0 if the access seems slightly in the future,
    /// which happens because the clock used by reads can be ahead of `now_ms`.
    #[expect(clippy::cast_possible_truncation, reason = "the clocks wrap around")]
    fn idle_ms(&self, record: u32, now_ms: u64) -> u64 {
        const CLOCK_TICKS_AHEAD_MAX: u32 = 1 << 20;
        let since = |now: u32, then: u32| {
            let is_ahead = then.wrapping_sub(now) < CLOCK_TICKS_AHEAD_MAX;
            if is_ahead { 0 } else { u64::from(now.wrapping_sub(then)) }
        };
        match record {
            0 => now_ms.saturating_sub(self.started_ms),
            _ if self.is_lfu() => {
                (since(((now_ms / 1_000) as u32) << 8, record & !0xff) >> 8) * 1_000
            }
            _ => since((now_ms / LRU_TICK_MS) as u32, record) * LRU_TICK_MS,
        }
    }

    fn access_record(&self, slot: Slot, position: usize) -> u32 {
        let page = self.access_records[slot.position() / PAGE_SLOTS].as_ref();
        page.and_then(|page| page[slot.position() % PAGE_SLOTS].get(position)).map_or(0, |it| *it)
    }

    fn access_records_mut(&mut self, slot: Slot) -> &mut Vec<u32> {
        let page = &mut self.access_records[slot.position() / PAGE_SLOTS];
        &mut page.get_or_insert_with(|| Box::new([const { Vec::new() }; PAGE_SLOTS]))
            [slot.position() % PAGE_SLOTS]
    }

    pub(super) fn relocate(&mut self, slot_position: usize, step: &mut Relocation<'_>) {
        if let Some(page) = &mut self.access_records[slot_position / PAGE_SLOTS] {
            step.visit_box(page, || [const { Vec::new() }; _]);
            step.visit_vec(&mut page[slot_position % PAGE_SLOTS]);
        }
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::eviction::Policy;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn usage_tracker(order: Order) -> UsageTracker {
        let policy = Policy { order, is_volatile: false };
        UsageTracker::new(Eviction { policy, samples: 5, log_factor: 10, decay_minutes: 1 }, NOW_MS)
    }

    #[test]
    fn access_stats_move_with_their_key_in_a_swap_remove() {
        let (mut tracker, slot) = (usage_tracker(Order::LeastRecent), Slot::default());
        for position in 0..3 {
            tracker.insert(slot, position, NOW_MS + 1_600 * position as u64);
        }
        tracker.remove(slot, 0, 2);
        let idle = [0, 1].map(|position| tracker.get(slot, position, NOW_MS + 4_800));
        assert_eq!(idle, [Idle(1_600), Idle(3_200)]);
        assert_eq!(tracker.get(slot, 0, NOW_MS), Idle(0), "by a clock that is behind");
    }

    #[test]
    fn a_new_leader_does_not_rank_the_oldest_keys_coldest() {
        let (mut tracker, slot, hour) =
            (usage_tracker(Order::LeastFrequent), Slot::default(), 3_600_000);
        tracker.insert(slot, 0, NOW_MS);
        tracker.insert(slot, 1, NOW_MS + hour - 5_000);
        tracker.term = (Term(2), NOW_MS + hour);
        assert_eq!(tracker.get(slot, 0, NOW_MS + hour), Frequency(INITIAL_LFU_COUNTER));
        let coldness = |position| tracker.coldness(slot, position, NOW_MS + hour);
        assert!(coldness(0) < coldness(1));
    }

    #[test]
    fn frequencies_grow_as_those_of_redis_and_decay() {
        let (mut tracker, slot) = (usage_tracker(Order::LeastFrequent), Slot::default());
        tracker.insert(slot, 0, NOW_MS);
        assert_eq!(tracker.get(slot, 0, NOW_MS), Frequency(INITIAL_LFU_COUNTER));
        (0..100_000).for_each(|_| tracker.touch(slot, 0, NOW_MS));
        // Redis documents a counter of 142 for this number of hits.
        let Frequency(count @ 125..=165) = tracker.get(slot, 0, NOW_MS) else {
            panic!("{:?}", tracker.get(slot, 0, NOW_MS))
        };
        assert_eq!(tracker.get(slot, 0, NOW_MS + 600_000), Frequency(count - 10));
    }
}
