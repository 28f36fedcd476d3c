//! Eviction: notes the use of keys, samples the least used ones on a leader, and removes those that an entry names.

use std::cell::RefCell;
use std::cmp::Reverse;

use sunstar_base::eviction::{Eviction, Order};
use sunstar_base::{Slot, Term};

use super::tables::SlotTables;
use super::uses::{Use, Uses};
use crate::table::{Entry, Located, Name, Table, cost_of};

/// Even for one victim so many keys are compared. Redis has a pool of earlier samples to the same end.
const SAMPLES_MIN: usize = 16;

/// Counting the keys of all slots takes about as long as this many samples.
const SAMPLES_PER_COUNT: u64 = 16_384;

/// Positions that are tried for a sample of a slot, before its index of expiries is asked.
const TRIES: usize = 4;

/// A key that is to be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Victim<'a> {
    /// As it is stored.
    pub name: Name<'a>,
    /// It stays if it has another one by then.
    pub version: u64,
}

/// Use.
impl SlotTables {
    /// From the log time `now_ms` on notes the use of keys as this rule needs it in this term, or not at all.
    pub fn set_eviction(&mut self, rule: Option<(Eviction, Term)>, now_ms: u64) {
        self.uses = rule.map(|(rule, term)| {
            let kept = self.uses.take().filter(|uses| uses.borrow().suits(rule));
            let mut boxed = kept.unwrap_or_else(|| Box::new(Uses::new(rule, now_ms).into()));
            let uses = boxed.get_mut();
            (uses.rule, uses.samples_left) = (rule, 0);
            if uses.term.0 != term {
                uses.term = (term, now_ms);
            }
            boxed
        });
    }

    /// What was set.
    #[inline]
    pub fn eviction(&self) -> Option<(Eviction, Term)> {
        let uses = self.uses.as_ref()?.borrow();
        Some((uses.rule, uses.term.0))
    }

    /// Whether the use of keys is noted.
    #[inline]
    pub const fn notes_use(&self) -> bool {
        self.uses.is_some()
    }

    /// A client uses a key, if that is there.
    #[inline]
    pub fn touch(&self, at: Located, name: Name<'_>) {
        if self.notes_use() {
            self.with_use(at, name, |uses, position, now_ms| uses.touch(at.slot, position, now_ms));
        }
    }

    /// What is known of a key's use.
    pub fn use_of(&self, at: Located, name: Name<'_>) -> Option<Use> {
        self.with_use(at, name, |uses, position, now_ms| uses.get(at.slot, position, now_ms))
    }

    /// A key was used so, elsewhere.
    pub fn set_use(&self, at: Located, name: Name<'_>, known: Use) {
        self.with_use(at, name, |uses, position, now_ms| {
            uses.set(at.slot, position, known, now_ms);
        });
    }

    #[inline(never)]
    fn with_use<T>(
        &self,
        at: Located,
        name: Name<'_>,
        work: impl FnOnce(&mut Uses, usize, u64) -> T,
    ) -> Option<T> {
        let (uses, (at, name)) = (self.uses.as_ref()?, self.locate(at, name));
        let position = self.table(at.slot)?.find(at.hash, name)?;
        Some(work(&mut uses.borrow_mut(), position, self.read_time_ms()))
    }
}

/// Victims.
impl SlotTables {
    /// The coldest keys of a random sample: about enough to free `bytes`, but at most `keys_max`. `now_ms`: the log time.
    pub fn choose_victims(&self, bytes: u64, keys_max: usize, now_ms: u64) -> Vec<Victim<'_>> {
        let Some(mut uses) = self.uses.as_deref().map(RefCell::borrow_mut) else {
            return Vec::new();
        };
        if uses.samples_left == 0 {
            uses.weights = self.weights(uses.rule.policy.is_volatile);
            // Slots that get their first key meanwhile are not sampled, so few of the keys may be replaced by then.
            uses.samples_left = uses.weights.last().map_or(0, |it| SAMPLES_PER_COUNT.min(it.0 / 2));
        }
        let order = uses.rule.policy.order;
        let each = if order == Order::Random { 1 } else { uses.rule.samples as usize };
        let (mut samples, mut sampled_bytes) = (Vec::new(), 0);
        for tried in 0..(keys_max * each).max(SAMPLES_MIN) {
            if tried >= SAMPLES_MIN && sampled_bytes / each as u64 >= bytes {
                break;
            }
            let Some((slot, position, entry)) = self.sample(&mut uses) else {
                if uses.weights.is_empty() {
                    break;
                }
                continue;
            };
            let coldness = match order {
                Order::LeastRecent | Order::LeastFrequent => uses.coldness(slot, position, now_ms),
                Order::Soonest => !self.offsets().log_time(slot, entry.expiry()),
                Order::Random => entry.hash() ^ now_ms.reverse_bits(),
            };
            sampled_bytes += cost_of(entry);
            samples.push(((Reverse(coldness), entry.meta().version, slot, position), entry));
        }
        samples.sort_unstable_by_key(|(rank, _)| *rank);
        samples.dedup_by_key(|(rank, _)| *rank);
        let (mut victims, mut freed) = (Vec::new(), 0);
        for (_, entry) in &samples[..samples.len().div_ceil(each)] {
            if freed >= bytes {
                break;
            }
            freed += cost_of(entry);
            victims.push(Victim { name: entry.name(), version: entry.meta().version });
        }
        victims
    }

    /// A key that the policy may evict, each about as likely as any other.
    #[expect(clippy::cast_possible_truncation, reason = "any bits of a random number will do")]
    fn sample(&self, uses: &mut Uses) -> Option<(Slot, usize, &Entry)> {
        let is_volatile = uses.rule.policy.is_volatile;
        let &(total, _) = uses.weights.last()?;
        let drawn = uses.draw() % total;
        let (_, slot) = uses.weights[uses.weights.partition_point(|&(end, _)| end <= drawn)];
        let is_fit = |entry: &Entry| !entry.is_record() && (!is_volatile || entry.expiry() != 0);
        let found = self.table(slot).filter(|table| table.len() > 0 && self.serves(slot)).and_then(
            |table| {
                let at = |position| {
                    Some((slot, position, table.entry(position).filter(|it| is_fit(it))?))
                };
                let tried = (0..TRIES).find_map(|_| at(uses.draw() as usize % table.len()));
                tried.or_else(|| at(self.any_expiring(table, slot, uses.draw())?))
            },
        );
        // A miss shows that the counts are old.
        uses.samples_left = uses.samples_left.saturating_sub(if found.is_some() { 1 } else { 8 });
        found
    }

    fn any_expiring(&self, table: &Table, slot: Slot, draw: u64) -> Option<usize> {
        let (expiry, hash) = self.expiries.any(slot, draw)?;
        table.find(hash, table.find_expiring(hash, expiry)?.name())
    }

    fn weights(&self, is_volatile: bool) -> Vec<(u64, Slot)> {
        let mut total = 0;
        let weigh = |slot| {
            let table = self.table(slot).filter(|_| self.owns(slot))?;
            let keys = table.len() as u64 - table.sums().records;
            let keys = if is_volatile { keys.min(self.expiries.count_in(slot)) } else { keys };
            total += keys;
            (keys > 0).then_some((total, slot))
        };
        Slot::all().filter_map(weigh).collect()
    }

    /// Removes a key, unless it has changed. Its slot is served.
    pub fn evict(&mut self, slot: Slot, Victim { name, version }: Victim<'_>) {
        let entry = self.table(slot).and_then(|table| table.named(name));
        if entry.is_some_and(|it| it.meta().version == version && !self.is_gone(slot, it)) {
            self.evicted += 1;
            let mut cursor = self.raw_cursor(slot, name);
            cursor.record_event((b'e', "evicted"));
            cursor.remove();
        }
    }

    /// How many keys were evicted since this was last asked.
    #[inline]
    pub fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }
}
