//! Core 0 divides the node's memory among the cores, in rounds.
//!
//! ```text
//!  any core ──Wanted──▶ core 0 ──Collect──▶ every core: keeps what it holds, gives up the rest
//!                              ◀──Tally────
//!                              ──Portion──▶ what it holds, what it lacks if that is free, and a part of the rest
//! ```
//!
//! No memory is in two places: a core gives up its unused share before it reports, and gets more
//! only out of what all have reported. Messages between cores are neither lost nor reordered.

use sunstar_base::{CoreId, Micros, Time};

use crate::messages::memory::{Portion, Tally, Usage};

/// The shortest pause between two rounds. Without it a full node under load would do nothing else.
const ROUND_PAUSE: Micros = Micros::from_millis(1);

/// The rounds in which core 0 divides the node's memory.
#[derive(Debug, Default)]
pub(crate) struct Bank {
    /// The cores' reports while a round is in flight; empty between rounds.
    tallies: Vec<Option<Tally>>,
    /// Whether another round is wanted.
    is_wanted: bool,
    next_at: Time,
}

impl Bank {
    pub(crate) const fn want(&mut self) {
        self.is_wanted = true;
    }

    /// When the next round begins.
    pub(super) fn deadline(&self) -> Option<Time> {
        (self.is_wanted && self.tallies.is_empty()).then_some(self.next_at)
    }

    /// Begins a round if one is due. Returns whether it did.
    pub(crate) fn maybe_begin(&mut self, now: Time, smp: u16) -> bool {
        let is_due = self.deadline().is_some_and(|at| at <= now);
        if is_due {
            (self.is_wanted, self.tallies) = (false, vec![None; smp.into()]);
        }
        is_due
    }

    /// Takes a core's report. Returns the reports of all cores once the last has arrived.
    pub(crate) fn take(&mut self, now: Time, from: CoreId, tally: Tally) -> Option<Vec<Tally>> {
        *self.tallies.get_mut(usize::from(from.0))? = Some(tally);
        if self.tallies.iter().any(Option::is_none) {
            return None;
        }
        self.next_at = now + ROUND_PAUSE;
        Some(self.tallies.drain(..).flatten().collect())
    }
}

/// Divides the node's `memory` among its cores, and likewise `overdrawn`: the size that the states
/// may reach through entries for which nothing was reserved.
pub(crate) fn divide(tallies: &[Tally], memory: u64, overdrawn: u64) -> Vec<Portion> {
    let add = |sum: Usage, tally: &Tally| sum.combine(tally.usage, u64::saturating_add);
    let total = tallies.iter().fold(Usage::default(), add);
    let mut portions: Vec<Portion> = tallies
        .iter()
        .map(|Tally { usage, .. }| Portion {
            bytes: usage.held,
            state_max: usage.state,
            others: total.combine(*usage, u64::saturating_sub),
            ..Portion::default()
        })
        .collect();
    let (mut free, mut spare) =
        (memory.saturating_sub(total.held), overdrawn.saturating_sub(total.state));
    let (mut is_squeezed, mut is_outranked) = (false, false);
    for (portion, Tally { lack, .. }) in portions.iter_mut().zip(tallies) {
        portion.is_outranked = is_outranked;
        is_outranked |= lack.needed > 0;
        is_squeezed |= lack.needed > free;
        portion.bytes += take(&mut free, lack.needed);
        // A stalled entry needs all that it lacks, so a part would not help.
        if lack.stalled <= spare {
            portion.state_max += take(&mut spare, lack.stalled);
        }
    }
    for (portion, Tally { lack, .. }) in portions.iter_mut().zip(tallies) {
        portion.bytes += take(&mut free, lack.wanted);
    }
    for (portion, left) in portions.iter_mut().zip((1..=tallies.len() as u64).rev()) {
        let (of_free, of_spare) = (free / left, spare / left);
        portion.bytes += take(&mut free, of_free);
        portion.state_max += take(&mut spare, of_spare);
        portion.is_squeezed = is_squeezed;
        if total.held > memory {
            portion.bytes = 0;
        }
    }
    show(&mut portions, tallies, memory);
    portions
}

/// Divides `memory` for the status, so that each core looks about as full as the node.
fn show(portions: &mut [Portion], tallies: &[Tally], memory: u64) {
    /// One part in `EVEN_PART` of the memory counts as used evenly by all cores, so that an empty
    /// core has a share too.
    const EVEN_PART: u64 = 16;
    let state: u64 = tallies.iter().map(|tally| tally.usage.state).sum();
    let even = if state > memory { 0 } else { (memory / EVEN_PART / tallies.len() as u64).max(1) };
    let (mut left, mut weights) =
        (memory.checked_sub(state).unwrap_or(memory), state + even * tallies.len() as u64);
    for (portion, Tally { usage, .. }) in portions.iter_mut().zip(tallies) {
        let weight = usage.state + even;
        let part = u128::from(left) * u128::from(weight) / u128::from(weights.max(1));
        let part = take(&mut left, u64::try_from(part).expect("a part of what is left"));
        weights -= weight;
        portion.shown = if state > memory { part } else { usage.state + part };
    }
}

/// Takes up to `bytes` out of `from`, and returns how many it took.
fn take(from: &mut u64, bytes: u64) -> u64 {
    let taken = bytes.min(*from);
    *from -= taken;
    taken
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::memory::Lack;

    fn tally(held: u64, needed: u64, wanted: u64) -> Tally {
        let usage = Usage { state: held, held, ..Usage::default() };
        Tally { usage, lack: Lack { needed, wanted, stalled: 0 } }
    }

    fn shares(tallies: &[Tally]) -> (Vec<u64>, bool) {
        let portions = divide(tallies, 1_000, 1_250);
        (portions.iter().map(|it| it.bytes).collect(), portions[0].is_squeezed)
    }

    #[test]
    fn needs_come_before_wishes_and_the_rest_is_spread() {
        assert_eq!(shares(&[tally(100, 0, 0), tally(0, 0, 0)]), (vec![550, 450], false));
        assert_eq!(shares(&[tally(100, 0, 900), tally(0, 800, 0)]), (vec![200, 800], false));
        assert_eq!(shares(&[tally(300, 0, 900), tally(0, 800, 0)]), (vec![300, 700], true));
    }

    #[test]
    fn a_node_that_holds_too_much_reserves_nothing() {
        let portions = divide(&[tally(1_500, 0, 0), tally(500, 0, 10)], 1_000, 1_250);
        let given: Vec<_> = portions.iter().map(|it| (it.bytes, it.shown, it.state_max)).collect();
        assert_eq!(given, [(0, 750, 1_500), (0, 250, 500)]);
    }

    #[test]
    fn shares_add_up_to_the_memory() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let cores = random.usize(1..10);
            let mut any = || tally(random.u64(..100), random.u64(..300), random.u64(..300));
            let tallies: Vec<Tally> = (0..cores).map(|_| any()).collect();
            let portions = divide(&tallies, 1_000, 1_250);
            assert_eq!(portions.iter().map(|it| it.bytes).sum::<u64>(), 1_000);
            assert_eq!(portions.iter().map(|it| it.shown).sum::<u64>(), 1_000);
            assert_eq!(portions.iter().map(|it| it.state_max).sum::<u64>(), 1_250);
            assert!(portions.iter().zip(&tallies).all(|(it, told)| it.bytes >= told.usage.held));
        }
    }
}
