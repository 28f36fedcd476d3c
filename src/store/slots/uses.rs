//! When, or how often, each key was used: four bytes beside each entry, only while the cluster evicts.
//!
//! Reads are not logged, so replicas differ in this, and it is no part of the state. A call that is undone may leave a key
//! with its neighbour's record, which costs no more than a poor choice of victim.
//!
//! Frequencies are Redis': a logarithmic counter of eight bits that decays with time (Morris, "Counting large numbers of
//! events in small registers", 1978).

use sunstar_base::eviction::{Eviction, Order};
use sunstar_base::{Slot, Term};

use super::page::{PAGE_SLOTS, PAGES};
use super::spared::Spared;
use crate::encoding::content_hash;

/// Milliseconds in a tick of recency. Half of the range is over a year.
const TICK_MS: u64 = 16;

/// The frequency of a new key, so that it is not the first to go.
const FIRST_FREQUENCY: u8 = 5;

/// What is known of a key's use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Milliseconds since the last one.
    Idle(u64),
    /// Its counter, under a policy that goes by frequency.
    Frequency(u8),
}

/// Each slot's records lie in the order of its table's entries. A record is the tick of the last use, or its second in
/// 24 bits and then the frequency. One that is 0 or absent is that of a key which was not used since `began_ms`.
pub(super) struct Uses {
    pub(super) rule: Eviction,
    began_ms: u64,
    /// The group's term, and when it began. Reads before that may have gone to another leader.
    pub(super) term: (Term, u64),
    pages: Vec<Option<Box<[Vec<u32>; PAGE_SLOTS]>>>,
    draws: u64,
    /// The slots that have keys to evict, each behind the number of such keys up to its end.
    pub(super) weights: Vec<(u64, Slot)>,
    /// After so many samples those are counted anew.
    pub(super) samples_left: u64,
    pub(super) spared: Spared,
}

impl Uses {
    pub(super) fn new(rule: Eviction, began_ms: u64) -> Self {
        Self {
            rule,
            began_ms,
            term: (Term(0), began_ms),
            pages: vec![None; PAGES],
            draws: 0,
            weights: Vec::new(),
            samples_left: 0,
            spared: Spared::default(),
        }
    }

    /// Whether its records mean the same under another rule.
    pub(super) fn suits(&self, rule: Eviction) -> bool {
        self.counts() == (rule.policy.order == Order::LeastFrequent)
    }

    fn counts(&self) -> bool {
        self.rule.policy.order == Order::LeastFrequent
    }

    /// A random number.
    pub(super) fn draw(&mut self) -> u64 {
        self.draws += 1;
        content_hash::of_words(self.began_ms, &[self.draws])
    }

    #[inline(never)]
    pub(super) fn insert(&mut self, slot: Slot, position: usize, now_ms: u64) {
        let first = if self.counts() { Use::Frequency(FIRST_FREQUENCY) } else { Use::Idle(0) };
        self.set(slot, position, first, now_ms);
    }

    /// The entry at `last` has taken the place of the one at `position`.
    #[inline(never)]
    pub(super) fn remove(&mut self, slot: Slot, position: usize, last: usize) {
        let moved = self.record(slot, last);
        let records = self.records_mut(slot);
        if let Some(record) = records.get_mut(position) {
            *record = moved;
        }
        records.truncate(last);
        if records.len() < records.capacity() / 4 {
            records.shrink_to(2 * records.len());
        }
    }

    pub(super) fn clear(&mut self, slot: Slot) {
        *self.records_mut(slot) = Vec::new();
    }

    pub(super) fn touch(&mut self, slot: Slot, position: usize, now_ms: u64) {
        let now = match self.get(slot, position, now_ms) {
            Use::Idle(_) => Use::Idle(0),
            Use::Frequency(count) => {
                let odds = u64::from(count.saturating_sub(FIRST_FREQUENCY))
                    * u64::from(self.rule.log_factor)
                    + 1;
                Use::Frequency(count.saturating_add(self.draw().is_multiple_of(odds).into()))
            }
        };
        self.set(slot, position, now, now_ms);
    }

    /// Has no effect if the policy goes by the other kind of use.
    #[expect(clippy::cast_possible_truncation, reason = "the clocks wrap around")]
    pub(super) fn set(&mut self, slot: Slot, position: usize, known: Use, now_ms: u64) {
        let record = match (known, self.counts()) {
            (Use::Idle(idle_ms), false) => {
                let idle = (idle_ms / TICK_MS).min(i32::MAX as u64 / 2);
                (now_ms / TICK_MS).wrapping_sub(idle) as u32
            }
            (Use::Frequency(count), true) => ((now_ms / 1_000) as u32) << 8 | u32::from(count),
            _ => return,
        };
        let records = self.records_mut(slot);
        if records.len() <= position {
            records.resize(position + 1, 0);
        }
        records[position] = record;
    }

    pub(super) fn get(&self, slot: Slot, position: usize, now_ms: u64) -> Use {
        let record = self.record(slot, position);
        let idle_ms = self.idle_ms(record, now_ms);
        if !self.counts() {
            return Use::Idle(idle_ms);
        }
        let count = if record == 0 { FIRST_FREQUENCY } else { record.to_le_bytes()[0] };
        let minutes = idle_ms.min(self.term_ms(now_ms)) / 60_000;
        let decay = minutes.checked_div(self.rule.decay_minutes.into()).unwrap_or(0);
        Use::Frequency(count.saturating_sub(decay.try_into().unwrap_or(u8::MAX)))
    }

    /// The higher, the less a key is used.
    pub(super) fn coldness(&self, slot: Slot, position: usize, now_ms: u64) -> u64 {
        const IDLE_BITS: u32 = 48;
        const IDLE_MAX: u64 = (1 << IDLE_BITS) - 1;
        // Writes that are replayed after a start are older than `began_ms`, but not as old as a snapshot's keys.
        let idle_ms = match self.record(slot, position) {
            0 => IDLE_MAX / 2,
            record => self.idle_ms(record, now_ms),
        };
        match self.get(slot, position, now_ms) {
            Use::Idle(_) => idle_ms,
            // Of such a key only the last write is known. The longer an earlier leader has spared it, the more it is read.
            Use::Frequency(count) if idle_ms > self.term_ms(now_ms) => {
                u64::from(!count) << IDLE_BITS | (IDLE_MAX - idle_ms)
            }
            Use::Frequency(count) => u64::from(!count) << IDLE_BITS | idle_ms,
        }
    }

    /// How cold a key certainly is, in 48 bits that compare between groups and leaders. It may have been read until the
    /// term began, or a new leader would give up its group's hot keys for the cold ones of other groups.
    pub(super) fn proven_coldness(&self, slot: Slot, position: usize, now_ms: u64) -> u64 {
        const IDLE_BITS: u32 = 40;
        // Records of frequencies have whole seconds. Rounded down, their keys would tie with those of a new leader.
        let rounding_ms = if self.counts() { 1_000 } else { 0 };
        let idle_ms = self.idle_ms(self.record(slot, position), now_ms) + rounding_ms;
        let term_ms = now_ms.saturating_sub(self.term.1) / TICK_MS * TICK_MS;
        let idle_ms = idle_ms.min(term_ms).min((1 << IDLE_BITS) - 1);
        match self.get(slot, position, now_ms) {
            Use::Idle(_) => idle_ms,
            Use::Frequency(count) => u64::from(!count) << IDLE_BITS | idle_ms,
        }
    }

    /// How long the term has lasted, rounded up: records of frequencies have whole seconds.
    const fn term_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.term.1).next_multiple_of(1_000)
    }

    /// A read's clock may be a little ahead of the log's, so a record can lie in the near future.
    #[expect(clippy::cast_possible_truncation, reason = "the clocks wrap around")]
    fn idle_ms(&self, record: u32, now_ms: u64) -> u64 {
        const AHEAD_MAX: u32 = 1 << 20;
        let since = |now: u32, then: u32| {
            if then.wrapping_sub(now) < AHEAD_MAX { 0 } else { u64::from(now.wrapping_sub(then)) }
        };
        match record {
            0 => now_ms.saturating_sub(self.began_ms),
            _ if self.counts() => {
                (since(((now_ms / 1_000) as u32) << 8, record & !0xff) >> 8) * 1_000
            }
            _ => since((now_ms / TICK_MS) as u32, record) * TICK_MS,
        }
    }

    fn record(&self, slot: Slot, position: usize) -> u32 {
        let page = self.pages[slot.position() / PAGE_SLOTS].as_ref();
        page.and_then(|page| page[slot.position() % PAGE_SLOTS].get(position)).map_or(0, |it| *it)
    }

    fn records_mut(&mut self, slot: Slot) -> &mut Vec<u32> {
        let page = &mut self.pages[slot.position() / PAGE_SLOTS];
        &mut page.get_or_insert_with(|| Box::new([const { Vec::new() }; PAGE_SLOTS]))
            [slot.position() % PAGE_SLOTS]
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::eviction::Policy;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn uses(order: Order) -> Uses {
        let policy = Policy { order, is_volatile: false };
        Uses::new(Eviction { policy, samples: 5, log_factor: 10, decay_minutes: 1 }, NOW_MS)
    }

    #[test]
    fn a_record_follows_its_entry_into_a_removed_ones_place() {
        let (mut uses, slot) = (uses(Order::LeastRecent), Slot::default());
        for position in 0..3 {
            uses.insert(slot, position, NOW_MS + 1_600 * position as u64);
        }
        uses.remove(slot, 0, 2);
        let idle = [0, 1].map(|position| uses.get(slot, position, NOW_MS + 4_800));
        assert_eq!(idle, [Use::Idle(1_600), Use::Idle(3_200)]);
        assert_eq!(uses.get(slot, 0, NOW_MS), Use::Idle(0), "by a clock that is behind");
    }

    #[test]
    fn a_new_leader_does_not_take_the_keys_that_have_lasted_longest_for_the_coldest() {
        let (mut uses, slot, hour) = (uses(Order::LeastFrequent), Slot::default(), 3_600_000);
        uses.insert(slot, 0, NOW_MS);
        uses.insert(slot, 1, NOW_MS + hour - 5_000);
        uses.term = (Term(2), NOW_MS + hour);
        assert_eq!(uses.get(slot, 0, NOW_MS + hour), Use::Frequency(FIRST_FREQUENCY));
        assert!(uses.coldness(slot, 0, NOW_MS + hour) < uses.coldness(slot, 1, NOW_MS + hour));
    }

    #[test]
    fn frequencies_grow_as_those_of_redis_and_decay() {
        let (mut uses, slot) = (uses(Order::LeastFrequent), Slot::default());
        uses.insert(slot, 0, NOW_MS);
        assert_eq!(uses.get(slot, 0, NOW_MS), Use::Frequency(FIRST_FREQUENCY));
        (0..100_000).for_each(|_| uses.touch(slot, 0, NOW_MS));
        // Redis documents 142 for so many hits.
        let Use::Frequency(count @ 125..=165) = uses.get(slot, 0, NOW_MS) else {
            panic!("{:?}", uses.get(slot, 0, NOW_MS))
        };
        assert_eq!(uses.get(slot, 0, NOW_MS + 600_000), Use::Frequency(count - 10));
    }
}
