//! Eviction: notes the use of keys, samples the least used ones on a leader, and removes those that an entry names.
//!
//! A key's *rank* says how soon it should go, and compares between groups (`schema/values.md`). Its upper 48 bits are the
//! key's *level* of coldness, which is 0 if it is spared. The others break ties at random.

use std::cell::RefMut;
use std::cmp::Reverse;

use sunstar_base::eviction::{Eviction, Order};
use sunstar_base::{Slot, Term};

use super::tables::SlotTables;
use super::uses::{Use, Uses};
use crate::encoding::content_hash;
use crate::table::{Entry, Located, Name, cost_of};

/// Even for one victim so many keys are compared. Redis has a pool of earlier samples to the same end.
const SAMPLES_MIN: usize = 16;

/// Counting the keys of all slots takes about as long as this many samples.
const SAMPLES_PER_COUNT: u64 = 16_384;

/// Positions that are tried for a sample of a slot, before its index of expiries is asked.
const TRIES: usize = 4;

/// Where too few keys are cold enough, sampling goes on for so many times as long as it would otherwise.
const PERSISTENCE: usize = 16;

/// Bits of a rank that break ties.
const TIE_BITS: u32 = 16;

/// The lowest rank of a key that is not spared.
pub const LEAST_RANK: u64 = 1 << TIE_BITS;

/// What is to be evicted.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// About so much is to be freed.
    pub bytes: u64,
    /// Only keys go that are as cold as one of this rank.
    pub rank_min: u64,
    /// No more keys go.
    pub keys_max: usize,
}

/// A key that was sampled.
struct Sample<'a> {
    rank: u64,
    /// Orders the keys of one level within a group.
    coldness: u64,
    place: (Slot, usize),
    entry: &'a Entry,
}

/// Whether a key of this slot is free of locks.
type IsOpen<'a> = &'a dyn Fn(Slot, &[u8]) -> bool;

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
            self.with_use(at, name, |uses, position, now_ms| {
                uses.touch(at.slot, position, now_ms);
                if self.journal.is_open() {
                    uses.spared.note_use(at.slot, self.locate(at, name).0.hash);
                }
            });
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
    /// The ranks and costs of up to `count` random keys that may be evicted. `now_ms`: the log time.
    pub fn sample_ranks(&self, count: usize, now_ms: u64, is_open: IsOpen<'_>) -> Vec<(u64, u64)> {
        let Some(mut uses) = self.begin_sampling() else { return Vec::new() };
        let mut drawn =
            (0..count * PERSISTENCE).filter_map(|_| self.sample(&mut uses, now_ms, is_open));
        let mut samples: Vec<_> = drawn.by_ref().take(count).collect();
        // A sample of nothing but spared keys lets those go, so it must not be for want of looking.
        if samples.iter().all(|it| it.rank < LEAST_RANK) {
            samples.extend(drawn.find(|it| it.rank >= LEAST_RANK));
        }
        sort(&mut samples);
        samples.iter().map(|it| (it.rank, cost_of(it.entry).actual)).collect()
    }

    /// The coldest keys of a random sample, each with its cost. `now_ms`: the log time.
    pub fn choose_victims(
        &self,
        Demand { bytes, rank_min, keys_max }: Demand,
        now_ms: u64,
        is_open: IsOpen<'_>,
    ) -> Vec<(Victim<'_>, u64)> {
        let Some(mut uses) = self.begin_sampling() else { return Vec::new() };
        let is_random = uses.rule.policy.order == Order::Random;
        let each = if is_random { 1 } else { uses.rule.samples as usize };
        let (mut samples, mut met) = (Vec::new(), 0_usize);
        let (mut met_bytes, mut cold_bytes, mut enough_at) = (0, 0, None);
        for tried in 0..(keys_max * each).max(SAMPLES_MIN) {
            if tried >= SAMPLES_MIN && met_bytes / each as u64 >= bytes {
                let is_tired = tried >= PERSISTENCE * *enough_at.get_or_insert(tried);
                if cold_bytes >= bytes || is_tired {
                    break;
                }
            }
            let Some(sample) = self.sample(&mut uses, now_ms, is_open) else {
                if uses.weights.is_empty() {
                    break;
                }
                continue;
            };
            // A spared key must not end the search for others.
            if sample.rank >= LEAST_RANK || rank_min < LEAST_RANK {
                met_bytes += cost_of(sample.entry).actual;
            }
            met += 1;
            if sample.rank >> TIE_BITS >= rank_min >> TIE_BITS {
                cold_bytes += cost_of(sample.entry).actual;
                samples.push(sample);
            }
        }
        let cold = samples.len();
        sort(&mut samples);
        // In a small group the sample has met keys several times, and stands for fewer.
        let count = (met * samples.len() / cold.max(1)).div_ceil(each);
        let (mut victims, mut freed) = (Vec::new(), 0);
        for Sample { entry, .. } in samples.into_iter().take(count) {
            if freed >= bytes {
                break;
            }
            freed += cost_of(entry).actual;
            let victim = Victim { name: entry.name(), version: entry.meta().version };
            victims.push((victim, cost_of(entry).actual));
        }
        victims
    }

    fn begin_sampling(&self) -> Option<RefMut<'_, Uses>> {
        self.spare_written_keys();
        let mut uses = self.uses.as_deref()?.borrow_mut();
        if uses.samples_left == 0 {
            uses.weights = self.weights(uses.rule.policy.is_volatile);
            // Slots that get their first key meanwhile are not sampled, so few of the keys may be replaced by then.
            uses.samples_left = uses.weights.last().map_or(0, |it| SAMPLES_PER_COUNT.min(it.0 / 2));
        }
        Some(uses)
    }

    fn sample(&self, uses: &mut Uses, now_ms: u64, is_open: IsOpen<'_>) -> Option<Sample<'_>> {
        const LEVEL_MAX: u64 = u64::MAX >> TIE_BITS;
        let (slot, position, entry) = self.draw_key(uses).filter(|it| is_open(it.0, it.2.key()))?;
        // The leaders of all groups break ties alike for a second, so the members of a group come to the same choice.
        let chance = content_hash::of_words(now_ms / 1_000, &[entry.hash()]);
        let (level, coldness) = match uses.rule.policy.order {
            Order::LeastRecent | Order::LeastFrequent => (
                uses.proven_coldness(slot, position, now_ms),
                uses.coldness(slot, position, now_ms),
            ),
            Order::Soonest => {
                let due_ms = self.offsets().log_time(slot, entry.expiry());
                (LEVEL_MAX.saturating_sub(due_ms.saturating_sub(now_ms)), !due_ms)
            }
            Order::Random => (0, entry.hash() ^ now_ms.reverse_bits()),
        };
        let level = match &uses.spared {
            spared if spared.has(slot, entry, now_ms) => 0,
            spared if spared.awaits_call(slot, now_ms) => 1,
            _ => level.max(2),
        };
        let rank = level << TIE_BITS | (chance % LEAST_RANK);
        Some(Sample { rank, coldness, place: (slot, position), entry })
    }

    /// A key that the policy may evict, each about as likely as any other.
    #[expect(clippy::cast_possible_truncation, reason = "any bits of a random number will do")]
    fn draw_key(&self, uses: &mut Uses) -> Option<(Slot, usize, &Entry)> {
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
                tried.or_else(|| at(table.any_expiring(uses.draw())?))
            },
        );
        // A miss shows that the counts are old.
        uses.samples_left = uses.samples_left.saturating_sub(if found.is_some() { 1 } else { 8 });
        found
    }

    fn weights(&self, is_volatile: bool) -> Vec<(u64, Slot)> {
        let mut total = 0;
        let weigh = |slot| {
            let table = self.table(slot).filter(|_| self.owns(slot))?;
            let keys = table.len() as u64 - u64::from(table.sums().records);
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

/// Puts the coldest first, and each key once.
fn sort(samples: &mut Vec<Sample<'_>>) {
    samples.sort_unstable_by_key(|it| {
        (Reverse((it.rank >> TIE_BITS, it.coldness)), it.entry.meta().version, it.place)
    });
    samples.dedup_by_key(|it| it.place);
}
