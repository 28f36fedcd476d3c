//! Prefetches the keys of later commands while earlier ones run.
//!
//! Each step of a lookup needs the memory of the one before (`prefetch.rs`). So keys advance in *bursts* of a few: before each
//! burst of commands runs, every later burst takes one step, and the one that is about to run takes its last.
//!
//! ```text
//!  runs now    ●●●●  ○○○○  ○○○○  …  ○○○○  ○○○○  ◀── from the iterator
//!  next step   last  value entry    table slot
//! ```

use std::array;
use std::iter::Fuse;
use std::ops::Range;

use super::prefetch::{
    AccessKind, KeyProbe, PREFETCH_BATCH, STEP_COUNT, for_each_step, prefetch_large_values,
};
use super::tables::SlotTables;
use crate::table::Location;

/// How many keys take a step together. Their commands run for about as long as a cache miss takes. A prefetch waits for its
/// address to be translated, so single ones would hold the commands up nearly as loads do.
const BURST_LEN: usize = 4;

const RING_LEN: usize = STEP_COUNT * BURST_LEN;

/// Yields commands with the locations of their keys, once those are in the CPU cache.
pub struct Lookahead<T, I> {
    source: Fuse<I>,
    access: AccessKind,
    /// The commands numbered `yielded_count..queued_count`, each at its number modulo the length.
    commands: [T; RING_LEN],
    probes: [KeyProbe; RING_LEN],
    yielded_count: usize,
    queued_count: usize,
    /// Whether a queued key has a large value, and the first command whose large value is not prefetched yet.
    has_large_value: bool,
    large_values_end: usize,
}

impl<T: Copy + Default, I: Iterator<Item = (T, Location)>> Lookahead<T, I> {
    /// Creates a lookahead over `source`, of which it takes nothing yet.
    #[inline]
    pub fn new(source: I, access: AccessKind) -> Self {
        Self {
            source: source.fuse(),
            access,
            commands: [T::default(); RING_LEN],
            probes: [KeyProbe::default(); RING_LEN],
            yielded_count: 0,
            queued_count: 0,
            has_large_value: false,
            large_values_end: 0,
        }
    }

    /// Returns the next command. `call_of` returns a command's arguments, in which an element of a collection may be named.
    #[inline]
    pub fn next<'c>(
        &mut self,
        tables: &SlotTables,
        call_of: impl Fn(T) -> &'c [u8],
    ) -> Option<(T, Location)> {
        let number = self.yielded_count;
        if number.is_multiple_of(BURST_LEN) {
            self.fill_ring();
            if self.queued_count > number.max(1) {
                let ring = &mut self.probes;
                self.has_large_value |=
                    take_steps(ring, number..self.queued_count, tables, self.access);
            }
        }
        if number == self.queued_count {
            return None;
        }
        if self.has_large_value && number >= self.large_values_end {
            let call_at = |at| call_of(self.commands[(number + at) % RING_LEN]);
            let probes: [_; PREFETCH_BATCH] =
                array::from_fn(|at| self.probes[(number + at) % RING_LEN]);
            let count = PREFETCH_BATCH.min(self.queued_count - number);
            prefetch_large_values(tables, &probes[..count], self.access, &call_at);
            (self.has_large_value, self.large_values_end) = (false, number + count);
        }
        self.yielded_count += 1;
        Some((self.commands[number % RING_LEN], self.probes[number % RING_LEN].key))
    }

    #[inline]
    fn fill_ring(&mut self) {
        let free_count = RING_LEN - (self.queued_count - self.yielded_count);
        for (command, key) in self.source.by_ref().take(free_count) {
            let at = self.queued_count % RING_LEN;
            (self.commands[at], self.probes[at]) = (command, KeyProbe::new(key));
            self.queued_count += 1;
        }
    }
}

/// Lets each burst of the `queued` keys take its next step. The first keys of all also take those that they would have taken
/// while earlier commands ran. Returns whether a key has a large value.
fn take_steps(
    ring: &mut [KeyProbe; RING_LEN],
    queued: Range<usize>,
    tables: &SlotTables,
    access: AccessKind,
) -> bool {
    let mut has_large_value = false;
    for_each_step!(|step| {
        let end = queued.start + RING_LEN - step * BURST_LEN;
        let start = if queued.start == 0 { 0 } else { end - BURST_LEN };
        for number in start..end.min(queued.end) {
            has_large_value |= ring[number % RING_LEN].take_step(step, tables, access);
        }
    });
    has_large_value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_comes_once_in_order_with_its_key() {
        let tables = SlotTables::new_scratch();
        for count in (0..3 * RING_LEN).map(|it| it as u64) {
            let source = (0..count).map(|hash| (hash, Location { hash, ..Location::default() }));
            let mut ahead = Lookahead::new(source, AccessKind::Write);
            let yielded = std::iter::from_fn(|| ahead.next(&tables, |_| &[]));
            assert!(yielded.map(|(it, key)| [it, key.hash]).eq((0..count).map(|it| [it; 2])));
        }
    }
}
